#!/usr/bin/env bash
# Tests redis-benchmark: redis-benchmark.sh HOST PORT PREFIX_OF_KEYS [PASSWORD]
set -euo pipefail
server=(-h "$1" -p "$2")
counter=$3:counter
(($# < 4)) || server+=(-a "$4")

redis-benchmark "${server[@]}" --csv -n 1000 -c 20 -t set,get
redis-benchmark "${server[@]}" --csv -n 1000 -c 20 incr "$counter"
redis-benchmark "${server[@]}" --csv -n 400 -c 5 -P 8 incr "$counter"
count=$(redis-cli "${server[@]}" --no-auth-warning get "$counter")
[[ $count == 1400 ]] || { echo "expected 1400 increments, got $count" >&2 && exit 1; }
