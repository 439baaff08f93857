//! Compares a step with the one that a correct node would take in its place.
//!
//! The correct node is the first of these that the model has:
//!
//! 1. the same node without its seeded [`Mutation`](crate::variant::Mutation);
//! 2. the node of the [original](crate::model::ClusterModel::compared_with), which has other
//!    settings;
//! 3. if a violation is expected, the same node with a disk that loses no writes.

use quorate_drawing::{Change, Node, changes};
use quorate_machine::NodeId;

use crate::models::DynModel;
use crate::nodes::input::NodeInput;
use crate::nodes::node::{DynMachine, Effect};
use crate::nodes::variant_switches::{HAS_SKIPPED_BUG, Part, as_correct, as_unbounded, without};
use crate::states::state::ModelState;

/// All that a node does in one step.
pub struct Conduct {
    /// The next state of the node, its messages and its events.
    pub effect: Effect,
    /// As [`DynModel::started_timers`].
    pub timers: Vec<String>,
}

impl Conduct {
    /// A failure of the correct node alone is no difference, since it has been put into a state
    /// that it may never reach by itself.
    fn differs_from(&self, correct: &Self) -> bool {
        self.effect.after != correct.effect.after
            || self.effect.sent != correct.effect.sent
            || self.effect.events != correct.effect.events
            || self.timers != correct.timers
            || self.effect.failure.is_some() && correct.effect.failure.is_none()
    }
}

impl DynModel {
    /// The step of a correct node, if that differs from the step of this model's node.
    pub fn deviation(
        &self,
        last: &ModelState,
        node: NodeId,
        input: &NodeInput<'_>,
        outcomes: &[usize],
    ) -> Option<Conduct> {
        let conduct = |model: &Self, input: &NodeInput<'_>| {
            let effect = model.recompute(last, node, input, outcomes)?;
            let timers = model.started_timers(node, &effect);
            Some(Conduct { effect, timers })
        };
        let actual = conduct(self, input)?;
        HAS_SKIPPED_BUG.set(false);
        let without_bug = as_correct(|| conduct(self, input));
        let correct = if HAS_SKIPPED_BUG.get() {
            without_bug
        } else if let Some(original) = self.comparable_original() {
            // The two models may have different bounds, and a bound is no mistake.
            let is_withheld = actual.differs_from(&as_unbounded(|| conduct(self, input))?);
            as_unbounded(|| conduct(original, input)).filter(|_| !is_withheld)
        } else if self.expects_violation && matches!(input, NodeInput::Boot { lost: 1.. }) {
            conduct(self, &NodeInput::Boot { lost: 0 })
        } else {
            None
        };
        correct.filter(|correct| actual.differs_from(correct))
    }

    /// This model with the correct nodes with which [`DynModel::deviation`] compares. Its
    /// properties stay as they are.
    #[must_use]
    pub fn with_correct_nodes(&self) -> Self {
        let mut model = self.clone();
        if self.has_seeded_code() {
            model.switch_off_bugs_of_machines();
        } else if let Some(original) = &self.original {
            // The two models may have different bounds, and a bound is no correction.
            let unbounded = |machine| without(Part::Bounds, machine);
            model.machines = original.machines.iter().map(unbounded).collect();
            let for_fair_suffixes = &original.liveness.machines;
            model.liveness.machines.clone_from(for_fair_suffixes);
        }
        model
    }

    pub(crate) fn switch_off_bugs_of_machines(&mut self) {
        let for_fair_suffixes = self.liveness.machines.iter_mut().flatten();
        for machine in self.machines.iter_mut().chain(for_fair_suffixes) {
            *machine = without(Part::SeededBugs, machine);
        }
    }

    /// The timers that a step sets or restarts, each with its delay. Empty outside a fair suffix
    /// and a timed cluster, since a search lets any timer fire at any time.
    pub fn started_timers(&self, node: NodeId, effect: &Effect) -> Vec<String> {
        let Some(machine) = self
            .machine(node)
            .filter(|_| self.liveness.is_fair_suffix || self.is_timed)
        else {
            return Vec::new();
        };
        let mut timers: Vec<String> = effect
            .timers
            .iter()
            .map(|timer| {
                let delay = machine.delay(timer);
                format!("{timer:?} for {:?} to {:?}", delay.start, delay.end)
            })
            .collect();
        timers.sort_unstable();
        timers.dedup();
        timers
    }

    /// The settings in which some machine differs from that of the original, whose value is `old`.
    pub fn changed_settings(&self) -> Vec<Change> {
        self.comparable_original()
            .map_or_default(|original| self.settings_changed_from(original))
    }

    /// The settings in which some machine differs from that of `other`, whose value is `old`.
    pub(crate) fn settings_changed_from(&self, other: &Self) -> Vec<Change> {
        let print = |machine: &dyn DynMachine| Node {
            durable: Some(machine.settings()),
            ..Node::default()
        };
        let mut distinct = Vec::new();
        for (original, own) in other.machines.iter().zip(&self.machines) {
            for mut change in changes(&print(&**original), &print(&**own)) {
                // The rest of the path only names the wrappers of the machine.
                let mut dots = change.field.rmatch_indices('.').map(|(at, _)| at);
                let is_before_name =
                    |at: &usize| !change.field[at + 1..].starts_with(char::is_numeric);
                if let Some(dot) = dots.find(is_before_name) {
                    change.field.drain(..=dot);
                }
                if !distinct.contains(&change) {
                    distinct.push(change);
                }
            }
        }
        distinct
    }

    fn comparable_original(&self) -> Option<&Self> {
        let original = self.original.as_deref()?;
        Some(if self.liveness.is_fair_suffix {
            original.for_fair_suffixes()
        } else {
            original
        })
    }
}
