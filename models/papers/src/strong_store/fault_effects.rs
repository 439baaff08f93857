//! The typical effects of faults, which the models that are named after a fault must reach.

use quorate_checker::prelude::*;
use quorate_papers::strong_store::{Disk, Memory, Phase, Role, Store};

use crate::faults::{crashed, sometimes_cut_off};

fn leads(memory: &Memory) -> bool {
    matches!(memory.role, Role::Leader { .. })
}

fn has_commit(disk: &Disk) -> bool {
    disk.records.values().any(|record| record.is_committed)
}

pub(super) fn restarting_a_leader(model: ModelOf<Store>) -> ModelOf<Store> {
    model.sometimes("a leader restarts with its committed write", |state| {
        // Only a crash ends a leadership within its term.
        state.nodes().all(|node| {
            node.up().is_some_and(|node| {
                !leads(&node.volatile) && node.durable.term == 1 && has_commit(&node.durable)
            })
        })
    })
}

pub(super) fn replacing_a_crashed_leader(model: ModelOf<Store>) -> ModelOf<Store> {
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

pub(super) fn crashing_a_majority(model: ModelOf<Store>) -> ModelOf<Store> {
    model.sometimes("all nodes that have a committed write crash", |state| {
        crashed(state).any(|(_, disk)| has_commit(disk))
            && state
                .running()
                .all(|(_, node)| node.durable.records.is_empty())
    })
}

pub(super) fn blocking_a_cut_off_leader(model: ModelOf<Store>) -> ModelOf<Store> {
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
