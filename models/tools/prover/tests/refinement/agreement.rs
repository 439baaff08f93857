//! No wrong step refines: if a random step of a random specification is accepted, then a
//! brute-force search finds actions that explain it.
//!
//! Each step is an action that is taken whatever its guards say, in half of the cases with a
//! further change. So many steps are wrong by a single guard or a single row.

use std::collections::{BTreeSet, VecDeque};

use fastrand::Rng;
use quorate_machine::{NodeId, NodeSet};
use quorate_prover::Value;

use crate::brute_force::{Sizes, Space, State, Values};
use crate::generator::{generate, generate_with_enumeration};
use crate::leaked;
use crate::literal::{Literal, Row};
use crate::tree::{Kind, Shape, Sort, Statement, Symbol, Tree};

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
        if row.iter().any(|it| *it >= TERMS_USED) {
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
        let mut values = Values::default();
        for parameter in &action.parameters[1..] {
            values[parameter.level] = match parameter.sort {
                Sort::Node => self.rng.usize(..SIZES.nodes),
                Sort::Term => self.rng.usize(..self.tree.values.unwrap_or(TERMS_USED)),
            };
        }
        let is_guard = |it: &Statement| matches!(it, Statement::Require(_));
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
                arguments: arguments.map(|it| *it as u64).collect(),
            })
        });
        rows.collect()
    }

    fn literal(&self, state: &State) -> Literal {
        let mut literal = Literal::default();
        for ((index, row, _), value) in self.space.cells.iter().zip(state) {
            let name = format!("s{index}");
            let symbol = &self.tree.symbols[*index];
            let arguments = row.iter().map(|it| *it as Value).collect();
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
            let has_more = |it: usize| self.symbol(it).kind == Kind::Fact && state[it] > goal[it];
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

fn compare_steps(generate: fn(u64) -> Tree) {
    let mut tally = Tally::default();
    for seed in 0..3_000 {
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
                Some(false) => panic!("seed {seed}:\n{text}\n\naccepts {old:?}\nto {new:?}"),
                None => tally.open += 1,
            }
        }
    }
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
