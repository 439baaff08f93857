//! Audits the reductions that a model declares, and lists the assumptions on which the model's
//! verdict depends. To *audit* a reduction is to test, in some or all states, the conditions that
//! make it sound.

use quorate_checker_core::tooling::{Condition, DynModel, DynProperty, guarded};

use crate::check::{Check, Expected, Size};
use crate::engine::{Options, Stop, Workers, check_dropped, ignore_progress, search_with};
use crate::error::{CheckError, Rule};
use crate::property::Kind;

/// Limits on the number of states that an audit examines.
#[derive(Clone, Copy)]
pub(super) struct Budget {
    /// The maximum number of states, taken in breadth-first order, in which the dropping of
    /// obsolete messages is audited.
    pub(super) dropped: usize,
    /// The number of states, on random walks, in which symmetry is audited.
    pub(super) symmetric: usize,
}

impl Check {
    /// Tests the rules that a verdict depends on, such as determinism and the soundness of
    /// reductions, more thoroughly than an ordinary check does.
    ///
    /// The dropping of obsolete messages is audited in up to `states_max` states, and symmetry in
    /// `states_max / 100` states. In addition, `states_max / 100` steps are
    /// [sampled](Options::samples) and tested in depth, during a search of up to `states_max / 10`
    /// states. Returns one line for each assumption behind this model's verdict, which says how far
    /// the assumption was tested.
    ///
    /// # Errors
    ///
    /// The rule that is broken, with the step or the state that shows it.
    pub fn audit(&self, states_max: usize) -> Result<Vec<String>, CheckError> {
        let model = self.model();
        model.validate()?;
        let budget = Budget {
            dropped: states_max,
            symmetric: states_max.div_ceil(100),
        };
        let options = Options {
            samples: states_max.div_ceil(100),
            states_max: Some(states_max.div_ceil(10)),
            stop: Stop::AtUnexpectedViolation,
            without_trace: true,
            audited_images: usize::MAX,
            ..Options::default()
        };
        // Properties are slow to evaluate, and matter here only for the audit of symmetry.
        let audited = if model.is_symmetric() {
            model.clone().without_liveness()
        } else {
            model.clone().only(&[])
        };
        search_with(&audited, options, &Workers::default(), &mut ignore_progress)?;
        let subsumes = matches!(self.expected, Expected::Holds(Size::Subsumed(_)));
        premises(&model, budget, subsumes)
    }
}

/// Audits the reductions of a model. Returns a description of each assumption behind its verdict.
pub(super) fn premises(
    model: &DynModel,
    budget: Budget,
    subsumes: bool,
) -> Result<Vec<String>, CheckError> {
    let mut premises = guarded(|| audit_reductions(model, budget))??;
    premises.extend(model.describe_network());
    if model.is_fused() {
        premises
            .push("steps that send nothing can be merged with the next (not tested)".to_owned());
    }
    let delivers = |property: &DynProperty| {
        matches!(property.kind, Kind::Recovers { .. }) && property.plan.delivers
    };
    if subsumes && model.properties().iter().any(delivers) {
        premises.push(
            "liveness with the old messages still arriving is checked only from the counted states"
                .to_owned(),
        );
    }
    let recovers = |property: &DynProperty| matches!(property.kind, Kind::Recovers { .. });
    if model.has_chosen() && model.properties().iter().any(recovers) {
        premises.push(
            "liveness is checked with one pseudo-random sequence of outcomes of `choose`"
                .to_owned(),
        );
    }
    for property in model
        .properties()
        .iter()
        .filter(|property| recovers(property))
    {
        let ignores_history = |case: &DynProperty| {
            !model.for_fair_suffixes().tracks_history(&case.plan)
                && !matches!(case.condition, Condition::Clients(_))
        };
        if property.fair_suffixes().iter().any(ignores_history) {
            premises.push(format!(
                "the goal of {:?} does not depend on the history of the run (not tested)",
                property.name
            ));
        }
    }
    let is_eventual = |property: &DynProperty| property.kind == Kind::Eventually;
    if model.has_chosen() && model.properties().iter().any(is_eventual) {
        premises.push(
            "in a fair run, an outcome of `choose` that changes nothing is not repeated forever"
                .to_owned(),
        );
    }
    if let Some(reason) = model.broken_assumption() {
        premises.push(format!("no proved specification, since {reason}"));
    }
    premises.extend(model.premises.iter().cloned());
    Ok(premises)
}

fn audit_reductions(model: &DynModel, budget: Budget) -> Result<Vec<String>, CheckError> {
    let mut audited = Vec::new();
    if model.is_symmetric() {
        model
            .check_symmetry_on_walks(budget.symmetric)
            .map_err(|evidence| {
                Rule::Symmetric.broken(format!("the nodes are not symmetric: {evidence}"))
            })?;
        let names: Vec<String> = model
            .symmetric_sets()
            .iter()
            .map(ToString::to_string)
            .collect();
        let kinds = names.join(" and ");
        audited.push(format!("{kinds} are interchangeable (tested on samples)"));
    }
    if model.drops_obsolete() {
        let broken = |evidence| Rule::Obsolete.broken(evidence);
        let premise =
            if check_dropped(model, budget.dropped).map_err(|error| broken(error.to_string()))? {
                "the messages that the search drops no longer matter (tested in every state)"
            } else {
                "the messages that the search drops no longer matter (tested on samples)"
            };
        audited.push(premise.to_owned());
    }
    Ok(audited)
}
