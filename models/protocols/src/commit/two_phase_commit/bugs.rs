//! Seeded bugs of two-phase commit.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "each seeded bug changes one thing and leaves the rest alone"
)]

use quorate_checker::variant::Mutation;
use quorate_machine::{Input, Machine as _, NodeId, Outbox, State};
use quorate_protocols::commit::two_phase_commit::{
    Branch, Call, Commit, Durable, Event, Message, Outcome, Timer, Transaction, Volatile, Vote,
};

/// A seeded bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    /// The coordinator counts participants that do not vote in time as yes.
    CountsOnlyReachable,
    /// A participant votes yes without a durable record.
    VoteNotLogged,
    /// A participant forgets its yes votes in a crash.
    VoteForgotten,
    /// A participant in doubt aborts after a timeout.
    AbortInDoubt,
    /// A participant that answers an inquiry with an abort, before it was asked to vote, does not
    /// record its no vote.
    RefusalNotLogged,
    /// The commit record is lost in a crash.
    RecordNotForced,
    /// A coordinator that restarts uses the transaction ids of its last incarnation again.
    IncarnationForgotten,
    /// An abort ends every in-doubt transaction that locks one of the aborted transaction's keys.
    /// In these models all transactions write the same key, so it ends all of them.
    AbortByKey,
    /// A participant that has aborted votes again.
    PreparesAgain,
    /// A participant votes yes although another transaction holds the keys.
    LocksNothing,
    /// The decision is sent once, and no participant asks for it.
    DecisionSentOnce,
    /// A participant in doubt does not ask for the outcome.
    NoInquiry,
    /// The coordinator sends the request to prepare once, and waits for votes without a timeout.
    NoRetries,
    /// The coordinator ignores acknowledgements, and so keeps every commit record.
    RecordNeverEnded,
    /// A participant in doubt asks the coordinator, and no other participant.
    AsksOnlyTheCoordinator,
    /// A participant forgets its application's veto in a crash.
    VetoForgotten,
    /// A participant answers a read of a locked key.
    ReadIgnoresLock,
}

impl Mutation<Commit> for Bug {
    fn boot(
        &self,
        correct: &dyn Fn(&mut Durable, &mut Outbox<Commit>) -> Volatile,
        durable: &mut Durable,
        out: &mut Outbox<Commit>,
    ) -> Volatile {
        match self {
            Self::VoteForgotten => {
                let known = &mut durable.branches.known;
                known.retain(|_, branch| !matches!(branch, Branch::Prepared { .. }));
            }
            Self::RecordNotForced => durable.commits = Durable::default().commits,
            Self::VetoForgotten => durable.branches.vetoed = Durable::default().branches.vetoed,
            _ => {}
        }
        let volatile = correct(durable, out);
        if *self == Self::IncarnationForgotten {
            durable.incarnation = 1;
        }
        volatile
    }

    fn modify_input(
        &self,
        correct: &Commit,
        state: &mut State<Commit>,
        input: Input<Commit>,
        out: &mut Outbox<Commit>,
    ) -> Option<Input<Commit>> {
        let is_handled = match &input {
            Input::Message { from, message } => {
                self.modify_message(correct, state, *from, message, out)
            }
            Input::Timer(timer) => self.modify_timer(correct, state, timer, out),
            Input::Call(Call::Get { call_id, key }) if *self == Self::ReadIgnoresLock => {
                let call_id = *call_id;
                let value = state.durable.branches.values.get(key).cloned();
                out.emit(Event::Value { call_id, value });
                true
            }
            Input::Call(_) => false,
        };
        (!is_handled).then_some(input)
    }
}

impl Bug {
    /// Modifies the handling of a timer. Returns true if the timer was fully handled here.
    fn modify_timer(
        self,
        correct: &Commit,
        state: &mut State<Commit>,
        timer: &Timer,
        out: &mut Outbox<Commit>,
    ) -> bool {
        match (self, timer) {
            (Self::CountsOnlyReachable, Timer::TimeOut(transaction)) => {
                assume_yes(correct, state, *transaction, out);
            }
            (Self::AbortInDoubt, Timer::Inquire(transaction)) => {
                decide(state, *transaction, Outcome::Abort, out);
            }
            (Self::AsksOnlyTheCoordinator, Timer::Inquire(transaction)) => {
                let transaction = *transaction;
                out.set_timer(Timer::Inquire(transaction));
                out.send(transaction.coordinator, Message::Inquire { transaction });
            }
            (Self::DecisionSentOnce, Timer::Retry(transaction)) => {
                return state.volatile.unacknowledged.contains_key(transaction);
            }
            (Self::DecisionSentOnce | Self::NoInquiry, Timer::Inquire(_))
            | (Self::NoRetries, Timer::Retry(_) | Timer::TimeOut(_)) => {}
            _ => return false,
        }
        true
    }

    /// Modifies the handling of a message. Returns true if the message was fully handled here.
    fn modify_message(
        self,
        correct: &Commit,
        state: &mut State<Commit>,
        from: NodeId,
        message: &Message,
        out: &mut Outbox<Commit>,
    ) -> bool {
        match (self, message) {
            (Self::VoteNotLogged, Message::Prepare { transaction, .. }) => {
                let transaction = *transaction;
                let vote = Vote::Yes;
                out.emit(Event::Voted { transaction, vote });
                out.send(from, Message::Vote { transaction, vote });
            }
            (Self::LocksNothing, Message::Prepare { .. }) => {
                let all = state.durable.branches.known.clone();
                let known = &mut state.durable.branches.known;
                known.retain(|_, branch| !matches!(branch, Branch::Prepared { .. }));
                correct.on_message(state, from, message.clone(), out);
                state.durable.branches.known.merge_left(&all);
            }
            (Self::RefusalNotLogged, Message::Inquire { transaction })
                if transaction.coordinator != correct.me
                    && !state.durable.branches.known.contains_key(transaction) =>
            {
                let decision = Message::Decision {
                    transaction: *transaction,
                    outcome: Outcome::Abort,
                };
                out.send(from, decision);
            }
            (Self::RecordNeverEnded, Message::Acknowledge { .. }) => {}
            _ => {
                self.modify_branches(state, message, out);
                return false;
            }
        }
        true
    }

    /// Changes the votes and locks of a participant before it handles a message.
    fn modify_branches(
        self,
        state: &mut State<Commit>,
        message: &Message,
        out: &mut Outbox<Commit>,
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
                    decide(state, transaction, Outcome::Abort, out);
                }
            }
            _ => {}
        }
    }
}

/// Counts every participant that has not voted as one that voted yes.
fn assume_yes(
    correct: &Commit,
    state: &mut State<Commit>,
    transaction: Transaction,
    out: &mut Outbox<Commit>,
) {
    let voting = state.volatile.voting.get(&transaction);
    let missing = voting.map(|voting| voting.participants().difference(voting.yes));
    for other in missing.unwrap_or_default() {
        let vote = Vote::Yes;
        correct.on_message(state, other, Message::Vote { transaction, vote }, out);
    }
}

/// Decides at this participant, whatever the others do.
fn decide(
    state: &mut State<Commit>,
    transaction: Transaction,
    outcome: Outcome,
    out: &mut Outbox<Commit>,
) {
    if state.durable.branches.decide(transaction, outcome) {
        out.cancel_timer(Timer::Inquire(transaction));
        out.emit(Event::Decided {
            transaction,
            outcome,
        });
    }
}
