//! The worlds, properties and seeded bugs of Raft, Viewstamped Replication and PBFT. The crate
//! `quorate-models` lists them with those of the other families.
#![allow(
    missing_docs,
    reason = "published because the simulator depends on it; the items of a model are no API"
)]

pub mod pbft;
pub mod raft;
pub mod vsr;

use quorate_common_models::{kv, prelude, probes, workload};
