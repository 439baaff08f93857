//! The worlds, properties and seeded bugs of retries, batching, caching and back-off. The crate
//! `quorate-models` lists them with those of the other families.
#![allow(
    missing_docs,
    reason = "published because the simulator depends on it; the items of a model are no API"
)]

pub mod backoff;
pub mod batch;
pub mod cache;
pub mod service;

use quorate_common_models::{prelude, probes, workload};
