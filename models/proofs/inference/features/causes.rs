//! Features that say why an atom is true: what still holds of the step that made it so.
//!
//! Zhang et al. call these provenance invariants, in "Basilisk", OSDI 2025.

use std::collections::BTreeSet;

use quorate_proofs::logic::{
    Action, Assigned, Binder, Extent, Formula, Kind, Term, Update, VariableId,
};

use super::{Builder, Side};
use crate::rewriting::{all, at_most, conjuncts, kept_if, weakened, with_truth};

/// A cause forgets at most this many parameters of its action.
const FORGOTTEN_MAX: usize = 2;

impl Builder<'_> {
    pub(super) fn add_causes(&mut self) {
        for action in &self.system.actions {
            for update in &action.updates {
                if !matches!(&update.value, Assigned::Formula(it) if *it == Formula::FALSE) {
                    self.add_causes_of(action, update);
                }
            }
        }
    }

    /// A node often collects replies in a local set, and acts once that set is a quorum. The set is
    /// cleared later, but the replies stay. So this adds "a quorum has sent such replies".
    pub(super) fn add_evidence(&mut self, guard: &Formula) {
        let evidence = weakened(guard, true, &mut |leaf, truth| {
            if let Formula::Atom(set, asked) = leaf
                && truth
                && self.kind(*set) == Kind::Local
            {
                let ways = self.ways(*set, asked, &with_truth);
                return kept_if(&ways, |leaf, truth| {
                    self.is_fact(leaf) || self.lasts(leaf, truth)
                });
            }
            with_truth(leaf, truth)
        });
        let evidence = self.frozen(&evidence, &evidence.free_variables(), &mut Vec::new());
        if matches!(evidence, Formula::Quantified(..)) && evidence != kept_if(guard, |_, _| true) {
            self.add_possibilities(&evidence, None);
            self.add(evidence, Side::Either);
        }
    }

    /// True for a fact. It lasts even if an argument is a function that changes, once that is
    /// frozen.
    fn is_fact(&self, leaf: &Formula) -> bool {
        matches!(leaf, Formula::Atom(symbol, _) if self.kind(*symbol) == Kind::Fact)
    }

    fn add_causes_of(&mut self, action: &Action, update: &Update) {
        let (row, step) = self.step_of(action, update);
        let (parameters, frozen) = (action.parameters.iter().copied().collect(), &mut Vec::new());
        let remembered = self.frozen(&Formula::Atom(update.symbol, row), &parameters, frozen);
        let remembered = remembered.free_variables();
        let step = self.frozen(&step, &parameters, frozen);
        let lasting = kept_if(&step, |leaf, truth| self.lasts(leaf, truth));
        for (forgotten, parts) in groups(lasting, &remembered) {
            let body = all(parts);
            let mut has_atom = false;
            body.visit(true, &mut |it, _| {
                has_atom |= matches!(it, Formula::Atom(..));
            });
            // A single atom without `exists` is a feature already.
            let is_new = !forgotten.is_empty() || matches!(body, Formula::Or(_));
            let cause = body.quantified(Binder::Exists, forgotten.iter().copied().collect());
            let is_recursive = is_recursive(&cause, update);
            if has_atom && is_new && forgotten.len() <= FORGOTTEN_MAX && !is_recursive {
                self.add(cause, Side::Conclusion);
            }
        }
    }

    /// The row that an update writes, and all that is known of its step: the guards, and the other
    /// facts that it emits.
    fn step_of(&mut self, action: &Action, update: &Update) -> (Vec<Term>, Formula) {
        let mut parts: Vec<Formula> = action.guards.iter().map(|it| it.formula.clone()).collect();
        for other in action
            .updates
            .iter()
            .filter(|it| it.symbol != update.symbol)
        {
            if self.kind(other.symbol) == Kind::Fact && other.condition == Formula::TRUE {
                parts.push(Formula::Atom(other.symbol, other.arguments.clone()));
            }
        }
        let mut row = update.arguments.clone();
        if let Assigned::Term(result) = &update.value {
            row.push(result.clone());
        }
        // A fact with `..` may have been emitted for another value than the one at hand.
        let columns = &self.system.vocabulary.symbols[update.symbol].columns;
        for (term, column) in row.iter_mut().zip(columns) {
            if column.extent != Extent::Exact {
                let emitted = std::mem::replace(term, self.fresh(column.sort));
                parts.push(match column.extent {
                    Extent::UpTo => at_most(term, &emitted),
                    Extent::From | Extent::Exact => at_most(&emitted, term),
                });
            }
        }
        (row, Formula::And(parts))
    }
}

/// True for a cause such as "a proposal repeats some earlier proposal". That proves much in every
/// finite instance, since a chain of causes must end there. But the prover would follow the chain
/// forever.
fn is_recursive(cause: &Formula, update: &Update) -> bool {
    let mut is_recursive = false;
    cause.mentions(&mut |it| is_recursive |= it.symbol == update.symbol);
    is_recursive
}

/// Splits a conjunction into groups that share no forgotten variable, each with those variables.
fn groups(
    conjunction: Formula,
    remembered: &BTreeSet<VariableId>,
) -> Vec<(BTreeSet<VariableId>, Vec<Formula>)> {
    let mut groups: Vec<(BTreeSet<VariableId>, Vec<Formula>)> = Vec::new();
    for part in conjuncts(conjunction) {
        let forgotten = &part.free_variables() - remembered;
        let (mut variables, mut members) = (forgotten.clone(), Vec::new());
        for (more, parts) in groups.extract_if(.., |it| !it.0.is_disjoint(&forgotten)) {
            variables.extend(more);
            members.extend(parts);
        }
        members.push(part);
        groups.push((variables, members));
    }
    groups
}
