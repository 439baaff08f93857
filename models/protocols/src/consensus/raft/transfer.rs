//! Transfers of the leadership (thesis §3.10). The transferee is always node 2.

use quorate_checker::prefix::N2;
use quorate_protocols::consensus::raft::{Call, Timer};

use super::Model;
use super::bounds::{RaftBounds, one_term, two_terms};
use super::bugs::{is_timeout_now, sends};
use super::clients::Op::{Put, Transfer};
use super::clients::any_call;
use super::model::{TIMER_FIRINGS_MAX, drop_obsolete, model, settings, without_old_entries};
use super::properties::{TRANSFER_ENDS, is_transferring};
use crate::common::prelude::*;

pub(super) const TRANSFERRED: &str = "a leadership is handed over";

fn transferring(bounds: &RaftBounds) -> Model {
    let model = model(bounds);
    let reads = settings(&model).reads;
    model
        .random_calls(move |draw| {
            if draw.rng.one_in(3) {
                let call_id = draw.id;
                return Call::Transfer { call_id, to: N2 };
            }
            any_call(draw, reads)
        })
        .recovers(TRANSFER_ENDS, TIMER_FIRINGS_MAX, |state| {
            !state
                .running()
                .any(|(_, node)| is_transferring(&node.volatile))
        })
        .sometimes(observed(TRANSFERRED), |seen| seen.ghost.has_transferred)
}

/// The nodes other than the transferee are symmetric.
fn reduced(model: Model) -> Model {
    drop_obsolete(model).symmetric(NodeSet::first(2))
}

pub(super) fn add(suite: &mut Suite) {
    let mut table = suite.table(transferring);
    let idle = || one_term(3).client([Transfer(N2)]);
    table
        .holds(
            "transfer",
            two_terms(3).client([Put("A")]).client([Transfer(N2)]),
        )
        .about("the transfer begins one more term")
        .with(|model| without_old_entries(reduced(model)));
    table
        .sound(
            SoundnessCheck::symmetric,
            "symmetric with a transfer",
            idle(),
        )
        .with(reduced);
    table
        .bug(
            "transfer-never-times-out",
            "a leader asks the transferee once, and waits for it without end",
        )
        .changes("transfer::on_transfer_timeout")
        .on_timer(|node, timer| {
            if *timer != Timer::Transfer {
                let mut outputs = node.run(Input::Timer(*timer));
                outputs.retain(|output| !sends(output, is_timeout_now));
                node.output(outputs);
            }
            Handling::Ignore
        })
        .breaks(TRANSFER_ENDS, idle());
}
