//! A [`Report`]: the result of a check, as the command line and the JSON show it.

use quorate_checker_core::tooling::BoundsSummary;
#[cfg(doc)]
use quorate_checker_core::tooling::DynModel;
use serde::{Serialize, Serializer};

use crate::Network;
use crate::action::Action;
use crate::check::random_runs::Runs;
use crate::check::{Expected, Refined};
use crate::engine::{Reason, TransitionCount, Verdict};
use crate::traces::counterexample::Counterexample;

/// The result of one search, or of the random runs of one model.
#[derive(Clone, Debug, Serialize, schemars::JsonSchema)]
#[must_use = "a property may be violated: read `mismatch`, or call `assert_holds`"]
pub struct Report {
    /// The name of the protocol.
    pub protocol: String,
    /// The name of the model or of the seeded bug.
    pub model: String,
    /// The expected result.
    pub expected: Expected,
    /// The search that gave the verdict.
    pub engine: Engine,
    /// The reasons for which quorate's own search was used, in place of stateright's or after it.
    pub own_search: Vec<Reason>,
    /// The network, which decides what may happen to messages.
    pub network: Network,
    /// The capacity of a link, if the model declares one. On ordered links it counts messages. On a
    /// network that delivers at most once, it counts the copies of each distinct message.
    pub link_capacity: Option<u32>,
    /// The number of distinct cores (states without their messages), if the model was searched by
    /// subsumption.
    pub cores: Option<usize>,
    /// The random runs that gave the verdict, unless a search did.
    pub runs: Option<Runs>,
    /// Distinct states. With subsumption, only the maximal states are counted. Runs count none.
    pub unique: usize,
    /// The number of transitions, plus one for the initial state. With subsumption, the number
    /// varies from run to run. For random runs, the number of their steps.
    pub generated: usize,
    /// The reason why a model of over 100,000 states was not searched by subsumption.
    pub no_subsumption: Option<String>,
    /// The number of levels of the breadth-first search. With subsumption, the number depends on
    /// the order of the search.
    pub depth: usize,
    /// The number of transitions that lead outside the model's boundary, and were not followed.
    pub cut_off: usize,
    /// The time of the search, in seconds.
    pub seconds: f64,
    /// An upper bound on the probability that a hash collision made two different states count as
    /// one.
    pub collision: f64,
    /// The number of times that each kind of action changed something.
    pub coverage: Vec<TransitionCount>,
    /// The ids to which messages were sent, although the model has no node with such an id. Those
    /// messages are never delivered.
    pub unknown_receivers: Vec<u64>,
    /// The number of properties checked.
    pub properties: usize,
    /// True if the model is expected to hold, but has only the built-in properties, such as that no
    /// node panics.
    pub is_built_in_only: bool,
    /// A clause for each goal, filter, attacker and kind of action that never had an effect, if the
    /// verdict is PASS or PASS (random runs). Also says so if a declared symmetry could not be
    /// used.
    pub without_effect: Vec<String>,
    /// PASS (all states were visited, and all properties hold), INCONCLUSIVE (states were left
    /// out), PASS (random runs) (all properties hold in some random runs) or VIOLATION.
    #[serde(serialize_with = "as_text")]
    #[schemars(with = "String")]
    pub verdict: Verdict,
    /// The way in which the counterexample goes beyond the model that was to be searched, if it
    /// does. `model` then names the copy of that model to which the counterexample belongs.
    pub beyond_bounds: Option<String>,
    /// The property that was violated, or the `sometimes` property that was never reached.
    pub refuted: Option<&'static str>,
    /// Every property that the search found violated, beginning with the counterexample's property.
    /// The list is complete only if the search keeps going after a violation (`--keep-going`). Even
    /// then, a safety property that only fair suffixes violate is listed only if it is `refuted`.
    pub violated: Vec<&'static str>,
    /// Every `sometimes` property that is false in all states. Empty if states were left out.
    pub unreached: Vec<&'static str>,
    /// Every bound of the model, each as a clause: see [`DynModel::bounds`].
    pub bounds: Vec<String>,
    /// The short form of `bounds`.
    #[serde(skip)]
    pub(crate) summary: BoundsSummary,
    /// True if the model declares a reduction, by which the search has treated several states as
    /// one.
    #[serde(skip)]
    pub(crate) is_reduced: bool,
    /// True if the search was complete, and the model is only a scenario: see
    /// [`DynModel::is_scenario`].
    pub is_scenario: bool,
    /// The reductions and assumptions that the verdict depends on. Each entry for a reduction says
    /// how thoroughly its soundness was tested.
    pub premises: Vec<String>,
    /// The specifications that every step refines, each as a clause that also names the limits of
    /// this claim. Empty if a property is violated.
    pub refines: Vec<String>,
    /// The same claims as values.
    #[serde(skip)]
    pub(crate) refined: Vec<Refined>,
    /// The trace to the violation, as text. The trace is a shortest one, unless its text says
    /// otherwise.
    pub trace: Option<String>,
    /// The same trace as data.
    pub counterexample: Option<Counterexample>,
    /// The actions of that trace.
    #[serde(skip)]
    pub(crate) path: Vec<Action>,
    /// The difference from the expected result. The check passes if there is none.
    pub mismatch: Option<String>,
}

fn as_text<S: Serializer>(verdict: &Verdict, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(verdict)
}

impl Report {
    /// True if the search has ended too early to tell whether the result is the expected one.
    pub fn is_inconclusive(&self) -> bool {
        let is_bug = matches!(self.expected, Expected::Violates { .. });
        let lacks_trace = self.counterexample.is_none() && !self.violated.is_empty();
        match self.verdict {
            Verdict::Inconclusive { .. } => is_bug || self.violated.is_empty(),
            Verdict::Violation { .. } => is_bug && lacks_trace,
            Verdict::Pass | Verdict::PassRandomRuns { .. } => false,
        }
    }

    /// The remarks that follow a verdict, about what it does not show.
    pub fn notes(&self) -> impl Iterator<Item = &str> {
        const BUILT_IN_ONLY: &str = "only built-in properties were checked, such as that no node \
            panics: add your own with `.always(..)`, `.recovers(..)` or `.linearizable(..)`";
        let built_in = self.is_built_in_only.then_some(BUILT_IN_ONLY);
        let without_effect = self.without_effect.iter().map(String::as_str);
        let beyond_bounds = self.beyond_bounds.as_deref();
        built_in
            .into_iter()
            .chain(beyond_bounds)
            .chain(without_effect)
    }

    /// Says that the counterexample lies beyond the model's bounds, in the way that `how` tells.
    /// `excuse` is the condition under which the property is to blame, and not the protocol.
    pub(super) fn note_beyond_bounds(&mut self, how: &str, excuse: &str) {
        if let Some((mismatch, property)) = self.mismatch.as_mut().zip(self.refuted) {
            *mismatch += &format!(
                " beyond the model's bounds: {how}. Only if {excuse}, declare \
                 `.only_within_bounds({property:?})`"
            );
        }
        self.beyond_bounds = Some(format!("beyond the model's bounds: {how}"));
    }
}

/// A search that can check a model.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, clap::ValueEnum, schemars::JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Engine {
    /// stateright: breadth first, or depth first with subsumption.
    Stateright,
    /// quorate's own search, or its random runs.
    Quorate,
}
