//! The states that runs are sought for.

use super::circuit::Bit;
use super::instance::{Instance, TooLarge};
use super::transitions::Transitions;
use crate::logic::{Binder, Formula, System, VariableId};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Goal {
    /// The action with this index is possible.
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
pub(super) struct Premise {
    /// An index into [`System::invariants`].
    pub(super) promise: usize,
    /// The premise occurs if the formula holds for some values of these variables.
    pub(super) variables: Vec<VariableId>,
    pub(super) formula: Formula,
}

impl Goal {
    /// The goals that a proof needs runs for.
    pub(super) fn evidence(system: &System) -> Vec<Self> {
        let mut premises = Vec::new();
        for (promise, invariant) in system.invariants.iter().enumerate() {
            if invariant.is_safety {
                add_premises(promise, &invariant.formula.body, &[], &mut premises);
            }
        }
        let actions = (0..system.actions.len()).map(Self::Action);
        actions
            .chain(premises.into_iter().map(Self::Premise))
            .collect()
    }

    /// True in the states that reach the goal.
    pub(super) fn bit(
        &self,
        instance: &mut Instance<'_>,
        transitions: &Transitions,
    ) -> Result<Bit, TooLarge> {
        let system = instance.system;
        let cases = match self {
            Self::Action(action) => {
                let moves = &transitions.moves[transitions.of_action[*action].clone()];
                moves.iter().map(|it| it.is_enabled).collect()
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

/// Adds the premises of a part of a promise. `outer` are the premises under which the part stands.
///
/// `A -> B` has the premise `A`, and `A -> (B -> C)` also `A & B`. In `!(A & B)`, the two must never
/// occur together, but each of them must occur.
fn add_premises(promise: usize, part: &Formula, outer: &[Formula], found: &mut Vec<Premise>) {
    let mut add = |parts: Vec<Formula>| {
        let formula = Formula::And(parts);
        let variables = formula.free_variables().into_iter().collect();
        found.push(Premise {
            promise,
            variables,
            formula,
        });
    };
    match part {
        Formula::And(parts) => {
            for part in parts {
                add_premises(promise, part, outer, found);
            }
        }
        Formula::Quantified(Binder::Forall, _, body) => add_premises(promise, body, outer, found),
        Formula::Not(forbidden) => {
            let parts = conjuncts(forbidden);
            if outer.is_empty() && parts.len() > 1 {
                parts.into_iter().for_each(|part| add(vec![part.clone()]));
            }
        }
        Formula::Or(_) => match part.as_implication() {
            Some((premise, conclusion)) if *conclusion == Formula::FALSE => {
                add_premises(promise, &premise.clone().negated(), outer, found);
            }
            Some((premise, conclusion)) => {
                let premises = [outer, std::slice::from_ref(premise)].concat();
                add(premises.clone());
                add_premises(promise, conclusion, &premises, found);
            }
            None => {}
        },
        Formula::Atom(..) | Formula::Compare(..) | Formula::Quantified(..) => {}
    }
}

/// The parts of a conjunction, also if it stands under `exists`.
fn conjuncts(formula: &Formula) -> Vec<&Formula> {
    match formula {
        Formula::And(parts) => parts.iter().flat_map(conjuncts).collect(),
        Formula::Quantified(Binder::Exists, _, body) => conjuncts(body),
        _ => vec![formula],
    }
}
