//! The ways in which a promise can be broken, whichever way it is spelt.

use super::{Action, Assigned, Binder, Formula, Kind, System, Term, Update};

/// Formulas that break a promise if all of them hold, for some values of their free variables.
#[derive(Clone, Default)]
pub struct Violation {
    /// The parts that stand before a `->`.
    pub premises: Vec<Formula>,
    pub others: Vec<Formula>,
}

impl Violation {
    /// One violation for each conclusion. For example, `A -> B & !C` is broken by `A` and `!B`, or
    /// by `A` and `C`.
    pub fn all_of(promise: &Formula) -> Vec<Self> {
        let mut found = Vec::new();
        Self::default().extend(promise, &mut found);
        found
    }

    /// Adds the violations that consist of this one, and of what makes `demand` false.
    fn extend(mut self, demand: &Formula, found: &mut Vec<Self>) {
        match (demand, demand.as_implication()) {
            (Formula::And(parts), _) => {
                for part in parts {
                    self.clone().extend(part, found);
                }
            }
            (Formula::Quantified(Binder::Forall, _, body), _) => self.extend(body, found),
            (_, Some((premise, conclusion))) if *conclusion != Formula::FALSE => {
                add_conjuncts(premise, true, &mut self.premises);
                self.extend(conclusion, found);
            }
            _ => {
                add_conjuncts(demand, false, &mut self.others);
                found.push(self);
            }
        }
    }

    pub fn parts(&self) -> Vec<Formula> {
        [self.premises.as_slice(), &self.others].concat()
    }
}

/// Splits the claim that a formula has some truth into claims that all have to hold.
fn add_conjuncts(formula: &Formula, truth: bool, found: &mut Vec<Formula>) {
    match (formula, truth) {
        (Formula::Not(body), _) => add_conjuncts(body, !truth, found),
        (Formula::And(parts), true) | (Formula::Or(parts), false) => {
            for part in parts {
                add_conjuncts(part, truth, found);
            }
        }
        (Formula::Quantified(Binder::Exists, _, body), true)
        | (Formula::Quantified(Binder::Forall, _, body), false) => {
            add_conjuncts(body, truth, found);
        }
        (_, true) => found.push(formula.clone()),
        (_, false) => found.push(formula.clone().negated()),
    }
}

impl System {
    /// The index of the promise that an update breaks at once, if there is one. `emit conflict` is
    /// such an *alarm* if a promise says `!conflict`.
    pub fn broken_by(&self, update: &Update) -> Option<usize> {
        let is_alarm = |violation: &Violation| match violation.parts().as_slice() {
            [Formula::Atom(symbol, row)] => {
                *symbol == update.symbol && row.iter().all(|it| matches!(it, Term::Variable(_)))
            }
            _ => false,
        };
        let sets = matches!(&update.value, Assigned::Formula(it) if *it == Formula::TRUE);
        self.invariants.iter().position(|it| {
            sets && it.is_safety && Violation::all_of(&it.formula.body).iter().any(is_alarm)
        })
    }

    /// The condition that an action does something: that one of its assignments and `emit`s
    /// applies. Ghosts and alarms do not count. True for an action that has nothing else.
    pub fn has_effect(&self, action: &Action) -> Formula {
        let is_ghost = |it: &Update| self.vocabulary.symbols[it.symbol].kind == Kind::Ghost;
        let updates = action.updates.iter();
        let effects = updates.filter(|it| !is_ghost(it) && self.broken_by(it).is_none());
        let conditions: Vec<Formula> = effects.map(|it| it.condition.clone()).collect();
        if conditions.is_empty() || conditions.contains(&Formula::TRUE) {
            return Formula::TRUE;
        }
        Formula::Or(conditions)
    }

    /// True if a formula reads something that can change.
    pub fn reads_state(&self, formula: &Formula) -> bool {
        let mut reads = false;
        formula.mentions(&mut |it| {
            reads |= self.vocabulary.symbols[it.symbol].kind != Kind::Immutable;
        });
        reads
    }
}
