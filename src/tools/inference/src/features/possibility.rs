//! Features (the formulas from which invariants are built) that say that a guard may yet become
//! true.
//!
//! The heart of most proofs of consensus is an invariant about a value that *can still be chosen*:
//! a quorum has voted for it, or has not yet left its ballot. That formula follows from the guard
//! "a quorum has voted", if each vote is replaced by the conditions under which it can be cast.

use quorate_prover::toolkit::{
    Action, Assigned, Comparison, Extent, Formula, Kind, SymbolId, Term,
};

use super::{Builder, Side, Spelling, Write};
use crate::rewriting::{all, any, at_most, equal, kept_if, variable_of, weakened, with_truth};

/// The longest chain of actions that is followed back from a guard.
const DEPTH_MAX: usize = 3;

/// Rewrites the claim that an atom or a comparison has some truth, as something that follows.
type Weaken<'a> = dyn Fn(&Formula, bool) -> Formula + 'a;

/// One column of an atom: what an action writes there, and what a guard asks for.
struct Cell<'a> {
    written: &'a Term,
    asked: &'a Term,
    extent: Extent,
}

/// The value that a parameter of an action must have, if the action is to make an atom true. For
/// `emit vote(n, b, v)` and the question `vote(N, 0, V)`, the parameter `b` must be 0.
fn required(cells: &[Cell<'_>], parameter: &Term) -> Option<Term> {
    variable_of(parameter)?;
    let fixes_it = |cell: &&Cell<'_>| cell.extent == Extent::Exact && cell.written == parameter;
    Some(cells.iter().find(fixes_it)?.asked.clone())
}

impl Builder<'_> {
    /// Adds the features for a part of a guard of `action`, or else of an invariant.
    pub(super) fn add_possibilities(&mut self, guard: &Formula, action: Option<&Action>) {
        let still = weakened(guard, true, &mut |leaf, truth| {
            self.holds_or_still_can(leaf, truth)
        });
        let spelling = match action {
            Some(action) => Spelling::Possibility(action.name.clone()),
            None => Spelling::InFull,
        };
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

    /// The condition that must hold now, for a leaf (an atom or a comparison) to have this truth
    /// value at some later time.
    fn already(&self, leaf: &Formula, truth: bool) -> Formula {
        if self.lasts(leaf, !truth) {
            return with_truth(leaf, truth);
        }
        let Formula::Compare(by, left, right) = leaf else {
            return Formula::TRUE;
        };
        // A side that grows can still catch up with the other, but can never fall behind it again.
        let (growing, fixed) = match (self.grows(left), self.grows(right)) {
            (true, false) => (left, right),
            (false, true) => (right, left),
            (true, true) | (false, false) => return Formula::TRUE,
        };
        let is_to_stay_behind = if truth {
            growing == left
        } else {
            growing == right
        };
        match by {
            Comparison::AtMost if is_to_stay_behind => with_truth(leaf, truth),
            Comparison::Equal if truth => at_most(growing, fixed),
            Comparison::AtMost | Comparison::Equal | Comparison::Next => Formula::TRUE,
        }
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
        let is_initial = self
            .system
            .init
            .iter()
            .any(|update| update.symbol == *symbol);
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
    pub(super) fn ways(&self, symbol: SymbolId, asked: &[Term], weaken: &Weaken<'_>) -> Formula {
        let mut writes = self.writes(symbol);
        writes.retain(|write| !write.always_writes(false));
        any(writes
            .into_iter()
            .map(|write| self.way(write, asked, weaken)))
    }

    /// The condition under which one update makes an atom true.
    fn way(
        &self,
        Write { action, update }: Write<'_>,
        asked: &[Term],
        weaken: &Weaken<'_>,
    ) -> Formula {
        let columns = &self.system.vocabulary.symbols[update.symbol].columns;
        let cells: Vec<Cell<'_>> = (0..update.arguments.len())
            .map(|place| Cell {
                written: &update.arguments[place],
                asked: &asked[place],
                extent: columns[place].extent,
            })
            .collect();
        // The atom fixes some parameters of the action. Nothing is asked about the others.
        let is_fixed = |variable: &usize| required(&cells, &Term::Variable(*variable)).is_some();

        let mut guards: Vec<Formula> = action
            .guards
            .iter()
            .map(|guard| guard.formula.clone())
            .collect();
        guards.push(update.condition.clone());
        if let Assigned::Formula(value) = &update.value {
            guards.push(value.clone());
        }
        let guards = weakened(&Formula::And(guards), true, &mut |leaf, truth| {
            if !leaf.free_variables().iter().all(is_fixed) {
                return Formula::TRUE;
            }
            weaken(&leaf.map_terms(&mut |term| required(&cells, term)), truth)
        });

        let mut conditions = vec![guards];
        for cell in &cells {
            if cell.written.variables().iter().all(is_fixed) {
                let written = cell.written.map_terms(&mut |term| required(&cells, term));
                conditions.push(self.can_cover(&written, cell));
            }
        }
        all(conditions)
    }

    /// The condition that must hold now, for a term to cover what a cell asks for at a later time.
    fn can_cover(&self, written: &Term, cell: &Cell<'_>) -> Formula {
        if written == cell.asked {
            return Formula::TRUE;
        }
        if self.grows(written) {
            return match cell.extent {
                Extent::Exact | Extent::From => at_most(written, cell.asked),
                Extent::UpTo => Formula::TRUE,
            };
        }
        // A function that changes, and does not only grow, may come to have any result.
        if self.can_change(written) {
            return Formula::TRUE;
        }
        match cell.extent {
            Extent::Exact => equal(written, cell.asked),
            Extent::From => at_most(written, cell.asked),
            Extent::UpTo => at_most(cell.asked, written),
        }
    }
}
