//! A member as a process or a thread, and the command line that starts and operates it.
//!
//! A program puts the protocols that it serves into a [`Registry`]. It then either runs a member
//! beside its own code with [`start`], or offers the subcommands of [`MemberCommand`], as [`main`]
//! does. [`Handle`] runs a member of your own state machine.

mod cli;
#[cfg(feature = "built-in")]
mod client;
#[cfg(feature = "built-in")]
mod demo;
mod handle;
pub mod local_cluster;
mod log;
pub mod loopback;
mod program;
mod registry;
mod running;
mod serve;
mod signals;
mod waiting;

pub use cli::{INVALID, MemberCommand, begin, fail, protocol_parser};
pub use handle::{Handle, HandleError, Status};
pub use program::main;
pub use quorate_runtime::Start;
pub use registry::Registry;
pub use running::{CallError, Client, RunningMember, start};
pub use serve::{Cause, FaultInjection, ServeError, ServeOptions};
