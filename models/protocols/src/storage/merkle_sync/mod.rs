//! Models, properties and seeded bugs of [`quorate_protocols::storage::merkle_sync`].
//!
//! A *comparison* is one round of anti-entropy, in which two replicas compare their Merkle trees.
//! The replicas stand in a line, and each begins comparisons with the next one. Every model begins
//! at boot, and lets every timer fire.

use quorate_protocols::storage::merkle_sync::Sync;
use quorate_protocols::storage::merkle_sync::client::Request;

mod abstraction;
mod bugs;
mod history;
mod properties;
mod state_view;
mod symbolic_hash;

pub use symbolic_hash::{Encoding, SymbolicHash};

use crate::common::prelude::*;
use properties::{crashing_with_an_entry, diverging, model, with_lasting_partitions};

type Replica = Sync<SymbolicHash>;

/// Data synchronization, with its models and seeded bugs.
pub fn protocol() -> Suite {
    let summary = "data synchronization: replicas find their differences by a tree of digests";
    let mut suite = Suite::named("merkle_sync", summary)
        .source("src/protocols/src/storage/merkle_sync.rs")
        .keywords(&["anti-entropy", "Merkle tree", "hash tree"]);
    models(&mut suite);
    bugs::add(&mut suite);
    suite.narrated(include_str!("narrations.md"))
}

fn put(key: &str, value: &str) -> Request {
    let (key, value) = (key.into(), value.into());
    Request::Put { key, value }
}

fn delete(key: &str) -> Request {
    Request::Delete { key: key.into() }
}

/// Three replicas, of which the last begins comparisons with the first, and a client that writes
/// and deletes.
fn ring() -> Bounds<Replica, Request> {
    let bounds = nodes(3).client([put("a", "x"), delete("a")]);
    bounds.set(|replica: &mut Replica| replica.peers = NodeId((replica.me.0 + 1) % 3).into())
}

/// The partitions that cut a line of three. Its ends exchange no messages, so a partition between
/// them alone blocks none.
fn cuts_of_the_line() -> Vec<Partition> {
    let mut partitions = Partition::all(3);
    partitions.retain(|partition| connected_to(NodeId(1), NodeSet::first(3), partition).len() < 2);
    partitions
}

fn models(suite: &mut Suite) {
    let mut table = suite.table(model);
    let branching = nodes(3).client([put("a", "x"), put("b", "y")]);
    table
        .holds("three-keys", branching.crashes(1))
        .about("in a line")
        .with(crashing_with_an_entry)
        .by_subsumption();

    let two_keys = || nodes(2).client([put("a", "x"), put("b", "x")]);
    let three_keys = || two_keys().client([put("c", "y")]);
    let deleter = nodes(2).client([put("a", "x"), delete("a")]);
    table.holds("deletes", deleter.client([put("a", "y")]));
    table
        .holds("more-shapes", three_keys())
        .about("the trees differ in shape")
        .by_subsumption()
        .long();
    let wide = three_keys().set(|replica| replica.shape.bucket_max = 2);
    table.holds("wide", wide).by_subsumption().long();
    table
        .holds("shapes-crash", two_keys().crashes(1))
        .with(crashing_with_an_entry);

    let writers = || nodes(3).client([put("a", "x")]).client([put("a", "y")]);
    table
        .holds(
            "three-partition",
            writers().partitions(cuts_of_the_line(), 1),
        )
        .about("in a line")
        .with(diverging)
        .by_subsumption()
        .for_playground()
        .long();
    table
        .holds("three-crash", writers().crashes(1))
        .about("in a line")
        .with(crashing_with_an_entry)
        .by_subsumption();
    table
        .holds("ring", ring())
        .about("in a ring, with calls at n0; then any partition lasts")
        .with(with_lasting_partitions)
        .by_subsumption();
}
