#!/usr/bin/env bash
# The crate crdts 7.3.2, seen on 2027-01-04.
# Expected, from its documentation: replicas converge if each author's operations arrive in order,
# and a removal from a Map erases every edit of the key that its author has seen.
# Guess before the run: in a Map of MVReg, a removed value survives at a replica that has written
# the key concurrently, if the value's author had seen an edit of another key.
# Seen: just that, after four edits in causal order. Without the edit of the other key, both agree.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
cargo init -q --name finding
cargo add -q crdts@=7.3.2 --no-default-features --features num
cat >src/main.rs <<'RUST'
use crdts::{CmRDT, MVReg, map::Op};

type Register = MVReg<&'static str, u8>;
type Map = crdts::Map<char, Register, u8>;

fn write(map: &mut Map, author: u8, key: char, value: &'static str) -> Op<char, Register, u8> {
    let context = map.read_ctx().derive_add_ctx(author);
    let operation = map.update(key, context, |register, context| register.write(value, context));
    map.apply(operation.clone());
    operation
}

fn main() {
    for case in ["two keys", "one key"] {
        let (mut left, mut right) = (Map::new(), Map::new());
        if case == "two keys" {
            left.apply(write(&mut right, 1, 'a', "other"));
        }
        let kept = write(&mut right, 1, 'b', "kept");
        let removed = write(&mut left, 0, 'b', "removed");
        let removal = left.rm('b', left.get(&'b').derive_rm_ctx());
        left.apply(removal.clone());

        left.apply(kept);
        right.apply(removed);
        right.apply(removal);
        let [left, right] = [left, right].map(|map| map.get(&'b').val.unwrap().read().val);
        println!("{case}: {left:?} and {right:?}");
    }
}
RUST
cargo run -q | tee seen
diff seen - <<'SEEN'
two keys: ["kept"] and ["kept", "removed"]
one key: ["kept"] and ["kept"]
SEEN
