//! Seeded bugs of SWIM.
//!
//! *Helpers* are the members that ping a target on behalf of another member (indirect probes).

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "each seeded bug changes one thing and leaves the rest alone"
)]

use quorate_checker::variant::Mutation;
use quorate_machine::{Input, Machine as _, NodeId, Outbox, Output, State};
use quorate_protocols::membership::swim::{
    Durable, Event, MemberState, MemberStates, Message, Status, Suspicion, Swim, Timer, Volatile,
};

/// A seeded bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    /// A member that has lost its disk numbers its probes from 0, and ignores the helpers that
    /// report these numbers as outdated.
    NumbersRestart,
    /// `Alive` overrides `Suspect` in the same incarnation.
    SameIncarnationRefutes,
    /// `Alive` overrides `Dead` in any incarnation.
    StaleAliveRevives,
    /// A dead member is removed from the view, so that even a stale state of that member is
    /// accepted as new.
    DeadForgotten,
    /// A member that gets an answer from a suspect raises the suspect's incarnation on its behalf.
    PeerRaisesIncarnation,
    /// A member refutes with its own incarnation plus one, even if the accusation has a higher
    /// incarnation.
    OwnPlusOne,
    /// The incarnation is not persisted.
    IncarnationForgotten,
    /// A member is suspected as soon as its answer to a direct ping is late, without asking helpers
    /// to ping it.
    NoIndirectProbe,
    /// A suspicion never becomes a death.
    NeverConfirmed,
    /// A dead member is never contacted again.
    DeadNeverContacted,
    /// The answer to a client request leaves out the suspects.
    SuspectsHidden,
    /// A suspected member does not refute.
    NoRefutation,
    /// A member forgets that it has raised a suspicion, so its next failed probe counts as an
    /// independent confirmation.
    ConfirmsItself,
    /// The timeouts of a suspicion are not counted, so a suspicion that lacks confirmations never
    /// becomes a death.
    NeedsConfirmations,
    /// A member does not fetch the states of its neighbour.
    NoExchange,
    /// A member pings only its first successor, dead or alive.
    ViewNotRepaired,
    /// A member with a partial view never contacts a dead one.
    ExchangesWithLiveOnly,
    /// A suspicion lasts twice as long as configured.
    SlowSuspicion,
    /// A member contacts a member that it believes dead only over the direct link.
    NeverInquires,
    /// An update is piggybacked without end.
    UpdatesNeverExpire,
}

impl Mutation<Swim> for Bug {
    fn boot(
        &self,
        correct: &dyn Fn(&mut Durable, &mut Outbox<Swim>) -> Volatile,
        durable: &mut Durable,
        out: &mut Outbox<Swim>,
    ) -> Volatile {
        if *self == Self::IncarnationForgotten {
            *durable = Durable::default();
        }
        correct(durable, out)
    }

    fn modify_input(
        &self,
        correct: &Swim,
        state: &mut State<Swim>,
        input: Input<Swim>,
        out: &mut Outbox<Swim>,
    ) -> Option<Input<Swim>> {
        match (self, input) {
            (_, Input::Message { from, message }) => {
                self.modify_message(correct, state, from, message, out)
            }
            (Self::NoIndirectProbe, Input::Timer(Timer::Direct { health })) => {
                Some(Input::Timer(Timer::Indirect { health }))
            }
            (Self::NeverConfirmed, Input::Timer(Timer::Suspicion { .. }))
            | (
                Self::DeadNeverContacted,
                Input::Timer(Timer::Announce { .. } | Timer::Inquire { .. }),
            )
            | (Self::NeverInquires, Input::Timer(Timer::Inquire { .. }))
            | (Self::NoExchange, Input::Timer(Timer::Exchange { .. })) => None,
            (Self::SlowSuspicion, Input::Timer(timer @ Timer::Suspicion { peer }))
                if !state.volatile.suspicions.contains_key(&peer) =>
            {
                state.volatile.suspicions.insert(peer, Suspicion::default());
                out.set_timer(timer);
                None
            }
            (Self::ViewNotRepaired, Input::Timer(Timer::Probe { peer, .. }))
                if peer.0 != (correct.me.0 + 1) % 3 =>
            {
                None
            }
            (_, input) => Some(input),
        }
    }

    fn modify_output(
        &self,
        correct: &Swim,
        before: &State<Swim>,
        state: &mut State<Swim>,
        mut outputs: Vec<Output<Swim>>,
    ) -> Vec<Output<Swim>> {
        for output in &mut outputs {
            match (self, output) {
                (Self::OwnPlusOne, Output::Event(Event::Refuted { incarnation, .. })) => {
                    let own = before.volatile.view.get(&correct.me);
                    *incarnation = own.map_or(0, |own| own.incarnation) + 1;
                    let own = MemberState::alive(*incarnation);
                    state.volatile.view.insert(correct.me, own);
                    state.durable.next = *incarnation + 1;
                }
                (Self::SuspectsHidden, Output::Event(Event::Members { states, .. })) => {
                    states.retain(|_, member_state| member_state.status != Status::Suspect);
                }
                _ => {}
            }
        }
        for node in correct.members.ids() {
            match (self, state.volatile.suspicions.get_mut(node)) {
                (Self::ConfirmsItself, Some(suspicion)) => suspicion.is_counted = false,
                (Self::NeedsConfirmations, Some(suspicion)) => suspicion.timeouts = 0,
                _ => {}
            }
        }
        if *self == Self::ExchangesWithLiveOnly {
            outputs.retain(|output| {
                !matches!(output, Output::Send { message: Message::Announce { held, .. }, .. }
                    if held.is_some_and(|member| !member.is_live()))
            });
        }
        if *self == Self::DeadForgotten {
            let view = &mut state.volatile.view;
            view.retain(|_, member_state| member_state.status != Status::Dead);
        }
        if *self == Self::UpdatesNeverExpire {
            state.volatile.updates.extend(&before.volatile.updates);
        }
        outputs
    }
}

impl Bug {
    fn modify_message(
        self,
        correct: &Swim,
        state: &mut State<Swim>,
        from: NodeId,
        mut message: Message,
        out: &mut Outbox<Swim>,
    ) -> Option<Input<Swim>> {
        let is_read = is_read(state, from, &message);
        match self {
            Self::SameIncarnationRefutes | Self::StaleAliveRevives if is_read => {
                let states = states_of(&mut message).cloned().unwrap_or_default();
                for (node, received) in &states {
                    let known = state.volatile.view.get(node).copied();
                    let regresses = known.is_some_and(|known| self.regresses(*received, known));
                    if *node != correct.me && regresses {
                        adopt(correct, state, *node, *received, out);
                    }
                }
            }
            Self::NoRefutation => {
                _ = states_of(&mut message).map(|states| states.remove(&correct.me));
            }
            Self::NumbersRestart if matches!(message, Message::Outdated { .. }) => return None,
            Self::PeerRaisesIncarnation if is_read => {
                if let Message::Ack { target, .. } = message {
                    correct.on_message(state, from, message, out);
                    if let Some(known) = state.volatile.view.get(&target).copied()
                        && known.status == Status::Suspect
                    {
                        let next = MemberState::alive(known.incarnation + 1);
                        adopt(correct, state, target, next, out);
                    }
                    return None;
                }
            }
            _ => {}
        }
        Some(Input::Message { from, message })
    }

    /// True if the seeded bug lets the `received` state override the `known` state, although
    /// `known` is newer.
    fn regresses(self, received: MemberState, known: MemberState) -> bool {
        let overrides = match self {
            Self::SameIncarnationRefutes => known.incarnation == received.incarnation,
            _ => known.status == Status::Dead,
        };
        overrides && received.status == Status::Alive && received < known
    }
}

/// True if the correct machine would read the member states in this message. It ignores those in
/// late answers.
fn is_read(state: &State<Swim>, from: NodeId, message: &Message) -> bool {
    match message {
        Message::Ack { target, number, .. } => {
            let probe = state.volatile.probe.as_ref();
            probe.is_some_and(|probe| (probe.target, probe.number) == (*target, *number))
        }
        Message::View { held, .. } => state.volatile.view.get(&from) == held.as_ref(),
        _ => true,
    }
}

/// Forces `member_state` into the view as the state of `node`, even if a newer state was known.
fn adopt(
    correct: &Swim,
    state: &mut State<Swim>,
    node: NodeId,
    member_state: MemberState,
    out: &mut Outbox<Swim>,
) {
    state.volatile.view.remove(&node);
    let states = [(node, member_state)].into_iter().collect();
    correct.on_message(state, NodeId(63), Message::Leave { states }, out);
}

fn states_of(message: &mut Message) -> Option<&mut MemberStates> {
    match message {
        Message::Ping { states, .. }
        | Message::PingRequest { states, .. }
        | Message::Ack { states, .. }
        | Message::Announce { states, .. }
        | Message::View { states, .. }
        | Message::Leave { states } => Some(states),
        Message::Outdated { .. } => None,
    }
}
