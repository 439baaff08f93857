//! The seeded bugs of batching.

use quorate_protocols::clients::batch::{Batch, Batcher, Event, Message, Timer};

use super::history::{ANSWERED_ONCE, BOUNDS, ITS_OWN, ORDER, READ};
use super::properties::{Model, SERVER, TIDY, reading, under_partitions};
use super::{little_room, model, read, writer, writers};
use crate::common::prelude::*;
use crate::common::properties::{CALLS_RETURN, EXECUTED_ONCE, SERVES_WHILE_PARTITION};

pub(super) fn add(suite: &mut Suite) {
    of_safety(suite);
    of_liveness_and_memory(suite);
    of_assumptions(suite);
}

fn of_safety(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug("no-serials", "the server appends repeated items")
        .changes("on_items")
        .on_message(|node, from, message| {
            if let Message::Items {
                incarnation, first, ..
            } = *message
            {
                let batcher = Batcher {
                    incarnation,
                    first,
                    next: first,
                    ..Batcher::default()
                };
                node.state.durable.batchers.insert(from, batcher);
            }
        })
        .breaks(EXECUTED_ONCE, writer(2, &["a", "b"]));
    table
        .bug(
            "requeues-at-the-end",
            "items that the server had no capacity for go to the end of the queue",
        )
        .changes("on_taken")
        .on_message(|node, _, message| {
            let State { durable, volatile } = node.state;
            let sent = volatile.in_flight as usize;
            if let Message::Taken {
                incarnation,
                first,
                outcomes,
            } = message
                && (*incarnation, *first) == (durable.incarnation, volatile.first)
                && (1..sent).contains(&outcomes.len())
            {
                let mut items: Vec<_> = volatile.queue.iter().cloned().collect();
                items[outcomes.len()..].rotate_left(sent - outcomes.len());
                volatile.queue = items.into_iter().collect();
            }
        })
        .breaks(ORDER, writers(2, &["a", "b", "c"]).set(little_room))
        .long();
    table
        .bug(
            "accepts-stale-reply",
            "a batcher takes the answer to an earlier batch for the present one's",
        )
        .changes("on_taken")
        .on_message(|node, _, message| {
            if let Message::Taken {
                incarnation, first, ..
            } = message
                && *incarnation == node.state.durable.incarnation
            {
                *first = node.state.volatile.first;
            }
        })
        .breaks(ITS_OWN, writer(2, &["a", "b"]))
        .long();
    table
        .bug(
            "replies-twice",
            "a batcher replies to its calls once for each answer that arrives",
        )
        .changes("on_taken")
        .on_message(|node, _, message| {
            if let Message::Taken {
                first, outcomes, ..
            } = message
                && *first < node.state.volatile.first
            {
                // In this model an item's call id is its serial number minus one.
                for (call_id, &outcome) in (*first - 1..).zip(&*outcomes) {
                    node.out.emit(Event::Returned { call_id, outcome });
                }
            }
        })
        .breaks(ANSWERED_ONCE, writer(2, &["a", "b"]))
        .long();
    table
        .bug(
            "unbounded-batch",
            "a batcher sends its whole queue in one batch",
        )
        .changes("measure")
        .after_step(|node| {
            let returns = |output: &_| matches!(output, &Output::Event(Event::Returned { .. }));
            if node.outputs.iter().any(returns) {
                send_queue(node);
            }
        })
        .breaks(BOUNDS, writers(2, &["a", "b", "c", "d"]))
        .long();
}

fn of_liveness_and_memory(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "waits-until-full",
            "a batch that is not full waits for more items without a timer",
        )
        .changes("on_call")
        .after_step(|node| {
            node.outputs
                .retain(|output| *output != Output::SetTimer(Timer::Linger));
        })
        .breaks(CALLS_RETURN, writer(2, &["a", "b"]))
        .long();
    table
        .bug("no-retry", "a batcher does not send a lost batch again")
        .changes("send")
        .after_step(|node| {
            node.outputs
                .retain(|output| *output != Output::SetTimer(Timer::Retry));
        })
        .breaks(CALLS_RETURN, writer(2, &["a", "b"]))
        .long();
    table
        .again("no-retry")
        .named(
            "no-retry-under-a-partition",
            "a batcher that still reaches the server does not repeat a lost batch",
        )
        .breaks(SERVES_WHILE_PARTITION, writer(3, &["a", "b"]))
        .with(|model| under_partitions(model.except(CALLS_RETURN)))
        .long();
    table
        .bug(
            "keeps-all-outcomes",
            "the server keeps the outcome of every item forever",
        )
        .changes("on_items")
        .after_step(|node| {
            for (batcher, old) in &node.before.durable.batchers {
                if let Some(record) = node.state.durable.batchers.get_mut(batcher) {
                    record.outcomes.merge_left(&old.outcomes);
                }
            }
        })
        .breaks(TIDY, writer(2, &["a", "b", "c"]))
        .long();
}

/// The correct code fails too, if an assumption is false.
fn of_assumptions(suite: &mut Suite) {
    let mut table = suite.table(model);
    let lying = |model: Model| {
        let model = model.disk(DiskModel::Lying);
        model.outside_specification("a disk loses writes that it acknowledged")
    };
    table
        .bug(
            "lying-disk",
            "the server's disk loses an answered item, and the server waits for it",
        )
        .breaks(CALLS_RETURN, writer(2, &["a", "b"]).crashes_of(SERVER, 1))
        .with(lying)
        .long();
    let reader = writers(3, &["a", "b"]).client_at(SERVER, [read(0)]);
    table
        .bug(
            "lying-disk-read",
            "the server's disk loses an item that was read, and another takes its place",
        )
        .breaks(READ, reader.crashes_of(SERVER, 1))
        .with(reading)
        .with(lying)
        .long();
}

/// Replaces the batch that is sent by the whole queue.
fn send_queue(node: &mut After<'_, Batch>) {
    let volatile = &mut node.state.volatile;
    let queue = volatile.queue.iter();
    let all: Vec<String> = queue.map(|(_, value)| value.clone()).collect();
    let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
    for output in &mut *node.outputs {
        if let Output::Event(Event::Sent { items, bytes, .. }) = output {
            *items = count(all.len());
            *bytes = count(all.iter().map(String::len).sum());
        } else if let Output::Send { message, .. } = output
            && let Message::Items { values, .. } = message
        {
            values.clone_from(&all);
            volatile.in_flight = count(all.len());
        }
    }
}
