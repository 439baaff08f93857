//! Tests the deployed runtime under faults. The models check the protocols in small worlds, and
//! this crate tests whole members: the protocols at real sizes, and the code that runs them.
//!
//! - [`program`] builds one program that checks, simulates and serves a protocol of your own.
//! - [`workload`] describes the clients of a protocol of your own.
//! - [`recordings`] replays what members recorded, and checks the history of their clients.
//!
//! The other tests are commands of such a program, or of `cargo servers`:
//!
//! - `simulate-cluster` simulates whole clusters in one thread, with clock, network and disks drawn
//!   from a seed.
//! - `nemesis` injects faults into clusters of real processes.
//! - `replay --live` lets real processes replay a counterexample of the model checker.
//!
//! Check the recordings of two members whose clocks differ by at most 500 microseconds:
//!
//! ```no_run
//! use quorate_server_simulation::recordings::{Protocols, RecordingsError, examine};
//!
//! let files = ["n0.recording".into(), "n1.recording".into()];
//! let checked = examine(&files, 500, &Protocols::built_in())?;
//! println!("{}", checked.report);
//! # Ok::<(), RecordingsError>(())
//! ```
#![cfg_attr(
    not(feature = "built-in"),
    allow(dead_code, reason = "only the scenarios use it")
)]

mod cli;
mod cluster;
mod history;
mod lasting_cuts;
mod nemesis;
pub mod program;
pub mod recordings;
mod signer;
pub mod tooling;
mod trace_replay;
pub mod workload;
