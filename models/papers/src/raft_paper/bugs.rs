//! The classic mistakes in Raft. Each wraps the correct handlers, so `raft.rs` has no switch for
//! any.

use quorate_checker::variant::Mutation;
use quorate_machine::protocol::{Answer, Member, Numbered};
use quorate_machine::{Input, Outbox, Output, State};
use quorate_papers::raft::{Command, Message, Persistent, Raft, Role, Volatile};

type Server = Member<Raft>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    CountsOldTerms,
    VoteForgotten,
    LogForgotten,
    CountsOldVotes,
    NoUpToDateCheck,
    LongestLogWins,
    NoConsistencyCheck,
    AlwaysTruncates,
    ReadsLocally,
    KeepsClientsWaiting,
    NeverStepsBack,
}

impl Bug {
    /// Changes a message, or the state that receives it, so that the correct code errs.
    fn mislead(self, state: &mut State<Server>, message: &mut Message) {
        let durable = &mut state.durable;
        match (self, message) {
            (Self::CountsOldVotes, Message::RequestVoteResult { term, .. }) => {
                *term = durable.current_term.max(*term);
            }
            (Self::NoUpToDateCheck, Message::RequestVote { last_log_term, .. }) => {
                *last_log_term = u64::MAX;
            }
            (Self::LongestLogWins, Message::RequestVote { last_log_term, .. }) => {
                *last_log_term = durable.last().0;
            }
            (
                Self::NoConsistencyCheck,
                Message::AppendEntries {
                    prev_log_index,
                    prev_log_term,
                    ..
                },
            ) => *prev_log_term = durable.term_at(*prev_log_index).unwrap_or(*prev_log_term),
            (
                Self::AlwaysTruncates,
                &mut Message::AppendEntries {
                    term,
                    prev_log_index,
                    prev_log_term,
                    ..
                },
            ) if term >= durable.current_term
                && durable.term_at(prev_log_index) == Some(prev_log_term) =>
            {
                durable.log.truncate(prev_log_index);
            }
            (
                Self::NeverStepsBack,
                Message::AppendEntriesResult {
                    success: false,
                    index,
                    ..
                },
            ) => *index = 0,
            _ => {}
        }
    }
}

impl Mutation<Server> for Bug {
    fn reads_obsolete_messages(&self) -> bool {
        matches!(self, Self::VoteForgotten | Self::CountsOldVotes)
    }

    fn boot(
        &self,
        correct: &dyn Fn(&mut Persistent, &mut Outbox<Server>) -> Volatile,
        durable: &mut Persistent,
        out: &mut Outbox<Server>,
    ) -> Volatile {
        if *self == Self::VoteForgotten {
            durable.voted_for = None;
        }
        if *self == Self::LogForgotten {
            durable.log.truncate(0);
        }
        correct(durable, out)
    }

    fn modify_input(
        &self,
        _: &Server,
        state: &mut State<Server>,
        mut input: Input<Server>,
        out: &mut Outbox<Server>,
    ) -> Option<Input<Server>> {
        if *self == Self::ReadsLocally
            && let Input::Call(Numbered(id, read @ Command::Get(_))) = input
            && let Role::Leader(_) = state.volatile.role
        {
            let value = read.apply(&mut state.volatile.variables);
            out.emit(Numbered(id, Answer::Reply(value)));
            return None;
        }
        if let Input::Message { message, .. } = &mut input {
            self.mislead(state, message);
        }
        Some(input)
    }

    fn modify_output(
        &self,
        correct: &Server,
        _: &State<Server>,
        state: &mut State<Server>,
        mut outputs: Vec<Output<Server>>,
    ) -> Vec<Output<Server>> {
        if *self == Self::CountsOldTerms {
            commit_whatever_a_majority_holds(state, correct.members.majority());
        }
        if *self == Self::KeepsClientsWaiting {
            outputs.retain(|output| !matches!(output, Output::Event(Numbered(_, Answer::Unknown))));
        }
        outputs
    }
}

/// The leader's last rule in Figure 2, without its condition `log[N].term == currentTerm`. The
/// correct code has already committed the entries of the current term, and answered their clients.
fn commit_whatever_a_majority_holds(state: &mut State<Server>, majority: usize) {
    let volatile = &mut state.volatile;
    let Role::Leader(leader) = &volatile.role else {
        return;
    };
    for (n, entry) in (1..).zip(&state.durable.log).skip(volatile.commit_index) {
        let followers = leader.followers.values();
        if 1 + followers
            .filter(|follower| follower.match_index >= n)
            .count()
            >= majority
        {
            entry.command.apply(&mut volatile.variables);
            volatile.commit_index = n;
            volatile.last_applied = n;
        }
    }
}
