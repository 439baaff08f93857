//! The parts that the models of several families of quorate's protocols share.
#![allow(
    missing_docs,
    reason = "published because the simulator depends on it; the items of a model are no API"
)]

pub mod kv;
pub mod picture;
pub mod prelude;
pub mod probes;
pub mod workload;
