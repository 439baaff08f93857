//! Seeded bugs of split-brain prevention.
//!
//! After a partition, each node decides whether its *side* (the nodes that reach each other) stays
//! active. A node on a losing side *steps aside*: it stops serving, like a node that downs itself
//! in Akka. A node on the winning side *takes over* after a delay, the *margin*.
//!
//! Each heartbeat carries a *report*: the nodes that its sender hears. A report is *settled* once
//! it has been stable for a set time. A node's *view* consists of the reports that it holds.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "each seeded bug changes one thing and leaves the rest alone"
)]

use quorate_protocols::membership::split_brain::{
    Alone, Answer, Call, Durable, Event, Message, Round, SplitBrain, Stage, Status, Strategy,
    Timer, Volatile,
};

use crate::common::prelude::*;

/// A seeded bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    /// Two nodes are a quorum, whatever the number of members.
    AnyQuorum,
    /// A node counts its majority among the reachable nodes instead of among all members, so every
    /// side stays active.
    MajorityOfTheReachable,
    /// Both halves of an even split stay active.
    TieUndecided,
    /// A node assumes that every node it hears from also hears it.
    AssumesSymmetricLinks,
    /// A node that decides to stay active takes over without waiting for the margin.
    NoMargin,
    /// A node waits neither for its view to settle nor for the margin.
    NoSettling,
    /// A heartbeat does not say whether its report has settled, so the receiver treats every report
    /// as settled.
    UnsettledReports,
    /// A node that has taken over keeps that status when its view changes, until its next decision.
    OldDecision,
    /// A node serves as soon as it boots, before it has a view.
    ServesAsItBoots,
    /// A node keeps serving, without a time limit, while its view keeps changing.
    NoLimit,
    /// A node that has stepped aside serves.
    ServesAfterSteppingAside,
    /// A node that has stepped aside sends no more heartbeats.
    SilentAfterSteppingAside,
    /// The given node sends heartbeats only to the nodes from which it receives heartbeats. It
    /// boots as if it had heard from all members.
    HeartbeatsOnlyToReachable(NodeId),
    /// A node that does not reach all members steps aside, even if it is in the majority.
    MajorityStepsAside,
    /// A new member counts towards the size of a side at once, without the joining stage.
    CountsAtOnce,
    /// A restarted node forgets which members have joined or left.
    MembersForgotten,
    /// A node takes every echo for one of its latest round.
    OldHeartbeatsCount,
    /// The limit counts only from the moment at which a node notices that its view has changed.
    LimitFromWaking,
}

impl Mutation<SplitBrain> for Bug {
    fn boot(
        &self,
        correct: &dyn Fn(&mut Durable, &mut Outbox<SplitBrain>) -> Volatile,
        durable: &mut Durable,
        out: &mut Outbox<SplitBrain>,
    ) -> Volatile {
        if *self == Self::MembersForgotten {
            *durable = Durable::default();
        }
        let mut volatile = correct(durable, out);
        match self {
            Self::ServesAsItBoots => {
                volatile.status = Status::Undecided;
                out.set_timer(Timer::Limit);
                out.emit(Event::StatusChanged(Status::Undecided));
            }
            Self::HeartbeatsOnlyToReachable(me) => {
                let members = durable.roster().up;
                for other in members.iter().filter(|node| node != me) {
                    volatile.reports.insert(other, members);
                    out.set_timer(Timer::Missing(other));
                }
            }
            _ => {}
        }
        volatile
    }

    fn modify_input(
        &self,
        correct: &SplitBrain,
        state: &mut State<SplitBrain>,
        mut input: Input<SplitBrain>,
        out: &mut Outbox<SplitBrain>,
    ) -> Option<Input<SplitBrain>> {
        let latest = Round {
            incarnation: state.durable.incarnation,
            number: state.volatile.rounds.latest,
        };
        match (self, &mut input) {
            (Self::ServesAfterSteppingAside, Input::Call(Call::MayServe { call_id })) => {
                let call_id = *call_id;
                let answer = Answer::Serve;
                out.emit(Event::Answered { call_id, answer });
                None
            }
            (Self::CountsAtOnce, Input::Call(Call::Admit { call_id, node })) => {
                let call_id = *call_id;
                let node = *node;
                correct.on_call(state, Call::Admit { call_id, node }, out);
                if let Some(stage) = state.durable.stages.get_mut(&node) {
                    *stage = Stage::Up;
                }
                None
            }
            (Self::AssumesSymmetricLinks, Input::Message { message, .. }) => {
                let Message::Heartbeat {
                    reachable, echo, ..
                } = message;
                reachable.insert(correct.me);
                *echo = Some(latest);
                Some(input)
            }
            (Self::OldHeartbeatsCount, Input::Message { message, .. }) => {
                let Message::Heartbeat { echo, .. } = message;
                *echo = echo.and(Some(latest));
                Some(input)
            }
            (Self::NoLimit, Input::Timer(Timer::Limit))
            | (Self::LimitFromWaking, Input::Timer(Timer::Overdue(_))) => None,
            (Self::UnsettledReports, Input::Message { message, .. }) => {
                let Message::Heartbeat { is_settled, .. } = message;
                *is_settled = true;
                Some(input)
            }
            // No client request leads to a decision.
            (_, Input::Call(_)) => Some(input),
            _ => match self.strategy(correct, state) {
                Some(strategy) => {
                    let misled = SplitBrain {
                        strategy,
                        ..correct.clone()
                    };
                    quorate_machine::handle(&misled, state, input, out);
                    None
                }
                None => Some(input),
            },
        }
    }

    fn modify_output(
        &self,
        _: &SplitBrain,
        before: &State<SplitBrain>,
        after: &mut State<SplitBrain>,
        mut outputs: Vec<Output<SplitBrain>>,
    ) -> Vec<Output<SplitBrain>> {
        match self {
            Self::HeartbeatsOnlyToReachable(_) => outputs.retain(|output| match output {
                Output::Send { to, .. } => before.volatile.reports.contains_key(to),
                _ => true,
            }),
            Self::OldDecision => {
                let had_taken_over = matches!(before.volatile.status, Status::TookOver(_));
                if had_taken_over && after.volatile.status == Status::Undecided {
                    after.volatile.status = before.volatile.status;
                    let withdrawal = Output::Event(Event::StatusChanged(Status::Undecided));
                    outputs.retain(|output| *output != withdrawal);
                }
            }
            Self::SilentAfterSteppingAside => {
                if outputs.contains(&Output::Event(Event::StatusChanged(Status::Aside))) {
                    outputs.push(Output::CancelTimer(Timer::Heartbeat));
                }
            }
            _ => {}
        }
        outputs
    }

    fn delay(&self, correct: &SplitBrain, timer: &Timer) -> Range<Duration> {
        match (self, timer) {
            (Self::NoMargin | Self::NoSettling, Timer::TakeOver)
            | (Self::NoSettling, Timer::Settle) => Duration::ZERO..Duration::from_millis(1),
            _ => correct.delay(timer),
        }
    }
}

impl Bug {
    /// The strategy by which the buggy node decides, or `None` if it uses the correct strategy.
    fn strategy(self, correct: &SplitBrain, state: &State<SplitBrain>) -> Option<Strategy> {
        let size = state.volatile.reports.len() + 1;
        let stays = match self {
            Self::AnyQuorum => size >= 2,
            Self::MajorityOfTheReachable => true,
            Self::TieUndecided => 2 * size == correct.members.len(),
            Self::MajorityStepsAside => return Some(Strategy::DownAll),
            _ => false,
        };
        // This strategy keeps the side of this node active.
        stays.then(|| Strategy::KeepOldest(vec![correct.me], Alone::Stays))
    }
}
