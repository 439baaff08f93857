//! The conditions under which a message of PBFT is obsolete: it can never affect its receiver
//! again, so the checker may drop it.
//!
//! The conditions rely on the parts of a replica's state that only grow: its view; within a view,
//! the accepted orders (pre-prepares) and their stages; the stable checkpoint; and, if no replica
//! crashes, the counted votes.

use quorate_checker::state::{Envelope, NodeState};
use quorate_checker::variant::Variant;
use quorate_machine::NodeSet;
use quorate_protocols::consensus::pbft::{
    Answer, Assignment, Durable, Message, Sizes, Slot, Stage, View, ViewStatus, Volatile, Waiting,
};

use super::Replica;

/// The facts about a model that decide which messages are obsolete.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(super) struct Obsolete {
    pub(super) sizes: Sizes,
    pub(super) byzantine: NodeSet,
    pub(super) last_view: View,
    pub(super) has_checkpoints: bool,
    /// True if replicas follow others into a view, so that a view change matters to all replicas
    /// and not only to the new primary.
    pub(super) follows: bool,
    /// True if no correct replica crashes, so that counted votes stay counted.
    pub(super) keeps_votes: bool,
    /// True if no answer can arrive before its call. An answer can come early if calls share a
    /// request id, or if a Byzantine primary orders a request before the client has made it.
    pub(super) answers_follow_calls: bool,
}

/// The state of an order at a replica.
enum Order<'a> {
    /// The order may still be accepted.
    Open,
    /// The order will never be accepted.
    Refused,
    Accepted(&'a Slot),
}

fn order<'a>(durable: &'a Durable, assignment: &Assignment) -> Order<'a> {
    if assignment.view < durable.view || assignment.sequence <= durable.low() {
        return Order::Refused;
    }
    if durable.view < assignment.view || durable.status == ViewStatus::Changing {
        return Order::Open;
    }
    match durable.slots.get(&assignment.sequence) {
        None => Order::Open,
        Some(slot) if slot.digest == assignment.digest => Order::Accepted(slot),
        Some(_) => Order::Refused,
    }
}

/// True if the view has started at the replica, or is already over.
fn has_started(durable: &Durable, view: View) -> bool {
    view < durable.view || view == durable.view && durable.status == ViewStatus::Active
}

impl Obsolete {
    /// True if the message never matters to its receiver again.
    pub(super) fn holds(
        &self,
        envelope: &Envelope<'_, Message>,
        to: &NodeState<Variant<Replica>>,
    ) -> bool {
        let (durable, volatile) = match to {
            NodeState::Byzantine => return self.is_useless_to_byzantine(envelope.message),
            NodeState::Down { durable, .. } => (durable, None),
            NodeState::Up { state, .. } => (&state.durable, Some(&state.volatile)),
        };
        let counted = volatile.filter(|_| self.keeps_votes);
        let votes =
            |vote: &Assignment| counted.and_then(|counted| counted.votes.get(&vote.sequence));
        match envelope.message {
            Message::PrePrepare { order: one, .. } => match order(durable, &one.value.0) {
                Order::Open => false,
                Order::Refused => true,
                Order::Accepted(slot) => durable.batches.contains_key(&slot.digest),
            },
            Message::Prepare(prepare) => match order(durable, &prepare.value.0) {
                Order::Open => false,
                Order::Refused => true,
                Order::Accepted(slot) => {
                    let votes = votes(&prepare.value.0);
                    slot.stage != Stage::PrePrepared
                        || votes.is_some_and(|votes| votes.prepares.contains_key(&prepare.by))
                }
            },
            Message::Commit(commit) => match order(durable, &commit.value.0) {
                Order::Open => false,
                Order::Refused => true,
                Order::Accepted(slot) => {
                    let votes = votes(&commit.value.0);
                    slot.stage == Stage::Committed
                        || votes.is_some_and(|votes| votes.commits.contains(commit.by))
                }
            },
            Message::ViewChange(change) => {
                let view = change.value.view;
                let known = counted.and_then(|counted| counted.view_changes.get(&change.by));
                has_started(durable, view)
                    || !self.follows && self.sizes.primary(view) != envelope.to
                    || known.is_some_and(|known| view <= known.value.view)
            }
            Message::NewView(new_view) => has_started(durable, new_view.value.view),
            Message::Checkpoint(checkpoint) => {
                let sequence = checkpoint.value.sequence;
                let known = counted.and_then(|counted| counted.checkpoints.get(&sequence));
                sequence <= durable.low()
                    || known.is_some_and(|votes| votes.contains_key(&checkpoint.by))
            }
            Message::State { stable, .. } => stable.checkpoint.sequence <= durable.service.executed,
            Message::Answer(answer) => self.is_counted(counted, &answer.value, |waiting| {
                waiting.answers.get(&answer.by) == Some(&answer.value.reply)
            }),
            Message::Reading(reading) => self.is_counted(counted, &reading.value.0, |waiting| {
                waiting.readings.get(&reading.by) == Some(&reading.value.0.reply)
            }),
            Message::Request(_)
            | Message::Read(_)
            | Message::Status { .. }
            | Message::Fetch { .. }
            | Message::Parts { .. } => false,
        }
    }

    /// True if the client no longer waits for the answer, or has counted it. `counted` is the
    /// client's volatile state, if no crash can erase it, and `has` tells whether a waiting call
    /// has the answer.
    fn is_counted(
        &self,
        counted: Option<&Volatile>,
        answer: &Answer,
        has: impl FnOnce(&Waiting) -> bool,
    ) -> bool {
        counted
            .filter(|_| self.answers_follow_calls)
            .is_some_and(|counted| {
                let waiting = counted.waiting.get(&answer.request_id.client);
                waiting.is_none_or(|waiting| {
                    waiting.request.value.request_id != answer.request_id || has(waiting)
                })
            })
    }

    /// True if no certificate and no new view can be built from the message. Byzantine nodes have
    /// no other use for received messages.
    fn is_useless_to_byzantine(&self, message: &Message) -> bool {
        match message {
            // A correct replica has relayed an order that Byzantine nodes can sign themselves.
            Message::PrePrepare { order, .. } if self.byzantine.contains(order.by) => true,
            // No view change contains certificates of the last view.
            Message::PrePrepare { order, .. } => self.last_view <= order.value.0.view,
            Message::Prepare(prepare) => self.last_view <= prepare.value.0.view,
            Message::ViewChange(change) => {
                let primary = self.sizes.primary(change.value.view);
                !self.byzantine.contains(primary)
            }
            Message::Checkpoint(_) => !self.has_checkpoints,
            Message::Request(_)
            | Message::Read(_)
            | Message::Commit(_)
            | Message::Answer(_)
            | Message::Reading(_)
            | Message::NewView(_)
            | Message::Status { .. }
            | Message::State { .. }
            | Message::Fetch { .. }
            | Message::Parts { .. } => true,
        }
    }
}
