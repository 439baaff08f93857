#!/usr/bin/env bash
# Builds and tests src/examples as an outsider would: in an empty folder, against the packaged
# crates. Prints the costs.
#
#   run.sh            builds in a temporary folder, and follows the tutorial there
#   run.sh --build FOLDER
#                     only builds, and leaves the copy of the examples in FOLDER/ours
#   run.sh --tests    also runs the examples' own tests, and the tutorial's slow commands
#   run.sh --compare  also measures quorate's own search, and the same lock server with stateright
#                     alone, as a `Model` and as actors
set -euo pipefail
root=$(cd "$(dirname "$0")/../../.." && pwd)
measure() { TIMEFORMAT="$(printf '%-52s' "$1") %2U s CPU"; shift; time "$@"; }
states() { "$@" | tr -d , | grep -oE '[0-9]+ states' | sed -n 1p; }
check_lock() { ../target/debug/lock check --details "$@"; }
is_comparing() { [[ $mode == --compare ]]; }

# Measures a search, and prints the number of its states, which it also leaves in `found`.
search() {
    found=$(measure "$1" states "${@:2}")
    echo "    $found"
}

# Searches all states of our model, and leaves their number in `ours`. The argument is a label.
search_lock() {
    search "quorate: search by stateright, $1" check_lock --no-subsumption
    ours=$found
    is_comparing || return 0
    search "quorate: own search, $1" check_lock --no-subsumption --engine quorate --workers 1
    [[ $found == "$ours" ]]
}

unset CARGO_TARGET_DIR

build() {
    cd "$root"
    cargo package -q --no-verify --allow-dirty --exclude-lockfile --target-dir "$folder" \
        --workspace --exclude=quorate-{workspace-tests,protocols-tests,documents,models,adapter-models,protocols-models,papers-models,plain-model}
    mkdir "$folder/ours"
    cd "$folder/ours"
    export CARGO_BUILD_TARGET_DIR=$folder/target
    # The tutorial expects the build in the copy's own folder `target`.
    ln -s ../target target
    cp -r "$root"/src/examples/{Cargo.*,src,tests} .
    sed -i.old 's|path = "../quorate"|version = "*"|' Cargo.toml
    echo '[patch.crates-io]' >>Cargo.toml
    for crate in ../package/*.crate; do
        tar -xf "$crate" -C ../package
        echo "$(basename "${crate%-*}").path = '${crate%.crate}'" >>Cargo.toml
    done
    measure "quorate: first build" cargo build -q --bin lock
    sed -i.old 's/ms + 10/10 + ms/' src/bin/lock.rs
    measure "quorate: rebuild after a change" cargo build -q --bin lock
    search_lock "with liveness"
    sed -i.old 's/model("lock", true)/&.except(RETURNS)/' src/bin/lock.rs
    cargo build -q --bin lock
    search_lock "safety alone"

    # A type without its derives causes one error, which says what to do. To show that, `Message` is
    # moved out of `state!`.
    sed -i.old '/enum Message/{h;d;};$G' src/bin/lock.rs
    output=$(cargo build -q --bin lock --message-format short 2>&1) || true
    errors=$(grep 'lock[.]rs.*error' <<<"$output") || true
    if [[ $errors != *'declare `Message` inside `state!'* || $errors == *$'\n'* ]]; then
        echo "not one clear error: $output" >&2
        exit 1
    fi
    cp "$root/src/examples/src/bin/lock.rs" src/bin

    measure "quorate: adding the feature proofs" cargo build -q --bin election --features quorate/proofs
    sed -i.old 's/\["checker"\]/["checker", "deploy"]/' Cargo.toml
    measure "quorate: adding the feature deploy" cargo build -q --bin lock
    cp Cargo.toml.old Cargo.toml
}

run_tests() {
    # The tests get both variants of two programs.
    cargo build -q --bin chain --bin lock
    mkdir ../without-deploy
    cp ../target/debug/{chain,lock} ../without-deploy
    # The tutorial runs the programs' unit tests.
    WITHOUT_DEPLOY=$folder/without-deploy \
        cargo test --features all-tests --test '*' -- --include-ignored
}

compare() {
    cargo new -q "$folder/theirs"
    cd "$folder/theirs"
    cargo add -q stateright@=0.31.0
    cp "$root/tests/benches/own_protocol/stateright_lock.rs" src/main.rs
    measure "stateright Model: first build" cargo build -q --release
    sed -i.old 's/2 \* client/client * 2/' src/main.rs
    measure "stateright Model: rebuild after a change" cargo build -q --release
    search "stateright Model: search, safety alone" ../target/release/theirs
    if [[ $found != "$ours" ]]; then
        echo "the hand-written model has $found, but ours has $ours" >&2
        exit 1
    fi

    cp "$root/tests/benches/own_protocol/stateright_actors.rs" src/main.rs
    measure "stateright actors: rebuild after a change" cargo build -q --release
    search "stateright actors: search, safety alone" ../target/release/theirs
}

mode=${1-}
case $mode in
"" | --tests | --compare)
    folder=$(mktemp -d)
    trap 'rm -rf "$folder"' EXIT
    build
    if [[ $mode == --tests ]]; then
        run_tests
        "$root/tests/pages/run.py" copy . --slow
    else
        "$root/tests/pages/run.py" copy .
    fi
    if is_comparing; then compare; fi
    ;;
--build)
    mkdir "$2"
    folder=$(realpath "$2")
    build
    ;;
*)
    echo "usage: run.sh [--build FOLDER | --tests | --compare]" >&2
    exit 2
    ;;
esac
