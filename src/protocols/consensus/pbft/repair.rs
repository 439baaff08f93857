//! Retransmission (thesis §5.2). A replica that cannot make progress broadcasts a status message,
//! and the other replicas reply with the messages that it lacks.
//!
//! Each reply is limited in size, so that retransmission does not overload a network that is
//! already losing messages. A replica that lacks more asks again.
//!
//! On a slow link, a long message (see [`Pbft::short_bytes_max`]) is in flight for many periods of
//! the resend timer, and further copies would only delay it. So a status lists the long batches
//! that its sender already has, and the replies leave those out. Only the primary retransmits a
//! long batch without being asked, and it does so rarely. A replica that waits for a long page of a
//! state transfer waits for `fetch_ms` before it asks again.

use super::Pbft;
use alloc::vec::Vec;

use super::durable::{Durable, Stage};
use super::keys::{Keys, Signed};
use super::statements::{Batch, Commit, Message, Prepare, Sequence, View, ViewStatus};
use quorate_machine::{NodeId, NodeSet, Outbox, State};

/// The maximum number of sequence numbers whose messages are retransmitted at a time.
const SLOTS_MAX: usize = 8;
/// The maximum number of pending requests that a backup forwards to the primary at a time.
const REQUESTS_MAX: usize = 32;

impl<K: Keys> Pbft<K> {
    /// Handles the resend timer: broadcasts this replica's status, and retransmits the messages
    /// that other replicas may lack.
    pub(super) fn resend(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        self.wait_for_source(state, out);
        let durable = &state.durable;
        let fetching = state.volatile.fetching.as_ref();
        let awaits_long_page = fetching.is_some() && self.short_bytes_max < self.page_bytes_max;
        let pause_ms = if awaits_long_page {
            self.timeouts.fetch_ms
        } else {
            self.timeouts.resend_long_ms
        };
        let round = state.volatile.held_rounds.saturating_add(1);
        let is_due = pause_ms <= round.saturating_mul(self.timeouts.resend_ms);
        let mut has_long = awaits_long_page;
        // While a long page is expected, the status is held back, because the replies to it would
        // compete with the page for the link.
        if is_due || !awaits_long_page {
            out.broadcast(self.others(), &self.status(state));
            self.request_page_again(state, out);
        }
        if durable.status == ViewStatus::Changing {
            let change = self.view_change(durable);
            out.broadcast(self.others(), &Message::ViewChange(change));
        } else if !self.is_primary(durable) {
            // The primary may lack pending requests. Long requests are forwarded only in the first
            // round of each pause. If they were not forwarded at all, a client that sends its
            // request only to backups could depose a correct primary.
            let primary = self.sizes.primary(durable.view);
            let mut spent = 0;
            for request in state.volatile.queue().take(REQUESTS_MAX) {
                let bytes = request.value.operation.bytes();
                let is_long = self.short_bytes_max < bytes;
                has_long |= is_long;
                if !is_long || round == 1 && self.spend(&mut spent, bytes) {
                    out.send(primary, Message::Request(request.clone()));
                }
            }
        }
        // Settled sequence numbers are left out, because a replica that lacks them asks for them
        // with its status.
        for message in self.sent_since(durable, settled(durable)) {
            let is_long =
                matches!(&message, Message::PrePrepare { batch, .. } if self.is_long(batch));
            has_long |= is_long;
            if !is_long || is_due && self.is_primary(durable) {
                out.broadcast(self.others(), &message);
            }
        }
        state.volatile.held_rounds = if has_long && !is_due { round } else { 0 };
    }

    fn is_long(&self, batch: &Batch) -> bool {
        self.short_bytes_max < batch.bytes()
    }

    /// Adds the size of a long message to `spent`. Returns true if the message may be sent, because
    /// it is the first or the total is still within `flight_bytes_max`.
    fn spend(&self, spent: &mut usize, bytes: usize) -> bool {
        let is_first = *spent == 0;
        *spent = spent.saturating_add(bytes);
        is_first || *spent <= self.flight_bytes_max
    }

    /// Returns the status message, which reports the view and the progress of this replica.
    fn status(&self, state: &State<Self>) -> Message {
        let durable = &state.durable;
        let executed = if state.volatile.fetching.is_some() {
            Self::reached(state)
        } else {
            // A state below the low watermark would be of no use, so none is invited.
            settled(durable).max(Sequence(durable.low().0.saturating_sub(1)))
        };
        let later = durable.slots.range(executed.next()..);
        let long = later.filter(|(_, slot)| {
            let batch = self.batch(durable, &slot.digest);
            batch.is_some_and(|batch| self.is_long(batch))
        });
        Message::Status {
            view: durable.view,
            status: durable.status,
            executed,
            long_batches: long.map(|(sequence, _)| *sequence).collect(),
            declined: self.declined(state),
        }
    }

    /// Returns the pre-prepares, and this replica's prepares and commits, for up to `SLOTS_MAX`
    /// sequence numbers after `executed` in the current view. Sequence numbers whose batch this
    /// replica lacks are skipped, because it has not voted for them.
    fn sent_since(&self, durable: &Durable, executed: Sequence) -> Vec<Message> {
        let mut messages = Vec::new();
        for (sequence, slot) in durable.slots.range(executed.next()..).take(SLOTS_MAX) {
            let Some((order, batch)) = self.order_at(durable, *sequence) else {
                continue;
            };
            let assignment = order.value.0;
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

    /// Handles the status of another replica, by sending the messages that the replica lacks.
    pub(super) fn on_status(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        (view, status): (View, ViewStatus),
        executed: Sequence,
        (long_batches, declined): (&[Sequence], NodeSet),
        out: &mut Outbox<Self>,
    ) {
        if !self.is_replica(from) || from == self.me {
            return;
        }
        let durable = &state.durable;
        if durable.view < view && durable.status == ViewStatus::Active {
            // The sender is in a later view, where this replica is needed. This replica may have
            // nothing to wait for, and would then never send a status itself. So it replies with
            // its status, which acts as a request for the new-view message.
            out.send(from, self.status(state));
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
        if !declined.contains(self.me) {
            self.offer_state(state, from, executed, out);
        }
        let durable = &state.durable;
        for (sequence, snapshot) in durable.snapshots.range(durable.low()..) {
            // The sender may need this replica's vote to make the checkpoint stable.
            let checkpoint = snapshot.checkpoint();
            debug_assert!(
                *sequence == checkpoint.sequence,
                "a snapshot is keyed by its sequence number"
            );
            let checkpoint = self.keys.signed(self.me, checkpoint);
            out.send(from, Message::Checkpoint(checkpoint));
        }
        if durable.status == ViewStatus::Active {
            // A replica that is in another view, or needs a state transfer first, might drop every
            // copy of a long batch, so it is sent none.
            let takes_batches = view == durable.view && durable.low() <= executed;
            let mut spent = 0;
            for message in self.sent_since(durable, executed) {
                if let Message::PrePrepare { order, batch } = &message
                    && self.is_long(batch)
                {
                    let lacks = takes_batches && !long_batches.contains(&order.value.0.sequence);
                    if !lacks || !self.spend(&mut spent, batch.bytes()) {
                        continue;
                    }
                }
                out.send(from, message);
            }
        }
    }
}

/// Returns the sequence number up to which a replica needs no more votes. This can be lower than
/// the last executed one, because a new view orders executed batches again.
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
