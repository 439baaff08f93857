//! # The CAP store, as in the textbook's chapter
//!
//! Every node has a copy of all keys. When the network is partitioned, a node that cannot reach the
//! others has two choices. It can stop answering, and the store stays *consistent*. Or it can
//! answer from its own copy, and the store stays *available*. By the CAP theorem, none does both.
//!
//! Here x is green everywhere, and then n0 is cut off from n1 and n2:
//!
//! ```text
//! request              Cap::CONSISTENT                 Cap::AVAILABLE
//! n1: Put x blue       n1 and n2 store it              n1 stores it, and tells n2 later
//! n0: Get x            refused: no majority answers    green, which is out of date
//! n0: Put x red        refused                         n0 stores it
//! (the partition heals)
//! n0: Get x            blue                            red, until anti-entropy brings blue
//! ```
//!
//! Both modes run the same code. They differ only in their [`Level`]: the number of nodes that a
//! client request must reach, in each of its two phases.
//!
//! 1. **Query.** The node asks for the copies of the key, and takes the newest [`Record`].
//! 2. **Store.** A put makes a still newer record. The node replies once enough nodes hold the
//!    record. A get waits for this too, or else a later get could miss what this one has returned.
//!
//! Any two majorities share a node, so with majorities a request sees every request that has
//! returned. If the node alone is enough, both phases end at once, and *anti-entropy* repairs the
//! other copies later. Red and blue above both have time 2, so the greater node id wins, and red is
//! lost.
//!
//! **Source.** The classes `DistributedNode`, `CPSystem` and `APSystem` of the chapter, without
//! their bugs. `CPSystem` sends all client requests to a fixed leader, whose crash stops the store.
//! The query makes a leader unnecessary, as in Attiya, Bar-Noy and Dolev, *Sharing Memory Robustly
//! in Message-Passing Systems*, JACM 42(1), 1995. The theorem is that of Gilbert and Lynch,
//! *Brewer's Conjecture and the Feasibility of Consistent, Available, Partition-Tolerant Web
//! Services*, 2002.
//!
//! **Guarantees.** The consistent mode is *linearizable*, and every node that reaches a majority
//! serves. It is checked to refine `quorum-register.spec`, which is proved for any size. The
//! available mode *answers locally*, its copies *converge*, and a client that stays at one node
//! *reads its writes*. `cargo model check cap_store` checks this in small clusters, and the CAP
//! matrix compares all nine pairs of a read level and a write level.
//!
//! **Assumes.** The nodes are fixed, none is Byzantine, and a disk keeps what it has acknowledged.
//! Nodes may crash, and messages may be lost, repeated and reordered.
//!
//! **Leaves out.** Tombstones stay forever. Anti-entropy sends every record, so with 1,000 keys an
//! idle cluster in the available mode needs half a core. For more, use the protocol `gossip`.

use alloc::collections::BTreeMap;
use alloc::string::String;
use core::ops::{Bound, Range};
use core::time::Duration;

use quorate_machine::protocol::{Node, Protocol};
use quorate_machine::{CallId, Map, NodeId, NodeSet, state};

/// The name of an item in the store.
pub type Key = String;
/// Orders the writes of one key: by their time, and then by their writer.
pub type Version = (u64, NodeId);

type Replica = Node<Cap>;

/// The most that a message needs besides its key and its value.
const HEADER_BYTES: usize = 128;

state! {
    /// The protocol, with its mode. All nodes have the same mode.
    ///
    /// ```
    /// use quorate::papers::cap_store::{Call, Cap};
    /// use quorate::simulation::{Answer, NodeId, Simulation};
    ///
    /// let get_during_partition = |mode| {
    ///     let mut cluster = Simulation::of_protocol(3, mode);
    ///     cluster.isolate(NodeId(0));
    ///     cluster.call(NodeId(1), Call::Put("x".into(), "blue".into()));
    ///     cluster.call(NodeId(0), Call::Get("x".into()))
    /// };
    /// assert_eq!(get_during_partition(Cap::CONSISTENT), Answer::Refused);
    /// let stale = get_during_partition(Cap::AVAILABLE);
    /// assert!(matches!(stale, Answer::Reply(record) if record.value.is_none()));
    /// ```
    #[doc(alias("APSystem", "CPSystem", "DistributedNode"))]
    #[derive(Copy)]
    pub struct Cap {
        /// The nodes that a get must reach.
        pub reads: Level,
        /// The nodes that a put or a delete must reach.
        pub writes: Level,
        /// The transport's limit, which a deployment sets. It is no part of the mode.
        #[serde(skip)]
        pub message_bytes_max: Option<usize>,
    }

    /// A number of nodes. The node that was called counts as one of them.
    #[derive(Copy)]
    pub enum Level {
        /// Only the node that was called.
        Local,
        /// A majority of the nodes.
        Quorum,
        /// All nodes.
        All,
    }

    /// A client's request. The reply is the record that the request has read or written.
    pub enum Call {
        /// Reads a key.
        Get(Key),
        /// Gives a key a new value.
        Put(Key, String),
        /// Takes a key's value away.
        Delete(Key),
    }

    /// One write of a key.
    pub struct Record {
        /// A logical time: one more than the latest that the writer had seen for this key.
        pub time: u64,
        /// The node that made the record.
        pub writer: NodeId,
        /// The value. A delete writes `None`, a *tombstone*. If it removed the record instead, a
        /// node that missed the delete would bring the old value back.
        pub value: Option<String>,
    }

    /// The state that survives a crash. A change is on disk before the step's messages leave.
    #[derive(Default)]
    pub struct Disk {
        /// The newest record of each key that this node knows.
        pub records: Map<Key, Record>,
        /// The number of the latest operation. No number is used twice, even after a restart, so a
        /// late answer cannot count for another operation.
        pub last_operation: u64,
    }

    /// The state that a crash erases.
    #[derive(Default)]
    pub struct Memory {
        /// The operations that wait for other nodes, by their numbers.
        pub pending: BTreeMap<u64, Operation>,
        /// The key at which anti-entropy goes on, if its last round could not send all records.
        pub next_spread: Option<Key>,
    }

    /// A client request that is under way.
    pub struct Operation {
        /// The id by which the client knows its reply.
        pub id: CallId,
        /// The get, put or delete that the client has asked for.
        pub call: Call,
        /// The phase that the operation is in.
        pub phase: Phase,
        /// In the query phase, the newest record so far. In the store phase, the one to store.
        pub record: Record,
        /// The nodes that are known to have `record`, or a newer one, on disk.
        pub holders: NodeSet,
    }

    /// The two phases of an operation.
    #[derive(Copy)]
    pub enum Phase {
        /// These nodes have answered the query so far.
        Query(NodeSet),
        /// The operation waits for more holders.
        Store,
    }

    /// A message between nodes. An answer repeats the number of the operation that has asked.
    #[expect(missing_docs, reason = "the types of the fields explain them")]
    pub enum Message {
        /// Asks for the receiver's record of a key.
        Query { operation: u64, key: Key },
        /// The answer to `Query`.
        Answer { operation: u64, record: Record },
        /// Asks the receiver to keep a record, unless it has a newer one.
        Store { operation: u64, key: Key, record: Record },
        /// The answer to `Store`: the record, or a newer one, is on the sender's disk.
        Stored { operation: u64 },
        /// Like `Store`, but nobody waits for an answer.
        Spread { key: Key, record: Record },
    }

    /// Each pending operation has the first two timers.
    pub enum Timer {
        /// The operation's requests, or their answers, may have been lost.
        Retry(u64),
        /// The operation has waited so long that its node is probably cut off.
        GiveUp(u64),
        /// The other nodes are due to get this node's records. Runs only if writes are local.
        AntiEntropy,
    }
}

impl Cap {
    /// The chapter's `CPSystem`: linearizable, but a node in a minority refuses its client
    /// requests.
    pub const CONSISTENT: Self = Self::new(Level::Quorum, Level::Quorum);
    /// The chapter's `APSystem`: every node answers at once, but perhaps with an old value.
    pub const AVAILABLE: Self = Self::new(Level::Local, Level::Local);

    /// The mode with these levels.
    pub const fn new(reads: Level, writes: Level) -> Self {
        Self {
            reads,
            writes,
            message_bytes_max: None,
        }
    }
}

impl Call {
    /// The key that the client request reads or writes.
    pub fn key(&self) -> &Key {
        let (Self::Get(key) | Self::Put(key, _) | Self::Delete(key)) = self;
        key
    }

    /// True for a put or a delete.
    pub fn is_write(&self) -> bool {
        !matches!(self, Self::Get(_))
    }
}

impl Record {
    /// Stands for a key that was never written. Every write is newer.
    pub const NONE: Self = Self {
        time: 0,
        writer: NodeId(0),
        value: None,
    };

    /// Of two records of a key, the one with the greater version is *newer*.
    pub fn version(&self) -> Version {
        (self.time, self.writer)
    }
}

impl Disk {
    /// This node's record of a key.
    pub fn record(&self, key: &str) -> Record {
        self.records.get(key).cloned().unwrap_or(Record::NONE)
    }

    /// Stores a record if it is newer. So the order in which records arrive does not matter.
    fn keep(&mut self, key: &str, record: &Record) {
        if record.version() > self.record(key).version() {
            self.records.insert(key.into(), record.clone());
        }
    }
}

impl Protocol for Cap {
    type Call = Call;
    type Reply = Record;
    type Message = Message;
    type Timer = Timer;
    type Durable = Disk;
    type Volatile = Memory;

    fn on_start(&self, node: &mut Replica) {
        if self.writes == Level::Local {
            node.set_timer(Timer::AntiEntropy);
        }
    }

    /// Begins the query phase. The node's own record is the first answer.
    fn on_call(&self, node: &mut Replica, id: CallId, call: Call) {
        // Not in the chapter: a record that no message can carry would stay at this node.
        let value = match &call {
            Call::Put(_, value) => Some(value),
            Call::Get(_) | Call::Delete(_) => None,
        };
        if !self.fits(bytes(call.key(), value)) {
            return node.refuse(id);
        }
        node.durable.last_operation += 1;
        let number = node.durable.last_operation;
        let operation = Operation {
            id,
            phase: Phase::Query(node.id.into()),
            record: node.durable.record(call.key()),
            holders: node.id.into(),
            call,
        };
        node.volatile.pending.insert(number, operation);
        self.advance(node, number);
        if node.volatile.pending.contains_key(&number) {
            send_requests(node, number);
            node.set_timer(Timer::GiveUp(number));
        }
    }

    fn on_message(&self, node: &mut Replica, from: NodeId, message: Message) {
        match message {
            Message::Query { operation, key } => {
                let record = node.durable.record(&key);
                node.send(from, Message::Answer { operation, record });
            }
            Message::Answer { operation, record } => {
                count_answer(node, operation, from, record);
                self.advance(node, operation);
            }
            Message::Store {
                operation,
                key,
                record,
            } => {
                // To acknowledge a record that is not kept is safe only because of the query: the
                // newer record belongs to a write that had not returned when this client request
                // began.
                node.durable.keep(&key, &record);
                node.send(from, Message::Stored { operation });
            }
            Message::Stored { operation } => {
                if let Some(pending) = node.volatile.pending.get_mut(&operation) {
                    pending.holders.insert(from);
                    self.advance(node, operation);
                }
            }
            Message::Spread { key, record } => node.durable.keep(&key, &record),
        }
    }

    fn on_timer(&self, node: &mut Replica, timer: Timer) {
        match timer {
            Timer::Retry(number) => send_requests(node, number),
            Timer::GiveUp(number) => give_up(node, number),
            Timer::AntiEntropy => self.spread(node),
        }
    }

    fn delay(&self, timer: &Timer) -> Range<Duration> {
        match timer {
            Timer::Retry(_) => Duration::from_millis(100)..Duration::from_millis(200),
            Timer::GiveUp(_) => Duration::from_secs(1)..Duration::from_millis(1200),
            Timer::AntiEntropy => Duration::from_millis(500)..Duration::from_secs(1),
        }
    }

    fn with_message_limit(mut self, bytes_max: usize) -> Self {
        self.message_bytes_max = Some(bytes_max);
        self
    }
}

impl Cap {
    /// Ends each phase of an operation that has reached enough nodes. With [`Level::Local`], both
    /// phases end in the step of the client request.
    fn advance(self, node: &mut Replica, number: u64) {
        let Some(mut operation) = node.volatile.pending.remove(&number) else {
            return;
        };
        let enough = self.enough(node.members, &operation.call);
        let query_ends = matches!(operation.phase, Phase::Query(from) if from.len() >= enough);
        if query_ends {
            self.begin_store(node, &mut operation);
        }
        if operation.phase == Phase::Store && operation.holders.len() >= enough {
            cancel_timers(node, number);
            return node.reply(operation.id, operation.record);
        }
        node.volatile.pending.insert(number, operation);
        if query_ends {
            send_requests(node, number);
        }
    }

    /// The number of nodes that each phase of a client request must reach.
    fn enough(self, members: NodeSet, call: &Call) -> usize {
        let level = match call {
            Call::Get(_) => self.reads,
            Call::Put(..) | Call::Delete(_) => self.writes,
        };
        match level {
            Level::Local => 1,
            Level::Quorum => members.majority(),
            Level::All => members.len(),
        }
    }

    /// A write makes its record, and a get takes the newest. The node is the first to store it.
    fn begin_store(self, node: &mut Replica, operation: &mut Operation) {
        let key = operation.call.key();
        if operation.call.is_write() {
            // The node may have made another record since it sent the query. If the new time were
            // not later than that one too, two values could get the same version.
            let latest = operation.record.time.max(node.durable.record(key).time);
            operation.record = Record {
                time: latest.saturating_add(1),
                writer: node.id,
                value: match &operation.call {
                    Call::Put(_, value) => Some(value.clone()),
                    Call::Get(_) | Call::Delete(_) => None,
                },
            };
            operation.holders = NodeSet::EMPTY;
            // The others need not wait for anti-entropy, unless this message is lost.
            if self.writes == Level::Local {
                let key = key.clone();
                let record = operation.record.clone();
                node.broadcast(Message::Spread { key, record });
            }
        }
        node.durable.keep(key, &operation.record);
        operation.holders.insert(node.id);
        operation.phase = Phase::Store;
    }

    /// Anti-entropy. A node passes on the writes of others too, so a write gets around a broken
    /// link.
    ///
    /// Not in the chapter: a round sends about as much as one message holds, and leaves the rest to
    /// the next. A longer burst would overflow a queue, and lose the same records in every round.
    fn spread(self, node: &mut Replica) {
        let start = node.volatile.next_spread.take();
        let start = start.map_or(Bound::Unbounded, Bound::Included);
        let mut sent = 0;
        for (key, record) in node
            .durable
            .records
            .clone()
            .range((start, Bound::Unbounded))
        {
            let key = key.clone();
            if !self.fits(sent) {
                node.volatile.next_spread = Some(key);
                break;
            }
            sent += bytes(&key, record.value.as_ref());
            let record = record.clone();
            node.broadcast(Message::Spread { key, record });
        }
        node.set_timer(Timer::AntiEntropy);
    }

    fn fits(self, bytes: usize) -> bool {
        self.message_bytes_max.is_none_or(|max| bytes <= max)
    }
}

/// The length of a message with this key and value, at most.
fn bytes(key: &Key, value: Option<&String>) -> usize {
    HEADER_BYTES + key.len() + value.map_or(0, String::len)
}

/// Notes a node's first answer to a query. An answer without a value counts like any other.
fn count_answer(node: &mut Replica, number: u64, from: NodeId, record: Record) {
    let Some(operation) = node.volatile.pending.get_mut(&number) else {
        return;
    };
    let Phase::Query(answered) = &mut operation.phase else {
        return;
    };
    if !answered.insert(from) {
        return;
    }
    if record.version() > operation.record.version() {
        operation.record = record;
        operation.holders = from.into();
    } else if record.version() == operation.record.version() {
        operation.holders.insert(from);
    }
}

/// Sends the request of the operation's phase to each node that has not answered it.
fn send_requests(node: &mut Replica, number: u64) {
    let Some(pending) = node.volatile.pending.get(&number) else {
        return;
    };
    let operation = number;
    let key = pending.call.key().clone();
    let (request, answered) = match pending.phase {
        Phase::Query(answered) => (Message::Query { operation, key }, answered),
        Phase::Store => {
            let request = Message::Store {
                operation,
                key,
                record: pending.record.clone(),
            };
            (request, pending.holders)
        }
    };
    for other in node.members.difference(answered) {
        node.send(other, request.clone());
    }
    node.set_timer(Timer::Retry(number));
}

/// Ends an operation that has not reached enough nodes in time.
fn give_up(node: &mut Replica, number: u64) {
    let Some(operation) = node.volatile.pending.remove(&number) else {
        return;
    };
    cancel_timers(node, number);
    // A record that has been made cannot be taken back: a later get may find it, and finish the
    // write. So a request may be refused only if it has made no record.
    if operation.call.is_write() && operation.phase == Phase::Store {
        node.give_up(operation.id);
    } else {
        node.refuse(operation.id);
    }
}

fn cancel_timers(node: &mut Replica, number: u64) {
    node.cancel_timer(Timer::Retry(number));
    node.cancel_timer(Timer::GiveUp(number));
}
