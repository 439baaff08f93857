//! A counterexample in encoded form, to be replayed by real processes, one for each node.
//!
//! The simulator runs those processes. A [`Script`] says which inputs each process gets, and what
//! the process must send, emit and store. An [`EncodedMachine`] is the machine that a process runs.
//!
//! [`EncodedMachine`]: crate::tooling::EncodedMachine

use quorate_checker_core::tooling::{AnyWorld, Bytes, Effect, LocalInput, NodeInput, sentence_in};
use quorate_machine::NodeId;
use serde::{Deserialize, Serialize};

use crate::action::Action;
use crate::state::{AnyEnvelope, FailureKind, WorldState};
use crate::value::AnyValue;
use crate::world::DiskModel;

/// One step of a script.
#[derive(Clone, Debug)]
pub enum Instruction {
    /// A process starts from its disk.
    Boot {
        /// The index of the node whose process starts.
        node: usize,
        /// The number of most recent writes that the disk has lost.
        lost: usize,
    },
    /// A process is given an input.
    Input {
        /// The index of the node whose process handles the input.
        node: usize,
        /// A call, a timer, or a message that the node sent to itself.
        input: LocalInput,
    },
    /// A message of another node arrives.
    Deliver {
        /// The sender.
        from: usize,
        /// The receiver.
        to: usize,
        /// The encoded message, without its sender and receiver.
        message: Bytes,
    },
    /// A process is killed.
    Kill(usize),
    /// No process is involved in the step: a cut begins or heals, or a link is reset.
    Nothing,
}

/// The observable result of a step.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// The events emitted.
    pub emitted: Vec<Bytes>,
    /// The messages that the node sent to itself.
    pub own: Vec<Bytes>,
    /// The node's durable and volatile state after the step.
    pub state: Bytes,
}

/// An instruction, and its expected result.
#[derive(Clone, Debug)]
pub struct Line {
    /// The number of the step in the trace, counted from 1. `None` for the initial boots and for
    /// the fixed steps with which the world begins (its prefix).
    pub step: Option<usize>,
    /// The step as a sentence.
    pub sentence: String,
    /// The action that the controller of the replay takes in this step.
    pub instruction: Instruction,
    /// The outcomes of the random choices that the step's handler makes, in order.
    pub choices: Vec<usize>,
    /// The expected outcome, and the messages sent to other nodes, each with its receiver. `None`
    /// if the step runs no handler, or if the machine fails.
    pub expected: Option<(Outcome, Vec<(usize, Bytes)>)>,
    /// True if the step changes the durable state.
    pub writes: bool,
}

/// A trace as a list of instructions for real processes.
#[derive(Clone, Debug)]
pub struct Script {
    /// For each node, whether it is Byzantine.
    pub byzantine: Vec<bool>,
    /// Whether disks may lose acknowledged writes.
    pub disk: DiskModel,
    /// The lines, in order.
    pub lines: Vec<Line>,
}

fn place(node: NodeId) -> usize {
    usize::try_from(node.0).unwrap_or(usize::MAX)
}

/// Converts a path into a script, which first boots the nodes and takes the fixed steps with which
/// the world begins.
///
/// # Panics
///
/// If `path` is not a path of this world.
pub fn script(world: &AnyWorld, path: &[Action]) -> Script {
    let count = world.len();
    let byzantine = (0..count).map(|node| world.faults.byzantine.contains(NodeId(node as u64)));
    let byzantine: Vec<bool> = byzantine.collect();
    let mut lines = Vec::new();
    let mut last = world.unbooted();
    // A boot that makes choices is an action of the path.
    let booted = world.booted();
    let started: Vec<NodeId> = booted.running().collect();
    let has_failed = booted.environment.failure.is_some();
    let boots = world
        .correct_nodes()
        .iter()
        .filter(|node| has_failed || started.contains(node));
    let boots = boots.map(|node| Action::Restart { node, lost: 0 });
    let (_, prefix) = world.begin();
    let before = boots.chain(prefix).map(|action| (None, action));
    for (step, action) in before.chain((1..).map(Some).zip(path.iter().cloned())) {
        let effect = world.effect(&last, &action);
        let instruction = instruction(world, &last, &action);
        let writes = effect.as_ref().is_some_and(|(node, effect)| {
            let durable = |encoded: Option<[Bytes; 2]>| encoded.map(|[durable, _]| durable);
            let before = last.node(*node).and_then(|node| durable(node.encode()));
            durable(effect.after.encode()) != before
        });
        lines.push(Line {
            step,
            sentence: sentence_in(world, &last, &action),
            instruction,
            choices: action.outcomes().to_vec(),
            expected: effect.and_then(|(node, effect)| expected(node, count, &effect)),
            writes,
        });
        // Every step of a trace changes the state, but a boot may change nothing.
        last = world.follow(&last, &action).unwrap_or(last);
    }
    Script {
        byzantine,
        disk: world.faults.disk,
        lines,
    }
}

fn instruction(world: &AnyWorld, last: &WorldState, action: &Action) -> Instruction {
    match action {
        Action::Call { node, .. } | Action::Retry { node, .. } | Action::NewCall { node, .. } => {
            let Some((_, NodeInput::Call(call))) = world.input(last, action) else {
                unreachable!("the action makes a call");
            };
            Instruction::Input {
                node: place(*node),
                input: LocalInput::Call(call.encode()),
            }
        }
        Action::Deliver(sent) | Action::Forge(sent) => deliver(sent),
        Action::Fire { node, timer } => Instruction::Input {
            node: place(*node),
            input: LocalInput::Timer(timer.encode()),
        },
        Action::Crash(node) => Instruction::Kill(place(*node)),
        Action::Restart { node, lost } => Instruction::Boot {
            node: place(*node),
            lost: *lost,
        },
        Action::Cut(_)
        | Action::Heal
        | Action::LiftBounds
        | Action::Reset { .. }
        | Action::Disconnect(..) => Instruction::Nothing,
        Action::Choosing { action, .. } => instruction(world, last, action),
    }
}

fn deliver(sent: &AnyEnvelope) -> Instruction {
    let from = place(sent.from);
    let to = place(sent.to);
    let message = sent.message.encode();
    if from == to {
        let input = LocalInput::Own(message);
        Instruction::Input { node: to, input }
    } else {
        Instruction::Deliver { from, to, message }
    }
}

/// The expected outcome of a step, and its messages to the other nodes among the world's `count`.
/// Returns `None` if the machine fails.
fn expected(node: NodeId, count: usize, effect: &Effect) -> Option<(Outcome, Vec<(usize, Bytes)>)> {
    // A process knows no specification, so it takes a step that does not refine like any other.
    let failure = effect.failure.as_ref().map(|it| &it.kind);
    let goes_on = matches!(failure, None | Some(FailureKind::Refinement(_)));
    let [_, state] = effect.after.encode().filter(|_| goes_on)?;
    let (own, sent): (Vec<_>, Vec<_>) = effect.sent.iter().partition(|sent| sent.to == node);
    let outcome = Outcome {
        emitted: effect.events.iter().map(AnyValue::encode).collect(),
        own: own.iter().map(|sent| sent.message.encode()).collect(),
        state,
    };
    let sent = sent
        .iter()
        .map(|sent| (place(sent.to), sent.message.encode()));
    // Drop messages to ids outside the world, such as clients, which have no process.
    Some((outcome, sent.filter(|(to, _)| *to < count).collect()))
}
