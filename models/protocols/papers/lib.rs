//! The worlds, properties and seeded bugs of the algorithms in `quorate-papers`.
//!
//! Those of Raft are in `quorate-tour`, so that `cargo tour` need not compile the others.

pub mod cap;
pub mod epidemics_paper;
pub mod matrix;
pub mod paxos_paper;
pub mod pbft_paper;
mod picture;
mod seeding;
pub mod store;
