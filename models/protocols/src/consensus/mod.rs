//! The models, properties and seeded bugs of Raft, Viewstamped Replication and PBFT.

pub mod pbft;
pub mod raft;
mod sequential;
pub mod vsr;
