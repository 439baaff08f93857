//! Finds the invariants that prove the specification of a distributed protocol safe.
//!
//! [`search`] returns the text of a proof, which the prover of `quorate-prover` has checked as it
//! checks any other. So nothing in this crate is trusted, and it knows no protocol.
//!
//! ```
//! use quorate_prover::{SearchOptions, Specification, Verdict};
//!
//! const CONSENSUS: &str = "
//!     sort node
//!     sort value
//!     quorum majority
//!     axiom [meet] any majority meets any majority
//!     local relation voted(node)
//!     fact vote(node, value)
//!     fact decided(value)
//!     safety [agreement] decided(V) & decided(W) -> V = W
//!     action cast(n: node, v: value) { require !voted(n);  voted(n) := true;  emit vote(n, v) }
//!     action decide(n: node, v: value) { require majority M. vote(M, v);  emit decided(v) }";
//!
//! let unproved = Specification::new("consensus", CONSENSUS, "");
//! let finding = quorate_inference::search(&unproved, &SearchOptions::default())?;
//! assert_eq!(finding.invariants, 3);
//! assert!(finding.addition.contains("decided(V) -> majority N. vote(N, V)"));
//! assert!(finding.addition.contains("vote(N, V) & vote(N, W) -> V = W"));
//! assert!(finding.addition.contains("vote(N, V) -> voted(N)"));
//! assert_eq!(unproved.extended(&finding.addition).prove()?.verdict(), Verdict::Proved);
//! # Ok::<(), quorate_prover::SpecificationError>(())
//! ```
//!
//! # The method, on that example
//!
//! An invariant is a clause over *features*, which are formulas that `features.rs` reads off the
//! text: here `voted(N)`, `vote(N, V)`, `decided(V)`, `V = W`, `majority M. vote(M, V)`, and a few
//! more. The search works with the clause's negation, a *cube*, as IC3 does (Bradley, "SAT-Based
//! Model Checking without Unrolling", VMCAI 2011).
//!
//! It first runs some small instances at random. Their states are the *samples*, and no invariant
//! may rule out any of them. It then takes an instance with two nodes and two values, and asks the
//! SAT solver for a smallest step that breaks `agreement` (`induction.rs`):
//!
//! 1. One value is decided, a majority has voted for the other, and now `decide` emits that too.
//!    The state before this step has as few true atoms as possible, so `voted` is false there. The
//!    learner looks for a shortest cube that is true in that state, and in no sample
//!    (`learner.rs`). It finds `vote(N, V) & !voted(N)`. So the first *candidate* is
//!    `vote(N, V) -> voted(N)`.
//! 2. The solver assumes that, and finds another step: the first value is decided although no
//!    majority has voted for it. That gives `decided(V) -> majority N. vote(N, V)`.
//! 3. In the third step both values have a majority, since one node has voted for both. That gives
//!    `vote(N, V) & vote(N, W) -> V = W`. Now no step breaks `agreement`. The last two candidates
//!    are enough for that, so they are its *support* (`candidates.rs`).
//! 4. They have to stay true as well. The third needs the first as its support, or `cast` would let
//!    a node vote again. No step breaks the other two.
//!
//! This loop is `search.rs`. Its result holds for two nodes and two values. So `driver.rs` shows
//! it to the prover, in the words of `proof.rs`, and here the prover accepts it for any size. If
//! the prover objects, the search goes on in a larger instance, or looks for a proof that is easier
//! to decide. `budget.rs` ends the search after a fixed amount of work.
//!
//! Clauses from samples are an idea of Yao et al., "Data-Driven Automated Invariant Learning for
//! Distributed Protocols", OSDI 2021. Clauses that separate a counterexample from known states are
//! one of Koenig et al., "First-Order Quantified Separators", PLDI 2020. The search invents no
//! lemma, and no ghost that records the past.
//!
//! All that the search needs from the prover is in [`quorate_prover::toolkit`].

mod budget;
mod candidates;
mod cube;
mod driver;
mod features;
mod induction;
mod learner;
mod proof;
mod rewriting;
mod samples;
mod search;
mod sizes;
mod stop_reason;

use quorate_prover::toolkit::{self, Meter};
use quorate_prover::{
    Failure, Finding, SearchOptions, Specification, SpecificationError, Unfinished,
};

use budget::Budget;
use driver::Driver;
use search::Search;
use sizes::Sizes;

/// Checks a proof and, if its invariants are too weak, searches for the missing ones.
///
/// # Errors
///
/// If the text has a mistake. A search that finds nothing is no error, but a [`Finding`] that says
/// so.
pub fn search(
    specification: &Specification,
    options: &SearchOptions,
) -> Result<Finding, SpecificationError> {
    // The check of the given proof is no part of the search, so it has a meter of its own.
    let first = toolkit::prove_up_to_failure(specification, options.effort, &Meter::default())?;
    let failure = first.failures.first();
    if !failure.is_some_and(Failure::is_about_induction) {
        return Ok(first.into());
    }
    let mut system = toolkit::read(specification)?;
    let features = features::derive(&mut system);
    let Some(sizes) = Sizes::new(&system) else {
        let unfinished = Unfinished {
            reason: "no cluster that the axioms allow is small enough for it",
            guesses: Vec::new(),
        };
        let mut report = first;
        let open_search = toolkit::refute(specification, &system).gave_up;
        report.failures.extend(open_search);
        return Ok(Finding {
            unfinished: Some(unfinished),
            ..report.into()
        });
    };
    let budget = Budget::new(specification.name(), options);
    let search = Search::new(specification, &system, &features, &budget, options.seed);
    Driver::new(options.effort, search, sizes).conclude(first)
}
