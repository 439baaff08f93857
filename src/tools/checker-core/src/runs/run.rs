//! One run of a model, whose steps somebody else chooses: a simulation, a playground, or the
//! shrinking of a path.
//!
//! A search asks for every action of a state, and for every outcome of its *coins*, the random
//! choices of its handler. In a long run of many nodes, that would cost more than the run itself. A
//! [`Run`] computes only the steps that it takes.

mod byzantine_nodes;
mod shrinking;

use std::cell::LazyCell;
use std::ops::Range;
use std::time::Duration;

use quorate_machine::NodeId;

use crate::models::DynModel;
use crate::properties::property::{Condition, DynProperty, Kind, Scope};
use crate::runs::run::byzantine_nodes::{Attacker, Intercepted};
pub use crate::runs::run::shrinking::{Shrunk, shrink};
use crate::states::action::Action;
use crate::states::state::{DynEnvelope, DynNode, ModelState};
use crate::steps::choices::CHOICES_MAX;
use crate::values::rng::Rng;
use crate::values::value::{DynValue, Shared};

/// A path from the initial state of a model. Safety is checked after each step, and the run ends at
/// the first violation.
pub struct Run {
    model: DynModel,
    state: ModelState,
    /// The actions that have changed the state.
    pub path: Vec<Action>,
    /// The property that is violated, if one is.
    pub violated: Option<&'static str>,
    /// The `sometimes` properties that have been true in some state.
    pub reached: Vec<&'static str>,
    /// True once a handler has tossed coins in [`Run::take_at_random`].
    has_coins: bool,
    /// True once a timer has fired that the model [excludes](DynModel::excludes).
    has_excluded_timeout: bool,
    /// The machines of the Byzantine nodes, if they run any: see [`Run::attacked`].
    attacker: Option<Attacker>,
}

/// The messages that a node sends in a step, and the timers that it sets.
#[derive(Default)]
pub struct Outputs {
    /// The messages, each with its receiver.
    pub sent: Vec<Shared<DynEnvelope>>,
    /// Values of the machine's `Timer` type.
    pub timers: Vec<DynValue>,
}

/// True if the property reads only the clients, the ghost and the failure. Most steps change none
/// of those, and such a property may be as slow as linearizability.
fn is_of_environment(property: &DynProperty) -> bool {
    matches!(
        property.condition,
        Condition::Clients(_) | Condition::Of(Scope::Observed, _)
    )
}

impl Run {
    /// Begins a run in the initial state of `model`.
    pub fn new(model: DynModel) -> Self {
        let mut run = Self {
            state: model.initial(),
            model,
            path: Vec::new(),
            violated: None,
            reached: Vec::new(),
            has_coins: false,
            has_excluded_timeout: false,
            attacker: None,
        };
        run.evaluate(true);
        run
    }

    /// Begins a random run in which the Byzantine nodes of a `Protocol` run the correct machine,
    /// and [damage its messages](byzantine_nodes). To whoever chooses the steps, they then look
    /// like other nodes: they have timers, and messages are delivered to them and from them. Those
    /// steps must be taken with [`Run::take_at_random`].
    pub fn attacked(model: DynModel, rng: Rng) -> Self {
        let attacker = model.tampering().map(|_| Attacker::new(&model, rng));
        Self {
            attacker,
            ..Self::new(model)
        }
    }

    /// The messages that are under way before the first step.
    pub fn first_messages(&self) -> Vec<Shared<DynEnvelope>> {
        let of_attacker = self
            .attacker
            .iter()
            .flat_map(|attacker| &attacker.sent_at_boot);
        let all = self.state.network.iter().chain(of_attacker);
        all.cloned().collect()
    }

    /// Goes on from another state of the model, even one that violates a property. The path is
    /// cleared.
    pub fn resume(&mut self, state: ModelState) {
        self.state = state;
        self.path.clear();
        self.violated = None;
    }

    /// The model, with the calls that have been drawn so far.
    pub fn model(&self) -> &DynModel {
        &self.model
    }

    /// The state after the last step.
    pub fn state(&self) -> &ModelState {
        &self.state
    }

    /// The possible actions that are wanted, except forgeries, and without outcomes of coins.
    pub fn possible(&self, is_wanted: impl Fn(&Action) -> bool) -> Vec<Action> {
        let mut actions = Vec::new();
        if self.violated.is_none() {
            let mut keep = |action| actions.extend(is_wanted(&action).then_some(action));
            self.model.offer(&self.state, &mut keep);
            self.model.offer_breaks(&self.state, &mut keep);
            for (node, timer) in self.attacker.iter().flat_map(Attacker::timers) {
                keep(Action::Fire { node, timer });
            }
        }
        actions
    }

    /// True if the run has not ended, and the action is possible with some outcomes of its coins.
    pub fn is_possible(&self, action: &Action) -> bool {
        let is_of_attacker = self
            .attacker
            .iter()
            .any(|attacker| attacker.is_concerned(action));
        self.violated.is_none() && (is_of_attacker || self.model.is_offered(&self.state, action))
    }

    /// The ways to make the [drawn](crate::models::random_calls) call with this `number` now: one
    /// for each node that its client may call. There are none while that client waits.
    pub fn drawn_calls(&self, number: u32) -> Vec<Action> {
        let mut calls = self.model.drawn_calls(&self.state, number);
        calls.retain(|_| self.violated.is_none());
        calls
    }

    /// Takes one of the [actions](Run::drawn_calls) of the call with this `number` of a `seed`, if
    /// it is still possible. The numbers must ascend from call to call.
    pub fn take_drawn(&mut self, action: Action, seed: u64, number: u32, rng: &mut Rng) -> Outputs {
        if !self.drawn_calls(number).contains(&action) {
            return Outputs::default();
        }
        let steps = self.path.len();
        self.model.draw_call(seed, number);
        let outputs = self.take_at_random(action, rng);
        // A full link or an assumption may have held the call back.
        if self.path.len() == steps {
            self.model.forget_call(number);
        }
        outputs
    }

    /// The messages that the Byzantine nodes can send now. There may be many thousands.
    pub fn forgeries(&self) -> Vec<Action> {
        let mut actions = Vec::new();
        self.model
            .offer_forgeries(&self.state, &mut |action| actions.push(action));
        actions
    }

    /// True if the action would change the state, given the first outcome of each of its coins.
    pub fn has_effect(&self, action: &Action) -> bool {
        self.model.apply(&self.state, action).is_some()
    }

    /// True if the action is a call that its node would refuse at once.
    pub fn is_refused(&self, action: &Action) -> bool {
        let events = self.model.events(&self.state, action);
        events
            .iter()
            .any(|(_, event)| self.model.ghost.is_refusal(event))
    }

    /// The timers that are set at a node.
    pub fn timers(&self, node: NodeId) -> Vec<DynValue> {
        let of_attacker = self.attacker.iter().flat_map(Attacker::timers);
        let mut timers = self.state.node(node).map_or(Vec::new(), DynNode::timers);
        timers.extend(of_attacker.filter_map(|(id, timer)| (id == node).then_some(timer)));
        timers
    }

    /// The range of delays of a node's timer.
    pub fn delay(&self, node: NodeId, timer: &DynValue) -> Range<Duration> {
        let machine = self.model.machine(node);
        machine.map_or(Duration::ZERO..Duration::ZERO, |machine| {
            machine.delay(timer)
        })
    }

    /// Takes a possible action. If its handler tosses coins, `choose` gets the number of their
    /// outcomes together, and returns a number below it.
    ///
    /// A step that only repeats messages changes no state of a model. It is not added to the path,
    /// but its outputs are returned.
    pub fn take(&mut self, action: Action, choose: &mut dyn FnMut(usize) -> usize) -> Outputs {
        let mut branches = self.model.branches(&self.state, action);
        let action = match branches.len() {
            0 => return Outputs::default(),
            1 => branches.swap_remove(0),
            count => branches.swap_remove(choose(count)),
        };
        self.perform(action)
    }

    /// As [`Run::take`], but `rng` tosses each coin when the handler asks for it. So the handler
    /// need not run once for each outcome.
    pub fn take_at_random(&mut self, action: Action, rng: &mut Rng) -> Outputs {
        let intercepted = match &mut self.attacker {
            Some(attacker) => attacker.intercept(&self.model, &self.state, action),
            None => Intercepted::Step(action),
        };
        let action = match intercepted {
            Intercepted::Step(action) => action,
            Intercepted::Outside(outputs) => return outputs,
        };
        if !self.has_coins {
            let effect = self.model.effect(&self.state, &action);
            self.has_coins = effect.is_some_and(|(_, effect)| !effect.choices.is_empty());
        }
        if !self.has_coins {
            return self.perform(action);
        }
        // An outcome that is too large for its choice wraps around.
        let outcomes = [(); CHOICES_MAX].map(|()| rng.any_index(1 << 31));
        self.perform(action.choosing(&outcomes))
    }

    fn perform(&mut self, action: Action) -> Outputs {
        let effect = self.model.effect(&self.state, &action);
        let sent = effect.as_ref().map_or(&[][..], |(_, effect)| &effect.sent);
        let aside = self
            .model
            .set_aside_messages(&mut self.state, &action, sent);
        let next = self.model.apply(&self.state, &action);
        let last = next.map(|next| std::mem::replace(&mut self.state, next));
        self.state.put_back_messages(aside);
        if let Some(last) = last {
            let outcomes = effect.as_ref().map(|(_, effect)| effect.outcomes());
            let plain = action.plain().clone();
            if let Action::Fire { timer, .. } = &plain {
                self.has_excluded_timeout |= self.model.excludes(timer);
            }
            self.path
                .push(plain.choosing(&outcomes.unwrap_or_default()));
            self.evaluate(last.environment != self.state.environment);
        }
        effect.map_or_else(Outputs::default, |(_, effect)| Outputs {
            sent: effect.sent.clone(),
            timers: effect.timers.clone(),
        })
    }

    fn evaluate(&mut self, has_environment_changed: bool) {
        if self.state.environment.is_starting() {
            return;
        }
        let parts = LazyCell::new(|| self.state.parts());
        let properties = self.model.properties().iter();
        for property in
            properties.filter(|property| has_environment_changed || !is_of_environment(property))
        {
            let holds = || property.condition.holds(&parts);
            match property.kind {
                Kind::Always if self.violated.is_none() && !holds() => {
                    self.violated = Some(property.name);
                }
                Kind::Sometimes if !self.reached.contains(&property.name) && holds() => {
                    self.reached.push(property.name);
                }
                // A finite run cannot refute `eventually`.
                Kind::Always | Kind::Sometimes | Kind::Recovers { .. } | Kind::Eventually => {}
            }
        }
    }

    /// Checks the `recovers` properties in the present state. Each takes a whole fair suffix.
    ///
    /// The author of a model has chosen its goals and deadlines for the runs without the timeouts
    /// that it [excludes](DynModel::excludes). After such a timeout, only the built-in properties
    /// are still checked.
    pub fn check_liveness(&mut self) {
        let is_required = |property: &&DynProperty| {
            matches!(property.kind, Kind::Recovers { .. })
                && (!self.has_excluded_timeout || self.model.is_built_in(property.name))
        };
        if self.violated.is_none() {
            let mut liveness = self.model.properties().iter().filter(is_required);
            self.violated =
                liveness.find_map(|property| self.model.violated_by(property, &self.state));
        }
    }
}
