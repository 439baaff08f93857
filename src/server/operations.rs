//! The procedures of an operator: creating a cluster, changing its members, and copying its data.

pub(crate) mod backup;
pub(crate) mod bootstrap;
#[cfg(feature = "built-in")]
pub(crate) mod export;
pub mod init;
#[cfg(feature = "built-in")]
pub(crate) mod list_timeouts;
pub mod operator;
#[cfg(feature = "built-in")]
mod read_only;
pub(crate) mod replace;
#[cfg(feature = "built-in")]
pub(crate) mod salvage;
