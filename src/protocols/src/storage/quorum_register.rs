//! # The quorum register
//!
//! A linearizable read-write register per key, replicated so that it survives the crash of a
//! minority. There is no leader. Any node can coordinate an operation, in two phases. It *queries*
//! a read quorum for the value with the largest *tag*, and then *stores* at a write quorum. A put
//! stores its value under a larger tag. A get stores the value that it is about to return, so that
//! no later get returns an older one.
//!
//! - **Source.** Attiya, Bar-Noy, Dolev, *Sharing Memory Robustly in Message-Passing Systems*, JACM
//!   42(1), 1995; several writers as in Lynch and Shvartsman, *Robust Emulation of Shared Memory
//!   Using Dynamic Quorum-Acknowledged Broadcasts*, FTCS 1997, §3.
//! - **Guarantees.** With [`Reads::Atomic`], each put and get of a key takes effect at one moment
//!   between its invocation and its return. Client requests return at every node that is connected
//!   to a quorum.
//! - **Assumes.** Read and write quorums intersect. Disks keep what they acknowledged. Members
//!   crash and restart, and are not Byzantine. Nothing is assumed about the network or about time.
//! - **Leaves out.** Changing the members, deleting a key, and compare-and-swap, which needs
//!   consensus.
//!
//! The book's page `src/book/protocols/quorum_register.md` has the properties, assumptions and
//! limits, and says when each kind of stored state is garbage-collected.
//!
//! # An example
//!
//! There are three replicas, and any two are a quorum. `A:1@n0` is the value A with the tag of
//! number 1 and writer n0. A coordinator's own copy counts as one answer.
//!
//! ```text
//! n0      n1      n2
//! -       -       -       n0 coordinates a put of A. It sends `Query`, and n1 has no value either.
//! A:1@n0  -       -       n0 chooses the next tag, stores A, and sends `Store`, which is delayed.
//!                         n1 coordinates a get. It sends `Query`, and n0 answers A.
//! A:1@n0  A:1@n0  -       Only one of the two had A, so n1 stores it. Then the get returns A.
//!                         n2 coordinates a get. It sends `Query`, and n1 answers A.
//! A:1@n0  A:1@n0  A:1@n0  n2 stores A too, and its get returns A.
//! ```
//!
//! The put has still not returned, but the first get has shown A to a client, so no later get may
//! miss it. Had n1 returned without storing A, the second get would have found nothing at n1 and
//! n2. [`Reads::Regular`] allows exactly that, and in return its gets never need the second phase.
//!
//! # The steps
//!
//! | step | function |
//! |---|---|
//! | the coordinator records a [`Pending`] operation, and sends [`Message::Query`] | [`Register::on_call`] |
//! | a replica answers with its [`Version`], which is a value and its [`Tag`] | [`Register::on_query`] |
//! | the coordinator keeps the newest answer | [`Register::on_answer`] |
//! | with a read quorum, it chooses what to store, and sends [`Message::Store`] | [`Register::end_query`] |
//! | a replica stores the version unless it has a newer one, and acknowledges | [`Register::on_store`] |
//! | with a write quorum, the client request returns | [`Register::end_store`] |
//!
//! `src/book/proofs/quorum-register.md` explains the specification, which is proved for any size.

use alloc::string::String;
use core::fmt;
use core::ops::Range;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::values::kv::{self, FromOperation};
use crate::values::timeouts::spread;
use quorate_machine::protocol::Answer;
use quorate_machine::{CallId, Codec, Machine, Map, NodeId, NodeSet, Outbox, Quorums, State};

pub use crate::values::operation_id::OperationId as Operation;

pub mod client;

/// The maximum length of a key, in bytes. The longest key and the longest value together fit in one
/// datagram.
pub const KEY_BYTES_MAX: usize = 128;
/// The maximum length of a value, in bytes.
pub const VALUE_BYTES_MAX: usize = 768;
/// The default for [`Register::pending_max`].
pub const PENDING_MAX: usize = 1024;

/// One node of the register. The nodes listed in `quorums` are the replicas. Any node can
/// coordinate operations, whether or not it is a replica.
///
/// ```
/// use quorate::machine::Quorums;
/// use quorate::protocols::storage::quorum_register::{Call, Event, Register};
/// use quorate::simulation::{NodeId, NodeSet, Simulation};
///
/// // N = 5, R = 2 and W = 4. `Quorums::new` fails unless R + W > N.
/// let quorums = Quorums::new(NodeSet::first(5), 2, 4)?;
/// let mut cluster = Simulation::of(5, |me, _| Register::new(me, quorums));
/// cluster.crash(NodeId(4));
/// let (key, value) = ("x".into(), "blue".into());
/// cluster.call_with(NodeId(0), |call_id| Call::Put { call_id, key, value });
///
/// cluster.restart(NodeId(4)); // It has missed the put, but any second replica has it.
/// let got = cluster.call_with(NodeId(4), |call_id| Call::Get { call_id, key: "x".into() });
/// assert!(matches!(got, Some(Event::Got { value: Some(value), .. }) if value == "blue"));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[doc(alias = "QuorumSystem")]
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Register {
    /// This node.
    pub me: NodeId,
    /// The replicas and the quorum sizes.
    pub quorums: Quorums,
    /// Whether gets are atomic (linearizable) or only regular, which never needs a second phase.
    pub reads: Reads,
    /// The maximum number of operations that this node coordinates at once. It must not be 0.
    /// Further requests are refused with [`Refusal::Busy`].
    pub pending_max: usize,
    /// Delays of the timers.
    pub timeouts: Timeouts,
}

crate::timeouts! {
    /// The timeouts of a coordinator. Safety depends on none of them.
    pub struct Timeouts {
        /// The time that a coordinator waits before it resends unanswered requests. Each wait is
        /// drawn at random between this value and twice this value. A value below one round trip
        /// plus one disk flush causes needless retransmissions. A larger value makes each lost
        /// message delay its operation for longer.
        retry_ms = 100,
    }
}

/// Consistency of gets (Lamport, *On Interprocess Communication*, Distributed Computing 1, 1986).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Reads {
    /// Before a get returns a value, it makes sure that a write quorum has stored that value
    /// (write-back). Gets are linearizable.
    Atomic,
    /// A get returns without write-back. While a put is in progress, one get may return the new
    /// value and a later get the old one.
    Regular,
}

/// An operation that the local application requests. The [`Event`] that answers it carries
/// the same `call_id`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Call {
    /// Writes a value.
    Put {
        call_id: CallId,
        /// The key to write, at most [`KEY_BYTES_MAX`] bytes long.
        key: String,
        /// The new value, at most [`VALUE_BYTES_MAX`] bytes long.
        value: String,
    },
    /// Reads the value of a key.
    Get {
        call_id: CallId,
        /// The key to read, at most [`KEY_BYTES_MAX`] bytes long.
        key: String,
    },
}

/// A register only reads and writes.
///
/// ```
/// use quorate::protocols::storage::quorum_register::Call;
/// use quorate::protocols::values::kv::{FromOperation, Operation};
///
/// let get = Call::from_operation(7, Operation::Get { key: "x".into() }, ());
/// assert_eq!(get, Some(Call::Get { call_id: 7, key: "x".into() }));
///
/// let increment = Operation::Increment { key: "x".into(), by: 1 };
/// assert_eq!(Call::from_operation(8, increment, ()), None);
/// ```
impl FromOperation for Call {
    type Context = ();

    fn from_operation(call_id: CallId, operation: kv::Operation, (): ()) -> Option<Self> {
        match operation {
            kv::Operation::Get { key } => Some(Self::Get { call_id, key }),
            kv::Operation::Put { key, value } => Some(Self::Put {
                call_id,
                key,
                value,
            }),
            kv::Operation::Delete { .. }
            | kv::Operation::CompareAndSwap { .. }
            | kv::Operation::Increment { .. }
            | kv::Operation::Exchange { .. }
            | kv::Operation::Batch(_)
            | kv::Operation::Group(_) => None,
        }
    }
}

/// Messages between coordinators and replicas.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Message {
    /// Asks a replica for its version of a key.
    Query { operation: Operation, key: String },
    /// Answers a query.
    Answer {
        operation: Operation,
        /// The replica's current version of the key.
        version: Version,
    },
    /// Asks a replica to store a version, unless it has a newer one.
    Store {
        operation: Operation,
        key: String,
        /// The version to store.
        version: Version,
    },
    /// Acknowledges a store: the replica has this version or a newer one on disk.
    Stored { operation: Operation },
}

/// Orders the writes of a key: by number, then by writer. No two writes share a tag.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Tag {
    /// One more than the largest number that the writer saw.
    pub number: u64,
    /// The coordinator of the write; `None` for the initial version.
    pub writer: Option<NodeId>,
}

/// A value and its tag. The default is the version of a key that has never been written.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Version {
    /// Position in the order of writes.
    pub tag: Tag,
    /// The value; `None` if nobody has written.
    pub value: Option<String>,
}

// Traces print tags and versions, so their `Debug` forms are short.

impl fmt::Debug for Tag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.number)?;
        self.writer
            .iter()
            .try_for_each(|writer| write!(f, "@{writer}"))
    }
}

impl fmt::Debug for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.value {
            Some(value) => write!(f, "{value:?}:{:?}", self.tag),
            None => write!(f, "nothing:{:?}", self.tag),
        }
    }
}

/// Timers of a coordinator.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Timer {
    /// Resends the unanswered requests of the pending operation with this number.
    Retry(u64),
}

/// Replies to client requests.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Event {
    /// The put took effect.
    Done { call_id: CallId },
    /// The get returned.
    Got {
        call_id: CallId,
        /// The value; `None` if nobody has written.
        value: Option<String>,
    },
    /// The client request did not start and has no effect.
    Refused { call_id: CallId, refusal: Refusal },
}

/// Reason to refuse a client request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Refusal {
    /// [`Register::pending_max`] operations are pending at this node.
    Busy,
    /// The key or the value is too long for a datagram.
    TooLong,
}

quorate_machine::state! {
    /// State that survives a crash.
    #[derive(Default)]
    pub struct Durable {
        /// The number of times this node has booted. It keeps operation ids unique across restarts.
        pub incarnation: u64,
        /// The newest version of each key that this node has received or created. At a replica,
        /// this is the replicated data. A coordinator also records its own writes here, so that it
        /// never uses a tag twice.
        pub versions: Map<String, Version>,
    }
}

impl Durable {
    /// The version of `key` at this node.
    pub fn version(&self, key: &str) -> Version {
        self.versions.get(key).cloned().unwrap_or_default()
    }

    /// Stores `version` under `key`, unless the stored version is at least as new.
    pub(super) fn keep(&mut self, key: &str, version: &Version) {
        if self.version(key).tag < version.tag {
            self.versions.insert(key.into(), version.clone());
        }
    }
}

/// State lost in a crash: the pending operations, whose callers get no reply.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Volatile {
    /// Number of the next operation.
    pub next: u64,
    /// Pending operations, by number.
    pub pending: Map<u64, Pending>,
}

/// A pending operation at its coordinator.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub struct Pending {
    pub call_id: CallId,
    pub key: String,
    /// Whether the operation is a put or a get.
    pub goal: Goal,
    /// The phase that the operation is in.
    pub phase: Phase,
    /// In the query phase, the newest version received so far; in the store phase, the version
    /// being stored.
    pub version: Version,
}

/// The kind of an operation: a put or a get.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Goal {
    /// Writes this value.
    Put(String),
    /// Reads the key's value.
    Get,
}

/// The two phases of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Phase {
    /// Waiting for a read quorum.
    Query {
        /// Members that answered.
        answered: NodeSet,
        /// The members in `answered` that hold the newest version seen so far. A get need not write
        /// that version back to them.
        holders: NodeSet,
    },
    /// Waiting for a write quorum.
    Store {
        /// The nodes known to have this version, or a newer one, on disk.
        stored: NodeSet,
    },
}

impl Machine for Register {
    type Call = Call;
    type Message = Message;
    type Timer = Timer;
    type Event = Event;
    type Durable = Durable;
    type Volatile = Volatile;

    const CODEC: Codec = Codec::Vouched;

    fn boot(&self, durable: &mut Durable, _: &mut Outbox<Self>) -> Volatile {
        durable.incarnation = durable.incarnation.saturating_add(1);
        Volatile::default()
    }

    fn on_call(&self, state: &mut State<Self>, call: Call, out: &mut Outbox<Self>) {
        let (call_id, key, goal) = match call {
            Call::Put {
                call_id,
                key,
                value,
            } => (call_id, key, Goal::Put(value)),
            Call::Get { call_id, key } => (call_id, key, Goal::Get),
        };
        if let Some(refusal) = self.refusal(&state.volatile, &key, &goal) {
            out.emit(Event::Refused { call_id, refusal });
            return;
        }
        let number = state.volatile.next;
        state.volatile.next += 1;
        let pending = Pending {
            call_id,
            key,
            goal,
            phase: Phase::Query {
                answered: NodeSet::EMPTY,
                holders: NodeSet::EMPTY,
            },
            version: Version::default(),
        };
        let own = state.durable.version(&pending.key);
        state.volatile.pending.insert(number, pending);
        out.set_timer(Timer::Retry(number));
        // A member's own copy counts as the first answer, without a message.
        self.on_answer(state, self.me, number, own, out);
        // With a read quorum of one, the node's own answer has already ended the query phase.
        if let Some(Pending {
            phase: Phase::Query { .. },
            ..
        }) = state.volatile.pending.get(&number)
        {
            self.send_requests(state, number, out);
        }
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: Message,
        out: &mut Outbox<Self>,
    ) {
        match message {
            Message::Query { operation, key } => self.on_query(state, from, operation, &key, out),
            Message::Store {
                operation,
                key,
                version,
            } => self.on_store(state, from, operation, &key, &version, out),
            Message::Answer { operation, version } => {
                // Operation numbers restart at 0 after a crash, so a reply to an earlier
                // incarnation could be mistaken for a reply to a current operation.
                if operation.incarnation == state.durable.incarnation {
                    self.on_answer(state, from, operation.number, version, out);
                }
            }
            Message::Stored { operation } => {
                if operation.incarnation == state.durable.incarnation {
                    self.on_stored(state, from, operation.number, out);
                }
            }
        }
    }

    fn on_timer(&self, state: &mut State<Self>, timer: Timer, out: &mut Outbox<Self>) {
        let Timer::Retry(number) = timer;
        if state.volatile.pending.contains_key(&number) {
            out.set_timer(Timer::Retry(number));
            self.send_requests(state, number, out);
        }
    }

    fn delay(&self, _: &Timer) -> Range<Duration> {
        spread(self.timeouts.retry_ms, 100)
    }

    fn holds(&self, state: &State<Self>) -> bool {
        let Volatile { next, pending } = &state.volatile;
        pending.len() <= self.pending_max
            && pending.iter().all(|(number, pending)| {
                number < next
                    && match pending.phase {
                        // A phase ends as soon as it has its quorum.
                        Phase::Query { answered, holders } => {
                            holders.is_subset(answered) && !self.quorums.can_read(answered)
                        }
                        Phase::Store { stored } => {
                            !self.quorums.can_write(stored)
                                // The coordinator stores the version before it sends it.
                                && pending.version.tag <= state.durable.version(&pending.key).tag
                        }
                    }
            })
    }

    fn call_id(call: &Call) -> Option<CallId> {
        let (Call::Put { call_id, .. } | Call::Get { call_id, .. }) = call;
        Some(*call_id)
    }

    fn answered(event: &Event) -> Option<(CallId, Answer<()>)> {
        match event {
            Event::Done { call_id } | Event::Got { call_id, .. } => {
                Some((*call_id, Answer::Reply(())))
            }
            Event::Refused { call_id, .. } => Some((*call_id, Answer::Refused)),
        }
    }
}

impl Register {
    /// A node with the default settings, whose gets are linearizable.
    pub fn new(me: NodeId, quorums: Quorums) -> Self {
        Self {
            me,
            quorums,
            reads: Reads::Atomic,
            pending_max: PENDING_MAX,
            timeouts: Timeouts::DEFAULT,
        }
    }

    /// Answers a query with this replica's version.
    fn on_query(
        &self,
        state: &State<Self>,
        from: NodeId,
        operation: Operation,
        key: &str,
        out: &mut Outbox<Self>,
    ) {
        if !self.quorums.contains(self.me) {
            return; // This node is not a replica, so its copy may lack completed writes.
        }
        let version = state.durable.version(key);
        out.send(from, Message::Answer { operation, version });
    }

    /// Stores a version if it is newer, and acknowledges it.
    fn on_store(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        operation: Operation,
        key: &str,
        version: &Version,
        out: &mut Outbox<Self>,
    ) {
        if !self.quorums.contains(self.me) {
            return; // This node is not a replica, so no quorum counts its acknowledgement.
        }
        if too_long(key, version.value.as_deref().unwrap_or_default()) {
            return; // No correct coordinator sends this, and it would not fit in an answer.
        }
        // Messages may arrive late or twice, so only a newer version replaces the present one.
        state.durable.keep(key, version);
        // Like every output, the acknowledgement leaves only once the version is on disk.
        out.send(from, Message::Stored { operation });
    }

    /// Counts a replica's answer to a query, and remembers the newest version seen so far.
    fn on_answer(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        number: u64,
        version: Version,
        out: &mut Outbox<Self>,
    ) {
        if !self.quorums.contains(from) {
            return; // Not a member.
        }
        let Some(pending) = state.volatile.pending.get_mut(&number) else {
            return; // The operation has returned.
        };
        let Phase::Query { answered, holders } = &mut pending.phase else {
            return; // The query phase is over.
        };
        if !answered.insert(from) {
            return; // Duplicate.
        }
        if pending.version.tag < version.tag {
            *holders = NodeSet::EMPTY;
            pending.version = version;
        } else if version.tag < pending.version.tag {
            // This replica is stale. It counts towards the read quorum, but is not a holder.
            return self.end_query(state, number, out);
        }
        holders.insert(from);
        self.end_query(state, number, out);
    }

    /// Starts the store phase once a read quorum has answered.
    fn end_query(&self, state: &mut State<Self>, number: u64, out: &mut Outbox<Self>) {
        let Some(pending) = state.volatile.pending.get_mut(&number) else {
            return;
        };
        let Phase::Query { answered, holders } = pending.phase else {
            return;
        };
        if !self.quorums.can_read(answered) {
            return;
        }
        let mut stored = match &pending.goal {
            // A put creates a new version, which no replica has stored yet.
            Goal::Put(value) => {
                // This node may have created a higher tag that the read quorum has not seen, for a
                // concurrent put or before a crash. The new tag must exceed that one too.
                let own = state.durable.version(&pending.key).tag;
                pending.version = Version {
                    tag: self.mint(pending.version.tag.max(own)),
                    value: Some(value.clone()),
                };
                NodeSet::EMPTY
            }
            Goal::Get => match self.reads {
                // Every replica has the initial version or a newer one, so skip the write-back.
                Reads::Atomic if pending.version.tag == Tag::default() => self.quorums.members(),
                // The holders already have the version on disk.
                Reads::Atomic => holders,
                // A regular get skips the write-back by treating every replica as up to date.
                Reads::Regular => self.quorums.members(),
            },
        };
        if !self.quorums.can_write(stored) {
            // The coordinator stores the version before it sends it. If the coordinator is a
            // replica, this counts as its own acknowledgement. In any case it ensures that the
            // coordinator's next tag is different, even after a restart.
            state.durable.keep(&pending.key, &pending.version);
            stored.insert(self.me);
        }
        pending.phase = Phase::Store { stored };
        if !self.end_store(state, number, out) {
            self.send_requests(state, number, out);
        }
    }

    /// Returns the tag for a new write by this node, which is larger than `newest`.
    fn mint(&self, newest: Tag) -> Tag {
        Tag {
            // Only a forged tag reaches the maximum. It must not cause a panic.
            number: newest.number.saturating_add(1),
            writer: Some(self.me),
        }
    }

    /// Counts the acknowledgement of a replica.
    fn on_stored(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        number: u64,
        out: &mut Outbox<Self>,
    ) {
        if !self.quorums.contains(from) {
            return; // Not a member.
        }
        let Some(pending) = state.volatile.pending.get_mut(&number) else {
            return; // The operation has returned.
        };
        let Phase::Store { stored } = &mut pending.phase else {
            return; // The operation has not sent a store request yet.
        };
        stored.insert(from);
        self.end_store(state, number, out);
    }

    /// Completes the operation and answers its client request if a write quorum has stored the
    /// version. Returns true if the operation completed.
    fn end_store(&self, state: &mut State<Self>, number: u64, out: &mut Outbox<Self>) -> bool {
        let Some(pending) = state.volatile.pending.get(&number) else {
            return false;
        };
        let Phase::Store { stored } = pending.phase else {
            return false;
        };
        // `stored` may include a coordinator that is not a replica; `can_write` ignores it.
        if !self.quorums.can_write(stored) {
            return false;
        }
        let call_id = pending.call_id;
        out.cancel_timer(Timer::Retry(number));
        out.emit(match &pending.goal {
            Goal::Put(_) => Event::Done { call_id },
            Goal::Get => Event::Got {
                call_id,
                value: pending.version.value.clone(),
            },
        });
        state.volatile.pending.remove(&number);
        true
    }

    /// Sends the request of the current phase to all members that have not answered it.
    fn send_requests(&self, state: &State<Self>, number: u64, out: &mut Outbox<Self>) {
        let Some(pending) = state.volatile.pending.get(&number) else {
            return;
        };
        let operation = Operation {
            incarnation: state.durable.incarnation,
            number,
        };
        let key = pending.key.clone();
        let (done, request) = match pending.phase {
            Phase::Query { answered, .. } => (answered, Message::Query { operation, key }),
            Phase::Store { stored } => {
                let version = pending.version.clone();
                (
                    stored,
                    Message::Store {
                        operation,
                        key,
                        version,
                    },
                )
            }
        };
        let others = self.quorums.members().difference(done);
        out.broadcast(others.iter().filter(|node| *node != self.me), &request);
    }

    fn refusal(&self, volatile: &Volatile, key: &str, goal: &Goal) -> Option<Refusal> {
        let value = match goal {
            Goal::Put(value) => value,
            Goal::Get => "",
        };
        if too_long(key, value) {
            return Some(Refusal::TooLong);
        }
        (volatile.pending.len() >= self.pending_max).then_some(Refusal::Busy)
    }
}

pub(super) fn too_long(key: &str, value: &str) -> bool {
    key.len() > KEY_BYTES_MAX || value.len() > VALUE_BYTES_MAX
}
