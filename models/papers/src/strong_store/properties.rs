//! The properties of the strong store, and the situations that its models must reach.

use std::collections::{BTreeMap, BTreeSet};

use quorate_checker::calls::{Calls, MachineOf, ModelOf};
use quorate_checker::property::Property;
use quorate_checker::state::Snapshot;
use quorate_papers::strong_store::{Call, Key, Phase, Record, Role, Store, Term, Value};

pub(super) const ONE_LEADER: Property = Property {
    name: "one leader per term",
    meaning: "No two nodes lead the same term.",
};
pub(super) const SURVIVES: Property = Property {
    name: "committed writes survive",
    meaning: "Each committed record, or a newer one, is on the disks of a majority.",
};
pub(super) const ONE_VALUE: Property = Property {
    name: "one value per version",
    meaning: "All records of a key that have the same term and version have the same value.",
};

type View<'a> = Snapshot<'a, MachineOf<Store>, Calls<Store>>;

/// Adds linearizability and the three properties above.
pub(super) fn safety(model: ModelOf<Store>) -> ModelOf<Store> {
    model
        .linearizable(|values: &mut BTreeMap<Key, Value>, call: Call| {
            execute(values.entry(call.key().clone()).or_default(), &call)
        })
        .always(ONE_LEADER, |model| {
            let mut seen = BTreeSet::new();
            terms_of_leaders(model).all(|term| seen.insert(term))
        })
        .always(SURVIVES, commits_are_on_a_majority)
        .always(ONE_VALUE, |model| {
            let mut values = BTreeMap::new();
            records(model).all(|(key, record)| {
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

fn terms_of_leaders(model: &View<'_>) -> impl Iterator<Item = Term> {
    model
        .running()
        .filter(|(_, node)| matches!(node.volatile.role, Role::Leader { .. }))
        .map(|(_, node)| node.durable.term)
}

/// The records on all disks.
fn records<'a>(model: &View<'a>) -> impl Iterator<Item = (&'a Key, &'a Record)> {
    model.durable_states().flat_map(|(_, disk)| &disk.records)
}

fn commits_are_on_a_majority(model: &View<'_>) -> bool {
    let mut committed = records(model).filter(|(_, record)| record.is_committed);
    committed.all(|(key, record)| {
        let disks = model.durable_states();
        let holders = disks.filter(|(_, disk)| record.stamp() <= disk.record(key).stamp());
        2 * holders.count() > model.nodes().len()
    })
}

/// True if a leader works on a client request, although another node leads a later term.
pub(super) fn deposed_leader_is_called(model: &View<'_>) -> bool {
    let latest = terms_of_leaders(model).max();
    model
        .running()
        .any(|(_, node)| !node.volatile.pending.is_empty() && Some(node.durable.term) < latest)
}

/// True if a leader has no record of a key that was committed in an earlier term.
pub(super) fn leader_lacks_a_commit(model: &View<'_>) -> bool {
    model.running().any(|(_, node)| {
        matches!(node.volatile.role, Role::Leader { .. })
            && records(model).any(|(key, record)| {
                record.is_committed
                    && record.term < node.durable.term
                    && !node.durable.records.contains_key(key)
            })
    })
}

/// True if a leader prepares a value again that an earlier leader has left uncommitted.
pub(super) fn leader_finishes_a_write(model: &View<'_>) -> bool {
    let mut pending = model.running().flat_map(|(_, node)| &node.volatile.pending);
    pending.any(|(_, operation)| match &operation.phase {
        Phase::Query => false,
        Phase::Prepare { record, .. } => records(model).any(|(_, old)| {
            !old.is_committed && old.term < record.term && old.value == record.value
        }),
    })
}

/// True if a leader prepares two records at once.
pub(super) fn prepares_overlap(model: &View<'_>) -> bool {
    model.running().any(|(_, node)| {
        let pending = node.volatile.pending.values();
        pending
            .filter(|operation| operation.phase != Phase::Query)
            .count()
            > 1
    })
}

/// True if a committed record has a lower version than a record of an earlier term.
pub(super) fn term_beats_version(model: &View<'_>) -> bool {
    records(model).any(|(_, new)| {
        new.is_committed
            && records(model).any(|(_, old)| old.term < new.term && old.version > new.version)
    })
}
