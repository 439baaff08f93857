//! Finds the traces that the command `trace` prints: a path that violates a property, a path that
//! reaches a `sometimes` property, or a run in which all client requests return.
//!
//! A passing verdict does not show that anything useful happens in a model. These traces do.

use std::sync::Arc;

use quorate_checker_core::tooling::{Condition, DynModel, Parts, Scope, guarded};

use crate::action::Action;
use crate::brute_force;
use crate::check::{Check, Expected, Settings};
use crate::engine::{Options, Watch, example, ignore_progress, search};
use crate::error::CheckError;
use crate::property::Kind;
use crate::traces::trace::{Source, Trace};

/// The counterexample of a check.
pub(crate) struct Violation {
    /// The model of the path. That is a copy of the check's own if a random run has found the path,
    /// or the search with descending ids.
    pub(crate) model: DynModel,
    pub(crate) property: &'static str,
    pub(crate) path: Vec<Action>,
    pub(crate) trace: Trace,
}

const ALL_RETURN: &str = "all calls return";
const MOST_HOLD: &str = "the most `sometimes` properties hold at once";
const AT_REST: &str = "nothing more can happen";

/// The most states that are searched to choose a successful run, so that a deep model gets its
/// trace quickly.
const STATES_MAX: usize = 1_000_000;

impl Check {
    /// Finds a shortest counterexample or, if the model has none, a shortest run in which all calls
    /// return without a crash. Among such runs, it chooses one that ends with the most `sometimes`
    /// properties true. Returns `None` if the first million states contain no such run, or for a
    /// seeded bug that is not caught.
    ///
    /// If a violation lies too deep for a breadth-first search, the trace may not be a shortest
    /// one, and its text says so. A [deep](Check::deep) model that is known to hold is not searched
    /// for a counterexample.
    ///
    /// # Errors
    ///
    /// As [`Check::run`].
    pub fn trace(&self, protocol: &str) -> Result<Option<Trace>, CheckError> {
        self.watched_trace(protocol, &mut ignore_progress)
    }

    /// As [`Check::trace`], but `watch` sees the search for a counterexample, and may stop it.
    pub(crate) fn watched_trace(
        &self,
        protocol: &str,
        watch: &mut Watch<'_>,
    ) -> Result<Option<Trace>, CheckError> {
        if self.may_have_counterexample() {
            let mut was_stopped = false;
            let violation = self.violation(protocol, &mut |progress| {
                let flow = watch(progress);
                was_stopped |= flow.is_break();
                flow
            })?;
            if let Some(violation) = violation {
                return Ok(Some(violation.trace));
            }
            // A good run would suggest that the model has no counterexample.
            if was_stopped || matches!(self.expected, Expected::Violates { .. }) {
                return Ok(None);
            }
        }
        let model = self.model();
        model.validate()?;
        guarded(|| good_run(protocol, &model))
    }

    /// The counterexample that the command `check` finds, if there is one. `trace`, `explore` and
    /// the playground get their runs here, so that they all show that one.
    pub(crate) fn violation(
        &self,
        protocol: &str,
        watch: &mut Watch<'_>,
    ) -> Result<Option<Violation>, CheckError> {
        let report = self.run(protocol, &Settings::default(), watch)?;
        let (Some(property), Some(text), Some(data)) =
            (report.refuted, report.trace, report.counterexample)
        else {
            return Ok(None);
        };
        let copy = guarded(|| self.model().copy_named(&report.model))??;
        Ok(Some(Violation {
            model: copy.with_forgeries_of(&report.path),
            property,
            path: report.path,
            trace: Trace { text, data },
        }))
    }

    /// Finds a shortest trace to an example of a `sometimes` property, or to a violation of any
    /// other property. Returns `None` if there is no such trace; establishing that takes a full
    /// search.
    ///
    /// # Errors
    ///
    /// As [`Check::run`]; or the model has no property of this name.
    pub fn trace_to(&self, protocol: &str, property: &str) -> Result<Option<Trace>, CheckError> {
        let model = self.whole_model().only(&[property]);
        model.validate()?;
        guarded(|| {
            let path = model.violating_path(property, &example(&model, property)?);
            Some(Trace::new(
                protocol,
                &model,
                property,
                &path,
                Source::Property,
            ))
        })
    }
}

fn good_run(protocol: &str, model: &DynModel) -> Option<Trace> {
    let properties = model.properties().iter();
    let wishes: Vec<Condition> = properties
        .filter(|property| property.kind == Kind::Sometimes)
        .map(|property| property.condition.clone())
        .collect();
    let has_calls = model.scripts.iter().any(|script| !script.is_empty());
    let (name, goal) = if has_calls {
        (ALL_RETURN, best_goal(model, &wishes)?)
    } else if wishes.is_empty() {
        let whole = model.clone();
        let is_at_rest =
            move |parts: &Parts<'_>| brute_force::successors(&whole, &parts.to_state()).is_empty();
        (AT_REST, Condition::Of(Scope::Whole, Arc::new(is_at_rest)))
    } else {
        (MOST_HOLD, best_goal(model, &wishes)?)
    };
    let mut model = with_goals(model, name, vec![goal]);
    if name == AT_REST {
        model = model.without_fusion();
    }
    let path = example(&model, name)?;
    Some(Trace::new(protocol, &model, name, &path, Source::Search))
}

/// Returns the strongest reachable goal of the form "all calls have returned, and at least *n* of
/// the `wishes` are true". The `wishes` are the conditions of the `sometimes` properties.
fn best_goal(model: &DynModel, wishes: &[Condition]) -> Option<Condition> {
    let counts = 0..=wishes.len().min(63);
    let mut goals: Vec<Condition> = counts.map(|count| goal(model, wishes, count)).collect();
    let options = Options {
        states_max: Some(STATES_MAX),
        ..Options::default()
    };
    let all = with_goals(model, ALL_RETURN, goals.clone());
    let findings = search(&all, options, &mut ignore_progress).findings;
    let best = findings
        .iter()
        .rposition(|finding| finding.steps.is_some())?;
    Some(goals.swap_remove(best))
}

fn goal(model: &DynModel, wishes: &[Condition], count: usize) -> Condition {
    let lengths: Vec<usize> = model.scripts.iter().map(Vec::len).collect();
    let crashes = model.initial().environment.adversary.crashes;
    let is_observed = |wish: &Condition| matches!(wish, Condition::Of(Scope::Observed, _));
    let scope = if wishes.iter().all(is_observed) {
        Scope::Observed
    } else {
        Scope::Whole
    };
    let wishes = wishes.to_vec();
    let is_reached = move |parts: &Parts<'_>| {
        let mut clients = parts.environment.clients.iter().zip(&lengths);
        // A client also advances when its node crashes. That does not count as a return, so a run
        // with calls must have no crash.
        (lengths.is_empty() || parts.environment.adversary.crashes == crashes)
            && clients.all(|(client, length)| client.next as usize == *length)
            && wishes.iter().filter(|wish| wish.holds(parts)).count() >= count
    };
    Condition::Of(scope, Arc::new(is_reached))
}

/// Returns a copy of `model` whose only properties are the `goals`, each as a `sometimes` property
/// called `name`.
fn with_goals(model: &DynModel, name: &'static str, goals: Vec<Condition>) -> DynModel {
    let mut model = model.clone().only(&[]);
    for goal in goals {
        model.add_property(name, Kind::Sometimes, goal);
    }
    model
}
