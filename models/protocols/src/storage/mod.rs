//! The models, properties and seeded bugs of the replicated stores.

pub mod causal;
pub mod database;
pub mod gossip;
mod state_view;
pub mod rebalance;
pub mod quorum_register;
pub mod merkle_sync;
