//! The first model: three replicas with all kinds of repair, in which every timer may fire at any
//! time and any node may crash.

use quorate_protocols::storage::database::{Database, Durable, Task, Timer};

use super::cluster::DatabaseBounds;
use super::reads_and_writes::Op::{self, Read, Write};
use super::reads_and_writes::{self, crashing_in_a_write};
use super::repair::{converging, with_idle_deliveries};
use super::{KEY, Model, View, obsolete};
use crate::common::prelude::*;

pub(super) fn add(suite: &mut Suite) {
    let clients = nodes(3)
        .client_at(0..1, [Write("A")])
        .client_at(1..3, [Read, Read]);
    suite
        .table(model)
        .holds("from-boot", clients.set(defaults).crashes(1))
        .about("read repair, hints and anti-entropy together")
        .by_subsumption()
        .long();
}

/// The default settings, except that a client request is retried without limit.
fn defaults(database: &mut Database) {
    *database = Database {
        retries_max: None,
        ..Database::new(database.me, database.placement.clone())
    };
}

fn model(bounds: &DatabaseBounds<Op>) -> Model {
    let model = converging(reads_and_writes::model(bounds), bounds.all());
    crashing_in_a_write(with_idle_deliveries(obsolete::dropped(model)))
        // These timers fire, but find no tombstone and no proposal.
        .never(kind!(fire Timer::Collect))
        .never(kind!(fire Timer::Finish))
        .sometimes(
            "a read repairs the unfinished write of a crashed coordinator",
            repairs_orphaned_write,
        )
        .sometimes(
            "a hint expires before a replica has the write",
            has_expired_hint,
        )
}

/// True if a read writes its result back, and the coordinator of that write has crashed without
/// acknowledging it.
fn repairs_orphaned_write(state: &View<'_>) -> bool {
    let mut pending = state
        .running()
        .flat_map(|(_, node)| node.volatile.pending.values());
    state.ghost.acknowledged().is_none()
        && pending.any(|one| {
            matches!(&one.task, Task::Repair(repair)
                if repair.cell.stamp().is_some_and(|stamp| is_down(state, stamp.writer)))
        })
}

/// True if the write is at some replicas but not at all, and no hint of it is left.
fn has_expired_hint(state: &View<'_>) -> bool {
    let disks = || state.durable_states().map(|(_, durable)| durable);
    let has_write = |durable: &Durable| durable.table.has_value(KEY);
    disks().any(has_write)
        && !disks().all(has_write)
        && disks().all(|durable| durable.hints.is_empty())
}
