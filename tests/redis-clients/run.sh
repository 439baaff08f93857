#!/usr/bin/env bash
# Runs redis-cli, redis-benchmark and redis-py against three nodes of Raft: run.sh PROGRAM
# Needs Linux, and Debian's redis-tools and python3-pip.
set -euo pipefail
quorate=$(realpath "$1")
export PYTHONPATH=$(realpath "$(dirname "$0")/../..")/target/redis-py-8.2.1
[ -d "$PYTHONPATH" ] || python3 -m pip install -q --target "$PYTHONPATH" redis==8.2.1

# A loopback address of this run's own, on which the default ports are free.
host=127.$((RANDOM % 254 + 1)).$((RANDOM % 256)).$((RANDOM % 254 + 1))
cd "$(mktemp -d)"
trap 'kill $(jobs -p) || true; wait; rm -r "$PWD"' EXIT
"$quorate" init . --protocol raft $(printf -- "--host $host --clients $host %.0s" 0 1 2) >/dev/null
echo secret >password
for id in 0 1 2; do
    sed -i -e '1i password_file = "password"' -e '/^call_timeout_ms/s/=.*/= 60000/' n$id.toml
    "$quorate" serve --config n$id.toml --log warn &
done
for _ in {1..600}; do "$quorate" status --config n0.toml &>/dev/null && break || sleep 0.1; done

expect() {
    local reply=$(REDISCLI_AUTH=secret redis-cli -h "$host" -p 6380 "${@:2}")
    [[ $reply == "$1"* ]] || { echo "${*:2}: expected $1, got $reply" >&2; exit 1; }
}
expect OK set greeting hello
expect hello get greeting
expect '{"Value":"hello"}' call Get greeting
expect 1 del greeting
expect 'ERR SET takes' set greeting hello ex 10

redis-benchmark -h "$host" -p 6379 -a secret -t set,get,incr -n 1000 -c 20 --csv
redis-benchmark -h "$host" -p 6381 -a secret -t incr -n 400 -c 5 -P 8 --csv
expect 1400 get counter:__rand_int__

python3 - "$host" <<'PYTHON'
import sys, redis

for options in [{}, {"protocol": 2}]:
    client = redis.Redis(sys.argv[1], password="secret", socket_timeout=60, **options)
    assert client.ping() and client.set("n", 41) and client.incr("n") == 42
    replies = client.pipeline(transaction=False).get("n").delete("n").get("n").execute()
    assert replies == [b"42", 1, None], replies
    assert client.execute_command("CALL", "Put", "n", "null") == b'"Done"'
    try:
        client.set("n", b"\xff")
        sys.exit("a value that is not UTF-8 was accepted")
    except redis.ResponseError:
        assert client.get("n") == b"null"
PYTHON
echo "All three clients work."
