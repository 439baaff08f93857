//! Replicated data: linearizable, causal and eventually consistent.
#![no_std]

extern crate alloc;

pub mod causal;
pub mod database;
pub mod expired;
pub mod gossip;
pub mod rebalance;
pub mod register;
pub mod sync;
