//! The models of the one-file protocols in `quorate-papers`, with their properties and seeded
//! bugs. Each protocol has a folder, whose function `protocol()` lists its checks.
//!
//! This package also has two programs: `cargo tour`, and `cargo exercise` with its [`exercises`].
#![allow(missing_docs, reason = "the items of a model are no API")]

pub mod cap_store;
pub mod counts;
pub mod epidemics_paper;
pub mod exercises;
pub mod faults;
pub mod matrix;
pub mod paxos_paper;
pub mod pbft_paper;
pub mod raft_paper;
pub mod state_view;
pub mod strong_store;

/// The root of the checkout in which this crate was built.
pub const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
