//! Pipelining: a leader sends entries before earlier ones are acknowledged (thesis §10.2.2).

use quorate_checker::check::{Check, SoundnessCheck};
use quorate_checker::variant::Mutation;
use quorate_machine::{Input, Outbox, State};
use quorate_protocols::consensus::raft::{FirstEntry, Flow, Message, Raft};

use super::bugs::{buggy, leader_mut};
use super::properties::A_LEADER_COMMITS;
use super::script::Op::Put;
use super::{Cluster, THREE, correct, obsolete, symmetric};

/// A cluster that allows two messages in flight, with one entry each.
const PIPELINED: Cluster = Cluster {
    batch: 1,
    flow: Flow::Pipelined { messages_max: 2 },
    ..THREE
};

const TWO_PIPELINED: Cluster = Cluster {
    members: 2,
    ..PIPELINED
};

pub(super) fn models() -> Vec<Check> {
    vec![Check::holds(|| {
        correct("pipelined", PIPELINED, &[&[Put("A"), Put("B")]]).describe(
            "three members, two terms; two commands, two messages ahead of one entry each",
        )
    })]
}

pub(super) fn bugs() -> Vec<Check> {
    vec![Check::violates(A_LEADER_COMMITS, || {
        let cluster = Cluster {
            first_entry: FirstEntry::NoOp,

            ..TWO_PIPELINED
        };
        let bug = Bug::InFlightNeverReset;
        buggy(bug, "in-flight-never-reset", cluster, &[])
            .describe("lost messages count as in flight forever, and nothing more is sent")
    })]
}

pub(super) fn soundness_checks() -> Vec<SoundnessCheck> {
    vec![
        obsolete(
            "obsolete with pipelining",
            TWO_PIPELINED,
            &[&[Put("A"), Put("B")]],
        ),
        symmetric(
            "symmetric with pipelining",
            TWO_PIPELINED,
            &[&[Put("A"), Put("B")]],
        ),
    ]
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    InFlightNeverReset,
}

impl Mutation<Raft> for Bug {
    fn modify_input(
        &self,
        _: &Raft,
        state: &mut State<Raft>,
        input: Input<Raft>,
        _: &mut Outbox<Raft>,
    ) -> Option<Input<Raft>> {
        if let Input::Message { from, message } = &input
            && let Message::Conflict { hint, .. } = message
            && *self == Self::InFlightNeverReset
        {
            let progress = leader_mut(state)?.progress.get_mut(from)?;
            progress.next = hint.index.max(progress.matching).next();
            return None;
        }
        Some(input)
    }
}
