//! The worlds, properties and seeded bugs of failure detection, leases and split-brain prevention.
//! The crate `quorate-models` lists them with those of the other families.
#![allow(
    missing_docs,
    reason = "published because the simulator depends on it; the items of a model are no API"
)]

pub mod detector;
pub mod lease;
pub mod membership;
pub mod singleton;
pub mod split_brain;
pub mod swim;

use quorate_common_models::prelude;
