#!/usr/bin/env bash
# Measures how long users and maintainers wait for the compiler, in a temporary clone of HEAD.
# Downloads are not counted. Needs Linux, with `flock` from util-linux.
#
# Two of these scripts may run at the same time, as they do under `compare.sh --together`. They then
# take turns for the rows `list` and `rebuild`, and share the machine for the other rows.
set -euo pipefail
export LC_NUMERIC=C
script=$(realpath "$0")
tree=${BENCH_TREE:-$(dirname "$script")/../..}

usage="Usage: build_cost.sh [ROW...]

Rows, all by default:
  list           \`cargo model list\` in a fresh clone; wall time, with two jobs
  own-protocol   the example \`lock\`, from nothing to its first verdict; CPU time
  test           \`cargo tour\`, then \`cargo test\`, then the long tests, in one fresh clone,
                 compiling included; CPU time
  deploy         \`cargo run --example raft\` and \`cargo install --path src/server\`, each from
                 nothing; CPU time
  rebuild        \`cargo model\` built again after a change to Raft's elections; CPU time"

rows=("$@")
(($# > 0)) || rows=(list own-protocol test deploy rebuild)
for row in "${rows[@]}"; do
    case $row in
    list | own-protocol | test | deploy | rebuild) ;;
    -h | --help) echo "$usage"; exit ;;
    *) printf 'build_cost.sh: unknown row %s\n%s\n' "$row" "$usage" >&2; exit 2 ;;
    esac
done
has_row() { [[ " ${rows[*]} " == *" $1 "* ]]; }

# These would spare the compiler some work, or change the work of the tests.
unset CARGO_TARGET_DIR CARGO_INCREMENTAL RUSTC_WRAPPER BLESS DEEP
export PROPTEST_RNG_SEED=1

folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
git -c init.defaultBranch=main clone -q --no-checkout "$tree" "$folder/clone"
commit=$(git -C "$tree" rev-parse --short=8 HEAD)
cd "$folder/clone"
git checkout -q --detach "$commit"

# The lock on this file stands for the machine. A process holds the lock on the folder while it
# waits for the machine, so that the other process cannot keep it waiting for more than one step.
exec {machine}<"$script" {queue}<"$(dirname "$script")"

# Runs a command, and sets `cpu` and `wall` to its times in seconds. With --exclusive the command
# has the machine to itself, and with --shared it need not. If the command fails, this function
# shows the end of the output, keeps all of it in a file, and fails too.
measure() { # --exclusive or --shared, command...
    local status=0 user system kept TIMEFORMAT='%U %S %R'
    flock "$queue"
    flock "$1" "$machine"
    flock --unlock "$queue"
    { time "${@:2}" >"$folder/log" 2>&1 {machine}<&- {queue}<&-; } 2>"$folder/time" || status=$?
    flock --unlock "$machine"
    read -r user system wall < <(tail -n 1 "$folder/time")
    cpu=$(sum "$user" "$system")
    ((status != 0)) || return 0
    kept=$(mktemp -t "build-cost-$commit-XXXX.log")
    cp "$folder/log" "$kept"
    tail -n 20 "$kept" >&2
    echo "build_cost.sh: \`${*:2}\` FAILED on $commit; its output is in $kept" >&2
    return 1
}

sum() { printf '%s\n' "$@" | awk '{ total += $1 } END { print total }'; }
figure() { printf '%s: %.1f %s\n' "$@"; }

# A failed row is reported, and the other rows still run.
result=0
measure --shared cargo fetch
if has_row own-protocol; then
    measure --shared env -C src/examples cargo fetch
fi

if has_row list; then
    # A folder of its own keeps the other rows from reusing this build.
    measure --exclusive env CARGO_TARGET_DIR="$folder/list" CARGO_BUILD_JOBS=2 cargo model list
    figure "cargo model list from a fresh clone" "$wall" "s of wall time"
fi

# The examples are outside the workspace, so they reuse nothing of that build.
if has_row own-protocol; then
    if measure --shared env -C src/examples cargo run --bin lock -- check; then
        figure "a protocol of your own, to the first verdict" "$cpu" "CPU s"
    else
        result=1
    fi
fi

# Measures one of the commands that a newcomer runs in turn, and adds it to the total. A failed
# command has cost its time too, so its figure is printed all the same.
total=0
in_turn() { # name of the figure, command...
    measure --shared "${@:2}" || result=1
    figure "$1" "$cpu" "CPU s"
    total=$(sum "$total" "$cpu")
}

if has_row test; then
    in_turn "cargo tour" cargo tour
    in_turn "cargo test, compiling" cargo test --no-run
    in_turn "cargo test, running" cargo test --no-fail-fast
    figure "cargo tour and cargo test" "$total" "CPU s"
    in_turn "the long tests" cargo test -- --ignored
    figure "all three commands" "$total" "CPU s"
fi

if has_row deploy; then
    in_turn "cargo run --example raft" cargo run --target-dir "$folder/example" --example raft
    in_turn "cargo install" cargo install --target-dir "$folder/install" --root "$folder" --path src/server
fi

# This row comes last, since it changes the sources.
if has_row rebuild; then
    measure --shared cargo build -p quorate-models --bin model
    file=src/protocols/src/consensus/raft/election.rs
    # Every model of Raft calls this function, and `black_box` keeps the optimiser from removing
    # the new lines.
    sed -i '/fn on_election_timeout(.*{$/a\
        let is_changed = core::hint::black_box(true);\
        assert!(is_changed, "build_cost.sh has added this line");' "$file"
    if git diff --quiet "$file"; then
        echo "build_cost.sh: $file of $commit has no function on_election_timeout" >&2
        exit 1
    fi
    # A short step is easily distorted by another build, and costs little to run alone.
    measure --exclusive cargo build -p quorate-models --bin model
    figure "rebuilding after two lines are added to Raft" "$cpu" "CPU s"
fi
exit "$result"
