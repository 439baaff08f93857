//! The Byzantine nodes of a random run.
//!
//! Each of them runs the correct machine, outside the state of the model. So it takes part in every
//! round of the protocol, at any size of the cluster, and always knows what a correct node would
//! send in its place. Such a *real* message then arrives as it is,
//! [damaged](crate::faults::message_corruption), or not at all. Only what arrives is a step of the
//! model.
//!
//! A run has time to deliver only a few damaged messages, but it can try many. Just before a real
//! message would change its receiver, the receiver is offered copies with each kind of defect. If
//! one of them leads to a violation, that one arrives.
//!
//! A *variant* here is a variant of the message enum.

use std::collections::BTreeMap;

use quorate_machine::{NodeId, NodeSet};

use crate::faults::message_corruption::{Sender, damaged_copies};
use crate::models::DynModel;
use crate::nodes::input::{NodeInput, Outcomes};
use crate::nodes::node::{Detail, DiskModel};
use crate::properties::property::Kind;
use crate::runs::run::Outputs;
use crate::states::action::Action;
use crate::states::state::{DynEnvelope, DynNode, ModelState};
use crate::values::rng::Rng;
use crate::values::value::{DynValue, Shared, variant};

/// The number of messages of each variant that are kept, as a source of values for damaged copies.
const KNOWN_PER_VARIANT: usize = 4;
/// Copies are tried of the first useful message of each variant, then of the 4th, the 16th and so
/// on. So a rare variant is always tried, and a frequent one both early and late in a run.
const TRIAL_SPACING: u32 = 4;

/// The state of the Byzantine nodes in one run.
pub(super) struct Attacker {
    rng: Rng,
    /// The states of their correct machines.
    nodes: BTreeMap<NodeId, DynNode>,
    /// The messages that those machines have sent when they booted.
    pub(super) sent_at_boot: Vec<Shared<DynEnvelope>>,
    /// The chance that a real message is withheld, in percent.
    silence: u64,
    /// Some of the messages that they have sent or received, by variant.
    known: BTreeMap<String, Vec<DynValue>>,
    /// The number of their messages of each variant that would have changed the receiver.
    useful: BTreeMap<String, u32>,
}

/// The result of [`Attacker::intercept`].
pub(super) enum Intercepted {
    /// The model takes this action.
    Step(Action),
    /// The model takes no step. The outputs are those of a Byzantine node's machine, if any.
    Outside(Outputs),
}

impl Attacker {
    /// Boots the machines of the Byzantine nodes.
    pub(super) fn new(model: &DynModel, mut rng: Rng) -> Self {
        let mut attacker = Self {
            silence: rng.any_of(&[0, 10, 50]),
            rng,
            nodes: BTreeMap::new(),
            sent_at_boot: Vec::new(),
            known: BTreeMap::new(),
            useful: BTreeMap::new(),
        };
        for id in model.faults.byzantine {
            let unbooted = model.machine(id).map(|machine| (id, machine.unbooted()));
            attacker.nodes.extend(unbooted);
            let outputs = attacker.step(model, id, &NodeInput::Boot { lost: 0 });
            attacker.sent_at_boot.extend(outputs.sent);
        }
        attacker
    }

    /// The timers that are set at the machines of the Byzantine nodes.
    pub(super) fn timers(&self) -> impl Iterator<Item = (NodeId, DynValue)> {
        self.nodes
            .iter()
            .flat_map(|(id, node)| node.timers().into_iter().map(|timer| (*id, timer)))
    }

    /// True if the action is an input of a Byzantine node, or the arrival of its real message.
    pub(super) fn is_concerned(&self, action: &Action) -> bool {
        if let Action::Deliver(sent) = action {
            self.nodes.contains_key(&sent.from) || self.nodes.contains_key(&sent.to)
        } else if let Action::Fire { node, .. } = action {
            self.nodes.contains_key(node)
        } else {
            false
        }
    }

    /// Decides what becomes of an action that a random run has chosen in `state`.
    pub(super) fn intercept(
        &mut self,
        model: &DynModel,
        state: &ModelState,
        action: Action,
    ) -> Intercepted {
        if let Action::Forge(listed) = action {
            return Intercepted::Step(self.copy_or_original(model, state, listed));
        } else if !self.is_concerned(&action) {
            return Intercepted::Step(action);
        } else if let Some((node, input)) = model.input(state, &action)
            && self.nodes.contains_key(&node)
        {
            return Intercepted::Outside(self.step(model, node, &input));
        }
        if let Action::Deliver(real) = action
            && self.rng.below(100) >= self.silence
            && model.can_forge(state, &real)
        {
            return Intercepted::Step(self.copy_or_original(model, state, real));
        }
        Intercepted::Outside(Outputs::default())
    }

    /// Gives an input to the machine of a Byzantine node. If the machine fails, the input is lost.
    fn step(&mut self, model: &DynModel, id: NodeId, input: &NodeInput<'_>) -> Outputs {
        if let NodeInput::Message(received) = input {
            self.learn(&received.message);
        }
        let effect = model.machine(id).and_then(|machine| {
            let before = self.nodes.get(&id)?;
            let (disk, outcomes) = (DiskModel::Honest, Outcomes::Fair);
            machine.step(disk, id, before, input, outcomes, Detail::Quick)
        });
        let Some(effect) = effect.filter(|effect| effect.failure.is_none()) else {
            return Outputs::default();
        };
        self.nodes.insert(id, effect.after);
        Outputs {
            sent: effect.sent,
            timers: effect.timers,
        }
    }

    /// Keeps a message in place of a random one of its variant, so that recent ones prevail.
    fn learn(&mut self, message: &DynValue) {
        let known = self.known.entry(variant(message)).or_default();
        if known.contains(message) {
            return;
        }
        if known.len() == KNOWN_PER_VARIANT {
            known.swap_remove(self.rng.any_index(KNOWN_PER_VARIANT));
        }
        known.push(message.clone());
    }

    /// The arrival of a message, or of a damaged copy of it.
    fn copy_or_original(
        &mut self,
        model: &DynModel,
        state: &ModelState,
        message: Shared<DynEnvelope>,
    ) -> Action {
        self.learn(&message.message);
        let original = Action::Forge(message.clone());
        if model.apply(state, &original).is_none() {
            return original;
        }
        let count = self.useful.entry(variant(&message.message)).or_default();
        *count += 1;
        if TRIAL_SPACING.pow(count.ilog(TRIAL_SPACING)) != *count {
            return original;
        }
        let mut accepted = Vec::new();
        for copy in self.copies(model, state, &message) {
            match model.apply(state, &copy) {
                Some(next) if is_unsafe(model, &next) => return copy,
                Some(_) => accepted.push(copy),
                None => {}
            }
        }
        // A copy that does no harm at once may do some later.
        let accepted = self.rng.pick(&accepted);
        accepted.filter(|_| self.rng.one_in(2)).unwrap_or(original)
    }

    /// The arrivals of damaged copies of a message.
    fn copies(&mut self, model: &DynModel, state: &ModelState, sent: &DynEnvelope) -> Vec<Action> {
        let Some(tampering) = model.tampering() else {
            return Vec::new();
        };
        let sender = Sender {
            id: sent.from,
            byzantine: model.faults.byzantine,
            all: NodeSet::first(model.len()),
        };
        let known: Vec<DynValue> = self.known.values().flatten().cloned().collect();
        damaged_copies(tampering, sender, &sent.message, &known, &mut self.rng)
            .into_iter()
            .map(|copy| DynEnvelope::sent(sent.from, sent.to, copy))
            .filter(|copy| model.can_forge(state, copy))
            .map(Action::Forge)
            .collect()
    }
}

fn is_unsafe(model: &DynModel, state: &ModelState) -> bool {
    let mut properties = model.properties().iter();
    properties.any(|property| property.kind == Kind::Always && !model.satisfies(property, state))
}
