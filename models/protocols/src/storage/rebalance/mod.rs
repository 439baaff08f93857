//! Models, properties and seeded bugs of [`quorate_protocols::storage::rebalance`].
//!
//! A node joins or leaves the hash ring in three *steps*: the change is announced, reads switch to
//! the new ring, and the new ring is *settled*: the old ring is given up. A log orders the steps. A
//! node's *stage* is the ring's epoch together with the last step that the node has learned.
//!
//! There is one key, and the ring change moves that key. One of the first three nodes stops
//! replicating the key, the joining node starts to, and the other replicas keep it. [`ablation`]
//! tries leaving out each subset of the rules of a change. In most models a single node stands in
//! for the log of steps. The models in `log` use the replicated log that `quorate serve` runs. The
//! models in `deployed` have the server's settings, and several keys. The first model, in
//! `from_boot`, lets polls happen at any time, and the others only once faults end.

use quorate_protocols::storage::database::{self, Conflicts, Database};
use quorate_protocols::storage::rebalance::client::{Request, Timed};
use quorate_protocols::storage::rebalance::{Call, Durable, Rebalance, Stage, Step, View};
use quorate_protocols::values::ring::Epoch;

use crate::common::prelude::*;
use crate::storage::database::reads_and_writes::new_write;
use crate::storage::database::transactions::new_transaction;

/// Builds the pattern of a step's message from a variant of the database's messages, such as
/// `Prepare { .. }`. The message may have been sent at any stage.
macro_rules! database {
    ($variant:ident $fields:tt $(if $guard:expr)?) => {
        quorate_checker::prefix::pattern!(
            Message::Database { message: database::Message::$variant $fields, .. } $(if $guard)?
        )
    };
}

pub mod ablation;
mod abstraction;
mod bugs;
mod cluster;
mod deployed;
mod from_boot;
mod history;
mod log;
mod models;
mod obsolete;
mod ring_change;
mod simulation;
pub(crate) mod state_view;
mod transactions;

pub use abstraction::refinement;
use history::History;
pub use ring_change::RING_CHANGE;
pub use simulation::{SimulatedDatabase, SimulatedLastWriteWins};

const IN_ORDER: Property = Property {
    name: "steps are learned in order",
    meaning: "Every node learns the steps in their order, even across crashes.",
};
const ENDS: Property = Property {
    name: "a change ends",
    meaning: "Once faults end, the ring settles everywhere, and no node keeps a key that it does \
        not replicate.",
};

/// A model of ring changes. `G` is the history variable that records the client requests to the
/// database.
type Model<G> = ClusterModel<Variant<Rebalance>, History<G>>;
type State<'a, G> = Snapshot<'a, Variant<Rebalance>, History<G>>;

/// The initial stage of all nodes.
const FIRST: Stage = Stage {
    epoch: Epoch(1),
    step: Step::Settled,
};

/// The maximum number of timers that may fire between the last fault and the goal of a liveness
/// property. Each node polls for each step, and for everything else that it waits for.
const ROUNDS: u32 = 60;

/// Ring changes, with their models and seeded bugs.
pub fn protocol() -> Suite {
    let summary = "ring changes: a node joins or leaves the database, which keeps its guarantees";
    let mut suite = Suite::named("rebalance", summary)
        .source("src/protocols/src/storage/rebalance.rs")
        .keywords(&["Dynamo", "Cassandra", "consistent hashing", "sharding"]);
    from_boot::add(&mut suite);
    models::add(&mut suite);
    transactions::add(&mut suite);
    log::add(&mut suite);
    bugs::add(&mut suite);
    deployed::add(&mut suite);
    suite.narrated(include_str!("narrations.md"))
}

fn join(node: u64) -> Request {
    Request::Join { node: NodeId(node) }
}

fn leave(node: u64) -> Request {
    Request::Leave { node: NodeId(node) }
}

/// The call with this id that the protocol's own client makes of a request, at the time `now`.
fn call_at(machine: &Rebalance, id: CallId, now: u64, request: Request) -> Call {
    call_of(machine, id, Timed { now, request })
}

/// Changes a setting of the database within the machine.
fn in_database(change: impl Fn(&mut Database)) -> impl Fn(&mut Rebalance) {
    move |machine| change(&mut machine.database)
}

/// The client request that is made once faults end, to check that the cluster serves again.
fn new_call(conflicts: Conflicts) -> database::Call {
    match conflicts {
        Conflicts::Agreement => new_transaction(),
        Conflicts::LastWriterWins | Conflicts::Siblings => new_write(),
    }
}

/// The stage of a node with this disk.
fn stage_on(durable: &Durable) -> Stage {
    durable.view.as_ref().map_or(FIRST, View::stage)
}

/// True if no client request or ballot is in progress, and all nodes that take part are in the same
/// stage.
fn is_quiescent<G: Ghost<Variant<Database>>>(snapshot: &State<'_, G>) -> bool {
    let nodes = || {
        snapshot
            .running()
            .map(|(_, state)| state)
            .filter(|state| state.durable.database.incarnation > 0)
    };
    let latest = nodes().map(|state| stage_on(&state.durable)).max();
    nobody_waits(snapshot.clients)
        && nodes().all(|state| {
            Some(stage_on(&state.durable)) == latest
                && state.durable.vote.accepted.is_none()
                && (state.volatile.call, state.volatile.round) == (None, None)
        })
}
