//! Asks the SAT solver whether one step of a small instance can break an invariant.

use std::collections::BTreeMap;
use std::time::Instant;

use batsat::Lit;
use quorate_proofs::logic::{Kind, System};
use quorate_proofs::runs::circuit::{Bit, Circuit};
use quorate_proofs::runs::instance::{Instance, Table, TooLarge, implied_atoms, rows};
use quorate_proofs::runs::sat::{CircuitCopy, Sat};
use quorate_proofs::runs::transitions::{Move, Transitions};
use quorate_proofs::runs::written::take_one;

use crate::features::Feature;
use crate::sampler::feature_bits;
use crate::samples::{Cube, Layout};

/// The solver leaves a question open after this many conflicts, which take a few seconds.
const CONFLICTS_MAX: u64 = 50_000;

/// The number of an invariant. The promises and the invariants of the author come first.
pub(crate) type CandidateId = usize;

/// An invariant in the solver. Each literal has an effect only if it is assumed.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Switches {
    holds_before: Lit,
    fails_after: Lit,
}

/// A step that breaks an invariant.
pub(crate) struct Step {
    pub(crate) before: Vec<bool>,
    pub(crate) after: Vec<bool>,
}

/// The steps that a question is about.
#[derive(Clone, Copy)]
pub(crate) enum Steps {
    /// The step into the initial state, before which nothing is assumed.
    Init,
    AnyAction,
    Action(usize),
}

pub(crate) struct Induction {
    sat: Sat,
    layout: Layout,
    /// The literals of the atoms, before and after the step.
    atoms: [Vec<Lit>; 2],
    circuit: Circuit,
    /// The bits of the features, in the order of a block. The solver learns of a feature only when
    /// some cube has it, since each gate slows down every question.
    features: Vec<Bit>,
    /// The circuit before and after the step.
    copies: [CircuitCopy; 2],
    /// The switches of each invariant that the solver knows.
    switches: BTreeMap<CandidateId, Switches>,
    is_init: Lit,
    /// The literal that each move is taken, with its action.
    choices: Vec<(Lit, usize)>,
    /// The literals that each atom is as in an empty state, the most telling ones first.
    blanks: Vec<Lit>,
}

impl Induction {
    pub(crate) fn new(
        system: &System,
        features: &[Feature],
        sizes: &[usize],
    ) -> Result<Self, TooLarge> {
        let mut instance = Instance::new(system, sizes)?;
        let mut sat = Sat::new(CONFLICTS_MAX);
        let transitions = Transitions::new(&mut instance)?;
        let feature_bits = feature_bits(&mut instance, features)?;
        let given = system
            .invariants
            .iter()
            .map(|it| instance.holds(&it.formula));
        let given: Vec<Bit> = given.collect::<Result<_, _>>()?;
        let inputs: Vec<Bit> = (0..instance.atoms).map(Bit::input).collect();
        let is_well_formed = is_well_formed(&mut instance)?;
        let circuit = &instance.circuit;
        let literals = |sat: &mut Sat, bits: &[Bit]| -> Vec<Lit> {
            bits.iter().map(|bit| sat.literal(circuit, *bit)).collect()
        };
        let is_well_formed = sat.literal(circuit, is_well_formed);
        sat.add_clause([is_well_formed]);
        let [atoms_before, given_before] = [&inputs, &given].map(|bits| literals(&mut sat, bits));
        let copy_before = sat.clone_copy();
        // The step into the initial state is one more move, which overwrites all that can change.
        let init = Move::to_state(&transitions.initial);
        let moves = transitions
            .moves
            .iter()
            .filter(|it| is_canonical(system, it));
        let moves: Vec<&Move> = [&init].into_iter().chain(moves).collect();
        let mut state = atoms_before.clone();
        let choices = take_one(
            &mut sat,
            circuit,
            moves.iter().copied().enumerate(),
            &mut state,
        );
        let given_after = literals(&mut sat, &given);
        let given = given_before
            .into_iter()
            .zip(given_after)
            .map(|(before, after)| {
                let holds_before = sat.fresh();
                sat.add_clause([!holds_before, before]);
                Switches {
                    holds_before,
                    fails_after: !after,
                }
            });
        Ok(Self {
            switches: given.enumerate().collect(),
            copies: [copy_before, sat.clone_copy()],
            sat,
            layout: Layout::new(system, features, sizes),
            is_init: choices[0].1,
            choices: choices[1..]
                .iter()
                .map(|it| (it.1, moves[it.0].action))
                .collect(),
            blanks: blanks(&instance, &atoms_before),
            atoms: [atoms_before, state],
            features: feature_bits,
            circuit: instance.circuit,
        })
    }

    pub(crate) fn set_deadline(&mut self, deadline: Option<Instant>) {
        self.sat.set_deadline(deadline);
    }

    /// Adds the invariant that a cube is false.
    pub(crate) fn add(&mut self, id: CandidateId, cube: &Cube) {
        let (holds_before, fails_after) = (self.sat.fresh(), self.sat.fresh());
        let sizes: Vec<usize> = cube.sorts.iter().map(|it| self.layout.sizes[*it]).collect();
        // For each variable, the value for which the cube is true after the step.
        let mut picks: Vec<Vec<Lit>> = Vec::new();
        for size in &sizes {
            picks.push((0..*size).map(|_| self.sat.fresh()).collect());
            self.sat
                .add_clause([picks[picks.len() - 1].as_slice(), &[!fails_after]].concat());
        }
        for row in rows(sizes) {
            let mut is_false_before = vec![!holds_before];
            for literal in &cube.literals {
                let place = self.layout.place(literal, &row);
                let [before, after] = self.copies.each_mut().map(|copy| {
                    self.sat
                        .literal_in(copy, &self.circuit, self.features[place])
                        ^ !literal.truth
                });
                is_false_before.push(!before);
                // The clause depends only on the literal's own variables, so one row is enough.
                let mut others = (0..row.len()).filter(|it| !literal.arguments.contains(it));
                if others.all(|variable| row[variable] == 0) {
                    let unpicked = literal.arguments.iter().map(|it| !picks[*it][row[*it]]);
                    self.sat
                        .add_clause(unpicked.chain([!fails_after, after]).collect::<Vec<_>>());
                }
            }
            self.sat.add_clause(is_false_before);
        }
        self.switches.insert(
            id,
            Switches {
                holds_before,
                fails_after,
            },
        );
    }

    /// Switches an invariant off for good, so that the solver can drop its clauses.
    pub(crate) fn remove(&mut self, id: CandidateId) {
        if let Some(switches) = self.switches.remove(&id) {
            self.sat.add_clause([!switches.holds_before]);
            self.sat.add_clause([!switches.fails_after]);
        }
    }

    /// Those of the `assumed` invariants by which the solver has shown that the goal stays true, or
    /// `None` if it has not.
    pub(crate) fn support(
        &mut self,
        goal: CandidateId,
        steps: Steps,
        assumed: &[CandidateId],
    ) -> Option<Vec<CandidateId>> {
        let question = self.question(goal, steps, assumed);
        self.sat.solve(&question).filter(|is_broken| !is_broken)?;
        let is_used = |id: &CandidateId| self.sat.is_in_core(self.switches[id].holds_before);
        Some(assumed.iter().copied().filter(is_used).collect())
    }

    /// A step that breaks the goal, from a state with few true atoms.
    pub(crate) fn counterexample(
        &mut self,
        goal: CandidateId,
        steps: Steps,
        assumed: &[CandidateId],
    ) -> Option<Step> {
        let mut question = self.question(goal, steps, assumed);
        self.sat.solve(&question).filter(|it| *it)?;
        question.extend(
            self.choices
                .iter()
                .map(|it| it.0)
                .find(|it| self.sat.is_true(*it)),
        );
        // The atoms that are blank already stay so, which saves most of the questions.
        let (blank, filled): (Vec<Lit>, Vec<Lit>) =
            self.blanks.iter().partition(|it| self.sat.is_true(**it));
        question.extend(blank);
        self.sat.solve_preferring(question, &filled);
        let [before, after] = self
            .atoms
            .each_ref()
            .map(|all| all.iter().map(|it| self.sat.is_true(*it)).collect());
        Some(Step { before, after })
    }

    fn question(&self, goal: CandidateId, steps: Steps, assumed: &[CandidateId]) -> Vec<Lit> {
        let goal = self.switches[&goal];
        let assumed = assumed.iter().map(|id| self.switches[id].holds_before);
        let mut question: Vec<Lit> = assumed.collect();
        match steps {
            Steps::Init => return vec![self.is_init, goal.fails_after],
            Steps::AnyAction => {}
            Steps::Action(action) => {
                let others = self.choices.iter().filter(|it| it.1 != action);
                question.extend(others.map(|it| !it.0));
            }
        }
        question.extend([goal.holds_before, !self.is_init, goal.fails_after]);
        question
    }
}

/// The members of a sort without an order are alike, so a move may as well name the first ones.
fn is_canonical(system: &System, step: &Move) -> bool {
    let mut unused = vec![0; system.vocabulary.sorts.len()];
    let mut arguments = system.actions[step.action]
        .parameters
        .iter()
        .zip(&step.arguments);
    arguments.all(|(parameter, value)| {
        let sort = system.vocabulary.sort_of(*parameter);
        let is_first = *value <= unused[sort];
        unused[sort] = unused[sort].max(value + 1);
        is_first || system.vocabulary.sorts[sort].is_ordered
    })
}

/// True if the axioms hold, each function has one result, and each fact with `..` holds for a whole
/// range.
fn is_well_formed(instance: &mut Instance<'_>) -> Result<Bit, TooLarge> {
    // The prover does not assume that there are any quorums, so no invariant may rely on it.
    let axioms = instance.assumptions_with(&[])?;
    let mut rules = vec![axioms, instance.functions_have_results(|_| true)];
    for (symbol, table) in instance
        .system
        .vocabulary
        .symbols
        .iter()
        .zip(&instance.symbols)
    {
        for (row, atom) in table.rows() {
            for implied in implied_atoms(symbol, table, &row) {
                rules.push(instance.circuit.or(!Bit::input(atom), Bit::input(implied)));
            }
        }
    }
    Ok(instance.circuit.all(rules))
}

/// The literals that each atom is as in an empty state: first relations, then functions, then what
/// is immutable, and the quorums last.
fn blanks(instance: &Instance<'_>, atoms: &[Lit]) -> Vec<Lit> {
    let mut blanks = Vec::new();
    for (symbol, table) in instance
        .system
        .vocabulary
        .symbols
        .iter()
        .zip(&instance.symbols)
    {
        for (row, atom) in table.rows() {
            let is_zero = symbol.is_function && row.last() == Some(&0);
            let rank = (symbol.kind == Kind::Immutable, symbol.is_function);
            blanks.push((rank, atoms[atom] ^ !is_zero));
        }
    }
    blanks.sort_by_key(|it| it.0);
    let quorums = instance.quorums.iter().flat_map(Table::atoms);
    blanks
        .into_iter()
        .map(|it| it.1)
        .chain(quorums.map(|it| !atoms[it]))
        .collect()
}
