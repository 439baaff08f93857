//! The reductions, which make a search smaller, and the tests that each reduction is sound: that it
//! changes no verdict.

pub mod fusion;
pub mod obsolete_messages;
pub mod subsumption;
pub mod symmetry;
