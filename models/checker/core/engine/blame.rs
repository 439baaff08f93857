//! Names the right property when a recovery violates safety.
//!
//! A *recovery* is the fair run, once faults end, that checks a `recovers` property. It also fails
//! if one of its steps violates a safety property, and a search counts either failure against the
//! `recovers` property. That keeps the search of a correct world cheap. This module finds out
//! afterwards what went wrong:
//!
//! 1. A recovery from an early state may run into a violation that the search would have reached a
//!    little later. So the world is searched again, with safety checked only in the states of the
//!    search. If that finds a violation, it is the result.
//! 2. If the trace ends in a state whose recovery violates a safety property, the verdict names
//!    that property.

use super::outcome::{Finding, Options, Outcome, Verdict, Watch};
use super::stages::{self, violated};
use super::workers::Workers;
use crate::error::SearchError;
use crate::reductions::images::{Images, class, swaps};
use crate::world::AnyWorld;
use crate::world::property::Kind;

/// Checks a world in the way that `options` asks for.
pub(super) fn run(
    world: &AnyWorld,
    options: Options,
    workers: &Workers,
    watch: &mut Watch<'_>,
) -> Result<Outcome, SearchError> {
    let mut outcome = stages::run(world, options, workers, watch)?;
    if options.blames_recoveries {
        return Ok(outcome);
    }
    // The checkpoint belongs to the first search.
    let workers = Workers {
        checkpoint: None,
        ..workers.clone()
    };
    let mut elapsed = outcome.elapsed;
    let mut search = |world: &AnyWorld, without_trace| {
        let options = Options {
            without_trace,
            ..options
        };
        stages::run(world, options, &workers, watch).inspect(|it| elapsed += it.elapsed)
    };
    if world.checks_recoveries() && outcome.findings.iter().any(is_failed_recovery) {
        explain_failed_recovery(&mut outcome, world, options.without_trace, &mut search)?;
    } else if violated(&outcome).is_none() && outcome.waiting == 0 {
        for recovering in world.with_each_spare_recovery() {
            if adopt_violation(&mut outcome, &recovering, &search(&recovering, false)?) {
                break;
            }
        }
    }
    outcome.trace.take_if(|_| options.without_trace);
    outcome.elapsed = elapsed;
    Ok(outcome)
}

/// Corrects an outcome that blames a `recovers` property, if safety is what fails. `search` runs a
/// world again, and keeps no trace if its second argument is true. It is called twice at most.
fn explain_failed_recovery(
    outcome: &mut Outcome,
    world: &AnyWorld,
    without_trace: bool,
    search: &mut impl FnMut(&AnyWorld, bool) -> Result<Outcome, SearchError>,
) -> Result<(), SearchError> {
    let violations = outcome.findings.iter().filter(|it| is_violation(it));
    let is_lack_of_progress = violations.count() == 1
        && outcome.trace.is_some()
        && unsafe_recovery(world, outcome).is_none();
    if is_lack_of_progress {
        return Ok(());
    }
    let search_only = world.clone().without_safety_in_recoveries();
    let direct = search(&search_only, without_trace)?;
    if violated(&direct).is_some() {
        *outcome = direct;
        if let Some(property) = unsafe_recovery(world, outcome) {
            refute(outcome, property);
        }
    } else if without_trace {
        // Only a trace shows which property the recovery violates.
        adopt_violation(outcome, world, &search(world, false)?);
    } else if let Some(property) = unsafe_recovery(world, outcome) {
        refute_alone(outcome, property);
    }
    Ok(())
}

fn is_violation(finding: &Finding) -> bool {
    finding.kind != Kind::Sometimes && finding.steps.is_some()
}

fn is_failed_recovery(finding: &Finding) -> bool {
    matches!(finding.kind, Kind::Recovers { .. }) && finding.steps.is_some()
}

/// The safety property that is violated by the failing recovery at the end of the outcome's trace.
/// Returns `None` if there is no such recovery, or if it merely misses its goal.
fn unsafe_recovery(world: &AnyWorld, outcome: &Outcome) -> Option<&'static str> {
    let refuted = &world.properties()[violated(outcome)?];
    let mut trace = outcome.trace.as_ref()?.iter();
    let end = trace.try_fold(world.initial(), |state, action| world.apply(&state, action))?;
    // The search has taken all permutations of symmetric nodes, the images of a state, for one. A
    // recovery breaks ties by node id, so it may fail from only some of them.
    let swaps = swaps(world.len(), &world.symmetric);
    let images = class(&mut Images::all(world, &swaps), &end);
    let blamed = images
        .iter()
        .filter_map(|it| world.violated_by(refuted, it));
    blamed.filter(|name| *name != refuted.name).min()
}

/// If the trace of `found`, a search of `world`, ends with a recovery that violates safety, makes
/// that violation the result of `outcome`, and returns true.
fn adopt_violation(outcome: &mut Outcome, world: &AnyWorld, found: &Outcome) -> bool {
    let Some(property) = unsafe_recovery(world, found) else {
        return false;
    };
    outcome.trace.clone_from(&found.trace);
    outcome.is_trace_shortest = found.is_trace_shortest;
    refute_alone(outcome, property);
    true
}

/// As [`refute`], for a world in which no recovery is known to miss its goal.
fn refute_alone(outcome: &mut Outcome, property: &'static str) {
    for finding in outcome
        .findings
        .iter_mut()
        .filter(|it| is_failed_recovery(it))
    {
        finding.steps = None;
    }
    refute(outcome, property);
}

/// Records that the outcome's trace is a counterexample to `property`.
fn refute(outcome: &mut Outcome, property: &'static str) {
    outcome.verdict = Verdict::Refuted { property };
    let mut findings = outcome.findings.iter_mut();
    if let Some(finding) = findings.find(|it| it.property == property) {
        finding.steps = outcome.trace.as_ref().map(Vec::len);
    }
}
