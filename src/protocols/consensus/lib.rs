//! Agreement on a log of commands.
#![no_std]

extern crate alloc;

pub mod pbft;
pub mod raft;
pub mod vsr;
