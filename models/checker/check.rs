//! Checks: a world or a mutant, what is expected of it, and everything that can be asked about it.

use std::net::SocketAddr;
use std::ops::ControlFlow;

use serde::Serialize;
use stateright::{Checker as _, Model as _};

use crate::action::Action;
use crate::counterexample::Counterexample;
use crate::engine::{
    Options, Outcome, Stop, TransitionCount, Verdict, Watch, Workers, check_dropped, collision,
    ignore_progress, search, search_with,
};
use crate::property::Kind;
use crate::random_walk::{Walked, Walks, walk};
use crate::reference::{Reference, by_stateright};
use crate::trace::{self, Source};
use crate::world::{AnyWorld, NO_PANIC};
use crate::{brute_force, fusion, obsolete, persistent_sets, symmetry};

/// The expected result of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Expected {
    /// Every property holds; the counts are not pinned yet.
    Unpinned,
    /// Every property holds in every state.
    Holds {
        /// Distinct states.
        unique: usize,
        /// Transitions, and the initial state.
        generated: usize,
    },
    /// A property is violated.
    Violates {
        /// The property.
        property: &'static str,
        /// The least number of steps.
        steps: usize,
    },
}

/// The size of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Depth {
    /// Runs in every `cargo test`.
    Default,
    /// Runs with `--deep`, or `DEEP=1 cargo test`.
    Deep,
}

/// A world and its expected result. The world is built when it is needed.
pub struct Check {
    make: Box<dyn Fn() -> AnyWorld + Send + Sync>,
    /// The expected result.
    pub expected: Expected,
    /// The size.
    pub depth: Depth,
    /// The counts are compared with those of brute force and of stateright in every `cargo test`.
    pub is_cross_checked: bool,
}

/// The result of a check.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// The protocol.
    pub protocol: String,
    /// The world.
    pub world: String,
    /// The expected result.
    pub expected: Expected,
    /// Distinct states.
    pub unique: usize,
    /// Transitions, and the initial state.
    pub generated: usize,
    /// Levels.
    pub depth: usize,
    /// Transitions across the boundary, not followed.
    pub cut_off: usize,
    /// The time of the search, in seconds.
    pub seconds: f64,
    /// An upper bound on the probability that two states were taken for one.
    pub collision: f64,
    /// The number of times that each kind of action changed something.
    pub coverage: Vec<TransitionCount>,
    /// The number of properties checked.
    pub properties: usize,
    /// The verdict: EXHAUSTED, BOUNDED or REFUTED.
    pub verdict: String,
    /// The property that was violated or never reached.
    pub refuted: Option<&'static str>,
    /// The shortest trace to the violation.
    pub trace: Option<String>,
    /// The same as data.
    pub counterexample: Option<Counterexample>,
    /// The difference from the expected result, if there is one.
    pub mismatch: Option<String>,
}

/// The settings of a search.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// The options of each engine; when it stops is up to the expected result.
    pub options: Options,
    /// The workers that search together. Each check has a folder of its own in that of the checkpoints.
    pub workers: Workers,
    /// Search on after a violation.
    pub keeps_going: bool,
}

impl Check {
    /// Expects every property to hold, in so many states and transitions.
    pub fn holds<W: Into<AnyWorld> + 'static>(
        unique: usize,
        generated: usize,
        make: impl Fn() -> W + Send + Sync + 'static,
    ) -> Self {
        Self::new(Expected::Holds { unique, generated }, Box::new(make))
    }

    /// Expects `property` to be violated, in no fewer than so many steps.
    pub fn violates<W: Into<AnyWorld> + 'static>(
        property: &'static str,
        steps: usize,
        make: impl Fn() -> W + Send + Sync + 'static,
    ) -> Self {
        Self::new(Expected::Violates { property, steps }, Box::new(make))
    }

    /// Expects every property to hold, in any number of states: for a world that is being written.
    pub fn unpinned<W: Into<AnyWorld> + 'static>(
        make: impl Fn() -> W + Send + Sync + 'static,
    ) -> Self {
        Self::new(Expected::Unpinned, Box::new(make))
    }

    /// The same check, too large for every test run.
    #[must_use]
    pub fn deep(self) -> Self {
        Self {
            depth: Depth::Deep,
            ..self
        }
    }

    /// The same check, whose counts are compared with those of brute force and of stateright: for small worlds.
    #[must_use]
    pub fn cross_checked(self) -> Self {
        Self {
            is_cross_checked: true,
            ..self
        }
    }

    /// Compiled once for each type of world, not for each check.
    fn new<W: Into<AnyWorld> + 'static>(
        expected: Expected,
        make: Box<dyn Fn() -> W + Send + Sync>,
    ) -> Self {
        Self {
            make: Box::new(move || make().into()),
            expected,
            depth: Depth::Default,
            is_cross_checked: false,
        }
    }

    /// The world. Of a mutant, with the violated property alone.
    pub fn world(&self) -> AnyWorld {
        let world = (self.make)();
        match self.expected {
            Expected::Unpinned | Expected::Holds { .. } => world,
            Expected::Violates { property, .. } => world.only(&[property]),
        }
    }

    /// The same world for its states alone, whatever its properties: some take longer than the search.
    fn counted(&self) -> AnyWorld {
        self.world().only(&[NO_PANIC])
    }

    /// The name, unique within a protocol.
    pub fn name(&self) -> String {
        self.world().name
    }

    /// A description in a sentence.
    pub fn summary(&self) -> String {
        self.world().summary
    }

    fn options(&self, options: Options) -> Options {
        Options {
            stop: match self.expected {
                Expected::Holds { .. } => Stop::AtUnexpectedViolation,
                Expected::Unpinned | Expected::Violates { .. } => Stop::AtViolation,
            },
            ..options
        }
    }

    fn counterexample(&self, world: &AnyWorld) -> Option<Vec<Action>> {
        let options = self.options(Options::default());
        counterexample(world, &search(world, options, &mut ignore_progress))
    }

    /// Searches the world, and compares the result with the expected one. `protocol` is the name that traces print.
    ///
    /// # Errors
    ///
    /// If the world is not [valid](AnyWorld::validate), or other processes cannot be reached or do not do the same.
    pub fn run(
        &self,
        protocol: &str,
        settings: &Settings,
        watch: &mut Watch<'_>,
    ) -> Result<Report, String> {
        let world = self.world();
        world.validate()?;
        let mut options = self.options(settings.options);
        if settings.keeps_going {
            options.stop = Stop::Never;
        }
        let mut workers = settings.workers.clone();
        if let Some(folder) = &mut workers.checkpoint {
            folder.push(format!("{protocol}.{}", world.name()).replace(['/', '\\'], "-"));
        }
        let outcome = search_with(&world, options, &workers, watch)?;
        let refuted = match outcome.verdict {
            Verdict::Refuted { property } => Some(property),
            Verdict::Exhausted | Verdict::Bounded { .. } => None,
        };
        let path = counterexample(&world, &outcome);
        let path = path.as_ref();
        let trace = refuted
            .zip(path)
            .map(|(property, path)| trace::page(protocol, &world, property, path, Source::Search));
        let counts = Some((outcome.unique, outcome.generated));
        let mismatch = self.mismatch(&outcome.verdict, counts, path).or_else(|| {
            uncovered(&world, &outcome).filter(|_| self.expected != Expected::Unpinned)
        });
        Ok(Report {
            protocol: protocol.into(),
            world: world.name().into(),
            expected: self.expected,
            unique: outcome.unique,
            generated: outcome.generated,
            depth: outcome.depth,
            cut_off: outcome.cut_off,
            seconds: outcome.elapsed.as_secs_f64(),
            collision: if settings.options.exact {
                0.0
            } else {
                collision(
                    outcome.unique,
                    outcome.sizes.nodes + outcome.sizes.messages + outcome.sizes.environments,
                )
            },
            coverage: outcome.coverage,
            properties: world.properties().len(),
            verdict: outcome.verdict.to_string(),
            refuted,
            trace,
            counterexample: refuted.zip(path).and_then(|(property, path)| {
                Counterexample::new(protocol, &world, property, path, Source::Search)
            }),
            mismatch,
        })
    }

    /// The difference from the expected result: the verdict, the counts where they are comparable, or the steps.
    fn mismatch(
        &self,
        verdict: &Verdict,
        counts: Option<(usize, usize)>,
        path: Option<&Vec<Action>>,
    ) -> Option<String> {
        match (self.expected, verdict) {
            (Expected::Unpinned, Verdict::Exhausted) => None,
            (Expected::Holds { unique, generated }, Verdict::Exhausted) => {
                let found = counts.filter(|found| *found != (unique, generated))?;
                Some(format!(
                    "expected {unique} states and {generated} transitions, found {} and {}",
                    found.0, found.1
                ))
            }
            (
                Expected::Unpinned | Expected::Holds { .. },
                Verdict::Bounded { cut_off, waiting },
            ) => Some(format!(
                "a boundary cut {cut_off} transitions off, and {waiting} states were not expanded"
            )),
            (Expected::Unpinned | Expected::Holds { .. }, Verdict::Refuted { property }) => {
                Some(match path {
                    Some(_) => format!("expected to hold, but {property:?} is violated"),
                    None => format!(
                        "{property:?} never happens: add the clients or faults that lead to it"
                    ),
                })
            }
            (Expected::Violates { property, steps }, Verdict::Refuted { .. }) => {
                let found = path.map_or(0, Vec::len);
                (found != steps).then(|| {
                    format!("expected {property:?} violated in {steps} steps, found {found}")
                })
            }
            (Expected::Violates { property, .. }, Verdict::Exhausted | Verdict::Bounded { .. }) => {
                Some(format!("expected a violation of {property:?}, which holds"))
            }
        }
    }

    /// Walks through the world at random. Returns the findings, and the trace of a violation.
    pub fn walk(
        &self,
        protocol: &str,
        walks: Walks,
        watch: &mut dyn FnMut(usize) -> ControlFlow<()>,
    ) -> (Walked, Option<String>) {
        let world = self.world();
        let found = walk(&world, walks, watch);
        let violated = found.violated.as_ref();
        let trace = violated
            .map(|(property, path)| trace::page(protocol, &world, property, path, Source::Walk));
        (found, trace)
    }

    /// Searches the world by stateright's own breadth-first search, and compares as well. With reductions the count
    /// is not the expected one, since stateright knows none.
    pub fn run_by_stateright(&self, protocol: &str) -> Report {
        let world = self.world();
        let found = by_stateright(self.world().without_symmetry());
        let refuted = found.refuted.as_ref();
        let verdict = refuted.map_or(Verdict::Exhausted, |(property, _)| Verdict::Refuted {
            property,
        });
        let is_comparable =
            !world.is_symmetric() && !world.is_fused() && !world.has_persistent_sets();
        let counts = is_comparable.then_some((found.unique, found.generated));
        let mismatch = self.mismatch(&verdict, counts, refuted.map(|(_, path)| path));
        // It does not look at runs.
        let of_runs = world.properties().iter();
        let of_runs = of_runs.filter(|property| property.kind == Kind::Eventually);
        let mismatch = mismatch.filter(|_| refuted.is_some() || of_runs.count() == 0);
        Report {
            protocol: protocol.into(),
            world: world.name().into(),
            expected: self.expected,
            unique: found.unique,
            generated: found.generated,
            depth: found.depth,
            cut_off: 0,
            seconds: found.seconds,
            collision: collision(0, found.unique),
            coverage: Vec::new(),
            properties: world.properties().len(),
            verdict: verdict.to_string(),
            refuted: refuted.map(|(property, _)| *property),
            counterexample: refuted.and_then(|(property, path)| {
                Counterexample::new(protocol, &world, property, path, Source::Search)
            }),
            trace: refuted.map(|(property, path)| {
                trace::page(protocol, &world, property, path, Source::Search)
            }),
            mismatch,
        }
    }

    /// Counts the states with and without each reduction, up to a budget for each count.
    pub fn reductions(&self, states_max: usize) -> Reductions {
        // Properties cost time and change no count.
        let world = || (self.make)().only(&[]);
        let (is_symmetric, drops) = (world().is_symmetric(), world().drops_obsolete());
        let count = |world: AnyWorld| Count::of(&world, states_max);
        Reductions {
            world: world().name,
            reduced: count(world()),
            without_symmetry: is_symmetric.then(|| count(world().without_symmetry())),
            with_obsolete: drops.then(|| count(world().with_obsolete())),
            with_neither: (is_symmetric && drops)
                .then(|| count(world().without_symmetry().with_obsolete())),
            fused: (!world().is_bounded()).then(|| count(world().fused())),
        }
    }

    /// Checks that this very world may drop what it drops, in up to `states_max` states, and that it is as symmetric as it says,
    /// in a hundredth as many. Returns how far that went.
    ///
    /// # Errors
    ///
    /// The obligation that fails, and a state in which it does.
    pub fn audit(&self, states_max: usize) -> Result<String, String> {
        let (world, mut done) = (self.world(), Vec::new());
        if let Some(obsolete) = &world.obsolete {
            done.push(if !obsolete.are_inert {
                "dropped messages: not audited, since the world uses `drop_redundant`"
            } else if check_dropped(&world, states_max)? {
                "obsolete messages: in every state"
            } else {
                "obsolete messages: in the first states and on random walks"
            });
        }
        if world.is_symmetric() {
            symmetry::check_on_walks(&world, states_max.div_ceil(100))?;
            done.push("symmetry: on random walks");
        }
        if done.is_empty() {
            done.push("nothing to audit");
        }
        Ok(done.join("; "))
    }

    /// Compares the expected counts with those of brute force, and the engine without reductions with stateright.
    ///
    /// # Errors
    ///
    /// The counts that differ.
    pub fn cross_check(&self) -> Result<(), String> {
        let Expected::Holds { unique, generated } = self.expected else {
            return Err("only a world that holds has counts".to_owned());
        };
        let [theirs, ours] = self.reference();
        if theirs != ours {
            return Err(format!(
                "stateright finds {theirs:?} without reductions, the engine {ours:?}"
            ));
        }
        let counts = brute_force::count(self.counted());
        let brute_force = (counts.unique, counts.generated);
        if brute_force != (unique, generated) {
            return Err(format!(
                "brute force finds {brute_force:?}, not {:?}",
                (unique, generated)
            ));
        }
        Ok(())
    }

    /// The distinct states and transitions that stateright's own search finds, and those that the engine does, with
    /// every permutation of every state.
    fn reference(&self) -> [(usize, usize); 2] {
        let world = || {
            let world = self.counted().without_symmetry();
            world.without_fusion().without_persistent_sets()
        };
        let theirs = Reference::new(world()).checker().spawn_bfs().join();
        let ours = search(&world(), Options::default(), &mut ignore_progress);
        [
            (theirs.unique_state_count(), theirs.state_count()),
            (ours.unique, ours.generated),
        ]
    }

    /// The place of the counterexample in stateright's Explorer, after `#/steps/`.
    pub fn link(&self) -> Option<String> {
        let world = self.world();
        let path = self.counterexample(&world)?;
        Some(trace::link(&world, &path))
    }

    /// Serves stateright's Explorer, and does not return.
    pub fn explore(&self, address: SocketAddr) {
        let _ = Reference::new(self.world()).checker().serve(address);
    }

    /// The counterexample, for processes that replay it.
    #[cfg(feature = "wire")]
    pub fn script(&self) -> Option<crate::replay::Script> {
        let world = self.world();
        let path = self.counterexample(&world)?;
        Some(crate::replay::script(&world, &path))
    }
}

/// The path to the violation that a search found.
fn counterexample(world: &AnyWorld, outcome: &Outcome) -> Option<Vec<Action>> {
    let Verdict::Refuted { property } = outcome.verdict else {
        return None;
    };
    Some(symmetry::violating_path(
        world,
        property,
        outcome.trace.as_ref()?,
    ))
}

/// The kinds of actions that never changed anything in an exhausted world, or did though it was declared that they never do.
fn uncovered(world: &AnyWorld, outcome: &Outcome) -> Option<String> {
    if outcome.verdict != Verdict::Exhausted {
        return None;
    }
    let wrong = outcome
        .coverage
        .iter()
        .filter_map(|TransitionCount { kind, times }| {
            match (*times, world.never.contains(&kind.as_str())) {
                (0, false) => Some(format!("\"{kind}\" never changed anything")),
                (0, true) | (_, false) => None,
                (times, true) => Some(format!("\"{kind}\" happened {times} times")),
            }
        });
    let wrong: Vec<String> = wrong.collect();
    (!wrong.is_empty()).then(|| wrong.join(", ") + "; if that is right, see `World::never`")
}

/// The number of states of a world with its reductions and without.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Reductions {
    /// The world.
    pub world: String,
    /// With the declared reductions.
    pub reduced: Count,
    /// With every permutation; none if no nodes are declared symmetric.
    pub without_symmetry: Option<Count>,
    /// With every message kept; none if none is dropped.
    pub with_obsolete: Option<Count>,
    /// With neither reduction; none if there are not both.
    pub with_neither: Option<Count>,
    /// With the declared reductions and fused steps; none if the world has a boundary.
    pub fused: Option<Count>,
}

/// A number of states.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Count {
    /// So many.
    Exactly(usize),
    /// More: the budget was used up.
    MoreThan(usize),
}

impl Count {
    fn of(world: &AnyWorld, states_max: usize) -> Self {
        let options = Options {
            states_max: Some(states_max),
            ..Options::default()
        };
        let outcome = search(world, options, &mut ignore_progress);
        if outcome.waiting == 0 {
            Self::Exactly(outcome.unique)
        } else {
            Self::MoreThan(outcome.unique)
        }
    }
}

/// The obligations of a reduction in a small world, or another claim that is no search.
pub struct Obligation {
    /// The name, unique within a protocol.
    pub name: &'static str,
    discharge: Box<dyn Fn() -> Result<(), Failure> + Send + Sync>,
}

/// The reason why an obligation does not hold.
enum Failure {
    Refuted(String),
    /// Nothing was proven, or two ways to prove it disagree.
    Vacuous(String),
}

impl From<String> for Failure {
    fn from(reason: String) -> Self {
        Self::Refuted(reason)
    }
}

impl Obligation {
    /// A claim that is proven by a function. It must fail where nothing was proven, too.
    pub fn new(
        name: &'static str,
        discharge: impl Fn() -> Result<(), String> + Send + Sync + 'static,
    ) -> Self {
        Self::of(name, move || Ok(discharge()?))
    }

    fn of(
        name: &'static str,
        discharge: impl Fn() -> Result<(), Failure> + Send + Sync + 'static,
    ) -> Self {
        let discharge = Box::new(discharge);
        Self { name, discharge }
    }

    /// [`obsolete::obligations`]. The [audit](Check::audit), which large worlds rest on, must come to the same verdict. It is
    /// stricter in one case: a Byzantine node must not lose a forgery by a dropped message, even one that has no effect.
    pub fn obsolete<W: Into<AnyWorld>>(
        name: &'static str,
        make: impl Fn() -> W + Send + Sync + 'static,
    ) -> Self {
        Self::of(name, move || {
            let done = obsolete::obligations(&make);
            let audited = check_dropped(&make().into(), usize::MAX);
            if done.is_ok() != audited.is_ok() {
                return Err(Failure::Vacuous(format!(
                    "brute force finds {done:?}, the audit {audited:?}"
                )));
            }
            let done = done?;
            let is_proven = 0 < done.inert && 0 < done.stays && done.reduced < done.states;
            proven(is_proven, &done)
        })
    }

    /// [`symmetry::obligations`].
    pub fn symmetric<W: Into<AnyWorld>>(
        name: &'static str,
        make: impl Fn() -> W + Send + Sync + 'static,
    ) -> Self {
        Self::of(name, move || {
            let done = symmetry::obligations(&make)?;
            proven(0 < done.permuted && done.reduced < done.states, &done)
        })
    }

    /// [`fusion::obligations`].
    pub fn fused<W: Into<AnyWorld>>(
        name: &'static str,
        make: impl Fn() -> W + Send + Sync + 'static,
    ) -> Self {
        Self::of(name, move || {
            let done = fusion::obligations(&make)?;
            proven(0 < done.deferred && done.reduced < done.states, &done)
        })
    }

    /// [`persistent_sets::obligations`].
    pub fn persistent_sets<W: Into<AnyWorld>>(
        name: &'static str,
        make: impl Fn() -> W + Send + Sync + 'static,
    ) -> Self {
        Self::of(name, move || {
            let done = persistent_sets::obligations(&make)?;
            let is_proven = 0 < done.isolated && 0 < done.commuted && done.reduced < done.states;
            proven(is_proven, &done)
        })
    }

    /// The same for a reduction that is wrong on purpose: it must be refuted, or the obligations prove nothing.
    #[must_use]
    pub fn refuted(self) -> Self {
        let Self { name, discharge } = self;
        Self::new(name, move || match discharge() {
            Ok(()) => Err("the wrong reduction was not refuted".to_owned()),
            Err(Failure::Vacuous(reason)) => Err(reason),
            Err(Failure::Refuted(_)) => Ok(()),
        })
    }

    /// Checks it.
    ///
    /// # Errors
    ///
    /// The reason why it does not hold.
    pub fn discharge(&self) -> Result<(), String> {
        (self.discharge)().map_err(|failure| match failure {
            Failure::Refuted(reason) | Failure::Vacuous(reason) => reason,
        })
    }
}

fn proven(is_proven: bool, done: &dyn std::fmt::Debug) -> Result<(), Failure> {
    let vacuous = || Failure::Vacuous(format!("nothing was proven: {done:?}"));
    is_proven.then_some(()).ok_or_else(vacuous)
}

/// A protocol: the worlds in which it holds, and the mutants and weakened worlds that violate it.
pub struct Protocol {
    /// The name.
    pub name: &'static str,
    /// A description in a sentence.
    pub summary: &'static str,
    /// Worlds in which every property holds.
    pub worlds: Vec<Check>,
    /// Seeded bugs, and worlds that take away something that the protocol assumes.
    pub mutants: Vec<Check>,
    /// The obligations of the reductions that the worlds use.
    pub obligations: Vec<Obligation>,
}

impl Protocol {
    /// A protocol that is named after its first world, with further worlds and seeded bugs.
    pub fn new(first: AnyWorld, others: impl IntoIterator<Item = Check>) -> Self {
        let (name, summary) = (first.name.clone().leak(), first.summary.clone().leak());
        let all = [Check::unpinned(move || first.clone())]
            .into_iter()
            .chain(others);
        let (mutants, worlds) =
            all.partition(|check| matches!(check.expected, Expected::Violates { .. }));
        Self {
            name,
            summary,
            worlds,
            mutants,
            obligations: Vec::new(),
        }
    }

    /// All checks, worlds first.
    pub fn checks(&self) -> impl Iterator<Item = &Check> {
        self.worlds.iter().chain(&self.mutants)
    }

    /// The world or the mutant of this name.
    pub fn check(&self, name: &str) -> Option<&Check> {
        self.checks().find(|check| check.name() == name)
    }
}
