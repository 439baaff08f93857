//! The checks of histories: against brute force, on hard cases, and as a command.

mod command;
mod doubts;
mod drains;
mod edn;
mod generate;
mod hard;
mod limits;
mod linearizability;
mod options;
mod other_workloads;
mod reports;
mod spellings;

/// The seeds of a random test. `EFFORT=100` runs a hundred times as many.
fn seeds(count: u64) -> std::ops::Range<u64> {
    0..count * std::env::var("EFFORT").map_or(1, |effort| effort.parse().unwrap())
}
