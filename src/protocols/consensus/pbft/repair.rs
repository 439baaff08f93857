//! Retransmission (thesis §5.2). A replica that waits for something sends its status, and others send what it
//! lacks.
//!
//! Each answer is small, so that repair does not overload a network that loses messages. A replica that lacks
//! more asks again.

use super::Pbft;
use alloc::vec::Vec;

use super::durable::{Durable, Stage};
use super::keys::{Keys, Signed};
use super::statements::{Commit, Message, Prepare, Sequence, View, ViewStatus};
use quorate_machine::{NodeId, Outbox, State};

/// The largest number of sequence numbers covered by one answer.
const SLOTS_MAX: usize = 8;
/// The largest number of requests forwarded at a time.
const REQUESTS_MAX: usize = 32;

impl<K: Keys> Pbft<K> {
    /// Sends the status of this replica, and again what others may lack.
    pub(super) fn resend(&self, state: &State<Self>, out: &mut Outbox<Self>) {
        let durable = &state.durable;
        out.broadcast(self.others(), &Self::status(state));
        if let Some(fetching) = &state.volatile.fetching {
            let (checkpoint, index) = (fetching.stable.checkpoint, fetching.pages);
            out.broadcast(self.others(), &Message::Fetch { checkpoint, index });
        }
        if durable.status == ViewStatus::Changing {
            let change = self.view_change(durable);
            out.broadcast(self.others(), &Message::ViewChange(change));
        } else if !self.is_primary(durable) {
            // The primary may lack pending requests.
            let primary = self.sizes.primary(durable.view);
            for request in state.volatile.queue().take(REQUESTS_MAX) {
                out.send(primary, Message::Request(request.clone()));
            }
        }
        // Replicas that lack executed batches ask for them.
        for message in self.sent_since(durable, settled(durable)) {
            out.broadcast(self.others(), &message);
        }
    }

    /// The view and the progress of this replica.
    fn status(state: &State<Self>) -> Message {
        Message::Status {
            view: state.durable.view,
            status: state.durable.status,
            executed: if state.volatile.fetching.is_some() {
                Self::reached(state)
            } else {
                settled(&state.durable)
            },
        }
    }

    /// The messages that this replica sent in its view for the next sequence numbers after `executed`. It
    /// sent none for a batch that it does not have.
    fn sent_since(&self, durable: &Durable, executed: Sequence) -> Vec<Message> {
        let mut messages = Vec::new();
        for (sequence, slot) in durable.slots.range(executed.next()..).take(SLOTS_MAX) {
            let Some((assignment, order, Some(batch))) = self.order_at(durable, *sequence) else {
                continue;
            };
            messages.push(Message::PrePrepare { order, batch });
            if !self.is_primary(durable) {
                let prepare = self.keys.signed(self.me, Prepare(assignment));
                messages.push(Message::Prepare(prepare));
            }
            if slot.stage != Stage::PrePrepared {
                let commit = self.keys.signed(self.me, Commit(assignment));
                messages.push(Message::Commit(commit));
            }
        }
        messages
    }

    /// Sends another replica what it lacks.
    pub(super) fn on_status(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        (view, status): (View, ViewStatus),
        executed: Sequence,
        out: &mut Outbox<Self>,
    ) {
        if !self.is_replica(from) || from == self.me {
            return;
        }
        let durable = &state.durable;
        if durable.view < view && durable.status == ViewStatus::Active {
            // This replica waits for nothing, but is needed in the later view. Its status requests the
            // new-view message.
            out.send(from, Self::status(state));
        }
        if durable.status == ViewStatus::Changing && view <= durable.view {
            let change = self.view_change(durable);
            out.send(from, Message::ViewChange(change));
        }
        let is_outside =
            view < durable.view || view == durable.view && status == ViewStatus::Changing;
        if let Some(new_view) = &durable.new_view
            && is_outside
        {
            out.send(from, Message::NewView(Signed::clone(new_view)));
        }
        if executed < durable.low() {
            self.send_state(durable, from, out);
        }
        for (sequence, snapshot) in durable.snapshots.range(durable.low()..) {
            // Its vote may be missing for a stable checkpoint.
            let checkpoint = snapshot.checkpoint();
            debug_assert!(
                *sequence == checkpoint.sequence,
                "a snapshot is keyed by its sequence number"
            );
            let checkpoint = self.keys.signed(self.me, checkpoint);
            out.send(from, Message::Checkpoint(checkpoint));
        }
        if durable.status == ViewStatus::Active {
            for message in self.sent_since(durable, executed) {
                out.send(from, message);
            }
        }
    }
}

/// The sequence number up to which a replica needs no more votes. A new view orders executed batches again.
fn settled(durable: &Durable) -> Sequence {
    let executed = durable.service.executed;
    let open = durable
        .slots
        .range(..=executed)
        .find(|(_, slot)| slot.stage != Stage::Committed);
    open.map_or(executed, |(sequence, _)| {
        Sequence(sequence.0.saturating_sub(1))
    })
}
