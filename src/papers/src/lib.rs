//! The algorithms of four papers, each in one file, with the paper's own names, and the CAP store
//! and the strong store of the textbook's chapter.
//!
//! These are the middle one of three layers. Above them are their specifications, whose `safety`
//! lines are proved for any size. All other guarantees are only checked, and the available mode of
//! the CAP store has no specification. Below them are the full protocols of `quorate-protocols`,
//! with every extension.
//!
//! A file here has no options and no extensions, but it is no sketch: it is checked like the full
//! protocol, and it runs over UDP.

// Keeps I/O out of this crate. It still needs a target with `std`, because `im` does.
#![no_std]

extern crate alloc;

pub mod cap_store;
pub mod epidemics;
pub mod paxos;
pub mod pbft;
pub mod raft;
pub mod strong_store;
