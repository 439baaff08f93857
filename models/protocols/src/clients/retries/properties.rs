//! The properties of the service, and the model that has them.

use quorate_protocols::clients::retries::{
    BreakerLimits, Call, Event, Outcome, RetryLimits, Service, Stage,
};

use super::history::{
    CLOSED_BY, DECLINED, FEW_PROBES, History, NOBODY_SHED, ONE_REQUEST, ONE_RESULT, OPEN, PAID,
    Reached, SHARES,
};
use super::requests::{Op, add, any_call};
use super::{refinement, state_view};
use crate::common::prelude::*;
use crate::common::properties::{CALLS_RETURN, EXECUTED_ONCE, SERVES_WHILE_PARTITION};

pub(super) const FILLS: Property = Property {
    name: "the budget fills",
    meaning: "Once faults end, the retry budget grows until it can pay for a retry.",
};
pub(super) const NOTHING_LEFT: Property = Property {
    name: "no permit leaks",
    meaning: "Once faults end, all calls end, the bulkhead empties, and the breaker admits an \
        attempt.",
};

pub(super) const SERVER: NodeId = NodeId(0);

/// The maximum number of timers that may fire between the last fault and the goal of a liveness
/// property: one for each attempt, and one for each time that the breaker opens.
const ROUNDS: u32 = 12;

pub(super) type Model = ClusterModel<Variant<Service>, History>;

/// A node without retries, whose other limits are never reached.
fn plain(me: NodeId) -> Service {
    Service {
        retry: RetryLimits {
            attempts_max: 1,
            earned_percent: 0,
            saved_percent_max: 0,
            granted_percent: 0,
            wait_ms: 50,
            wait_ms_max: 200,
        },
        breaker: BreakerLimits {
            failures_max: 9,
            probes_max: 1,
            cool_ms: 500,
        },
        share: 9,
        ..Service::new(me)
    }
}

/// The model of a row, with all properties that every model has.
pub(super) fn model(bounds: &Bounds<Service, Op>) -> Model {
    let callers = bounds.all().difference(SERVER.into());
    let mut ids = 0..;
    let mut model = bounds
        .model(
            History::new(bounds.configured(plain(SERVER))),
            |me| bounds.variant(plain(me)),
            |_, script| {
                script
                    .iter()
                    .zip(&mut ids)
                    .map(|(op, id)| op.call(id))
                    .collect()
            },
        )
        .state_view(state_view::draw)
        .contacts(callers)
        .random_calls(any_call)
        // The other limits are tiny already, and the history variable relies on their values.
        .random_settings(|rng, service| service.records_max = rng.any_of(&[1, 2, 3]))
        .refines(refinement());
    let once = EXECUTED_ONCE
        .means("No request is executed twice, and every executed request was made by a client.");
    let of_server = [once, ONE_RESULT, ONE_REQUEST];
    let of_callers = [OPEN, FEW_PROBES, CLOSED_BY, SHARES, NOBODY_SHED, PAID];
    for property in of_server.into_iter().chain(of_callers) {
        model = model.always(observed(property), move |seen| {
            !seen.ghost.violations.of(property)
        });
    }
    let calls_end = CALLS_RETURN.means("Once faults end, every call at a live caller ends.");
    model
        .recovers(of_clients(calls_end), ROUNDS, nobody_waits)
        .recovers_with(NOTHING_LEFT, ROUNDS, nothing_is_left, |suffix| {
            suffix
                .without_history()
                .despite_if_any(callers.len() - 1, callers)
                .then_serves(callers, new_call(), is_result)
        })
        .sometimes(observed("all that was asked is done"), |seen| {
            let mut calls = seen.ghost.calls.values();
            !seen.ghost.calls.is_empty()
                && calls.all(|(_, request)| seen.ghost.executed.contains_key(&request.request_id))
        })
}

/// The call that must be served once faults end. The server may have no room left for its client,
/// but the call acknowledges all earlier requests.
fn new_call() -> Call {
    add(1, 99, 0).acknowledging(99).call(99)
}

fn is_result(event: &Event) -> bool {
    matches!(event, Event::Returned { outcome, .. } if matches!(outcome, Outcome::Done(_)))
}

fn nothing_is_left(snapshot: &Snapshot<'_, Variant<Service>, History>) -> bool {
    snapshot.running().all(|(_, state)| {
        let volatile = &state.volatile;
        let admits = match volatile.breaker.stage {
            Stage::Closed { .. } => true,
            Stage::Open => false,
            Stage::HalfOpen { probes } => probes == 0,
        };
        admits && volatile.pending.is_empty() && volatile.bulkhead.total() == 0
    })
}

/// Adds the property for partitions that last: each one that cuts one link or isolates one node.
pub(super) fn under_partitions(model: Model) -> Model {
    let nodes = NodeSet::first(model.len());
    model.tolerates_partitions(
        SERVES_WHILE_PARTITION.means(
            "While a partition lasts, all calls end, and a caller that reaches the server gets a \
             result.",
        ),
        Duration::from_secs(3),
        Partition::partial(nodes),
        |snapshot, _| nothing_is_left(snapshot),
        |suffix, partition| {
            let connected = connected_to(SERVER, nodes, partition);
            if connected.is_empty() {
                return suffix.without_history();
            }
            suffix
                .without_history()
                .then_serves(connected, new_call(), is_result)
        },
    )
}

/// Adds the property that every caller's budget grows until it can pay for a retry, even if no
/// client calls.
pub(super) fn fills(model: Model) -> Model {
    model.recovers(FILLS, ROUNDS, |snapshot| {
        let mut nodes = snapshot.nodes();
        nodes.all(|node| {
            node.up()
                .is_some_and(|state| state.volatile.budget.can_pay())
        })
    })
}

/// Adds the property that declined requests are not executed. The model must decline some request.
pub(super) fn declines(model: Model) -> Model {
    let model = model
        .with_ghost(|ghost| ghost.declined = Some(BTreeSet::new()))
        .always(observed(DECLINED), |seen| {
            !seen.ghost.violations.of(DECLINED)
        });
    reaching("a request is declined", Reached::Declined)(model)
}

/// Requires that some run reaches a situation.
pub(super) fn reaching(name: &'static str, what: Reached) -> impl Fn(Model) -> Model {
    move |model| {
        model.sometimes(observed(name), move |seen| {
            seen.ghost.reached.contains(&what)
        })
    }
}
