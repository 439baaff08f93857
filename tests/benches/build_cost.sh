#!/usr/bin/env bash
# Prints the cost of compiling, in user CPU seconds and by the clock. Run it in a fresh clone: it changes nothing but the target folder.
# --without-rebuild leaves out the change of one line, which compiles the models twice more.
set -euo pipefail
cd "$(dirname "$0")/../.."
TIMEFORMAT='%U %R'
row() { printf '%-62s %8.0f s CPU %8.0f s\n' "$1" "$2" "$3"; }
measure() { # label, command...
    local label=$1 spent
    shift
    spent=$( { time "$@" >/dev/null 2>&1; } 2>&1 )
    # shellcheck disable=SC2086
    row "$label" $spent
}
measure "the checker and its example, to the first counterexample" bash -c 'cargo run -q --example mirror | grep violated'
measure "the rest of what cargo model check needs, to the first verdict" cargo model check register --world two-gets
if [[ ${1-} != --without-rebuild ]]; then
    file=src/protocols/consensus/raft/election.rs
    kept=$(mktemp)
    cp "$file" "$kept"
    trap 'cp "$kept" "$file"; rm -f "$kept"' EXIT
    printf '\n/// Changed by build_cost.sh.\npub(super) const fn changed() -> u32 {\n    7\n}\n' >>"$file"
    measure "one line changed in one protocol, until its checks run again" cargo model check raft --world two-members-read
    cp "$kept" "$file"
    trap 'rm -f "$kept"' EXIT
    cargo build -q --bin model
fi
measure "the tests of cargo test, compiled" cargo test --no-run
measure "the tests of the server and of the tools, compiled" cargo test-tools --no-run
measure "the commands, after the tests" cargo build --bin model --bin simulator --bin quorate

# A feature or a profile that differs between two commands would make users compile everything
# twice. The comments in Cargo.toml and tests/Cargo.toml explain the causes that have occurred.
builds=$(
    for command in "build --bin tour" "test --no-run" "test-tools --no-run" \
        "test --workspace --test cluster --no-run"; do
        # shellcheck disable=SC2086
        cargo $command -q --message-format json
    done | grep -oE 'libquorate_models-[0-9a-f]+[.]rlib' | sort -u
)
[[ $builds != *$'\n'* ]] || { echo "the models are compiled more than once:" $builds; exit 1; }
