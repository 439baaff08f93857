//! Worlds of transactions during ring changes: node 3 joins, node 1 loses the key, and node 2 has
//! the log.
//!
//! The *change* is the join of node 3. A *proposal* is the value that a transaction proposes by
//! Paxos. The lists of strings are fixed runs, from which the worlds begin.

use quorate_storage::rebalance::{Log, Rebalance};

use super::bugs::Bug;
use super::{Change, Model, Scenario, changing, scenario};
use crate::database::properties::{LINEARIZABLE, SETTLED};
use crate::database::script::TransactionOp::{SerialRead, SetIfAbsent};
use crate::database::script::TransactionScript;
use crate::database::transactions::{self, History};
use crate::prelude::*;

/// The transactions of two clients, the node that each client calls, and the steps before the world
/// begins.
#[derive(Clone, Copy)]
struct Contention {
    clients: &'static [TransactionScript],
    contacts: [u64; 2],
    prefix: &'static [&'static [&'static str]],
}

/// Node 1 asks for the change, and then begins a transaction, whose ballot a majority promises.
const PREPARED: &[&str] = &[
    "client 0 calls n1",
    "client 0 calls n1",
    "n2 receives from n1: Database { stage: e1 settled, message: Prepare",
    "n1 receives from n2: Database { stage: e1 settled, message: Promised",
];

/// Node 2 accepts the proposal of node 1, so that the proposal is chosen.
const CHOSEN: &[&str] = &["n2 receives from n1: Database { stage: e1 settled, message: Propose"];

/// Node 0 asks for the change, and the log receives the request.
const PROPOSED: &[&str] = &["client 0 calls n0", "n2 receives from n0: Propose"];

/// The change is announced, and the joining node streams its keys.
const STREAMED: &[&str] = &[
    "n0 receives from n2: Learn { stage: e1 announced",
    "n3 receives from n2: Learn { stage: e1 announced",
    "n0 receives from n3: Pull",
    "n2 receives from n3: Pull",
    "n3 receives from n0: Chunk",
    "n3 receives from n2: Chunk",
];

/// Node 2 alone has accepted a proposal. A later ballot finishes an earlier proposal of node 1, and
/// a client reads its value. Then the log receives the request for the change.
const SUPERSEDED: &[&str] = &[
    "client 0 calls n1",
    "client 0 calls n1",
    "n0 receives from n1: Database { stage: e1 settled, message: Prepare { operation: 1#0",
    "n1 receives from n0: Database { stage: e1 settled, message: Promised { operation: 1#0",
    "client 1 calls n2",
    "n0 receives from n2: Database { stage: e1 settled, message: Prepare",
    "n2 receives from n0: Database { stage: e1 settled, message: Promised",
    "n0 receives from n1: Database { stage: e1 settled, message: Propose { operation: 1#0",
    "n1 receives from n0: Database { stage: e1 settled, message: Preempted",
    "n1's timer fires: Database(Retry",
    "client 0 calls n1",
    "n0 receives from n1: Database { stage: e1 settled, message: Prepare { operation: 1#1",
    "n1 receives from n0: Database { stage: e1 settled, message: Promised { operation: 1#1",
    "n0 receives from n1: Database { stage: e1 settled, message: Propose { operation: 1#1",
    "n1 receives from n0: Database { stage: e1 settled, message: Accepted { operation: 1#1",
    "n0 receives from n1: Database { stage: e1 settled, message: Commit { operation: 1#1",
    "n1 receives from n0: Database { stage: e1 settled, message: Committed { operation: 1#1",
    "n2 receives from n1: Propose",
];

const READY: &[&str] = &["n2 receives from n3: Ready"];

/// A proposal that the old replicas have chosen, but that no client has seen, competes with
/// transactions at the new replicas.
const CHOSEN_BEFORE: Contention = Contention {
    clients: &[&[SetIfAbsent("A")], &[SetIfAbsent("B"), SerialRead]],
    contacts: [1, 3],
    prefix: &[
        PREPARED,
        CHOSEN,
        &["n2 receives from n1: Propose"],
        STREAMED,
    ],
};

/// A superseded proposal must not be finished by replicas that know nothing of the later ballot.
const OVERTAKEN: Contention = Contention {
    clients: &[
        &[SetIfAbsent("A"), SerialRead],
        &[SetIfAbsent("B"), SerialRead],
    ],
    contacts: [1, 2],
    prefix: &[SUPERSEDED, STREAMED, READY],
};

/// A node that knows of no change continues its transaction, while the new replicas run another
/// transaction.
const CONTINUES: Contention = Contention {
    clients: &[&[SetIfAbsent("A")], &[SetIfAbsent("B")]],
    contacts: [1, 2],
    prefix: &[PREPARED, &["n2 receives from n1: Propose"], STREAMED],
};

/// A transaction runs when the joining node has its keys, but does not serve reads yet.
const MEANWHILE: Contention = Contention {
    clients: &[&[SetIfAbsent("A")], &[SerialRead]],
    contacts: [0, 2],
    prefix: &[PROPOSED, STREAMED, READY],
};

impl Contention {
    fn scenario(self) -> Scenario {
        let [first, second] = self.contacts;
        Scenario {
            log: Some(Log::Node(NodeId(2))),
            first_contact: Some(NodeId(first)),
            ..scenario(Change::Join, &[]).at(second)
        }
    }

    fn correct(self, name: &str) -> Model<History> {
        correct(name, self.scenario(), self.clients)
            .begins_after(&self.prefix.concat())
            // The change was already requested in the fixed run from which the world begins.
            .never("call Change")
    }

    fn buggy(self, name: &str, bug: Bug) -> Model<History> {
        let scenario = self.scenario();
        let world = scenario.reduce_bug(world(name, scenario, self.clients, &with(bug)), bug);
        world.begins_after(&self.prefix.concat())
    }
}

fn world(
    name: &str,
    scenario: Scenario,
    clients: &[TransactionScript],
    make: Make<'_, Rebalance>,
) -> Model<History> {
    let mut call_ids = 0;
    let scripts = clients.iter();
    let scripts = scripts.map(|ops| transactions::script(ops, &mut call_ids));
    changing(name, scenario, scripts.collect(), History::default(), make)
        .always_observed(LINEARIZABLE, |seen| seen.ghost.calls.is_linearizable)
        .always_observed(SETTLED, |seen| seen.ghost.calls.is_settled)
        .sometimes_observed(
            "the ring has changed, and a transaction is decided",
            |seen| seen.ghost.is_crossed,
        )
}

fn correct(name: &str, scenario: Scenario, clients: &[TransactionScript]) -> Model<History> {
    let world = world(name, scenario, clients, &Variant::correct);
    // The timer that delivers hints would only resend handed-over values that are already in the
    // network.
    scenario.reduce(world).never("fire Database Deliver")
}

pub(super) fn worlds() -> Vec<Check> {
    vec![
        Check::holds(|| {
            CHOSEN_BEFORE
                .correct("chosen-before")
                .describe("a change was chosen by the old replicas alone, and another is tried")
        }),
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
        }),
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

pub(super) fn obligation() -> Obligation {
    Obligation::obsolete("obsolete in transactions", || {
        let join = Scenario {
            factor: 2,
            log: Some(Log::Node(NodeId(0))),
            ..scenario(Change::Join, &[])
        };
        correct("", join.at(0), &[&[SetIfAbsent("A")]])
    })
}
