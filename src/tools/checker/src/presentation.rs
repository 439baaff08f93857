//! The results of checks outside the terminal: in the Explorer, as JSON, and in the record of runs.
//! `growth.rs` explains a search that does not end.

pub(crate) mod explorer;
pub mod export;
pub(crate) mod growth;
pub mod record;
