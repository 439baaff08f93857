//! Runs of a specification in small clusters. They tell what an induction cannot.
//!
//! - An induction also succeeds if nothing can ever happen. So a proof needs runs as *evidence*:
//!   one that takes each action in each of the `modes.rs`, one that reaches each premise of a
//!   safety property, and in `unguarded.rs` one that breaks each safety property once the guards
//!   are gone. What else the runs never reach becomes a [`Remark`].
//! - An induction fails in the same way for a wrong protocol and for a weak invariant. A run that
//!   breaks a property or an invariant tells them apart.
//!
//! `instance.rs` and `transitions.rs` turn a specification with small sorts of fixed sizes (an
//! *instance*) into a Boolean circuit, and `axioms.rs` chooses the quorums and the immutable
//! symbols. `search.rs` then looks for the `goals.rs`, by the random runs of `simulation.rs` and by
//! the hand-written ones of `written_runs.rs`.
//!
//! The induction trusts none of this. A mistake here could hide that a proof is vacuous, but could
//! not prove a false property. The random numbers have a fixed seed, and the limits count work and
//! not time, so a verdict does not depend on the machine.
//!
//! Refinement has an evaluator of its own. That one reads the state of one real node, and knows
//! neither the ghosts nor which quorums the axioms would allow.

pub(crate) mod axioms;
pub(crate) mod circuit;
pub(crate) mod goals;
pub(crate) mod instance;
pub(crate) mod modes;
pub(crate) mod run_text;
pub(crate) mod sat;
pub(crate) mod search;
pub(crate) mod simulation;
pub(crate) mod transitions;
pub(crate) mod unguarded;
pub(crate) mod written_runs;

use std::collections::BTreeSet;

use crate::logic::{Formula, Kind, Mention, System, WrittenRun};
use crate::remarks::{Quote, Remark};
use crate::report::{Cause, Failure, Run};
use crate::source::Source;
use goals::{Alarm, Alternative, Goal, Premise};
use modes::Mode;
use search::{GaveUp, Purpose, Search, Shape};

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

/// The instances for the goals that no verdict depends on. Five nodes would take seconds. With two,
/// runs get deep quickly.
const FOR_DETAILS: [Shape; 2] = [shape(3, 2, 3, true), shape(2, 2, 4, true)];

/// The instances in which a broken safety property is sought. A run of the first is the easiest to
/// believe.
const FOR_BUGS: [Shape; 6] = [
    shape(3, 2, 3, true),
    shape(2, 2, 3, false),
    shape(3, 2, 3, false),
    shape(2, 2, 4, false),
    shape(3, 3, 4, false),
    shape(4, 2, 3, true),
];

/// Instances in which random runs would get lost. They are tried last, if the proof has written
/// runs. No size is left out, because the solver is fastest in the smallest instance that a run
/// fits into: a single spare number can make it take ten times as long.
const FOR_WRITTEN_RUNS: [Shape; 4] = [
    shape(3, 2, 5, true),
    shape(3, 2, 6, true),
    shape(3, 2, 7, true),
    shape(2, 7, 7, true),
];

/// The work in each instance for the goals that no verdict depends on: see [`Search::work_max`].
const FURTHER_WORK: usize = 15_000_000;

/// The last words of the advice on a run that was not found.
const NAME_THE_STEPS: &str = "If the specification is right, the run is too deep or too large for \
    a random search.\nName its steps in the proof: `run [NAME] ACTION, ACTION, ..`.";

impl GaveUp {
    /// Names the limit, and says what to try.
    fn advice(self, system: &System) -> String {
        match self {
            Self::NoCluster => {
                "No small cluster was found that satisfies the axioms and has nodes of each kind,\n\
                 such as honest and faulty ones. Weaken the axioms that demand more nodes: the \
                 proof\nthen covers more clusters."
                    .into()
            }
            Self::AllTooLarge => {
                "Even a small cluster has too many moves or atoms. Split the actions and the\n\
                 properties that have the most variables."
                    .into()
            }
            Self::SomeTooLarge => {
                "A `run` may need a larger cluster than could be tried, because that has too many \
                 moves\nor atoms. Split the actions and the properties that have the most \
                 variables."
                    .into()
            }
            Self::TooHard { run } => format!(
                "The solver reached its limit on the run `{}`, so it may have missed what that run \
                 shows.\nDrop the steps that are not needed, or end the run earlier: random runs \
                 go on from its end.",
                system.runs[run].name
            ),
        }
    }

    /// The failure of a search for runs that has met this limit.
    fn failure(self, system: &System, question: &str) -> Failure {
        let cause = Cause::RunsGaveUp {
            headline: format!("undecided: {question}"),
            advice: self.advice(system),
        };
        Failure::new("runs", "possible", cause)
    }
}

/// The cause of a failure that rests on a run which a search has not found. Such a failure tells
/// something about the specification only if the search has not given up.
fn not_found(system: &System, gave_up: Option<GaveUp>, headline: String, advice: String) -> Cause {
    match gave_up {
        None => Cause::Vacuous { headline, advice },
        Some(limit) => Cause::RunsGaveUp {
            headline: format!("undecided: {headline}, but the search gave up"),
            advice: format!("{}\n\n{advice}", limit.advice(system)),
        },
    }
}

fn shapes(system: &System, first: &[Shape]) -> Vec<Shape> {
    let last = FOR_WRITTEN_RUNS.iter().filter(|_| !system.runs.is_empty());
    first.iter().chain(last).copied().collect()
}

/// True if a small cluster satisfies the axioms, and has a quorum of each kind.
pub(crate) fn has_cluster(system: &System) -> bool {
    axioms::least(system, axioms::Cluster::Any).is_some()
}

/// The result of a search for runs that break a safety property or another invariant.
#[derive(Clone, Debug, Default)]
pub struct Refutation {
    /// A failure for each safety property that a run breaks or, if there is none, for each such
    /// invariant.
    pub broken: Vec<Failure>,
    /// The limit that the search has met, unless it has broken a safety property all the same.
    pub gave_up: Option<Failure>,
}

/// Looks for runs that break a safety property or, failing that, another invariant.
pub(crate) fn refute(source: &Source, system: &System) -> Refutation {
    let mut search = Search::new(system, Purpose::Refutation);
    // The other goals draw the runs to where something happens. So does a false invariant, which is
    // often the first half of a broken safety property.
    search.add_goals(Goal::required(system, &[]));
    search.add_goals(broken_properties(system));
    search.add_goals(Goal::near_misses(system, &[]));
    let others = (0..system.invariants.len()).filter(|index| !system.invariants[*index].is_safety);
    search.add_goals(others.map(Goal::Broken));
    let is_unsafe =
        |search: &Search<'_>| broken_properties(system).any(|goal| search.has_reached(&goal));
    search.explore(&shapes(system, &FOR_BUGS), &is_unsafe);
    let limit = search.gave_up().filter(|_| !is_unsafe(&search));
    Refutation {
        broken: broken(source, system, &mut search),
        gave_up: limit.map(|limit| limit.failure(system, "whether a run breaks a property")),
    }
}

fn broken_properties(system: &System) -> impl Iterator<Item = Goal> {
    let properties =
        (0..system.invariants.len()).filter(|index| system.invariants[*index].is_safety);
    properties.map(Goal::Broken)
}

/// A failure for each safety property that the search has broken or, if there is none, for each
/// invariant.
fn broken(source: &Source, system: &System, search: &mut Search<'_>) -> Vec<Failure> {
    let is_unsafe = broken_properties(system).any(|goal| search.has_reached(&goal));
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
    Some(run_text::tell(source, model, trace, goal))
}

/// The immutable symbols that no action, safety property or axiom reads.
fn unread_immutables(system: &System) -> Vec<Remark> {
    let mut read = BTreeSet::new();
    let mut note = |mention: Mention<'_>| _ = read.insert(mention.symbol);
    let properties = system
        .invariants
        .iter()
        .filter(|invariant| invariant.is_safety);
    for formula in properties
        .map(|property| &property.formula)
        .chain(&system.axioms)
    {
        formula.body.mentions(&mut note);
    }
    for guard in system.actions.iter().flat_map(|action| &action.guards) {
        guard.formula.mentions(&mut note);
    }
    let updates = system.actions.iter().flat_map(|action| &action.updates);
    for update in updates.chain(&system.init) {
        update.mentions(&mut note);
    }
    let symbols = system.vocabulary.symbols[..system.symbols_of_specification].iter();
    symbols
        .enumerate()
        .filter(|(id, _)| !read.contains(id))
        .filter(|(_, symbol)| symbol.kind == Kind::Immutable)
        .map(|(_, symbol)| Remark::Unread(symbol.name.clone()))
        .collect()
}

/// Goals of which a run must reach one, or else the proof is vacuous.
type Need = Vec<Goal>;

/// A need for each action, for each action in each mode, for each premise, and for some premise in
/// each mode. A premise may well be out of reach in one mode, as two versions of a key are if the
/// last writer wins.
fn needs(system: &System, alarms: &[Alarm], modes: &[Mode]) -> Vec<Need> {
    let actions = Goal::required(system, alarms);
    let mut needs: Vec<Need> = actions.iter().map(|goal| vec![goal.clone()]).collect();
    for mode in modes {
        let own = mode.own_actions(system, &actions).into_iter();
        needs.extend(own.map(|goal| vec![goal.in_mode(&mode.condition)]));
    }
    let premises = Goal::premises(system, alarms);
    let readings = premises.concat();
    needs.extend(premises);
    for mode in modes {
        let own = mode.own_premises(system, &readings).into_iter();
        needs.push(own.map(|goal| goal.in_mode(&mode.condition)).collect());
    }
    needs.retain(|need| !need.is_empty());
    needs
}

/// The first goal of each need that no run has met.
fn missing<'n>(needs: &'n [Need], search: &Search<'_>) -> Vec<&'n Goal> {
    needs
        .iter()
        .filter(|need| !need.iter().any(|goal| search.has_reached(goal)))
        .map(|need| &need[0])
        .collect()
}

/// The runs which show that a proof is not vacuous.
pub(crate) struct Evidence<'a> {
    source: &'a Source,
    system: &'a System,
    alarms: &'a [Alarm],
    needs: Vec<Need>,
    /// The goals that are only remarked on if no run reaches them.
    wanted: Vec<Goal>,
    search: Search<'a>,
}

impl<'a> Evidence<'a> {
    /// Seeks the runs that the verdict needs.
    pub(crate) fn seek(
        source: &'a Source,
        system: &'a System,
        alarms: &'a [Alarm],
        modes: &[Mode],
    ) -> Self {
        let needs = needs(system, alarms, modes);
        let is_complete = |search: &Search<'_>| {
            let mut written = system.runs.iter().zip(&search.possible_steps);
            missing(&needs, search).is_empty()
                && written.all(|(run, possible)| run.steps.len() == *possible)
        };
        let mut search = Search::new(system, Purpose::Evidence);
        search.add_goals(needs.concat());
        // The induction has succeeded, so a broken safety property here would show a bug of the
        // prover.
        search.add_goals(broken_properties(system));
        search.explore(&shapes(system, &FOR_EVIDENCE), &is_complete);
        if !is_complete(&search) {
            // A second try follows each guard of the missing actions, and each claim of the missing
            // premises. That leads the runs towards them, and shows which one is in the way.
            for goal in missing(&needs, &search) {
                search.add_goals(goal.stages(system));
            }
            search.explore(&shapes(system, &FOR_EVIDENCE), &is_complete);
        }
        Self {
            source,
            system,
            alarms,
            needs,
            wanted: Vec::new(),
            search,
        }
    }

    /// Goes on for a while, to come near to breaking each safety property and to use all parts of
    /// the actions. What is still missing then becomes the [`Evidence::remarks`].
    pub(crate) fn seek_details(&mut self) {
        self.wanted = Goal::near_misses(self.system, self.alarms);
        self.wanted.extend(Goal::details(self.system, self.alarms));
        self.wanted
            .extend(Goal::other_arguments(self.system, self.alarms));
        self.search.add_goals(self.wanted.iter().cloned());
        self.search.work_max = FURTHER_WORK;
        // An action that happens only in some other instance has its effects only there.
        let mut shapes = Vec::new();
        for shape in self.search.fruitful_shapes().chain(FOR_DETAILS) {
            if !shapes.contains(&shape) {
                shapes.push(shape);
            }
        }
        let has_all = |search: &Search<'_>| self.wanted.iter().all(|goal| search.has_reached(goal));
        self.search.explore(&shapes, &has_all);
    }

    /// The goals whose runs are shown: one for each need that a run has met.
    fn shown(&self) -> Vec<Goal> {
        self.needs
            .iter()
            .filter_map(|need| need.iter().find(|goal| self.search.has_reached(goal)))
            .cloned()
            .collect()
    }

    /// The number of the [`Evidence::runs`].
    pub(crate) fn count(&self) -> usize {
        self.shown().len()
    }

    /// The runs that were found: first those for the actions, then those for the premises.
    pub(crate) fn runs(&mut self) -> Vec<Run> {
        let goals = self.shown().into_iter();
        goals
            .filter_map(|goal| run_to(self.source, &mut self.search, &goal))
            .collect()
    }

    /// The remarks on what has happened in no run.
    pub(crate) fn remarks(&self) -> Vec<Remark> {
        let mut remarks = self.missing_changes();
        remarks.extend(unread_immutables(self.system));
        remarks.extend(self.unmet_premises());
        remarks.extend(self.idle_sides());
        remarks
    }

    /// The symbols that never change and, of the others, the idle statements and fixed arguments.
    fn missing_changes(&self) -> Vec<Remark> {
        let mut changed = BTreeSet::new();
        let mut idle = Vec::new();
        for goal in &self.wanted {
            if let Goal::Change { action, update } = goal {
                let update = &self.system.actions[*action].updates[*update];
                if self.search.has_reached(goal) {
                    changed.insert(update.symbol);
                } else {
                    idle.push(update);
                }
            }
        }
        let mut remarks = Vec::new();
        // A ghost of the proof cannot change what a safety property means.
        let symbols = &self.system.vocabulary.symbols[..self.system.symbols_of_specification];
        for (id, symbol) in symbols.iter().enumerate() {
            let is_alarm = self.alarms.iter().any(|alarm| alarm.symbol == id);
            if symbol.kind != Kind::Immutable && !is_alarm && !changed.contains(&id) {
                remarks.push(Remark::Unchanged(symbol.name.clone()));
            }
        }
        for update in idle
            .iter()
            .filter(|update| changed.contains(&update.symbol))
        {
            remarks.push(Remark::IdleStatement(Quote::new(self.source, update.span)));
        }
        for goal in &self.wanted {
            if let Goal::OtherThan(argument) = goal
                && changed.contains(&argument.symbol)
                && !self.search.has_reached(goal)
            {
                let symbol = &symbols[argument.symbol];
                let sort = symbol.columns[argument.column].sort;
                remarks.push(Remark::FixedArgument {
                    relation: symbol.name.clone(),
                    position: argument.column + 1,
                    value: self.system.vocabulary.member(sort, argument.value),
                });
            }
        }
        remarks
    }

    /// The near misses that occur in no run.
    fn unmet_premises(&self) -> Vec<Remark> {
        let mut remarks = Vec::new();
        for goal in &self.wanted {
            if let Goal::Premise(premise) = goal
                && !self.search.has_reached(goal)
            {
                remarks.push(Remark::UnmetPremise {
                    property: self.system.invariants[premise.property]
                        .formula
                        .name
                        .clone(),
                    formula: self.system.text(&premise.formula),
                });
            }
        }
        remarks
    }

    /// The sides (disjuncts) that no action has needed, without those that stand within another
    /// such side.
    fn idle_sides(&self) -> Vec<Remark> {
        let mut remarks = Vec::new();
        let mut goals = self.wanted.iter();
        while let Some(goal) = goals.next() {
            if let Goal::Alternative(Alternative { span, side, .. }) = goal
                && !self.search.has_reached(goal)
            {
                remarks.push(Remark::IdleSide(Quote {
                    text: self.system.text(&side.formula),
                    ..Quote::new(self.source, *span)
                }));
                goals.by_ref().take(side.inner).for_each(drop);
            }
        }
        remarks
    }

    /// A failure for each action that no run takes, and for each written run that is impossible.
    pub(crate) fn failures(&mut self) -> Vec<Failure> {
        if let Some(limit @ (GaveUp::NoCluster | GaveUp::AllTooLarge)) = self.search.gave_up() {
            return vec![limit.failure(self.system, "whether anything can happen")];
        }
        let mut failures = broken(self.source, self.system, &mut self.search);
        for (run, possible) in self.system.runs.iter().zip(&self.search.possible_steps) {
            failures.extend(self.impossible_step(run, *possible));
        }
        for goal in missing(&self.needs, &self.search) {
            if let Goal::Action(action) | Goal::Guards { action, .. } = goal {
                failures.push(self.missing_run(*action, None));
            }
        }
        failures
    }

    /// A failure for each other run that is missing. These mean something only if there are no
    /// [`Evidence::failures`].
    pub(crate) fn failures_of_modes_and_premises(&self) -> Vec<Failure> {
        let mut failures = Vec::new();
        for goal in missing(&self.needs, &self.search) {
            if let Goal::Premise(premise) = goal {
                failures.push(self.missing_premise(premise));
            } else if let Goal::InMode(mode, goal) = goal {
                failures.push(match goal.action() {
                    Some(action) => self.missing_run(action, Some(mode)),
                    None => self.idle_mode(mode),
                });
            }
        }
        // Several parts of a property may lack their runs, but it fails only once.
        failures.dedup_by(|later, first| later.headline() == first.headline());
        failures
    }

    fn impossible_step(&self, run: &WrittenRun, possible: usize) -> Option<Failure> {
        let (action, span) = run.steps.get(possible)?;
        let name = &run.name;
        let action = &self.system.actions[*action].name;
        let headline = format!("the run `{name}` stops before `{action}`");
        let advice = format!(
            "No small cluster was found in which step {} of `{name}`, `{action}` ({}),\ncan \
             follow the steps before it. Add the steps that its guards need, and as many votes \
             as\na quorum of three nodes has.",
            possible + 1,
            self.source.place(*span)
        );
        let cause = not_found(self.system, self.search.gave_up(), headline, advice);
        Some(Failure::new(action, name, cause))
    }

    fn missing_run(&self, action: usize, mode: Option<&Formula>) -> Failure {
        let name = &self.system.actions[action].name;
        let mut headline = format!("no run was found that takes `{name}`");
        let mut advice = self.blocking_guard(action, mode);
        if let Some(mode) = mode {
            headline += &format!(" in the mode `{}`", self.system.text(mode));
            advice += &format!(
                "\nIf `{name}` is not meant for this mode, say so: `require {}`.",
                self.system.text(&mode.clone().opposite())
            );
        }
        advice += &format!("\n{NAME_THE_STEPS}");
        let cause = not_found(self.system, self.search.gave_up(), headline, advice);
        Failure::new(name, "possible", cause)
    }

    fn missing_premise(&self, premise: &Premise) -> Failure {
        let property = &self.system.invariants[premise.property].formula;
        let name = &property.name;
        let stages = Goal::Premise(premise.clone()).stages(self.system);
        let unreached = match stages.iter().find(|goal| !self.search.has_reached(goal)) {
            Some(Goal::Premise(stage)) => stage,
            Some(_) | None => premise,
        };
        let headline = format!("no run was found that reaches the premise of `{name}`");
        let advice = format!(
            "The premise of `{name}` ({}) needs this, which held in no run:\n    {}\n\
             A property whose premise never holds says nothing. Correct the premise, or the \
             actions\nthat should lead there. If it must never hold, make its negation the \
             property.\n{NAME_THE_STEPS}",
            self.source.place(property.span),
            self.system.text(&unreached.formula)
        );
        let cause = not_found(self.system, self.search.gave_up(), headline, advice);
        Failure::new("properties", name, cause)
    }

    fn idle_mode(&self, mode: &Formula) -> Failure {
        let other = self.system.text(&mode.clone().opposite());
        let mode = self.system.text(mode);
        let headline = format!("no run was found that reaches any premise in the mode `{mode}`");
        let advice = format!(
            "No property says anything in the mode `{mode}`. Look for a guard that rules it out.\n\
             If the properties are not meant for it, add `{other}` to their premises.\n\
             {NAME_THE_STEPS}"
        );
        let cause = not_found(self.system, self.search.gave_up(), headline, advice);
        Failure::new("properties", "possible", cause)
    }

    /// Words for the first guard of an action that no run has passed, in one mode or in any.
    fn blocking_guard(&self, action: usize, mode: Option<&Formula>) -> String {
        let guards = &self.system.actions[action].guards;
        let is_passed = |&count: &usize| {
            let goal = Goal::Guards { action, count };
            let in_mode = mode.map(|mode| goal.in_mode(mode));
            self.search.has_reached(&in_mode.unwrap_or(goal))
        };
        let passed = (1..=guards.len()).take_while(is_passed).count();
        let run = mode.map_or("run", |_| "run of this mode");
        let Some(span) = guards.get(passed).map(|guard| guard.span) else {
            return format!("In no {run} did the action do anything: each of its `if`s was false.");
        };
        let company = if passed > 0 {
            " together with those before it"
        } else {
            ""
        };
        format!(
            "In no {run} did this guard ({}) hold{company}:\n    {}\nAn action that never happens \
             keeps every property.",
            self.source.place(span),
            self.source.quote(span)
        )
    }
}
