//! The worlds, properties and seeded bugs of two-phase commit and Paxos Commit.

pub mod paxos_commit;
mod picture;
pub mod two_phase_commit;
