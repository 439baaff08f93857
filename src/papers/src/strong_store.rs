//! # The strong store, as in the textbook's chapter
//!
//! Every node has a copy of all keys, and one *leader* executes all client requests. A majority
//! elects the leader for a *term*, and ignores the leaders of earlier terms from then on. There is
//! no log, so a new leader may lack writes that have been acknowledged. A request therefore has
//! three steps:
//!
//! 1. **Query.** The leader asks a majority for their [`Record`] of the key, and takes the newest.
//!    If that record is committed and the request does not change its value, the leader
//!    replies now.
//! 2. **Prepare.** Otherwise it makes the next record, and waits until a majority has stored it.
//! 3. **Commit.** The record can no longer be lost. The leader says so to all nodes, and replies.
//!
//! Here n0 leads term 1, and crashes in the middle of a put. Each column is a disk. `B t1.2` is the
//! value B as version 2, made in term 1. A question mark means that the record is only prepared.
//!
//! ```text
//! n0        n1        n2
//! A t1.1    A t1.1    A t1.1     A client puts B at n0.
//! B t1.2?   B t1.2?   A t1.1     The prepare reaches only n1. Then n0 crashes.
//! down      B t1.2?   A t1.1     n2 wins term 2 with the vote of n1. A client gets at n2.
//! down      B t1.2?   B t1.2?    Query: n1 answers with B. n2 stores it, as it is newer than A.
//! down      B t2.3?   B t2.3?    Prepare: n2 writes B again, in its own term.
//! down      B t2.3    B t2.3     Commit: the get returns B.
//! ```
//!
//! n2 cannot tell whether n0 has acknowledged B, so it must not return A. But why write B again?
//! Had n2 won term 3, a leader of term 2 might have left a record that the query has missed. That
//! record would be newer than `B t1.2`, however many disks hold B, and a later query could find it.
//! So a leader commits only records of its own term, as in Figure 8 of the Raft paper.
//!
//! Unlike in two-phase commit, there is no abort, because any later leader may find a prepared
//! record and finish the write. A leader that gives up must say that the outcome is unknown.
//!
//! **Source.** The class `StrongConsistencyStore` of the chapter, without its bugs. The result
//! is Paxos for each key (Lamport, *The Part-Time Parliament*, TOCS 16(2), 1998, §2.3): a term is a
//! ballot, the query is phase 1, and what the chapter calls "prepare" is phase 2. Each value is
//! made from the one before it, as in Rystsov, *`CASPaxos`: Replicated State Machines without
//! Logs*, 2018, §2.2. The election is that of Raft (§5.2), but no logs are compared, and a message
//! of an earlier term gets no answer.
//!
//! **Guarantees.** The store is *linearizable*, and it serves while a majority is up and no message
//! is lost. It refines `strong-store.spec`. `cargo tour check strong_store` checks all three
//! properties in small clusters. The specification is proved, for any size, to lose no chosen write
//! and to give current replies. That falls short of linearizability, since it lets a client request
//! take effect twice.
//!
//! **Assumes.** The nodes are fixed, none is Byzantine, and a disk keeps what it has acknowledged.
//! Nodes may crash, and messages may be lost, repeated and reordered.
//!
//! **Leaves out.** A node that does not lead refuses all client requests. A request that is
//! repeated after an unknown outcome may take effect twice. A node that can send but not receive
//! deposes one leader after another. The record of a deleted key stays forever. The full protocol
//! `raft` has none of these limits.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;
use core::time::Duration;

use quorate_machine::protocol::{Node, Protocol};
use quorate_machine::{CallId, Map, NodeId, NodeSet, state};

/// The name of an item in the store.
pub type Key = String;
/// The value of a key, or `None` if the key is absent.
pub type Value = Option<String>;
/// Counts the elections. Each term has at most one leader.
pub type Term = u64;
/// Identifies an operation among those of one term. A node never leads a term again after a
/// restart, so the term and the round together are unique.
pub type Round = u64;

type Replica = Node<Store>;

/// The most that a message needs besides its key and its value.
const HEADER_BYTES: usize = 128;

state! {
    /// The protocol. It has no settings.
    ///
    /// ```
    /// use quorate::papers::strong_store::{Call, Store};
    /// use quorate::simulation::{Answer, Simulation, ms};
    ///
    /// let mut cluster = Simulation::of_protocol(3, Store);
    /// cluster.run_for(ms(2_000)); // The nodes elect a leader. All others refuse calls.
    /// let put = Call::Put("x".into(), "blue".into());
    /// let mut nodes = cluster.live().iter();
    /// let leader = nodes.find(|node| cluster.call(*node, put.clone()) != Answer::Refused);
    ///
    /// cluster.crash(leader.unwrap());
    /// cluster.run_for(ms(2_000));
    /// let mut gets = cluster.live().iter().map(|node| cluster.call(node, Call::Get("x".into())));
    /// assert!(gets.any(|answer| answer == Answer::Reply(Some("blue".into()))));
    /// ```
    #[doc(alias = "StrongConsistencyStore")]
    #[derive(Copy)]
    #[serde(transparent)]
    pub struct Store {
        settings: NoSettings,
        /// The transport's limit, once the node is deployed.
        #[serde(skip)]
        message_bytes_max: Option<usize>,
    }

    #[derive(Copy)]
    struct NoSettings;

    /// A client's request. The reply is the value that the key had before the request.
    pub enum Call {
        /// Reads a key.
        Get(Key),
        /// Gives a key a new value.
        Put(Key, String),
        /// Takes a key's value away.
        Delete(Key),
        /// Gives a key a new value if it has the expected one.
        CompareAndSwap {
            /// The key to change.
            key: Key,
            /// The swap has succeeded if the reply equals this value.
            expected: Value,
            /// The value to write.
            new: String,
        },
    }

    /// One write of a key.
    pub struct Record {
        /// The term of the leader that made the record.
        pub term: Term,
        /// One more than the version of the record from which this one was made.
        pub version: u64,
        /// A delete writes `None`. If it removed the record instead, a node that missed the delete
        /// would bring the old value back.
        pub value: Value,
        /// True if a majority is known to have acknowledged the record in its own term.
        pub is_committed: bool,
    }

    /// The state that survives a crash. A change is on disk before the step's messages leave.
    #[derive(Default)]
    pub struct Disk {
        /// The latest term that this node has seen.
        pub term: Term,
        /// The candidate that has this node's vote in that term.
        pub voted_for: Option<NodeId>,
        /// The newest record of each key that this node knows.
        pub records: Map<Key, Record>,
    }

    /// The state that a crash erases.
    #[derive(Default)]
    pub struct Memory {
        /// This node's role in its term.
        pub role: Role,
        /// The operations that wait for other nodes. Only a leader has any.
        pub pending: BTreeMap<Round, Operation>,
    }

    /// The role of a node in a term.
    #[derive(Copy, Default)]
    pub enum Role {
        /// Answers the requests of others.
        #[default]
        Follower,
        /// Wants to lead, and has the votes of these nodes.
        Candidate(NodeSet),
        /// Executes client requests.
        Leader {
            /// The round of the latest client request, or 0 before the first.
            last_round: Round,
        },
    }

    /// A client request that is under way.
    pub struct Operation {
        /// The id by which the client knows its reply.
        pub id: CallId,
        /// The client's request.
        pub call: Call,
        /// The phase that the operation is in.
        pub phase: Phase,
        /// The nodes that have answered in this phase, including the leader.
        pub answered: NodeSet,
    }

    /// The two steps in which an operation waits for a majority.
    pub enum Phase {
        /// The leader collects the records of the key.
        Query,
        /// The leader has executed the client request, and spreads the result.
        Prepare {
            /// The value that the request has found, which will be its reply.
            found: Value,
            /// The record that the request has made.
            record: Record,
        },
    }

    /// A message between nodes. An answer repeats the round of its request.
    #[expect(missing_docs, reason = "the types of the fields explain them")]
    pub enum Message {
        /// A candidate asks for the receiver's vote.
        RequestVote { term: Term },
        /// The answer to `RequestVote`. A node that has voted for another stays silent.
        Vote { term: Term },
        /// The leader is alive, so no election is needed.
        Heartbeat { term: Term },
        /// Asks for the receiver's record of a key.
        Query { term: Term, round: Round, key: Key },
        /// The answer to `Query`.
        Answer { term: Term, round: Round, record: Record },
        /// Asks the receiver to keep a record, unless it has a newer one.
        Prepare { round: Round, key: Key, record: Record },
        /// The answer to `Prepare`: the record, or a newer one, is on the sender's disk.
        Prepared { term: Term, round: Round },
        /// Announces a committed record. If this is lost, a later leader prepares the value again.
        Commit { key: Key, record: Record },
    }

    /// A follower or a candidate has the first timer, and a leader has the others.
    pub enum Timer {
        /// No leader has been heard for a while.
        Election,
        /// Heartbeats are due, and unanswered requests are sent again.
        Heartbeat,
        /// The operation has waited so long that its leader is probably cut off.
        GiveUp(Round),
    }
}

/// The protocol, with no limit on its messages until it is deployed.
#[expect(non_upper_case_globals, reason = "it is written like a unit struct")]
pub const Store: Store = Store {
    settings: NoSettings,
    message_bytes_max: None,
};

impl Call {
    /// The key that the client request reads or writes.
    pub fn key(&self) -> &Key {
        match self {
            Self::Get(key)
            | Self::Put(key, _)
            | Self::Delete(key)
            | Self::CompareAndSwap { key, .. } => key,
        }
    }

    /// The length of a message with the key, and with the value that the request may write.
    fn message_bytes(&self) -> usize {
        let value = match self {
            Self::Put(_, new) | Self::CompareAndSwap { new, .. } => new.len(),
            Self::Get(_) | Self::Delete(_) => 0,
        };
        HEADER_BYTES + self.key().len() + value
    }

    /// The key's value after the client request, if it was `found` before.
    fn apply(&self, found: &Value) -> Value {
        match self {
            Self::Put(_, new) => Some(new.clone()),
            Self::Delete(_) => None,
            Self::CompareAndSwap { expected, new, .. } if expected == found => Some(new.clone()),
            Self::CompareAndSwap { .. } | Self::Get(_) => found.clone(),
        }
    }
}

impl Record {
    /// Stands for a key that was never written. Every write is newer.
    pub const NONE: Self = Self {
        term: 0,
        version: 0,
        value: None,
        is_committed: true,
    };

    /// Of two records of a key, the one with the greater stamp is *newer*. The term comes first,
    /// because a deposed leader may have made any number of versions that no majority has seen.
    pub fn stamp(&self) -> (Term, u64) {
        (self.term, self.version)
    }
}

impl Disk {
    /// This node's record of a key.
    pub fn record(&self, key: &str) -> Record {
        self.records.get(key).cloned().unwrap_or(Record::NONE)
    }

    /// Stores a record if it is newer, or if it commits the present one. So the order in which
    /// records arrive does not matter.
    fn keep(&mut self, key: &str, record: &Record) {
        let own = self.record(key);
        if (record.stamp(), record.is_committed) > (own.stamp(), own.is_committed) {
            self.records.insert(key.into(), record.clone());
        }
    }
}

impl Message {
    /// The sender's term.
    pub fn term(&self) -> Term {
        match self {
            Self::RequestVote { term }
            | Self::Vote { term }
            | Self::Heartbeat { term }
            | Self::Query { term, .. }
            | Self::Answer { term, .. }
            | Self::Prepared { term, .. } => *term,
            Self::Prepare { record, .. } | Self::Commit { record, .. } => record.term,
        }
    }
}

impl Protocol for Store {
    type Call = Call;
    type Reply = Value;
    type Message = Message;
    type Timer = Timer;
    type Durable = Disk;
    type Volatile = Memory;

    fn on_start(&self, node: &mut Replica) {
        node.set_timer(Timer::Election);
    }

    /// Begins the query. Even a get needs it, since the leader may be deposed and not know it.
    fn on_call(&self, node: &mut Replica, id: CallId, call: Call) {
        // Not in the chapter: a record that no message can carry would block its key.
        if self
            .message_bytes_max
            .is_some_and(|max| call.message_bytes() > max)
        {
            return node.refuse(id);
        }
        let Role::Leader { last_round } = &mut node.volatile.role else {
            return node.refuse(id);
        };
        *last_round += 1;
        let round = *last_round;
        node.set_timer(Timer::GiveUp(round));
        begin_phase(node, round, id, call, Phase::Query);
    }

    fn on_message(&self, node: &mut Replica, from: NodeId, message: Message) {
        let term = message.term();
        // This fences off a deposed leader. Once a majority has answered a query, no leader of an
        // earlier term can commit a record that the query has missed.
        if term < node.durable.term {
            return;
        }
        if term > node.durable.term {
            node.durable.term = term;
            node.durable.voted_for = None;
            become_follower(node);
        }
        match message {
            Message::RequestVote { .. } => {
                if *node.durable.voted_for.get_or_insert(from) == from {
                    node.send(from, Message::Vote { term });
                }
            }
            Message::Vote { .. } => count_vote(node, from),
            Message::Heartbeat { .. } => become_follower(node),
            Message::Query { round, key, .. } => {
                let answer = Message::Answer {
                    term,
                    round,
                    record: node.durable.record(&key),
                };
                node.send(from, answer);
            }
            Message::Answer { round, record, .. } => {
                // A late answer to the query must not count as an acknowledgement of the prepare.
                if let Some(operation) = node.volatile.pending.get(&round)
                    && operation.phase == Phase::Query
                {
                    node.durable.keep(operation.call.key(), &record);
                    count_answer(node, round, from);
                }
            }
            Message::Prepare { round, key, record } => {
                // If this node has a newer record, the same leader has made it from this one. So
                // the write is safe here, although its record is not kept.
                node.durable.keep(&key, &record);
                node.send(from, Message::Prepared { term, round });
            }
            Message::Prepared { round, .. } => count_answer(node, round, from),
            Message::Commit { key, record } => node.durable.keep(&key, &record),
        }
    }

    fn on_timer(&self, node: &mut Replica, timer: Timer) {
        match timer {
            Timer::Election => start_election(node),
            Timer::Heartbeat => send_heartbeats(node),
            Timer::GiveUp(round) => give_up(node, round),
        }
    }

    /// Election timeouts are random, so that a split vote is unlikely to repeat.
    fn delay(&self, timer: &Timer) -> Range<Duration> {
        match timer {
            Timer::Election => Duration::from_millis(150)..Duration::from_millis(300),
            Timer::Heartbeat => Duration::from_millis(50)..Duration::from_millis(60),
            Timer::GiveUp(_) => Duration::from_secs(1)..Duration::from_millis(1200),
        }
    }

    fn with_message_limit(mut self, bytes_max: usize) -> Self {
        self.message_bytes_max = Some(bytes_max);
        self
    }
}

// ---- Executing a client request ----

/// Asks the other nodes, and counts the leader itself, which in a cluster of one is a majority.
fn begin_phase(node: &mut Replica, round: Round, id: CallId, call: Call, phase: Phase) {
    let operation = Operation {
        id,
        call,
        phase,
        answered: NodeSet::EMPTY,
    };
    node.volatile.pending.insert(round, operation);
    count_answer(node, round, node.id);
    send_requests(node, round);
}

/// Notes that a node has answered, and ends the phase once a majority has.
fn count_answer(node: &mut Replica, round: Round, from: NodeId) {
    let Some(operation) = node.volatile.pending.get_mut(&round) else {
        return;
    };
    operation.answered.insert(from);
    if operation.answered.len() < node.members.majority() {
        return;
    }
    let operation = operation.clone();
    match operation.phase {
        Phase::Query => execute(node, round, operation.id, operation.call),
        Phase::Prepare { found, record } => {
            commit(node, operation.call.key().clone(), record);
            end_operation(node, round);
            node.reply(operation.id, found);
        }
    }
}

/// Executes a client request on the leader's own record, which after the query is the newest of a
/// majority.
///
/// That record may belong to another request that is still being prepared. This request
/// builds on it, so requests for one key need no lock: to commit the later record also makes the
/// earlier write final.
fn execute(node: &mut Replica, round: Round, id: CallId, call: Call) {
    let newest = node.durable.record(call.key());
    let found = newest.value;
    let value = call.apply(&found);
    if value == found && newest.is_committed {
        end_operation(node, round);
        return node.reply(id, found);
    }
    let record = Record {
        term: node.durable.term,
        version: newest.version.saturating_add(1),
        value,
        is_committed: false,
    };
    node.durable.keep(call.key(), &record);
    begin_phase(node, round, id, call, Phase::Prepare { found, record });
}

fn commit(node: &mut Replica, key: Key, mut record: Record) {
    record.is_committed = true;
    node.durable.keep(&key, &record);
    node.broadcast(Message::Commit { key, record });
}

/// Sends the request of the operation's phase to each node that has not answered it.
fn send_requests(node: &mut Replica, round: Round) {
    let Some(operation) = node.volatile.pending.get(&round) else {
        return;
    };
    let term = node.durable.term;
    let key = operation.call.key().clone();
    let request = match operation.phase.clone() {
        Phase::Query => Message::Query { term, round, key },
        Phase::Prepare { record, .. } => Message::Prepare { round, key, record },
    };
    for other in node.members.difference(operation.answered) {
        node.send(other, request.clone());
    }
}

/// Ends an operation that has not reached a majority. A prepared record cannot be taken back, so
/// only a client request that has changed no value may be refused.
fn give_up(node: &mut Replica, round: Round) {
    let Some(operation) = end_operation(node, round) else {
        return;
    };
    match operation.phase {
        Phase::Prepare { found, record } if record.value != found => node.give_up(operation.id),
        Phase::Prepare { .. } | Phase::Query => node.refuse(operation.id),
    }
}

fn end_operation(node: &mut Replica, round: Round) -> Option<Operation> {
    node.cancel_timer(Timer::GiveUp(round));
    node.volatile.pending.remove(&round)
}

fn pending_rounds(node: &Replica) -> Vec<Round> {
    node.volatile.pending.keys().copied().collect()
}

// ---- Electing a leader ----

fn start_election(node: &mut Replica) {
    // Only a forged message can bring the terms to their end. To reuse a term would be unsafe.
    let Some(term) = node.durable.term.checked_add(1) else {
        return;
    };
    node.durable.term = term;
    node.durable.voted_for = Some(node.id);
    node.volatile.role = Role::Candidate(NodeSet::EMPTY);
    node.set_timer(Timer::Election);
    node.broadcast(Message::RequestVote { term });
    count_vote(node, node.id);
}

fn count_vote(node: &mut Replica, from: NodeId) {
    let Role::Candidate(votes) = &mut node.volatile.role else {
        return;
    };
    votes.insert(from);
    if votes.len() >= node.members.majority() {
        node.volatile.role = Role::Leader { last_round: 0 };
        node.cancel_timer(Timer::Election);
        send_heartbeats(node);
    }
}

fn send_heartbeats(node: &mut Replica) {
    let term = node.durable.term;
    node.broadcast(Message::Heartbeat { term });
    for round in pending_rounds(node) {
        send_requests(node, round);
    }
    node.set_timer(Timer::Heartbeat);
}

/// Stops leading or campaigning, and restarts the election timeout.
fn become_follower(node: &mut Replica) {
    if let Role::Leader { .. } = node.volatile.role {
        node.cancel_timer(Timer::Heartbeat);
        for round in pending_rounds(node) {
            give_up(node, round);
        }
    }
    node.volatile.role = Role::Follower;
    node.set_timer(Timer::Election);
}
