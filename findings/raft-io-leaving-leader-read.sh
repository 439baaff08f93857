#!/usr/bin/env bash
# The crate raft-io 1.0.0, seen on 2027-01-04.
# Expected, from its documentation: a read reflects every write that was committed before it.
# Guess before the run: a leader that is removing itself still counts itself when it confirms a
# read, so it takes one of the three remaining voters for a majority.
# Seen: just that. It grants a read at index 1 after the other two have elected a leader and
# committed a write at index 4. A leader that removes another node grants nothing.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
cargo init -q --name finding
cargo add -q raft-io@=1.0.0 --no-default-features
cat >src/main.rs <<'RUST'
use raft_io::{Action, Event, RaftConfig, RaftNode};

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
    for removed in [0, 1] {
        let all = [0, 1, 2, 3];
        let peers = |id| all.into_iter().filter(move |peer| *peer != id);
        let nodes = &mut all.map(|id| RaftNode::new(RaftConfig::new(id, peers(id))));
        elect(nodes, &all);
        run(nodes, 0, Event::Propose(b"old".into()), &all);

        // Nodes 2 and 3 get the change, and are cut off before they can answer.
        for action in nodes[0].step(Event::RemoveServer(removed)).unwrap() {
            if let Action::Send { to, message } = action {
                run(nodes, to, Event::Message(message), &[0, 1]);
            }
        }
        elect(nodes, &[2, 3]);
        run(nodes, 2, Event::Propose(b"new".into()), &[2, 3]);

        let actions = run(nodes, 0, Event::Read { id: 1 }, &[0, 1]);
        let read = actions.iter().find_map(|action| match action {
            Action::ReadReady { index, .. } => Some(index),
            _ => None,
        });
        let committed = nodes[2].commit_index();
        println!("leader 0 removes {removed}: committed {committed}, read at {read:?}");
    }
}
RUST
cargo run -q | tee seen
diff seen - <<'SEEN'
leader 0 removes 0: committed 4, read at Some(1)
leader 0 removes 1: committed 4, read at None
SEEN
