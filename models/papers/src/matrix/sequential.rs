//! Sequential consistency: Lamport, *How to Make a Multiprocessor Computer That Correctly Executes
//! Multiprocess Programs*, IEEE Transactions on Computers C-28(9), 1979.

use std::collections::BTreeMap;

use quorate_checker::calls::{Calls, OfCalls as _, OperationOf};
use quorate_checker::explanation::Evidence;
use quorate_papers::cap_store::{Cap, Key};

use crate::cap_store::properties::apply;

/// As [`is_sequential`], with all replies as the evidence.
pub(super) fn sequential_consistency(calls: &Calls<Cap>) -> Result<(), Evidence> {
    if is_sequential(calls) {
        return Ok(());
    }
    let mut returned = calls.operations();
    returned.retain(|one| one.reply.is_some());
    let ids = returned.iter().map(|one| Calls::<Cap>::id_of(one.id));
    let sentence =
        "No order of the calls that keeps each client's own order explains these replies.";
    Err(Evidence::from(sentence.to_owned()).with_calls(ids))
}

/// True if there is one order of the requests in which every get returns the latest put, and the
/// requests of each client keep their order. The order must contain every request that has
/// returned. A request without a reply may take effect at any time, or never. `calls` must have
/// recorded their clients.
pub fn is_sequential(calls: &Calls<Cap>) -> bool {
    can_follow(&BTreeMap::new(), &calls.operations(), calls)
}

/// True if the client requests in `rest` have such an order, on a store that begins with `values`.
/// Tries all orders, which is quick enough for the few requests of a model.
fn can_follow(
    values: &BTreeMap<Key, String>,
    rest: &[OperationOf<'_, Cap>],
    calls: &Calls<Cap>,
) -> bool {
    let returned = || rest.iter().filter(|one| one.reply.is_some());
    if returned().next().is_none() {
        return true;
    }
    rest.iter().any(|next| {
        let mut values = values.clone();
        let value = apply(&mut values, next.call);
        let fits = next.reply.is_none_or(|record| {
            let mut own = returned()
                .filter(|operation| calls.client_of(operation.id) == calls.client_of(next.id));
            record.value == value && own.all(|operation| next.called_at <= operation.called_at)
        });
        let mut others = rest.to_vec();
        others.retain(|operation| operation.id != next.id);
        fits && can_follow(&values, &others, calls)
    })
}
