#!/usr/bin/env bash
# Compares two builds of `model` on one thread, in turns: medians of CPU time and of peak memory. A count that is
# not the pinned one ends it. Needs GNU time.
set -euo pipefail
[ $# = 2 ] || { echo "usage: [RUNS=3] $0 OLD_MODEL_PROGRAM NEW_MODEL_PROGRAM" >&2; exit 2; }
runs=${RUNS:-3} folder=$(mktemp -d)
trap 'rm -r "$folder"' EXIT
median() { awk "{ print $2 }" "$folder/$1" | sort -g | sed -n "$((runs / 2 + 1))p"; }
for world in raft/three-terms register/two-writers-two-readers pbft/three-views database/two-writers; do
    for _ in $(seq "$runs"); do
        for side in 1 2; do
            env time -a -o "$folder/$side" -f '%U %S %M' "${!side}" check "${world%/*}" --world "${world#*/}" --workers 1 \
                >"$folder/output" 2>&1 || { cat "$folder/output"; exit 1; }
        done
    done
    echo "$world $(median 1 '$1 + $2') $(median 2 '$1 + $2') $(median 1 '$3 / 1024') $(median 2 '$3 / 1024')" |
        awk '{ printf "%-34s %5.1f s > %5.1f s: %.2f    %4.0f MiB > %4.0f MiB: %.2f\n", $1, $2, $3, $3 / $2, $4, $5, $5 / $4 }'
    rm "$folder"/*
done
