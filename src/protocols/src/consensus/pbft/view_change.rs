//! View changes (§4.4).
//!
//! A replica that suspects the primary leaves the view: it accepts no more pre-prepares (also
//! called orders), and signs a *view change* message for the next view. This message contains the
//! replica's last stable checkpoint with its proof, and the set P: a certificate for every later
//! sequence number at which the replica prepared a batch. The primary of the next view collects the
//! view changes of a quorum, called V. From V it derives the set O of pre-prepares with which the
//! view starts:
//!
//! - O covers the sequence numbers after the latest stable checkpoint in V, up to the highest one
//!   in any certificate.
//! - Each sequence number gets the batch of its certificate *with the highest view*, or the null
//!   request if no replica in V prepared a batch there.
//!
//! **Nothing executed is lost.** A batch is executed only after a quorum has prepared it. Two
//! quorums share f + 1 replicas, so V contains the view change of a correct replica with a
//! certificate for that batch, unless a checkpoint covers the batch. Certificates of other batches
//! for the same sequence number can only be from earlier views: every later view had to start with
//! the executed batch, by the same argument. Hence the certificate with the highest view names the
//! executed batch.
//!
//! **The new primary need not be trusted.** The *new view* message contains V, and each backup
//! derives O from it again. A backup refuses the view if O differs, if a signature is invalid, or
//! if a certificate does not prove what it claims. A Byzantine primary tries each of these in the
//! model `pbft/deployed-n2-view-change-byzantine-n1`.
//!
//! **A view eventually succeeds** (§4.5.2). The timeout doubles with each view that executes
//! nothing. A replica follows f + 1 others into a later view without waiting for its timer, because
//! at least one of them is correct. A replica that has asked for a view starts its timer only when
//! a quorum has asked for that view too. Otherwise a replica that is cut off would advance through
//! the views alone, and when the others needed it, they would reach its view only after all the
//! doubled timeouts in between (see the model `pbft/times-out-alone`). View changes for later views
//! count towards this quorum, because their senders no longer retransmit their earlier ones. The
//! timeout returns to its shortest value once a view works ([`super::TimeoutReset`]).

use alloc::sync::Arc;
use alloc::vec::Vec;

use super::durable::Durable;
use super::keys::{Digest, Keys, Signature, Signed};
use super::statements::{
    Assignment, Certificate, Message, NewView, PrePrepare, Prepare, Sequence, Stable, View,
    ViewChange, ViewStatus,
};
use super::{Event, Pbft};
use quorate_machine::{Map, NodeId, Outbox, State};

impl<K: Keys> Pbft<K> {
    /// §4.4: if its timer expires in view v, a replica starts a view change to view v + 1.
    pub(super) fn on_suspect_timeout(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let before = self.progress(state);
        let next = state.durable.view.next();
        self.start_view_change(state, next, out);
        self.update_timers(&before, state, out);
    }

    /// §4.4: a replica "stops accepting messages (other than checkpoint, view-change, and new-view
    /// messages) and multicasts a view-change" for `view`.
    fn start_view_change(&self, state: &mut State<Self>, view: View, out: &mut Outbox<Self>) {
        debug_assert!(view > state.durable.view, "views only grow");
        state.durable.view = view;
        state.durable.status = ViewStatus::Changing;
        state.durable.new_view = None;
        state.volatile.failed_views = state.volatile.failed_views.saturating_add(1);
        Self::clear_view(state);
        let changes = &mut state.volatile.view_changes;
        changes.retain(|_, change| change.value.view >= view);
        let change = self.view_change(&state.durable);
        out.broadcast(self.others(), &Message::ViewChange(change.clone()));
        state.volatile.view_changes.insert(self.me, change);
        self.try_begin_view(state, out);
    }

    /// Builds and signs this replica's ⟨VIEW-CHANGE, v, n, C, P, i⟩ message from its log.
    pub(super) fn view_change(&self, durable: &Durable) -> Signed<ViewChange> {
        let change = ViewChange {
            view: durable.view,
            stable: durable.stable.clone(),
            prepared: durable.certificates.values().cloned().collect(),
        };
        self.keys.signed(self.me, change)
    }

    /// §4.4: a replica collects the valid view changes of the others. §4.5.2: once f + 1 replicas
    /// have asked for later views, it asks for the lowest of those views, "even if its timer has
    /// not expired".
    pub(super) fn on_view_change(
        &self,
        state: &mut State<Self>,
        change: Signed<ViewChange>,
        out: &mut Outbox<Self>,
    ) {
        let view = change.value.view;
        let is_old = state.durable.is_past_start_of(view);
        let known = state.volatile.view_changes.get(&change.by);
        let is_known = known.is_some_and(|known| view <= known.value.view);
        if is_old || is_known || change.by == self.me || !self.is_valid(&change) {
            return;
        }
        state.volatile.view_changes.insert(change.by, change);
        let changes = state.volatile.view_changes.values();
        let later: Vec<View> = changes
            .map(|change| change.value.view)
            .filter(|view| *view > state.durable.view)
            .collect();
        match later.iter().min() {
            Some(next) if later.len() >= self.sizes.honest => {
                self.start_view_change(state, *next, out);
            }
            Some(_) | None => self.try_begin_view(state, out),
        }
    }

    /// §4.4: when the primary of the new view has 2f view changes of other replicas, it multicasts
    /// ⟨NEW-VIEW, v, V, O⟩, and enters the view.
    fn try_begin_view(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let view = state.durable.view;
        if state.durable.status == ViewStatus::Active || !self.is_primary(&state.durable) {
            return;
        }
        let left = state.volatile.view_changes.iter();
        let mut changes: Map<NodeId, Signed<ViewChange>> = left
            .filter(|(node, change)| **node != self.me && change.value.view == view)
            .take(self.sizes.view_changes.saturating_sub(1))
            .map(|(node, change)| (*node, change.clone()))
            .collect();
        changes.insert(self.me, self.view_change(&state.durable));
        if changes.len() < self.sizes.view_changes {
            return;
        }
        let (_, carried) = self.carried_over(&changes);
        let pre_prepares: Vec<(Assignment, Signature)> = carried
            .into_iter()
            .map(|(sequence, digest)| {
                let assignment = Assignment {
                    view,
                    sequence,
                    digest,
                };
                (assignment, self.keys.sign(&PrePrepare(assignment)))
            })
            .collect();
        let new_view = NewView {
            view,
            changes,
            pre_prepares,
        };
        let new_view = self.keys.signed(self.me, new_view);
        out.broadcast(self.others(), &Message::NewView(new_view.clone()));
        self.enter_view(state, new_view, out);
        self.order(state, out);
    }

    /// §4.4: computes the set O, with which a new view must start, from the view changes V.
    ///
    /// Returns the latest stable checkpoint in V, which is at the paper's min-s, and a digest for
    /// each later sequence number up to max-s, the highest one that was prepared. Each digest is
    /// that "of the request … in the pre-prepare message … with the highest view number", or that
    /// of the null request if there is no such message.
    pub fn carried_over(
        &self,
        changes: &Map<NodeId, Signed<ViewChange>>,
    ) -> (Option<Stable>, Vec<(Sequence, Digest)>) {
        let stable = changes
            .values()
            .filter_map(|change| change.value.stable.clone())
            .max_by_key(|stable| stable.checkpoint.sequence);
        let min = stable
            .as_ref()
            .map_or(Sequence::default(), |stable| stable.checkpoint.sequence);
        let prepared: Vec<Assignment> = changes
            .values()
            .flat_map(|change| &change.value.prepared)
            .map(|proof| proof.assignment)
            .collect();
        let max = prepared
            .iter()
            .map(|assignment| assignment.sequence)
            .max()
            .unwrap_or_default();
        let mut carried = Vec::new();
        for sequence in (min.next().0..=max.0).map(Sequence) {
            let here = prepared.iter().filter(|one| one.sequence == sequence);
            // A batch that may have been executed has the certificate with the highest view.
            let latest = here.max_by_key(|one| one.view);
            let digest = latest.map_or_else(|| self.null(), |one| one.digest);
            carried.push((sequence, digest));
        }
        (stable, carried)
    }

    /// §4.4: "a backup accepts a new-view message … if it is signed properly, if the view-change
    /// messages it contains are valid for view v+1, and if the set O is correct".
    pub(super) fn on_new_view(
        &self,
        state: &mut State<Self>,
        new_view: Signed<NewView>,
        out: &mut Outbox<Self>,
    ) {
        let NewView { view, changes, .. } = &new_view.value;
        let is_old = state.durable.is_past_start_of(*view);
        if is_old || *view == View::default() || new_view.by != self.sizes.primary(*view) {
            return;
        }
        let is_quorum = changes.len() == self.sizes.view_changes;
        if !is_quorum || new_view.by == self.me || !self.keys.is_genuine(&new_view) {
            return;
        }
        let valid = |(node, change): (&NodeId, &Signed<ViewChange>)| {
            change.by == *node && change.value.view == *view && self.is_valid(change)
        };
        if !changes.iter().all(valid) || !self.is_obliged(&new_view.value) {
            return;
        }
        self.enter_view(state, new_view, out);
    }

    /// §4.4: a replica enters the new view, and adds the pre-prepares in O to its log. A backup
    /// multicasts a prepare for each of them.
    fn enter_view(
        &self,
        state: &mut State<Self>,
        new_view: Signed<NewView>,
        out: &mut Outbox<Self>,
    ) {
        let NewView {
            view,
            changes,
            pre_prepares,
        } = new_view.value.clone();
        state.durable.view = view;
        state.durable.status = ViewStatus::Active;
        state.durable.new_view = Some(Arc::new(new_view));
        Self::clear_view(state);
        let collected = &mut state.volatile.view_changes;
        collected.retain(|_, change| change.value.view > view);
        out.emit(Event::Entered { view });
        // A checkpoint that is stable at another replica is stable here too (§4.4). A replica that
        // has not reached the checkpoint requests a state transfer, and executes nothing until it
        // has that state.
        let (stable, _) = self.carried_over(&changes);
        if let Some(stable) = stable
            && stable.checkpoint.sequence > state.durable.low()
        {
            // A primary must not order requests yet: the numbers after the checkpoint look unused
            // until the view's pre-prepares are in their slots.
            self.adopt_checkpoint(state, stable, out);
        }
        let is_primary = self.is_primary(&state.durable);
        for (assignment, signature) in pre_prepares {
            if !self.is_within(state.durable.low(), assignment.sequence) {
                continue; // Covered by the checkpoint.
            }
            self.accept(state, assignment, signature, None, out);
            if is_primary {
                self.repeat_batch(&state.durable, assignment.sequence, out);
            }
        }
    }

    /// Drops the orders and votes of a view that has ended.
    fn clear_view(state: &mut State<Self>) {
        state.durable.slots = Map::default();
        state.volatile.votes = Map::default();
    }

    /// Restores this replica's own view change after a crash. Signing is deterministic, so the same
    /// message can be built again from the log.
    pub(super) fn restore_view_change(&self, state: &mut State<Self>) {
        if state.durable.status == ViewStatus::Changing {
            let change = self.view_change(&state.durable);
            state.volatile.view_changes.insert(self.me, change);
        }
    }
}

/// The checks that let a replica believe a view change or a new view, whoever has sent it.
impl<K: Keys> Pbft<K> {
    /// True if every claim of the view change is proved by signatures.
    fn is_valid(&self, change: &Signed<ViewChange>) -> bool {
        let ViewChange {
            view,
            stable,
            prepared,
        } = &change.value;
        let low = stable
            .as_ref()
            .map_or(Sequence::default(), |stable| stable.checkpoint.sequence);
        let places = prepared.iter().map(|proof| proof.assignment.sequence);
        // Strictly increasing sequence numbers mean at most one certificate for each.
        let ordered = places
            .clone()
            .zip(places.skip(1))
            .all(|(one, next)| one < next);
        self.is_replica(change.by)
            && ordered
            && stable.as_ref().is_none_or(|stable| self.is_stable(stable))
            && prepared.iter().all(|certificate| {
                let Assignment {
                    view: then,
                    sequence,
                    ..
                } = certificate.assignment;
                then < *view && self.is_within(low, sequence) && self.is_prepared(certificate)
            })
            && self.keys.is_genuine(change)
    }

    /// True if the certificate proves that its batch was prepared.
    fn is_prepared(&self, certificate: &Certificate) -> bool {
        let Certificate {
            assignment,
            pre_prepare,
            prepares,
        } = certificate;
        let primary = self.sizes.primary(assignment.view);
        let mut backups = self.sizes.replicas;
        backups.remove(primary);
        let enough = self.sizes.prepares;
        self.keys
            .verify(primary, &PrePrepare(*assignment), pre_prepare)
            && self
                .keys
                .proves(prepares, &Prepare(*assignment), backups, enough)
    }

    /// True if `new_view` has exactly the pre-prepares that follow from its view changes, each
    /// signed by the new primary.
    fn is_obliged(&self, new_view: &NewView) -> bool {
        let (_, carried) = self.carried_over(&new_view.changes);
        let primary = self.sizes.primary(new_view.view);
        carried.len() == new_view.pre_prepares.len()
            && new_view.pre_prepares.iter().zip(&carried).all(
                |((assignment, signature), (sequence, digest))| {
                    let obliged = Assignment {
                        view: new_view.view,
                        sequence: *sequence,
                        digest: *digest,
                    };
                    *assignment == obliged
                        && self.keys.verify(primary, &PrePrepare(obliged), signature)
                },
            )
    }
}
