//! Models of transactions during ring changes: node 3 joins, node 1 loses the key, and node 2 has
//! the log.
//!
//! The *change* is the join of node 3. A *proposal* is the value that a transaction proposes by
//! Paxos. The lists of steps are *prefixes*: fixed steps that run before the search begins.

use quorate_checker::prefix::{
    N0, N1, N2, N3, Pattern, PrefixStep, client_calls, deliver, fire, pattern,
};
use quorate_protocols::storage::database::{self, Conflicts};
use quorate_protocols::storage::rebalance::{Call, Log, Message, Rebalance, Step, Timer};

use super::bugs::Bug;
use super::log::ReadyIsLost;
use super::{Change, Model, Scenario, changing, scenario};
use crate::common::prelude::*;
use crate::storage::database::properties::{LINEARIZABLE, SETTLED};
use crate::storage::database::script::TransactionOp::{SerialRead, SetIfAbsent};
use crate::storage::database::script::TransactionScript;
use crate::storage::database::transactions::{self, History};

/// The log's message that the change is announced.
const ANNOUNCEMENT: Pattern<Message> =
    pattern!(Message::Learn { stage, .. } if stage.step == Step::Announced);

/// The transactions of two clients, the node that each client calls, and the steps before the model
/// begins.
#[derive(Clone, Copy)]
struct Contention {
    clients: &'static [TransactionScript],
    contacts: [u64; 2],
    prefix: &'static [&'static [PrefixStep<Message, Timer>]],
    /// The outcome of the prefix, in words.
    beginning: &'static str,
}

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

/// A proposal that the old replicas have chosen, but that no client has seen, competes with
/// transactions at the new replicas.
const CHOSEN_BEFORE: Contention = Contention {
    clients: &[&[SetIfAbsent("A")], &[SetIfAbsent("B"), SerialRead]],
    contacts: [1, 3],
    prefix: &[
        PREPARED,
        CHOSEN,
        &[deliver(N1, N2, pattern!(Message::Propose { .. }))],
        STREAMED,
    ],
    beginning: "n1 and n2 accept a proposal, the join is announced, and n3 streams its keys",
};

/// A superseded proposal must not be finished by replicas that know nothing of the later ballot.
const OVERTAKEN: Contention = Contention {
    clients: &[
        &[SetIfAbsent("A"), SerialRead],
        &[SetIfAbsent("B"), SerialRead],
    ],
    contacts: [1, 2],
    prefix: &[SUPERSEDED, STREAMED, READY],
    beginning: "a proposal that only n2 has accepted is superseded, n3 streams its keys, and the \
                log switches reads",
};

/// A node that knows of no change continues its transaction, while the new replicas run another
/// transaction.
const CONTINUES: Contention = Contention {
    clients: &[&[SetIfAbsent("A")], &[SetIfAbsent("B")]],
    contacts: [1, 2],
    prefix: &[
        PREPARED,
        &[deliver(N1, N2, pattern!(Message::Propose { .. }))],
        STREAMED,
    ],
    beginning: "n2 promises a ballot of n1, the join is announced, and n3 streams its keys",
};

/// A transaction runs when the joining node has its keys, but does not serve reads yet.
const MEANWHILE: Contention = Contention {
    clients: &[&[SetIfAbsent("A")], &[SerialRead]],
    contacts: [0, 2],
    prefix: &[PROPOSED, STREAMED, READY],
    beginning: "the join is announced, n3 streams its keys, and the log switches reads",
};

impl Contention {
    fn scenario(self) -> Scenario {
        let [first, second] = self.contacts;
        Scenario {
            conflicts: Conflicts::Agreement,
            log: Some(Log::Node(NodeId(2))),
            first_contact: Some(NodeId(first)),
            ..scenario(Change::Join, &[]).at(second)
        }
    }

    fn correct(self, name: &str) -> Model<History> {
        correct(name, self.scenario(), self.clients)
            .begins_after(self.beginning, &self.prefix.concat())
            // The change was already requested in the prefix.
            .never(kind!(call Call::Change))
    }

    fn buggy(self, name: &str, bug: Bug) -> Model<History> {
        let scenario = self.scenario();
        let model = scenario.reduce_bug(model(name, scenario, self.clients, &with(bug)), bug);
        model.begins_after(self.beginning, &self.prefix.concat())
    }
}

fn model(
    name: &str,
    scenario: Scenario,
    clients: &[TransactionScript],
    make: Make<'_, Rebalance>,
) -> Model<History> {
    let mut call_ids = 0;
    let scripts = clients
        .iter()
        .map(|ops| transactions::script(ops, &mut call_ids));
    changing(name, scenario, scripts.collect(), History::default(), make)
        .always(observed(LINEARIZABLE), |seen| {
            seen.ghost.calls.is_linearizable
        })
        .always(observed(SETTLED), |seen| seen.ghost.calls.is_settled)
        .sometimes(
            observed("the ring has changed, and a transaction is decided"),
            |seen| seen.ghost.is_crossed,
        )
}

fn correct(name: &str, scenario: Scenario, clients: &[TransactionScript]) -> Model<History> {
    let model = model(name, scenario, clients, &Variant::correct);
    // The timer that delivers hints would only resend handed-over values that are already in the
    // network.
    scenario
        .reduce(model)
        .never(kind!(fire Timer::Database, database::Timer::Deliver))
}

pub(super) fn models() -> Vec<Check> {
    vec![
        Check::holds_by_subsumption(|| {
            CHOSEN_BEFORE
                .correct("chosen-before")
                .describe("a change was chosen by the old replicas alone, and another is tried")
        })
        .deep(),
        Check::holds(|| {
            OVERTAKEN
                .correct("superseded-proposal")
                .describe("one old replica has accepted a superseded proposal, and a client reads")
        }),
        Check::holds(|| {
            CONTINUES
                .correct("continued-transaction")
                .describe("an old replica continues a transaction, and the new ones get another")
        }),
        Check::holds_by_subsumption(|| {
            MEANWHILE.correct("transactions-during-switch").describe(
                "one client sets a key, another reads it by a transaction, while reads switch",
            )
        })
        .deep(),
    ]
}

pub(super) fn bugs() -> Vec<Check> {
    vec![
        Check::violates(LINEARIZABLE, || {
            OVERTAKEN
                .buggy("promises-not-streamed", Bug::PromisesNotStreamed)
                .describe("a pending replica gets the cell of each key, and no acceptor state")
        }),
        Check::violates(LINEARIZABLE, || {
            CONTINUES
                .buggy("unfenced-ballots", Bug::UnfencedBallots)
                .describe(
                    "a replica that knows of the change takes part in ballots of an earlier stage",
                )
        }),
        Check::violates(LINEARIZABLE, || {
            MEANWHILE
                .buggy("old-majority-alone", Bug::OldMajorityAlone)
                .describe(
                    "until reads switch, a transaction needs a majority of the old replicas alone",
                )
        }),
    ]
}

pub(super) fn soundness_check() -> SoundnessCheck {
    SoundnessCheck::obsolete("obsolete in transactions", || {
        let join = Scenario {
            factor: 2,
            conflicts: Conflicts::Agreement,
            log: Some(Log::Node(NodeId(0))),
            ..scenario(Change::Join, &[])
        };
        let make = |machine| Variant::correct(machine).within(ReadyIsLost);
        join.reduce(model("", join.at(0), &[&[SetIfAbsent("A")]], &make))
    })
}
