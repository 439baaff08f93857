//! The models of Merkle trees, [`quorate_protocols::values::merkle`].
//!
//! A tree is a data type and not a protocol, so it is checked inside three small machines:
//! [followers](follower) keep the head of a log that may fork, [readers](reader) verify the
//! entries that a log shows, and two replicas [compare](comparison) their trees. Hashes are
//! [symbolic](symbolic_hash), and [`specification`] has the definitions of RFC 9162.
//!
//! A *head* is the size and the root hash of a list of entries, signed by the log. A log *forks* if
//! it signs the heads of two lists of which neither is a prefix of the other. A client that has
//! evidence of a fork *accuses* the log.

mod abstraction;
mod bugs;
mod byzantine;
mod comparison;
pub mod follower;
mod history;
mod properties;
mod reader;
pub mod specification;
mod state_view;
pub mod symbolic_hash;
mod tree;

pub use abstraction::SPECIFICATION;

use crate::common::prelude::*;
use comparison::{Call, Replica};
use follower::{Follower, Role};
use properties::{
    Limits, crashing_on_a_fork, crashing_while_waiting, held_up_by_byzantine_peer, under_partitions,
};

pub const APPEND_ONLY: Property = Property {
    name: "accepted heads are append-only",
    meaning: "Each head that a client accepts extends the list of the head that it accepted \
        before.",
};
pub const AGREEMENT: Property = Property {
    name: "clients that agree share a history",
    meaning: "If two clients found their heads consistent, one's list is a prefix of the \
        other's.",
};
pub const FORK_FOUND: Property = Property {
    name: "a fork is found",
    meaning: "Once two clients have compared heads from different branches, one of them stops \
        trusting the log.",
    // That client accuses the log, or waits for a consistency proof that does not exist.
};
pub const NEVER_ACCUSED: Property = Property {
    name: "an honest log is never accused",
    meaning: "No client accuses a log that only appends.",
};
pub const CATCHES_UP: Property = Property {
    name: "clients catch up",
    meaning: "Every client reaches the last head of the log.",
};
const UNDER_PARTITIONS: Property = Property {
    name: "clients catch up while a partition lasts",
    meaning: "While a partition lasts, every client that still hears the log catches up with its \
        latest head.",
};
pub const ONE_LIST: Property = Property {
    name: "a root has one list of entries",
    meaning: "No two lists share a root.",
};
pub const IN_PLACE: Property = Property {
    name: "inclusion proofs are sound",
    meaning: "An entry that a client accepts for an index is at that index in the head's list.",
};
pub const ONE_FORM: Property = Property {
    name: "a proof has one form",
    meaning: "The only inclusion proof that is accepted is the one that the log computes.",
};
pub const EXACT: Property = Property {
    name: "a comparison finds the leaves that differ",
    meaning: "Of the leaves that nobody writes meanwhile, a comparison names exactly those in \
        which the two replicas differ.",
};
const COMPARISONS_END: Property = Property {
    name: "comparisons end",
    meaning: "Once faults end, every comparison in progress gets its result.",
};

/// The entries of logs that fork.
const LETTERS: [&str; 2] = ["a", "b"];

/// Merkle trees, their models and their seeded bugs.
pub fn protocol() -> Suite {
    let summary = "Merkle trees: a log that only grows, and proofs for those who know its root";
    let mut suite = Suite::named("merkle", summary)
        .source("src/protocols/src/values/merkle.rs")
        .keywords(&["hash tree", "Certificate Transparency"]);
    models(&mut suite);
    bugs::add(&mut suite);
    suite.narrated(include_str!("narrations.md"))
}

/// The log appends these entries.
fn appending(all: &'static [&'static str]) -> impl Fn(&mut Follower) {
    move |follower| {
        if let Role::Log { entries, .. } = &mut follower.role {
            *entries = all.iter().map(|entry| (*entry).into()).collect();
        }
    }
}

/// The Byzantine node forges from lists of up to `size` entries.
fn forging(size: usize) -> impl Fn(&mut Limits) {
    move |limits| limits.forged_size_max = size
}

/// One client compares the trees twice, while another writes a leaf.
fn comparing_while_writing() -> Bounds<Replica, Call> {
    let compare = |call_id| Call::Compare { call_id };
    let set = Call::Set {
        call_id: 2,
        leaf: 0,
        value: 'x',
    };
    nodes(2).client([compare(0), compare(1)]).client([set])
}

fn models(suite: &mut Suite) {
    let mut table = suite
        .table(properties::honest)
        .about("clients follow a log that only appends");
    let three = |count| nodes(count).set(appending(&["a", "b", "c"]));
    table
        .holds("follow-crash", three(3).crashes(2))
        .with(crashing_while_waiting);
    table.holds("follow", nodes(3).set(appending(&["a", "b", "c", "d"])));
    table
        .holds("follow-partition", nodes(3).set(appending(&["a", "b"])))
        .about("a partition lasts")
        .with(under_partitions);
    table.holds("follow-three", three(4)).long();

    let mut table = suite
        .table(properties::accused)
        .about("a client tries to make another accuse an honest log");
    table
        .holds(
            "byzantine-client",
            nodes(3).set(appending(&["a", "b", "a"])),
        )
        .with(held_up_by_byzantine_peer);

    let mut table = suite
        .table(properties::forking)
        .about("clients follow a log that forks");
    table.holds("fork", nodes(3).limit(forging(2)));
    table.holds("fork-long", nodes(3).limit(forging(3))).deep();
    table
        .holds("fork-three", nodes(4).limit(forging(2)))
        .by_subsumption()
        .deep();
    table
        .holds("fork-crash", nodes(3).limit(forging(2)).crashes_of(1..3, 2))
        .with(crashing_on_a_fork)
        .long();

    let mut table = suite
        .table(properties::reading)
        .about("a client reads twice from a lying log");
    table.holds("read", nodes(2).limit(forging(3)));
    table.holds("read-long", nodes(2).limit(forging(4))).deep();

    let mut table = suite
        .table(properties::comparing)
        .about("replicas compare their trees");
    table
        .holds("compare", comparing_while_writing())
        // Asking again only repeats a message that is in the network already.
        .with(|model| model.never(kind!(fire comparison::AskAgain)))
        .for_playground();
}
