//! A member as a process or a thread, and the command line that starts and operates it.
//!
//! A program puts the protocols that it serves into a [`Registry`]. It then offers the subcommands
//! of [`MemberCommand`], as [`main`] does. [`Handle`] runs a member of your own state machine
//! beside the rest of your program.

mod cli;
#[cfg(feature = "built-in")]
mod client;
mod handle;
pub mod local_cluster;
mod log;
pub mod loopback;
mod program;
mod registry;
mod serve;
mod signals;
mod waiting;

pub use cli::{INVALID, MemberCommand, begin, fail, protocol_parser};
pub use handle::{Handle, HandleError};
pub use program::main;
pub use registry::Registry;
pub use serve::{Cause, ServeError};
