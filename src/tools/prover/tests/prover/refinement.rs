//! Reasons to trust the check that a machine refines a specification.
//!
//! - `models.rs` checks the small protocol of `election.rs`, and seeded bugs in it.
//! - `wrong_abstractions.rs` has the mistakes that no single step shows, but a whole check must.
//! - `steps.rs` checks single steps that are written down as rows, by means of
//!   `literal_machine.rs`.
//! - `enumerations.rs` gives values by their names and by their positions.
//! - `agreement.rs` compares verdicts on random steps with a brute-force search.
//! - `quorums.rs` does the same for the test whether quorums meet.

mod agreement;
mod election;
mod enumerations;
mod literal_machine;
mod models;
mod quorums;
mod steps;
mod wrong_abstractions;

use quorate_prover::Specification;

/// A specification without a proof, for a `Refinement`, which needs one that lives forever.
fn leaked(text: &str) -> &'static Specification {
    Box::leak(Box::new(Specification::from_text("small", text, "")))
}

/// Compares texts word by word, so that line breaks and indentation do not matter.
#[track_caller]
fn assert_says(text: &str, expected: &str) {
    let one_line = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let is_there = one_line(text).contains(&one_line(expected));
    assert!(is_there, "expected\n{expected}\nin\n{text}");
}
