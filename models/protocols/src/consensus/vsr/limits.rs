//! The limits that keep a model of Viewstamped Replication finite.

use quorate_checker::calls::MachineOf;
use quorate_machine::protocol::Member;
use quorate_protocols::consensus::vsr::{Durable, Timer, ViewChanges, Volatile, Vsr};

use super::{Model, VsrBounds};
use crate::common::prelude::*;

#[derive(Clone, Debug, Default)]
pub(super) struct Limits {
    /// The last view of the search. In this view no replica times out, except in the fault-free
    /// runs that check liveness.
    pub(super) last_view: u64,
    /// The `Resend` timer fires only in the fault-free runs that check liveness. The network
    /// duplicates messages anyway, so the search lacks only the primary's heartbeats.
    no_heartbeats: bool,
    /// A crash may also be a clean stop.
    clean_stops: bool,
}

pub(super) fn views(last: u64) -> impl FnOnce(&mut Limits) {
    move |limits| limits.last_view = last
}

pub(super) fn no_heartbeats(limits: &mut Limits) {
    limits.no_heartbeats = true;
}

pub(super) fn clean_stops(limits: &mut Limits) {
    limits.clean_stops = true;
}

pub(super) fn can_crash(bounds: &VsrBounds) -> NodeSet {
    if bounds.crashes == 0 {
        return NodeSet::EMPTY;
    }
    bounds.can_crash.unwrap_or(bounds.all())
}

/// Applies the limits of a row to its model.
pub(super) fn apply(mut model: Model, bounds: &VsrBounds) -> Model {
    let Limits {
        last_view,
        no_heartbeats,
        clean_stops,
    } = bounds.limits;
    if clean_stops {
        let words = format!("{} may save their state at any time", can_crash(bounds));
        model = model.restricted_by(&words, MayStop(can_crash(bounds)));
    }
    let mut words = format!("no replica times out in view {last_view}");
    if no_heartbeats {
        words += ", and none sends heartbeats or resends a message";
        model = model.never(kind!(fire Timer::Resend));
    } else if model.machines().any(checks_quorum) {
        words += ", and its primary misses no two quorum checks in a row";
    }
    if last_view == 0 {
        model = model.never(kind!(fire Timer::Timeout));
    }
    let majority = bounds.all().majority();
    // Enough missed quorum checks would begin a further view.
    let would_miss_again = move |replica: &Volatile| {
        replica.is_normal_in(last_view)
            && replica.unanswered_heartbeats > 0
            && replica.following.len() + 1 < majority
    };
    model.timers_fire_if(&words, move |state, timer| match timer {
        Timer::Resend => !no_heartbeats && !would_miss_again(&state.volatile),
        Timer::Timeout => state.volatile.view < last_view,
        Timer::Stop => true,
    })
}

fn checks_quorum(replica: &MachineOf<Vsr>) -> bool {
    replica.machine().protocol.view_changes == ViewChanges::ByMajority
}

/// Keeps [`Timer::Stop`] set at these replicas. A crash is then a clean stop if it follows that
/// timer, and a kill otherwise.
#[derive(Clone, Copy, Debug)]
struct MayStop(NodeSet);

impl Mutation<Member<Vsr>> for MayStop {
    fn modifies_outputs(&self) -> bool {
        false
    }

    fn boot(
        &self,
        correct: &dyn Fn(&mut Durable, &mut Outbox<Member<Vsr>>) -> Volatile,
        durable: &mut Durable,
        out: &mut Outbox<Member<Vsr>>,
    ) -> Volatile {
        out.set_timer(Timer::Stop);
        correct(durable, out)
    }

    fn modify_input(
        &self,
        correct: &Member<Vsr>,
        _: &mut State<Member<Vsr>>,
        input: Input<Member<Vsr>>,
        out: &mut Outbox<Member<Vsr>>,
    ) -> Option<Input<Member<Vsr>>> {
        if input != Input::Timer(Timer::Stop) {
            return Some(input);
        }
        out.set_timer(Timer::Stop);
        self.0.contains(correct.id).then_some(input)
    }
}
