//! Seeded bugs of Paxos Commit. A node handles messages to itself without the network, so those
//! messages are not modified.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "each seeded bug changes one thing and leaves the rest alone"
)]

use quorate_checker::variant::Mutation;
use quorate_machine::{Input, Machine as _, Map, NodeId, NodeSet, Outbox, Output, State};
use quorate_protocols::commit::paxos_commit::{
    Ballot, Durable, Leading, Message, PaxosCommit, Phase, Timer, Values, Volatile, unchecked,
};
use quorate_protocols::commit::two_phase_commit::{Branch, Event, Outcome, Transaction, Vote};

/// A seeded bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    // Acceptors.
    /// An acceptor forgets its promises and values in a crash.
    AcceptorForgets,
    /// An acceptor does not record its promises.
    AcceptsLowerBallot,
    /// Acceptors treat all ballots of one round as equal, whichever node leads them.
    BallotsShared,
    /// An acceptor does not answer a leader that was preempted.
    RefusesSilently,

    // Leaders.
    /// A leader skips phase 1 and proposes *aborted*.
    NoPhaseOne,
    /// A leader proposes *aborted* whatever the promises contain.
    AbortsWhatWasChosen,
    /// A leader proposes *prepared* where no value was accepted.
    PreparedWithoutVote,
    /// A leader proposes the value accepted in the lowest ballot.
    LowestBallot,
    /// A leader counts each acceptance for two acceptors.
    CountedTwice,
    /// A leader counts acceptances of its earlier ballots.
    CountsEarlierBallots,
    /// A leader commits when one participant is prepared.
    OneInstance,
    /// A leader that restarts uses the ballots of its last incarnation again.
    BallotsReused,
    /// A leader that was preempted tries the same ballot again.
    NeverRaisesBallot,
    /// Only the coordinator leads.
    OneLeader,
    /// No message is sent again.
    NoRetries,

    // Participants.
    /// A participant aborts after a timeout although it voted yes.
    AbortInDoubt,
    /// A participant proposes *aborted* in ballot 0 after a timeout, although it proposed
    /// *prepared*.
    ProposesTwice,
    /// A participant forgets its yes votes in a crash.
    VoteForgotten,
    /// A participant that restarts in doubt sets no timer.
    NoTimerAfterRestart,
    /// Each request to prepare restarts the timer after which a participant becomes a leader.
    DuplicateResetsTimer,
    /// A coordinator that restarts uses the transaction ids of its last incarnation again.
    IncarnationForgotten,
    /// A participant that has aborted votes again.
    PreparesAgain,
    /// An abort ends every in-doubt transaction that locks one of the aborted transaction's keys.
    /// In these models all transactions write the same key, so it ends all of them.
    AbortByKey,
    /// A participant votes yes although another transaction holds the keys.
    LocksNothing,
}

impl Mutation<PaxosCommit> for Bug {
    fn boot(
        &self,
        correct: &dyn Fn(&mut Durable, &mut Outbox<PaxosCommit>) -> Volatile,
        durable: &mut Durable,
        out: &mut Outbox<PaxosCommit>,
    ) -> Volatile {
        match self {
            Self::AcceptorForgets => durable.acceptances = Map::default(),
            Self::VoteForgotten => forget_votes(durable),
            _ => {}
        }
        let volatile = correct(durable, out);
        match self {
            Self::IncarnationForgotten => durable.incarnation = 1,
            Self::NoTimerAfterRestart => out.drain().for_each(drop),
            _ => {}
        }
        volatile
    }

    fn modify_input(
        &self,
        correct: &PaxosCommit,
        state: &mut State<PaxosCommit>,
        input: Input<PaxosCommit>,
        out: &mut Outbox<PaxosCommit>,
    ) -> Option<Input<PaxosCommit>> {
        match input {
            Input::Message { from, mut message } => {
                self.modify_acceptor(&mut state.durable, &message);
                self.modify_promise(&mut state.volatile, &mut message);
                self.modify_acceptance(correct, &mut state.volatile, from, &mut message);
                self.modify_participant(state, &message, out);
                self.modify_result(correct, state, from, message, out)
                    .map(|message| Input::Message { from, message })
            }
            Input::Timer(timer) => {
                let is_handled = self.modify_timer(correct, state, &timer, out);
                (!is_handled).then_some(Input::Timer(timer))
            }
            Input::Call(_) => Some(input),
        }
    }

    fn modify_output(
        &self,
        correct: &PaxosCommit,
        _: &State<PaxosCommit>,
        state: &mut State<PaxosCommit>,
        mut outputs: Vec<Output<PaxosCommit>>,
    ) -> Vec<Output<PaxosCommit>> {
        let asked = outputs.iter().find_map(|output| match output {
            Output::Send {
                message: Message::Phase1a { transaction, .. },
                ..
            } => Some(*transaction),
            _ => None,
        });
        match (self, asked) {
            (Self::NoPhaseOne, Some(transaction)) => {
                outputs.retain(|output| {
                    !is_sent(output, |sent| matches!(sent, Message::Phase1a { .. }))
                });
                if let Some(leading) = state.volatile.leading.get_mut(&transaction) {
                    let aborted = Values::default().or_aborted(leading.participants);
                    unchecked::begin_phase_2(leading, aborted);
                }
                // Firing the timer makes the leader send the request of its new phase.
                let mut out = Outbox::default();
                correct.on_timer(state, Timer::Lead(transaction), &mut out);
                outputs.extend(out.drain());
            }
            (Self::RefusesSilently, _) => {
                outputs.retain(|output| {
                    !is_sent(output, |sent| matches!(sent, Message::Overtaken { .. }))
                });
            }
            _ => {}
        }
        outputs
    }
}

impl Bug {
    /// Changes the state of an acceptor before it handles a leader's request.
    fn modify_acceptor(self, durable: &mut Durable, message: &Message) {
        let (Message::Phase1a {
            transaction,
            ballot,
        }
        | Message::Phase2a {
            transaction,
            ballot,
            ..
        }) = message
        else {
            return;
        };
        if let (Self::BallotsShared, Some(known)) = (self, durable.acceptances.get_mut(transaction))
        {
            for other in [&mut known.promised, &mut known.accepted] {
                if other.round() == ballot.round() {
                    *other = *ballot;
                }
            }
        }
    }

    /// Changes a promise, or a message that reports a higher ballot, before a leader handles it.
    fn modify_promise(self, volatile: &mut Volatile, message: &mut Message) {
        let leading = &mut volatile.leading;
        match (self, message) {
            (Self::AbortsWhatWasChosen, Message::Phase1b { values, .. }) => {
                *values = Values::default();
            }
            (
                Self::PreparedWithoutVote,
                Message::Phase1b {
                    transaction,
                    values,
                    ..
                },
            ) => {
                if let Some(leading) = leading.get(transaction) {
                    *values = values.or(Values {
                        prepared: leading.participants,
                        aborted: NodeSet::EMPTY,
                    });
                }
            }
            (
                Self::LowestBallot,
                Message::Phase1b {
                    transaction,
                    accepted,
                    values,
                    ..
                },
            ) => {
                if let Some(leading) = leading.get_mut(transaction) {
                    prefer_lowest(leading, accepted, values);
                }
            }
            (
                Self::NeverRaisesBallot,
                Message::Overtaken {
                    transaction,
                    ballot,
                    ..
                },
            ) => {
                if let Some(leading) = leading.get_mut(transaction)
                    && leading.ballot == *ballot
                {
                    *leading = Leading::phase_1(leading.participants, *ballot);
                    // Make the correct machine ignore the message, as one that belongs to another
                    // ballot.
                    *ballot = Ballot::Zero;
                }
            }
            _ => {}
        }
    }

    /// Changes an acceptance before a leader handles it.
    fn modify_acceptance(
        self,
        correct: &PaxosCommit,
        volatile: &mut Volatile,
        from: NodeId,
        message: &mut Message,
    ) {
        let Message::Phase2b {
            transaction,
            ballot,
            values,
        } = message
        else {
            return;
        };
        let Some(leading) = volatile.leading.get_mut(transaction) else {
            return;
        };
        match self {
            Self::CountedTwice if leading.ballot == *ballot => {
                let mut others = correct.acceptors.members();
                others.remove(from);
                if let Some(other) = others.iter().next() {
                    unchecked::record_acceptance(leading, other, *values);
                }
            }
            Self::CountsEarlierBallots => *ballot = leading.ballot,
            Self::OneInstance if !values.prepared.is_empty() => {
                values.prepared = leading.participants;
                values.aborted = NodeSet::EMPTY;
            }
            _ => {}
        }
    }

    /// Changes the votes and locks of a participant before it handles a message.
    fn modify_participant(
        self,
        state: &mut State<PaxosCommit>,
        message: &Message,
        out: &mut Outbox<PaxosCommit>,
    ) {
        let branches = &mut state.durable.branches;
        match (self, message) {
            (Self::PreparesAgain, Message::Prepare { transaction, .. })
                if branches.outcome(*transaction) == Some(Outcome::Abort) =>
            {
                branches.known.remove(transaction);
            }
            (
                Self::AbortByKey,
                Message::Decision {
                    outcome: Outcome::Abort,
                    ..
                },
            ) => {
                for transaction in branches.in_doubt().collect::<Vec<_>>() {
                    abort(state, transaction, out);
                }
            }
            _ => {}
        }
    }

    /// Handles a message, and then changes the resulting state. Returns the message unhandled if
    /// this bug does not concern it.
    fn modify_result(
        self,
        correct: &PaxosCommit,
        state: &mut State<PaxosCommit>,
        from: NodeId,
        message: Message,
        out: &mut Outbox<PaxosCommit>,
    ) -> Option<Message> {
        match (self, &message) {
            (Self::LocksNothing, Message::Prepare { .. }) => {
                let all = state.durable.branches.known.clone();
                forget_votes(&mut state.durable);
                correct.on_message(state, from, message, out);
                state.durable.branches.known.merge_left(&all);
            }
            (Self::AcceptsLowerBallot, Message::Phase1a { transaction, .. }) => {
                let transaction = *transaction;
                let known = state.durable.acceptances.get(&transaction).copied();
                correct.on_message(state, from, message, out);
                let acceptances = &mut state.durable.acceptances;
                acceptances.insert(transaction, known.unwrap_or_default());
            }
            (Self::DuplicateResetsTimer, Message::Prepare { transaction, .. })
                if state.durable.branches.prepared(*transaction).is_some() =>
            {
                let timer = Timer::Lead(*transaction);
                correct.on_message(state, from, message, out);
                out.set_timer(timer);
            }
            _ => return Some(message),
        }
        None
    }

    /// Applies the bug to a timer. Returns true if the timer was fully handled here.
    fn modify_timer(
        self,
        correct: &PaxosCommit,
        state: &mut State<PaxosCommit>,
        timer: &Timer,
        out: &mut Outbox<PaxosCommit>,
    ) -> bool {
        let (Timer::Retry(transaction) | Timer::Lead(transaction)) = *timer;
        let in_doubt = state.durable.branches.prepared(transaction);
        let leading = state.volatile.leading.get(&transaction);
        let phase = leading
            .filter(|leading| leading.ballot != Ballot::Zero)
            .map(|leading| &leading.phase);
        match (self, timer) {
            (Self::AbortInDoubt, Timer::Lead(_)) if in_doubt.is_some() => {
                abort(state, transaction, out);
            }
            (Self::OneLeader, Timer::Lead(_)) => return transaction.coordinator != correct.me,
            (Self::NoRetries, Timer::Retry(_)) => {}
            (Self::NoRetries, Timer::Lead(_)) => {
                return matches!(phase, Some(Phase::One { .. } | Phase::Two { .. }));
            }
            (Self::ProposesTwice, Timer::Lead(_)) if phase.is_none() => {
                propose_abort(correct, transaction, in_doubt.unwrap_or_default(), out);
                return false;
            }
            (Self::BallotsReused, _) => {
                let incarnation = std::mem::replace(&mut state.durable.incarnation, 1);
                correct.on_timer(state, timer.clone(), out);
                state.durable.incarnation = incarnation;
            }
            (Self::DuplicateResetsTimer, Timer::Retry(_)) if in_doubt.is_some() => {
                correct.on_timer(state, timer.clone(), out);
                out.set_timer(Timer::Lead(transaction));
            }
            _ => return false,
        }
        true
    }
}

fn is_sent(output: &Output<PaxosCommit>, is_it: fn(&Message) -> bool) -> bool {
    matches!(output, Output::Send { message, .. } if is_it(message))
}

fn forget_votes(durable: &mut Durable) {
    let known = &mut durable.branches.known;
    known.retain(|_, branch| !matches!(branch, Branch::Prepared { .. }));
}

/// Proposes *aborted* in ballot 0, in which this participant proposed *prepared*.
fn propose_abort(
    correct: &PaxosCommit,
    transaction: Transaction,
    participants: NodeSet,
    out: &mut Outbox<PaxosCommit>,
) {
    if participants.contains(correct.me) {
        let proposal = Message::Phase2a {
            transaction,
            participants,
            ballot: Ballot::Zero,
            values: Values::vote(correct.me, Vote::No),
        };
        out.broadcast(correct.acceptors.members(), &proposal);
    }
}

/// Aborts at this participant, whatever the others do.
fn abort(state: &mut State<PaxosCommit>, transaction: Transaction, out: &mut Outbox<PaxosCommit>) {
    let outcome = Outcome::Abort;
    if state.durable.branches.decide(transaction, outcome) {
        state.volatile.leading.remove(&transaction);
        out.cancel_timer(Timer::Lead(transaction));
        out.emit(Event::Decided {
            transaction,
            outcome,
        });
    }
}

/// Makes a leader prefer the values of the lowest ballot. Compares a new promise (`accepted` and
/// `values`) with the best one so far, and overwrites the one of the higher ballot with the other.
/// The correct machine then proposes the values of the lower ballot.
fn prefer_lowest(leading: &mut Leading, accepted: &mut Ballot, values: &mut Values) {
    let Phase::One {
        accepted: highest,
        values: found,
        ..
    } = &mut leading.phase
    else {
        return;
    };
    if *accepted < *highest && !values.instances().is_empty() {
        *highest = *accepted;
        *found = *values;
    } else if *highest < *accepted && !found.instances().is_empty() {
        *accepted = *highest;
        *values = *found;
    }
}
