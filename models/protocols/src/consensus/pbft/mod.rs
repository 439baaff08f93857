//! Models, properties and seeded bugs of [`quorate_protocols::consensus::pbft`].
//!
//! There are two kinds of models. In the models about [`safety`] up to f replicas and all clients
//! are Byzantine, and send everything that they can sign ([`byzantine`]). In the others
//! ([`clients`]) correct clients wait for replies, so linearizability and the return of every call
//! are checked too.
//!
//! The models of [`deployed`] check the properties of both kinds, with the settings of
//! `quorate serve` (the *deployed settings*). There Byzantine replicas also send invalid messages
//! ([`forgeries`]).
//!
//! The first model has the deployed settings and a Byzantine primary. It begins with empty disks,
//! lets every timer fire, and reaches a view change that keeps an executed request.
//!
//! In every model, each step of a correct node must also refine [`SPECIFICATION`].
//!
//! A model has a last view, in which nobody suspects the primary, and a few sequence numbers
//! ([`limits`]).
//!
//! In these modules, an *order* is a pre-prepare: the primary's assignment of a batch to a sequence
//! number. A *vote* is a prepare, a commit or a checkpoint message. An *answer* is a replica's
//! reply to an ordered request, and a *reading* is its reply to an optimistic read. A *fair
//! suffix* is a fair run without further faults, which the checker starts from every reachable
//! state to check liveness.

use quorate_protocols::consensus::pbft::{Pbft, Reply};

mod abstraction;
mod bounds;
mod bugs;
mod byzantine;
mod clients;
mod cluster;
mod deployed;
mod fault_effects;
mod forgeries;
mod history;
mod limits;
mod obsolete;
mod properties;
mod reads;
mod safety;
mod simulation;
mod soundness;
pub(crate) mod state_view;
mod symbolic;

pub use abstraction::{PbftAbstraction, SPECIFICATION, refinement};
pub use reads::READS;
pub use simulation::SimulatedPbft;
pub use symbolic::{Symbolic, empty_view_change, signed};

use crate::common::kv::{CONFLICT, FORGOTTEN};
use crate::common::prelude::*;
use clients::{leaving_alone, on_fair_runs, outvoting, replacing_the_primary};
use fault_effects::leaving_a_replica_behind;
use limits::{
    Behaviour, checkpoints, expiring_session, first_primary, four, get, increment, isolated,
    one_id, one_request, optimistic_reads, put, replicas, replying, request, rivals, sequences,
    sum, three,
};
use properties::{REPLACED, SERVES};

type Replica = Pbft<Symbolic>;

/// PBFT, with its models and seeded bugs.
pub fn protocol() -> Suite {
    let summary = "Practical Byzantine fault tolerance: a replicated store with Byzantine replicas";
    let mut suite = Suite::named("pbft", summary)
        .source("src/protocols/src/consensus/pbft.rs")
        .keywords(&[
            "BFT",
            "Byzantine generals",
            "consensus",
            "state machine replication",
            "SMR",
        ]);
    with_one_deployed_request(&mut suite);
    with_byzantine_clients(&mut suite);
    with_correct_clients(&mut suite);
    bugs::add(&mut suite);
    deployed::add(&mut suite);
    with_fused_steps(&mut suite);
    soundness::add(&mut suite);
    suite.narrated(include_str!("narrations.md"))
}

fn with_byzantine_clients(suite: &mut Suite) {
    let mut table = suite
        .table(safety::reduced)
        .about("each client is a Byzantine node");
    table.holds("byzantine-first-primary", four(0, 2)).long();
    table.holds("byzantine-second-primary", four(1, 2)).long();
    table.holds("byzantine-backup", four(2, 2)).long();
    let two_requests = replicas(4, &[0], 1).client([put("A"), put("B")]);
    table
        .holds("one-id-two-requests", two_requests.limit(sequences(2)))
        .about("the requests have one id")
        .long();
    table.holds(
        "checkpoint-byzantine-primary",
        one_request(0, 1, 2).set(checkpoints),
    );
    table
        .holds("five-replicas-need-four", rivals(5, &[0], 1))
        .long();
    table
        .holds("three-replicas-need-three", three(0, 2))
        // A new view needs the view change of every replica, so it carries every certificate, and
        // no batch is replaced.
        .with(|model| model.except(REPLACED).except(SERVES));
    table.holds("crash", four(3, 1).crashes_of(0..3, 1));
    table.holds("crash-byzantine-primary", four(0, 1).crashes_of(1..4, 1));
    let isolations = NodeSet::first(4).iter().map(Partition::Isolate).collect();
    table
        .holds("partition", four(0, 1).partitions(isolations, 1))
        .with(leaving_a_replica_behind);
}

fn with_correct_clients(suite: &mut Suite) {
    let mut table = suite.table(clients::model).about("each client is a node");
    table
        .holds("one-client", replying(sum(5)).client([increment(), get()]))
        .long();
    let optimistic = replying(sum(1)).set(optimistic_reads);
    table.holds("reads", optimistic.client([increment(), get()]));
    let confirming = replying(Reply::Done).limit(one_id);
    table
        .holds("id-conflict", confirming.client([increment(), put("A")]))
        .with(|model| model.sometimes(observed(CONFLICT), |seen| seen.ghost.0.has_conflict()));
    table
        .holds("session-expiry", expiring_session())
        .with(|model| model.sometimes(observed(FORGOTTEN), |seen| seen.ghost.0.forgotten));
    table
        .holds("silent-primary", first_primary(Behaviour::Silent))
        .with(on_fair_runs);
    // The search ends before a checkpoint, but random calls would fill the window.
    let collecting = isolated().set(|replica| replica.watermarks.interval = 4);
    table
        .holds("isolated-replica", collecting)
        .about("no other replica suspects the primary")
        .with(|model| leaving_alone(outvoting(model)).random_calls(clients::any_call))
        .by_subsumption()
        .for_playground();
}

/// Models that follow one request from empty disks to its reply, with a Byzantine primary.
fn with_one_deployed_request(suite: &mut Suite) {
    let mut table = suite.table(clients::deployed).about("deployed settings");
    table
        .holds(
            "deployed-one-request-votes",
            first_primary(Behaviour::Votes),
        )
        .with(replacing_the_primary)
        .by_subsumption()
        .long();
    let inventing = replicas(4, &[0], 1).client([increment()]).limit(|limits| {
        limits.invented = Some(request(NodeId(0), get()));
        limits.false_reply = Some(sum(5));
    });
    table
        .holds("deployed-one-request-one-view", inventing)
        .by_subsumption()
        .long();
    table
        .holds("deployed-one-request", first_primary(Behaviour::All))
        .by_subsumption()
        .deep();
}

/// Models that have millions of states, unless their steps are fused.
fn with_fused_steps(suite: &mut Suite) {
    let mut table = suite
        .table(safety::fused)
        .about("fused steps; each client is a Byzantine node");
    let collecting = |byzantine| one_request(byzantine, 2, 2).set(checkpoints);
    table
        .holds("fused-three-views-byzantine-first", four(0, 3))
        .long();
    table
        .holds("fused-three-views-byzantine-second", four(1, 3))
        .deep();
    table
        .holds("fused-three-views-byzantine-third", four(2, 3))
        .deep();
    table.holds("fused-checkpoint-correct-primaries", collecting(2));
    table
        .holds("fused-checkpoint-byzantine-first", collecting(0))
        .deep();
    table
        .holds("fused-checkpoint-byzantine-second", collecting(1))
        .deep();
    table.holds("fused-seven-replicas", rivals(7, &[0, 1], 1));
    table.holds("fused-four-views", four(3, 4)).deep();
    table
        .holds("fused-two-sequence-numbers", one_request(0, 2, 2))
        .deep();
    table.holds("fused-crash-two-views", four(0, 2).crashes_of(1..4, 1));
}
