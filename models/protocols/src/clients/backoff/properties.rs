//! The properties of back-off, and the model that has them.

use quorate_protocols::clients::backoff::client::Request;
use quorate_protocols::clients::backoff::{Backoff, Call, Event};

use super::history::{ALONE, BOUNDED, DOUBLINGS_MAX, History};
use super::state_view;
use crate::common::prelude::*;
use crate::common::properties::{EXECUTED_ONCE, SERVES_WHILE_PARTITION};

pub(super) const SERVED: Property = Property {
    name: "everyone is served",
    meaning: "Once faults end, every client's request is executed and answered.",
};
pub(super) const SERVED_IF_FAIR: Property = Property {
    name: "everyone is served on every fair run",
    meaning: "On every fair run, every client's request is answered.",
    // This holds only if there is a single client, because a fair schedule may let the retries of
    // two clients overlap forever.
};
pub(super) const OVERLAPS_END: Property = Property {
    name: "overlaps end",
    meaning: "Once faults end, clients whose requests overlapped get their answers.",
};

pub(super) const SERVER: NodeId = NodeId(0);

/// The maximum number of timers that may fire between the last fault and the goal of a liveness
/// property. Each slot takes one timer for each client and one for the server.
const ROUNDS: u32 = 60;

pub(super) type Model = ClusterModel<Variant<Backoff>, History>;

/// The model of a row, with all properties that every model has.
pub(super) fn model(bounds: &Bounds<Backoff, Request>) -> Model {
    let backoff = |me| Backoff {
        doublings_max: DOUBLINGS_MAX,
        ..Backoff::new(me)
    };
    let contacts = bounds.all().difference(SERVER.into());
    let mut model = bounds
        .model_of_machine(History::default(), backoff)
        .state_view(state_view::draw)
        .contacts(contacts)
        .random_calls(|draw| Call { call_id: draw.id });
    for property in [ALONE, EXECUTED_ONCE, BOUNDED] {
        model = model.always(observed(property), move |seen| {
            !seen.ghost.violations.of(property)
        });
    }
    model
        .recovers_with(
            SERVED,
            ROUNDS,
            |state| nobody_waits(state.clients),
            |suffix| {
                suffix
                    .without_history()
                    .despite_if_any(contacts.len() - 1, contacts)
            },
        )
        .recovers(OVERLAPS_END, ROUNDS, |snapshot| {
            !snapshot.ghost.overlapped || nobody_waits(snapshot.clients)
        })
}

/// Requires liveness on every weakly fair run.
pub(super) fn on_fair_runs(model: Model) -> Model {
    model.eventually(of_clients(SERVED_IF_FAIR), nobody_waits)
}

/// Adds the property for partitions that last: each one that cuts one link or isolates one node,
/// and leaves a client connected to the server.
pub(super) fn under_partitions(model: Model) -> Model {
    let nodes = NodeSet::first(model.len());
    let connected = move |partition: &Partition| connected_to(SERVER, nodes, partition);
    let mut partitions = Partition::partial(nodes);
    partitions.retain(|partition| !connected(partition).is_empty());
    model.tolerates_partitions(
        // A new request at such a client is answered too.
        SERVES_WHILE_PARTITION.means(
            "While a partition lasts, every client that still reaches the server gets its answer.",
        ),
        Duration::from_secs(1),
        partitions,
        move |state, partition| {
            let mut clients = state
                .running()
                .filter(|(id, _)| connected(partition).contains(*id));
            clients.all(|(_, node)| node.volatile.call.is_none())
        },
        |suffix, partition| {
            suffix.without_history().then_serves(
                connected(partition),
                Call { call_id: 99 },
                |event| matches!(event, Event::Returned { call_id: 99 }),
            )
        },
    )
}

/// Requires a crash after which a client repeats a request that the server has executed.
pub(super) fn crashing_before_an_answer(model: Model) -> Model {
    let name = "the server crashes after it has executed a request whose client still waits";
    model.sometimes(name, |snapshot| {
        is_down(snapshot, SERVER)
            && snapshot.running().any(|(client, state)| {
                let call = state.volatile.call.as_ref();
                call.is_some_and(|(call_id, _)| snapshot.ghost.done.contains(&(client, *call_id)))
            })
    })
}
