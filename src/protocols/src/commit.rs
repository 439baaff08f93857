//! Atomic commitment: a transaction takes effect at all participants or at none.

pub mod paxos_commit;
pub mod two_phase_commit;
