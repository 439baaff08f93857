//! Replicated data: linearizable, causal and eventually consistent.

pub mod causal;
pub mod database;
pub mod expired_records;
pub mod gossip;
pub mod merkle_sync;
pub mod quorum_register;
pub mod rebalance;
