//! Log compaction and `InstallSnapshot` (§7; thesis chapter 5).
//!
//! A snapshot is sent in chunks of *pieces*. A piece is one value of the store, or one client's
//! session (its last command and reply), in the order of their keys: see [`Application::pieces`].
//!
//! With pipelining, several chunks are in flight. The follower keeps chunks that arrive out of
//! order, and reports how many pieces it has without a gap. Each heartbeat retransmits the first
//! chunk that the follower lacks.
//!
//! With a [window](Raft::window_bytes_max), which limits the bytes in flight, chunks are too long
//! to retransmit at every heartbeat. A heartbeat is then a chunk without pieces. The leader
//! retransmits pieces only to a follower that answers but has made no progress for
//! [`snapshot_resend_ms`](super::Timeouts::snapshot_resend_ms).

use alloc::boxed::Box;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{
    AppendBody, Application, CurrentMembership, Cursor, Event, Index, KeyValues, Leading, Message,
    Pace, Piece, Position, Progress, Raft, Rest, Role, Snapshots, Store, Term,
};
use quorate_machine::{NodeId, Outbox, State};

/// The bytes of pieces that a leader passes over in one step, for a follower that has them from an
/// earlier leader. To pass over a piece may take as long as to encode it.
const SKIPPED_BYTES_MAX: usize = 1 << 20;

/// The state that results from applying all entries up to a position.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
pub struct Snapshot<A: Application = KeyValues> {
    /// The last entry that the snapshot includes.
    pub position: Position,
    /// The membership at that entry, or `None` if it is still the initial one.
    pub members: Option<CurrentMembership>,
    /// The store, with its sessions.
    pub store: Store<A>,
}

/// An outgoing snapshot, for one follower.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
pub struct Sending<A: Application = KeyValues> {
    /// The snapshot being sent. The transfer keeps this snapshot even if the leader takes a later
    /// one.
    pub snapshot: Snapshot<A>,
    /// The position of the first piece that the follower lacks.
    pub cursor: Cursor<A>,
    /// The chunks in flight after the one that begins at `cursor`.
    pub ahead: Vec<Ahead<A>>,
    /// The number of heartbeats until the chunks in flight count as lost; 0 without a window.
    pub heartbeats_left: u32,
}

/// A chunk that was sent without waiting for the acknowledgement of an earlier chunk.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
pub struct Ahead<A: Application = KeyValues> {
    /// The position of its first piece.
    pub start: Cursor<A>,
    /// The position after its last piece.
    pub end: Cursor<A>,
}

/// An incoming snapshot.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
pub struct Receiving<A: Application = KeyValues> {
    /// The number of pieces received.
    pub offset: u64,
    /// The partial snapshot, built from the pieces received so far.
    pub snapshot: Snapshot<A>,
    /// The chunks that arrived out of order, sorted by offset.
    pub early: Vec<Chunk<A>>,
}

/// A chunk of a snapshot, as sent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
pub struct Chunk<A: Application = KeyValues> {
    /// The last entry that the snapshot includes.
    pub position: Position,
    /// The membership at that entry, or `None` if it is still the initial one.
    pub members: Option<CurrentMembership>,
    /// The index up to which sessions may have been dropped: see
    /// [`crate::values::kv::Records::forgotten`].
    pub forgotten: u64,
    /// The number of pieces before this chunk.
    pub offset: u64,
    /// The values and sessions in this chunk. A heartbeat has none.
    pub pieces: Vec<Piece<A>>,
    /// Whether more chunks follow this one.
    pub rest: Rest,
    /// The number of the leader's current round of heartbeats, as in [`Message::AppendEntries`].
    pub round: u64,
}

impl<A: Application> Snapshot<A> {
    /// The snapshot to which the pieces of this one can be added.
    pub(super) fn without_pieces(&self) -> Self {
        let store = Store::before_pieces(self.store.sessions.forgotten());
        Self { store, ..*self }
    }
}

impl<A: Application> Sending<A> {
    /// Returns a chunk without pieces. It serves as a heartbeat, and the follower answers it with
    /// the number of pieces that it has.
    fn empty_chunk(&self, round: u64) -> Chunk<A> {
        Chunk {
            position: self.snapshot.position,
            members: self.snapshot.members,
            forgotten: self.snapshot.store.sessions.forgotten(),
            offset: 0,
            pieces: Vec::new(),
            rest: Rest::More,
            round,
        }
    }

    /// The size of the chunks that were sent ahead, in bytes.
    fn bytes_ahead(&self) -> usize {
        let bytes = |chunk: &Ahead<A>| chunk.end.bytes - chunk.start.bytes;
        self.ahead.iter().map(bytes).sum()
    }

    /// Moves the cursor to the piece at `offset`, or by [`SKIPPED_BYTES_MAX`] towards it. Returns
    /// false if the snapshot has fewer than `offset` pieces.
    fn seek(&mut self, offset: u64) -> bool {
        let is_forward = offset > self.cursor.offset;
        let sent = self
            .ahead
            .iter()
            .flat_map(|chunk| [&chunk.start, &chunk.end]);
        let known = sent
            .chain([&self.cursor])
            .filter(|known| known.offset <= offset);
        let from = known
            .max_by_key(|known| known.offset)
            .cloned()
            .unwrap_or_default();
        let mut cursor = from.clone();
        let mut pieces = self.snapshot.store.pieces(&from);
        while cursor.offset < offset && cursor.bytes - from.bytes < SKIPPED_BYTES_MAX {
            let Some(Some((_, after))) = pieces.next() else {
                return false;
            };
            cursor = after;
        }
        self.ahead
            .retain(|chunk| is_forward && chunk.start.offset > offset);
        self.cursor = cursor;
        true
    }
}

impl<A: Application> Chunk<A> {
    /// True if the chunk only asks how much of the snapshot the follower has.
    pub fn is_heartbeat(&self) -> bool {
        self.pieces.is_empty() && self.rest == Rest::More
    }
}

impl<A: Application> AppendBody<A> {
    /// Removes the entries up to `base`, which the receiver has compacted. Those entries are
    /// committed, so the leader's are the same.
    pub(super) fn skip_compacted(&mut self, base: Position) {
        let compacted = base.index.0.saturating_sub(self.previous.index.0);
        if compacted > 0 {
            let compacted = usize::try_from(compacted).unwrap_or(usize::MAX);
            self.entries.drain(..compacted.min(self.entries.len()));
            self.previous = base;
        }
    }
}

impl<A: Application> Progress<A> {
    /// Ends the follower's snapshot transfer, if the follower has all entries that the snapshot
    /// includes. The leader then returns to sending entries.
    pub(super) fn finish_snapshot(&mut self) {
        if let Some(sending) = &self.sending
            && self.matching >= sending.snapshot.position.index
        {
            self.sending = None;
            self.pace = Pace::Probing;
        }
    }

    /// Returns the index up to which the log may be compacted, as far as this follower is
    /// concerned. That is `usual`, unless the follower is catching up and needs earlier entries.
    /// The result is never held back below `least`.
    fn hold_log(&mut self, least: Index, usual: Index) -> Index {
        let has = match &self.sending {
            Some(sending) => sending.snapshot.position.index,
            None => self.matching,
        };
        if has >= usual {
            self.is_catching_up &= self.sending.is_some();
        } else if self.is_catching_up && has >= least {
            return has;
        } else if !self.is_catching_up || self.pace == Pace::Probing {
            // The follower is not answering, so drop its transfer. It gets a later snapshot when it
            // answers again.
            self.sending = None;
            self.is_catching_up = false;
        }
        usual
    }
}

impl<A: Application> Raft<A> {
    /// Takes a snapshot of the applied entries and compacts the log (§7), if enough entries have
    /// been applied since the last snapshot.
    pub(super) fn compact(&self, state: &mut State<Self>) {
        let Snapshots::Every {
            entries,
            kept,
            kept_max,
            ..
        } = self.snapshots
        else {
            return;
        };
        let commit = state.volatile.commit;
        if commit.0 - state.durable.snapshot.position.index.0 < entries.into()
            || !state.volatile.store.values.prepare_snapshot()
        {
            return;
        }
        let log = &mut state.durable.log;
        let Some(position) = log.position(commit) else {
            return;
        };
        let changed = log.members_between(state.durable.snapshot.position.index, commit);
        state.durable.snapshot = Snapshot {
            position,
            members: changed.or(state.durable.snapshot.members),
            store: state.volatile.store.clone(),
        };
        let [least, usual] =
            [kept_max, kept].map(|count| Index(commit.0.saturating_sub(count.into())));
        let mut base = usual;
        if let Role::Leader(leader) = &mut state.volatile.role
            && kept_max > kept
        {
            leader.change_progress(|progress| {
                base = base.min(progress.hold_log(least.max(log.base().index), usual));
            });
        }
        if base > log.base().index
            && let Some(base) = log.position(base)
        {
            log.compact(base);
        }
    }

    /// The chunk of a snapshot that begins at `start`, with the position after it.
    fn chunk(
        &self,
        snapshot: &Snapshot<A>,
        start: &Cursor<A>,
        round: u64,
    ) -> (Chunk<A>, Cursor<A>) {
        let pieces_max = match self.snapshots {
            Snapshots::Never => 1,
            Snapshots::Every { pieces_max, .. } => pieces_max as usize,
        };
        let mut pieces = Vec::new();
        let mut end = start.clone();
        let mut rest = Rest::Nothing;
        for next in snapshot.store.pieces(start) {
            let fits = |(_, after): &(_, Cursor<A>)| {
                let bytes = after.bytes - start.bytes;
                pieces.is_empty()
                    || bytes < self.batch_bytes_max as usize && pieces.len() < pieces_max
            };
            let Some((piece, after)) = next.filter(fits) else {
                rest = Rest::More;
                break;
            };
            pieces.push(piece);
            end = after;
        }
        let chunk = Chunk {
            position: snapshot.position,
            members: snapshot.members,
            forgotten: snapshot.store.sessions.forgotten(),
            offset: start.offset,
            pieces,
            rest,
            round,
        };
        (chunk, end)
    }

    /// Returns the round to put into a chunk with pieces. With a window, this round never changes,
    /// so a retransmitted chunk equals the original and a transport can tell that it is still in
    /// flight. Heartbeats carry the current round.
    fn round_of_chunks(&self, current: u64, progress: &Progress<A>) -> u64 {
        if self.has_window() {
            progress.first_round
        } else {
            current
        }
    }

    /// The number of heartbeats without progress after which chunks count as lost.
    fn heartbeats_until_resend(&self) -> u32 {
        if !self.has_window() {
            return 0;
        }
        let heartbeat_ms = self.timeouts.heartbeat_ms.max(1);
        self.timeouts.snapshot_resend_ms.div_ceil(heartbeat_ms)
    }

    /// Figure 13, `InstallSnapshot`, receiver implementation (§7).
    pub(super) fn on_install_snapshot(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        term: Term,
        chunk: Chunk<A>,
        out: &mut Outbox<Self>,
    ) {
        // No real log reaches half of the index range, and the indices of the entries after such a
        // snapshot could overflow.
        let is_forged = chunk.position.term > term || chunk.position.index.0 > u64::MAX / 2;
        // 1. Reply immediately if term < currentTerm.
        if self.reject_if_stale(state, from, term, out) || is_forged {
            return;
        }
        self.adopt_term(state, term, out);
        if let Role::Leader(_) = state.volatile.role {
            return; // Forged: Election Safety excludes two leaders in one term.
        }
        self.follow(state, from, out);
        let position = chunk.position;
        let round = chunk.round;
        let appended = Message::Appended {
            term,
            matching: position.index,
            round,
        };

        // 6. If the log has the snapshot's last entry, retain the log and reply. This step comes
        //    first here, since the snapshot then only shows that those entries are committed.
        if position.index > state.volatile.commit && state.durable.log.contains(position) {
            self.commit(state, position.index, out);
        }
        if position.index <= state.volatile.commit {
            return out.send(from, appended);
        }

        // 2, 3. Begin a new snapshot if necessary, and add the chunk to it.
        match self.receive(state, chunk) {
            // 4. Reply, and wait for more chunks.
            Err(offset) => {
                let received = Message::Received {
                    term,
                    position,
                    offset,
                    round,
                };
                out.send(from, received);
            }
            // 5, 7, 8. Save the snapshot, discard the log, and reset the state machine.
            Ok(snapshot) => {
                self.install(state, snapshot, out);
                out.send(from, appended);
            }
        }
        if let Some(timer) = state.durable.spool.timer() {
            out.set_timer(timer);
        }
    }

    /// Drops an incomplete snapshot once this node has committed all that the snapshot includes.
    pub(super) fn drop_overtaken_snapshot(state: &mut State<Self>, committed: Index) {
        let receiving = &mut state.volatile.receiving;
        let overtaken =
            receiving.take_if(|receiving| receiving.snapshot.position.index <= committed);
        if overtaken.is_some() {
            state.durable.spool.clear();
        }
    }

    /// Adds a chunk to the incoming snapshot. Returns the snapshot if it is now complete, and
    /// otherwise the number of pieces received without a gap.
    fn receive(&self, state: &mut State<Self>, chunk: Chunk<A>) -> Result<Snapshot<A>, u64> {
        let volatile = &mut state.volatile;
        let spool = &mut state.durable.spool;
        let other = |receiving: &Receiving<A>| receiving.snapshot.position != chunk.position;
        if chunk.is_heartbeat() {
            let same = volatile
                .receiving
                .as_deref()
                .filter(|receiving| !other(receiving));
            return Err(same.map_or(0, |receiving| receiving.offset));
        }
        // A repeated chunk, even the first, does not restart the transfer: snapshots at one
        // position are equal and have their pieces in the same order, whoever sends them.
        if volatile.receiving.as_deref().is_none_or(other) {
            let snapshot = Snapshot {
                position: chunk.position,
                members: chunk.members,
                store: Store::before_pieces(chunk.forgotten),
            };
            spool.begin(snapshot.clone());
            volatile.receiving = Some(Box::new(Receiving {
                offset: 0,
                early: Vec::new(),
                snapshot,
            }));
        }
        let Some(receiving) = &mut volatile.receiving else {
            return Err(0);
        };
        let early = &mut receiving.early;
        if let Err(place) = early.binary_search_by_key(&chunk.offset, |other| other.offset) {
            early.insert(place, Chunk { round: 0, ..chunk });
        }
        let mut rest = Rest::More;
        for chunk in core::mem::take(early) {
            if chunk.offset == receiving.offset && rest == Rest::More {
                receiving.offset = receiving.offset.saturating_add(chunk.pieces.len() as u64);
                spool.add(&chunk.pieces, self.small_snapshot_bytes);
                let store = &mut receiving.snapshot.store;
                if !chunk.pieces.into_iter().all(|piece| A::add(store, piece)) {
                    // The transfer starts again.
                    volatile.receiving = None;
                    spool.clear();
                    return Err(0);
                }
                rest = chunk.rest;
            } else if chunk.offset > receiving.offset && early.len() < self.flow.ahead() {
                early.push(chunk);
            }
        }
        let offset = receiving.offset;
        let whole = volatile.receiving.take_if(|_| rest == Rest::Nothing);
        Ok(whole.ok_or(offset)?.snapshot)
    }

    /// Figure 13, steps 7 and 8: replaces the log and the store by a snapshot. The caller ensures
    /// that the snapshot is committed and later than this node's state.
    fn install(&self, state: &mut State<Self>, snapshot: Snapshot<A>, out: &mut Outbox<Self>) {
        let position = snapshot.position;
        state.durable.log.compact(position);
        state.volatile.commit = position.index;
        state.volatile.store = snapshot.store.clone();
        state.durable.spool.install(&snapshot);
        state.durable.snapshot = snapshot;
        self.reload_members(state);
        out.emit(Event::Installed { position });
    }

    /// Handles a follower's report of how many pieces of a snapshot it has, and sends the next
    /// chunks.
    pub(super) fn on_received(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        term: Term,
        (position, offset): (Position, u64),
        round: u64,
        out: &mut Outbox<Self>,
    ) {
        let Snapshots::Every { kept, kept_max, .. } = self.snapshots else {
            return;
        };
        let Some(mut leading) = self.leading_in(state, term) else {
            return;
        };
        let Some(Progress {
            sending: Some(sending),
            pace,
            is_catching_up,
            ..
        }) = leading.leader.progress.get_mut(&from)
        else {
            return;
        };
        let this = sending.snapshot.position == position;
        // The transfer continues from the follower's offset. That offset is lower than before if
        // the follower restarted, and may be higher if another leader sent it a part. While chunks
        // are streaming, a lower offset is most likely a late reply, and is ignored.
        let known = sending.cursor.offset;
        let is_news = offset > known || offset < known && *pace == Pace::Probing;
        let is_sent = sending
            .ahead
            .iter()
            .any(|chunk| chunk.start.offset == offset);
        let moves = this && is_news && sending.seek(offset);
        // If the cursor has not got there yet, the answer to the next chunk moves it again.
        let has_arrived = moves && sending.cursor.offset == offset;
        let is_stalled = this && !moves && self.has_window() && sending.heartbeats_left == 0;
        if is_stalled {
            sending.ahead.clear();
        }
        if moves || is_stalled {
            sending.heartbeats_left = self.heartbeats_until_resend();
        }
        *is_catching_up |= kept_max > kept;
        leading.note_contact(from, round);
        leading.answer_reads(out);
        if is_stalled || moves && !is_sent {
            leading.send_snapshot(from, out);
        }
        if has_arrived {
            leading.send_ahead(from, out);
        }
    }
}

impl<A: Application> Leading<'_, A> {
    /// Sends a part of the snapshot in place of an `AppendEntries`, to a follower whose next entry
    /// is compacted (§7).
    pub(super) fn send_snapshot_instead(&mut self, to: NodeId, out: &mut Outbox<Raft<A>>) {
        if self.raft.has_window()
            && let Some(progress) = self.leader.progress.get(&to)
            && let Some(sending) = &progress.sending
        {
            // The chunks may still be in flight, so an empty chunk only asks how much has arrived.
            let term = self.term;
            let chunk = sending.empty_chunk(self.leader.round);
            out.send(to, Message::InstallSnapshot { term, chunk });
        } else {
            self.send_snapshot(to, out);
        }
    }

    /// Sends the first chunk that the follower lacks. Begins a transfer if none is under way.
    fn send_snapshot(&mut self, to: NodeId, out: &mut Outbox<Raft<A>>) {
        let raft = self.raft;
        if raft.snapshots == Snapshots::Never {
            return;
        }
        let Some(progress) = self.leader.progress.get_mut(&to) else {
            return;
        };
        let round = raft.round_of_chunks(self.leader.round, progress);
        let snapshot = self.snapshot;
        let sending = progress.sending.get_or_insert_with(|| {
            Box::new(Sending {
                snapshot: snapshot.clone(),
                cursor: Cursor::default(),
                ahead: Vec::new(),
                heartbeats_left: raft.heartbeats_until_resend(),
            })
        });
        let (chunk, _) = raft.chunk(&sending.snapshot, &sending.cursor, round);
        let term = self.term;
        out.send(to, Message::InstallSnapshot { term, chunk });
    }

    /// Sends the chunks after those in flight, as far as flow control permits. The return value has
    /// no meaning; it only permits the use of `?`.
    fn send_ahead(&mut self, to: NodeId, out: &mut Outbox<Raft<A>>) -> Option<()> {
        let raft = self.raft;
        let progress = self.leader.progress.get_mut(&to)?;
        let round = raft.round_of_chunks(self.leader.round, progress);
        let sending = progress.sending.as_mut()?;
        while sending.ahead.len() < raft.flow.ahead()
            && sending.bytes_ahead() < raft.window_bytes_max as usize
        {
            progress.pace = Pace::Streaming;
            let start = match sending.ahead.last() {
                Some(last) => last.end.clone(),
                None => raft.chunk(&sending.snapshot, &sending.cursor, round).1,
            };
            let (chunk, end) = raft.chunk(&sending.snapshot, &start, round);
            if chunk.pieces.is_empty() {
                return None;
            }
            sending.ahead.push(Ahead { start, end });
            let term = self.term;
            out.send(to, Message::InstallSnapshot { term, chunk });
        }
        Some(())
    }

    /// Updates each snapshot transfer at a heartbeat. The transfer returns to probing, so that
    /// until its next progress the leader believes a follower that reports fewer pieces than
    /// before. The heartbeat also counts towards the timeout after which chunks are considered
    /// lost.
    pub(super) fn probe_snapshots(&mut self) {
        self.leader.change_progress(|progress| {
            if let Some(sending) = &mut progress.sending {
                sending.heartbeats_left = sending.heartbeats_left.saturating_sub(1);
                progress.pace = Pace::Probing;
            }
        });
    }
}
