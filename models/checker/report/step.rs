//! One step of a trace as data. The doc comments of the fields become the descriptions of the
//! JSON Schema.

use quorate_machine::NodeId;
use serde::Serialize;

use crate::report::narration::{failure, sentence_in};
use crate::world::AnyWorld;
use crate::world::action::Action;
use crate::world::input::NodeInput;
use crate::world::node::{Effect, Printed};
use crate::world::state::{AnyNode, WorldState};
use crate::world::value::AnyValue;
use crate::world::variant::as_correct;

/// One action. It changes at most one node.
#[derive(Clone, Debug, Default, Serialize)]
#[cfg_attr(feature = "cli", derive(schemars::JsonSchema))]
pub(crate) struct Step {
    /// The kind of the action.
    kind: StepKind,
    /// The action as a sentence.
    text: String,
    /// The node at which the action happens. Null for a cut, its healing and a reset.
    node: Option<u64>,
    /// The sender of a message that is delivered or forged.
    from: Option<u64>,
    /// The index of the client that calls. Null for the extra call that a progress property makes
    /// once faults have ended, since no scripted client makes that call.
    client: Option<usize>,
    /// The call, the message or the timer.
    input: Option<String>,
    /// The effect at the node.
    result: Option<Outcome>,
    /// The effect that the step would have without the seeded bug. Null if the bug makes no
    /// difference in this step.
    correct: Option<Outcome>,
    /// The history variable after the action. Null for the steps that a progress property takes
    /// once faults have ended.
    pub(crate) history: Option<String>,
}

/// The kind of an action.
#[derive(Clone, Copy, Debug, Default, Serialize)]
#[cfg_attr(feature = "cli", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
enum StepKind {
    #[default]
    Call,
    Deliver,
    Forge,
    Timer,
    Crash,
    Restart,
    Cut,
    Heal,
    Reset,
}

/// The effect of a step.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[cfg_attr(feature = "cli", derive(schemars::JsonSchema))]
struct Outcome {
    /// The node after the step.
    state: Printed,
    /// The messages that the node sent, including those that it had sent before.
    sent: Vec<Sent>,
    /// The events that the node emitted.
    events: Vec<String>,
    /// A panic, or a violated local invariant.
    failure: Option<String>,
}

/// A message that a step sent.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[cfg_attr(feature = "cli", derive(schemars::JsonSchema))]
struct Sent {
    /// The receiver.
    to: u64,
    /// The content.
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
            Some((node, input)) => Self::of_input(world, last, node, &input, action.outcomes()),
            None => Self::default(),
        };
        step.text = sentence_in(world, last, action);
        step.node = action.node().map(|node| node.0);
        step.kind = match action.plain() {
            Action::Call { client, .. } | Action::Retry { client, .. } => {
                step.client = Some(*client);
                StepKind::Call
            }
            Action::Crash(node) => {
                let crashed = last.node(*node).and_then(AnyNode::crashed);
                step.result = crashed.map(|crashed| Outcome {
                    state: crashed.print(),
                    sent: Vec::new(),
                    events: Vec::new(),
                    failure: None,
                });
                StepKind::Crash
            }
            Action::Deliver(_) => StepKind::Deliver,
            Action::Forge(_) => StepKind::Forge,
            Action::Fire { .. } => StepKind::Timer,
            Action::Restart { .. } => StepKind::Restart,
            Action::Cut(_) => StepKind::Cut,
            Action::Heal => StepKind::Heal,
            Action::Reset { .. } | Action::Disconnect(..) => StepKind::Reset,
            Action::Choosing { .. } => unreachable!("a plain action has no outcomes"),
        };
        step
    }

    /// Describes the extra call that a progress property makes once faults have ended, to test that
    /// the cluster still answers.
    pub(crate) fn probe(
        world: &AnyWorld,
        last: &WorldState,
        node: NodeId,
        call: &AnyValue,
    ) -> Self {
        Self {
            kind: StepKind::Call,
            text: format!("a new client calls {node}: {call:?}"),
            node: Some(node.0),
            ..Self::of_input(world, last, node, &NodeInput::Call(call), &[])
        }
    }

    fn of_input(
        world: &AnyWorld,
        last: &WorldState,
        node: NodeId,
        input: &NodeInput<'_>,
        outcomes: &[usize],
    ) -> Self {
        let run = || Some(Outcome::of(&world.recompute(last, node, input, outcomes)?));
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
