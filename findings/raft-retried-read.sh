#!/usr/bin/env bash
# The crate raft 0.7.0, seen on 2026-12-28.
# Expected, from its documentation: reads in the default mode, ReadOnlyOption::Safe, are
# linearizable.
# Guess before the run: if a request is repeated with its context, a late answer to its first
# heartbeat also releases the other reads that wait at a deposed leader.
# Seen: just that, both when the application retries at the leader and when the network repeats a
# follower's request. A retry with a new context releases nothing.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
cargo init -q --name finding
cargo add -q raft@=0.7.0 --no-default-features --features protobuf-codec
cargo add -q slog@=2.7.0
cat >src/main.rs <<'RUST'
use raft::{prelude::*, storage::MemStorage};

/// Delivers the messages that pass, until none is left. Returns the others.
fn deliver(nodes: &mut [RawNode<MemStorage>], passes: fn(&Message) -> bool) -> Vec<Message> {
    let mut held = Vec::new();
    while let Some(node) = nodes.iter_mut().find(|node| node.has_ready()) {
        let mut ready = node.ready();
        node.store().wl().append(ready.entries()).unwrap();
        if let Some(state) = ready.hs() {
            node.store().wl().set_hardstate(state.clone());
        }
        let mut sent = [ready.take_messages(), ready.take_persisted_messages()].concat();
        sent.extend(node.advance(ready).take_messages());
        for message in sent {
            if passes(&message) {
                nodes[message.to as usize - 1].step(message).unwrap();
            } else {
                held.push(message);
            }
        }
    }
    held
}

fn main() {
    let quiet = slog::Logger::root(slog::Discard, slog::o!());
    for case in ["retry at the leader", "repeated message", "new context"] {
        let nodes = &mut [1, 2, 3].map(|id| {
            let disk = MemStorage::new_with_conf_state(([1, 2, 3], []));
            RawNode::new(&Config::new(id), disk, &quiet).unwrap()
        });
        nodes[0].campaign().unwrap();
        deliver(nodes, |_| true);

        // Node 2 confirms the first read. The answer of node 3 is delayed.
        let mut request = None;
        if case == "repeated message" {
            nodes[1].read_index(b"first".into());
            request = deliver(nodes, |_| false).pop();
            nodes[0].step(request.clone().unwrap()).unwrap();
        } else {
            nodes[0].read_index(b"first".into());
        }
        let late_answer = deliver(nodes, |message| message.from != 3).pop().unwrap();

        nodes[1].campaign().unwrap();
        deliver(nodes, |message| message.to != 1);
        nodes[1].propose(vec![], vec![1]).unwrap();
        deliver(nodes, |message| message.to != 1);

        nodes[0].read_index(b"second".into());
        match request {
            Some(request) => nodes[0].step(request).unwrap(),
            None if case == "new context" => nodes[0].read_index(b"third".into()),
            None => nodes[0].read_index(b"first".into()),
        }
        nodes[0].step(late_answer).unwrap();
        let granted = nodes[0].ready().take_read_states();
        let read = granted.iter().find(|read| read.request_ctx == b"second").map(|read| read.index);
        println!("{case}: committed {}, read at {read:?}", nodes[1].raft.raft_log.committed);
    }
}
RUST
cargo run -q | tee seen
diff seen - <<'SEEN'
retry at the leader: committed 3, read at Some(1)
repeated message: committed 3, read at Some(1)
new context: committed 3, read at None
SEEN
