//! Coverage: the number of transitions by kind of event.
//!
//! Only transitions that change the state count. A count of zero thus reveals a fault that is
//! enabled but never has an effect, under which properties would hold vacuously.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::space::Space;
use super::storage::numbers::{Input, short};
use crate::world::TransitionKind;

/// A kind of event, and the number of transitions in which it changed the state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct TransitionCount {
    /// The kind, such as `deliver Query`, `fire Retry`, `call Put`, `crash`, `restart`,
    /// `restart, writes lost`, `cut`, `heal`, `reset` or `forge`.
    pub kind: String,
    /// Number of transitions.
    pub times: u64,
}

impl fmt::Display for TransitionCount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind, self.times)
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

fn by_kind(times: BTreeMap<String, u64>) -> Vec<TransitionCount> {
    let fired = times
        .into_iter()
        .map(|(kind, times)| TransitionCount { kind, times });
    fired.collect()
}

impl Space<'_> {
    /// The transitions by kind of event, with zeros for events that could happen and never changed
    /// the state.
    pub(crate) fn coverage(&self) -> Vec<TransitionCount> {
        let mut times = BTreeMap::new();
        let [cuts, heals] = self.cuts_and_healings;
        let rules = &self.rules;
        if rules.crashes > 0 && !rules.can_crash.is_empty() {
            times.insert(TransitionKind::CRASH.name().to_owned(), 0);
            times.insert(TransitionKind::RESTART.name().to_owned(), 0);
            if rules.lying_disk {
                times.insert(TransitionKind::RESTART_WRITES_LOST.name().to_owned(), 0);
            }
        }
        if rules.cut_budget > 0 && !rules.cuts.is_empty() {
            times.insert(TransitionKind::CUT.name().to_owned(), cuts);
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
