//! The models, properties and seeded bugs of the replicated stores.

pub mod causal;
pub mod database;
pub mod gossip;
pub mod merkle_sync;
pub mod quorum_register;
pub mod rebalance;
mod state_view;
