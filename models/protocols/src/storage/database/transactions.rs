//! Transactions without request ids, checked as operations on one linearizable register.

use quorate_protocols::storage::database::Call;
use quorate_protocols::values::kv::Operation;

mod bugs;
mod history;

pub(crate) use history::History;

use super::cluster::{self, DatabaseBounds, NEW_CALL, agreed, retries};
use super::properties::SETTLED;
use super::{KEY, Model, obsolete};
use crate::common::prelude::*;
use crate::common::properties::{LINEARIZABLE, RETURN_ONCE};

fn set_if_absent(value: &str) -> Operation {
    Operation::CompareAndSwap {
        key: KEY.into(),
        expected: None,
        new: value.into(),
    }
}

fn get() -> Operation {
    Operation::Get { key: KEY.into() }
}

/// A command without a request id.
pub(super) fn transact(call_id: CallId, now: u64, operation: Operation) -> Call {
    Call::Transact {
        call_id,
        now,
        request_id: None,
        operation,
    }
}

/// The transaction that is made once faults end, to check that the cluster serves again.
pub(crate) fn new_transaction() -> Call {
    let (key, value) = (KEY.into(), "Z".into());
    transact(NEW_CALL, NEW_CALL, Operation::Put { key, value })
}

/// Replicas at which a transaction gives up after one ballot, and a client that sets the key.
fn setter(replicas: usize) -> DatabaseBounds<Operation> {
    nodes(replicas)
        .set(agreed)
        .set(retries(0))
        .client([set_if_absent("A")])
}

/// Clients call two of the replicas.
fn model(bounds: &DatabaseBounds<Operation>) -> Model<History> {
    let mut ids = 0..;
    let calls = |_, script: &[Operation]| {
        let numbered = script.iter().zip(&mut ids);
        numbered
            .map(|(operation, id)| transact(id, 10, operation.clone()))
            .collect()
    };
    let model = cluster::model(bounds, History::default(), calls, new_transaction());
    obsolete::dropped(model)
        .contacts(NodeSet::first(2))
        .always(observed(LINEARIZABLE), |seen| {
            !seen.ghost.violations.of(LINEARIZABLE)
        })
        .always(observed(SETTLED), |seen| !seen.ghost.violations.of(SETTLED))
        .always(observed(RETURN_ONCE), |seen| {
            !seen.ghost.violations.of(RETURN_ONCE)
        })
        .sometimes(observed("a change is applied"), |seen| {
            seen.ghost.has_applied()
        })
}

pub(super) fn add(suite: &mut Suite) {
    let mut table = suite.table(|bounds| {
        model(bounds).sometimes(observed("what never returned is seen"), |seen| {
            seen.ghost.is_finished_by_another()
        })
    });
    table.holds("transactions", setter(3).client([set_if_absent("B")]));
    table
        .holds("serial-reads", setter(3).client([get(), get()]))
        .by_subsumption()
        .deep();
    table
        .holds(
            "serial-read-again",
            setter(3).set(retries(1)).client([get()]),
        )
        .by_subsumption()
        .deep();
    let (name, reader) = ("obsolete in transactions", setter(2).client([get()]));
    suite
        .table(model)
        .sound(SoundnessCheck::obsolete, name, reader);
    bugs::add(suite);
}
