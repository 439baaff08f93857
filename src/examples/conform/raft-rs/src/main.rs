//! Drives the unmodified raft-rs through random runs, and logs them for `conform`.
//!
//! ```text
//! cargo run -- --runs 100 --async | conform raft -
//! ```
//!
//! The program plays the network, the disks, the clocks and the clients. All that `conform` needs
//! is in `messages.rs`. The stricter alternative, which logs each node's state, is in `state.rs`.
//!
//! Standard error counts the runs with visible harm: two nodes have applied different entries at
//! one index, or the library has panicked. A test of outcomes would notice only these runs.

mod cluster;
mod disk;
mod messages;
mod node;
mod options;
mod state;

use std::io::{BufWriter, Write, stdout};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::ExitCode;

use cluster::Cluster;
use options::{Options, USAGE};

fn main() -> ExitCode {
    let Some(options) = Options::parse(std::env::args().skip(1)) else {
        eprintln!("{USAGE}");
        return ExitCode::from(2);
    };
    let mut out = BufWriter::new(stdout().lock());
    let mut harmed_count = 0;
    for seed in options.first_seed..options.first_seed + options.runs {
        // The library panics when it notices that Raft's guarantees are broken.
        let run = AssertUnwindSafe(|| Cluster::run(seed, options, &mut out));
        harmed_count += u64::from(catch_unwind(run).unwrap_or(true));
    }
    out.flush().expect("the log can be written");
    eprintln!("{harmed_count} of {} runs show harm", options.runs);
    ExitCode::SUCCESS
}
