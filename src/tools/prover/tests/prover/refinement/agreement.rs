//! No wrong step refines: if a random step of a random specification is accepted, then a
//! brute-force search finds actions that explain it.
//!
//! Each step is an action that is taken whatever its guards say, in half of the cases with a
//! further change. So many steps are wrong by a single guard or a single row.
//!
//! The judge of logs must also be right the other way round: it refuses no step that the
//! brute-force search explains, and no step that is made of several possible actions.

use std::collections::{BTreeSet, VecDeque};

use fastrand::Rng;
use quorate_machine::{NodeId, NodeSet};
use quorate_prover::conformance::{Atom, Edit, Judge, Objection, Step, unchecked};
use quorate_prover::{Quorum, Specification, Value};

use super::leaked;
use super::literal_machine::{Literal, Row};
use crate::brute_force::{Sizes, Space, State, Values};
use crate::generator::{generate, generate_with_enumeration};
use crate::syntax_tree::{Kind, Shape, Sort, Statement, Symbol, Tree, Variable};

/// The terms of the search. Refinement has infinitely many, so steps stay well below the largest.
const SIZES: Sizes = Sizes { nodes: 2, terms: 7 };
/// The terms that a random state or parameter may have.
const TERMS_USED: usize = 3;
/// The search for an explanation gives up after this many states.
const STATES_MAX: usize = 300;

#[derive(Debug, Default)]
struct Tally {
    /// Steps that were accepted, and that the search has explained.
    confirmed: usize,
    /// Steps that were accepted, and for which the search gave up.
    open: usize,
    refused: usize,
    /// Refused steps that are a single action. Such a false alarm needs a value that neither state
    /// mentions.
    missed: usize,
}

struct Run<'a> {
    tree: &'a Tree,
    space: Space<'a>,
    rng: Rng,
}

impl Run<'_> {
    fn symbol(&self, cell: usize) -> &Symbol {
        &self.tree.symbols[self.space.cells[cell].0]
    }

    /// Gives a cell a random value, unless it has a large term or belongs to a ghost or to n1.
    fn randomize(&mut self, cell: usize, state: &mut State) {
        let (symbol, row, range) = &self.space.cells[cell];
        let Symbol { kind, shape, .. } = *self.symbol(cell);
        if row.iter().any(|member| *member >= TERMS_USED) {
            return;
        }
        match kind {
            Kind::Fact if self.rng.usize(..3) == 0 => self.space.emit(*symbol, row, state),
            Kind::Fact | Kind::Ghost => {}
            Kind::Local if row[0] != 0 => {}
            Kind::Immutable if shape == Shape::Quorum => state[cell] = self.rng.usize(..*range),
            Kind::Local | Kind::Immutable => state[cell] = self.rng.usize(..TERMS_USED.min(*range)),
        }
    }

    /// Returns a state, the state after a step, and whether that step is surely one action.
    fn step(&mut self) -> (State, State, bool) {
        let mut before = vec![0; self.space.cells.len()];
        (0..before.len()).for_each(|cell| self.randomize(cell, &mut before));
        let action = &self.tree.actions[self.rng.usize(..self.tree.actions.len())];
        let values = self.arguments(&action.parameters[1..]);
        let is_guard = |statement: &Statement| matches!(statement, Statement::Require(_));
        let (guards, updates) = action.body.split_at(action.body.partition_point(is_guard));
        let mut after = before.clone();
        let is_possible = self.space.run(guards, &mut after, values);
        self.space.run(updates, &mut after, values);
        if self.rng.bool() {
            return (before, after, is_possible);
        }
        for _ in 0..before.len().div_ceil(4) {
            let cell = self.rng.usize(..before.len());
            if self.symbol(cell).kind != Kind::Immutable {
                self.randomize(cell, &mut after);
            }
        }
        (before, after, false)
    }

    /// The state after some random calls whose guards hold.
    fn walk(&mut self, mut state: State) -> State {
        for _ in 0..12 {
            let action = &self.tree.actions[self.rng.usize(..self.tree.actions.len())];
            let values = self.arguments(&action.parameters[1..]);
            let mut next = state.clone();
            if self.space.run(&action.body, &mut next, values) {
                state = next;
            }
        }
        state
    }

    fn arguments(&mut self, parameters: &[Variable]) -> Values {
        let mut values = Values::default();
        for parameter in parameters {
            values[parameter.level] = match parameter.sort {
                Sort::Node => self.rng.usize(..SIZES.nodes),
                Sort::Term => self.rng.usize(..self.tree.values.unwrap_or(TERMS_USED)),
            };
        }
        values
    }

    /// The verdict of the judge of logs on a step of n0.
    fn judge(&self, specification: &Specification, states: [&State; 2]) -> Result<(), Objection> {
        let mut judge = Judge::new(specification).unwrap();
        let system = judge.system();
        let id = |name: &str| {
            system
                .vocabulary
                .symbols
                .iter()
                .position(|symbol| symbol.name == name)
        };
        judge.begin(SIZES.nodes);
        let literal = self.literal(states[0]);
        for (name, table) in &literal.immutable {
            let symbol = id(name).unwrap();
            let is_function = system.vocabulary.symbols[symbol].is_function;
            for (arguments, result) in table
                .iter()
                .filter(|(_, result)| is_function || **result != 0)
            {
                let values = arguments
                    .iter()
                    .chain(is_function.then_some(result))
                    .copied()
                    .collect();
                judge.give(&Atom { symbol, values })?;
            }
        }
        for (name, table) in &literal.quorums {
            let kind = system
                .quorums
                .iter()
                .position(|quorum| quorum.name == *name)
                .unwrap();
            for (arguments, thresholds) in table {
                let (count, nodes) = thresholds[0];
                judge.give_quorum(kind, arguments, Quorum::at_least(count, nodes))?;
            }
        }
        let atom = |row: &Row| Atom {
            symbol: id(&row.name).unwrap(),
            values: row
                .arguments
                .iter()
                .map(|argument| Value::from(*argument))
                .collect(),
        };
        let [old, new] = states.map(|state| self.rows(state));
        unchecked::assume(
            &mut judge,
            NodeId(0),
            &old.iter().map(atom).collect::<Vec<_>>(),
        );
        let cleared = old
            .iter()
            .filter(|row| !row.is_fact)
            .map(|row| Edit::Clear(atom(row).symbol));
        let added = new
            .iter()
            .filter(|row| !row.is_fact)
            .map(|row| Edit::Add(atom(row)));
        let step = Step {
            node: NodeId(0),
            is_restart: false,
            hears: Vec::new(),
            edits: cleared.chain(added).collect(),
            says: new.iter().filter(|row| row.is_fact).map(atom).collect(),
        };
        judge.step(&step, &|_, _| None).map(drop)
    }

    fn rows(&self, state: &State) -> Vec<Row> {
        let cells = self.space.cells.iter().zip(state);
        let rows = cells.filter_map(|((index, row, _), value)| {
            let symbol = &self.tree.symbols[*index];
            let is_fact = symbol.kind == Kind::Fact;
            let result = (symbol.shape != Shape::Relation).then_some(value);
            let arguments = row.iter().skip(usize::from(!is_fact)).chain(result);
            (*value != 0 && symbol.kind != Kind::Immutable).then(|| Row {
                is_fact,
                name: format!("s{index}"),
                arguments: arguments.map(|argument| *argument as u64).collect(),
            })
        });
        rows.collect()
    }

    fn literal(&self, state: &State) -> Literal {
        let mut literal = Literal::default();
        for ((index, row, _), value) in self.space.cells.iter().zip(state) {
            let name = format!("s{index}");
            let symbol = &self.tree.symbols[*index];
            let arguments = row.iter().map(|argument| *argument as Value).collect();
            if symbol.shape == Shape::Quorum {
                let table = literal.quorums.entry(name).or_default();
                table.insert(arguments, vec![threshold(&self.space.families[*value])]);
            } else if symbol.kind == Kind::Immutable {
                let table = literal.immutable.entry(name).or_default();
                table.insert(arguments, *value as Value);
            }
        }
        literal
    }

    /// Whether actions of n0 lead to the local state of `goal`, with at least its facts. Returns
    /// `None` if there are too many states to tell.
    fn reaches(&self, start: &State, goal: &State) -> Option<bool> {
        let is_goal = |state: &State| {
            let has_more = |symbol: usize| {
                self.symbol(symbol).kind == Kind::Fact && state[symbol] > goal[symbol]
            };
            (0..goal.len()).all(|cell| state[cell] == goal[cell] || has_more(cell))
        };
        let mut seen = BTreeSet::from([start.clone()]);
        let mut queue = VecDeque::from([start.clone()]);
        while let Some(state) = queue.pop_front() {
            if is_goal(&state) {
                return Some(true);
            }
            if seen.len() >= STATES_MAX {
                continue;
            }
            for action in &self.tree.actions {
                let parameters = &action.parameters[1..];
                self.space
                    .for_some(parameters, Values::default(), &mut |values| {
                        let mut next = state.clone();
                        if self.space.run(&action.body, &mut next, values)
                            && seen.insert(next.clone())
                        {
                            queue.push_back(next);
                        }
                        false
                    });
            }
        }
        (seen.len() < STATES_MAX).then_some(false)
    }
}

/// The threshold that describes a family of sets of two nodes.
fn threshold(family: &[usize]) -> (usize, NodeSet) {
    let both = NodeSet::first(2);
    match family {
        [0, 1, 2, 3] => (0, both),
        [1, 2, 3] => (1, both),
        [1, 3] => (1, NodeId(0).into()),
        [2, 3] => (1, NodeId(1).into()),
        [3] => (2, both),
        _ => (3, both),
    }
}

#[test]
fn each_accepted_step_is_a_sequence_of_actions() {
    compare_steps(generate);
}

#[test]
fn each_accepted_step_stays_within_an_enumeration() {
    compare_steps(generate_with_enumeration);
}

/// Visits the random specifications of some seeds, as far as refinement can use them.
fn each_specification(
    generate: fn(u64) -> Tree,
    seeds: u64,
    mut visit: impl FnMut(&str, &'static Specification, &mut Run<'_>),
) {
    for seed in 0..seeds {
        let mut tree = generate(seed);
        tree.axioms.clear();
        tree.init.clear();
        let text = tree.texts().join("\n");
        let specification = leaked(&text);
        // The text may break a rule of the language, or speak of infinitely many values.
        if specification.untaken_actions().is_err() {
            continue;
        }
        let terms = tree.values.unwrap_or(SIZES.terms);
        let mut run = Run {
            tree: &tree,
            space: Space::new(&tree, Sizes { terms, ..SIZES }, usize::MAX)
                .expect("there is no limit"),
            rng: Rng::with_seed(seed),
        };
        visit(&format!("seed {seed}:\n{text}"), specification, &mut run);
    }
}

fn compare_steps(generate: fn(u64) -> Tree) {
    let mut tally = Tally::default();
    each_specification(generate, 3_000, |text, specification, run| {
        for _ in 0..20 {
            let (before, after, is_action) = run.step();
            if before == after {
                continue;
            }
            let [old, new] = [&before, &after].map(|state| run.rows(state));
            let verdict = run.literal(&before).check(specification, [&old, &new], &[]);
            if verdict.is_err() {
                tally.refused += 1;
                tally.missed += usize::from(is_action);
                continue;
            }
            match run.reaches(&before, &after) {
                Some(true) => tally.confirmed += 1,
                Some(false) => panic!("{text}\n\naccepts {old:?}\nto {new:?}"),
                None => tally.open += 1,
            }
        }
    });
    println!("{tally:?}");
    assert!(
        tally.confirmed > 1_000 && tally.refused > 1_000,
        "{tally:?}"
    );
    assert!(
        (tally.open + tally.missed) * 20 < tally.confirmed,
        "{tally:?}"
    );
}

#[test]
fn the_judge_of_logs_agrees_with_brute_force() {
    compare_verdicts(generate);
}

#[test]
fn the_judge_of_logs_agrees_within_an_enumeration() {
    compare_verdicts(generate_with_enumeration);
}

fn compare_verdicts(generate: fn(u64) -> Tree) {
    let mut tally = Tally::default();
    each_specification(generate, 4_000, |text, specification, run| {
        for round in 0..12 {
            let (before, mut after, _) = run.step();
            let is_walk = round % 3 == 0;
            if is_walk {
                after = run.walk(before.clone());
            }
            if before == after {
                continue;
            }
            let (is_accepted, count) = match run.judge(specification, [&before, &after]) {
                Ok(()) => (true, &mut tally.confirmed),
                // Actions explain such a step. It only fails to say one of their facts.
                Err(Objection::Refused(explanation)) if explanation.unsaid_output.is_some() => {
                    (true, &mut tally.confirmed)
                }
                Err(Objection::Refused(_)) => (false, &mut tally.refused),
                Err(Objection::GaveUp(_) | Objection::Mistake(_)) => {
                    tally.open += 1;
                    continue;
                }
            };
            *count += 1;
            let is_right = is_walk
                .then_some(true)
                .or_else(|| run.reaches(&before, &after));
            let [old, new] = [&before, &after].map(|state| run.rows(state));
            assert!(
                is_right != Some(!is_accepted),
                "{text}\n\naccepted: {is_accepted}, from {old:?}\nto {new:?}"
            );
        }
    });
    println!("{tally:?}");
    assert!(tally.confirmed > 500 && tally.refused > 500, "{tally:?}");
    assert!(
        tally.open * 20 < tally.confirmed + tally.refused,
        "{tally:?}"
    );
}
