//! "Show me": plays a [`Recording`] in a playground, which takes every step itself. So a viewer can
//! take over anywhere, and can see what the correct code does with the same inputs.
//!
//! A *cue* is one recorded step. A *coin* is the number that decides the random choices of a step.

use quorate_checker_core::tooling::{DynModel, DynProperty, Run};
use serde::Serialize;

use crate::action::Action;
use crate::presentation::explorer::playground::recording::{Cue, Deed, Recording, Seen, Words};
use crate::presentation::explorer::playground::view::{self, key};
use crate::state::ModelState;

const GO_ON: &str = "Press Play to see how the cluster goes on.";

/// The steps that the page is to take from the playground's initial state.
#[derive(Serialize)]
pub(super) struct Show {
    pub(super) steps: Vec<Step>,
    /// The sentences that follow the last step.
    ending: Vec<String>,
    /// False if the playground could not follow the recording to its end.
    pub(super) is_whole: bool,
    /// The safety properties that are false in some state of the replay.
    violated: Vec<&'static str>,
}

#[derive(Default, Serialize)]
pub(super) struct Step {
    #[serde(flatten)]
    words: Words,
    /// True in the first step in which the correct code does not do what the recorded bug did.
    is_correction: bool,
    /// The action, unless only the network or the clock changes, and the coin that gives it its
    /// outcomes.
    key: Option<String>,
    coin: usize,
    /// The message that the action delivers. The page launches it again if it is a duplicate.
    message: Option<serde_json::Value>,
    /// As in [`Deed::Network`].
    blocked: Option<Vec<[u64; 2]>>,
    loses: bool,
}

/// The code that the playground runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Code {
    /// The code of the recording, so every step must have the recorded effect.
    Recorded,
    /// The same protocol without the recorded bug.
    Correct,
    /// A correct model that may differ from the recorded one in more than the bug.
    OtherModel,
}

impl Show {
    /// Plays the recording in `run`, which is in its initial state.
    pub(super) fn new(
        recording: &Recording,
        run: &mut Run,
        safety: &[DynProperty],
        code: Code,
    ) -> Self {
        let mut show = Self {
            steps: Vec::new(),
            ending: Vec::new(),
            is_whole: false,
            violated: Vec::new(),
        };
        // A playground that cannot start from boot has already run its prefix.
        let given = run.model().begin().1.len();
        let mut has_deviated = false;
        show.note_violations(run, safety);
        for cue in recording.cues.iter().skip(given) {
            // Most playgrounds have no bounds from the start.
            if matches!(cue.deed, Deed::Action(Action::LiftBounds))
                && !run.is_possible(&Action::LiftBounds)
            {
                continue;
            }
            let Words { id, sentence, .. } = &cue.words;
            let (mut step, is_as_recorded) = match take(run, cue) {
                Ok((_, false)) if code == Code::Recorded => {
                    show.ending.push(format!(
                        "The show stops before step {id}, “{sentence}”, which has another effect \
                         here: a playground lacks the bounds of the model that was searched."
                    ));
                    return show;
                }
                Ok(taken) => taken,
                Err(reason) => {
                    let place = match code {
                        Code::Recorded => "in a playground",
                        Code::Correct => "without the bug",
                        Code::OtherModel => "in this other model",
                    };
                    show.ending.push(format!(
                        "Step {id} cannot happen {place}, since {reason}: “{sentence}”."
                    ));
                    return show;
                }
            };
            let changes_timing = code == Code::Correct && cue.words.changes_timing;
            step.is_correction = (changes_timing || !is_as_recorded) && !has_deviated;
            if !step.is_correction && code != Code::Recorded {
                step.words.mistake.clear();
            }
            has_deviated |= !is_as_recorded;
            // The narration tells the run with the bug.
            if has_deviated && !id.is_empty() {
                step.words.remarks.clear();
            }
            show.steps.push(step);
            show.note_violations(run, safety);
            // The recording would go on to fire the timers at the times that the bug gave them.
            if changes_timing {
                show.ending.push(format!(
                    "The later steps cannot happen without the bug, since step {id} then sets the \
                     timers differently. {GO_ON}"
                ));
                return show;
            }
        }
        show.is_whole = true;
        show.ending = match code {
            Code::Recorded => ending_with_bug(recording),
            Code::Correct | Code::OtherModel => {
                ending_without_bug(recording, safety, &show.violated)
            }
        };
        show
    }

    fn note_violations(&mut self, run: &Run, safety: &[DynProperty]) {
        for property in safety {
            let is_known = self.violated.contains(&property.name);
            if !is_known && !run.model().satisfies(property, run.state()) {
                self.violated.push(property.name);
            }
        }
    }
}

fn ending_with_bug(recording: &Recording) -> Vec<String> {
    let Some(property) = &recording.run.property else {
        return Vec::new();
    };
    let mut sentences = Vec::new();
    if recording.left_out > 0 {
        let count = recording.left_out;
        sentences.push(format!(
            "The schedule has {count} more steps, which are not played."
        ));
    }
    sentences.push(format!("“{}” is violated.", property.name));
    sentences.extend(Some(property.labelled_meaning()).filter(|sentence| !sentence.is_empty()));
    sentences.extend(recording.evidence.iter().cloned());
    sentences
}

fn ending_without_bug(
    recording: &Recording,
    safety: &[DynProperty],
    violated: &[&str],
) -> Vec<String> {
    let verdict = match violated.first() {
        None => "Without the bug, the same steps violate none of the listed properties.".to_owned(),
        Some(name) => format!("Even without the bug, these steps violate “{name}”."),
    };
    let run = &recording.run;
    let is_checked = |name: &str| safety.iter().any(|property| property.name == name);
    let advice = match &run.property {
        Some(property) if !is_checked(&property.name) => Some(format!(
            "A playground does not check “{}”. {GO_ON}",
            property.name
        )),
        Some(_) | None => run.fair_suffix.is_some().then(|| GO_ON.to_owned()),
    };
    [verdict].into_iter().chain(advice).collect()
}

/// Takes the step of a cue, and says whether it has the recorded effect. The error is the reason
/// why the step is not possible.
fn take(run: &mut Run, cue: &Cue) -> Result<(Step, bool), String> {
    let mut step = Step {
        words: cue.words.clone(),
        ..Step::default()
    };
    let (model, state) = (run.model(), run.state());
    let (action, outcomes) = match &cue.deed {
        Deed::Network { blocked, loses } => {
            step.blocked = Some(blocked.clone());
            step.loses = *loses;
            return Ok((step, true));
        }
        Deed::Tick => return Ok((step, true)),
        Deed::Action(recorded) => (find(run, recorded), recorded.outcomes()),
        Deed::Call { text, action } => (find_call(run, action, text), action.outcomes()),
    };
    let action = action.ok_or_else(|| obstacle(state, &cue.deed))?;

    // A fair schedule does not record the outcomes of its choices, so they are found by the effect.
    let is_as_recorded = |action: &Action| {
        let effect = model.effect(state, action);
        effect.map(|(node, effect)| Seen::new(model, node, &effect)) == cue.effect
    };
    let branches = model.branches(state, action.clone());
    let best = branches
        .iter()
        .enumerate()
        .rev()
        .max_by_key(|(_, branch)| (is_as_recorded(branch), branch.outcomes() == outcomes));
    let (coin, branch) = best.ok_or("the node cannot take this input")?;
    if let Some(words) = broken_assumption(model, state, branch) {
        return Err(format!("this model assumes that {words}"));
    }
    let is_as_recorded = is_as_recorded(branch);
    let next = model.apply(state, branch).unwrap_or_else(|| state.clone());
    run.resume(next);
    step.key = Some(key(&action));
    step.coin = coin;
    if let Action::Deliver(sent) = &action {
        step.message = Some(view::message(sent));
    }
    Ok((step, is_as_recorded))
}

/// The words of the model's assumption, if the model withholds the action for its sake.
pub(super) fn broken_assumption(
    model: &DynModel,
    state: &ModelState,
    action: &Action,
) -> Option<&'static str> {
    let words = model.assumption.as_ref()?.words;
    (model.follow(state, action).is_some() && model.apply(state, action).is_none()).then_some(words)
}

fn find(run: &Run, recorded: &Action) -> Option<Action> {
    let wanted = key(recorded);
    let is_wanted = |action: &Action| key(action) == wanted;
    if matches!(recorded.plain(), Action::Forge(_)) {
        return run.forgeries().into_iter().find(is_wanted);
    }
    run.possible(is_wanted).into_iter().next()
}

/// An action that makes the same call at the same node, if possible by the same client.
fn find_call(run: &Run, recorded: &Action, text: &str) -> Option<Action> {
    let calls = run.possible(|action| {
        action.node() == recorded.node()
            && view::call(run.model(), run.state(), action).is_some_and(|call| call == text)
    });
    calls
        .into_iter()
        .min_by_key(|call| key(call) != key(recorded))
}

/// The reason why a model does not offer an action.
fn obstacle(state: &ModelState, deed: &Deed) -> &'static str {
    if state.environment.failure.is_some() {
        return "a node has failed";
    }
    let action = match deed {
        Deed::Action(action) => action.plain(),
        Deed::Call { .. } | Deed::Network { .. } | Deed::Tick => {
            return "no client can make this call now";
        }
    };
    if let Action::Deliver(sent) = action {
        let mut in_flight = state.network.iter().map(view::message_key);
        if in_flight.any(|envelope| envelope == view::message_key(sent)) {
            "the message cannot arrive yet"
        } else {
            "no such message is in flight"
        }
    } else if matches!(action, Action::Fire { .. }) {
        "no such timer can fire"
    } else {
        "this cluster has no such fault now"
    }
}
