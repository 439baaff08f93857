//! Seeded bugs of a cluster with the settings of `quorate serve`.
//!
//! A *stamp* is a timestamp. A *collection* is one round of garbage collection of tombstones.
//!
//! Three of the bugs are wrong answers that the full database once gave, although all its models
//! passed. Each of them cites the same mistake in another system. They work for any keys and
//! members, so that the simulation can use them too.

use quorate_checker::refinement::REFINES;
use quorate_protocols::storage::database::Message::{
    Children, Committed, Data, Entries, Fenced, Swept, TooOld, Written,
};
use quorate_protocols::storage::database::Timer::{Collect, Finish, Turn};
use quorate_protocols::storage::database::{
    self, Cell, Fence, Level, Promise, Promises, Read, Stamp, Task,
};
use quorate_protocols::storage::rebalance::{Call, Message, Rebalance, Timer};

use super::deployment::stamp;
use super::feature_combinations::Feature::{
    AntiEntropy, Collection, Crash, Factor, Hint, Outsider, ReadRepair, Transaction,
};
use super::feature_combinations::Row;
use super::feature_combinations::Tombstone::Earlier;
use super::feature_combinations::rows::{INCREMENT, LATE_COMMIT, OTHER_KEY, part};
use super::history::AS_ONE_MAP;
use super::members_down::{self, HINTS_FREED, LACKING};
use super::partitions::{self, CHANGE_ENDS, CLEANS_UP};
use super::properties::{FINISHED, KEPT, PROMPT, RESTS, has_open_proposal};
use super::{Model, contention, model, sizes};
use crate::common::prelude::*;
use crate::common::properties::SERVES_WHILE_PARTITION;
use crate::storage::database::properties::{CONVERGE, VISIBLE};

/// A stamp that is later than any collection in a model.
const LATER: Stamp = stamp(900);

pub(super) fn add(suite: &mut Suite) {
    of_answers(suite);
    of_collections(suite);
    of_orphans(suite);
    of_contention(suite);
    of_sizes(suite);
    of_lasting_faults(suite);
}

/// Completes a model, and keeps only `property`, since most of these bugs violate several.
fn only(property: Property, complete: impl Fn(Model) -> Model) -> impl Fn(Model) -> Model {
    move |model| complete(model).only(&[REFINES.name, property.name])
}

/// As [`only`], for a combination of features.
fn only_in(property: Property, row: Row) -> impl Fn(Model) -> Model {
    only(property, move |model| row.complete(model))
}

fn of_answers(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "promise-across-collection",
            "a tombstone is collected between two promises of a ballot",
        )
        .changes("super::database::tombstone_collection::on_fence")
        // The coordinator then takes the deleted value in the first promise for the current one
        // (compare ScyllaDB's issue 20916).
        .on_message(|node, from, message| {
            fence_ignoring(node, from, message, |promise, _| {
                promise.open_version().is_none()
            })
        })
        .breaks(AS_ONE_MAP, INCREMENT.bounds())
        .with(only_in(AS_ONE_MAP, INCREMENT))
        .long();
    table
        .bug(
            "absent-taken-for-deleted",
            "a read takes a missing key for a collected one",
        )
        .changes("super::database::read::add_answer")
        // A replica that lacks the key has collected later tombstones (compare Weaviate's issue
        // 12361).
        .on_message(|node, _, message| {
            let pending = &mut node.state.volatile.database.pending;
            if let Some(Data {
                operation,
                cell: Cell::Empty,
                fence: Some(fence),
            }) = inner(message)
                && operation.incarnation == node.state.durable.database.incarnation
                && let Some(pending) = pending.get_mut(&operation.number)
                && let Task::Read(Read { cell, holders, .. }) = &mut pending.task
                && cell.stamp() < fence.swept
            {
                (*cell, *holders) = (Cell::Empty, NodeSet::EMPTY);
            }
        })
        .breaks(AS_ONE_MAP, OTHER_KEY.bounds())
        .with(only_in(AS_ONE_MAP, OTHER_KEY))
        .long();
    table
        .bug(
            "rejected-commit-counted",
            "a replica counts as having what its collection rejects",
        )
        .changes("super::database::tombstone_collection::on_too_old")
        .on_message(|node, _, message| {
            if let Some(message) = inner(message)
                && let TooOld { operation, .. } = *message
                && let Some(pending) = node.state.volatile.database.pending.get(&operation.number)
                && let Task::Transact(transaction) = &pending.task
            {
                let ballot = transaction.ballot;
                *message = Committed { operation, ballot };
            }
        })
        .breaks(VISIBLE, LATE_COMMIT.bounds())
        .with(only_in(VISIBLE, LATE_COMMIT))
        .long();
}

fn of_collections(suite: &mut Suite) {
    let mut table = suite.table(model);
    let hinted = part(&[Factor(2), Collection(Earlier), Hint]);
    let compared = part(&[Collection(Earlier), AntiEntropy]);
    let read = part(&[ReadRepair, Collection(Earlier), Outsider]);
    table
        .bug(
            "dropped-unfenced",
            "a replica drops its tombstones without asking the others",
        )
        .changes("super::database::tombstone_collection::collect")
        .on_timer(|node, timer| {
            if *timer == Timer::Database(Collect) {
                let cells = &mut node.state.durable.database.table.cells;
                cells.retain(|_, cell| !cell.is_tombstone());
                let indexes = rebuilt(node);
                node.state.volatile.database.trees = indexes.trees;
                node.state.volatile.database.leftovers = indexes.leftovers;
            }
        })
        .breaks(KEPT, hinted.bounds())
        .with(only_in(KEPT, hinted))
        .long();
    table
        .bug(
            "old-entries-stored",
            "anti-entropy stores a cell that was sent before a collection",
        )
        .changes("super::database::anti_entropy::on_entries")
        .on_message(|_, _, message| {
            if let Some(Entries { as_of, .. }) = inner(message) {
                as_of.insert(NodeSet::first(3), LATER);
            }
        })
        .breaks(KEPT, compared.bounds())
        .with(only_in(KEPT, compared))
        .long();
    table
        .bug(
            "collected-in-silence",
            "a collector does not tell the others to remove tombstones",
        )
        .changes("super::database::tombstone_collection::on_fenced")
        .on_message(|_, _, message| {
            Handling::ignore_if(matches!(inner(message), Some(Swept { .. })))
        })
        .breaks(RESTS, compared.bounds())
        .with(only_in(RESTS, compared))
        .long();
    table
        .bug(
            "collected-value-read",
            "a read keeps a value whose tombstone was collected",
        )
        .changes("super::database::read::end_read")
        // The result seems to have outlasted any collection, unless it is empty.
        .on_message(|_, _, message| {
            if let Some(Data {
                cell: Cell::Last(_),
                fence,
                ..
            }) = inner(message)
            {
                let (upto, swept) = (LATER, None);
                *fence = Some(Fence { upto, swept });
            }
        })
        .breaks(KEPT, read.bounds())
        .with(only_in(KEPT, read))
        .long();
}

fn of_orphans(suite: &mut Suite) {
    let mut table = suite.table(model);
    let orphan = part(&[Transaction, Outsider]);
    let crashing = part(&[Transaction, Outsider, Crash]);
    table
        .bug(
            "orphan-left",
            "no replica finishes a proposal whose coordinator has died",
        )
        .changes("super::database::orphaned_proposals::finish_orphans")
        .on_timer(|_, timer| Handling::ignore_if(*timer == Timer::Database(Finish)))
        .breaks(FINISHED, orphan.bounds())
        .with(only_in(FINISHED, orphan))
        .long();
    table
        .bug(
            "only-own-orphans",
            "a replica finishes only the proposals that it made itself",
        )
        .changes("super::database::orphaned_proposals::finish_orphans")
        .on_input(|node, _| {
            let undecided = &mut node.state.volatile.database.undecided;
            undecided.retain(|_, ballot| ballot.writer == node.machine.database.me);
        })
        .breaks(FINISHED, orphan.bounds())
        .with(only_in(FINISHED, orphan))
        .long();
    table
        .bug(
            "turn-never-ends",
            "a replica waits for a dead coordinator's ballot for ever",
        )
        .changes("super::database::turn_taking::expire_turn")
        .on_timer(|_, timer| Handling::ignore_if(matches!(timer, Timer::Database(Turn(_)))))
        .breaks(RESTS, crashing.bounds())
        .with(only_in(RESTS, crashing))
        .long();
}

fn of_contention(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "own-proposal-forgotten",
            "a transaction remembers only its latest proposal",
        )
        .changes("super::database::transaction::propose_result")
        // If an earlier proposal is chosen, the transaction takes its own value for that of another
        // client (compare ScyllaDB's issue 25602).
        .on_input(|node, _| retain_proposals(node.state, |own, latest| own == latest))
        .breaks(AS_ONE_MAP, contention::proposed_twice())
        .with(only(AS_ONE_MAP, contention::after_two_proposals))
        .long();
    table
        .bug(
            "promises-kept",
            "a collection leaves the promises that its fence has passed",
        )
        .changes("super::database::tombstone_collection::on_swept")
        .on_input(|node, input| {
            let mut machine = node.machine.clone();
            machine.database.promises = Promises::Kept;
            quorate_machine::handle(&machine, node.state, input.clone(), node.out);
            node.state.volatile.database.leftovers = rebuilt(node).leftovers;
            Handling::Ignore
        })
        .breaks(RESTS, contention::superseded())
        .with(only(RESTS, contention::after_giving_up))
        .long();
    table
        .bug(
            "open-proposal-collected",
            "a collection frees a key that has an open proposal",
        )
        .changes("super::database::tombstone_collection::on_fence")
        .on_message(|node, from, message| {
            if let Some(Swept { .. }) = inner(message) {
                return Handling::ignore_if(has_open_proposal(&node.state.durable));
            }
            fence_ignoring(node, from, message, |promise, upto| promise.promised < upto)
        })
        .breaks(RESTS, contention::superseded())
        .with(only(RESTS, contention::after_giving_up))
        .long();
    table
        .bug(
            "collected-change-repeated",
            "a change whose effect was deleted and collected counts as not proposed",
        )
        .changes("super::database::commands::next")
        .on_input(|node, _| {
            let fences = node.state.durable.database.fences.values();
            let swept = fences.filter_map(|fence| fence.swept).max();
            retain_proposals(node.state, |own, _| Some(own) > swept);
        })
        .breaks(KEPT, contention::collected_change())
        .with(only(KEPT, contention::after_the_delete))
        .long();
}

fn of_sizes(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "sent-on-retry",
            "requests are first sent when their timer fires",
        )
        .changes("super::database::transaction::begin_transaction")
        .after_step(|node| {
            if node.before.volatile.database.next < node.state.volatile.database.next {
                node.outputs
                    .retain(|output| !matches!(output, Output::Send { .. }));
            }
        })
        .breaks(PROMPT, sizes::commands())
        .with(only(PROMPT, sizes::prompt))
        .long();
    table
        .bug("no-descent", "a comparison ends where a tree branches")
        .changes("super::database::anti_entropy::on_children")
        .on_message(|_, _, message| {
            if let Some(Children { digests, .. }) = inner(message) {
                digests.clear();
            }
        })
        .breaks(CONVERGE, sizes::many_keys())
        .with(only(CONVERGE, sizes::converging))
        .long();
    table
        .bug("first-chunk-only", "a stream ends with its first chunk")
        .changes("streaming::on_chunk")
        .on_message(|_, _, message| {
            if let Message::Chunk { next, .. } = message {
                *next = None;
            }
        })
        .breaks(VISIBLE, sizes::streams())
        .with(only(VISIBLE, sizes::prompt))
        .long();
}

fn of_lasting_faults(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "late-answer-ignored",
            "an acknowledgement after the call's end frees no hint",
        )
        .changes("super::database::write::on_written")
        .on_message(|node, _, message| {
            let pending = &node.state.volatile.database.pending;
            Handling::ignore_if(matches!(inner(message), Some(Written { operation })
                if !pending.contains_key(&operation.number)))
        })
        .breaks(HINTS_FREED, members_down::missed_write())
        .with(only(HINTS_FREED, members_down::leaving))
        .long();
    table
        .bug(
            "silence-ignored",
            "a change is proposed whichever nodes are unreachable",
        )
        .changes("steps::propose")
        .on_input(|node, _| node.state.volatile.missed_polls = Map::new())
        .breaks(LACKING, members_down::missed_write())
        .with(only(LACKING, members_down::joining))
        .long();
    table
        .bug(
            "writes-wait-for-all",
            "a write at QUORUM waits for all replicas",
        )
        .changes("super::database::write::is_stored")
        .on_call(|_, call| {
            if let Call::Database(database::Call::Write { level, .. }) = call {
                *level = Level::All;
            }
        })
        .breaks(SERVES_WHILE_PARTITION, partitions::writes())
        .with(only(SERVES_WHILE_PARTITION, partitions::serving_writes))
        .long();
    table
        .bug(
            "first-replica-collects",
            "only the first node begins collections",
        )
        .changes("super::database::tombstone_collection::collect")
        .on_timer(|node, timer| {
            let is_first = node.machine.database.me == NodeId(0);
            Handling::ignore_if(*timer == Timer::Database(Collect) && !is_first)
        })
        .breaks(CLEANS_UP, partitions::transactions())
        .with(only(CLEANS_UP, partitions::cleaning_up))
        .long();
    table
        .bug(
            "first-member-answers-polls",
            "only the first member tells others of missed steps",
        )
        .changes("steps::on_poll")
        .on_message(|node, _, message| {
            let is_first = node.machine.database.me == NodeId(0);
            Handling::ignore_if(matches!(message, Message::Poll { .. }) && !is_first)
        })
        .breaks(CHANGE_ENDS, partitions::joining())
        .with(only(CHANGE_ENDS, partitions::ending_changes))
        .long();
}

/// The message between databases that this one carries, if any.
fn inner(message: &mut Message) -> Option<&mut database::Message> {
    let Message::Database { message, .. } = message else {
        return None;
    };
    Some(message)
}

/// Handles the first message of a tombstone collection (`Message::Fence`). A Paxos promise normally
/// keeps its key from being collected, but here it does not if `is_ignored` is true of it. That
/// function also gets the stamp of the collection.
fn fence_ignoring(
    node: &mut Before<'_, Rebalance>,
    from: NodeId,
    message: &mut Message,
    is_ignored: fn(&Promise, Stamp) -> bool,
) -> Handling {
    let Some(database::Message::Fence { upto, cells, .. }) = inner(message) else {
        return Handling::Pass;
    };
    let (upto, cells, message) = (*upto, cells.clone(), message.clone());
    let mut outputs = node.run(Input::Message { from, message });
    let durable = &node.state.durable.database;
    for output in &mut outputs {
        if let Output::Send { message, .. } = output
            && let Some(Fenced { in_use, .. }) = inner(message)
        {
            in_use.retain(|key| {
                let promise = durable.promises.get(key);
                !cells.contains(&(key.clone(), durable.table.cell(key)))
                    || !promise.is_some_and(|promise| is_ignored(promise, upto))
            });
        }
    }
    node.output(outputs);
    Handling::Ignore
}

/// Makes each transaction forget its own proposals, except those that `is_kept`. That function gets
/// the stamps of a proposal and of the transaction's latest one.
fn retain_proposals(state: &mut State<Rebalance>, is_kept: impl Fn(Stamp, Stamp) -> bool) {
    let all = &mut state.volatile.database.pending;
    for (number, pending) in &all.clone() {
        if let Task::Transact(transaction) = &pending.task
            && let Some(latest) = transaction.proposed.last().map(|own| own.stamp)
            && !transaction
                .proposed
                .iter()
                .all(|own| is_kept(own.stamp, latest))
            && let Some(pending) = all.get_mut(number)
            && let Task::Transact(transaction) = &mut pending.task
        {
            transaction
                .proposed
                .retain(|own| is_kept(own.stamp, latest));
        }
    }
}

/// The volatile state of the database after a restart.
fn rebuilt(node: &Before<'_, Rebalance>) -> database::Volatile {
    let mut durable = node.state.durable.clone();
    node.machine
        .boot(&mut durable, &mut Outbox::default())
        .database
}
