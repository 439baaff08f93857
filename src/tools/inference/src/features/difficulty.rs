//! The traits that make an invariant hard for the prover.
//!
//! The prover names a new element for each "exists" and for each result of a function, and applies
//! the invariants to that element too. With "for each node there is a node that ..", this never
//! ends. The search avoids such invariants where it can.

use std::collections::BTreeSet;

use quorate_prover::toolkit::{
    Binder, Comparison, Formula, Kind, NODE, SortId, SymbolId, System, Term,
};

use super::Builder;
use crate::rewriting::variable_of;

/// A trait of an invariant that makes the prover ask for many new elements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hazard {
    /// Something exists for each member of its own sort, or for each node. The latter is a cycle
    /// too, since every formula about a quorum asks for nodes.
    Cycle,
    /// The result of a function is needed, and no ghost will take its place.
    Function,
    /// Something exists for each member of an ordered sort, of which an obligation tends to have
    /// many.
    Growth,
    /// A premise relates some nodes by "for all nodes", as in "no node lies between `M` and `N`".
    /// With that, an invariant can pass a claim on from neighbour to neighbour. In a finite ring
    /// the claim then reaches every node, but that takes an induction which the prover cannot make.
    Chain,
}

impl Hazard {
    pub(crate) const WORST_FIRST: [Self; 4] =
        [Self::Cycle, Self::Function, Self::Growth, Self::Chain];
}

/// The traits that a feature gives to an invariant.
#[derive(Clone, Debug, Default)]
pub(crate) struct Traits {
    /// True if the invariant says that something exists, apart from quorums and their members. That
    /// is more often true by accident.
    pub(crate) is_existential: bool,
    hazards: Vec<Hazard>,
}

impl Traits {
    pub(crate) fn has_any(&self, hazards: &[Hazard]) -> bool {
        self.hazards.iter().any(|own| hazards.contains(own))
    }
}

/// The local functions that a formula bounds from above, for a variable that it binds, as `view` in
/// `majority M. view(M) <= V`. A proof has a ghost for each of these.
pub(crate) fn functions_of_members(system: &System, formula: &Formula) -> BTreeSet<SymbolId> {
    let free = formula.free_variables();
    let mut functions = BTreeSet::new();
    formula.visit(true, &mut |part, _| {
        if let Formula::Compare(Comparison::AtMost, Term::Apply(function, row), _) = part
            && system.vocabulary.symbols[*function].kind == Kind::Local
            && variable_of(&row[0]).is_some_and(|node| !free.contains(&node))
        {
            functions.insert(*function);
        }
    });
    functions
}

impl Builder<'_> {
    /// The traits that the quantifiers give to the claim that a formula has this truth.
    pub(super) fn traits_of_claim(&self, formula: &Formula, truth: bool) -> Traits {
        let mut traits = Traits::default();
        formula.visit(truth, &mut |part, is_positive| {
            let Formula::Quantified(binder, bound, _) = part else {
                return;
            };
            let sought: BTreeSet<SortId> =
                bound.iter().map(|variable| self.sorts[*variable]).collect();
            let is_existential = match binder {
                Binder::Exists => is_positive,
                // "All nodes of this set" is how a quorum is written where quorums are a sort.
                Binder::Forall => !is_positive && sought != BTreeSet::from([NODE]),
                Binder::Members(_) | Binder::Shared(_) => false,
            };
            if !is_existential {
                let free = part.free_variables();
                let nodes = free
                    .iter()
                    .filter(|variable| self.sorts[**variable] == NODE)
                    .count();
                if *binder == Binder::Forall && !is_positive && nodes > 1 {
                    traits.hazards.push(Hazard::Chain);
                }
                return;
            }
            traits.is_existential = true;
            for variable in part.free_variables() {
                let given = self.sorts[variable];
                if given == NODE || sought.contains(&given) {
                    traits.hazards.push(Hazard::Cycle);
                }
                if self.is_ordered(given) {
                    traits.hazards.push(Hazard::Growth);
                }
            }
        });
        traits
    }

    /// Marks the features that need the result of a function. Which functions can have a ghost is
    /// known only once all features are.
    pub(super) fn mark_functions(&mut self) {
        let mut ghosted = BTreeSet::new();
        for feature in &self.features {
            ghosted.extend(functions_of_members(self.system, &feature.body));
        }
        for feature in &mut self.features {
            if needs_result(&feature.body, &ghosted) {
                feature.as_premise.hazards.push(Hazard::Function);
                feature.as_conclusion.hazards.push(Hazard::Function);
            }
        }
    }
}

/// True if a formula applies a function to arguments, other than a `ghosted` one beside `<=`.
fn needs_result(formula: &Formula, ghosted: &BTreeSet<SymbolId>) -> bool {
    let mut needs_result = false;
    formula.visit(true, &mut |part, _| {
        let is_bound = matches!(part, Formula::Compare(Comparison::AtMost, ..));
        for term in part.own_terms() {
            if let Term::Apply(function, arguments) = term {
                let is_replaced = is_bound && ghosted.contains(function);
                needs_result |= !arguments.is_empty() && !is_replaced;
            }
        }
    });
    needs_result
}
