//! The worlds, properties and seeded bugs of the replicated stores.

pub mod causal;
pub mod database;
pub mod gossip;
mod picture;
pub mod rebalance;
pub mod register;
pub mod sync;
