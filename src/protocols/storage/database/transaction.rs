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
//! At one coordinator, transactions on one key are [queued](super::queue). Different coordinators
//! [take turns](super::turns), but after a fault one may still preempt another. The preempted
//! transaction starts a later ballot, and may propose its change again. Other coordinators may
//! finish any of its proposals in the meantime, so it remembers all of them. If it finds one of
//! them as the current version, the change was applied. If it finds a version that is later than
//! one of them, only a [request id](super::request_ids) can tell whether the change was applied and
//! overwritten.

use alloc::boxed::Box;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::operation::Operation;
use super::{
    Accepted, Attempt, CompareAndSet, Conflicts, Database, Event, Failure, KEY_BYTES_MAX, Key,
    Level, Message, OperationId, Refusal, Stamp, Task, VALUE_BYTES_MAX, Value, Version,
};
use crate::expired::Expired;
use quorate_machine::{CallId, NodeId, NodeSet, Outbox, State};
use quorate_values::kv::{self, Reply, RequestId};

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
#[expect(missing_docs, reason = "the types of the fields explain them")]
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
    /// A majority has promised, but the command's record may have expired. Waits for a replica that
    /// remembers. The first four fields are the result of [`Phase::Prepare`].
    Recall {
        /// Replicas that promised.
        promised: NodeSet,
        /// Proposal accepted in the latest ballot. It needs no finishing.
        accepted: Option<Accepted>,
        /// The current version of the key.
        version: Option<Version>,
        /// The latest stamp up to which any of those replicas has collected tombstones.
        swept: Option<Stamp>,
        /// Replicas that have answered, and could not tell whether the command is new.
        answered: NodeSet,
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

impl Database {
    /// Begins a transaction with phase 1a: chooses a ballot, and asks the replicas to promise it.
    pub(super) fn begin_transaction(
        &self,
        state: &mut State<Self>,
        call_id: CallId,
        now: u64,
        key: Key,
        request: Request,
        out: &mut Outbox<Self>,
    ) -> Result<(), Refusal> {
        self.admit_transaction(state, &key, &request)?;
        let ballot = self.next_ballot(state, &key, now)?;
        let operation = Operation::new(state, call_id, Level::Quorum);
        operation.set_timer(out);
        let transaction = Box::new(Transaction {
            key,
            request,
            ballot,
            proposed: Vec::new(),
            decision: None,
            is_preempted: false,
            phase: Phase::Wait,
        });
        if Self::has_transaction_on(state, &transaction.key) {
            operation.keep(state, Task::Transact(transaction)); // Until `begin_queued` takes it.
        } else {
            self.begin_phase(state, operation, transaction, Phase::prepare(), out);
        }
        Ok(())
    }

    /// Phase 1, at the coordinator: counts a promise, and ends the phase at a majority.
    pub(super) fn on_promised(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        id: OperationId,
        ballot: Stamp,
        theirs: Promised,
        out: &mut Outbox<Self>,
    ) {
        let Some((operation, mut transaction)) = find_ballot(state, id, ballot) else {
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
        if ballot_of(theirs.accepted.as_ref()) > ballot_of(accepted.as_ref()) {
            *accepted = theirs.accepted;
        }
        if stamp_of(theirs.version.as_ref()) > stamp_of(version.as_ref()) {
            *version = theirs.version;
        }
        *swept = (*swept).max(theirs.swept);
        if self.placement.is_agreed(&transaction.key, *promised) {
            let found = Promised {
                accepted: accepted.take(),
                version: version.take(),
                swept: *swept,
            };
            let promised = *promised;
            self.end_prepare(state, operation, transaction, (promised, found), out);
        } else {
            operation.keep(state, Task::Transact(transaction));
        }
    }

    /// Phase 2a: proposes the value of the latest proposal that the majority has reported, since
    /// that may have been chosen. If there is none to finish, the coordinator is free to propose
    /// the result of its own request.
    fn end_prepare(
        &self,
        state: &mut State<Self>,
        operation: Operation,
        transaction: Box<Transaction>,
        (promised, found): (NodeSet, Promised),
        out: &mut Outbox<Self>,
    ) {
        let settled = stamp_of(found.version.as_ref());
        let accepted = found.accepted.as_ref().and_then(|it| it.version.as_ref());
        if let Some(unfinished) = accepted.filter(|it| Some(it.stamp) > settled) {
            let phase = Phase::propose(Some(unfinished.clone()));
            return self.begin_phase(state, operation, transaction, phase, out);
        }
        if let Some(latest) = settled.max(found.swept)
            && transaction.is_too_early(latest)
        {
            state.durable.time = state.durable.time.max(latest.time);
            return self.begin_ballot(state, operation, transaction, out);
        }
        let current = found.version.as_ref();
        // The other replicas may have a version that has not reached this one yet.
        Self::keep_expired(state, &transaction.key, current);
        let expired = &state.volatile.expired;
        let next = transaction.next(self.clients_max, expired, current, found.swept);
        if transaction.needs_recall(self.clients_max, current, &next) {
            let phase = Phase::Recall {
                promised,
                accepted: found.accepted,
                version: found.version,
                swept: found.swept,
                answered: NodeSet::EMPTY,
            };
            return self.begin_phase(state, operation, transaction, phase, out);
        }
        self.propose_result(state, operation, transaction, found.version, next, out);
    }

    /// Phase 2a for the transaction's own request, whose result on the `current` version is `next`.
    pub(super) fn propose_result(
        &self,
        state: &mut State<Self>,
        mut operation: Operation,
        mut transaction: Box<Transaction>,
        current: Option<Version>,
        next: Next,
        out: &mut Outbox<Self>,
    ) {
        let (version, decision) = match next {
            Next::Propose(version, decision) => {
                transaction.proposed.push(version.stamp);
                (Some(version), decision)
            }
            Next::Keep(decision) => (current, decision),
            Next::Unknown => return self.give_up(state, operation, &transaction, out),
        };
        transaction.decision = Some(decision);
        transaction.phase = Phase::propose(version);
        self.refund_retries(&mut operation, &transaction);
        operation.keep(state, Task::Transact(transaction.clone()));
        self.reserve_turn(state, &transaction.key, out);
        self.ask_acceptors(state, operation.id, &transaction, out);
    }

    /// Phase 2, at the coordinator: counts an acceptance. At a majority, the proposal is chosen.
    pub(super) fn on_accepted(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        id: OperationId,
        ballot: Stamp,
        out: &mut Outbox<Self>,
    ) {
        let Some((operation, mut transaction)) = find_ballot(state, id, ballot) else {
            return; // An earlier ballot, or the transaction has ended.
        };
        let replicas = self.placement.replicas(&transaction.key);
        let Phase::Propose { version, accepted } = &mut transaction.phase else {
            return; // The ballot is in a later phase.
        };
        if !replicas.contains(from) || !accepted.insert(from) {
            return; // Only replicas count, each once.
        }
        let is_chosen = self.placement.is_agreed(&transaction.key, *accepted);
        if is_chosen && let Some(version) = version.take() {
            // §2.3: the replicas learn the chosen value from the coordinator.
            self.begin_phase(state, operation, transaction, Phase::commit(version), out);
        } else if is_chosen && let Some(decision) = transaction.decision.take() {
            // The key stays empty, so the replicas have nothing to store.
            Self::decide(state, operation, &transaction, decision, out);
        } else {
            operation.keep(state, Task::Transact(transaction));
        }
    }

    /// Counts a replica that has stored the chosen version, and ends the ballot at a majority.
    pub(super) fn on_committed(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        id: OperationId,
        ballot: Stamp,
        out: &mut Outbox<Self>,
    ) {
        let Some((operation, mut transaction)) = find_ballot(state, id, ballot) else {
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
            return operation.keep(state, Task::Transact(transaction));
        }
        let version = version.clone();
        if let Some(decision) = transaction.decision.take() {
            return Self::decide(state, operation, &transaction, decision, out);
        }
        // Another transaction's proposal is finished. The client's request is next.
        if transaction.is_too_early(version.stamp) {
            return self.begin_ballot(state, operation, transaction, out);
        }
        let expired = &state.volatile.expired;
        let next = transaction.next(self.clients_max, expired, Some(&version), None);
        if transaction.needs_recall(self.clients_max, Some(&version), &next) {
            return self.begin_ballot(state, operation, transaction, out);
        }
        match next {
            Next::Propose(..) => self.begin_ballot(state, operation, transaction, out),
            Next::Keep(decision) => Self::decide(state, operation, &transaction, decision, out),
            Next::Unknown => self.give_up(state, operation, &transaction, out),
        }
    }

    /// Handles a replica's rejection of the ballot in favour of the later ballot `promised`.
    pub(super) fn on_preempted(
        &self,
        state: &mut State<Self>,
        id: OperationId,
        ballot: Stamp,
        promised: Stamp,
        out: &mut Outbox<Self>,
    ) {
        let Some((mut operation, mut transaction)) = find_ballot(state, id, ballot) else {
            return; // An earlier ballot, or the transaction has ended.
        };
        let is_preparing = match transaction.phase {
            Phase::Prepare { .. } => true,
            Phase::Recall { .. } | Phase::Propose { .. } => false,
            // The proposal was chosen already, or no ballot was sent yet.
            Phase::Commit { .. } | Phase::Wait => return,
        };
        if !core::mem::replace(&mut transaction.is_preempted, true) {
            // The other replicas get a whole interval to form a majority.
            operation.set_timer(out);
        }
        // Advance the clock, so that the next ballot is later than the promised one.
        state.durable.time = state.durable.time.max(promised.time);
        if is_preparing && self.retries_at_once() && self.count_retry(&mut operation) {
            self.begin_ballot(state, operation, transaction, out);
        } else {
            operation.keep(state, Task::Transact(transaction));
        }
    }

    /// Starts a new ballot if the current one is still preempted. Otherwise sends the request of
    /// the phase again, to the other replicas that have not answered.
    pub(super) fn retry_transaction(
        &self,
        state: &mut State<Self>,
        operation: Operation,
        transaction: Box<Transaction>,
        out: &mut Outbox<Self>,
    ) {
        if transaction.is_preempted {
            return self.begin_ballot(state, operation, transaction, out);
        }
        if let Some((request, answered)) = transaction.request_to_replicas(operation.id) {
            let replicas = self.placement.replicas(&transaction.key);
            out.broadcast(self.others(replicas.difference(answered)), &request);
        }
        operation.keep(state, Task::Transact(transaction));
    }

    /// Phase 1a once more, with a later ballot.
    pub(super) fn begin_ballot(
        &self,
        state: &mut State<Self>,
        operation: Operation,
        mut transaction: Box<Transaction>,
        out: &mut Outbox<Self>,
    ) {
        let Ok(ballot) = self.next_ballot(state, &transaction.key, 0) else {
            return self.give_up(state, operation, &transaction, out);
        };
        transaction.ballot = ballot;
        transaction.decision = None;
        transaction.is_preempted = false;
        transaction.phase = Phase::prepare();
        operation.keep(state, Task::Transact(transaction.clone()));
        self.renew_queued_ballots(state, &transaction.key);
        self.ask_acceptors(state, operation.id, &transaction, out);
    }

    /// Issues a ballot that is later than every ballot of the key which this node knows.
    pub(super) fn next_ballot(
        &self,
        state: &mut State<Self>,
        key: &str,
        now: u64,
    ) -> Result<Stamp, Refusal> {
        let latest = self.latest_ballot(state, key).map(|ballot| ballot.time);
        self.next_stamp(state, now, latest.unwrap_or_default())
    }

    /// Moves the transaction on to `phase`, and sends the request of that phase.
    pub(super) fn begin_phase(
        &self,
        state: &mut State<Self>,
        operation: Operation,
        mut transaction: Box<Transaction>,
        phase: Phase,
        out: &mut Outbox<Self>,
    ) {
        transaction.phase = phase;
        operation.keep(state, Task::Transact(transaction.clone()));
        self.ask_acceptors(state, operation.id, &transaction, out);
    }

    /// Sends the request of the current phase to all replicas.
    ///
    /// If this node is a replica, its answer is handled within this call. So the transaction must
    /// be kept before the call, and the caller's copy is out of date after it.
    fn ask_acceptors(
        &self,
        state: &mut State<Self>,
        id: OperationId,
        transaction: &Transaction,
        out: &mut Outbox<Self>,
    ) {
        let replicas = self.placement.replicas(&transaction.key);
        if let Some((request, _)) = transaction.request_to_replicas(id) {
            self.send(state, replicas, request, out);
        }
    }

    /// Ends the transaction, and answers its client.
    fn decide(
        state: &mut State<Self>,
        operation: Operation,
        transaction: &Transaction,
        decision: Decision,
        out: &mut Outbox<Self>,
    ) {
        operation.end(state, out);
        Self::leave_queue(state, transaction);
        if transaction.has_client() {
            let call_id = operation.call_id;
            out.emit(match decision {
                Decision::Outcome(outcome) => Event::Transacted { call_id, outcome },
                Decision::Reply(reply) => Event::Replied { call_id, reply },
            });
        }
    }

    /// Ends the transaction without a decision.
    pub(super) fn give_up(
        &self,
        state: &mut State<Self>,
        operation: Operation,
        transaction: &Transaction,
        out: &mut Outbox<Self>,
    ) {
        operation.end(state, out);
        Self::leave_queue(state, transaction);
        if transaction.has_client() {
            // Finishing the proposals of others does not count as an effect.
            let failure = if transaction.proposed.is_empty() {
                Failure::NoEffect
            } else {
                Failure::TimedOut
            };
            let call_id = operation.call_id;
            out.emit(Event::Failed { call_id, failure });
        }
        self.give_up_turn(state, transaction, out);
    }

    /// Refuses a transaction that is malformed, that the settings rule out, or that this node
    /// cannot take on now.
    fn admit_transaction(
        &self,
        state: &State<Self>,
        key: &Key,
        request: &Request,
    ) -> Result<(), Refusal> {
        if is_too_long(key, request.new_value()) {
            return Err(Refusal::Malformed);
        }
        let needs_record = matches!(request, Request::Command { .. });
        if self.conflicts == Conflicts::Siblings || (needs_record && self.clients_max == 0) {
            return Err(Refusal::NotHere);
        }
        self.admit(&state.volatile, [key].into_iter(), Level::Quorum)
    }
}

/// Next step of a transaction, given the state of a majority.
pub(super) enum Next {
    /// Propose this version.
    Propose(Version, Decision),
    /// Propose the current state as it is.
    Keep(Decision),
    /// One of the transaction's own proposals may have been chosen and overwritten since. Its
    /// outcome is unknown.
    Unknown,
}

impl Transaction {
    /// Evaluates the request against `version`, the newest version in a majority that has no
    /// unfinished proposal. `swept` is the latest stamp up to which any replica of that majority
    /// has collected tombstones.
    pub(super) fn next(
        &self,
        clients_max: u32,
        expired: &Expired,
        version: Option<&Version>,
        swept: Option<Stamp>,
    ) -> Next {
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
                    completions: Some(Box::new(Self::known_completions(version, swept))),
                };
                Next::Propose(changed, Decision::Outcome(Outcome::Applied))
            }
            Request::Command {
                request_id,
                attempt,
                operation,
            } => self.execute_once(
                clients_max,
                expired,
                (*request_id, *attempt),
                operation,
                version,
                swept,
            ),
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
            Phase::Recall { answered, .. } => {
                let request = Message::Recall {
                    operation,
                    key,
                    ballot,
                    client: self.request.id()?.client,
                };
                Some((request, answered))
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

    /// True if the transaction waits for this replica to store its chosen version.
    pub(super) fn awaits_commit_at(&self, replica: NodeId) -> bool {
        matches!(self.phase, Phase::Commit { stored, .. } if !stored.contains(replica))
    }

    /// True unless the node began the transaction itself.
    fn has_client(&self) -> bool {
        self.request != Request::Finish
    }
}

impl Phase {
    pub(super) fn prepare() -> Self {
        Self::Prepare {
            promised: NodeSet::EMPTY,
            accepted: None,
            version: None,
            swept: None,
        }
    }

    fn propose(version: Option<Version>) -> Self {
        Self::Propose {
            version,
            accepted: NodeSet::EMPTY,
        }
    }

    fn commit(version: Version) -> Self {
        Self::Commit {
            version,
            stored: NodeSet::EMPTY,
        }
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

/// The transaction with this id, if `ballot` is still its ballot.
pub(super) fn find_ballot(
    state: &State<Database>,
    id: OperationId,
    ballot: Stamp,
) -> Option<(Operation, Box<Transaction>)> {
    let Some((operation, Task::Transact(transaction))) = Operation::find(state, id) else {
        return None;
    };
    (transaction.ballot == ballot).then_some((operation, transaction))
}

fn ballot_of(accepted: Option<&Accepted>) -> Option<Stamp> {
    accepted.map(|accepted| accepted.ballot)
}

fn stamp_of(version: Option<&Version>) -> Option<Stamp> {
    version.map(|version| version.stamp)
}

fn is_too_long(key: &str, value: Option<&str>) -> bool {
    key.len() > KEY_BYTES_MAX || value.is_some_and(|value| value.len() > VALUE_BYTES_MAX)
}
