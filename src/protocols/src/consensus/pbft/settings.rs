//! A node's settings: the replicas and their quorums, the watermarks, the limits and the timeouts.

use super::statements::View;
use crate::values::kv::CLIENTS_MAX;
use quorate_machine::{NodeId, NodeSet};

/// One node. Every node accepts requests from local clients, and a node that is in
/// [`Sizes::replicas`] is also a replica.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Pbft<K> {
    /// This node.
    pub me: NodeId,
    /// The replicas and the quorum sizes.
    pub sizes: Sizes,
    /// This node's secret key, and the public keys of all nodes.
    pub keys: K,
    /// The distance between checkpoints, and the size of the log.
    pub watermarks: Watermarks,
    /// The maximum number of requests in a batch. It must not be 0. Replicas refuse larger batches.
    pub batch_requests_max: u32,
    /// The maximum number of sequence numbers that a primary assigns ahead of execution. It must
    /// not be 0. Requests that arrive at the limit form the next batch (§4.2).
    pub orders_max: u64,
    /// The maximum size, in bytes, of the keys and values in all batches that a primary has ordered
    /// and not yet executed. A batch that exceeds this size is ordered when no other is in flight.
    ///
    /// The same limit applies to the long batches that a replica sends in reply to one status
    /// message, and to the long requests that it forwards at a time.
    pub flight_bytes_max: usize,
    /// The maximum size of a batch, a request or a page that counts as short, in bytes. Long
    /// messages are retransmitted sparingly, because on a slow link they may still be in flight.
    pub short_bytes_max: usize,
    /// The maximum number of sequence numbers whose messages are retransmitted at a time. It must
    /// not be 0. A large value loads a network that is already losing messages. With a small one, a
    /// replica that is behind must ask more often.
    pub resent_slots_max: usize,
    /// The maximum number of pending requests that a backup forwards to the primary at a time,
    /// oldest first. It must not be 0. A small value delays the requests that the primary lacks.
    pub forwarded_max: usize,
    /// The delays of the timers.
    pub timeouts: Timeouts,
    /// Whether the reads of this node's clients are ordered like writes, or first tried
    /// optimistically.
    pub reads: Reads,
    /// The conditions under which the view-change timeout returns to its shortest value.
    pub timeout_reset: TimeoutReset,
    /// Whether a replica finds out about the batches that it has missed if no later ones follow.
    pub when_idle: WhenIdle,
    /// The state keeps the sessions of at least this many clients. The value must be the same at
    /// all replicas. It must also be at least [`Pbft::batch_requests_max`], or a batch could evict
    /// the sessions that record its own requests as done.
    pub clients_max: u32,
    /// The maximum size of all keys and values in a batch of several requests, in bytes. Replicas
    /// refuse larger batches, so the value must be the same at all replicas.
    pub batch_bytes_max: usize,
    /// The maximum size of the entries on one page of the tree of digests, in bytes. A larger entry
    /// gets a page of its own. Small pages cost memory, and large ones cost hashing and bandwidth
    /// for each write. The value must be the same at all replicas, because the digest of a
    /// checkpoint is computed from the pages.
    pub page_bytes_max: usize,
    /// The size at which a message of a state transfer is full, in bytes. The node that reaches
    /// this size is the last of its message. The value must not be 0. It must be the same at all
    /// replicas, because they refuse an incomplete answer that is not full.
    ///
    /// A transfer takes a round trip for each message. So raise the value for distant replicas, if
    /// the transport carries long messages.
    pub transfer_bytes: usize,
    /// The maximum number of nodes of the tree that one request of a state transfer names. It must
    /// not be 0. Replicas refuse longer requests, so the value must be the same at all replicas.
    /// With a small value, answers are not full, and a transfer takes more round trips.
    pub wanted_max: usize,
    /// The maximum number of rounds in which one replica sends states to this one, before another
    /// replica gets its turn. It must not be 0. A large value lets a slow Byzantine sender delay
    /// this replica. A small one replaces a correct sender before its rounds have become short.
    pub rounds_max: u32,
    /// The maximum number of client requests in progress at this node. Further requests are refused
    /// with [`Refusal::Busy`](super::Refusal::Busy).
    pub waiting_max: usize,
    /// The maximum number of pending requests that a replica stores. The same limit applies
    /// separately to waiting optimistic reads. The replica drops further ones, and their clients
    /// retry.
    pub pending_max: usize,
}

impl<K> Pbft<K> {
    /// A node with the limits and timeouts of a deployment, which is [silent](WhenIdle::Silent)
    /// when idle. [`Pbft::deployed`] changes that, and chooses the watermarks and the keys.
    pub fn new(me: NodeId, sizes: Sizes, watermarks: Watermarks, keys: K) -> Self {
        Self {
            me,
            sizes,
            keys,
            watermarks,
            batch_requests_max: BATCH_REQUESTS_MAX,
            // One batch is agreed on while the next is collected.
            orders_max: 2,
            flight_bytes_max: FLIGHT_BYTES_MAX,
            short_bytes_max: SHORT_BYTES_MAX,
            resent_slots_max: 8,
            forwarded_max: 32,
            timeouts: Timeouts::DEFAULT,
            reads: Reads::Optimistic,
            timeout_reset: TimeoutReset::AfterExecutionOrWhenIdle,
            when_idle: WhenIdle::Silent,
            clients_max: CLIENTS_MAX,
            batch_bytes_max: BATCH_BYTES_MAX,
            page_bytes_max: PAGE_BYTES_MAX,
            transfer_bytes: TRANSFER_BYTES,
            wanted_max: WANTED_MAX,
            rounds_max: ROUNDS_MAX,
            waiting_max: WAITING_MAX,
            pending_max: PENDING_MAX,
        }
    }
}

/// The way to execute a client request that only reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Reads {
    /// Order it like any other request.
    Ordered,
    /// Ask all replicas, and order it only if no quorum gives equal answers (§5.1).
    Optimistic,
}

/// The evidence that a view works. On this evidence, a replica resets its view-change timeout to
/// the shortest value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TimeoutReset {
    /// A batch is executed (§4.5.2). A cluster without requests keeps a long timeout, which then
    /// delays the next failover.
    AfterExecution,
    /// A batch is executed, or the view has started and nothing waits for its primary. A faulty
    /// primary gains nothing from this: while a request is pending, timeouts still double.
    AfterExecutionOrWhenIdle,
}

/// The behaviour of a replica that waits for nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum WhenIdle {
    /// Sends nothing. A replica that has missed batches stays behind until clients write again.
    Silent,
    /// Sends its status every [`Timeouts::idle_ms`], and the others reply with what it lacks
    /// (thesis §5.2).
    SendsStatus,
}

/// The replicas, and the number of equal messages that each decision needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Sizes {
    /// The replicas: nodes 0 to n - 1.
    pub replicas: NodeSet,
    /// The number of prepares from backups that, with the primary's pre-prepare, make a batch
    /// prepared.
    pub prepares: usize,
    /// The number of commit messages that make a batch committed.
    pub commits: usize,
    /// The number of matching checkpoint messages that make a checkpoint stable.
    pub checkpoints: usize,
    /// The number of view-change messages that start a view.
    pub view_changes: usize,
    /// f + 1: the size of the smallest set that must contain a correct replica. A client accepts a
    /// result once this many answers match. A replica joins a view change once this many others
    /// have asked for later views.
    pub honest: usize,
    /// The number of matching answers that a client needs for an optimistic read.
    pub readings: usize,
}

impl Sizes {
    /// The sizes for `count` replicas that tolerate the largest possible f, with n > 3f.
    ///
    /// Two quorums must share f + 1 replicas, so that one of these is correct. Hence a quorum is
    /// ⌈(n + f + 1) / 2⌉, which is 2f + 1 only if n = 3f + 1.
    pub fn of(count: usize) -> Self {
        Self::against(count, count.saturating_sub(1) / 3)
    }

    /// The sizes for `count` replicas of which `faults` are Byzantine, whether or not that can be
    /// tolerated.
    pub(crate) fn against(count: usize, faults: usize) -> Self {
        Self::with_quorum(count, faults, (count + faults + 1).div_ceil(2))
    }

    /// The sizes for a given quorum. Only for models that drop the assumption on f.
    pub fn with_quorum(count: usize, faults: usize, quorum: usize) -> Self {
        Self {
            replicas: NodeSet::first(count),
            prepares: quorum.saturating_sub(1),
            commits: quorum,
            checkpoints: quorum,
            view_changes: quorum,
            honest: faults.saturating_add(1),
            readings: quorum,
        }
    }

    /// The primary of a view: p = v mod n (§4.1).
    pub fn primary(&self, view: View) -> NodeId {
        NodeId(view.0 % self.replicas.len().max(1) as u64)
    }
}

/// The distance between checkpoints and the distance of the watermarks (§4.3).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Watermarks {
    /// A checkpoint is taken at each sequence number that is a multiple of this interval. It must
    /// not be 0.
    pub interval: u64,
    /// The distance from the low watermark to the high one. It must be a multiple of the interval
    /// and at least twice the interval, or replicas would stall at every checkpoint.
    pub window: u64,
}

/// The [`Pbft::waiting_max`] of a deployment.
pub const WAITING_MAX: usize = 1024;
/// The [`Pbft::pending_max`] of a deployment.
pub const PENDING_MAX: usize = 1024;
/// The maximum total size of the key and value of one operation, in bytes.
pub const OPERATION_BYTES_MAX: usize = 4096;
/// The [`Pbft::batch_requests_max`] of a deployment.
pub const BATCH_REQUESTS_MAX: u32 = 32;
/// The [`Pbft::batch_bytes_max`] of a deployment. With the ids and signatures of its requests, a
/// batch fits [`MESSAGE_BYTES_MAX`](super::MESSAGE_BYTES_MAX).
pub const BATCH_BYTES_MAX: usize = 48 << 10;
/// The [`Pbft::flight_bytes_max`] of a deployment. Sending this much to three backups takes 0.24 s
/// at 10 Mbit/s, which is less than the time after which the backups suspect the primary.
pub const FLIGHT_BYTES_MAX: usize = 2 * BATCH_BYTES_MAX;
/// The [`Pbft::page_bytes_max`] of a deployment. A page has room for up to 32 entries.
pub const PAGE_BYTES_MAX: usize = 2 << 10;
/// The [`Pbft::transfer_bytes`] of a deployment. The names of fields can make the encoding of
/// small nodes 1.8 times as long as they count, and a message also has a root and a last node of
/// up to 4.4 kB each. All that fits [`MESSAGE_BYTES_MAX`](super::MESSAGE_BYTES_MAX).
pub const TRANSFER_BYTES: usize = 28 << 10;
/// The [`Pbft::wanted_max`] of a deployment. This many pages fill a message, and this many paths
/// fit a datagram however deep they are.
pub const WANTED_MAX: usize = 400;
/// The [`Pbft::rounds_max`] of a deployment. If the link is twice as fast as the writes, the last
/// round is 30,000 times shorter than the first.
pub const ROUNDS_MAX: u32 = 16;
/// The [`Pbft::short_bytes_max`] of a deployment: about one datagram.
pub const SHORT_BYTES_MAX: usize = 1024;

crate::timeouts! {
    /// The timeouts of a node. Safety depends on none of them, and nodes may differ in them.
    pub struct Timeouts {
        /// The time for which a replica waits for the execution of a request before it suspects
        /// the primary. It doubles with each view that fails, up to ten times. A small value
        /// deposes correct primaries, and a large one delays each failover.
        suspect_ms = 1_000,
        /// The time without progress after which a replica tells the others what it lacks, and
        /// repeats its short messages.
        resend_ms = 100,
        /// The interval at which a replica repeats long batches and requests unasked. A small
        /// value fills a slow link with copies.
        resend_long_ms = 500,
        /// The time for which a replica waits for parts of a state before it asks again. After
        /// twice this time, another sender may take over. It should cover the transmission of a
        /// full message. A large value lets a dead or faulty sender delay the transfer.
        fetch_ms = 3_000,
        /// The time after which a node sends the unanswered requests of its clients to all
        /// replicas, which then watch the primary.
        retry_ms = 400,
        /// The interval at which a replica that executes nothing asks whether it has missed
        /// something. Each answer brings a state or a few batches, so a large value slows the
        /// catching up in an idle cluster.
        idle_ms = 500,
    }
}

impl Timeouts {
    /// Returns advice on what to change if these timeouts contradict each other, and `None` if they
    /// are consistent.
    pub fn conflict(&self) -> Option<&'static str> {
        if self.suspect_ms / 2 < self.resend_ms {
            Some("make suspect_ms at least twice resend_ms, or one lost message ends a view")
        } else if self.resend_long_ms.min(self.fetch_ms) < self.resend_ms {
            Some("make resend_long_ms and fetch_ms at least as long as resend_ms")
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_quorums_share_a_correct_replica_and_correct_replicas_form_one() {
        for count in 1..=64 {
            let sizes = Sizes::of(count);
            let faults = sizes.honest - 1;
            let quorum = sizes.commits;
            assert!(3 * faults < count, "n > 3f at {count}");
            assert!(
                faults + count < 2 * quorum,
                "two quorums share f + 1 of {count}"
            );
            assert!(
                quorum + faults <= count,
                "the correct replicas are a quorum of {count}"
            );
            assert!(
                count < 2 * quorum + 1 - faults,
                "no smaller quorum would do for {count}"
            );
            assert_eq!(
                sizes.prepares,
                quorum - 1,
                "the pre-prepare is the primary's vote"
            );
        }
        assert_eq!(Sizes::of(4).commits, 3);
        assert_eq!(
            Sizes::of(5).commits,
            4,
            "2f + 1 is not enough where n > 3f + 1"
        );
        assert_eq!(Sizes::of(6).commits, 4);
        assert_eq!(Sizes::of(7).commits, 5);
    }

    #[test]
    fn timeouts_that_just_follow_the_advice_are_accepted_and_shorter_ones_are_not() {
        let is_accepted = |suspect_ms, resend_long_ms, fetch_ms| {
            let timeouts = Timeouts {
                suspect_ms,
                resend_ms: 100,
                resend_long_ms,
                fetch_ms,
                ..Timeouts::DEFAULT
            };
            timeouts.conflict().is_none()
        };
        assert!(is_accepted(200, 100, 100));
        assert!(!is_accepted(199, 100, 100));
        assert!(!is_accepted(200, 99, 100));
        assert!(!is_accepted(200, 100, 99));
    }
}
