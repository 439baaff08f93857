//! The algorithms of four papers, each in one file, with the paper's own names, and the CAP store
//! and the strong store of the textbook's chapter.
//!
//! These are the middle one of three layers. Above Paxos, Raft, PBFT, the strong store and the
//! consistent mode of the CAP store are their specifications, which are proved for any size;
//! epidemics have none. Below them all are the served protocols of `quorate-protocols`, with every
//! extension.
//!
//! A file here has no options and no extensions, but it is no sketch: it is checked like the served
//! protocol, and it runs over UDP.

#![no_std]

extern crate alloc;

pub mod cap;
pub mod epidemics;
pub mod paxos;
pub mod pbft;
pub mod raft;
pub mod store;
