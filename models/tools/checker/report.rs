//! The forms in which a result reaches people and tools: traces, JSON and the Explorer.
//!
//! Begin with `counterexample.rs`, which describes a path once for all of them.

pub mod counterexample;
pub(crate) mod explorer;
pub mod export;
pub(crate) mod fault_free;
pub mod growth;
pub(crate) mod order;
pub(crate) mod origin;
pub mod record;
pub mod replay;
pub mod stored;
pub mod trace;
