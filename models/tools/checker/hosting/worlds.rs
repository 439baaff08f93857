//! The worlds in which a library runs.
//!
//! Begin with `cluster.rs`. `log.rs`, `replicas.rs`, `channel.rs` and `answers.rs` add ready
//! properties.

pub(crate) mod answers;
pub(crate) mod bounds;
pub(crate) mod byzantine;
pub mod channel;
pub(crate) mod cluster;
pub mod log;
pub mod replicas;
