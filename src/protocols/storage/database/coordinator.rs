//! The coordinator, which is whichever node receives a call. It gives a write its stamp, asks the
//! replicas and counts their answers (Dynamo, §4.5).

use alloc::string::String;
use alloc::vec::Vec;

use super::table::tick;
use super::{
    Cell, Conflicts, Database, Event, Failure, Fence, KEY_BYTES_MAX, Key, Level, Message,
    OperationId, Pending, Phase, QuorumMode, ReadRepair, Refusal, Seen, Stamp, Task, Timer, Token,
    Tombstones, VALUE_BYTES_MAX, Value, Version, Volatile, WRITE_BYTES_MAX, WRITE_KEYS_MAX,
    may_be_deleted,
};
use quorate_machine::{CallId, NodeId, NodeSet, Outbox, State};
use quorate_values::clock::HybridTime;

impl Database {
    /// Begins a write: gives it a stamp, keeps it as a hint, and sends it to all replicas of its
    /// keys.
    #[expect(clippy::too_many_arguments, reason = "a call has as many parts")]
    pub(super) fn begin_write(
        &self,
        state: &mut State<Self>,
        call_id: CallId,
        now: u64,
        writes: &[(Key, Value)],
        level: Level,
        token: &Token,
        out: &mut Outbox<Self>,
    ) -> Result<(), Refusal> {
        if is_malformed(writes) {
            return Err(Refusal::Malformed);
        }
        self.admit(&state.volatile, writes.iter().map(|(key, _)| key), level)?;
        let replicas = self.all_replicas(writes.iter().map(|(key, _)| key));
        let operation = Self::operation_id(state, state.volatile.next);
        if !self.has_room_for_hint(state, replicas, writes.len()) {
            return Err(Refusal::Busy);
        }
        let cells = match self.conflicts {
            Conflicts::LastWriterWins => {
                let stamp = self.next_stamp(state, now, token.time)?;
                let cell = |value: &Value| {
                    Cell::Last(Version {
                        stamp,
                        value: value.clone(),
                        completions: None,
                    })
                };
                writes
                    .iter()
                    .map(|(key, value)| (key.clone(), cell(value)))
                    .collect()
            }
            Conflicts::Siblings => self.write_sibling(state, writes, token)?,
        };
        let stored = self.store_locally(state, &cells);
        self.add_hint(state, operation, &cells, replicas, out);
        let task = Task::Write {
            writes: cells,
            stored,
        };
        Self::begin(state, call_id, level, task, out);
        // All replicas get the write, even if this one alone is enough.
        self.send_requests(state, operation.number, out);
        self.end_write(state, operation.number, out);
        Ok(())
    }

    pub(super) fn begin_read(
        &self,
        state: &mut State<Self>,
        call_id: CallId,
        key: Key,
        level: Level,
        token: &Token,
        out: &mut Outbox<Self>,
    ) -> Result<(), Refusal> {
        if key.len() > KEY_BYTES_MAX {
            return Err(Refusal::Malformed);
        }
        self.admit(&state.volatile, [&key].into_iter(), level)?;
        let number = state.volatile.next;
        let seen = token.of(&key);
        let task = unanswered(key, seen, Cell::Empty);
        Self::begin(state, call_id, level, task, out);
        self.ask_replicas(state, number, out);
        Ok(())
    }

    /// Refuses a call if this node has too many operations in progress, or if too few replicas are
    /// unsuspected to meet the level.
    pub(super) fn admit<'a>(
        &self,
        volatile: &Volatile,
        mut keys: impl Iterator<Item = &'a Key>,
        level: Level,
    ) -> Result<(), Refusal> {
        if volatile.pending.len() >= self.limits.pending_max {
            return Err(Refusal::Busy);
        }
        // Suspicions can only cause a call to be refused. They never lower the number of replicas
        // that it needs.
        let can_answer = |key: &Key| {
            let there = self.placement.replicas(key).difference(volatile.suspects);
            (self.placement).is_written(key, level, there, self.nearby)
        };
        if keys.all(can_answer) {
            Ok(())
        } else {
            Err(Refusal::Unavailable)
        }
    }

    /// Issues a stamp that is later than every stamp that this node has issued or seen, and later
    /// than `after`, the time of the client's session.
    pub(super) fn next_stamp(
        &self,
        state: &mut State<Self>,
        now: u64,
        after: HybridTime,
    ) -> Result<Stamp, Refusal> {
        let time = tick(state.durable.time.max(after), now).ok_or(Refusal::Exhausted)?;
        state.durable.time = time;
        Ok(Stamp {
            time,
            writer: self.me,
        })
    }

    /// Adds a write to the siblings of its key at this replica. Returns all the siblings, to be
    /// sent together, because replicas must always exchange the whole set.
    fn write_sibling(
        &self,
        state: &State<Self>,
        writes: &[(Key, Value)],
        token: &Token,
    ) -> Result<Vec<(Key, Cell)>, Refusal> {
        let [(key, value)] = writes else {
            return Err(Refusal::NotHere);
        };
        if !self.is_replica(key) {
            return Err(Refusal::NotHere);
        }
        let mut siblings = match state.durable.table.cell(key) {
            Cell::Siblings(siblings) => siblings,
            Cell::Empty | Cell::Last(_) => quorate_values::clock::Siblings::default(),
        };
        let context = token.of(key).context;
        (siblings.write(self.me, &context, value.clone())).map_err(|_| Refusal::Exhausted)?;
        let cell = Cell::Siblings(siblings);
        if cell.bytes() > WRITE_BYTES_MAX {
            return Err(Refusal::Busy); // A client has to read the siblings and overwrite them.
        }
        Ok(alloc::vec![(key.clone(), cell)])
    }

    /// The id of this node's operation with the given number.
    pub(super) fn operation_id(state: &State<Self>, number: u64) -> OperationId {
        OperationId {
            incarnation: state.durable.incarnation,
            number,
        }
    }

    fn begin(
        state: &mut State<Self>,
        call_id: CallId,
        level: Level,
        task: Task,
        out: &mut Outbox<Self>,
    ) {
        let pending = Pending {
            call_id,
            level,
            retries: 0,
            task,
        };
        Self::resume(state, pending, out);
    }

    /// Gives an operation the next number and a retry timer. Returns the number.
    fn resume(state: &mut State<Self>, pending: Pending, out: &mut Outbox<Self>) -> u64 {
        let number = state.volatile.next;
        state.volatile.next += 1;
        state.volatile.pending.insert(number, pending);
        out.set_timer(Timer::Retry(number));
        number
    }

    /// Begins a transaction's operation, whose level is always a majority.
    pub(super) fn begin_task(
        state: &mut State<Self>,
        call_id: CallId,
        task: Task,
        out: &mut Outbox<Self>,
    ) {
        Self::begin(state, call_id, Level::Quorum, task, out);
    }

    /// Counts a replica's acknowledgement of a write, a read repair or a hint.
    pub(super) fn on_written(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        operation: OperationId,
        out: &mut Outbox<Self>,
    ) {
        Self::remove_hint_for(state, operation, from, out);
        if operation.incarnation != state.durable.incarnation {
            return; // An operation from before a restart.
        }
        let number = operation.number;
        let Some(pending) = state.volatile.pending.get_mut(&number) else {
            return; // The operation returned long ago.
        };
        match &mut pending.task {
            Task::Write { stored, .. } => {
                stored.insert(from);
                self.end_write(state, number, out);
            }
            Task::Repair { holders, .. } => {
                holders.insert(from);
                self.end_repair(state, number, out);
            }
            // No correct replica answers a read or a transaction with `Written`.
            Task::Read { .. } | Task::Transact(_) => {}
        }
    }

    /// Handles a replica's rejection of a cell that [`may_be_deleted`].
    pub(super) fn on_too_old(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        operation: OperationId,
        fence: Stamp,
        out: &mut Outbox<Self>,
    ) {
        Self::remove_hint_for(state, operation, from, out);
        let pending = state.volatile.pending.get_mut(&operation.number);
        let Some(pending) = pending.filter(|_| operation.incarnation == state.durable.incarnation)
        else {
            return; // The operation returned long ago.
        };
        let stored = match &pending.task {
            Task::Write { stored, .. }
            | Task::Repair {
                holders: stored, ..
            } => Some(*stored),
            Task::Transact(transaction) => match transaction.phase {
                Phase::Commit { stored, .. } => Some(stored),
                Phase::Wait | Phase::Prepare { .. } | Phase::Propose { .. } => None,
            },
            Task::Read { .. } => None,
        };
        if stored.is_none_or(|stored| stored.contains(from)) {
            return; // The replica has rejected a duplicate, or the commit of an earlier ballot.
        }
        // Advance the clock, so that the next stamp is later than the fence.
        state.durable.time = state.durable.time.max(fence.time);
        match &mut pending.task {
            Task::Write { .. } => self.fail(state, operation.number, Failure::TooOld, out),
            // If the other replicas have not formed a majority by the time the retry timer fires, a
            // new ballot finds out what has become of the key.
            Task::Transact(transaction) => transaction.is_preempted = true,
            // The other replicas may still suffice. If they do not, the next retry reads again.
            Task::Repair { is_rejected, .. } => *is_rejected = true,
            Task::Read { .. } => {}
        }
    }

    /// Completes the write if enough replicas have it. Returns true if it did.
    pub(super) fn end_write(
        &self,
        state: &mut State<Self>,
        number: u64,
        out: &mut Outbox<Self>,
    ) -> bool {
        let Some(pending) = state.volatile.pending.get(&number) else {
            return false;
        };
        let Task::Write { writes, stored } = &pending.task else {
            return false;
        };
        if !writes
            .iter()
            .all(|(key, _)| self.is_stored(key, pending.level, *stored))
        {
            return false;
        }
        let mut token = Token::default();
        for (key, cell) in writes {
            token.saw(key, cell, self.holders_for_session(*stored));
        }
        let call_id = pending.call_id;
        Self::end(state, number, out);
        out.emit(Event::Wrote { call_id, token });
        true
    }

    /// The holders that a session must remember. It needs them only if tombstones are collected.
    fn holders_for_session(&self, holders: NodeSet) -> NodeSet {
        match self.tombstones {
            Tombstones::Collected => holders,
            Tombstones::Kept => NodeSet::EMPTY,
        }
    }

    /// True if the nodes in `stored` suffice to acknowledge a write of `key` at `level`.
    fn is_stored(&self, key: &str, level: Level, stored: NodeSet) -> bool {
        match self.quorum_mode {
            QuorumMode::Strict => (self.placement).is_written(key, level, stored, self.nearby),
            QuorumMode::Sloppy => {
                let replicas = self.placement.replicas(key);
                let stands_in = stored.contains(self.me) && !replicas.contains(self.me);
                let counted = level.counted(replicas, self.nearby);
                let have = stored.intersection(counted).len() + usize::from(stands_in);
                have >= level.needed(counted.len())
            }
        }
    }

    /// Merges a replica's answer into the result of a read.
    pub(super) fn on_data(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        number: u64,
        theirs: &Cell,
        fence: Option<Fence>,
        out: &mut Outbox<Self>,
    ) {
        let Some(pending) = state.volatile.pending.get_mut(&number) else {
            return; // The operation returned long ago.
        };
        let Task::Read {
            key,
            seen,
            answered,
            holders,
            cell,
            as_of,
            swept,
        } = &mut pending.task
        else {
            return; // The read has its answers already.
        };
        if !self.placement.readers(key).contains(from) {
            return; // Only replicas count.
        }
        if !answered.insert(from) && seen.is_in(cell) {
            return; // Counted already, and not asked again for a newer version.
        }
        if !cell.covers(theirs) {
            // The merge changes, so the earlier holders no longer have all of it.
            *holders = NodeSet::EMPTY;
            *as_of = None;
            cell.merge(theirs);
        }
        if theirs.covers(cell) {
            holders.insert(from);
            *as_of = (*as_of).max(fence.map(|fence| fence.upto));
        }
        *swept = (*swept).max(fence.and_then(|fence| fence.swept));
        self.end_read(state, number, out);
    }

    /// Moves a read on to read repair, once enough replicas have answered and the result is no
    /// older than what the session has seen.
    fn end_read(&self, state: &mut State<Self>, number: u64, out: &mut Outbox<Self>) {
        let Some(pending) = state.volatile.pending.get_mut(&number) else {
            return;
        };
        let Task::Read {
            key,
            seen,
            answered,
            holders,
            cell,
            as_of,
            swept,
        } = &pending.task
        else {
            return;
        };
        if !(self.placement).is_read(key, pending.level, *answered, self.nearby) {
            return;
        }
        if may_be_deleted(cell, *as_of, *swept) {
            return self.read_again(state, number, out);
        }
        if !seen.allows(cell, *answered) {
            return; // The answers are stale, so the read must keep waiting.
        }
        pending.task = Task::Repair {
            key: key.clone(),
            seen: seen.clone(),
            holders: *holders,
            cell: cell.clone(),
            // An empty result stands for any tombstone that has been collected.
            as_of: (*as_of).max(*swept),
            is_rejected: false,
        };
        if !self.end_repair(state, number, out) {
            self.repair(state, number, out);
        }
    }

    /// Discards the answers of a read whose result [`may_be_deleted`], and asks again. The read
    /// gets a new number, so that delayed answers to the old one do not count.
    fn read_again(&self, state: &mut State<Self>, number: u64, out: &mut Outbox<Self>) {
        let Some(mut pending) = state.volatile.pending.get(&number).cloned() else {
            return;
        };
        if !self.count_retry(&mut pending) {
            return self.fail(state, number, Failure::TimedOut, out);
        }
        let (Task::Read { key, seen, .. } | Task::Repair { key, seen, .. }) = pending.task else {
            return;
        };
        pending.task = unanswered(key, seen, Cell::Empty);
        Self::end(state, number, out);
        let number = Self::resume(state, pending, out);
        self.ask_replicas(state, number, out);
    }

    /// Writes a read's result back to the stale replicas. This node repairs its own cell first,
    /// because it is needed for the quorum if another replica is down.
    fn repair(&self, state: &mut State<Self>, number: u64, out: &mut Outbox<Self>) {
        if let Some(mut pending) = state.volatile.pending.get(&number).cloned()
            && let Task::Repair {
                key,
                holders,
                cell,
                as_of,
                ..
            } = &mut pending.task
            && self.is_replica(key)
            && holders.insert(self.me)
        {
            if self.may_store(state, key, cell, *as_of).is_err() {
                return self.read_again(state, number, out);
            }
            Self::store(state, key, cell);
            state.volatile.pending.insert(number, pending);
        }
        if !self.end_repair(state, number, out) {
            self.send_requests(state, number, out);
        }
    }

    /// Completes the read if enough replicas have its result. Returns true if it did.
    fn end_repair(&self, state: &mut State<Self>, number: u64, out: &mut Outbox<Self>) -> bool {
        let Some(pending) = state.volatile.pending.get(&number) else {
            return false;
        };
        let Task::Repair {
            key,
            holders,
            cell,
            as_of,
            ..
        } = &pending.task
        else {
            return false;
        };
        let writes_back = self.read_repair == ReadRepair::Blocking && *cell != Cell::Empty;
        let level = pending.level;
        if writes_back && !self.placement.is_written(key, level, *holders, self.nearby) {
            return false;
        }
        let mut token = Token {
            time: as_of.map(|stamp| stamp.time).unwrap_or_default(),
            ..Token::default()
        };
        token.saw(key, cell, self.holders_for_session(*holders));
        let call_id = pending.call_id;
        let values = cell.values();
        // Later writes of this node get later stamps than the version read.
        state.durable.time = state.durable.time.max(token.time);
        Self::end(state, number, out);
        out.emit(Event::Read {
            call_id,
            values,
            token,
        });
        true
    }

    /// Ends an operation.
    pub(super) fn end(state: &mut State<Self>, number: u64, out: &mut Outbox<Self>) {
        out.cancel_timer(Timer::Retry(number));
        let ended = state.volatile.pending.remove(&number);
        if let Some(Task::Transact(transaction)) = ended.map(|ended| ended.task)
            && transaction.phase != Phase::Wait
        {
            state.volatile.finished_keys.push(transaction.key);
        }
    }

    /// Fails an operation.
    pub(super) fn fail(
        &self,
        state: &mut State<Self>,
        number: u64,
        failure: Failure,
        out: &mut Outbox<Self>,
    ) {
        let Some(pending) = state.volatile.pending.get(&number).cloned() else {
            return;
        };
        let failure = match &pending.task {
            // The transaction may have finished proposals of others, but never proposed its own
            // change.
            Task::Transact(transaction) if transaction.proposed.is_empty() => Failure::NoEffect,
            Task::Transact(_) | Task::Write { .. } | Task::Read { .. } | Task::Repair { .. } => {
                failure
            }
        };
        let caller = pending.caller();
        Self::end(state, number, out);
        if let Some(call_id) = caller {
            out.emit(Event::Failed { call_id, failure });
        }
        if let Task::Transact(transaction) = pending.task {
            self.give_up_turn(state, *transaction, out);
        }
    }

    /// Retries an operation: its requests or the answers may be lost.
    pub(super) fn retry(&self, state: &mut State<Self>, number: u64, out: &mut Outbox<Self>) {
        let operation = Self::operation_id(state, number);
        let is_hinted = state.durable.hints.contains_key(&operation);
        let Some(pending) = state.volatile.pending.get_mut(&number) else {
            return;
        };
        if let Task::Repair {
            is_rejected: true, ..
        } = pending.task
        {
            return self.read_again(state, number, out);
        }
        if !self.count_retry(pending) {
            return self.fail(state, number, Failure::TimedOut, out);
        }
        out.set_timer(Timer::Retry(number));
        match &mut pending.task {
            Task::Write { stored, .. } => {
                // A sloppy quorum (Dynamo, §4.6): the hint at this node counts after the first
                // timeout.
                if self.quorum_mode == QuorumMode::Sloppy && is_hinted {
                    stored.insert(self.me);
                    if self.end_write(state, number, out) {
                        return;
                    }
                }
                self.send_requests(state, number, out);
            }
            Task::Read { .. } => self.ask_replicas(state, number, out),
            Task::Repair { .. } => self.repair(state, number, out),
            Task::Transact(_) => self.retry_transaction(state, number, out),
        }
    }

    /// Restarts all operations after a change of the placement, because answers counted under the
    /// old placement are no longer valid. A write keeps its stamp. An operation with no retries
    /// left fails.
    pub(super) fn restart_operations(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let numbers: Vec<u64> = state.volatile.pending.keys().copied().collect();
        for number in numbers {
            let Some(pending) = state.volatile.pending.get_mut(&number) else {
                continue;
            };
            if !self.count_retry(pending) {
                self.fail(state, number, Failure::TimedOut, out);
                continue;
            }
            match pending.task.clone() {
                Task::Write { writes, .. } => {
                    let stored = self.store_locally(state, &writes);
                    if let Some(pending) = state.volatile.pending.get_mut(&number) {
                        pending.task = Task::Write { writes, stored };
                    }
                    self.send_requests(state, number, out);
                    self.end_write(state, number, out);
                }
                // The new read starts from the result found so far.
                Task::Read {
                    key, seen, cell, ..
                }
                | Task::Repair {
                    key, seen, cell, ..
                } => {
                    pending.task = unanswered(key, seen, cell);
                    self.ask_replicas(state, number, out);
                }
                // Still queued: nothing was sent yet.
                Task::Transact(transaction) if transaction.phase == Phase::Wait => {}
                Task::Transact(_) => self.begin_ballot(state, number, out),
            }
        }
    }

    /// Counts a retry. Returns false if none is left.
    pub(super) fn count_retry(&self, pending: &mut Pending) -> bool {
        let may = self.retries_max.is_none_or(|max| pending.retries < max);
        if may && self.retries_max.is_some() {
            pending.retries += 1;
        }
        may
    }

    /// Sends the requests of a read, after this node has answered it if it is a replica.
    fn ask_replicas(&self, state: &mut State<Self>, number: u64, out: &mut Outbox<Self>) {
        let task = |state: &State<Self>| Some(state.volatile.pending.get(&number)?.task.clone());
        let Some(Task::Read { key, .. }) = task(state) else {
            return;
        };
        if self.placement.readers(&key).contains(self.me) {
            let cell = state.durable.table.cell(&key);
            let fence = self.fence(state, &key);
            self.on_data(state, self.me, number, &cell, fence, out);
        }
        if let Some(Task::Read { .. }) = task(state) {
            self.send_requests(state, number, out);
        }
    }

    /// Stores a new write at this node, as far as it is a replica. Returns the nodes that have the
    /// write.
    fn store_locally(&self, state: &mut State<Self>, writes: &[(Key, Cell)]) -> NodeSet {
        self.store_own(state, writes);
        let replicas = self.all_replicas(writes.iter().map(|(key, _)| key));
        let me = [self.me].into_iter();
        me.filter(|me| replicas.contains(*me)).collect()
    }

    /// Sends the request to every replica that has not answered it, at first and with each retry.
    pub(super) fn send_requests(&self, state: &State<Self>, number: u64, out: &mut Outbox<Self>) {
        let Some(pending) = state.volatile.pending.get(&number) else {
            return;
        };
        let operation = Self::operation_id(state, number);
        match &pending.task {
            Task::Write { writes, stored } => {
                self.send_writes(operation, writes, None, *stored, out);
            }
            Task::Repair {
                key,
                holders,
                cell,
                as_of,
                ..
            } => {
                let writes = alloc::vec![(key.clone(), cell.clone())];
                self.send_writes(operation, &writes, *as_of, *holders, out);
            }
            Task::Read {
                key,
                seen,
                answered,
                cell,
                ..
            } => {
                // Replicas are asked again if all answers so far are older than the session has
                // seen.
                let answered = if seen.is_in(cell) {
                    *answered
                } else {
                    NodeSet::EMPTY
                };
                let others = self.placement.readers(key).difference(answered);
                let key = key.clone();
                let others = others.iter().filter(|node| *node != self.me);
                out.broadcast(others, &Message::Read { operation, key });
            }
            Task::Transact(transaction) => {
                self.send_phase_requests(operation, transaction, out);
            }
        }
    }

    /// Sends each replica its part of the write, except those in `stored`.
    pub(super) fn send_writes(
        &self,
        operation: OperationId,
        writes: &[(Key, Cell)],
        as_of: Option<Stamp>,
        stored: NodeSet,
        out: &mut Outbox<Self>,
    ) {
        let replicas = self.all_replicas(writes.iter().map(|(key, _)| key));
        for node in replicas
            .difference(stored)
            .iter()
            .filter(|node| *node != self.me)
        {
            let writes = (writes.iter())
                .filter(|(key, _)| self.placement.replicas(key).contains(node))
                .cloned()
                .collect();
            out.send(
                node,
                Message::Write {
                    operation,
                    writes,
                    as_of,
                },
            );
        }
    }

    /// Union of the replicas of these keys.
    pub(super) fn all_replicas<'a>(&self, keys: impl Iterator<Item = &'a Key>) -> NodeSet {
        keys.fold(NodeSet::EMPTY, |all, key| {
            all.union(self.placement.replicas(key))
        })
    }

    /// True if this node replicates the key.
    pub(super) fn is_replica(&self, key: &str) -> bool {
        self.placement.replicas(key).contains(self.me)
    }
}

/// Returns a read that has no answers yet, and whose result will be no older than `cell`.
fn unanswered(key: Key, seen: Seen, cell: Cell) -> Task {
    Task::Read {
        key,
        seen,
        answered: NodeSet::EMPTY,
        holders: NodeSet::EMPTY,
        cell,
        as_of: None,
        swept: None,
    }
}

fn is_malformed(writes: &[(Key, Value)]) -> bool {
    let value_bytes = |value: &Value| value.as_ref().map_or(0, String::len);
    let bytes: usize = (writes.iter())
        .map(|(key, value)| key.len() + value_bytes(value))
        .sum();
    let is_twice = |(place, (key, _)): (usize, &(Key, Value))| {
        writes[..place].iter().any(|(other, _)| other == key)
    };
    let is_too_long = |(key, value): &(Key, Value)| {
        key.len() > KEY_BYTES_MAX || value_bytes(value) > VALUE_BYTES_MAX
    };
    writes.is_empty()
        || writes.len() > WRITE_KEYS_MAX
        || bytes > WRITE_BYTES_MAX
        || writes.iter().any(is_too_long)
        || writes.iter().enumerate().any(is_twice)
}
