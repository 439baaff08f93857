//! Models of reads and writes during ring changes.

use quorate_protocols::storage::database;
use quorate_protocols::storage::rebalance::{Durable, Step, Timer, WriteQuorum};

use super::cluster::{
    RingBounds, calls_at, changing, factor, get, last_view, put, put_at_one, retrying, stages,
};
use super::obsolete::{reduced, with_idle_deliveries};
use super::{FIRST, Model, ROUNDS, State, in_database, join, leave, stage_on};
use crate::common::prelude::*;
use crate::common::properties::REGULAR;
use crate::storage::database::cluster::{with_anti_entropy, with_hints};
use crate::storage::database::properties::{CONVERGE, HINTED, MONOTONIC};
use crate::storage::database::reads_and_writes::FINDS_EARLY;
use crate::storage::database::{History, KEY};

pub(super) const SINGLE_LOG: &str = "the last node keeps the log";

pub(super) fn model(bounds: &RingBounds) -> Model<History> {
    changing(bounds, History::default())
        .always(observed(REGULAR), |seen| {
            !seen.ghost.calls.violations.of(REGULAR)
        })
        .always(observed(MONOTONIC), |seen| {
            !seen.ghost.calls.violations.of(MONOTONIC)
        })
        .sometimes(
            observed("the ring has changed, and a read returns a write"),
            |seen| seen.ghost.is_crossed,
        )
        .sometimes(observed(FINDS_EARLY), |seen| {
            seen.ghost.calls.is_found_early
        })
}

/// A model in which a write at level ONE reaches all new replicas once faults end.
pub(super) fn repairing(bounds: &RingBounds, property: Property) -> Model<History> {
    let view = last_view(bounds);
    let (last, replicas) = (view.stage(), view.readers(KEY));
    changing(bounds, History::default())
        .recovers(property, ROUNDS, move |snapshot| {
            let is_over = stages(snapshot).all(|stage| stage == last);
            !is_over || have_newest(snapshot, replicas)
        })
        // Hints do not expire until faults end.
        .fires_only_in_fair_suffix("polls and the expiry of hints", |timer| {
            matches!(
                timer,
                Timer::Poll | Timer::Database(database::Timer::Expire)
            )
        })
        .sometimes("the write is at one replica alone", move |snapshot| {
            let has_it =
                |(_, durable): &(NodeId, &Durable)| !durable.database.table.cells.is_empty();
            snapshot.durable_states().filter(has_it).count() == 1
        })
}

/// True if all replicas in the last ring have the newest write that was ever given a stamp.
fn have_newest(snapshot: &State<'_, History>, replicas: NodeSet) -> bool {
    let newest = snapshot
        .durable_states()
        .map(|(_, durable)| durable.database.time)
        .max();
    let mut disks = snapshot.durable_states();
    disks.all(|(node, durable)| {
        let stamp = durable.database.table.cell(KEY).stamp();
        let time = stamp.map_or_default(|stamp| stamp.time);
        !replicas.contains(node) || Some(time) == newest
    })
}

/// Requires the typical effect of a crash.
pub(super) fn crashing_in_a_join(joiner: u64) -> impl Fn(Model<History>) -> Model<History> {
    let name = "the joining node crashes with a key, before reads switch to it";
    move |model| {
        model.sometimes(name, move |state| {
            crashed(state).any(|(node, durable)| {
                node == NodeId(joiner)
                    && stage_on(durable).step == Step::Announced
                    && durable.database.table.has_value(KEY)
            })
        })
    }
}

/// True if a write is pending at a node that has learned a step, and has reached a replica that has
/// learned none. Nodes ignore the messages of other stages, so the write began before that step.
fn has_restarted_write(snapshot: &State<'_, History>) -> bool {
    let is_pending_later = snapshot
        .running()
        .filter(|(_, state)| stage_on(&state.durable) > FIRST)
        .flat_map(|(_, state)| state.volatile.database.pending.values())
        .any(|pending| matches!(pending.task, database::Task::Write(_)));
    is_pending_later
        && snapshot
            .durable_states()
            .any(|(_, durable)| stage_on(durable) == FIRST && durable.database.table.has_value(KEY))
}

pub(super) fn with_late_timers(model: Model<History>) -> Model<History> {
    model.fires_only_in_fair_suffix("all", |_| true)
}

/// A node joins three, and a client then writes and reads.
pub(super) fn one_read() -> RingBounds {
    nodes(5).client([join(3), put(), get()])
}

pub(super) fn two_reads() -> RingBounds {
    nodes(5).client([join(3), put(), get(), get()])
}

/// Only a hint spreads a write at level ONE.
pub(super) fn hinted() -> RingBounds {
    let writer = nodes(5).set(retrying).client([join(3), put_at_one()]);
    writer.limit(calls_at(0)).set(in_database(with_hints))
}

/// Only anti-entropy spreads a write at level ONE.
pub(super) fn compared() -> RingBounds {
    let writer = nodes(5).set(retrying).client([join(3), put_at_one()]);
    writer
        .limit(calls_at(1))
        .set(in_database(with_anti_entropy))
}

pub(super) fn add(suite: &mut Suite) {
    let mut table = suite
        .table(|bounds| with_idle_deliveries(reduced(model(bounds), bounds)))
        .about(SINGLE_LOG);
    let of_two = |change| nodes(4).limit(factor(2)).client([change, put(), get()]);
    table.holds("join", two_reads()).by_subsumption().deep();
    let plus_pending = two_reads().set(|machine| machine.write_quorum = WriteQuorum::PlusPending);
    table
        .holds("quorum-plus-pending", plus_pending.limit(calls_at(1)))
        .by_subsumption()
        .long();
    table.holds("leave", of_two(leave(0))).by_subsumption();
    table
        .holds(
            "restarted-operations",
            one_read().set(retrying).limit(calls_at(1)),
        )
        // A write has returned before the read begins.
        .with(|model| model.except(FINDS_EARLY))
        .with(|model| model.sometimes("a step of the change restarts a write", has_restarted_write))
        .long();
    table
        .holds("join-and-leave", of_two(join(2)).client([leave(2)]))
        .by_subsumption()
        .long();
    table
        .holds("crash", one_read().limit(calls_at(1)).crashes_of(3..4, 1))
        .with(crashing_in_a_join(3))
        .by_subsumption()
        .long();
    table
        .holds("any-crash", of_two(join(2)).crashes_of(0..3, 1))
        .with(crashing_in_a_join(2))
        .by_subsumption()
        .long();
    let small = of_two(join(2)).limit(calls_at(0));
    table.sound(SoundnessCheck::obsolete, "obsolete reads and writes", small);

    suite
        .table(|bounds| reduced(repairing(bounds, HINTED), bounds))
        .about(SINGLE_LOG)
        .holds("hinted", hinted())
        .about("the hint reaches the joining node, too");
    suite
        .table(|bounds| reduced(repairing(bounds, CONVERGE), bounds))
        .about(SINGLE_LOG)
        .holds("anti-entropy", compared())
        .with(with_late_timers);
}
