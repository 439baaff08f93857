//! The transition relation of one instance (a specification whose sorts have fixed sizes), encoded
//! for a SAT solver.

/// A variable of the SAT solver, or its negation.
pub use batsat::Lit;

use super::{Meter, Predicate, STEPS_PER_WIRE, State, bits};
use crate::logic::{Kind, System};
use crate::runs::circuit::{Bit, Circuit};
use crate::runs::instance::{Instance, Table, TooLarge, implied_atoms};
use crate::runs::sat::{CircuitCopy, Sat};
use crate::runs::transitions::{Move, Transitions};
use crate::runs::written_runs::take_one;

/// The solver leaves a question open after this many conflicts, which take a few seconds.
const CONFLICTS_MAX: u64 = 50_000;

/// Something of the state before a step, and the same of the state after it.
#[derive(Clone, Copy)]
pub struct BeforeAndAfter<T> {
    /// The value in the state before the step.
    pub before: T,
    /// The value in the state after the step.
    pub after: T,
}

/// One step of an instance.
pub type Step = BeforeAndAfter<State>;

/// An action with a value for each parameter.
struct Choice {
    action: usize,
    is_taken: Lit,
}

/// A SAT solver whose solutions are the steps of an instance: from any state that satisfies the
/// axioms, by one action or else into the initial state.
///
/// A search adds clauses over the truths of its predicates, and asks for a step under assumptions.
pub struct SymbolicStep {
    sat: Sat,
    circuit: Circuit,
    copies: BeforeAndAfter<CircuitCopy>,
    atoms: BeforeAndAfter<Vec<Lit>>,
    invariants: Vec<BeforeAndAfter<Lit>>,
    /// The bit for each place. The solver learns of one only when it is asked for, since each gate
    /// slows down every question.
    predicates: Vec<Bit>,
    is_init: Lit,
    choices: Vec<Choice>,
    /// For each atom, the literal which says that the atom has its value of an empty state. The
    /// most important ones come first.
    blanks: Vec<Lit>,
}

impl SymbolicStep {
    /// Encodes the instance with these sizes. That, and each question, counts on the `meter`.
    ///
    /// # Errors
    ///
    /// If it is too large.
    pub fn new(
        system: &System,
        predicates: &[Predicate<'_>],
        sizes: &[usize],
        meter: &Meter,
    ) -> Result<Self, TooLarge> {
        let mut instance = Instance::new(system, sizes)?;
        let transitions = Transitions::new(&mut instance)?;
        let predicates = bits(&mut instance, predicates)?;
        let mut invariants = Vec::new();
        for invariant in &system.invariants {
            invariants.push(instance.holds(&invariant.formula)?);
        }
        let inputs: Vec<Bit> = (0..instance.atoms).map(Bit::input).collect();
        let is_well_formed = is_well_formed(&mut instance)?;

        let circuit = &instance.circuit;
        let mut sat = Sat::new(CONFLICTS_MAX);
        sat.meter = meter.clone();
        meter.add(circuit.wires() as u64 * STEPS_PER_WIRE);
        let is_well_formed = sat.literal(circuit, is_well_formed);
        sat.add_clause([is_well_formed]);
        let atoms_before = literals(&mut sat, circuit, &inputs);
        let invariants_before = literals(&mut sat, circuit, &invariants);
        let copy_before = sat.clone_copy();

        // The step into the initial state is one more move, which overwrites all that can change.
        let init = Move::to_state(&transitions.initial);
        let mut moves = vec![&init];
        moves.extend(
            transitions
                .moves
                .iter()
                .filter(|transition| is_canonical(system, transition)),
        );
        let mut atoms_after = atoms_before.clone();
        let numbered = moves.iter().copied().enumerate();
        let taken = take_one(&mut sat, circuit, numbered, &mut atoms_after);
        let mut choices: Vec<Choice> = taken
            .into_iter()
            .map(|(index, is_taken)| Choice {
                action: moves[index].action,
                is_taken,
            })
            .collect();
        let is_init = choices.remove(0).is_taken;
        let invariants_after = literals(&mut sat, circuit, &invariants);

        Ok(Self {
            copies: BeforeAndAfter {
                before: copy_before,
                after: sat.clone_copy(),
            },
            sat,
            blanks: blanks(&instance, &atoms_before),
            circuit: instance.circuit,
            atoms: BeforeAndAfter {
                before: atoms_before,
                after: atoms_after,
            },
            invariants: std::iter::zip(invariants_before, invariants_after)
                .map(|(before, after)| BeforeAndAfter { before, after })
                .collect(),
            predicates,
            is_init,
            choices,
        })
    }

    /// The truth of the safety property or invariant with this index into [`System::invariants`].
    pub fn invariant(&self, index: usize) -> BeforeAndAfter<Lit> {
        self.invariants[index]
    }

    /// The truth of the predicate and the arguments that have this [place](Predicate).
    pub fn predicate(&mut self, place: usize) -> BeforeAndAfter<Lit> {
        let bit = self.predicates[place];
        let mut literal_in = |copy| self.sat.literal_in(copy, &self.circuit, bit);
        BeforeAndAfter {
            before: literal_in(&mut self.copies.before),
            after: literal_in(&mut self.copies.after),
        }
    }

    /// True if the step is no action, but leads into the initial state.
    pub fn is_init(&self) -> Lit {
        self.is_init
    }

    /// The assumptions that rule out every action but this one.
    pub fn no_action_but(&self, action: usize) -> impl Iterator<Item = Lit> {
        let others = self
            .choices
            .iter()
            .filter(move |choice| choice.action != action);
        others.map(|other| !other.is_taken)
    }

    /// A new variable.
    pub fn fresh(&mut self) -> Lit {
        self.sat.fresh()
    }

    /// Permanently requires that one of these literals is true.
    pub fn add_clause(&mut self, literals: impl Into<Vec<Lit>>) {
        self.sat.add_clause(literals);
    }

    /// Whether a step satisfies all these assumptions, or `None` if that is too hard to tell.
    pub fn is_possible(&mut self, assumed: &[Lit]) -> Option<bool> {
        self.sat.solve(assumed)
    }

    /// True if the last question had no step, and this assumption was among the reasons.
    pub fn was_needed(&self, assumed: Lit) -> bool {
        self.sat.is_in_core(assumed)
    }

    /// A step that satisfies these assumptions, from a state with few true atoms. Returns `None` if
    /// there is none, or if that is too hard to tell.
    pub fn smallest(&mut self, mut assumed: Vec<Lit>) -> Option<Step> {
        if !self.sat.solve(&assumed)? {
            return None;
        }
        let mut moves = self.choices.iter().map(|choice| choice.is_taken);
        assumed.extend(moves.find(|is_taken| self.sat.is_true(*is_taken)));
        // The atoms that are blank already stay so, which saves most of the questions.
        let (blank, filled): (Vec<Lit>, Vec<Lit>) = self
            .blanks
            .iter()
            .partition(|blank| self.sat.is_true(**blank));
        assumed.extend(blank);
        self.sat.solve_preferring(assumed, &filled);
        let state = |atoms: &[Lit]| State {
            atoms: atoms.iter().map(|atom| self.sat.is_true(*atom)).collect(),
        };
        Some(Step {
            before: state(&self.atoms.before),
            after: state(&self.atoms.after),
        })
    }
}

fn literals(sat: &mut Sat, circuit: &Circuit, bits: &[Bit]) -> Vec<Lit> {
    bits.iter().map(|bit| sat.literal(circuit, *bit)).collect()
}

/// The members of a sort without an order are alike, so a move may as well name the first ones:
/// `grant(n0, n1)` stands for `grant(n2, n0)` too.
fn is_canonical(system: &System, step: &Move) -> bool {
    let vocabulary = &system.vocabulary;
    let parameters = &system.actions[step.action].parameters;
    let mut first_unused = vec![0; vocabulary.sorts.len()];
    for (parameter, &value) in parameters.iter().zip(&step.arguments) {
        let sort = vocabulary.sort_of(*parameter);
        if value > first_unused[sort] && !vocabulary.sorts[sort].is_ordered {
            return false;
        }
        first_unused[sort] = first_unused[sort].max(value + 1);
    }
    true
}

/// True if the axioms hold, each function has one result, and each fact with `..` holds for a whole
/// range.
fn is_well_formed(instance: &mut Instance<'_>) -> Result<Bit, TooLarge> {
    // The prover does not assume that there are any quorums, so no invariant may rely on it.
    let axioms = instance.assumptions_with(&[])?;
    let mut rules = vec![axioms, instance.functions_have_results(|_| true)];
    for (symbol, table) in instance.tables() {
        for (row, atom) in table.rows() {
            for implied in implied_atoms(symbol, &table, &row) {
                rules.push(instance.circuit.or(!Bit::input(atom), Bit::input(implied)));
            }
        }
    }
    Ok(instance.circuit.all(rules))
}

/// For each atom, the literal which says that the atom has its value of an empty state: first
/// relations, then functions, then what is immutable, and the quorums last.
fn blanks(instance: &Instance<'_>, atoms: &[Lit]) -> Vec<Lit> {
    let mut tables: Vec<_> = instance.tables().collect();
    tables.sort_by_key(|(symbol, _)| (symbol.kind == Kind::Immutable, symbol.is_function));
    let mut blanks = Vec::new();
    for (symbol, table) in tables {
        for (row, atom) in table.rows() {
            let is_zero = symbol.is_function && row.last() == Some(&0);
            blanks.push(if is_zero { atoms[atom] } else { !atoms[atom] });
        }
    }
    let quorums = instance.quorums.iter().flat_map(Table::atoms);
    blanks.extend(quorums.map(|atom| !atoms[atom]));
    blanks
}
