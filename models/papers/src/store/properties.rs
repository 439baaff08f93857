//! The promises of the strong store, and the situations that its worlds must reach.

use std::collections::{BTreeMap, BTreeSet};

use quorate_checker::calls::{Calls, MachineOf, WorldOf};
use quorate_checker::property::Promise;
use quorate_checker::state::Snapshot;
use quorate_papers::store::{Call, Key, Phase, Record, Role, Store, Term, Value};

pub(super) const ONE_LEADER: Promise = Promise {
    name: "one leader per term",
    meaning: "No two nodes lead the same term.",
};
pub(super) const SURVIVES: Promise = Promise {
    name: "committed writes survive",
    meaning: "Each committed record, or a newer one, is on the disks of a majority.",
};
pub(super) const ONE_VALUE: Promise = Promise {
    name: "one value per version",
    meaning: "All records of a key that have the same term and version have the same value.",
};

type View<'a> = Snapshot<'a, MachineOf<Store>, Calls<Store>>;

/// Adds linearizability and the three properties above.
pub(super) fn safety(world: WorldOf<Store>) -> WorldOf<Store> {
    world
        .linearizable(|values: &mut BTreeMap<Key, Value>, call: Call| {
            execute(values.entry(call.key().clone()).or_default(), &call)
        })
        .always(ONE_LEADER, |world| {
            let mut seen = BTreeSet::new();
            terms_of_leaders(world).all(|term| seen.insert(term))
        })
        .always(SURVIVES, commits_are_on_a_majority)
        .always(ONE_VALUE, |world| {
            let mut values = BTreeMap::new();
            records(world).all(|(key, record)| {
                *values.entry((key, record.stamp())).or_insert(&record.value) == &record.value
            })
        })
}

/// One key of the sequential store that the replies are compared with. Returns the reply.
pub(super) fn execute(value: &mut Value, call: &Call) -> Value {
    match call {
        Call::Get(_) => value.clone(),
        Call::Delete(_) => value.take(),
        Call::CompareAndSwap { expected, .. } if expected != value => value.clone(),
        Call::CompareAndSwap { new, .. } | Call::Put(_, new) => value.replace(new.clone()),
    }
}

fn terms_of_leaders(world: &View<'_>) -> impl Iterator<Item = Term> {
    world
        .running()
        .filter(|(_, node)| matches!(node.volatile.role, Role::Leader { .. }))
        .map(|(_, node)| node.durable.term)
}

/// The records on all disks.
fn records<'a>(world: &View<'a>) -> impl Iterator<Item = (&'a Key, &'a Record)> {
    world.durable_states().flat_map(|(_, disk)| &disk.records)
}

fn commits_are_on_a_majority(world: &View<'_>) -> bool {
    let mut committed = records(world).filter(|(_, record)| record.is_committed);
    committed.all(|(key, record)| {
        let disks = world.durable_states();
        let holders = disks.filter(|(_, disk)| record.stamp() <= disk.record(key).stamp());
        2 * holders.count() > world.nodes().len()
    })
}

/// True if a leader works on a call, although another node leads a later term.
pub(super) fn deposed_leader_is_called(world: &View<'_>) -> bool {
    let latest = terms_of_leaders(world).max();
    world
        .running()
        .any(|(_, node)| !node.volatile.pending.is_empty() && Some(node.durable.term) < latest)
}

/// True if a leader has no record of a key that was committed in an earlier term.
pub(super) fn leader_lacks_a_commit(world: &View<'_>) -> bool {
    world.running().any(|(_, node)| {
        matches!(node.volatile.role, Role::Leader { .. })
            && records(world).any(|(key, record)| {
                record.is_committed
                    && record.term < node.durable.term
                    && !node.durable.records.contains_key(key)
            })
    })
}

/// True if a leader prepares a value again that an earlier leader has left uncommitted.
pub(super) fn leader_finishes_a_write(world: &View<'_>) -> bool {
    let mut pending = world.running().flat_map(|(_, it)| &it.volatile.pending);
    pending.any(|(_, operation)| match &operation.phase {
        Phase::Query => false,
        Phase::Prepare { record, .. } => records(world).any(|(_, old)| {
            !old.is_committed && old.term < record.term && old.value == record.value
        }),
    })
}

/// True if a leader prepares two records at once.
pub(super) fn prepares_overlap(world: &View<'_>) -> bool {
    world.running().any(|(_, node)| {
        let pending = node.volatile.pending.values();
        pending.filter(|it| it.phase != Phase::Query).count() > 1
    })
}

/// True if a committed record has a lower version than a record of an earlier term.
pub(super) fn term_beats_version(world: &View<'_>) -> bool {
    records(world).any(|(_, new)| {
        new.is_committed
            && records(world).any(|(_, old)| old.term < new.term && old.version > new.version)
    })
}
