//! # Practical Byzantine fault tolerance
//!
//! A replicated key-value store that works correctly while some of its replicas are Byzantine. A
//! primary assigns sequence numbers to batches of requests, the replicas agree on them in two
//! phases, and execute them in order. If the primary is silent or faulty, a view change replaces it
//! and carries over every batch that may have been executed.
//!
//! - **Source.** Castro and Liskov, *Practical Byzantine Fault Tolerance*, OSDI 1999, cited as §;
//!   Castro, *Practical Byzantine Fault Tolerance*, MIT-LCS-TR-817, 2001, cited as thesis §.
//! - **Guarantees.** No two correct replicas execute different batches at the same sequence number.
//!   Clients see one linearizable store, in which a retried request takes effect once. When
//!   messages arrive in time, a silent or faulty primary is replaced, and requests are executed.
//! - **Assumes.** At most f of n replicas are Byzantine, and n > 3f. Signatures cannot be forged,
//!   and digests do not collide ([`Keys`]). Disks keep what they acknowledged.
//! - **Leaves out.** MACs instead of signatures, tentative execution, and proactive recovery. The
//!   book has the full lists and the limits of the check, in `src/book/protocols/pbft.md`.
//!
//! # Three layers
//!
//! 1. `models/specs/pbft.spec` is the specification. It is proved, for any size,
//!    that no two correct replicas execute different batches at one sequence number.
//!    `pbft-linearizable.spec` adds that ordered requests are linearizable. That other reads are,
//!    and liveness, are only checked.
//! 2. `src/papers/src/pbft.rs` is the paper's algorithm in one file, without checkpoints or
//!    extensions.
//! 3. This module is the full PBFT: the paper's algorithm with checkpoints, batches,
//!    retransmission and state transfer. Its steps are checked against the specification.
//!
//! # An example
//!
//! There are four replicas, so f = 1 and a quorum is three. n0 is the primary of view 0, and is
//! faulty. A client sends it request A. At first, no message reaches n3.
//!
//! ```text
//! message      from         effect
//! PrePrepare   n0           n1 and n2 accept A at sequence number 1.
//! Prepare      n1, n2       Each has the pre-prepare and 2f prepares, and stores a certificate.
//! Commit       n0, n1, n2   n0 tells only n2, and falls silent. Only n2 has 2f + 1 commits.
//! Answer       n2           n2 has executed A. The client needs f + 1 answers, so it waits.
//!
//! Request      the client   The client asks all replicas. Now n3 waits for A too.
//! ViewChange   n1, n3, n2   n1 and n3 time out. n2 follows them, because they are f + 1.
//! NewView      n1           The certificates oblige the new primary to assign A to 1 again.
//! ```
//!
//! In view 1, the three correct replicas prepare and commit A once more. n1 and n3 execute it and
//! answer, and n2 does not execute it twice. No primary could have put another request at 1: n2
//! executed A only after a quorum had certificates for it, and any quorum of view changes includes
//! a correct member of that quorum.
//!
//! # The names of the paper
//!
//! | in the paper | here |
//! |---|---|
//! | ⟨m⟩σi, a message signed by i | a [`Signed`] whose `by` is i |
//! | REQUEST and REPLY, with timestamp t | [`Request`] and [`Answer`], with a [`RequestId`] |
//! | m, the request that is ordered | a [`Batch`] of requests; the null request is the empty batch |
//! | v, n, d | the `view`, `sequence` and `digest` of an [`Assignment`] |
//! | PRE-PREPARE | [`PrePrepare`], which this code also calls an *order* |
//! | the message log | [`Durable::slots`], [`Durable::certificates`], [`Durable::batches`], [`Volatile::votes`] |
//! | *prepared*, *committed-local* | [`Stage::Prepared`], [`Stage::Committed`] |
//! | 2f, 2f + 1, f + 1 | the fields of [`Sizes`], which also suit n > 3f + 1 |
//! | the water marks h and H = h + k | [`Durable::low`] is h, and [`Watermarks::window`] is k |
//! | C and P of a VIEW-CHANGE | [`ViewChange::stable`], [`ViewChange::prepared`] |
//! | V and O of a NEW-VIEW | [`NewView::changes`], [`NewView::pre_prepares`] |
//!
//! # The rules of the paper
//!
//! | rule | function | file |
//! |---|---|---|
//! | **§4.1, the client:** send a request to the primary | [`Pbft::submit`] | `client.rs` |
//! | wait for f + 1 equal replies | [`Pbft::on_answer`] | `client.rs` |
//! | on a timeout, send it to all replicas | [`Pbft::on_retry_timeout`] | `client.rs` |
//! | a replica replies again, or relays the request | [`Pbft::on_request`] | `ordering.rs` |
//! | **§4.2, the normal case:** the primary assigns a number | [`Pbft::order`] | `ordering.rs` |
//! | a backup checks the pre-prepare | [`Pbft::on_pre_prepare`] | `ordering.rs` |
//! | it logs the pre-prepare, and multicasts a prepare | [`Pbft::accept`] | `ordering.rs` |
//! | log prepares and commits | [`Pbft::on_prepare`], [`Pbft::on_commit`] | `ordering.rs` |
//! | once *prepared*, multicast a commit | [`Pbft::advance`] | `ordering.rs` |
//! | once *committed-local*, execute in order and reply | [`Pbft::execute`] | `execution.rs` |
//! | **§4.3, checkpoints:** multicast the state's digest | [`Pbft::take_checkpoint`] | `checkpoints.rs` |
//! | 2f + 1 equal digests make it stable | [`Pbft::count_checkpoint`] | `checkpoints.rs` |
//! | discard the log, and move the water marks | [`Pbft::adopt_checkpoint`] | `checkpoints.rs` |
//! | **§4.4, view changes:** run a timer while waiting | [`Pbft::update_timers`] | `timers.rs` |
//! | on a timeout, multicast a view change | [`Pbft::start_view_change`] | `view_change.rs` |
//! | with 2f + 1 of them, multicast the new view | [`Pbft::try_begin_view`] | `view_change.rs` |
//! | compute O from V | [`Pbft::carried_over`] | `view_change.rs` |
//! | a backup checks the new view | [`Pbft::on_new_view`] | `view_change.rs` |
//! | enter the view, and prepare all of O | [`Pbft::enter_view`] | `view_change.rs` |
//! | **§4.5.2, liveness:** time a new view once 2f + 1 ask for it | [`Pbft::waits_for_primary`] | `timers.rs` |
//! | double the timeout after each failed view | [`Pbft::delay`] | this file |
//! | follow f + 1 replicas into a later view | [`Pbft::on_view_change`] | `view_change.rs` |
//!
//! # The other files
//!
//! The state is in `durable.rs`, `volatile.rs`, `log.rs` and `service.rs`. Inputs and outputs are
//! in `statements.rs` and `interface.rs`, signatures in `keys.rs`, and [`Pbft`] itself is in
//! `settings.rs`. A handler of the paper reaches an extension by a named call, which you can skip
//! on a first reading.
//!
//! | file | extension |
//! |---|---|
//! | `batching.rs` | several requests at one sequence number, and limits on their size |
//! | `reading.rs` | read-only requests, which are answered without being ordered (§5.1) |
//! | `repair.rs` | status messages and retransmission (thesis §5.2) |
//! | `tree.rs` | the tree of digests, with which a checkpoint hashes only changes (thesis §5.3.1) |
//! | `transfer.rs`, `fetching.rs` | state transfer to a replica that lags (thesis §5.3.2) |
//! | `deployment.rs` | real signatures, watermarks that suit a datagram, and any replica as a client's proxy |

use core::ops::Range;
use core::time::Duration;

use crate::values::timeouts::spread;
use quorate_machine::{CallId, Machine, NodeId, Outbox, State, protocol};

mod batching;
mod checkpoints;
mod client;
mod deployment;
mod durable;
mod execution;
mod fetching;
mod interface;
mod keys;
mod log;
mod ordering;
mod reading;
mod repair;
mod service;
mod settings;
mod statements;
mod timers;
mod transfer;
mod tree;
mod view_change;
mod volatile;

pub use crate::values::kv::{Operation, Reply, RequestId};
pub use deployment::{DeployedKeys, MESSAGE_BYTES_MAX, REPLICAS_MAX};
pub use durable::{Change, Durable, Slot, Snapshot, Stage};
pub use fetching::Fetching;
pub use interface::{Call, Event, Refusal, Timer};
pub use keys::{Digest, Keys, Kind, Proof, Signature, Signed, Statement};
pub use service::{Service, client};
pub use settings::{
    BATCH_BYTES_MAX, BATCH_REQUESTS_MAX, FLIGHT_BYTES_MAX, OPERATION_BYTES_MAX, PAGE_BYTES_MAX,
    PENDING_MAX, Pbft, ROUNDS_MAX, Reads, SHORT_BYTES_MAX, Sizes, TRANSFER_BYTES, TimeoutReset,
    Timeouts, WAITING_MAX, WANTED_MAX, Watermarks, WhenIdle,
};
pub use statements::{
    Answer, Assignment, Batch, Certificate, Checkpoint, Client, Commit, Entry, FAN_OUT, Message,
    NewView, Node, Part, Path, PrePrepare, Prepare, Reading, Request, Root, Sequence, Stable, View,
    ViewChange, ViewStatus,
};
pub use transfer::{Loan, Source};
pub use tree::StateTree;
pub use volatile::{Volatile, Votes, Waiting};

use repair::Report;
use timers::Progress;

impl<K: Keys> Machine for Pbft<K> {
    type Call = Call;
    type Message = Message;
    type Timer = Timer;
    type Event = Event;
    type Durable = Durable;
    type Volatile = Volatile;

    /// A replica restarts in the view and with the log that its disk has.
    fn boot(&self, durable: &mut Durable, out: &mut Outbox<Self>) -> Volatile {
        let mut state = State {
            durable: durable.clone(),
            volatile: Volatile::default(),
        };
        self.restore_view_change(&mut state);
        self.restore_trees(&mut state);
        self.restore_checkpoint_votes(&mut state);
        self.update_timers(&Progress::default(), &mut state, out);
        self.restart_idle_timer(out);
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
            // Every node is a client, whether or not it is a replica.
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
            | Message::Parts { .. } => self.on_replica_message(state, from, message, out),
        }
    }

    fn on_timer(&self, state: &mut State<Self>, timer: Timer, out: &mut Outbox<Self>) {
        match timer {
            Timer::Suspect { .. } if !self.is_replica(self.me) => {}
            Timer::Suspect { .. } => self.on_suspect_timeout(state, out),
            Timer::Resend => self.on_resend_timeout(state, out),
            Timer::Retry => self.on_retry_timeout(state, out),
            Timer::Idle => self.on_idle_timeout(state, out),
        }
    }

    fn delay(&self, timer: &Timer) -> Range<Duration> {
        match timer {
            // §4.5.2: the timeout doubles with each view that fails.
            Timer::Suspect { failed_views } => {
                let factor = 1 << (*failed_views).min(10);
                spread(self.timeouts.suspect_ms.saturating_mul(factor), 10)
            }
            Timer::Resend => spread(self.timeouts.resend_ms, 20),
            Timer::Retry => spread(self.timeouts.retry_ms, 25),
            Timer::Idle => spread(self.timeouts.idle_ms, 20),
        }
    }

    fn holds(&self, state: &State<Self>) -> bool {
        let durable = &state.durable;
        let mut certified = durable.certificates.keys();
        let mut slots = durable.slots.iter();
        certified.all(|sequence| self.is_within(durable.low(), *sequence))
            && slots.all(|(sequence, slot)| self.is_sound(durable, *sequence, slot))
    }

    fn still_holds(&self, old: &Self::Durable, after: &State<Self>) -> bool {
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

    fn call_id(call: &Call) -> Option<CallId> {
        Some(call.call_id)
    }

    fn answered(event: &Event) -> Option<(CallId, protocol::Answer<()>)> {
        match event {
            Event::Replied { call_id, .. } => Some((*call_id, protocol::Answer::Reply(()))),
            Event::Refused { call_id, .. } => Some((*call_id, protocol::Answer::Refused)),
            Event::Prepared { .. }
            | Event::Executed { .. }
            | Event::Stabilised { .. }
            | Event::Transferred { .. }
            | Event::Entered { .. } => None,
        }
    }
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
            // The normal case (§4.2).
            Message::Request(request) => self.on_request(state, from, request, out),
            Message::PrePrepare { order, batch } => self.on_pre_prepare(state, order, batch, out),
            Message::Prepare(prepare) => self.on_prepare(state, prepare, out),
            Message::Commit(commit) => self.on_commit(state, commit, out),

            // Checkpoints (§4.3) and view changes (§4.4).
            Message::Checkpoint(checkpoint) => self.on_checkpoint(state, checkpoint, out),
            Message::ViewChange(change) => self.on_view_change(state, change, out),
            Message::NewView(new_view) => self.on_new_view(state, new_view, out),

            // The extensions.
            Message::Read(request) => self.on_read(state, request, out),
            Message::Status {
                view,
                status,
                executed,
                long_batches,
                declined,
            } => {
                let theirs = Report {
                    view,
                    status,
                    executed,
                    long_batches,
                    declined,
                };
                self.on_status(state, from, &theirs, out);
            }
            Message::State {
                stable,
                root,
                base,
                parts,
            } => self.on_state(state, from, (stable, root), (base, parts), out),
            Message::Fetch {
                checkpoint,
                base,
                wanted,
            } => self.on_fetch(state, from, checkpoint, (base, wanted), out),
            Message::Parts { checkpoint, parts } => {
                self.on_parts(state, from, checkpoint, parts, out);
            }

            // `on_message` has passed these to the client.
            Message::Answer(_) | Message::Reading(_) => {}
        }
        self.update_timers(&before, state, out);
    }

    /// True if the node is a replica.
    fn is_replica(&self, node: NodeId) -> bool {
        self.sizes.replicas.contains(node)
    }

    /// True if the node is a replica other than this one.
    fn is_peer(&self, node: NodeId) -> bool {
        self.is_replica(node) && node != self.me
    }

    /// True if this node is the primary of its view.
    fn is_primary(&self, durable: &Durable) -> bool {
        self.is_replica(self.me) && self.sizes.primary(durable.view) == self.me
    }

    /// The other replicas.
    fn others(&self) -> impl Iterator<Item = NodeId> + use<K> {
        let me = self.me;
        let replicas = self.sizes.replicas.iter();
        replicas.filter(move |node| *node != me)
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
}
