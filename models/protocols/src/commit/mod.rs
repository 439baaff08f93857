//! The models, properties and seeded bugs of two-phase commit and Paxos Commit.

pub mod paxos_commit;
mod state_view;
pub mod two_phase_commit;
