//! A seeded bug that violates no other property in any model, but that the refinement check catches
//! at once.
//!
//! To lose a committed entry, the bug needs five members and three terms. But the step that counts
//! the old acknowledgement is already wrong with two members, where it can do no harm.

use quorate_checker::refinement::REFINES;
use quorate_protocols::consensus::raft::Message;

use super::abstraction::HasRaft;
use super::bounds::terms;
use super::clients::Op::Put;
use super::model::model;
use crate::common::prelude::*;

/// The bug, for Raft alone or for the `Server` that contains it.
pub(super) fn bug<M: HasRaft>() -> Bug<M> {
    Bug::<M>::new(
        "stale-acknowledgement",
        "a leader counts an acknowledgement from an earlier term",
    )
    .changes("replication::on_appended")
    .on_message(|node, _, message| {
        if let Message::Appended { term, .. } = message {
            *term = node.state.durable.term.max(*term);
        }
    })
}

pub(super) fn add(suite: &mut Suite) {
    let bounds = nodes(2).limit(terms(3)).client([Put("A")]);
    suite
        .table(model)
        .seed(bug())
        .breaks(REFINES, bounds)
        .long();
}
