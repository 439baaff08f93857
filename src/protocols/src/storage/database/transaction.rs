//! Transactions: commands on one key, decided by Paxos among its replicas.
//!
//! # The protocol
//!
//! Each key is a register whose successive values are chosen by successive ballots, without a log
//! (Rystsov, CASPaxos). A ballot is a [`Stamp`], and a version proposed in it bears that stamp. A
//! later version thus has a larger stamp whatever the clocks show, and anti-entropy can spread
//! chosen versions like plain writes. Cassandra's lightweight transactions have the same phases.
//!
//! 1. **Prepare** (Lamport, *Paxos Made Simple*, §2.2, phase 1). A majority promises the ballot and
//!    each of its replicas returns its stored version and the proposal that it accepted last. If
//!    the proposal accepted in the latest ballot is newer than every version returned, it may have
//!    been chosen without being stored anywhere. The coordinator then proposes that version again,
//!    and starts its own commands afterwards. Otherwise the newest version returned is the current
//!    value, and the [commands](super::commands) are executed on it.
//! 2. **Propose** (phase 2). The result is chosen once a majority has accepted it.
//! 3. **Commit.** Replicas store the chosen version. The clients get their answers once a majority
//!    has it, so that whoever lists the keys of a majority finds every acknowledged one.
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
//! At one coordinator, the commands that wait for a key [share a ballot](super::queue). Different
//! coordinators [take turns](super::turn_taking), but after a fault one may still preempt another.
//! The preempted transaction starts a later ballot, and may propose its changes again. Other
//! coordinators may finish any of its proposals in the meantime, so it remembers all of them.

use alloc::boxed::Box;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::commands::Next;
use super::operation::Operation;
use super::{
    Accepted, Command, Database, Event, Failure, Key, Level, Message, OperationId, Proposal,
    Refusal, Stamp, Task, Version,
};
use crate::storage::expired_records::Excerpt;
use crate::values::kv::Reply;
use quorate_machine::{NodeId, NodeSet, Outbox, Seq, State};

/// Transaction at its coordinator.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Transaction {
    /// The key that the transaction reads or changes.
    pub key: Key,
    /// The commands that share the ballot, in their order. A transaction without any only finishes
    /// an [orphaned](super::orphaned_proposals) proposal.
    pub commands: Seq<Command>,
    /// Current ballot.
    pub ballot: Stamp,
    /// The versions that the commands have made, oldest first. At most one of them is ever chosen.
    pub proposed: Vec<Proposal>,
    /// The reply to each command if this ballot succeeds. It is `None` until the commands have been
    /// executed, and while the ballot finishes another transaction's proposal.
    pub replies: Option<Seq<Reply>>,
    /// True once a replica has rejected the ballot because of a later one, or has rejected the
    /// commit because tombstones were collected past it. The next retry then begins a new ballot.
    pub is_preempted: bool,
    /// Phase of the ballot.
    pub phase: Phase,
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
    /// A majority has promised, but the record that would show a command to be a retry may have
    /// expired. Waits for a replica that still has the record. The first four fields are the result
    /// of [`Phase::Prepare`].
    Recall {
        /// Replicas that promised.
        promised: NodeSet,
        /// Proposal accepted in the latest ballot. It needs no finishing.
        accepted: Option<Accepted>,
        /// The current version of the key.
        version: Option<Version>,
        /// The latest stamp up to which any of those replicas has collected tombstones.
        swept: Option<Stamp>,
        /// Replicas that have answered, and could not tell whether all commands are new.
        answered: NodeSet,
        /// The answer that reaches back furthest.
        best: Option<Excerpt>,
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
        now: u64,
        key: Key,
        commands: Seq<Command>,
        out: &mut Outbox<Self>,
    ) -> Result<(), Refusal> {
        self.admit(&state.volatile, [&key].into_iter(), Level::Quorum)?;
        let ballot = self.next_ballot(state, &key, now)?;
        let operation = Operation::new(state, 0, Level::Quorum);
        operation.set_timer(out);
        let transaction = Box::new(Transaction {
            key,
            commands,
            ballot,
            proposed: Vec::new(),
            replies: None,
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
    /// the result of its own commands.
    fn end_prepare(
        &self,
        state: &mut State<Self>,
        operation: Operation,
        transaction: Box<Transaction>,
        (promised, found): (NodeSet, Promised),
        out: &mut Outbox<Self>,
    ) {
        let settled = stamp_of(found.version.as_ref());
        let accepted = found
            .accepted
            .as_ref()
            .and_then(|proposal| proposal.version.as_ref());
        if let Some(unfinished) = accepted.filter(|version| Some(version.stamp) > settled) {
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
        self.keep_expired(state, &transaction.key, current);
        let expired = &state.volatile.expired;
        let next = transaction.next(self.clients_max, expired, current, found.swept);
        if transaction.needs_recall(current, &next) {
            let phase = Phase::Recall {
                promised,
                accepted: found.accepted,
                version: found.version,
                swept: found.swept,
                answered: NodeSet::EMPTY,
                best: None,
            };
            return self.begin_phase(state, operation, transaction, phase, out);
        }
        self.propose_result(state, operation, transaction, found.version, next, out);
    }

    /// Phase 2a for the transaction's commands, whose result on the `current` version is `next`.
    pub(super) fn propose_result(
        &self,
        state: &mut State<Self>,
        mut operation: Operation,
        mut transaction: Box<Transaction>,
        current: Option<Version>,
        next: Next,
        out: &mut Outbox<Self>,
    ) {
        let (version, replies) = match next {
            Next::Propose(version, replies) => {
                transaction.proposed.push(Proposal {
                    stamp: version.stamp,
                    replies: replies.clone(),
                });
                (Some(version), replies)
            }
            Next::Keep(replies) => (current, replies),
            Next::Unknown => return self.give_up(state, operation, &transaction, out),
        };
        transaction.replies = Some(replies);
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
        } else if is_chosen && let Some(replies) = transaction.replies.take() {
            // The key stays empty, so the replicas have nothing to store.
            Self::decide(state, operation, &transaction, &replies, out);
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
        if let Some(replies) = transaction.replies.take() {
            return Self::decide(state, operation, &transaction, &replies, out);
        }
        // Another transaction's proposal is finished. This one's commands are next.
        if transaction.is_too_early(version.stamp) {
            return self.begin_ballot(state, operation, transaction, out);
        }
        let expired = &state.volatile.expired;
        let next = transaction.next(self.clients_max, expired, Some(&version), None);
        if transaction.needs_recall(Some(&version), &next) {
            return self.begin_ballot(state, operation, transaction, out);
        }
        match next {
            Next::Propose(..) => self.begin_ballot(state, operation, transaction, out),
            Next::Keep(replies) => Self::decide(state, operation, &transaction, &replies, out),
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
        transaction.replies = None;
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

    /// Ends the transaction, and answers its commands.
    fn decide(
        state: &mut State<Self>,
        operation: Operation,
        transaction: &Transaction,
        replies: &Seq<Reply>,
        out: &mut Outbox<Self>,
    ) {
        operation.end(state, out);
        Self::leave_queue(state, transaction);
        for (command, reply) in transaction.commands.iter().zip(replies) {
            out.emit(Event::Replied {
                call_id: command.call_id,
                reply: reply.clone(),
            });
        }
    }

    /// Ends the transaction without replies.
    pub(super) fn give_up(
        &self,
        state: &mut State<Self>,
        operation: Operation,
        transaction: &Transaction,
        out: &mut Outbox<Self>,
    ) {
        operation.end(state, out);
        Self::leave_queue(state, transaction);
        // Finishing the proposals of others does not count as an effect.
        let failure = if transaction.proposed.is_empty() {
            Failure::NoEffect
        } else {
            Failure::TimedOut
        };
        for &Command { call_id, .. } in &transaction.commands {
            out.emit(Event::Failed { call_id, failure });
        }
        self.give_up_turn(state, transaction, out);
    }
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
            Phase::Recall { answered, .. } => {
                let request = Message::Recall {
                    operation,
                    key,
                    ballot,
                    clients: self.request_ids().map(|id| id.client).collect(),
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
