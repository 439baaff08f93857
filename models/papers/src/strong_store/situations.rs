//! The situations that a model must reach, or its properties would say little about them. Most are
//! the typical effects of a fault.

use quorate_papers::strong_store::{Disk, Memory, Phase, Role};

use super::properties::{Model, View, leaders, records};
use crate::faults::{crashed, sometimes_cut_off};

fn leads(memory: &Memory) -> bool {
    matches!(memory.role, Role::Leader { .. })
}

fn has_commit(disk: &Disk) -> bool {
    disk.records.values().any(|record| record.is_committed)
}

pub(super) fn restarting_a_leader(model: Model) -> Model {
    model.sometimes("a leader restarts with its committed write", |state| {
        // Only a crash ends a leadership within its term.
        state.nodes().all(|node| {
            node.up().is_some_and(|node| {
                !leads(&node.volatile) && node.durable.term == 1 && has_commit(&node.durable)
            })
        })
    })
}

pub(super) fn replacing_a_crashed_leader(model: Model) -> Model {
    let name = "a leader crashes with a write that nobody else has, and another is elected";
    model.sometimes(name, |state| {
        let others = || state.running().map(|(_, node)| node);
        crashed(state).any(|(_, old)| {
            !old.records.is_empty()
                && others().all(|node| node.durable.records.is_empty())
                && others().any(|new| leads(&new.volatile) && new.durable.term > old.term)
        })
    })
}

pub(super) fn keeping_a_commit(model: Model) -> Model {
    let name = "a write is committed, and the next leader commits it again";
    model.sometimes(name, |state| {
        let all = || records(state).map(|(_, _, record)| record);
        let committed = || all().filter(|record| record.is_committed);
        committed().any(|old| committed().any(|new| old.term < new.term && old.value == new.value))
    })
}

pub(super) fn crashing_a_majority(model: Model) -> Model {
    model.sometimes("all nodes that have a committed write crash", |state| {
        crashed(state).any(|(_, disk)| has_commit(disk))
            && state
                .running()
                .all(|(_, node)| node.durable.records.is_empty())
    })
}

pub(super) fn blocking_a_cut_off_leader(model: Model) -> Model {
    let name = "a leader is cut off with a write that it cannot commit";
    sometimes_cut_off(model, name, |state, cut_off| {
        let mut pending = state
            .running()
            .flat_map(|(_, node)| node.volatile.pending.values());
        let mut disks = state.durable_states();
        pending.any(|operation| operation.phase != Phase::Query)
            && disks.all(|(node, disk)| disk.records.is_empty() != (node == cut_off))
    })
}

pub(super) fn changing_leaders(model: Model) -> Model {
    model
        .sometimes("a deposed leader is called", deposed_leader_is_called)
        .sometimes(
            "a new leader lacks a committed write",
            leader_lacks_a_commit,
        )
        .sometimes(
            "a new leader finishes a prepared write",
            leader_finishes_a_write,
        )
}

/// True if a leader works on a client request, although another node leads a later term.
fn deposed_leader_is_called(state: &View<'_>) -> bool {
    let latest = leaders(state).map(|(_, term)| term).max();
    state
        .running()
        .any(|(_, node)| !node.volatile.pending.is_empty() && Some(node.durable.term) < latest)
}

/// True if a leader has no record of a key that was committed in an earlier term.
fn leader_lacks_a_commit(state: &View<'_>) -> bool {
    state.running().any(|(_, node)| {
        leads(&node.volatile)
            && records(state).any(|(_, key, record)| {
                record.is_committed
                    && record.term < node.durable.term
                    && !node.durable.records.contains_key(key)
            })
    })
}

/// True if a leader prepares a value again that an earlier leader has left uncommitted.
fn leader_finishes_a_write(state: &View<'_>) -> bool {
    let mut pending = state.running().flat_map(|(_, node)| &node.volatile.pending);
    pending.any(|(_, operation)| match &operation.phase {
        Phase::Query => false,
        Phase::Prepare { record, .. } => records(state).any(|(_, _, old)| {
            !old.is_committed && old.term < record.term && old.value == record.value
        }),
    })
}

/// Requires a leader to prepare two records at once.
pub(super) fn overlapping_prepares(model: Model) -> Model {
    model.sometimes("a call builds on an uncommitted record", |state| {
        state.running().any(|(_, node)| {
            let pending = node.volatile.pending.values();
            pending.filter(|one| one.phase != Phase::Query).count() > 1
        })
    })
}

pub(super) fn losing_a_version(model: Model) -> Model {
    let name = "a version is lost to a lower one that a later term commits";
    model.sometimes(name, |state| {
        let all = || records(state).map(|(_, _, record)| record);
        all().any(|new| {
            new.is_committed && all().any(|old| old.term < new.term && old.version > new.version)
        })
    })
}
