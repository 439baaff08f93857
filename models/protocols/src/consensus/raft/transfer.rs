//! Transfers of the leadership (thesis §3.10). The transferee is always node 2.

use quorate_checker::check::{Check, SoundnessCheck};
use quorate_checker::scope::observed;
use quorate_checker::variant::{Make, Mutation, Variant};
use quorate_machine::{Input, Machine as _, NodeId, NodeSet, Outbox, Output, State};
use quorate_protocols::consensus::raft::{Call, Message, Raft, Timer};

use super::history::History;
use super::properties::{self, TRANSFER_ENDS};
use super::script::Op::Put;
use super::script::Script;
use super::{
    Cluster, INDIRECTLY, Model, ONE_TERM, OVERWRITTEN, THREE, TIMER_FIRINGS_MAX, any_call,
    drop_obsolete, model,
};
use crate::common::prelude::with;

pub(super) const TRANSFERRED: &str = "a leadership is handed over";

fn transferring(name: &str, cluster: Cluster, clients: &[Script], make: Make<'_, Raft>) -> Model {
    let call_id = 100;
    let to = NodeId(2);
    model::<History>(name, cluster, clients, make)
        .client([Call::Transfer { call_id, to }])
        .random_calls(move |draw| {
            if draw.rng.one_in(3) {
                return Call::Transfer {
                    call_id: draw.id,
                    to,
                };
            }
            any_call(draw, cluster)
        })
        .recovers(TRANSFER_ENDS, TIMER_FIRINGS_MAX, |snapshot| {
            !snapshot
                .running()
                .any(|(_, state)| properties::is_transferring(&state.volatile))
        })
        .sometimes(observed(TRANSFERRED), |seen| seen.ghost.has_transferred)
}

/// A model of the correct machine. The nodes other than the transferee are symmetric.
fn correct(name: &str, cluster: Cluster, clients: &[Script]) -> Model {
    let model = transferring(name, cluster, clients, &Variant::correct);
    drop_obsolete(model, cluster).symmetric(NodeSet::first(2))
}

pub(super) fn models() -> Vec<Check> {
    vec![Check::holds(|| {
        correct("transfer", THREE, &[&[Put("A")]])
            .describe(
                "three members, two terms and one more; a command, and a transfer of the \
                 leadership",
            )
            .except(OVERWRITTEN)
            .except(INDIRECTLY)
    })]
}

pub(super) fn bugs() -> Vec<Check> {
    vec![Check::violates(TRANSFER_ENDS, || {
        transferring(
            "transfer-never-times-out",
            ONE_TERM,
            &[],
            &with(Bug::TransferNeverTimesOut),
        )
        .describe("a leader asks the transferee once, and waits for it without end")
    })]
}

pub(super) fn soundness_checks() -> Vec<SoundnessCheck> {
    vec![SoundnessCheck::symmetric(
        "symmetric with a transfer",
        || correct("", ONE_TERM, &[]),
    )]
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    TransferNeverTimesOut,
}

impl Mutation<Raft> for Bug {
    fn modify_input(
        &self,
        correct: &Raft,
        state: &mut State<Raft>,
        input: Input<Raft>,
        out: &mut Outbox<Raft>,
    ) -> Option<Input<Raft>> {
        match (self, input) {
            (Self::TransferNeverTimesOut, Input::Timer(Timer::Transfer)) => None,
            (Self::TransferNeverTimesOut, Input::Timer(timer)) => {
                let mut inner = out.nested();
                correct.on_timer(state, timer, &mut inner);
                for output in inner.drain() {
                    let is_repeated = matches!(
                        output,
                        Output::Send {
                            message: Message::TimeoutNow { .. },
                            ..
                        }
                    );
                    if !is_repeated {
                        out.push(output);
                    }
                }
                None
            }
            (_, input) => Some(input),
        }
    }
}
