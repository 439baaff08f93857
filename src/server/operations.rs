//! The procedures of an operator: creating a cluster, changing its members, and copying its data.

pub(crate) mod backup;
pub(crate) mod bootstrap;
pub(crate) mod export;
pub mod init;
pub(crate) mod list_timeouts;
pub mod operator;
mod read_only;
pub(crate) mod replace;
pub(crate) mod salvage;
pub(crate) mod verdict;
