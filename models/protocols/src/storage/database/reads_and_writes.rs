//! The model of plain reads and writes: the requests of its clients, and its properties.

use quorate_checker::model::Draw;
use quorate_protocols::storage::database::{Call, Cell, Durable, Level, Message, Stamp};
use quorate_protocols::values::clock::Vector;

use super::cluster::{self, DatabaseBounds, Limits, NEW_CALL, is_served, replicas_of};
use super::properties::{MONOTONIC, ONE_VERSION, PLACEMENT, SAME_STAMP, VISIBLE};
use super::{History, KEY, Model, Nodes, View};
use crate::common::prelude::*;
use crate::common::properties::{CALLS_RETURN, REGULAR, RETURN_ONCE, SERVES_WHILE_PARTITION};

pub(super) const FINDS: &str = "a read finds a write";
pub(crate) const FINDS_EARLY: &str = "a read finds a write that has not returned";

/// One operation of a client's script.
#[derive(Clone, Copy, Debug)]
pub(super) enum Op {
    /// Writes this value.
    Write(&'static str),
    /// Writes this value under the keys `x` and `y`, in one batch.
    WriteBothKeys(&'static str),
    /// Reads the value.
    Read,
    /// Deletes the value.
    Delete,
    /// Makes the node suspect this many replicas, counted from n0.
    SuspectFirst(usize),
    /// Sets the client's clock back to 1. This makes no client request.
    SetClockBack,
}

/// Translates a script. The client's clock shows 10 at its first request, 20 at its second, and so
/// on.
fn calls(script: &[Op], limits: &Limits, next_id: &mut CallId) -> Vec<Call> {
    let mut now = 10;
    let mut calls = Vec::new();
    for &op in script {
        let write = |keys: &[&str], value: Option<&str>| Call::Write {
            call_id: *next_id,
            now,
            writes: keys
                .iter()
                .map(|&key| (key.into(), value.map(String::from)))
                .collect(),
            level: limits.write,
            context: Vector::new(),
        };
        let call = match op {
            Op::SetClockBack => {
                now = 1;
                continue;
            }
            Op::SuspectFirst(count) => {
                let nodes = NodeSet::first(count);
                calls.push(Call::Suspect { nodes });
                continue;
            }
            Op::Read => Call::get(*next_id, KEY, limits.read),
            Op::Write(value) => write(&[KEY], Some(value)),
            Op::WriteBothKeys(value) => write(&[KEY, "y"], Some(value)),
            Op::Delete => write(&[KEY], None),
        };
        calls.push(call);
        *next_id += 1;
        now += 10;
    }
    calls
}

/// A random read or write of [`KEY`], at these levels. The id is also the value and the time.
pub(crate) fn any_call(draw: &mut Draw, read: Level, write: Level) -> Call {
    if draw.rng.one_in(2) {
        Call::get(draw.id, KEY, read)
    } else {
        Call::put(draw.id, draw.id, KEY, &draw.id.to_string(), write)
    }
}

/// The write that is made once faults end, to check that the cluster serves again.
pub(crate) fn new_write() -> Call {
    Call::put(NEW_CALL, NEW_CALL, KEY, "Z", Level::Quorum)
}

/// A model with the clients of the row, and only the properties of [`cluster::model`].
pub(super) fn clients(bounds: &DatabaseBounds<Op>) -> Model {
    let mut next_id = 0;
    let calls = |_, script: &[Op]| calls(script, &bounds.limits, &mut next_id);
    cluster::model(bounds, History::default(), calls, new_write())
}

/// The model of a row, with the properties of intersecting quorums.
pub(super) fn model(bounds: &DatabaseBounds<Op>) -> Model {
    let (read, write) = (bounds.limits.read, bounds.limits.write);
    let replicas = replicas_of(bounds);
    // Each client request in progress needs its own retry timer, once.
    let retries = u32::try_from(bounds.scripts.len()).expect("few clients");
    with_one_stamp(clients(bounds))
        .random_calls(move |draw| any_call(draw, read, write))
        .always(observed(REGULAR), |seen| !seen.ghost.violations.of(REGULAR))
        .always(observed(MONOTONIC), |seen| {
            !seen.ghost.violations.of(MONOTONIC)
        })
        .always(observed(RETURN_ONCE), |seen| {
            !seen.ghost.violations.of(RETURN_ONCE)
        })
        .always(VISIBLE, move |state| visible(state, replicas, read))
        .always(of_nodes(PLACEMENT), move |nodes| {
            placed(nodes, |node, _| replicas.contains(node))
        })
        .recovers(of_clients(CALLS_RETURN), retries, nobody_waits)
        .sometimes(observed(FINDS), |seen| seen.ghost.is_found)
        .sometimes(observed(FINDS_EARLY), |seen| seen.ghost.is_found_early)
}

/// Every quorum of a read at `level` includes a replica that has the newest acknowledged write.
fn visible(state: &View<'_>, replicas: NodeSet, level: Level) -> Result<(), Evidence> {
    let Some(acknowledged) = state.ghost.acknowledged() else {
        return Ok(());
    };
    let mut stale = replicas;
    for (node, durable) in state
        .durable_states()
        .filter(|(node, _)| replicas.contains(*node))
    {
        let swept = durable.fences.get(&replicas).and_then(|fence| fence.swept);
        if durable.table.cell(KEY).stamp().max(swept) >= Some(acknowledged) {
            stale.remove(node);
        }
    }
    require!(
        stale.len() < level.needed(replicas.len()),
        "The write with the stamp {acknowledged:?} was acknowledged, but the replicas {stale} lack \
         it, and they suffice for a read at level {level:?}."
    )
}

/// Each node stores only the keys for which `is_replica` is true.
pub(super) fn placed(
    nodes: &Nodes<'_>,
    is_replica: impl Fn(NodeId, &str) -> bool,
) -> Result<(), Evidence> {
    for (id, node) in (0..).map(NodeId).zip(nodes) {
        for key in node
            .durable()
            .iter()
            .flat_map(|durable| durable.table.cells.keys())
        {
            require!(
                is_replica(id, key),
                "{id} stores the key {key:?}, and is no replica of it."
            )?;
        }
    }
    Ok(())
}

/// Requires that each write has one stamp: wherever it is now, and on the disks of the whole run.
pub(super) fn with_one_stamp(model: Model) -> Model {
    model
        .always_one_value(ONE_VERSION, stamps_kept, stamps_sent)
        .always_between(
            SAME_STAMP,
            |node| Some(stamps_kept(node.durable()?)).filter(|kept| !kept.is_empty()),
            |(a, earlier), (b, later)| {
                for (value, first) in earlier {
                    for (_, second) in later.iter().filter(|(other, _)| other == value) {
                        require!(
                            first == second,
                            "{a} has stored {value:?} with the stamp {first:?}, and {b} stores it \
                             with {second:?}."
                        )?;
                    }
                }
                Ok::<(), Evidence>(())
            },
        )
}

fn stamped<'a>(cells: impl IntoIterator<Item = &'a Cell>) -> Vec<(String, Stamp)> {
    let versions = cells.into_iter().filter_map(Cell::version);
    versions
        .filter_map(|version| Some((version.value.clone()?, version.stamp)))
        .collect()
}

/// The values on a disk, with their stamps. The scripts write each value only once, so a value
/// identifies its write.
fn stamps_kept(durable: &Durable) -> Vec<(String, Stamp)> {
    stamped(durable.table.cells.values())
}

/// The values in a message, and their stamps.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the others carry no write of a client"
)]
fn stamps_sent(message: &Message) -> Vec<(String, Stamp)> {
    match message {
        Message::Write { writes, .. } => stamped(writes.iter().map(|(_, cell)| cell)),
        Message::Data { cell, .. } => stamped([cell]),
        _ => Vec::new(),
    }
}

/// Requires the typical effects of a crash.
pub(super) fn crashing_in_a_write(model: Model) -> Model {
    model
        .sometimes(
            "a coordinator crashes with its write at one replica",
            has_orphaned_write,
        )
        .sometimes(
            "a crash leaves an acknowledged write at one replica",
            has_crashed_holder,
        )
}

/// True if the coordinator of a write is down, and exactly one replica has the write.
fn has_orphaned_write(snapshot: &View<'_>) -> bool {
    let stamps: Vec<Stamp> = snapshot
        .durable_states()
        .filter_map(|(_, durable)| durable.table.cell(KEY).stamp())
        .collect();
    matches!(stamps[..], [only] if is_down(snapshot, only.writer))
}

/// True if a replica is down with an acknowledged write that only one running replica has.
fn has_crashed_holder(snapshot: &View<'_>) -> bool {
    let has_write = |durable: &Durable| durable.table.has_value(KEY);
    let running_holders = snapshot
        .running()
        .filter(|(_, state)| has_write(&state.durable));
    snapshot.ghost.acknowledged().is_some()
        && crashed(snapshot).any(|(_, durable)| has_write(durable))
        && running_holders.count() == 1
}

/// The time in which a cluster must serve again after a partition has begun.
pub(crate) const UNDER_A_PARTITION: Duration = Duration::from_secs(5);

/// Returns one node that reaches a majority despite the partition. A node at an end of the broken
/// link is preferred, because the partition affects it most.
pub(crate) fn worst_placed(partition: &Partition, nodes: NodeSet) -> NodeSet {
    let able = partition.with_majority(nodes);
    let affected = able.difference(partition.well_connected(nodes));
    affected.iter().chain(able).take(1).collect()
}

/// Clients call the first two replicas. A partition may begin at any point, and a new write must
/// succeed while it lasts.
pub(super) fn under_partitions(model: Model) -> Model {
    let all = NodeSet::first(model.len());
    model.contacts(NodeSet::first(2)).tolerates_partitions(
        SERVES_WHILE_PARTITION.means(
            "While a partition lasts, every node that reaches a majority ends its calls and \
             serves a new one.",
        ),
        UNDER_A_PARTITION,
        Partition::partial(all),
        move |state, partition| {
            let able = partition.with_majority(all);
            let mut running = state.running().filter(|(id, _)| able.contains(*id));
            running.all(|(_, node)| node.volatile.pending.is_empty())
        },
        move |suffix, partition| {
            let contact = worst_placed(partition, all);
            suffix
                .without_history()
                .then_serves(contact, new_write(), is_served)
        },
    )
}
