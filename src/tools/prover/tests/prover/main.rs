//! Reasons to trust the prover.
//!
//! - `agreement.rs` compares the prover and its runs with brute force, on random specifications.
//! - `language.rs` proves and refutes small texts with enumerations and with three quorums.
//! - `error_messages.rs` shows that a wrong text is refused, with its line and a remedy.
//! - `modes.rs` shows that each mode and each premise needs a run of its own.
//! - `refinement.rs` has the tests of the check that a machine refines a specification.
//! - `reports.rs` pins what a user reads. The command is tested in `inference/tests`.
//! - `runs.rs` shows that a vacuous proof is refused, and that a failure says which kind it is.
//! - `vacuity.rs` shows that a mistake which makes a protocol safe is refused or named.
//! - `work_limit.rs` bounds the work for natural texts, and tests the limit.
//! - `mutants.sh` seeds bugs in the prover, and requires these tests to find each. It compiles the
//!   prover again, so `cargo test` only checks that its list is current.

mod agreement;
mod brute_force;
mod error_messages;
mod fixtures;
mod generator;
mod includes;
mod language;
mod modes;
mod mutants;
#[cfg(feature = "refinement")]
mod refinement;
mod reports;
mod runs;
mod syntax_tree;
mod vacuity;
mod work_limit;

use fixtures::{ELECTION, ELECTION_PROOF, ENDLESS, edited};
