//! The situations that a model must reach, or its properties would say little about them.

use quorate_checker::calls::Calls;
use quorate_checker::prelude::*;
use quorate_papers::cap_store::{Cap, Phase};

use super::KEY;
use super::properties::Model;
use crate::faults::{crashed, sometimes_cut_off};

/// True if some reply has a value, although the only put, which is request 1, has had no reply.
fn reads_unanswered_put(calls: &Calls<Cap>) -> bool {
    let operations = calls.operations();
    let mut records = operations.iter().filter_map(|one| one.reply);
    !calls.has_reply(1) && records.any(|record| record.value.is_some())
}

pub(super) fn reading_a_put_early(model: Model) -> Model {
    let name = "a get sees a put that has not returned";
    model.sometimes(observed(name), |seen| reads_unanswered_put(seen.ghost))
}

pub(super) fn giving_up_a_put(model: Model) -> Model {
    let name = "a put is given up, and takes effect";
    model.sometimes(observed(name), |seen| reads_unanswered_put(seen.ghost))
}

pub(super) fn writing_back(model: Model) -> Model {
    model.sometimes("a get writes its record back", |state| {
        let mut pending = state.running().flat_map(|(_, node)| &node.volatile.pending);
        pending.any(|(_, request)| !request.call.is_write() && request.phase == Phase::Store)
    })
}

pub(super) fn overlapping_puts(model: Model) -> Model {
    model.sometimes("one node has two puts under way", |state| {
        state.running().any(|(_, node)| {
            let pending = node.volatile.pending.values();
            pending.filter(|request| request.call.is_write()).count() == 2
        })
    })
}

pub(super) fn crashing_in_a_put(model: Model) -> Model {
    let name = "a crash leaves a put unanswered, and a get sees it";
    model.sometimes(name, |state| {
        // A client gives up its request if the node at which it waits crashes.
        reads_unanswered_put(state.ghost)
            && state.clients[0].waiting.is_none()
            && crashed(state).any(|(node, disk)| disk.record(KEY).version() == (1, node))
    })
}

pub(super) fn serving_without_a_node(model: Model) -> Model {
    let name = "a node is cut off, and the others serve a put and a get without it";
    sometimes_cut_off(model, name, |state, cut_off| {
        let mut disks = state.durable_states();
        state.ghost.has_reply(1)
            && state.ghost.has_reply(2)
            && disks.all(|(node, disk)| disk.records.is_empty() == (node == cut_off))
    })
}

/// Requires that a node that is cut off and another node each have a write of their own.
pub(super) fn diverging(model: Model) -> Model {
    let name = "both sides of a partition have accepted a write";
    sometimes_cut_off(model, name, |state, cut_off| {
        let writers: NodeSet = state
            .durable_states()
            .filter(|(node, disk)| disk.record(KEY).version() == (1, *node))
            .map(|(node, _)| node)
            .collect();
        writers.contains(cut_off) && writers.len() > 1
    })
}

pub(super) fn crashing_with_the_only_copy(model: Model) -> Model {
    let name = "a node crashes with the only copy of an acknowledged write";
    model.sometimes(name, |state| {
        // A write is acknowledged in the step that stores it.
        let mut others = state.running();
        crashed(state).any(|(_, disk)| !disk.records.is_empty())
            && others.all(|(_, node)| node.durable.records.is_empty())
    })
}
