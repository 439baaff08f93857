//! Asks the SAT solver about the bits of a circuit.

use batsat::{Callbacks, ClauseKind, Lit, Solver, SolverInterface, SolverOpts, lbool};

use super::circuit::{Bit, Circuit};

/// The solver leaves a question open after this many conflicts.
const CONFLICTS_MAX: u64 = 5_000;

#[derive(Default)]
struct Conflicts(u64);

impl Callbacks for Conflicts {
    fn on_new_clause(&mut self, _: &[Lit], kind: ClauseKind) {
        self.0 += u64::from(matches!(kind, ClauseKind::Learnt));
    }

    fn stop(&self) -> bool {
        self.0 > CONFLICTS_MAX
    }
}

/// A solver that is told about a gate when a question first needs it.
pub(super) struct Sat {
    solver: Solver<Conflicts>,
    truth: Lit,
    /// The literal of each wire, in the present copy of the circuit.
    literals: Vec<Option<Lit>>,
}

impl Sat {
    pub(super) fn new() -> Self {
        let mut solver = Solver::new(SolverOpts::default(), Conflicts::default());
        let truth = Lit::new(solver.new_var_default(), true);
        solver.add_clause_reuse(&mut vec![truth]);
        Self {
            solver,
            truth,
            literals: vec![Some(truth)],
        }
    }

    pub(super) fn fresh(&mut self) -> Lit {
        Lit::new(self.solver.new_var_default(), true)
    }

    pub(super) fn falsity(&self) -> Lit {
        !self.truth
    }

    pub(super) fn add_clause(&mut self, literals: impl Into<Vec<Lit>>) {
        self.solver.add_clause_reuse(&mut literals.into());
    }

    /// Begins another copy of the circuit, which reads these inputs. A run has one for each state.
    pub(super) fn begin_copy(&mut self, inputs: &[Lit]) {
        self.literals.truncate(1);
        self.literals.extend(inputs.iter().copied().map(Some));
    }

    /// The literal of a bit, if some earlier question has needed it.
    pub(super) fn known(&self, bit: Bit) -> Option<Lit> {
        let literal = (*self.literals.get(bit.wire())?)?;
        Some(literal ^ bit.is_negated())
    }

    pub(super) fn literal(&mut self, circuit: &Circuit, bit: Bit) -> Lit {
        self.literals.resize(circuit.wires(), None);
        // A chain of gates can be as long as the circuit, which is too deep for recursion.
        let mut pending = vec![bit];
        loop {
            if let Some(literal) = self.known(bit) {
                return literal;
            }
            let wire = pending[pending.len() - 1].wire();
            let literal = match circuit.gate(wire) {
                None => self.fresh(),
                Some([one, other]) => match (self.known(one), self.known(other)) {
                    (Some(one), _) if one == !self.truth => one,
                    (Some(one), Some(other)) => self.and(one, other),
                    (known, _) => {
                        pending.push(if known.is_none() { one } else { other });
                        continue;
                    }
                },
            };
            self.literals[wire] = Some(literal);
            pending.pop();
        }
    }

    /// Early in a run most atoms are known to be false, so most gates need no clauses.
    fn and(&mut self, one: Lit, other: Lit) -> Lit {
        if one == self.truth || other == !self.truth {
            return other;
        }
        if other == self.truth {
            return one;
        }
        let both = self.fresh();
        self.add_clause([!both, one]);
        self.add_clause([!both, other]);
        self.add_clause([both, !one, !other]);
        both
    }

    /// Whether all these literals can be true, or `None` if that is too hard to tell.
    pub(super) fn solve(&mut self, assumed: &[Lit]) -> Option<bool> {
        self.solver.cb_mut().0 = 0;
        let answer = self.solver.solve_limited(assumed);
        (answer != lbool::UNDEF).then_some(answer == lbool::TRUE)
    }

    /// Finds a solution that grants many wishes, above all the first ones, and leaves only those in
    /// `wishes`. Returns false if there is no solution.
    pub(super) fn solve_granting(&mut self, wishes: &mut Vec<Lit>) -> bool {
        while let Some(is_solved) = self.solve(wishes) {
            if is_solved {
                return true;
            }
            // The core is a set of wishes that conflict. The least important of them gives way.
            let is_in_core = |wish: &Lit| self.solver.unsat_core_contains_lit(!*wish);
            match wishes.iter().rposition(is_in_core) {
                Some(place) => wishes.remove(place),
                None => break,
            };
        }
        false
    }

    /// The truth of a literal in the last solution.
    pub(super) fn is_true(&self, literal: Lit) -> bool {
        self.solver.value_lit(literal) == lbool::TRUE
    }
}
