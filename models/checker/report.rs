//! The forms in which a result reaches people and tools: traces, JSON and the Explorer.
//!
//! Begin with `counterexample.rs`, which describes a path once for all of them.

pub mod counterexample;
#[cfg(feature = "cli")]
pub(crate) mod explorer;
#[cfg(feature = "cli")]
pub mod export;
pub mod growth;
pub(crate) mod narration;
pub(crate) mod origin;
#[cfg(feature = "cli")]
pub mod record;
pub mod replay;
pub mod stored;
pub mod trace;
