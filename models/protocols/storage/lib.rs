//! The worlds, properties and seeded bugs of the replicated stores. The crate `quorate-models`
//! lists them with those of the other families.
#![allow(
    missing_docs,
    reason = "published because the simulator depends on it; the items of a model are no API"
)]

pub mod causal;
pub mod database;
pub mod gossip;
mod picture;
pub mod rebalance;
pub mod register;
pub mod sync;

use quorate_common_models::{kv, prelude, probes, workload};
