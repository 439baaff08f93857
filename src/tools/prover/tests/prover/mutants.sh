#!/usr/bin/env bash
# Seeds each bug of mutants.txt in a copy of the prover, and fails unless the tests find it.
# All bugs are compiled at once, and the variable MUTANT switches one of them on.
set -euo pipefail

root=$(git -C "$(dirname "$0")" rev-parse --show-toplevel)
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$root/target/prover-mutants}
copy=$(mktemp -d)
trap 'rm -rf "$copy"' EXIT
git -C "$root" ls-files -z --cached --others --exclude-standard |
    tar -C "$root" --null --ignore-failed-read -T - -cf - | tar -C "$copy" -xmf -
cd "$copy"

names=()
while read -r name file && read -r _ old && read -r _ new; do
    path=src/tools/prover/src/$file
    text=$(<"$path")
    if [[ $text != *"$old"* ]]; then
        echo "$name: $path does not contain $old" >&2
        exit 2
    fi
    switch="(if crate::is_seeded(\"$name\") { $new } else { $old })"
    printf '%s\n' "${text%%"$old"*}$switch${text#*"$old"}" >"$path"
    names+=("$name")
done < <(grep -v '^#\|^$' src/tools/prover/tests/prover/mutants.txt)

cat >>src/tools/prover/src/lib.rs <<'END'
fn is_seeded(name: &str) -> bool {
    static MUTANT: std::sync::OnceLock<String> = std::sync::OnceLock::new();
    MUTANT.get_or_init(|| std::env::var("MUTANT").unwrap_or_default()) == name
}
END
sed -i.old '1i\
#![allow(unused_parens)]
' src/tools/prover/src/lib.rs

# The test of the list fails in the copy, whose text has changed.
run() {
    MUTANT=$1 cargo test -q -p quorate-prover --no-default-features --test prover \
        --config profile.dev.package.quorate-prover.opt-level=1 -- --skip mutants:: "${@:2}"
}

run none
survivors=0
for name in "${names[@]}"; do
    # The tests with pinned texts notice almost any change, so they do not count.
    if output=$(run "$name" agreement:: a_proof_cannot a_statement_has 2>&1); then
        echo "SURVIVED  $name"
        survivors=$((survivors + 1))
    elif reason=$(grep -m 1 -o '^seed [0-9]*\|^    error_messages::.*' <<<"$output"); then
        echo "caught    $name, by ${reason#    }"
    else
        echo "$output" >&2
        exit 2
    fi
done
echo "$survivors of ${#names[@]} seeded bugs survived"
((survivors == 0))
