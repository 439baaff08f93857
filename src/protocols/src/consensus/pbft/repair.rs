//! Retransmission (thesis §5.2). A replica that cannot make progress broadcasts a status message,
//! and the other replicas reply with the messages that it lacks.
//!
//! A replica that has missed *all* messages of a batch waits for nothing, and in an idle cluster no
//! later batch shows it the gap. So a replica also sends its status while it executes nothing, at
//! longer intervals (the model `pbft/silent-when-idle` shows why).
//!
//! Each reply is limited in size, so that retransmission does not overload a network that is
//! already losing messages. A replica that lacks more asks again.
//!
//! On a slow link, a long message (see [`Pbft::short_bytes_max`]) is in flight for many periods of
//! the resend timer, and further copies would only delay it. So a status lists the long batches
//! that its sender already has, and the replies leave those out. Only the primary retransmits a
//! long batch without being asked, and it does so rarely. A replica that waits for long parts of a
//! state transfer waits for `fetch_ms` before it asks again.

use alloc::vec::Vec;

use super::durable::{Durable, Stage};
use super::keys::{Keys, Signed};
use super::statements::{Batch, Commit, Message, Prepare, Sequence, View, ViewStatus};
use super::{Pbft, Timer};
use quorate_machine::{NodeId, NodeSet, Outbox, State};

/// The fields of a [`Message::Status`] that another replica has sent.
pub(super) struct Report {
    pub(super) view: View,
    pub(super) status: ViewStatus,
    pub(super) executed: Sequence,
    pub(super) long_batches: Vec<Sequence>,
    pub(super) declined: NodeSet,
}

/// The side of the replica that waits.
impl<K: Keys> Pbft<K> {
    /// Broadcasts this replica's status, and retransmits the messages that other replicas may lack.
    pub(super) fn on_resend_timeout(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        self.wait_for_source(state, out);
        let durable = &state.durable;
        let fetching = state.volatile.fetching.as_ref();
        let awaits_long_parts = fetching.is_some() && self.transfer_bytes > self.short_bytes_max;
        let pause_ms = if awaits_long_parts {
            self.timeouts.fetch_ms
        } else {
            self.timeouts.resend_long_ms
        };
        let round = state.volatile.held_rounds.saturating_add(1);
        let is_due = round.saturating_mul(self.timeouts.resend_ms) >= pause_ms;
        let mut has_long = awaits_long_parts;
        // While long parts are expected, the status is held back, because the replies to it would
        // compete with the parts for the link.
        if is_due || !awaits_long_parts {
            out.broadcast(self.others(), &self.status(state));
            self.request_parts_again(state, out);
        }
        if durable.status == ViewStatus::Changing {
            let change = self.view_change(durable);
            out.broadcast(self.others(), &Message::ViewChange(change));
        } else if !self.is_primary(durable) {
            has_long |= self.forward_pending(state, round, out);
        }
        has_long |= self.repeat_unsettled(durable, is_due, out);
        state.volatile.held_rounds = if has_long && !is_due { round } else { 0 };
        if self.progress(state).lacks {
            out.set_timer(Timer::Resend);
        }
    }

    /// Broadcasts the status of a replica that knows of nothing that it lacks.
    pub(super) fn on_idle_timeout(&self, state: &State<Self>, out: &mut Outbox<Self>) {
        // Otherwise the resend timer runs, which knows when a status would delay a transfer.
        if !self.progress(state).lacks {
            out.broadcast(self.others(), &self.status(state));
        }
        self.restart_idle_timer(out);
    }

    /// Returns the status message, which reports the view and the progress of this replica.
    fn status(&self, state: &State<Self>) -> Message {
        let durable = &state.durable;
        let executed = if state.volatile.fetching.is_some() {
            Self::reached(state)
        } else {
            // A state below the low watermark would be of no use, so the status does not ask for
            // one.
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

    /// Forwards a backup's pending requests to the primary, which may lack them. Returns true if
    /// one of them is long.
    ///
    /// Long requests are forwarded only in the first round of each pause. If they were not
    /// forwarded at all, a client that sends its request only to backups could depose a correct
    /// primary.
    fn forward_pending(&self, state: &State<Self>, round: u32, out: &mut Outbox<Self>) -> bool {
        let primary = self.sizes.primary(state.durable.view);
        let mut has_long = false;
        let mut spent = 0;
        for request in state.volatile.queue().take(self.forwarded_max) {
            let bytes = request.value.operation.bytes();
            let is_long = bytes > self.short_bytes_max;
            has_long |= is_long;
            if !is_long || round == 1 && self.spend(&mut spent, bytes) {
                out.send(primary, Message::Request(request.clone()));
            }
        }
        has_long
    }

    /// Broadcasts the pre-prepares and this replica's votes for the sequence numbers that still
    /// need votes. A replica that lacks earlier ones asks for them with its status.
    ///
    /// Only the primary sends long batches, and only if `is_due`. Returns true if a batch is long.
    fn repeat_unsettled(&self, durable: &Durable, is_due: bool, out: &mut Outbox<Self>) -> bool {
        let mut has_long = false;
        for message in self.sent_since(durable, settled(durable)) {
            let is_long =
                matches!(&message, Message::PrePrepare { batch, .. } if self.is_long(batch));
            has_long |= is_long;
            if !is_long || is_due && self.is_primary(durable) {
                out.broadcast(self.others(), &message);
            }
        }
        has_long
    }

    /// Broadcasts a pre-prepare of a new view with its batch, because backups may lack the batch.
    /// The caller has checked that this node is the primary.
    pub(super) fn repeat_batch(
        &self,
        durable: &Durable,
        sequence: Sequence,
        out: &mut Outbox<Self>,
    ) {
        if let Some((order, batch)) = self.order_at(durable, sequence)
            && !batch.0.is_empty()
        {
            out.broadcast(self.others(), &Message::PrePrepare { order, batch });
        }
    }
}

/// The side of the replicas that answer.
impl<K: Keys> Pbft<K> {
    /// Thesis §5.2: a replica answers a status with the messages that the sender lacks.
    pub(super) fn on_status(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        theirs: &Report,
        out: &mut Outbox<Self>,
    ) {
        if !self.is_peer(from) {
            return;
        }
        self.repair_view(state, from, theirs, out);
        if !theirs.declined.contains(self.me) {
            self.offer_state(state, from, theirs.executed, out);
        }
        self.repair_checkpoints(&state.durable, from, out);
        if state.durable.status == ViewStatus::Active {
            self.repair_log(&state.durable, from, theirs, out);
        }
    }

    /// Sends the messages that bring this replica and `to` into the same view.
    fn repair_view(
        &self,
        state: &State<Self>,
        to: NodeId,
        theirs: &Report,
        out: &mut Outbox<Self>,
    ) {
        let durable = &state.durable;
        if theirs.view > durable.view && durable.status == ViewStatus::Active {
            // The sender is in a later view, where this replica is needed. This replica may have
            // nothing to wait for, and would then never send a status itself. So it replies with
            // its status, which acts as a request for the new-view message.
            out.send(to, self.status(state));
        }
        if durable.status == ViewStatus::Changing && theirs.view <= durable.view {
            let change = self.view_change(durable);
            out.send(to, Message::ViewChange(change));
        }
        let is_outside = theirs.view < durable.view
            || theirs.view == durable.view && theirs.status == ViewStatus::Changing;
        if let Some(new_view) = &durable.new_view
            && is_outside
        {
            out.send(to, Message::NewView(Signed::clone(new_view)));
        }
    }

    /// Sends this replica's checkpoint votes, which `to` may need to make a checkpoint stable.
    fn repair_checkpoints(&self, durable: &Durable, to: NodeId, out: &mut Outbox<Self>) {
        for (sequence, snapshot) in durable.snapshots.range(durable.low()..) {
            let checkpoint = snapshot.checkpoint();
            debug_assert!(
                *sequence == checkpoint.sequence,
                "a snapshot is keyed by its sequence number"
            );
            let checkpoint = self.keys.signed(self.me, checkpoint);
            out.send(to, Message::Checkpoint(checkpoint));
        }
    }

    /// Sends the pre-prepares and this replica's votes for the sequence numbers that `to` still
    /// needs.
    fn repair_log(&self, durable: &Durable, to: NodeId, theirs: &Report, out: &mut Outbox<Self>) {
        // A replica that is in another view, or needs a state transfer first, might drop every copy
        // of a long batch, so it is sent none.
        let takes_batches = theirs.view == durable.view && theirs.executed >= durable.low();
        let mut spent = 0;
        for message in self.sent_since(durable, theirs.executed) {
            if let Message::PrePrepare { order, batch } = &message
                && self.is_long(batch)
            {
                let has_batch = theirs.long_batches.contains(&order.value.0.sequence);
                if !takes_batches || has_batch || !self.spend(&mut spent, batch.bytes()) {
                    continue;
                }
            }
            out.send(to, message);
        }
    }
}

/// The helpers of both sides.
impl<K: Keys> Pbft<K> {
    /// Returns the pre-prepares, and this replica's prepares and commits, for up to
    /// [`Pbft::resent_slots_max`] sequence numbers after `executed` in the current view. Sequence
    /// numbers whose batch this replica lacks are skipped, because it has not voted for them.
    fn sent_since(&self, durable: &Durable, executed: Sequence) -> Vec<Message> {
        let mut messages = Vec::new();
        let later = durable.slots.range(executed.next()..);
        for (sequence, slot) in later.take(self.resent_slots_max) {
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

    fn is_long(&self, batch: &Batch) -> bool {
        batch.bytes() > self.short_bytes_max
    }

    /// Adds the size of a long message to `spent`. Returns true if the message may be sent, because
    /// it is the first or the total is still within `flight_bytes_max`.
    fn spend(&self, spent: &mut usize, bytes: usize) -> bool {
        let is_first = *spent == 0;
        *spent = spent.saturating_add(bytes);
        is_first || *spent <= self.flight_bytes_max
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
