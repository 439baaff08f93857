//! Proves the specification of a distributed protocol safe for any size, and checks that each step
//! of the real code follows it.
//!
//! One text is used twice:
//!
//! - [`Specification::prove`] shows by an inductive invariant that the specification is safe for
//!   any number of nodes, terms and entries, and by runs that it does something. The specification
//!   is then *proved*.
//! - A `Refinement` shows that a step of a machine is a sequence of the specification's actions.
//!   The code is then *checked*, in the models and simulations whose steps were compared with the
//!   specification.
//!
//! Each node votes once, so two nodes cannot both have the votes of a majority:
//!
//! ```
//! use quorate_prover::{Specification, Verdict};
//!
//! const ELECTION: &str = "
//!     sort node
//!     quorum majority
//!     axiom [majorities_meet] any majority meets any majority
//!
//!     local relation voted(node)
//!     fact vote(node, node)
//!     fact elected(node)
//!
//!     safety [one_leader] elected(N) & elected(M) -> N = M
//!
//!     action grant(n, c: node) {
//!         require !voted(n)
//!         voted(n) := true
//!         emit vote(n, c)
//!     }
//!     action win(n: node) {
//!         require majority M. vote(M, n)
//!         emit elected(n)
//!     }";
//! const PROOF: &str = "
//!     invariant [remembered] vote(N, C) -> voted(N)
//!     invariant [one_vote] vote(N, C) & vote(N, D) -> C = D
//!     invariant [counted] elected(N) -> majority M. vote(M, N)";
//!
//! let verdict = |text: &str, proof| {
//!     let report = Specification::from_text("election", text, proof).prove();
//!     report.unwrap().verdict()
//! };
//! assert_eq!(verdict(ELECTION, PROOF), Verdict::Proved);
//! assert_eq!(verdict(ELECTION, ""), Verdict::NotProved);
//! assert_eq!(verdict(&ELECTION.replace("!voted(n)", "true"), ""), Verdict::Violation);
//! assert_eq!(verdict(&ELECTION.replace("!voted(n)", "false"), PROOF), Verdict::Vacuous);
//! ```
//!
//! The book describes the language, lists what a proof trusts, and has a tutorial. To read this
//! crate, begin with `logic.rs`, then `prover.rs`, `runs.rs` and `refinement.rs`. A search for
//! invariants builds on [`toolkit`] alone.

// Only refinement reads some parts of a specification.
#![cfg_attr(not(feature = "refinement"), allow(dead_code))]

pub mod cli;
mod finding;
mod language;
mod logic;
mod prover;
#[cfg(feature = "refinement")]
mod refinement;
mod remarks;
mod report;
mod runs;
mod source;
mod specification;
pub mod toolkit;
mod work_meter;

pub use finding::{Finding, Search, SearchOptions, Unfinished};
pub use prover::Effort;
#[cfg(feature = "refinement")]
pub use refinement::{
    Abstraction, Argument, Arguments, AxiomError, Quorum, Refinement, Suggestions, Trusted, Value,
    View, auxiliary, conformance, encoded, hashed, pair,
};
pub use remarks::{Assumption, Quote, Remark};
pub use report::{Cause, Counterexample, Failure, GuardReport, Report, Run, Verdict};
pub use source::{Included, SpecificationError};
pub use specification::{ReadError, Specification};
