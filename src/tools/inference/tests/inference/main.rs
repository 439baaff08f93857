//! The search for invariants, and the command `prove`.
//!
//! - `proofs.rs`: the proofs that it finds are accepted later, and can be read.
//! - `seeded_bugs.rs`: a specification with a classic mistake is never proved.
//! - `partial_proofs.rs`: it goes on from a partial proof, and claims only what is proved when it
//!   gives up.
//! - `command.rs`: what a user of the command reads, and what it writes.
//!
//! The benchmark `inference` measures all specifications of `suite.rs`, with several seeds.

mod command;
mod partial_proofs;
mod proofs;
mod seeded_bugs;
mod suite;

use quorate_prover::{Finding, SearchOptions, Specification};

const ELECTION: &str = include_str!("../../../prover/tests/specifications/election.spec");
const ELECTION_PROOF: &str = include_str!("../../../prover/tests/specifications/election.proof");
const ENDLESS: &str = include_str!("../../../prover/tests/specifications/endless.spec");

/// The limit of a search that is to succeed: the one that a user gets.
const NO_HURRY: u32 = SearchOptions::DEFAULT_LIMIT;

fn text_of(name: &str) -> &'static str {
    suite::all()
        .find(|case| case.name == name)
        .expect(name)
        .text
}

/// Searches with some units of work. Returns the finding, and the specification with its addition.
#[track_caller]
fn search(text: &str, proof: &str, limit: u32) -> (Finding, Specification) {
    let given = Specification::from_text("test", text, proof);
    let options = SearchOptions {
        limit,
        ..SearchOptions::default()
    };
    let finding = quorate_inference::search(&given, &options).unwrap();
    let extended = given.extended(&finding.addition);
    (finding, extended)
}

/// Replaces a part of a text that occurs exactly once.
#[track_caller]
fn edited(text: &str, old: &str, new: &str) -> String {
    assert_eq!(text.matches(old).count(), 1, "{old}");
    text.replace(old, new)
}
