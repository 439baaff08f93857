//! Replicated data: linearizable, causal and eventually consistent.

pub mod causal;
pub mod database;
pub mod expired;
pub mod gossip;
pub mod rebalance;
pub mod register;
pub mod sync;
