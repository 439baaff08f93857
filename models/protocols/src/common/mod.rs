//! The parts that the models of several families of quorate's protocols share.

pub mod bugs;
pub mod kv;
pub mod prelude;
pub mod probes;
pub mod properties;
pub(crate) mod request_ids;
pub mod state_view;
pub mod workload;
