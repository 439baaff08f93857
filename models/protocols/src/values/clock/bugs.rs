//! The seeded bugs of clocks. Each is a mistake, and the property that it must break.

use quorate_protocols::values::clock::{Hybrid, HybridTime, Lamport, Siblings, Vector, Version};

use super::siblings::{self, Write};
use super::timestamping::{Durable, Event, HybridRules, Process, Rules};
use super::{
    BOUNDED, CLOCK_CONDITION, COUNTED, NOTHING_KEPT, NOTHING_LOST, STRONG_CLOCK_CONDITION, UNIQUE,
    WITHIN_DRIFT, events, limited_drift, properties, until, writes,
};
use crate::common::prelude::*;

pub(super) fn add(suite: &mut Suite) {
    of_lamport_clocks(suite);
    of_vector_clocks(suite);
    of_hybrid_clocks(suite);
    of_siblings(suite);
}

fn of_lamport_clocks(suite: &mut Suite) {
    let mut table = suite.table(properties::lamport);
    let two = || nodes(2).set(events(2));
    table
        .bug(
            "no-receive-rule",
            "Lamport clocks: messages do not advance the clock",
        )
        .changes("lamport::Lamport::receive")
        .on_message(|_, _, message| message.stamp.time = 0)
        .breaks(CLOCK_CONDITION, two());
    table
        .bug(
            "lamport-not-persisted",
            "Lamport clocks: the clock begins anew after a restart",
        )
        .changes("self::timestamping::boot")
        .before_boot(|disk| disk.clock = Lamport::default())
        .breaks(CLOCK_CONDITION, two().crashes(1))
        .long();
    table
        .bug(
            "no-tie-break",
            "Lamport clocks: timestamps leave out the node",
        )
        .changes("lamport::Lamport::tick")
        .after_step(|node| stamps(node.outputs).for_each(|stamp| stamp.node = NodeId(0)))
        .breaks(UNIQUE, two())
        .long();

    let mut table = suite.table(properties::strong);
    table
        .bug(
            "lamport-for-vector",
            "Lamport clocks are used to detect concurrent events",
        )
        .breaks(STRONG_CLOCK_CONDITION, two())
        .with(|model| model.outside_specification("Lamport clocks stand in for vector clocks"))
        .long();
}

fn of_vector_clocks(suite: &mut Suite) {
    let mut table = suite.table(properties::vector);
    let three = || nodes(3).set(events(2));
    table
        .bug(
            "equal-is-concurrent",
            "vector clocks: equal vectors are taken for concurrent",
        )
        .changes("vector::Vector::compare")
        .set(|process| process.rules.equal_is_concurrent = true)
        .breaks(STRONG_CLOCK_CONDITION, three());
    table
        .bug(
            "later-members-dropped",
            "vector clocks: a receiver drops the counts of n2, which joined later",
        )
        .changes("vector::Vector::merge")
        .on_message(|node, _, message| {
            let is_known = |(id, _): &(NodeId, u64)| id.0 < 2 || *id == node.machine.me;
            message.stamp = message.stamp.iter().filter(is_known).collect();
        })
        .breaks(STRONG_CLOCK_CONDITION, three());
    table
        .bug(
            "vector-not-persisted",
            "vector clocks: the clock begins anew after a restart",
        )
        .changes("self::timestamping::boot")
        .before_boot(|disk| disk.clock = Vector::new())
        .breaks(STRONG_CLOCK_CONDITION, three().crashes(1));
}

fn of_hybrid_clocks(suite: &mut Suite) {
    let mut table = suite.table(properties::hybrid);
    let short = |count| nodes(count).set(events(2)).set(until(2));
    table
        .bug(
            "greater-for-at-least",
            "hybrid clocks: > in place of >=, as in the specification that goes with the paper",
        )
        .changes("hybrid::Hybrid::receive")
        .on_message(|node, from, message| {
            let Durable { clock, now, .. } = node.state.durable;
            let time = receive_as_specified(clock.latest(), now, message.stamp);
            let message = message.clone();
            run_at(time, node, Input::Message { from, message })
        })
        .breaks(CLOCK_CONDITION, short(2))
        .long();
    table
        .bug(
            "naive",
            "hybrid clocks: each event adds one to the time, the paper's naive algorithm",
        )
        .changes("hybrid::Hybrid::advance")
        .on_input(|node, input| {
            let physical = node.state.durable.now.max(latest(node, input).physical + 1);
            let counter = 0;
            run_at(HybridTime { physical, counter }, node, input.clone())
        })
        .breaks(BOUNDED, short(2))
        .long();
    table
        .bug("wall-clock", "timestamps are physical times")
        .changes("hybrid::Hybrid::advance")
        .on_input(|node, input| {
            let (physical, counter) = (node.state.durable.now, 0);
            run_at(HybridTime { physical, counter }, node, input.clone())
        })
        .breaks(CLOCK_CONDITION, short(2));
    table
        .bug(
            "counter-not-reset",
            "hybrid clocks: the counter is not reset when physical time advances",
        )
        .changes("hybrid::Hybrid::advance")
        .on_input(|node, input| {
            let mut time = latest(node, input);
            time.physical = time.physical.max(node.state.durable.now);
            time.counter += 1;
            run_at(time, node, input.clone())
        })
        .breaks(COUNTED, short(2))
        .long();
    table
        .bug(
            "hybrid-not-persisted",
            "hybrid clocks: the clock begins anew after a restart",
        )
        .changes("self::timestamping::boot")
        .before_boot(|disk| disk.clock = Hybrid::default())
        .breaks(CLOCK_CONDITION, short(2).crashes(1))
        .long();

    let mut table = suite.table(properties::faulty_clock);
    table
        .bug(
            "no-drift-bound",
            "hybrid clocks: messages are accepted whatever their drift",
        )
        .changes("hybrid::Hybrid::receive")
        .set(|process| process.rules.drift_max = u64::MAX)
        .breaks(WITHIN_DRIFT, short(3).set(limited_drift));
}

fn of_siblings(suite: &mut Suite) {
    let mut table = suite.table(properties::siblings);
    let two = || nodes(2).set(writes(2));
    table
        .bug(
            "no-dots",
            "siblings: versions are compared by their vectors alone",
        )
        .changes("dotted::Version::overwrites")
        .after_step(|node| {
            let all = node.state.durable.versions.versions();
            let mut kept = all.to_vec();
            kept.retain(|old| {
                !all.iter()
                    .any(|new| vector(old).happens_before(&vector(new)))
            });
            let kept = Siblings::try_from(kept).expect("some of the siblings are siblings");
            // The context stays as it is, since a greater vector covers each dropped one.
            for message in messages(node.outputs) {
                if let siblings::Message::State { versions, .. } = message {
                    versions.clone_from(&kept);
                }
            }
            node.state.durable.versions = kept;
        })
        .breaks(NOTHING_LOST, two())
        .long();
    table
        .bug(
            "context-without-dots",
            "siblings: the context of a read leaves out the dots of its versions",
        )
        .changes("dotted::Siblings::context")
        .after_step(|node| {
            for message in messages(node.outputs) {
                if let siblings::Message::Put { context, .. } = message {
                    let versions = node.state.durable.versions.versions().iter();
                    *context = versions.flat_map(|version| version.past.iter()).collect();
                }
            }
        })
        .breaks(NOTHING_KEPT, two())
        .long();
    table
        .bug(
            "arrival-wins",
            "siblings: versions that arrive replace the present ones",
        )
        .changes("dotted::Siblings::merge")
        .on_message(|node, _, message| {
            if let siblings::Message::State { .. } = message {
                node.state.durable.versions = Siblings::default();
            }
        })
        .breaks(NOTHING_LOST, two());
}

/// The timestamp of the step's event, wherever the outputs have it.
fn stamps<R: Rules>(outputs: &mut [Output<Process<R>>]) -> impl Iterator<Item = &mut R::Stamp> {
    outputs.iter_mut().filter_map(|output| match output {
        Output::Send { message, .. } => Some(&mut message.stamp),
        Output::Event(Event::Stamped { stamp, .. }) => Some(stamp),
        Output::Event(Event::Refused(_)) | Output::SetTimer(_) | Output::CancelTimer(_) => None,
    })
}

/// Handles `input`. If that is an event, its timestamp and the clock become `time`.
fn run_at(
    time: HybridTime,
    node: &mut Before<'_, Process<HybridRules>>,
    input: Input<Process<HybridRules>>,
) -> Handling {
    let mut outputs = node.run(input);
    for stamp in stamps(&mut outputs) {
        *stamp = time;
        node.state.durable.clock = time.into();
    }
    node.output(outputs);
    Handling::Ignore
}

/// The later of the node's clock and the timestamp that it receives, if any.
fn latest(
    node: &Before<'_, Process<HybridRules>>,
    input: &Input<Process<HybridRules>>,
) -> HybridTime {
    let own = node.state.durable.clock.latest();
    match input {
        Input::Message { message, .. } => own.max(message.stamp),
        Input::Call(()) | Input::Timer(_) => own,
    }
}

/// The receive rule of the TLA+ specification that goes with the paper on hybrid clocks. It
/// compares with `>` where the paper has "equal to the maximum", that is `>=`.
fn receive_as_specified(last: HybridTime, now: u64, sent: HybridTime) -> HybridTime {
    let is_ahead = last.physical > now;
    let counter = if is_ahead && last.physical == sent.physical {
        last.counter.max(sent.counter) + 1
    } else if is_ahead {
        last.counter + 1
    } else if last.physical < sent.physical {
        sent.counter + 1
    } else {
        0
    };
    HybridTime {
        physical: now.max(last.physical).max(sent.physical),
        counter,
    }
}

/// The version vector of a version: the writes that it overwrites, plus its own write.
fn vector(version: &Version<Write>) -> Vector {
    let mut vector = version.past.clone();
    vector.raise(version.dot.node, version.dot.counter);
    vector
}

/// The messages that a step sends.
fn messages<M: Machine>(outputs: &mut [Output<M>]) -> impl Iterator<Item = &mut M::Message> {
    outputs.iter_mut().filter_map(|output| match output {
        Output::Send { message, .. } => Some(message),
        Output::Event(_) | Output::SetTimer(_) | Output::CancelTimer(_) => None,
    })
}
