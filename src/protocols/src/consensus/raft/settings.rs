//! The settings of a Raft cluster. All members must use the same settings, except where a setting
//! says otherwise.

use core::marker::PhantomData;

use serde::{Deserialize, Serialize};

use super::{Application, KeyValues, NO_WINDOW};
use crate::values::kv::CLIENTS_MAX;
use quorate_machine::{NodeId, NodeSet};

/// The value of [`Raft::pending_max`] in a deployment.
pub const PENDING_MAX: usize = 1024;

/// The value of [`Raft::batch_bytes_max`] in a deployment. Plain UDP carries messages of up to
/// 65,000 bytes, and the other fields of a message take less than 1,000.
pub const BATCH_BYTES_MAX: u32 = 64_000;

/// One member of the cluster, with its settings.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
pub struct Raft<A: Application = KeyValues> {
    /// The id of this node.
    pub me: NodeId,
    /// The initial voters. If the membership may change, this node need not be one of them.
    pub members: NodeSet,
    /// Nodes that may join later.
    pub spares: NodeSet,
    /// Whether a node asks for pre-votes before it raises its term (thesis §9.6). Without them, a
    /// node that returns from a partition deposes a healthy leader.
    pub elections: Elections,
    /// Whether a new leader appends a no-op. Without one, the entries of earlier terms are not
    /// committed until a client sends a command.
    pub first_entry: FirstEntry,
    /// Whether a leader steps down when no majority answers it (thesis §6.2).
    pub leadership: Leadership,
    /// The method for linearizable reads: through the log, by a round of heartbeats, or by a lease.
    pub reads: Reads,
    /// The maximum number of entries in one message. It must not be 0.
    pub batch_entries_max: u32,
    /// The maximum total size of the entries, or snapshot pieces, in one message, in bytes. An
    /// entry or piece that exceeds this size is sent in a message of its own.
    pub batch_bytes_max: u32,
    /// Whether the leader waits for each acknowledgement, or keeps several messages in flight.
    pub flow: Flow,
    /// The number of bytes in flight to one follower, in entries or snapshot chunks, at which a
    /// pipelining leader stops sending. It must not be 0. A follower receives about this much per
    /// round trip.
    ///
    /// With a window, the leader also avoids retransmitting messages, since they may be long and
    /// still in flight. [`NO_WINDOW`] turns off both behaviours, which suits a local network.
    pub window_bytes_max: u32,
    /// The policy for taking snapshots and compacting the log.
    pub snapshots: Snapshots,
    /// The size, in bytes, up to which a follower writes a snapshot in the step that installs it.
    /// A larger one is [written as it arrives](super::Spool). A model must not reach this size,
    /// because the checker does not keep what is no part of the state.
    pub small_snapshot_bytes: usize,
    /// The store keeps the sessions of at least this many clients. The value must be the same at
    /// all members, since it determines the content of the replicated state.
    pub clients_max: u32,
    /// The maximum number of commands in progress at the leader, which refuses further ones as
    /// [busy](super::Refusal::Busy). The same limit applies separately to reads. It must not be 0.
    pub pending_max: usize,
    /// The permitted membership changes.
    pub changes: MemberChanges,
    /// The delays of the timers.
    pub timeouts: Timeouts,
    /// The number of times that the election timeout may double, once for each election that has
    /// failed since the last entry of the log. With 0, no leader is elected if a round trip and two
    /// flushes take longer than twice [`Timeouts::election_ms`].
    pub election_doublings_max: u8,
    /// Marks the type of the replicated state. Set this field to `PhantomData`.
    pub application: PhantomData<A>,
}

impl<A: Application> Raft<A> {
    /// Returns a member with the default settings, which takes a snapshot every
    /// `snapshot_entries` entries.
    ///
    /// Its batches fit into a datagram and its timeouts are fixed, which suits a local network.
    /// [`Raft::for_slow_links`] adds a window and growing election timeouts.
    pub fn new(me: NodeId, members: NodeSet, snapshot_entries: u32) -> Self {
        Self {
            me,
            members,
            spares: NodeSet::EMPTY,
            elections: Elections::PreVote,
            first_entry: FirstEntry::NoOp,
            leadership: Leadership::CheckQuorum,
            reads: Reads::ReadIndex,
            batch_entries_max: 256,
            batch_bytes_max: BATCH_BYTES_MAX,
            flow: Flow::Pipelined { messages_max: 8 },
            window_bytes_max: NO_WINDOW,
            // Entries since the previous snapshot stay in the log. So the journal need not store
            // each snapshot in full, and a follower that lags a little needs none.
            snapshots: Snapshots::Every {
                entries: snapshot_entries,
                kept: snapshot_entries.saturating_mul(2),
                // Half a minute of 10,000 writes a second.
                kept_max: snapshot_entries.saturating_mul(4).max(300_000),
                pieces_max: 256,
            },
            small_snapshot_bytes: 1 << 20,
            clients_max: CLIENTS_MAX,
            pending_max: PENDING_MAX,
            changes: MemberChanges::OneByOne,
            timeouts: Timeouts::DEFAULT,
            election_doublings_max: 0,
            application: PhantomData,
        }
    }

    /// Gives the member a window of bytes and growing election timeouts, which suit links between
    /// sites and slow disks.
    #[must_use]
    pub fn for_slow_links(mut self) -> Self {
        self.flow = Flow::Pipelined { messages_max: 1024 };
        // At most 100 MB/s to a follower whose answers take 20 ms.
        self.window_bytes_max = 2 << 20;
        // Up to 16 times the timeout: by default 2.4 to 4.8 s.
        self.election_doublings_max = 4;
        if let Snapshots::Every { pieces_max, .. } = &mut self.snapshots {
            // Small values should fill a chunk, too.
            *pieces_max = 2048;
        }
        self
    }

    /// Returns advice on what to change if the timeouts contradict each other or the lease, and
    /// `None` if they are consistent.
    pub fn timeouts_conflict(&self) -> Option<&'static str> {
        if self.reads.by_lease() && self.reads.lease_ms(self.timeouts.election_ms) == 0 {
            return Some("`lease_drift_ms` must be less than `election_ms`, or no lease is left");
        }
        self.timeouts.conflict()
    }
}

crate::timeouts! {
    /// The timeouts of Raft. Leases are safe only with the same `election_ms` at all members.
    pub struct Timeouts {
        /// The shortest time without a message of the leader after which a member campaigns; the
        /// longest is twice that. A lower value replaces a dead leader sooner, and a slow one, too.
        election_ms = 150,
        /// The time between the heartbeats of a leader, which also repair the loss of a message.
        heartbeat_ms = 30,
        /// The time within which a majority must answer a leader, or the leader steps down. It is
        /// also the length of a learner's catch-up round: a learner that lags by less can be
        /// promoted, and one that lags by twice as much cannot.
        quorum_check_ms = 300,
        /// The shortest time after which a leader gives up a transfer of its leadership; the
        /// longest is twice that. The leader takes no commands meanwhile.
        transfer_ms = 150,
        /// The time without progress after which a leader sends a part of a snapshot again. It
        /// should exceed a round trip and the transmission of the largest value.
        snapshot_resend_ms = 1000,
    }
}

impl Timeouts {
    /// Returns advice on what to change if these timeouts contradict each other, and `None` if they
    /// are consistent.
    pub fn conflict(&self) -> Option<&'static str> {
        // The heartbeat timer may fire up to a third later than `heartbeat_ms`, and the heartbeat
        // then needs time to arrive.
        let two_heartbeats = self.heartbeat_ms.saturating_mul(2);
        if self.election_ms < two_heartbeats {
            Some("`election_ms` must be at least twice `heartbeat_ms`, or no leader lasts")
        } else if self.quorum_check_ms < two_heartbeats {
            Some("`quorum_check_ms` must be at least twice `heartbeat_ms`, or no leader lasts")
        } else {
            None
        }
    }
}

/// Whether a node asks for pre-votes before it raises its term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Elections {
    /// Start a new term at once (§5.2).
    Direct,
    /// First ask whether the election could be won (thesis §9.6). Without such pre-votes, a member
    /// that returns from a partition deposes a healthy leader.
    PreVote,
}

/// The first entry that a new leader appends. Entries of earlier terms are committed only along
/// with an entry of the leader's own term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum FirstEntry {
    /// A no-op, which commits the entries of earlier terms without waiting for a client (§8).
    NoOp,
    /// The first command from a client. Until one is committed, [`Reads::ReadIndex`] cannot answer
    /// reads.
    Client,
}

/// Whether a leader steps down when it stops hearing from a majority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Leadership {
    /// Remain leader until a message with a higher term arrives.
    UntilDeposed,
    /// Step down if no majority answers within the `quorum_check_ms` timeout (thesis §6.2).
    CheckQuorum,
}

/// The method by which the leader serves linearizable reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Reads {
    /// Replicate each read through the log, like any other command.
    Log,
    /// Without a log entry, after a round of heartbeats confirms the leader (thesis §6.4).
    ReadIndex,
    /// Like [`Reads::ReadIndex`], but without a round of heartbeats while the leader holds a lease
    /// (thesis §6.4.1). This is safe only if clock drift stays within `drift_ms`.
    Lease {
        /// The permitted clock drift, in milliseconds: how far a leader's clock may fall behind
        /// while a follower's clock measures the shortest election timeout. It must be less than
        /// [`Timeouts::election_ms`]. Too small a value risks stale reads, and a larger one
        /// shortens each lease.
        drift_ms: u32,
    },
}

/// The default of the shortest election timeout, in milliseconds (§9.3 recommends 150 to 300). With
/// leases, a member does not vote for at least the shortest election timeout after each message
/// from its leader.
pub const ELECTION_MIN_MS: u32 = Timeouts::DEFAULT.election_ms;

impl Reads {
    /// True if leaders use leases, and so rely on their followers' promises not to vote.
    pub(super) fn by_lease(self) -> bool {
        match self {
            Self::Log | Self::ReadIndex => false,
            Self::Lease { .. } => true,
        }
    }

    /// The duration of a lease on the leader's clock, in milliseconds, from the start of its round.
    pub(super) fn lease_ms(self, election_ms: u32) -> u32 {
        match self {
            Self::Log | Self::ReadIndex => 0,
            Self::Lease { drift_ms } => election_ms.saturating_sub(drift_ms),
        }
    }
}

/// Flow control of replication.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Flow {
    /// Send from the first entry that the follower may lack, and move on to later entries only when
    /// the follower has acknowledged a message.
    StopAndWait,
    /// Send several messages without waiting for their acknowledgements (thesis §10.2.2). The
    /// leader assumes that they arrive, until the follower reports a conflict.
    Pipelined {
        /// The maximum number of unacknowledged messages per follower, counting messages with
        /// entries and chunks of a snapshot. It must not be 0. At the limit, further entries wait
        /// and are sent as a batch after the next acknowledgement.
        messages_max: u32,
    },
}

impl Flow {
    /// The number of further messages that may be sent while the first is unacknowledged.
    pub(super) fn ahead(self) -> usize {
        match self {
            Self::StopAndWait => 0,
            Self::Pipelined { messages_max } => messages_max.saturating_sub(1) as usize,
        }
    }
}

/// The policy for taking snapshots and compacting the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Snapshots {
    /// Keep the whole log.
    Never,
    /// Each node takes snapshots independently of the others (§7), at a fixed interval of applied
    /// entries.
    Every {
        /// The number of applied entries between two snapshots. It must not be 0.
        entries: u32,
        /// The number of entries before the snapshot that stay in the log, so that a follower that
        /// lags only a little needs no snapshot.
        kept: u32,
        /// The maximum number of entries that stay in the log for a follower that is catching up
        /// from a snapshot. If the entries after that snapshot were compacted during its transfer,
        /// the follower would need one snapshot after another. This has no effect unless it is
        /// larger than `kept`.
        kept_max: u32,
        /// The maximum number of pieces (values and sessions) in one chunk of a snapshot. It must
        /// not be 0.
        pieces_max: u32,
    },
}

/// The permitted membership changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum MemberChanges {
    /// The membership is fixed, and every change is refused.
    Never,
    /// Add or remove one voter at a time (thesis §4.1).
    OneByOne,
    /// Arbitrary changes by joint consensus (§6; thesis §4.3).
    Joint,
}
