//! The limits that keep the models small, and the messages that the search may drop. The fair,
//! fault-free runs that check liveness have none of these limits.

use quorate_checker::calls::MachineOf;
use quorate_checker::state::{Envelope, NodeState};
use quorate_checker::variant::Mutation;
use quorate_machine::protocol::Member;
use quorate_machine::{Input, NodeId, NodeSet, Outbox, Output, State};
use quorate_papers::pbft::{
    Assignment, Durable, Message, Pbft, Phase, Sequence, Timer, View, Volatile, primary,
};

type Replica = Member<Pbft>;

/// The four replicas of every model.
pub(super) fn members() -> NodeSet {
    NodeSet::first(4)
}

/// The schedules that a model searches.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// The last view, in which no replica suspects the primary.
    pub(super) last_view: View,
    /// The highest sequence number. A primary that has assigned it gets no further request.
    pub(super) last_sequence: Sequence,
    pub(super) votes: Votes,
    pub(super) timeouts: Timeouts,
}

/// The times at which a prepare or a commit may arrive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Votes {
    /// At any time, even before the pre-prepare, or for another request.
    AnyTime,
    /// Only while the receiver waits for that very vote. The network can repeat a vote at any
    /// time, so a replica can still do all that it could do with an early one.
    WhenAwaited,
}

/// The causes of a view change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Timeouts {
    /// Those of the protocol: a replica waits for a request, or joins others.
    OfProtocol,
    /// A replica may leave its view at any time. The protocol's own causes then add nothing, and
    /// are left out: only a primary gets requests and view-change messages, and nobody waits.
    AtWill,
}

/// One view and one sequence number, with the fewest schedules.
impl Default for Limits {
    fn default() -> Self {
        Self {
            last_view: 0,
            last_sequence: 1,
            votes: Votes::WhenAwaited,
            timeouts: Timeouts::AtWill,
        }
    }
}

const SUSPECT: Timer = Timer::Suspect(0);

impl Limits {
    /// The limits in words, for the checker's report.
    pub(super) fn describe(self) -> String {
        let votes = match self.votes {
            Votes::AnyTime => "",
            Votes::WhenAwaited => "; a prepare or commit arrives only while it is awaited",
        };
        let (repeats, timeouts) = match self.timeouts {
            Timeouts::OfProtocol => ("no new-view message is sent twice", ""),
            Timeouts::AtWill => (
                "no view-change or new-view message is sent twice",
                "; replicas time out at any moment instead of waiting for requests, and only a \
                 primary receives requests and view-change messages",
            ),
        };
        format!(
            "views end at {} and sequence numbers at {}; {repeats}{votes}{timeouts}",
            self.last_view, self.last_sequence
        )
    }

    /// True if the message may arrive at the replica `me` in this state.
    fn delivers(self, me: NodeId, durable: &Durable, message: &Message) -> bool {
        let is_awaited = |vote: &Assignment, phase| {
            self.votes == Votes::AnyTime
                || durable.accepted(vote.sequence) == Some(vote)
                    && durable.log.get(&vote.sequence).map(|entry| entry.phase) == Some(phase)
        };
        let is_at_will = self.timeouts == Timeouts::AtWill;
        let is_primary = me == primary(members(), durable.view);
        match message {
            Message::Request(_) if is_primary && durable.is_active() => {
                durable.accepted(self.last_sequence).is_none()
            }
            Message::Request(_) => !is_at_will,
            Message::Prepare(prepare) => is_awaited(&prepare.value.0, Phase::Preparing),
            Message::Commit(commit) => is_awaited(&commit.value.0, Phase::Prepared),
            Message::ViewChange(view_change) => {
                let view = view_change.value.view;
                !durable.has_begun(view) && (!is_at_will || is_primary && view == durable.view)
            }
            Message::PrePrepare(_) | Message::Reply(_) | Message::NewView(_) => true,
        }
    }

    /// True if a message can never again affect its receiver.
    pub(super) fn is_obsolete(
        self,
        sent: &Envelope<'_, Message>,
        receiver: &NodeState<MachineOf<Pbft>>,
    ) -> bool {
        let is_for_others = |view| primary(members(), view) != sent.to;
        let Some(durable) = receiver.durable() else {
            // A Byzantine replica needs only the parts of certificates and of its own new views.
            return match sent.message {
                Message::Request(_) | Message::PrePrepare(_) => false,
                Message::Prepare(prepare) => prepare.value.0.view >= self.last_view,
                Message::ViewChange(view_change) => is_for_others(view_change.value.view),
                Message::NewView(new_view) => new_view.value.view >= self.last_view,
                Message::Commit(_) | Message::Reply(_) => true,
            };
        };
        let has_reached = |assignment: &Assignment, phase| {
            let is_there = durable.accepted(assignment.sequence).is_some()
                && durable
                    .log
                    .get(&assignment.sequence)
                    .map(|entry| entry.phase)
                    >= Some(phase);
            assignment.view < durable.view || assignment.view == durable.view && is_there
        };
        match sent.message {
            Message::Request(_) | Message::Reply(_) => false,
            Message::PrePrepare(signed) => has_reached(&signed.value.0, Phase::Preparing),
            Message::Prepare(signed) => has_reached(&signed.value.0, Phase::Prepared),
            Message::Commit(signed) => has_reached(&signed.value.0, Phase::CommittedLocal),
            Message::ViewChange(signed) => {
                durable.has_begun(signed.value.view)
                    || self.timeouts == Timeouts::AtWill && is_for_others(signed.value.view)
            }
            Message::NewView(signed) => durable.has_begun(signed.value.view),
        }
    }
}

impl Mutation<Replica> for Limits {
    fn boot(
        &self,
        correct: &dyn Fn(&mut Durable, &mut Outbox<Replica>) -> Volatile,
        durable: &mut Durable,
        out: &mut Outbox<Replica>,
    ) -> Volatile {
        if self.timeouts == Timeouts::AtWill && durable.view < self.last_view {
            out.set_timer(SUSPECT);
        }
        correct(durable, out)
    }

    fn modify_input(
        &self,
        correct: &Replica,
        state: &mut State<Replica>,
        input: Input<Replica>,
        out: &mut Outbox<Replica>,
    ) -> Option<Input<Replica>> {
        match &input {
            Input::Timer(timer @ Timer::Suspect(_)) if state.durable.view >= self.last_view => {
                out.set_timer(*timer);
                None
            }
            Input::Message { message, .. } => {
                let delivers = self.delivers(correct.id, &state.durable, message);
                delivers.then_some(input)
            }
            Input::Call(_) | Input::Timer(_) => Some(input),
        }
    }

    fn modify_output(
        &self,
        _: &Replica,
        before: &State<Replica>,
        state: &mut State<Replica>,
        mut outputs: Vec<Output<Replica>>,
    ) -> Vec<Output<Replica>> {
        if self.timeouts == Timeouts::OfProtocol {
            return outputs;
        }
        state.volatile.waiting.clear();
        state.volatile.failed_views = 0;
        state.volatile.timer = None;
        outputs.retain(|output| match output {
            Output::SetTimer(timer) | Output::CancelTimer(timer) => {
                !matches!(timer, Timer::Suspect(_))
            }
            Output::Send { .. } | Output::Event(_) => true,
        });
        if state.durable.view > before.durable.view {
            outputs.push(if state.durable.view < self.last_view {
                Output::SetTimer(SUSPECT)
            } else {
                Output::CancelTimer(SUSPECT)
            });
        }
        outputs
    }
}
