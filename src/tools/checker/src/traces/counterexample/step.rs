//! Describes one step: its input, its effect, the effect without the seeded bug, and the actions of
//! the specification.

use std::collections::BTreeSet;

use quorate_checker_core::tooling::{
    Cause, Conduct, DynModel, DynNode, Effect, NodeInput, Taken, failure, network_changes, origins,
    sentence_in,
};
use quorate_drawing::{AnswerKind, Envelope, Outcome, Place, Sent, Step, StepKind, name, text};
use quorate_machine::protocol::Answer;
use quorate_machine::{NodeId, NodeSet, Origin};

use crate::action::{Action, Partition};
use crate::refinement::REFINES;
use crate::state::{DynEnvelope, ModelState};

/// Describes the steps of one run, in their order.
pub(super) struct Describer<'a> {
    pub(super) model: &'a DynModel,
    /// True until a step violates refinement. Later steps correspond to no state of the
    /// specification.
    is_refining: bool,
}

impl<'a> Describer<'a> {
    pub(super) fn new(model: &'a DynModel) -> Self {
        let is_refining = true;
        Self { model, is_refining }
    }

    /// Describes an action that is taken in `last`. Also returns the next state.
    pub(super) fn step(&mut self, last: &ModelState, action: &Action) -> (Step, ModelState) {
        let model = self.model;
        let mut step = of_action(model, last, action);
        if let Some((node, input)) = model.input(last, action) {
            self.compare(model, &mut step, last, (node, &input), action.outcomes());
        }
        let next = model.apply(last, action).unwrap_or_else(|| last.clone());
        step.remarks = network_changes(model, last, action, &next);
        if model.chosen_network().has_queues() {
            add_queue_changes(&mut step, last, &next);
        }
        let ghost = &next.environment.ghost;
        step.history = (*ghost != last.environment.ghost).then(|| format!("{ghost:?}"));
        (step, next)
    }

    /// Describes a step of a fair suffix.
    pub(super) fn fair_suffix_step(&mut self, taken: &Taken) -> Step {
        self.is_refining &= !self.model.only_within_bounds.contains(&REFINES.name);
        let model = self.model.for_fair_suffixes();
        let last = &taken.before;
        let mut step = match &taken.cause {
            Cause::Action(action) => of_action(model, last, action),
            Cause::NewCall(node, call) => Step {
                text: format!("a new client calls {node}: {call:?}"),
                node: Some(node.0),
                ..of_input(model, last, *node, &NodeInput::Call(call), &[])
            },
        };
        if let Some((node, input)) = taken.input(model) {
            self.compare(model, &mut step, last, (node, &input), &[]);
        }
        step.remarks.extend(taken.remark.clone());
        step
    }

    /// Compares a step of `model` with that of the correct machine, and with the specification.
    fn compare(
        &mut self,
        model: &DynModel,
        step: &mut Step,
        last: &ModelState,
        (node, input): (NodeId, &NodeInput<'_>),
        outcomes: &[usize],
    ) {
        let Some(effect) = model.effect_of(last, node, input, outcomes) else {
            return;
        };
        let ghost = &last.environment.ghost;
        let answer = |event| ghost.answer(event).map(|(_, answer)| answer_kind(&answer));
        step.answers = effect.events.iter().map(answer).collect();
        if model.is_playground() && step.answers.contains(&Some(AnswerKind::Refused)) {
            step.takers = takers(model, last, node, input);
        }
        let origins = origins(|| _ = model.recompute(last, node, input, outcomes));
        step.sources = sources(&effect, &origins);
        let correct = correct_outcome(model, last, node, input, outcomes);
        step.correct = correct.filter(|correct| Some(correct) != step.result.as_ref());
        if let Some(before) = last.node(node).filter(|_| self.is_refining) {
            match self.model.explain(node, before, input, &effect) {
                Ok(actions) => step.actions = actions,
                Err(reason) => {
                    step.refusal = Some(reason);
                    self.is_refining = false;
                }
            }
        }
    }
}

/// For a call, the other nodes of the same kind that would not refuse it at once.
fn takers(
    model: &DynModel,
    last: &ModelState,
    node: NodeId,
    input: &NodeInput<'_>,
) -> Option<Vec<u64>> {
    let kind = |id| {
        let view = model.print_node(id, last.node(id)?).state_view;
        Some(view.unwrap_or_default().kind().to_owned())
    };
    let takes = |other: &NodeId| {
        let effect = model.effect_of(last, *other, input, &[]);
        effect.is_some_and(|effect| {
            let ghost = &last.environment.ghost;
            let is_refusal = |event| matches!(ghost.answer(event), Some((_, Answer::Refused)));
            let is_refused = effect.events.iter().any(is_refusal);
            effect.failure.is_none() && !is_refused
        })
    };
    let peers = NodeSet::first(model.len()).into_iter();
    let peers = peers.filter(|other| *other != node && kind(*other) == kind(node));
    matches!(input, NodeInput::Call(_)).then(|| peers.filter(takes).map(|id| id.0).collect())
}

/// Describes one action that is taken in `last`, apart from its run.
pub(crate) fn describe_step(model: &DynModel, last: &ModelState, action: &Action) -> Step {
    let is_refining = false;
    Describer { model, is_refining }.step(last, action).0
}

pub(super) fn answer_kind(answer: &Answer<()>) -> AnswerKind {
    match answer {
        Answer::Reply(()) => AnswerKind::Reply,
        Answer::Refused => AnswerKind::Refused,
        Answer::Unknown => AnswerKind::Unknown,
    }
}

pub(crate) fn envelope(sent: &DynEnvelope) -> Envelope {
    Envelope {
        from: sent.from.0,
        to: sent.to.0,
        message: format!("{:?}", sent.message),
    }
}

/// The places from which the outputs of an `effect` come, each once.
///
/// A machine may wrap the message of an inner machine in one of its own, and a seeded bug may
/// change or drop it. So each output is traced to the first origin that it contains, or else to one
/// with the same name.
fn sources(effect: &Effect, origins: &[Origin]) -> Vec<Place> {
    let messages = effect
        .sent
        .iter()
        .map(|sent| (Some(sent.to), &sent.message));
    let events = effect.events.iter().map(|event| (None, event));
    let outputs: Vec<(Option<NodeId>, String)> = messages
        .chain(events)
        .map(|(to, value)| (to, format!("{value:?}")))
        .collect();
    let mut found = BTreeSet::new();
    for (to, text) in &outputs {
        let is_of_other = |origin: &Origin| {
            let mut others = outputs.iter().filter(|(_, other)| other != text);
            others.any(|(_, other)| *other == origin.output)
        };
        let first = |fits: &dyn Fn(&str) -> bool| {
            let mut all = origins.iter();
            all.position(|origin| origin.to == *to && fits(&origin.output) && !is_of_other(origin))
        };
        let is_namesake = |output: &str| name(text).ends_with(&name(output));
        found.extend(first(&|output| text.contains(output)).or_else(|| first(&is_namesake)));
    }
    let mut places = Vec::new();
    for place in found
        .into_iter()
        .map(|at| Place::from(origins[at].location))
    {
        if !places.contains(&place) {
            places.push(place);
        }
    }
    places
}

/// Notes the messages that enter or leave the queues in a step, although no node sends or receives
/// them.
fn add_queue_changes(step: &mut Step, last: &ModelState, next: &ModelState) {
    let mut expected: Vec<Envelope> = last.network.iter().map(|sent| envelope(sent)).collect();
    expected.extend(step.sent());
    let mut take = |wanted: &Envelope| {
        let found = expected.iter().position(|other| other == wanted);
        found.map(|at| expected.remove(at)).is_some()
    };
    if let Some(received) = step.received() {
        take(&received);
    }
    let queued = next.network.iter().map(|sent| envelope(sent));
    step.added = queued.filter(|queued| !take(queued)).collect();
    step.dropped = expected;
}

/// The sender and the receiver of each link that a partition blocks.
pub(super) fn blocked(model: &DynModel, partition: Option<&Partition>) -> Vec<[u64; 2]> {
    let nodes = NodeSet::first(model.len());
    nodes
        .iter()
        .flat_map(|from| nodes.iter().map(move |to| (from, to)))
        .filter(|(from, to)| partition.is_some_and(|partition| partition.blocks(*from, *to)))
        .map(|(from, to)| [from.0, to.0])
        .collect()
}

/// The effects of an action as lines of text, without the comparisons that a trace adds.
pub(crate) fn effects(model: &DynModel, last: &ModelState, action: &Action) -> String {
    let print = |id| Some(model.print_node(id, last.node(id)?));
    let before = action.node().and_then(print);
    let name = match action.node() {
        Some(_) if model.has_members() => "the cluster".to_owned(),
        node => node.map_or_default(|node| node.to_string()),
    };
    text::effects(&of_action(model, last, action), &name, before.as_ref()).join("\n")
}

fn of_action(model: &DynModel, last: &ModelState, action: &Action) -> Step {
    let mut step = match model.input(last, action) {
        Some((node, input)) => of_input(model, last, node, &input, action.outcomes()),
        None => Step::default(),
    };
    step.text = sentence_in(model, last, action);
    step.node = action.node().map(|node| node.0);
    step.kind = match action.plain() {
        Action::Call { client, .. } | Action::Retry { client, .. } => {
            step.client = Some(*client);
            StepKind::Call
        }
        Action::NewCall { .. } => StepKind::Call,
        Action::Crash(node) => {
            let crashed = last.node(*node).and_then(DynNode::crashed);
            step.result = crashed.map(|crashed| Outcome {
                state: model.print_node(*node, &crashed),
                ..Outcome::default()
            });
            StepKind::Crash
        }
        Action::Deliver(sent) if sent.notice.is_some() => StepKind::Notice,
        Action::Deliver(_) => StepKind::Deliver,
        Action::Forge(_) => StepKind::Forge,
        Action::Fire { .. } => StepKind::Timer,
        Action::Restart { .. } => StepKind::Restart,
        Action::Partition(index) => {
            step.blocked = Some(blocked(model, model.faults.partitions.get(*index)));
            StepKind::Partition
        }
        Action::Heal => {
            step.blocked = Some(Vec::new());
            StepKind::Heal
        }
        Action::LiftBounds => StepKind::Heal,
        Action::Reset { .. } | Action::Disconnect(..) => StepKind::Reset,
        Action::Choosing { .. } => unreachable!("a plain action has no outcomes"),
    };
    step
}

fn of_input(
    model: &DynModel,
    last: &ModelState,
    node: NodeId,
    input: &NodeInput<'_>,
    outcomes: &[usize],
) -> Step {
    let effect = model.effect_of(last, node, input, outcomes);
    let (from, value) = match input {
        NodeInput::Boot { .. } => (None, None),
        NodeInput::Call(value) | NodeInput::Timer(value) => (None, Some(*value)),
        NodeInput::Message(sent) => (Some(sent.from.0), Some(&sent.message)),
    };
    Step {
        from,
        input: value.map(|value| format!("{value:?}")),
        result: effect.map(|effect| outcome(model, node, &effect)),
        ..Step::default()
    }
}

/// The effect of a step at a correct node, if that differs from the effect in this model.
pub(super) fn correct_outcome(
    model: &DynModel,
    last: &ModelState,
    node: NodeId,
    input: &NodeInput<'_>,
    outcomes: &[usize],
) -> Option<Outcome> {
    let Conduct { effect, timers } = model.deviation(last, node, input, outcomes)?;
    Some(Outcome {
        timers,
        ..outcome(model, node, &effect)
    })
}

pub(super) fn outcome(model: &DynModel, node: NodeId, effect: &Effect) -> Outcome {
    // On some networks the order and the number of messages matter, so only the consecutive copies
    // of a broadcast are merged.
    let sent = &effect.sent;
    let broadcasts = sent.chunk_by(|one, next| one.message == next.message && one.to < next.to);
    let sent = broadcasts.map(|copies| Sent {
        to: copies.iter().map(|copy| copy.to.0).collect(),
        message: format!("{:?}", copies[0].message),
    });
    Outcome {
        state: model.print_node(node, &effect.after),
        sent: sent.collect(),
        events: effect
            .events
            .iter()
            .map(|event| format!("{event:?}"))
            .collect(),
        timers: model.started_timers(node, effect),
        failure: effect.failure.as_deref().map(failure),
    }
}
