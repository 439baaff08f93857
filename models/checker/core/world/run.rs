//! One run of a world, whose steps somebody else chooses: a simulation, a playground, or the
//! shrinking of a path.
//!
//! A search asks for every action of a state, and for every outcome of its coins. In a long run of
//! many nodes, that would cost more than the run itself. A [`Run`] computes only the steps that it
//! takes.

use std::ops::Range;
use std::time::Duration;

use quorate_machine::NodeId;

use crate::world::AnyWorld;
use crate::world::action::Action;
use crate::world::property::{Condition, Kind, Property, Scope};
use crate::world::state::{AnyEnvelope, AnyNode, WorldState};
use crate::world::value::{AnyValue, Shared};

/// A path from the initial state of a world. Safety is checked after each step, and the run ends at
/// the first violation.
pub struct Run {
    world: AnyWorld,
    state: WorldState,
    /// The actions that have changed the state.
    pub path: Vec<Action>,
    /// The property that is violated, if one is.
    pub violated: Option<&'static str>,
    /// The `sometimes` properties that have been true in some state.
    pub reached: Vec<&'static str>,
}

/// The messages that a node sends in a step, and the timers that it sets.
#[derive(Default)]
pub struct Outputs {
    pub sent: Vec<Shared<AnyEnvelope>>,
    pub timers: Vec<AnyValue>,
}

/// True if the property reads only the clients, the ghost and the failure. Most steps change none
/// of those, and such a property may be as slow as linearizability.
fn is_of_environment(property: &Property) -> bool {
    matches!(
        property.condition,
        Condition::Clients(_) | Condition::Of(Scope::Observed, _)
    )
}

impl Run {
    pub fn new(world: AnyWorld) -> Self {
        let mut run = Self {
            state: world.initial(),
            world,
            path: Vec::new(),
            violated: None,
            reached: Vec::new(),
        };
        run.evaluate(true);
        run
    }

    /// Goes on from another state of the world, even one that violates a property. The path begins
    /// anew.
    pub fn resume(&mut self, state: WorldState) {
        self.state = state;
        self.path.clear();
        self.violated = None;
    }

    pub fn world(&self) -> &AnyWorld {
        &self.world
    }

    pub fn state(&self) -> &WorldState {
        &self.state
    }

    /// The possible actions that are wanted, except forgeries, and without outcomes of coins.
    pub fn possible(&self, is_wanted: impl Fn(&Action) -> bool) -> Vec<Action> {
        let mut actions = Vec::new();
        if self.violated.is_none() {
            let mut keep = |action| actions.extend(is_wanted(&action).then_some(action));
            self.world.offer(&self.state, &mut keep);
            self.world.offer_breaks(&self.state, &mut keep);
        }
        actions
    }

    /// True if the run has not ended, and the action is possible with some outcomes of its coins.
    pub fn is_possible(&self, action: &Action) -> bool {
        self.violated.is_none() && self.world.is_offered(&self.state, action)
    }

    /// The ways to make the [drawn](super::drawn) call with this `number` now: one for each node
    /// that its client may call. There are none while that client waits.
    pub fn drawn_calls(&self, number: u32) -> Vec<Action> {
        let is_running = self.violated.is_none() && self.state.environment.is_running();
        let client = self.world.client_for(&self.state, number);
        let Some(client) = client.filter(|_| is_running) else {
            return Vec::new();
        };
        let contacts = self.world.contacts_of(client);
        let nodes = self.state.running().filter(|it| contacts.contains(*it));
        nodes.map(|node| Action::Call { client, node }).collect()
    }

    /// Gives the world the call with this `number` of a `seed`, so that its
    /// [actions](Run::drawn_calls) become possible.
    pub fn draw_call(&mut self, seed: u64, number: u32) {
        self.world.draw_call(seed, number);
    }

    /// The messages that the Byzantine nodes can send now. There may be many thousands.
    pub fn forgeries(&self) -> Vec<Action> {
        let mut actions = Vec::new();
        self.world
            .offer_forgeries(&self.state, &mut |action| actions.push(action));
        actions
    }

    /// True if the action would change the state, given the first outcome of each of its coins.
    pub fn has_effect(&self, action: &Action) -> bool {
        self.world.apply(&self.state, action).is_some()
    }

    /// The timers that are set at a node.
    pub fn timers(&self, node: NodeId) -> Vec<AnyValue> {
        let node = self.state.node(node);
        node.map(AnyNode::timers).unwrap_or_default()
    }

    /// The range of delays of a node's timer.
    pub fn delay(&self, node: NodeId, timer: &AnyValue) -> Range<Duration> {
        let machine = self.world.machine(node);
        machine.map_or(Duration::ZERO..Duration::ZERO, |it| it.delay(timer))
    }

    /// Takes a possible action. If its handler tosses coins, `choose` gets the number of their
    /// outcomes together, and returns a number below it.
    ///
    /// A step that only repeats messages changes no state of a world. It is not added to the path,
    /// but its outputs are returned.
    pub fn take(&mut self, action: Action, choose: &mut dyn FnMut(usize) -> usize) -> Outputs {
        let mut branches = self.world.branches(&self.state, action);
        let action = match branches.len() {
            0 => return Outputs::default(),
            1 => branches.swap_remove(0),
            count => branches.swap_remove(choose(count)),
        };
        let effect = self.world.effect(&self.state, &action);
        if let Some(next) = self.world.apply(&self.state, &action) {
            let is_observed = next.environment != self.state.environment;
            self.state = next;
            self.path.push(action);
            self.evaluate(is_observed);
        }
        effect.map_or_else(Outputs::default, |(_, effect)| Outputs {
            sent: effect.sent.clone(),
            timers: effect.timers.clone(),
        })
    }

    fn evaluate(&mut self, has_environment_changed: bool) {
        let properties = self.world.properties().iter();
        for property in properties.filter(|it| has_environment_changed || !is_of_environment(it)) {
            let holds = || self.world.satisfies(property, &self.state);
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

    /// Checks the `recovers` properties in the present state. Each takes a whole quiet suffix.
    pub fn check_progress(&mut self) {
        let properties = self.world.properties().iter();
        let mut progress = properties.filter(|it| matches!(it.kind, Kind::Recovers { .. }));
        if self.violated.is_none() {
            self.violated = progress.find_map(|it| self.world.violated_by(it, &self.state));
        }
    }
}

/// Removes the steps of `path` that are not needed to violate the property. It tries to remove long
/// runs of steps first, then shorter ones.
pub fn shrink(world: &AnyWorld, property: &str, path: Vec<Action>) -> Vec<Action> {
    let direct = violating(world, property, false, path.iter());
    // A violation in the last state of a path is not traded for one in a quiet suffix.
    let in_quiet_suffix = direct.is_none();
    let mut path = direct.unwrap_or(path);
    let mut piece = path.len().div_ceil(2);
    while 0 < piece {
        let mut start = 0;
        let before = path.len();
        while start < path.len() {
            let end = (start + piece).min(path.len());
            let rest = path[..start].iter().chain(&path[end..]);
            match violating(world, property, in_quiet_suffix, rest) {
                Some(shorter) => path = shorter,
                None => start = end,
            }
        }
        // Removing one step can make an earlier one needless, so single steps are tried until none
        // can be removed.
        if piece == 1 && path.len() < before {
            continue;
        }
        piece /= 2;
    }
    path
}

/// Replays `path`, skipping actions that are impossible or change nothing. Returns the actions
/// taken up to the violation, or `None` if the property is not violated. With `in_quiet_suffix`, a
/// quiet suffix from the last state may violate a safety property, too.
fn violating<'p>(
    world: &AnyWorld,
    property: &str,
    in_quiet_suffix: bool,
    path: impl Iterator<Item = &'p Action>,
) -> Option<Vec<Action>> {
    let property = world.properties().iter().find(|p| p.name == property)?;
    let mut state = world.initial();
    let mut taken = Vec::new();
    let mut may_differ = true;
    for action in path {
        // Only `always` is evaluated at every step. A `recovers` property is slow, and is evaluated
        // only at the end.
        if property.kind == Kind::Always && may_differ && !world.satisfies(property, &state) {
            return Some(taken);
        }
        may_differ = false;
        if world.is_possible(&state, action)
            && let Some(next) = world.apply(&state, action)
        {
            may_differ = !is_of_environment(property) || next.environment != state.environment;
            taken.push(action.clone());
            state = next;
        }
    }
    let is_violated = if in_quiet_suffix {
        world.is_refuted_in(property, &state)
    } else {
        world.violated_by(property, &state) == Some(property.name)
    };
    is_violated.then_some(taken)
}
