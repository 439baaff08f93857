//! Obsolete messages of a ring change: see
//! [`ClusterModel::drop_obsolete`](quorate_checker::model::ClusterModel::drop_obsolete).
//!
//! A node's *stage* is the ring's epoch together with the last step of a ring change that the node
//! has learned. A *pending* replica is a node that gains keys, and streams them from the old
//! replicas.

use quorate_protocols::storage::database::{self, Database};
use quorate_protocols::storage::rebalance::{
    Message, Rebalance, Round, Stage, Step, Stream, Timer,
};

use super::cluster::RingBounds;
use super::{Model, stage_on};
use crate::common::prelude::*;
use crate::storage::database::obsolete::Replica;

type RebalanceNode = NodeState<Variant<Rebalance>>;

/// Adds the reductions that assume the correct machine.
pub(super) fn reduced<G: Ghost<Variant<Database>>>(
    model: Model<G>,
    bounds: &RingBounds,
) -> Model<G> {
    let first = model.machines().next().map(Variant::machine);
    let gives_up = first.is_some_and(|first| first.database.retries_max.is_some());
    // Polls and retries only repeat messages that are already in the network.
    let model = Droppable::with_crashes(bounds.crashes)
        .drop_from(model, true)
        .never(kind!(deliver Message::Poll));
    if gives_up {
        // The retry timer has an effect: it ends the client request.
        return model;
    }
    model.never(kind!(fire Timer::Database, database::Timer::Retry))
}

/// Drops the messages that are obsolete even if nodes do not reject those of earlier stages.
pub(super) fn dropped_unfenced<G: Ghost<Variant<Database>>>(
    model: Model<G>,
    bounds: &RingBounds,
) -> Model<G> {
    Droppable::with_crashes(bounds.crashes).drop_from(model, false)
}

/// Declares that the timer which delivers hints only resends handed-over values that are in the
/// network.
pub(super) fn with_idle_deliveries<G: Ghost<Variant<Database>>>(model: Model<G>) -> Model<G> {
    model.never(kind!(fire Timer::Database, database::Timer::Deliver))
}

/// The kinds of messages that can become obsolete. They depend on the model's faults and its seeded
/// bug.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Droppable {
    /// Only `Message::Database`. This is for seeded bugs in which a node falls back to an earlier
    /// step, so that messages about steps can matter again.
    Database,
    /// `Message::Database`, and messages about steps. The messages that stream keys are
    /// kept, because a node that crashes streams its keys again.
    Steps,
    All,
}

impl Droppable {
    /// The droppable messages of a model with the given number of crashes.
    fn with_crashes(crashes: u32) -> Self {
        match crashes {
            0 => Self::All,
            _ => Self::Steps,
        }
    }

    fn contains(self, message: &Message) -> bool {
        let least = match message {
            Message::Database { .. } => Self::Database,
            Message::Learn { .. }
            | Message::Propose { .. }
            | Message::Prepare { .. }
            | Message::Accept { .. }
            | Message::Voted { .. } => Self::Steps,
            Message::Pull { .. }
            | Message::Chunk { .. }
            | Message::Ready { .. }
            | Message::Poll { .. } => Self::All,
        };
        least <= self
    }

    /// Makes the model drop these messages once they are obsolete. `is_fenced` is false for models
    /// with seeded bugs, some of which do not reject messages of earlier stages.
    pub(super) fn drop_from<G: Ghost<Variant<Database>>>(
        self,
        model: Model<G>,
        is_fenced: bool,
    ) -> Model<G> {
        model.drop_obsolete(
            move |sent, from| self.contains(sent.message) && obsolete_at_sender(sent, from),
            move |sent, to| obsolete_at_receiver(sent, to, is_fenced),
        )
    }
}

fn stage_of(node: &RebalanceNode) -> Option<Stage> {
    node.durable().map(stage_on)
}

/// True if a pending replica has received its keys for this stage. After a crash the replica
/// streams its keys again.
fn has_streamed(node: &RebalanceNode, stage: Stage) -> bool {
    stage_of(node) > Some(stage)
        || node
            .up()
            .is_some_and(|state| state.volatile.stream == Stream::Done)
}

/// Unwraps a message between two databases, and the database of `node`, which is its sender or its
/// receiver.
fn as_database<'a>(
    sent: &Envelope<'_, Message>,
    message: &'a database::Message,
    node: &'a RebalanceNode,
) -> (Envelope<'a, database::Message>, Replica<'a>) {
    let Envelope { to, from, .. } = *sent;
    let replica = Replica {
        durable: node.durable().map(|durable| &durable.database),
        volatile: node.up().map(|state| &state.volatile.database),
    };
    (Envelope { to, from, message }, replica)
}

/// True if the sender no longer waits for the message to be handled or answered.
fn obsolete_at_sender(sent: &Envelope<'_, Message>, from: &RebalanceNode) -> bool {
    match sent.message {
        Message::Database { stage, message } => {
            let (inner, database) = as_database(sent, message, from);
            // Whenever the sender learns a step, it restarts its operations, and ignores answers
            // from earlier stages.
            stage_of(from) > Some(*stage) || database.is_obsolete_sent(&inner)
        }
        Message::Pull { stage, .. } => has_streamed(from, *stage),
        Message::Propose { .. }
        | Message::Learn { .. }
        | Message::Poll { .. }
        | Message::Ready { .. }
        | Message::Prepare { .. }
        | Message::Accept { .. }
        | Message::Voted { .. }
        | Message::Chunk { .. } => true,
    }
}

/// True if the receiver ignores the message forever, or only answers it.
fn obsolete_at_receiver(sent: &Envelope<'_, Message>, to: &RebalanceNode, is_fenced: bool) -> bool {
    let known = stage_of(to);
    match sent.message {
        Message::Database { stage, message } => {
            let (inner, database) = as_database(sent, message, to);
            let is_ignored = known > Some(*stage) && (is_fenced || is_answer(message));
            is_ignored || database.is_obsolete_received(&inner)
        }
        Message::Pull { .. } | Message::Poll { .. } => true,
        Message::Learn { stage, .. } => known >= Some(*stage),
        Message::Prepare { stage, .. }
        | Message::Accept { stage, .. }
        | Message::Ready { stage } => known > Some(*stage),
        Message::Voted { stage, vote } => {
            let promised = to.durable().and_then(|durable| durable.vote.promised);
            let counts = match to.up().and_then(|state| state.volatile.round) {
                Some(Round::Prepare(agreed, _)) => !agreed.contains(sent.from),
                Some(Round::Accept(agreed, _)) => {
                    !agreed.contains(sent.from)
                        && vote.accepted.map(|(ballot, _)| ballot) == promised
                }
                None => false,
            };
            let ours = (known, promised);
            let theirs = (Some(*stage), vote.promised);
            ours > theirs || (ours == theirs && !counts)
        }
        Message::Chunk { stage, .. } => has_streamed(to, *stage),
        Message::Propose { at, proposal } => {
            let stage = |step| Stage { epoch: *at, step };
            let announced = to
                .durable()
                .and_then(|durable| durable.changes.get(&stage(Step::Settled)));
            announced == Some(proposal) || known > Some(stage(Step::Announced))
        }
    }
}

/// True for an answer to a coordinator.
fn is_answer(message: &database::Message) -> bool {
    match message {
        database::Message::Written { .. }
        | database::Message::TooOld { .. }
        | database::Message::Data { .. }
        | database::Message::Promised { .. }
        | database::Message::Accepted { .. }
        | database::Message::Recalled { .. }
        | database::Message::Preempted { .. }
        | database::Message::Committed { .. } => true,
        database::Message::Write { .. }
        | database::Message::Read { .. }
        | database::Message::Prepare { .. }
        | database::Message::Propose { .. }
        | database::Message::Commit { .. }
        | database::Message::Recall { .. }
        | database::Message::Reserve { .. }
        | database::Message::Release { .. }
        | database::Message::Compare { .. }
        | database::Message::Children { .. }
        | database::Message::Entries { .. }
        | database::Message::Fence { .. }
        | database::Message::Fenced { .. }
        | database::Message::Swept { .. } => false,
    }
}
