//! The transitions of the networks that deliver no message twice.
//!
//! On those networks every message waits in a *queue*, and only the first message of a queue can
//! arrive. On ordered links there is one queue for each sender and receiver. On a network that
//! reorders, each distinct message has a queue of its own, which holds its copies.
//!
//! Each envelope carries its position in its queue. The messages of a state are therefore a set on
//! every network, and fingerprints, symmetry and checkpoints need not know about queues.
//!
//! Messages to Byzantine nodes are not queued: the adversary reads them at once and forgets none.
//!
//! The search runs a faster, equivalent implementation, `engine/successors/queues.rs`.
//!
//! A *reset* is a connection reset, which loses messages in flight on an ordered link. A *notice*
//! is the notification that a node gets when a connection has broken.

use quorate_machine::NodeId;

use crate::faults::network::Network;
use crate::models::DynModel;
use crate::nodes::input::NodeInput;
use crate::states::action::Action;
use crate::states::state::{DynEnvelope, DynNode, Messages, ModelState, Notice};
use crate::values::value::Shared;

impl DynModel {
    /// The network: see [`ClusterModel::network`](crate::model::ClusterModel::network).
    pub fn chosen_network(&self) -> Network {
        self.faults.network
    }

    /// The longest queue that is searched, if the model has queues and declares no capacity.
    ///
    /// The model's author has not asked for this limit, so a search that exceeds it gets the
    /// verdict INCONCLUSIVE (incomplete). The limit is small because a single timer that resends
    /// messages is enough to produce every combination of queue lengths.
    pub fn queue_boundary(&self) -> Option<u32> {
        match (self.faults.network, self.faults.link_capacity) {
            (Network::Repeating, _) | (_, Some(_)) => None,
            (Network::AtMostOnce, None) => Some(2),
            (Network::Ordered { .. }, None) => Some(4),
        }
    }

    /// Describes the network and its capacity, unless the network is the default one.
    pub fn describe_network(&self) -> Option<String> {
        let network = Some(self.faults.network).filter(|network| network.has_queues())?;
        let mut words = network.to_string();
        if self.has_notices() {
            words += ", whose ends notice a broken connection";
        }
        let Some(capacity) = self.faults.link_capacity else {
            return Some(words);
        };
        let queue = network.describe_queue(capacity);
        Some(if network.is_ordered() {
            format!("{words}, where a sender waits while its link holds {queue}")
        } else {
            format!("{words}, where a link holds at most {queue}")
        })
    }

    /// True if `action` must wait because it would send on an ordered link that is full. A link
    /// with room for one message accepts all messages of a step. Otherwise a step that sends more
    /// messages than the capacity could never be taken. Notices of broken connections need no room.
    pub(crate) fn waits_for_room(&self, last: &ModelState, action: &Action) -> bool {
        let (Network::Ordered { .. }, Some(capacity)) =
            (self.faults.network, self.faults.link_capacity)
        else {
            return false;
        };
        let Some((_, effect)) = self.effect(last, action) else {
            return false;
        };
        let mut remaining = last.network.to_vec();
        if let Action::Deliver(received) = action.plain() {
            remaining = self.after_arrival(&last.network, received);
        }
        effect.sent.iter().any(|sent| {
            let queue = remaining
                .iter()
                .filter(|envelope| envelope.link() == sent.link());
            !self.faults.byzantine.contains(sent.to)
                && !self.is_unaware(&remaining, sent)
                && queue.filter(|envelope| envelope.notice.is_none()).count() >= capacity as usize
        })
    }

    /// The length of the queue to which `envelope` belongs.
    fn queue_length(&self, messages: &[Shared<DynEnvelope>], envelope: &DynEnvelope) -> u32 {
        let network = self.faults.network;
        let queue = messages
            .iter()
            .filter(|other| network.is_one_queue(envelope, other));
        queue.map(|other| other.position + 1).max().unwrap_or(0)
    }

    /// Appends each of the `sent` messages to its queue.
    pub(crate) fn enqueue(&self, before: &Messages, sent: &[Shared<DynEnvelope>]) -> Messages {
        let mut messages = before.to_vec();
        for envelope in sent {
            if self.faults.byzantine.contains(envelope.to) {
                messages.push(envelope.clone());
            } else if !self.is_unaware(before.iter(), envelope) {
                self.append(&mut messages, envelope);
            }
        }
        messages.sort_unstable();
        messages.dedup();
        Shared::new(messages)
    }

    /// Adds a message at the end of its queue, unless the queue is full or the message is a notice
    /// that would follow another. The list is left unsorted.
    pub(super) fn append(
        &self,
        messages: &mut Vec<Shared<DynEnvelope>>,
        sent: &Shared<DynEnvelope>,
    ) {
        let position = self.queue_length(messages, sent);
        let is_full = self.faults.network == Network::AtMostOnce
            && self.faults.link_capacity == Some(position);
        let is_repeated = sent.ends_connection()
            && position > 0
            && messages.contains(&sent.at_position(position - 1));
        if !is_full && !is_repeated {
            messages.push(sent.at_position(position));
        }
    }

    /// Given two lists with the same set of messages, returns true if sending either list has the
    /// same effect. On a network with queues, the order on a link or the number of copies may
    /// differ.
    pub(crate) fn queues_alike(
        &self,
        one: &[Shared<DynEnvelope>],
        other: &[Shared<DynEnvelope>],
    ) -> bool {
        let queued = |sent| self.enqueue(&Shared::new(Vec::new()), sent);
        !self.faults.network.has_queues() || queued(one) == queued(other)
    }

    /// The messages that remain when `received` leaves its queue, and takes those ahead of it
    /// along. If a notice is among those, it is not lost but overtaken.
    fn after_arrival(&self, before: &Messages, received: &DynEnvelope) -> Vec<Shared<DynEnvelope>> {
        let remaining = before.iter().filter_map(|other| {
            if !self.faults.network.is_one_queue(received, other) {
                return Some(other.clone());
            }
            if other.ends_connection() && other.position < received.position {
                return self.notice(other.from, other.to, Notice::Overtaken);
            }
            Some(other.at_position(other.position.checked_sub(received.position + 1)?))
        });
        let mut messages: Vec<_> = remaining.collect();
        messages.sort_unstable();
        // The overtaken notices of a link count as one, which keeps their number finite.
        messages.dedup();
        messages
    }

    /// Delivers a message that [is next](Self::is_next) in its queue. That is a transition even if
    /// the receiver ignores the message, since the queue advances.
    pub(crate) fn dequeue(
        &self,
        last: &ModelState,
        first: &Shared<DynEnvelope>,
        outcomes: &[usize],
    ) -> Option<ModelState> {
        if !Self::is_next(last, first) || !last.node(first.to)?.is_up() {
            return None;
        }
        last.network.binary_search(first).ok()?;
        let mut next = last.clone();
        next.network = Shared::new(self.after_arrival(&last.network, first));
        let after = self.happen(&next, first.to, &NodeInput::Message(first), outcomes);
        Some(after.unwrap_or(next))
    }

    /// Takes the messages out of `state` that neither `action` nor the messages that it has `sent`
    /// can affect, and returns them. A step copies the messages of its state, and a long run has
    /// thousands. Unless links are ordered, a message affects only its own copies.
    pub(crate) fn set_aside_messages(
        &self,
        state: &mut ModelState,
        action: &Action,
        sent: &[Shared<DynEnvelope>],
    ) -> Vec<Shared<DynEnvelope>> {
        let network = self.faults.network;
        let leaves = if let Action::Deliver(received) = action.plain() {
            network.has_queues().then_some(received)
        } else {
            None
        };
        if network.is_ordered()
            || self.reductions.obsolete.is_some()
            || sent.is_empty() && leaves.is_none()
        {
            return Vec::new();
        }
        let mut aside = state.network.take();
        let mut affected = Vec::new();
        for message in sent.iter().chain(leaves) {
            let mut copy = message.clone();
            while let Ok(place) = aside.binary_search(&copy) {
                affected.push(aside.remove(place));
                copy = copy.at_position(copy.position + 1);
            }
        }
        affected.sort_unstable();
        state.network = Shared::new(affected);
        aside
    }

    /// True if a link is cut or has a crashed node at an end, so that a reset costs no budget.
    pub(super) fn is_broken(&self, state: &ModelState, from: NodeId, to: NodeId) -> bool {
        let is_up = |node| state.node(node).is_some_and(DynNode::is_up);
        let partition = state
            .environment
            .adversary
            .partition
            .and_then(|index| self.faults.partitions.get(index));
        !is_up(from) || !is_up(to) || partition.is_some_and(|partition| partition.blocks(from, to))
    }

    /// Calls `visit` with each possible reset of an ordered link. A reset loses one message and all
    /// newer ones on its link, so there is at most one reset for each message in flight.
    pub(crate) fn offer_resets(&self, last: &ModelState, visit: &mut dyn FnMut(Action)) {
        for envelope in last.network.iter() {
            let (from, to) = envelope.link();
            if from == to || self.faults.byzantine.contains(to) {
                continue;
            }
            // The messages that survive a reset are those in the receiver's buffer, and a node
            // that is down has no buffer.
            let kept = envelope.position;
            let is_possible = kept == 0 || last.node(to).is_some_and(DynNode::is_up);
            let has_budget = last.environment.adversary.resets > 0;
            if is_possible && (has_budget || self.is_broken(last, from, to)) {
                visit(Action::Reset { from, to, kept });
            }
        }
    }

    /// The state after [`Action::Reset`]. Returns `None` if nothing is lost or no budget is left.
    pub(crate) fn reset(
        &self,
        last: &ModelState,
        from: NodeId,
        to: NodeId,
        kept: u32,
    ) -> Option<ModelState> {
        let mut next = last.clone();
        if !self.is_broken(last, from, to) {
            let resets = &mut next.environment.adversary.resets;
            *resets = resets.checked_sub(1)?;
        }
        next.lose_messages(|sent| sent.link() == (from, to) && kept <= sent.position);
        (next.network != last.network).then_some(next)
    }
}
