//! The ways in which a search for invariants ends without a proof.

use quorate_prover::Failure;
use quorate_prover::toolkit::TooLarge;

use crate::candidates::CandidateId;

/// The reason why a search ends without a proof.
pub(crate) enum Stop {
    /// Runs break a safety property, or an invariant of the author.
    Refuted(Vec<Failure>),
    /// Some step breaks an invariant of the author, and the search finds no short invariant that
    /// rules the step out, or keeps finding false ones.
    Stuck,
    /// The prover cannot decide whether this candidate stays true, or else the proof as a whole.
    Undecided(Option<CandidateId>),
    /// The prover accepts all invariants, but cannot prove a `lemma` that the author has written.
    Lemma,
    /// An instance is too large to build, or a question about it is too hard for the solver.
    TooLarge,
    /// The budget is spent.
    OutOfWork,
}

impl Stop {
    /// The reason in words, as a clause.
    pub(crate) fn reason(&self) -> &'static str {
        match self {
            Self::Refuted(_) => "a run breaks what was to be proved",
            Self::Stuck => "it found no short invariants that rule out all bad steps",
            Self::Undecided(_) => "the prover could not decide what holds in small clusters",
            Self::Lemma => "a lemma fails, and the search seeks no invariants for lemmas",
            Self::TooLarge => "even small clusters are too much for the SAT solver",
            Self::OutOfWork => "it reached its limit of work (see `--search-limit`)",
        }
    }
}

impl From<TooLarge> for Stop {
    fn from(_: TooLarge) -> Self {
        Self::TooLarge
    }
}

impl From<Box<Failure>> for Stop {
    fn from(failure: Box<Failure>) -> Self {
        Self::Refuted(vec![*failure])
    }
}

/// Turns the answer that an instance is too large into `None`, for one that can be done without.
pub(crate) fn unless_too_large<T>(result: Result<T, Stop>) -> Result<Option<T>, Stop> {
    match result {
        Err(Stop::TooLarge) => Ok(None),
        result => result.map(Some),
    }
}
