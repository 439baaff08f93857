//! Properties of the database.

use quorate_protocols::storage::database::{Cell, Database, Durable, Message, Stamp};

use super::{Cluster, History, KEY};
use crate::common::prelude::*;

pub(crate) const REGULAR: Property = Property {
    name: "regular",
    meaning: "A read returns nothing older than any write that returned before the read began.",
};
pub(crate) const MONOTONIC: Property = Property {
    name: "reads do not go back",
    meaning: "A read returns nothing older than an earlier read returned.",
};
pub(crate) const VISIBLE: Property = Property {
    name: "acknowledged writes are visible",
    meaning: "Every read quorum includes a replica that has the newest acknowledged write, or a \
        newer write.",
};
pub(super) const ONE_VERSION: Property = Property {
    name: "a write is one version",
    meaning: "A write has one stamp, on every disk and in every message.",
};
pub(super) const PLACEMENT: Property = Property {
    name: "only replicas have a key",
    meaning: "No node stores a key of which it is not a replica.",
};
pub(crate) const RETURN_ONCE: Property = Property {
    name: "calls return at most once",
    meaning: "No call is answered twice.",
};
pub(super) const CALLS_RETURN: Property = Property {
    name: "calls return",
    meaning: "Once faults end, every call returns.",
};
pub(super) const RETURN_ON_FAIR_RUNS: Property = Property {
    name: "calls return on every fair run",
    meaning: "On every fair run, every call returns.",
};
pub(crate) const SERVED: Property = Property {
    name: "new calls are served",
    meaning: "Once faults end a new call succeeds, even if a minority of the replicas fails \
        permanently.",
};
pub(crate) const SERVES_UNDER_PARTITIONS: Property = Property {
    name: "serves while a partition lasts",
    meaning: "While a partition lasts, every node that reaches a majority ends its calls and \
        serves a new one.",
};
pub(crate) const CONVERGE: Property = Property {
    name: "replicas converge",
    meaning: "Once faults end, all replicas become equal.",
};
pub(crate) const HINTED: Property = Property {
    name: "begun writes arrive",
    meaning: "Once faults end, every write that began reaches all replicas.",
};
pub(super) const WHOLE: Property = Property {
    name: "batches are whole in the end",
    meaning: "Once faults end, either all writes of a batch are at their replicas, or none of \
        them is.",
};
pub(super) const CONCURRENT_STAY: Property = Property {
    name: "concurrent writes are kept",
    meaning: "If two writes are concurrent, the values of both are kept.",
};
pub(crate) const DELETED_STAYS: Property = Property {
    name: "deleted keys stay deleted",
    meaning: "A read returns no value that was deleted before the read began.",
};
pub(super) const SWEPT_STAYS: Property = Property {
    name: "no resurrection at a replica",
    meaning: "Once a replica has collected a tombstone, it never stores a value that the \
        tombstone had deleted.",
};
pub(super) const NEWER_WINS: Property = Property {
    name: "later writes win",
    meaning: "A write supersedes every write that returned before it began.",
    // The database does not guarantee this, because that would need synchronized clocks.
};

pub(crate) const LINEARIZABLE: Property = Property {
    name: "linearizable",
    meaning: "Transactions take effect at one moment between call and return.",
};
pub(crate) const SETTLED: Property = Property {
    name: "strictly linearizable",
    meaning: "A transaction that timed out is either seen by every later transaction, or never \
        takes effect.",
    // A transaction is later if it begins after the timeout.
};
pub(super) const ONCE: Property = Property {
    name: "a command has one result",
    meaning: "A command and its retries all get the same reply, unless its request id has \
        expired.",
    // If the id has expired, the reply says so.
};
pub(super) const ONE_MOMENT: Property = Property {
    name: "a command takes effect at one moment",
    meaning: "The completion records (stored replies) of all replicas agree on when a command \
        took effect.",
};
pub(super) const NEW: Property = Property {
    name: "fresh request ids do not expire",
    meaning: "A request id that is used for the first time is never refused as expired.",
    // That holds for an id of any age at a replica that has stored every version of the key.
};
pub(super) const GONE_STAYS: Property = Property {
    name: "collected proposals are not resumed",
    meaning: "No replica accepts a proposal of a value that is older than the tombstone that it \
        has collected.",
    // Such a proposal could bring a deleted value back.
};

pub(super) type View<'a, G = History> = Snapshot<'a, Variant<Database>, G>;

/// True if every read quorum includes a replica that has the newest acknowledged write.
pub(super) fn is_visible(snapshot: &View<'_>, cluster: Cluster) -> bool {
    let Some(acknowledged) = snapshot.ghost.acknowledged() else {
        return true;
    };
    let replicas = cluster.replicas();
    let has_it = |durable: &Durable| {
        let swept = durable.fences.get(&replicas).and_then(|fence| fence.swept);
        durable.table.cell(KEY).stamp().max(swept) >= Some(acknowledged)
    };
    let holders = snapshot
        .durable_states()
        .filter(|(node, durable)| replicas.contains(*node) && has_it(durable))
        .count();
    replicas.len() - holders < cluster.read.needed(replicas.len())
}

fn stamped<'a>(cells: impl IntoIterator<Item = &'a Cell>) -> Vec<(String, Stamp)> {
    let versions = cells.into_iter().filter_map(Cell::version);
    versions
        .filter_map(|version| Some((version.value.clone()?, version.stamp)))
        .collect()
}

/// The values on a disk, with their stamps. The scripts write each value only once, so a value
/// identifies its write.
pub(super) fn stamps_kept(durable: &Durable) -> Vec<(String, Stamp)> {
    stamped(durable.table.cells.values())
}

/// The values in a message, and their stamps.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the others carry no write of a client"
)]
pub(super) fn stamps_sent(message: &Message) -> Vec<(String, Stamp)> {
    match message {
        Message::Write { writes, .. } => stamped(writes.iter().map(|(_, cell)| cell)),
        Message::Data { cell, .. } => stamped([cell]),
        _ => Vec::new(),
    }
}

pub(super) fn only_replicas_have_it(
    nodes: &[&NodeState<Variant<Database>>],
    cluster: Cluster,
) -> bool {
    let mut nodes = (0..).map(NodeId).zip(nodes);
    nodes.all(|(id, node)| {
        let is_empty = |durable: &Durable| durable.table.cells.is_empty();
        cluster.replicas().contains(id) || node.durable().is_none_or(is_empty)
    })
}

/// The disks of the replicas.
fn replicas<'a>(snapshot: &View<'a>, cluster: Cluster) -> impl Iterator<Item = &'a Durable> {
    let disks = snapshot.durable_states();
    disks.filter_map(move |(node, durable)| cluster.replicas().contains(node).then_some(durable))
}

/// True if all replicas are equal.
pub(super) fn have_converged(snapshot: &View<'_>, cluster: Cluster) -> bool {
    let mut tables = replicas(snapshot, cluster).map(|durable| &durable.table);
    let first = tables.next();
    tables.all(|table| Some(table) == first)
}

/// True if all replicas have the newest write that was ever given a stamp.
pub(super) fn have_newest(snapshot: &View<'_>, cluster: Cluster) -> bool {
    let newest = snapshot
        .durable_states()
        .map(|(_, durable)| durable.time)
        .max();
    replicas(snapshot, cluster).all(|durable| {
        let stamp = durable.table.cell(KEY).stamp();
        Some(stamp.map_or_default(|stamp| stamp.time)) == newest
    })
}

/// True if the coordinator of a write is down, and exactly one replica has the write.
pub(super) fn has_orphaned_write(snapshot: &View<'_>) -> bool {
    let stamps: Vec<Stamp> = snapshot
        .durable_states()
        .filter_map(|(_, durable)| durable.table.cell(KEY).stamp())
        .collect();
    matches!(stamps[..], [only] if is_down(snapshot, only.writer))
}

/// True if a replica is down with an acknowledged write that only one running replica has.
pub(super) fn has_crashed_holder(snapshot: &View<'_>) -> bool {
    let has_write = |durable: &Durable| durable.table.has_value(KEY);
    let running_holders = snapshot
        .running()
        .filter(|(_, state)| has_write(&state.durable));
    snapshot.ghost.acknowledged().is_some()
        && crashed(snapshot).any(|(_, durable)| has_write(durable))
        && running_holders.count() == 1
}

/// True if a running replica has accepted a proposal whose coordinator is down, and no replica has
/// committed a value.
pub(super) fn has_orphaned_proposal<G: Ghost<Variant<Database>>>(snapshot: &View<'_, G>) -> bool {
    let is_orphaned = snapshot
        .running()
        .filter_map(|(_, state)| state.durable.promises.get(KEY)?.open_version())
        .any(|version| is_down(snapshot, version.stamp.writer));
    is_orphaned
        && snapshot
            .durable_states()
            .all(|(_, durable)| !durable.table.has_value(KEY))
}

/// True if a batch is half written: node 0 has the key `x` or node 1 has the key `y`, but not both.
pub(super) fn has_half_a_batch(snapshot: &View<'_>) -> bool {
    let has = |node, key| {
        let durable = snapshot.node(NodeId(node)).and_then(|node| node.durable());
        durable.is_some_and(|durable| durable.table.cells.contains_key(key))
    };
    has(0, KEY) != has(1, "y")
}

/// True if no replica has a value that is older than the tombstones that it has garbage-collected.
/// The model has only one key.
pub(super) fn nothing_comes_back(nodes: &[&NodeState<Variant<Database>>]) -> bool {
    let mut disks = nodes.iter().filter_map(|node| node.durable());
    disks.all(|durable| {
        let stamp = durable.table.cell(KEY).stamp();
        let mut swept = durable.fences.values().map(|fence| fence.swept);
        !durable.table.has_value(KEY) || swept.all(|swept| swept < stamp)
    })
}

/// True if some replica has collected tombstones.
pub(super) fn has_collected<G: Ghost<Variant<Database>>>(snapshot: &View<'_, G>) -> bool {
    let mut fences = snapshot
        .durable_states()
        .flat_map(|(_, durable)| durable.fences.values());
    fences.any(|fence| fence.swept.is_some())
}
