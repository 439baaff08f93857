//! The seeded bugs of back-off.

use quorate_protocols::clients::backoff::{Event, Message, Timer};

use super::clients;
use super::history::{ALONE, BOUNDED};
use super::properties::{
    OVERLAPS_END, SERVED, SERVED_IF_FAIR, SERVER, model, on_fair_runs, under_partitions,
};
use crate::common::prelude::*;
use crate::common::properties::{EXECUTED_ONCE, SERVES_WHILE_PARTITION};

pub(super) fn add(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "no-jitter",
            "delays double but are not random: two clients collide forever",
        )
        .changes("delay")
        .delays(|backoff, timer| {
            let range = backoff.delay(timer);
            match timer {
                Timer::Retry(..) => range.end..range.end + Duration::from_nanos(1),
                Timer::Slot | Timer::Lost(_) => range,
            }
        })
        .breaks(OVERLAPS_END, clients(2));
    table
        .bug(
            "never-doubles",
            "delays are random but do not double: two slots are too few for three clients",
        )
        .changes("on_timer")
        .set(|backoff| backoff.doublings_max = 0)
        .breaks(OVERLAPS_END, clients(3))
        .long();
    table
        .bug(
            "no-timeout",
            "a client waits for an answer without a time-out",
        )
        .changes("attempt")
        .after_step(|node| {
            node.outputs
                .retain(|output| !matches!(output, Output::SetTimer(Timer::Lost(_))));
        })
        .breaks(SERVED, clients(2))
        .long();
    table
        .again("no-timeout")
        .named(
            "no-timeout-under-a-partition",
            "a client that still reaches the server does not repeat a lost request",
        )
        .breaks(SERVES_WHILE_PARTITION, clients(2))
        .with(|model| under_partitions(model.except(SERVED).except(OVERLAPS_END)))
        .long();
    table
        .bug("unbounded-delay", "delays double without a bound")
        .changes("on_timer")
        .set(|backoff| backoff.doublings_max = 5)
        .breaks(BOUNDED, clients(2))
        .long();
    table
        .bug(
            "executes-collisions",
            "the server executes every request of a slot",
        )
        .changes("on_slot")
        .after_step(|node| {
            for output in &mut *node.outputs {
                if let Output::Event(Event::Tried {
                    from,
                    call_id,
                    done,
                    ..
                }) = output
                {
                    *done = true;
                    node.state.durable.done.insert((*from, *call_id), ());
                } else if let Output::Send { message, .. } = output
                    && let Message::Overlapped { call_id } = *message
                {
                    *message = Message::Done { call_id };
                }
            }
        })
        .breaks(ALONE, clients(2));

    // The correct code fails too, if an assumption is false.
    table
        .bug(
            "fair-but-not-random",
            "a schedule that is fair but not random lets two clients collide forever",
        )
        .breaks(SERVED_IF_FAIR, clients(2))
        .with(on_fair_runs);
    table
        .bug(
            "lying-disk",
            "the server's disk loses an acknowledged write",
        )
        .breaks(EXECUTED_ONCE, clients(2).crashes_of(SERVER, 1))
        .with(|model| model.disk(DiskModel::Lying))
        .long();
}
