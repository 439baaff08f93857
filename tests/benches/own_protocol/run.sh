#!/usr/bin/env bash
# Builds and tests src/examples as an outsider would: in an empty folder, against the packaged
# crates. Prints the costs.
#
#   run.sh            builds and tests in a temporary folder
#   run.sh --compare  also prints the costs of the same lock server with stateright alone
set -euo pipefail
root=$(cd "$(dirname "$0")/../../.." && pwd)
measure() { TIMEFORMAT="$(printf '%-44s' "$1") %2U s CPU"; shift; time "$@"; }
states() { "$@" | tr -d , | grep -oE '[0-9]+ states' | sed -n 1p; }
check_lock() { ../target/debug/lock check --no-subsumption --details; }

unset CARGO_TARGET_DIR

build() {
    cd "$root"
    cargo package -q --no-verify --allow-dirty --exclude-lockfile --target-dir "$folder" \
        --workspace --exclude=quorate-{workspace-tests,models,papers-models}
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
    ours=$(measure "quorate: search, with fair suffixes" states check_lock)
    sed -i.old 's/model("lock", true)/&.except(RETURNS)/' src/bin/lock.rs
    cargo build -q --bin lock
    measure "quorate: search, safety alone" states check_lock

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

    # The tests get both variants of two programs. Only these two are compiled twice.
    cargo build -q --bin chain --bin lock
    mkdir ../without-deploy
    cp ../target/debug/{chain,lock} ../without-deploy

    measure "quorate: adding the feature proofs" cargo build -q --bin election --features quorate/proofs
    sed -i.old 's/\["checker"\]/["checker", "deploy"]/' Cargo.toml
    measure "quorate: adding the feature deploy" cargo build -q --bin lock
    cp Cargo.toml.old Cargo.toml
}

run_tests() {
    WITHOUT_DEPLOY=$folder/without-deploy cargo test --features all-tests -- --include-ignored
    "$root/tests/pages/run.py" copy .
}

compare() {
    cargo new -q "$folder/theirs"
    cd "$folder/theirs"
    cargo add -q stateright@=0.31.0
    cp "$root/tests/benches/own_protocol/stateright_lock.rs" src/server/src/main.rs
    measure "stateright: first build" cargo build -q --release
    sed -i.old 's/2 \* client/client * 2/' src/server/src/main.rs
    measure "stateright: rebuild after a change" cargo build -q --release
    theirs=$(measure "stateright: search" states ../target/release/theirs)
    echo "$ours here, $theirs there"
    [[ $ours == "$theirs" ]]
}

case ${1-} in
"" | --compare)
    folder=$(mktemp -d)
    trap 'rm -rf "$folder"' EXIT
    build
    run_tests
    [[ -z ${1-} ]] || compare
    ;;
*)
    echo "usage: run.sh [--compare]" >&2
    exit 2
    ;;
esac
