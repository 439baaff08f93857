//! The seeded bugs of the cache.

use quorate_checker::refinement::REFINES;
use quorate_protocols::clients::cache::{
    Cache, Call, Event, Fallback, Message, Need, Reach, Timer, Waiting,
};

use super::history::{AGE, ANSWERS_FIT, BOUND, CURRENT, EVERYWHERE, NEVER_BACK, WHAT_WAS_PUT};
use super::model;
use super::properties::Op::{self, Get, GetCurrent, Put};
use super::properties::{HITS, OVERTAKEN, STORE, with_overtaking};
use crate::common::prelude::*;
use crate::common::properties::CALLS_RETURN;

pub(super) fn add(suite: &mut Suite) {
    of_staleness(suite);
    of_fetches(suite);
    of_calls(suite);
}

fn writer() -> Bounds<Cache, Op> {
    nodes(2).client([Put])
}

fn of_staleness(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "stale-set",
            "a cache keeps the answer to a fetch that it sent before an invalidation",
        )
        .changes("reader::on_invalidate")
        // The cache drops its value, and keeps waiting for the answer to its fetch.
        .after_step(|node| {
            if node.outputs.iter().any(is_invalidated) {
                let (before, volatile) = (&node.before.volatile, &mut node.state.volatile);
                volatile.fetches = before.fetches.clone();
                volatile.waiting = before.waiting.clone();
                volatile.requests = before.requests;
                node.outputs.retain(|output| !is_fetch(output));
            }
        })
        .breaks(EVERYWHERE, writer().client([Get, Get]));
    table
        .bug(
            "ack-before-invalidation",
            "the store reports a put to be everywhere before the caches have invalidated",
        )
        .changes("origin::on_write")
        .on_message(|node, from, message| {
            if let Message::Write { request, .. } = *message {
                let reach = Reach::Everywhere;
                node.out.send(from, Message::Written { request, reach });
            }
        })
        .breaks(EVERYWHERE, writer().client([Get, Get]))
        .long();
    table
        .bug(
            "age-from-answer",
            "the age counts from the store's answer, not from the request",
        )
        .changes("reader::on_fetched")
        .on_message(|node, _, message| {
            if let Message::Fetched { key, .. } = message
                && let Some(fetch) = node.state.volatile.fetches.get_mut(key)
            {
                fetch.ticks = 0;
            }
        })
        .breaks(AGE, writer().client([Get, Get]))
        .long();
    table
        .bug(
            "always-falls-back",
            "if the store does not answer, every get falls back to a cached value",
        )
        .changes("reader::on_timeout")
        .on_timer(|node, timer| {
            let waiting = &mut node.state.volatile.waiting;
            if let Timer::Timeout(call_id) = timer
                && let Some(Waiting::Get { fallback, .. }) = waiting.get_mut(call_id)
            {
                *fallback = Fallback::Within(u32::MAX);
            }
        })
        .breaks(BOUND, nodes(2).client([Get, GetCurrent]))
        .long();
}

fn of_fetches(suite: &mut Suite) {
    let mut table = suite.table(model);
    let two_current = || writer().client([GetCurrent, GetCurrent]);
    table
        .bug(
            "incarnation-forgotten",
            "a cache that restarts uses the request ids of its last incarnation again",
        )
        .changes("boot")
        .before_boot(|durable| durable.incarnation = 0)
        .breaks(CURRENT, two_current().crashes(1))
        .long();
    table
        .bug(
            "joins-running-fetch",
            "a get of the current value shares a fetch that was sent before the call",
        )
        .changes("reader::get")
        .after_step(|node| {
            let volatile = &mut node.state.volatile;
            for call_id in volatile.waiting.clone().keys() {
                if let Some(Waiting::Get { key, since, .. }) = volatile.waiting.get_mut(call_id)
                    && let Some(fetch) = volatile.fetches.get(key)
                {
                    *since = fetch.number;
                }
            }
        })
        .breaks(CURRENT, writer().client([GetCurrent]).client([Get]))
        .long();
    table
        .bug(
            "accepts-stale-reply",
            "a cache accepts the answer to an earlier fetch",
        )
        .changes("reader::on_fetched")
        .on_message(|node, _, message| {
            if let Message::Fetched { key, request, .. } = message
                && let Some(fetch) = node.state.volatile.fetches.get(key)
            {
                request.number = fetch.number;
            }
        })
        .breaks(NEVER_BACK, two_current())
        .long();
}

fn of_calls(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug("no-deduplication", "the store executes repeated puts")
        .changes("origin::on_write")
        .on_message(|node, _, message| {
            if let Message::Write { .. } = message {
                node.state.durable.executed = Map::default();
            }
        })
        .breaks(REFINES, writer())
        .long();
    table
        .bug(
            "drops-overtaken-puts",
            "the store remembers only the latest put of each cache",
        )
        .changes("origin::is_new_put")
        .on_message(|node, from, message| {
            let mut executed = node.state.durable.executed.keys();
            Handling::ignore_if(matches!(*message, Message::Write { request, .. }
                if executed.any(|(cache, later)| *cache == from && request < *later)))
        })
        .breaks(OVERTAKEN, writer().client([Put]))
        .with(with_overtaking)
        .long();
    table
        .bug(
            "no-timeout",
            "a cache waits for the store without a time-out",
        )
        .changes("reader::get")
        .after_step(|node| {
            node.outputs
                .retain(|output| !matches!(output, Output::SetTimer(Timer::Timeout(_))));
        })
        .breaks(CALLS_RETURN, writer().client([GetCurrent]))
        .long();
    table
        .bug(
            "timeout-counts-as-stored",
            "a put that has timed out is reported as stored",
        )
        .changes("reader::on_timeout")
        .after_step(|node| {
            for output in &mut *node.outputs {
                if let Output::Event(Event::Unknown { call_id }) = *output {
                    let reach = Reach::Store;
                    *output = Output::Event(Event::Put { call_id, reach });
                }
            }
        })
        .breaks(ANSWERS_FIT, writer())
        .long();
    table
        .bug(
            "never-hits",
            "a cache asks the store although it has a value within its lifetime",
        )
        .changes("reader::get")
        .on_call(|_, call| {
            if let Call::Get { need, .. } = call {
                *need = Need::Current;
            }
        })
        .breaks(HITS, writer().client([Get, Get]))
        .long();
    table
        .bug(
            "lying-disk",
            "the store's disk loses an acknowledged write, and another value gets its version",
        )
        .breaks(WHAT_WAS_PUT, writer().client([Put]).crashes_of(STORE, 1))
        .with(|model| {
            let model = model.disk(DiskModel::Lying);
            model.outside_specification("a disk loses writes that it acknowledged")
        })
        .long();
}

pub(super) fn is_fetch(output: &Output<Cache>) -> bool {
    matches!(output, Output::Send { message, .. } if matches!(message, Message::Fetch { .. }))
}

fn is_invalidated(output: &Output<Cache>) -> bool {
    matches!(output, Output::Send { message, .. } if matches!(message, Message::Invalidated { .. }))
}
