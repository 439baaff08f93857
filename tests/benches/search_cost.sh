#!/usr/bin/env bash
# usage: search_cost.sh check PROTOCOL MODEL [OPTION...]
# Prints the CPU time of one process, of two processes with one worker each, and of two threads.
# The three run at the same time, so that a busy machine slows them alike. The bytes are those of a
# loopback device of their own. Needs Linux, iproute2, util-linux and GNU time.
set -euo pipefail
export LC_NUMERIC=C
if [[ ${1-} != check ]]; then
    echo "usage: search_cost.sh check PROTOCOL MODEL [OPTION...]" >&2
    exit 2
fi
tree=$(realpath "${BENCH_TREE:-$(dirname "$0")/../..}")
if [[ -z ${COST_INSIDE-} ]]; then
    # The build may download crates, which it could not do in the new network namespace.
    (cd "$tree" && cargo build -q --workspace --bin distributed-model --target-dir target)
    COST_INSIDE=1 exec unshare --map-root-user --net "$0" "$@"
fi
set -- "$tree/target/debug/distributed-model" "$@"
PATH=$PATH:/usr/sbin:/sbin
ip link set lo up
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
printf '127.0.0.1:7000\n127.0.0.1:7001\n' >"$work/hosts"
pids=()
measure() { # name, command...
    command time -o "$work/$1" -f '%U %S %M' "${@:2}" >"$work/$1.log" 2>&1 &
    pids+=($!)
}
measure one "$@" --workers 1
measure threads "$@" --workers 2
measure first "$@" --workers 1 --hosts "$work/hosts" --process 0
measure second "$@" --workers 1 --hosts "$work/hosts" --process 1
for pid in "${pids[@]}"; do
    wait "$pid" || { cat "$work"/*.log; exit 1; }
done
cd "$work"
grep -h PASS one.log first.log
awk '{ cpu[FILENAME] = $1 + $2; mb[FILENAME] = $3 / 1024 } END {
    both = cpu["first"] + cpu["second"]
    printf "one process, time: %.1f CPU s\n", cpu["one"]
    printf "two threads, time: %.1f CPU s (%.2f times one process)\n", cpu["threads"], cpu["threads"] / cpu["one"]
    printf "two processes, time: %.1f CPU s (%.2f times one process)\n", both, both / cpu["one"]
    printf "one process, peak memory: %.0f MB\n", mb["one"]
    printf "two threads, peak memory: %.0f MB\n", mb["threads"]
    printf "first of two processes, peak memory: %.0f MB\n", mb["first"]
    printf "second of two processes, peak memory: %.0f MB\n", mb["second"]
}' one threads first second
awk '$1 == "lo:" { printf "two processes, traffic: %.1f MB\n", $2 / 1e6 }' /proc/net/dev
