//! Replication (§5.3) and commitment (§5.3, §5.4.2).

use alloc::vec::Vec;

use super::{
    Application, Command, Entry, Event, Flow, InFlight, Index, Leader, Leadership, Message, Pace,
    Position, Raft, Receiving, Refusal, RequestId, Role, Term, Timer,
};
use quorate_machine::{CallId, NodeId, NodeSet, Outbox, State};

/// The arguments of `AppendEntries` besides the term.
pub(super) struct AppendBody<A: Application> {
    pub(super) previous: Position,
    pub(super) entries: Vec<Entry<A>>,
    pub(super) commit: Index,
    pub(super) round: u64,
}

impl<A: Application> Raft<A> {
    /// Appends a client's command to the leader's log (§5.3), or refuses the command.
    pub(super) fn on_command(
        &self,
        state: &mut State<Self>,
        call_id: CallId,
        request_id: RequestId,
        operation: A::Operation,
        out: &mut Outbox<Self>,
    ) {
        let refusal = match &state.volatile.role {
            Role::Follower { .. } | Role::PreCandidate { .. } | Role::Candidate { .. } => {
                Some(Refusal::NotLeader)
            }
            // Thesis §3.10: no new commands during a transfer.
            Role::Leader(leader) if leader.transfer.is_some() => Some(Refusal::TransferUnderWay),
            Role::Leader(leader) => {
                (self.pending_max <= leader.waiting.len()).then_some(Refusal::Busy)
            }
        };
        if let Some(refusal) = refusal {
            return out.emit(Event::Refused { call_id, refusal });
        }
        let index = state.durable.log.last().index.next();
        if let Role::Leader(leader) = &mut state.volatile.role {
            leader.waiting.insert(index, call_id);
        }
        self.propose(
            state,
            Command::Apply {
                request_id,
                operation,
            },
            out,
        );
    }

    /// §5.3: appends an entry to the leader's log and replicates it. The caller ensures that this
    /// node is the leader and that the command is permitted.
    pub fn propose(&self, state: &mut State<Self>, command: Command<A>, out: &mut Outbox<Self>) {
        let term = state.durable.term;
        let index = state.durable.log.last().index.next();
        let members = match &command {
            Command::NoOp | Command::Apply { .. } => None,
            Command::Members(membership) => Some(*membership),
        };
        state.durable.log.push(Entry { term, command });
        if let Some(membership) = members {
            // Adding a node begins a new round, so that the leader can ignore the node's replies
            // from before it was added.
            if !membership
                .everyone()
                .is_subset(state.volatile.members.membership.everyone())
            {
                self.begin_round(state, out);
            }
            self.adopt_membership(state, index, membership);
        }
        out.emit(Event::Proposed {
            position: Position { term, index },
        });
        // In a cluster of one the entry is committed at once.
        self.advance_commit(state, out);
        for node in self.others(state) {
            self.send_entries(state, node, out);
        }
    }

    /// Sends a follower its next entries, as far as flow control permits.
    pub(super) fn send_entries(&self, state: &mut State<Self>, to: NodeId, out: &mut Outbox<Self>) {
        match self.flow {
            Flow::StopAndWait => {
                let batch = self.batch_entries_max;
                self.send_append(state, to, batch, out);
            }
            Flow::Pipelined { messages_max } => {
                while self.may_send(state, to, messages_max) {
                    let Some(sent) = self.send_append(state, to, self.batch_entries_max, out)
                    else {
                        return;
                    };
                    if let Role::Leader(leader) = &mut state.volatile.role
                        && let Some(progress) = leader.progress.get_mut(&to)
                    {
                        progress.next = sent.last.next();
                        progress.in_flight.push(sent);
                    }
                }
            }
        }
    }

    /// Sends a heartbeat, which is a message without entries, to every other member (§5.2).
    pub(super) fn heartbeat(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        for node in self.others(state) {
            self.send_append(state, node, 0, out);
        }
    }

    /// Sends `to` one `AppendEntries` with at most `limit` entries, and returns the record of that
    /// message for flow control. Returns `None` if the follower needs a snapshot instead, or if
    /// this node is not its leader.
    fn send_append(
        &self,
        state: &mut State<Self>,
        to: NodeId,
        limit: u32,
        out: &mut Outbox<Self>,
    ) -> Option<InFlight> {
        let Role::Leader(leader) = &state.volatile.role else {
            return None;
        };
        let progress = leader.progress.get(&to)?;
        if let Some(sending) = &progress.sending
            && self.has_window()
        {
            // The chunks may still be in flight, so an empty chunk only asks how much has arrived.
            let term = state.durable.term;
            let chunk = sending.empty_chunk(leader.round);
            out.send(to, Message::InstallSnapshot { term, chunk });
            return None;
        }
        let log = &state.durable.log;
        let before = Index(progress.next.0.saturating_sub(1));
        let previous = match log.position(before) {
            Some(previous) if progress.sending.is_none() => previous,
            Some(_) | None => {
                self.send_snapshot(state, to, out);
                return None;
            }
        };
        let entries = log.batch(before, limit, self.batch_bytes_max);
        let sent = self.in_flight(before, &entries, leader.round);
        let message = Message::AppendEntries {
            term: state.durable.term,
            previous,
            entries,
            commit: state.volatile.commit,
            round: leader.round,
        };
        out.send(to, message);
        Some(sent)
    }

    /// Handles the heartbeat timer: sends heartbeats, and retransmits entries that may have been
    /// lost. A leader retries indefinitely (§5.3).
    ///
    /// With pipelining, the `previous` entry of a heartbeat is the last entry that was sent. A
    /// follower that lacks that entry reports a conflict, which makes the leader retransmit.
    pub(super) fn on_heartbeat(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let Role::Leader(leader) = &state.volatile.role else {
            return;
        };
        let last = state.durable.log.last().index;
        let behind = leader.progress.iter();
        let behind: Vec<NodeId> = behind
            .filter(|(_, progress)| progress.next <= last && progress.sending.is_none())
            .map(|(node, _)| *node)
            .collect();
        out.set_timer(Timer::Heartbeat);
        Self::probe_snapshots(state);
        self.renew_lease(state, out);
        self.heartbeat(state, out);
        for node in behind {
            self.send_entries(state, node, out);
        }
        self.hand_over(state, out);
    }

    /// Handles `AppendEntries` (Figure 2, receiver implementation).
    pub(super) fn on_append_entries(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        term: Term,
        sent: AppendBody<A>,
        out: &mut Outbox<Self>,
    ) {
        if self.is_stale(state, from, term, out) {
            return;
        }
        if !is_well_formed(term, &sent) {
            return; // No leader sends this.
        }
        self.adopt_term(state, term, out);
        if let Role::Leader(_) = state.volatile.role {
            return; // Forged: Election Safety excludes two leaders in one term.
        }
        // §5.2: a candidate follows the leader of its term.
        self.follow(state, from, out);
        let previous = sent.previous;
        let round = sent.round;
        let matching = Index(previous.index.0.saturating_add(sent.entries.len() as u64));
        let (previous, sent) = skip_compacted(state.durable.log.base(), sent);
        if !is_well_formed(term, &sent) {
            return; // No leader sends this, either.
        }
        if !state.durable.log.contains(previous) {
            let conflict = Message::Conflict {
                term,
                at: previous.index,
                hint: Self::hint(state, previous.index),
                round,
            };
            return out.send(from, conflict);
        }
        if !self.append(state, previous.index, &sent.entries) {
            return;
        }
        // Figure 2, step 5. Entries beyond the last new one may differ from the leader's, so they
        // are not committed by this message.
        self.commit(state, sent.commit.min(matching), out);
        // The answer is sent only once the entries are durable: see `Sealed`.
        let appended = Message::Appended {
            term,
            matching,
            round,
        };
        out.send(from, appended);
    }

    /// Appends `entries` after the index `previous` (§5.3). An existing entry that conflicts with a
    /// new one is deleted, with all later entries. Without a conflict nothing is deleted, because
    /// the message may be an old one that arrived late.
    ///
    /// Returns false and changes nothing if a committed entry would be deleted, which no correct
    /// leader requests.
    fn append(&self, state: &mut State<Self>, previous: Index, entries: &[Entry<A>]) -> bool {
        let mut index = previous;
        let mut new = entries.iter();
        for entry in entries {
            let next = index.next();
            match state.durable.log.get(next) {
                Some(present) if present.term == entry.term => {
                    new.next();
                    index = next;
                }
                Some(_) if next <= state.volatile.commit => return false,
                Some(_) => {
                    state.durable.log.truncate(index);
                    if index < state.volatile.members.index {
                        self.reload_members(state);
                    }
                    break;
                }
                None => break,
            }
        }
        for entry in new {
            state.durable.log.push(entry.clone());
            index = index.next();
            // §6: a server uses the latest configuration in its log, committed or not.
            match entry.command {
                Command::NoOp | Command::Apply { .. } => {}
                Command::Members(membership) => self.adopt_membership(state, index, membership),
            }
        }
        true
    }

    /// Returns the last entry at which this log might match the leader's, given that the logs do
    /// not match at index `at`.
    ///
    /// With the plain rule of §5.3, a leader decrements `nextIndex` by one per rejection, and needs
    /// a round trip for each conflicting entry. This function follows an optimization that the
    /// paper sketches. A follower whose log is too short returns the end of its log. Otherwise it
    /// skips the whole term of its conflicting entry, and returns the entry before the first one of
    /// that term. The leader, in [`Raft::back_off`], then skips its own entries of later terms than
    /// the hint's: terms never decrease along a log, so none of those entries can match at or
    /// before the hint. Each round trip thus skips at least one term.
    ///
    /// The hint may be too low, because some entries of the skipped term may match. They are then
    /// sent again, which is harmless.
    fn hint(state: &State<Self>, at: Index) -> Position {
        let log = &state.durable.log;
        let last = log.last();
        if last.index < at {
            return last;
        }
        let Some(conflicting) = log.position(at) else {
            return last;
        };
        let first = log.first_of(conflicting.term).unwrap_or(at);
        log.position(Index(first.0.saturating_sub(1)))
            .unwrap_or_default()
    }

    /// Handles a follower's acknowledgement that its log matches the leader's up to `matching`.
    pub(super) fn on_appended(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        term: Term,
        matching: Index,
        round: u64,
        out: &mut Outbox<Self>,
    ) {
        let last = state.durable.log.last().index;
        if term != state.durable.term || last < matching {
            return; // From another term, or forged.
        }
        let Role::Leader(leader) = &mut state.volatile.role else {
            return;
        };
        let Some(progress) = leader.progress.get(&from) else {
            return;
        };
        // Replies may be reordered, so an old one must not lower the match index.
        let is_new = progress.matching < matching;
        if is_new {
            leader.finish_snapshot(from, matching);
            self.advance(leader, from, matching);
        }
        self.note_contact(state, from, round);
        self.advance_commit(state, out);
        self.answer_reads(state, out);
        if is_new && matching < last {
            self.send_entries(state, from, out);
        }
        if is_new {
            self.hand_over(state, out);
        }
    }

    /// Records that the follower has all entries up to `matching`.
    fn advance(&self, leader: &mut Leader<A>, follower: NodeId, matching: Index) {
        let Some(progress) = leader.progress.get_mut(&follower) else {
            return;
        };
        progress.matching = matching;
        match self.flow {
            Flow::StopAndWait => progress.next = matching.next(),
            Flow::Pipelined { .. } => {
                progress.next = progress.next.max(matching.next());
                progress.pace = Pace::Streaming;
                progress.in_flight.retain(|message| matching < message.last);
            }
        }
    }

    /// Handles a follower's rejection of entries: the leader lowers `nextIndex` and retries (§5.3).
    pub(super) fn on_conflict(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        term: Term,
        (at, hint): (Index, Position),
        round: u64,
        out: &mut Outbox<Self>,
    ) {
        if term != state.durable.term {
            return;
        }
        let back = Self::back_off(state, hint);
        let Role::Leader(leader) = &mut state.volatile.role else {
            return;
        };
        let Some(progress) = leader.progress.get_mut(&from) else {
            return;
        };
        let current = match self.flow {
            Flow::StopAndWait => progress.next == at.next() && progress.matching < at,
            // The follower may reject any message in flight, and then rejects all later ones too.
            Flow::Pipelined { .. } => {
                progress.matching < at
                    && at < progress.next
                    && !progress.is_conflict_outdated(at, round)
            }
        };
        if current {
            // Moves back by at least one entry, but never below the match index.
            let below = Index(at.0.saturating_sub(1));
            progress.next = back.min(below).max(progress.matching).next();
            progress.pace = Pace::Probing;
            progress.in_flight.clear();
        }
        self.note_contact(state, from, round);
        self.answer_reads(state, out);
        if current {
            self.send_entries(state, from, out);
        }
    }

    /// Returns the index of the last entry of the leader's log that could match the follower's log,
    /// given the follower's `hint`. See [`Raft::hint`].
    fn back_off(state: &State<Self>, hint: Position) -> Index {
        let log = &state.durable.log;
        let mut index = hint.index.min(log.last().index);
        while (log.position(index)).is_some_and(|here| hint.term < here.term) {
            index = Index(index.0.saturating_sub(1));
        }
        index
    }

    /// Records that a member answered in the leader's term. The answer counts for the next quorum
    /// check, and for the reads and the lease that wait for `round`.
    pub(super) fn note_contact(&self, state: &mut State<Self>, from: NodeId, round: u64) {
        let Role::Leader(leader) = &mut state.volatile.role else {
            return;
        };
        match self.leadership {
            Leadership::UntilDeposed => {}
            Leadership::CheckQuorum => {
                leader.heard.insert(from);
            }
        }
        self.confirm(leader, from, round);
    }

    /// Advances the commit index to the last entry that a majority has, if that entry is of the
    /// *current term*.
    ///
    /// §5.3 calls an entry committed once a majority stores it. For entries of earlier terms that
    /// is not safe, as Figure 8 (§5.4.2) shows, with five servers:
    ///
    /// 1. S1 leads term 2, and replicates its entry at index 2 to S2 only.
    /// 2. S1 crashes. S5 wins term 3 with the votes of S3 and S4, appends another entry at index 2,
    ///    and crashes.
    /// 3. S1 wins term 4, and replicates its old entry of term 2 to S3. Now a majority has it.
    /// 4. S1 crashes. S5 may win term 5 with the votes of S2, S3 and S4, because its last entry is
    ///    of term 3, and overwrite the entry that the majority had.
    ///
    /// Had S1 counted that majority as a commit in step 3, a committed entry would be lost. If S1
    /// replicates an entry of term 4 to a majority first, S5 can no longer win, and all earlier
    /// entries are safe along with it (Log Matching). So only entries of the leader's own term are
    /// counted, and the others are committed indirectly. The no-op at the start of a term
    /// ([`super::FirstEntry::NoOp`]) makes that prompt.
    ///
    /// Terms never decrease along a log: if the last entry that a majority has is of an earlier
    /// term, so are all before it.
    pub(super) fn advance_commit(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let Role::Leader(leader) = &state.volatile.role else {
            return;
        };
        let log = &state.durable.log;
        let members = &state.volatile.members.membership;
        let has = |index: Index| {
            let have = leader.progress.iter();
            let have = have.filter(|(_, progress)| index <= progress.matching);
            let mut have: NodeSet = have.map(|(node, _)| *node).collect();
            have.insert(self.me);
            members.is_quorum(have)
        };
        // The highest index that a majority has is the match index of some follower, or the end of
        // the leader's log.
        let candidates = leader.progress.values().map(|progress| progress.matching);
        let mut candidates: Vec<Index> = candidates.chain([log.last().index]).collect();
        candidates.sort_unstable();
        let Some(index) = candidates.into_iter().rev().find(|index| has(*index)) else {
            return;
        };
        let Some(position) = log.position(index) else {
            return;
        };
        if state.volatile.commit < index && position.term == state.durable.term {
            let term = state.durable.term;
            out.emit(Event::Decided { term, position });
            self.commit(state, index, out);
        }
    }

    /// §5.3: applies the entries up to `until`, in order, and answers their clients. The caller
    /// ensures that they are committed.
    pub fn commit(&self, state: &mut State<Self>, until: Index, out: &mut Outbox<Self>) {
        while state.volatile.commit < until {
            let index = state.volatile.commit.next();
            let Some(entry) = state.durable.log.get(index).cloned() else {
                return; // Forged: callers check that the entry exists.
            };
            state.volatile.commit = index;
            let reply = match &entry.command {
                command @ (Command::NoOp | Command::Apply { .. }) => {
                    let store = &mut state.volatile.store;
                    store.apply(index, command, self.clients_max)
                }
                // The call returns when the change is complete, not during joint consensus.
                Command::Members(membership) if membership.is_joint() => None,
                Command::Members(_) => Some(A::DONE),
            };
            let term = state.durable.term;
            out.emit(Event::Committed { term, index, entry });
            if let Some(reply) = reply
                && let Role::Leader(leader) = &mut state.volatile.role
                && let Some(call_id) = leader.waiting.remove(&index)
            {
                out.emit(Event::Replied { call_id, reply });
            }
        }
        let old = |receiving: &Receiving<A>| receiving.snapshot.position.index <= until;
        if state.volatile.receiving.as_deref().is_some_and(old) {
            state.volatile.receiving = None;
        }
        self.compact(state);
        self.complete_change(state, out);
    }
}

/// Removes from a message the entries that this node has already compacted. Those entries are
/// committed, so the leader's are the same.
fn skip_compacted<A: Application>(
    base: Position,
    mut sent: AppendBody<A>,
) -> (Position, AppendBody<A>) {
    let compacted = base.index.0.saturating_sub(sent.previous.index.0);
    if compacted > 0 {
        let compacted = usize::try_from(compacted).unwrap_or(usize::MAX);
        sent.entries.drain(..compacted.min(sent.entries.len()));
        sent.previous = base;
    }
    (sent.previous, sent)
}

/// True if a correct leader of `term` could have sent these entries: their terms never decrease,
/// and none is higher than `term`.
fn is_well_formed<A: Application>(term: Term, sent: &AppendBody<A>) -> bool {
    let mut before = sent.previous.term;
    let rises = sent.entries.iter().all(|entry| {
        let rises = before <= entry.term;
        before = entry.term;
        rises
    });
    rises && before <= term
}
