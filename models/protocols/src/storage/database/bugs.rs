//! The seeded bugs of plain reads and writes. Their models keep obsolete messages unless a row says
//! otherwise, since those may matter to the buggy machine.

use quorate_checker::refinement::REFINES;
use quorate_machine::handle;
use quorate_protocols::storage::database::{
    Call, Cell, Database, Event, Level, Message, Pending, Placement, Repair, Stamp, Task, Timer,
};

use super::cluster::{
    levels, replicas, sloppy, three_replicas_and, with_hints, without_read_repair,
};
use super::properties::{MONOTONIC, NEWER_WINS, ONE_VERSION, PLACEMENT, SERVED, VISIBLE};
use super::reads_and_writes::Op::{Read, SetClockBack, SuspectFirst, Write};
use super::reads_and_writes::{model, under_partitions};
use super::{obsolete, on_fair_runs};
use crate::common::prelude::*;
use crate::common::properties::{CALLS_RETURN, FAIR_RUNS, REGULAR, SERVES_WHILE_PARTITION};

pub(super) fn add(suite: &mut Suite) {
    of_replicas(suite);
    of_quorums(suite);
    of_liveness(suite);
    of_assumptions(suite);
}

fn of_replicas(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "stamp-per-replica",
            "each replica gives a write its own stamp",
        )
        .changes("replica::on_write")
        .on_message(|node, _, message| {
            let Message::Write { writes, .. } = message else {
                return;
            };
            let durable = &mut node.state.durable;
            for (key, cell) in writes {
                if durable.table.cell(key).values() != cell.values()
                    && let Cell::Last(version) = cell
                {
                    durable.time.counter += 1;
                    let (time, writer) = (durable.time, node.machine.me);
                    version.stamp = Stamp { time, writer };
                }
            }
        })
        .breaks(ONE_VERSION, three_replicas_and(2).client([Write("A")]));
    table
        .again("stamp-per-replica")
        .named(
            "stamp-per-replica-loses-write",
            "each replica gives a write its own stamp, and a later write is lost",
        )
        .breaks(
            REGULAR,
            three_replicas_and(1).client([Write("A"), Write("B"), Read]),
        );
    let writers = nodes(3)
        .client_at(0..1, [Write("A")])
        .client_at(1..2, [Write("B")]);
    table
        .bug(
            "no-tie-break",
            "of two writes with one time, a replica keeps the first to arrive",
        )
        .changes("table::Cell::merge")
        .on_message(|node, _, message| {
            let Message::Write { writes, .. } = message else {
                return;
            };
            let time = |cell: &Cell| cell.stamp().map(|stamp| stamp.time);
            for (key, cell) in writes {
                if let Some(stored) = node.state.durable.table.cells.get(key)
                    && time(stored) == time(cell)
                {
                    *cell = stored.clone();
                }
            }
        })
        .breaks(VISIBLE, writers);
    table
        .bug(
            "forwards-to-all-nodes",
            "each replica forwards a write to all nodes, and they store it",
        )
        .changes("replica::on_write")
        .on_message(|node, _, message| {
            let table = &mut node.state.durable.table;
            if let Message::Write { writes, .. } = message
                && writes.iter().any(|(key, cell)| table.merge(key, cell))
            {
                let others = NodeSet::first(3).difference(node.machine.me.into());
                node.out.broadcast(others, message);
            }
        })
        .breaks(PLACEMENT, nodes(3).set(replicas(2)).client([Write("A")]));
}

fn of_quorums(suite: &mut Suite) {
    let mut table = suite.table(model);
    let overwriting = || three_replicas_and(1).client([Write("A"), Write("B"), Read]);
    table
        .bug(
            "ignores-empty-replies",
            "an answer without a value does not count",
        )
        .changes("read::on_data")
        .on_message(|_, _, message| {
            Handling::ignore_if(matches!(
                message,
                Message::Data {
                    cell: Cell::Empty,
                    ..
                }
            ))
        })
        .breaks(CALLS_RETURN, three_replicas_and(1).client([Read]));
    table
        .bug(
            "quorum-of-the-unsuspected",
            "quorums are counted from the nodes that are not suspected",
        )
        .changes("placement::is_written")
        .on_input(|node, input| {
            let mut machine = node.machine.clone();
            let members = machine.placement.members();
            machine.placement = Placement::Full(members.difference(node.state.volatile.suspects));
            handle(&machine, node.state, input.clone(), node.out);
            Handling::Ignore
        })
        .breaks(
            REGULAR,
            three_replicas_and(2).client([SuspectFirst(2), Write("A"), Read]),
        );
    table
        .bug(
            "repair-after-the-answer",
            "a read returns first and repairs afterwards",
        )
        .changes("read_repair::begin_repair")
        .after_step(answer_before_repair)
        .breaks(
            MONOTONIC,
            three_replicas_and(2)
                .client([Write("A")])
                .client([Read, Read]),
        )
        .with(obsolete::dropped)
        .long();
    table
        .bug(
            "unconditional-store",
            "a replica stores the cell that arrives last, whatever its stamp",
        )
        .changes("replica::store")
        .on_message(|node, from, message| {
            let Message::Write {
                operation, writes, ..
            } = message.clone()
            else {
                return Handling::Pass;
            };
            for (key, cell) in writes {
                node.state.durable.table.cells.insert(key, cell);
            }
            node.out.send(from, Message::Written { operation });
            Handling::Ignore
        })
        .breaks(REGULAR, overwriting())
        .long();
    table
        .bug(
            "incarnation-forgotten",
            "after a restart, operation numbers begin anew",
        )
        .changes("boot")
        .after_boot(|node| node.durable.incarnation = 1)
        .breaks(REGULAR, overwriting().crashes(1))
        .long();
}

fn of_liveness(suite: &mut Suite) {
    let mut table = suite.table(model);
    let at_replicas = || nodes(3).client([Write("A")]).client([Read]);
    table
        .bug(
            "coordinator-not-repaired",
            "a read repairs every stale replica but the one that coordinates it",
        )
        .changes("read_repair::write_back")
        .on_input(|node, input| {
            let (Input::Timer(_)
            | Input::Message {
                message: Message::Data { .. },
                ..
            }) = input
            else {
                return Handling::Pass;
            };
            // In the steps in which a repair happens, the node takes itself for no replica.
            let mut outsider = node.machine.clone();
            outsider.me = NodeId(9);
            let mut outputs = node.out.nested();
            handle(&outsider, node.state, input.clone(), &mut outputs);
            for output in outputs.drain() {
                if !matches!(output, Output::Send { to, .. } if to == node.machine.me) {
                    node.out.push(output);
                }
            }
            Handling::Ignore
        })
        .breaks(SERVED, at_replicas())
        .long();
    table
        .again("ignores-empty-replies")
        .named(
            "read-never-returns",
            "an answer without a value does not count, so a fair run ends with a read waiting",
        )
        .breaks(FAIR_RUNS, three_replicas_and(1).client([Read]))
        .with(on_fair_runs);
    table
        .bug(
            "writes-wait-for-all",
            "a write at QUORUM waits for all replicas",
        )
        .changes("write::is_stored")
        .on_call(|_, call| {
            if let Call::Write { level, .. } = call {
                *level = Level::All;
            }
        })
        .breaks(SERVES_WHILE_PARTITION, at_replicas())
        .with(obsolete::dropped)
        .with(|model| under_partitions(model).only(&[SERVES_WHILE_PARTITION.name, REFINES.name]))
        .long();
    table
        .bug("no-retries", "lost messages are not sent again")
        .changes("operation::retry")
        .on_timer(|_, timer| Handling::ignore_if(matches!(timer, Timer::Retry(_))))
        .breaks(CALLS_RETURN, three_replicas_and(1).client([Write("A")]))
        .long();
}

/// The correct code fails too, if a setting is wrong or an assumption is false.
fn of_assumptions(suite: &mut Suite) {
    let mut table = suite.table(model);
    let writer = |coordinators| three_replicas_and(coordinators).client([Write("A")]);
    let hinted = |coordinators| {
        writer(coordinators)
            .set(without_read_repair)
            .set(with_hints)
    };
    table
        .bug("unrepaired", "reads repair nothing")
        .changes("read_repair::is_repaired")
        .set(without_read_repair)
        .breaks(MONOTONIC, writer(2).client([Read, Read]))
        .with(obsolete::dropped)
        .long();
    let read_one = three_replicas_and(1).limit(levels(Level::One, Level::Quorum));
    table
        .bug(
            "quorum-and-one",
            "writes at QUORUM and reads at ONE need not intersect",
        )
        .breaks(REGULAR, read_one.client([Write("A"), Read]))
        .long();
    table
        .bug(
            "sloppy",
            "in a sloppy quorum, a hint counts as an acknowledgement",
        )
        .changes("write::is_stored")
        .set(sloppy)
        .breaks(VISIBLE, hinted(1))
        .long();
    table
        .again("sloppy")
        .named(
            "sloppy-and-read",
            "a read at QUORUM misses a write with a sloppy quorum",
        )
        .breaks(REGULAR, hinted(2).client([Read]))
        .long();
    let lost = "a disk loses what it acknowledged";
    table
        .bug("lying-disk", lost)
        .breaks(VISIBLE, writer(1).crashes(1))
        .with(|model| model.disk(DiskModel::Lying).outside_specification(lost))
        .long();
    table
        .bug(
            "slow-clock",
            "the second of two writers has a slow clock and has read nothing",
        )
        .breaks(NEWER_WINS, writer(2).client([SetClockBack, Write("B")]))
        .with(|model| {
            model.always(observed(NEWER_WINS), |seen| {
                !seen.ghost.violations.of(NEWER_WINS)
            })
        });
}

/// Answers a read when its repair begins instead of when the repair is complete.
fn answer_before_repair(node: &mut After<'_, Database>) {
    let is_repair = |(_, pending): &(&u64, &Pending)| matches!(pending.task, Task::Repair(_));
    let repairs = node.before.volatile.pending.iter().filter(is_repair);
    let answered: Vec<CallId> = repairs.map(|(_, pending)| pending.call_id).collect();
    node.outputs.retain(|output| {
        let Output::Event(Event::Read { call_id, .. }) = output else {
            return true;
        };
        !answered.contains(call_id)
    });
    for (number, pending) in &node.state.volatile.pending {
        let earlier = node.before.volatile.pending.get(number);
        let Task::Repair(Repair { cell, .. }) = &pending.task else {
            continue;
        };
        if !earlier.is_some_and(|earlier| is_repair(&(number, earlier))) {
            node.outputs.push(Output::Event(Event::Read {
                call_id: pending.call_id,
                values: cell.values(),
                stamp: cell.stamp(),
                context: cell.context(),
            }));
        }
    }
}
