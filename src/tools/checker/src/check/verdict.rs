//! Turns the outcome of a search or of random runs into a report, and compares it with the expected
//! result.
//!
//! A *mismatch* is a difference between the two, and fails the check.

use quorate_checker_core::tooling::{DynModel, guarded, shrink};

use crate::action::Action;
use crate::check::RUNS_MIN;
use crate::check::vacuity::{never_happens, unreached};
use crate::check::{Check, Compared, Engine, Expected, Report, Size};
use crate::check::{audit, specification};
use crate::engine::{Finding, Outcome, Verdict, Workers};
use crate::error::CheckError;
use crate::model::NO_PANIC;
use crate::property::Kind;
use crate::traces::counterexample::Counterexample;
use crate::traces::order::with_mistakes_early;
use crate::traces::trace::{Source, Trace};

impl Check {
    /// Gives the verdict on the outcome of a search or of random runs. The audits of the model's
    /// reductions grow with `samples`.
    pub(super) fn judge(
        &self,
        protocol: &str,
        model: &DynModel,
        outcome: Outcome,
        compared: Compared,
        samples: usize,
        workers: &Workers,
    ) -> Result<Report, CheckError> {
        // A counterexample is replayed without any reduction, so the reductions need an audit only
        // if the verdict is that the properties hold.
        let budget = audit::Budget {
            dropped: samples * 4,
            symmetric: samples.div_ceil(25),
        };
        let may_hold = outcome.trace.is_none() && !model.expects_violation;
        let premises = if may_hold {
            audit::premises(model, budget, outcome.subsumed.is_some())?
        } else {
            Vec::new()
        };
        let verdict = outcome.verdict.clone();
        let mut report = guarded(|| self.report(protocol, model, outcome, compared))?;
        report.premises = premises;
        // This follows the audit of symmetry, whose walks show the refinement check both ends of
        // messages that the search has sent under some names of nodes and received under others.
        if may_hold && model.refined_specification().is_some() {
            specification::conclude(model, &verdict, workers, &mut report)?;
        }
        // Such runs can fail only for what has not happened, and that may yet come.
        let is_short = matches!(verdict, Verdict::PassRandomRuns { runs } if runs < RUNS_MIN);
        if may_hold && is_short && report.generated > 0 {
            let excused = report.mismatch.take().map(|mismatch| {
                format!("try more `--seconds` or `--seeds` first. In so few runs, {mismatch}")
            });
            report.without_effect.extend(excused);
        }
        Ok(report)
    }

    fn report(
        &self,
        protocol: &str,
        model: &DynModel,
        outcome: Outcome,
        compared: Compared,
    ) -> Report {
        let found = counterexample(model, &outcome);
        let violation = found.as_ref();
        let source = source_of(&outcome);
        let steps = violation.map(|(_, path)| path.len());
        let refuted = match outcome.verdict {
            Verdict::Violation { property } => Some(property),
            Verdict::Pass | Verdict::Inconclusive { .. } | Verdict::PassRandomRuns { .. } => None,
        };
        let mut others: Vec<&Finding> = outcome.findings.iter().collect();
        others.retain(|finding| finding.kind != Kind::Sometimes && finding.steps.is_some());
        others.sort_by_key(|finding| (Some(finding.property) != refuted, finding.steps));
        let is_complete = is_search(&outcome) && outcome.waiting == 0 && outcome.cut_off == 0;
        let trace =
            violation.map(|(property, path)| Trace::new(protocol, model, property, path, source));
        let (trace, counterexample) = trace.map(|trace| (trace.text, trace.data)).unzip();
        let mut mismatch = self.mismatch(&outcome, steps, compared);
        if mismatch.is_none() && compared != Compared::Nothing {
            mismatch = self.misfit();
        }
        if let (Some(finding), None) = (others.first(), violation) {
            mismatch = Some(format!(
                "{:?} is violated, but the search for a trace was stopped",
                finding.property
            ));
        }
        if let (Some(mismatch), Verdict::Inconclusive { cut_off: 1.., .. }) =
            (&mut mismatch, &outcome.verdict)
        {
            mismatch.extend(queue_advice(model));
        }
        if let (Some(mismatch), Some(counterexample)) = (&mut mismatch, &counterexample) {
            *mismatch += &describe_failure(model, refuted, counterexample);
        }
        Report {
            protocol: protocol.into(),
            model: model.name().into(),
            expected: self.expected,
            engine: engine_of(&outcome),
            own_search: outcome.own_search.iter().copied().collect(),
            network: model.faults.network,
            link_capacity: model.faults.link_capacity,
            cores: outcome.subsumed.map(|subsumed| subsumed.cores),
            runs: None,
            unique: Size::of(&outcome).states(),
            generated: outcome.generated,
            no_subsumption: None,
            depth: outcome.depth,
            cut_off: outcome.cut_off,
            seconds: outcome.elapsed.as_secs_f64(),
            collision: outcome.collision,
            properties: model.properties().len(),
            is_built_in_only: !model.expects_violation && !model.has_own_property(),
            without_effect: self.without_effect(model, &outcome),
            verdict: outcome.verdict.clone(),
            beyond_bounds: None,
            refuted,
            violated: others.iter().map(|finding| finding.property).collect(),
            unreached: unreached(&outcome).filter(|_| is_complete).collect(),
            bounds: model.bounds(),
            summary: model.bounds_summary(),
            is_reduced: model.is_symmetric() || model.drops_obsolete() || model.is_fused(),
            is_scenario: is_complete && model.is_scenario(Size::of(&outcome).states()),
            premises: Vec::new(),
            refines: Vec::new(),
            refined: Vec::new(),
            trace,
            counterexample,
            path: violation.map_or_default(|(_, path)| path.clone()),
            mismatch: mismatch.or_else(|| self.vacuity(model, &outcome)),
            coverage: outcome.coverage,
            unknown_receivers: outcome.unknown_receivers.into_iter().collect(),
        }
    }

    /// Describes how the result differs from the expected one: in its verdict, its counts (if they
    /// are comparable), or the length of its trace. Returns `None` if the result is as expected.
    fn mismatch(
        &self,
        outcome: &Outcome,
        found_steps: Option<usize>,
        compared: Compared,
    ) -> Option<String> {
        match (self.expected, &outcome.verdict) {
            (Expected::Unpinned, Verdict::Pass)
            | (Expected::Unpinned | Expected::Holds(_), Verdict::PassRandomRuns { .. }) => None,
            (Expected::Holds(size), Verdict::Pass) => {
                let found = Size::of(outcome);
                (compared == Compared::All && found != size)
                    .then(|| format!("expected {size}, found {found}"))
            }
            (
                Expected::Unpinned | Expected::Holds { .. },
                Verdict::Inconclusive { cut_off, waiting },
            ) => Some(if *waiting > 0 {
                format!("the search was stopped with {waiting} states still to explore")
            } else {
                format!(
                    "nothing is checked beyond the boundary, which cut {cut_off} transitions off"
                )
            }),
            (Expected::Unpinned | Expected::Holds { .. }, Verdict::Violation { property }) => {
                Some(match found_steps {
                    Some(_) => format!("{property:?} is violated"),
                    None => never_happens(property),
                })
            }
            (Expected::Violates { property, steps }, Verdict::Violation { .. }) => {
                let steps = steps.filter(|_| compared != Compared::Nothing)?;
                let found = found_steps.unwrap_or(0);
                // A search that is stopped may not have reached a shortest trace yet.
                let is_excused = found > steps && !outcome.is_trace_shortest;
                (found != steps && !is_excused).then(|| {
                    format!("expected {property:?} violated in {steps} steps, found {found}")
                })
            }
            (Expected::Violates { property, .. }, Verdict::Pass) => Some(format!(
                "expected a violation of {property:?}, which holds: add the faults or requests \
                     that the bug needs, or name the property that it does break"
            )),
            (Expected::Violates { property, .. }, Verdict::Inconclusive { .. }) => Some(format!(
                "expected a violation of {property:?}, and found none in the states that were \
                 searched"
            )),
            (Expected::Violates { property, .. }, Verdict::PassRandomRuns { .. }) => Some(format!(
                "expected a violation of {property:?}, and found none in these runs"
            )),
        }
    }
}

/// False for the outcome of random runs, which count no states.
fn is_search(outcome: &Outcome) -> bool {
    outcome.unique + outcome.cut_off > 0
}

fn engine_of(outcome: &Outcome) -> Engine {
    let mut reasons = outcome.own_search.iter();
    if is_search(outcome) && !reasons.any(|reason| reason.replaces_stateright()) {
        Engine::Stateright
    } else {
        Engine::Quorate
    }
}

/// The kind of trace that a search has found.
fn source_of(outcome: &Outcome) -> Source {
    if outcome.is_trace_shortest {
        Source::Search
    } else {
        Source::Shrunk
    }
}

/// The property that a search found violated, and the path to the violation.
fn counterexample(model: &DynModel, outcome: &Outcome) -> Option<(&'static str, Vec<Action>)> {
    let Verdict::Violation { property } = outcome.verdict else {
        return None;
    };
    let mut path = outcome.trace.clone()?;
    // A random run has taken its steps by the plain definition already.
    if is_search(outcome) {
        path = model.violating_path(property, &path);
    }
    if outcome.is_trace_shortest {
        Some((property, with_mistakes_early(model, path)))
    } else {
        Some((property, shrink(model, property, path)))
    }
}

/// Returns advice to append to the message about an INCONCLUSIVE verdict, if the model has the
/// default limit on the length of message queues. That limit may be the cause of the verdict.
fn queue_advice(model: &DynModel) -> Option<String> {
    let queue = model.faults.network.describe_queue(model.queue_boundary()?);
    Some(format!(
        "; links are searched up to {queue}, unless `.link_capacity(..)` makes a capacity part of \
         the model"
    ))
}

/// The text that is appended to a mismatch if its counterexample ends with a panic, a violated
/// invariant or a fair suffix that violates safety.
fn describe_failure(
    model: &DynModel,
    refuted: Option<&str>,
    counterexample: &Counterexample,
) -> String {
    let mut words = String::new();
    let suffix = counterexample.fair_suffix.as_ref();
    if let Some(failure) = suffix.and_then(|suffix| suffix.failure.as_ref()) {
        let mut properties = model.properties().iter();
        if properties
            .any(|property| Some(property.name) == refuted && property.kind == Kind::Always)
        {
            words += " in a fair suffix";
            if refuted == Some(NO_PANIC.name) {
                words += &format!(", where {failure}");
            }
        } else {
            // A liveness property also fails if a node panics after faults have ended. Name the
            // panic, or it would look like a mere liveness violation.
            words += &format!(", because {failure}");
        }
    }
    if let Some(location) = &counterexample.panic_location {
        words += &format!("; the panic is at {location}");
    }
    words
}
