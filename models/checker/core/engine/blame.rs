//! Names the right property when a quiet suffix violates safety.
//!
//! A *quiet suffix* is the fair run, once faults end, that checks a `recovers` property. It also
//! fails if one of its steps violates a safety property, and a search counts either failure against
//! the `recovers` property. That keeps the search of a correct world cheap. This module finds out
//! afterwards what went wrong:
//!
//! 1. A quiet suffix from an early state may run into a violation that the search would have
//!    reached a little later. So the world is searched again, with safety checked only in the
//!    states of the search. If that finds a violation, it is the result.
//! 2. If the trace ends in a state whose quiet suffix violates a safety property, the verdict names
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
    if options.blames_quiet_suffixes {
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
    if world.checks_quiet_suffixes() && outcome.findings.iter().any(is_failed_quiet_suffix) {
        explain_failed_quiet_suffix(&mut outcome, world, options.without_trace, &mut search)?;
    } else if violated(&outcome).is_none() && outcome.waiting == 0 {
        for copy in world.with_each_spare_quiet_suffix() {
            if adopt_violation(&mut outcome, &copy, &search(&copy, false)?) {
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
fn explain_failed_quiet_suffix(
    outcome: &mut Outcome,
    world: &AnyWorld,
    without_trace: bool,
    search: &mut impl FnMut(&AnyWorld, bool) -> Result<Outcome, SearchError>,
) -> Result<(), SearchError> {
    let violations = outcome.findings.iter().filter(|it| is_violation(it));
    let is_lack_of_progress = violations.count() == 1
        && outcome.trace.is_some()
        && unsafe_quiet_suffix(world, outcome).is_none();
    if is_lack_of_progress {
        return Ok(());
    }
    let search_only = world.clone().without_safety_in_quiet_suffixes();
    let direct = search(&search_only, without_trace)?;
    if violated(&direct).is_some() {
        *outcome = direct;
        if let Some(property) = unsafe_quiet_suffix(world, outcome) {
            refute(outcome, property);
        }
    } else if without_trace {
        // Only a trace shows which property the quiet suffix violates.
        adopt_violation(outcome, world, &search(world, false)?);
    } else if let Some(property) = unsafe_quiet_suffix(world, outcome) {
        refute_alone(outcome, property);
    }
    Ok(())
}

fn is_violation(finding: &Finding) -> bool {
    finding.kind != Kind::Sometimes && finding.steps.is_some()
}

fn is_failed_quiet_suffix(finding: &Finding) -> bool {
    matches!(finding.kind, Kind::Recovers { .. }) && finding.steps.is_some()
}

/// The safety property that is violated by the failing quiet suffix at the end of the outcome's
/// trace. Returns `None` if there is no such quiet suffix, or if it merely misses its goal.
fn unsafe_quiet_suffix(world: &AnyWorld, outcome: &Outcome) -> Option<&'static str> {
    let refuted = &world.properties()[violated(outcome)?];
    let mut trace = outcome.trace.as_ref()?.iter();
    let end = trace.try_fold(world.initial(), |state, action| world.apply(&state, action))?;
    // The search has taken all permutations of symmetric nodes, the images of a state, for one. A
    // quiet suffix breaks ties by node id, so it may fail from only some of them.
    let swaps = swaps(world.len(), &world.symmetric);
    let images = class(&mut Images::all(world, &swaps), &end);
    let blamed = images
        .iter()
        .filter_map(|it| world.violated_by(refuted, it));
    blamed.filter(|name| *name != refuted.name).min()
}

/// If the trace of `found`, a search of `world`, ends with a quiet suffix that violates safety,
/// makes that violation the result of `outcome`, and returns true.
fn adopt_violation(outcome: &mut Outcome, world: &AnyWorld, found: &Outcome) -> bool {
    let Some(property) = unsafe_quiet_suffix(world, found) else {
        return false;
    };
    outcome.trace.clone_from(&found.trace);
    outcome.is_trace_shortest = found.is_trace_shortest;
    refute_alone(outcome, property);
    true
}

/// As [`refute`], for a world in which no quiet suffix is known to miss its goal.
fn refute_alone(outcome: &mut Outcome, property: &'static str) {
    for finding in outcome
        .findings
        .iter_mut()
        .filter(|it| is_failed_quiet_suffix(it))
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
