//! Counterexamples as data, for tools and for the atlas. The doc comments of the fields
//! become the descriptions of the JSON Schema.

use serde::Serialize;

use crate::report::step::Step;
use crate::report::stored;
use crate::report::trace::{self, Source};
use crate::world::AnyWorld;
use crate::world::action::Action;
use crate::world::network::Network;
use crate::world::node::Printed;
use crate::world::property::{Kind, Property};
use crate::world::recovery::{self, Recorded};
use crate::world::state::{AnyNode, WorldState};

/// A run that violates a property, or reaches a `sometimes` property, with the effect of each step.
/// The run starts in the state `nodes`, and takes the steps of `prefix`, `steps` and `recovery`, in
/// that order. The fields are private; serialize the value to read them.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "cli", derive(schemars::JsonSchema))]
pub struct Counterexample {
    /// The name of the protocol.
    protocol: String,
    /// The name of the world or of the seeded bug.
    world: String,
    /// A description of the world in one sentence.
    summary: String,
    /// The property that is violated or reached.
    property: Named,
    /// True if `steps` is a shortest path from the end of `prefix` to a violation, or into a cycle
    /// that violates the property.
    shortest: bool,
    /// The shell command that finds the run again. Null for a run that a random walk found.
    command: Option<String>,
    /// The world's assumption in words, if it has one. Runs that break it were not searched.
    assumption: Option<String>,
    /// The network, which decides what may happen to messages.
    network: Network,
    /// The capacity of a link, if the world declares one. On ordered links it counts messages. On a
    /// network that delivers at most once, it counts the copies of each distinct message.
    link_capacity: Option<u32>,
    /// The nodes after their first boot.
    nodes: Vec<Printed>,
    /// The scripted steps after which the search begins.
    prefix: Vec<Step>,
    /// The steps that the search found.
    steps: Vec<Step>,
    /// For `eventually`: the step, counted from 1, from which the steps repeat forever. Null if
    /// the run stops instead.
    cycle: Option<usize>,
    /// For `recovers`: the run that follows `steps` once faults end, and that does not reach the
    /// goal.
    recovery: Option<Recorded>,
    /// The file, line and column of the panic with which `steps` end, if they end with one.
    #[serde(skip)]
    panic_location: Option<String>,
}

/// The name and the kind of a property.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "cli", derive(schemars::JsonSchema))]
pub(crate) struct Named {
    /// The name, which is unique within the world.
    name: &'static str,
    /// The kind, which says in which states or runs the property must hold.
    kind: PropertyKind,
}

#[derive(Clone, Copy, Debug, Serialize)]
#[cfg_attr(feature = "cli", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
enum PropertyKind {
    /// True in every state.
    Always,
    /// True in some state.
    Sometimes,
    /// Reached from every state, once all faults end.
    Recovers,
    /// Reached on every fair run.
    Eventually,
}

impl Named {
    pub(crate) fn new(property: &Property) -> Self {
        let kind = match property.kind {
            Kind::Always => PropertyKind::Always,
            Kind::Sometimes => PropertyKind::Sometimes,
            Kind::Recovers { .. } => PropertyKind::Recovers,
            Kind::Eventually => PropertyKind::Eventually,
        };
        let name = property.name;
        Self { name, kind }
    }
}

impl Counterexample {
    /// Describes the panic or the violated invariant that ended the run in the field `recovery`, if
    /// there was one.
    pub(crate) fn failure_in_recovery(&self) -> Option<&str> {
        self.recovery.as_ref()?.failure.as_deref()
    }

    /// The file, line and column of the panic that ends the run or its recovery, if one does.
    pub(crate) fn panic_location(&self) -> Option<&str> {
        let in_recovery = || self.recovery.as_ref()?.panic_location.as_deref();
        self.panic_location.as_deref().or_else(in_recovery)
    }

    /// The number of steps that the search found, without those in the fields `prefix` and
    /// `recovery`.
    pub fn steps(&self) -> usize {
        self.steps.len()
    }

    /// Builds the data that [`trace::page`] prints as text. Returns `None` if the world has no such
    /// property.
    pub fn new(
        protocol: &str,
        world: &AnyWorld,
        property: &str,
        path: &[Action],
        source: Source,
    ) -> Option<Self> {
        let property = world.properties().iter().find(|p| p.name == property)?;
        let mut state = world.booted();
        let shortest = source != Source::Walk;
        Some(Self {
            protocol: protocol.to_owned(),
            world: world.name.clone(),
            summary: world.summary.clone(),
            property: Named::new(property),
            shortest,
            network: world.faults.network,
            link_capacity: world.faults.link_capacity,
            command: trace::command(protocol, world.name(), property.name, source),
            assumption: world.assumption.as_ref().map(|it| it.words.to_owned()),
            nodes: state.nodes.iter().map(AnyNode::print).collect(),
            prefix: follow(world, &mut state, &world.begin().1),
            steps: follow(world, &mut state, path),
            cycle: trace::cycle(&trace::replay(world, path))
                .filter(|_| property.kind == Kind::Eventually),
            recovery: recovery::record(world, &state, property),
            panic_location: state
                .environment
                .failure
                .as_ref()
                .and_then(|it| it.location.clone()),
        })
    }

    /// Rebuilds a counterexample from the text of a stored trace. Returns `None` if the text does
    /// not match this world: see [`stored::parse`].
    pub fn replay(protocol: &str, world: &AnyWorld, property: &str, text: &str) -> Option<Self> {
        let path = stored::parse(protocol, world, property, text)?;
        Self::new(protocol, world, property, &path, Source::Search)
    }
}

/// Applies the actions of `path` to `state`, and returns a description of each step.
fn follow(world: &AnyWorld, state: &mut WorldState, path: &[Action]) -> Vec<Step> {
    let steps = path.iter().map(|action| {
        let mut step = Step::new(world, state, action);
        if let Some(next) = world.apply(state, action) {
            *state = next;
        }
        step.history = Some(format!("{:?}", state.environment.ghost));
        step
    });
    steps.collect()
}
