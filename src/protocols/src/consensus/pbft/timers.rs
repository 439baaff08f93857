//! The timers of a replica (§4.4, §4.5.2).
//!
//! The handlers of messages do not set these timers themselves. A step notes the replica's
//! [`Progress`] before it begins, and ends with [`Pbft::update_timers`], which compares that with
//! the progress afterwards.

use super::durable::Stage;
use super::keys::Keys;
use super::statements::{Sequence, View, ViewStatus};
use super::{Pbft, TimeoutReset, Timer, WhenIdle};
use crate::values::kv::RequestId;
use quorate_machine::{NodeId, Outbox, State};

/// The parts of a state that determine its timers.
#[derive(Clone, Copy, Default)]
pub(super) struct Progress {
    /// True if the replica waits for the primary, so that [`Timer::Suspect`] must be set.
    waits: bool,
    /// True if the replica waits for messages from any replica, so that [`Timer::Resend`] must be
    /// set.
    pub(super) lacks: bool,
    failed_views: u32,
    view: View,
    executed: Sequence,
    /// The oldest pending request.
    oldest: Option<(NodeId, RequestId)>,
}

impl Progress {
    /// True if the oldest request was executed since `before`, or the view or its timeout changed.
    /// If no request was pending, the execution of any batch counts.
    ///
    /// If any execution always counted, a Byzantine primary could keep its view by ordering its own
    /// batches, and starve other clients forever.
    fn has_moved_since(&self, before: &Self) -> bool {
        let is_served = match before.oldest {
            Some(_) => self.oldest != before.oldest,
            None => self.executed > before.executed,
        };
        is_served || self.failed_views != before.failed_views || self.view > before.view
    }
}

impl<K: Keys> Pbft<K> {
    /// Sets and cancels timers after a step. §4.4: the timer that suspects the primary runs while
    /// this replica waits for the primary, and restarts when the replica has moved on.
    pub(super) fn update_timers(
        &self,
        before: &Progress,
        state: &mut State<Self>,
        out: &mut Outbox<Self>,
    ) {
        let mut after = self.progress(state);
        self.shorten_timeout_if_idle(state, &mut after);
        let has_moved = after.has_moved_since(before);
        let failed_views = after.failed_views;
        // The timer's name includes its number of doublings, so a new number is another timer.
        if before.waits && (!after.waits || before.failed_views != failed_views) {
            out.cancel_timer(Timer::Suspect {
                failed_views: before.failed_views,
            });
        }
        if after.waits && (!before.waits || has_moved) {
            out.set_timer(Timer::Suspect { failed_views });
        }
        Self::update_resend_timer(before, &after, state, out);
        if after.executed > before.executed {
            self.restart_idle_timer(out);
        }
    }

    /// Starts the time after which a replica that executes nothing sends its status.
    pub(super) fn restart_idle_timer(&self, out: &mut Outbox<Self>) {
        if self.when_idle == WhenIdle::SendsStatus && self.is_replica(self.me) {
            out.set_timer(Timer::Idle);
        }
    }

    /// True if this replica waits for the primary of its view.
    ///
    /// §4.4: in a view that has started, it waits while a request or a pre-prepared batch is not
    /// executed. §4.5.2: during a view change, it waits only once a quorum has asked for the view,
    /// or for a later one.
    fn waits_for_primary(&self, state: &State<Self>) -> bool {
        let durable = &state.durable;
        if durable.status == ViewStatus::Changing {
            let changes = state.volatile.view_changes.values();
            let asking = changes.filter(|change| change.value.view >= durable.view);
            return asking.count() >= self.sizes.view_changes;
        }
        let has_open_slot = durable.slots.iter().any(|(sequence, slot)| {
            slot.stage != Stage::Committed || *sequence > durable.service.executed
        });
        (has_open_slot || !state.volatile.pending.is_empty()) && !self.awaits_state(state)
    }

    /// True if a correct replica has passed a checkpoint that this one has not reached.
    ///
    /// The votes may be for different checkpoints. Above the window only each replica's latest vote
    /// is kept, so under load those for any one checkpoint come and go, and would restart the timer
    /// before it ever fires.
    fn is_behind(&self, state: &State<Self>) -> bool {
        state.durable.service.executed < state.durable.low()
            || Self::replicas_ahead(state) >= self.sizes.honest
    }

    /// The progress of this node. A node that is only a client waits for nothing.
    pub(super) fn progress(&self, state: &State<Self>) -> Progress {
        let durable = &state.durable;
        let is_replica = self.is_replica(self.me);
        let is_changing = durable.status == ViewStatus::Changing;
        let waits = self.waits_for_primary(state);
        let lacks = waits || is_changing || self.is_behind(state) || self.awaits_state(state);
        let oldest = state.volatile.queue().next();
        Progress {
            waits: is_replica && waits,
            lacks: is_replica && lacks,
            failed_views: state.volatile.failed_views,
            view: durable.view,
            executed: durable.service.executed,
            oldest: oldest.map(|request| (request.by, request.value.request_id)),
        }
    }

    /// Implements [`TimeoutReset::AfterExecutionOrWhenIdle`], which is not in the paper.
    fn shorten_timeout_if_idle(&self, state: &mut State<Self>, progress: &mut Progress) {
        let is_idle = state.durable.status == ViewStatus::Active && !progress.waits;
        if is_idle && self.timeout_reset == TimeoutReset::AfterExecutionOrWhenIdle {
            state.volatile.failed_views = 0;
            progress.failed_views = 0;
        }
    }

    /// Runs the timer of `repair.rs` while this replica lacks messages.
    fn update_resend_timer(
        before: &Progress,
        after: &Progress,
        state: &mut State<Self>,
        out: &mut Outbox<Self>,
    ) {
        let has_moved = after.has_moved_since(before);
        if has_moved || !after.lacks {
            state.volatile.held_rounds = 0;
        }
        match (before.lacks, after.lacks) {
            (false, true) => out.set_timer(Timer::Resend),
            (true, false) => out.cancel_timer(Timer::Resend),
            // While there is progress, nothing needs to be sent again.
            (true, true) if has_moved => out.set_timer(Timer::Resend),
            (true, true) | (false, false) => {}
        }
    }
}
