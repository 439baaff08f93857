//! Log replication (§5.3), in the order of events: the leader appends a command and sends it, a
//! follower stores it, and the leader handles the reply. `commitment.rs` continues from there.

use alloc::vec::Vec;

use super::{
    Application, Command, Entry, Event, Flow, InFlight, Index, Leading, Message, Position, Raft,
    Refusal, RequestId, Role, Term, Timer,
};
use quorate_machine::{CallId, NodeId, NodeSet, Outbox, State};

// The leader appends and sends.

impl<A: Application> Raft<A> {
    /// Figure 2, leaders: on a command from a client, append an entry to the local log (§5.3).
    /// [`Raft::commit`] responds once the entry is applied.
    pub(super) fn on_command(
        &self,
        state: &mut State<Self>,
        call_id: CallId,
        request_id: RequestId,
        operation: A::Operation,
        out: &mut Outbox<Self>,
    ) {
        let refuse = |refusal| Event::Refused { call_id, refusal };
        let Some(mut leading) = self.leading(state) else {
            return out.emit(refuse(Refusal::NotLeader));
        };
        if let Err(refusal) = leading.admit_call() {
            return out.emit(refuse(refusal));
        }
        let command = Command::Apply {
            request_id,
            operation,
        };
        leading.append_for_call(call_id, command, out);
        self.replicate(state, out);
    }

    /// Appends an entry for which no client request waits, and replicates it. Does nothing unless
    /// this node is the leader. The caller ensures that the command is permitted.
    pub(super) fn propose(
        &self,
        state: &mut State<Self>,
        command: Command<A>,
        out: &mut Outbox<Self>,
    ) {
        if let Some(mut leading) = self.leading(state) {
            leading.append(command, out);
            self.replicate(state, out);
        }
    }

    /// Sends the entry that the leader has just appended to all followers (§5.3).
    pub(super) fn replicate(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        // A single voter commits the entry at once. A commit changes more of the state than a
        // `Leading` borrows, so the caller cannot pass its own on. It can also end the leadership,
        // if it completes the leader's removal (§6), so the role is tested again afterwards.
        self.advance_commit(state, out);
        if let Some(mut leading) = self.leading(state) {
            for follower in leading.followers() {
                leading.send_entries(follower, out);
            }
        }
    }

    /// Figure 2, leaders: repeat heartbeats during idle periods, to prevent election timeouts
    /// (§5.2). The leader also retransmits entries that may have been lost, indefinitely (§5.3).
    pub(super) fn on_heartbeat(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let Some(mut leading) = self.leading(state) else {
            return;
        };
        let behind = leading.followers_behind();
        out.set_timer(Timer::Heartbeat);

        // Snapshots and leases use the same timer. A lease may start a round for this heartbeat.
        leading.probe_snapshots(); // §7
        leading.renew_lease(out); // Thesis §6.4.1

        // The paper's rule: send an empty `AppendEntries` to each follower (§5.2).
        leading.heartbeat(out);
        // Retransmit to the followers that lack entries (§5.3).
        for follower in behind {
            leading.send_entries(follower, out);
        }

        leading.continue_transfer(out); // Thesis §3.10
    }
}

impl<A: Application> Leading<'_, A> {
    /// Checks that the leader can take another client request that needs an entry.
    pub(super) fn admit_call(&self) -> Result<(), Refusal> {
        if self.leader.transfer.is_some() {
            Err(Refusal::TransferUnderWay) // Thesis §3.10
        } else if self.leader.waiting.len() >= self.raft.pending_max {
            Err(Refusal::Busy)
        } else {
            Ok(())
        }
    }

    /// Appends an entry whose application answers the client request.
    pub(super) fn append_for_call(
        &mut self,
        call_id: CallId,
        command: Command<A>,
        out: &mut Outbox<Raft<A>>,
    ) {
        self.append(command, out);
        self.leader.waiting.insert(self.log.last().index, call_id);
    }

    /// Appends an entry of the leader's term to its log. The caller then [replicates] it.
    ///
    /// [replicates]: Raft::replicate
    pub(super) fn append(&mut self, command: Command<A>, out: &mut Outbox<Raft<A>>) {
        let term = self.term;
        self.log.push(Entry { term, command });
        self.adopt_appended_membership(out);
        let position = self.log.last();
        out.emit(Event::Proposed { position });
    }

    /// Figure 2, leaders: if the last log index is at least a follower's `nextIndex`, send
    /// `AppendEntries` with the entries from `nextIndex` on.
    pub(super) fn send_entries(&mut self, to: NodeId, out: &mut Outbox<Raft<A>>) {
        match self.raft.flow {
            Flow::StopAndWait => {
                self.send_append(to, self.raft.batch_entries_max, out);
            }
            Flow::Pipelined { messages_max } => self.fill_pipeline(to, messages_max, out),
        }
    }

    /// Sends a heartbeat, which is an `AppendEntries` without entries, to each follower (§5.2).
    pub(super) fn heartbeat(&mut self, out: &mut Outbox<Raft<A>>) {
        for follower in self.followers() {
            self.send_append(follower, 0, out);
        }
    }

    /// Sends one `AppendEntries` with at most `limit` entries, and returns the record of that
    /// message for flow control. Returns `None` if the follower needs a snapshot instead.
    pub(super) fn send_append(
        &mut self,
        to: NodeId,
        limit: u32,
        out: &mut Outbox<Raft<A>>,
    ) -> Option<InFlight> {
        let progress = self.leader.progress.get(&to)?;
        // prevLogIndex and prevLogTerm name the entry before nextIndex, which may be compacted.
        let previous = match self.log.position(progress.next.previous()) {
            Some(previous) if progress.sending.is_none() => previous,
            Some(_) | None => {
                self.send_snapshot_instead(to, out);
                return None;
            }
        };
        let bytes_max = self.raft.batch_bytes_max;
        let entries = self.log.batch(previous.index, limit, bytes_max);
        let sent = self.in_flight(previous.index, &entries);
        let message = Message::AppendEntries {
            term: self.term,
            previous,
            entries,
            commit: self.commit,
            round: self.leader.round,
        };
        out.send(to, message);
        Some(sent)
    }

    /// Returns the followers whose `nextIndex` is in the log, except those that get a snapshot.
    fn followers_behind(&self) -> NodeSet {
        let last = self.log.last().index;
        self.leader
            .progress
            .iter()
            .filter(|(_, progress)| progress.next <= last && progress.sending.is_none())
            .map(|(node, _)| *node)
            .collect()
    }
}

// A follower stores.

/// The arguments of `AppendEntries` besides the term.
pub(super) struct AppendBody<A: Application> {
    pub(super) previous: Position,
    pub(super) entries: Vec<Entry<A>>,
    pub(super) commit: Index,
    pub(super) round: u64,
}

impl<A: Application> Raft<A> {
    /// Figure 2, `AppendEntries`, receiver implementation.
    pub(super) fn on_append_entries(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        term: Term,
        mut sent: AppendBody<A>,
        out: &mut Outbox<Self>,
    ) {
        // 1. Reply false if term < currentTerm (§5.1).
        if self.reject_if_stale(state, from, term, out) || sent.is_forged(term) {
            return;
        }
        self.adopt_term(state, term, out);
        if let Role::Leader(_) = state.volatile.role {
            return; // Forged: Election Safety excludes two leaders in one term.
        }
        self.follow(state, from, out);

        let last_new = sent.last_index();
        sent.skip_compacted(state.durable.log.base());
        if sent.is_forged(term) {
            return; // The remaining entries are older than the last compacted one.
        }

        // 2. Reply false if the log has no entry at prevLogIndex whose term is prevLogTerm (§5.3).
        let log = &state.durable.log;
        if !log.contains(sent.previous) {
            let conflict = Message::Conflict {
                term,
                at: sent.previous.index,
                hint: log.conflict_hint(sent.previous.index),
                round: sent.round,
            };
            return out.send(from, conflict);
        }

        // 3. If an existing entry conflicts with a new one, delete it and all that follow (§5.3).
        //    Without a conflict nothing is deleted, because the message may be an old one.
        let (last_shared, missing) = log.skip_shared(sent.previous.index, &sent.entries);
        if !missing.is_empty() && log.last().index > last_shared {
            if last_shared < state.volatile.commit {
                return; // Forged: no leader overwrites a committed entry.
            }
            state.durable.log.truncate(last_shared);
            self.revert_deleted_membership(state);
        }

        // 4. Append any new entries that are not already in the log.
        let shared = sent.entries.len() - missing.len();
        for entry in sent.entries.drain(shared..) {
            state.durable.log.push(entry);
            Self::adopt_received_membership(state);
        }

        // 5. If leaderCommit > commitIndex, set commitIndex to min(leaderCommit, index of the last
        //    new entry). Any entries beyond that one may still differ from the leader's.
        self.commit(state, sent.commit.min(last_new), out);

        // The reply is sent only once the entries are durable, like every output of a step.
        let appended = Message::Appended {
            term,
            matching: last_new,
            round: sent.round,
        };
        out.send(from, appended);
    }
}

impl<A: Application> AppendBody<A> {
    /// Returns the index of the last entry that was sent, or that of `previous` in a heartbeat.
    fn last_index(&self) -> Index {
        let count = self.entries.len() as u64;
        Index(self.previous.index.0.saturating_add(count))
    }

    /// True if no correct leader of `term` could have sent these entries, because their terms
    /// decrease somewhere or exceed `term`.
    fn is_forged(&self, term: Term) -> bool {
        let entry_terms = self.entries.iter().map(|entry| entry.term);
        let terms = [self.previous.term]
            .into_iter()
            .chain(entry_terms)
            .chain([term]);
        !terms.is_sorted()
    }
}

// The leader handles the reply.

impl<A: Application> Raft<A> {
    /// Figure 2, leaders: if `AppendEntries` succeeds, update `nextIndex` and `matchIndex` for the
    /// follower (§5.3). Its log equals the leader's up to `matching`.
    pub(super) fn on_appended(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        term: Term,
        matching: Index,
        round: u64,
        out: &mut Outbox<Self>,
    ) {
        let Some(mut leading) = self.leading_in(state, term) else {
            return;
        };
        let last = leading.log.last().index;
        if matching > last {
            return; // Forged: the leader has sent no such entry.
        }
        let Some(progress) = leading.leader.progress.get_mut(&from) else {
            return; // The sender is not a member.
        };
        // Replies may be reordered, so an old one must not lower matchIndex.
        let is_new = matching > progress.matching;
        if is_new {
            progress.matching = matching;
            progress.finish_snapshot();
            match self.flow {
                Flow::StopAndWait => progress.next = matching.next(),
                Flow::Pipelined { .. } => progress.advance_pipeline(),
            }
        }
        leading.note_contact(from, round);
        self.advance_commit(state, out);

        let Some(mut leading) = self.leading(state) else {
            return; // The leader has committed its own removal.
        };
        leading.answer_reads(out);
        if is_new {
            if matching < last {
                leading.send_entries(from, out);
            }
            leading.continue_transfer(out);
        }
    }

    /// Figure 2, leaders: if `AppendEntries` fails because of log inconsistency, decrement
    /// `nextIndex` and retry (§5.3). `at` is the `prevLogIndex` that the follower rejected.
    pub(super) fn on_conflict(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        term: Term,
        (at, hint): (Index, Position),
        round: u64,
        out: &mut Outbox<Self>,
    ) {
        let Some(mut leading) = self.leading_in(state, term) else {
            return;
        };
        let Some(progress) = leading.leader.progress.get_mut(&from) else {
            return; // The sender is not a member.
        };
        // A late or repeated rejection must not lower nextIndex again.
        let is_current = match self.flow {
            Flow::StopAndWait => at.next() == progress.next && at > progress.matching,
            Flow::Pipelined { .. } => progress.is_conflict_in_pipeline(at, round),
        };
        if is_current {
            // Go back by one entry, or further if the hint says so, but never below matchIndex.
            let previous = at.previous().min(leading.log.last_possible_match(hint));
            progress.next = previous.max(progress.matching).next();
            progress.reset_pipeline();
        }
        leading.note_contact(from, round);
        leading.answer_reads(out);
        if is_current {
            leading.send_entries(from, out);
        }
    }
}
