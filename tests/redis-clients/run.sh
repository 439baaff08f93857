#!/usr/bin/env bash
# Runs real Redis clients against three nodes of Raft, all with their defaults: run.sh PROGRAM
# Needs Linux, Debian's redis-tools, pip, and Node.js 26 with npm.
# The test of redis-rs is src/server/tests/server/redis_rs.rs.
set -euo pipefail
quorate=$(realpath "$1")
here=$(realpath "$(dirname "$0")")
installed=$("$here/install.sh")
export PYTHONPATH=$installed/python

# A loopback address of this run's own, on which the default ports are free.
host=127.$((RANDOM % 254 + 1)).$((RANDOM % 256)).$((RANDOM % 254 + 1))
ports=(6379 6380 6381)
nodes=()
password=()
failed=()

stop_cluster() {
    ((${#nodes[@]} > 0)) || return 0
    kill "${nodes[@]}" || true
    wait "${nodes[@]}" || true
    nodes=()
}

# usage: start_cluster FOLDER
start_cluster() {
    local id addresses=()
    for id in 0 1 2; do addresses+=(--host "$host" --clients "$host"); done
    "$quorate" init "$1" --protocol raft "${addresses[@]}" >/dev/null
    for id in 0 1 2; do
        if ((${#password[@]} > 0)); then
            # As an editor on Windows saves it: with a byte order mark and CRLF.
            printf '\xef\xbb\xbf%s\r\n' "${password[0]}" >"$1/n$id.password"
            sed -i "1i password_file = \"n$id.password\"" "$1/n$id.toml"
        fi
        "$quorate" serve --config "$1/n$id.toml" --log warn >/dev/null &
        nodes+=($!)
    done
    local deadline=$((SECONDS + 120))
    until "$quorate" status --config "$1/n0.toml" &>report; do
        ((SECONDS < deadline)) || { cat report >&2 && exit 1; }
        sleep 0.1
    done
}

# usage: test_client PORT COMMAND...
#
# On a slow machine a node rightly answers TRYAGAIN or UNKNOWN, and then the client starts over with
# other keys. Any other failure, such as a wrong count, is final.
test_client() {
    local attempt name="${*: -1} at port $1${password[0]+, with a password}"
    name=${name##*/}
    for attempt in {1..5}; do
        if timeout 300 "${@:2}" "$host" "$1" "${name%% *}:$1:$attempt" "${password[@]}" &>output; then
            echo "passed: $name"
            return
        fi
        tail -n 30 output >&2
        # redis-py turns the first of these words into the name of a class.
        grep -qwE 'TRYAGAIN|TryAgainError|UNKNOWN' output || break
    done
    echo "FAILED: $name"
    failed+=("$name")
}

# Each client meets the leader and the followers.
test_clients() {
    local port
    for port in "${ports[@]}"; do
        test_client "$port" "$here/redis-cli.sh"
        test_client "$port" "$here/redis-benchmark.sh"
        test_client "$port" python3 "$here/redis_py.py"
        test_client "$port" node "$installed/ioredis.js"
        test_client "$port" node "$installed/node-redis.js"
    done
}

folder=$(mktemp -d)
trap 'stop_cluster; rm -r "$folder"' EXIT
cd "$folder"

start_cluster open
test_clients
stop_cluster

password=(secret)
start_cluster protected
test_clients

((${#failed[@]} == 0)) || { printf 'FAILED: %s\n' "${failed[@]}" >&2 && exit 1; }
echo "All clients work."
