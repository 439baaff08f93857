//! # Practical Byzantine fault tolerance
//!
//! A replicated key-value store that works correctly while some of its replicas are Byzantine. A
//! primary assigns sequence numbers to batches of requests, the replicas agree on them in two
//! phases, and execute them in order. If the primary is silent or faulty, a view change replaces it
//! and carries over every batch that may have been executed.
//!
//! - **Source.** Castro and Liskov, *Practical Byzantine Fault Tolerance*, OSDI 1999, cited as §;
//!   Castro, *Practical Byzantine Fault Tolerance*, MIT-LCS-TR-817, 2001, cited as thesis §.
//! - **Guarantees.** These properties hold for the correct replicas:
//!   - *Agreement*: no two replicas execute different batches at the same sequence number, even in
//!     different views. *prepared certificates are unique* per view and sequence number. *exactly
//!     once, in order*: each replica executes all sequence numbers in order, and no request twice.
//!     *validity*: every executed request was signed by a client. *one state*: replicas that have
//!     executed up to the same sequence number have equal stores.
//!   - *stable checkpoints are correct*: enough correct replicas have executed up to each stable
//!     checkpoint. *the log is bounded*: nothing is kept beyond the watermarks, whatever a primary
//!     orders.
//!   - *linearizable*: clients that wait for f + 1 equal answers see one store, and each of their
//!     requests takes effect once. A request has no effect if its id was used for another request,
//!     or if its session has been dropped ([`quorate_values::kv::Records`]). *requests are
//!     executed*: after recovery, a silent or faulty primary is replaced, and pending requests are
//!     executed. After recovery, *a quorum serves* a new request even if up to f replicas stay
//!     down. *requests are executed on every fair run* whose last view has a correct primary.
//!   - *no client deposes a correct primary*: whatever the fields of a client's requests, and
//!     whichever replicas get them and how often, correct replicas keep their view. No request
//!     stays pending.
//!   - *serves while a cut lasts*: while one link is down in one or both directions, or one replica
//!     is deaf, mute or cut off, each replica that is connected to a quorum serves its clients, and
//!     keeps its view. *timeouts shrink again* in a view that works, even if no client calls.
//!   - *a state outlasts its transfer*: a correct replica that stays up can send the rest of a
//!     state that it has begun to send, whatever checkpoints become stable meanwhile. It then sends
//!     only what has changed, so a lagging replica catches up under steady load.
//!   - In each step, *invalid messages have no effect*, and neither do stale or repeated votes. All
//!     *sent messages are valid*. *no step is put off*: a node acts, answers and tells the others
//!     as soon as it can. *retransmission is exact*: a replica resends what another may lack, and
//!     long messages only sparingly. A primary keeps within [`Pbft::flight_bytes_max`]. *nothing
//!     obsolete is kept*, and *timers run while something waits*. *refusals have their reasons*: a
//!     call is refused only as [`Refusal`] says, and an ordered request takes effect unless its id
//!     was already used, belongs to a dropped session, or names a sequence number that has not been
//!     reached.
//! - **Assumes.** At most f of n replicas are Byzantine, n > 3f, and any number of clients.
//!   Signatures cannot be forged, and digests do not collide ([`Keys`]). Correct replicas crash,
//!   and restart from a disk that keeps what it acknowledged. Progress also assumes that the
//!   primary keeps up with its clients. The rate of requests is not limited, so a lasting flood can
//!   delay a request beyond the timeout, and cause a view change. A cut counts as one of the f
//!   faults. To catch up under load, a replica needs a link that is faster than the writes, and a
//!   round trip that is shorter than the time between two checkpoints.
//! - **Leaves out.** MACs instead of signatures, and with them the set Q and the acknowledgements
//!   in the thesis's view change, which replace signatures. Tentative execution (§5.1). Proactive
//!   recovery. The thesis's tree of digests (§5.3.2): the first round of a state transfer sends the
//!   whole state, even to a replica that has most of it.
//! - **Limits of the check.** Only the worlds `pbft/served-*` have the settings of [`Pbft::new`],
//!   with smaller sizes: batches of two or three requests, and states of up to three pages. Only
//!   they deliver forgeries, and check each step of a node. Each begins after one fixed run and
//!   explores one phase of the protocol; the other phases run only after faults have ended, on a
//!   single schedule from each state. The forgeries come from a fixed list of messages with one
//!   defect each, which does not cover all invalid messages. The other worlds explore every
//!   schedule, but with batches of one request, states of one page and only valid messages. There,
//!   *stable checkpoints are correct* and *the log is bounded* are checked across a view change
//!   only in deep worlds such as `pbft/checkpoint-byzantine-first`, which `cargo test` runs only
//!   with `DEEP=1`. Four views, and a view change among seven replicas, are also only in deep
//!   worlds. A Byzantine client sends one request with any combination of a few values for each
//!   field, or two from a list of five, and falls silent in the recovery.
//!
//! **Reads** are ordered like other requests, or optimistic ([`Reads`], §5.1). An optimistic read
//! asks all replicas, and needs a quorum of equal answers. A replica answers once it has executed
//! everything that it has prepared. This wait takes the place of the paper's tentative execution,
//! and works because every answered write was prepared by a quorum. Without the wait, a read could
//! be older than a write that f + 1 replicas had answered (`pbft/reads-at-once`). If no quorum
//! agrees, the read is ordered, so it is as live as a write (Berger, Reiser, Bessani, *Making Reads
//! in BFT State Machine Replication Fast, Linearizable, and Live*, SRDS 2021, describe what fails
//! otherwise).
//!
//! # What is stored, and what frees it
//!
//! *nothing obsolete is kept* checks in each step that the log, the votes and the requests are
//! freed as this table says. "Window" and "interval" are those of the [`Watermarks`].
//!
//! | item | what frees or bounds it |
//! |---|---|
//! | orders and certificates (disk) | A stable checkpoint. At most a window of each: *the log is bounded*. |
//! | batches (disk) | A stable checkpoint. At most a window for each view since the last one. |
//! | snapshots (disk) | A later stable checkpoint. At most window / interval + 1. They keep deleted keys until then. |
//! | the message that started the view (disk) | The next view change. At most one. |
//! | sessions (disk) | The sessions of other clients. At most [`Pbft::clients_max`]. |
//! | pending requests | Their execution: *no client deposes a correct primary*. At most [`Pbft::pending_max`]. |
//! | waiting reads | The execution of all prepared batches. At most [`Pbft::pending_max`]. |
//! | calls in progress | Enough equal answers: *requests are executed*. At most [`Pbft::waiting_max`]. |
//! | prepares and commits | The commit of their batch, or the end of the view. For at most a window of batches. |
//! | votes for checkpoints | A stable checkpoint. At most window / interval + 1 of each replica. |
//! | view changes | The start of their view, or of a later one. At most one of each replica. |
//! | a state that is being received | Its last page, or execution that overtakes it. At most one. |
//! | the state that patches refer to | The next round, or a checkpoint at which the replica has caught up. At most one. |
//! | states that are being sent | The receiver's vote for a later checkpoint. At most two for each other replica. |
//!
//! A replica that has left a view alone executes nothing until the others change views too, and
//! catches up only at their checkpoints. In an idle cluster it keeps its pending requests and its
//! waiting reads.

use alloc::vec::Vec;
use core::ops::Range;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use quorate_machine::{CallId, Machine, Map, NodeId, NodeSet, Outbox, State};
use quorate_values::kv::CLIENTS_MAX;
use quorate_values::timeouts::spread;
use quorate_values::transaction;
use quorate_values::wall_clock::{Proposal, Witnesses};

mod checkpoints;
mod client;
mod durable;
mod keys;
mod ordering;
mod repair;
mod statements;
mod transfer;
mod view_change;

pub use durable::{Change, Durable, Service, Slot, Snapshot, Stage, client};
pub use keys::{Digest, Keys, Kind, Proof, Signature, Signed, Statement};
pub use quorate_values::kv::{Operation, Reply, RequestId};
pub use statements::{
    Answer, Assignment, Batch, Certificate, Checkpoint, Client, Commit, Entry, Message, NewView,
    Page, Patch, Piece, PrePrepare, Prepare, Reading, Request, Sequence, Stable, Start, View,
    ViewChange, ViewStatus,
};
pub use transfer::{Fetching, Loan, ROUNDS_MAX, Source};

/// The [`Pbft::waiting_max`] of a deployment.
pub const WAITING_MAX: usize = 1024;
/// The [`Pbft::pending_max`] of a deployment.
pub const PENDING_MAX: usize = 1024;
/// The maximum total size of the key and value of one operation, in bytes.
pub const OPERATION_BYTES_MAX: usize = 4096;
/// The [`Pbft::batch_requests_max`] of a deployment.
pub const BATCH_REQUESTS_MAX: u32 = 32;
/// The [`Pbft::batch_bytes_max`] of a deployment.
pub const BATCH_BYTES_MAX: usize = 128 << 10;
/// The [`Pbft::flight_bytes_max`] of a deployment. Sending this much to three backups takes 0.63 s
/// at 10 Mbit/s, which is less than the time after which the backups suspect the primary.
pub const FLIGHT_BYTES_MAX: usize = 2 * BATCH_BYTES_MAX;
/// The [`Pbft::page_bytes_max`] of a deployment. Any two successive pages together exceed this
/// size, so a transfer moves more than 1 MiB in an average round trip, whatever the sizes of the
/// entries.
pub const PAGE_BYTES_MAX: usize = 2 << 20;
/// The [`Pbft::short_bytes_max`] of a deployment: about one datagram.
pub const SHORT_BYTES_MAX: usize = 1024;

quorate_values::timeouts! {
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
        /// The time for which a replica waits for a page of a state before it asks again. After
        /// twice this time, another sender may take over. It should cover the transmission of a
        /// page. A large value lets a dead or faulty sender delay the transfer.
        fetch_ms = 3_000,
        /// The time after which a node sends the unanswered requests of its clients to all
        /// replicas, which then watch the primary.
        retry_ms = 400,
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

/// True if the operation exceeds the size that replicas accept. Transactions have a separate limit.
fn is_too_large(operation: &Operation) -> bool {
    let is_batch = matches!(operation, Operation::Batch(_));
    let limit = if is_batch {
        transaction::BYTES_MAX
    } else {
        OPERATION_BYTES_MAX
    };
    limit < operation.bytes()
}

/// One node. Every node accepts calls from local clients, and a node that is in [`Sizes::replicas`]
/// is also a replica.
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
    /// The delays of the timers.
    pub timeouts: Timeouts,
    /// Whether the reads of this node's clients are ordered like writes, or first tried
    /// optimistically.
    pub reads: Reads,
    /// The conditions under which the view-change timeout returns to its shortest value.
    pub timeout_reset: TimeoutReset,
    /// The state keeps the sessions of at least this many clients. The value must be the same at
    /// all replicas. It must also be at least [`Pbft::batch_requests_max`], or a batch could evict
    /// the sessions that record its own requests as done.
    pub clients_max: u32,
    /// The maximum size of all keys and values in a batch of several requests, in bytes. Replicas
    /// refuse larger batches, so the value must be the same at all replicas.
    pub batch_bytes_max: usize,
    /// The maximum size of the entries on one page of a state transfer, in bytes. A larger entry
    /// gets a page of its own. The value must be the same at all replicas, because the digest of a
    /// checkpoint is computed from the pages.
    pub page_bytes_max: usize,
    /// The maximum number of calls in progress at this node. Further calls are refused with
    /// [`Refusal::Busy`].
    pub waiting_max: usize,
    /// The maximum number of pending requests that a replica stores. The same limit applies
    /// separately to waiting optimistic reads. The replica drops further ones, and their clients
    /// retry.
    pub pending_max: usize,
}

impl<K> Pbft<K> {
    /// A node with the settings of a deployment.
    ///
    /// The caller chooses the watermarks, because a new-view message grows with the window and
    /// must fit the caller's transport.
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
            timeouts: Timeouts::DEFAULT,
            reads: Reads::Optimistic,
            timeout_reset: TimeoutReset::AfterExecutionOrWhenIdle,
            clients_max: CLIENTS_MAX,
            batch_bytes_max: BATCH_BYTES_MAX,
            page_bytes_max: PAGE_BYTES_MAX,
            waiting_max: WAITING_MAX,
            pending_max: PENDING_MAX,
        }
    }
}

/// The way to execute a call that only reads.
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

/// A call of the application.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Call {
    /// Chosen by the caller. The event that answers the call repeats it.
    pub call_id: CallId,
    /// Identifies the request. A client that retries sends the same id.
    pub request_id: RequestId,
    /// The operation on the store.
    pub operation: Operation,
}

/// The timers of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Timer {
    /// Suspects the primary and starts a view change, because this replica has waited too long for
    /// progress (§4.4). The timeout doubles with each successive view in which nothing is executed
    /// (§4.5.2).
    Suspect {
        /// The number of successive views that have failed.
        failed_views: u32,
    },
    /// Retransmits messages that may have been lost.
    Resend,
    /// Sends this node's unanswered requests to all replicas (§4.1).
    Retry,
}

/// Events for observers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Event {
    /// A batch is prepared: this node has a certificate for it.
    Prepared {
        /// The assignment in the certificate.
        assignment: Assignment,
    },
    /// This node executed a batch.
    Executed {
        /// The sequence number.
        sequence: Sequence,
        /// All requests that were ordered at `sequence`, including those that had no effect.
        batch: Batch,
        /// The client and serial number of each request that took effect. The batch's other
        /// requests were duplicates or were refused.
        effective: Vec<(Client, u64)>,
    },
    /// A checkpoint became stable.
    Stabilised {
        /// The sequence number and the state digest that a quorum has signed.
        checkpoint: Checkpoint,
    },
    /// This node installed the state at a checkpoint, in place of executing batches.
    Transferred {
        /// The sequence number and the digest of the installed state.
        checkpoint: Checkpoint,
    },
    /// This node entered a new view.
    Entered {
        /// The view in which this node is now active.
        view: View,
    },
    /// A call returned.
    Replied {
        /// The id of the call that this event answers.
        call_id: CallId,
        /// The reply of the store.
        reply: Reply,
    },
    /// A call was refused, and will have no effect.
    Refused {
        /// The id of the call that this event answers.
        call_id: CallId,
        /// The reason for the refusal.
        refusal: Refusal,
    },
}

/// The reason why a call was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Refusal {
    /// [`Pbft::waiting_max`] calls are in progress, or the same client already has a call in
    /// progress.
    Busy,
    /// Key and value are larger than [`OPERATION_BYTES_MAX`].
    TooLarge,
}

/// The state that is lost in a crash. Other nodes retransmit the messages that rebuild it.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Volatile {
    /// The latest request of each client that is not executed yet.
    pub pending: Map<Client, Signed<Request>>,
    /// The clients of the pending requests, in the order in which the requests arrived.
    pub arrivals: Vec<Client>,
    /// Votes for the sequence numbers of this view that are not committed yet.
    pub votes: Map<Sequence, Votes>,
    /// Checkpoint messages above the stable checkpoint, by sequence number and sender.
    pub checkpoints: Map<Sequence, Map<NodeId, Signed<Checkpoint>>>,
    /// The latest view change of each replica, if it is for a later view than this node's, or for
    /// the view that this node waits for.
    pub view_changes: Map<NodeId, Signed<ViewChange>>,
    /// The number of views that this replica has left since one worked: see [`TimeoutReset`].
    pub failed_views: u32,
    /// The view that the last accepted answer reported. This node sends new requests to the primary
    /// of that view first.
    pub client_view: View,
    /// The calls in progress at this node, by client.
    pub waiting: Map<u64, Waiting>,
    /// Optimistic reads that wait until all prepared batches are executed.
    pub reads: Map<Client, Signed<Request>>,
    /// The state that is being received.
    pub fetching: Option<Fetching>,
    /// The replica that sends states to this one, until this one has caught up.
    pub source: Option<Source>,
    /// The states that this replica is sending, by receiver.
    pub loans: Map<NodeId, Loan>,
    /// The number of times that [`Timer::Resend`] has held back a long message or the request for a
    /// long page, since the last progress or the last repetition.
    pub held_rounds: u32,
}

impl Volatile {
    /// The latest time in the requests that this node waits for, as a replica or as a client.
    ///
    /// After the clocks are set back, the replicas may no longer admit that time. The host must
    /// then restart the machine, which would otherwise depose each primary in turn.
    pub fn latest_awaited_time(&self) -> Option<u64> {
        let own = self.waiting.values().map(|call| &call.request);
        self.pending.values().chain(own).filter_map(time_of).max()
    }

    /// The pending requests, oldest first.
    fn queue(&self) -> impl Iterator<Item = &Signed<Request>> {
        self.arrivals
            .iter()
            .filter_map(|client| self.pending.get(client))
    }

    fn retain_pending(&mut self, keep: impl Fn(&Signed<Request>) -> bool) {
        self.pending.retain(|_, request| keep(request));
        self.arrivals
            .retain(|client| self.pending.contains_key(client));
    }
}

/// Votes of other replicas for the batch at one sequence number.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Votes {
    /// The prepares of other backups. They are dropped once the batch is prepared.
    pub prepares: Map<NodeId, Signature>,
    /// The replicas that sent a commit.
    pub commits: NodeSet,
}

/// A call in progress.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Waiting {
    /// The call to answer.
    pub call_id: CallId,
    /// The request as this node signed it, kept so that it can be sent again.
    pub request: Signed<Request>,
    /// The answers of replicas that executed the request.
    pub answers: Map<NodeId, Reply>,
    /// The answers of replicas to an optimistic read.
    pub readings: Map<NodeId, Reply>,
}

impl<K: Keys> Machine for Pbft<K> {
    type Call = Call;
    type Message = Message;
    type Timer = Timer;
    type Event = Event;
    type Durable = Durable;
    type Volatile = Volatile;

    fn boot(&self, durable: &mut Durable, out: &mut Outbox<Self>) -> Volatile {
        let mut volatile = Volatile::default();
        if durable.status == ViewStatus::Changing {
            // The view-change message was lost in the crash. Signing is deterministic, so the same
            // message can be built again from the log.
            let change = self.view_change(durable);
            volatile.view_changes.insert(self.me, change);
        }
        // Restore this replica's own checkpoint votes. No other node sends them back, and with f
        // replicas down no checkpoint becomes stable without them.
        for (sequence, snapshot) in durable.snapshots.range(durable.low().next()..) {
            let vote = self.keys.signed(self.me, snapshot.checkpoint());
            volatile
                .checkpoints
                .insert(*sequence, Map::from_iter([(self.me, vote)]));
        }
        let mut state = State {
            durable: durable.clone(),
            volatile,
        };
        self.update_timers(&Progress::default(), &mut state, out);
        state.volatile
    }

    fn on_call(&self, state: &mut State<Self>, call: Call, out: &mut Outbox<Self>) {
        let before = self.progress(state);
        self.submit(state, call, out);
        self.update_timers(&before, state, out);
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: Message,
        out: &mut Outbox<Self>,
    ) {
        match message {
            Message::Answer(answer) => self.on_answer(state, answer, out),
            Message::Reading(reading) => self.on_reading(state, reading, out),
            Message::Request(_)
            | Message::Read(_)
            | Message::PrePrepare { .. }
            | Message::Prepare(_)
            | Message::Commit(_)
            | Message::Checkpoint(_)
            | Message::ViewChange(_)
            | Message::NewView(_)
            | Message::Status { .. }
            | Message::State { .. }
            | Message::Fetch { .. }
            | Message::Page { .. }
            | Message::Patches { .. } => self.on_replica_message(state, from, message, out),
        }
    }

    fn on_timer(&self, state: &mut State<Self>, timer: Timer, out: &mut Outbox<Self>) {
        match timer {
            Timer::Suspect { .. } if !self.is_replica(self.me) => {}
            Timer::Suspect { .. } => {
                let before = self.progress(state);
                let next = state.durable.view.next();
                self.start_view_change(state, next, out);
                self.update_timers(&before, state, out);
            }
            Timer::Resend => {
                self.resend(state, out);
                if self.progress(state).lacks {
                    out.set_timer(Timer::Resend);
                }
            }
            Timer::Retry => self.retry(state, out),
        }
    }

    fn delay(&self, timer: &Timer) -> Range<Duration> {
        match timer {
            Timer::Suspect { failed_views } => {
                let factor = 1 << (*failed_views).min(10);
                spread(self.timeouts.suspect_ms.saturating_mul(factor), 10)
            }
            Timer::Resend => spread(self.timeouts.resend_ms, 20),
            Timer::Retry => spread(self.timeouts.retry_ms, 25),
        }
    }

    fn holds(&self, state: &State<Self>) -> bool {
        let durable = &state.durable;
        let mut certified = durable.certificates.keys();
        certified.all(|sequence| self.is_within(durable.low(), *sequence))
            && (durable.slots.iter())
                .all(|(sequence, slot)| self.is_sound(durable, *sequence, slot))
    }

    fn still_holds(&self, before: &State<Self>, after: &State<Self>) -> bool {
        let old = &before.durable;
        let new = &after.durable;
        let is_lost = (old.view, old.status, old.low()) != (new.view, new.status, new.low())
            || new
                .certificates
                .removed_since(&old.certificates)
                .next()
                .is_some()
            || new.batches.removed_since(&old.batches).next().is_some();
        if is_lost {
            // A slot may have depended on what was removed.
            return self.holds(after);
        }
        let mut slots = new.slots.changed_since(&old.slots);
        let mut certified = new.certificates.changed_since(&old.certificates);
        slots.all(|(sequence, slot)| self.is_sound(new, *sequence, slot))
            && certified.all(|(sequence, _)| {
                let mut slot = new.slots.get(sequence).into_iter();
                self.is_within(new.low(), *sequence)
                    && slot.all(|slot| self.is_sound(new, *sequence, slot))
            })
    }
}

/// The time that a request would put into the log, if any.
fn time_of(request: &Signed<Request>) -> Option<u64> {
    let Operation::Batch(batch) = &request.value.operation else {
        return None;
    };
    batch.trusted_time()
}

/// The parts of a state that determine its timers.
#[derive(Clone, Copy, Default)]
struct Progress {
    /// True if the replica waits for the primary, so that [`Timer::Suspect`] must be set.
    waits: bool,
    /// True if the replica waits for messages from any replica, so that [`Timer::Resend`] must be
    /// set.
    lacks: bool,
    failed_views: u32,
    view: View,
    executed: Sequence,
    /// The oldest pending request.
    oldest: Option<(NodeId, RequestId)>,
}

impl<K: Keys> Pbft<K> {
    /// Handles the messages that only replicas receive.
    fn on_replica_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: Message,
        out: &mut Outbox<Self>,
    ) {
        if !self.is_replica(self.me) {
            return;
        }
        let before = self.progress(state);
        match message {
            Message::Request(request) => self.on_request(state, from, request, out),
            Message::Read(request) => self.on_read(state, request, out),
            Message::PrePrepare { order, batch } => self.on_pre_prepare(state, order, batch, out),
            Message::Prepare(prepare) => self.on_prepare(state, prepare, out),
            Message::Commit(commit) => self.on_commit(state, commit, out),
            Message::Answer(_) | Message::Reading(_) => {}
            Message::Checkpoint(checkpoint) => self.on_checkpoint(state, checkpoint, out),
            Message::ViewChange(change) => self.on_view_change(state, change, out),
            Message::NewView(new_view) => self.on_new_view(state, new_view, out),
            Message::Status {
                view,
                status,
                executed,
                long_batches,
                declined,
            } => {
                let unwanted = (long_batches.as_slice(), declined);
                self.on_status(state, from, (view, status), executed, unwanted, out);
            }
            Message::State { stable, page } => self.on_state(state, from, stable, page, out),
            Message::Fetch { checkpoint, index } => {
                self.on_fetch(state, from, (checkpoint, index), out);
            }
            Message::Page {
                checkpoint,
                index,
                page,
            } => self.on_page(state, from, (checkpoint, index), page, out),
            Message::Patches {
                stable,
                index,
                patches,
            } => self.on_patches(state, from, (stable, index), patches, out),
        }
        self.update_timers(&before, state, out);
    }

    /// True if the node is a replica.
    fn is_replica(&self, node: NodeId) -> bool {
        self.sizes.replicas.contains(node)
    }

    /// The other replicas.
    fn others(&self) -> impl Iterator<Item = NodeId> + use<K> {
        let me = self.me;
        let replicas = self.sizes.replicas.iter();
        replicas.filter(move |node| *node != me)
    }

    /// True if a sequence number is between the watermarks: h < n ≤ H (§4.3).
    fn is_within(&self, low: Sequence, sequence: Sequence) -> bool {
        let high = low.0.saturating_add(self.watermarks.window);
        low < sequence && sequence.0 <= high
    }

    /// The invariant for one slot.
    fn is_sound(&self, durable: &Durable, sequence: Sequence, slot: &Slot) -> bool {
        // A prepared slot has a certificate and a known batch.
        let is_certified = || {
            let certificate = durable.certificates.get(&sequence);
            certificate.is_some_and(|certificate| {
                certificate.assignment.digest == slot.digest
                    && certificate.assignment.view == durable.view
            }) && self.batch(durable, &slot.digest).is_some()
        };
        durable.status == ViewStatus::Active
            && self.is_within(durable.low(), sequence)
            && (slot.stage == Stage::PrePrepared || is_certified())
    }

    /// True if this node is the primary of its view.
    fn is_primary(&self, durable: &Durable) -> bool {
        self.is_replica(self.me) && self.sizes.primary(durable.view) == self.me
    }

    /// The replicas with which this one [compares its clock](quorate_values::wall_clock).
    pub fn clock_witnesses(&self) -> Witnesses {
        Witnesses {
            others: self.sizes.replicas.difference(self.me.into()),
            needed: self.sizes.honest - 1,
        }
    }

    /// The time that a message would put into the log, if any. The machine reads no clock, so its
    /// host has to drop the messages that [are not admitted].
    ///
    /// Only `PrePrepare` and `Request` carry requests to the log. A new view names batches by
    /// their digests, and only those that correct replicas have accepted before.
    ///
    /// [are not admitted]: quorate_values::wall_clock::Comparison::admits
    pub fn proposal(&self, state: &State<Self>, message: &Message) -> Option<Proposal> {
        if let Message::PrePrepare { batch, .. } = message {
            return batch
                .0
                .iter()
                .filter_map(time_of)
                .max()
                .map(Proposal::Ordered);
        }
        let Message::Request(request) = message else {
            return None;
        };
        if self.is_primary(&state.durable) {
            time_of(request).map(Proposal::ToPrimary)
        } else {
            time_of(request).map(Proposal::ToBackup)
        }
    }

    /// Returns the batch with this digest, if this replica has it. Every replica has the null
    /// request.
    fn batch<'a>(&self, durable: &'a Durable, digest: &Digest) -> Option<&'a Batch> {
        const NULL: &Batch = &Batch(Vec::new());
        match durable.batches.get(digest) {
            Some((_, batch)) => Some(batch),
            None => (*digest == self.null()).then_some(NULL),
        }
    }

    /// The digest of the null request.
    fn null(&self) -> Digest {
        self.keys.digest(&Batch::default())
    }

    fn progress(&self, state: &State<Self>) -> Progress {
        let durable = &state.durable;
        let open = durable.slots.iter().any(|(sequence, slot)| {
            slot.stage != Stage::Committed || durable.service.executed < *sequence
        });
        let is_changing = durable.status == ViewStatus::Changing;
        let waits = if is_changing {
            // §4.5.2: the timer for the next primary starts only once a quorum has asked for its
            // view, or for a later one.
            let changes = state.volatile.view_changes.values();
            self.sizes.view_changes
                <= changes
                    .filter(|change| durable.view <= change.value.view)
                    .count()
        } else {
            (open || !state.volatile.pending.is_empty()) && !self.awaits_state(state)
        };
        // A correct replica has passed a checkpoint that this one has not reached.
        let executed = durable.service.executed;
        let mut ahead = state.volatile.checkpoints.range(executed.next()..);
        let behind =
            executed < durable.low() || ahead.any(|(_, votes)| self.sizes.honest <= votes.len());
        let is_replica = self.is_replica(self.me);
        Progress {
            waits: is_replica && waits,
            lacks: is_replica && (waits || is_changing || behind || self.awaits_state(state)),
            failed_views: state.volatile.failed_views,
            view: durable.view,
            executed: durable.service.executed,
            oldest: state
                .volatile
                .queue()
                .next()
                .map(|request| (request.by, request.value.request_id)),
        }
    }

    /// Sets and cancels timers after a step (§4.5). The timer that suspects the primary is set
    /// while this replica waits for the primary. It restarts when the view changes, or when the
    /// *oldest* request is executed. If any execution restarted it, a Byzantine primary could keep
    /// its view by ordering its own batches, and starve other clients forever.
    fn update_timers(&self, before: &Progress, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let mut after = self.progress(state);
        let is_idle = state.durable.status == ViewStatus::Active && !after.waits;
        if is_idle && self.timeout_reset == TimeoutReset::AfterExecutionOrWhenIdle {
            state.volatile.failed_views = 0;
            after.failed_views = 0;
        }
        let is_served = match before.oldest {
            Some(_) => before.oldest != after.oldest,
            None => before.executed < after.executed,
        };
        let moved =
            is_served || before.failed_views != after.failed_views || before.view < after.view;
        let failed_views = after.failed_views;
        if before.waits && (!after.waits || before.failed_views != failed_views) {
            out.cancel_timer(Timer::Suspect {
                failed_views: before.failed_views,
            });
        }
        if after.waits && (!before.waits || moved) {
            out.set_timer(Timer::Suspect { failed_views });
        }
        if moved || !after.lacks {
            state.volatile.held_rounds = 0;
        }
        match (before.lacks, after.lacks) {
            (false, true) => out.set_timer(Timer::Resend),
            (true, false) => out.cancel_timer(Timer::Resend),
            // While there is progress, nothing needs to be sent again.
            (true, true) if moved => out.set_timer(Timer::Resend),
            (true, true) | (false, false) => {}
        }
    }
}
