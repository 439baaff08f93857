//! The seeded bugs of leases.
//!
//! An *authority* grants the lease to one *holder* at a time, for a fixed time, the *term*. The
//! holder writes to a *resource* with the fencing *token* of its lease.

use quorate_checker::refinement::REFINES;
use quorate_protocols::membership::lease::client::Request::Acquire;
use quorate_protocols::membership::lease::{Epoch, Event, Message, Timer};

use super::{
    AUTHORITY, DRIFT, LeaseBounds, Model, NO_INTERLEAVING, ONE_HOLDER, PASSES_ON, RESOURCE, STORED,
    TOKENS_RISE, before_successor, model, renewing_writer, succession, two_writers,
    with_idle_retries, with_permanent_partitions, write,
};
use crate::common::prelude::*;
use crate::common::properties::{CALLS_RETURN, SERVES_WHILE_PARTITION};

pub(super) fn add(suite: &mut Suite) {
    of_granting(suite);
    of_writing(suite);
    of_liveness(suite);
    of_assumptions(suite);
}

fn two_askers() -> LeaseBounds {
    nodes(3).client([Acquire]).client([Acquire])
}

fn of_granting(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "ignores-drift",
            "the holder stops after T by its own clock, not after T(1 - ρ)",
        )
        .changes("delay")
        .delays(|lease, timer| {
            let mut without_margin = lease.clone();
            without_margin.drift_ms = 0;
            without_margin.delay(timer)
        })
        .breaks(ONE_HOLDER, two_askers());
    table
        .bug(
            "counts-from-answer",
            "the holder counts its term from the answer, not from the request",
        )
        .changes("holder::on_granted")
        .after_step(|node| {
            let is_held = |output: &_| matches!(output, Output::Event(Event::Held { .. }));
            if let Some(held) = node.outputs.iter().position(is_held)
                && let Output::Event(Event::Held { request, .. }) = &node.outputs[held]
            {
                let stop = Output::SetTimer(Timer::Stop(request.number));
                node.outputs.insert(held, stop);
            }
        })
        .breaks(ONE_HOLDER, two_askers());
    table
        .bug(
            "grant-forgotten",
            "a restarted authority has lost its grant, and grants again at once",
        )
        .changes("boot")
        .before_boot(|disk| disk.authority.grant = None)
        .breaks(ONE_HOLDER, two_askers().crashes(1))
        .long();
    let asks_twice = nodes(3).crashes(1).client([Acquire, Acquire]);
    table
        .bug(
            "incarnation-forgotten",
            "a restarted node reuses its request ids",
        )
        .changes("boot")
        .after_boot(|node| node.durable.incarnation = node.durable.incarnation.min(1))
        .breaks(ONE_HOLDER, asks_twice.client([Acquire]))
        .long();
    table
        .bug(
            "token-forgotten",
            "a restarted authority has lost the last token",
        )
        .changes("boot")
        .before_boot(|disk| disk.authority.epoch = Epoch(0))
        .breaks(REFINES, two_askers().crashes(1))
        .long();
}

fn of_writing(suite: &mut Suite) {
    let mut table = suite.table(model);
    let two_writes = || nodes(4).client([Acquire, write("1"), write("2")]);
    table
        .bug("no-fence", "the resource accepts any token")
        .changes("resource::on_write")
        .on_message(|node, _, message| {
            if let Message::Write { .. } = message {
                node.state.durable.resource.epoch = Epoch(0);
            }
        })
        .breaks(NO_INTERLEAVING, two_writers());
    table
        .again("no-fence")
        .named(
            "late-write-accepted",
            "the resource accepts any token, so a late write undoes one under a later lease",
        )
        .breaks(TOKENS_RISE, two_writers())
        .long();
    table
        .bug(
            "fence-forgotten",
            "a restarted resource has lost the largest accepted token",
        )
        .changes("boot")
        .before_boot(|disk| disk.resource.epoch = Epoch(0))
        .breaks(REFINES, two_writers().crashes(1))
        .long();
    table
        .bug(
            "accepts-stale-acknowledgement",
            "the answer to the first write counts for the second",
        )
        .changes("holder::on_written")
        .on_message(|node, _, message| {
            if let Message::Written { number, .. } = message
                && let Some(holding) = &node.state.volatile.holding
            {
                *number = holding.writes;
            }
        })
        .breaks(STORED, two_writes())
        .long();
    table
        .bug("fence-too-strict", "the resource accepts each token once")
        .changes("resource::on_write")
        .on_message(|node, from, message| {
            if let Message::Write { epoch, .. } = *message
                && epoch == node.state.durable.resource.epoch
            {
                node.out.emit(Event::Refused { epoch });
                node.out.send(from, Message::Fenced { epoch });
                return Handling::Ignore;
            }
            Handling::Pass
        })
        .breaks(REFINES, two_writes())
        .long();
}

fn of_liveness(suite: &mut Suite) {
    suite
        .table(succession)
        .bug(
            "never-expires",
            "the authority never ends a lease, not even that of a crashed node",
        )
        .changes("authority::on_expire")
        .on_timer(|_, timer| Handling::ignore_if(*timer == Timer::Expire))
        .breaks(PASSES_ON, before_successor())
        .long();
    let mut table = suite.table(model);
    table
        .bug(
            "waits-for-resource",
            "a holder does not stop while its write is unanswered",
        )
        .changes("holder::on_stop")
        .on_timer(|node, timer| {
            if let Timer::Stop(number) = *timer
                && let Some(holding) = &node.state.volatile.holding
                && holding.writing.is_some()
            {
                node.out.set_timer(Timer::Stop(number));
                return Handling::Ignore;
            }
            Handling::Pass
        })
        .breaks(SERVES_WHILE_PARTITION, renewing_writer())
        .with(with_permanent_partitions)
        .long();
    table
        .bug("no-retries", "a request is sent once, and awaited forever")
        .changes("on_timer")
        .on_timer(|_, timer| Handling::ignore_if(matches!(timer, Timer::Retry | Timer::Stop(_))))
        .breaks(CALLS_RETURN, nodes(3).client([Acquire]))
        .long();
}

/// The correct code fails too, if an assumption is false.
fn of_assumptions(suite: &mut Suite) {
    let mut table = suite.table(|bounds| with_idle_retries(model(bounds)));
    let lying = |model: Model| {
        let model = model.disk(DiskModel::Lying);
        model.outside_specification("a disk loses what it acknowledged")
    };
    table
        .bug(
            "drift-past-the-bound",
            "a holder's clock loses more in a term than is allowed",
        )
        .breaks(
            ONE_HOLDER,
            two_askers().limit(|limits| limits.drift = DRIFT + 1),
        )
        .long();
    table
        .bug(
            "lying-disk",
            "the authority's disk loses what it acknowledged",
        )
        .breaks(ONE_HOLDER, two_askers().crashes_of(AUTHORITY, 1))
        .with(lying)
        .long();
    table
        .bug(
            "lying-resource",
            "the resource's disk loses what it acknowledged",
        )
        .breaks(NO_INTERLEAVING, two_writers().crashes_of(RESOURCE, 1))
        .with(lying)
        .long();
}
