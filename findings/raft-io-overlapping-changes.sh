#!/usr/bin/env bash
# The crate raft-io 1.0.0, seen on 2027-01-04.
# Expected, from Raft: all nodes commit the same entry at an index, also while the members change.
# Guess before the run: a new leader accepts a change of the members before it has committed an
# entry. If an earlier leader's change is pending, the two new majorities need not meet.
# Seen: just that. Two leaders commit different entries at index 1, and then different writes.
# If the new leader commits a write before its change, the earlier leader is not elected again.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
cargo init -q --name finding
cargo add -q raft-io@=1.0.0 --no-default-features
cat >src/main.rs <<'RUST'
use raft_io::{Action, Event, RaftConfig, RaftLog, RaftNode};

/// Gives a node an event, and delivers all that follows within a group. Other messages are lost.
/// Returns the actions that send nothing.
fn run(nodes: &mut [RaftNode], at: u64, event: Event, group: &[u64]) -> Vec<Action> {
    let mut events = std::collections::VecDeque::from([(at, event)]);
    let mut others = Vec::new();
    while let Some((at, event)) = events.pop_front() {
        for action in nodes[at as usize].step(event).unwrap() {
            match action {
                Action::Send { to, message } if group.contains(&at) && group.contains(&to) => {
                    events.push_back((to, Event::Message(message)))
                }
                Action::Send { .. } => {}
                other => others.push(other),
            }
        }
    }
    others
}

/// Lets time pass in a group. Only the campaigns of its first node get through.
fn elect(nodes: &mut [RaftNode], group: &[u64]) {
    for _ in 0..100 {
        run(nodes, group[0], Event::Tick, group);
        for &other in &group[1..] {
            run(nodes, other, Event::Tick, &[]);
        }
    }
}

fn main() {
    for case in ["change at once", "write first"] {
        let all = [0, 1, 2, 3];
        let peers = |id| all.into_iter().filter(move |peer| *peer != id);
        let nodes = &mut all.map(|id| RaftNode::new(RaftConfig::new(id, peers(id))));
        elect(nodes, &all);
        run(nodes, 0, Event::RemoveServer(3), &[]);

        elect(nodes, &[1, 2, 3]);
        if case == "write first" {
            run(nodes, 1, Event::Propose(b"first".into()), &[1, 2, 3]);
        }
        run(nodes, 1, Event::RemoveServer(0), &[1, 3]);
        run(nodes, 1, Event::Propose(b"left".into()), &[1, 3]);

        elect(nodes, &[0, 2]);
        if nodes[0].is_leader() {
            run(nodes, 0, Event::Propose(b"right".into()), &[0, 2]);
        }
        for node in &nodes[..2] {
            let entries = (1..=node.commit_index()).map(|index| node.log().entry(index).unwrap());
            let shown = entries.map(|entry| match entry.members() {
                Some(members) => format!("{members:?}"),
                None => String::from_utf8(entry.command).unwrap(),
            });
            println!("{case}: node {} committed {:?}", node.id(), shown.collect::<Vec<_>>());
        }
    }
}
RUST
cargo run -q | tee seen
diff seen - <<'SEEN'
change at once: node 0 committed ["[0, 1, 2]", "[0, 1, 2]", "right"]
change at once: node 1 committed ["[1, 2, 3]", "left"]
write first: node 0 committed []
write first: node 1 committed ["first", "[1, 2, 3]", "left"]
SEEN
