//! The prover's interface for a search for invariants. `quorate-inference` is built on this module.
//!
//! | a search needs | it finds here |
//! |---|---|
//! | the specification as formulas | [`read`], which returns a [`System`] |
//! | sizes of the sorts that the axioms allow | [`AllowedSizes`] |
//! | reachable states, for such sizes | [`RandomRuns`] |
//! | a step that breaks a formula, for such sizes | [`SymbolicStep`] |
//! | a verdict for any size | [`try_invariant`], [`prove_up_to_failure`] and [`refute`] |
//! | the work that all this has taken | [`Meter`] |
//!
//! A specification whose sorts have fixed sizes is an *instance*. A search never sees how the
//! states of an instance are encoded. It names some [`Predicate`]s, and is told their truth values,
//! or *truths* for short.
//!
//! The types follow the language of specifications, so they change whenever that does.

mod random_runs;
mod symbolic_step;

pub use crate::logic::{
    Action, Assigned, Binder, Column, Comparison, Definition, Extent, Formula, Invariant, Kind,
    NODE, SortId, Symbol, SymbolId, System, Term, Update, VariableId, Vocabulary,
};
pub use crate::runs::Refutation;
pub use crate::runs::circuit::{LANES, Lanes};
pub use crate::runs::instance::{TooLarge, rows};
pub use crate::work_meter::Meter;
pub use random_runs::{Block, RandomRuns};
pub use symbolic_step::{BeforeAndAfter, Lit, Step, SymbolicStep};

use crate::prover::{Effort, Prover};
use crate::report::{Failure, Report};
use crate::runs;
use crate::runs::axioms::{self, Cluster};
use crate::runs::circuit::Bit;
use crate::runs::instance::Instance;
use crate::source::SpecificationError;
use crate::specification::Specification;

/// The rough cost of building one wire of a circuit, in steps of work.
const STEPS_PER_WIRE: u64 = 5;

/// The meaning of a specification and its proof, as a copy that the caller may change.
///
/// # Errors
///
/// If the text has a mistake.
pub fn read(specification: &Specification) -> Result<System, SpecificationError> {
    specification.system().cloned()
}

/// As [`Specification::prove_with`], but stops at the first obligation that fails, and does not ask
/// why it does.
///
/// # Errors
///
/// If the text has a mistake.
pub fn prove_up_to_failure(
    specification: &Specification,
    effort: Effort,
    meter: &Meter,
) -> Result<Report, SpecificationError> {
    let prover = Prover::new(&specification.source, specification.system()?, effort);
    Ok(prover.metered(meter).prove_up_to_failure())
}

/// The first obligation of the invariant with this name that fails, in a `system` that was [`read`]
/// from the specification. The invariants and the lemmas that it assumes are not proved.
pub fn try_invariant(
    specification: &Specification,
    system: &System,
    name: &str,
    effort: Effort,
    meter: &Meter,
) -> Option<Failure> {
    let prover = Prover::new(&specification.source, system, effort);
    prover.metered(meter).try_invariant(name)
}

/// Looks for runs that break a safety property or, failing that, another invariant, as
/// [`Specification::prove`] does if the induction fails.
pub fn refute(specification: &Specification, system: &System) -> Refutation {
    runs::refute(&specification.source, system)
}

/// The sizes of the sorts for which the axioms can be satisfied.
pub struct AllowedSizes<'a> {
    system: &'a System,
    least: Vec<usize>,
}

impl<'a> AllowedSizes<'a> {
    /// Returns `None` if no small cluster satisfies the axioms.
    pub fn new(system: &'a System) -> Option<Self> {
        let least = axioms::least(system, Cluster::Any)?;
        Some(Self { system, least })
    }

    /// A size for each sort, as near to the wanted one as the axioms allow.
    pub fn near(&self, wanted: &[usize]) -> Vec<usize> {
        axioms::fit(self.system, &self.least, wanted, Cluster::Any).sizes
    }
}

/// A formula whose truth a search wants to know, for all values of its parameters.
///
/// The truths of some predicates form one list: those of the first predicate, in the order of
/// [`rows`], then those of the second, and so on. An index into that list is a *place*.
#[derive(Clone, Copy)]
pub struct Predicate<'a> {
    /// The free variables of the body.
    pub parameters: &'a [VariableId],
    /// The formula.
    pub body: &'a Formula,
}

/// The bit of the instance's circuit for each place.
fn bits(instance: &mut Instance<'_>, predicates: &[Predicate<'_>]) -> Result<Vec<Bit>, TooLarge> {
    let mut bits = Vec::new();
    for predicate in predicates {
        bits.extend(instance.truths(predicate.parameters, predicate.body)?);
    }
    Ok(bits)
}

/// One state of an instance. It need not be reachable.
pub struct State {
    atoms: Vec<bool>,
}
