//! Checks whether a liveness violation hides a safety violation, which is then reported instead.
//!
//! A *fair suffix* is the fair run, once faults end, that checks a `recovers` property. It also
//! fails if one of its steps violates a safety property, and a search counts either failure against
//! the `recovers` property. That keeps the search of a correct model cheap. A fair suffix also
//! looks far ahead, so a search finds a liveness violation many levels before it would find a
//! safety violation. This module finds out afterwards what went wrong:
//!
//! 1. The model is searched again for safety alone. If that finds a violation, it is the result.
//! 2. If the trace ends in a state whose fair suffix violates a safety property, the verdict names
//!    that property.

use crate::engine::outcome::{Finding, Options, Outcome, Stop, Verdict, Watch};
use crate::engine::search_passes::{self, violated};
use crate::engine::symmetry_images::{Images, class, swaps};
use crate::engine::workers::Workers;
use crate::error::SearchError;
use crate::models::dyn_model::{DynModel, INVARIANTS, NO_PANIC};
use crate::properties::property::Kind;

/// The number of states in which a violation of safety is sought, before a liveness violation is
/// reported. Without a limit, a user would wait for a whole search although a violation is known.
const SAFETY_STATES_MAX: usize = 500_000;
/// The number of levels in which it is sought. A protocol that makes no progress often counts its
/// retries, and then has an endless chain of ever larger states.
const SAFETY_DEPTH_MAX: usize = 200;

/// Checks a model in the way that `options` asks for.
pub(super) fn run(
    model: &DynModel,
    options: Options,
    workers: &Workers,
    watch: &mut Watch<'_>,
) -> Result<Outcome, SearchError> {
    let options = Options {
        engine: workers.choice_for(options),
        ..options
    };
    let mut outcome = search_passes::run(model, options, workers, watch)?;
    if options.blames_fair_suffixes {
        return Ok(outcome);
    }
    // The checkpoint belongs to the first search.
    let workers = Workers {
        checkpoint: None,
        ..workers.clone()
    };
    let mut elapsed = outcome.elapsed;
    let mut own_search = outcome.own_search.clone();
    let mut search = |model: &DynModel, options| {
        search_passes::run(model, options, &workers, watch).inspect(|outcome| {
            elapsed += outcome.elapsed;
            own_search.extend(&outcome.own_search);
        })
    };
    let after_violation = Options {
        engine: options.engine.after_violation(),
        ..options
    };
    if model.checks_fair_suffixes() && outcome.findings.iter().any(is_failed_fair_suffix) {
        explain_failed_fair_suffix(&mut outcome, model, after_violation, &mut search)?;
    } else if violated(&outcome).is_none() && outcome.waiting == 0 {
        for copy in model.with_each_spare_fair_suffix() {
            if adopt_violation(&mut outcome, &copy, &search(&copy, with_trace(options))?) {
                break;
            }
        }
    }
    if violated(&outcome).is_some_and(|at| outcome.findings[at].kind != Kind::Always) {
        prefer_safety(&mut outcome, model, after_violation, &mut search)?;
    }
    outcome.trace.take_if(|_| options.without_trace);
    outcome.elapsed = elapsed;
    outcome.own_search = own_search;
    Ok(outcome)
}

fn with_trace(options: Options) -> Options {
    Options {
        without_trace: false,
        ..options
    }
}

/// Corrects an outcome that blames a `recovers` property, if safety is what fails. `search` runs a
/// model again, and is called twice at most.
fn explain_failed_fair_suffix(
    outcome: &mut Outcome,
    model: &DynModel,
    options: Options,
    search: &mut impl FnMut(&DynModel, Options) -> Result<Outcome, SearchError>,
) -> Result<(), SearchError> {
    let violations = outcome
        .findings
        .iter()
        .filter(|finding| is_violation(finding));
    let is_liveness_violation = violations.count() == 1
        && outcome.trace.is_some()
        && unsafe_fair_suffix(model, outcome).is_none();
    if is_liveness_violation {
        return Ok(());
    }
    let direct = search(&model.clone().without_safety_in_fair_suffixes(), options)?;
    if violated(&direct).is_some() {
        *outcome = direct;
    } else if options.without_trace {
        // Only a trace shows which property the fair suffix violates.
        adopt_violation(outcome, model, &search(model, with_trace(options))?);
    } else if let Some(property) = unsafe_fair_suffix(model, outcome) {
        refute_alone(outcome, property);
    }
    Ok(())
}

/// Lets the verdict of an outcome that names a liveness property name a safety property instead, if
/// one is violated in a state of the search, or else in the failing fair suffix.
fn prefer_safety(
    outcome: &mut Outcome,
    model: &DynModel,
    options: Options,
    search: &mut impl FnMut(&DynModel, Options) -> Result<Outcome, SearchError>,
) -> Result<(), SearchError> {
    let mut safety = outcome
        .findings
        .iter()
        .filter(|finding| finding.kind == Kind::Always);
    // The model of a seeded bug has only the property that it must violate.
    if safety.clone().next().is_none() {
        return Ok(());
    }
    let is_limited = !safety.any(is_violation);
    let limit = is_limited.then_some(SAFETY_STATES_MAX);
    let options = Options {
        stop: Stop::AtViolation,
        states_max: options.states_max.into_iter().chain(limit).min(),
        depth_max: is_limited.then_some(SAFETY_DEPTH_MAX),
        ..options
    };
    let in_fair_suffix = unsafe_fair_suffix(model, outcome);
    // Nothing happens after a node has failed, so that is no liveness violation of its own.
    if in_fair_suffix.is_some_and(|name| name == NO_PANIC || name == INVARIANTS) {
        clear_fair_suffixes(outcome);
    }
    let found = search(&model.clone().without_liveness(), options)?;
    if let Some(at) = violated(&found) {
        let Finding {
            property, steps, ..
        } = found.findings[at];
        outcome.trace = found.trace;
        outcome.is_trace_shortest = found.is_trace_shortest;
        refute(outcome, property, steps);
    } else if let Some(property) = in_fair_suffix {
        refute(outcome, property, outcome.trace.as_ref().map(Vec::len));
    }
    Ok(())
}

fn is_violation(finding: &Finding) -> bool {
    finding.kind != Kind::Sometimes && finding.steps.is_some()
}

fn is_failed_fair_suffix(finding: &Finding) -> bool {
    matches!(finding.kind, Kind::Recovers { .. }) && finding.steps.is_some()
}

/// The safety property that is violated by the failing fair suffix at the end of the outcome's
/// trace. Returns `None` if there is no such fair suffix, or if it merely misses its goal.
fn unsafe_fair_suffix(model: &DynModel, outcome: &Outcome) -> Option<&'static str> {
    let refuted = &model.properties()[violated(outcome)?];
    let mut trace = outcome.trace.as_ref()?.iter();
    let end = trace.try_fold(model.initial(), |state, action| model.apply(&state, action))?;
    // The search treats all permutations of a state (its images) as one state. A
    // fair suffix breaks ties by node id, so it may fail from only some of them.
    let swaps = swaps(model.len(), &model.reductions.symmetric);
    let images = class(&mut Images::all(model, &swaps), &end);
    let blamed = images
        .iter()
        .filter_map(|image| model.violated_by(refuted, image));
    blamed.filter(|name| *name != refuted.name).min()
}

/// If the trace of `found`, a search of `model`, ends with a fair suffix that violates safety,
/// makes that violation the result of `outcome`, and returns true.
fn adopt_violation(outcome: &mut Outcome, model: &DynModel, found: &Outcome) -> bool {
    let Some(property) = unsafe_fair_suffix(model, found) else {
        return false;
    };
    outcome.trace.clone_from(&found.trace);
    outcome.is_trace_shortest = found.is_trace_shortest;
    refute_alone(outcome, property);
    true
}

/// As [`refute`], for a model in which no fair suffix is known to miss its goal.
fn refute_alone(outcome: &mut Outcome, property: &'static str) {
    clear_fair_suffixes(outcome);
    refute(outcome, property, outcome.trace.as_ref().map(Vec::len));
}

/// Withdraws the findings that `recovers` properties are violated.
fn clear_fair_suffixes(outcome: &mut Outcome) {
    let findings = outcome.findings.iter_mut();
    for finding in findings.filter(|finding| is_failed_fair_suffix(finding)) {
        finding.steps = None;
    }
}

/// Records that `property` is violated, after so many `steps`.
fn refute(outcome: &mut Outcome, property: &'static str, steps: Option<usize>) {
    outcome.verdict = Verdict::Violation { property };
    let mut findings = outcome.findings.iter_mut();
    if let Some(finding) = findings.find(|finding| finding.property == property) {
        finding.steps = steps;
    }
}
