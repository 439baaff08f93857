//! The limits that keep a model of Viewstamped Replication finite.

use quorate_checker::calls::MachineOf;
use quorate_protocols::consensus::vsr::{Timer, ViewChanges, Volatile, Vsr};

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
}

pub(super) fn views(last: u64) -> impl FnOnce(&mut Limits) {
    move |limits| limits.last_view = last
}

pub(super) fn no_heartbeats(limits: &mut Limits) {
    limits.no_heartbeats = true;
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
    } = bounds.limits;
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
    })
}

fn checks_quorum(replica: &MachineOf<Vsr>) -> bool {
    replica.machine().protocol.view_changes == ViewChanges::ByMajority
}
