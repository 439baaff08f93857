//! The classic mistakes in Paxos. Each wraps the correct handlers, so `paxos.rs` has no switch for
//! any.

use quorate_checker::variant::Mutation;
use quorate_machine::protocol::Member;
use quorate_machine::{Input, Outbox, Output, State};
use quorate_papers::paxos::{Acceptor, Message, Number, Paxos, Phase, Proposer};

type Process = Member<Paxos>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    OwnValue,
    LastReportWins,
    CountsOldPromises,
    CountsOldVotes,
    BreaksPromise,
    AcceptsWithoutPromising,
    PromiseForgotten,
    AcceptedForgotten,
    NeverRetries,
}

impl Bug {
    /// Changes a message, or the state that receives it, so that the correct code errs.
    fn mislead(self, state: &mut State<Process>, message: &mut Message) {
        match (self, message, &mut state.volatile.phase) {
            (Self::OwnValue, Message::Promise(_, accepted), Phase::Preparing { highest, .. }) => {
                (*accepted, *highest) = (None, None);
            }
            (
                Self::LastReportWins,
                Message::Promise(promised, Some(_)),
                Phase::Preparing {
                    number, highest, ..
                },
            ) if promised == number => *highest = None,
            (
                Self::CountsOldPromises,
                Message::Promise(promised, _),
                Phase::Preparing { number, .. },
            ) => *promised = *number,
            (
                Self::CountsOldVotes,
                Message::Accepted(number),
                Phase::Proposing { proposal, .. },
            ) => *number = proposal.number,
            (Self::BreaksPromise, Message::Accept(proposal), _) => {
                state.durable.promised = state.durable.promised.min(proposal.number);
            }
            _ => {}
        }
    }
}

impl Mutation<Process> for Bug {
    fn reads_obsolete_messages(&self) -> bool {
        !matches!(
            self,
            Self::OwnValue | Self::LastReportWins | Self::AcceptedForgotten | Self::NeverRetries
        )
    }

    fn boot(
        &self,
        correct: &dyn Fn(&mut Acceptor, &mut Outbox<Process>) -> Proposer,
        stable: &mut Acceptor,
        out: &mut Outbox<Process>,
    ) -> Proposer {
        if *self == Self::PromiseForgotten {
            stable.promised = stable
                .accepted
                .map_or(Number::default(), |proposal| proposal.number);
        }
        if *self == Self::AcceptedForgotten {
            stable.accepted = None;
        }
        correct(stable, out)
    }

    fn modify_input(
        &self,
        _: &Process,
        state: &mut State<Process>,
        mut input: Input<Process>,
        _: &mut Outbox<Process>,
    ) -> Option<Input<Process>> {
        if let Input::Message { message, .. } = &mut input {
            self.mislead(state, message);
        }
        let is_ignored = *self == Self::NeverRetries && matches!(input, Input::Timer(_));
        (!is_ignored).then_some(input)
    }

    fn modify_output(
        &self,
        _: &Process,
        before: &State<Process>,
        state: &mut State<Process>,
        outputs: Vec<Output<Process>>,
    ) -> Vec<Output<Process>> {
        if *self == Self::AcceptsWithoutPromising
            && state.durable.accepted != before.durable.accepted
        {
            state.durable.promised = before.durable.promised;
        }
        outputs
    }
}
