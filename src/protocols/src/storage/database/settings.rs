//! The types of a node's settings.

use serde::{Deserialize, Serialize};

use super::{Database, Placement};
use crate::storage::expired_records::EXPIRED_MIN;
use crate::values::merkle::keyed::Shape;
use quorate_machine::NodeId;

/// Resolution of two concurrent writes of one key. It is the same for all keys and all nodes, and
/// decides which client requests they take: [`Call::Transact`](super::Call::Transact) with
/// agreement, and otherwise [`Call::Write`](super::Call::Write) and
/// [`Call::Read`](super::Call::Read).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Conflicts {
    /// The write with the larger stamp wins.
    LastWriterWins,
    /// Both writes stay as siblings, unless the client of one had read the other (Dynamo, §4.4).
    Siblings,
    /// The replicas agree on the order of all commands on a key, reads included, by Paxos. No clock
    /// decides which write wins.
    Agreement,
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
    /// Only batches (writes of several keys) are kept as hints, until anti-entropy can finish them.
    Off,
    /// Every write is kept from before it is sent until all replicas acknowledged it or it expires.
    /// Batches never expire.
    Kept {
        /// The maximum number of hints that one node keeps. Further single-key writes get none, and
        /// further batches only until anti-entropy can finish them.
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

/// Bounds on the memory of one node, and on the work of one step. Nodes need not agree on them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Limits {
    /// The maximum number of operations that the node coordinates at once, at least 2. Further
    /// requests are refused as [busy](super::Refusal::Busy). The same number limits hints: with
    /// this many beyond the maximum of [`Hints`] the node refuses batches that need one, and with
    /// half as many in all it pauses handing over the keys that it has lost in a ring change.
    /// Commands that share a ballot count as one operation, and one key gets half of the room.
    pub pending_max: usize,
    /// The maximum number of commands that share a ballot, at least 1.
    pub commands_max: usize,
    /// The maximum number of hints sent to one replica in one round of delivery, at least 1. The
    /// limit avoids overloading a replica that returns after a long outage.
    pub delivered_max: usize,
    /// The maximum number of keys that one step examines when it looks for cells to hand over after
    /// a ring change, at least 1.
    pub handover_keys_max: usize,
    /// The maximum number of keys that the node examines for one chunk of a stream, at least 1.
    pub chunk_keys_max: usize,
    /// The maximum number of keys in one collection of tombstones, at least 1. A replica set
    /// collects at most this many keys in one round trip to its slowest replica.
    pub collected_keys_max: usize,
    /// The number of [expired completion records](crate::storage::expired_records) that the node
    /// keeps at least, for all keys together. It keeps at most a few more than twice as many. With
    /// a small value, more commands on busy keys are refused as forgotten.
    pub expired_min: usize,
}

/// The limits of a deployment. In a message, a key takes up to about 200 bytes besides its data, so
/// with more keys a chunk or a collection may not fit a datagram.
impl Default for Limits {
    fn default() -> Self {
        Self {
            pending_max: 1024,
            commands_max: 256,
            delivered_max: 256,
            handover_keys_max: 256,
            chunk_keys_max: 256,
            collected_keys_max: 128,
            expired_min: EXPIRED_MIN,
        }
    }
}

crate::timeouts! {
    /// The timeouts of a node. Safety depends on none of them. In particular, tombstones have no
    /// grace period: they are removed once all replicas have them, however long that takes.
    pub struct Timeouts {
        /// The time that a coordinator waits before it resends unanswered requests, or begins a new
        /// ballot after its proposal was preempted. Each wait is drawn at random between this value
        /// and twice this value. A client request has a limited number of retries, so this value
        /// also determines when a request fails. A coordinator's turn on a key may last five such
        /// waits, and takes two or three round trips. Too small a value fails requests on a slow
        /// network. A larger value makes each lost message cause a longer delay.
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
        /// writes, since a write must be later than the collected tombstones. So must the request
        /// id of a command on an absent key. A longer interval keeps tombstones for longer.
        collect_ms = 10_000,
        /// The shortest time for which a proposal stays undecided before a replica presumes its
        /// coordinator dead and finishes it. The actual time is random, up to four times this
        /// value. A value shorter than a coordinator's retries would preempt live transactions. A
        /// larger one delays the collection of tombstones after a crash.
        finish_ms = 5_000,
    }
}

impl Database {
    /// A node with the default settings whose ring never changes. The last writer wins,
    /// quorums are strict, and read repair, hints and anti-entropy are all on.
    pub fn new(me: NodeId, placement: Placement) -> Self {
        Self {
            me,
            placement,
            conflicts: Conflicts::LastWriterWins,
            read_repair: ReadRepair::Blocking,
            hints: Hints::Kept { max: 100_000 },
            quorum_mode: QuorumMode::Strict,
            anti_entropy: Some(Shape::DEFAULT),
            tombstones: Tombstones::Collected,
            promises: Promises::Freed,
            turns: Turns::Taken,
            // With the default timeouts, a client request fails after two to four seconds.
            retries_max: Some(20),
            // Each client takes about 60 bytes of every message that carries the key.
            clients_max: 16,
            limits: Limits::default(),
            timeouts: Timeouts::DEFAULT,
        }
    }

    /// Returns an explanation if the timeouts are inconsistent with each other, and otherwise
    /// `None`.
    pub fn conflict(&self) -> Option<&'static str> {
        let timeouts = &self.timeouts;
        // A client request fails one wait after its last retry, and each wait may be twice
        // `retry_ms`.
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
}
