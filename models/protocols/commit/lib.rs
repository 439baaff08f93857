//! The worlds, properties and seeded bugs of two-phase commit and Paxos Commit. The crate `quorate-
//! models` lists them with those of the other families.
#![allow(
    missing_docs,
    reason = "published because the simulator depends on it; the items of a model are no API"
)]

pub mod paxos_commit;
mod picture;
pub mod two_phase_commit;

use quorate_common_models::prelude;
