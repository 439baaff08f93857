//! The leader of a ballot. A ballot covers all Paxos *instances* of a transaction: one for each
//! participant, which chooses that participant's vote.

use serde::{Deserialize, Serialize};

use super::acceptor::{Ballot, Values};
use super::{Message, PaxosCommit, Timer};
use crate::commit::two_phase_commit::{Event, Outcome, Transaction};
use quorate_machine::{Map, NodeId, NodeSet, Outbox, Quorums, State};

/// A ballot that a node leads, for all instances of one transaction. This state is lost in a crash,
/// after which the node begins a different ballot.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Leading {
    /// The participants, one for each instance.
    pub participants: NodeSet,
    /// The ballot. In ballot 0 the coordinator only counts answers: each participant proposes for
    /// itself.
    pub ballot: Ballot,
    /// The phase of the ballot, with the answers collected so far.
    pub phase: Phase,
}

/// The phase of a ballot.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Phase {
    /// Phase 1: collects promises.
    One {
        /// The acceptors that have promised.
        answered: NodeSet,
        /// The highest ballot in which any of those acceptors has accepted values.
        accepted: Ballot,
        /// The values accepted in that ballot.
        values: Values,
    },
    /// Phase 2: collects acceptances.
    Two {
        /// The proposal; empty in ballot 0.
        values: Values,
        /// The values that each acceptor has accepted.
        accepted: Map<NodeId, Values>,
    },
    /// An acceptor has promised a higher ballot, so this ballot is abandoned. The leader's next
    /// ballot must be in a later round.
    Overtaken {
        /// The round of the promised ballot.
        round: u64,
    },
}

impl Leading {
    /// Creates the state in which the coordinator counts the acceptances of ballot 0.
    pub(crate) fn ballot_0(participants: NodeSet) -> Self {
        Self {
            participants,
            ballot: Ballot::Zero,
            phase: Phase::Two {
                values: Values::default(),
                accepted: Map::default(),
            },
        }
    }

    /// Creates the state of a leader that starts phase 1 of `ballot`.
    pub fn phase_1(participants: NodeSet, ballot: Ballot) -> Self {
        Self {
            participants,
            ballot,
            phase: Phase::One {
                answered: NodeSet::EMPTY,
                accepted: Ballot::Zero,
                values: Values::default(),
            },
        }
    }

    /// Counts a promise from the acceptor `from`, which last accepted the values `found` in
    /// `ballot`. Returns the proposal once a read quorum has promised.
    ///
    /// For each instance, the proposal has the value accepted in the highest ballot, because that
    /// value may have been chosen. Where no acceptor of the quorum has accepted a value, none can
    /// be chosen in a lower ballot, and the proposal is *aborted*.
    pub fn promised(
        &mut self,
        quorums: &Quorums,
        from: NodeId,
        ballot: Ballot,
        found: Values,
    ) -> Option<Values> {
        let Phase::One {
            answered,
            accepted,
            values,
        } = &mut self.phase
        else {
            return None; // Phase 1 is over.
        };
        answered.insert(from);
        if *accepted < ballot {
            *accepted = ballot;
            *values = found;
        } else if *accepted == ballot {
            // In ballot 0, different acceptors may have received different participants' votes, so
            // their values are merged.
            *values = values.or(found);
        }
        let proposed = values.or_aborted(self.participants);
        quorums.can_read(*answered).then_some(proposed)
    }

    /// Begins phase 2 with this proposal.
    pub(super) fn phase_2(&mut self, values: Values) {
        let accepted = Map::default();
        self.phase = Phase::Two { values, accepted };
    }

    /// Records that the acceptor `from` has accepted the values `found`. Does nothing outside phase
    /// 2.
    pub(super) fn accepted(&mut self, from: NodeId, found: Values) {
        match &mut self.phase {
            Phase::Two { accepted, .. } => {
                // In ballot 0 answers may arrive out of order, and an older one must not remove a
                // value.
                let known = accepted.entry_or_insert_with(from, Values::default);
                *known = known.or(found);
            }
            Phase::One { .. } | Phase::Overtaken { .. } => {}
        }
    }

    /// The outcome, once it is chosen. A value is chosen if a write quorum has accepted it in one
    /// ballot. The transaction commits if *prepared* is chosen in every instance, and aborts if
    /// *aborted* is chosen in one.
    pub fn outcome(&self, quorums: &Quorums) -> Option<Outcome> {
        let Phase::Two { accepted, .. } = &self.phase else {
            return None;
        };
        let is_chosen = |has: &dyn Fn(&Values) -> bool| {
            let who = accepted.iter().filter(|(_, values)| has(values));
            quorums.can_write(who.map(|(acceptor, _)| *acceptor).collect())
        };
        let mut all = self.participants.iter();
        if all.any(|one| is_chosen(&|values: &Values| values.aborted.contains(one))) {
            return Some(Outcome::Abort);
        }
        let mut all = self.participants.iter();
        all.all(|one| is_chosen(&|values: &Values| values.prepared.contains(one)))
            .then_some(Outcome::Commit)
    }

    /// The acceptors that have not answered in the current phase. Meaningful only above ballot 0.
    pub(crate) fn missing(&self, quorums: &Quorums) -> NodeSet {
        match &self.phase {
            Phase::One { answered, .. } => quorums.members().difference(*answered),
            Phase::Two { accepted, .. } => {
                let answered = accepted.keys().copied().collect();
                quorums.members().difference(answered)
            }
            Phase::Overtaken { .. } => NodeSet::EMPTY,
        }
    }
}

impl PaxosCommit {
    /// Handles the timeout of an undecided transaction: begins a new ballot, or resends the
    /// requests of the current one.
    pub(super) fn lead(
        &self,
        state: &mut State<Self>,
        transaction: Transaction,
        out: &mut Outbox<Self>,
    ) {
        let Some(leading) = state.volatile.leading.get(&transaction) else {
            if let Some(participants) = state.durable.branches.prepared(transaction) {
                self.begin(state, transaction, participants, 1, out);
            }
            return;
        };
        let participants = leading.participants;
        match (leading.ballot, &leading.phase) {
            (Ballot::Zero, _) => self.begin(state, transaction, participants, 1, out),
            (Ballot::Led { .. }, Phase::Overtaken { round }) => {
                // Correct nodes never come near the largest round, but it must not cause a panic.
                if let Some(round) = round.checked_add(1) {
                    self.begin(state, transaction, participants, round, out);
                }
            }
            (Ballot::Led { .. }, Phase::One { .. } | Phase::Two { .. }) => {
                // No higher ballot is known, so a message was probably lost. A new ballot would not
                // help, and might preempt another leader.
                out.set_timer(Timer::Lead(transaction));
                self.propose(state, transaction, out);
            }
        }
    }

    /// Phase 1, at the leader: begins a ballot.
    fn begin(
        &self,
        state: &mut State<Self>,
        transaction: Transaction,
        participants: NodeSet,
        round: u64,
        out: &mut Outbox<Self>,
    ) {
        let ballot = Ballot::Led {
            round,
            leader: self.me,
            incarnation: state.durable.incarnation,
        };
        let leading = Leading::phase_1(participants, ballot);
        state.volatile.leading.insert(transaction, leading);
        out.emit(Event::TimedOut { transaction });
        out.cancel_timer(Timer::Retry(transaction));
        out.set_timer(Timer::Lead(transaction));
        self.propose(state, transaction, out);
    }

    /// Sends the request of the present phase to every acceptor that has not answered.
    fn propose(&self, state: &mut State<Self>, transaction: Transaction, out: &mut Outbox<Self>) {
        let Some(leading) = state.volatile.leading.get(&transaction) else {
            return;
        };
        let ballot = leading.ballot;
        let request = match leading.phase {
            Phase::One { .. } => Message::Phase1a {
                transaction,
                ballot,
            },
            Phase::Two { values, .. } => Message::Phase2a {
                transaction,
                participants: leading.participants,
                ballot,
                values,
            },
            Phase::Overtaken { .. } => return,
        };
        let missing = leading.missing(&self.acceptors);
        self.broadcast(state, missing, &request, out);
    }

    /// Phase 1, at the leader: counts a promise, and proposes once a read quorum has promised.
    pub(super) fn on_phase_1b(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        transaction: Transaction,
        ballot: Ballot,
        (accepted, values): (Ballot, Values),
        out: &mut Outbox<Self>,
    ) {
        if !self.acceptors.contains(from) {
            return; // Not an acceptor.
        }
        let Some(leading) = state
            .volatile
            .leading
            .get_mut(&transaction)
            .filter(|leading| leading.ballot == ballot)
        else {
            return; // The promise is for a ballot that this node no longer leads.
        };
        if let Some(values) = leading.promised(&self.acceptors, from, accepted, values) {
            leading.phase_2(values);
            self.propose(state, transaction, out);
        }
    }

    /// Phase 2, at the leader, and in ballot 0 at the coordinator: counts an acceptance.
    pub(super) fn on_phase_2b(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        transaction: Transaction,
        ballot: Ballot,
        values: Values,
        out: &mut Outbox<Self>,
    ) {
        if !self.acceptors.contains(from) {
            return; // Not an acceptor.
        }
        let Some(leading) = state
            .volatile
            .leading
            .get_mut(&transaction)
            .filter(|leading| leading.ballot == ballot)
        else {
            return; // The acceptance is for a ballot that this node no longer leads.
        };
        leading.accepted(from, values);
        let Some(outcome) = leading.outcome(&self.acceptors) else {
            return;
        };
        let participants = leading.participants;
        self.learn(state, transaction, participants, outcome, out);
        let mut others = participants;
        others.insert(transaction.coordinator);
        others.remove(self.me);
        let decision = Message::Decision {
            transaction,
            participants,
            outcome,
        };
        out.broadcast(others, &decision);
    }

    /// Gives up the present ballot, because an acceptor has promised a higher one.
    pub(super) fn on_overtaken(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        transaction: Transaction,
        ballot: Ballot,
        round: u64,
    ) {
        if !self.acceptors.contains(from) {
            return; // Not an acceptor.
        }
        let Some(leading) = state
            .volatile
            .leading
            .get_mut(&transaction)
            .filter(|leading| leading.ballot == ballot)
        else {
            return; // The rejection is for a ballot that this node no longer leads.
        };
        if ballot == Ballot::Zero || matches!(leading.phase, Phase::Overtaken { .. }) {
            return; // Nothing to give up.
        }
        // The next ballot waits for the timer. If leaders retried at once, two of them could
        // preempt each other forever.
        let round = round.max(ballot.round());
        leading.phase = Phase::Overtaken { round };
    }
}
