//! Transactions: compare-and-set on one key, by Paxos among its replicas.
//!
//! # The protocol
//!
//! Each key is a register whose successive values are chosen by successive ballots, without a log
//! (Rystsov, CASPaxos). A ballot is a [`Stamp`], and a version proposed in it bears that stamp. The
//! order in which versions are chosen is thus the order of last-writer-wins, and replicas store a
//! chosen version like any write. Cassandra's lightweight transactions have the same phases.
//!
//! 1. **Prepare** (Lamport, *Paxos Made Simple*, §2.2, phase 1). A majority promises the ballot and
//!    each of its replicas returns its stored version and the proposal that it accepted last. If
//!    the proposal accepted in the latest ballot is newer than every version returned, it may have
//!    been chosen without being stored anywhere. The coordinator then proposes that version again,
//!    and starts its own request afterwards. Otherwise the newest version returned is the current
//!    value, and the condition is evaluated on it.
//! 2. **Propose** (phase 2). The result is chosen once a majority has accepted it.
//! 3. **Commit.** Replicas store the chosen version. The client gets its answer once a majority has
//!    it, so that a plain read at [`Level::Quorum`] sees it too.
//!
//! # Transactions that change nothing
//!
//! A read, or a condition that is not met, still runs phase 2: it proposes the current state as it
//! is. Without that, a proposal that an earlier ballot left at a minority would survive the read
//! that did not see it. A later ballot could find and finish it, and the read would not have been
//! linearizable (Apache Cassandra's issue 12126). For the same reason a replica remembers the
//! ballot of its last [`Accepted`] proposal after the version itself is *settled* (stored or
//! superseded): only that ballot shows that the minority's proposal is obsolete.
//!
//! # Contention
//!
//! Two coordinators can preempt each other. A preempted transaction starts a later ballot when its
//! retry timer fires. At one coordinator, transactions on one key are queued.
//!
//! A busy coordinator begins ballots far more often than a retry timer fires, so it would keep the
//! key to itself. Two rules make the replicas of a key take turns. Safety depends on neither.
//!
//! - A retry takes a ballot later than the one that its own node has promised by then.
//! - A transaction does not begin while its own node has promised another coordinator's ballot and
//!   awaits that ballot's proposal. The transaction *yields*: it waits for its retry timer, once,
//!   provided that it has a retry left. If that proposal was lost or never made, the wait is in
//!   vain.
//!
//! A coordinator that is not a replica of the key sees no promises, so neither rule applies to it.
//!
//! # Request ids
//!
//! A version carries the completion records of the commands that led to it (as in RIFL: see
//! [`Records`]). A command that finds its own record returns the recorded reply and is not executed
//! again; thus a preempted coordinator learns whether another one finished its proposal. Plain
//! writes and collected tombstones lose the records. From then on a command whose request id was
//! issued earlier is refused as forgotten, since it may have been executed. The exception is a
//! fresh request id ([`Attempt::First`]): no other call carries it, so its command is new as long
//! as this coordinator has not proposed it.

use alloc::boxed::Box;

use serde::{Deserialize, Serialize};

use super::table::forgotten_until;
use super::{
    Attempt, Cell, CompareAndSet, Conflicts, Database, Event, Failure, KEY_BYTES_MAX, Key, Level,
    Message, OperationId, Pending, Refusal, Stamp, Task, Tombstones, VALUE_BYTES_MAX, Value,
    Version,
};
use quorate_machine::{CallId, NodeId, NodeSet, Outbox, State};
use quorate_values::clock::HybridTime;
use quorate_values::kv::{self, Record, Records, Reply, RequestId, Seen};

/// Paxos acceptor state of one key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Promise {
    /// Ballot promised: the replica takes part in no older one.
    pub promised: Stamp,
    /// Last proposal accepted.
    pub accepted: Option<Accepted>,
}

impl Promise {
    /// The version that the replica has accepted but has not yet seen chosen or superseded, if any.
    /// Such a version is called *open*.
    pub fn open_version(&self) -> Option<&Version> {
        self.accepted.as_ref()?.version.as_ref()
    }
}

/// Last proposal that a replica accepted.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Accepted {
    /// The ballot of the proposal. It is kept even after the version has been stored or superseded,
    /// because it proves that any proposal which another replica accepted in an earlier ballot is
    /// obsolete.
    pub ballot: Stamp,
    /// The proposed version. It is `None` if the proposal left the key unchanged, or once the
    /// replica stores that version or a newer one.
    pub version: Option<Version>,
}

/// Transaction at its coordinator.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Transaction {
    /// The key that the transaction reads or changes.
    pub key: Key,
    /// Request of the client.
    pub request: Request,
    /// Current ballot.
    pub ballot: Stamp,
    /// The stamp under which the client's change was proposed, or `None` if it has not been
    /// proposed.
    pub proposed: Option<Stamp>,
    /// The answer to give the client if this ballot succeeds. It is `None` until the request has
    /// been evaluated, and while the ballot finishes another transaction's proposal.
    pub decision: Option<Decision>,
    /// True once a replica has rejected the ballot because of a later one, or has rejected the
    /// commit because tombstones were collected past it. Also true if the transaction has yielded
    /// to another coordinator. The next retry then begins a new ballot.
    pub is_preempted: bool,
    /// Phase of the ballot.
    pub phase: Phase,
}

/// Request that a transaction executes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Request {
    /// Linearizable read.
    Read,
    /// A write that takes effect only if the key has the expected value.
    CompareAndSet(CompareAndSet),
    /// Command with a request id, to execute once.
    Command {
        /// The request id, which is the same in every retry.
        request_id: RequestId,
        /// First use of the request id, or a possible retry.
        attempt: Attempt,
        /// The command to execute.
        operation: kv::Operation,
    },
    /// A replica's own read, which finishes an orphaned proposal. No client waits for it.
    Finish,
}

/// Phase of a ballot.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Phase {
    /// Queued behind an earlier transaction of this node on the key. No message has carried the
    /// ballot yet.
    Wait,
    /// Waits for a majority to promise.
    Prepare {
        /// Replicas that promised.
        promised: NodeSet,
        /// Proposal accepted in the latest ballot, among those replicas.
        accepted: Option<Accepted>,
        /// Newest version among those replicas.
        version: Option<Version>,
        /// The latest stamp up to which any of those replicas has collected tombstones.
        swept: Option<Stamp>,
    },
    /// Waits for a majority to accept.
    Propose {
        /// Version proposed. `None` proposes that the key stays empty.
        version: Option<Version>,
        /// Replicas that accepted.
        accepted: NodeSet,
    },
    /// Waits for a majority to store the chosen version.
    Commit {
        /// Chosen version.
        version: Version,
        /// The replicas that have stored the version.
        stored: NodeSet,
    },
}

/// Answer to the client.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Decision {
    /// Answer to a read or a compare-and-set.
    Outcome(Outcome),
    /// Answer to a command.
    Reply(Reply),
}

/// Outcome of a read or a compare-and-set.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Outcome {
    /// The key had the expected value and has the new one.
    Applied,
    /// The key had this value instead and keeps it.
    Unexpected(Value),
    /// Value read.
    Found(Value),
}

impl Database {
    /// Begins a transaction. It starts its first ballot at once, unless it must queue behind
    /// another transaction of this node on the same key, or yield to another coordinator.
    pub(super) fn begin_transaction(
        &self,
        state: &mut State<Self>,
        call_id: CallId,
        now: u64,
        key: Key,
        request: Request,
        out: &mut Outbox<Self>,
    ) -> Result<(), Refusal> {
        if is_too_long(&key, request.new_value()) {
            return Err(Refusal::Malformed);
        }
        match (self.conflicts, &request) {
            (Conflicts::Siblings, _) => return Err(Refusal::NotHere),
            (Conflicts::LastWriterWins, Request::Command { .. }) if self.clients_max == 0 => {
                return Err(Refusal::NotHere);
            }
            (
                Conflicts::LastWriterWins,
                Request::Read
                | Request::CompareAndSet(_)
                | Request::Command { .. }
                | Request::Finish,
            ) => {}
        }
        self.admit(&state.volatile, [&key].into_iter(), Level::Quorum)?;
        let ballot = self.next_stamp(state, now, HybridTime::default())?;
        let number = state.volatile.next;
        let is_first = !Self::has_transaction_on(state, &key);
        let transaction = Transaction {
            key,
            request,
            ballot,
            proposed: None,
            decision: None,
            is_preempted: false,
            phase: if is_first { prepare() } else { Phase::Wait },
        };
        Self::begin_task(state, call_id, Task::Transact(Box::new(transaction)), out);
        if is_first && !self.yield_to_competitor(state, number) {
            self.begin_phase(state, number, out);
        }
        Ok(())
    }

    /// Makes a transaction that has sent nothing yet wait for its retry timer, if this replica has
    /// promised another coordinator's ballot and awaits its proposal. Returns true if it waits.
    fn yield_to_competitor(&self, state: &mut State<Self>, number: u64) -> bool {
        let pending = state.volatile.pending.get(&number);
        if !pending.is_some_and(|pending| self.has_retry_left(pending)) {
            return false; // The timer would fail the call before it has tried any ballot.
        }
        let is_contended = local_promise(state, number).is_some_and(|promise| {
            let awaits_proposal = ballot_of(promise.accepted.as_ref()) < Some(promise.promised);
            awaits_proposal && promise.promised.writer != self.me
        });
        if is_contended && let Some(transaction) = transaction(state, number) {
            // The retry does not yield again, because the other coordinator may be dead.
            transaction.is_preempted = true;
            transaction.phase = prepare();
        }
        is_contended
    }

    /// True if this node coordinates a transaction on the key.
    pub(super) fn has_transaction_on(state: &State<Self>, key: &str) -> bool {
        let mut pending = state.volatile.pending.values();
        pending.any(|pending| is_transaction_on(pending, key))
    }

    /// Begins the next queued transaction of each key whose transaction ended.
    pub(super) fn begin_queued(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        while let Some(key) = state.volatile.finished_keys.pop() {
            let mut pending = state.volatile.pending.iter();
            let next = pending.find(|(_, pending)| is_transaction_on(pending, &key));
            if let Some(number) = next.map(|(number, _)| *number)
                && !self.yield_to_competitor(state, number)
            {
                self.begin_ballot(state, number, out);
            }
        }
    }

    /// Begins a phase: sends its requests, and processes this node's own answer if it is a replica.
    fn begin_phase(&self, state: &mut State<Self>, number: u64, out: &mut Outbox<Self>) {
        self.send_requests(state, number, out);
        let Some(transaction) = transaction(state, number) else {
            return;
        };
        let ballot = transaction.ballot;
        let key = transaction.key.clone();
        let phase = transaction.phase.clone();
        if !self.is_replica(&key) {
            return;
        }
        match phase {
            Phase::Wait => {}
            Phase::Prepare { .. } => match self.promise(state, &key, ballot) {
                Ok(promised) => {
                    self.on_promised(state, self.me, number, ballot, promised, out);
                }
                Err(promised) => Self::on_preempted(state, number, ballot, promised),
            },
            Phase::Propose { version, .. } => match self.accept(state, &key, ballot, version) {
                Ok(()) => self.on_accepted(state, self.me, number, ballot, out),
                Err(promised) => Self::on_preempted(state, number, ballot, promised),
            },
            Phase::Commit { version, .. } => {
                match self.store_chosen(state, &key, &Cell::Last(version)) {
                    Ok(_) => self.on_committed(state, self.me, number, ballot, out),
                    Err(_) => Self::on_commit_rejected(state, number),
                }
            }
        }
    }

    /// Sends the requests of the phase to the replicas that have not answered.
    pub(super) fn send_phase_requests(
        &self,
        operation: OperationId,
        transaction: &Transaction,
        out: &mut Outbox<Self>,
    ) {
        let key = transaction.key.clone();
        let ballot = transaction.ballot;
        let replicas = self.placement.replicas(&key);
        let (done, question) = match &transaction.phase {
            Phase::Wait => return,
            Phase::Prepare { promised, .. } => (
                *promised,
                Message::Prepare {
                    operation,
                    key,
                    ballot,
                },
            ),
            Phase::Propose { version, accepted } => (
                *accepted,
                Message::Propose {
                    operation,
                    key,
                    ballot,
                    version: version.clone(),
                },
            ),
            Phase::Commit { version, stored } => (
                *stored,
                Message::Commit {
                    operation,
                    key,
                    ballot,
                    version: version.clone(),
                },
            ),
        };
        let others = replicas.difference(done);
        out.broadcast(others.iter().filter(|node| *node != self.me), &question);
    }

    /// Phase 1 at a replica: promises the ballot, or returns the later one promised.
    fn promise(
        &self,
        state: &mut State<Self>,
        key: &str,
        ballot: Stamp,
    ) -> Result<Promised, Stamp> {
        let accepted = self.promise_ballot(state, key, ballot)?.accepted.clone();
        let (cell, swept) = self.local_answer(state, key);
        Ok(Promised {
            accepted,
            version: cell.version().cloned(),
            swept,
        })
    }

    /// Phase 2 at a replica: accepts the proposal, or returns the later ballot promised.
    fn accept(
        &self,
        state: &mut State<Self>,
        key: &str,
        ballot: Stamp,
        version: Option<Version>,
    ) -> Result<(), Stamp> {
        let (cell, swept) = self.local_answer(state, key);
        let settled = cell.stamp().max(swept);
        let promise = self.promise_ballot(state, key, ballot)?;
        let displaced = stamp_of(promise.open_version())
            .filter(|open| Some(*open) != stamp_of(version.as_ref()));
        // A version that is no newer than what this replica has stored or collected is already
        // decided. Only the proposal's ballot needs to be kept.
        promise.accepted = Some(Accepted {
            ballot,
            version: version.filter(|it| settled < Some(it.stamp)),
        });
        // The replaced version may have been chosen, and this proposal may never be. So the
        // replaced version must keep holding back the fence.
        if let Some(stamp) = displaced.filter(|_| self.tombstones == Tombstones::Collected) {
            let oldest = (state.durable.displaced).entry_or_insert_with(key.into(), || stamp);
            *oldest = stamp.min(*oldest);
        }
        Ok(())
    }

    /// Forgets the displaced versions of a key, if no ballot that this replica has accepted is
    /// later than `decided`.
    ///
    /// The caller must know that, for every version up to `decided` that was or can still be
    /// chosen, this replica has that version, has a newer cell, or has collected it.
    fn forget_displaced(state: &mut State<Self>, key: &str, decided: Stamp) {
        let durable = &mut state.durable;
        let is_decided = |it: &Promise| ballot_of(it.accepted.as_ref()) <= Some(decided);
        if durable.displaced.contains_key(key) && durable.promises.get(key).is_none_or(is_decided) {
            durable.displaced.remove(&key.into());
        }
    }

    /// Promises `ballot`. Fails with the stamp of the later promise or of the fence that forbids
    /// it.
    fn promise_ballot<'a>(
        &self,
        state: &'a mut State<Self>,
        key: &str,
        ballot: Stamp,
    ) -> Result<&'a mut Promise, Stamp> {
        let fence = state.durable.fences.get(&self.placement.replicas(key));
        if let Some(fence) = fence.filter(|fence| ballot <= fence.upto) {
            return Err(fence.upto);
        }
        let first = Promise {
            promised: ballot,
            accepted: None,
        };
        let promise = state
            .durable
            .promises
            .entry_or_insert_with(key.into(), || first);
        if ballot < promise.promised {
            return Err(promise.promised);
        }
        promise.promised = ballot;
        Ok(promise)
    }

    /// Merges another replica's acceptor state into this pending replica.
    pub(super) fn merge_promise(state: &mut State<Self>, key: &str, theirs: &Promise) {
        let stamp = state.durable.table.cell(key).stamp();
        let mine = (state.durable.promises).entry_or_insert_with(key.into(), || theirs.clone());
        mine.promised = mine.promised.max(theirs.promised);
        if ballot_of(mine.accepted.as_ref()) < ballot_of(theirs.accepted.as_ref()) {
            mine.accepted.clone_from(&theirs.accepted);
        }
        if let Some(stamp) = stamp {
            Self::settle(state, key, stamp);
        }
    }

    /// Discards the key's accepted version if it is no later than `stamp`, because this replica now
    /// stores that version or a newer one. The accepted ballot is kept.
    pub(super) fn settle(state: &mut State<Self>, key: &str, stamp: Stamp) {
        Self::forget_displaced(state, key, stamp);
        let Some(promise) = state.durable.promises.get(key) else {
            return;
        };
        let Some(Accepted {
            ballot,
            version: Some(version),
        }) = &promise.accepted
        else {
            return;
        };
        if version.stamp <= stamp {
            let settled = Accepted {
                ballot: *ballot,
                version: None,
            };
            let promise = Promise {
                accepted: Some(settled),
                ..*promise
            };
            state.durable.promises.insert(key.into(), promise);
        }
    }

    /// Phase 1, at a replica: answers with a promise, or with the later ballot that forbids one.
    pub(super) fn on_prepare(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        operation: OperationId,
        key: &str,
        ballot: Stamp,
        out: &mut Outbox<Self>,
    ) {
        if !self.is_replica(key) || key.len() > KEY_BYTES_MAX {
            return; // This node is not a replica of the key, or the key is too long.
        }
        let answer = match self.promise(state, key, ballot) {
            Ok(Promised {
                accepted,
                version,
                swept,
            }) => Message::Promised {
                operation,
                ballot,
                accepted,
                version,
                swept,
            },
            Err(promised) => Message::Preempted {
                operation,
                ballot,
                promised,
            },
        };
        out.send(from, answer);
    }

    /// Phase 2, at a replica: accepts the proposal unless a later ballot or a fence forbids it.
    #[expect(clippy::too_many_arguments, reason = "a proposal has as many parts")]
    pub(super) fn on_propose(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        operation: OperationId,
        key: &str,
        ballot: Stamp,
        version: Option<Version>,
        out: &mut Outbox<Self>,
    ) {
        let value = version.as_ref().and_then(|it| it.value.as_deref());
        if !self.is_replica(key) || is_too_long(key, value) {
            return; // This node is not a replica, or no correct coordinator sends this.
        }
        let answer = match self.accept(state, key, ballot, version) {
            Ok(()) => Message::Accepted { operation, ballot },
            Err(promised) => Message::Preempted {
                operation,
                ballot,
                promised,
            },
        };
        out.send(from, answer);
    }

    /// Stores a chosen version at a replica, and acknowledges it.
    #[expect(
        clippy::too_many_arguments,
        reason = "what was chosen has as many parts"
    )]
    pub(super) fn on_commit(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        operation: OperationId,
        key: &str,
        ballot: Stamp,
        version: Version,
        out: &mut Outbox<Self>,
    ) {
        if !self.is_replica(key) || is_too_long(key, version.value.as_deref()) {
            return; // This node is not a replica, or no correct coordinator sends this.
        }
        let cell = Cell::Last(version);
        let is_news = match self.store_chosen(state, key, &cell) {
            Ok(is_news) => is_news,
            Err(fence) => return out.send(from, Message::TooOld { operation, fence }),
        };
        out.send(from, Message::Committed { operation, ballot });
        if is_news {
            self.learn_chosen(state, key, &cell, out);
        }
    }

    /// Stores a chosen version, even if it is older than the fence. Returns true if the version was
    /// new.
    ///
    /// The exception is a version that is no later than the last collection, which is not stored.
    /// Such a version is not lost: the first replica to accept it held back its fence until it had
    /// that version or a newer cell. But cells later than the fence are in no digest, so this
    /// replica may never have had either. Unless it has one of them now, or the version is a
    /// tombstone, this replica must not count towards a majority. The function then fails with the
    /// collection's stamp.
    fn store_chosen(&self, state: &mut State<Self>, key: &str, cell: &Cell) -> Result<bool, Stamp> {
        let (here, swept) = self.local_answer(state, key);
        match swept.filter(|_| self.is_swept(state, key, cell)) {
            None => Ok(Self::store(state, key, cell)),
            Some(_) if cell.is_tombstone() || here.covers(cell) => Ok(false),
            Some(swept) => Err(swept),
        }
    }

    /// Handles a replica's refusal to ever store the chosen version. If the other replicas have not
    /// formed a majority by the time the retry timer fires, a new ballot finds out what has become
    /// of the key.
    pub(super) fn on_commit_rejected(state: &mut State<Self>, number: u64) {
        if let Some(transaction) = transaction(state, number)
            && matches!(transaction.phase, Phase::Commit { .. })
        {
            transaction.is_preempted = true;
        }
    }

    /// Learns the fate of this node's own proposal from another coordinator's commit, before the
    /// retry timer fires.
    fn learn_chosen(
        &self,
        state: &mut State<Self>,
        key: &str,
        chosen: &Cell,
        out: &mut Outbox<Self>,
    ) {
        let mut pending = state.volatile.pending.iter();
        let first = pending.find(|(_, pending)| is_transaction_on(pending, key));
        let Some((number, version)) = first.map(|(number, _)| *number).zip(chosen.version()) else {
            return;
        };
        let Some(transaction) = transaction(state, number) else {
            return;
        };
        if let Phase::Wait | Phase::Commit { .. } = transaction.phase {
            return;
        }
        if transaction.proposed.is_none_or(|it| version.stamp < it) {
            // This transaction has proposed nothing, or a version later than the chosen one.
            return;
        }
        match transaction.next(self.clients_max, Some(version), None) {
            // The transaction's own proposal was not chosen and never will be.
            Next::Propose(..) => transaction.proposed = None,
            Next::Keep(decision) => {
                transaction.decision = Some(decision);
                transaction.phase = commit(version.clone());
                self.begin_phase(state, number, out);
            }
            Next::Unknown => {}
        }
    }

    /// Phase 1, at the coordinator: counts a promise, and ends the phase at a majority.
    pub(super) fn on_promised(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        number: u64,
        ballot: Stamp,
        theirs: Promised,
        out: &mut Outbox<Self>,
    ) {
        let Some(transaction) = transaction(state, number).filter(|it| it.ballot == ballot) else {
            return; // An earlier ballot, or the transaction has ended.
        };
        let replicas = self.placement.replicas(&transaction.key);
        let Phase::Prepare {
            promised,
            accepted,
            version,
            swept,
        } = &mut transaction.phase
        else {
            return; // The ballot is in a later phase.
        };
        if !replicas.contains(from) || !promised.insert(from) {
            return; // Only replicas count, each once.
        }
        // The proposal of the latest ballot wins, as its coordinator knew of every earlier one that
        // was chosen.
        if ballot_of(accepted.as_ref()) < ballot_of(theirs.accepted.as_ref()) {
            *accepted = theirs.accepted;
        }
        if stamp_of(version.as_ref()) < stamp_of(theirs.version.as_ref()) {
            *version = theirs.version;
        }
        *swept = (*swept).max(theirs.swept);
        if self.placement.is_agreed(&transaction.key, *promised) {
            let found = Promised {
                accepted: accepted.take(),
                version: version.take(),
                swept: *swept,
            };
            self.end_prepare(state, number, found, out);
        }
    }

    /// Ends phase 1: finishes a proposal that may have been chosen, or evaluates the client's
    /// request.
    fn end_prepare(
        &self,
        state: &mut State<Self>,
        number: u64,
        found: Promised,
        out: &mut Outbox<Self>,
    ) {
        let Some(transaction) = transaction(state, number) else {
            return;
        };
        // A proposal no later than the last collection was already chosen, or never will be,
        // because replicas resolve what they have accepted before they drop tombstones.
        let settled = stamp_of(found.version.as_ref()).max(found.swept);
        let unfinished = (found.accepted)
            .and_then(|accepted| accepted.version)
            .filter(|it| settled < Some(it.stamp));
        if let Some(version) = unfinished {
            transaction.phase = propose(Some(version));
            return self.begin_phase(state, number, out);
        }
        if let Some(settled) = settled
            && transaction.ballot < settled
            && !matches!(transaction.request, Request::Read | Request::Finish)
        {
            // A plain write from a node with a fast clock has a later stamp than this ballot, and
            // would win over the proposal. So start again with a ballot later than that write.
            state.durable.time = state.durable.time.max(settled.time);
            return self.begin_ballot(state, number, out);
        }
        let version = found.version;
        let (version, decision) =
            match transaction.next(self.clients_max, version.as_ref(), found.swept) {
                Next::Propose(version, decision) => {
                    transaction.proposed = Some(version.stamp);
                    (Some(version), decision)
                }
                Next::Keep(decision) => (version, decision),
                Next::Unknown => return Self::fail(state, number, Failure::TimedOut, out),
            };
        transaction.decision = Some(decision);
        transaction.phase = propose(version);
        self.begin_phase(state, number, out);
    }

    /// Phase 2, at the coordinator: counts an acceptance. At a majority, the proposal is chosen.
    pub(super) fn on_accepted(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        number: u64,
        ballot: Stamp,
        out: &mut Outbox<Self>,
    ) {
        let Some(transaction) = transaction(state, number).filter(|it| it.ballot == ballot) else {
            return; // An earlier ballot, or the transaction has ended.
        };
        let replicas = self.placement.replicas(&transaction.key);
        let Phase::Propose { version, accepted } = &mut transaction.phase else {
            return; // The ballot is in a later phase.
        };
        if !replicas.contains(from) || !accepted.insert(from) {
            return; // Only replicas count, each once.
        }
        if !self.placement.is_agreed(&transaction.key, *accepted) {
            return;
        }
        let key = transaction.key.clone();
        if let Some(version) = version.clone() {
            transaction.phase = commit(version);
            self.begin_phase(state, number, out);
        } else if let Some(decision) = transaction.decision.take() {
            Self::decide(state, number, decision, out);
        }
        // This ballot has superseded all earlier ones, and a replica has just stored its result.
        Self::forget_displaced(state, &key, ballot);
    }

    /// Counts a replica that has stored the chosen version, and ends the ballot at a majority.
    pub(super) fn on_committed(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        number: u64,
        ballot: Stamp,
        out: &mut Outbox<Self>,
    ) {
        let Some(transaction) = transaction(state, number).filter(|it| it.ballot == ballot) else {
            return; // An earlier ballot, or the transaction has ended.
        };
        let replicas = self.placement.replicas(&transaction.key);
        let Phase::Commit { version, stored } = &mut transaction.phase else {
            return; // No version was chosen yet: no correct replica sends this.
        };
        if !replicas.contains(from) || !stored.insert(from) {
            return; // Only replicas count, each once.
        }
        if !self.placement.is_agreed(&transaction.key, *stored) {
            return;
        }
        let version = version.clone();
        if let Some(decision) = transaction.decision.take() {
            return Self::decide(state, number, decision, out);
        }
        // Another transaction's proposal is finished. The client's request is next.
        match transaction.next(self.clients_max, Some(&version), None) {
            Next::Propose(..) => self.begin_ballot(state, number, out),
            Next::Keep(decision) => Self::decide(state, number, decision, out),
            Next::Unknown => Self::fail(state, number, Failure::TimedOut, out),
        }
    }

    /// Handles a replica's rejection of the ballot in favour of the later ballot `promised`.
    pub(super) fn on_preempted(
        state: &mut State<Self>,
        number: u64,
        ballot: Stamp,
        promised: Stamp,
    ) {
        let Some(transaction) = transaction(state, number).filter(|it| it.ballot == ballot) else {
            return; // An earlier ballot, or the transaction has ended.
        };
        match transaction.phase {
            Phase::Prepare { .. } | Phase::Propose { .. } => transaction.is_preempted = true,
            // The proposal was chosen already, or no ballot was sent yet.
            Phase::Commit { .. } | Phase::Wait => return,
        }
        // Advance the clock, so that the next ballot is later than the promised one.
        state.durable.time = state.durable.time.max(promised.time);
    }

    /// Retries: starts a new ballot if the current one was preempted, and sends its requests again
    /// otherwise.
    pub(super) fn retry_transaction(
        &self,
        state: &mut State<Self>,
        number: u64,
        out: &mut Outbox<Self>,
    ) {
        if !transaction(state, number).is_some_and(|it| it.is_preempted) {
            return self.send_requests(state, number, out);
        }
        // The competitor may have begun many more ballots during the wait, and promising a ballot
        // does not advance this node's clock.
        if let Some(promised) = local_promise(state, number).map(|it| it.promised) {
            state.durable.time = state.durable.time.max(promised.time);
        }
        self.begin_ballot(state, number, out);
    }

    /// Starts a new ballot.
    pub(super) fn begin_ballot(
        &self,
        state: &mut State<Self>,
        number: u64,
        out: &mut Outbox<Self>,
    ) {
        let Ok(ballot) = self.next_stamp(state, 0, HybridTime::default()) else {
            return Self::fail(state, number, Failure::TimedOut, out);
        };
        if let Some(transaction) = transaction(state, number) {
            transaction.ballot = ballot;
            transaction.decision = None;
            transaction.is_preempted = false;
            transaction.phase = prepare();
            self.begin_phase(state, number, out);
        }
    }

    fn decide(state: &mut State<Self>, number: u64, decision: Decision, out: &mut Outbox<Self>) {
        let Some(pending) = state.volatile.pending.get(&number) else {
            return;
        };
        let caller = pending.caller();
        Self::end(state, number, out);
        let Some(call_id) = caller else {
            return;
        };
        out.emit(match decision {
            Decision::Outcome(outcome) => Event::Transacted { call_id, outcome },
            Decision::Reply(reply) => Event::Replied { call_id, reply },
        });
    }
}

/// Next step of a transaction, given the state of a majority.
enum Next {
    /// Propose this version.
    Propose(Version, Decision),
    /// Propose the current state as it is.
    Keep(Decision),
    /// The transaction's own proposal may have been chosen and overwritten since. Its outcome is
    /// unknown.
    Unknown,
}

impl Transaction {
    /// Evaluates the request against `version`, the newest version in a majority that has no
    /// unfinished proposal. `swept` is the latest stamp up to which any replica of that majority
    /// has collected tombstones.
    fn next(&self, clients_max: u32, version: Option<&Version>, swept: Option<Stamp>) -> Next {
        let newest = stamp_of(version);
        let value = || version.and_then(|it| it.value.clone());
        let leave = |outcome| Next::Keep(Decision::Outcome(outcome));
        match &self.request {
            Request::Read | Request::Finish => leave(Outcome::Found(value())),
            // Another coordinator finished this transaction's proposal.
            Request::CompareAndSet(_) if self.proposed.is_some() && self.proposed == newest => {
                leave(Outcome::Applied)
            }
            // The proposal may have been chosen and then overwritten, by a version that is still
            // there or by a tombstone that was collected.
            Request::CompareAndSet(_)
                if self
                    .proposed
                    .is_some_and(|it| Some(it) <= newest.max(swept)) =>
            {
                Next::Unknown
            }
            Request::CompareAndSet(CompareAndSet { expected, .. }) if *expected != value() => {
                leave(Outcome::Unexpected(value()))
            }
            Request::CompareAndSet(CompareAndSet { new, .. }) => {
                let changed = Version {
                    stamp: self.ballot,
                    value: new.clone(),
                    completions: version.and_then(|it| it.completions.clone()),
                };
                Next::Propose(changed, Decision::Outcome(Outcome::Applied))
            }
            Request::Command {
                request_id,
                attempt,
                operation,
            } => self.execute_once(
                clients_max,
                *request_id,
                *attempt,
                operation,
                version,
                swept,
            ),
        }
    }

    /// Executes a command with a request id, unless it was executed before.
    fn execute_once(
        &self,
        clients_max: u32,
        mut request_id: RequestId,
        attempt: Attempt,
        operation: &kv::Operation,
        version: Option<&Version>,
        swept: Option<Stamp>,
    ) -> Next {
        let mut completions = match (version, swept) {
            (Some(version), _) => version.known_completions(),
            (None, Some(swept)) => forgotten_until(swept),
            (None, None) => Records::default(),
        };
        let is_kept = |it: Stamp| completions.forgotten() < it.moment();
        if attempt == Attempt::First && self.proposed.is_none_or(is_kept) {
            // No other call carries the request id, so its command is not among the forgotten ones.
            request_id.since = request_id.since.max(completions.forgotten());
        }
        let moment = self.ballot.moment();
        let reply = match completions.look(&request_id.client, request_id, operation, moment) {
            Seen::Done(reply) => reply.clone(),
            Seen::Conflict => Reply::Conflict,
            // The command may have been chosen, and its record forgotten since.
            Seen::Forgotten if self.proposed.is_some() => return Next::Unknown,
            Seen::Forgotten => Reply::Forgotten,
            Seen::Fresh => {
                let value = version.and_then(|it| it.value.as_ref());
                let (value, reply) = operation.apply(value);
                let record = Record {
                    serial: request_id.serial,
                    digest: operation.digest(),
                    reply: reply.clone(),
                    moment,
                };
                completions.record(request_id.client, record, clients_max as usize);
                let changed = Version {
                    stamp: self.ballot,
                    value,
                    completions: Some(Box::new(completions)),
                };
                return Next::Propose(changed, Decision::Reply(reply));
            }
        };
        Next::Keep(Decision::Reply(reply))
    }
}

impl Request {
    /// Value that the request may write.
    fn new_value(&self) -> Option<&str> {
        match self {
            Self::CompareAndSet(change) => change.new.as_deref(),
            Self::Command { operation, .. } => match operation {
                kv::Operation::Put { value, .. } => Some(value),
                kv::Operation::CompareAndSwap { new, .. } => Some(new),
                kv::Operation::Get { .. }
                | kv::Operation::Delete { .. }
                | kv::Operation::Increment { .. }
                | kv::Operation::Batch(_) => None,
            },
            Self::Read | Self::Finish => None,
        }
    }
}

/// True for a transaction on this key.
fn is_transaction_on(pending: &Pending, key: &str) -> bool {
    match &pending.task {
        Task::Transact(transaction) => transaction.key == key,
        Task::Write { .. } | Task::Read { .. } | Task::Repair { .. } => false,
    }
}

fn transaction(state: &mut State<Database>, number: u64) -> Option<&mut Transaction> {
    match &mut state.volatile.pending.get_mut(&number)?.task {
        Task::Transact(transaction) => Some(transaction),
        Task::Write { .. } | Task::Read { .. } | Task::Repair { .. } => None,
    }
}

/// This node's own acceptor state for the key of a transaction, if the node has any.
fn local_promise(state: &mut State<Database>, number: u64) -> Option<&Promise> {
    let key = transaction(state, number)?.key.clone();
    state.durable.promises.get(&key)
}

/// State that a replica returns with its promise.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Promised {
    /// Last proposal accepted.
    pub accepted: Option<Accepted>,
    /// The version of the key that the replica stores.
    pub version: Option<Version>,
    /// The stamp up to which the replica has collected tombstones, if it has.
    pub swept: Option<Stamp>,
}

fn ballot_of(accepted: Option<&Accepted>) -> Option<Stamp> {
    accepted.map(|accepted| accepted.ballot)
}

fn stamp_of(version: Option<&Version>) -> Option<Stamp> {
    version.map(|version| version.stamp)
}

fn prepare() -> Phase {
    Phase::Prepare {
        promised: NodeSet::EMPTY,
        accepted: None,
        version: None,
        swept: None,
    }
}

fn commit(version: Version) -> Phase {
    Phase::Commit {
        version,
        stored: NodeSet::EMPTY,
    }
}

fn propose(version: Option<Version>) -> Phase {
    Phase::Propose {
        version,
        accepted: NodeSet::EMPTY,
    }
}

fn is_too_long(key: &str, value: Option<&str>) -> bool {
    key.len() > KEY_BYTES_MAX || value.is_some_and(|value| value.len() > VALUE_BYTES_MAX)
}
