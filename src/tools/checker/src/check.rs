//! A [`Check`] pairs a model or a seeded bug with its expected result. A [`Suite`] holds the checks
//! of one protocol, which a [`Table`] declares row by row. Running a check gives a [`Report`].
//!
//! A count is *pinned* if the check
//! [records](Check::pinned) it, so that any other count fails the check.
//!
//! A search *by subsumption* skips a state if another one differs from it only by having more
//! messages in flight. A *fair suffix* is the fair run, once faults end, that checks a `recovers`
//! property.

mod assertions;
mod audit;
mod counts;
mod random_runs;
mod reduction_savings;
mod report;
mod search;
mod soundness;
mod specification;
mod suite;
mod table;
mod trace_search;
mod vacuity;
mod verdict;

use std::any::Any;
use std::fmt;
use std::panic::Location;
use std::sync::Arc;

use quorate_checker_core::tooling::DynModel;
use serde::Serialize;

pub use crate::check::assertions::Assertions;
pub use crate::check::counts::Counts;
pub use crate::check::random_runs::{FailingRun, Runs, Sampling};
pub use crate::check::reduction_savings::{Count, Reductions};
pub use crate::check::report::{Engine, Report};
pub use crate::check::search::Settings;
pub use crate::check::soundness::SoundnessCheck;
pub(crate) use crate::check::specification::Refined;
pub use crate::check::suite::{KinderNetwork, Suite};
pub use crate::check::table::bounds::{Bounds, BoundsOf, call_of, nodes, numbered};
pub use crate::check::table::bug::{After, Before, Booted, Bug, Handling};
pub use crate::check::table::{Breaks, Holds, IsCheck, MakeModel, Row, Sound, Table};
pub(crate) use crate::check::trace_search::Violation;
use crate::engine::{Outcome, Subsumed};
use crate::property::Property;
pub use crate::traces::trace::Trace;

/// The least number of steps that a check [samples](Options::samples) to test them thoroughly, for
/// example for determinism.
const SAMPLES_MIN: usize = 50;

/// With at least this many random runs, a check fails if something expected never happens.
pub(crate) const RUNS_MIN: u64 = 50;

/// The expected result of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, schemars::JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Expected {
    /// Every property holds. Any number of states is accepted.
    Unpinned,
    /// Every property holds, in a model of this size.
    Holds(Size),
    /// A property is violated.
    Violates {
        /// The name of the violated property.
        property: &'static str,
        /// The length of a shortest counterexample, if that length is pinned.
        steps: Option<usize>,
    },
}

/// The counts of a complete search. A check records them, so that a model cannot shrink unnoticed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, schemars::JsonSchema)]
#[serde(untagged)]
pub enum Size {
    /// The counts of a search of every state.
    States {
        /// Distinct states.
        unique: usize,
        /// The number of transitions, plus one for the initial state.
        generated: usize,
    },
    /// The counts of a search by subsumption.
    Subsumed(Subsumed),
}

impl Size {
    /// The number of states whose properties are evaluated: all, or the maximal ones.
    pub fn states(self) -> usize {
        match self {
            Self::States { unique, .. } => unique,
            Self::Subsumed(subsumed) => subsumed.maximal,
        }
    }

    fn of(outcome: &Outcome) -> Self {
        let all = Self::States {
            unique: outcome.unique,
            generated: outcome.generated,
        };
        outcome.subsumed.map_or(all, Self::Subsumed)
    }
}

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::States { unique, generated } => {
                write!(f, "{unique} states and {generated} transitions")
            }
            Self::Subsumed(Subsumed { cores, maximal }) => {
                write!(f, "{cores} cores and {maximal} maximal states")
            }
        }
    }
}

/// Whether a check runs by default, or only on request because it is large.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Depth {
    /// Runs without being asked for.
    Default,
    /// Runs with `--deep`, or `DEEP=1 cargo test`.
    Deep,
}

/// A model and its expected result. The model is built when it is needed.
pub struct Check {
    make: Box<dyn Fn() -> DynModel + Send + Sync>,
    /// The name of the model, if it is known without building the model.
    name: Option<&'static str>,
    /// True if the model is always searched by subsumption.
    subsumes: bool,
    /// True if the playground opens with this model.
    pub(crate) is_for_playground: bool,
    /// Pinned counts that belong to another kind of check. They fail this one.
    misfit: Option<Counts>,
    /// The argument of [`Suite::narrated`].
    narrations: &'static str,
    /// The place in the source that declares a seeded bug. A function that declares bugs for its
    /// callers passes their place on with `#[track_caller]`.
    pub(crate) declared_at: Option<&'static Location<'static>>,
    /// The argument of [`Bug::changes`].
    function: Option<&'static str>,
    /// The [`Bug`], if a table has declared one.
    bug: Option<Arc<dyn Any + Send + Sync>>,
    /// What the author of a table's row says about it, and the bounds do not.
    pub(crate) about: Vec<&'static str>,
    /// The expected result.
    pub expected: Expected,
    /// Whether the check runs by default, or only with `--deep`.
    pub depth: Depth,
    /// True if the check is [long](Self::long).
    pub is_long: bool,
}

/// The pinned counts that a search must reproduce.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Compared {
    All,
    /// Only the length of a trace, since this search visits other states than the pinned one did.
    Steps,
    /// None, since the search is to count anew.
    Nothing,
}

impl Check {
    /// Expects every property to hold. Until its counts are [pinned](Self::pinned), a large model
    /// is searched by subsumption if it can be. Pinned counts are those of all states.
    pub fn holds<W: Into<DynModel> + 'static>(
        make: impl Fn() -> W + Send + Sync + 'static,
    ) -> Self {
        Self::new(Expected::Unpinned, Box::new(make))
    }

    /// Expects every property to hold in a [search by subsumption](crate::subsumption).
    pub fn holds_by_subsumption<W: Into<DynModel> + 'static>(
        make: impl Fn() -> W + Send + Sync + 'static,
    ) -> Self {
        Self {
            subsumes: true,
            ..Self::holds(make)
        }
    }

    /// Expects `property` to be violated. If it is a safety property that no state of the search
    /// violates, the model's fair suffixes are tried too, each until it first fails.
    ///
    /// Until the length of the trace is [pinned](Self::pinned), a large model is searched by
    /// subsumption. That search can find a bug that lies too deep for a breadth-first search, but
    /// its trace may not be a shortest one.
    #[track_caller]
    pub fn violates<W: Into<DynModel> + 'static>(
        property: impl Into<Property>,
        make: impl Fn() -> W + Send + Sync + 'static,
    ) -> Self {
        let property = property.into().name;
        let steps = None;
        let mut check = Self::new(Expected::Violates { property, steps }, Box::new(make));
        check.declared_at = Some(Location::caller());
        check
    }

    /// Says that this seeded bug is the model `original` with other settings of the protocol. Its
    /// traces then mark each step in which a node of `original` would act otherwise. That needs the
    /// same number of nodes. A check that is expected to hold stays as it is.
    #[must_use]
    pub fn compared_with(self, original: &Arc<DynModel>) -> Self {
        let (make, original) = (self.make, Arc::clone(original));
        let make = Box::new(move || {
            let mut model = make();
            if model.expects_violation {
                model.compare_with(&original);
            }
            model
        });
        Self { make, ..self }
    }

    /// Marks the check as too large for an ordinary run. The command line then runs it only with
    /// `--deep` or by name, and quorate's own search explores it on all cores.
    #[must_use]
    pub fn deep(self) -> Self {
        Self {
            depth: Depth::Deep,
            ..self
        }
    }

    /// Marks the check as one that a quick run of the tests leaves out. quorate's own `cargo test`
    /// leaves it to `cargo test -- --ignored`, and only replays the stored trace of a seeded bug.
    /// The command `check` runs it like any other.
    #[must_use]
    pub fn long(self) -> Self {
        Self {
            is_long: true,
            ..self
        }
    }

    /// Lets the playground open with this model. By default it takes the first one that is like a
    /// deployment: with three nodes or more, with clients, and on the default network.
    #[must_use]
    pub fn for_playground(self) -> Self {
        Self {
            is_for_playground: true,
            ..self
        }
    }

    /// Creates a check. The closure is boxed, so that this function is compiled once for each type
    /// of model instead of once for each check.
    fn new<W: Into<DynModel> + 'static>(
        expected: Expected,
        make: Box<dyn Fn() -> W + Send + Sync>,
    ) -> Self {
        let make = move || {
            let mut model: DynModel = make().into();
            model.expects_violation = matches!(expected, Expected::Violates { .. });
            model
        };
        Self {
            make: Box::new(make),
            name: None,
            subsumes: false,
            is_for_playground: false,
            misfit: None,
            narrations: "",
            declared_at: None,
            function: None,
            bug: None,
            about: Vec::new(),
            expected,
            depth: Depth::Default,
            is_long: false,
        }
    }

    /// Builds the model with all its properties.
    fn whole_model(&self) -> DynModel {
        let mut model = (self.make)();
        model.narrations = quorate_text::included(self.narrations);
        model
    }

    /// Builds the model. The model of a seeded bug keeps only the property that the bug must
    /// violate.
    pub fn model(&self) -> DynModel {
        let model = self.whole_model();
        match self.expected {
            Expected::Unpinned | Expected::Holds { .. } => model,
            Expected::Violates { property, .. } => model.only_to_violate(property),
        }
    }

    /// Builds the model with this property alone, whatever the check expects. Returns `None` if the
    /// model has no such property. For example, this shows at which step a seeded bug first
    /// violates the [specification](crate::refinement).
    pub fn model_with_only(&self, property: &str) -> Option<DynModel> {
        let model = self.whole_model();
        let has_it = model
            .properties()
            .iter()
            .any(|declared| declared.name == property);
        has_it.then(|| model.only(&[property]))
    }

    /// The name, unique within a protocol.
    pub fn name(&self) -> String {
        self.name
            .map_or_else(|| self.model().name().to_owned(), str::to_owned)
    }

    /// A description in a sentence.
    pub fn summary(&self) -> String {
        self.model().summary().to_owned()
    }

    /// True if the check's pinned size makes its model a [scenario](DynModel::is_scenario): a
    /// script with little branching.
    pub fn is_scenario(&self) -> bool {
        matches!(self.expected, Expected::Holds(size) if self.model().is_scenario(size.states()))
    }

    /// True if it is worth searching this model for a counterexample. False for a deep (very large)
    /// model that is known to hold, since that search may take hours and should find nothing.
    pub(crate) fn may_have_counterexample(&self) -> bool {
        self.depth == Depth::Default || !matches!(self.expected, Expected::Holds { .. })
    }
}
