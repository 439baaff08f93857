#!/usr/bin/env bash
# usage: survive.sh PROGRAM check PROTOCOL MODEL [OPTION...]
# Searches a pinned model by three processes in separate network namespaces, each limited to half
# of the memory that one process needs, or to MEMORY_PERCENT of it. On the way one is killed and one
# is cut off, and the same commands resume both times. Needs Linux, iproute2, util-linux and GNU time.
set -euo pipefail
if [[ -z ${SURVIVE_INSIDE-} ]]; then
    # The namespaces and all their processes end with this script, however it ends.
    SURVIVE_INSIDE=1 exec unshare --map-root-user --net --mount --pid --mount-proc --kill-child "$0" "$@"
fi
PATH=$PATH:/usr/sbin:/sbin
# With transparent huge pages, a process has about 20 MB more resident, and that amount varies from
# run to run. So both the single process and the three are measured without them.
export MIMALLOC_ALLOW_THP=0
command=("$@" --workers 1 --engine quorate)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
fail() { echo "FAILED: $*"; tail -n 5 "$work"/*.log; exit 1; }

command time -o "$work/peak" -f %M "${command[@]}" >"$work/alone.log" 2>&1 || fail "one process"
limit=$(($(<"$work/peak") * ${MEMORY_PERCENT:-50} / 100))
grep PASS "$work/alone.log"
echo "one process needs $(($(<"$work/peak") / 1024)) MB; each of three may use $((limit / 1024)) MB"

mount -t tmpfs none /run
ip link add switch type bridge
ip link set switch up
for host in 0 1 2; do
    ip netns add "host$host"
    ip link add "port$host" type veth peer name eth0 netns "host$host"
    ip link set "port$host" master switch up
    ip -n "host$host" address add "192.0.2.$((host + 1))/24" dev eth0
    ip -n "host$host" link set eth0 up
    echo "192.0.2.$((host + 1)):7000" >>"$work/hosts"
done

start() {
    for host in 0 1 2; do
        ip netns exec "host$host" "${command[@]}" --hosts "$work/hosts" --process "$host" \
            --checkpoint "$work/disk$host" >"$work/$host.log" 2>&1 &
        pids[host]=$!
    done
}
# Kills a process whose resident memory has ever passed the limit. A limit of the address space
# would count the unused stacks and arenas too, and a control group needs privileges.
peaks=(0 0 0)
enforce_limit() {
    local host peak
    for host in 0 1 2; do
        while read -r name peak _; do
            [[ $name == VmHWM: ]] || continue
            ((peak <= limit)) || fail "process $host has used $((peak / 1024)) MB"
            ((peak <= peaks[host])) || peaks[host]=$peak
        done 2>/dev/null <"/proc/${pids[host]}/status" || true
    done
    sleep 0.05
}
is_running() { kill -0 "${pids[$1]}" 2>/dev/null; }
# The level of the oldest waiting states on a disk, which is the last one committed there.
level() {
    local file least=
    for file in "$work"/disk0/*/{,subsumption/}process-0/*.states; do
        [[ -e $file ]] || continue
        file=${file##*/}
        [[ -n $least ]] && ((least <= ${file%%-*})) || least=${file%%-*}
    done
    echo "${least:-0}"
}
await_level() {
    local now
    while now=$(level) && ((now < $1)); do
        ((now >= $2)) || fail "the search began again at level $now"
        is_running 0 || fail "the search ended before level $1"
        enforce_limit
    done
}
await_end() { while is_running 0 || is_running 1 || is_running 2; do enforce_limit; done; }
expect_error() { # text, hosts...
    local host status
    for host in "${@:2}"; do
        wait "${pids[host]}" && status=0 || status=$?
        ((status == 2)) && [[ $(tr '\n' ' ' <"$work/$host.log") =~ $1 ]] ||
            fail "process $host must say: $1"
        ! grep -q panicked "$work/$host.log" || fail "process $host has panicked"
    done
    tail -n 2 "$work/$2.log"
}

start
await_level "${FIRST_FAULT:-8}" 0
kill -KILL "${pids[1]}"
await_end
expect_error "process 1 at 192.0.2.2:7000 is lost" 0 2
kept=$(level)
echo "process 1 was killed after level $kept"

start
await_level $((kept + 3)) "$kept"
ip link set port2 down
cut=$SECONDS
await_end
expect_error "process 2 at 192.0.2.3:7000 has been silent" 0 1
expect_error "has been silent" 2
kept=$(level)
echo "process 2 was cut off after level $kept; all had ended $((SECONDS - cut)) s later"
((SECONDS - cut <= 30)) || fail "that is more than 30 s"
ip link set port2 up

start
await_level $((kept + 1)) "$kept"
await_end
for host in 0 1 2; do
    # The status is 0 only if the counts are the pinned ones.
    wait "${pids[host]}" && grep PASS "$work/$host.log" || fail "process $host has no verdict"
done
echo "peak memory: $((peaks[0] / 1024)), $((peaks[1] / 1024)) and $((peaks[2] / 1024)) MB"
