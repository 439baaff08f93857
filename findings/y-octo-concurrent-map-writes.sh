#!/usr/bin/env bash
# The crate y-octo 0.1.1, seen on 2027-01-04.
# Expected, from Yjs, which it implements: documents that have the same updates have one content.
# Guess before the run: after two concurrent writes of a key of a map, each document takes the
# other's value in place of its own.
# Seen: just that. After a second exchange of the whole states, one document has lost the key,
# which nobody deleted. If one write follows the other, both agree.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
cargo init -q --name finding
cargo add -q y-octo@=0.1.1 --no-default-features
cat >src/main.rs <<'RUST'
use y_octo::{Doc, Map};

fn read(map: &Map) -> String {
    map.get("key").map_or("nothing".into(), |value| value.to_string())
}

fn main() {
    for case in ["concurrent", "in turn"] {
        let [mut left, mut right] = [1, 2].map(Doc::with_client);
        let mut maps = [&left, &right].map(|doc| doc.get_or_create_map("map").unwrap());
        maps[0].insert("key".into(), "left").unwrap();
        if case == "in turn" {
            right.apply_update_from_binary_v1(left.encode_update_v1().unwrap()).unwrap();
        }
        maps[1].insert("key".into(), "right").unwrap();

        for exchange in 1..=2 {
            let [of_left, of_right] = [&left, &right].map(|doc| doc.encode_update_v1().unwrap());
            left.apply_update_from_binary_v1(of_right).unwrap();
            right.apply_update_from_binary_v1(of_left).unwrap();
            let [at_left, at_right] = maps.each_ref().map(read);
            println!("{case}, exchange {exchange}: {at_left} and {at_right}");
        }
    }
}
RUST
cargo run -q | tee seen
diff seen - <<'SEEN'
concurrent, exchange 1: "right" and "left"
concurrent, exchange 2: "right" and nothing
in turn, exchange 1: "right" and "right"
in turn, exchange 2: "right" and "right"
SEEN
