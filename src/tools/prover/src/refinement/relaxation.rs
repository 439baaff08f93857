//! Proves that no actions lead from one state of a node to another.
//!
//! A search that finds no explanation of a step has proved nothing, unless it has tried all states.
//! With a log of some length it never has: there are too many ways to compact the log, to forget
//! the commit index and to learn it again. But an external implementation must not be blamed on a
//! guess.
//!
//! So this module solves an easier problem, in which no action takes a possibility away: a function
//! that gets a new result may also keep each earlier one. That is the *delete relaxation* of
//! automated planning (Bonet and Geffner, "Planning as heuristic search", 2001). Taking all *calls*
//! (actions with their arguments) until nothing new happens yields an [`Estimate`], which covers
//! every state that the node could reach. If even that lacks a part of the *goal*, the node's state
//! after the step, then no actions lead there.
//!
//! Two things make the estimate sharp enough:
//!
//! - A leader that steps down for term 2 must not count as a leader of term 2. So there is one
//!   estimate for each *mode*: each combination of flags and terms.
//! - A follower that wrongly drops its entry 8 could have compacted its log up to 9. But then it
//!   would have lost entry 0 too, which it still has, and which no action brings back. A call that
//!   destroys a part of the goal for good is *fatal*. The estimates are made again without the
//!   fatal calls, for as long as that rules out more.

mod estimate;
mod estimator;

use std::collections::{BTreeMap, BTreeSet, HashSet};

use foldhash::quality::FixedState;

use super::evaluation::{Change, within};
use super::program::{Effect, PlannedUpdate};
use super::query::Operation;
use super::search::Search;
use super::table::{Table, columns};
use super::values::{Argument, Value};
use crate::logic::{Assigned, Comparison, Formula, Kind, SymbolId, System, Term};
use estimate::Estimate;
use estimator::{Certainty, Estimator};

/// The proof is given up after this many operations.
const WORK_MAX: u64 = 1_000_000_000;
/// To copy an estimate and to merge it into another takes about as long as so many operations.
const WORK_OF_COPY: u64 = 2_000;
/// A function is no part of the mode if more values than this lie on its way to the goal.
const MODE_VALUES_MAX: usize = 8;
/// The most symbols of a mode. Each may double the number of estimates.
const MODE_SYMBOLS_MAX: usize = 8;

/// The values of those symbols that make up a mode. That of a relation is 0 or 1.
type Mode = Vec<Value>;

/// For each local relation, the rows that some call can make true, and those it can make false.
#[derive(Clone, PartialEq)]
struct Repairs {
    added: Vec<Table>,
    removed: Vec<Table>,
}

struct Relaxation<'r, 's, 'a> {
    search: &'r Search<'s, 'a>,
    system: &'a System,
    estimator: Estimator<'r, 'a>,
    /// The functions without arguments that never fall.
    rising: Vec<SymbolId>,
    /// The symbols that make up a mode. None has arguments.
    of_mode: Vec<SymbolId>,
    /// The repairs that the previous estimates have found possible. At first, all are taken to be.
    repairs: Option<Repairs>,
    /// True if some call in the current estimates has an argument from a gap of an ordered sort.
    has_used_gap: bool,
}

/// The result of the estimates.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Prospect {
    /// No actions lead to the goal.
    Impossible,
    /// If some do, they need no value from a gap between the mentioned values of an ordered sort.
    /// So a search that tries the mentioned ones is complete.
    WithoutGaps,
    /// Nothing is known.
    Open,
}

/// Estimates whether actions lead from `before` to the goal of the search.
///
/// The domains of the search must have all values of both states and of the immutable symbols.
pub(super) fn prospect(search: &Search<'_, '_>, before: &[Table]) -> Prospect {
    let mut relaxation = Relaxation::new(search, before);
    loop {
        relaxation.has_used_gap = false;
        let Some((estimates, repairs)) = relaxation.estimates(before) else {
            return Prospect::Open;
        };
        let mut estimates = estimates.values();
        if !estimates.any(|estimate| estimate.may_have(relaxation.system, search.goal)) {
            return Prospect::Impossible;
        }
        if relaxation.repairs.as_ref() == Some(&repairs) {
            return if relaxation.has_used_gap || relaxation.has_guessed_witness() {
                Prospect::Open
            } else {
                Prospect::WithoutGaps
            };
        }
        relaxation.repairs = Some(repairs);
    }
}

impl<'r, 's, 'a> Relaxation<'r, 's, 'a> {
    fn new(search: &'r Search<'s, 'a>, before: &[Table]) -> Self {
        let system = search.evaluator.system;
        let (mut rising, mut of_mode) = (Vec::new(), Vec::new());
        let symbols = system.vocabulary.symbols.iter().enumerate();
        for (id, symbol) in symbols.filter(|(_, symbol)| symbol.kind == Kind::Local) {
            match columns(symbol) {
                [] => of_mode.push(id),
                [result] if symbol.is_function => {
                    let way = [&before[id], &search.goal[id]].map(|table| Some(table.result(&[])));
                    let is_short =
                        within(&search.evaluator.domain(result.sort), way).len() <= MODE_VALUES_MAX;
                    let is_rising = never_falls(system, id);
                    rising.extend(is_rising.then_some(id));
                    if is_rising && is_short
                        || system.vocabulary.sorts[result.sort].is_enumeration()
                    {
                        of_mode.push(id);
                    }
                }
                _ => {}
            }
        }
        of_mode.truncate(MODE_SYMBOLS_MAX);
        Self {
            search,
            system,
            estimator: Estimator::new(search.evaluator),
            rising,
            of_mode,
            repairs: None,
            has_used_gap: false,
        }
    }

    /// Takes all calls that are not fatal, until they add nothing to any estimate. Returns `None`
    /// if that takes too long.
    fn estimates(&mut self, before: &[Table]) -> Option<(BTreeMap<Mode, Estimate>, Repairs)> {
        let system = self.system;
        let actions = &self.search.program.actions;
        let blank: Vec<Table> = system.vocabulary.symbols.iter().map(Table::new).collect();
        let mut repairs = Repairs {
            added: blank.clone(),
            removed: blank,
        };
        let mut estimates = self.first_estimate(before).split(system, &self.of_mode);
        // The actions that may add something to the estimate of each mode.
        let all = || (0..actions.len()).collect::<BTreeSet<_>>();
        let mut pending: BTreeMap<Mode, _> =
            estimates.keys().map(|mode| (mode.clone(), all())).collect();
        let mut latest = 0;
        while let Some((mode, mut due)) = pending.pop_first() {
            // An action is finished before the next one, so that a chain of appends is one change.
            let Some(&action) = due.range(latest..).next().or(due.first()) else {
                continue;
            };
            latest = action;
            due.remove(&action);
            pending.insert(mode.clone(), due);
            for (mode, outcome) in self.outcomes(action, &mode, &estimates[&mode], &mut repairs) {
                let Some(estimate) = estimates.get_mut(&mode) else {
                    pending.insert(mode.clone(), all());
                    estimates.insert(mode, outcome);
                    continue;
                };
                let changed = estimate.merge(&outcome);
                let affected =
                    (0..actions.len()).filter(|action| self.is_affected(*action, &changed));
                pending.entry(mode).or_default().extend(affected);
            }
            if self.estimator.work > WORK_MAX {
                return None;
            }
        }
        Some((estimates, repairs))
    }

    /// True if some query has tried the values of an ordered sort for another variable than an
    /// effective parameter. It stops at the first that may do, which says nothing about the gaps.
    fn has_guessed_witness(&self) -> bool {
        let actions = &self.search.program.actions;
        let is_effective = |variable| {
            actions
                .iter()
                .any(|action| action.effective.contains(variable))
        };
        !self.estimator.tried.iter().all(is_effective)
    }

    /// The estimate of the state in which a step begins, with all facts that `init` may emit.
    fn first_estimate(&mut self, before: &[Table]) -> Estimate {
        let exact = Estimate::of(self.system, before);
        let mut first = exact.clone();
        for update in self
            .search
            .program
            .init
            .iter()
            .filter(|update| update.is_emit())
        {
            let mut allow = |change: Change<'_>| first.allow(self.system, update.symbol, change);
            self.estimator
                .changes(update, &exact, &exact.possible, &mut allow);
        }
        first
    }

    /// True if an action may have further outcomes, now that more is possible for some symbols.
    fn is_affected(&self, action: usize, changed: &BTreeSet<SymbolId>) -> bool {
        let planned = &self.search.program.actions[action];
        // An assignment looks at the old rows of its own symbol too, and an action that leaves the
        // mode takes the whole estimate along.
        let mut assignments = planned.updates.iter().filter(|update| !update.is_emit());
        !planned.reads.is_disjoint(changed)
            || assignments.any(|update| changed.contains(&update.symbol))
            || self.may_leave_mode(action) && !changed.is_empty()
    }

    fn may_leave_mode(&self, action: usize) -> bool {
        let mut updates = self.search.program.actions[action].updates.iter();
        updates.any(|update| self.of_mode.contains(&update.symbol))
    }

    /// The states after any call of an action that is not fatal, by their modes.
    fn outcomes(
        &mut self,
        action: usize,
        mode: &Mode,
        estimate: &Estimate,
        repairs: &mut Repairs,
    ) -> BTreeMap<Mode, Estimate> {
        let system = self.system;
        let updates = &self.search.program.actions[action].updates;
        let witnesses = &self.search.program.actions[action].witnesses;
        let (may_leave, of_mode) = (self.may_leave_mode(action), self.of_mode.clone());
        let mut outcomes: BTreeMap<Mode, Estimate> = BTreeMap::new();
        let mut after = estimate.clone();
        // Within one mode, a row that one call removes need not be looked at for the next call.
        let mut removable = estimate.possible.clone();
        self.estimator.work += WORK_OF_COPY;
        self.each_call(action, estimate, &mut |estimator| {
            let mut removals = Vec::new();
            for update in updates {
                let id = update.symbol;
                estimator.changes(update, estimate, &removable, &mut |change| {
                    match change {
                        Change::Add(row) if !update.is_emit() => repairs.added[id].insert(row),
                        Change::Remove(row) => removals.push((id, row.to_vec())),
                        Change::Add(_) | Change::Set { .. } => {}
                    }
                    after.allow(system, id, change);
                });
            }
            // A call that requires `!log(n, i, u)` does not remove that very row.
            for (id, row) in removals {
                let is_known = repairs.removed[id].has(&row);
                if is_known || estimator.may_solve_with(witnesses, estimate, id, &row) {
                    repairs.removed[id].insert(&row);
                    if !may_leave {
                        removable[id].remove(&row);
                    }
                }
            }
            if !may_leave {
                return;
            }
            // In another mode, a value that the call surely replaces is not possible any more.
            for update in updates
                .iter()
                .filter(|update| is_only_update(update, updates))
            {
                if let Some(values) = estimator.certain_values(update, estimate) {
                    after.replace(system, update.symbol, values);
                }
            }
            estimator.work += WORK_OF_COPY;
            let whole = std::mem::replace(&mut after, estimate.clone());
            for (mode, part) in whole.split(system, &of_mode) {
                outcomes
                    .entry(mode)
                    .and_modify(|outcome| _ = outcome.merge(&part))
                    .or_insert(part);
            }
        });
        if !may_leave {
            outcomes.insert(mode.clone(), after);
        }
        outcomes
    }

    /// Visits the calls of an action that may be possible, and are not fatal.
    fn each_call(
        &mut self,
        action: usize,
        estimate: &Estimate,
        visit: &mut dyn FnMut(&mut Estimator<'r, 'a>),
    ) {
        let planned = &self.search.program.actions[action];
        let parameters = &self.system.actions[action].parameters;
        self.estimator.values[parameters[0]] = self.search.node.value();
        let goal = Goal {
            tables: self.search.goal,
            rising: &self.rising,
            repairs: self.repairs.as_ref(),
        };
        // Many calls differ only in parameters that no update reads. One of them is enough, and the
        // guards that come last need not be tested for the others.
        let is_filter = |operation: &&Operation| matches!(operation, Operation::Filter(_));
        let calls = planned.effects.as_ref().unwrap_or(&planned.calls);
        let filters = calls.iter().rev().take_while(is_filter).count();
        let (choices, filters) = calls.split_at(calls.len() - filters);
        let mut done: HashSet<Vec<Value>, FixedState> = HashSet::default();
        let mut key = Vec::new();
        self.estimator
            .solve(choices, estimate, Certainty::May, &mut |estimator| {
                key.clear();
                key.extend(
                    planned
                        .effective
                        .iter()
                        .map(|parameter| estimator.values[*parameter]),
                );
                if !done.contains(&key) && estimator.has_solution(filters, estimate, Certainty::May)
                {
                    // The memory of a key counts as work too.
                    estimator.work += 100;
                    done.insert(key.clone());
                    let mut updates = planned.updates.iter();
                    if !updates.any(|update| goal.is_destroyed_by(update, estimator, estimate)) {
                        let mut effective = planned.effective.iter();
                        self.has_used_gap |=
                            effective.any(|parameter| estimator.is_in_ordered_gap(*parameter));
                        visit(estimator);
                    }
                }
                estimator.work > WORK_MAX
            });
    }
}

/// True if no other of the `updates` has the same symbol, as the two branches of an `if` may.
fn is_only_update(update: &PlannedUpdate, updates: &[PlannedUpdate]) -> bool {
    updates
        .iter()
        .filter(|other| other.symbol == update.symbol)
        .count()
        == 1
}

/// The state in which the step ends, and what is known of the ways to it.
struct Goal<'g> {
    tables: &'g [Table],
    rising: &'g [SymbolId],
    repairs: Option<&'g Repairs>,
}

impl Goal<'_> {
    /// True if an update surely makes the state differ from the goal in a way that nothing repairs.
    fn is_destroyed_by(
        &self,
        update: &PlannedUpdate,
        estimator: &mut Estimator<'_, '_>,
        estimate: &Estimate,
    ) -> bool {
        let (id, goal) = (update.symbol, &self.tables[update.symbol]);
        if !estimator.holds(&update.condition, estimate, Certainty::Must) {
            return false;
        }
        let mut has_row = |query: &[Operation], is_fatal: &dyn Fn(&[Value]) -> bool| {
            estimator.solve(query, estimate, Certainty::Must, &mut |estimator| {
                estimator.has_row(&update.arguments, estimate, Certainty::Must, is_fatal)
            })
        };
        match (&update.effect, self.repairs) {
            (Effect::Assign { removes, adds }, Some(Repairs { added, removed })) => {
                has_row(removes, &|row| goal.has(row) && !added[id].has(row))
                    || has_row(adds, &|row| !goal.has(row) && !removed[id].has(row))
            }
            (Effect::Set(_, term), _) if self.rising.contains(&id) => {
                estimator.term(term, estimate).least() > goal.result(&[])
            }
            (Effect::Assign { .. } | Effect::Set(..) | Effect::Reset | Effect::Emit(_), _) => false,
        }
    }
}

/// True if each assignment to a function without arguments stands under a guard, or an `if`, which
/// says that the new result is no less than the old one.
fn never_falls(system: &System, function: SymbolId) -> bool {
    system.actions.iter().all(|action| {
        let mut updates = action
            .updates
            .iter()
            .filter(|update| update.symbol == function);
        updates.all(|update| {
            let Assigned::Term(new) = &update.value else {
                return false;
            };
            let old = Term::Apply(function, update.arguments.clone());
            let rises = [
                Formula::Compare(Comparison::AtMost, old.clone(), new.clone()),
                Formula::Compare(Comparison::Next, old.clone(), new.clone()),
                Formula::Compare(Comparison::AtMost, new.clone(), old).negated(),
            ];
            let guards = action.guards.iter().map(|guard| &guard.formula);
            guards
                .chain(update.path())
                .any(|condition| rises.contains(condition))
        })
    })
}
