//! The refinement mapping: the meaning of SWIM's states, messages and events in the terms of
//! `swim.spec`.
//!
//! Only the views count. The specification has no probes, and no confirmations of a suspicion.

use quorate_checker::refinement::{StateRef, Step};
use quorate_machine::NodeId;
use quorate_protocols::membership::swim::{
    Event, MemberState, MemberStates, Message, Status, Swim,
};
use quorate_prover::{Abstraction, Refinement, Trusted, Value, View};
pub use quorate_specs::SWIM as SPECIFICATION;

/// Checks that [`Swim`] refines [`SPECIFICATION`], for any members and settings.
pub(super) fn refinement() -> Refinement<Beliefs> {
    Refinement::new(&SPECIFICATION, |step: &Step<'_, Swim>| {
        [Beliefs {
            me: step.node,
            is_boot: step.before.volatile.is_none(),
        }]
    })
    .allow_untaken_actions()
}

/// The beliefs of one member.
#[derive(Hash)]
pub(super) struct Beliefs {
    me: NodeId,
    /// The specification is told that the member is started only in the step of a boot. Otherwise
    /// a crash within the step would explain a refutation that also forgets who is dead.
    is_boot: bool,
}

impl Abstraction for Beliefs {
    type Machine = Swim;

    /// A step knows only whether it is a boot itself.
    const TRUSTED: &'static [Trusted] = &[Trusted::Name("is_started")];

    fn state(&self, state: &StateRef<'_, Swim>, view: &mut View<'_>) {
        let states = state.volatile.map(|volatile| &volatile.view);
        let own = states.and_then(|states| states.get(&self.me).copied());
        if own.is_some() {
            view.local("running", ());
        }
        // A member that is down counts as restarted already, in the incarnation of its next boot.
        let own = own.unwrap_or(MemberState::alive(state.durable.next));
        view.local("current", own.incarnation);
        view.fact("began", (self.me, own.incarnation));
        add_rumour(self.me, own, view);
        if own.status == Status::Left {
            view.local("has_left", ());
            view.fact("departed", (self.me, own.incarnation));
        }
        for (member, held) in states.into_iter().flatten() {
            if *member != self.me {
                view.local("incarnation", (*member, held.incarnation));
                view.local("status", (*member, position(held.status)));
                add_rumour(*member, *held, view);
            }
        }
    }

    fn message(&self, _: NodeId, _: NodeId, message: &Message, view: &mut View<'_>) {
        match message {
            Message::Ping { states, .. }
            | Message::PingRequest { states, .. }
            | Message::Ack { states, .. }
            | Message::Announce { states, .. }
            | Message::View { states, .. }
            | Message::Leave { states } => add_rumours(states, view),
            Message::Outdated { .. } => {}
        }
    }

    fn event(&self, event: &Event, step: &Step<'_, Swim>, view: &mut View<'_>) {
        match event {
            Event::Began { incarnation } => view.fact("began", (self.me, *incarnation)),
            Event::Refuted {
                accusation,
                incarnation,
            } => view.fact("refuted", (self.me, accusation.incarnation, *incarnation)),
            Event::Changed { node, member_state } => self.add_told(*node, *member_state, view),
            Event::Members { states, .. } => {
                add_rumours(states, view);
                // To leave a member out is to say that it is not known, which is the least state.
                for member in step.nodes.difference(self.me.into()) {
                    let state = states.get(&member).copied();
                    self.add_told(member, state.unwrap_or(MemberState::alive(0)), view);
                }
            }
            Event::Suspected { .. } | Event::Left { .. } => {}
        }
    }

    fn relation(&self, name: &str, _: &[Value]) -> Option<bool> {
        (name == "is_started").then_some(self.is_boot)
    }
}

impl Beliefs {
    fn add_told(&self, member: NodeId, state: MemberState, view: &mut View<'_>) {
        let status = position(state.status);
        view.fact("told", (self.me, member, state.incarnation, status));
    }
}

fn add_rumours(states: &MemberStates, view: &mut View<'_>) {
    for (member, state) in states {
        add_rumour(*member, *state, view);
    }
}

fn add_rumour(member: NodeId, state: MemberState, view: &mut View<'_>) {
    view.fact(
        "rumour",
        (member, state.incarnation, position(state.status)),
    );
}

/// The position of a status in the specification's order, which is not taken from the code's.
fn position(status: Status) -> u64 {
    match status {
        Status::Alive => 0,
        Status::Suspect => 1,
        Status::Dead => 2,
        Status::Left => 3,
    }
}
