//! A `run` of a proof names only its actions. The SAT solver finds their arguments.

use std::collections::BTreeMap;

use batsat::Lit;

use super::circuit::{Bit, Circuit};
use super::sat::Sat;
use super::transitions::{Move, Trace, Transitions};

/// The solver has reached its limit, so the run that was asked for may or may not exist.
pub(crate) struct TooHard;

/// All runs of an instance that take certain actions, in a solver.
pub(crate) struct Unrolling<'a> {
    sat: Sat,
    circuit: &'a Circuit,
    transitions: &'a Transitions,
    start: Vec<Lit>,
    state: Vec<Lit>,
    /// Each move of each step, with the literal that says that it is taken.
    choices: Vec<(usize, Lit)>,
}

impl<'a> Unrolling<'a> {
    /// The runs without a step. `sat` holds what is assumed about the immutable atoms.
    pub(crate) fn new(mut sat: Sat, circuit: &'a Circuit, transitions: &'a Transitions) -> Self {
        let initial = transitions.initial.iter();
        let start: Vec<Lit> = initial.map(|bit| sat.literal(circuit, *bit)).collect();
        sat.begin_copy(&start);
        Self {
            sat,
            circuit,
            transitions,
            state: start.clone(),
            start,
            choices: Vec::new(),
        }
    }

    /// Extends the runs by an action. Returns one of them, or `None` if the action cannot follow.
    pub(crate) fn extend(&mut self, action: usize) -> Result<Option<Trace>, TooHard> {
        let moves = self.transitions.of_action[action]
            .clone()
            .map(|index| (index, &self.transitions.moves[index]));
        self.choices.extend(take_one(
            &mut self.sat,
            self.circuit,
            moves,
            &mut self.state,
        ));
        self.solve(&[])
    }

    /// One of the runs in whose last state some of these bits is true, if there is one.
    pub(crate) fn ending_in_any(
        &mut self,
        goals: impl Iterator<Item = Bit>,
    ) -> Result<Option<Trace>, TooHard> {
        let is_asked = self.sat.fresh();
        let goals = goals.map(|goal| self.sat.literal(self.circuit, goal));
        let clause: Vec<Lit> = goals.chain([!is_asked]).collect();
        self.sat.add_clause(clause);
        self.solve(&[is_asked])
    }

    fn solve(&mut self, assumed: &[Lit]) -> Result<Option<Trace>, TooHard> {
        let is_possible = self.sat.solve(assumed).ok_or(TooHard)?;
        Ok(is_possible.then(|| {
            let taken = self
                .choices
                .iter()
                .filter(|(_, is_taken)| self.sat.is_true(*is_taken));
            Trace {
                start: self
                    .start
                    .iter()
                    .map(|literal| self.sat.is_true(*literal))
                    .collect(),
                moves: taken.map(|(index, _)| *index).collect(),
            }
        }))
    }
}

/// Tells the solver that exactly one of some numbered moves is taken, and replaces `state` by the
/// state after it. Returns the literal that each move is taken.
pub(crate) fn take_one<'m>(
    sat: &mut Sat,
    circuit: &Circuit,
    moves: impl Iterator<Item = (usize, &'m Move)>,
    state: &mut [Lit],
) -> Vec<(usize, Lit)> {
    // For each atom that the step may change, its new literal and the moves that write it.
    let mut written: BTreeMap<usize, (Lit, Vec<Lit>)> = BTreeMap::new();
    let mut choices = Vec::new();
    let mut has_chosen = sat.falsity();
    for (index, step) in moves {
        let is_enabled = sat.literal(circuit, step.is_enabled);
        if is_enabled == sat.falsity() {
            continue;
        }
        let choice = sat.fresh();
        sat.add_clause([!choice, is_enabled]);
        // At most one move is taken: none after one that was.
        let had_chosen = std::mem::replace(&mut has_chosen, sat.fresh());
        sat.add_clause([!choice, !had_chosen]);
        sat.add_clause([!choice, has_chosen]);
        sat.add_clause([!had_chosen, has_chosen]);
        for (atom, truth) in &step.changes {
            let truth = sat.literal(circuit, *truth);
            let entry = written.entry(*atom);
            let (new, writers) = entry.or_insert_with(|| (sat.fresh(), Vec::new()));
            sat.add_clause([!choice, !truth, *new]);
            sat.add_clause([!choice, truth, !*new]);
            writers.push(choice);
        }
        choices.push((index, choice));
    }
    let literals = choices.iter().map(|(_, is_taken)| *is_taken);
    sat.add_clause(literals.collect::<Vec<_>>());
    for (atom, (new, writers)) in written {
        let old = std::mem::replace(&mut state[atom], new);
        sat.add_clause([writers.as_slice(), &[old, !new]].concat());
        sat.add_clause([writers.as_slice(), &[!old, new]].concat());
    }
    sat.begin_copy(state);
    choices
}
