//! The reductions, which make a search smaller, and their soundness checks.

pub mod fusion;
pub mod obsolete_messages;
pub mod subsumption;
pub mod symmetry;
