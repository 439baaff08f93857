#!/usr/bin/env bash
# usage: cluster_cost.sh PROGRAM check PROTOCOL --world WORLD [OPTION...]
# Prints the CPU time of one process, of two processes with one worker each, and of two threads.
# The three run at the same time, so that a busy machine slows them alike. The bytes are those of a
# loopback device of their own. Needs Linux, iproute2, util-linux and GNU time.
set -euo pipefail
[[ -n ${COST_INSIDE-} ]] || COST_INSIDE=1 exec unshare --map-root-user --net "$0" "$@"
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
grep -h EXHAUSTED one.log first.log
awk '{ cpu[FILENAME] = $1 + $2; mb[FILENAME] = $3 / 1024 } END {
    both = cpu["first"] + cpu["second"]
    printf "one process    %6.1f s CPU        %5.0f MB\n", cpu["one"], mb["one"]
    printf "two threads    %6.1f s CPU  %.2f  %5.0f MB\n", cpu["threads"], cpu["threads"] / cpu["one"], mb["threads"]
    printf "two processes  %6.1f s CPU  %.2f  %5.0f and %.0f MB\n", both, both / cpu["one"], mb["first"], mb["second"]
}' one threads first second
awk '$1 == "lo:" { printf "traffic        %6.1f MB\n", $2 / 1e6 }' /proc/net/dev
