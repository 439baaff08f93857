//! The search passes that make up one check: a search of all states, a search by subsumption, and a
//! search for a trace.
//!
//! A search by subsumption skips each state for which another state differs only by having more
//! messages. An *obstacle* is a feature of the model that rules out such a search.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::time::Instant;

use crate::engine::choice::{Choice, Reason};
use crate::engine::outcome::{
    Obstacle, Options, Outcome, PERMUTATIONS_MAX, Progress, SMALL, Stop, Subsumption, Tally,
    Verdict, Violation, Watch,
};
use crate::engine::properties::cycles;
use crate::engine::search::Search;
use crate::engine::space::Space;
use crate::engine::space::interner::not_replayable;
use crate::engine::stateright_search;
use crate::engine::storage::table;
use crate::engine::workers::{self, Workers};
use crate::error::SearchError;
use crate::models::DynModel;
use crate::properties::property::Kind;
use crate::states::action::Action;

/// The maximum number of states that a breadth-first search may visit to find a shortest trace to a
/// violation that a search by subsumption has found.
const TRACE_STATES_MAX: usize = 3_000_000;

/// Checks a model in the way that `options` asks for.
pub(crate) fn run(
    model: &DynModel,
    options: Options,
    workers: &Workers,
    watch: &mut Watch<'_>,
) -> Result<Outcome, SearchError> {
    let started = Instant::now();
    workers.threads_for(options)?;
    let mut stages = Stages {
        model,
        options,
        workers,
        watch,
        was_stopped: false,
        has_trace: false,
        own_search: BTreeSet::new(),
    };
    let mut outcome = stages.choose()?;
    outcome.elapsed = started.elapsed();
    outcome.own_search = stages.own_search;
    Ok(outcome)
}

struct Stages<'a, 'b> {
    model: &'a DynModel,
    options: Options,
    workers: &'a Workers,
    watch: &'a mut Watch<'b>,
    /// True once `watch` has stopped a search.
    was_stopped: bool,
    /// True once some trace to a violation is known.
    has_trace: bool,
    /// The reasons for which quorate's own search has been used so far.
    own_search: BTreeSet<Reason>,
}

impl Stages<'_, '_> {
    /// Chooses the searches to run. With [`Subsumption::IfLarge`], a limited search of all states
    /// comes first. If a search by subsumption then finds an obstacle, all states are searched.
    fn choose(&mut self) -> Result<Outcome, SearchError> {
        let obstacle = self.known_obstacle();
        if obstacle.is_some() || self.options.subsumption == Subsumption::Never {
            return self.all_states_because(obstacle);
        }
        let mut first = None;
        if self.options.subsumption == Subsumption::IfLarge {
            let outcome = self.first_states(SMALL + 1, self.options.stop)?;
            // The point at which a limited search stops varies between runs. To keep the choice
            // deterministic, a model above the limit counts as large even if its search finished.
            let is_small = outcome.waiting == 0 && outcome.unique <= SMALL;
            let is_limited = self.options.states_max.is_some_and(|most| most <= SMALL);
            if is_small || is_limited || self.was_stopped || self.is_settled(&outcome) {
                return Ok(outcome);
            }
            first = Some(outcome);
        }
        let outcome = self.by_subsumption()?;
        // An obstacle means that skipped states may matter. A violation that was found is real all
        // the same, because the search visits only reachable states.
        if outcome.obstacle.is_some() && !self.is_settled(&outcome) {
            let all = self.all_states_because(outcome.obstacle)?;
            return Ok(unless_refutation_is_lost(all, outcome));
        }
        // The first search has the shortest trace, and may have found a failing fair suffix from a
        // state that subsumption skips.
        if let Some(first) = first.filter(|first| violated(first).is_some()) {
            return Ok(with_violations_of(first, outcome));
        }
        match violated(&outcome) {
            Some(property) if !self.options.without_trace => self.add_trace(outcome, property),
            Some(_) | None => Ok(outcome),
        }
    }

    /// True if a violation was found, and the search is to stop at the first one.
    fn is_settled(&self, outcome: &Outcome) -> bool {
        self.options.stop != Stop::Never && violated(outcome).is_some()
    }

    /// The obstacle to subsumption that is known before the search begins, if there is one.
    fn known_obstacle(&self) -> Option<Obstacle> {
        let model = self.model;
        let mut properties = model.properties().iter();
        if let Some(property) = properties.find(|property| property.kind == Kind::Eventually) {
            return Some(Obstacle::Eventually(property.name));
        }
        let obstacles = [
            (model.is_fused(), Obstacle::Fused),
            (
                model.permutations() > PERMUTATIONS_MAX,
                Obstacle::Permutations,
            ),
            (self.options.exact, Obstacle::Exact),
        ];
        obstacles
            .into_iter()
            .find_map(|(applies, obstacle)| applies.then_some(obstacle))
            .or_else(|| Obstacle::of_network(model))
    }

    fn all_states_because(&mut self, obstacle: Option<Obstacle>) -> Result<Outcome, SearchError> {
        let mut outcome = self.breadth_first(self.options, self.workers)?;
        outcome.obstacle = obstacle.or(outcome.obstacle);
        Ok(outcome)
    }

    /// Searches breadth first up to about `states_max` states. Such a search is quick, so it needs
    /// no checkpoint.
    fn first_states(&mut self, states_max: usize, stop: Stop) -> Result<Outcome, SearchError> {
        let options = Options {
            stop,
            states_max: Some(states_max.min(self.options.states_max.unwrap_or(usize::MAX))),
            ..self.options
        };
        let workers = Workers {
            checkpoint: None,
            ..self.workers.clone()
        };
        self.breadth_first(options, &workers)
    }

    fn by_subsumption(&mut self) -> Result<Outcome, SearchError> {
        let started = Instant::now();
        let properties = self.model.properties();
        self.explore(self.options, self.workers, |_, tally, _, bits| {
            Ok(tally.outcome(properties, started.elapsed(), bits))
        })
    }

    /// Explores the model once. `conclude` gets the tally, the search with the steps that it has
    /// computed, and the number of bits by which it has told states apart.
    fn explore<T>(
        &mut self,
        mut options: Options,
        workers: &Workers,
        conclude: impl FnOnce(&mut Self, Tally, &mut Search<'_>, i32) -> Result<T, SearchError>,
    ) -> Result<T, SearchError> {
        let mut watch = |progress: &Progress| {
            let flow = (self.watch)(progress);
            self.was_stopped |= flow.is_break();
            flow
        };
        let reason = match options.engine {
            Choice::Quorate(reason) => reason,
            Choice::Automatic | Choice::Stateright => {
                match stateright_search::run(self.model, options, &mut watch) {
                    Ok((tally, mut search)) => {
                        return search.with_dependent_mut(|_, search| {
                            conclude(self, tally, search, stateright_search::FINGERPRINT_BITS)
                        });
                    }
                    Err(reason) => {
                        let _ = watch(&Progress {
                            handover: Some(reason),
                            ..Progress::default()
                        });
                        reason
                    }
                }
            }
        };
        // Any later pass would meet the same reason.
        options.engine = Choice::Quorate(reason);
        self.options.engine = options.engine;
        self.own_search.insert(reason);
        let (tally, mut search) = workers::run(self.model, options, workers, &mut watch)?;
        conclude(self, tally, &mut search, table::BITS)
    }

    /// Visits every state level by level, whatever `options` says about subsumption.
    fn breadth_first(
        &mut self,
        mut options: Options,
        workers: &Workers,
    ) -> Result<Outcome, SearchError> {
        options.subsumption = Subsumption::Never;
        let started = Instant::now();
        let model = self.model;
        let properties = model.properties();
        self.explore(options, workers, |this, mut tally, search, bits| {
            let mut lassos = vec![None; properties.len()];
            for (at, property) in properties.iter().enumerate() {
                let is_over = options.stop != Stop::Never && tally.violation(properties).is_some();
                if property.kind == Kind::Eventually && tally.waiting == 0 && !is_over {
                    this.own_search.insert(Reason::Eventually);
                    lassos[at] = cycles::lasso(&mut Space::new(model), at);
                    tally.decided[at] = lassos[at].as_ref().map(Vec::len);
                }
            }
            let violation = tally.violation(properties);
            let mut outcome = tally.outcome(properties, started.elapsed(), bits);
            let Some((steps, at)) = violation.filter(|_| !options.without_trace) else {
                return Ok(outcome);
            };
            let _ = announce(this.watch, &outcome, this.has_trace);
            let path = match lassos.swap_remove(at) {
                Some(lasso) => Some(lasso),
                None => this.shortest_path(search, &outcome, at, steps)?,
            };
            if let Some(path) = path {
                outcome.findings[at].steps = Some(path.len());
                outcome.trace = Some(actions(model, &path));
            }
            Ok(outcome)
        })
    }

    /// Finds a shortest path to the violation of the property with the index `property`, which
    /// `search` has met at this `level`. If some trace is known already, `watch` may stop this
    /// search for a better one, and the result is then `None`.
    fn shortest_path(
        &mut self,
        search: &mut Search<'_>,
        outcome: &Outcome,
        property: usize,
        level: usize,
    ) -> Result<Option<Vec<usize>>, SearchError> {
        self.own_search.insert(Reason::Counterexample);
        let mut was_stopped = false;
        let mut is_stopped = || {
            was_stopped = self.has_trace && announce(self.watch, outcome, true).is_break();
            was_stopped
        };
        // A fused step stands for several actions, so its level is not the length of the trace.
        let length = search.space.takes_single_steps().then_some(level);
        let path = search.trace(property, length, &mut is_stopped)?;
        if path.is_none() && !was_stopped {
            not_replayable(self.model);
        }
        Ok(path)
    }

    /// Adds a trace to the outcome of a search by subsumption that found a violation of the
    /// property with the index `property`. Some trace is found first, so that a user who stops the
    /// search gets that one. A breadth-first search then looks for a shortest one, within
    /// `TRACE_STATES_MAX` states.
    fn add_trace(&mut self, mut outcome: Outcome, property: usize) -> Result<Outcome, SearchError> {
        let model = self.model;
        let _ = announce(self.watch, &outcome, false);
        self.own_search.insert(Reason::Counterexample);
        self.options.engine = self.options.engine.after_violation();
        let mut search = Search::new(model, self.options, 1);
        let Some(path) = search.long_trace(property, self.watch)? else {
            if search.tally.is_halted {
                return Ok(outcome);
            }
            // The property failed in a state that is not maximal, and that only the first search
            // happened to expand. The violation is real, so the search of all states finds it.
            drop(search);
            let all = self.all_states_because(None)?;
            return Ok(unless_refutation_is_lost(all, outcome));
        };
        drop(search);
        self.has_trace = true;
        let _ = announce(self.watch, &outcome, true);
        let first = self.first_states(TRACE_STATES_MAX, Stop::AtUnexpectedViolation)?;
        if first.trace.is_some() && self.is_settled(&first) {
            return Ok(first);
        }
        if first.trace.is_some() {
            return Ok(with_violations_of(first, outcome));
        }
        outcome.findings[property].steps = Some(path.len());
        outcome.trace = Some(actions(model, &path));
        outcome.is_trace_shortest = false;
        Ok(outcome)
    }
}

/// Tells `watch` that the search with this `outcome` has found a violation.
fn announce(watch: &mut Watch<'_>, outcome: &Outcome, has_trace: bool) -> ControlFlow<()> {
    watch(&Progress {
        unique: outcome.unique,
        depth: outcome.depth,
        elapsed: outcome.elapsed,
        violation: Some(Violation { has_trace }),
        ..Progress::default()
    })
}

/// The outcome of a search by subsumption, with the violations and the trace that a breadth-first
/// search has found.
fn with_violations_of(breadth_first: Outcome, mut outcome: Outcome) -> Outcome {
    for (finding, shortest) in outcome.findings.iter_mut().zip(breadth_first.findings) {
        finding.steps = shortest.steps.or(finding.steps);
    }
    outcome.verdict = breadth_first.verdict;
    outcome.trace = breadth_first.trace;
    outcome
}

/// The `later` outcome, unless that search was stopped before it found a violation, and the
/// `earlier` search did find one. A violation without a trace is worth more than no verdict.
fn unless_refutation_is_lost(later: Outcome, earlier: Outcome) -> Outcome {
    if violated(&earlier).is_some() && violated(&later).is_none() {
        earlier
    } else {
        later
    }
}

/// The index of the violated property that the verdict names, if it names one.
pub(super) fn violated(outcome: &Outcome) -> Option<usize> {
    let Verdict::Violation { property } = outcome.verdict else {
        return None;
    };
    let mut findings = outcome.findings.iter();
    // A `sometimes` without an example is refuted too, but has no state to trace.
    findings.position(|finding| finding.property == property && finding.steps.is_some())
}

/// Converts a path of indices into actions. Each index selects among the actions that are enabled
/// after the previous ones.
pub(crate) fn actions(model: &DynModel, path: &[usize]) -> Vec<Action> {
    let mut state = model.initial();
    let mut actions = Vec::with_capacity(path.len());
    for at in path {
        let action = model.actions(&state).swap_remove(*at);
        let next = model.apply(&state, &action);
        state = next.unwrap_or_else(|| not_replayable(model));
        actions.push(action);
    }
    actions
}
