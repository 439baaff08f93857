//! Features that say that a guard may yet become true.
//!
//! The heart of most proofs of consensus is an invariant about a value that *can still be chosen*:
//! a quorum has voted for it, or has not yet left its ballot. That formula follows from the guard
//! "a quorum has voted", if each vote is replaced by the conditions under which it can be cast.

use quorate_proofs::logic::{
    Action, Assigned, Comparison, Extent, Formula, Kind, SymbolId, Term, Update,
};

use super::{Builder, Side, Spelling};
use crate::rewriting::{
    all, any, at_most, equal, kept_if, map_term, map_terms, weakened, with_truth,
};

/// The longest chain of actions that is followed back from a guard.
const DEPTH_MAX: usize = 3;

impl Builder<'_> {
    /// Adds the features for a part of a guard of `action`, or else of an invariant.
    pub(super) fn add_possibilities(&mut self, guard: &Formula, action: Option<&Action>) {
        let still = weakened(guard, true, &mut |leaf, truth| {
            self.holds_or_still_can(leaf, truth)
        });
        let spelling = action.map_or(Spelling::InFull, |it| {
            Spelling::Possibility(it.name.clone())
        });
        if still != kept_if(guard, |_, _| true) {
            self.add_spelt(still, Side::Premise, spelling);
        }
        let ever = weakened(guard, true, &mut |leaf, truth| {
            self.ever_can(leaf, truth, 0)
        });
        self.add(ever, Side::Either);
    }

    /// "The fact holds, or some action can still emit it", if a node's functions only grow.
    fn holds_or_still_can(&self, leaf: &Formula, truth: bool) -> Formula {
        let as_it_is = with_truth(leaf, truth);
        if let Formula::Atom(symbol, asked) = leaf
            && truth
            && self.kind(*symbol) == Kind::Fact
        {
            let ways = self.ways(*symbol, asked, &|leaf, truth| self.already(leaf, truth));
            return any([as_it_is, ways]);
        }
        as_it_is
    }

    /// The condition that must hold now, for a leaf to have this truth at some later time.
    fn already(&self, leaf: &Formula, truth: bool) -> Formula {
        if self.lasts(leaf, !truth) {
            return with_truth(leaf, truth);
        }
        let Formula::Compare(by, left, right) = leaf else {
            return Formula::TRUE;
        };
        match (by, truth, self.grows(left), self.grows(right)) {
            (Comparison::AtMost, true, true, false) | (Comparison::AtMost, false, false, true) => {
                with_truth(leaf, truth)
            }
            (Comparison::Equal, true, true, false) => at_most(left, right),
            (Comparison::Equal, true, false, true) => at_most(right, left),
            _ => Formula::TRUE,
        }
    }

    fn can_change(&self, term: &Term) -> bool {
        matches!(term, Term::Apply(symbol, _) if self.kind(*symbol) != Kind::Immutable)
    }

    /// A guess that is true of terms, ballots and views. Where it is wrong, the feature is useless,
    /// but does no harm.
    fn grows(&self, term: &Term) -> bool {
        let Term::Apply(symbol, row) = term else {
            return false;
        };
        let symbol = &self.system.vocabulary.symbols[*symbol];
        symbol.kind == Kind::Local && self.is_ordered(symbol.columns[row.len()].sort)
    }

    /// The condition that the immutable symbols must meet, for a leaf to have this truth at any
    /// time.
    fn ever_can(&self, leaf: &Formula, truth: bool, depth: usize) -> Formula {
        let is_timeless = |leaf: &Formula, _| self.lasts(leaf, true) && self.lasts(leaf, false);
        if is_timeless(leaf, truth) {
            return with_truth(leaf, truth);
        }
        let Formula::Atom(symbol, asked) = leaf else {
            return Formula::TRUE;
        };
        let is_initial = self.system.init.iter().any(|it| it.symbol == *symbol);
        if !truth || depth == DEPTH_MAX || is_initial {
            return Formula::TRUE;
        }
        let ways = self.ways(*symbol, asked, &|leaf, truth| {
            self.ever_can(leaf, truth, depth + 1)
        });
        // The bounds on a node's functions are true now, but were not when the atom was.
        kept_if(&ways, is_timeless)
    }

    /// The condition under which some action makes an atom true. `weaken` rewrites its guards.
    pub(super) fn ways(
        &self,
        symbol: SymbolId,
        asked: &[Term],
        weaken: &dyn Fn(&Formula, bool) -> Formula,
    ) -> Formula {
        let updates = self.updates(symbol).into_iter();
        let setting = updates
            .filter(|it| !matches!(&it.1.value, Assigned::Formula(it) if *it == Formula::FALSE));
        any(setting.map(|(action, update)| self.way(action, update, asked, weaken)))
    }

    fn way(
        &self,
        action: &Action,
        update: &Update,
        asked: &[Term],
        weaken: &dyn Fn(&Formula, bool) -> Formula,
    ) -> Formula {
        let columns = &self.system.vocabulary.symbols[update.symbol].columns;
        let pairs = update.arguments.iter().zip(asked);
        let pairs: Vec<_> = pairs.zip(columns.iter().map(|it| it.extent)).collect();
        // The atom fixes some parameters of the action. Nothing is asked about the others.
        let value_of = |term: &Term| {
            let mut exact = pairs
                .iter()
                .filter(|it| it.1 == Extent::Exact)
                .map(|it| it.0);
            let pair = exact.find(|it| it.0 == term && matches!(term, Term::Variable(_)));
            pair.map(|it| it.1.clone())
        };
        let is_fixed = |variable: &usize| value_of(&Term::Variable(*variable)).is_some();
        let mut needs: Vec<Formula> = action.guards.iter().map(|it| it.formula.clone()).collect();
        needs.push(update.condition.clone());
        if let Assigned::Formula(value) = &update.value {
            needs.push(value.clone());
        }
        let needs = weakened(&Formula::And(needs), true, &mut |leaf, truth| {
            if !leaf.free_variables().iter().all(is_fixed) {
                return Formula::TRUE;
            }
            weaken(&map_terms(leaf, &mut |it| value_of(it)), truth)
        });
        let fixed = pairs
            .iter()
            .filter(|((given, _), _)| given.variables().iter().all(is_fixed));
        let arguments = fixed.map(|((given, asked), extent)| {
            let given = map_term(given, &mut |it| value_of(it));
            match (extent, self.grows(&given)) {
                _ if given == **asked => Formula::TRUE,
                // The result may be any, if the function is a node's and does not grow.
                (_, false) if self.can_change(&given) => Formula::TRUE,
                (Extent::Exact, false) => equal(&given, asked),
                (Extent::Exact, true) | (Extent::From, _) => at_most(&given, asked),
                (Extent::UpTo, false) => at_most(asked, &given),
                (Extent::UpTo, true) => Formula::TRUE,
            }
        });
        all([needs].into_iter().chain(arguments))
    }
}
