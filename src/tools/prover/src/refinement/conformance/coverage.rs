//! Tells which safety properties some accepted steps have tested.

use crate::logic::{Invariant, Kind, SymbolId, System};
use crate::refinement::cross_step_checks::{forced_truth, is_never_set};
use crate::refinement::program::Program;

/// The actions and the facts that one run, or a whole log, has exercised.
pub(super) struct Coverage<'a> {
    system: &'a System,
    program: &'a Program,
    /// For each action, true if some step has taken it.
    pub(super) is_taken: Vec<bool>,
    /// For each symbol, true if it is a fact that some step has said.
    pub(super) is_said: Vec<bool>,
}

impl<'a> Coverage<'a> {
    pub(super) fn new(system: &'a System, program: &'a Program) -> Self {
        Self {
            system,
            program,
            is_taken: vec![false; system.actions.len()],
            is_said: vec![false; system.vocabulary.symbols.len()],
        }
    }

    /// An action that only emits facts counts as taken once it was possible, and some step has said
    /// such a fact.
    pub(super) fn has_taken(&self, index: usize) -> bool {
        let action = &self.program.actions[index];
        let is_claimed = action
            .updates
            .iter()
            .any(|update| self.is_said[update.symbol]);
        self.is_taken[index] && (is_claimed || !action.only_emits)
    }

    /// True if the steps could have broken a property: they have changed something of which it
    /// speaks, and it is not true merely because some fact was never said.
    pub(super) fn tests(&self, property: &Invariant) -> bool {
        let is_empty = |relation: SymbolId| match self.system.vocabulary.symbols[relation].kind {
            Kind::Fact => !self.is_said[relation],
            Kind::Local | Kind::Ghost | Kind::Immutable => {
                is_never_set(self.system, relation, |action| self.has_taken(action))
            }
        };
        let body = &property.formula.body;
        let mut is_affected = false;
        body.mentions(&mut |mention| is_affected |= self.has_changed(mention.symbol));
        is_affected && forced_truth(body, &is_empty) != Some(true)
    }

    fn has_changed(&self, symbol: SymbolId) -> bool {
        if self.system.vocabulary.symbols[symbol].kind == Kind::Fact {
            return self.is_said[symbol];
        }
        self.system
            .actions
            .iter()
            .enumerate()
            .any(|(index, action)| {
                self.has_taken(index) && action.updates.iter().any(|update| update.symbol == symbol)
            })
    }
}
