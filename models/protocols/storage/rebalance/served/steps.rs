//! Assertions about single steps of a node.
//!
//! The properties of a world see only the states of the search. They see neither single steps, nor
//! the states of the fault-free runs by which progress is checked. These assertions see both. A
//! failed assertion violates *no machine panics*.
//!
//! A *cell* is the stored value or tombstone of a key, and a *hint* is a write that a node keeps
//! for replicas that missed it. A *collection* removes old tombstones and promises, after raising a
//! *fence*: a stamp up to which a replica rejects writes. A *chunk* is one message of the keys that
//! are streamed to a new replica.

use quorate_storage::database::{
    self, Accepted, Cell, Database, Hint, KEY_BYTES_MAX, Key, Phase, Promise, Read, Repair, Task,
    WRITE_BYTES_MAX, WRITE_KEYS_MAX, Write,
};
use quorate_storage::rebalance::{
    CHUNK_BYTES_MAX, Event, Item, Message, Rebalance, Stream, Vote, Writers,
};
use quorate_values::merkle::keyed::Place;

use crate::prelude::*;

/// Panics unless the step from `before` to `after` obeys the rules that hold for every step.
pub(super) fn watch(
    machine: &Rebalance,
    before: &State<Rebalance>,
    after: &State<Rebalance>,
    outputs: &[Output<Rebalance>],
) {
    let me = machine.database.me;
    watch_outputs(machine, before, after, outputs);
    if before.durable == after.durable {
        return;
    }
    let old = &before.durable.database;
    let new = &after.durable.database;
    let database = machine.database_for(&machine.view(&after.durable));
    assert!(
        only_advances(&database, old, new),
        "a clock, a fence or a promise goes back"
    );
    assert!(is_tidy(new), "the disk is not tidy");
    assert!(
        keeps_proposals(&database, old, new),
        "an open proposal is forgotten"
    );
    let has_new_view = before.durable.view != after.durable.view;
    if has_new_view {
        let earlier = machine.database_for(&machine.view(&before.durable));
        let mut hints = old.hints.iter();
        assert!(
            hints.all(|(id, hint)| is_redirected(
                &earlier,
                &database,
                hint,
                new.hints.get(id),
                new
            )),
            "a hint is not for the replicas that lack its write"
        );
        assert!(
            begins_anew(me, after),
            "an answer or a vote outlives its stage"
        );
    }
    if has_new_view || old.table != new.table || old.promises != new.promises {
        let shape = database.anti_entropy.expect("deployed replicas compare");
        let is_large = |keys: usize| keys > shape.bucket_max as usize;
        let mut trees = after.volatile.database.trees.values();
        assert!(
            trees.all(|it| it.branches(shape, Place::ROOT) == is_large(it.len())),
            "a tree does not have its shape"
        );
        // This invariant of the database is too expensive to check in a deployment, so it is
        // checked here.
        let inner = State {
            durable: new.clone(),
            volatile: after.volatile.database.clone(),
        };
        assert!(
            database.holds(&inner),
            "the trees or the leftovers are not those of the disk"
        );
    }
}

fn watch_outputs(
    machine: &Rebalance,
    before: &State<Rebalance>,
    after: &State<Rebalance>,
    outputs: &[Output<Rebalance>],
) {
    let me = machine.database.me;
    for output in outputs {
        if let Output::Send { to, message } = output {
            assert_ne!(*to, me, "a node sends itself a message");
            assert!(
                leaves_nothing_out(machine, after, *to, message),
                "a chunk leaves out a key"
            );
            assert!(fits(machine, message), "a message is too large");
            assert!(
                is_backed(&after.durable.database, message),
                "a message claims a fence that is not on the disk"
            );
        }
    }
    let is_streamed = |it: &Output<_>| matches!(it, Output::Event(Event::Streamed { .. }));
    if after.volatile.stream == Stream::Done && before.volatile.stream != Stream::Done {
        assert!(
            outputs.iter().any(is_streamed),
            "the end of a stream is not reported"
        );
    }
    let is_step = |it: &Output<_>| {
        matches!(
            it,
            Output::Send {
                message: Message::Learn { .. },
                ..
            }
        )
    };
    if before.durable.view != after.durable.view && outputs.iter().any(is_step) {
        let old = machine.view(&before.durable).old().clone();
        let has_ended = machine.view(&after.durable).old().members() != old.members();
        // `before` does not include the `Ready` report that this step may have received.
        let reports = before.volatile.ready.len() + 1;
        assert!(
            !has_ended || old.quorum() <= reports,
            "the old ring is given up too early"
        );
    }
}

/// True if, after a change of the ring, a hint is for exactly those replicas that have not
/// acknowledged its write. `kept` is the hint after the change.
fn is_redirected(
    before: &Database,
    after: &Database,
    hint: &Hint,
    kept: Option<&Hint>,
    durable: &database::Durable,
) -> bool {
    let mut lacking = NodeSet::EMPTY;
    for (key, cell) in &hint.writes {
        let acknowledged = before.placement.replicas(key).difference(hint.missing);
        let mut replicas = after.placement.replicas(key);
        if replicas.remove(after.me) && !durable.table.cell(key).covers(cell) {
            return false;
        }
        lacking = lacking.union(replicas.difference(acknowledged));
    }
    kept.map(|it| it.missing) == (!lacking.is_empty()).then_some(lacking)
}

/// True if the node has started afresh, as it must when its view of the ring changes: it counts no
/// answer from another node, and has no Paxos state for the log of ring changes.
fn begins_anew(me: NodeId, state: &State<Rebalance>) -> bool {
    let counted = |task: &Task| match task {
        Task::Write(Write { stored, .. }) => *stored,
        Task::Read(Read { answered, .. }) => *answered,
        Task::Repair(Repair { holders, .. }) => *holders,
        Task::Transact(transaction) => match transaction.phase {
            Phase::Wait => NodeSet::EMPTY,
            Phase::Prepare { promised, .. } | Phase::Recall { promised, .. } => promised,
            Phase::Propose { accepted, .. } => accepted,
            Phase::Commit { stored, .. } => stored,
        },
    };
    let pending = state.volatile.database.pending.values();
    let sets = pending
        .map(|it| counted(&it.task))
        .chain([state.volatile.ready]);
    sets.flat_map(NodeSet::iter).all(|node| node == me)
        && state.durable.vote == Vote::default()
        && state.volatile.round.is_none()
}

/// True unless the message reports a fence or a collection that the disk does not have.
fn is_backed(durable: &database::Durable, message: &Message) -> bool {
    let Message::Database { message, .. } = message else {
        return true;
    };
    if let database::Message::Fence { group, upto, .. }
    | database::Message::Fenced { group, upto, .. } = message
    {
        durable.fences.get(group).is_some_and(|it| *upto <= it.upto)
    } else if let database::Message::Swept { group, upto, .. } = message {
        durable
            .fences
            .get(group)
            .is_some_and(|it| Some(*upto) <= it.swept)
    } else {
        true
    }
}

/// True if no clock, fence or promise moves backwards. A promise may be removed if a collection has
/// reached its ballot, or if its key has moved.
fn only_advances(
    database: &Database,
    before: &database::Durable,
    after: &database::Durable,
) -> bool {
    let mut fences = before.fences.iter();
    let mut promises = before.promises.iter();
    let ballot = |promise: &Promise| promise.accepted.as_ref().map(|it| it.ballot);
    before.time <= after.time
        && fences.all(|(group, old)| {
            let new = after.fences.get(group);
            new.is_some_and(|new| old.upto <= new.upto && old.swept <= new.swept)
        })
        && promises.all(|(key, old)| {
            if let Some(new) = after.promises.get(key) {
                return old.promised <= new.promised && ballot(old) <= ballot(new);
            }
            let replicas = database.placement.replicas(key);
            let swept = after.fences.get(&replicas).and_then(|fence| fence.swept);
            Some(old.promised) <= swept || !replicas.contains(database.me)
        })
}

/// True if the clock is at or after the stamps of all cells and fences, and the disk keeps no
/// superseded proposal.
fn is_tidy(durable: &database::Durable) -> bool {
    let mut fences = durable.fences.values();
    let mut cells = durable.table.cells.iter();
    let mut promises = durable.promises.iter();
    fences.all(|fence| fence.upto.time <= durable.time && fence.swept <= Some(fence.upto))
        && cells.all(|(_, cell)| cell.stamp().is_some_and(|stamp| stamp.time <= durable.time))
        && promises.all(|(key, promise)| {
            let accepted = promise.accepted.as_ref();
            let open = accepted.and_then(|it| it.version.as_ref());
            open.is_none_or(|it| durable.table.cell(key).stamp() < Some(it.stamp))
        })
}

/// True if a message with several cells stays within the limits that let it fit into one datagram.
fn fits(machine: &Rebalance, message: &Message) -> bool {
    use database::Message::{Entries, Write};
    let bytes = |key: &Key, cell: &Cell| key.len() + cell.values().concat().len();
    if let Message::Chunk { items, .. } = message {
        let accepted = |item: &Item| {
            let version = item.promise.as_ref()?.accepted.as_ref()?.version.as_ref();
            Some(version?.value.as_ref()?.len())
        };
        let size = |item: &Item| bytes(&item.key, &item.cell) + accepted(item).unwrap_or(0);
        let sum: usize = items.iter().map(size).sum();
        return items.len() <= machine.database.limits.chunk_keys_max && sum <= CHUNK_BYTES_MAX;
    }
    let Message::Database { message, .. } = message else {
        return true;
    };
    let (Entries { cells, .. } | Write { writes: cells, .. }) = message else {
        return true;
    };
    let sum: usize = cells.iter().map(|(key, cell)| bytes(key, cell)).sum();
    cells.len() <= WRITE_KEYS_MAX
        && sum <= WRITE_BYTES_MAX
        && cells.iter().all(|(key, _)| key.len() <= KEY_BYTES_MAX)
}

/// True unless the message is a chunk that lacks a key which its receiver gains.
fn leaves_nothing_out(
    machine: &Rebalance,
    state: &State<Rebalance>,
    to: NodeId,
    message: &Message,
) -> bool {
    let Message::Chunk {
        after, items, next, ..
    } = message
    else {
        return true;
    };
    let view = machine.view(&state.durable);
    let is_due = |key: &&Key| {
        let Writers { old, new } = view.writers(key);
        after.as_ref() < Some(*key)
            && next.as_ref().is_none_or(|last| *key <= last)
            && old.contains(machine.database.me)
            && new.difference(old).contains(to)
    };
    let durable = &state.durable.database;
    let keys = durable.table.cells.keys().chain(durable.promises.keys());
    keys.filter(is_due)
        .all(|key| items.iter().any(|it| it.key == *key))
}

/// True if each accepted version is still on the disk. A version may be gone if its key has moved,
/// or if it was superseded by a later ballot or a newer cell.
fn keeps_proposals(
    database: &Database,
    before: &database::Durable,
    after: &database::Durable,
) -> bool {
    before.promises.iter().all(|(key, old)| {
        let Some(Accepted {
            ballot,
            version: Some(version),
        }) = &old.accepted
        else {
            return true;
        };
        let new = after.promises.get(key).and_then(|it| it.accepted.as_ref());
        new.is_some_and(|new| *ballot < new.ballot || new.version.is_some())
            || Some(version.stamp) <= after.table.cell(key).stamp()
            || !database.placement.replicas(key).contains(database.me)
    })
}
