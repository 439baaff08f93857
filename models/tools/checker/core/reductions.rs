//! The reductions, which make a search smaller, and their soundness checks.

pub(crate) mod alike;
pub mod fusion;
pub(crate) mod images;
pub mod obsolete;
pub(crate) mod permutation;
pub(crate) mod signature;
pub mod subsumption;
pub mod symmetry;

/// The mean number of steps of a random walk that tests the soundness of a reduction. A walk ends
/// earlier if no action is possible.
pub(crate) const WALK: usize = 100;
