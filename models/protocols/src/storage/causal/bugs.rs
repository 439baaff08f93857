//! The seeded bugs of the causal store. Each is a mistake, and the property that it must break.
//!
//! Their models keep obsolete messages, since that reduction assumes the correct machine.

use quorate_checker::refinement::REFINES;
use quorate_protocols::storage::causal::{Causal, Durable, Event, Message, Timer, Update, Version};

use super::history::{
    CAUSAL_DELIVERY, CONVERGENT, MONOTONIC_READS, MONOTONIC_WRITES, NO_CREATION, NO_DUPLICATION,
    READ_YOUR_WRITES, WRITES_FOLLOW_READS,
};
use super::properties::{
    BOUNDED, DELIVERY, FORGOTTEN, NO_NEEDLESS_DELAY, SURVIVORS, Tokens, broadcasts, sessions,
};
use super::{get, lying_disk, put};
use crate::common::prelude::*;
use crate::common::properties::CALLS_RETURN;

pub(super) fn add(suite: &mut Suite) {
    of_clocks(suite);
    of_delivery(suite);
    of_sessions(suite);
    of_assumptions(suite);
}

fn of_clocks(suite: &mut Suite) {
    let mut table = suite.table(broadcasts);
    let writer = |count| nodes(count).client([put("x", "A")]);
    table
        .bug(
            "merged-first",
            "the stamp of an update is merged before the check whether it is the next",
        )
        .changes("on_update")
        .on_message(|node, _, message| {
            let Some(update) = undelivered(node, message) else {
                return Handling::Pass;
            };
            node.state.durable.clock.merge(&update.version.stamp);
            node.state
                .volatile
                .held
                .insert(update.version.rank(), update);
            Handling::Ignore
        })
        .breaks(NO_NEEDLESS_DELAY, writer(2));
    table
        .bug(
            "receipt-ticks",
            "a receipt counts in the clock that numbers the node's own updates",
        )
        .changes("deliver")
        .after_step(|node| {
            for output in node.outputs.iter() {
                if let Output::Event(Event::Delivered(_)) = output {
                    let ticked = node.state.durable.clock.tick(node.machine.me);
                    assert!(ticked.is_ok(), "a model is too small to exhaust a clock");
                }
            }
        })
        .breaks(NO_NEEDLESS_DELAY, writer(2).client([put("x", "B")]));
    table
        .bug(
            "batch-by-one-clock",
            "all held updates are checked against one clock and then delivered together",
        )
        .changes("deliver_held")
        .on_message(|node, _, message| {
            let Some(update) = undelivered(node, message) else {
                return Handling::Pass;
            };
            if update.version.is_next(&node.state.durable.clock) {
                deliver(node, &update);
                deliver_batch(node);
            } else {
                hold_even_twice(node, update);
            }
            Handling::Ignore
        })
        .breaks(
            NO_DUPLICATION,
            nodes(2).client([put("x", "A"), put("x", "B")]),
        );
    table
        .bug(
            "duplicates-held",
            "an update that was delivered and arrives again is held back forever",
        )
        .changes("on_update")
        .on_message(|node, _, message| {
            if let Message::Update(update) = message
                && node.state.durable.clock.covers(update.version.dot())
            {
                let held = &mut node.state.volatile.held;
                held.insert(update.version.rank(), update.clone());
                return Handling::Ignore;
            }
            Handling::Pass
        })
        .breaks(BOUNDED, writer(2));
    table
        .bug(
            "later-members-dropped",
            "stamps leave out the counts of n2, which joined later",
        )
        .changes("answer")
        .on_call(|node, call| {
            let clock = node.state.durable.clock.clone();
            let is_known = |member| member != NodeId(2) || member == node.machine.me;
            let known = clock.iter().filter(|(member, _)| is_known(*member));
            node.state.durable.clock = known.collect();
            node.machine.on_call(node.state, call.clone(), node.out);
            node.state.durable.clock.merge(&clock);
            Handling::Ignore
        })
        .breaks(REFINES, writer(3).client([put("y", "B")]));
}

fn of_delivery(suite: &mut Suite) {
    let mut table = suite.table(broadcasts);
    let writer = |count| nodes(count).client([put("x", "A")]);
    table
        .bug("arrival-wins", "the last update of a key to arrive wins")
        .changes("durable::take")
        .after_step(|node| {
            for output in node.outputs.iter() {
                if let Output::Event(Event::Delivered(Update { key, version })) = output {
                    node.state
                        .durable
                        .store
                        .insert(key.clone(), version.clone());
                }
            }
        })
        .breaks(REFINES, writer(2).client([put("x", "B")]));
    table
        .bug("sent-once", "updates are sent once")
        .changes("on_timer")
        .on_timer(|_, timer| Handling::ignore_if(*timer == Timer::Push))
        .breaks(DELIVERY, writer(2));
    table
        .bug(
            "stamp-not-sent",
            "a receiver reads only the number of an update, and not its causes",
        )
        .changes("update::is_next")
        .on_message(|_, _, message| {
            if let Message::Update(Update { version, .. }) = message {
                let dot = version.dot();
                version.stamp = [(dot.node, dot.counter)].into_iter().collect();
            }
        })
        .breaks(CAUSAL_DELIVERY, writer(3).client([put("y", "B")]));
    table
        .bug(
            "delivers-past-gaps",
            "any later update of a node is delivered, not only the next",
        )
        .changes("update::is_next")
        .on_message(|node, _, message| {
            let Some(update) = undelivered(node, message) else {
                return Handling::Pass;
            };
            deliver(node, &update);
            Handling::Ignore
        })
        .breaks(
            CAUSAL_DELIVERY,
            nodes(2).client([put("x", "A"), put("x", "B")]),
        )
        .long();
    table
        .bug(
            "self-delivery",
            "a node sends its updates to itself too, as first written by Raynal et al., 1991",
        )
        .changes("answer")
        .after_step(send_to_itself)
        .on_message(|node, from, message| {
            if let Message::Update(update) = message
                && from == node.machine.me
            {
                node.out.emit(Event::Delivered(update.clone()));
                return Handling::Ignore;
            }
            Handling::Pass
        })
        .breaks(NO_DUPLICATION, writer(2))
        .long();
    table
        .bug(
            "truncates-at-two-acks",
            "a log forgets an update that two nodes have delivered",
        )
        .changes("stability::stable")
        .after_step(|node| {
            let Durable { log, known, .. } = &mut node.state.durable;
            log.retain(|dot, _| !known.values().any(|clock| clock.covers(*dot)));
        })
        .breaks(FORGOTTEN, writer(3))
        .long();
    table
        .bug(
            "resends-only-own-updates",
            "a node resends only its own updates, and never those of a crashed node",
        )
        .changes("resending::next_update")
        .after_step(|node| {
            node.outputs.retain(|output| {
                !matches!(output, Output::Send { message: Message::Update(update), .. }
                    if update.version.origin != node.machine.me)
            });
        })
        .breaks(SURVIVORS, writer(3))
        .long();
}

fn of_sessions(suite: &mut Suite) {
    let mut table = suite.table(|bounds| sessions(bounds, Tokens::Carried));
    let reader = || nodes(2).client([put("x", "A"), get("x")]);
    table
        .bug(
            "waits-for-ever",
            "a call waits without a timeout for an update that a disk has lost",
        )
        .changes("on_call")
        .after_step(|node| {
            node.outputs
                .retain(|output| !matches!(output, Output::SetTimer(Timer::GiveUp(_))));
        })
        .breaks(CALLS_RETURN, reader().crashes(1))
        .with(lying_disk)
        .long();
    table
        .bug(
            "equal-is-concurrent",
            "a call waits at a node whose clock equals its token",
        )
        .changes("on_call")
        .on_call(|node, call| {
            let clock = &node.state.durable.clock;
            if clock.is_empty() || call.token() != clock {
                return Handling::Pass;
            }
            node.state.volatile.waiting.push(call.clone());
            Handling::Ignore
        })
        .breaks(CALLS_RETURN, reader());
    table
        .bug(
            "rank-by-own-count",
            "of two versions the one with the larger count of its own node wins",
        )
        .changes("update::rank")
        .after_step(|node| {
            let rank = |version: &Version| (version.dot().counter, version.origin);
            let mut store = node.before.durable.store.clone();
            for output in node.outputs.iter() {
                if let Output::Event(Event::Sent(update) | Event::Delivered(update)) = output {
                    let Update { key, version } = update.clone();
                    if store.get(&key).is_none_or(|old| rank(old) < rank(&version)) {
                        store.insert(key, version);
                    }
                }
            }
            node.state.durable.store = store;
        })
        .breaks(
            CONVERGENT,
            nodes(2).client([put("x", "A"), put("x", "B"), get("x")]),
        );
    let reader = nodes(1).client([put("x", "A"), get("x")]);
    table
        .bug(
            "values-not-persisted",
            "a node keeps its clock in a crash, but not its values",
        )
        .changes("boot")
        .before_boot(|disk| disk.store = Map::new())
        .breaks(READ_YOUR_WRITES, reader.crashes(1))
        .long();
}

/// The correct code fails too, if an assumption is false.
fn of_assumptions(suite: &mut Suite) {
    let mut table = suite.table(|bounds| sessions(bounds, Tokens::Dropped));
    let writer = || nodes(2).client([put("x", "A")]);
    table
        .bug(
            "no-token-put-and-get",
            "a client puts, and gets at another node without its token",
        )
        .breaks(READ_YOUR_WRITES, nodes(2).client([put("x", "A"), get("x")]));
    table
        .bug(
            "no-token-get-and-get",
            "a client gets, and gets at another node without its token",
        )
        .breaks(MONOTONIC_READS, writer().client([get("x"), get("x")]));
    table
        .bug(
            "no-token-put-and-put",
            "a client puts, and puts at another node without its token",
        )
        .breaks(
            MONOTONIC_WRITES,
            nodes(2).client([put("x", "A"), put("y", "B")]),
        );
    table
        .bug(
            "no-token-get-and-put",
            "a client gets, and puts at another node without its token",
        )
        .breaks(
            WRITES_FOLLOW_READS,
            writer().client([get("x"), put("y", "B")]),
        );

    let twice = nodes(2).client([put("x", "A"), put("x", "B")]);
    suite
        .table(broadcasts)
        .bug(
            "lying-disk",
            "a disk forgets an update that was sent, and its name is used again",
        )
        .breaks(NO_CREATION, twice.crashes(1))
        .with(lying_disk)
        .long();
}

/// The update in a message, unless the node has delivered it.
fn undelivered(node: &Before<'_, Causal>, message: &Message) -> Option<Update> {
    let Message::Update(update) = message else {
        return None;
    };
    let is_new = !node.state.durable.clock.covers(update.version.dot());
    is_new.then(|| update.clone())
}

/// Delivers an update, whatever causes are missing.
fn deliver(node: &mut Before<'_, Causal>, update: &Update) {
    let Update { key, version } = update.clone();
    let (dot, rank) = (version.dot(), version.rank());
    node.out.emit(Event::Delivered(update.clone()));
    node.out.set_timer(Timer::Push);
    let Durable {
        clock, log, store, ..
    } = &mut node.state.durable;
    clock.merge(&[(dot.node, dot.counter)].into_iter().collect());
    if store.get(&key).is_none_or(|old| old.rank() < rank) {
        store.insert(key, version);
    }
    log.insert(dot, update.clone());
    let others = node.machine.members.difference(node.machine.me.into());
    node.out
        .broadcast(others, &Message::Acknowledge(clock.clone()));
}

/// Delivers all held updates that the current clock allows, without checking the clock again
/// between them.
fn deliver_batch(node: &mut Before<'_, Causal>) {
    let is_next = |update: &Update| update.version.is_next(&node.state.durable.clock);
    let held = &mut node.state.volatile.held;
    let batch: Vec<Update> = held.values().filter(|one| is_next(one)).cloned().collect();
    held.retain(|_, one| !is_next(one));
    for update in batch {
        deliver(node, &update);
    }
}

/// The hold-back queue is keyed by rank, so a duplicate gets that of a node that does not exist.
fn hold_even_twice(node: &mut Before<'_, Causal>, update: Update) {
    let held = &mut node.state.volatile.held;
    let mut rank = update.version.rank();
    if held.contains_key(&rank) {
        rank.node.0 += 64;
    }
    held.insert(rank, update);
}

fn send_to_itself(node: &mut After<'_, Causal>) {
    for output in node.outputs.clone() {
        if let Output::Event(Event::Sent(update)) = output {
            let (to, message) = (node.machine.me, Message::Update(update));
            node.outputs.push(Output::Send { to, message });
        }
    }
}
