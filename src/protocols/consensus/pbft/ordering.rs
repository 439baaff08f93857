//! Normal operation (§4.2). The primary assigns a sequence number to a batch in a pre-prepare
//! message, which this code also calls an *order*. Backups accept the order by sending a prepare,
//! so that no other batch can be prepared at that sequence number in this view. A replica that
//! knows that a quorum has accepted the order sends a commit. After a quorum of commits, the batch
//! survives any view change, and is executed.

use alloc::vec::Vec;

use super::durable::{Durable, Slot, Stage, client};
use super::keys::{Keys, Signature, Signed};
use super::statements::{
    Answer, Assignment, Batch, Certificate, Commit, Message, PrePrepare, Prepare, Request,
    Sequence, ViewStatus,
};
use super::{Event, Pbft, Votes, is_too_large};
use quorate_machine::{Map, NodeId, NodeSet, Outbox, State};

impl<K: Keys> Pbft<K> {
    /// Handles a request, from a client or forwarded by a replica.
    pub(super) fn on_request(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        request: Signed<Request>,
        out: &mut Outbox<Self>,
    ) {
        if is_too_large(&request.value.operation) {
            return; // The request is too large for any batch.
        }
        let client = client(&request);
        // Pending requests were verified when they arrived.
        let is_known = state.volatile.pending.get(&client) == Some(&request);
        if !is_known && !self.keys.is_genuine(&request) {
            return;
        }
        let service = &state.durable.service;
        if service.is_done(&request) {
            // §4.1: "if the request has been processed, the replicas simply re-send the reply".
            return self.answer(state, &request, out);
        }
        let pending = &mut state.volatile.pending;
        let serial = request.value.request_id.serial;
        match pending.get(&client) {
            // A request whose serial number is not newer than the pending one is not stored. So of
            // two different requests with the same id, which only a faulty client sends, the first
            // is kept.
            Some(known) if serial <= known.value.request_id.serial => {}
            None if self.pending_max <= pending.len() => return, // The client will retry.
            Some(_) | None => {
                pending.insert(client, request.clone());
                state.volatile.arrivals.retain(|other| *other != client);
                state.volatile.arrivals.push(client);
            }
        }
        if self.is_primary(&state.durable) {
            self.order(state, out);
        } else if !self.is_replica(from) {
            let primary = self.sizes.primary(state.durable.view);
            out.send(primary, Message::Request(request));
        }
    }

    /// Answers the client of an executed request.
    fn answer(&self, state: &mut State<Self>, request: &Signed<Request>, out: &mut Outbox<Self>) {
        let Some(reply) = state.durable.service.reply(request) else {
            return; // Callers pass requests that are done.
        };
        let answer = Answer {
            view: state.durable.view,
            client: request.by,
            request_id: request.value.request_id,
            of: request.value.operation.digest(),
            reply,
        };
        let answer = self.keys.signed(self.me, answer);
        if request.by == self.me {
            self.on_answer(state, answer, out);
        } else {
            out.send(request.by, Message::Answer(answer));
        }
    }

    /// Assigns sequence numbers to pending requests, if this node is the primary, up to the high
    /// watermark.
    pub(super) fn order(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        while state.durable.status == ViewStatus::Active && self.is_primary(&state.durable) {
            let durable = &state.durable;
            // Executed batches do not count as ordered. A request in such a batch can still be
            // pending if its id was from the future and its session has expired. Backups then wait
            // for that request to be ordered again.
            let ordered = durable.slots.range(durable.service.executed.next()..);
            let ordered: Vec<&Batch> = ordered
                .filter_map(|(_, slot)| self.batch(durable, &slot.digest))
                .collect();
            let is_ordered =
                |request: &&Signed<Request>| ordered.iter().any(|batch| batch.0.contains(request));
            let waiting = state.volatile.queue();
            let mut bytes = 0;
            let mut is_first = true;
            let requests: Vec<_> = waiting
                .filter(|request| !is_ordered(request) && !durable.service.is_done(request))
                .take(self.batch_requests_max as usize)
                .take_while(|request| {
                    bytes += request.value.operation.bytes();
                    // The first request is always taken, or one above the limit could never be
                    // ordered.
                    core::mem::take(&mut is_first) || bytes <= self.batch_bytes_max
                })
                .cloned()
                .collect();
            let last = durable.slots.last().map(|(sequence, _)| *sequence);
            // A stable checkpoint may have dropped all slots, so start above the low watermark too.
            let sequence = last.unwrap_or_default().max(durable.low()).next();
            if requests.is_empty() || !self.is_within(durable.low(), sequence) {
                return;
            }
            let executed = durable.service.executed.0;
            if executed.saturating_add(self.orders_max) < sequence.0 {
                return; // Pending requests form one batch when earlier ones are executed.
            }
            let batch = Batch(requests);
            let in_flight: usize = ordered.iter().map(|batch| batch.bytes()).sum();
            if 0 < in_flight && self.flight_bytes_max < in_flight + batch.bytes() {
                return; // Votes would queue behind the batches until the backups time out.
            }
            let order = PrePrepare(Assignment {
                view: durable.view,
                sequence,
                digest: self.keys.digest(&batch),
            });
            let order = self.keys.signed(self.me, order);
            let message = Message::PrePrepare {
                order: order.clone(),
                batch: batch.clone(),
            };
            out.broadcast(self.others(), &message);
            self.accept(state, order.value.0, order.signature, Some(batch), out);
            debug_assert!(
                state.durable.slots.contains_key(&sequence) || sequence <= state.durable.low(),
                "each round uses a sequence number, so this loop ends"
            );
        }
    }

    /// True if the batch respects the size limits, has at most one request per client, and all
    /// signatures are valid.
    fn is_well_formed(&self, batch: &Batch) -> bool {
        let is_alone = matches!(&batch.0[..], [one] if !is_too_large(&one.value.operation));
        if (self.batch_requests_max as usize) < batch.0.len()
            || !is_alone && self.batch_bytes_max < batch.bytes()
        {
            return false;
        }
        let mut clients: Vec<_> = batch.0.iter().map(client).collect();
        clients.sort_unstable();
        clients.dedup();
        clients.len() == batch.0.len()
            && batch.0.iter().all(|request| self.keys.is_genuine(request))
    }

    /// Handles a pre-prepare, which a backup accepts only under the conditions of §4.2.
    pub(super) fn on_pre_prepare(
        &self,
        state: &mut State<Self>,
        order: Signed<PrePrepare>,
        batch: Batch,
        out: &mut Outbox<Self>,
    ) {
        let assignment = order.value.0;
        let durable = &state.durable;
        if durable.status == ViewStatus::Changing || assignment.view != durable.view {
            return; // Another view.
        }
        if order.by != self.sizes.primary(assignment.view) {
            return; // Only the primary orders.
        }
        if !self.is_within(durable.low(), assignment.sequence) {
            return; // A Byzantine primary could exhaust the sequence numbers (§4.2).
        }
        if let Some(slot) = durable.slots.get(&assignment.sequence) {
            // This sequence number already has an order in this view. A copy of that order is still
            // useful if it brings a batch that this replica lacks.
            let lacks = self.batch(durable, &slot.digest).is_none();
            if slot.digest != assignment.digest || !lacks {
                return;
            }
        }
        let is_whole = self.keys.digest(&batch) == assignment.digest && self.is_well_formed(&batch);
        if !is_whole || !self.keys.is_genuine(&order) {
            return;
        }
        self.accept(state, assignment, order.signature, Some(batch), out);
    }

    /// Records an order in its slot. A backup that has the batch also sends a prepare.
    pub(super) fn accept(
        &self,
        state: &mut State<Self>,
        assignment: Assignment,
        pre_prepare: Signature,
        batch: Option<Batch>,
        out: &mut Outbox<Self>,
    ) {
        let Assignment {
            sequence, digest, ..
        } = assignment;
        debug_assert!(assignment.view == state.durable.view, "of this view");
        // A new view may assign a batch that this replica lacks. If that batch now arrives with the
        // order for another sequence number, the slots that were waiting for it can advance too.
        let is_new = batch.is_some() && self.batch(&state.durable, &digest).is_none();
        let slots = state.durable.slots.iter();
        let lacking =
            slots.filter(|(other, slot)| is_new && slot.digest == digest && **other != sequence);
        let sequences: Vec<Sequence> = lacking.map(|(other, _)| *other).chain([sequence]).collect();
        if let Some(batch) = batch.filter(|batch| !batch.0.is_empty()) {
            let batches = &mut state.durable.batches;
            batches.entry_or_insert_with(digest, || (sequence, batch));
        }
        if let Some((last, _)) = state.durable.batches.get_mut(&digest) {
            *last = sequences.iter().copied().fold(*last, Sequence::max);
        }
        let slot = Slot {
            digest,
            pre_prepare,
            stage: Stage::PrePrepared,
        };
        state.durable.slots.insert(sequence, slot);
        let prepares =
            self.batch(&state.durable, &digest).is_some() && !self.is_primary(&state.durable);
        for sequence in sequences {
            if prepares {
                let prepare = self.keys.signed(
                    self.me,
                    Prepare(Assignment {
                        sequence,
                        ..assignment
                    }),
                );
                out.broadcast(self.others(), &Message::Prepare(prepare));
            }
            self.advance(state, sequence, out);
        }
    }

    /// Returns the slot that `vote` counts for. Returns `None` if this replica has not accepted the
    /// same assignment in its current view, or if the slot is already committed.
    fn slot_of<'a>(durable: &'a Durable, vote: &Assignment) -> Option<&'a Slot> {
        if durable.status == ViewStatus::Changing || vote.view != durable.view {
            return None;
        }
        let slot = durable.slots.get(&vote.sequence)?;
        (slot.digest == vote.digest && slot.stage != Stage::Committed).then_some(slot)
    }

    /// §4.2: counts the prepare of another backup.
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
        let is_backup = self.is_replica(prepare.by) && prepare.by != self.sizes.primary(vote.view);
        let Some(slot) = Self::slot_of(&state.durable, &vote) else {
            return;
        };
        if slot.stage != Stage::PrePrepared || !is_backup || prepare.by == self.me {
            return;
        }
        let votes = state.volatile.votes.get(&vote.sequence);
        if votes.is_some_and(|votes| votes.prepares.contains_key(&prepare.by)) {
            return; // Counted before.
        }
        if !self.keys.is_genuine(&prepare) {
            return;
        }
        let votes = (state.volatile.votes).entry_or_insert_with(vote.sequence, Votes::default);
        votes.prepares.insert(prepare.by, prepare.signature);
        self.advance(state, vote.sequence, out);
    }

    /// §4.2: counts the commit of another replica.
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
            || !self.is_replica(commit.by)
            || commit.by == self.me
            || !self.keys.is_genuine(&commit)
        {
            return;
        }
        let votes = (state.volatile.votes).entry_or_insert_with(vote.sequence, Votes::default);
        votes.commits.insert(commit.by);
        self.advance(state, vote.sequence, out);
    }

    /// Advances a slot to prepared and committed, as far as its votes permit.
    pub(super) fn advance(
        &self,
        state: &mut State<Self>,
        sequence: Sequence,
        out: &mut Outbox<Self>,
    ) {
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
        let mut stage = slot.stage;
        if stage == Stage::PrePrepared {
            let Some(certificate) = self.certificate(state, assignment, slot.pre_prepare) else {
                return;
            };
            stage = Stage::Prepared;
            state.durable.certificates.insert(sequence, certificate);
            let commit = self.keys.signed(self.me, Commit(assignment));
            out.broadcast(self.others(), &Message::Commit(commit));
            out.emit(Event::Prepared { assignment });
        }
        // *committed-local* (§4.2): prepared, with 2f + 1 commits, including this replica's.
        let votes = state.volatile.votes.get(&sequence);
        let mut committed = votes.map_or(NodeSet::EMPTY, |votes| votes.commits);
        committed.insert(self.me);
        if stage == Stage::Prepared && self.sizes.commits <= committed.len() {
            stage = Stage::Committed;
        }
        if let Some(slot) = state.durable.slots.get_mut(&sequence) {
            slot.stage = stage;
        }
        match stage {
            Stage::PrePrepared => {}
            Stage::Prepared => {
                if let Some(votes) = state.volatile.votes.get_mut(&sequence) {
                    votes.prepares = Map::default();
                }
            }
            Stage::Committed => {
                state.volatile.votes.remove(&sequence);
                self.execute(state, out);
            }
        }
    }

    /// The certificate of a batch, if the predicate *prepared* (§4.2) holds.
    fn certificate(
        &self,
        state: &State<Self>,
        assignment: Assignment,
        pre_prepare: Signature,
    ) -> Option<Certificate> {
        let votes = state.volatile.votes.get(&assignment.sequence);
        let votes = votes.into_iter().flat_map(|votes| votes.prepares.iter());
        let mut prepares: Vec<_> = votes.map(|(by, by_its)| (*by, by_its.clone())).collect();
        // A backup's own prepare counts. The primary sends none: its pre-prepare is its vote.
        if !self.is_primary(&state.durable) {
            prepares.push((self.me, self.keys.sign(&Prepare(assignment))));
        }
        (self.sizes.prepares <= prepares.len()).then(|| {
            prepares.truncate(self.sizes.prepares);
            Certificate {
                assignment,
                pre_prepare,
                prepares: self.keys.join(prepares),
            }
        })
    }

    /// Executes the committed batches in order. As in §4.2, "each replica executes the operation …
    /// after all requests with lower sequence numbers".
    pub(super) fn execute(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let before = state.durable.service.executed;
        while let Some((sequence, batch)) = self.ready(&state.durable) {
            let mut effective = Vec::new();
            state.durable.service.executed = sequence;
            state.volatile.failed_views = 0;
            for request in &batch.0 {
                if (state.durable.service).execute(request, self.clients_max) {
                    effective.push((client(request), request.value.request_id.serial));
                }
                self.answer(state, request, out);
            }
            let service = &state.durable.service;
            state
                .volatile
                .retain_pending(|request| !service.is_done(request));
            out.emit(Event::Executed {
                sequence,
                batch,
                effective,
            });
            self.take_checkpoint(state, out);
            debug_assert!(
                sequence <= state.durable.service.executed,
                "each round executes a batch, so this loop ends"
            );
        }
        Self::abandon_obsolete_transfer(state);
        self.answer_reads(state, out);
        if before < state.durable.service.executed {
            self.order(state, out);
        }
    }

    /// The next batch to execute, if it is committed.
    fn ready(&self, durable: &Durable) -> Option<(Sequence, Batch)> {
        let next = durable.service.executed.next();
        let slot = durable.slots.get(&next)?;
        if slot.stage != Stage::Committed {
            return None;
        }
        Some((next, self.batch(durable, &slot.digest)?.clone()))
    }

    /// Drops the orders and votes of a view that has ended.
    pub(super) fn clear_view(state: &mut State<Self>) {
        state.durable.slots = Map::default();
        state.volatile.votes = Map::default();
    }

    /// Rebuilds the signed pre-prepare for `sequence` in the current view, and returns it with its
    /// batch. Returns `None` if this replica lacks the pre-prepare or the batch.
    pub(super) fn order_at(
        &self,
        durable: &Durable,
        sequence: Sequence,
    ) -> Option<(Signed<PrePrepare>, Batch)> {
        let Slot {
            digest,
            pre_prepare,
            ..
        } = durable.slots.get(&sequence)?;
        let assignment = Assignment {
            view: durable.view,
            sequence,
            digest: *digest,
        };
        let order = Signed {
            by: self.sizes.primary(durable.view),
            value: PrePrepare(assignment),
            signature: pre_prepare.clone(),
        };
        Some((order, self.batch(durable, digest)?.clone()))
    }
}
