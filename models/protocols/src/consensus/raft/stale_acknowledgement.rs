//! A seeded bug that violates no other property in any model, but that the refinement check catches
//! at once.
//!
//! To lose a committed entry, the bug needs five members and three terms. But the step that counts
//! the old acknowledgement is already wrong with two members, where it can do no harm.

use quorate_checker::check::Check;
use quorate_checker::refinement::REFINES;
use quorate_checker::variant::Mutation;
use quorate_machine::{Input, Outbox, State};
use quorate_protocols::consensus::raft::Message;

use super::abstraction::HasRaft;
use super::bugs::buggy;
use super::script::Op::Put;
use super::{Cluster, PAIR};

/// A seeded bug of Raft, and of the `Server` that contains it: `on_appended` does not test the
/// term of an acknowledgement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CountsStaleAcknowledgements;

impl<M: HasRaft> Mutation<M> for CountsStaleAcknowledgements {
    fn modifies_outputs(&self) -> bool {
        false
    }

    fn modify_input(
        &self,
        _: &M,
        state: &mut State<M>,
        mut input: Input<M>,
        _: &mut Outbox<M>,
    ) -> Option<Input<M>> {
        if let Input::Message {
            message: Message::Appended { term, .. },
            ..
        } = &mut input
        {
            *term = state.durable.term.max(*term);
        }
        Some(input)
    }
}

pub(super) fn bugs() -> Vec<Check> {
    vec![Check::violates(REFINES, || {
        let bug = CountsStaleAcknowledgements;
        let cluster = Cluster { terms: 3, ..PAIR };
        buggy(bug, "stale-acknowledgement", cluster, &[&[Put("A")]])
            .describe("a leader counts an acknowledgement from an earlier term")
    })]
}
