//! # Database
//!
//! A key-value store in the style of Dynamo and Cassandra. Each key has as many replicas as the
//! replication factor says, and each replica stores a *cell* for the key: its value or tombstone,
//! with version information. Any node can coordinate a call. For a write, the coordinator assigns
//! one *stamp* (timestamp) and sends the write to all replicas of its keys. For a read, it asks all
//! replicas. The call returns once as many replicas have answered as its consistency [`Level`]
//! requires. That number is computed from the replication factor, never from the nodes that are up.
//!
//! Replicas converge by *read repair* (a read returns once enough replicas have its result), by
//! *hints* (a coordinator keeps a write for the replicas that have not acknowledged it) and by
//! *anti-entropy* (replicas compare Merkle trees). A tombstone is *collected* (removed) once all
//! replicas of its key have it. One rule, [`may_be_deleted`], keeps older values from coming back.
//!
//! Of two concurrent writes, either the one with the larger stamp wins, or both stay as siblings.
//! Neither rule provides consensus. *Transactions* do: a transaction is a compare-and-set on one
//! key, decided by Paxos among the key's replicas, with the ballot as its stamp. The replicas make
//! competing coordinators take [`Turns`]. A command with a request id, such as INCR, takes effect
//! at most once, however often it is sent.
//!
//! - **Source.** DeCandia et al., *Dynamo: Amazon's Highly Available Key-value Store*, SOSP 2007,
//!   §4.5 to §4.7 and §5; Lakshman and Malik, *Cassandra: A Decentralized Structured Storage
//!   System*, 2010; Apache Cassandra's documentation of read repair, hints, tombstones and
//!   lightweight transactions; Lamport, *Paxos Made Simple*, 2001; Rystsov, *Replicated State
//!   Machines without Logs*, 2018, for agreement on one register by ballots alone; Terry et al.,
//!   *Session Guarantees for Weakly Consistent Replicated Data*, PDIS 1994; Kulkarni et al.,
//!   *Logical Physical Clocks*, OPODIS 2014, for stamps; RIFL ([`quorate_values::kv::Records`]) for
//!   request ids.
//! - **Guarantees.** *regular*: if the read level and the write level together require more
//!   replicas than a key has (R + W > N), a read returns nothing older, by stamp, than any write
//!   that returned before the read began. *reads do not go back*: with blocking read repair, a read
//!   also returns nothing older than an earlier read returned. *acknowledged writes are visible*:
//!   any replicas that suffice for a read include one with the write or a newer one. *a write is
//!   one version*: a write has the same stamp at all replicas. *only replicas have a key*. *calls
//!   return*, at most once. Once faults end: *replicas converge*, by anti-entropy alone; *begun
//!   writes arrive* at all replicas, unless their hint expired or a collection rejected it;
//!   *batches are whole in the end*: all of a batch is at its replicas, or nothing. *concurrent
//!   writes are kept*, as siblings. *deleted keys stay deleted*; *no resurrection at a replica*.
//! - **Of progress.** *calls return on every fair run*, unless coordinators compete for a key. Once
//!   faults end *new calls are served*, even if a minority of the replicas stays down, and however
//!   far a clock was ahead.
//! - **Of sessions**, with a [`Token`]: *sessions read their writes*; *reads of a session do not go
//!   back*; *writes of a session are in order*; *writes of a session follow its reads*.
//! - **Of transactions.** *linearizable*, plain reads at QUORUM included, if only transactions
//!   write the key. *strictly linearizable*: a transaction that timed out is seen by every
//!   transaction that begins later, or never takes effect. *collected proposals are not resumed*:
//!   no replica accepts a proposal that a collected tombstone superseded. With request ids,
//!   whatever else is written: *a command has one result*; *a command takes effect at one moment*,
//!   or is reported as forgotten; *fresh request ids do not expire*: a command whose request id is
//!   used for the first time is not reported as forgotten.
//! - **While a cut lasts.** With one link or one direction down, or with one node that cannot
//!   receive, cannot send or is isolated, the database *serves while a cut lasts*: reads, writes
//!   and transactions at QUORUM succeed at every node that exchanges messages with a majority of
//!   the replicas. Coordinators do not relay.
//! - **Assumes.** Disks keep what they acknowledged. Nodes crash and restart, and are not
//!   Byzantine. Nothing is assumed about the network or the failure detector: a wrong suspicion
//!   only causes calls to be refused. Nothing is assumed about clocks either, but a write at a node
//!   with a slow clock may get an older stamp than a write that returned before it.
//! - **Leaves out.** Ring changes (see [`crate::rebalance`]); digest reads; speculative
//!   retry. A bound on clock drift, and with it *later writes win* (`database/slow-clock`); a
//!   session token restores that property for one client. With siblings, only a replica coordinates
//!   writes, tombstones stay, and there are no transactions.
//! - **Limits of the check.** The worlds of `database` turn on one or two kinds of repair at a
//!   time. The deployed settings, with hints, anti-entropy, collection and a ring together, are in
//!   the worlds `rebalance/served-*`: see [`crate::rebalance`]. No world checks the size
//!   limits on siblings. A batch is not shown to stay whole if a fence rejects part of it; a
//!   deployed cluster accepts no batches. A retry that competes with another client at two
//!   coordinators is only in the deep world `database/retry-two-coordinators`, which `cargo test`
//!   runs only with `DEEP=1`. A replica begins at most two collections of the same garbage
//!   before faults end. No world shows that competing coordinators get equal shares of a key:
//!   `cargo test --test laws database::contention` does, in simulated time.
//!
//! # What is stored, and what frees it
//!
//! The properties in this table are checked for the deployed settings, in `rebalance/served-*`.
//!
//! | item | what frees or bounds it |
//! |---|---|
//! | tombstones | A collection: *tombstones are freed*. Without collection, one for each key. |
//! | open proposals | Their coordinator, or else a replica: *orphaned proposals are finished*. |
//! | promises of keys without a value | A collection, which they cause: *promises are freed*. |
//! | promises of keys with a value | One for each key. |
//! | completion records | At most `clients_max` in a version. They are freed with the version. |
//! | hints | Acknowledgements, or the replica's removal: *hints are freed*. See also [`Hints`]. |
//! | operations under way | Their answer or their last retry. At most [`Limits::pending_max`]. |
//! | fences, collections under way | One of each for a replica set. |
//! | queues of ballots | The end of each turn, or its timer. Two tickets for each key and coordinator. |
//! | Merkle trees | One leaf for each cell and other replica. |
//!
//! A collection needs one replica that exchanges messages with all other replicas of the key. It
//! therefore continues while one link among three replicas is down, and waits while a replica is
//! down, cannot receive or cannot send, because that replica may have a value that only the
//! tombstone deletes. A hint travels only on the direct link. While that link is down the hint
//! stays, although anti-entropy carries its write around the cut. Hints of single writes expire
//! [`Timeouts::expire_hints_ms`] after their coordinator stored its latest such hint.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use self::view::{View, WriteQuorum, Writers};
use quorate_machine::{CallId, Machine, Map, NodeId, NodeSet, Outbox, State};
use quorate_values::clock::HybridTime;
use quorate_values::kv;
use quorate_values::merkle::keyed::{KeyedTree, Shape};
use quorate_values::ring::Ring;
use quorate_values::timeouts::{spread, spread_by_fraction};

mod acceptor;
mod collection;
mod coordinator;
mod hints;
mod leftovers;
mod level;
mod message;
mod orphans;
mod repair;
mod replica;
mod session;
mod table;
mod transaction;
mod turns;
pub(super) mod view;

pub use acceptor::{Accepted, Bid, Promise};
pub use collection::{Backlog, Collection, Fence, may_be_deleted};
pub use hints::{Cleanup, Hint};
pub use leftovers::Leftovers;
pub use level::{Level, UnknownLevel};
pub use message::{
    Attempt, Call, CompareAndSet, Event, Failure, Message, OperationId, Refusal, Reply, Timer,
};
pub use session::{Seen, TOKEN_KEYS_MAX, Token};
pub use table::{Cell, Stamp, Table, Value, Version, moment, physical};
pub use transaction::{Decision, Outcome, Phase, Promised, Request, Transaction};
pub use turns::{Answer, Ticket};

/// The key of a value.
pub type Key = String;

/// Longest key, in bytes.
pub const KEY_BYTES_MAX: usize = 128;
/// Longest value, in bytes.
pub const VALUE_BYTES_MAX: usize = 768;
/// The maximum total size of the keys and values in one write, and of the siblings of one key, in
/// bytes. The limit lets a message fit in one datagram.
pub const WRITE_BYTES_MAX: usize = 896;
/// The maximum number of keys in one write.
pub const WRITE_KEYS_MAX: usize = 16;

/// One node of the database.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Database {
    /// This node. It can coordinate any call, and need not be a replica.
    pub me: NodeId,
    /// Placement of keys on nodes.
    pub placement: Placement,
    /// The nodes in this node's data centre. Only their answers count for [`Level::LocalQuorum`].
    pub nearby: NodeSet,
    /// Resolution of concurrent writes.
    pub conflicts: Conflicts,
    /// Whether a read writes its result back to stale replicas before it returns.
    pub read_repair: ReadRepair,
    /// Whether a coordinator keeps writes for replicas that have not acknowledged them (hinted
    /// handoff).
    pub hints: Hints,
    /// Strict or sloppy quorums for writes.
    pub quorum_mode: QuorumMode,
    /// The shape of the Merkle trees that replicas compare, which must be the same at all replicas.
    /// `None` turns anti-entropy off.
    pub anti_entropy: Option<Shape>,
    /// Whether tombstones are kept forever or collected.
    pub tombstones: Tombstones,
    /// Whether replicas clean up the Paxos state that transactions leave behind.
    pub promises: Promises,
    /// Whether replicas make the coordinators of one key take turns.
    pub turns: Turns,
    /// The number of retries after which a call fails. With `None`, a call is retried forever. When
    /// a transaction first proposes its change, it gets back the retries that it has used beyond
    /// half of this number.
    pub retries_max: Option<u32>,
    /// The maximum number of clients whose last command each key remembers, to recognize retries.
    /// With 0, commands that write are refused.
    pub clients_max: u32,
    /// Bounds on the work of this node.
    pub limits: Limits,
    /// Delays of the timers.
    pub timeouts: Timeouts,
}

quorate_values::timeouts! {
    /// The timeouts of a node. Safety depends on none of them. In particular, tombstones have no
    /// grace period: they are removed once all replicas have them, however long that takes.
    pub struct Timeouts {
        /// The time that a coordinator waits before it resends unanswered requests, or begins a new
        /// ballot after its proposal was preempted. Each wait is drawn at random between this value
        /// and twice this value. A call has a limited number of retries, so this value also
        /// determines when a call fails. A coordinator's turn on a key may last five such waits,
        /// and takes two round trips. Too small a value fails calls on a slow network. A larger
        /// value makes each lost message cause a longer delay.
        retry_ms = 100,
        /// The interval at which a coordinator resends its hints. Each interval is drawn at random
        /// between this value and twice this value. A shorter interval sends more traffic to a
        /// replica that is down. A longer one leaves a replica stale for longer after it returns.
        deliver_hints_ms = 500,
        /// The time from a coordinator's latest hint until its hints of single-key writes expire,
        /// plus up to 1/180 at random. The default is three hours, like Cassandra's
        /// `max_hint_window`. A smaller value leaves more writes to anti-entropy and read repair. A
        /// larger one keeps hints for a dead replica on disk for longer.
        expire_hints_ms = 10_800_000,
        /// The interval between two comparisons of Merkle trees with one replica. Each interval is
        /// drawn at random between this value and twice this value. A shorter interval costs more
        /// traffic, even in an idle cluster. A longer one leaves replicas different for longer.
        compare_ms = 1_000,
        /// The interval between two attempts to collect tombstones. Each interval is drawn at
        /// random between this value and twice this value. A shorter interval rejects more delayed
        /// writes, since a write must be later than the collected tombstones. A longer one keeps
        /// tombstones for longer.
        collect_ms = 10_000,
        /// The shortest time for which a proposal stays open before a replica presumes its
        /// coordinator dead and finishes it. The actual time is random, up to four times this
        /// value. A value shorter than a coordinator's retries would preempt live transactions. A
        /// larger one delays the collection of tombstones after a crash.
        finish_ms = 5_000,
    }
}

/// Bounds on the memory of one node, and on the work of one step. Nodes need not agree on them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Limits {
    /// The maximum number of operations that the node coordinates at once, at least 2. Further
    /// calls are refused with [`Refusal::Busy`]. The same number limits hints: with this many hints
    /// the node refuses batches, and with half as many it pauses handing over cells.
    pub pending_max: usize,
    /// The maximum number of hints sent to one replica in one round of delivery, at least 1. The
    /// limit avoids overloading a replica that returns after a long outage.
    pub delivered_max: usize,
    /// The maximum number of keys that one step examines when it looks for cells to hand over after
    /// a ring change, at least 1.
    pub handover_keys_max: usize,
    /// The maximum number of keys that the node examines for one chunk of a stream, at least 1.
    pub chunk_keys_max: usize,
    /// The maximum number of keys in one collection of tombstones, at least 1. A replica set frees
    /// at most this many keys in one round trip to its slowest replica.
    pub collected_keys_max: usize,
}

/// The limits of a deployment.
impl Default for Limits {
    fn default() -> Self {
        Self {
            pending_max: 1024,
            delivered_max: 256,
            handover_keys_max: 256,
            chunk_keys_max: 1024,
            collected_keys_max: 256,
        }
    }
}

/// Placement of keys on nodes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Placement {
    /// Full replication: these nodes have all keys.
    Full(NodeSet),
    /// Placement by consistent hashing. During a ring change, writes go to both the old and the new
    /// replicas, and the [`WriteQuorum`] decides when they are acknowledged.
    Ring(View, WriteQuorum),
}

impl From<Ring> for Placement {
    fn from(ring: Ring) -> Self {
        Self::Ring(View::Settled(ring), WriteQuorum::BothRings)
    }
}

impl Placement {
    /// Nodes that get writes of the key: its replicas and, during a ring change, its pending
    /// replicas.
    pub fn replicas(&self, key: &str) -> NodeSet {
        self.writers(key).all()
    }

    /// The key's replicas in the old ring and in the new ring.
    fn writers(&self, key: &str) -> Writers {
        match self {
            Self::Full(members) => Writers {
                old: *members,
                new: *members,
            },
            Self::Ring(view, _) => view.writers(key),
        }
    }

    /// Nodes that answer reads of the key.
    pub fn readers(&self, key: &str) -> NodeSet {
        match self {
            Self::Full(members) => *members,
            Self::Ring(view, _) => view.readers(key),
        }
    }

    /// True if a write of the key may be acknowledged at this level once the nodes in `stored` have
    /// it. `nearby` holds the nodes of the coordinator's data centre.
    pub(crate) fn is_written(
        &self,
        key: &str,
        level: Level,
        stored: NodeSet,
        nearby: NodeSet,
    ) -> bool {
        let write_quorum = match self {
            Self::Full(_) => WriteQuorum::BothRings,
            Self::Ring(_, write_quorum) => *write_quorum,
        };
        (self.writers(key)).is_enough(write_quorum, level, stored, nearby)
    }

    /// True if `answered` suffices for a read of the key at this level.
    pub fn is_read(&self, key: &str, level: Level, answered: NodeSet, nearby: NodeSet) -> bool {
        level.is_met(answered, self.readers(key), nearby)
    }

    /// True if `nodes` include a majority of the key's replicas in the old ring and a majority in
    /// the new ring.
    pub(crate) fn is_agreed(&self, key: &str, nodes: NodeSet) -> bool {
        let both = WriteQuorum::BothRings;
        let level = Level::Quorum;
        (self.writers(key)).is_enough(both, level, nodes, NodeSet::EMPTY)
    }

    /// True if `group` is exactly the replica set of some keys, and no ring change is under way.
    pub(crate) fn is_group(&self, group: NodeSet) -> bool {
        match self {
            Self::Full(members) => *members == group,
            Self::Ring(View::Settled(ring), _) => ring
                .tokens()
                .any(|(place, _)| ring.replica_set(place) == group),
            Self::Ring(View::Announced { .. } | View::Switched { .. }, _) => false,
        }
    }

    /// All nodes that replicate something, pending replicas included.
    pub fn members(&self) -> NodeSet {
        match self {
            Self::Full(members) => *members,
            Self::Ring(view, _) => view.old().members().union(view.next().members()),
        }
    }
}

/// Resolution of two concurrent writes of one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Conflicts {
    /// The write with the larger stamp wins.
    LastWriterWins,
    /// Both writes stay as siblings, unless the client of one had read the other (Dynamo, §4.4).
    Siblings,
}

/// Repair of stale replicas by reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ReadRepair {
    /// A read returns only once its result is stored at as many replicas as its level requires.
    Blocking,
    /// Reads repair nothing.
    Off,
}

/// Hints for replicas that do not acknowledge a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Hints {
    /// Only batches are kept as hints.
    Off,
    /// Every write is kept from before it is sent until all replicas acknowledged it or it expires.
    /// Batches are kept in any case and never expire.
    Kept {
        /// The maximum number of hints that one node keeps. Further single-key writes get none.
        max: u32,
    },
}

/// The choice between strict and sloppy quorums for writes (Dynamo, §4.6).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum QuorumMode {
    /// Only the acknowledgements of the key's replicas count.
    Strict,
    /// After the first timeout, a hint at a coordinator that is not a replica counts as one
    /// acknowledgement. Writes are more available, but a read quorum may then miss an acknowledged
    /// write.
    Sloppy,
}

/// Collection of tombstones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Tombstones {
    /// Tombstones are kept forever.
    Kept,
    /// Tombstones are removed once all replicas of their keys have them.
    Collected,
}

/// Cleaning up of the Paxos state that transactions leave at replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Promises {
    /// Promises are kept forever. A proposal whose coordinator has died is finished only by a
    /// client's next transaction on that key. Until then, the key is not collected.
    Kept,
    /// Replicas finish the proposals of dead coordinators themselves. The promise of a key without
    /// a value is collected like a tombstone. Any promise is removed when a ring change moves its
    /// key away.
    Freed,
}

/// The order in which replicas answer competing ballots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Turns {
    /// A replica delays a ballot until the earlier ones of its key have ended, or take too long.
    Taken,
    /// A replica answers every ballot at once, as in plain Paxos. Coordinators that compete for a
    /// key then preempt each other.
    Off,
}

/// The time for which a coordinator's turn may last, in multiples of [`Timeouts::retry_ms`].
const TURN_RETRIES: u32 = 5;
/// The time for which a replica does not wait for a slow coordinator, in the same unit. That
/// coordinator can thus hold up a key for about a quarter of the time.
const PARDON_RETRIES: u32 = 3 * TURN_RETRIES;

/// State that survives a crash.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Durable {
    /// Number of boots.
    pub incarnation: u64,
    /// Hybrid clock: the latest time that this node issued or saw.
    pub time: HybridTime,
    /// Cells of this replica.
    pub table: Table,
    /// Writes kept for other replicas, by the operation that wrote them.
    pub hints: Map<OperationId, Hint>,
    /// Paxos acceptor state, by key.
    pub promises: Map<Key, Promise>,
    /// The fence of each replica set that this node belongs to, for collecting tombstones.
    pub fences: Map<NodeSet, Fence>,
}

/// One change of the durable state.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Change {
    /// New boot number.
    Incarnation(u64),
    /// New clock reading.
    Time(HybridTime),
    /// New cell of a key. [`Cell::Empty`] removes it.
    Cell(Key, Cell),
    /// New hint of an operation. `None` removes it.
    Hint(OperationId, Option<Hint>),
    /// New acceptor state of a key.
    Promise(Key, Promise),
    /// New fence of a replica set.
    Fence(NodeSet, Fence),
    /// Removal of the acceptor state of a key.
    PromiseFreed(Key),
}

impl quorate_machine::Durable for Durable {
    type Change = Change;

    fn changes_since(&self, older: &Self) -> Vec<Change> {
        let mut changes = Vec::new();
        if self.incarnation != older.incarnation {
            changes.push(Change::Incarnation(self.incarnation));
        }
        if self.time != older.time {
            changes.push(Change::Time(self.time));
        }
        let cells = (&self.table.cells, &older.table.cells);
        for (key, cell) in cells.0.changed_since(cells.1) {
            changes.push(Change::Cell(key.clone(), cell.clone()));
        }
        for key in cells.0.removed_since(cells.1) {
            changes.push(Change::Cell(key.clone(), Cell::Empty));
        }
        for (operation, hint) in self.hints.changed_since(&older.hints) {
            changes.push(Change::Hint(*operation, Some(hint.clone())));
        }
        for operation in self.hints.removed_since(&older.hints) {
            changes.push(Change::Hint(*operation, None));
        }
        for (key, promise) in self.promises.changed_since(&older.promises) {
            changes.push(Change::Promise(key.clone(), promise.clone()));
        }
        for key in self.promises.removed_since(&older.promises) {
            changes.push(Change::PromiseFreed(key.clone()));
        }
        for (group, fence) in self.fences.changed_since(&older.fences) {
            changes.push(Change::Fence(*group, *fence));
        }
        changes
    }

    fn apply(&mut self, change: Change) {
        match change {
            Change::Incarnation(incarnation) => self.incarnation = incarnation,
            Change::Time(time) => self.time = time,
            Change::Cell(key, Cell::Empty) => {
                self.table.cells.remove(&key);
            }
            Change::Cell(key, cell @ (Cell::Last(_) | Cell::Siblings(_))) => {
                self.table.cells.insert(key, cell);
            }
            Change::Hint(operation, None) => {
                self.hints.remove(&operation);
            }
            Change::Hint(operation, Some(hint)) => {
                self.hints.insert(operation, hint);
            }
            Change::Promise(key, promise) => {
                self.promises.insert(key, promise);
            }
            Change::Fence(group, fence) => {
                self.fences.insert(group, fence);
            }
            Change::PromiseFreed(key) => {
                self.promises.remove(&key);
            }
        }
    }
}

/// State that a crash loses.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Volatile {
    /// Number of the next operation.
    pub next: u64,
    /// Operations under way, by number.
    pub pending: Map<u64, Pending>,
    /// Keys whose transaction ended during this step, so that the next one in their queue may
    /// begin. Empty between steps.
    pub finished_keys: Vec<Key>,
    /// Nodes that the failure detector suspects.
    pub suspects: NodeSet,
    /// Collections of tombstones that this node has begun, by replica set.
    pub collections: Map<NodeSet, Collection>,
    /// The keys that have garbage to collect or a proposal to finish.
    pub leftovers: Leftovers,
    /// For each replica set, the newest stamp that was ready for collection when [`Timer::Collect`]
    /// last fired. Collection waits for the next firing, so that the fence does not reject a delete
    /// that is still in progress.
    pub aged: Map<NodeSet, Stamp>,
    /// By key, the ballots of proposals that were open when [`Timer::Finish`] last fired, up to a
    /// limit. A proposal that is still open at the next firing counts as orphaned.
    pub undecided: Map<Key, Stamp>,
    /// For each key with a ballot under way, the coordinators in the order of their turns. A
    /// coordinator has at most two tickets for a key.
    pub queues: Map<Key, Vec<Ticket>>,
    /// The coordinators for which this replica does not wait, because their turns took too long.
    pub slow: NodeSet,
    /// For each other replica, the Merkle tree of the cells shared with it. Empty without
    /// anti-entropy.
    pub trees: Map<NodeId, KeyedTree<u64>>,
}

impl Volatile {
    /// True if the pending operations are within their limit and have valid numbers, and no
    /// finished key is left over from a step.
    pub(crate) fn is_sound(&self, limits: Limits) -> bool {
        let Self {
            next,
            pending,
            finished_keys,
            ..
        } = self;
        pending.len() <= limits.pending_max
            && pending.keys().all(|number| number < next)
            && finished_keys.is_empty()
    }
}

/// One operation under way at its coordinator.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Pending {
    /// Call that this operation answers. Unused by [`Request::Finish`], which answers none.
    pub call_id: CallId,
    /// The number of replicas that must answer.
    pub level: Level,
    /// Retries so far, if they are limited.
    pub retries: u32,
    /// Progress of the operation.
    pub task: Task,
}

impl Pending {
    /// The call that waits for this operation, unless the node began the operation itself.
    fn caller(&self) -> Option<CallId> {
        let is_own = matches!(&self.task, Task::Transact(it) if it.request == Request::Finish);
        (!is_own).then_some(self.call_id)
    }
}

/// Progress of an operation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Task {
    /// A write waits for acknowledgements.
    Write {
        /// Cells by key.
        writes: Vec<(Key, Cell)>,
        /// The nodes that have stored the write. With a sloppy quorum, this includes the
        /// coordinator once its hint counts, even if it is not a replica.
        stored: NodeSet,
    },
    /// A read waits for answers.
    Read {
        /// Key to read.
        key: Key,
        /// The versions that the session has seen. The read must not return anything older.
        seen: Seen,
        /// Replicas that answered.
        answered: NodeSet,
        /// The replicas whose answer already includes everything in `cell`, and so need no repair.
        holders: NodeSet,
        /// The merge of all answers so far.
        cell: Cell,
        /// The latest fence among the `holders`.
        as_of: Option<Stamp>,
        /// Latest stamp up to which an answering replica collected tombstones.
        swept: Option<Stamp>,
    },
    /// A read waits until enough replicas have its result.
    Repair {
        /// Key that was read.
        key: Key,
        /// The versions that the session has seen, in case the read must begin again.
        seen: Seen,
        /// Replicas that have the result.
        holders: NodeSet,
        /// Result of the read.
        cell: Cell,
        /// The stamp of the latest collection that the result is known to have outlasted.
        as_of: Option<Stamp>,
        /// True once a replica has refused the result, because of a later collection.
        is_rejected: bool,
    },
    /// A transaction on one key.
    Transact(Box<Transaction>),
}

impl Machine for Database {
    type Call = Call;
    type Message = Message;
    type Timer = Timer;
    type Event = Event;
    type Durable = Durable;
    type Volatile = Volatile;

    fn boot(&self, durable: &mut Durable, out: &mut Outbox<Self>) -> Volatile {
        durable.incarnation = durable.incarnation.saturating_add(1);
        self.set_timers(durable, out);
        Volatile {
            trees: self.trees(&durable.table.cells),
            leftovers: self.leftovers(durable),
            ..Volatile::default()
        }
    }

    fn on_call(&self, state: &mut State<Self>, call: Call, out: &mut Outbox<Self>) {
        self.step(state, out, |state, out| self.begin_call(state, call, out));
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: Message,
        out: &mut Outbox<Self>,
    ) {
        self.step(state, out, |state, out| {
            self.receive(state, from, message, out);
        });
    }

    fn on_timer(&self, state: &mut State<Self>, timer: Timer, out: &mut Outbox<Self>) {
        self.step(state, out, |state, out| match timer {
            Timer::Retry(number) => self.retry(state, number, out),
            Timer::Deliver => self.deliver_hints(state, out),
            Timer::Expire => Self::expire_hints(state, out),
            Timer::Compare(peer) => self.compare(state, peer, out),
            Timer::Collect => self.collect(state, out),
            Timer::Resume(group) => self.resume_collection(state, group, out),
            Timer::Finish => self.finish_orphans(state, out),
            Timer::Turn(key) => self.expire_turn(state, &key, out),
            Timer::Pardon => Self::pardon(state),
        });
    }

    fn delay(&self, timer: &Timer) -> Range<Duration> {
        let timeouts = &self.timeouts;
        match timer {
            // A single replica waits for no answer, and only lets other steps in between.
            Timer::Resume(group) if group.len() == 1 => spread(1, 100),
            Timer::Retry(_) | Timer::Resume(_) => spread(timeouts.retry_ms, 100),
            Timer::Turn(_) => spread(timeouts.retry_ms.saturating_mul(TURN_RETRIES), 100),
            Timer::Pardon => spread(timeouts.retry_ms.saturating_mul(PARDON_RETRIES), 100),
            Timer::Deliver => spread(timeouts.deliver_hints_ms, 100),
            Timer::Expire => spread_by_fraction(timeouts.expire_hints_ms, 1, 180),
            Timer::Compare(_) => spread(timeouts.compare_ms, 100),
            Timer::Collect => spread(timeouts.collect_ms, 100),
            Timer::Finish => spread(timeouts.finish_ms, 100),
        }
    }

    fn holds(&self, state: &State<Self>) -> bool {
        state.volatile.is_sound(self.limits)
            && state.volatile.trees == self.trees(&state.durable.table.cells)
            && state.volatile.leftovers == self.leftovers(&state.durable)
    }

    fn still_holds(&self, _: &State<Self>, after: &State<Self>) -> bool {
        after.volatile.is_sound(self.limits)
    }
}

impl Database {
    /// Runs a handler, begins the transactions that were queued behind those it ended, and brings
    /// the indexes up to date with the disk.
    pub(crate) fn step(
        &self,
        state: &mut State<Self>,
        out: &mut Outbox<Self>,
        handler: impl FnOnce(&mut State<Self>, &mut Outbox<Self>),
    ) {
        // Persistent maps share their entries, so this copy is cheap, and so is the comparison.
        let before = Durable {
            table: state.durable.table.clone(),
            promises: state.durable.promises.clone(),
            ..Durable::default()
        };
        handler(state, out);
        self.begin_queued(state, out);
        self.update_trees(&before.table.cells, state);
        self.update_leftovers(&mut state.volatile.leftovers, &before, &state.durable);
    }

    /// Sends a message to these nodes. If this node is among them, it handles the message at once.
    fn send(
        &self,
        state: &mut State<Self>,
        to: impl IntoIterator<Item = NodeId>,
        message: Message,
        out: &mut Outbox<Self>,
    ) {
        let mut is_for_me = false;
        for node in to {
            if node == self.me {
                is_for_me = true;
            } else {
                out.send(node, message.clone());
            }
        }
        if is_for_me {
            self.receive(state, self.me, message, out);
        }
    }

    fn begin_call(&self, state: &mut State<Self>, call: Call, out: &mut Outbox<Self>) {
        match call {
            Call::Write {
                call_id,
                now,
                writes,
                level,
                token,
            } => {
                let begun = self.begin_write(state, call_id, now, &writes, level, &token, out);
                refuse(call_id, begun, out);
            }
            Call::Read {
                call_id,
                key,
                level,
                token,
            } => {
                let begun = self.begin_read(state, call_id, key, level, &token, out);
                refuse(call_id, begun, out);
            }
            Call::Transact {
                call_id,
                now,
                key,
                change,
            } => {
                let request = change.map_or(Request::Read, Request::CompareAndSet);
                let begun = self.begin_transaction(state, call_id, now, key, request, out);
                refuse(call_id, begun, out);
            }
            Call::Command {
                call_id,
                now,
                request_id,
                attempt,
                operation,
            } => {
                let key = operation.key().clone();
                let request = match operation {
                    kv::Operation::Get { .. } => Request::Read,
                    kv::Operation::Put { .. }
                    | kv::Operation::Delete { .. }
                    | kv::Operation::CompareAndSwap { .. }
                    | kv::Operation::Increment { .. }
                    | kv::Operation::Batch(_) => Request::Command {
                        request_id,
                        attempt,
                        operation,
                    },
                };
                let begun = self.begin_transaction(state, call_id, now, key, request, out);
                refuse(call_id, begun, out);
            }
            Call::Suspect { nodes } => state.volatile.suspects = nodes,
        }
    }

    #[expect(clippy::too_many_lines, reason = "one table of short cases")]
    fn receive(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: Message,
        out: &mut Outbox<Self>,
    ) {
        let bid = |operation, ballot| Bid {
            coordinator: from,
            operation,
            ballot,
        };
        match message {
            // Ignore answers to an operation from before a restart.
            Message::Data { operation, .. }
            | Message::Promised { operation, .. }
            | Message::Accepted { operation, .. }
            | Message::Preempted { operation, .. }
            | Message::Committed { operation, .. }
                if operation.incarnation != state.durable.incarnation => {}
            Message::Write {
                operation,
                writes,
                as_of,
            } => {
                self.on_write(state, from, operation, &writes, as_of, out);
            }
            Message::Written { operation } => self.on_written(state, from, operation, out),
            Message::TooOld { operation, fence } => {
                self.on_too_old(state, from, operation, fence, out);
            }
            Message::Read { operation, key } => self.on_read(state, from, operation, &key, out),
            Message::Data {
                operation,
                cell,
                fence,
            } => {
                self.on_data(state, from, operation.number, &cell, fence, out);
            }
            Message::Prepare {
                operation,
                key,
                ballot,
            } => self.on_prepare(state, &key, bid(operation, ballot), out),
            Message::Promised {
                operation,
                ballot,
                accepted,
                version,
                swept,
            } => {
                let promised = Promised {
                    accepted,
                    version,
                    swept,
                };
                self.on_promised(state, from, operation.number, ballot, promised, out);
            }
            Message::Propose {
                operation,
                key,
                ballot,
                version,
            } => self.on_propose(state, &key, bid(operation, ballot), version, out),
            Message::Accepted { operation, ballot } => {
                self.on_accepted(state, from, operation.number, ballot, out);
            }
            Message::Preempted {
                operation,
                ballot,
                promised,
            } => {
                self.on_preempted(state, operation.number, ballot, promised, out);
            }
            Message::Commit {
                operation,
                key,
                ballot,
                version,
            } => self.on_commit(state, &key, bid(operation, ballot), version, out),
            Message::Committed { operation, ballot } => {
                self.on_committed(state, from, operation.number, ballot, out);
            }
            Message::Reserve {
                operation,
                key,
                ballot,
            } => self.on_reserve(state, &key, bid(operation, ballot), out),
            Message::Release { key, ballot } => self.on_release(state, &key, from, ballot, out),
            Message::Compare { place, digest } => {
                self.on_compare(state, from, place, digest, out);
            }
            Message::Children { place, digests } => {
                self.on_children(state, from, place, &digests, out);
            }
            Message::Entries {
                place,
                cells,
                as_of,
                reply,
            } => self.on_entries(state, from, place, &cells, &as_of, reply, out),
            Message::Fence { group, upto, cells } => {
                self.on_fence(state, from, group, upto, &cells, out);
            }
            Message::Fenced {
                group,
                asked,
                upto,
                in_use,
            } => self.on_fenced(state, from, group, asked, upto, &in_use, out),
            Message::Swept { group, upto, keys } => self.on_swept(state, from, group, upto, &keys),
        }
    }

    /// Returns an explanation if the timeouts are inconsistent with each other, and otherwise
    /// `None`.
    pub fn conflict(&self) -> Option<&'static str> {
        let timeouts = &self.timeouts;
        // A call fails one wait after its last retry, and each wait may be twice `retry_ms`.
        let wait_ms = timeouts.retry_ms.saturating_mul(2);
        let waits = self.retries_max.map(|retries| retries.saturating_add(1));
        let retrying_ms = waits.map(|waits| waits.saturating_mul(wait_ms));
        if retrying_ms.is_some_and(|retrying_ms| timeouts.finish_ms < retrying_ms) {
            return Some(
                "finish_ms must cover all retries of a call, which is 42 times retry_ms with \
                 the deployed 20 retries, or replicas preempt live coordinators",
            );
        }
        if timeouts.expire_hints_ms <= timeouts.deliver_hints_ms.saturating_mul(2) {
            return Some(
                "expire_hints_ms must be more than twice deliver_hints_ms, or a hint may expire \
                 before it is sent",
            );
        }
        None
    }

    /// Adapts to a new placement: redirects hints to the new replicas and restarts every operation
    /// under way.
    pub(crate) fn on_placement_change(
        &self,
        before: &Placement,
        state: &mut State<Self>,
        out: &mut Outbox<Self>,
    ) {
        self.redirect_hints(before, state, out);
        self.free_foreign_promises(&mut state.durable);
        Self::clear_queues(state, out);
        self.restart_operations(state, out);
        self.begin_queued(state, out);
        self.set_replica_timers(out);
        state.volatile.trees = self.trees(&state.durable.table.cells);
        state.volatile.leftovers = self.leftovers(&state.durable);
    }

    /// Merges an old replica's cell and acceptor state for a key into this pending replica.
    pub(crate) fn merge_streamed(
        state: &mut State<Self>,
        key: &str,
        cell: &Cell,
        promise: Option<&Promise>,
    ) {
        Self::store(state, key, cell);
        if let Some(promise) = promise {
            Self::merge_promise(state, key, promise);
        }
    }
}

/// Emits the refusal of a call that did not begin.
fn refuse(call_id: CallId, begun: Result<(), Refusal>, out: &mut Outbox<Database>) {
    if let Err(refusal) = begun {
        out.emit(Event::Refused { call_id, refusal });
    }
}
