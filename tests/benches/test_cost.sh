#!/usr/bin/env bash
# Prints the CPU time of `cargo test` in a fresh clone, compiling included, for an older commit and
# for HEAD. Both run at the same time, so that both meet the same machine.
#
#     test_cost.sh [COMMIT [FOLDER]]
#
# COMMIT defaults to 19c1b0e, on which the bar of release 0.1 is based. The clones and their logs
# are kept in FOLDER if it is given.
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)
older=${1:-19c1b0e}
folder=${2:-$(mktemp -d)}
[[ -n ${2-} ]] || trap 'rm -rf "$folder"' EXIT
unset CARGO_TARGET_DIR
TIMEFORMAT='%U %S'

measure() { # name, commit
    git clone -q --no-checkout "$root" "$folder/$1"
    cd "$folder/$1"
    git checkout -q --detach "$(git -C "$root" rev-parse "$2")"
    cargo fetch -q
    { time cargo test --no-run >"../$1.log" 2>&1; } 2>"../$1.time"
    # A failed test has cost its time too, so the run continues, and the failure is reported.
    { time cargo test --no-fail-fast >>"../$1.log" 2>&1; } 2>>"../$1.time" ||
        echo "$2: some tests FAILED"
}
measure older "$older" &
measure newer HEAD
wait $!
awk -v older="$older" '
    { cpu[NR] = $1 + $2 }
    END {
        row = "%-10s compiling %5.0f s, running %5.0f s, together %5.0f s\n"
        printf row, older, cpu[1], cpu[2], cpu[1] + cpu[2]
        printf row, "HEAD", cpu[3], cpu[4], cpu[3] + cpu[4]
        printf "ratio %.2f\n", (cpu[3] + cpu[4]) / (cpu[1] + cpu[2])
    }' "$folder/older.time" "$folder/newer.time"
