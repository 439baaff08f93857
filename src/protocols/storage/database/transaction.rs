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
//! This file has the coordinator's part. The replicas' part is in [`super::acceptor`].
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
//! At one coordinator, transactions on one key are queued. Different coordinators
//! [take turns](super::turns), but after a fault one may still preempt another. The preempted
//! transaction starts a later ballot, and may propose its change again. Other coordinators may
//! finish any of its proposals in the meantime, so it remembers all of them. If it finds one of
//! them as the current version, the change was applied. If it finds a version that is later than
//! one of them, only a request id can tell whether the change was applied and overwritten.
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
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::table::forgotten_until;
use super::{
    Accepted, Attempt, CompareAndSet, Conflicts, Database, Event, Failure, KEY_BYTES_MAX, Key,
    Level, Message, OperationId, Pending, Refusal, Stamp, Task, Timer, Turns, VALUE_BYTES_MAX,
    Value, Version,
};
use quorate_machine::{CallId, NodeId, NodeSet, Outbox, State};
use quorate_values::kv::{self, Record, Records, Reply, RequestId, Seen};

/// Transaction at its coordinator.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Transaction {
    /// The key that the transaction reads or changes.
    pub key: Key,
    /// Request of the client.
    pub request: Request,
    /// Current ballot.
    pub ballot: Stamp,
    /// The stamps under which the client's change has been proposed, oldest first. At most one of
    /// these proposals is ever chosen.
    pub proposed: Vec<Stamp>,
    /// The answer to give the client if this ballot succeeds. It is `None` until the request has
    /// been evaluated, and while the ballot finishes another transaction's proposal.
    pub decision: Option<Decision>,
    /// True once a replica has rejected the ballot because of a later one, or has rejected the
    /// commit because tombstones were collected past it. The next retry then begins a new ballot.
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
    /// Queued behind an earlier transaction of this node on the key. No replica has been asked
    /// to promise the ballot yet.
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
    /// another transaction of this node on the same key.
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
        let ballot = self.next_ballot(state, &key, now)?;
        let number = state.volatile.next;
        let is_first = !Self::has_transaction_on(state, &key);
        let transaction = Transaction {
            key,
            request,
            ballot,
            proposed: Vec::new(),
            decision: None,
            is_preempted: false,
            phase: if is_first { prepare() } else { Phase::Wait },
        };
        Self::begin_task(state, call_id, Task::Transact(Box::new(transaction)), out);
        if is_first {
            self.begin_phase(state, number, out);
        }
        Ok(())
    }

    /// Issues a ballot that is later than every ballot of the key which this node knows.
    fn next_ballot(&self, state: &mut State<Self>, key: &str, now: u64) -> Result<Stamp, Refusal> {
        let latest = self.latest_ballot(state, key).map(|ballot| ballot.time);
        self.next_stamp(state, now, latest.unwrap_or_default())
    }

    /// True if this node coordinates a transaction on the key.
    pub(super) fn has_transaction_on(state: &State<Self>, key: &str) -> bool {
        let mut pending = state.volatile.pending.values();
        pending.any(|pending| is_transaction_on(pending, key))
    }

    /// Begins the next queued transaction of each key whose transaction ended.
    pub(super) fn begin_queued(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        while let Some(key) = state.volatile.finished_keys.pop() {
            let Some(&number) = queued(state, &key).first() else {
                continue;
            };
            let promised = self.promised(state, &key);
            // The transaction keeps its ballot if it can, and with it its place among the turns.
            if let Some(next) = transaction(state, number).filter(|it| Some(it.ballot) > promised) {
                next.phase = prepare();
                self.begin_phase(state, number, out);
            } else {
                self.begin_ballot(state, number, out);
            }
        }
    }

    /// Begins a phase: sends its request to all replicas, this node included if it is one.
    fn begin_phase(&self, state: &mut State<Self>, number: u64, out: &mut Outbox<Self>) {
        let operation = Self::operation_id(state, number);
        let Some(transaction) = transaction(state, number) else {
            return;
        };
        let replicas = self.placement.replicas(&transaction.key);
        if let Some((request, _)) = transaction.request_to_replicas(operation) {
            self.send(state, replicas, request, out);
        }
    }

    /// Sends the request of the phase again, to the other replicas that have not answered.
    pub(super) fn send_phase_requests(
        &self,
        operation: OperationId,
        transaction: &Transaction,
        out: &mut Outbox<Self>,
    ) {
        if let Some((request, answered)) = transaction.request_to_replicas(operation) {
            let replicas = self.placement.replicas(&transaction.key);
            out.broadcast(self.others(replicas.difference(answered)), &request);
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
        let settled = stamp_of(found.version.as_ref());
        let unfinished = (found.accepted)
            .and_then(|accepted| accepted.version)
            .filter(|it| settled < Some(it.stamp));
        if let Some(version) = unfinished {
            transaction.phase = propose(Some(version));
            return self.begin_phase(state, number, out);
        }
        if let Some(latest) = settled.max(found.swept)
            && transaction.is_too_early(latest)
        {
            state.durable.time = state.durable.time.max(latest.time);
            return self.begin_ballot(state, number, out);
        }
        let version = found.version;
        let (version, decision) =
            match transaction.next(self.clients_max, version.as_ref(), found.swept) {
                Next::Propose(version, decision) => {
                    transaction.proposed.push(version.stamp);
                    (Some(version), decision)
                }
                Next::Keep(decision) => (version, decision),
                Next::Unknown => return self.fail(state, number, Failure::TimedOut, out),
            };
        transaction.decision = Some(decision);
        transaction.phase = propose(version);
        let key = transaction.key.clone();
        // However long the transaction has waited for its turn, it needs time to finish. If it
        // timed out after its proposal, its client would be left in doubt.
        if transaction.proposed == [transaction.ballot]
            && let Some(max) = self.retries_max
            && let Some(pending) = state.volatile.pending.get_mut(&number)
        {
            pending.retries = pending.retries.min(max.div_ceil(2));
        }
        self.reserve_turn(state, key, out);
        self.begin_phase(state, number, out);
    }

    /// Asks the replicas to keep a place for the next transaction that is queued at this node.
    fn reserve_turn(&self, state: &mut State<Self>, key: Key, out: &mut Outbox<Self>) {
        if self.turns == Turns::Taken
            && let Some(&number) = queued(state, &key).first()
            && let Some(ballot) = transaction(state, number).map(|next| next.ballot)
        {
            let operation = Self::operation_id(state, number);
            let replicas = self.placement.replicas(&key);
            self.send(
                state,
                replicas,
                Message::Reserve {
                    operation,
                    key,
                    ballot,
                },
                out,
            );
        }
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
        if let Some(version) = version.clone() {
            transaction.phase = commit(version);
            self.begin_phase(state, number, out);
        } else if let Some(decision) = transaction.decision.take() {
            Self::decide(state, number, decision, out);
        }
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
        if transaction.is_too_early(version.stamp) {
            return self.begin_ballot(state, number, out);
        }
        match transaction.next(self.clients_max, Some(&version), None) {
            Next::Propose(..) => self.begin_ballot(state, number, out),
            Next::Keep(decision) => Self::decide(state, number, decision, out),
            Next::Unknown => self.fail(state, number, Failure::TimedOut, out),
        }
    }

    /// Handles a replica's rejection of the ballot in favour of the later ballot `promised`.
    pub(super) fn on_preempted(
        &self,
        state: &mut State<Self>,
        number: u64,
        ballot: Stamp,
        promised: Stamp,
        out: &mut Outbox<Self>,
    ) {
        let Some(transaction) = transaction(state, number).filter(|it| it.ballot == ballot) else {
            return; // An earlier ballot, or the transaction has ended.
        };
        let is_preparing = match transaction.phase {
            Phase::Prepare { .. } => true,
            Phase::Propose { .. } => false,
            // The proposal was chosen already, or no ballot was sent yet.
            Phase::Commit { .. } | Phase::Wait => return,
        };
        if !core::mem::replace(&mut transaction.is_preempted, true) {
            // The other replicas get a whole interval to form a majority.
            out.set_timer(Timer::Retry(number));
        }
        // Advance the clock, so that the next ballot is later than the promised one.
        state.durable.time = state.durable.time.max(promised.time);
        // The replica keeps a place for the next ballot, which preempts nobody from there.
        if is_preparing
            && self.turns == Turns::Taken
            && let Some(pending) = state.volatile.pending.get_mut(&number)
            && self.count_retry(pending)
        {
            self.begin_ballot(state, number, out);
        }
    }

    /// Retries: starts a new ballot if the current one is still preempted, and sends its requests
    /// again otherwise.
    pub(super) fn retry_transaction(
        &self,
        state: &mut State<Self>,
        number: u64,
        out: &mut Outbox<Self>,
    ) {
        if transaction(state, number).is_some_and(|it| it.is_preempted) {
            self.begin_ballot(state, number, out);
        } else {
            self.send_requests(state, number, out);
        }
    }

    /// Starts a new ballot.
    pub(super) fn begin_ballot(
        &self,
        state: &mut State<Self>,
        number: u64,
        out: &mut Outbox<Self>,
    ) {
        let Some(key) = transaction(state, number).map(|it| it.key.clone()) else {
            return;
        };
        let Ok(ballot) = self.next_ballot(state, &key, 0) else {
            return self.fail(state, number, Failure::TimedOut, out);
        };
        if let Some(transaction) = transaction(state, number) {
            transaction.ballot = ballot;
            transaction.decision = None;
            transaction.is_preempted = false;
            transaction.phase = prepare();
        }
        // The transactions that are queued behind this one need later ballots too.
        for behind in queued(state, &key) {
            if let Ok(ballot) = self.next_ballot(state, &key, 0)
                && let Some(transaction) = transaction(state, behind)
            {
                transaction.ballot = ballot;
            }
        }
        self.begin_phase(state, number, out);
    }

    /// Tells the replicas that a transaction has failed, so that they do not wait for its ballot.
    pub(super) fn give_up_turn(
        &self,
        state: &mut State<Self>,
        failed: Transaction,
        out: &mut Outbox<Self>,
    ) {
        if self.turns == Turns::Taken {
            let Transaction { key, ballot, .. } = failed;
            let replicas = self.placement.replicas(&key);
            self.send(state, replicas, Message::Release { key, ballot }, out);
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
    /// One of the transaction's own proposals may have been chosen and overwritten since. Its
    /// outcome is unknown.
    Unknown,
}

impl Transaction {
    /// The request of the current phase, and the replicas that have answered it.
    fn request_to_replicas(&self, operation: OperationId) -> Option<(Message, NodeSet)> {
        let key = self.key.clone();
        let ballot = self.ballot;
        match self.phase.clone() {
            Phase::Wait => None,
            Phase::Prepare { promised, .. } => {
                let request = Message::Prepare {
                    operation,
                    key,
                    ballot,
                };
                Some((request, promised))
            }
            Phase::Propose { version, accepted } => {
                let request = Message::Propose {
                    operation,
                    key,
                    ballot,
                    version,
                };
                Some((request, accepted))
            }
            Phase::Commit { version, stored } => {
                let request = Message::Commit {
                    operation,
                    key,
                    ballot,
                    version,
                };
                Some((request, stored))
            }
        }
    }

    /// True if the request needs a later ballot, because the key may have changed at `latest`.
    fn is_too_early(&self, latest: Stamp) -> bool {
        match self.request {
            Request::Read | Request::Finish => false,
            // A plain write from a node with a fast clock would win over the proposal.
            Request::CompareAndSet(_) => self.ballot < latest,
            // Completion records are dated without the writer. A command with the same time as a
            // change that lost records would count as forgotten.
            Request::Command { .. } => self.ballot.time <= latest.time,
        }
    }

    /// Evaluates the request against `version`, the newest version in a majority that has no
    /// unfinished proposal. `swept` is the latest stamp up to which any replica of that majority
    /// has collected tombstones.
    fn next(&self, clients_max: u32, version: Option<&Version>, swept: Option<Stamp>) -> Next {
        let is_own = version.is_some_and(|version| self.proposed.contains(&version.stamp));
        // The latest change of the key: the version, or else a tombstone that may have been there.
        let changed = stamp_of(version).or(swept);
        let may_be_overwritten = self.proposed.iter().any(|own| Some(*own) < changed);
        let value = || version.and_then(|it| it.value.clone());
        let leave = |outcome| Next::Keep(Decision::Outcome(outcome));
        match &self.request {
            Request::Read | Request::Finish => leave(Outcome::Found(value())),
            // Another coordinator finished one of this transaction's proposals.
            Request::CompareAndSet(_) if is_own => leave(Outcome::Applied),
            Request::CompareAndSet(_) if may_be_overwritten => Next::Unknown,
            Request::CompareAndSet(CompareAndSet { expected, .. }) if *expected != value() => {
                leave(Outcome::Unexpected(value()))
            }
            Request::CompareAndSet(CompareAndSet { new, .. }) => {
                let changed = Version {
                    stamp: self.ballot,
                    value: new.clone(),
                    completions: Some(Box::new(known_completions(version, swept))),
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
        let mut completions = known_completions(version, swept);
        let is_kept = |own: &Stamp| completions.forgotten() < own.moment();
        if attempt == Attempt::First && self.proposed.iter().all(is_kept) {
            // No other call carries the request id, so its command is not among the forgotten ones.
            request_id.since = request_id.since.max(completions.forgotten());
        }
        let moment = self.ballot.moment();
        let reply = match completions.look(&request_id.client, request_id, operation, moment) {
            Seen::Done(reply) => reply.clone(),
            Seen::Conflict => Reply::Conflict,
            // The command may have been chosen, and its record forgotten since.
            Seen::Forgotten if !self.proposed.is_empty() => return Next::Unknown,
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

/// The completion records of a key. Those of an absent key may have gone with its tombstone, in a
/// collection up to `swept`.
fn known_completions(version: Option<&Version>, swept: Option<Stamp>) -> Records<u64> {
    match (version, swept) {
        (Some(version), _) => version.known_completions(),
        (None, Some(swept)) => forgotten_until(swept),
        (None, None) => Records::default(),
    }
}

/// True for a transaction on this key.
fn is_transaction_on(pending: &Pending, key: &str) -> bool {
    match &pending.task {
        Task::Transact(transaction) => transaction.key == key,
        Task::Write { .. } | Task::Read { .. } | Task::Repair { .. } => false,
    }
}

/// The numbers of the transactions on this key that wait behind another, in their order.
fn queued(state: &State<Database>, key: &str) -> Vec<u64> {
    let is_queued = |pending: &Pending| match &pending.task {
        Task::Transact(it) => it.phase == Phase::Wait && it.key == key,
        Task::Write { .. } | Task::Read { .. } | Task::Repair { .. } => false,
    };
    let pending = state.volatile.pending.iter();
    let queued = pending.filter(|(_, pending)| is_queued(pending));
    queued.map(|(number, _)| *number).collect()
}

fn transaction(state: &mut State<Database>, number: u64) -> Option<&mut Transaction> {
    match &mut state.volatile.pending.get_mut(&number)?.task {
        Task::Transact(transaction) => Some(transaction),
        Task::Write { .. } | Task::Read { .. } | Task::Repair { .. } => None,
    }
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
