//! The seeded bugs of hints, of tombstones and of repair.
//!
//! Replicas that have collected tombstones keep a *fence*: a stamp up to which they reject writes.

use quorate_protocols::storage::database::{
    Cell, Database, Fence, Hint, Level, Message, OperationId, Table, Task, Timer,
};

use super::{
    at_level_one, batches, called_at_first, collectors, concurrent, concurrent_writers, deleting,
    hinted, one_batch, repairing,
};
use crate::common::prelude::*;
use crate::storage::database::cluster::{
    levels, replicas, three_replicas_and, with_anti_entropy, with_hints, without_read_repair,
};
use crate::storage::database::properties::{
    CONCURRENT_STAY, CONVERGE, DELETED_STAYS, HINTED, SWEPT_STAYS, WHOLE,
};
use crate::storage::database::reads_and_writes::Op::{Delete, Read, Write};

pub(super) fn add(suite: &mut Suite) {
    of_hints(suite);
    of_tombstones(suite);
    of_assumptions(suite);
}

fn of_hints(suite: &mut Suite) {
    let writer = at_level_one(three_replicas_and(2)).client([Write("A")]);
    suite
        .table(hinted)
        .bug(
            "hints-only-on-timeout",
            "a hint is kept only from the first timeout on",
        )
        .changes("write::begin_write")
        .on_timer(|node, timer| {
            if let Timer::Retry(number) = timer {
                keep_hint(node, *number);
            }
        })
        .after_step(|node| {
            if node.before.durable.hints.len() < node.state.durable.hints.len() {
                node.state.durable.hints = node.before.durable.hints.clone();
            }
        })
        .breaks(HINTED, writer.set(with_hints).crashes(1))
        .long();
    let mut table = suite.table(batches);
    table
        .again("hints-only-on-timeout")
        .named(
            "batch-logged-late",
            "a batch is kept only from the first timeout on",
        )
        .breaks(WHOLE, one_batch())
        .long();
    table
        .bug(
            "batch-hint-dropped-early",
            "the hint of a batch is dropped at its first acknowledgement",
        )
        .changes("hints::remove_hint_for")
        .on_message(|node, _, message| {
            if let Message::Written { operation } = message {
                node.state.durable.hints.remove(operation);
            }
        })
        .breaks(WHOLE, one_batch())
        .long();
}

fn of_tombstones(suite: &mut Suite) {
    let mut table = suite.table(deleting);
    let script = [Write("A"), Delete, Read];
    table
        .bug("no-tombstones", "a delete removes the key")
        .changes("replica::store")
        .on_message(|node, from, message| {
            let is_delete = matches!(message, Message::Write { writes, .. }
                if writes.iter().all(|(_, cell)| cell.is_tombstone()));
            if !is_delete {
                return Handling::Pass;
            }
            store_by(node, from, message, |table, key, cell| {
                if table.cell(key).stamp() <= cell.stamp() {
                    table.cells.remove(key);
                }
            })
        })
        .breaks(
            DELETED_STAYS,
            three_replicas_and(1)
                .set(without_read_repair)
                .client(script),
        )
        .long();
    let compared = collectors(3).set(replicas(2)).set(with_anti_entropy);
    table
        .bug(
            "collected-by-time",
            "tombstones go after a while, whichever replicas have them",
        )
        .changes("tombstone_collection::collect")
        .on_timer(|node, timer| {
            if *timer == Timer::Collect {
                let cells = &mut node.state.durable.table.cells;
                cells.retain(|_, cell| !cell.is_tombstone());
            }
            Handling::ignore_if(*timer == Timer::Collect)
        })
        .breaks(
            DELETED_STAYS,
            compared
                .limit(levels(Level::All, Level::One))
                .client(script),
        );
    table
        .bug(
            "collected-without-fence",
            "tombstones go when all replicas have them, though an older write is under way",
        )
        .changes("tombstone_collection::on_swept")
        .after_step(|node| {
            let fences = &mut node.state.durable.fences;
            let forget =
                |(group, &Fence { upto, .. }): (&NodeSet, _)| (*group, Fence { upto, swept: None });
            *fences = fences.iter().map(forget).collect();
        })
        .breaks(DELETED_STAYS, collectors(2).client(script))
        .with(called_at_first);
    table
        .bug(
            "fence-ignored",
            "a replica stores writes that are older than its fence",
        )
        .changes("tombstone_collection::may_store")
        .on_message(|node, from, message| {
            store_by(node, from, message, |table, key, cell| {
                _ = table.merge(key, cell);
            })
        })
        .breaks(SWEPT_STAYS, collectors(2).client([Write("A"), Delete]))
        .with(called_at_first)
        .long();
}

/// The correct code fails too, where a property asks for more than the settings guarantee.
fn of_assumptions(suite: &mut Suite) {
    suite
        .table(concurrent)
        .bug(
            "last-writer-wins",
            "the last writer wins, and the other concurrent write is lost",
        )
        .breaks(CONCURRENT_STAY, concurrent_writers())
        .long();
    let mut table = suite.table(repairing);
    let writer = || at_level_one(three_replicas_and(2)).client([Write("A")]);
    table
        .bug("no-hints-no-repair", "there are neither hints nor repair")
        .breaks(CONVERGE, writer())
        .with(|model| model.fires_only_in_fair_suffix("all", |_| true));
    table
        .bug("hints-alone", "hints alone repair, and they expire")
        .breaks(CONVERGE, writer().set(with_hints))
        .with(|model| {
            let is_late = |timer: &Timer| *timer != Timer::Expire;
            model.fires_only_in_fair_suffix("all but the expiry of hints", is_late)
        })
        .long();
}

/// Stores the hint that the correct machine would have stored when the write began.
fn keep_hint(node: &mut Before<'_, Database>, number: u64) {
    let pending = node.state.volatile.pending.get(&number);
    let Some(Task::Write(write)) = pending.map(|pending| &pending.task) else {
        return;
    };
    let hint = Hint {
        lasts: false,
        writes: write.writes.clone(),
        missing: node.machine.placement.members().difference(write.stored),
    };
    let incarnation = node.state.durable.incarnation;
    node.out.set_timer(Timer::Deliver);
    node.state.durable.hints.insert(
        OperationId {
            incarnation,
            number,
        },
        hint,
    );
}

/// If the message is a write, applies each of its cells by `store`, and acknowledges it.
fn store_by(
    node: &mut Before<'_, Database>,
    from: NodeId,
    message: &Message,
    store: fn(&mut Table, &String, &Cell),
) -> Handling {
    let Message::Write {
        operation,
        ref writes,
        ..
    } = *message
    else {
        return Handling::Pass;
    };
    for (key, cell) in writes {
        store(&mut node.state.durable.table, key, cell);
    }
    node.out.send(from, Message::Written { operation });
    Handling::Ignore
}
