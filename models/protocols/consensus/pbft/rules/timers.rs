//! The rules for timers (§4.5): which ones run in a state, and when they are restarted.

use std::collections::BTreeSet;

use quorate_consensus::pbft::{Message, Stage, Timer, ViewStatus};
use quorate_machine::{Input, Machine as _, Output, State};

use super::{Breaches, Step};
use crate::pbft::{Replica, TIMERS};

/// The timers that must run in a state.
fn needed(replica: &Replica, state: &State<Replica>) -> BTreeSet<Timer> {
    let State { durable, volatile } = state;
    let executed = durable.service.executed;
    let mut timers = BTreeSet::new();
    if !volatile.waiting.is_empty() {
        timers.insert(Timer::Retry);
    }
    let ahead = volatile.checkpoints.range(executed.next()..);
    let ahead: BTreeSet<_> = ahead.flat_map(|(_, votes)| votes.keys()).collect();
    let waits_for_state = volatile.fetching.is_some()
        || volatile.source.is_some() && replica.sizes.checkpoints <= ahead.len();
    let waits_for_primary = match durable.status {
        ViewStatus::Changing => replica.sizes.view_changes <= volatile.view_changes.len(),
        ViewStatus::Active if waits_for_state => false,
        ViewStatus::Active => {
            !volatile.pending.is_empty()
                || durable.slots.keys().any(|sequence| executed < *sequence)
                || durable
                    .slots
                    .values()
                    .any(|it| it.stage != Stage::Committed)
        }
    };
    if waits_for_primary {
        let failed_views = volatile.failed_views;
        timers.insert(Timer::Suspect { failed_views });
    }
    let mut checkpoints = volatile.checkpoints.iter();
    let lags = executed < durable.low()
        || waits_for_state
        || checkpoints.any(|(at, votes)| executed < *at && replica.sizes.honest <= votes.len());
    if waits_for_primary || lags || durable.status == ViewStatus::Changing {
        timers.insert(Timer::Resend);
    }
    timers
}

/// The timers that run after these outputs.
fn after(mut timers: BTreeSet<Timer>, outputs: &[Output<Replica>]) -> BTreeSet<Timer> {
    for output in outputs {
        match output {
            Output::SetTimer(timer) => timers.insert(*timer),
            Output::CancelTimer(timer) => timers.remove(timer),
            Output::Send { .. } | Output::Event(_) => continue,
        };
    }
    timers
}

pub(super) fn check_boot(
    replica: &Replica,
    state: &State<Replica>,
    outputs: &[Output<Replica>],
    found: &mut Breaches,
) {
    let is_exact = after(BTreeSet::new(), outputs) == needed(replica, state);
    found.require(
        TIMERS,
        "a restart sets the timers that are needed",
        is_exact,
    );
}

pub(super) fn check(step: &Step<'_>, found: &mut Breaches) {
    // Every earlier step obeyed these rules, so the timers that were running before this step are
    // exactly those that were needed.
    let mut running = needed(step.replica, step.before);
    if let Input::Timer(fired) = step.input {
        running.remove(fired);
    }
    let needed = needed(step.replica, step.after);
    let is_exact = after(running.clone(), step.outputs) == needed;
    found.require(TIMERS, "exactly the needed timers run", is_exact);

    let started = after(BTreeSet::new(), step.outputs);
    let has_progressed = has_progressed(step);
    let is_timely = needed
        .intersection(&running)
        .all(|timer| started.contains(timer) == (has_progressed && *timer != Timer::Retry));
    found.require(
        TIMERS,
        "a delay starts anew exactly after progress",
        is_timely,
    );
    let pages = |state: &State<Replica>| {
        let fetching = state.volatile.fetching.as_ref();
        fetching.map(|it| (it.stable.checkpoint, it.pages))
    };
    let has_new_page = pages(step.after).is_some() && pages(step.after) != pages(step.before);
    let is_over = has_progressed || has_new_page || !needed.contains(&Timer::Resend);
    let is_reset = !is_over || step.after.volatile.held_rounds == 0;
    found.require(TIMERS, "progress ends the pause of long messages", is_reset);
    let is_spread = started.iter().all(|it| !step.replica.delay(it).is_empty());
    found.require(TIMERS, "a delay is drawn from a range", is_spread);

    let old = &step.before.durable;
    let new = &step.after.durable;
    let is_new_view = matches!(
        step.input,
        Input::Message {
            message: Message::NewView(_),
            ..
        }
    );
    let is_idle = new.status == ViewStatus::Active
        && !needed.iter().any(|it| matches!(it, Timer::Suspect { .. }));
    let failed_views = if is_idle || old.service.executed < new.service.executed {
        0
    } else {
        step.before.volatile.failed_views + u32::from(old.view < new.view && !is_new_view)
    };
    let rule = "the timeout doubles with each view that is left, until one executes or is idle";
    found.require(
        TIMERS,
        rule,
        step.after.volatile.failed_views == failed_views,
    );
}

/// True if the step makes progress, and must therefore restart the timer that suspects the primary.
/// While a request is pending, executing other requests does not count as progress. Otherwise a
/// Byzantine primary could leave that request out forever.
fn has_progressed(step: &Step<'_>) -> bool {
    let before = step.before;
    let after = step.after;
    let oldest = |state: &State<Replica>| {
        let request = state
            .volatile
            .pending
            .get(state.volatile.arrivals.first()?)?;
        Some((request.by, request.value.request_id))
    };
    let is_served = match oldest(before) {
        Some(request) => oldest(after) != Some(request),
        None => before.durable.service.executed < after.durable.service.executed,
    };
    is_served
        || before.durable.view < after.durable.view
        || before.volatile.failed_views != after.volatile.failed_views
}
