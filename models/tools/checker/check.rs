//! A [`Check`] pairs a world or a seeded bug with its expected result. A [`Suite`] holds the checks
//! of one protocol.
//!
//! A *world* is a finite model of a protocol. A count is *pinned* if the check
//! [records](Check::pinned) it, so that any other count fails the check.
//!
//! A *search by subsumption* skips a state if another state
//! differs only by having more messages in flight; the states that remain are the *maximal* ones.
//! It groups states by their *core*, which is a state without its messages.

mod assertions;
mod audit;
mod counts;
mod runs;
mod sampled;
mod second_opinion;
mod specification;
mod witness;

use std::error::Error;
use std::fmt;
use std::ops::ControlFlow;
use std::sync::Arc;

use quorate_checker_core::tooling::{AnyWorld, SAMPLES, expression_for, guarded, shrink};
use serde::Serialize;

use crate::Network;
use crate::brute_force;
use crate::engine::{
    Finding, Obstacle, Options, Outcome, Progress, SMALL, Stop, Subsumed, Subsumption,
    TransitionCount, Verdict, Watch, Workers, check_dropped, collision, ignore_progress, search,
    search_with,
};
use crate::error::{CheckError, Rule, SoundnessError};
use crate::fusion;
use crate::obsolete;
use crate::report::counterexample::Counterexample;
use crate::report::order::with_mistakes_early;
use crate::report::trace::Source;
pub use crate::report::trace::Trace;
use crate::symmetry;
use crate::world::NO_PANIC;
use crate::world::TransitionKind;
use crate::world::action::Action;
use crate::world::property::Kind;
pub use assertions::Assertions;
pub use counts::Counts;
use runs::Companion;
pub(crate) use runs::RUNS_MIN;
pub use runs::{FailingRun, Runs, Sampling};
pub use second_opinion::Confirmation;

/// The least number of steps that a check [samples](Options::samples) to test them thoroughly, for
/// example for determinism.
const SAMPLES_MIN: usize = 50;

/// For each sampled step, a world with pinned counts audits the symmetry of its properties in this
/// many [images](Options::audited_images). An image costs far less than a sample.
const IMAGES_PER_SAMPLE: usize = 40;

/// The expected result of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, schemars::JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Expected {
    /// Every property holds. Any number of states is accepted.
    Unpinned,
    /// Every property holds, in a world of this size.
    Holds(Size),
    /// A property is violated.
    Violates {
        /// The name of the violated property.
        property: &'static str,
        /// The length of a shortest counterexample, if that length is pinned.
        steps: Option<usize>,
    },
}

/// The counts of a complete search. A check records them, so that a world cannot shrink unnoticed.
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

/// A search that can check a world.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, clap::ValueEnum, schemars::JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Engine {
    /// quorate's own search.
    Quorate,
    /// stateright's breadth-first search, without symmetry, fused steps and subsumption. quorate's
    /// search runs too, and the two must agree.
    Stateright,
}

/// A world and its expected result. The world is built when it is needed.
pub struct Check {
    make: Box<dyn Fn() -> AnyWorld + Send + Sync>,
    /// True if the world is always searched by subsumption.
    subsumes: bool,
    /// True if the playground opens with this world.
    pub(crate) is_for_playground: bool,
    /// Pinned counts that belong to another kind of check. They fail this one.
    misfit: Option<Counts>,
    /// The arguments of [`Suite::explained`].
    sources: &'static [&'static str],
    narrations: &'static str,
    /// The expected result.
    pub expected: Expected,
    /// Whether the check runs by default, or only with `--deep`.
    pub depth: Depth,
    /// True if `cargo test` also counts the states with a plain brute-force search, and compares.
    pub is_cross_checked: bool,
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

/// The result of one search, or of the random runs of one world.
#[derive(Clone, Debug, Serialize, schemars::JsonSchema)]
#[must_use = "a property may be violated: read `mismatch`, or call `assert_holds`"]
pub struct Report {
    /// The name of the protocol.
    pub protocol: String,
    /// The name of the world or of the seeded bug.
    pub world: String,
    /// The expected result.
    pub expected: Expected,
    /// The search that gave the verdict.
    pub engine: Engine,
    /// The network, which decides what may happen to messages.
    pub network: Network,
    /// The capacity of a link, if the world declares one. On ordered links it counts messages. On a
    /// network that delivers at most once, it counts the copies of each distinct message.
    pub link_capacity: Option<u32>,
    /// The number of distinct cores (states without their messages), if the world was searched by
    /// subsumption.
    pub cores: Option<usize>,
    /// The random runs that gave the verdict, unless a search did.
    pub runs: Option<Runs>,
    /// Distinct states. With subsumption, only the maximal states are counted. Runs count none.
    pub unique: usize,
    /// The number of transitions, plus one for the initial state. With subsumption, the number
    /// varies from run to run. For random runs, the number of their steps.
    pub generated: usize,
    /// The reason why a world of over 100,000 states was not searched by subsumption.
    pub no_subsumption: Option<String>,
    /// The number of levels of the breadth-first search. A search by subsumption gives its number
    /// of rounds here, which is not the length of any path.
    pub depth: usize,
    /// The number of transitions that lead outside the world's boundary, and were not followed.
    pub cut_off: usize,
    /// The time of the search, in seconds.
    pub seconds: f64,
    /// An upper bound on the probability that a hash collision made two different states count as
    /// one.
    pub collision: f64,
    /// The number of times that each kind of action changed something.
    pub coverage: Vec<TransitionCount>,
    /// The ids to which messages were sent, although the world has no node with such an id. Those
    /// messages are never delivered.
    pub unknown_receivers: Vec<u64>,
    /// The number of properties checked.
    pub properties: usize,
    /// True if the world is expected to hold, but has only the built-in promises, such as that no
    /// node panics.
    pub is_built_in_only: bool,
    /// A clause for each goal, filter, attacker and kind of action that never had an effect, if the
    /// verdict is EXHAUSTED or SAMPLED. Also says so if a declared symmetry could not be used.
    pub without_effect: Vec<String>,
    /// EXHAUSTED (all states were visited, and all properties hold), BOUNDED (states were left
    /// out), SAMPLED (all properties hold in some random runs) or REFUTED.
    pub verdict: String,
    /// The way in which the counterexample goes beyond the world that was to be searched, if it
    /// does. `world` then names the copy of that world to which the counterexample belongs.
    pub beyond_bounds: Option<String>,
    /// The property that was violated, or the `sometimes` property that was never reached.
    pub refuted: Option<&'static str>,
    /// Every property that the search found violated, beginning with the counterexample's property.
    /// The list is complete only if the search keeps going after a violation (`--keep-going`). Even
    /// then, a safety property that only quiet suffixes violate is listed only if it is `refuted`.
    pub violated: Vec<&'static str>,
    /// Every `sometimes` property that is false in all states. Empty if states were left out.
    pub unreached: Vec<&'static str>,
    /// Every bound of the world, each as a clause: see [`AnyWorld::bounds`].
    pub bounds: Vec<String>,
    /// True if the search was complete, and the world is only a scenario: see
    /// [`AnyWorld::is_scenario`].
    pub is_scenario: bool,
    /// The reductions and assumptions that the verdict depends on. Each entry for a reduction says
    /// how thoroughly its soundness was tested.
    pub premises: Vec<String>,
    /// The specifications that every step refines, each as a clause that also names the limits of
    /// this claim. Empty if a property is violated.
    pub refines: Vec<String>,
    /// The trace to the violation, as text. The trace is a shortest one, unless its text says
    /// otherwise.
    pub trace: Option<String>,
    /// The same trace as data.
    pub counterexample: Option<Counterexample>,
    /// The difference from the expected result. The check passes if there is none.
    pub mismatch: Option<String>,
}

impl Report {
    /// The remarks that follow a verdict, about what it does not show.
    pub fn notes(&self) -> impl Iterator<Item = &str> {
        const BUILT_IN_ONLY: &str = "only built-in promises were checked, such as that no node \
            panics: add your own with `.always(..)`, `.recovers(..)` or `.linearizable(..)`";
        let built_in = self.is_built_in_only.then_some(BUILT_IN_ONLY);
        let without_effect = self.without_effect.iter().map(String::as_str);
        let beyond_bounds = self.beyond_bounds.as_deref();
        built_in
            .into_iter()
            .chain(beyond_bounds)
            .chain(without_effect)
    }

    /// Says that the counterexample lies beyond the world's bounds, in the way that `how` tells.
    /// `excuse` is the condition under which the property is to blame, and not the protocol.
    fn note_beyond_bounds(&mut self, how: &str, excuse: &str) {
        if let Some((mismatch, property)) = self.mismatch.as_mut().zip(self.refuted) {
            *mismatch += &format!(
                " beyond the world's bounds: {how}. Only if {excuse}, declare \
                 `.only_within_bounds({property:?})`"
            );
        }
        self.beyond_bounds = Some(format!("beyond the world's bounds: {how}"));
    }
}

/// The settings of a search.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The options of the search. `stop` is ignored: the expected result and `keeps_going` decide
    /// when the search stops.
    pub options: Options,
    /// The workers that search together. Each check gets its own subfolder of the checkpoint
    /// folder.
    pub workers: Workers,
    /// True if the search continues after a violation, to find every violated property.
    pub keeps_going: bool,
}

impl Settings {
    /// Returns the settings for one of several checks that run in one command. `checks` is the
    /// number of worlds with pinned counts among them.
    ///
    /// Those worlds share one budget of [sampled steps](Options::samples), which are tested for
    /// mistakes such as nondeterminism. So a world is tested more thoroughly when it is checked
    /// alone. A world whose counts are not pinned always has the whole budget.
    pub fn one_of(checks: usize) -> Self {
        Self {
            options: Options {
                samples: (SAMPLES / checks.max(1)).max(SAMPLES_MIN),
                subsumption: Subsumption::IfLarge,
                ..Options::default()
            },
            workers: Workers::default(),
            keeps_going: false,
        }
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self::one_of(1)
    }
}

impl Check {
    /// Expects every property to hold. Until its counts are [pinned](Self::pinned), a large world
    /// is searched by subsumption if it can be. Pinned counts are those of all states.
    pub fn holds<W: Into<AnyWorld> + 'static>(
        make: impl Fn() -> W + Send + Sync + 'static,
    ) -> Self {
        Self::new(Expected::Unpinned, Box::new(make))
    }

    /// Expects every property to hold in a [search by subsumption](crate::subsumption).
    pub fn holds_by_subsumption<W: Into<AnyWorld> + 'static>(
        make: impl Fn() -> W + Send + Sync + 'static,
    ) -> Self {
        Self {
            subsumes: true,
            ..Self::holds(make)
        }
    }

    /// Expects `property` to be violated. If it is a safety property that no state of the search
    /// violates, the world's quiet suffixes are tried too, each until it first fails.
    ///
    /// Until the length of the trace is [pinned](Self::pinned), a large world is searched by
    /// subsumption. That search can find a bug that lies too deep for a breadth-first search, but
    /// its trace may not be a shortest one.
    pub fn violates<W: Into<AnyWorld> + 'static>(
        property: &'static str,
        make: impl Fn() -> W + Send + Sync + 'static,
    ) -> Self {
        let steps = None;
        Self::new(Expected::Violates { property, steps }, Box::new(make))
    }

    /// Says that this seeded bug is the world `original` with other settings of the protocol. Its
    /// traces then mark each step in which a node of `original` would act otherwise. That needs the
    /// same number of nodes. A check that is expected to hold stays as it is.
    #[must_use]
    pub fn compared_with(self, original: &Arc<AnyWorld>) -> Self {
        let (make, original) = (self.make, Arc::clone(original));
        let make = Box::new(move || {
            let mut world = make();
            if world.expects_violation {
                world.compare_with(&original);
            }
            world
        });
        Self { make, ..self }
    }

    /// Marks the check as too large for an ordinary run. The command line then runs it only with
    /// `--deep` or by name.
    #[must_use]
    pub fn deep(self) -> Self {
        Self {
            depth: Depth::Deep,
            ..self
        }
    }

    /// Lets the playground open with this world. By default it takes the first one that is like a
    /// deployment: with three nodes or more, with clients, and on the default network.
    #[must_use]
    pub fn for_playground(self) -> Self {
        Self {
            is_for_playground: true,
            ..self
        }
    }

    /// Asks for the pinned counts to be [compared](Check::cross_check) with those of a brute-force
    /// search. This suits only small worlds.
    #[must_use]
    pub fn cross_checked(self) -> Self {
        Self {
            is_cross_checked: true,
            ..self
        }
    }

    /// Creates a check. The closure is boxed, so that this function is compiled once for each type
    /// of world instead of once for each check.
    #[inline(never)] // The models have over a thousand callers, which would each get a copy.
    fn new<W: Into<AnyWorld> + 'static>(
        expected: Expected,
        make: Box<dyn Fn() -> W + Send + Sync>,
    ) -> Self {
        let make = move || {
            let mut world: AnyWorld = make().into();
            world.expects_violation = matches!(expected, Expected::Violates { .. });
            world
        };
        Self {
            make: Box::new(make),
            subsumes: false,
            is_for_playground: false,
            misfit: None,
            sources: &[],
            narrations: "",
            expected,
            depth: Depth::Default,
            is_cross_checked: false,
        }
    }

    /// Builds the world with all its properties.
    fn whole_world(&self) -> AnyWorld {
        let mut world = (self.make)();
        world.notes.sources = self.sources;
        world.notes.narrations = self.narrations;
        world
    }

    /// Builds the world. The world of a seeded bug keeps only the property that the bug must
    /// violate.
    pub fn world(&self) -> AnyWorld {
        let world = self.whole_world();
        match self.expected {
            Expected::Unpinned | Expected::Holds { .. } => world,
            Expected::Violates { property, .. } => world.only_to_violate(property),
        }
    }

    /// Builds the world with this property alone, whatever the check expects. Returns `None` if the
    /// world has no such property. For example, this shows at which step a seeded bug first leaves
    /// the [specification](crate::refinement).
    pub fn world_with_only(&self, property: &str) -> Option<AnyWorld> {
        let world = self.whole_world();
        let has_it = world.properties().iter().any(|it| it.name == property);
        has_it.then(|| world.only(&[property]))
    }

    /// The name, unique within a protocol.
    pub fn name(&self) -> String {
        self.world().name().to_owned()
    }

    /// A description in a sentence.
    pub fn summary(&self) -> String {
        self.world().summary().to_owned()
    }

    /// Adapts the options of a search to the expected result.
    fn options(&self, options: Options) -> Options {
        // A pinned count can only be compared with the kind of search that produced it.
        let is_decided = self.subsumes || self.counts().is_some();
        let subsumption = if is_decided && options.subsumption == Subsumption::IfLarge {
            self.counting_search()
        } else {
            options.subsumption
        };
        Options {
            subsumption,
            stop: match self.expected {
                Expected::Holds { .. } => Stop::AtUnexpectedViolation,
                Expected::Unpinned | Expected::Violates { .. } => Stop::AtViolation,
            },
            ..options
        }
    }

    /// True if the check's pinned size makes its world a [scenario](AnyWorld::is_scenario).
    pub fn is_scenario(&self) -> bool {
        matches!(self.expected, Expected::Holds(size) if self.world().is_scenario(size.states()))
    }

    /// True if it is worth searching this world for a counterexample. False for a deep (very large)
    /// world that is known to hold, since that search may take hours and should find nothing.
    pub(crate) fn may_have_counterexample(&self) -> bool {
        self.depth == Depth::Default || !matches!(self.expected, Expected::Holds { .. })
    }

    /// Searches `world`. Returns the violated property and a path to the violation, if there is
    /// one.
    pub(crate) fn violation(
        &self,
        world: &AnyWorld,
        watch: &mut Watch<'_>,
    ) -> Option<(&'static str, Vec<Action>)> {
        let options = self.options(Settings::default().options);
        counterexample(world, &search(world, options, watch))
    }

    /// Searches the world, and compares the result with the expected one. `protocol` is the name
    /// that traces print.
    ///
    /// Until its counts are pinned, a check also looks beyond its world, and says so if it finds a
    /// violation there. A search of more than 200,000 states is joined by
    /// [random runs](Check::simulate). And if a world holds, its first 100,000 states are searched
    /// again with descending ids of calls, since a deployment promises no order of those.
    ///
    /// # Errors
    ///
    /// If the world is not [valid](AnyWorld::validate), if the protocol breaks a
    /// [rule](crate::error::Rule) that the verdict depends on, such as determinism or the proof
    /// of its specification, or if [`search_with`] fails.
    pub fn run(
        &self,
        protocol: &str,
        settings: &Settings,
        watch: &mut Watch<'_>,
    ) -> Result<Report, CheckError> {
        let world = self.world();
        world.validate()?;
        // One of several processes must not end a search on its own.
        if self.counts().is_some() || settings.workers.processes.is_some() {
            return self.run_within_bounds(protocol, &world, settings, watch);
        }
        let mut companion = Companion::new(&world);
        let mut joined = |progress: &Progress| {
            watch(progress)?;
            let is_over = progress.violation.is_none()
                && !settings.keeps_going
                && companion.finds_violation(progress.unique);
            if is_over {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        };
        let mut report = self.run_within_bounds(protocol, &world, settings, &mut joined)?;
        report.without_effect.extend(companion.note());
        let is_unsafe = report.counterexample.is_some()
            && report.refuted.is_some_and(|it| runs::is_safety(&world, it));
        let beyond = if is_unsafe {
            None
        } else if let Some(of_runs) = companion.report(self, protocol)? {
            Some(of_runs)
        } else if report.mismatch.is_none() && !world.expects_violation {
            self.with_descending_ids(protocol, &world, &mut report, settings, watch)?
        } else {
            None
        };
        Ok(beyond.unwrap_or(report))
    }

    /// Searches the first states of the world's copy in which the ids of calls descend. Returns the
    /// report if it has a counterexample. If the search is stopped, the `first` report fails.
    fn with_descending_ids(
        &self,
        protocol: &str,
        world: &AnyWorld,
        first: &mut Report,
        settings: &Settings,
        watch: &mut Watch<'_>,
    ) -> Result<Option<Report>, CheckError> {
        let Some(copy) = world.with_descending_ids() else {
            return Ok(None);
        };
        // The first search has tested the rules. It may have found that symmetry cannot be used.
        let copy = copy.without_symmetry();
        let options = Options {
            stop: Stop::AtViolation,
            states_max: Some(SMALL),
            memory: settings.options.memory,
            ..Options::default()
        };
        let workers = Workers {
            checkpoint: None,
            ..settings.workers.clone()
        };
        let mut outcome = search_with(&copy, options, &workers, watch)?;
        if outcome.trace.is_none() {
            if outcome.waiting > 0 && outcome.unique < SMALL {
                first.mismatch = Some("the search with descending ids was stopped".to_owned());
            }
            return Ok(None);
        }
        // No command repeats this search, so the trace must not name one.
        outcome.is_trace_shortest = false;
        let mut report = self.judge(protocol, &copy, outcome, Compared::Nothing, 0, &workers)?;
        report.note_beyond_bounds(
            "here the ids of the calls descend. They may in a deployment, so a protocol must not \
             order calls by their ids",
            "the property itself names the ids of calls",
        );
        Ok(Some(report))
    }

    /// Searches `world`, which is this check's validated world.
    fn run_within_bounds(
        &self,
        protocol: &str,
        world: &AnyWorld,
        settings: &Settings,
        watch: &mut Watch<'_>,
    ) -> Result<Report, CheckError> {
        let world = world.for_check()?;
        match self.search(protocol, &world, Compared::All, settings, watch) {
            // Such nodes may well be interchangeable, as when they gossip to a random entry of a
            // list of peers. Only the reduction cannot see that, and the verdict does not need it.
            Err(CheckError::Broken {
                rule: rule @ Rule::UnorderedIds,
                ..
            }) if self.expected == Expected::Unpinned => {
                let world = self.world().without_symmetry().for_check()?;
                let (mut report, _) =
                    self.search(protocol, &world, Compared::All, settings, watch)?;
                let note = format!("`.symmetric(..)` is ignored. {}", rule.advice());
                report.without_effect.push(note);
                Ok(report)
            }
            result => result.map(|(report, _)| report),
        }
    }

    /// Searches `world`, which is this check's validated world, possibly without some reductions.
    /// The world must come from [`AnyWorld::for_check`].
    fn search(
        &self,
        protocol: &str,
        world: &AnyWorld,
        compared: Compared,
        settings: &Settings,
        watch: &mut Watch<'_>,
    ) -> Result<(Report, Verdict), CheckError> {
        let mut options = self.options(settings.options);
        match self.expected {
            Expected::Unpinned => {
                options.samples = options.samples.max(SAMPLES);
                options.audited_images = usize::MAX;
            }
            // A property can change, and come to name a node, while the counts stay the same.
            Expected::Holds(_) => {
                let share = options.samples.saturating_mul(IMAGES_PER_SAMPLE);
                options.audited_images = options.audited_images.max(share);
            }
            Expected::Violates { .. } => {}
        }
        if settings.keeps_going {
            options.stop = Stop::Never;
        }
        let mut workers = settings.workers.clone();
        if let Some(folder) = &mut workers.checkpoint {
            folder.push(format!("{protocol}.{}", world.name()).replace(['/', '\\'], "-"));
        }
        let outcome = search_with(world, options, &workers, watch)?;
        let verdict = outcome.verdict.clone();
        let no_subsumption = no_subsumption(&outcome, settings.options.subsumption);
        // The settings may ask for another search than the one whose counts are pinned.
        let is_pinned_search = match self.expected {
            Expected::Holds(Size::Subsumed(_)) => {
                options.subsumption != Subsumption::Never
                    && outcome.obstacle != Some(Obstacle::Exact)
            }
            Expected::Holds(Size::States { .. })
            | Expected::Unpinned
            | Expected::Violates { .. } => outcome.subsumed.is_none(),
        };
        let compared = match compared {
            Compared::All if !is_pinned_search => Compared::Steps,
            Compared::All | Compared::Steps | Compared::Nothing => compared,
        };
        let mut report = self.judge(
            protocol,
            world,
            outcome,
            compared,
            options.samples,
            &workers,
        )?;
        report.no_subsumption = no_subsumption.filter(|_| !world.expects_violation);
        if options.exact {
            report.collision = 0.0;
        }
        Ok((report, verdict))
    }

    /// Gives the verdict on the outcome of a search or of random runs. The audits of the world's
    /// reductions grow with `samples`.
    fn judge(
        &self,
        protocol: &str,
        world: &AnyWorld,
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
        let may_hold = outcome.trace.is_none() && !world.expects_violation;
        let premises = if may_hold {
            audit::premises(world, budget, outcome.subsumed.is_some())?
        } else {
            Vec::new()
        };
        let verdict = outcome.verdict.clone();
        let mut report = guarded(|| self.report(protocol, world, outcome, compared))?;
        report.premises = premises;
        // This follows the audit of symmetry, whose walks show the oracle both ends of messages
        // that the search has sent under some names of nodes and received under others.
        if may_hold && world.refined_specification().is_some() {
            specification::conclude(world, &verdict, workers, &mut report)?;
        }
        // Such runs can fail only for what has not happened, and that may yet come.
        let is_short = matches!(verdict, Verdict::Sampled { runs } if runs < RUNS_MIN);
        if may_hold && is_short && report.generated > 0 {
            let excused = report.mismatch.take();
            let excused = excused.map(|it| format!("in so few runs, {it}"));
            report.without_effect.extend(excused);
        }
        Ok(report)
    }

    fn report(
        &self,
        protocol: &str,
        world: &AnyWorld,
        outcome: Outcome,
        compared: Compared,
    ) -> Report {
        let violation = counterexample(world, &outcome);
        let violation = violation.as_ref();
        let source = source_of(&outcome);
        let steps = violation.map(|(_, path)| path.len());
        let refuted = match outcome.verdict {
            Verdict::Refuted { property } => Some(property),
            Verdict::Exhausted | Verdict::Bounded { .. } | Verdict::Sampled { .. } => None,
        };
        let mut others: Vec<&Finding> = outcome.findings.iter().collect();
        others.retain(|finding| finding.kind != Kind::Sometimes && finding.steps.is_some());
        others.sort_by_key(|finding| (Some(finding.property) != refuted, finding.steps));
        // Random runs count no states.
        let is_complete = outcome.unique > 0 && outcome.waiting == 0 && outcome.cut_off == 0;
        let trace =
            violation.map(|(property, path)| Trace::new(protocol, world, property, path, source));
        let (trace, counterexample) = trace.map(|it| (it.text, it.data)).unzip();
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
        if let (Some(mismatch), Verdict::Bounded { cut_off: 1.., .. }) =
            (&mut mismatch, &outcome.verdict)
        {
            mismatch.extend(queue_advice(world));
        }
        if let (Some(mismatch), Some(counterexample)) = (&mut mismatch, &counterexample) {
            *mismatch += &describe_failure(world, refuted, counterexample);
        }
        Report {
            protocol: protocol.into(),
            world: world.name().into(),
            expected: self.expected,
            engine: Engine::Quorate,
            network: world.faults.network,
            link_capacity: world.faults.link_capacity,
            cores: outcome.subsumed.map(|subsumed| subsumed.cores),
            runs: None,
            unique: Size::of(&outcome).states(),
            generated: outcome.generated,
            no_subsumption: None,
            depth: outcome.depth,
            cut_off: outcome.cut_off,
            seconds: outcome.elapsed.as_secs_f64(),
            collision: collision(outcome.unique, outcome.sizes.hashed()),
            properties: world.properties().len(),
            is_built_in_only: !world.expects_violation && !world.has_own_promise(),
            without_effect: self.without_effect(world, &outcome),
            verdict: outcome.verdict.to_string(),
            beyond_bounds: None,
            refuted,
            violated: others.iter().map(|finding| finding.property).collect(),
            unreached: unreached(&outcome).filter(|_| is_complete).collect(),
            bounds: world.bounds(),
            is_scenario: is_complete && world.is_scenario(Size::of(&outcome).states()),
            premises: Vec::new(),
            refines: Vec::new(),
            trace,
            counterexample,
            mismatch: mismatch.or_else(|| self.vacuity(world, &outcome)),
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
            (Expected::Unpinned, Verdict::Exhausted)
            | (Expected::Unpinned | Expected::Holds(_), Verdict::Sampled { .. }) => None,
            (Expected::Holds(size), Verdict::Exhausted) => {
                let found = Size::of(outcome);
                (compared == Compared::All && found != size)
                    .then(|| format!("expected {size}, found {found}"))
            }
            (
                Expected::Unpinned | Expected::Holds { .. },
                Verdict::Bounded { cut_off, waiting },
            ) => Some(if *waiting > 0 {
                format!("the search was stopped while {waiting} states waited")
            } else {
                format!(
                    "nothing is checked beyond the boundary, which cut {cut_off} transitions off"
                )
            }),
            (Expected::Unpinned | Expected::Holds { .. }, Verdict::Refuted { property }) => {
                Some(match found_steps {
                    Some(_) => format!("{property:?} is violated"),
                    None => never_happens(property),
                })
            }
            (Expected::Violates { property, steps }, Verdict::Refuted { .. }) => {
                let steps = steps.filter(|_| compared != Compared::Nothing)?;
                let found = found_steps.unwrap_or(0);
                (found != steps).then(|| {
                    format!("expected {property:?} violated in {steps} steps, found {found}")
                })
            }
            (Expected::Violates { property, .. }, Verdict::Exhausted) => {
                Some(format!("expected a violation of {property:?}, which holds"))
            }
            (Expected::Violates { property, .. }, Verdict::Bounded { .. }) => Some(format!(
                "expected a violation of {property:?}, and found none in the states that were \
                 searched"
            )),
            (Expected::Violates { property, .. }, Verdict::Sampled { .. }) => Some(format!(
                "expected a violation of {property:?}, and found none in these runs"
            )),
        }
    }

    /// Lists what never had an effect in a complete search, or in random runs.
    fn without_effect(&self, world: &AnyWorld, outcome: &Outcome) -> Vec<String> {
        let is_sampled = matches!(outcome.verdict, Verdict::Sampled { .. });
        if outcome.verdict != Verdict::Exhausted && !is_sampled {
            return Vec::new();
        }
        // With pinned counts, such a kind of action is either declared or a mismatch.
        let is_unknown = self.expected == Expected::Unpinned || is_sampled;
        let is_idle = |it: &&TransitionCount| {
            it.times == 0 && is_unknown && !(is_sampled && is_declared(world, &it.kind))
        };
        let kinds = outcome.coverage.iter().filter(is_idle);
        let kinds = kinds.map(|it| format!("\"{}\" never changed anything", it.kind));
        let unreached = unreached(outcome).map(|name| format!("{name:?} never happened"));
        // Without pinned counts, such a goal is a mismatch.
        let goals = outcome.always_met.iter().map(|name| always_met(name));
        kinds
            .chain(unreached)
            .chain(goals.filter(|_| self.expected != Expected::Unpinned))
            .chain(outcome.without_effect.iter().cloned())
            .collect()
    }

    /// Describes why a verdict that the properties hold may be vacuous, such as a kind of action
    /// that never changed a state. Returns `None` if there is no such sign.
    fn vacuity(&self, world: &AnyWorld, outcome: &Outcome) -> Option<String> {
        let is_exhausted = match outcome.verdict {
            Verdict::Exhausted => true,
            Verdict::Sampled { .. } => false,
            Verdict::Bounded { .. } | Verdict::Refuted { .. } => return None,
        };
        // An author who has pinned the counts has seen this, and gets only a note.
        if let Some(name) = outcome.always_met.first()
            && self.expected == Expected::Unpinned
        {
            return Some(format!(
                "{}, so nothing shows that it is ever reached: add the clients or faults that make \
                 it false, or if it is never to be false, promise that with `.always(..)`",
                always_met(name)
            ));
        }
        if is_exhausted && self.expected != Expected::Unpinned {
            return uncovered(world, outcome);
        }
        // An enlarged world may do what its original never does.
        let is_surprise = |it: &&TransitionCount| it.times > 0 && is_declared(world, &it.kind);
        if let Some(count) = outcome.coverage.iter().find(is_surprise)
            && is_exhausted
        {
            return Some(format!(
                "\"{}\" happened {} times, although `.never(..)` says that it does not",
                count.kind, count.times
            ));
        }
        if let Some(work) = unreached(outcome).find(|name| world.is_work(name)) {
            return Some(format!(
                "{}. If it is not meant to, declare `.except({work:?})`",
                never_happens(work)
            ));
        }
        let mut kinds = outcome.coverage.iter();
        let forge = TransitionKind::FORGE.name();
        if !is_declared(world, forge) && kinds.any(|it| it.times == 0 && it.kind == forge) {
            return Some(
                "no message of a Byzantine node ever changes a state: give the forger more to \
                 send, or declare `.never(TransitionKind::FORGE)` if all are rightly ignored"
                    .to_owned(),
            );
        }
        let is_fault = |kind: &str| {
            [
                TransitionKind::CRASH,
                TransitionKind::RESTART,
                TransitionKind::RESTART_WRITES_LOST,
                TransitionKind::CUT,
                TransitionKind::HEAL,
                TransitionKind::RESET,
            ]
            .iter()
            .any(|fault| fault.name() == kind)
        };
        let mut kinds = outcome.coverage.iter();
        let is_idle = kinds.all(|count| count.times == 0 || is_fault(&count.kind));
        is_idle.then(|| {
            "no call, message or timer ever changes a state: add a client with `.client([..])`, \
             or start something in `on_start`"
                .to_owned()
        })
    }

    /// Counts the states of the world with and without each reduction, giving up each count at
    /// about `states_max` states.
    pub fn reductions(&self, states_max: usize) -> Reductions {
        // Properties cost time and change no count.
        let world = || self.whole_world().only(&[]);
        let is_symmetric = world().is_symmetric();
        let drops = world().drops_obsolete();
        let all = |world: AnyWorld| Count::of(&world, Subsumption::Never, states_max);
        let maximal = |world: AnyWorld| Count::of(&world, Subsumption::Always, states_max);
        // The gain of a declared reduction is measured with the kind of search that checks this
        // world.
        let subsumes = self.subsumes;
        let count = |world| if subsumes { maximal(world) } else { all(world) };
        let is_monotone = Obstacle::of_network(&world()).is_none();
        let repeats = !world().faults.network.has_queues();
        Reductions {
            world: world().name().to_owned(),
            subsumes,
            reduced: all(world()),
            maximal: (!world().is_fused() && !world().is_bounded() && is_monotone)
                .then(|| maximal(world())),
            without_symmetry: is_symmetric.then(|| count(world().without_symmetry())),
            with_obsolete: drops.then(|| count(world().with_obsolete())),
            with_neither: (is_symmetric && drops)
                .then(|| count(world().without_symmetry().with_obsolete())),
            fused: (!world().is_bounded() && repeats).then(|| all(world().fused())),
        }
    }

    /// Compares the pinned counts with those of brute force.
    ///
    /// # Errors
    ///
    /// If the counts differ, or if this check does not pin the number of all states.
    pub fn cross_check(&self) -> Result<(), RecountError> {
        let Expected::Holds(pinned @ Size::States { .. }) = self.expected else {
            return Err(RecountError::NotPinned);
        };
        // Properties change no count, and some take longer than the search.
        let counts = brute_force::count(self.world().only(&[NO_PANIC]));
        let found = Size::States {
            unique: counts.unique,
            generated: counts.generated,
        };
        if found != pinned {
            return Err(RecountError::Differs { pinned, found });
        }
        Ok(())
    }
}

/// The reason why [`Check::cross_check`] did not confirm the pinned counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecountError {
    /// The check records no count of all states: it is a seeded bug, it is unpinned, or its counts
    /// come from a search by subsumption.
    #[error("only a world whose states are pinned can be counted again")]
    NotPinned,
    /// The brute-force search finds different counts.
    #[error("brute force finds {found:?}, not {pinned:?}")]
    Differs {
        /// The counts that the check expects.
        pinned: Size,
        /// The counts of brute force.
        found: Size,
    },
}

/// True if the world [declares](crate::world::World::never) that a kind of action never happens.
fn is_declared(world: &AnyWorld, kind: &str) -> bool {
    world.never.iter().any(|never| never.name() == kind)
}

/// The `sometimes` properties without an example.
fn unreached(outcome: &Outcome) -> impl Iterator<Item = &'static str> {
    let findings = outcome.findings.iter();
    let unreached = findings.filter(|it| it.kind == Kind::Sometimes && it.steps.is_none());
    unreached.map(|it| it.property)
}

fn always_met(property: &str) -> String {
    format!("the goal of {property:?} is always met from the start")
}

fn never_happens(property: &str) -> String {
    format!(
        "{property:?} never happens: add the clients or faults that lead to it, or mend the \
         protocol if it should happen already"
    )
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
fn counterexample(world: &AnyWorld, outcome: &Outcome) -> Option<(&'static str, Vec<Action>)> {
    let Verdict::Refuted { property } = outcome.verdict else {
        return None;
    };
    let path = world.violating_path(property, outcome.trace.as_ref()?);
    if outcome.is_trace_shortest {
        Some((property, with_mistakes_early(world, path)))
    } else {
        Some((property, shrink(world, property, path)))
    }
}

/// Returns advice to append to the message about a BOUNDED verdict, if the world has the default
/// limit on the length of message queues. That limit may be the cause of the verdict.
fn queue_advice(world: &AnyWorld) -> Option<String> {
    let queue = world.faults.network.describe_queue(world.queue_boundary()?);
    Some(format!(
        "; links are searched up to {queue}, unless `.link_capacity(..)` makes a capacity part of \
         the world"
    ))
}

/// The reason why every state of a large world was visited, although the settings allow
/// subsumption.
fn no_subsumption(outcome: &Outcome, allowed: Subsumption) -> Option<String> {
    if allowed == Subsumption::Never || outcome.subsumed.is_some() || outcome.unique <= SMALL {
        return None;
    }
    match outcome.obstacle {
        Some(obstacle) => Some(obstacle.to_string()),
        None if outcome.verdict == Verdict::Exhausted => {
            Some("the pinned counts are those of all states".to_owned())
        }
        None => None,
    }
}

/// The words that a mismatch gets if its counterexample ends with a panic, a violated invariant or
/// a quiet suffix that violates safety.
fn describe_failure(
    world: &AnyWorld,
    refuted: Option<&str>,
    counterexample: &Counterexample,
) -> String {
    let mut words = String::new();
    let suffix = counterexample.quiet_suffix.as_ref();
    if let Some(failure) = suffix.and_then(|it| it.failure.as_ref()) {
        let mut properties = world.properties().iter();
        if properties.any(|it| Some(it.name) == refuted && it.kind == Kind::Always) {
            words += " in a quiet suffix";
            if refuted == Some(NO_PANIC) {
                words += &format!(", where {failure}");
            }
        } else {
            // A progress property also fails if a node panics after faults have ended. Name the
            // panic, or it would look like a mere lack of progress.
            words += &format!(", because {failure}");
        }
    }
    if let Some(location) = &counterexample.panic_location {
        words += &format!("; the panic is at {location}");
    }
    words
}

/// Describes the surprises in the coverage of a complete search, if there are any. A kind of action
/// is expected to change some state, unless [`World::never`](crate::world::World::never) declares
/// that it never does. A deviation in either direction is reported.
fn uncovered(world: &AnyWorld, outcome: &Outcome) -> Option<String> {
    let wrong = outcome
        .coverage
        .iter()
        .filter_map(|TransitionCount { kind, times }| {
            let (surprise, remedy) = match (*times, is_declared(world, kind)) {
                (0, false) => ("never changed anything".to_owned(), "add"),
                (0, true) | (_, false) => return None,
                (times, true) => (format!("happened {times} times"), "remove"),
            };
            let expression = expression_for(kind);
            Some(format!(
                "\"{kind}\" {surprise} (if that is right, {remedy} `.never({expression})`)"
            ))
        });
    let wrong: Vec<String> = wrong.collect();
    (!wrong.is_empty()).then(|| wrong.join(", "))
}

/// The number of states of a world with its reductions and without.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reductions {
    /// The name of the world.
    pub world: String,
    /// True if the world is checked by subsumption. If so, `without_symmetry`, `with_obsolete` and
    /// `with_neither` count only the maximal states. Otherwise they count all states.
    pub subsumes: bool,
    /// All states, with the declared reductions.
    pub reduced: Count,
    /// The maximal states, with the declared reductions. Absent if the world has fused steps, a
    /// boundary, or a network that rules out subsumption.
    pub maximal: Option<Count>,
    /// The count without the symmetry reduction. Absent if no nodes are declared symmetric.
    pub without_symmetry: Option<Count>,
    /// The count with obsolete messages kept. Absent if the world drops no messages.
    pub with_obsolete: Option<Count>,
    /// The count without symmetry and with obsolete messages kept. Absent unless the world declares
    /// both reductions.
    pub with_neither: Option<Count>,
    /// All states, with the declared reductions and with fused steps. Absent if the world has a
    /// boundary, or a network that never delivers a message twice.
    pub fused: Option<Count>,
}

/// A number of states.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Count {
    /// The search finished with this number of states.
    Exactly(usize),
    /// The search was given up at this number of states.
    MoreThan(usize),
}

impl Count {
    fn of(world: &AnyWorld, subsumption: Subsumption, states_max: usize) -> Self {
        let options = Options {
            subsumption,
            states_max: Some(states_max),
            ..Options::default()
        };
        let outcome = search(world, options, &mut ignore_progress);
        if outcome.waiting == 0 {
            Self::Exactly(Size::of(&outcome).states())
        } else {
            // States that are maximal so far may yet be subsumed. But each core keeps at least one
            // maximal state, so the number of cores is a lower bound.
            Self::MoreThan(outcome.subsumed.map_or(outcome.unique, |it| it.cores))
        }
    }
}

/// A check that a reduction, or another shortcut of a model, is sound in some small world. It runs
/// a function, and does not search the world for violations.
pub struct SoundnessCheck {
    /// The name, unique within a protocol.
    pub name: &'static str,
    run: Box<dyn Fn() -> Result<(), SoundnessError> + Send + Sync>,
}

impl SoundnessCheck {
    /// Creates a check that calls the function `run`. Any error that the function returns counts as
    /// a refutation. The function should also fail if it has checked nothing.
    ///
    /// ```
    /// # use quorate_checker::check::SoundnessCheck;
    /// # use quorate_checker::prelude::*;
    /// let check = SoundnessCheck::new("two majorities intersect", || {
    ///     let nodes = NodeSet::first(5);
    ///     if 2 * nodes.majority() <= nodes.len() {
    ///         return Err(format!("{nodes} has two disjoint majorities").into());
    ///     }
    ///     Ok(())
    /// });
    /// assert!(check.run().is_ok());
    /// ```
    pub fn new(
        name: &'static str,
        run: impl Fn() -> Result<(), Box<dyn Error>> + Send + Sync + 'static,
    ) -> Self {
        Self::of(name, move || {
            run().map_err(|error| SoundnessError::Refuted(error.to_string()))
        })
    }

    fn of(
        name: &'static str,
        run: impl Fn() -> Result<(), SoundnessError> + Send + Sync + 'static,
    ) -> Self {
        let run = Box::new(run);
        Self { name, run }
    }

    /// Checks by [`obsolete::check_soundness`] that dropping obsolete messages is sound in this
    /// world.
    ///
    /// Large worlds rely on the cheaper [audit](Check::audit) instead, so this also requires the
    /// audit to agree with that check. The audit is stricter in one case: it fails if a dropped
    /// message would have let a Byzantine node forge some message, even one that has no effect.
    pub fn obsolete<W: Into<AnyWorld>>(
        name: &'static str,
        make: impl Fn() -> W + Send + Sync + 'static,
    ) -> Self {
        Self::of(name, move || {
            let done = obsolete::check_soundness(&make);
            let audited = check_dropped(&make().into(), usize::MAX);
            if done.is_ok() != audited.is_ok() {
                return Err(SoundnessError::Vacuous(format!(
                    "brute force finds {done:?}, the audit {audited:?}"
                )));
            }
            let done = done?;
            let is_meaningful = 0 < done.inert && 0 < done.stays && done.reduced < done.states;
            unless_vacuous(is_meaningful, &done)
        })
    }

    /// Checks by [`symmetry::check_soundness`] that the symmetry reduction is sound in this world.
    pub fn symmetric<W: Into<AnyWorld>>(
        name: &'static str,
        make: impl Fn() -> W + Send + Sync + 'static,
    ) -> Self {
        Self::of(name, move || {
            let done = symmetry::check_soundness(&make)?;
            unless_vacuous(0 < done.permuted && done.reduced < done.states, &done)
        })
    }

    /// Checks by [`fusion::check_soundness`] that fusing invisible steps is sound in this world.
    pub fn fused<W: Into<AnyWorld>>(
        name: &'static str,
        make: impl Fn() -> W + Send + Sync + 'static,
    ) -> Self {
        Self::of(name, move || {
            let done = fusion::check_soundness(&make)?;
            unless_vacuous(0 < done.deferred && done.reduced < done.states, &done)
        })
    }

    /// Inverts the check, so that it passes only if the original one is refuted. Use this with
    /// a reduction that is wrong on purpose, to show that the check can fail.
    #[must_use]
    pub fn refuted(self) -> Self {
        let Self { name, run } = self;
        Self::new(name, move || match run() {
            Ok(()) => Err("the wrong reduction was not refuted".into()),
            Err(SoundnessError::Vacuous(reason)) => Err(reason.into()),
            Err(SoundnessError::Refuted(_)) => Ok(()),
        })
    }

    /// Runs the check.
    ///
    /// # Errors
    ///
    /// If the reduction is refuted, or the check is vacuous.
    pub fn run(&self) -> Result<(), SoundnessError> {
        (self.run)()
    }
}

fn unless_vacuous(is_meaningful: bool, done: &dyn fmt::Debug) -> Result<(), SoundnessError> {
    let vacuous = || SoundnessError::Vacuous(format!("nothing was checked: {done:?}"));
    is_meaningful.then_some(()).ok_or_else(vacuous)
}

/// The error of a protocol whose worlds all assume a more reliable network than the runtime
/// provides. Their verdicts would not apply to a deployed cluster.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{protocol} is checked on {checked}, but the runtime loses, repeats and reorders messages: \
     remove `.network(..)`, or add a world without it, and run `check`"
)]
pub struct KinderNetwork {
    /// The name of the protocol.
    pub protocol: &'static str,
    /// The network of the protocol's first world.
    pub checked: Network,
}

/// The checks of one protocol: the worlds in which its properties hold, and the seeded bugs that
/// must violate a property.
pub struct Suite {
    /// The name by which commands refer to the protocol.
    pub name: &'static str,
    /// A description in a sentence.
    pub summary: &'static str,
    /// Worlds in which every property holds.
    pub worlds: Vec<Check>,
    /// The checks that expect a violation: seeded bugs, and worlds in which an assumption of the
    /// protocol is false.
    pub bugs: Vec<Check>,
    /// The checks that the reductions which the worlds use are sound.
    pub soundness_checks: Vec<SoundnessCheck>,
}

impl Suite {
    /// Creates a suite that takes its name and its summary from the world `first`. `others` are
    /// further worlds and seeded bugs.
    pub fn new(first: AnyWorld, others: impl IntoIterator<Item = Check>) -> Self {
        let name = first.name().to_owned().leak();
        let summary = first.summary().to_owned().leak();
        let all = [Check::holds(move || first.clone())]
            .into_iter()
            .chain(others);
        let (bugs, worlds) =
            all.partition(|check| matches!(check.expected, Expected::Violates { .. }));
        Self {
            name,
            summary,
            worlds,
            bugs,
            soundness_checks: Vec::new(),
        }
    }

    /// Gives the counterexamples of all checks their words.
    ///
    /// `sources` are the texts of Rust files. If the name of a property is a constant in one of
    /// them, the first sentence of its doc comment is the property's
    /// [meaning](crate::world::World::means).
    ///
    /// `narrations` is Markdown, and may be empty. The text before its first section explains how
    /// the protocol prints its values. Each section narrates one seeded bug. A remark quotes the
    /// beginning of its step, and is shown only in a run that has all the quoted steps:
    ///
    /// ```text
    /// ## `vote-forgotten`: A vote that is not durable
    ///
    /// A server that forgets its vote can vote twice in one term.
    ///
    /// Source: Ongaro and Ousterhout, Figure 2
    ///
    /// - Step 4, `n2 restarts`: n2 no longer knows that it has voted for n0.
    /// ```
    #[must_use]
    pub fn explained(mut self, sources: &'static [&'static str], narrations: &'static str) -> Self {
        for check in self.worlds.iter_mut().chain(&mut self.bugs) {
            check.sources = sources;
            check.narrations = narrations;
        }
        self
    }

    /// Checks that at least one world uses [`Network::Repeating`], the network that the runtime
    /// provides. The worlds of seeded bugs do not count. This looks at the declarations alone, and
    /// searches nothing.
    ///
    /// # Errors
    ///
    /// If the protocol has worlds, and all of them assume a network with stronger guarantees.
    pub fn require_runtime_network(&self) -> Result<(), KinderNetwork> {
        let mut networks = self.worlds.iter().map(|it| it.world().chosen_network());
        match networks.next() {
            Some(checked) if checked.has_queues() && networks.all(Network::has_queues) => {
                Err(KinderNetwork {
                    protocol: self.name,
                    checked,
                })
            }
            Some(_) | None => Ok(()),
        }
    }

    /// All checks, worlds first.
    pub fn checks(&self) -> impl Iterator<Item = &Check> {
        self.worlds.iter().chain(&self.bugs)
    }

    /// The world or the seeded bug of this name.
    pub fn check(&self, name: &str) -> Option<&Check> {
        self.checks().find(|check| check.name() == name)
    }
}
