//! Shows the specification which entries the leaders have.

use std::collections::BTreeMap;

use foldhash::{HashMap, HashSet};
use quorate_prover::conformance::FalseGuard;

use super::leaders::Leader;
use super::run::{Position, Term};
use super::steps::{REFEREE, Steps, step};

/// The most terms by which an entry may lie back in a log, and still be shown without need. Each
/// term costs a step and a fact, so a follower that always lags would cost the square of the terms.
const NEAR_TERMS_MAX: usize = 16;

/// The place of a log among those from which it descends.
#[derive(Clone, Copy, Default)]
struct Lineage {
    /// The number of terms in the log.
    depth: usize,
    /// An ancestor, at a distance that makes a search logarithmic, as in a skew-binary list.
    jump: Term,
}

/// The logs of the leaders, as far as the specification has opened them.
#[derive(Default)]
pub(super) struct Logs {
    pub(super) leaders: BTreeMap<Term, Leader>,
    lineages: HashMap<Term, Lineage>,
    /// For each log, the oldest term with which the specification knows it to share a prefix.
    inherited: HashMap<Term, Term>,
    /// The entries that have been shown, with the terms of their logs.
    shown: HashSet<(Term, Position)>,
}

impl Logs {
    /// The latest term that has a log.
    pub(super) fn opened(&self) -> Term {
        self.leaders.keys().next_back().copied().unwrap_or_default()
    }

    /// Opens the log of a term after all earlier ones. Fails if no earlier log has its base.
    pub(super) fn open(
        &mut self,
        steps: &mut Steps,
        term: Term,
        leader: Leader,
    ) -> Result<(), FalseGuard> {
        let Leader { base, end, .. } = leader;
        self.show(steps, base.term, base)?;
        step!(steps, REFEREE.open(term, base.term, base.index, end))?;
        self.leaders.insert(term, leader);
        self.inherited.insert(term, base.term);
        let parent = self.lineage(base.term);
        let next = self.lineage(parent.jump);
        let is_even = parent.depth - next.depth == next.depth - self.lineage(next.jump).depth;
        let lineage = Lineage {
            depth: parent.depth + 1,
            jump: if is_even { next.jump } else { base.term },
        };
        self.lineages.insert(term, lineage);
        Ok(())
    }

    fn lineage(&self, log: Term) -> Lineage {
        self.lineages.get(&log).copied().unwrap_or_default()
    }

    /// The entry at `index` in an open log. A log has entries of its own term without end.
    pub(super) fn entry(&self, log: Term, index: u64) -> Position {
        if index == 0 || !self.leaders.contains_key(&log) {
            return Position::default();
        }
        let inherits = |log: &Term| {
            self.leaders
                .get(log)
                .is_some_and(|it| index <= it.base.index)
        };
        let mut term = log;
        while inherits(&term) {
            let jump = Some(self.lineage(term).jump).filter(inherits);
            term = jump.unwrap_or(self.leaders[&term].base.term);
        }
        Position { term, index }
    }

    /// True if the log has the entry, but so far back that it should be shown only if need be.
    pub(super) fn has_far_back(&self, log: Term, entry: Position) -> bool {
        self.lineage(entry.term).depth + NEAR_TERMS_MAX < self.lineage(log).depth
            && self.entry(log, entry.index) == entry
    }

    /// Takes the steps that tell which logs `log` has inherited, back to the one that has `index`.
    fn inherit(&mut self, steps: &mut Steps, log: Term, index: u64) {
        let creator = self.entry(log, index).term;
        while let Some(oldest) = self.inherited.get_mut(&log).filter(|term| creator < **term) {
            let base = self.leaders[oldest].base;
            step!(steps, REFEREE.inherit(log, *oldest, base.term, base.index))
                .expect("a log has all of its base's");
            *oldest = base.term;
        }
    }

    /// Takes the steps that emit `entry(log, index, term)`. Fails if the log has no such entry.
    pub(super) fn show(
        &mut self,
        steps: &mut Steps,
        log: Term,
        entry: Position,
    ) -> Result<(), FalseGuard> {
        let Position { term, index } = entry;
        if index == 0 || self.shown.contains(&(log, entry)) {
            return Ok(());
        }
        if term == log {
            let leader = self.leaders.get(&log);
            let base = leader.map_or_default(|leader| leader.base);
            step!(steps, REFEREE.new_entry(log, base.term, index, base.index))?;
        } else {
            self.inherit(steps, log, index);
            self.show(steps, term, entry)?;
            step!(steps, REFEREE.old_entry(log, term, index))?;
        }
        self.shown.insert((log, entry));
        Ok(())
    }

    /// The entry at `index` in an open log, which is shown too.
    pub(super) fn shown_entry(&mut self, steps: &mut Steps, log: Term, index: u64) -> Position {
        let entry = self.entry(log, index);
        self.show(steps, log, entry).expect("the log has the entry");
        entry
    }

    /// A term whose log is only guessed at `index`, if there is one.
    pub(super) fn guessed(&self, index: u64) -> Option<Term> {
        let mut leaders = self.leaders.iter();
        leaders.find_map(|(term, leader)| leader.is_guessed(index).then_some(*term))
    }
}
