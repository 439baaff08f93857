#!/usr/bin/env bash
# The crates omnipaxos and omnipaxos_storage 0.2.4, seen on 2026-12-28.
# Expected: a follower that catches up has the decided values of its leader.
# Guess before the run: a follower that gets a delta snapshot merges it into a snapshot of its own
# log up to the leader's decided index, where it should use its own. So a shorter log contributes
# nothing, and an undecided entry is included.
# Seen: just that. After one lost message the decided value 1 is missing. After a change of the
# leader the value 9, which was never decided, is present.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
cargo init -q --name finding
cargo add -q omnipaxos@=0.2.4 omnipaxos_storage@=0.2.4
cargo add -q serde@=1.0.229 --features derive
cat >src/main.rs <<'RUST'
use omnipaxos::storage::{Entry, Snapshot};
use omnipaxos::{ClusterConfig, OmniPaxos, ServerConfig, util::LogEntry};
use omnipaxos_storage::memory_storage::MemoryStorage;

#[derive(Clone, Debug)]
struct Value(u8);

#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
struct Values(Vec<u8>);

impl Entry for Value {
    type Snapshot = Values;
}

impl Snapshot<Value> for Values {
    fn create(entries: &[Value]) -> Self {
        Self(entries.iter().map(|entry| entry.0).collect())
    }
    fn merge(&mut self, delta: Self) {
        self.0.extend(delta.0);
    }
    fn use_snapshots() -> bool {
        true
    }
}

type Node = OmniPaxos<Value, MemoryStorage<Value>>;

/// Delivers one round of messages, and loses those from and to the isolated node.
fn round(nodes: &mut [Node], isolated: Option<u64>) {
    let mut sent = Vec::new();
    nodes.iter_mut().for_each(|node| node.take_outgoing_messages(&mut sent));
    for message in sent {
        let ends = [message.get_sender(), message.get_receiver()];
        if isolated.is_none_or(|id| !ends.contains(&id)) {
            nodes[ends[1] as usize - 1].handle_incoming(message);
        }
    }
}

fn settle(nodes: &mut [Node], isolated: Option<u64>) {
    (0..20).for_each(|_| round(nodes, isolated));
}

fn decided(node: &Node) -> Vec<u8> {
    let values = |entry: LogEntry<Value>| match entry {
        LogEntry::Decided(value) => vec![value.0],
        LogEntry::Snapshotted(entry) => entry.snapshot.0,
        other => unreachable!("{other:?}"),
    };
    node.read_decided_suffix(0).unwrap().into_iter().flat_map(values).collect()
}

fn main() {
    for case in ["no fault", "lost message", "new leader"] {
        let nodes: &mut [Node; 3] = &mut [1, 2, 3].map(|pid| {
            let cluster =
                ClusterConfig { configuration_id: 1, nodes: vec![1, 2, 3], flexible_quorum: None };
            let server = ServerConfig { pid, ..ServerConfig::default() };
            cluster.build_for_server(server, MemoryStorage::default()).unwrap()
        });
        nodes[0].try_become_leader();
        settle(nodes, None);
        nodes[0].append(Value(1)).unwrap();
        settle(nodes, None);
        if case == "new leader" {
            nodes[0].append(Value(9)).unwrap();
            nodes[1].try_become_leader();
            nodes[1].append(Value(2)).unwrap();
            settle(nodes, Some(1));
            nodes[0].reconnected(2);
        } else {
            nodes[0].append(Value(2)).unwrap();
            round(nodes, (case == "lost message").then_some(3));
        }
        settle(nodes, None);
        println!("{case}: {:?}", nodes.each_ref().map(decided));
    }
}
RUST
cargo run -q | tee seen
diff seen - <<'SEEN'
no fault: [[1, 2], [1, 2], [1, 2]]
lost message: [[1, 2], [1, 2], [2]]
new leader: [[1, 9, 2], [1, 2], [1, 2]]
SEEN
