#!/usr/bin/env bash
# The crate raftbare 0.2.2, seen on 2026-12-28.
# Expected, from section 5.4.1 of the Raft paper: a node refuses its vote to a candidate whose
# last entry has an older term than its own.
# Guess before the run: only the lengths of the logs are compared, so an outdated log that is long
# enough wins, and replaces a committed entry.
# Seen: just that, with a log of equal length and with a longer one. A shorter log loses.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
cargo init -q --name finding
cargo add -q raftbare@=0.2.2
cat >src/main.rs <<'RUST'
use raftbare::{Action, LogIndex, Node, NodeId};

/// Delivers the messages between the connected nodes, and loses all others.
fn deliver(nodes: &mut [Node; 3], connected: &[usize]) {
    while let Some(from) = nodes.iter().position(|node| !node.actions().is_empty()) {
        let (receivers, message) = match nodes[from].actions_mut().next() {
            Some(Action::BroadcastMessage(message)) => (nodes[from].peers().collect(), message),
            Some(Action::SendMessage(to, message)) => (vec![to], message),
            _ => continue,
        };
        for to in receivers.iter().map(|id| id.get() as usize) {
            if connected.contains(&from) && connected.contains(&to) {
                nodes[to].handle_message(message.clone());
            }
        }
    }
}

fn time_out(nodes: &mut [Node; 3], node: usize, connected: &[usize]) {
    nodes[node].handle_election_timeout();
    deliver(nodes, connected);
}

fn committed_term(node: &Node) -> Option<u64> {
    let index = LogIndex::new(3);
    let term = node.log().entries().get_term(index)?;
    (index <= node.commit_index()).then_some(term.get())
}

fn main() {
    for outdated in 0..3 {
        let ids = [0, 1, 2].map(NodeId::new);
        let nodes = &mut ids.map(Node::start);
        nodes[0].create_cluster(&ids);
        deliver(nodes, &[0, 1]);
        for _ in 0..outdated {
            nodes[0].propose_command();
        }
        // Node 1 is elected by node 2, and commits an entry of term 2.
        time_out(nodes, 1, &[1, 2]);
        // Node 1 is cut off. Node 2 campaigns in vain; node 0 learns of that, and campaigns.
        time_out(nodes, 2, &[]);
        time_out(nodes, 0, &[0, 2]);
        time_out(nodes, 0, &[0, 2]);
        let [second, first] = [&nodes[0], &nodes[1]].map(committed_term);
        print!("{outdated} outdated entries: ");
        println!("node 1 committed term {first:?} at index 3, node 0 {second:?}");
    }
}
RUST
cargo run -q | tee seen
diff seen - <<'SEEN'
0 outdated entries: node 1 committed term Some(2) at index 3, node 0 None
1 outdated entries: node 1 committed term Some(2) at index 3, node 0 Some(1)
2 outdated entries: node 1 committed term Some(2) at index 3, node 0 Some(1)
SEEN
