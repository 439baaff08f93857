//! Searches for actions of a specification that lead from one *view* of a node (its local state and
//! the facts that it knows) to another, the *goal*. A *call* is an action with values for its
//! parameters, and a *row* is one true atom of a relation or one result of a function.
//!
//! Most steps are explained by a *descent*, a greedy search that repeatedly takes the first action
//! that brings the node closer to the goal. If that ends short of the goal, a best-first search
//! tries detours, with a descent after each. It gives up after a fixed amount of work, which can
//! raise a false alarm, but cannot hide a mistake: after `init`, only [`Search::take`] and
//! [`Search::emit_all`] change a state, and only for calls whose guards hold.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap, HashSet};
use std::hash::BuildHasher;
use std::rc::Rc;

use foldhash::quality::FixedState;
use quorate_machine::NodeId;

use super::evaluation::{Change, Evaluator, FEW_ROWS, Tables};
use super::program::{PlannedAction, PlannedUpdate, Program};
use super::query::Operation;
use super::table::{Table, columns, covers_row, exact_count};
use super::values::{Argument, Value};
use super::view::Call;
use crate::logic::{Kind, Symbol, SymbolId};

/// The search for detours gives up after this many operations for each row of the goal.
const WORK_PER_ROW: u64 = 20_000;
/// The search for the calls of one action ends after this many operations.
const CALLS_WORK_MAX: u64 = 30_000_000;
/// A step may take an action once for each value between the old and the new result of a function,
/// as when a log is applied again after a restart. The descents of a narrow search (one that tries
/// only the values of the step, so that calls are cheap) may together take so many further calls
/// for that.
const FURTHER_CALLS_MAX: usize = 30_000;
/// The number of final states of a descent that are kept for the diagnosis, as its *trail*.
pub(super) const STATES_MAX: usize = 8;
/// The most rows of the goal that one action of a descent may remove. A small limit ends the
/// evaluation of a useless action early.
const LOSSES_MAX: i64 = 4;

/// A state on the way from the old view to the new one.
#[derive(Clone)]
pub(super) struct Point {
    pub(super) tables: Vec<Rc<Table>>,
    /// The facts of the goal that are not known yet, each as a symbol and the index of a row.
    pub(super) missing: Vec<(SymbolId, usize)>,
    /// The number of rows in which this state differs from the goal.
    pub(super) distance: usize,
    /// The calls that led here, without those that only emit facts.
    pub(super) calls: Vec<Rc<Call>>,
    /// The actions that only emit facts, and have emitted some on the way here.
    pub(super) emitters: BTreeSet<usize>,
}

/// The end of a search that has failed.
pub(super) struct DeadEnd {
    /// The first state of the first descent, and its last ones. The last is nearest to the goal.
    pub(super) trail: Vec<Point>,
    /// False if the search gave up while some states were left.
    pub(super) is_exhausted: bool,
}

/// The progress that a call makes. Greater is better.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Score {
    /// The differences from the goal that the call removes, less those parts of the goal that it
    /// undoes.
    gain: i64,
    /// True if a function comes closer to its goal without reaching it.
    is_closer: bool,
    /// The rows that the call adds, although the goal lacks them.
    surplus: Reverse<u64>,
}

impl Score {
    pub(super) fn is_liveness(self) -> bool {
        (self.gain, self.is_closer) > (0, false)
    }
}

pub(super) struct Search<'s, 'a> {
    pub(super) program: &'s Program,
    pub(super) evaluator: &'s mut Evaluator<'a>,
    pub(super) node: NodeId,
    pub(super) goal: &'s [Table],
    /// If set, no call is chosen that has an [output](super::outputs) beyond these facts.
    pub(super) said: Option<Vec<Rc<Table>>>,
    /// An action that is not to be taken.
    banned: Option<usize>,
    /// True if the search has left out some calls for lack of time.
    has_skipped: bool,
    /// The part of [`FURTHER_CALLS_MAX`] that is left.
    further_calls: usize,
}

impl<'s, 'a> Search<'s, 'a> {
    pub(super) fn new(
        program: &'s Program,
        evaluator: &'s mut Evaluator<'a>,
        node: NodeId,
        goal: &'s [Table],
    ) -> Self {
        Self {
            further_calls: if evaluator.is_narrow {
                FURTHER_CALLS_MAX
            } else {
                0
            },
            program,
            evaluator,
            node,
            goal,
            said: None,
            banned: None,
            has_skipped: false,
        }
    }

    /// The initial state, with some facts that follow from it.
    pub(super) fn initial(&mut self) -> Point {
        let symbols = self.evaluator.system.vocabulary.symbols.iter();
        let blank: Vec<Table> = symbols.map(Table::new).collect();
        self.start(&blank, true)
    }

    /// Checks that the goal is the initial state, with no facts but those that follow from it.
    pub(super) fn check_initial(mut self) -> Result<(), Vec<String>> {
        let start = self.initial();
        if start.distance == 0 {
            Ok(())
        } else {
            Err(self.differences(&start))
        }
    }

    /// Searches for actions that lead from `before` to the goal.
    pub(super) fn explain(
        &mut self,
        before: &[Table],
        suggested: &[Call],
    ) -> Result<Point, DeadEnd> {
        self.explain_directly(before, suggested).or_else(|trail| {
            self.detour(trail[0].clone())
                .map_err(|is_exhausted| DeadEnd {
                    trail,
                    is_exhausted,
                })
        })
    }

    /// As [`Self::explain`], without detours. Fails with the trail of the first descent.
    pub(super) fn explain_directly(
        &mut self,
        before: &[Table],
        suggested: &[Call],
    ) -> Result<Point, Vec<Point>> {
        let start = self.start(before, false);
        let mut trail = Vec::new();
        let mut end = self.descend(start.clone(), suggested, &mut trail);
        // A suggestion that leads astray must not keep a step from being explained.
        if end.distance != 0 && !suggested.is_empty() {
            end = self.descend(start.clone(), &[], &mut Vec::new());
        }
        // A tempting action can lead into a dead end: installing a snapshot yields the right log,
        // but applies nothing. So each action of the first descent is left out in turn.
        let tempting: BTreeSet<usize> = end.calls.iter().map(|call| call.action).collect();
        for action in tempting {
            if end.distance != 0 {
                self.banned = Some(action);
                end = self.descend(start.clone(), &[], &mut Vec::new());
                self.banned = None;
            }
        }
        if end.distance == 0 {
            Ok(end)
        } else {
            Err(trail)
        }
    }

    /// The state with these tables and the facts of `init`. With `is_first`, also its local state.
    fn start(&mut self, tables: &[Table], is_first: bool) -> Point {
        let symbols = &self.evaluator.system.vocabulary.symbols;
        let is_fact = |symbol: SymbolId| symbols[symbol].kind == Kind::Fact;
        let before: Vec<Rc<Table>> = tables.iter().cloned().map(Rc::new).collect();
        // Where two tables of facts differ, every row of the goal counts as missing at first.
        // `measure` strikes out those that are known, also through a range.
        let claimed = (0..symbols.len())
            .filter(|symbol| is_fact(*symbol) && tables[*symbol] != self.goal[*symbol]);
        let mut point = Point {
            tables: before.clone(),
            missing: claimed
                .flat_map(|symbol| (0..self.goal[symbol].len()).map(move |row| (symbol, row)))
                .collect(),
            distance: 0,
            calls: Vec::new(),
            emitters: BTreeSet::new(),
        };
        for update in self
            .program
            .init
            .iter()
            // The facts of `init` are true in every state, so any step may use them.
            .filter(|update| is_first || is_fact(update.symbol))
        {
            self.update(update, &before, &mut point.tables);
        }
        self.saturate(&mut point, (0..symbols.len()).collect());
        point
    }

    /// Applies an update that reads the tables `before`. Returns whether it changed anything.
    fn update(&mut self, update: &PlannedUpdate, before: &Tables, after: &mut Tables) -> bool {
        let mut has_changed = false;
        self.evaluator
            .changes(update, self.node, before, &mut |change| {
                apply(Rc::make_mut(&mut after[update.symbol]), change);
                has_changed = true;
                false
            });
        has_changed
    }

    pub(super) fn bind(&mut self, call: &Call) {
        let parameters = &self.evaluator.system.actions[call.action].parameters;
        for (parameter, value) in parameters.iter().zip(&call.arguments) {
            self.evaluator.values[*parameter] = *value;
        }
    }

    /// The indices of the guards that are false for a call.
    pub(super) fn false_guards(&mut self, point: &Point, call: &Call) -> Vec<usize> {
        self.bind(call);
        let guards = self.program.actions[call.action].guards.iter().enumerate();
        let failed = guards.filter(|(_, guard)| !self.evaluator.holds(guard, &point.tables));
        failed.map(|(place, _)| place).collect()
    }

    /// The state after a call, or `None` if a guard is false.
    fn take(&mut self, point: &Point, call: &Call) -> Option<Point> {
        self.false_guards(point, call)
            .is_empty()
            .then(|| self.force(point, call))
    }

    /// The state after a call, whatever its guards say.
    pub(super) fn force(&mut self, point: &Point, call: &Call) -> Point {
        self.bind(call);
        let mut next = point.clone();
        // Copying a state takes about as long as this many operations.
        self.evaluator.work += 100 + point.calls.len() as u64 / 8;
        let mut changed = BTreeSet::new();
        for update in &self.program.actions[call.action].updates {
            // Each update reads the state before the call, as it does for the prover.
            if self.update(update, &point.tables, &mut next.tables) {
                changed.insert(update.symbol);
            }
        }
        next.calls.push(Rc::new(call.clone()));
        self.saturate(&mut next, changed);
        next
    }

    /// Takes the actions that only emit facts, until they emit nothing new or the goal is reached.
    /// `changed` are the symbols that have changed since these actions were last taken.
    fn saturate(&mut self, point: &mut Point, mut changed: BTreeSet<SymbolId>) {
        self.measure(point);
        while !changed.is_empty() {
            let stale = std::mem::take(&mut changed);
            for (index, action) in self.program.actions.iter().enumerate() {
                // A fact that no action reads and the goal does not lack cannot help.
                let is_wanted = |update: &PlannedUpdate| {
                    self.program.guarded.contains(&update.symbol)
                        || point.missing.iter().any(|(fact, _)| *fact == update.symbol)
                };
                // An action that reads nothing is taken when all symbols count as changed.
                let is_stale = !action.reads.is_disjoint(&stale) || stale.len() == self.goal.len();
                let is_due = action.only_emits && is_stale && self.banned != Some(index);
                if point.distance != 0 && is_due && action.updates.iter().any(is_wanted) {
                    changed.extend(self.emit_all(point, index));
                }
            }
        }
    }

    /// Takes every possible call of an action that only emits. Returns the symbols that changed.
    fn emit_all(&mut self, point: &mut Point, index: usize) -> BTreeSet<SymbolId> {
        let action = &self.program.actions[index];
        let node = self.node;
        let before = point.tables.clone();
        let mut changed = BTreeSet::new();
        // The query finds only calls whose guards hold before any of them is taken. They still hold
        // after the others, which only add facts, so the calls can be taken in a row.
        self.each_call(index, &action.calls, &before, &mut |evaluator| {
            for update in &action.updates {
                evaluator.changes(update, node, &before, &mut |change| {
                    apply(Rc::make_mut(&mut point.tables[update.symbol]), change);
                    changed.insert(update.symbol);
                    false
                });
            }
        });
        if !changed.is_empty() {
            point.emitters.insert(index);
            self.measure(point);
        }
        changed
    }

    /// Runs a query for the parameters of an action.
    fn each_call(
        &mut self,
        action: usize,
        query: &[Operation],
        tables: &Tables,
        visit: &mut dyn FnMut(&mut Evaluator<'a>),
    ) {
        let actor = self.evaluator.system.actions[action].parameters[0];
        self.evaluator.values[actor] = self.node.value();
        let limit = self.evaluator.work + CALLS_WORK_MAX;
        self.has_skipped |= self.evaluator.solve(query, tables, &mut |evaluator| {
            visit(evaluator);
            evaluator.work > limit
        });
    }

    /// Updates the missing facts and the distance of a state.
    fn measure(&mut self, point: &mut Point) {
        let symbols = &self.evaluator.system.vocabulary.symbols;
        point.missing.retain(|&(id, row)| {
            !point.tables[id].implies(columns(&symbols[id]), self.goal[id].row(row))
        });
        // A distance of 0 is what accepts a step. The local state must then equal the goal's, but
        // there may be more facts: a node need not send or remember all that it could claim.
        point.distance = point.missing.len();
        for (id, symbol) in symbols.iter().enumerate() {
            let ours = &*point.tables[id];
            let goal = &self.goal[id];
            if symbol.kind == Kind::Local && ours != goal {
                point.distance += ours.differences(goal).count();
                self.evaluator.work += ours.len() as u64;
            }
        }
    }

    /// The distance of a state from the goal, and then the sum of the amounts by which its
    /// functions miss their results there.
    fn remoteness(&self, point: &Point) -> (usize, Value) {
        let mut sum: Value = 0;
        let symbols = self.evaluator.system.vocabulary.symbols.iter().enumerate();
        for (id, _) in
            symbols.filter(|(_, symbol)| symbol.kind == Kind::Local && symbol.is_function)
        {
            let (ours, goal) = (&point.tables[id], &self.goal[id]);
            for (row, _) in ours.differences(goal) {
                let arguments = &row[..row.len() - 1];
                sum = sum.saturating_add(ours.result(arguments).abs_diff(goal.result(arguments)));
            }
        }
        (point.distance, sum)
    }

    /// True if an action changes something in which a state differs from the goal.
    pub(super) fn is_relevant(&self, point: &Point, action: usize) -> bool {
        self.program.actions[action].updates.iter().any(|update| {
            let id = update.symbol;
            match self.evaluator.system.vocabulary.symbols[id].kind {
                Kind::Local => *point.tables[id] != self.goal[id],
                Kind::Fact | Kind::Ghost | Kind::Immutable => {
                    point.missing.iter().any(|(fact, _)| *fact == id)
                }
            }
        })
    }

    /// Visits the calls that a query finds for an action, with their scores. A call that removes
    /// more than `losses_max` rows of the goal is left out.
    pub(super) fn score_calls(
        &mut self,
        point: &Point,
        (action, query): (usize, &[Operation]),
        losses_max: i64,
        visit: &mut dyn FnMut(Score, &dyn Fn() -> Call),
    ) {
        let goal = self.goal;
        let node = self.node;
        let planned = &self.program.actions[action];
        let updates = &planned.updates;
        let said = self.said.clone();
        self.each_call(action, query, &point.tables, &mut |evaluator| {
            if let Some(said) = &said
                && unsaid_output(evaluator, node, planned, &point.tables, said).is_some()
            {
                return;
            }
            let system = evaluator.system;
            let mut scoring = Scoring {
                point,
                goal,
                score: Score::default(),
                losses: 0,
            };
            let is_hopeless = updates.iter().any(|update| {
                evaluator.changes(update, node, &point.tables, &mut |change| {
                    scoring.add(
                        update.symbol,
                        &system.vocabulary.symbols[update.symbol],
                        change,
                    );
                    scoring.losses > losses_max
                })
            });
            if !is_hopeless {
                let parameters = &system.actions[action].parameters;
                let arguments = || {
                    parameters
                        .iter()
                        .map(|parameter| evaluator.values[*parameter])
                        .collect()
                };
                visit(scoring.score, &|| Call {
                    action,
                    arguments: arguments(),
                });
            }
        });
    }

    /// The best call of the first action that makes progress.
    fn next_call(&mut self, point: &Point) -> Option<Call> {
        let actions = self.program.actions.iter().enumerate();
        actions
            .filter(|(_, action)| !action.only_emits)
            .find_map(|(index, action)| {
                let mut best: Option<(Score, Call)> = None;
                if self.banned != Some(index) && self.is_relevant(point, index) {
                    self.score_calls(
                        point,
                        (index, &action.calls),
                        LOSSES_MAX,
                        &mut |score, call| {
                            if score.is_liveness()
                                && best.as_ref().is_none_or(|(top, _)| *top <= score)
                            {
                                best = Some((score, call()));
                            }
                        },
                    );
                }
                Some(best?.1)
            })
    }

    /// Takes calls that make progress, until there is none. The next suggested call is preferred as
    /// soon as it is possible. Leaves a [trail](DeadEnd::trail), and returns the last state.
    pub(super) fn descend(
        &mut self,
        mut point: Point,
        suggested: &[Call],
        trail: &mut Vec<Point>,
    ) -> Point {
        let mut suggested = suggested.iter().peekable();
        // Two calls that each seem to make progress can undo each other. So a descent may take only
        // so many calls, and then as many again if it has come nearer to the goal.
        let calls_max = 4 * (point.distance + suggested.len()) + 16;
        let mut nearest = None;
        for count in 1.. {
            if point.distance == 0 {
                break;
            }
            if count % (calls_max + 1) == 0 {
                let Some(left) = self.further_calls.checked_sub(calls_max) else {
                    break;
                };
                let remoteness = self.remoteness(&point);
                if nearest
                    .replace(remoteness)
                    .is_some_and(|previous| previous <= remoteness)
                {
                    break;
                }
                self.further_calls = left;
            }
            if trail.len() > STATES_MAX {
                trail.remove(1);
            }
            let mut next = suggested.peek().and_then(|call| self.take(&point, call));
            if next.is_some() {
                suggested.next();
            } else {
                next = self
                    .next_call(&point)
                    .and_then(|call| self.take(&point, &call));
            }
            match next {
                Some(next) => trail.push(std::mem::replace(&mut point, next)),
                None if suggested.next().is_some() => {}
                None => break,
            }
        }
        if point.distance != 0 {
            trail.push(point.clone());
        }
        point
    }

    /// Tries sequences of any calls, the short and promising ones first. If none leads to the goal,
    /// returns whether all were tried.
    fn detour(&mut self, start: Point) -> Result<Point, bool> {
        let size = |table: &Table| match table.len() {
            count if self.evaluator.is_narrow => count.min(FEW_ROWS),
            count => count,
        };
        let rows = self.goal.iter().map(size).sum::<usize>() + start.distance;
        let limit = self.evaluator.work + WORK_PER_ROW * (rows as u64 + 10);
        let identity = |point: &Point| FixedState::default().hash_one(&point.tables);
        let mut seen = HashSet::from([identity(&start)]);
        let mut moves: Vec<(Rc<Point>, Call)> = Vec::new();
        let mut queue = BinaryHeap::new();
        let mut point = Rc::new(start);
        loop {
            let actions = self.program.actions.iter().enumerate();
            for (index, action) in actions.filter(|(_, action)| !action.only_emits) {
                self.score_calls(
                    &point,
                    (index, &action.calls),
                    i64::MAX,
                    &mut |score, call| {
                        let cost = ((point.calls.len() + point.distance) as u64)
                            .saturating_sub_signed(score.gain);
                        queue.push(Reverse((cost, moves.len())));
                        moves.push((Rc::clone(&point), call()));
                    },
                );
            }
            point = loop {
                let Reverse((_, index)) = queue.pop().ok_or(!self.has_skipped)?;
                // A queued call also takes memory, which this charge limits.
                if self.evaluator.work + 20 * moves.len() as u64 > limit {
                    return Err(false);
                }
                let (from, call) = &moves[index];
                let next = self
                    .is_in_range(call)
                    .then(|| self.take(from, call))
                    .flatten();
                if let Some(next) = next.filter(|point| seen.insert(identity(point))) {
                    break Rc::new(next);
                }
            };
            let end = self.descend(Point::clone(&point), &[], &mut Vec::new());
            if end.distance == 0 {
                return Ok(end);
            }
        }
    }

    /// True if no argument of a call exceeds all values that the step mentions. Without this limit,
    /// an action that counts upward would make the search endless.
    fn is_in_range(&self, call: &Call) -> bool {
        let system = self.evaluator.system;
        let mut parameters = system.actions[call.action]
            .parameters
            .iter()
            .zip(&call.arguments);
        parameters.all(|(parameter, value)| {
            let sort = system.vocabulary.sort_of(*parameter);
            !system.vocabulary.sorts[sort].is_ordered
                || self.evaluator.domain(sort).last() >= Some(value)
        })
    }

    /// The actions that an explanation needs, in their order, among those that are `wanted`. One
    /// that only emits is taken whenever it is possible, so it counts only if the same calls fall
    /// short without it, and comes last.
    pub(super) fn needed_actions(
        &mut self,
        before: &[Table],
        end: &Point,
        is_wanted: impl Fn(usize) -> bool,
    ) -> Vec<usize> {
        let called = end.calls.iter().map(|call| call.action);
        let mut needed: Vec<usize> = called.filter(|action| is_wanted(*action)).collect();
        for &emitter in end.emitters.iter().filter(|emitter| is_wanted(**emitter)) {
            self.banned = Some(emitter);
            let start = self.start(before, false);
            let without = end
                .calls
                .iter()
                .try_fold(start, |point, call| self.take(&point, call));
            if without.is_none_or(|point| point.distance != 0) {
                needed.push(emitter);
            }
        }
        self.banned = None;
        needed
    }

    /// The first call on the way from `before` to `end` that has an [output](super::outputs) beyond
    /// the `said` facts, and that output.
    pub(super) fn first_unsaid_output<'p>(
        &mut self,
        before: &[Table],
        end: &'p Point,
        said: &[Rc<Table>],
    ) -> Option<(&'p Call, SymbolId, Vec<Value>)> {
        let actions = &self.program.actions;
        let last = end
            .calls
            .iter()
            .rposition(|call| !actions[call.action].outputs.is_empty())?;
        let mut tables: Vec<Rc<Table>> = before.iter().cloned().map(Rc::new).collect();
        for call in &end.calls[..=last] {
            let action = &actions[call.action];
            self.bind(call);
            let unsaid = unsaid_output(self.evaluator, self.node, action, &tables, said);
            if let Some((fact, row)) = unsaid {
                return Some((call, fact, row));
            }
            let old = tables.clone();
            for update in action.updates.iter().filter(|update| !update.is_emit()) {
                self.update(update, &old, &mut tables);
            }
        }
        None
    }

    /// The differences between a state and the goal, as clauses such as "set commit(n0) = 2".
    pub(super) fn differences(&self, point: &Point) -> Vec<String> {
        let mut clauses = Vec::new();
        let symbols = self.evaluator.system.vocabulary.symbols.iter().enumerate();
        for (id, symbol) in symbols.filter(|(_, symbol)| symbol.kind == Kind::Local) {
            let ours = &point.tables[id];
            let goal = &self.goal[id];
            for row in goal.rows().filter(|row| !ours.has(row)) {
                clauses.push(format!("set {}", self.show(id, row)));
            }
            for row in ours.rows().filter(|row| !goal.has(row)) {
                match row.split_last().filter(|_| symbol.is_function) {
                    Some((_, key)) if goal.has(key) => {}
                    Some((_, key)) => {
                        clauses.push(format!("set {}", self.show(id, &[key, &[0]].concat())));
                    }
                    None => clauses.push(format!("drop {}", self.show(id, row))),
                }
            }
        }
        let missing = point.missing.iter();
        clauses.extend(
            missing.map(|&(id, row)| format!("claim {}", self.show(id, self.goal[id].row(row)))),
        );
        clauses
    }

    /// The local state that a state has beyond the goal, if the two differ in nothing else.
    pub(super) fn forgotten(&self, point: &Point) -> Option<Vec<String>> {
        let mut lost = Vec::new();
        let symbols = self.evaluator.system.vocabulary.symbols.iter().enumerate();
        for (id, _) in symbols.filter(|(_, symbol)| symbol.kind == Kind::Local) {
            let ours = &point.tables[id];
            let goal = &self.goal[id];
            if goal.rows().any(|row| !ours.has(row)) {
                return None;
            }
            let rows = ours.rows().filter(|row| !goal.has(row));
            lost.extend(rows.map(|row| self.show(id, row)));
        }
        (point.missing.is_empty() && !lost.is_empty()).then_some(lost)
    }

    /// A known fact that differs from the first missing one in a single argument, if all that a
    /// state lacks is facts. The usual cause is then a message that was taken for another.
    pub(super) fn most_similar_fact(&self, point: &Point) -> Option<String> {
        let &(id, row) = point
            .missing
            .first()
            .filter(|_| point.missing.len() == point.distance)?;
        let missing = self.goal[id].row(row);
        let differences = |row: &[Value]| row.iter().zip(missing).filter(|(a, b)| a != b).count();
        let similar = point.tables[id]
            .rows()
            .filter(|row| differences(row) == 1)
            // The first argument is usually the node that has said it.
            .max_by_key(|row| row.first() == missing.first())?;
        Some(self.show(id, similar))
    }

    pub(super) fn show(&self, symbol: SymbolId, row: &[Value]) -> String {
        self.evaluator.show_row(self.node, symbol, row)
    }
}

fn apply(table: &mut Table, change: Change<'_>) {
    match change {
        Change::Add(row) => table.insert(row),
        Change::Remove(row) => table.remove(row),
        Change::Set { arguments, new, .. } => table.set(arguments, new),
    }
}

/// The score of a call, as far as its changes have been seen.
struct Scoring<'a> {
    point: &'a Point,
    goal: &'a [Table],
    score: Score,
    /// The parts of the goal that the call undoes.
    losses: i64,
}

impl Scoring<'_> {
    fn add(&mut self, id: SymbolId, symbol: &Symbol, change: Change<'_>) {
        let goal = &self.goal[id];
        let gain = match change {
            Change::Add(row) if symbol.kind == Kind::Fact => {
                // The missing facts are sorted, so those with equal exact arguments are adjacent.
                let exact = exact_count(columns(symbol));
                let order = |&(fact, wanted): &(SymbolId, usize)| {
                    let of_rows = || goal.row(wanted)[..exact].cmp(&row[..exact]);
                    fact.cmp(&id).then_with(of_rows)
                };
                let missing = &self.point.missing;
                let is_met = missing[missing.partition_point(|entry| order(entry).is_lt())..]
                    .iter()
                    .take_while(|entry| order(entry).is_eq())
                    .any(|(_, wanted)| covers_row(columns(symbol), row, goal.row(*wanted)));
                i64::from(is_met)
            }
            Change::Add(row) if goal.has(row) => 1,
            Change::Add(_) => {
                self.score.surplus.0 += 1;
                0
            }
            Change::Remove(row) => {
                if goal.has(row) {
                    -1
                } else {
                    1
                }
            }
            Change::Set {
                arguments,
                old,
                new,
            } => {
                let wanted = goal.result(arguments);
                self.score.is_closer |=
                    new != wanted && new.abs_diff(wanted) < old.abs_diff(wanted);
                i64::from(new == wanted) - i64::from(old == wanted)
            }
        };
        self.score.gain += gain;
        self.losses += i64::from(gain < 0);
    }
}

/// An output that an action emits in the state `tables`, and that is not among the `said` facts.
/// The evaluator has the values of the action's parameters.
fn unsaid_output(
    evaluator: &mut Evaluator<'_>,
    node: NodeId,
    action: &PlannedAction,
    tables: &Tables,
    said: &[Rc<Table>],
) -> Option<(SymbolId, Vec<Value>)> {
    action
        .updates
        .iter()
        .filter(|update| action.outputs.contains(&update.symbol))
        .find_map(|update| {
            // It does not matter what the node has heard or said before: each node that applies
            // an entry must say so, each time.
            let mut tables = tables.to_vec();
            tables[update.symbol] = Rc::clone(&said[update.symbol]);
            let mut unsaid = None;
            evaluator.changes(update, node, &tables, &mut |change| {
                if let Change::Add(row) = change {
                    unsaid = Some((update.symbol, row.to_vec()));
                }
                unsaid.is_some()
            });
            unsaid
        })
}
