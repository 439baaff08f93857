//! A run that a reader continues by hand, in the *playground* of its model: a copy without bounds.
//!
//! A played run is some first steps of a recording, and then the reader's *moves*. Each move is a
//! step with a number, and has a word in the page's address:
//!
//! | word | move |
//! |---|---|
//! | `KEY` or `KEY_COIN` | the action with that [key]; the number `COIN` decides its random choices |
//! | `lKEY` | the network loses that message |
//! | `tKEY` | the network has that message twice |
//! | `x0-2` | the link between n0 and n2 is cut, or heals |
//!
//! A model lets any message be late, lost or repeated. So the last three change no state of the
//! model, and only tell the page what to deliver.

use std::collections::{BTreeSet, HashMap};

use quorate_checker_core::tooling::{DynModel, Run};
use quorate_drawing::{Counterexample, Envelope, Remark, Step, StepKind, name};
use quorate_machine::NodeId;

use crate::action::Action;
use crate::error::CheckError;
use crate::presentation::explorer::next_steps::{NextSteps, Way};
use crate::presentation::explorer::offer::{self, Choice, Offer, key};
use crate::presentation::explorer::recording::Recording;
use crate::presentation::explorer::script::{Code, Script, broken_assumption};
use crate::state::ModelState;
use crate::traces::counterexample::{describe_step, envelope};
use crate::traces::judged_run::{JudgedRun, Position, START};

/// The most moves of a run. Its address and its diagram grow with each.
const MOVES_MAX: usize = 2000;

/// The reason why a request of the page gets no answer.
#[derive(Debug, thiserror::Error)]
pub(super) enum PlayError {
    #[error("this model has no such path")]
    UnknownAddress,
    #[error("{0}")]
    Impossible(String),
    #[error("this run has {MOVES_MAX} moves, and takes no more: save it, and go back")]
    Full,
    #[error("this run cannot be taken over here. {0}")]
    Unreachable(String),
    #[error("there is no correct model in which a bug could be switched off here")]
    NoCorrectModel,
    #[error(transparent)]
    Invalid(#[from] CheckError),
    #[error("stateright's Explorer does not answer: {0}")]
    NoExplorer(#[from] std::io::Error),
}

/// A playground, with the run that was last asked for. The next one usually has one more move.
pub(super) struct Game {
    run: Run,
    script: Script,
    /// The number of steps of the script that the run takes, and the words of the moves after those.
    kept: usize,
    moves: Vec<String>,
    /// Those steps and moves.
    pub(super) played: JudgedRun,
    /// Each message that has been sent in any run, by its key.
    sent: HashMap<String, Envelope>,
}

impl Game {
    pub(super) fn new(playground: DynModel, recording: &Recording, code: Code) -> Self {
        let mut run = Run::new(playground);
        let first = run.state().network.iter().map(|sent| envelope(sent));
        let mut sent: HashMap<_, _> = first.map(|sent| (sent.key(), sent)).collect();
        let mut script = Script::new(recording, &mut run, code);
        script.steps.remarks = remarks(recording, &script, code);
        for (before, Position { action, .. }) in script.steps.positions.iter().enumerate() {
            let before = &script.steps.after(before).state;
            sent.extend(sent_by(run.model(), before, action.as_ref()));
        }
        Self {
            run,
            kept: script.steps.positions.len(),
            moves: Vec::new(),
            played: script.steps.clone(),
            script,
            sent,
        }
    }

    /// The reason why the run ends before its recording does, unless the reader has ended it.
    pub(super) fn obstacle(&self) -> Option<&str> {
        let is_at_obstacle =
            self.kept == self.script.steps.positions.len() && self.moves.is_empty();
        self.script.obstacle.as_deref().filter(|_| is_at_obstacle)
    }

    /// The id of the first step in which the code does not do what the recorded code did.
    pub(super) fn correction(&self) -> Option<&str> {
        Some(&self.script.steps.positions[self.script.correction?].step.id)
    }

    /// Goes to the run that follows the recording up to the step `from`, or as far as it can, and
    /// then makes those of the `moves` that are possible.
    pub(super) fn seek(&mut self, from: Option<&str>, moves: &[&str]) -> Result<(), PlayError> {
        let script = &self.script.steps;
        let all = script.positions.len();
        let kept = match from.map(|id| (id, script.steps_up_to(id))) {
            None => all,
            Some((_, Some(steps))) => steps,
            Some((id, None)) => {
                let has_prefix = script.after(0).step.id != START;
                if has_prefix && (id == START || id.starts_with('p')) {
                    let reason = "The model's properties hold only after its prefix.";
                    return Err(PlayError::Unreachable(reason.to_owned()));
                } else if self.script.correction.is_none() {
                    let reason = self.script.obstacle.as_deref();
                    let reason = reason.unwrap_or("It has no such step.");
                    return Err(PlayError::Unreachable(reason.to_owned()));
                }
                all
            }
        };
        if kept != self.kept {
            let (taken, rest) = script.positions.split_at(kept);
            let left_out: BTreeSet<_> = rest.iter().map(|one| &one.step.id).collect();
            let remarks = script.remarks.iter();
            let remarks = remarks.filter(|remark| !left_out.contains(&remark.step));
            self.played.remarks = remarks.cloned().collect();
            self.played.positions = taken.to_vec();
            self.kept = kept;
            self.moves.clear();
        }
        let known = self.moves.iter().zip(moves);
        let common = known.take_while(|(made, word)| made == *word).count();
        self.moves.truncate(common);
        self.played.positions.truncate(kept + common);
        for word in &moves[common..] {
            match self.make(word) {
                Ok(()) | Err(PlayError::Impossible(_)) => {}
                Err(error) => return Err(error),
            }
        }
        self.resume();
        Ok(())
    }

    /// The id of the last step that the run has from the recording, and the words of its moves.
    pub(super) fn address(&self) -> (&str, &[String]) {
        let mut ids = (0..=self.kept)
            .rev()
            .map(|steps| &self.played.after(steps).step.id);
        let from = ids.find(|id| !id.is_empty());
        (from.map_or(START, String::as_str), &self.moves)
    }

    /// A run offers no action after a violation, but a reader may want to see what follows.
    fn resume(&mut self) {
        self.run.resume(self.played.last().state.clone());
    }

    /// Makes one more move.
    pub(super) fn make(&mut self, word: &str) -> Result<(), PlayError> {
        if self.moves.len() == MOVES_MAX {
            return Err(PlayError::Full);
        }
        self.resume();
        let (word, mut step, action) = if word.starts_with(['l', 't', 'x']) {
            let step = self.network_step(word).ok_or_else(impossible)?;
            (word.to_owned(), step, None)
        } else {
            let (word, action) = self.take(word)?;
            (word, Step::default(), Some(action))
        };
        // The steps of the prefix and of a fair schedule have numbers of their own.
        let number = |position: &Position| position.step.id.split('.').next()?.parse().ok();
        let last: Option<usize> = self.played.positions.iter().rev().find_map(number);
        step.id = last.unwrap_or(0).saturating_add(1).to_string();
        self.played.push(step, action);
        self.moves.push(word);
        self.resume();
        Ok(())
    }

    fn take(&mut self, word: &str) -> Result<(String, Action), PlayError> {
        let (wanted, coin) = word.split_once('_').unwrap_or((word, "0"));
        let coin: usize = coin.parse().map_err(|_| impossible())?;
        let link = self.sent.get(wanted).map(|sent| (sent.from, sent.to));
        // The key of a message is a hash of its `Debug` text, which is slow to make. So messages on
        // other links than the wanted one are ruled out first.
        let is_wanted = |action: &Action| {
            let is_elsewhere = matches!(action, Action::Deliver(sent)
                if sent.notice.is_none() && Some((sent.from.0, sent.to.0)) != link);
            !is_elsewhere && key(action) == wanted
        };
        // Of several messages that print alike, one that has not arrived yet is meant.
        let alike = self.run.possible(is_wanted).into_iter();
        let action = alike.min_by_key(|action| !self.run.has_effect(action));
        let action = action.or_else(|| self.run.forgeries().into_iter().find(is_wanted));
        let (model, before) = (self.run.model(), self.run.state());
        let mut branches = model.branches(before, action.ok_or_else(impossible)?);
        let coin = coin.checked_rem(branches.len()).ok_or_else(impossible)?;
        let action = branches.swap_remove(coin);
        if let Some(words) = broken_assumption(model, before, &action) {
            let reason = format!("this model assumes that {words}, and so withholds that step");
            return Err(PlayError::Impossible(reason));
        }
        self.sent.extend(sent_by(model, before, Some(&action)));
        let word = match coin {
            0 => wanted.to_owned(),
            _ => format!("{wanted}_{coin}"),
        };
        Ok((word, action))
    }

    fn network_step(&self, word: &str) -> Option<Step> {
        let (letter, rest) = word.split_at(1);
        if letter == "x" {
            let (one, other) = rest.split_once('-')?;
            return self.toggle_link(one.parse().ok()?, other.parse().ok()?);
        }
        let sent = self.sent.get(rest)?;
        let mut step = Step {
            kind: StepKind::Network,
            text: format!("n{}→n{} {} is ", sent.from, sent.to, name(&sent.message)),
            ..Step::default()
        };
        if letter == "l" {
            let is_read = self.run.model().faults.byzantine.contains(NodeId(sent.to));
            step.text += if is_read {
                "read by the adversary"
            } else {
                "lost"
            };
            step.dropped.push(sent.clone());
        } else {
            step.text += "duplicated";
            step.added.push(sent.clone());
        }
        Some(step)
    }

    fn toggle_link(&self, one: u64, other: u64) -> Option<Step> {
        if one.max(other) >= self.run.model().len() as u64 {
            return None;
        }
        let mut steps = self.played.positions.iter().rev().map(|one| &one.step);
        let mut blocked = steps
            .find_map(|step| step.blocked.clone())
            .unwrap_or_default();
        let lanes = [[one, other], [other, one]];
        let (kind, fate) = if blocked.iter().any(|lane| lanes.contains(lane)) {
            blocked.retain(|lane| !lanes.contains(lane));
            (StepKind::Heal, "heals")
        } else {
            blocked.extend(lanes);
            (StepKind::Partition, "is cut")
        };
        Some(Step {
            kind,
            text: format!("the link between n{one} and n{other} {fate}"),
            blocked: Some(blocked),
            ..Step::default()
        })
    }

    /// The last move as a run of its own, and the keys of the timers that it starts anew.
    pub(super) fn last_move(&self) -> Option<(Counterexample, Vec<String>)> {
        let Position { step, action, .. } = self.played.positions.last()?;
        let before = &self.played.after(self.played.positions.len() - 1).state;
        let model = self.run.model();
        let mut step = step.clone();
        let mut timers = Vec::new();
        if let Some(action) = action {
            let id = step.id;
            step = Step {
                id,
                ..describe_step(model, before, action)
            };
            timers.push(key(action));
            if let Some((node, effect)) = model.effect(before, action) {
                let set = effect.timers.iter().cloned();
                timers.extend(set.map(|timer| key(&Action::Fire { node, timer })));
            }
        }
        let run = Counterexample {
            nodes: model.print_nodes(before),
            steps: vec![step],
            ..Counterexample::default()
        };
        Some((run, timers))
    }

    pub(super) fn offer(&self) -> Offer {
        Offer::new(&self.run)
    }

    pub(super) fn forgeries(&self) -> Vec<Choice> {
        offer::forgeries(&self.run)
    }

    pub(super) fn next_steps(&self) -> NextSteps {
        let moves = offer::moves(&self.run).into_iter().map(|action| {
            let way = Way::Move(key(&action));
            (action, way)
        });
        NextSteps::new(&self.played, self.played.positions.len(), moves)
    }
}

fn impossible() -> PlayError {
    PlayError::Impossible("this step is not possible now".to_owned())
}

/// The messages that an action sends, with their keys.
fn sent_by(
    model: &DynModel,
    before: &ModelState,
    action: Option<&Action>,
) -> Vec<(String, Envelope)> {
    let effect = action.and_then(|action| model.effect(before, action));
    let sent = effect.iter().flat_map(|(_, effect)| &effect.sent);
    let envelopes = sent.map(|sent| envelope(sent));
    envelopes.map(|sent| (sent.key(), sent)).collect()
}

/// The narration tells the run with the bug, so its remarks end where the correct code departs.
fn remarks(recording: &Recording, script: &Script, code: Code) -> Vec<Remark> {
    let told = recording
        .run
        .narration
        .iter()
        .flat_map(|told| &told.remarks);
    let positions = &script.steps.positions;
    let (alike, others) = positions.split_at(script.correction.unwrap_or(positions.len()));
    let is_alike = |remark: &&Remark| alike.iter().any(|one| one.step.id == remark.step);
    let text = match code {
        Code::Recorded | Code::Correct => "Here the correct code acts otherwise than the bug.",
        Code::Buggy => "Here the bug acts otherwise than the correct code.",
        Code::OtherModel => "Here this model departs from the counterexample.",
    };
    let departure = others.first().map(|position| Remark {
        step: position.step.id.clone(),
        text: text.to_owned(),
    });
    told.filter(is_alike).cloned().chain(departure).collect()
}
