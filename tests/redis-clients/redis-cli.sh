#!/usr/bin/env bash
# Tests redis-cli with its defaults: redis-cli.sh HOST PORT PREFIX_OF_KEYS [PASSWORD]
set -euo pipefail
cli=(redis-cli -h "$1" -p "$2")
key=$3:key
counter=$3:counter
unset REDISCLI_AUTH
(($# < 4)) || export REDISCLI_AUTH=$4

# usage: expect PATTERN COMMAND...
expect() {
    local reply
    reply=$("${cli[@]}" "${@:2}")
    [[ $reply =~ ^$1$ ]] || { echo "${*:2}: expected $1, got $reply" >&2 && exit 1; }
}
expect OK set "$key" hello
expect hello get "$key"
expect '\{"Value":"hello"\}' call Get "$key"
expect 1 del "$key"
expect '' get "$key"
expect 'ERR SET takes.*' set "$key" hello ex 10

for _ in {1..1500}; do
    printf '%s\r\n' '*2' \$4 INCR "\$${#counter}" "$counter"
done | "${cli[@]}" --pipe
expect 1500 get "$counter"
