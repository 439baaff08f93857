//! The members of full Raft in a simulated cluster, and the client requests that directed tests
//! make there.

use std::time::Duration;

use quorate_machine::{CallId, NodeId, NodeSet};
use quorate_models::consensus::raft::SimulatedRaft;
use quorate_protocols::consensus::raft::server::{Call, Event, Message, Server};
use quorate_protocols::consensus::raft::{Command, MemberChange, Operation, Refusal, Role};
use quorate_simulation::{encoded_bytes, ms};

pub(super) type Cluster = quorate_simulation::Cluster<'static, SimulatedRaft>;

/// The spare of a cluster with three voters.
pub(super) const SPARE: NodeId = NodeId(3);

/// Starts the voters and one spare with the settings of `quorate serve` as `configure` changes
/// them, and waits for a leader.
pub(super) fn start(voters: usize, seed: u64, configure: impl Fn(&mut Server)) -> Cluster {
    let nodes = NodeSet::first(voters + 1);
    let servers = nodes.iter().map(|me| {
        let mut server = Server::new(me, NodeSet::first(voters));
        server.raft.spares = nodes.difference(server.raft.members);
        configure(&mut server);
        server
    });
    let mut cluster = Cluster::new(&SimulatedRaft, servers.collect(), seed);
    cluster.await_leader(ms(2000));
    cluster.run(ms(10));
    cluster
}

/// True for a message that carries neither a client's command nor a piece of a snapshot, and that
/// belongs to replication.
pub(super) fn is_heartbeat(message: &Message) -> bool {
    matches!(message, Message::AppendEntries { entries, .. }
        if entries.iter().all(|entry| entry.command == Command::NoOp))
        || matches!(message, Message::InstallSnapshot { chunk, .. } if chunk.is_heartbeat())
        || matches!(message, Message::Appended { .. } | Message::Received { .. })
}

/// The methods of a cluster that only make sense for Raft.
pub(super) trait Members {
    fn commit(&self, node: NodeId) -> u64;
    fn leads(&self, node: NodeId) -> bool;
    /// The leader with the highest term.
    fn find_leader(&self) -> Option<NodeId>;
    #[track_caller]
    fn await_leader(&mut self, limit: Duration) -> NodeId;
    /// The leader, and then the other voters.
    fn roles<const VOTERS: usize>(&self) -> [NodeId; VOTERS];
    /// True if the node has applied all that the leader has.
    fn is_level(&self, node: NodeId) -> bool;
    /// The memory of a member besides its log and its store, in encoded bytes.
    fn overhead(&self, node: NodeId) -> usize;
    fn elections(&self) -> u64;
    fn installed_snapshots(&self) -> u64;

    fn put(&mut self, node: NodeId, key: u64, bytes: usize) -> CallId;
    fn increment(&mut self, node: NodeId) -> CallId;
    fn read(&mut self, node: NodeId) -> CallId;
    fn change(&mut self, node: NodeId, change: MemberChange) -> CallId;
    /// Has the leader make a change, which must succeed.
    #[track_caller]
    fn make(&mut self, change: MemberChange);
    fn transfer(&mut self, node: NodeId, to: NodeId) -> CallId;
    #[track_caller]
    fn await_refusal(&mut self, limit: Duration, call_id: CallId) -> Refusal;
}

impl Members for Cluster {
    fn commit(&self, node: NodeId) -> u64 {
        self.state(node).volatile.raft.commit.0
    }

    fn leads(&self, node: NodeId) -> bool {
        matches!(self.state(node).volatile.raft.role, Role::Leader(_))
    }

    fn find_leader(&self) -> Option<NodeId> {
        let nodes = self.simulation.members.keys().copied();
        let leaders = nodes.filter(|node| self.leads(*node));
        leaders.max_by_key(|node| self.state(*node).durable.term)
    }

    fn await_leader(&mut self, limit: Duration) -> NodeId {
        self.within(limit, |cluster| cluster.find_leader().is_some());
        self.find_leader().unwrap()
    }

    fn roles<const VOTERS: usize>(&self) -> [NodeId; VOTERS] {
        let leader = self.find_leader().expect("a leader");
        let voters = self.state(leader).volatile.raft.members.membership.voters;
        let mut roles: Vec<NodeId> = voters.iter().collect();
        roles.sort_by_key(|node| *node != leader);
        roles.try_into().expect("that many voters")
    }

    fn is_level(&self, node: NodeId) -> bool {
        let leader = self.find_leader();
        leader.is_some_and(|leader| self.commit(node) == self.commit(leader))
    }

    fn overhead(&self, node: NodeId) -> usize {
        let volatile = &self.state(node).volatile;
        encoded_bytes(volatile) - encoded_bytes(&volatile.raft.store)
    }

    fn elections(&self) -> u64 {
        self.tally().of("event Elected")
    }

    fn installed_snapshots(&self) -> u64 {
        self.tally().of("event Installed")
    }

    fn put(&mut self, node: NodeId, key: u64, bytes: usize) -> CallId {
        let key = format!("value {key}");
        let value = "v".repeat(bytes);
        self.ask(node, Operation::Put { key, value })
    }

    fn increment(&mut self, node: NodeId) -> CallId {
        let key = "counter".into();
        self.ask(node, Operation::Increment { key, by: 1 })
    }

    fn read(&mut self, node: NodeId) -> CallId {
        let key = "counter".into();
        self.ask(node, Operation::Get { key })
    }

    fn change(&mut self, node: NodeId, change: MemberChange) -> CallId {
        self.send(node, None, |call_id| Call::Members { call_id, change })
    }

    fn make(&mut self, change: MemberChange) {
        let leader = self.await_leader(ms(1000));
        let call_id = self.change(leader, change);
        self.await_reply(ms(200), call_id);
    }

    fn transfer(&mut self, node: NodeId, to: NodeId) -> CallId {
        self.send(node, None, |call_id| Call::Transfer { call_id, to })
    }

    fn await_refusal(&mut self, limit: Duration, call_id: CallId) -> Refusal {
        let answer = self.await_answer(limit, call_id);
        let Event::Refused { refusal, .. } = answer else {
            panic!("{answer:?} is no refusal");
        };
        refusal
    }
}
