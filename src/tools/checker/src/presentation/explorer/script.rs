//! Replays a [`Recording`] in a playground, which takes every step itself. So a reader can take
//! over anywhere, and can see what the correct code does with the same inputs.

use quorate_checker_core::tooling::{DynModel, Run};
use quorate_drawing::Step;

use crate::action::Action;
use crate::presentation::explorer::offer::key;
use crate::presentation::explorer::recording::{Cue, Recording, Seen, call};
use crate::state::ModelState;
use crate::traces::judged_run::JudgedRun;
use crate::value::fingerprint;

const GO_ON: &str = "The rest of the fair schedule was made for the bug. A playground does not \
    check liveness: go to the last step, and press Play to see how the correct code goes on.";

/// The steps of a recording that a playground could take.
pub(super) struct Script {
    pub(super) steps: JudgedRun,
    /// The index of the first step in which the code does not do what the recorded code did.
    pub(super) correction: Option<usize>,
    /// A sentence that says why the replay has stopped before the end of the recording.
    pub(super) obstacle: Option<String>,
}

/// The code that the playground runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Code {
    /// The code of the recording, so every step must have the recorded effect.
    Recorded,
    /// The same protocol without the recorded bug.
    Correct,
    /// The same protocol with the bug that was switched off in the recording.
    Buggy,
    /// A correct model that may differ from the recorded one in more than the bug.
    OtherModel,
}

impl Script {
    /// Plays the recording in `run`, which is in its initial state.
    pub(super) fn new(recording: &Recording, run: &mut Run, code: Code) -> Self {
        let mut script = Self {
            steps: JudgedRun::new(run.model().clone()),
            correction: None,
            obstacle: None,
        };
        script.obstacle = script.play(recording, run, code).err();
        script
    }

    fn play(&mut self, recording: &Recording, run: &mut Run, code: Code) -> Result<(), String> {
        // A playground that cannot start from boot has already run its prefix.
        let given = run.model().begin().1.len();
        run.resume(run.state().clone());
        for cue in recording.cues.iter().skip(given) {
            // Most playgrounds have no bounds from the start.
            if cue.action == Some(Action::LiftBounds) && !run.is_possible(&Action::LiftBounds) {
                continue;
            }
            let Step { id, text, .. } = &cue.step;
            if id.starts_with('r') && self.correction.is_some() && code != Code::Buggy {
                return Err(GO_ON.to_owned());
            }
            let (action, is_as_recorded) = take(run, cue).map_err(|reason| {
                let place = match code {
                    Code::Recorded => "in a playground",
                    Code::Correct => "without the bug",
                    Code::Buggy => "with the bug",
                    Code::OtherModel => "in this other model",
                };
                let step = text.split(": ").next().unwrap_or_default();
                format!("Step {id}, “{step}”, cannot happen {place}, since {reason}.")
            })?;
            if code == Code::Recorded && !is_as_recorded {
                return Err(format!(
                    "Step {id} has another effect in a playground, which lacks the bounds of the \
                     model that was searched."
                ));
            }
            let changes_timing = code != Code::Recorded && cue.changes_timing;
            if changes_timing || !is_as_recorded {
                self.correction.get_or_insert(self.steps.positions.len());
            }
            self.steps.push(cue.step.clone(), action);
            // The recording would go on to fire the timers at the times that the bug gave them.
            if changes_timing {
                return Err(format!(
                    "The later steps cannot happen without the bug, since step {id} then sets the \
                     timers differently."
                ));
            }
        }
        Ok(())
    }
}

/// Takes the action of a cue, and says whether it has the recorded effect. The error is the reason
/// why the step is not possible.
fn take(run: &mut Run, cue: &Cue) -> Result<(Option<Action>, bool), String> {
    let Some(recorded) = &cue.action else {
        return Ok((None, true));
    };
    let (model, state) = (run.model(), run.state());
    let action = match &cue.call {
        Some(text) => find_call(run, recorded, text),
        None => find(run, recorded),
    };
    let action = action.ok_or_else(|| obstacle(state, cue, recorded))?;

    // A fair schedule does not record the outcomes of its choices, so they are found by the effect.
    let branches = model.branches(state, action).into_iter().map(|branch| {
        let effect = model.effect(state, &branch);
        let seen = effect.map(|(node, effect)| Seen::new(model, node, &effect));
        (branch, seen == cue.effect)
    });
    let (branch, is_as_recorded) = branches
        .rev()
        .max_by_key(|(branch, fits)| (*fits, branch.outcomes() == recorded.outcomes()))
        .ok_or("the node cannot take this input")?;
    if let Some(words) = broken_assumption(model, state, &branch) {
        return Err(format!("this model assumes that {words}"));
    }
    let next = model.apply(state, &branch).unwrap_or_else(|| state.clone());
    run.resume(next);
    Ok((Some(branch), is_as_recorded))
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
    // The values of another model may have other types, and a message another place in its queue.
    let wanted = key(recorded);
    let is_wanted = |action: &Action| action.node() == recorded.node() && key(action) == wanted;
    if matches!(recorded.plain(), Action::Forge(_)) {
        return run.forgeries().into_iter().find(is_wanted);
    }
    // Two messages have one key if their `Debug` leaves out what they differ in.
    let is_other = |action: &Action| fingerprint(action) != fingerprint(recorded.plain());
    run.possible(is_wanted).into_iter().min_by_key(is_other)
}

/// An action that makes the same call at the same node, if possible by the same client.
fn find_call(run: &Run, recorded: &Action, text: &str) -> Option<Action> {
    let calls = run.possible(|action| {
        action.node() == recorded.node()
            && call(run.model(), run.state(), action).is_some_and(|made| made == text)
    });
    calls
        .into_iter()
        .min_by_key(|action| key(action) != key(recorded))
}

/// The reason why a model does not offer the `recorded` action of a cue.
fn obstacle(state: &ModelState, cue: &Cue, recorded: &Action) -> &'static str {
    let recorded = recorded.plain();
    let mut deliveries = state.network.iter().cloned().map(Action::Deliver);
    if state.environment.failure.is_some() {
        "a node has failed"
    } else if cue.call.is_some() {
        "no client can make this call now"
    } else if deliveries.any(|delivery| key(&delivery) == key(recorded)) {
        "the message cannot arrive yet"
    } else if matches!(recorded, Action::Deliver(_)) {
        "no such message is in flight"
    } else if matches!(recorded, Action::Fire { .. }) {
        "no such timer can fire"
    } else {
        "this cluster has no such fault now"
    }
}
