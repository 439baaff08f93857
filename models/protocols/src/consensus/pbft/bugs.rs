//! Seeded bugs of a replica.
//!
//! An *order* is a pre-prepare: the primary's assignment of a batch to a sequence number.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "each seeded bug changes one thing and leaves the rest alone"
)]

use std::collections::BTreeMap;
use std::mem;

use quorate_checker::variant::Mutation;
use quorate_machine::{Input, Machine as _, Map, NodeId, Outbox, Output, State, handle};
use quorate_protocols::consensus::pbft::{
    Assignment, Certificate, Durable, Keys as _, Message, NewView, Node, Part, Pbft, Prepare,
    Sequence, Signature, Signed, Stage, TimeoutReset, Timer, View, ViewChange, ViewStatus,
    Volatile, Watermarks, client,
};
use quorate_protocols::values::kv::{Records, Reply};

use super::Replica;
use super::symbolic::{Symbolic, enough};

/// A seeded bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    /// The primary's prepare counts, although its pre-prepare already counts as its vote.
    PrimaryPrepares,
    /// A repeated prepare counts again.
    VotesCountTwice,
    /// A vote counts for a sequence number, whatever its digest.
    VotesWithoutDigest,
    /// A second pre-prepare for a sequence number replaces the first.
    SecondOrderReplaces,
    /// A pre-prepare of an earlier view is accepted as one of this view.
    StaleOrders,
    /// A replica accepts pre-prepares only if it is the primary itself.
    ReceiverIsPrimary,
    /// A replica stays in its view after it has sent a view change.
    StaysAfterLeaving,
    /// Certificates are not verified.
    CertificatesUnchecked,
    /// The orders in a new-view message are not compared with the certificates in that message.
    OrdersTrusted,
    /// View changes contain no certificates.
    NothingCarried,
    /// View changes contain certificates of committed batches only.
    OnlyCommittedCarried,
    /// View changes contain no certificates of executed batches.
    ExecutedNotCarried,
    /// View changes contain certificates of the previous view only.
    OneViewCarried,
    /// Of two certificates for a sequence number, the one from the earlier view wins.
    OldestCertificateWins,
    /// Nobody suspects the primary.
    NoViewChange,
    /// A replica starts the timer of a view change at once, without waiting for a quorum to join
    /// the view change.
    TimesOutAlone,
    /// A replica joins a view change that only f others ask for.
    JoinsTooFew,
    /// A restart forgets the replica's own votes for checkpoints.
    CheckpointVoteForgotten,
    /// A primary forms a batch that it was missing at an earlier sequence number, but does not then
    /// count the votes that were waiting there for this batch.
    LateBatchUnnoticed,
    /// A committed batch is executed before earlier ones.
    ExecutesOutOfOrder,
    /// Replicas keep no sessions.
    RequestsForgotten,
    /// A second request with the same id gets the reply to the first.
    IdConflictIgnored,
    /// A client accepts an answer to another request with the same id.
    AnswersWithoutDigest,
    /// A request of a forgotten session is executed again.
    ExpiredSessionAccepted,
    /// A restart forgets the accepted orders.
    OrdersForgotten,
    /// Pre-prepares are accepted for any sequence number.
    NoWatermarks,
    /// A transferred state is not compared with its checkpoint.
    StateUnchecked,
    /// Replicas do not request retransmission.
    NoRetransmission,
    /// A replica that waits for nothing ignores replicas in later views.
    IgnoresLaterViews,
    /// An optimistic read does not wait for prepared batches.
    ReadsAtOnce,
    /// A backup accepts a new view without orders, whatever its view changes have prepared.
    OrdersLeftOut,
    /// A replica drops a state that it is sending once a later checkpoint is stable, so the
    /// transfer begins again.
    TransferRestarts,
    /// A fetched page is not compared with the digest that its parent lists.
    PagesUnchecked,
    /// Each answer of the source of a state restarts its timeout, even one that brings no node.
    AnyAnswerCounts,
    /// A replica stores the requests of any number of clients.
    RequestsUnlimited,
    /// A request whose id claims a future sequence number is not marked as done after its
    /// execution. If the request is sent again, it stays pending, and the primary does not order it
    /// a second time.
    FutureIdStaysPending,
    /// A request gets no answer once a later request of its client was executed.
    OldSerialUnanswered,
    /// Each message from the primary restarts a backup's view-change timer, as a heartbeat would.
    TalkingPrimaryTrusted,
    /// The view-change timeout shrinks again only when a batch is executed, so it stays long in an
    /// idle cluster.
    IdleTimeoutStays,
    /// A primary orders new batches regardless of the bytes already in flight.
    FlightUnlimited,
    /// Large messages are retransmitted as often as small ones.
    LongMessagesRepeated,
    /// A replica that waits for nothing sends no status.
    SilentWhenIdle,
}

impl Mutation<Replica> for Bug {
    fn boot(
        &self,
        correct: &dyn Fn(&mut Durable, &mut Outbox<Replica>) -> Volatile,
        durable: &mut Durable,
        out: &mut Outbox<Replica>,
    ) -> Volatile {
        if *self == Self::OrdersForgotten {
            durable.slots = Map::default();
        }
        let mut volatile = correct(durable, out);
        if *self == Self::CheckpointVoteForgotten {
            volatile.checkpoints = Map::default();
        }
        volatile
    }

    fn modify_input(
        &self,
        correct: &Replica,
        state: &mut State<Replica>,
        input: Input<Replica>,
        out: &mut Outbox<Replica>,
    ) -> Option<Input<Replica>> {
        if *self == Self::RequestsForgotten {
            state.durable.service.sessions = Records::default();
        }
        match (self, input) {
            (Self::NoViewChange, Input::Timer(timer @ Timer::Suspect { .. }))
            | (Self::NoRetransmission, Input::Timer(timer @ Timer::Resend))
            | (Self::SilentWhenIdle, Input::Timer(timer @ Timer::Idle)) => {
                out.set_timer(timer);
                None
            }
            (Self::StaysAfterLeaving, Input::Timer(timer)) => {
                let mut next = state.clone();
                correct.on_timer(&mut next, timer, out);
                let is_primary = correct.sizes.primary(next.durable.view) == correct.me;
                if next.durable.view == state.durable.view || is_primary {
                    *state = next;
                }
                None
            }
            (Self::RequestsUnlimited, input) => {
                let unlimited = Pbft {
                    pending_max: usize::MAX,
                    ..correct.clone()
                };
                handle(&unlimited, state, input, out);
                None
            }
            (Self::FlightUnlimited | Self::LongMessagesRepeated, input) => {
                let mut unlimited = correct.clone();
                if *self == Self::FlightUnlimited {
                    unlimited.flight_bytes_max = usize::MAX;
                } else {
                    unlimited.short_bytes_max = usize::MAX;
                }
                handle(&unlimited, state, input, out);
                None
            }
            (Self::JoinsTooFew, input) if correct.sizes.replicas.contains(correct.me) => {
                let mut credulous = correct.clone();
                credulous.sizes.honest -= 1;
                handle(&credulous, state, input, out);
                None
            }
            (Self::IdleTimeoutStays, input) => {
                let as_in_the_paper = Pbft {
                    timeout_reset: TimeoutReset::AfterExecution,
                    ..correct.clone()
                };
                handle(&as_in_the_paper, state, input, out);
                None
            }
            (_, Input::Message { from, message }) => {
                let message = self.modify_message(correct, state, from, message, out)?;
                Some(Input::Message { from, message })
            }
            (_, input) => Some(input),
        }
    }

    fn modify_output(
        &self,
        correct: &Replica,
        before: &State<Replica>,
        state: &mut State<Replica>,
        mut outputs: Vec<Output<Replica>>,
    ) -> Vec<Output<Replica>> {
        if *self == Self::ExpiredSessionAccepted {
            let sessions = &mut state.durable.service.sessions;
            *sessions = crate::common::kv::without_expiry(sessions);
        }
        if *self == Self::TimesOutAlone
            && before.durable.view < state.durable.view
            && state.durable.status == ViewStatus::Changing
        {
            let timer = |state: &State<Replica>| Timer::Suspect {
                failed_views: state.volatile.failed_views,
            };
            outputs.extend([
                Output::CancelTimer(timer(before)),
                Output::SetTimer(timer(state)),
            ]);
        }
        if *self == Self::TransferRestarts && before.durable.low() < state.durable.low() {
            state.volatile.loans = Map::default();
        }
        for output in &mut outputs {
            match output {
                Output::Send {
                    message: Message::Answer(answer),
                    ..
                } if *self == Self::IdConflictIgnored && answer.value.reply == Reply::Conflict => {
                    let mut sessions = before.durable.service.sessions.range(..);
                    if let Some((_, last)) = sessions.next() {
                        answer.value.reply = last.reply.clone();
                    }
                }
                Output::Send {
                    message: Message::ViewChange(change),
                    ..
                } => self.drop_certificates(&before.durable, &mut change.value),
                _ => {}
            }
        }
        if let Some(own) = state.volatile.view_changes.get_mut(&correct.me) {
            self.drop_certificates(&before.durable, &mut own.value);
        }
        outputs
    }
}

impl Bug {
    /// Removes certificates from a replica's own view change.
    fn drop_certificates(self, durable: &Durable, change: &mut ViewChange) {
        let executed = durable.service.executed;
        let view = change.view;
        change.prepared.retain(|certificate| {
            let assignment = certificate.assignment;
            match self {
                Self::NothingCarried => false,
                Self::ExecutedNotCarried => executed < assignment.sequence,
                Self::OneViewCarried => assignment.view.0 + 1 == view.0,
                Self::OnlyCommittedCarried => {
                    let slot = durable.slots.get(&assignment.sequence);
                    slot.is_some_and(|slot| {
                        slot.digest == assignment.digest && slot.stage == Stage::Committed
                    })
                }
                _ => true,
            }
        });
    }

    /// Applies the bug to a received message. Returns the message, possibly altered, for the
    /// correct replica to handle, or `None` if the message was dropped or handled here.
    #[expect(clippy::too_many_lines, reason = "one table of short cases")]
    fn modify_message(
        self,
        correct: &Replica,
        state: &mut State<Replica>,
        from: NodeId,
        mut message: Message,
        out: &mut Outbox<Replica>,
    ) -> Option<Message> {
        let sizes = &correct.sizes;
        let durable = &mut state.durable;
        match (self, &mut message) {
            (Self::ReceiverIsPrimary, Message::PrePrepare { .. })
                if sizes.primary(durable.view) != correct.me =>
            {
                return None;
            }
            (Self::TalkingPrimaryTrusted, _)
                if from == sizes.primary(durable.view)
                    && durable.status == ViewStatus::Active
                    && (!state.volatile.pending.is_empty() || has_open_slot(durable)) =>
            {
                let failed_views = state.volatile.failed_views;
                out.set_timer(Timer::Suspect { failed_views });
            }
            (Self::FutureIdStaysPending, Message::Request(request))
                if durable.service.executed.0 <= request.value.request_id.since
                    && durable
                        .batches
                        .values()
                        .any(|(_, batch)| batch.0.contains(request)) =>
            {
                let volatile = &mut state.volatile;
                if volatile.pending.is_empty() {
                    volatile.pending.insert(client(request), request.clone());
                    let failed_views = volatile.failed_views;
                    out.set_timer(Timer::Suspect { failed_views });
                    out.set_timer(Timer::Resend);
                }
                return None;
            }
            (Self::OldSerialUnanswered, Message::Request(request)) => {
                let last = durable.service.sessions.get(&client(request));
                if last.is_some_and(|last| request.value.request_id.serial < last.serial) {
                    return None;
                }
            }
            (Self::IgnoresLaterViews, Message::Status { view, .. }) if durable.view < *view => {
                return None;
            }
            (Self::NoWatermarks, Message::PrePrepare { .. }) => {
                let watermarks = Watermarks {
                    window: u64::MAX,
                    ..correct.watermarks
                };
                let unbounded = Pbft {
                    watermarks,
                    ..correct.clone()
                };
                unbounded.on_message(state, from, message, out);
                return None;
            }
            (Self::LateBatchUnnoticed, Message::Request(_)) => {
                let votes = mem::take(&mut state.volatile.votes);
                correct.on_message(state, from, message, out);
                state.volatile.votes = votes;
                return None;
            }
            (Self::ReadsAtOnce, Message::Read(_)) => {
                let certificates = mem::take(&mut durable.certificates);
                correct.on_message(state, from, message, out);
                state.durable.certificates = certificates;
                return None;
            }
            (Self::OldestCertificateWins, Message::ViewChange(change))
                if is_awaited(correct, durable, &change.value) =>
            {
                let certificates = durable.certificates.clone();
                keep_oldest(state, &mut change.value);
                correct.on_message(state, from, message, out);
                state.durable.certificates = certificates;
                return None;
            }
            (Self::SecondOrderReplaces, Message::PrePrepare { order, .. }) => {
                let Assignment {
                    sequence, digest, ..
                } = order.value.0;
                let known = durable.slots.get(&sequence).map(|slot| slot.digest);
                if known.is_some_and(|known| known != digest) {
                    durable.slots.remove(&sequence);
                    durable.certificates.remove(&sequence);
                    state.volatile.votes.remove(&sequence);
                }
            }
            (Self::StaleOrders, Message::PrePrepare { order, .. }) => {
                order.by = sizes.primary(durable.view);
                order.value.0.view = durable.view;
            }
            (Self::VotesWithoutDigest, Message::Prepare(prepare)) => {
                adopt_digest(durable, &mut prepare.value.0);
            }
            (Self::VotesWithoutDigest, Message::Commit(commit)) => {
                adopt_digest(durable, &mut commit.value.0);
            }
            (Self::PrimaryPrepares, Message::Prepare(prepare))
                if prepare.by == sizes.primary(prepare.value.0.view) =>
            {
                count_for_another(correct, &state.volatile, prepare);
            }
            (Self::VotesCountTwice, Message::Prepare(prepare))
                if has_voted(&state.volatile, prepare.value.0.sequence, prepare.by) =>
            {
                count_for_another(correct, &state.volatile, prepare);
            }
            (Self::ExecutesOutOfOrder, Message::Commit(commit)) => {
                let previous = commit.value.0.sequence.0.saturating_sub(1);
                let executed = &mut durable.service.executed;
                *executed = (*executed).max(Sequence(previous));
            }
            (Self::AnswersWithoutDigest, Message::Answer(answer)) => {
                let request_id = answer.value.request_id;
                if let Some(waiting) = state.volatile.waiting.get(&request_id.client)
                    && waiting.request.value.request_id == request_id
                {
                    answer.value.of = waiting.request.value.operation.digest();
                }
            }
            (Self::StateUnchecked, Message::State { stable, root, .. }) => {
                stable.checkpoint.digest = correct.keys.digest(root);
                stable.proof = enough();
            }
            (Self::PagesUnchecked, Message::Parts { parts, .. }) => {
                let mut trusting = state.clone();
                expect_pages(correct, &mut trusting.volatile, parts);
                let prepared = trusting.volatile.fetching.clone();
                correct.on_message(&mut trusting, from, message, out);
                // An answer that is refused for another reason must leave no trace.
                if trusting.volatile.fetching != prepared {
                    *state = trusting;
                }
                return None;
            }
            (Self::AnyAnswerCounts, Message::Parts { .. }) => {
                if let Some(source) = &mut state.volatile.source
                    && source.node == from
                {
                    source.silence = 0;
                }
            }
            (Self::CertificatesUnchecked, Message::ViewChange(change)) => {
                validate(&mut change.value);
            }
            (Self::OrdersLeftOut, Message::NewView(new_view))
                if new_view.value.pre_prepares.is_empty() =>
            {
                each_change(&mut new_view.value, |change| change.prepared.clear());
                let trusting = Pbft {
                    keys: Symbolic::Ignored,
                    ..correct.clone()
                };
                trusting.on_message(state, from, message, out);
                return None;
            }
            (_, Message::NewView(new_view)) => self.modify_new_view(&mut new_view.value),
            _ => {}
        }
        Some(message)
    }

    fn modify_new_view(self, new_view: &mut NewView) {
        match self {
            Self::CertificatesUnchecked => each_change(new_view, validate),
            Self::OrdersTrusted => {
                let orders = new_view.pre_prepares.iter();
                let prepared: Vec<_> = orders.map(|(order, _)| earlier(order)).collect();
                each_change(new_view, |change| {
                    change.stable = None;
                    change.prepared.clone_from(&prepared);
                });
            }
            Self::OldestCertificateWins => {
                let changes = new_view.changes.values();
                let oldest = oldest(changes.flat_map(|change| &change.value.prepared));
                each_change(new_view, |change| {
                    change
                        .prepared
                        .retain(|one| oldest.contains(&one.assignment));
                });
            }
            _ => {}
        }
    }
}

fn has_open_slot(durable: &Durable) -> bool {
    durable
        .slots
        .values()
        .any(|slot| slot.stage != Stage::Committed)
}

/// Makes a replica expect these pages, at the places where it misses a node.
fn expect_pages(correct: &Replica, volatile: &mut Volatile, parts: &[Part]) {
    for part in parts {
        if let Some(fetching) = &mut volatile.fetching
            && let Some(expected) = fetching.missing.get_mut(&part.path)
            && matches!(part.node, Node::Page(_))
            && part.kept == 0
        {
            *expected = correct.keys.digest(&part.node);
        }
    }
}

/// Rewrites a vote so that it has the digest of the accepted pre-prepare.
fn adopt_digest(durable: &Durable, vote: &mut Assignment) {
    if let Some(slot) = durable.slots.get(&vote.sequence) {
        vote.digest = slot.digest;
    }
}

fn has_voted(volatile: &Volatile, sequence: Sequence, backup: NodeId) -> bool {
    let votes = volatile.votes.get(&sequence);
    votes.is_some_and(|votes| votes.prepares.contains_key(&backup))
}

/// Counts a prepare as if it came from a backup that has not voted.
fn count_for_another(correct: &Replica, volatile: &Volatile, prepare: &mut Signed<Prepare>) {
    let Assignment { view, sequence, .. } = prepare.value.0;
    let mut replicas = correct.sizes.replicas.iter();
    let other = replicas.find(|node| {
        *node != correct.me
            && *node != correct.sizes.primary(view)
            && !has_voted(volatile, sequence, *node)
    });
    prepare.by = other.unwrap_or(prepare.by);
}

/// Makes the certificates of a view change valid.
fn validate(change: &mut ViewChange) {
    for certificate in &mut change.prepared {
        certificate.pre_prepare = Signature::default();
        certificate.prepares = enough();
    }
}

/// A valid certificate for the order, dated to the previous view.
fn earlier(order: &Assignment) -> Certificate {
    Certificate {
        assignment: Assignment {
            view: View(order.view.0.saturating_sub(1)),
            ..*order
        },
        pre_prepare: Signature::default(),
        prepares: enough(),
    }
}

fn each_change(new_view: &mut NewView, modify: impl Fn(&mut ViewChange)) {
    let changes = new_view.changes.iter().map(|(node, change)| {
        let mut change = change.clone();
        modify(&mut change.value);
        (*node, change)
    });
    new_view.changes = changes.collect();
}

/// For each sequence number, the assignment in the certificate of the earliest view.
fn oldest<'a>(prepared: impl Iterator<Item = &'a Certificate>) -> Vec<Assignment> {
    let mut oldest: BTreeMap<Sequence, Assignment> = BTreeMap::new();
    for Certificate { assignment, .. } in prepared {
        let first = oldest.entry(assignment.sequence).or_insert(*assignment);
        if assignment.view < first.view {
            *first = *assignment;
        }
    }
    oldest.into_values().collect()
}

/// True if this replica is the primary of the view, and waits for view changes to start it.
fn is_awaited(correct: &Replica, durable: &Durable, change: &ViewChange) -> bool {
    durable.view == change.view
        && durable.status == ViewStatus::Changing
        && correct.sizes.primary(change.view) == correct.me
}

/// Keeps only the oldest certificate for each sequence number, among the primary's own
/// certificates, the known view changes and the received view change.
fn keep_oldest(state: &mut State<Replica>, received: &mut ViewChange) {
    let changes = &mut state.volatile.view_changes;
    let known = changes.values().flat_map(|change| &change.value.prepared);
    let own = state.durable.certificates.values();
    let oldest = oldest(known.chain(own).chain(&received.prepared));
    let keeps = |one: &Certificate| oldest.contains(&one.assignment);
    received.prepared.retain(keeps);
    let kept = changes.iter().map(|(node, change)| {
        let mut change = change.clone();
        change.value.prepared.retain(keeps);
        (*node, change)
    });
    *changes = kept.collect();
    state.durable.certificates.retain(|_, one| keeps(one));
}
