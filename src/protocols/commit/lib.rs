//! Atomic commitment: a transaction takes effect at all participants or at none.
#![no_std]

extern crate alloc;

pub mod paxos_commit;
pub mod two_phase_commit;
