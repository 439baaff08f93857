//! A counterexample as a list of *cues*, the recorded steps that a playground can replay: its
//! prefix (the fixed first steps), its own steps, and the fair suffix (the fair schedule once
//! faults end) with which it may end.
//!
//! A playground is another model than the one that was searched, and may even run other code. So a
//! cue names its action by content, and says which effect that action has had in the recorded run.

use quorate_checker_core::tooling::{Cause, DynModel, Effect, Log, NodeInput, sentence_in};
use quorate_drawing::{Counterexample, Node, Step};
use quorate_machine::NodeId;

use crate::Network;
use crate::action::Action;
use crate::state::ModelState;
use crate::traces::counterexample::network_step;
use crate::traces::judged_run::JudgedRun;
use crate::traces::members::{MemberRun, Move};
use crate::value::fingerprint;

/// A run, ready to be replayed.
pub(super) struct Recording {
    pub(super) cues: Vec<Cue>,
    /// The run as its diagram shows it.
    pub(super) run: Counterexample,
}

/// One step of a recording.
#[derive(Default)]
pub(super) struct Cue {
    /// The step's id and sentence, and what it does to the links. A playground has no partitions of
    /// its own, since its page withholds the messages. The id is empty if no diagram has the step.
    pub(super) step: Step,
    /// The action, unless only the network or the clock changes.
    pub(super) action: Option<Action>,
    /// The text of a call, which may be a first attempt here and a retry in another model.
    pub(super) call: Option<String>,
    /// The effect at the node. `None` if no handler runs.
    pub(super) effect: Option<Seen>,
    /// True if the step belongs to a timed cluster, and would start other timers without the bug.
    pub(super) changes_timing: bool,
}

/// The effect of a step, in a form that can be compared between models.
#[derive(PartialEq)]
pub(super) struct Seen {
    node: Node,
    outputs: u64,
}

impl Seen {
    pub(super) fn new(model: &DynModel, node: NodeId, effect: &Effect) -> Self {
        Self {
            node: model.print_node(node, &effect.after),
            outputs: fingerprint(&(&effect.sent, &effect.events)),
        }
    }
}

/// The text of the call that an action makes, if it makes one.
pub(super) fn call(model: &DynModel, state: &ModelState, action: &Action) -> Option<String> {
    let (_, NodeInput::Call(call)) = model.input(state, action)? else {
        return None;
    };
    Some(format!("{call:?}"))
}

impl Recording {
    /// Records a run, of which `run` is the description.
    pub(super) fn new(judged: &JudgedRun, run: &Counterexample) -> Self {
        let (model, path) = (&*judged.model, &judged.path(judged.positions.len()));
        let mut cues = Vec::new();
        let mut state = model.booted();
        for (number, action) in (1..).zip(model.begin().1) {
            cues.push(Cue::of_action(model, &state, &action, format!("p{number}")));
            state = model.apply(&state, &action).unwrap_or(state);
        }
        for position in &judged.positions {
            let step = position.step.clone();
            cues.push(match &position.action {
                Some(action) => {
                    let mut cue = Cue::of_action(model, &state, action, step.id);
                    cue.step.lost_to = step.lost_to;
                    cue
                }
                None => Cue {
                    step,
                    ..Cue::default()
                },
            });
            state = position.state.clone();
        }
        let violated = judged.known.and_then(|name| judged.property(name));
        let log = violated.and_then(|violated| model.log_fair_suffix(&state, violated));
        if let Some(members) = MemberRun::of(model, path, log.as_ref()) {
            cues = of_members(&members);
        } else if let Some(log) = log {
            cues.extend(schedule(model, &log));
        }
        let run = run.drawn().clone();
        for step in run.all_steps() {
            let Some(cue) = cues.iter_mut().find(|cue| cue.step.id == step.id) else {
                continue;
            };
            if cue.action.is_none() {
                cue.step.kind = step.kind;
            }
            cue.step.blocked.clone_from(&step.blocked);
            // An ordered link loses messages only by an action.
            cue.step.drops_all =
                step.drops_all && !matches!(model.chosen_network(), Network::Ordered { .. });
            let mut outcomes = step.result.iter().zip(&step.correct);
            cue.changes_timing =
                run.is_timed && outcomes.any(|(actual, correct)| actual.timers != correct.timers);
        }
        Self { cues, run }
    }
}

/// The cues of a timed cluster, in which each member is a node.
fn of_members(members: &MemberRun) -> Vec<Cue> {
    let cues = members.steps.iter().map(|step| {
        let id = step.id.clone();
        let mut cue = match &step.kind {
            Move::Action(action) => Cue::of_action(&members.model, &step.before, action, id),
            other @ (Move::Tick(_) | Move::Partition(_)) => Cue {
                step: Step {
                    id,
                    ..network_step(other)
                },
                ..Cue::default()
            },
        };
        cue.step.lost_to = step.lost_to.iter().map(|node| node.0).collect();
        cue
    });
    cues.collect()
}

fn schedule(model: &DynModel, log: &Log) -> Vec<Cue> {
    let lift = Cue::of_action(model, &log.last, &Action::LiftBounds, String::new());
    let model = model.for_fair_suffixes();
    let steps = (1..).zip(&log.steps).map(|(number, taken)| {
        let action = match &taken.cause {
            Cause::Action(action) => action.clone(),
            Cause::NewCall(node, call) => Action::NewCall {
                node: *node,
                call: call.clone(),
            },
        };
        Cue::of_action(model, &taken.before, &action, format!("r{number}"))
    });
    [lift].into_iter().chain(steps).collect()
}

impl Cue {
    fn of_action(model: &DynModel, before: &ModelState, action: &Action, id: String) -> Self {
        let is_of_links = matches!(action, Action::Partition(_) | Action::Heal);
        let effect = model.effect(before, action);
        Self {
            step: Step {
                id,
                text: sentence_in(model, before, action),
                ..Step::default()
            },
            action: (!is_of_links).then(|| action.clone()),
            call: call(model, before, action),
            effect: effect.map(|(node, effect)| Seen::new(model, node, &effect)),
            changes_timing: false,
        }
    }
}
