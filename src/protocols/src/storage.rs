//! Replicated data: linearizable, causal and eventually consistent.

pub mod causal;
pub mod database;
pub mod expired;
pub mod gossip;
pub mod rebalance;
pub mod quorum_register;
pub mod merkle_sync;
