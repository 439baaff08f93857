//! Tests with small instances whose mistakes are known.

mod answers;
mod hosting;
mod ignored_inputs;
mod living_instances;
mod methods;
mod mistakes;
mod named_faults;
mod reliable_channel;
mod replicated_data;
mod replicated_log;

use quorate_checker::check::{Check, Report, Sampling};
use quorate_checker::error::CheckError;
use quorate_checker::tooling::AnyWorld;

/// The verdict of these random runs of a world.
fn simulate(world: &AnyWorld, seeds: std::ops::Range<u64>) -> Report {
    try_to_simulate(world, seeds).unwrap_or_else(|error| panic!("{error}"))
}

fn try_to_simulate(world: &AnyWorld, seeds: std::ops::Range<u64>) -> Result<Report, CheckError> {
    let world = world.clone();
    Check::holds(move || world.clone()).simulate("test", &Sampling::of(seeds))
}

/// The cheapest simulation that fails for what has never happened: fifty runs of few calls.
fn simulate_briefly(world: &AnyWorld) -> Report {
    let mut sampling = Sampling::of(0..50);
    sampling.size.rounds = Some(1);
    sampling.inspected = 0;
    let world = world.clone();
    let report = Check::holds(move || world.clone()).simulate("test", &sampling);
    report.unwrap_or_else(|error| panic!("{error}"))
}

#[track_caller]
fn assert_all_work_succeeds(world: &AnyWorld) {
    assert_eq!(simulate_briefly(world).mismatch, None);
}

#[track_caller]
fn assert_never_succeeds(world: &AnyWorld, work: &str) {
    let mismatch = simulate_briefly(world).mismatch.unwrap_or_default();
    let expected = format!("{work:?} never happens");
    assert!(mismatch.starts_with(&expected), "{work}: {mismatch}");
}

/// The number of calls in the runs of a report, in which no property may be violated.
fn calls(report: &Report) -> u64 {
    assert_eq!(report.mismatch, None);
    let mut coverage = report.coverage.iter();
    coverage
        .find(|it| it.kind == "call")
        .map_or(0, |it| it.times)
}
