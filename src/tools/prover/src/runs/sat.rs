//! Asks the SAT solver about the bits of a circuit.

use batsat::{Callbacks, ClauseKind, Lit, Solver, SolverInterface, SolverOpts, lbool};

use super::circuit::{Bit, Circuit};
use crate::work_meter::Meter;

// Rough costs of the solver's operations, in steps of work.
const STEPS_PER_PROPAGATION: u64 = 1;
const STEPS_PER_CONFLICT: u64 = 100;

/// The conflicts of the present question.
struct Conflicts {
    count: u64,
    max: u64,
}

impl Callbacks for Conflicts {
    fn on_new_clause(&mut self, _: &[Lit], kind: ClauseKind) {
        self.count += u64::from(matches!(kind, ClauseKind::Learnt));
    }

    fn stop(&self) -> bool {
        self.count > self.max
    }
}

/// The literals of the wires of a circuit for one state, as far as they have been needed.
pub(crate) struct CircuitCopy(Vec<Option<Lit>>);

/// A solver that is told about a gate when a question first needs it.
pub(crate) struct Sat {
    solver: Solver<Conflicts>,
    truth: Lit,
    /// The literal of each wire, in the present copy of the circuit.
    literals: Vec<Option<Lit>>,
    /// Counts the work on all questions.
    pub meter: Meter,
}

impl Sat {
    /// A solver that leaves a question open after `conflicts_max` conflicts.
    pub(crate) fn new(conflicts_max: u64) -> Self {
        let conflicts = Conflicts {
            count: 0,
            max: conflicts_max,
        };
        let mut solver = Solver::new(SolverOpts::default(), conflicts);
        let truth = Lit::new(solver.new_var_default(), true);
        solver.add_clause_reuse(&mut vec![truth]);
        Self {
            solver,
            truth,
            literals: vec![Some(truth)],
            meter: Meter::default(),
        }
    }

    pub(crate) fn fresh(&mut self) -> Lit {
        Lit::new(self.solver.new_var_default(), true)
    }

    pub(crate) fn falsity(&self) -> Lit {
        !self.truth
    }

    pub(crate) fn add_clause(&mut self, literals: impl Into<Vec<Lit>>) {
        self.solver.add_clause_reuse(&mut literals.into());
    }

    /// Begins another copy of the circuit, which reads these inputs. A run has one for each state.
    pub(crate) fn begin_copy(&mut self, inputs: &[Lit]) {
        self.literals.truncate(1);
        self.literals.extend(inputs.iter().copied().map(Some));
    }

    /// Sets the present copy of the circuit aside, so that it can be taken up again later.
    pub(crate) fn clone_copy(&self) -> CircuitCopy {
        CircuitCopy(self.literals.clone())
    }

    /// The literal of a bit in a copy that was set aside.
    pub(crate) fn literal_in(
        &mut self,
        copy: &mut CircuitCopy,
        circuit: &Circuit,
        bit: Bit,
    ) -> Lit {
        std::mem::swap(&mut self.literals, &mut copy.0);
        let literal = self.literal(circuit, bit);
        std::mem::swap(&mut self.literals, &mut copy.0);
        literal
    }

    /// The literal of a bit, if some earlier question has needed it.
    pub(crate) fn known(&self, bit: Bit) -> Option<Lit> {
        let literal = (*self.literals.get(bit.wire())?)?;
        Some(literal ^ bit.is_negated())
    }

    pub(crate) fn literal(&mut self, circuit: &Circuit, bit: Bit) -> Lit {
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
    pub(crate) fn solve(&mut self, assumed: &[Lit]) -> Option<bool> {
        self.solver.cb_mut().count = 0;
        let before = self.solver.num_propagations();
        let answer = self.solver.solve_limited(assumed);
        let propagations = self.solver.num_propagations() - before;
        self.meter.add(propagations * STEPS_PER_PROPAGATION);
        self.meter.add(self.solver.cb().count * STEPS_PER_CONFLICT);
        (answer != lbool::UNDEF).then_some(answer == lbool::TRUE)
    }

    /// Finds a solution that satisfies many `wishes` (soft constraints), above all the first ones,
    /// and leaves only those in `wishes`. Returns false if there is no solution, or if that is too
    /// hard to tell.
    pub(crate) fn solve_granting(&mut self, wishes: &mut Vec<Lit>) -> bool {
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

    /// Given that `assumed` was just solved, also grants each wish that still can be, in their
    /// order.
    pub(crate) fn solve_preferring(&mut self, mut assumed: Vec<Lit>, wishes: &[Lit]) {
        let truths =
            |sat: &Self| -> Vec<bool> { wishes.iter().map(|wish| sat.is_true(*wish)).collect() };
        let mut is_granted = truths(self);
        for (place, wish) in wishes.iter().enumerate() {
            assumed.push(*wish);
            if is_granted[place] {
                continue;
            }
            if self.solve(&assumed) == Some(true) {
                is_granted = truths(self);
            } else {
                assumed.pop();
                assumed.push(!*wish);
            }
        }
        self.solve(&assumed);
    }

    /// True if the last question had no solution, and this assumption was among the reasons.
    pub(crate) fn is_in_core(&self, assumed: Lit) -> bool {
        self.solver.unsat_core_contains_lit(!assumed)
    }

    /// The truth of a literal in the last solution.
    pub(crate) fn is_true(&self, literal: Lit) -> bool {
        self.solver.value_lit(literal) == lbool::TRUE
    }
}
