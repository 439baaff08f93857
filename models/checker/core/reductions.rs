//! The reductions, which make a search smaller, and their soundness checks.

pub(crate) mod alike;
pub mod fusion;
pub(crate) mod images;
pub mod obsolete;
pub(crate) mod permutation;
pub(crate) mod signature;
pub mod subsumption;
pub mod symmetry;
