//! Seeded bugs of leases.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "each seeded bug changes one thing and leaves the rest alone"
)]

use quorate_checker::variant::Mutation;
use quorate_machine::{Input, Machine as _, Outbox, Output, State};
use quorate_protocols::consensus::raft::{Durable, Event, Message, Raft, Role, Timer, Volatile};

use super::super::bugs::leader_mut;

/// A seeded bug. The checks that [`super::bugs`] returns describe each bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    PromisesNothing,
    CountsFromAnswer,
    PromiseForgotten,
    KeepsLease,
    LeasesAgain,
}

impl Mutation<Raft> for Bug {
    fn boot(
        &self,
        correct: &dyn Fn(&mut Durable, &mut Outbox<Raft>) -> Volatile,
        durable: &mut Durable,
        out: &mut Outbox<Raft>,
    ) -> Volatile {
        let mut volatile = correct(durable, out);
        volatile.promised &= *self != Self::PromiseForgotten;
        volatile
    }

    fn modify_input(
        &self,
        correct: &Raft,
        state: &mut State<Raft>,
        mut input: Input<Raft>,
        out: &mut Outbox<Raft>,
    ) -> Option<Input<Raft>> {
        match (self, &mut input) {
            (Self::PromisesNothing, Input::Message { message, .. }) => {
                if let Message::RequestVote { .. } | Message::RequestPreVote { .. } = message {
                    state.volatile.promised = false;
                    if let Role::Follower { leader } = &mut state.volatile.role {
                        *leader = None;
                    }
                }
            }
            (Self::LeasesAgain, Input::Timer(Timer::Transfer)) => {
                correct.on_timer(state, Timer::Transfer, out);
                if let Some(leader) = leader_mut(state) {
                    leader.lease.given_up = false;
                }
                return None;
            }
            _ => {}
        }
        Some(input)
    }

    fn modify_output(
        &self,
        _: &Raft,
        before: &State<Raft>,
        state: &mut State<Raft>,
        mut outputs: Vec<Output<Raft>>,
    ) -> Vec<Output<Raft>> {
        match self {
            Self::CountsFromAnswer => {
                let leased = outputs.iter().filter_map(|output| match output {
                    Output::Event(Event::Leased { round }) => Some(Timer::Lease(*round)),
                    _ => None,
                });
                let again: Vec<_> = leased.map(Output::SetTimer).collect();
                outputs.extend(again);
            }
            Self::KeepsLease => {
                let is_transfer = |output: &Output<Raft>| match output {
                    Output::Send { message, .. } => matches!(message, Message::TimeoutNow { .. }),
                    _ => false,
                };
                if outputs.iter().any(is_transfer)
                    && let Role::Leader(before) = &before.volatile.role
                    && let Some(leader) = leader_mut(state)
                {
                    leader.lease = before.lease.clone();
                    outputs.retain(|output| {
                        !matches!(
                            output,
                            Output::CancelTimer(Timer::Lease(_))
                                | Output::Event(Event::LeaseEnded { .. })
                        )
                    });
                }
            }
            _ => {}
        }
        outputs
    }
}
