//! Properties of a whole cluster with the settings of `quorate serve`.
//!
//! A *cell* is the stored value or tombstone of a key, and a *hint* is a write that a node keeps
//! for replicas that missed it. [`OneMap`] knows the values that each key may have, according to
//! the clients' requests and their answers.

use quorate_protocols::storage::database::{Cell, Cleanup, Key, Tombstones, Value};
use quorate_protocols::storage::rebalance::{Durable, Rebalance, Step, Stream, View};
use quorate_protocols::values::ring::Token;

use super::history::{OneMap, in_words};
use crate::common::prelude::*;

pub(super) const KEPT: Property = Property {
    name: "nothing is lost or comes back",
    meaning: "The newest version of a key on any disk is the last acknowledged one, or a later \
        one.",
    // A later one has the value of a later client request.
};
pub(super) const RESTS: Property = Property {
    name: "the cluster comes to rest",
    meaning: "Once faults end, all calls are answered, replicas agree, and no unfinished work or \
        garbage is left.",
    // The remaining client requests get right answers, and each cell is stored at all of its
    // replicas and nowhere else. No request, hint, ballot or undecided proposal is left. Nor is any
    // tombstone or promise that could be collected.
};
pub(super) const FINISHED: Property = Property {
    name: "orphaned proposals are finished",
    meaning: "Once faults end no running node has an open proposal, even if any one node stays \
        down.",
};
pub(super) const PROMPT: Property = Property {
    name: "a healthy cluster waits for no timer",
    meaning: "In a quiet cluster that loses no message, calls and changes succeed before any \
        timer fires.",
};

pub(super) type Nodes<'a> = [&'a NodeState<Variant<Rebalance>>];

fn value_of(cell: &Cell) -> Value {
    cell.version().and_then(|version| version.value.clone())
}

/// The newest cell of each key has a value that the answers allow.
pub(super) fn kept(machine: &Rebalance, nodes: &Nodes<'_>, map: &OneMap) -> Result<(), Evidence> {
    let disks = || {
        nodes
            .iter()
            .filter_map(|node| Some(&node.durable()?.database))
    };
    map.values().try_for_each(|(key, values)| {
        let mut cells: Vec<&Cell> = disks()
            .filter_map(|disk| disk.table.cells.get(key))
            .collect();
        // After a ring change a hint may be the only copy. Where tombstones are collected a hint
        // does not count as a copy, because a replica may reject it as older than a collection.
        if machine.database.tombstones == Tombstones::Kept {
            let hints = disks().flat_map(|durable| durable.hints.values());
            let writes = hints
                .filter(|hint| hint.lasts)
                .flat_map(|hint| &hint.writes);
            cells.extend(
                writes
                    .filter(|(other, _)| other == key)
                    .map(|(_, cell)| cell),
            );
        }
        let newest = cells.into_iter().max_by_key(|cell| cell.stamp());
        let newest = newest.and_then(value_of);
        require!(
            values.contains(&newest),
            "By the answers to the clients, {key:.8} is {}, but by the newest cell on any disk it \
             is {}.",
            in_words(values),
            in_words([&newest])
        )
    })
}

/// Every majority of the replicas of a key includes a replica that has an allowed value.
///
/// The replicas are those of the latest view of the ring. During a change, the new ring counts as
/// soon as the nodes that gain the key have streamed it, since reads may switch to them at any
/// moment.
pub(super) fn visible(
    machine: &Rebalance,
    nodes: &Nodes<'_>,
    map: &OneMap,
) -> Result<(), Evidence> {
    let views = nodes.iter().filter_map(|node| node.durable());
    let Some(view) = views
        .map(|durable| machine.view(durable))
        .max_by_key(View::stage)
    else {
        return Ok(());
    };
    let node = |id: NodeId| nodes.get(usize::try_from(id.0).ok()?);
    let has_streamed = |id| {
        let state = node(id).and_then(|node| node.up());
        state.is_some_and(|state| state.volatile.stream == Stream::Done)
    };
    map.values().try_for_each(|(key, values)| {
        let token = Token::of(key.as_bytes());
        let next = view.next().replica_set(token);
        let mut pending = next.difference(view.old().replica_set(token)).iter();
        let replicas = if pending.all(has_streamed) {
            next
        } else {
            view.readers(key)
        };
        let is_stale = |id: &NodeId| {
            let durable = node(*id).and_then(|node| node.durable());
            durable.is_none_or(|durable| {
                !values.contains(&value_of(&durable.database.table.cell(key)))
            })
        };
        let stale: NodeSet = replicas.iter().filter(is_stale).collect();
        require!(
            stale.len() < replicas.majority(),
            "By the answers to the clients, {key:.8} is {}, but {stale} have no such value, and \
             they are a majority of its replicas {replicas}.",
            in_words(values)
        )
    })
}

/// True if all nodes run, know the same ring with no change under way, and have no client request
/// or ballot in progress.
pub(super) fn is_idle(nodes: &Nodes<'_>) -> bool {
    let view = nodes.first().and_then(|node| node.durable()?.view.as_ref());
    view.is_none_or(|view| view.stage().step == Step::Settled)
        && nodes.iter().all(|node| {
            node.up().is_some_and(|State { durable, volatile }| {
                volatile.database.pending.is_empty()
                    && volatile.database.queues.is_empty()
                    && volatile.call.is_none()
                    && volatile.round.is_none()
                    && volatile.ready.is_empty()
                    && durable.vote.accepted.is_none()
                    && durable.view.as_ref() == view
            })
        })
}

/// True if each cell is at all replicas of its key, and at no other node.
pub(super) fn have_converged(machine: &Rebalance, nodes: &Nodes<'_>) -> bool {
    let disks = || {
        (0..)
            .map(NodeId)
            .zip(nodes.iter().filter_map(|node| node.durable()))
    };
    disks().all(|(_, durable)| {
        let view = machine.view(durable);
        let is_placed = |(key, cell): (&Key, &Cell)| {
            let replicas = view.readers(key);
            disks().all(|(id, other)| {
                other.database.table.cells.get(key) == replicas.contains(id).then_some(cell)
            })
        };
        durable.database.table.cells.iter().all(is_placed)
    })
}

/// True if the disk has accepted a version without knowing whether that version was chosen.
pub(super) fn has_open_proposal(durable: &Durable) -> bool {
    let mut promises = durable.database.promises.values();
    promises.any(|promise| promise.open_version().is_some())
}

pub(super) fn has_tombstone(durable: &Durable) -> bool {
    durable
        .database
        .table
        .cells
        .values()
        .any(Cell::is_tombstone)
}

/// True if no node keeps a needless Paxos promise: each promise is at a replica of its key and, if
/// the cluster collects tombstones, that key has a value.
fn are_promises_freed(machine: &Rebalance, nodes: &Nodes<'_>) -> bool {
    let collects = machine.database.tombstones == Tombstones::Collected;
    (0..).map(NodeId).zip(nodes).all(|(me, node)| {
        node.durable().is_none_or(|durable| {
            durable.database.promises.keys().all(|key| {
                machine.view(durable).readers(key).contains(me)
                    && (!collects || durable.database.table.has_value(key))
            })
        })
    })
}

/// True if nothing is left to do.
pub(super) fn is_at_rest(machine: &Rebalance, nodes: &Nodes<'_>) -> bool {
    let collects = machine.database.tombstones == Tombstones::Collected;
    let is_done = |State { durable, volatile }: &State<Variant<Rebalance>>| {
        durable.database.hints.is_empty()
            && volatile.database.collections.is_empty()
            && volatile.cleanup == Cleanup::Done
            && !has_open_proposal(durable)
            && !(collects && has_tombstone(durable))
    };
    nodes.iter().all(|node| node.up().is_some_and(is_done))
        && is_idle(nodes)
        && have_converged(machine, nodes)
        && are_promises_freed(machine, nodes)
}
