#!/usr/bin/env bash
# Builds and tests models/examples as an outsider would: in an empty folder, against the packaged
# crates. Prints the costs.
#
#   run.sh                 builds and tests in a temporary folder
#   run.sh --compare       also prints the costs of the same lock server with stateright alone
#   run.sh --build FOLDER  only builds and lints, in a folder that is kept and can be used again
#   run.sh --test FOLDER   only tests what --build has left there
set -euo pipefail
root=$(cd "$(dirname "$0")/../../.." && pwd)
measure() { TIMEFORMAT="$(printf '%-44s' "$1") %2U s CPU"; shift; time "$@"; }
states() { "$@" | tr -d , | grep -oE '[0-9]+ states' | sed -n 1p; }

unset CARGO_TARGET_DIR

# Goes to the outsider's package. Its build lies beside it, so that a later run can reuse that.
enter() {
    cd "$folder/ours"
    export CARGO_BUILD_TARGET_DIR=$folder/target
}

# The arguments are further options for the build with the feature `deploy`.
build() {
    cd "$root"
    rm -rf "$folder"/{package,ours,without-deploy}
    cargo package -q --no-verify --allow-dirty --exclude-lockfile --target-dir "$folder" \
        -pquorate{,-machine,-papers,-protocols,-runtime,-server,-checker{,-core,-stateright},-distributed-search,-drawing,-linearizability,-check-history,-inference,-prover,-simulation,-server-simulation,-tour} \
        -pquorate-{clients,commit,consensus,membership,storage,values}{,-models} -pquorate-{,common-,papers-}models
    mkdir "$folder/ours"
    enter
    cp -r "$root"/models/examples/{Cargo.*,*.rs,*.spec,*.proof,tests} .
    sed -i.old 's|path = "../.."|version = "*"|' Cargo.toml
    echo '[patch.crates-io]' >>Cargo.toml
    for crate in ../package/*.crate; do
        # All files in a package have one fixed date, by which cargo would take them for unchanged.
        tar -xmf "$crate" -C ../package
        echo "$(basename "${crate%-*}").path = '${crate%.crate}'" >>Cargo.toml
    done
    measure "quorate: first build" cargo build -q --bin lock
    sed -i.old 's/ms + 10/10 + ms/' lock.rs
    measure "quorate: rebuild after a change" cargo build -q --bin lock
    ours=$(measure "quorate: search, with quiet suffixes" states ../target/debug/lock check --no-subsumption)
    sed -i.old 's/world("lock", true)/&.except(RETURNS)/' lock.rs
    cargo build -q --bin lock
    measure "quorate: search, safety alone" states ../target/debug/lock check --no-subsumption
    cp lock.rs.old lock.rs

    # A type without its derives causes one error, which says what to do.
    sed -i.old '/enum Message/{h;d;};$G' lock.rs
    errors=$(cargo build -q --bin lock --message-format short 2>&1 | grep '^lock.rs.*error' || true)
    [[ $errors == *'declare `Message` inside `state!'* && $errors != *$'\n'* ]] || { echo "not one clear error: $errors"; exit 1; }
    cp "$root/models/examples/lock.rs" .

    # The tests get both variants of the tutorial's programs. Only these two are compiled twice.
    cargo build -q --bin chain --bin lock
    mkdir ../without-deploy
    cp ../target/debug/{chain,lock} ../without-deploy
    needless=$(cargo tree -q -e normal,build,dev --prefix none |
        grep -E '^(quorate-(protocols|runtime|server|server-simulation|check-history|prover)|quinn|rustls|tokio) ' || true)
    [[ -z $needless ]] || { echo "checking and testing alone compile: $needless"; exit 1; }

    measure "quorate: adding the feature proofs" cargo build -q --bin election --features quorate/proofs
    sed -i.old 's/\["checker"\]/["checker", "deploy"]/' Cargo.toml
    measure "quorate: adding the feature deploy" cargo build -q --bin lock "$@"
    cp Cargo.toml.old Cargo.toml
}

run_tests() {
    enter
    cargo test --features all-tests
    TUTORIAL=$root/models/book/tutorial WITHOUT_DEPLOY=$folder/without-deploy \
        cargo test --features all-tests --test commands --test tutorial -- --ignored
}

compare() {
    cargo new -q "$folder/theirs"
    cd "$folder/theirs"
    cargo add -q stateright@=0.31.0
    cp "$root/tests/benches/own_protocol/stateright_lock.rs" src/main.rs
    measure "stateright: first build" cargo build -q --release
    sed -i.old 's/2 \* client/client * 2/' src/main.rs
    measure "stateright: rebuild after a change" cargo build -q --release
    theirs=$(measure "stateright: search" states ../target/release/theirs)
    echo "$ours here, $theirs there"
    [[ $ours == "$theirs" ]]
}

case ${1-} in
--build)
    folder=$(realpath -m "${2:?--build needs a folder}")
    # The tests turn on further features of tokio. With `teller`, they reuse the build of the server.
    build --features teller
    "$root/.ci/clippy-after-build" --features all-tests
    cargo test -q --no-run --features all-tests
    ;;
--test)
    folder=$(realpath "${2:?--test needs the folder of --build}")
    run_tests
    ;;
"" | --compare)
    folder=$(mktemp -d)
    trap 'rm -rf "$folder"' EXIT
    build
    run_tests
    [[ -z ${1-} ]] || compare
    ;;
*)
    echo "usage: run.sh [--compare | --build FOLDER | --test FOLDER]" >&2
    exit 2
    ;;
esac
