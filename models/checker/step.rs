//! One step of a trace as data. `schema.json` documents the fields.

use quorate_machine::NodeId;
use serde::Serialize;

use crate::action::Action;
use crate::input::NodeInput;
use crate::mutant::as_correct;
use crate::narration::{failure, sentence_in};
use crate::node::{Effect, Printed};
use crate::state::{AnyNode, WorldState};
use crate::value::AnyValue;
use crate::world::AnyWorld;

#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Step {
    kind: &'static str,
    text: String,
    node: Option<u64>,
    from: Option<u64>,
    client: Option<usize>,
    input: Option<String>,
    result: Option<Outcome>,
    correct: Option<Outcome>,
    pub(crate) history: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
struct Outcome {
    state: Printed,
    sent: Vec<Sent>,
    events: Vec<String>,
    failure: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
struct Sent {
    to: u64,
    message: String,
}

fn print(value: &AnyValue) -> String {
    format!("{value:?}")
}

impl Outcome {
    fn of(effect: &Effect) -> Self {
        let sent = effect.sent.iter().map(|sent| Sent {
            to: sent.to.0,
            message: print(&sent.message),
        });
        Self {
            state: effect.after.print(),
            sent: sent.collect(),
            events: effect.events.iter().map(print).collect(),
            failure: effect.failure.as_deref().map(failure),
        }
    }
}

impl Step {
    /// Describes an action that is taken in `last`.
    pub(crate) fn new(world: &AnyWorld, last: &WorldState, action: &Action) -> Self {
        let mut step = match world.input(last, action) {
            Some((node, input)) => Self::of_input(world, last, node, &input),
            None => Self::default(),
        };
        step.text = sentence_in(world, last, action);
        step.node = action.node().map(|node| node.0);
        step.kind = match action {
            Action::Call { client, .. } => {
                step.client = Some(*client);
                "call"
            }
            Action::Crash(node) => {
                let crashed = last.node(*node).and_then(AnyNode::crashed);
                step.result = crashed.map(|crashed| Outcome {
                    state: crashed.print(),
                    sent: Vec::new(),
                    events: Vec::new(),
                    failure: None,
                });
                "crash"
            }
            Action::Deliver(_) => "deliver",
            Action::Forge(_) => "forge",
            Action::Fire { .. } => "timer",
            Action::Restart { .. } => "restart",
            Action::Cut(_) => "cut",
            Action::Heal => "heal",
        };
        step
    }

    /// Describes the call of a new client in a recovery.
    pub(crate) fn probe(
        world: &AnyWorld,
        last: &WorldState,
        node: NodeId,
        call: &AnyValue,
    ) -> Self {
        Self {
            kind: "call",
            text: format!("a new client calls {node}: {call:?}"),
            node: Some(node.0),
            ..Self::of_input(world, last, node, &NodeInput::Call(call))
        }
    }

    fn of_input(world: &AnyWorld, last: &WorldState, node: NodeId, input: &NodeInput<'_>) -> Self {
        let run = || Some(Outcome::of(&world.recompute(last, node, input)?));
        let result = run();
        let (from, value) = match input {
            NodeInput::Boot { .. } => (None, None),
            NodeInput::Call(value) | NodeInput::Timer(value) => (None, Some(*value)),
            NodeInput::Message(sent) => (Some(sent.from.0), Some(&sent.message)),
        };
        Self {
            from,
            input: value.map(print),
            correct: as_correct(run).filter(|correct| Some(correct) != result.as_ref()),
            result,
            ..Self::default()
        }
    }
}
