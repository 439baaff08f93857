//! Features (the formulas from which invariants are built) that say why an atom is true: what still
//! holds of the step that made it so.
//!
//! Suppose that `decide(n, b, v)` requires `majority M. vote(M, b, v)`, and emits `decided(v)`. The
//! votes last, but the atom has forgotten their ballot. So the cause of `decided(V)` is
//! `exists B. majority M. vote(M, B, V)`.
//!
//! Zhang et al. call these provenance invariants, in "Basilisk", OSDI 2025.

use std::collections::BTreeSet;

use quorate_prover::toolkit::{Assigned, Binder, Extent, Formula, Kind, VariableId};

use super::{Builder, Side, Write};
use crate::rewriting::{
    all, at_most, conjuncts, has_part, kept_if, symbols_of, weakened, with_truth,
};

/// A cause forgets at most this many parameters of its action.
const FORGOTTEN_MAX: usize = 2;

/// The step that has made an atom true.
struct Origin {
    atom: Formula,
    /// All that is known of the step: its guards, its `where`, and the other facts that it emits.
    known: Formula,
}

/// Parts of a conjunction that are linked by variables which an atom has forgotten.
struct Group {
    forgotten: BTreeSet<VariableId>,
    parts: Vec<Formula>,
}

impl Builder<'_> {
    pub(super) fn add_causes(&mut self) {
        for action in &self.system.actions {
            for update in &action.updates {
                let write = Write { action, update };
                if !write.always_writes(false) {
                    self.add_causes_of(write);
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

    /// True for a fact. It lasts even if an argument is a function that changes, once a variable
    /// stands for its result.
    fn is_fact(&self, leaf: &Formula) -> bool {
        matches!(leaf, Formula::Atom(symbol, _) if self.kind(*symbol) == Kind::Fact)
    }

    fn add_causes_of(&mut self, write: Write<'_>) {
        let Origin { atom, known } = self.origin(write);
        let parameters = write.action.parameters.iter().copied().collect();
        let mut frozen = Vec::new();
        let atom = self.frozen(&atom, &parameters, &mut frozen);
        let known = self.frozen(&known, &parameters, &mut frozen);
        let lasting = kept_if(&known, |leaf, truth| self.lasts(leaf, truth));
        for Group { forgotten, parts } in groups(lasting, &atom.free_variables()) {
            let body = all(parts);
            let has_atom = has_part(&body, |part| matches!(part, Formula::Atom(..)));
            // A single atom without `exists` is a feature already.
            let is_new = !forgotten.is_empty() || matches!(body, Formula::Or(_));
            // "A proposal repeats some earlier proposal" proves much in every finite instance,
            // since a chain of causes must end there. But the prover would follow it forever.
            let is_recursive = symbols_of(&body).contains(&write.update.symbol);
            if has_atom && is_new && forgotten.len() <= FORGOTTEN_MAX && !is_recursive {
                let cause = body.quantified(Binder::Exists, Vec::from_iter(forgotten));
                self.add(cause, Side::Conclusion);
            }
        }
    }

    fn origin(&mut self, Write { action, update }: Write<'_>) -> Origin {
        let mut known: Vec<Formula> = action
            .guards
            .iter()
            .map(|guard| guard.formula.clone())
            .collect();
        for other in &action.updates {
            let is_emitted = self.kind(other.symbol) == Kind::Fact && other.is_always_true();
            if is_emitted && other.symbol != update.symbol {
                known.push(Formula::Atom(other.symbol, other.arguments.clone()));
            }
        }
        if let Assigned::Formula(filter) = &update.value
            && self.kind(update.symbol) == Kind::Fact
        {
            known.extend((*filter != Formula::TRUE).then(|| filter.clone()));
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
                known.push(match column.extent {
                    Extent::UpTo => at_most(term, &emitted),
                    Extent::From | Extent::Exact => at_most(&emitted, term),
                });
            }
        }
        Origin {
            atom: Formula::Atom(update.symbol, row),
            known: Formula::And(known),
        }
    }
}

/// Splits a conjunction into groups that share no variables but `remembered` ones.
fn groups(conjunction: Formula, remembered: &BTreeSet<VariableId>) -> Vec<Group> {
    let mut groups: Vec<Group> = Vec::new();
    for part in conjuncts(conjunction) {
        let forgotten = &part.free_variables() - remembered;
        let mut joined = Group {
            forgotten: forgotten.clone(),
            parts: Vec::new(),
        };
        for linked in groups.extract_if(.., |group| !group.forgotten.is_disjoint(&forgotten)) {
            joined.forgotten.extend(linked.forgotten);
            joined.parts.extend(linked.parts);
        }
        joined.parts.push(part);
        groups.push(joined);
    }
    groups
}
