//! Coverage: the number of transitions by kind of event, and the [`Influence`] of each input filter
//! (a bound that withholds timers or messages) and Byzantine node.
//!
//! Only transitions that change the state count. A count of zero thus reveals a fault that is
//! enabled but never has an effect, under which properties would hold vacuously.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use quorate_machine::{NodeId, NodeSet};
use serde::{Deserialize, Serialize};

use crate::engine::space::Space;
use crate::engine::storage::ids_and_hashes::{Input, short};
use crate::states::transition_kind::TransitionKind;

/// A kind of event, and the number of transitions in which it changed the state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct TransitionCount {
    /// The kind, such as `deliver Query`, `fire Retry`, `call Put`, `crash`, `restart`,
    /// `restart, writes lost`, `partition`, `heal`, `reset` or `forge`.
    pub kind: String,
    /// Number of transitions.
    pub times: u64,
}

impl fmt::Display for TransitionCount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind, self.times)
    }
}

/// Whether each filter and Byzantine node of a model has had an effect so far. The key is the
/// clause that the verdict prints if it had no effect.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Influence(BTreeMap<String, bool>);

impl Influence {
    /// Records one observation. A single effect, at any worker, is enough.
    pub(crate) fn note(&mut self, clause: String, has_effect: bool) {
        *self.0.entry(clause).or_default() |= has_effect;
    }

    /// Adds the observations of another worker.
    pub(crate) fn join(&mut self, other: Self) {
        for (clause, has_effect) in other.0 {
            self.note(clause, has_effect);
        }
    }

    /// The verdict's clauses for the filters and Byzantine nodes that had no effect.
    pub(crate) fn without_effect(self) -> Vec<String> {
        let idle = self.0.into_iter().filter(|(_, has_effect)| !has_effect);
        idle.map(|(clause, _)| clause).collect()
    }
}

/// Adds up the coverage of two workers.
pub(crate) fn join(one: Vec<TransitionCount>, other: Vec<TransitionCount>) -> Vec<TransitionCount> {
    let mut times = BTreeMap::new();
    for TransitionCount { kind, times: more } in one.into_iter().chain(other) {
        *times.entry(kind).or_insert(0) += more;
    }
    by_kind(times)
}

/// The clause about a Byzantine node without an effect.
pub(super) fn unheard(node: NodeId) -> String {
    format!("no message of the Byzantine node {node} changes anything")
}

pub(super) fn by_kind(times: BTreeMap<String, u64>) -> Vec<TransitionCount> {
    let fired = times
        .into_iter()
        .map(|(kind, times)| TransitionCount { kind, times });
    fired.collect()
}

impl Space<'_> {
    /// Notes which filters have withheld something from this worker's search.
    pub(crate) fn note_filters(&self, influence: &mut Influence) {
        let model = self.interner.model;
        for (words, has_withheld) in &self.interner.filters {
            let clause = format!("the bound {words:?} never withholds an input");
            influence.note(clause, *has_withheld);
        }
        if let Some(late) = &model.bounds.late {
            let mut timers = (0..short(self.nodes.len())).flat_map(|node| self.timers(node));
            let clause = format!("the held-back timers, {:?}, are never set", late.words);
            influence.note(clause, timers.any(|timer| !timer.may_fire));
        }
        if let Some(assumption) = &model.assumption {
            let excludes = (0..short(self.environments.len()))
                .any(|environment| self.is_excluded(environment));
            let clause = format!("the assumption {:?} excludes no step", assumption.words);
            influence.note(clause, excludes);
        }
    }

    /// Notes which Byzantine nodes have changed a state, and which partitions block a message.
    pub(crate) fn note_attackers(&self, influence: &mut Influence) {
        let model = self.interner.model;
        // The search visits one state of each symmetry class, so what it sees at one node happens
        // at all the nodes that are interchangeable with it.
        let alike = |place: usize| -> NodeSet {
            let node = NodeId(place as u64);
            let kind = model
                .reductions
                .symmetric
                .iter()
                .find(|kind| kind.contains(node));
            kind.copied().unwrap_or(node.into())
        };
        let mut heard = NodeSet::EMPTY;
        for (input, _) in (0..).zip(&self.fired).filter(|(_, fired)| **fired > 0) {
            if let Input::Message(envelope) = *self.inputs.get(input) {
                heard = heard.union(alike(self.ends(envelope).0));
            }
        }
        if !model.never.contains(&TransitionKind::FORGE) {
            for node in model.faults.byzantine {
                influence.note(unheard(node), heard.contains(node));
            }
        }
        if model.has_notices() {
            let mut envelopes =
                (0..short(self.envelopes.len())).map(|number| self.envelopes.get(number));
            let clause = "no connection ever breaks, so no node gets a notice".to_owned();
            influence.note(clause, envelopes.any(|envelope| envelope.notice.is_some()));
        }
        if model.faults.partition_budget == 0 {
            return;
        }
        let sent = (0..short(self.envelopes.len()))
            .filter(|envelope| self.envelopes.get(*envelope).notice.is_none());
        let links: BTreeSet<(usize, usize)> = sent.map(|envelope| self.ends(envelope)).collect();
        for partition in &model.faults.partitions {
            let blocks = |&(from, to): &(usize, usize)| {
                let blocks_from = |from| alike(to).iter().any(|to| partition.blocks(from, to));
                from != to && alike(from).iter().any(blocks_from)
            };
            let clause = format!("the partition in which {partition} never blocks a message");
            influence.note(clause, links.iter().any(blocks));
        }
    }

    /// The transitions by kind of event, with zeros for events that could happen and never changed
    /// the state.
    pub(crate) fn coverage(&self) -> Vec<TransitionCount> {
        let mut times = BTreeMap::new();
        let [partitions, heals] = self.partitions_and_healings;
        let rules = &self.rules;
        if rules.crashes > 0 && !rules.can_crash.is_empty() {
            times.insert(TransitionKind::CRASH.name().to_owned(), 0);
            if self.interner.model.allows_restarts() {
                times.insert(TransitionKind::RESTART.name().to_owned(), 0);
            }
            if rules.lying_disk {
                times.insert(TransitionKind::RESTART_WRITES_LOST.name().to_owned(), 0);
            }
        }
        if rules.partition_budget > 0 && !rules.partitions.is_empty() {
            times.insert(TransitionKind::PARTITION.name().to_owned(), partitions);
            times.insert(TransitionKind::HEAL.name().to_owned(), heals);
        }
        if rules.network.resets() > 0 || self.resets > 0 {
            times.insert(TransitionKind::RESET.name().to_owned(), self.resets);
        }
        if !rules.byzantine.is_empty() {
            times.insert(TransitionKind::FORGE.name().to_owned(), 0);
        }
        let interner = &self.interner;
        for call in interner.calls() {
            times.insert(call, 0);
        }
        // Every message and every timer that may fire could change a state.
        let mut inputs: BTreeMap<Input, u64> = (0..short(self.envelopes.len()))
            .map(|at| (Input::Message(at), 0))
            .collect();
        for timer in (0..short(self.nodes.len()))
            .flat_map(|node| self.timers(node))
            .filter(|timer| timer.may_fire)
        {
            inputs.insert(Input::Timer(timer.number), 0);
        }
        for (input, fired) in (0..).zip(&self.fired).filter(|(_, fired)| **fired > 0) {
            inputs.insert(*self.inputs.get(input), *fired);
        }
        for (input, fired) in inputs {
            *times.entry(interner.name(input)).or_insert(0) += fired;
            if self.is_forged(input) {
                *times
                    .entry(TransitionKind::FORGE.name().to_owned())
                    .or_insert(0) += fired;
            }
        }
        by_kind(times)
    }
}
