//! A simulated cluster of served members, with clients that increment and read counters. Whatever
//! a law does to this cluster, each reply and each applied entry is checked.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_machine::{CallId, Machine, NodeId, NodeSet, State};
use quorate_protocols::consensus::raft::server::{Call, Event, Message, Server};
use quorate_protocols::consensus::raft::{
    Entry, Index, MemberChange, Operation, Refusal, Reply, RequestId, Role,
};
use quorate_protocols::values::keyspace::Keyspace;
use quorate_simulation::{FAST, Simulation};

pub(super) use quorate_simulation::encoded_bytes;

/// The spare of a cluster with three voters.
pub(super) const SPARE: NodeId = NodeId(3);

pub(super) const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// A counter, as its clients know it.
#[derive(Default)]
struct Counter {
    /// The number of increments that were called and not refused.
    attempts: u64,
    /// The results of the increments.
    results: BTreeSet<u64>,
    /// The highest value in any reply.
    highest: u64,
}

impl Counter {
    /// Notes a call, and returns the lowest value that its reply may have.
    fn called(&mut self, is_increment: bool) -> u64 {
        self.attempts += u64::from(is_increment);
        self.highest + u64::from(is_increment)
    }

    fn refused(&mut self, is_increment: bool) {
        self.attempts -= u64::from(is_increment);
    }

    fn replied(&mut self, is_increment: bool, lowest: u64, value: u64) {
        assert!(value >= lowest, "a stale reply, or a lost increment");
        assert!(value <= self.attempts, "a repeated or refused increment");
        assert!(!is_increment || self.results.insert(value), "a lost update");
        self.highest = self.highest.max(value);
    }
}

/// A call on a counter.
struct Access {
    key: String,
    is_increment: bool,
    lowest: u64,
}

/// All that the clients and an observer have seen.
#[derive(Default)]
pub(super) struct Observed {
    /// The unanswered calls, each with its member.
    pub(super) waiting: BTreeMap<CallId, NodeId>,
    pub(super) answers: BTreeMap<CallId, Event>,
    pub(super) elections: usize,
    pub(super) installed_snapshots: usize,
    accesses: BTreeMap<CallId, Access>,
    counters: BTreeMap<String, Counter>,
    applied: BTreeMap<Index, Entry<Keyspace>>,
}

impl Observed {
    fn note(&mut self, node: NodeId, event: Event) {
        match event {
            Event::Replied { call_id, .. }
            | Event::Refused { call_id, .. }
            | Event::Abandoned { call_id }
            | Event::Transferred { call_id, .. } => {
                assert_eq!(self.waiting.remove(&call_id), Some(node), "{event:?}");
                self.check_answer(call_id, &event);
                self.answers.insert(call_id, event);
            }
            Event::Committed { index, entry, .. } => {
                let first = self.applied.entry(index).or_insert_with(|| entry.clone());
                assert_eq!(*first, entry, "members apply different entries");
            }
            Event::Elected { .. } => self.elections += 1,
            Event::Installed { .. } => self.installed_snapshots += 1,
            Event::Proposed { .. }
            | Event::Decided { .. }
            | Event::Leased { .. }
            | Event::LeaseEnded { .. } => {}
        }
    }

    fn check_answer(&mut self, call_id: CallId, answer: &Event) {
        let Some(access) = self.accesses.remove(&call_id) else {
            return;
        };
        let counter = self.counters.get_mut(&access.key).unwrap();
        if let Event::Refused { .. } = answer {
            counter.refused(access.is_increment);
        } else if let Event::Replied { reply, .. } = answer
            && *reply != Reply::Forgotten
        {
            let Reply::Value(value) = reply else {
                panic!("a counter has no {reply:?}");
            };
            let value = value.as_ref().map_or(0, |it| it.parse().unwrap());
            counter.replied(access.is_increment, access.lowest, value);
        }
    }
}

pub(super) struct Cluster {
    pub(super) simulation: Simulation<Server>,
    pub(super) observed: Observed,
    calls: CallId,
}

impl Cluster {
    /// Starts the voters and one spare with the settings of `quorate serve` as `configure` changes
    /// them, and waits for a leader.
    pub(super) fn new(voters: usize, seed: u64, configure: impl Fn(&mut Server)) -> Self {
        let nodes = NodeSet::first(voters + 1);
        let servers = nodes.iter().map(|me| {
            let mut server = Server::new(me, NodeSet::first(voters), 10_000, None);
            server.raft.spares = nodes.difference(server.raft.members);
            configure(&mut server);
            server
        });
        let mut cluster = Self {
            simulation: Simulation::new(servers, FAST, seed),
            observed: Observed::default(),
            calls: 0,
        };
        cluster.await_leader(ms(2000));
        cluster.run(ms(10));
        cluster
    }

    pub(super) fn run(&mut self, time: Duration) {
        for (node, event) in self.simulation.run_for(time) {
            self.observed.note(node, event);
        }
        for member in self.simulation.members.values() {
            assert!(member.machine.holds(&member.state), "{:?}", member.state);
        }
    }

    /// Runs until the goal holds, and fails if that takes longer than `limit`.
    #[track_caller]
    pub(super) fn within(&mut self, limit: Duration, goal: impl Fn(&Self) -> bool) {
        let end = self.simulation.now + limit;
        while !goal(self) {
            assert!(self.simulation.now < end, "not within {limit:?}");
            self.run(ms(2).max(limit / 200));
        }
    }

    pub(super) fn state(&self, node: NodeId) -> &State<Server> {
        &self.simulation.members[&node].state
    }

    pub(super) fn commit(&self, node: NodeId) -> u64 {
        self.state(node).volatile.raft.commit.0
    }

    pub(super) fn leads(&self, node: NodeId) -> bool {
        matches!(self.state(node).volatile.raft.role, Role::Leader(_))
    }

    /// The leader with the highest term.
    pub(super) fn find_leader(&self) -> Option<NodeId> {
        let nodes = self.simulation.members.keys().copied();
        let leaders = nodes.filter(|node| self.leads(*node));
        leaders.max_by_key(|node| self.state(*node).durable.term)
    }

    #[track_caller]
    pub(super) fn await_leader(&mut self, limit: Duration) -> NodeId {
        self.within(limit, |it| it.find_leader().is_some());
        self.find_leader().unwrap()
    }

    /// The leader, and then the other voters.
    pub(super) fn roles<const VOTERS: usize>(&self) -> [NodeId; VOTERS] {
        let leader = self.find_leader().expect("a leader");
        let voters = self.state(leader).volatile.raft.members.membership.voters;
        let mut roles: Vec<NodeId> = voters.iter().collect();
        roles.sort_by_key(|node| *node != leader);
        roles.try_into().expect("that many voters")
    }

    /// Loses the messages for which `is_lost` holds, given their sender and their receiver.
    pub(super) fn lose(
        &mut self,
        mut is_lost: impl FnMut(NodeId, NodeId, &Message) -> bool + 'static,
    ) {
        self.simulation.interceptor = Some(Box::new(move |from, to, message| {
            if is_lost(from, to, &message) {
                Vec::new()
            } else {
                vec![message]
            }
        }));
    }

    pub(super) fn call(&mut self, node: NodeId, call: impl FnOnce(CallId) -> Call) -> CallId {
        self.calls += 1;
        self.observed.waiting.insert(self.calls, node);
        let call = call(self.calls);
        self.simulation.call(node, |_| call);
        self.calls
    }

    /// Sends the first command of a new client.
    pub(super) fn command(&mut self, node: NodeId, operation: Operation) -> CallId {
        let since = self.commit(node);
        self.call(node, |call_id| Call::Command {
            call_id,
            request_id: RequestId {
                client: call_id,
                serial: 1,
                since,
            },
            operation,
        })
    }

    pub(super) fn put(&mut self, node: NodeId, key: u64, bytes: usize) -> CallId {
        let key = format!("value {key}");
        let value = "v".repeat(bytes);
        self.command(node, Operation::Put { key, value })
    }

    pub(super) fn increment(&mut self, node: NodeId, counter: u64) -> CallId {
        let key = format!("counter {counter}");
        let operation = Operation::Increment {
            key: key.clone(),
            by: 1,
        };
        let call_id = self.command(node, operation);
        self.note_access(call_id, key, true);
        call_id
    }

    pub(super) fn read(&mut self, node: NodeId, counter: u64) -> CallId {
        let key = format!("counter {counter}");
        let call_id = self.call(node, |call_id| Call::Read {
            call_id,
            key: Operation::Get { key: key.clone() },
        });
        self.note_access(call_id, key, false);
        call_id
    }

    fn note_access(&mut self, call_id: CallId, key: String, is_increment: bool) {
        let counter = self.observed.counters.entry(key.clone()).or_default();
        let access = Access {
            key,
            is_increment,
            lowest: counter.called(is_increment),
        };
        self.observed.accesses.insert(call_id, access);
    }

    pub(super) fn change(&mut self, node: NodeId, change: MemberChange) -> CallId {
        self.call(node, |call_id| Call::Members { call_id, change })
    }

    /// Has the leader make a change, which must succeed.
    #[track_caller]
    pub(super) fn make(&mut self, change: MemberChange) {
        let leader = self.await_leader(ms(1000));
        let call_id = self.change(leader, change);
        self.await_reply(ms(200), call_id);
    }

    pub(super) fn transfer(&mut self, node: NodeId, to: NodeId) -> CallId {
        self.call(node, |call_id| Call::Transfer { call_id, to })
    }

    #[track_caller]
    pub(super) fn await_answer(&mut self, limit: Duration, call_id: CallId) -> Event {
        self.within(limit, |it| it.observed.answers.contains_key(&call_id));
        self.observed.answers[&call_id].clone()
    }

    #[track_caller]
    pub(super) fn await_reply(&mut self, limit: Duration, call_id: CallId) {
        let answer = self.await_answer(limit, call_id);
        assert!(matches!(answer, Event::Replied { .. }), "{answer:?}");
    }

    #[track_caller]
    pub(super) fn await_refusal(&mut self, limit: Duration, call_id: CallId) -> Refusal {
        let answer = self.await_answer(limit, call_id);
        let Event::Refused { refusal, .. } = answer else {
            panic!("{answer:?} is no refusal");
        };
        refusal
    }

    /// True if the node has applied all that the leader has.
    pub(super) fn is_level(&self, node: NodeId) -> bool {
        let leader = self.find_leader();
        leader.is_some_and(|leader| self.commit(node) == self.commit(leader))
    }

    /// The memory of a member besides its log and its store, in encoded bytes.
    pub(super) fn overhead(&self, node: NodeId) -> usize {
        let volatile = &self.state(node).volatile;
        encoded_bytes(volatile) - encoded_bytes(&volatile.raft.store)
    }
}
