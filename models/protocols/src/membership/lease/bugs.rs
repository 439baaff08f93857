//! Seeded bugs of leases.
//!
//! An *authority* grants the lease to one *holder* at a time, for a fixed time, the *term*. The
//! holder writes to a *resource* with the fencing *token* of its lease.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "each seeded bug changes one thing and leaves the rest alone"
)]

use quorate_protocols::membership::lease::{
    Durable, Epoch, Event, Lease, Message, Timer, Volatile,
};

use crate::common::prelude::*;

/// A seeded bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    /// The holder stops after the whole term by its own clock, without a margin for drift.
    IgnoresDrift,
    /// The holder counts its term from the answer, not from the request.
    CountsFromAnswer,
    /// A restarted authority has lost its grant.
    GrantForgotten,
    /// A restarted holder reuses its request ids.
    IncarnationForgotten,
    /// A restarted authority has lost the last token.
    TokenForgotten,
    /// The resource accepts any token.
    NoFence,
    /// A restarted resource has lost the largest accepted token.
    FenceForgotten,
    /// The resource accepts each token once.
    FenceTooStrict,
    /// The holder accepts the answer to an earlier write as the answer to its latest one.
    AcceptsStaleAcknowledgement,
    /// The holder accepts the answer to a write under an earlier lease, if it has the right number.
    AcceptsEarlierLease,
    /// The authority never ends a lease.
    NeverExpires,
    /// A request is sent once, and awaited forever.
    NoRetries,
    /// A holder keeps the lease past the end of its term while its write is unanswered.
    WaitsForResource,
}

impl Mutation<Lease> for Bug {
    fn boot(
        &self,
        correct: &dyn Fn(&mut Durable, &mut Outbox<Lease>) -> Volatile,
        durable: &mut Durable,
        out: &mut Outbox<Lease>,
    ) -> Volatile {
        match self {
            Self::GrantForgotten => durable.authority.grant = None,
            Self::TokenForgotten => durable.authority.epoch = Epoch(0),
            Self::FenceForgotten => durable.resource.epoch = Epoch(0),
            _ => {}
        }
        let volatile = correct(durable, out);
        if *self == Self::IncarnationForgotten {
            durable.incarnation = durable.incarnation.min(1);
        }
        volatile
    }

    fn modify_input(
        &self,
        _: &Lease,
        state: &mut State<Lease>,
        input: Input<Lease>,
        out: &mut Outbox<Lease>,
    ) -> Option<Input<Lease>> {
        let holding = state.volatile.holding.as_ref();
        match (self, input) {
            (_, Input::Message { from, message }) => {
                let message = self.modify_message(state, from, message, out)?;
                Some(Input::Message { from, message })
            }
            (Self::WaitsForResource, Input::Timer(Timer::Stop(number)))
                if holding.is_some_and(|one| one.writing.is_some()) =>
            {
                out.set_timer(Timer::Stop(number));
                None
            }
            (Self::NeverExpires, Input::Timer(Timer::Expire))
            | (Self::NoRetries, Input::Timer(Timer::Retry | Timer::Stop(_))) => None,
            (_, input) => Some(input),
        }
    }

    fn modify_output(
        &self,
        _: &Lease,
        _: &State<Lease>,
        _: &mut State<Lease>,
        mut outputs: Vec<Output<Lease>>,
    ) -> Vec<Output<Lease>> {
        let is_held = |output: &Output<Lease>| matches!(output, Output::Event(Event::Held { .. }));
        if *self == Self::CountsFromAnswer
            && let Some(held) = outputs.iter().position(is_held)
            && let Output::Event(Event::Held { request, .. }) = &outputs[held]
        {
            let stop = Output::SetTimer(Timer::Stop(request.number));
            outputs.insert(held, stop);
        }
        outputs
    }

    fn delay(&self, correct: &Lease, timer: &Timer) -> Range<Duration> {
        let mut machine = correct.clone();
        if *self == Self::IgnoresDrift && matches!(timer, Timer::Stop(_)) {
            machine.drift_ms = 0;
        }
        machine.delay(timer)
    }
}

impl Bug {
    fn modify_message(
        self,
        state: &mut State<Lease>,
        from: NodeId,
        mut message: Message,
        out: &mut Outbox<Lease>,
    ) -> Option<Message> {
        let resource = &mut state.durable.resource;
        match (self, &mut message) {
            (Self::AcceptsStaleAcknowledgement, Message::Written { number, .. }) => {
                let holding = state.volatile.holding.as_ref();
                *number = holding.map_or(*number, |holding| holding.writes);
            }
            (Self::AcceptsEarlierLease, Message::Written { epoch, .. }) => {
                let holding = state.volatile.holding.as_ref();
                *epoch = holding.map_or(*epoch, |holding| holding.epoch);
            }
            (Self::NoFence, Message::Write { .. }) => resource.epoch = Epoch(0),
            (Self::FenceTooStrict, Message::Write { epoch, .. }) if *epoch == resource.epoch => {
                let epoch = *epoch;
                out.emit(Event::Refused { epoch });
                out.send(from, Message::Fenced { epoch });
                return None;
            }
            _ => {}
        }
        Some(message)
    }
}
