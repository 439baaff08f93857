//! Tests the deployed runtime under faults. The models check the protocols, and this crate tests
//! the code that runs them.
//!
//! - [`cluster`] simulates whole clusters in one thread, with clock, network and disks drawn from a
//!   seed.
//! - `many` measures gossip and SWIM with up to 1,000 members.
//! - [`nemesis`] injects faults into clusters of real processes.
//! - [`trace_replay`] lets real processes replay a counterexample of the model checker.
//! - [`recordings`] replays what members recorded, and checks the history of their clients.
//! - [`program`] builds one program that checks, simulates and serves a protocol of your own.
//!
//! Check the recordings of two members whose clocks differ by at most 500 microseconds:
//!
//! ```no_run
//! use quorate_simulator::recordings::{RecordingsError, examine};
//!
//! let checked = examine(&["n0.recording".into(), "n1.recording".into()], 500)?;
//! println!("{}", checked.report);
//! # Ok::<(), RecordingsError>(())
//! ```
#![allow(missing_docs, reason = "the names say it")]
#![cfg_attr(
    not(feature = "built-in"),
    allow(dead_code, reason = "of the scenarios")
)]

pub mod cli;
pub mod cluster;
mod history;
mod lasting_cuts;
#[cfg(feature = "built-in")]
pub mod many;
pub mod nemesis;
pub mod program;
pub mod recordings;
pub mod replicated;
pub mod trace_replay;
pub mod workload;
