//! The question that `prove` puts to a search for invariants, and the answer.
//!
//! The search itself is the crate `quorate-inference`, so that only those who ask for it compile
//! it.

use std::fmt;

use crate::prover::Effort;
use crate::report::Report;
use crate::source::SpecificationError;
use crate::specification::Specification;

/// A search for the invariants that a proof lacks, such as `quorate_inference::search`.
pub type Search = fn(&Specification, &SearchOptions) -> Result<Finding, SpecificationError>;

/// The limits of a search for invariants.
#[derive(Clone, Copy, Debug)]
pub struct SearchOptions {
    /// The units of work after which the search begins nothing new. A unit takes about a second,
    /// but counts steps, so a finding does not depend on the machine. The search then takes a few
    /// more units to prove what it has found. Only `effort` limits the check of a whole proof.
    pub limit: u32,
    /// The seed of the random runs. The same seed and limits give the same finding.
    pub seed: u64,
    /// The prover's limit for the resulting proof.
    pub effort: Effort,
    /// Is called with a line that says how far the search has come, every few units of work.
    pub on_progress: fn(&str),
}

impl SearchOptions {
    /// The limit of a search unless another is set.
    pub const DEFAULT_LIMIT: u32 = 50;
}

impl Default for SearchOptions {
    fn default() -> Self {
        Self {
            limit: Self::DEFAULT_LIMIT,
            seed: 1,
            effort: Effort::default(),
            on_progress: |_| {},
        }
    }
}

/// The result of a search for invariants. Its `Display` leaves out the report.
#[derive(Clone, Debug)]
pub struct Finding {
    /// The lines to add at the end of the proof. The prover has accepted every invariant in them,
    /// even if they do not suffice.
    pub addition: String,
    /// The number of invariants in the addition.
    pub invariants: usize,
    /// The prover's report on the proof with that addition, or a run that breaks a safety property.
    pub report: Report,
    /// The part of the search that remains, if it has found neither a proof nor such a run.
    pub unfinished: Option<Unfinished>,
}

/// The state in which a search for invariants has given up.
#[derive(Clone, Debug)]
pub struct Unfinished {
    /// The reason, as a clause: "it reached its limit of work".
    pub reason: &'static str,
    /// Formulas that would help, and were true in every run, but that the search could not prove.
    pub guesses: Vec<String>,
}

impl From<Report> for Finding {
    /// The finding that there is nothing to add.
    fn from(report: Report) -> Self {
        Self {
            addition: String::new(),
            invariants: 0,
            report,
            unfinished: None,
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(Unfinished { reason, guesses }) = &self.unfinished {
            writeln!(
                f,
                "\nThe search found no proof: {reason}.\nIt will go on from any invariant or ghost \
                 that you add to the proof."
            )?;
            if !guesses.is_empty() {
                writeln!(
                    f,
                    "These guesses would help, and held in its random runs, but none is proved:"
                )?;
            }
            for guess in guesses {
                writeln!(f, "    {guess}")?;
            }
        }
        if self.addition.is_empty() {
            return Ok(());
        }
        let so_far = if self.unfinished.is_some() {
            " so far"
        } else {
            ""
        };
        match self.invariants {
            0 => writeln!(
                f,
                "\nThe search has found which invariants each proof needs:"
            )?,
            1 => writeln!(f, "\nThe search has found and proved 1 invariant{so_far}:")?,
            count => writeln!(
                f,
                "\nThe search has found and proved {count} invariants{so_far}:"
            )?,
        }
        write!(f, "\n{}", self.addition)
    }
}
