//! Models, properties and seeded bugs of [`quorate_protocols::storage::causal`].
//!
//! In some models, clients only put, and the broadcast among the nodes is checked. In others,
//! clients carry their tokens from node to node, and the guarantees of their sessions are checked.
//! The models with the deployed settings check both. The first model is one of those: it begins at
//! boot, and every timer fires in it.
//!
//! A put creates an *update*, whose *stamp* is a vector clock. A node holds an update back until it
//! has delivered the update's causes, and keeps it in a log until all members have it. A client's
//! *token* is the vector clock of the updates that the client has seen.

use quorate_protocols::storage::causal::client::Request;
use quorate_protocols::storage::causal::{Causal, Timer};
use quorate_protocols::values::clock::Vector;

mod abstraction;
mod bugs;
pub mod consistency;
mod deployed;
mod history;
mod member;
mod obsolete;
mod properties;
mod simulation;
pub(crate) mod state_view;

pub use abstraction::SPECIFICATION;
pub use member::Member;
pub use simulation::SimulatedCausal;

use crate::common::prelude::*;
use history::{History, MONOTONIC_READS, READ_YOUR_WRITES, WRITES_FOLLOW_READS};
use properties::{
    Tokens, broadcasts, sessions, with_answers, with_conflicts, with_crashed_origin, with_premise,
    with_series,
};

type Model = ClusterModel<Member, History>;

/// The causal store, with its models and seeded bugs.
pub fn protocol() -> Suite {
    let summary = "the causal store: no node applies a write before its causes, or blocks another";
    let mut suite = Suite::named("causal", summary)
        .source("src/protocols/src/storage/causal.rs")
        .keywords(&[
            "causal consistency",
            "causal broadcast",
            "vector clocks",
            "session guarantees",
        ]);
    deployed::add_from_boot(&mut suite);
    broadcast_models(&mut suite);
    session_models(&mut suite);
    bugs::add(&mut suite);
    deployed::add(&mut suite);
    reductions(&mut suite);
    suite.narrated(include_str!("narrations.md"))
}

/// A put without a token. A [`Member`] adds the token of the session.
fn put(key: &str, value: &str) -> Request {
    let (key, value, token) = (key.into(), value.into(), Vector::new());
    Request::Put { key, value, token }
}

fn get(key: &str) -> Request {
    let (key, token) = (key.into(), Vector::new());
    Request::Get { key, token }
}

fn symmetric(model: Model) -> Model {
    let all = NodeSet::first(model.len());
    model.symmetric(all)
}

/// With two nodes, resending changes no state: each node resends only its own updates, and those
/// messages are already in the network.
fn without_resending(model: Model) -> Model {
    model.never(kind!(fire Timer::Push))
}

fn lying_disk(model: Model) -> Model {
    let model = model.disk(DiskModel::Lying);
    model.outside_specification("a disk loses acknowledged writes")
}

fn broadcast_models(suite: &mut Suite) {
    let mut table = suite.table(|bounds| obsolete::dropped(broadcasts(bounds)));
    let writers = || nodes(3).client([put("x", "A")]).client([put("y", "B")]);

    let twice = nodes(2).client([put("x", "A"), put("x", "B")]);
    let conflict = twice.client([put("x", "C")]);
    table
        .holds("two-nodes", conflict.partitions(Partition::all(2), 1))
        .with(|model| without_resending(with_conflicts(model)));
    let at_n0 = nodes(3).client_at(NodeId(0), [put("x", "A")]);
    table
        .holds(
            "dependent-puts",
            at_n0.client_at(NodeId(1), [put("y", "B")]),
        )
        .about("the puts are made at n0 and n1, and each may depend on the other")
        .with(with_answers)
        .for_playground();
    table
        .holds("answers", writers().client([put("z", "C")]))
        .with(|model| symmetric(with_answers(model)))
        .by_subsumption()
        .deep();
    let series = nodes(3).client([put("x", "A"), put("y", "B")]);
    table
        .holds("series-and-answers", series.client([put("z", "C")]))
        .with(|model| symmetric(with_series(with_answers(model))))
        .by_subsumption()
        .deep();
    table
        .holds("crash", writers().crashes(1))
        .with(|model| with_crashed_origin(symmetric(with_answers(model))))
        .long();
    let thrice = nodes(2).client([put("x", "A"), put("x", "B"), put("x", "C")]);
    table
        .holds(
            "one-held",
            thrice.set(|causal: &mut Causal| causal.held_max = 1),
        )
        .with(|model| without_resending(with_series(model)));
}

fn session_models(suite: &mut Suite) {
    let mut table = suite
        .table(|bounds| obsolete::dropped(sessions(bounds, Tokens::Carried)))
        .about("sessions");
    let writer = || nodes(3).client([put("x", "A")]);

    let reader = nodes(3).client([put("x", "A"), get("x")]);
    table
        .holds("put-and-get", reader.client([put("x", "B")]))
        .with(with_premise(READ_YOUR_WRITES))
        .by_subsumption()
        .long();
    table
        .holds("get-and-get", writer().client([get("x"), get("x")]))
        .with(with_premise(MONOTONIC_READS))
        .with(symmetric);
    table
        .holds("get-and-put", writer().client([get("x"), put("y", "B")]))
        .with(with_premise(WRITES_FOLLOW_READS))
        .with(symmetric);
}

/// Checks that the reductions are sound, and that the wrong ones are refuted.
fn reductions(suite: &mut Suite) {
    let (obsolete, symmetry) = (SoundnessCheck::obsolete, SoundnessCheck::symmetric);
    let writer = |count| nodes(count).client([put("x", "A")]);
    let writers = || writer(2).client([put("y", "B")]);

    let mut table = suite.table(|bounds| obsolete::dropped(broadcasts(bounds)));
    table.sound(obsolete, "obsolete put", writer(3));
    let series = nodes(2).client([put("x", "A"), put("x", "B")]);
    table.sound(obsolete, "obsolete series", series.client([put("x", "C")]));
    table.sound(obsolete, "obsolete with a crash", writers().crashes(1));
    let partitioned = writers().partitions(Partition::all(2), 1);
    table.sound(obsolete, "obsolete with a partition", partitioned);
    table
        .sound(obsolete, "obsolete with a lying disk", writer(2).crashes(1))
        .with(lying_disk)
        .refuted();
    table
        .sound(symmetry, "symmetric nodes", writer(3))
        .with(symmetric);
    table
        .sound(
            symmetry,
            "symmetric nodes with a crash",
            writers().crashes(1),
        )
        .with(symmetric);
    // Node ids order concurrent puts to one key.
    let conflict = writer(2).client([put("x", "B")]);
    table
        .sound(symmetry, "symmetric writers of one key", conflict)
        .with(symmetric)
        .refuted();

    let mut table = suite.table(|bounds| obsolete::dropped(sessions(bounds, Tokens::Carried)));
    let session = || writer(2).client([get("x"), put("y", "B")]);
    table.sound(obsolete, "obsolete with tokens", session());
    table
        .sound(symmetry, "symmetric nodes with tokens", session())
        .with(symmetric);
}
