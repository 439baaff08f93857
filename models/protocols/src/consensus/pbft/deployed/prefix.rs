//! The prefix: a scripted run after which a model with the settings of `quorate serve` begins. The
//! model starts with the prefix's disks, and with the messages that it has left in flight.

use std::collections::VecDeque;
use std::sync::Arc;

use quorate_checker::error::CheckError;
use quorate_checker::ghost::Ghost as _;
use quorate_checker::refinement::{Conclusion, Oracle, Refusal, StateRef, Step};
use quorate_checker::variant::{Mutation, Variant};
use quorate_machine::{Input, Machine as _, NodeId, Outbox, Output, State, handle};
use quorate_protocols::consensus::pbft::{Call, Durable, Message, Stable, StateTree, Volatile};

use super::{DeployedBounds, Model};
use crate::consensus::pbft::history::History;
use crate::consensus::pbft::{Replica, Symbolic, refinement};

/// The number of steps after which a run is abandoned, in case a bug keeps it from ending.
const STEPS_MAX: usize = 1_000;

/// The fate of a message of the prefix.
pub(super) enum Fate {
    Arrives,
    /// The message is still in flight when the model begins.
    Delayed,
    Lost,
}

/// A prefix. All its nodes are correct, and messages arrive in the order of sending.
pub(super) struct Past {
    nodes: Vec<Replica>,
    states: Vec<State<Replica>>,
    history: History,
    /// The messages in flight, each after its sender and its receiver.
    delayed: Vec<(NodeId, NodeId, Message)>,
    /// Each checkpoint that has become stable, with its state, oldest first.
    pub(super) checkpoints: Vec<(Stable, StateTree)>,
}

pub(super) fn index(node: NodeId) -> usize {
    usize::try_from(node.0).expect("a node of the model")
}

impl Past {
    pub(super) fn new(nodes: &[Replica]) -> Self {
        let boot = |node: &Replica| {
            let mut durable = Durable::default();
            let volatile = node.boot(&mut durable, &mut Outbox::default());
            State { durable, volatile }
        };
        Self {
            nodes: nodes.to_vec(),
            states: nodes.iter().map(boot).collect(),
            history: History::default(),
            delayed: Vec::new(),
            checkpoints: Vec::new(),
        }
    }

    /// As [`Past::run`], for a call.
    pub(super) fn call(
        &mut self,
        at: NodeId,
        call: &Call,
        fate: impl Fn(NodeId, &Message) -> Fate,
    ) {
        self.history.on_call(0, at, call);
        self.run(at, Input::Call(call.clone()), fate);
    }

    /// Gives a node an input, and delivers the messages that follow from it. `fate` gets each
    /// message with its receiver.
    pub(super) fn run(
        &mut self,
        node: NodeId,
        input: Input<Replica>,
        fate: impl Fn(NodeId, &Message) -> Fate,
    ) {
        let mut inputs = VecDeque::from([(node, input)]);
        for _ in 0..STEPS_MAX {
            let Some((from, input)) = inputs.pop_front() else {
                break;
            };
            let mut out = Outbox::default();
            let state = &mut self.states[index(from)];
            handle(&self.nodes[index(from)], state, input, &mut out);
            self.note_checkpoint(from);
            for output in out.drain() {
                match output {
                    Output::Send { to, message } => match fate(to, &message) {
                        Fate::Arrives => inputs.push_back((to, Input::Message { from, message })),
                        Fate::Delayed => self.delayed.push((from, to, message)),
                        Fate::Lost => {}
                    },
                    Output::Event(event) => self.history.on_event(from, &event),
                    Output::SetTimer(_) | Output::CancelTimer(_) => {}
                }
            }
        }
    }

    fn note_checkpoint(&mut self, node: NodeId) {
        let State { durable, volatile } = &self.states[index(node)];
        let mut known = self.checkpoints.iter();
        if known.all(|(stable, _)| stable.checkpoint.sequence < durable.low())
            && let Some(stable) = &durable.stable
            && let Some(tree) = volatile.trees.get(&durable.low())
        {
            self.checkpoints.push((stable.clone(), tree.clone()));
        }
    }

    /// The messages of a node that are in flight, with their receivers.
    pub(super) fn delayed_from(&self, node: NodeId) -> Vec<(NodeId, Message)> {
        let sent = self.delayed.iter().filter(|(from, ..)| *from == node);
        sent.map(|(_, to, message)| (*to, message.clone()))
            .collect()
    }

    /// Loses the messages in flight on one link, except those for which `is_kept` is true.
    pub(super) fn lose(&mut self, link: [NodeId; 2], is_kept: fn(&Message) -> bool) {
        self.delayed
            .retain(|(from, to, message)| [*from, *to] != link || is_kept(message));
    }

    /// Lets a machine begin where this run has ended. `words` describes the run, for the checker's
    /// report.
    pub(super) fn resumed(&self, words: &str, machine: Variant<Replica>) -> Variant<Replica> {
        let me = machine.machine().me;
        let state = self.states.get(index(me));
        let beginning = Beginning {
            durable: state.map_or_default(|state| state.durable.clone()),
            delayed: self.delayed_from(me),
        };
        machine.bounded(words, beginning)
    }

    /// A model that follows this run, with its history and the refinement check. `machine` makes
    /// the machine of a node, which is [resumed](Past::resumed) if it is a replica.
    pub(super) fn model<L>(
        &self,
        bounds: &DeployedBounds<L>,
        machine: impl FnMut(NodeId) -> Variant<Replica>,
    ) -> Model {
        let disks = self.states.iter().map(|state| state.durable.clone());
        let oracle = AfterPast {
            disks: disks.collect(),
            refinement: Arc::new(refinement::<Symbolic>()),
        };
        let model = bounds.model(self.history.clone(), machine, |_, calls| calls.to_vec());
        model.refines(oracle)
    }
}

/// In its first boot, a node gets its disk from the prefix, and sends its delayed messages.
#[derive(Debug)]
struct Beginning {
    durable: Durable,
    delayed: Vec<(NodeId, Message)>,
}

impl Mutation<Replica> for Beginning {
    fn boot(
        &self,
        correct: &dyn Fn(&mut Durable, &mut Outbox<Replica>) -> Volatile,
        durable: &mut Durable,
        out: &mut Outbox<Replica>,
    ) -> Volatile {
        if *durable == Durable::default() {
            durable.clone_from(&self.durable);
            for (to, message) in &self.delayed {
                out.send(*to, message.clone());
            }
        }
        correct(durable, out)
    }

    fn modifies_outputs(&self) -> bool {
        false
    }
}

/// Checks the steps of a model that follows a [`Past`]. To the checker, a node's first boot fills
/// an empty disk and sends the delayed messages. Those belong to the prefix, which is not
/// checked.
struct AfterPast {
    disks: Vec<Durable>,
    refinement: Arc<dyn Oracle<Replica>>,
}

impl Oracle<Replica> for AfterPast {
    fn specification(&self) -> &str {
        self.refinement.specification()
    }

    fn for_check(&self) -> Result<Option<Arc<dyn Oracle<Replica>>>, CheckError> {
        let Some(refinement) = self.refinement.for_check()? else {
            return Ok(None);
        };
        let disks = self.disks.clone();
        Ok(Some(Arc::new(Self { disks, refinement })))
    }

    fn conclude(&self) -> Result<Vec<Conclusion>, CheckError> {
        self.refinement.conclude()
    }

    fn explain(&self, step: &Step<'_, Replica>) -> Result<Vec<String>, Refusal> {
        // Traces begin after the first boot, so their steps need no special case.
        self.refinement.explain(step)
    }

    fn check(&self, step: &Step<'_, Replica>) -> Result<(), String> {
        let is_first = step.before.volatile.is_none() && *step.before.durable == Durable::default();
        let Some(durable) = self.disks.get(index(step.node)).filter(|_| is_first) else {
            return self.refinement.check(step);
        };
        self.refinement.check(&Step {
            before: StateRef {
                durable,
                volatile: None,
            },
            after: StateRef { ..step.after },
            sent: Vec::new(),
            events: step.events.clone(),
            ..*step
        })
    }
}
