//! Shows the specification which entries the leaders have.

use std::collections::{BTreeMap, HashSet};

use quorate_prover::conformance::FalseGuard;

use super::leaders::Leader;
use super::run::{Position, Term};
use super::steps::{REFEREE, Steps, step};

/// The logs of the leaders, as far as the specification has opened them.
#[derive(Default)]
pub(super) struct Logs {
    pub(super) leaders: BTreeMap<Term, Leader>,
    /// For each log, the last entry of each older term in it, from the newest to the oldest that
    /// has been needed.
    ancestors: BTreeMap<Term, Vec<Position>>,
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
        self.ancestors.insert(term, vec![base]);
        Ok(())
    }

    /// The entry at `index` in an open log. A log has entries of its own term without end.
    pub(super) fn entry(&mut self, steps: &mut Steps, log: Term, index: u64) -> Position {
        let Some(ancestors) = self.ancestors.get_mut(&log).filter(|_| index > 0) else {
            return Position::default();
        };
        while let Some(&oldest) = ancestors.last().filter(|oldest| index <= oldest.index) {
            let base = self.leaders[&oldest.term].base;
            step!(
                steps,
                REFEREE.inherit(log, oldest.term, base.term, base.index)
            )
            .expect("a log has all of its base's");
            ancestors.push(base);
        }
        let newer = ancestors.partition_point(|last| index <= last.index);
        let term = newer.checked_sub(1).map_or(log, |at| ancestors[at].term);
        Position { term, index }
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
            self.entry(steps, log, index);
            self.show(steps, term, entry)?;
            step!(steps, REFEREE.old_entry(log, term, index))?;
        }
        self.shown.insert((log, entry));
        Ok(())
    }

    /// The entry at `index` in an open log, which is shown too.
    pub(super) fn shown_entry(&mut self, steps: &mut Steps, log: Term, index: u64) -> Position {
        let entry = self.entry(steps, log, index);
        self.show(steps, log, entry).expect("the log has the entry");
        entry
    }

    /// A term whose log is only guessed at `index`, if there is one.
    pub(super) fn guessed(&self, index: u64) -> Option<Term> {
        let mut leaders = self.leaders.iter();
        leaders.find_map(|(term, leader)| leader.is_guessed(index).then_some(*term))
    }
}
