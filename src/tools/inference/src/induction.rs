//! Asks the SAT solver whether one step of a small instance (sorts of fixed sizes) can break a
//! candidate invariant.
//!
//! One solver answers all questions about an instance, so that it keeps what it has learnt. Each
//! candidate has two *switches* (selector literals) there, and a question is the list of the
//! switches that are on.

use std::collections::BTreeMap;

use quorate_prover::toolkit::{Lit, Meter, Step, SymbolicStep, System, TooLarge, rows};

use crate::candidates::CandidateId;
use crate::cube::Cube;
use crate::features::{Feature, predicates};
use crate::samples::Layout;

/// A candidate in the solver. Each literal has an effect only if it is assumed.
#[derive(Clone, Copy)]
struct Switches {
    holds_before: Lit,
    fails_after: Lit,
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
    solver: SymbolicStep,
    layout: Layout,
    switches: BTreeMap<CandidateId, Switches>,
}

impl Induction {
    /// A solver that knows the given candidates, and no others yet.
    pub(crate) fn new(
        system: &System,
        features: &[Feature],
        sizes: &[usize],
        meter: &Meter,
    ) -> Result<Self, TooLarge> {
        let mut solver = SymbolicStep::new(system, &predicates(features), sizes, meter)?;
        let mut switches = BTreeMap::new();
        for id in 0..system.invariants.len() {
            let holds = solver.invariant(id);
            let given = Switches {
                holds_before: solver.fresh(),
                fails_after: !holds.after,
            };
            solver.add_clause([!given.holds_before, holds.before]);
            switches.insert(id, given);
        }
        Ok(Self {
            solver,
            layout: Layout::new(system, features, sizes, meter),
            switches,
        })
    }

    /// Adds the candidate that a cube (a conjunction of literals) is false.
    ///
    /// It holds before the step if some literal is false for *each* row of values. It fails after
    /// the step if all literals are true for *some* row, which the solver picks.
    pub(crate) fn add(&mut self, id: CandidateId, cube: &Cube) {
        let switches = Switches {
            holds_before: self.solver.fresh(),
            fails_after: self.solver.fresh(),
        };
        let sizes: Vec<usize> = cube
            .sorts
            .iter()
            .map(|sort| self.layout.sizes[*sort])
            .collect();
        // For each variable and each value, whether the solver picks that value.
        let mut is_picked: Vec<Vec<Lit>> = Vec::new();
        for &size in &sizes {
            let values: Vec<Lit> = (0..size).map(|_| self.solver.fresh()).collect();
            let picks_one = [values.as_slice(), &[!switches.fails_after]].concat();
            self.solver.add_clause(picks_one);
            is_picked.push(values);
        }
        for row in rows(sizes) {
            let mut is_false_before = vec![!switches.holds_before];
            for literal in &cube.literals {
                let feature = self.solver.predicate(self.layout.place(literal, &row));
                let signed = |is_true: Lit| if literal.truth { is_true } else { !is_true };
                is_false_before.push(!signed(feature.before));
                // The clause depends only on the literal's own variables, so one row is enough.
                let mut others = (0..row.len()).filter(|variable| !literal.mentions(*variable));
                if others.all(|variable| row[variable] == 0) {
                    let mut is_true_if_picked = Vec::new();
                    for &variable in &literal.arguments {
                        is_true_if_picked.push(!is_picked[variable][row[variable]]);
                    }
                    is_true_if_picked.extend([!switches.fails_after, signed(feature.after)]);
                    self.solver.add_clause(is_true_if_picked);
                }
            }
            self.solver.add_clause(is_false_before);
        }
        self.switches.insert(id, switches);
    }

    /// Switches a candidate off for good, so that the solver can drop its clauses.
    pub(crate) fn remove(&mut self, id: CandidateId) {
        if let Some(switches) = self.switches.remove(&id) {
            self.solver.add_clause([!switches.holds_before]);
            self.solver.add_clause([!switches.fails_after]);
        }
    }

    /// True if the solver shows that the `assumed` candidates keep the goal true.
    pub(crate) fn keeps(
        &mut self,
        goal: CandidateId,
        steps: Steps,
        assumed: &[CandidateId],
    ) -> bool {
        let question = self.question(goal, steps, assumed);
        self.solver.is_possible(&question) == Some(false)
    }

    /// Those of the `assumed` candidates by which the solver shows that every action keeps the goal
    /// true, or `None` if it does not.
    pub(crate) fn support(
        &mut self,
        goal: CandidateId,
        assumed: &[CandidateId],
    ) -> Option<Vec<CandidateId>> {
        if !self.keeps(goal, Steps::AnyAction, assumed) {
            return None;
        }
        let was_needed = |id: &CandidateId| self.solver.was_needed(self.switches[id].holds_before);
        Some(assumed.iter().copied().filter(was_needed).collect())
    }

    /// A step that breaks the goal, from a state with few true atoms.
    pub(crate) fn counterexample(
        &mut self,
        goal: CandidateId,
        steps: Steps,
        assumed: &[CandidateId],
    ) -> Option<Step> {
        let question = self.question(goal, steps, assumed);
        self.solver.smallest(question)
    }

    /// The assumptions under which a solution is a step that breaks the goal.
    fn question(&self, goal: CandidateId, steps: Steps, assumed: &[CandidateId]) -> Vec<Lit> {
        let goal = self.switches[&goal];
        let is_init = self.solver.is_init();
        let assumed = assumed.iter().map(|id| self.switches[id].holds_before);
        let mut question: Vec<Lit> = assumed.collect();
        match steps {
            Steps::Init => return vec![is_init, goal.fails_after],
            Steps::AnyAction => {}
            Steps::Action(action) => question.extend(self.solver.no_action_but(action)),
        }
        question.extend([goal.holds_before, !is_init, goal.fails_after]);
        question
    }
}
