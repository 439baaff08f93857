//! Models of transactions during ring changes: node 3 joins, node 1 loses the key, and node 2 has
//! the log.
//!
//! The *change* is the join of node 3. A *proposal* is the value that a transaction proposes by
//! Paxos. The lists of steps are *prefixes*: fixed steps that run before the search begins.

use quorate_checker::prefix::{
    N0, N1, N2, N3, Pattern, PrefixStep, client_calls, deliver, fire, pattern,
};
use quorate_protocols::storage::database;
use quorate_protocols::storage::rebalance::client::Request;
use quorate_protocols::storage::rebalance::{Call, Log, Message, Step, Timer};

use super::cluster::{RingBounds, calls_at, changing, factor, get, log, ready_is_lost};
use super::obsolete::{reduced, with_idle_deliveries};
use super::{in_database, join};
use crate::common::prelude::*;
use crate::common::properties::LINEARIZABLE;
use crate::storage::database::KEY;
use crate::storage::database::cluster::agreed;
use crate::storage::database::properties::SETTLED;
use crate::storage::database::transactions::History;

type Model = super::Model<History>;

/// The log's message that the change is announced.
const ANNOUNCEMENT: Pattern<Message> =
    pattern!(Message::Learn { stage, .. } if stage.step == Step::Announced);

/// Node 1 asks for the change, and then begins a transaction, whose ballot a majority promises.
const PREPARED: &[PrefixStep<Message, Timer>] = &[
    client_calls(0, N1),
    client_calls(0, N1),
    deliver(N1, N2, database!(Prepare { .. })),
    deliver(N2, N1, database!(Promised { .. })),
];

/// Node 2 accepts the proposal of node 1, so that the proposal is chosen.
const CHOSEN: &[PrefixStep<Message, Timer>] = &[deliver(N1, N2, database!(Propose { .. }))];

/// Node 0 asks for the change, and the log receives the request.
const PROPOSED: &[PrefixStep<Message, Timer>] = &[
    client_calls(0, N0),
    deliver(N0, N2, pattern!(Message::Propose { .. })),
];

/// The change is announced, and the joining node streams its keys.
const STREAMED: &[PrefixStep<Message, Timer>] = &[
    deliver(N2, N0, ANNOUNCEMENT),
    deliver(N2, N3, ANNOUNCEMENT),
    deliver(N3, N0, pattern!(Message::Pull { .. })),
    deliver(N3, N2, pattern!(Message::Pull { .. })),
    deliver(N0, N3, pattern!(Message::Chunk { .. })),
    deliver(N2, N3, pattern!(Message::Chunk { .. })),
];

/// Node 2 alone has accepted a proposal. A later ballot finishes an earlier proposal of node 1, and
/// a client reads its value. Then the log receives the request for the change.
const SUPERSEDED: &[PrefixStep<Message, Timer>] = &[
    client_calls(0, N1),
    client_calls(0, N1),
    deliver(
        N1,
        N0,
        database!(Prepare { operation, .. } if operation.number == 0),
    ),
    deliver(
        N0,
        N1,
        database!(Promised { operation, .. } if operation.number == 0),
    ),
    client_calls(1, N2),
    deliver(N2, N0, database!(Prepare { .. })),
    deliver(N0, N2, database!(Promised { .. })),
    deliver(
        N1,
        N0,
        database!(Propose { operation, .. } if operation.number == 0),
    ),
    deliver(N0, N1, database!(Preempted { .. })),
    fire(N1, pattern!(Timer::Database(database::Timer::Retry(_)))),
    client_calls(0, N1),
    deliver(
        N1,
        N0,
        database!(Prepare { operation, .. } if operation.number == 1),
    ),
    deliver(
        N0,
        N1,
        database!(Promised { operation, .. } if operation.number == 1),
    ),
    deliver(
        N1,
        N0,
        database!(Propose { operation, .. } if operation.number == 1),
    ),
    deliver(
        N0,
        N1,
        database!(Accepted { operation, .. } if operation.number == 1),
    ),
    deliver(
        N1,
        N0,
        database!(Commit { operation, .. } if operation.number == 1),
    ),
    deliver(
        N0,
        N1,
        database!(Committed { operation, .. } if operation.number == 1),
    ),
    deliver(N1, N2, pattern!(Message::Propose { .. })),
];

const READY: &[PrefixStep<Message, Timer>] = &[deliver(N3, N2, pattern!(Message::Ready { .. }))];

/// The log receives the request of node 1 for the change.
const REQUESTED: &[PrefixStep<Message, Timer>] =
    &[deliver(N1, N2, pattern!(Message::Propose { .. }))];

fn set_if_absent(value: &str) -> Request {
    Request::CompareAndSwap {
        key: KEY.into(),
        expected: None,
        new: value.into(),
    }
}

/// Four nodes, and a client that calls `contact` to ask for the change and then to set the key.
fn setter(contact: NodeId, then: Option<Request>) -> RingBounds {
    let script = [join(3), set_if_absent("A")].into_iter().chain(then);
    nodes(4)
        .set(in_database(agreed))
        .set(log(Log::Node(N2)))
        .client_at(contact, script)
}

/// A proposal that the old replicas have chosen, but that no client has seen, competes with
/// transactions at the new replicas.
fn after_choice(model: Model) -> Model {
    model.begins_after(
        "n1 and n2 accept a proposal, the join is announced, and n3 streams its keys",
        &[PREPARED, CHOSEN, REQUESTED, STREAMED].concat(),
    )
}

/// A superseded proposal must not be finished by replicas that know nothing of the later ballot.
pub(super) fn superseded() -> RingBounds {
    setter(N1, Some(get()))
        .limit(calls_at(2))
        .client([set_if_absent("B"), get()])
}

pub(super) fn after_superseding(model: Model) -> Model {
    model.begins_after(
        "a proposal that only n2 has accepted is superseded, n3 streams its keys, and the log \
         switches reads",
        &[SUPERSEDED, STREAMED, READY].concat(),
    )
}

/// A node that knows of no change continues its transaction, while the new replicas run another
/// transaction.
pub(super) fn continued() -> RingBounds {
    setter(N1, None)
        .limit(calls_at(2))
        .client([set_if_absent("B")])
}

pub(super) fn after_promise(model: Model) -> Model {
    model.begins_after(
        "n2 promises a ballot of n1, the join is announced, and n3 streams its keys",
        &[PREPARED, REQUESTED, STREAMED].concat(),
    )
}

/// A transaction runs when the joining node has its keys, but does not serve reads yet.
pub(super) fn during_switch() -> RingBounds {
    setter(N0, None).limit(calls_at(2)).client([get()])
}

pub(super) fn after_stream(model: Model) -> Model {
    model.begins_after(
        "the join is announced, n3 streams its keys, and the log switches reads",
        &[PROPOSED, STREAMED, READY].concat(),
    )
}

pub(super) fn model(bounds: &RingBounds) -> Model {
    changing(bounds, History::default())
        .always(observed(LINEARIZABLE), |seen| {
            !seen.ghost.calls.violations.of(LINEARIZABLE)
        })
        .always(observed(SETTLED), |seen| {
            !seen.ghost.calls.violations.of(SETTLED)
        })
        .sometimes(
            observed("the ring has changed, and a transaction is decided"),
            |seen| seen.ghost.is_crossed,
        )
}

pub(super) fn add(suite: &mut Suite) {
    let mut table = suite.table(|bounds| {
        // The change is requested in the prefix.
        with_idle_deliveries(reduced(model(bounds), bounds)).never(kind!(call Call::Change))
    });
    let competing = setter(N1, None).limit(calls_at(3));
    table
        .holds(
            "chosen-before",
            competing.client([set_if_absent("B"), get()]),
        )
        .about("the old replicas alone have chosen the first transaction")
        .with(after_choice)
        .by_subsumption()
        .deep();
    table
        .holds("superseded-proposal", superseded())
        .about("one old replica has accepted a superseded proposal")
        .with(after_superseding);
    table
        .holds("continued-transaction", continued())
        .about("an old replica continues its transaction")
        .with(after_promise);
    table
        .holds("transactions-during-switch", during_switch())
        .about("reads are switching")
        .with(after_stream)
        .by_subsumption()
        .deep();

    let small = nodes(3)
        .set(in_database(agreed))
        .set(log(Log::Node(N0)))
        .limit(factor(2))
        .limit(calls_at(0))
        .limit(ready_is_lost)
        .client([join(2), set_if_absent("A")]);
    suite.table(|bounds| reduced(model(bounds), bounds)).sound(
        SoundnessCheck::obsolete,
        "obsolete in transactions",
        small,
    );
}
