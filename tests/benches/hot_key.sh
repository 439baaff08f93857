#!/usr/bin/env bash
# usage: hot_key.sh
# Prints the rate at which three members of `database` increment one key, for several numbers of
# connections, which are spread over the members. The members are built in the development profile.
set -euo pipefail
cd "${BENCH_TREE:-$(dirname "$0")/../..}"
cargo build -q --bin quorate --target-dir target
quorate=$PWD/target/debug/quorate
work=$(mktemp -d)
trap 'kill $(jobs -p); rm -rf "$work"' EXIT
ulimit -n 4096
hosts=(127.55.$((RANDOM % 250)).{1,2,3})
# Older commits have no choice, and agree on every increment.
writes=$("$quorate" init --help | grep -q -e --writes && echo --writes=agreed || true)
"$quorate" init "$work/cluster" --protocol database $writes "${hosts[@]/#/--host=}" >/dev/null
for id in 0 1 2; do
    "$quorate" serve --config "$work/cluster/n$id.toml" >/dev/null 2>&1 &
done
"$quorate" client --timeout=60 --config "$work/cluster/n0.toml" put ready yes >/dev/null
sleep 1
python3 - "${hosts[@]}" <<'END'
import asyncio, sys, time

SECONDS = 3


async def increment(host, end):
    """Returns, for each reply until `end`, whether it was a number."""
    reader, writer = await asyncio.open_connection(host, 6379)
    replies = []
    while time.monotonic() < end:
        writer.write(b"INCR n\r\n")
        replies.append((await reader.readline()).startswith(b":"))
    writer.close()
    return replies


async def main(hosts):
    for count in 1, 10, 50, 200, 1100:
        started = time.monotonic()
        clients = [increment(hosts[it % len(hosts)], started + SECONDS) for it in range(count)]
        replies = sum(await asyncio.gather(*clients), [])
        rate = sum(replies) / (time.monotonic() - started)
        print(f"{count} connections, increments: {rate:.0f} a second")
        print(f"{count} connections, errors: {replies.count(False)} replies")


asyncio.run(main(sys.argv[1:]))
END
