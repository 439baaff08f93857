//! Finds the axioms and the guards that each safety property rests on.
//!
//! A proved obligation leaves clauses that contradict each other. Each axiom, guard, lemma and
//! invariant is taken out of them in turn, and stays out if the contradiction remains. A property
//! then rests on what its own obligations still contain, and on all that those invariants rest on.
//! So an invariant that no property needs does not make a guard look needed.
//!
//! The property holds without anything else. It may hold with even less, by another proof. No
//! verdict depends on this file.

use std::collections::{BTreeMap, BTreeSet};

use batsat::Lit;

use super::grounding::Clauses;
use super::obligations::{Basis, Obligation};
use crate::logic::{Formula, Guard, System};
use crate::remarks::{Assumption, Quote, Remark};
use crate::runs::sat::Sat;
use crate::source::Source;

/// A *basis* (an axiom, a guard, a lemma or an invariant) counts as needed if the SAT solver takes
/// more conflicts than this to show that it is not.
const CONFLICTS_MAX: u64 = 1_000;

/// For each invariant and each lemma, all that its obligations were proved from.
#[derive(Default)]
pub(super) struct Dependencies(BTreeMap<Basis, BTreeSet<Basis>>);

impl Dependencies {
    /// Adds the needs of an obligation whose `clauses` contradict each other.
    pub(super) fn add(&mut self, obligation: &Obligation<'_>, clauses: &Clauses) {
        let known = self.0.entry(obligation.proves).or_default();
        let mut sat = Sat::new(CONFLICTS_MAX);
        // The first variable of both solvers is the one that is always true.
        for _ in 1..clauses.variables {
            sat.fresh();
        }
        // A *switch* is a selector literal, which turns on the clauses of one basis. Those that are
        // needed anyway have none.
        let mut switches: BTreeMap<Basis, Lit> = BTreeMap::new();
        for (clause, formula) in clauses.iter() {
            let switch = formula
                .and_then(|index| *obligation.bases.get(index)?)
                .filter(|basis| *basis != obligation.proves && !known.contains(basis))
                .map(|basis| *switches.entry(basis).or_insert_with(|| sat.fresh()));
            let is_off = switch.map(|switch| !switch);
            sat.add_clause(clause.iter().copied().chain(is_off).collect::<Vec<_>>());
        }
        let mut open: Vec<Lit> = switches.values().copied().collect();
        if open.is_empty() {
            return;
        }
        // The switches of the latest contradiction. Any other can be turned off without a test.
        let mut core = contradiction(&mut sat, &open).unwrap_or_else(|| open.clone());
        for (basis, switch) in switches {
            open.remove(0);
            if core.contains(&switch) {
                let Some(smaller) = contradiction(&mut sat, &open) else {
                    known.insert(basis);
                    sat.add_clause([switch]);
                    continue;
                };
                core = smaller;
            }
            sat.add_clause([!switch]);
        }
    }

    /// All that the invariant with this index rests on, directly or through others.
    fn of_property(&self, property: usize) -> BTreeSet<Basis> {
        let is_part =
            |basis: &Basis| matches!(basis, Basis::Invariant { index, .. } if *index == property);
        let mut pending: Vec<Basis> = self.0.keys().copied().filter(is_part).collect();
        let mut found = BTreeSet::new();
        while let Some(basis) = pending.pop() {
            if found.insert(basis) {
                pending.extend(self.0.get(&basis).into_iter().flatten());
            }
        }
        found
    }

    /// Names the axioms and the quorums that some safety property does not need, and the guards
    /// that none needs. A guard that the proof lists as `unneeded` is left out.
    pub(super) fn remarks(&self, source: &Source, system: &System) -> Vec<Remark> {
        let mut properties = Vec::new();
        for (index, invariant) in system.invariants.iter().enumerate() {
            if invariant.is_safety {
                properties.push((&invariant.formula.name, self.of_property(index)));
            }
        }
        // The names of the safety properties that need none of some bases.
        let free_of = |bases: &BTreeSet<Basis>| -> Vec<String> {
            let free = properties
                .iter()
                .filter(|(_, needs)| needs.is_disjoint(bases));
            free.map(|(name, _)| (*name).clone()).collect()
        };
        let mut remarks = Vec::new();
        let mut remark = |assumption, free: Vec<String>, is_news: bool| {
            if free.len() == properties.len() {
                remarks.push(Remark::Unneeded(assumption));
            } else if !free.is_empty() && is_news {
                remarks.push(Remark::UnneededFor {
                    properties: free,
                    assumption,
                });
            }
        };
        let mut free_of_quorum = BTreeMap::new();
        for (kind, waiting) in guards_of_quorums(system) {
            let name = system.quorums[kind].name.clone();
            let free = free_of(&waiting);
            remark(Assumption::Quorum(name), free.clone(), true);
            free_of_quorum.insert(kind, free);
        }
        for (index, axiom) in system.axioms.iter().enumerate() {
            let free = free_of(&BTreeSet::from([Basis::Axiom(index)]));
            // It goes without saying that a safety property without a quorum needs no axiom about
            // it.
            let mut kinds = quorums_in(&axiom.body).into_iter();
            let is_news = kinds.all(|kind| free_of_quorum.get(&kind) != Some(&free));
            remark(Assumption::Axiom(axiom.name.clone()), free, is_news);
        }
        for (basis, guard) in guards(system) {
            let is_needed = properties.iter().any(|(_, needs)| needs.contains(&basis));
            if !is_needed && guard.excuse.is_none() {
                remarks.push(Remark::UnneededGuard(Quote::new(source, guard.span)));
            }
        }
        remarks
    }
}

/// Some of these switches that cannot all be on, if the solver finds any.
fn contradiction(sat: &mut Sat, switches: &[Lit]) -> Option<Vec<Lit>> {
    let core = |sat: &Sat| {
        switches
            .iter()
            .copied()
            .filter(|switch| sat.is_in_core(*switch))
            .collect()
    };
    (sat.solve(switches) == Some(false)).then(|| core(sat))
}

fn guards(system: &System) -> Vec<(Basis, &Guard)> {
    let mut all = Vec::new();
    for (action, declared) in system.actions.iter().enumerate() {
        for (index, guard) in declared.guards.iter().enumerate() {
            all.push((Basis::Guard { action, index }, guard));
        }
    }
    all
}

/// Each kind of quorum that some guards wait for, with those guards.
fn guards_of_quorums(system: &System) -> BTreeMap<usize, BTreeSet<Basis>> {
    let mut waiting: BTreeMap<usize, BTreeSet<Basis>> = BTreeMap::new();
    for (basis, guard) in guards(system) {
        for kind in quorums_in(&guard.formula) {
            waiting.entry(kind).or_default().insert(basis);
        }
    }
    waiting
}

/// The kinds of quorum of which a formula speaks.
fn quorums_in(formula: &Formula) -> BTreeSet<usize> {
    let mut kinds = BTreeSet::new();
    formula.visit(true, &mut |part, _| {
        if let Formula::Quantified(binder, ..) = part {
            kinds.extend(binder.quorums().iter().map(|quorum| quorum.kind));
        }
    });
    kinds
}
