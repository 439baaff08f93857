//! The question that `prove` puts to a search for invariants, and the answer.
//!
//! The search itself is the crate `quorate-inference`, so that only those who ask for it compile
//! it.

use std::fmt;
use std::time::Duration;

use crate::prover::Effort;
use crate::report::Report;
use crate::source::SpecificationError;
use crate::specification::Specification;

/// A search for the invariants that a proof lacks, such as `quorate_inference::search`.
pub type Search = fn(&Specification, &SearchOptions) -> Result<Finding, SpecificationError>;

/// The limits of a search for invariants.
#[derive(Clone, Copy, Debug)]
pub struct SearchOptions {
    /// The time after which the search begins nothing new. It then takes some seconds to prove what
    /// it has found. The checks of the given proof and of a complete one are not cut short.
    pub time: Duration,
    /// The seed of the random runs. The same seed gives the same proof, if the time suffices.
    pub seed: u64,
    /// The prover's limit for the resulting proof.
    pub effort: Effort,
    /// Is called with a line that says how far the search has come, at most every few seconds.
    pub on_progress: fn(&str),
}

impl SearchOptions {
    /// The time of a search unless another is set, in seconds.
    pub const DEFAULT_SECONDS: u64 = 60;
}

impl Default for SearchOptions {
    fn default() -> Self {
        Self {
            time: Duration::from_secs(Self::DEFAULT_SECONDS),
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
    /// The prover's report on the proof with that addition, or a run that breaks a promise.
    pub report: Report,
    /// The part of the search that remains, if it has found neither a proof nor such a run.
    pub unfinished: Option<Unfinished>,
}

/// The state in which a search for invariants has given up.
#[derive(Clone, Debug)]
pub struct Unfinished {
    /// The reason, as a clause: "it ran out of time".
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
