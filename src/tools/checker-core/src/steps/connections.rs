//! Connections that break, and the disconnect notification (*notice*) that both ends get: see
//! [`notices_broken_connections`](crate::model::ClusterModel::notices_broken_connections).
//!
//! A *notice* begins as an entry in the queue of an ordered link, where it marks the end of a
//! connection. The messages ahead of it were sent on that connection, and those behind it on a
//! later one:
//!
//! ```text
//! from n0 to n1:  A B notice C     n1 may receive A, or A and B, or neither. Then it gets the
//! from n1 to n0:  (empty)          notice and C. n0 has had its notice, and so could send C.
//! ```
//!
//! The notice and C may arrive in either order, since a node may accept a new connection before it
//! learns that the old one is dead. If C comes first, the notice is *overtaken*: it leaves the
//! queue, and may arrive at any later time. n1 then answers on the new connection.
//!
//! The search runs a faster, equivalent implementation, `engine/successors/queues.rs`.

use quorate_machine::{NodeId, NodeSet};

use crate::models::DynModel;
use crate::states::action::Action;
use crate::states::state::{DynEnvelope, DynNode, ModelState, Notice};
use crate::values::value::Shared;

/// The notices that stand ahead of `envelope` in the queue of its link.
pub(crate) fn notices_ahead<'a>(
    state: &'a ModelState,
    envelope: &'a DynEnvelope,
) -> impl Iterator<Item = &'a Shared<DynEnvelope>> {
    state.network.iter().filter(|other| {
        other.ends_connection()
            && other.link() == envelope.link()
            && other.position < envelope.position
    })
}

impl DynModel {
    /// True if the nodes are told of broken connections.
    pub(crate) fn has_notices(&self) -> bool {
        self.faults.notice.is_some()
    }

    /// The notice for `to` that its connection to `from` has broken, if the model has notices.
    pub(crate) fn notice(
        &self,
        from: NodeId,
        to: NodeId,
        kind: Notice,
    ) -> Option<Shared<DynEnvelope>> {
        Some(Shared::new(DynEnvelope {
            to,
            from,
            position: 0,
            message: self.faults.notice.clone()?,
            notice: Some(kind),
        }))
    }

    /// True if the sender of `sent` still writes to a connection that has broken: it has received
    /// neither the notice, nor a message on a later connection.
    pub(crate) fn is_unaware<'a>(
        &self,
        in_flight: impl IntoIterator<Item = &'a Shared<DynEnvelope>>,
        sent: &DynEnvelope,
    ) -> bool {
        let is_pending = |envelope: &Shared<DynEnvelope>| {
            envelope.link() == (sent.to, sent.from) && envelope.ends_connection()
        };
        self.has_notices() && in_flight.into_iter().any(is_pending)
    }

    /// True if `envelope` may be the next to arrive on its link, unless a partition blocks it.
    /// Besides the head of a queue, that is so for the first notice, and for the first message of
    /// each later connection. The messages ahead of these are then lost.
    pub(crate) fn is_next(state: &ModelState, envelope: &DynEnvelope) -> bool {
        if envelope.position == 0 {
            return true;
        }
        let mut ends = notices_ahead(state, envelope);
        if envelope.ends_connection() {
            ends.next().is_none()
        } else {
            ends.any(|end| end.position + 1 == envelope.position)
        }
    }

    /// All nodes but the Byzantine ones, whose messages are never queued.
    pub fn correct_nodes(&self) -> NodeSet {
        NodeSet::first(self.len()).difference(self.faults.byzantine)
    }

    /// Breaks the connection between two nodes. An end that runs will get a notice, and an end that
    /// is down loses the messages to it.
    pub(crate) fn break_connection(&self, state: &mut ModelState, one: NodeId, other: NodeId) {
        for (from, to) in [(one, other), (other, one)] {
            if !state.node(to).is_some_and(DynNode::is_up) {
                state.lose_messages(|sent| sent.link() == (from, to));
            } else if let Some(notice) = self.notice(from, to, Notice::Queued) {
                let mut messages = state.network.to_vec();
                self.append(&mut messages, &notice);
                messages.sort_unstable();
                state.network = Shared::new(messages);
            }
        }
    }

    /// True if the newest message from `from` to `to` cannot arrive now, so that its connection
    /// may time out.
    fn is_stuck(&self, state: &ModelState, from: NodeId, to: NodeId) -> bool {
        let newest = state
            .network
            .iter()
            .rfind(|envelope| envelope.is_queued_on((from, to)));
        newest.is_some_and(|sent| sent.notice.is_none()) && self.is_broken(state, from, to)
    }

    /// Calls `visit` with a break of each connection.
    pub(crate) fn offer_disconnections(&self, last: &ModelState, visit: &mut dyn FnMut(Action)) {
        let nodes = self.correct_nodes();
        for one in nodes {
            for other in nodes.iter().filter(|other| one < *other) {
                if self.disconnect(last, one, other).is_some() {
                    visit(Action::Disconnect(one, other));
                }
            }
        }
    }

    /// The state after [`Action::Disconnect`]. Returns `None` if the connection has broken already,
    /// or if no budget is left.
    pub(crate) fn disconnect(
        &self,
        last: &ModelState,
        one: NodeId,
        other: NodeId,
    ) -> Option<ModelState> {
        let mut next = last.clone();
        if !self.is_stuck(last, one, other) && !self.is_stuck(last, other, one) {
            let is_up = |node| last.node(node).is_some_and(DynNode::is_up);
            let resets = &mut next.environment.adversary.resets;
            *resets = resets
                .checked_sub(1)
                .filter(|_| is_up(one) && is_up(other))?;
        }
        self.break_connection(&mut next, one, other);
        (next.network != last.network).then_some(next)
    }
}
