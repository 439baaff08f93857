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
use std::sync::Arc;

use quorate_checker_core::tooling::{DynModel, DynProperty, Run};
use quorate_drawing::{Counterexample, Envelope, Narration, Remark, Step, StepKind, name};
use quorate_machine::NodeId;

use crate::action::Action;
use crate::error::CheckError;
use crate::presentation::explorer::offer::{self, Choice, Offer, key};
use crate::presentation::explorer::recording::Recording;
use crate::presentation::explorer::script::{Code, Position, Script, broken_assumption};
use crate::property::Kind;
use crate::refinement::REFINES;
use crate::state::ModelState;
use crate::traces::counterexample::{describe, describe_step, envelope};
use crate::traces::origin::Source;

/// The most moves of a run. Its address and its diagram grow with each.
const MOVES_MAX: usize = 2000;
/// The id that stands for the state before the first step.
const START: &str = "start";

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
    /// A copy of the playground, in which a run is described while the next move is made.
    model: Arc<DynModel>,
    /// The safety properties, even those that a seeded bug has set aside. The bug's own is first,
    /// unless it is guaranteed only within the bounds that the playground lifts.
    safety: Vec<DynProperty>,
    initial: ModelState,
    /// The ids of the steps with which the playground itself begins.
    given: Vec<String>,
    script: Script,
    /// The remarks on the steps of the script.
    remarks: Vec<Remark>,
    /// The number of steps of the script that the run takes, and the moves after those.
    kept: usize,
    moves: Vec<Move>,
    /// Each message that has been sent in any run, by its key.
    sent: HashMap<String, Envelope>,
}

struct Move {
    word: String,
    position: Position,
    /// The first safety property that is false after the move.
    violated: Option<DynProperty>,
}

/// A played run, apart from its game.
pub(super) struct Played {
    model: Arc<DynModel>,
    /// A safety property, and the number of steps after which it is false: all of them, or else as
    /// few as possible.
    violated: Option<(DynProperty, usize)>,
    /// The steps, each with its action if it has one.
    steps: Vec<(Step, Option<Action>)>,
    remarks: Vec<Remark>,
}

impl Game {
    pub(super) fn new(playground: DynModel, recording: &Recording, code: Code) -> Self {
        // The run of a seeded bug goes on after a refinement violation.
        let set_aside = playground
            .set_aside
            .iter()
            .filter(|property| property.name != REFINES);
        let properties = playground.properties().iter().chain(set_aside);
        let safety = properties.filter(|property| property.kind == Kind::Always);
        let safety = safety.cloned().collect();
        let given = (1..=playground.begin().1.len()).map(|number| format!("p{number}"));
        let mut run = Run::new(playground.clone());
        let initial = run.state().clone();
        let script = Script::new(recording, &mut run, code);
        let mut game = Self {
            run,
            given: given.collect(),
            model: Arc::new(playground),
            safety,
            remarks: remarks(recording, &script, code),
            initial,
            script,
            kept: 0,
            moves: Vec::new(),
            sent: HashMap::new(),
        };
        let first = game.initial.network.iter().map(|sent| envelope(sent));
        game.sent.extend(first.map(|sent| (sent.key(), sent)));
        let mut before = &game.initial;
        for Position { action, state, .. } in &game.script.positions {
            game.sent
                .extend(sent_by(game.run.model(), before, action.as_ref()));
            before = state;
        }
        game
    }

    /// The reason why the run ends before its recording does, unless the reader has ended it.
    pub(super) fn obstacle(&self) -> Option<&str> {
        let is_at_obstacle = self.kept == self.script.positions.len() && self.moves.is_empty();
        self.script.obstacle.as_deref().filter(|_| is_at_obstacle)
    }

    /// The id of the first step in which the correct code does not do what the bug did.
    pub(super) fn correction(&self) -> Option<&str> {
        Some(&self.script.positions[self.script.correction?].step.id)
    }

    /// Goes to the run that follows the recording up to the step `from`, or as far as it can, and
    /// then makes those of the `moves` that are possible.
    pub(super) fn seek(&mut self, from: Option<&str>, moves: &[&str]) -> Result<(), PlayError> {
        let script = &self.script.positions;
        let kept = match from {
            None => script.len(),
            Some(id) if id == self.given.last().map_or(START, String::as_str) => 0,
            Some(id) if id == START || self.given.iter().any(|given| given == id) => {
                let reason = "The model's properties hold only after its prefix.";
                return Err(PlayError::Unreachable(reason.to_owned()));
            }
            Some(id) => match script.iter().position(|position| position.step.id == id) {
                Some(at) => at + 1,
                None if self.script.correction.is_some() => script.len(),
                None => {
                    let reason = self.script.obstacle.as_deref();
                    let reason = reason.unwrap_or("It has no such step.");
                    return Err(PlayError::Unreachable(reason.to_owned()));
                }
            },
        };
        let known = self.moves.iter().zip(moves);
        let common = known.take_while(|(made, word)| kept == self.kept && made.word == **word);
        let common = common.count();
        self.kept = kept;
        self.moves.truncate(common);
        for word in &moves[common..] {
            match self.make(word) {
                Ok(()) | Err(PlayError::Impossible(_)) => {}
                Err(error) => return Err(error),
            }
        }
        self.run.resume(self.state_after(self.len()).clone());
        Ok(())
    }

    /// The id of the last step that the run has from the recording, and the words of its moves.
    pub(super) fn address(&self) -> (&str, Vec<&str>) {
        let scripted = self.script.positions[..self.kept].iter();
        let ids = self.given.iter().chain(scripted.map(|one| &one.step.id));
        let from = ids.rev().find(|id| !id.is_empty());
        let moves = self.moves.iter().map(|made| made.word.as_str());
        (from.map_or(START, String::as_str), moves.collect())
    }

    fn len(&self) -> usize {
        self.kept + self.moves.len()
    }

    fn positions(&self) -> impl DoubleEndedIterator<Item = &Position> {
        let moves = self.moves.iter().map(|made| &made.position);
        self.script.positions[..self.kept].iter().chain(moves)
    }

    fn state_after(&self, steps: usize) -> &ModelState {
        let position = steps.checked_sub(1).and_then(|at| self.positions().nth(at));
        position.map_or(&self.initial, |position| &position.state)
    }

    /// Makes one more move.
    pub(super) fn make(&mut self, word: &str) -> Result<(), PlayError> {
        if self.moves.len() == MOVES_MAX {
            return Err(PlayError::Full);
        }
        // A run offers no action after a violation, but a reader may want to see what follows.
        self.run.resume(self.state_after(self.len()).clone());
        let (word, mut position) = if word.starts_with(['l', 't', 'x']) {
            let position = Position {
                step: self.network_step(word).ok_or_else(impossible)?,
                action: None,
                state: self.run.state().clone(),
            };
            (word.to_owned(), position)
        } else {
            self.take(word)?
        };
        // The steps of the prefix and of a fair schedule have numbers of their own.
        let number = |position: &Position| position.step.id.split('.').next()?.parse().ok();
        let last: Option<usize> = self.positions().rev().find_map(number);
        position.step.id = (last.unwrap_or(0) + 1).to_string();
        self.run.resume(position.state.clone());
        let violated = self.violated_in(&position.state);
        self.moves.push(Move {
            word,
            position,
            violated,
        });
        Ok(())
    }

    fn violated_in(&self, state: &ModelState) -> Option<DynProperty> {
        let mut safety = self.safety.iter();
        safety
            .find(|one| !self.model.satisfies(one, state))
            .cloned()
    }

    fn take(&mut self, word: &str) -> Result<(String, Position), PlayError> {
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
        let position = Position {
            step: Step::default(),
            state: model
                .apply(before, &action)
                .unwrap_or_else(|| before.clone()),
            action: Some(action),
        };
        Ok((word, position))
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
            let is_read = self.model.faults.byzantine.contains(NodeId(sent.to));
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
        if one.max(other) >= self.model.len() as u64 {
            return None;
        }
        let mut steps = self.positions().rev().map(|position| &position.step);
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
        let Position { step, action, .. } = &self.moves.last()?.position;
        let (model, before) = (self.run.model(), self.state_after(self.len() - 1));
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
        Offer::new(&self.run, &self.safety)
    }

    pub(super) fn forgeries(&self) -> Vec<Choice> {
        offer::forgeries(&self.run)
    }

    pub(super) fn played(&self) -> Played {
        let at_takeover = self.violated_in(self.state_after(self.kept));
        let after_moves = self.moves.iter().map(|made| made.violated.clone());
        let verdicts: Vec<_> = [at_takeover]
            .into_iter()
            .chain(after_moves)
            .zip(self.kept..)
            .collect();
        let mut last_then_all = verdicts.last().into_iter().chain(&verdicts);
        let script = &self.script.positions;
        let left_out: BTreeSet<_> = script[self.kept..].iter().map(|one| &one.step.id).collect();
        let mut remarks = self.remarks.clone();
        remarks.retain(|remark| !left_out.contains(&remark.step));
        let steps = self
            .positions()
            .map(|one| (one.step.clone(), one.action.clone()));
        Played {
            model: Arc::clone(&self.model),
            violated: last_then_all.find_map(|(one, steps)| Some((one.clone()?, *steps))),
            steps: steps.collect(),
            remarks,
        }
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
    let count = script.correction.unwrap_or(script.positions.len());
    let (alike, others) = script.positions.split_at(count);
    let is_alike = |remark: &&Remark| alike.iter().any(|one| one.step.id == remark.step);
    let text = match code {
        Code::Recorded | Code::Correct => "Here the correct code acts otherwise than the bug.",
        Code::OtherModel => "Here this model departs from the counterexample.",
    };
    let departure = others.first().map(|position| Remark {
        step: position.step.id.clone(),
        text: text.to_owned(),
    });
    told.filter(is_alike).cloned().chain(departure).collect()
}

impl Played {
    /// Describes the actions of the run as a path of the playground, which a replay can follow.
    pub(super) fn as_path(&self, protocol: &str) -> Counterexample {
        self.first_steps(protocol, self.steps.len())
    }

    fn first_steps(&self, protocol: &str, count: usize) -> Counterexample {
        let at_end = self.violated.as_ref().filter(|(_, steps)| *steps == count);
        let violated = at_end.map(|(property, _)| property);
        let widened = violated.map(|property| self.model.with_property(property));
        let model = widened.as_ref().unwrap_or(&self.model);
        let name = violated.map(|property| property.name);
        let actions = self.steps[..count]
            .iter()
            .filter_map(|(_, one)| one.clone());
        describe(
            protocol,
            model,
            name,
            &actions.collect::<Vec<_>>(),
            Source::Given,
        )
    }

    /// Describes the run with the ids that its steps have on the page, and with the steps of the
    /// network among them.
    pub(super) fn describe(self, protocol: &str) -> Counterexample {
        let mut run = self.as_path(protocol);
        let mut moment = "in a playground".to_owned();
        if let Some(&(_, count)) = self.violated.as_ref().filter(|_| run.property.is_none()) {
            // A crash, for example, may have ended the violation, but does not undo it.
            let earlier = self.first_steps(protocol, count);
            run.property = earlier.property;
            run.witnesses = earlier.witnesses;
            run.findings = earlier.findings;
            run.cause = earlier.cause;
            let last = self.steps[..count].last();
            moment = last.map_or("at first".into(), |(step, _)| {
                format!("after step {}", step.id)
            });
        }
        let mut described = std::mem::take(&mut run.steps).into_iter();
        let mut ids = HashMap::new();
        for (own, action) in self.steps {
            let step = match action.and_then(|_| described.next()) {
                Some(step) => {
                    ids.insert(step.id.clone(), own.id.clone());
                    Step {
                        id: own.id,
                        blocked: own.blocked,
                        drops_all: own.drops_all,
                        lost_to: own.lost_to,
                        ..step
                    }
                }
                None => own,
            };
            run.steps.extend((!step.id.is_empty()).then_some(step));
        }
        // The boot of a timed cluster comes before its prefix, and has the number 0.
        let last_of_prefix = run.steps.iter().rposition(|step| step.id.starts_with('p'));
        let prefix = run.steps.drain(..last_of_prefix.map_or(0, |at| at + 1));
        run.prefix.extend(prefix);
        let of_witnesses = run.witnesses.iter_mut().flat_map(|one| &mut one.step);
        let of_requests = run.requests.iter_mut().flat_map(|request| {
            let answer = request.answer.iter_mut().map(|answer| &mut answer.event);
            answer
                .chain([&mut request.call])
                .map(|moment| &mut moment.step)
        });
        for id in of_witnesses.chain(of_requests).chain(&mut run.cause) {
            if let Some(own) = ids.get(id) {
                own.clone_into(id);
            }
        }
        run.headline = match &run.property {
            Some(property) => format!("\"{}\" is violated {moment}", property.name),
            None => "This run ends in a safe state".to_owned(),
        };
        run.narration = Some(Narration {
            remarks: self.remarks,
            ..Narration::default()
        });
        run
    }
}
