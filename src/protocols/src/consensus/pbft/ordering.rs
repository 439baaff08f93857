//! Normal operation (§4.2). The primary assigns a sequence number to a batch in a pre-prepare
//! message, which this code also calls an *order*. Backups accept the order by sending a prepare,
//! so that no other batch can be prepared at that sequence number in this view. A replica that
//! knows that a quorum has accepted the order sends a commit. After a quorum of commits, the batch
//! survives any view change, and is executed.

use alloc::vec::Vec;

use super::batching::is_too_large;
use super::durable::{Durable, Slot, Stage};
use super::keys::{Keys, Signature, Signed};
use super::service::client;
use super::statements::{
    Assignment, Batch, Certificate, Commit, Message, PrePrepare, Prepare, Request, Sequence,
    ViewStatus,
};
use super::{Event, Pbft};
use quorate_machine::{Map, NodeId, NodeSet, Outbox, State};

impl<K: Keys> Pbft<K> {
    /// §4.1: a replica answers a request again if it has executed the request. Otherwise the
    /// primary orders the request, and a backup relays it to the primary.
    pub(super) fn on_request(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        request: Signed<Request>,
        out: &mut Outbox<Self>,
    ) {
        if !self.is_valid_request(state, &request) {
            return;
        }
        if state.durable.service.is_done(&request) {
            return self.answer(state, &request, out);
        }
        if !state.volatile.enqueue(&request, self.pending_max) {
            return; // The client will retry.
        }
        if self.is_primary(&state.durable) {
            self.order(state, out);
        } else if !self.is_replica(from) {
            let primary = self.sizes.primary(state.durable.view);
            out.send(primary, Message::Request(request));
        }
    }

    /// True if the request fits into a batch, and its client has signed it.
    fn is_valid_request(&self, state: &State<Self>, request: &Signed<Request>) -> bool {
        if is_too_large(&request.value.operation) {
            return false;
        }
        // Pending requests were verified when they arrived.
        let is_known = state.volatile.pending.get(&client(request)) == Some(request);
        is_known || self.keys.is_genuine(request)
    }

    /// §4.2: the primary assigns the next sequence number to a request, multicasts a pre-prepare,
    /// and appends it to its log. The caller has checked that this node is the primary.
    pub(super) fn order(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        if state.durable.status == ViewStatus::Changing {
            return; // The requests stay pending until the view starts.
        }
        while let Some(sequence) = self.next_sequence(&state.durable)
            && let Some(batch) = self.next_batch(state, sequence)
        {
            let assignment = Assignment {
                view: state.durable.view,
                sequence,
                digest: self.keys.digest(&batch),
            };
            let order = self.keys.signed(self.me, PrePrepare(assignment));
            let message = Message::PrePrepare {
                order: order.clone(),
                batch: batch.clone(),
            };
            out.broadcast(self.others(), &message);
            self.accept(state, assignment, order.signature, Some(batch), out);
            debug_assert!(
                state.durable.slots.contains_key(&sequence) || sequence <= state.durable.low(),
                "each round uses a sequence number, so this loop ends"
            );
        }
    }

    /// Lets a primary order the requests that had to wait for an execution or a stable checkpoint.
    pub(super) fn resume_ordering(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        if self.is_primary(&state.durable) {
            self.order(state, out);
        }
    }

    /// The first unused sequence number, unless it is above the high watermark.
    fn next_sequence(&self, durable: &Durable) -> Option<Sequence> {
        let last = durable.slots.last().map(|(sequence, _)| *sequence);
        // A stable checkpoint may have dropped all slots, so start above the low watermark too.
        let sequence = last.unwrap_or_default().max(durable.low()).next();
        self.is_within(durable.low(), sequence).then_some(sequence)
    }

    /// §4.2: a backup accepts a pre-prepare under four conditions. The paper lists the signatures
    /// first. Here they come last, because they cost the most.
    pub(super) fn on_pre_prepare(
        &self,
        state: &mut State<Self>,
        order: Signed<PrePrepare>,
        batch: Batch,
        out: &mut Outbox<Self>,
    ) {
        let assignment = order.value.0;
        let durable = &state.durable;
        // The backup is in view v, and the pre-prepare is from the primary of that view.
        let primary = self.sizes.primary(assignment.view);
        if !durable.is_active_in(assignment.view) || order.by != primary {
            return;
        }
        // n is between the watermarks, so that a faulty primary cannot exhaust the numbers.
        if !self.is_within(durable.low(), assignment.sequence) {
            return;
        }
        // The backup has accepted no other digest for v and n. A copy of the accepted order is
        // useful only if it brings a batch that this replica lacks.
        if let Some(slot) = durable.slots.get(&assignment.sequence) {
            let has_batch = self.batch(durable, &slot.digest).is_some();
            if slot.digest != assignment.digest || has_batch {
                return;
            }
        }
        // d is the digest of the batch, and the requests and the pre-prepare are properly signed.
        let is_whole = self.keys.digest(&batch) == assignment.digest && self.is_well_formed(&batch);
        if !is_whole || !self.keys.is_genuine(&order) {
            return;
        }
        self.accept(state, assignment, order.signature, Some(batch), out);
    }

    /// §4.2: a replica adds the pre-prepare to its log, and a backup multicasts a prepare.
    ///
    /// The orders of a new view come without their batches. A backup that lacks a batch sends its
    /// prepare when the batch arrives.
    pub(super) fn accept(
        &self,
        state: &mut State<Self>,
        assignment: Assignment,
        pre_prepare: Signature,
        batch: Option<Batch>,
        out: &mut Outbox<Self>,
    ) {
        debug_assert!(assignment.view == state.durable.view, "of this view");
        let sequences = self.store_batch(&mut state.durable, assignment, batch);
        let slot = Slot {
            digest: assignment.digest,
            pre_prepare,
            stage: Stage::PrePrepared,
        };
        state.durable.slots.insert(assignment.sequence, slot);
        let has_batch = self.batch(&state.durable, &assignment.digest).is_some();
        let sends_prepare = has_batch && !self.is_primary(&state.durable);
        for sequence in sequences {
            if sends_prepare {
                let prepare = Prepare(Assignment {
                    sequence,
                    ..assignment
                });
                let prepare = self.keys.signed(self.me, prepare);
                out.broadcast(self.others(), &Message::Prepare(prepare));
            }
            self.advance(state, sequence, out);
        }
    }

    /// §4.2: a replica logs the prepare of another backup, if it is properly signed and of the
    /// current view.
    ///
    /// A vote for an order that this replica has not accepted is dropped, and its sender
    /// retransmits it on request. The paper logs such a vote, which lets a Byzantine replica fill
    /// the log with votes for batches that no primary ordered.
    pub(super) fn on_prepare(
        &self,
        state: &mut State<Self>,
        prepare: Signed<Prepare>,
        out: &mut Outbox<Self>,
    ) {
        let vote = prepare.value.0;
        let is_backup = self.is_peer(prepare.by) && prepare.by != self.sizes.primary(vote.view);
        let Some(slot) = Self::slot_of(&state.durable, &vote) else {
            return;
        };
        if slot.stage != Stage::PrePrepared || !is_backup {
            return;
        }
        let votes = state.volatile.votes.get(&vote.sequence);
        if votes.is_some_and(|votes| votes.prepares.contains_key(&prepare.by)) {
            return; // Counted before.
        }
        if !self.keys.is_genuine(&prepare) {
            return;
        }
        let votes = state.volatile.votes_for(vote.sequence);
        votes.prepares.insert(prepare.by, prepare.signature);
        self.advance(state, vote.sequence, out);
    }

    /// §4.2: a replica logs the commit of another replica, under the same conditions as a prepare.
    pub(super) fn on_commit(
        &self,
        state: &mut State<Self>,
        commit: Signed<Commit>,
        out: &mut Outbox<Self>,
    ) {
        let vote = commit.value.0;
        let votes = state.volatile.votes.get(&vote.sequence);
        if votes.is_some_and(|votes| votes.commits.contains(commit.by)) {
            return; // Counted before.
        }
        if Self::slot_of(&state.durable, &vote).is_none()
            || !self.is_peer(commit.by)
            || !self.keys.is_genuine(&commit)
        {
            return;
        }
        let votes = state.volatile.votes_for(vote.sequence);
        votes.commits.insert(commit.by);
        self.advance(state, vote.sequence, out);
    }

    /// Returns the slot that `vote` counts for. Returns `None` if this replica has not accepted the
    /// same assignment in its current view, or if the slot is already committed.
    fn slot_of<'a>(durable: &'a Durable, vote: &Assignment) -> Option<&'a Slot> {
        if !durable.is_active_in(vote.view) {
            return None;
        }
        let slot = durable.slots.get(&vote.sequence)?;
        (slot.digest == vote.digest && slot.stage != Stage::Committed).then_some(slot)
    }

    /// §4.2: a replica multicasts a commit when *prepared* becomes true, and executes the batch
    /// when *committed-local* does.
    fn advance(&self, state: &mut State<Self>, sequence: Sequence, out: &mut Outbox<Self>) {
        let Some(slot) = state.durable.slots.get(&sequence).cloned() else {
            return;
        };
        if self.batch(&state.durable, &slot.digest).is_none() {
            return; // A replica votes only for batches that it has.
        }
        let assignment = Assignment {
            view: state.durable.view,
            sequence,
            digest: slot.digest,
        };
        if slot.stage == Stage::PrePrepared {
            let Some(certificate) = self.certificate(state, assignment, slot.pre_prepare) else {
                return;
            };
            state.durable.certificates.insert(sequence, certificate);
            let commit = self.keys.signed(self.me, Commit(assignment));
            out.broadcast(self.others(), &Message::Commit(commit));
            out.emit(Event::Prepared { assignment });
        }
        if slot.stage == Stage::Committed || self.has_enough_commits(state, sequence) {
            state.durable.set_stage(sequence, Stage::Committed);
            state.volatile.votes.remove(&sequence);
            self.execute(state, out);
        } else {
            state.durable.set_stage(sequence, Stage::Prepared);
            // The certificate has replaced the prepares.
            if let Some(votes) = state.volatile.votes.get_mut(&sequence) {
                votes.prepares = Map::default();
            }
        }
    }

    /// §4.2, *prepared*: the log has the pre-prepare, and 2f matching prepares from different
    /// backups. Returns the certificate that proves this, if it is true.
    fn certificate(
        &self,
        state: &State<Self>,
        assignment: Assignment,
        pre_prepare: Signature,
    ) -> Option<Certificate> {
        let mut prepares: Vec<_> = state
            .volatile
            .votes
            .get(&assignment.sequence)
            .into_iter()
            .flat_map(|votes| votes.prepares.iter())
            .map(|(by, vote)| (*by, vote.clone()))
            .collect();
        // A backup's own prepare counts. The primary sends none: its pre-prepare is its vote.
        if !self.is_primary(&state.durable) {
            prepares.push((self.me, self.keys.sign(&Prepare(assignment))));
        }
        (prepares.len() >= self.sizes.prepares).then(|| {
            prepares.truncate(self.sizes.prepares);
            Certificate {
                assignment,
                pre_prepare,
                prepares: self.keys.join(prepares),
            }
        })
    }

    /// §4.2, *committed-local*: a prepared batch has 2f + 1 commits, including this replica's.
    fn has_enough_commits(&self, state: &State<Self>, sequence: Sequence) -> bool {
        let votes = state.volatile.votes.get(&sequence);
        let mut commits = votes.map_or(NodeSet::EMPTY, |votes| votes.commits);
        commits.insert(self.me);
        commits.len() >= self.sizes.commits
    }
}
