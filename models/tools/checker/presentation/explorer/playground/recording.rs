//! A counterexample as a list of cues, which a playground can play: its prefix, its steps, and the
//! fair schedule with which it may end.
//!
//! A playground is another world than the one that was searched, and may even run other code. So a
//! cue names its action by content, and says which effect that action has had in the recorded run.

use std::fs;
use std::path::Path;

use quorate_checker_core::tooling::{AnyWorld, Cause, Effect, Log, sentence_in};
use quorate_drawing::diagram::{Charge, Diagram};
use quorate_drawing::{Counterexample, Node, Painter, Step};
use quorate_machine::{NodeId, NodeSet};
use serde::Serialize;

use crate::action::{Action, Cut};
use crate::check::{Check, Expected};
use crate::engine::ignore_progress;
use crate::presentation::explorer::playground::view;
use crate::presentation::export::file_name;
use crate::state::WorldState;
use crate::traces::counterexample::describe;
use crate::traces::origin::Source;
use crate::traces::saved_trace;
use crate::value::fingerprint;

/// The most steps of a fair schedule that are played. One that never settles has ten thousand.
const SCHEDULE_STEPS_MAX: usize = 300;

/// A run, and the words that go with it.
pub(super) struct Recording {
    pub(super) cues: Vec<Cue>,
    /// The number of steps at the end of the fair schedule that have no cue.
    pub(super) left_out: usize,
    pub(super) run: Counterexample,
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
    /// The id that the step has in the trace, such as `p3`. Empty if it is no step of the trace.
    pub(super) id: String,
    pub(super) sentence: String,
    pub(super) remarks: Vec<String>,
    /// The faults of the step. Empty unless it is a mistake.
    pub(super) mistake: Vec<String>,
}

/// The thing that happens in a step.
pub(super) enum Deed {
    /// An action that is no call. Another world knows it by its [key](view::key).
    Action(Action),
    /// A call, which prints as `text`. It may be a first attempt here and a retry in another world.
    Call { action: Action, text: String },
    /// From now on, the page withholds the messages on these links, each given by its sender and
    /// its receiver. It may also lose all messages in flight.
    Network { blocked: Vec<[u64; 2]>, loses: bool },
}

/// The effect of a step, in a form that can be compared between worlds.
#[derive(PartialEq)]
pub(super) struct Seen {
    node: Node,
    outputs: u64,
}

impl Seen {
    pub(super) fn new(world: &AnyWorld, node: NodeId, effect: &Effect) -> Self {
        let sent: Vec<String> = effect.sent.iter().map(view::message_key).collect();
        Self {
            node: world.print_node(node, &effect.after),
            outputs: fingerprint(&(sent, &effect.events)),
        }
    }
}

impl Recording {
    /// The counterexample of a seeded bug, or the prefix of a correct world. The counterexample is
    /// searched, unless the folder `traces` has one that still fits. Returns `None` if the search
    /// finds none.
    pub(super) fn of(protocol: &str, check: &Check, traces: Option<&Path>) -> Option<Self> {
        let world = check.world();
        let Expected::Violates { property, .. } = check.expected else {
            return Some(Self::new(protocol, &world, None, &[]));
        };
        let stored = traces.and_then(|traces| {
            let folder = traces.join(file_name(protocol));
            let text = fs::read_to_string(folder.join(file_name(world.name()) + ".txt")).ok()?;
            saved_trace::follow(&world, property, &text)
                .or_else(|| saved_trace::parse(protocol, &world, property, &text))
        });
        let (property, path) = match stored {
            Some(path) => (property, path),
            None => check.violation(&world, &mut ignore_progress)?,
        };
        Some(Self::new(protocol, &world, Some(property), &path))
    }

    fn new(protocol: &str, world: &AnyWorld, property: Option<&str>, path: &[Action]) -> Self {
        let run = describe(protocol, world, property, path, Source::Given);
        let mut cues = Vec::new();
        let mut state = world.booted();
        let actions = world.begin().1.into_iter().chain(path.iter().cloned());
        for (action, step) in actions.zip(run.all_steps()) {
            cues.push(Cue::of_action(world, &state, &action).numbered(step.id.clone()));
            state = world.apply(&state, &action).unwrap_or(state);
        }
        if let Some(first) = run
            .cycle
            .and_then(|it| cues.get_mut(run.prefix.len() + it - 1))
        {
            let remark = "The steps from here on can repeat forever.";
            first.words.remarks.push(remark.to_owned());
        }

        let violated = world
            .properties()
            .iter()
            .find(|it| Some(it.name) == property);
        let log = violated.and_then(|it| world.log_quiet_suffix(&state, it));
        let mut left_out = 0;
        if let Some((log, suffix)) = log.zip(run.quiet_suffix.as_ref()) {
            cues.extend(schedule(world, &log, &suffix.conditions));
            left_out = log.steps.len().saturating_sub(SCHEDULE_STEPS_MAX);
        }

        let Diagram { rows, evidence, .. } = Diagram::of(&run);
        for (row, step) in rows.into_iter().zip(run.all_steps()) {
            if let Some(Cue { words, .. }) = cues.iter_mut().find(|it| it.words.id == row.id) {
                words.remarks.extend(row.remarks);
                let charges = row.mistake.into_iter();
                words.mistake = charges.map(|charge| sentence(charge, step)).collect();
            }
        }
        Self {
            cues,
            left_out,
            run,
            evidence,
        }
    }
}

/// A charge against a step, with the whole picture of a correct node if the ring shows another.
fn sentence(charge: Charge, step: &Step) -> String {
    let states = || step.result.iter().chain(&step.correct).map(|it| &it.state);
    let correct = step.correct.as_ref().filter(|_| !charge.picture.is_empty());
    let picture = correct.map(|it| Painter::new(states()).picture(&it.state).to_string());
    let items: Vec<String> = picture.into_iter().chain(charge.items).collect();
    format!("{} {}", charge.text, items.join("; "))
}

/// The cues of a fair schedule, which begins with its `conditions`.
fn schedule(world: &AnyWorld, log: &Log, conditions: &str) -> Vec<Cue> {
    let mut cues = vec![Cue {
        words: Words {
            sentence: "A fair schedule begins".to_owned(),
            remarks: vec![conditions.to_owned()],
            ..Words::default()
        },
        deed: Deed::Network {
            blocked: blocked(world, log.cut.as_ref()),
            loses: !log.delivers,
        },
        effect: None,
    }];
    cues.push(Cue::of_action(world, &log.last, &Action::LiftBounds));
    let world = world.for_quiet_suffixes();
    for (number, taken) in (1..).zip(log.steps.iter().take(SCHEDULE_STEPS_MAX)) {
        let mut cue = match &taken.cause {
            Cause::Action(action) => Cue::of_action(world, &taken.before, action),
            Cause::NewCall(node, call) => {
                let (node, call) = (*node, call.clone());
                Cue::of_action(world, &taken.before, &Action::NewCall { node, call })
            }
        };
        cue.words.remarks.extend(taken.remark.clone());
        cues.push(cue.numbered(format!("r{number}")));
    }
    cues
}

/// The sender and the receiver of each link that a cut blocks.
fn blocked(world: &AnyWorld, cut: Option<&Cut>) -> Vec<[u64; 2]> {
    let nodes = NodeSet::first(world.len());
    let links = nodes
        .iter()
        .flat_map(|from| nodes.iter().map(move |to| (from, to)));
    let links = links.filter(|(from, to)| cut.is_some_and(|cut| cut.blocks(*from, *to)));
    links.map(|(from, to)| [from.0, to.0]).collect()
}

impl Cue {
    fn of_action(world: &AnyWorld, before: &WorldState, action: &Action) -> Self {
        let network = |cut| Deed::Network {
            blocked: blocked(world, cut),
            loses: false,
        };
        let deed = if let Some(text) = view::call(world, before, action) {
            let action = action.clone();
            Deed::Call { action, text }
        } else if let Action::Cut(cut) = action {
            network(world.faults.cuts.get(*cut))
        } else if *action == Action::Heal {
            network(None)
        } else {
            Deed::Action(action.clone())
        };
        let effect = world.effect(before, action);
        Self {
            words: Words {
                sentence: sentence_in(world, before, action),
                ..Words::default()
            },
            deed,
            effect: effect.map(|(node, effect)| Seen::new(world, node, &effect)),
        }
    }

    fn numbered(mut self, id: String) -> Self {
        self.words.id = id;
        self
    }
}
