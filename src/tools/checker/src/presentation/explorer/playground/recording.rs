//! A counterexample as a list of *cues*, the recorded steps that a playground can replay: its
//! prefix (the fixed first steps), its own steps, and the fair suffix (the fair schedule once
//! faults end) with which it may end.
//!
//! A playground is another model than the one that was searched, and may even run other code. So a
//! cue names its action by content, and says which effect that action has had in the recorded run.

use std::fs;
use std::path::Path;

use quorate_checker_core::tooling::{Cause, DynModel, Effect, Log, sentence_in};
use quorate_drawing::diagram::{Charge, Diagram};
use quorate_drawing::{Counterexample, Node, Step};
use quorate_machine::{NodeId, NodeSet};
use serde::Serialize;

use crate::action::{Action, Partition};
use crate::check::{Check, Expected, Violation};
use crate::engine::ignore_progress;
use crate::error::CheckError;
use crate::presentation::explorer::playground::view;
use crate::presentation::export::file_name;
use crate::state::ModelState;
use crate::traces::counterexample::describe;
use crate::traces::members::{MemberRun, Move};
use crate::traces::origin::Source;
use crate::traces::saved_trace;
use crate::value::fingerprint;

/// The most steps of a fair schedule that are played. One that never quiesces has ten thousand.
const SCHEDULE_STEPS_MAX: usize = 300;

/// A run, and the words that go with it.
pub(super) struct Recording {
    pub(super) cues: Vec<Cue>,
    /// The number of steps at the end of the fair schedule that have no cue.
    pub(super) left_out: usize,
    pub(super) run: Counterexample,
    /// The actions of the run, after the prefix.
    path: Vec<Action>,
    /// The sentences that say what is wrong in the end.
    pub(super) evidence: Vec<String>,
}

/// One step of a recording.
pub(super) struct Cue {
    pub(super) words: Words,
    pub(super) deed: Deed,
    /// The effect at the node. `None` if no handler runs.
    pub(super) effect: Option<Seen>,
}

/// The words for one step, as the page gets them. Backticks mark code.
#[derive(Clone, Default, Serialize)]
pub(super) struct Words {
    /// The id that the step has in the trace, such as `p3` for the third step of the prefix. Empty
    /// if it is no step of the trace.
    pub(super) id: String,
    pub(super) sentence: String,
    pub(super) remarks: Vec<String>,
    /// The ways in which the step is wrong. Empty for a correct step.
    pub(super) mistake: Vec<String>,
    /// True if the step is played quickly, as most heartbeats of a timed cluster are.
    pub(super) is_routine: bool,
    /// True if the step belongs to a timed cluster, and would start other timers without the bug.
    #[serde(skip)]
    pub(super) changes_timing: bool,
}

/// The thing that happens in a step.
pub(super) enum Deed {
    /// An action that is no call. Another model knows it by its [key](view::key).
    Action(Action),
    /// A call, which prints as `text`. It may be a first attempt here and a retry in another model.
    Call { action: Action, text: String },
    /// From now on, the page withholds the messages on these links, each given by its sender and
    /// its receiver. It may also lose all messages in flight.
    Network { blocked: Vec<[u64; 2]>, loses: bool },
    /// The clock of a timed cluster ticks.
    Tick,
}

/// The effect of a step, in a form that can be compared between models.
#[derive(PartialEq)]
pub(super) struct Seen {
    node: Node,
    outputs: u64,
}

impl Seen {
    pub(super) fn new(model: &DynModel, node: NodeId, effect: &Effect) -> Self {
        let sent: Vec<String> = effect.sent.iter().map(view::message_key).collect();
        Self {
            node: model.print_node(node, &effect.after),
            outputs: fingerprint(&(sent, &effect.events)),
        }
    }
}

impl Recording {
    /// The counterexample of a seeded bug, or the prefix of a correct model. The counterexample is
    /// searched, unless the folder `traces` has one that still fits. Returns `None` if the search
    /// finds none.
    pub(super) fn of(protocol: &str, check: &Check, traces: Option<&Path>) -> Option<Self> {
        let model = check.model();
        let Expected::Violates { property, .. } = check.expected else {
            return Some(Self::new(protocol, &model, None, &[]));
        };
        let stored = traces.and_then(|traces| {
            let folder = traces.join(file_name(protocol));
            let text = fs::read_to_string(folder.join(file_name(model.name()) + ".txt")).ok()?;
            saved_trace::follow(&model, property, &text)
                .or_else(|| saved_trace::parse(protocol, &model, property, &text))
        });
        if let Some(path) = stored {
            return Some(Self::new(protocol, &model, Some(property), &path));
        }
        let violation = check.violation(protocol, &mut ignore_progress).ok()??;
        Some(Self::of_violation(protocol, &violation))
    }

    pub(super) fn of_violation(protocol: &str, violation: &Violation) -> Self {
        Self::new(
            protocol,
            &violation.model,
            Some(violation.property),
            &violation.path,
        )
    }

    /// Builds the model of the run, which is that of `check` or a copy of it.
    pub(super) fn build_model(&self, check: &Check) -> Result<DynModel, CheckError> {
        let copy = check.model().copy_named(&self.run.model)?;
        Ok(copy.with_forgeries_of(&self.path))
    }

    fn new(protocol: &str, model: &DynModel, property: Option<&str>, path: &[Action]) -> Self {
        let run = describe(protocol, model, property, path, Source::Given);
        let mut cues = Vec::new();
        let mut state = model.booted();
        let actions = model.begin().1.into_iter().chain(path.iter().cloned());
        for (action, step) in actions.zip(run.all_steps()) {
            cues.push(Cue::of_action(model, &state, &action).numbered(step.id.clone()));
            state = model.apply(&state, &action).unwrap_or(state);
        }
        let violated = model
            .properties()
            .iter()
            .find(|declared| Some(declared.name) == property);
        let log = violated.and_then(|violated| model.log_fair_suffix(&state, violated));
        let mut left_out = 0;
        if let Some(members) = MemberRun::of(model, path, log.as_ref()) {
            cues = of_members(&members);
            left_out = members.steps.len() - cues.len();
        } else if let Some((log, suffix)) = log.zip(run.fair_suffix.as_ref()) {
            cues.extend(schedule(model, &log, &suffix.conditions));
            left_out = log.steps.len().saturating_sub(SCHEDULE_STEPS_MAX);
        }
        let diagram = Diagram::of(&run);
        add_words(&mut cues, run.drawn(), &diagram);
        Self {
            cues,
            left_out,
            run,
            path: path.to_vec(),
            evidence: diagram.evidence,
        }
    }
}

/// Gives each cue the remarks and the mistakes of its step in the diagram of the `run`.
fn add_words(cues: &mut [Cue], run: &Counterexample, diagram: &Diagram) {
    let first_of_cycle = run.cycle.map(|number| run.prefix.len() + number - 1);
    for (place, (row, step)) in diagram.rows.iter().zip(run.all_steps()).enumerate() {
        let Some(Cue { words, .. }) = cues.iter_mut().find(|cue| cue.words.id == row.id) else {
            continue;
        };
        if first_of_cycle == Some(place) {
            words
                .remarks
                .push("The steps from here on can repeat forever.".to_owned());
        }
        words.remarks.extend(row.remarks.iter().cloned());
        words.mistake = row
            .mistake
            .iter()
            .map(|phrase| sentence(phrase, step))
            .collect();
        let mut outcomes = step.result.iter().zip(&step.correct);
        words.changes_timing =
            run.is_timed && outcomes.any(|(actual, correct)| actual.timers != correct.timers);
        words.is_routine &=
            row.mistake.is_empty() && row.events.is_empty() && row.change.is_empty();
    }
}

/// The cues of a timed cluster, in which each member is a node.
fn of_members(members: &MemberRun) -> Vec<Cue> {
    let of_search = members
        .steps
        .iter()
        .filter(|step| !step.cluster_id.starts_with('r'));
    let played = members
        .steps
        .iter()
        .take(of_search.count() + SCHEDULE_STEPS_MAX);
    let cues = played.map(|step| {
        let without_action = |deed| Cue {
            words: Words {
                sentence: step.kind.sentence().unwrap_or_default(),
                ..Words::default()
            },
            deed,
            effect: None,
        };
        let mut cue = match &step.kind {
            Move::Action(action) => Cue::of_action(&members.model, &step.before, action),
            Move::Tick(_) => without_action(Deed::Tick),
            Move::Partition(links) => without_action(Deed::Network {
                blocked: links.iter().map(|(from, to)| [from.0, to.0]).collect(),
                loses: false,
            }),
        };
        cue.words.is_routine = matches!(
            step.kind,
            Move::Tick(_) | Move::Action(Action::Deliver(_) | Action::Fire { .. })
        );
        cue.numbered(step.id.clone())
    });
    cues.collect()
}

/// Describes one way in which a step is wrong, with the whole state view of a correct node if that
/// differs.
fn sentence(charge: &Charge, step: &Step) -> String {
    let correct = step
        .correct
        .as_ref()
        .filter(|_| !charge.state_view.is_empty());
    let state_view = correct
        .and_then(|outcome| outcome.state.state_view.as_ref())
        .map(ToString::to_string);
    let items: Vec<String> = state_view
        .into_iter()
        .chain(charge.items.iter().cloned())
        .collect();
    format!("{} {}", charge.text, items.join("; "))
}

/// The cues of a fair schedule, which begins with its `conditions`.
fn schedule(model: &DynModel, log: &Log, conditions: &str) -> Vec<Cue> {
    let mut cues = vec![Cue {
        words: Words {
            sentence: "A fair schedule begins".to_owned(),
            remarks: vec![conditions.to_owned()],
            ..Words::default()
        },
        deed: Deed::Network {
            blocked: blocked(model, log.partition.as_ref()),
            loses: !log.delivers,
        },
        effect: None,
    }];
    cues.push(Cue::of_action(model, &log.last, &Action::LiftBounds));
    let model = model.for_fair_suffixes();
    for (number, taken) in (1..).zip(log.steps.iter().take(SCHEDULE_STEPS_MAX)) {
        let mut cue = match &taken.cause {
            Cause::Action(action) => Cue::of_action(model, &taken.before, action),
            Cause::NewCall(node, call) => {
                let (node, call) = (*node, call.clone());
                Cue::of_action(model, &taken.before, &Action::NewCall { node, call })
            }
        };
        cue.words.remarks.extend(taken.remark.clone());
        cues.push(cue.numbered(format!("r{number}")));
    }
    cues
}

/// The sender and the receiver of each link that a partition blocks.
fn blocked(model: &DynModel, partition: Option<&Partition>) -> Vec<[u64; 2]> {
    let nodes = NodeSet::first(model.len());
    nodes
        .iter()
        .flat_map(|from| nodes.iter().map(move |to| (from, to)))
        .filter(|(from, to)| partition.is_some_and(|partition| partition.blocks(*from, *to)))
        .map(|(from, to)| [from.0, to.0])
        .collect()
}

impl Cue {
    fn of_action(model: &DynModel, before: &ModelState, action: &Action) -> Self {
        let network = |partition| Deed::Network {
            blocked: blocked(model, partition),
            loses: false,
        };
        let deed = if let Some(text) = view::call(model, before, action) {
            let action = action.clone();
            Deed::Call { action, text }
        } else if let Action::Partition(partition) = action {
            network(model.faults.partitions.get(*partition))
        } else if *action == Action::Heal {
            network(None)
        } else {
            Deed::Action(action.clone())
        };
        let effect = model.effect(before, action);
        Self {
            words: Words {
                sentence: sentence_in(model, before, action),
                ..Words::default()
            },
            deed,
            effect: effect.map(|(node, effect)| Seen::new(model, node, &effect)),
        }
    }

    fn numbered(mut self, id: String) -> Self {
        self.words.id = id;
        self
    }
}
