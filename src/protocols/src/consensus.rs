//! Agreement on a log of commands.

pub mod pbft;
pub mod raft;
pub mod vsr;
