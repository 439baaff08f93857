//! The states that runs are sought for.

use super::circuit::Bit;
use super::instance::{Instance, TooLarge};
use super::transitions::Transitions;
use crate::logic::{Formula, System, VariableId, Violation};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Goal {
    /// The action with this index is possible, and has some effect.
    Action(usize),
    /// The first `count` guards of an action hold.
    Guards { action: usize, count: usize },
    /// A promise has something to say.
    Premise(Premise),
    /// The promise or the other invariant with this index is false.
    Broken(usize),
}

/// A condition under which a part of a promise demands something.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Premise {
    /// An index into [`System::invariants`].
    pub promise: usize,
    /// The premise occurs if the formula holds for some values of these variables.
    pub variables: Vec<VariableId>,
    pub formula: Formula,
}

impl Goal {
    /// The goals that a proof needs runs for.
    pub fn evidence(system: &System) -> Vec<Self> {
        let mut goals = Vec::new();
        for (index, action) in system.actions.iter().enumerate() {
            let mut certain = action
                .updates
                .iter()
                .filter(|it| it.condition == Formula::TRUE);
            match certain.find_map(|it| system.broken_by(it)) {
                None => goals.push(Self::Action(index)),
                // The action only raises an alarm, and must never happen. But each of its guards
                // must hold at some time.
                Some(promise) => {
                    let guards = action.guards.iter().filter(|_| action.guards.len() > 1);
                    goals.extend(guards.map(|it| Self::premise(promise, vec![it.formula.clone()])));
                }
            }
        }
        let invariants = system.invariants.iter().enumerate();
        for (promise, invariant) in invariants.filter(|(_, it)| it.is_safety) {
            let violations = Violation::all_of(&invariant.formula.body);
            for parts in violations.iter().flat_map(|it| premises(system, it)) {
                let goal = Self::premise(promise, parts);
                if !goals.contains(&goal) {
                    goals.push(goal);
                }
            }
        }
        goals
    }

    fn premise(promise: usize, parts: Vec<Formula>) -> Self {
        let formula = Formula::And(parts);
        let variables = formula.free_variables().into_iter().collect();
        Self::Premise(Premise {
            promise,
            variables,
            formula,
        })
    }

    /// True in the states that reach the goal.
    pub fn bit(
        &self,
        instance: &mut Instance<'_>,
        transitions: &Transitions,
    ) -> Result<Bit, TooLarge> {
        let system = instance.system;
        let cases = match self {
            Self::Action(action) => {
                let moves = &transitions.moves[transitions.of_action[*action].clone()];
                moves.iter().map(|it| it.has_effect).collect()
            }
            Self::Guards { action, count } => {
                let action = &system.actions[*action];
                let guards = action.guards[..*count].iter().map(|it| it.formula.clone());
                instance.truths(&action.parameters, &Formula::And(guards.collect()))?
            }
            Self::Premise(premise) => instance.truths(&premise.variables, &premise.formula)?,
            Self::Broken(index) => match instance.holds(&system.invariants[*index].formula) {
                // An invariant with many variables must not stop the search for a broken promise.
                Err(TooLarge) if !system.invariants[*index].is_safety => Vec::new(),
                holds => vec![!holds?],
            },
        };
        Ok(instance.circuit.any(cases))
    }
}

/// The conjunctions that must occur for a violation to be worth forbidding.
///
/// `A & B -> C` has the premise `A & B`, and so has `!A | !B | C`. In `!(A & B)` or `A -> !B`, the
/// two must never occur together, but each of them must occur. `!A` alone has no premise.
fn premises(system: &System, violation: &Violation) -> Vec<Vec<Formula>> {
    let parts = violation.parts();
    // Atoms begin as false, so it is the true ones that have to be brought about.
    let is_event = |part: &Formula| matches!(part, Formula::Atom(..)) && system.reads_state(part);
    let is_comparison = |part: &Formula| {
        let body = if let Formula::Not(body) = part {
            body
        } else {
            part
        };
        matches!(body, Formula::Compare(..))
    };
    let is_conclusion =
        |it: &Formula| !is_event(it) && (system.reads_state(it) || is_comparison(it));
    let events = || parts.iter().filter(|it| is_event(it)).cloned();
    let mut joint = violation.premises.clone();
    if violation.others.iter().any(is_conclusion) {
        joint.extend(events().filter(|it| !violation.premises.contains(it)));
    }
    let has_several = parts.iter().filter(|it| system.reads_state(it)).count() > 1;
    let single = events().filter(|it| has_several && !joint.contains(it));
    let mut premises: Vec<Vec<Formula>> = single.map(|event| vec![event]).collect();
    premises.extend((!joint.is_empty()).then_some(joint));
    premises
}
