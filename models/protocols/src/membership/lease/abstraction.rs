//! The refinement mapping: the meaning of the lease's states, messages and replies in the terms of
//! `lease.spec`.
//!
//! The machine reads no clock, and only sets timers. In a model, the state of a node also has the
//! ticks that are left of each timer, so the durations are checked. The steps of a simulation show
//! no timers. There a term counts as a single tick, and all but the durations is checked.
//!
//! An *authority* grants the lease to one *holder* at a time, for a fixed time, the *term*. The
//! holder writes to a *resource* with the fencing *token* of its lease.

use std::marker::PhantomData;

use quorate_checker::clocks::{Count, TimedEvent};
use quorate_checker::refinement::{Contains, StateRef, Step};
use quorate_protocols::membership::lease::{Event, Holder, Lease, Message, Outcome, Timer};
use quorate_prover::{Abstraction, Refinement, Trusted, Value, View, auxiliary, pair};
pub use quorate_specs::LEASE as SPECIFICATION;

use super::{TERM, TimedLease};
use crate::common::prelude::*;
use crate::common::request_ids::{id, own_id};

/// Checks that the nodes of a model refine [`SPECIFICATION`]. `drift` is the number of ticks that
/// the model lets a holder's clock lose in a term, whatever the machine allows for.
pub(super) fn with_timers(drift: u64) -> Refinement<Node<TimedLease>> {
    refinement(TERM, TERM - drift)
}

/// Checks that the bare machine refines [`SPECIFICATION`].
pub(super) fn without_timers() -> Refinement<Node<Lease>> {
    refinement(1, 1)
}

fn refinement<M: Clocked>(term: u64, short_term: u64) -> Refinement<Node<M>> {
    Refinement::new(&SPECIFICATION, move |step: &Step<'_, M>| {
        let lease = step.machine.machine();
        [Node {
            me: step.node,
            authority: lease.authority,
            resource: lease.resource,
            term,
            short_term,
            is_tick: M::is_tick(step),
            machine: PhantomData,
        }]
    })
    .allow_untaken_actions()
}

/// A machine that is or wraps a [`Lease`], with what its steps show of time.
pub(super) trait Clocked: Contains<Lease> {
    /// The ticks that are left until `timer` fires, or `None` if it is not running.
    fn time_left(volatile: &Self::Volatile, timer: &Timer) -> Option<Count>;

    /// True if the node's clock ticks in this step.
    fn is_tick(step: &Step<'_, Self>) -> bool;
}

impl Clocked for TimedLease {
    fn time_left(volatile: &Self::Volatile, timer: &Timer) -> Option<Count> {
        let mut timers = volatile.left.running();
        timers.find_map(|(running, left)| (running == timer).then_some(left))
    }

    fn is_tick(step: &Step<'_, Self>) -> bool {
        step.events.contains(&&TimedEvent::Ticked)
    }
}

impl Clocked for Lease {
    /// A holder stops before the only tick of a term, and the authority waits for that tick.
    fn time_left(_: &Holder, timer: &Timer) -> Option<Count> {
        let ticks = u64::from(*timer == Timer::Expire);
        Some(Count {
            least: ticks,
            most: Some(ticks),
        })
    }

    /// Time passes only where a timer fires: not at a boot, a client request or a message.
    fn is_tick(step: &Step<'_, Self>) -> bool {
        step.before.volatile.is_some() && step.call.is_none() && step.received.is_none()
    }
}

/// One node, during one of its steps.
#[derive(Hash)]
pub(super) struct Node<M> {
    me: NodeId,
    authority: NodeId,
    resource: NodeId,
    term: u64,
    short_term: u64,
    /// The specification is told that the clock runs only in a step in which it ticks. Otherwise
    /// further ticks would explain a lease that ends too early.
    is_tick: bool,
    machine: PhantomData<fn(M)>,
}

impl<M: Clocked> Abstraction for Node<M> {
    type Machine = M;

    /// A step knows only whether the clock ticks in that step.
    const TRUSTED: &'static [Trusted] = &[Trusted::Name("clock_runs")];

    fn state(&self, state: &StateRef<'_, M>, view: &mut View<'_>) {
        let time_left = |timer| M::time_left(state.volatile?, &timer);
        let StateRef { durable, volatile } = lease_state(state);

        let authority = &durable.authority;
        view.local("issued", authority.epoch.0);
        if let Some(grant) = &authority.grant {
            view.local("lent", grant.to);
            view.fact("grant", (grant.to, id(grant.request), authority.epoch.0));
            // Without a timer, as after a crash, a whole term is still to come.
            let to_wait = time_left(Timer::Expire).map_or(self.term, |left| left.least);
            view.local("to_wait", to_wait);
        }

        view.local("fence", durable.resource.epoch.0);
        view.local("last", durable.resource.number);

        let incarnation = durable.incarnation;
        let Some(holder) = volatile else {
            // A crash uses up all ids of its incarnation.
            if incarnation > 0 {
                view.local("used", auxiliary("request", pair(incarnation + 1, 0)));
            }
            return;
        };
        view.local(
            "used",
            auxiliary("request", pair(incarnation, holder.requests)),
        );
        // A term without a timer would never end.
        let time_of = |number| {
            let most = time_left(Timer::Stop(number)).and_then(|left| left.most);
            most.unwrap_or(u64::MAX)
        };
        let mut awaited = holder
            .acquiring
            .as_ref()
            .and_then(|acquiring| acquiring.number);
        let mut token = 0;
        if let Some(holding) = &holder.holding {
            awaited = holding.renewing.as_ref().map(|renewal| renewal.number);
            token = holding.epoch.0;
            view.local("held", token);
            view.local("held_for", time_of(holding.number));
            view.local("writes", holding.writes);
            view.fact("acquired", (self.me, token));
            if holding.writing.is_some() {
                view.local("writing", ());
                view.fact("write", (self.me, token, holding.writes));
            }
        }
        if let Some(number) = awaited {
            view.local("awaited", own_id(incarnation, number));
            view.local("awaited_for", time_of(number));
            view.fact("asks", (self.me, own_id(incarnation, number), token));
        }
    }

    fn message(&self, from: NodeId, to: NodeId, message: &M::Message, view: &mut View<'_>) {
        match M::message(message) {
            Some(Message::Request { request, renews }) => {
                let token = renews.map_or(0, |epoch| epoch.0);
                view.fact("asks", (from, id(*request), token));
            }
            Some(Message::Granted { request, epoch }) => {
                view.fact("grant", (to, id(*request), epoch.0));
            }
            Some(Message::Write { epoch, number, .. }) => {
                view.fact("write", (from, epoch.0, *number));
            }
            Some(Message::Written { epoch, number }) => view.fact("written", (epoch.0, *number)),
            Some(Message::Fenced { epoch }) => view.fact("fenced", epoch.0),
            Some(Message::Denied { .. }) | None => {}
        }
    }

    fn event(&self, event: &M::Event, step: &Step<'_, M>, view: &mut View<'_>) {
        match M::event(event) {
            Some(Event::Leased { to, request, epoch }) => {
                view.fact("grant", (*to, id(*request), epoch.0));
            }
            Some(Event::Held { epoch, .. }) => view.fact("acquired", (self.me, epoch.0)),
            Some(Event::Accepted { from, epoch }) => {
                let number = lease_state(&step.after).durable.resource.number;
                view.fact("accepted", (*from, epoch.0, number));
            }
            Some(Event::Refused { epoch }) => view.fact("fenced", epoch.0),
            Some(Event::Done { outcome, .. }) => {
                self.add_outcome(*outcome, &lease_state(&step.before), view);
            }
            Some(
                Event::Requested { .. }
                | Event::Stopped { .. }
                | Event::Extended { .. }
                | Event::Expired { .. },
            )
            | None => {}
        }
    }

    fn relation(&self, name: &str, _: &[Value]) -> Option<bool> {
        (name == "clock_runs").then_some(self.is_tick)
    }

    fn function(&self, name: &str, arguments: &[Value]) -> Option<Value> {
        match (name, arguments) {
            ("authority", []) => Some(self.authority.0.into()),
            ("resource", []) => Some(self.resource.0.into()),
            ("term", []) => Some(self.term.into()),
            ("short_term", []) => Some(self.short_term.into()),
            ("less", [ticks]) => Some(ticks.saturating_sub(1)),
            _ => None,
        }
    }
}

impl<M> Node<M> {
    /// Adds what a reply says. It is for the last write or renewal that the holder had begun.
    fn add_outcome(&self, outcome: Outcome, before: &StateRef<'_, Lease>, view: &mut View<'_>) {
        let holding = before.volatile.and_then(|holder| holder.holding.as_ref());
        let (token, number) = holding.map_or((0, 0), |holding| (holding.epoch.0, holding.writes));
        match outcome {
            Outcome::Acquired(epoch) => view.fact("acquired", (self.me, epoch.0)),
            Outcome::Written => view.fact("done", (self.me, token, number)),
            Outcome::Fenced => view.fact("fenced", token),
            Outcome::Renewed => {
                let renewing = holding.and_then(|holding| holding.renewing.as_ref());
                let request = renewing.map_or(0, |renewal| {
                    own_id(before.durable.incarnation, renewal.number)
                });
                view.fact("renewed", (self.me, request, token));
            }
            Outcome::GaveUp
            | Outcome::Unknown
            | Outcome::NotHolding
            | Outcome::Busy
            | Outcome::TooLong
            | Outcome::NoHolder => {}
        }
    }
}

fn lease_state<'a, M: Clocked>(state: &StateRef<'a, M>) -> StateRef<'a, Lease> {
    M::state(StateRef {
        durable: state.durable,
        volatile: state.volatile,
    })
}
