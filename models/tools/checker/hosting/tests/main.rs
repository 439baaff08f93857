//! Tests with small cores whose mistakes are known.

mod answers;
mod hosting;
mod ignored_inputs;
mod living_cores;
mod methods;
mod mistakes;
mod named_faults;
mod reliable_channel;
mod replicated_data;
mod replicated_log;

use quorate_checker::check::{Check, Report, Sampling};
use quorate_checker::tooling::AnyWorld;

/// The verdict of these random runs of a world.
fn simulate(world: &AnyWorld, seeds: std::ops::Range<u64>) -> Report {
    let world = world.clone();
    let report = Check::holds(move || world.clone()).simulate("test", &Sampling::of(seeds));
    report.unwrap_or_else(|error| panic!("{error}"))
}

/// The number of calls in the runs of a report, in which no property may be violated.
fn calls(report: &Report) -> u64 {
    assert_eq!(report.mismatch, None);
    let mut coverage = report.coverage.iter();
    coverage
        .find(|it| it.kind == "call")
        .map_or(0, |it| it.times)
}
