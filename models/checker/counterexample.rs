//! Counterexamples as data, for tools and for the atlas. `schema.json` documents the fields.

use serde::Serialize;

use crate::action::Action;
use crate::node::Printed;
use crate::property::{Kind, Property};
use crate::recovery::{self, Recorded};
use crate::state::{AnyNode, WorldState};
use crate::step::Step;
use crate::trace::{self, Source};
use crate::world::AnyWorld;

/// A path to a violation, with the effects of each step. Its content is read by serializing it.
#[derive(Clone, Debug, Serialize)]
pub struct Counterexample {
    protocol: String,
    world: String,
    summary: String,
    property: Named,
    shortest: bool,
    command: Option<String>,
    assumption: Option<String>,
    nodes: Vec<Printed>,
    prefix: Vec<Step>,
    steps: Vec<Step>,
    cycle: Option<usize>,
    recovery: Option<Recorded>,
}

/// The name and the kind of a property.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Named {
    name: &'static str,
    kind: &'static str,
}

impl Named {
    pub(crate) fn new(property: &Property) -> Self {
        let kind = match property.kind {
            Kind::Always => "always",
            Kind::Sometimes => "sometimes",
            Kind::Recovers { .. } => "recovers",
            Kind::Eventually => "eventually",
        };
        let name = property.name;
        Self { name, kind }
    }
}

impl Counterexample {
    /// The number of steps that the search found, without those of a prefix or a recovery.
    pub fn steps(&self) -> usize {
        self.steps.len()
    }

    /// The data of [`trace::page`]. Nothing if the world has no such property.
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
            command: trace::command(protocol, world.name(), property.name, source),
            assumption: world.assumption.as_ref().map(|it| it.words.to_owned()),
            nodes: state.nodes.iter().map(AnyNode::print).collect(),
            prefix: follow(world, &mut state, &world.begin().1),
            steps: follow(world, &mut state, path),
            cycle: trace::cycle(&trace::replay(world, path))
                .filter(|_| property.kind == Kind::Eventually),
            recovery: recovery::record(world, &state, property),
        })
    }

    /// The data of a trace that was kept as text: see [`trace::parse`].
    pub fn replay(protocol: &str, world: &AnyWorld, property: &str, text: &str) -> Option<Self> {
        let path = trace::parse(protocol, world, property, text)?;
        Self::new(protocol, world, property, &path, Source::Search)
    }
}

/// Takes the actions, and describes them.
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
