//! The forms in which a result reaches people and tools: traces, diagrams, JSON and the Explorer.

pub mod counterexample;
pub(crate) mod diagram;
#[cfg(feature = "cli")]
pub(crate) mod explorer;
#[cfg(feature = "cli")]
pub mod export;
pub mod growth;
pub(crate) mod narration;
#[cfg(feature = "cli")]
pub mod record;
pub mod replay;
pub(crate) mod step;
pub mod stored;
pub mod trace;
