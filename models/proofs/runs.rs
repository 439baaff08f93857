//! Runs of a specification in small clusters. They tell what an induction cannot.
//!
//! - An induction also succeeds if nothing can ever happen. So a proof needs runs as *evidence*:
//!   one for each action, and one for each premise of a promise.
//! - An induction fails in the same way for a wrong protocol and for a weak invariant. A run that
//!   breaks a promise or an invariant tells them apart.
//!
//! `instance.rs` and `transitions.rs` turn a specification with small sorts into a circuit, and
//! `axioms.rs` chooses the quorums and the immutable symbols. `search.rs` then looks for the
//! `goals.rs`, by the random runs of `simulation.rs` and by the hand-written ones of `written.rs`.
//!
//! The induction trusts none of this. A mistake here could hide that a proof is vacuous, but could
//! not prove a false promise. The random numbers have a fixed seed, and the limits count work and
//! not time, so a verdict does not depend on the machine.
//!
//! Refinement has an evaluator of its own. That one reads the state of one real node, and knows
//! neither the ghosts nor which quorums the axioms would allow.

pub mod axioms;
pub mod circuit;
pub mod goals;
pub mod instance;
pub mod sat;
pub mod search;
pub mod simulation;
pub mod transitions;
pub mod wording;
pub mod written;

use crate::logic::{System, WrittenRun};
use crate::report::{Cause, Failure, Run};
use crate::source::Source;
use goals::Goal;
use search::{Purpose, Search, Shape};

const fn shape(nodes: usize, values: usize, numbers: usize, is_realistic: bool) -> Shape {
    Shape {
        nodes,
        values,
        numbers,
        is_realistic,
    }
}

/// The instances in which evidence is sought. The last is for specifications that are too large for
/// the others.
const FOR_EVIDENCE: [Shape; 4] = [
    shape(3, 2, 3, true),
    shape(3, 3, 4, true),
    shape(5, 2, 3, true),
    shape(2, 2, 2, true),
];

/// The instances in which a broken promise is sought. A run of the first is the easiest to believe.
const FOR_BUGS: [Shape; 6] = [
    shape(3, 2, 3, true),
    shape(2, 2, 3, false),
    shape(3, 2, 3, false),
    shape(2, 2, 4, false),
    shape(3, 3, 4, false),
    shape(4, 2, 3, true),
];

/// Instances in which random runs would get lost. They are tried last, if the proof has written
/// runs.
const FOR_WRITTEN_RUNS: [Shape; 3] = [
    shape(3, 2, 5, true),
    shape(3, 2, 7, true),
    shape(2, 7, 7, true),
];

fn shapes(system: &System, first: &[Shape]) -> Vec<Shape> {
    let last = FOR_WRITTEN_RUNS.iter().filter(|_| !system.runs.is_empty());
    first.iter().chain(last).copied().collect()
}

/// True if a small cluster satisfies the axioms, and has a quorum of each kind.
pub(crate) fn has_cluster(system: &System) -> bool {
    axioms::least(system, axioms::Cluster::Any).is_some()
}

/// Looks for runs that break a promise or, failing that, another invariant.
pub fn refute(source: &Source, system: &System) -> Vec<Failure> {
    let mut search = Search::new(system, Purpose::Refutation);
    // The other goals draw the runs to where something happens. So does a false invariant, which is
    // often the first half of a broken promise.
    search.add_goals(Goal::evidence(system));
    search.add_goals(broken_promises(system));
    let others = (0..system.invariants.len()).filter(|it| !system.invariants[*it].is_safety);
    search.add_goals(others.map(Goal::Broken));
    search.explore(&shapes(system, &FOR_BUGS), &|it| {
        broken_promises(system).any(|goal| it.has_reached(&goal))
    });
    broken(source, system, &mut search)
}

fn broken_promises(system: &System) -> impl Iterator<Item = Goal> {
    let promises = (0..system.invariants.len()).filter(|it| system.invariants[*it].is_safety);
    promises.map(Goal::Broken)
}

/// A failure for each promise that the search has broken or, if there is none, for each invariant.
fn broken(source: &Source, system: &System, search: &mut Search<'_>) -> Vec<Failure> {
    let is_unsafe = broken_promises(system).any(|goal| search.has_reached(&goal));
    let mut runs = Vec::new();
    for (index, invariant) in system.invariants.iter().enumerate() {
        if invariant.is_safety == is_unsafe {
            runs.extend(run_to(source, search, &Goal::Broken(index)));
        }
    }
    runs.sort_by_key(|run| run.steps.len());
    runs.into_iter()
        .map(|run| Failure::of_run(run, is_unsafe))
        .collect()
}

fn run_to(source: &Source, search: &mut Search<'_>, goal: &Goal) -> Option<Run> {
    let (model, trace) = search.run_to(goal)?;
    Some(wording::tell(source, model, trace, goal))
}

/// The runs which show that a proof is not vacuous.
pub(crate) struct Evidence<'a> {
    source: &'a Source,
    system: &'a System,
    needed: Vec<Goal>,
    search: Search<'a>,
}

impl<'a> Evidence<'a> {
    /// Seeks the runs.
    pub(crate) fn seek(source: &'a Source, system: &'a System) -> Self {
        let needed = Goal::evidence(system);
        let is_complete = |search: &Search<'_>| {
            let mut written = system.runs.iter().zip(&search.possible_steps);
            needed.iter().all(|goal| search.has_reached(goal))
                && written.all(|(run, possible)| run.steps.len() == *possible)
        };
        let mut search = Search::new(system, Purpose::Evidence);
        search.add_goals(needed.iter().cloned());
        // The induction has succeeded, so a broken promise here would show a bug of the prover.
        search.add_goals(broken_promises(system));
        search.explore(&shapes(system, &FOR_EVIDENCE), &is_complete);
        // A second try follows each guard of the missing actions. That leads the runs towards them,
        // and shows which guard is in the way.
        for (action, it) in system.actions.iter().enumerate() {
            if !search.has_reached(&Goal::Action(action)) {
                let counts = 1..=it.guards.len();
                search.add_goals(counts.map(|count| Goal::Guards { action, count }));
            }
        }
        search.explore(&shapes(system, &FOR_EVIDENCE), &is_complete);
        Self {
            source,
            system,
            needed,
            search,
        }
    }

    /// The number of runs that were found.
    pub(crate) fn count(&self) -> usize {
        let found = self.needed.iter().filter(|it| self.search.has_reached(it));
        found.count()
    }

    /// The runs that were found: first those for the actions, then those for the premises.
    pub(crate) fn runs(&mut self) -> Vec<Run> {
        let goals = self.needed.iter();
        goals
            .filter_map(|it| run_to(self.source, &mut self.search, it))
            .collect()
    }

    /// A failure for each run that is missing.
    pub(crate) fn failures(&mut self) -> Vec<Failure> {
        if self.search.models.is_empty() {
            let advice = match self.search.least {
                Some(_) => {
                    "Even a small cluster has too many moves or atoms. Split the actions and the\n\
                            promises that have the most variables."
                }
                None => {
                    "No cluster of two to seven nodes was found that satisfies the axioms and has\n\
                         nodes of each kind, such as honest and faulty ones. Weaken the axioms\n\
                         that demand more nodes: the proof then covers more clusters."
                }
            };
            return vec![Failure::new(
                "runs",
                "possible",
                Cause::GaveUp(advice.into()),
            )];
        }
        let mut failures = broken(self.source, self.system, &mut self.search);
        for (run, possible) in self.system.runs.iter().zip(&self.search.possible_steps) {
            failures.extend(self.impossible_step(run, *possible));
        }
        let missing = self.needed.iter().filter(|it| !self.search.has_reached(it));
        failures.extend(missing.filter_map(|goal| self.missing_run(goal)));
        failures
    }

    fn impossible_step(&self, run: &WrittenRun, possible: usize) -> Option<Failure> {
        let (action, span) = run.steps.get(possible)?;
        let (name, action) = (&run.name, &self.system.actions[*action].name);
        let cause = Cause::Vacuous {
            headline: format!("the run `{name}` stops before `{action}`"),
            advice: format!(
                "No small cluster was found in which step {} of `{name}`, `{action}` ({}),\ncan \
                 follow the steps before it. Add the steps that its guards need, and as many votes \
                 as\na quorum of three nodes has.",
                possible + 1,
                self.source.place(*span)
            ),
        };
        Some(Failure::new(action, name, cause))
    }

    fn missing_run(&self, goal: &Goal) -> Option<Failure> {
        let remedy = "If the specification is right, the run is too deep or too large for a \
                      random search.\nName its steps in the proof: \
                      `run [NAME] ACTION, ACTION, ..`.";
        let (step, formula, headline, finding) = match goal {
            Goal::Action(action) => {
                let name = &self.system.actions[*action].name;
                let headline = format!("no run was found that takes `{name}`");
                (
                    name.as_str(),
                    "possible",
                    headline,
                    self.blocking_guard(*action),
                )
            }
            Goal::Premise(premise) => {
                let promise = &self.system.invariants[premise.promise].formula;
                let finding = format!(
                    "`{}` ({}) says nothing unless this holds, and in no run did it:\n    {}",
                    promise.name,
                    self.source.place(promise.span),
                    self.system.text(&premise.formula)
                );
                let headline = format!("no run was found with a premise of `{}`", promise.name);
                ("promises", promise.name.as_str(), headline, finding)
            }
            Goal::Guards { .. } | Goal::Broken(_) => return None,
        };
        let advice = format!("{finding}\n{remedy}");
        Some(Failure::new(
            step,
            formula,
            Cause::Vacuous { headline, advice },
        ))
    }

    /// Words for the first guard of an action that no run has passed.
    fn blocking_guard(&self, action: usize) -> String {
        let guards = &self.system.actions[action].guards;
        let is_passed = |count: &usize| {
            let count = *count;
            self.search.has_reached(&Goal::Guards { action, count })
        };
        let passed = (1..=guards.len()).take_while(is_passed).count();
        let Some(span) = guards.get(passed).map(|guard| guard.span) else {
            return "In no run did the action do anything: each of its `if`s was false.".into();
        };
        let company = if passed > 0 {
            " together with those before it"
        } else {
            ""
        };
        format!(
            "In no run did this guard ({}) hold{company}:\n    {}\nAn action that never happens \
             keeps every promise.",
            self.source.place(span),
            self.source.quote(span)
        )
    }
}
