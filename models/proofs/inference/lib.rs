//! Finds the invariants that prove the specification of a distributed protocol safe.
//!
//! [`search`] returns the text of a proof, which the prover of `quorate-proofs` has checked as it
//! checks any other. So nothing in this crate is trusted, and it knows no protocol.
//!
//! ```
//! use quorate_proofs::{SearchOptions, Specification, Verdict};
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
//! assert!(finding.addition.contains("invariant [one_vote] vote(N, V) & vote(N, W) -> V = W"));
//! assert_eq!(unproved.extended(&finding.addition).prove()?.verdict(), Verdict::Proved);
//! # Ok::<(), quorate_proofs::SpecificationError>(())
//! ```
//!
//! # The method
//!
//! An invariant is a clause over *features*, which are formulas that `features.rs` reads off the
//! text. The search works with the clause's negation, a *cube*, as IC3 does (Bradley, "SAT-Based
//! Model Checking without Unrolling", VMCAI 2011).
//!
//! 1. `sampler.rs` runs small instances at random. No invariant may rule out these *samples*.
//! 2. `induction.rs` asks the SAT solver for a smallest step that breaks a promise.
//! 3. `learner.rs` finds a shortest cube that is true before that step, and in no sample.
//! 4. `search.rs` repeats the last two, for the promises and then for the invariants that they rest
//!    on, until all are inductive in the instance.
//! 5. `inquiry.rs` shows each invariant to the prover, in the words of `proof.rs`. If the prover
//!    objects, the search goes on in a larger instance, or looks for a proof that is easier to
//!    decide.
//!
//! Clauses from samples are an idea of Yao et al., "Data-Driven Automated Invariant Learning for
//! Distributed Protocols", OSDI 2021. Clauses that separate a counterexample from known states are
//! one of Koenig et al., "First-Order Quantified Separators", PLDI 2020. The search invents no
//! lemma, and no ghost that records the past.

mod clock;
mod features;
mod induction;
mod inquiry;
mod learner;
mod proof;
mod rewriting;
mod sampler;
mod samples;
mod search;
mod sizes;

use quorate_proofs::{
    Failure, Finding, SearchOptions, Specification, SpecificationError, Unfinished,
};

use clock::Clock;
use inquiry::Inquiry;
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
    let clock = Clock::start(specification.name(), options);
    let first = specification.prove_up_to_failure(options.effort)?;
    if !first
        .failures
        .first()
        .is_some_and(Failure::is_about_induction)
    {
        return Ok(first.into());
    }
    let mut system = specification.read_again()?;
    let features = features::derive(&mut system);
    let search = Search::new(
        specification.source(),
        &system,
        &features,
        &clock,
        options.seed,
    );
    let Some(sizes) = Sizes::new(&system) else {
        let (reason, guesses) = (
            "no cluster that the axioms allow is small enough for it",
            Vec::new(),
        );
        let unfinished = Some(Unfinished { reason, guesses });
        return Ok(Finding {
            unfinished,
            ..first.into()
        });
    };
    Inquiry::new(specification, options.effort, search, sizes).conclude(first)
}
