#!/usr/bin/env bash
# The crate stateright 0.31.0, seen on 2026-12-26.
# Expected: the Explorer checks states on demand, so stepping to a state that violates an `always` property reports a counterexample.
# Seen: stepping checks nothing. At the violating state the property has no discovery, and the checker has still seen one state.
# The counterexample appears only after "Run to completion". Needs curl, and the free port 3917.
set -euo pipefail
folder=$(mktemp -d)
server=
trap 'kill $server 2>/dev/null || true; rm -rf "$folder"' EXIT
cd "$folder"
cargo init -q --name explorer
cargo add -q stateright@=0.31.0
cat >src/main.rs <<'RUST'
use stateright::{Model, Property};

/// Counts from 0 to 2.
struct Counter;

impl Model for Counter {
    type State = u8;
    type Action = ();

    fn init_states(&self) -> Vec<u8> {
        vec![0]
    }

    fn actions(&self, _: &u8, actions: &mut Vec<()>) {
        actions.push(());
    }

    fn next_state(&self, count: &u8, (): ()) -> Option<u8> {
        (*count < 2).then_some(count + 1)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::always("below two", |_, count| *count < 2)]
    }
}

fn main() {
    Counter.checker().serve("127.0.0.1:3917");
}
RUST
cargo build -q --target-dir target
target/debug/explorer &
server=$!
ask() { curl -s --noproxy '*' --retry 20 --retry-connrefused --retry-delay 1 "${@:2}" "http://127.0.0.1:3917/$1"; }
status() { sleep 1; echo "$1: $(ask .status | grep -oE '"unique_state_count":[0-9]+|"properties":\[\[[^]]*\]\]' | paste -sd ' ')"; }
{
    # The requests of the page when a user clicks from the initial state to the state 2.
    for path in '' /0 /0/0 /0/0/0; do ask ".states$path" | grep -oE '"state":"[0-9]"' || true; done
    status "after stepping"
    ask .runtocompletion -X POST
    status "after running to completion"
} | tee seen
diff seen - <<'SEEN'
"state":"0"
"state":"1"
"state":"2"
after stepping: "unique_state_count":1 "properties":[["Always","below two",null]]
after running to completion: "unique_state_count":3 "properties":[["Always","below two","0/0/0"]]
SEEN
