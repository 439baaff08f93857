//! The worlds, properties and seeded bugs of logical clocks and Merkle trees. The crate `quorate-
//! models` lists them with those of the other families.
#![allow(
    missing_docs,
    reason = "published because the simulator depends on it; the items of a model are no API"
)]

pub mod clock;
pub mod merkle;

use quorate_common_models::prelude;
