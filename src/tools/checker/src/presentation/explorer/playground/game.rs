//! The states that have been reached in the playground of one model, and the steps between them.
//!
//! A *playground* is the copy of a model that a person steps through in the browser. A *position*
//! is a numbered state that has been reached there, and a *game* holds all positions. A *forgery*
//! is a message from a Byzantine node.

use quorate_checker_core::tooling::{DynModel, DynProperty, Run, sentence_in};
use quorate_drawing::Counterexample;
use serde_json::{Value, json};

use crate::action::Action;
use crate::error::CheckError;
use crate::presentation::explorer::playground::recording::Recording;
use crate::presentation::explorer::playground::show::{Code, Show, broken_assumption};
use crate::presentation::explorer::playground::view::{self, key};
use crate::property::Kind;
use crate::refinement::REFINES;
use crate::state::{DynEnvelope, ModelState};
use crate::traces::counterexample::describe;
use crate::traces::origin::Source;
use crate::value::Shared;

/// The most positions of one game. A page that is left playing must not fill the memory.
const POSITIONS_MAX: usize = 10_000;
/// The most forgeries that are listed for one receiver. An adversary may know many thousands.
const FORGERIES_MAX: usize = 500;

/// The reason why a request of the page gets no answer.
#[derive(Debug, thiserror::Error)]
pub(super) enum PlayError {
    #[error("the playground has no such address")]
    UnknownAddress,
    #[error("the playground has not been in this state: load the page again")]
    UnknownPosition,
    #[error("this step is not possible now")]
    Impossible,
    #[error("this playground is full: save the path, and start over")]
    Full,
    #[error("there is no counterexample to this seeded bug; the command `check` says why")]
    NoCounterexample,
    #[error("the protocol has no correct model in which this bug could be switched off")]
    NoCorrectModel,
    #[error(transparent)]
    Invalid(#[from] CheckError),
    #[error("cannot start the Explorer: {0}")]
    NoExplorer(#[from] std::io::Error),
}

/// A state that has been reached.
struct Position {
    state: ModelState,
    /// The position before this one, and the action that was taken there.
    origin: Option<(usize, Action)>,
}

/// A playground with the tree of its positions. A position keeps its whole state, so that no step
/// has to replay a path.
pub(super) struct Game {
    run: Run,
    /// The safety properties, even those that a seeded bug has set aside. The bug's own is first,
    /// unless it is guaranteed only within the bounds that the playground lifts.
    safety: Vec<DynProperty>,
    /// The states by their numbers. The initial state has the number 0.
    positions: Vec<Position>,
}

impl Game {
    pub(super) fn new(playground: DynModel) -> Self {
        // The run of a seeded bug goes on after a refinement violation.
        let set_aside = playground
            .set_aside
            .iter()
            .filter(|property| property.name != REFINES);
        let properties = playground.properties().iter().chain(set_aside);
        let safety = properties.filter(|property| property.kind == Kind::Always);
        Self {
            safety: safety.cloned().collect(),
            positions: vec![Position {
                state: playground.initial(),
                origin: None,
            }],
            run: Run::new(playground),
        }
    }

    pub(super) fn model(&self) -> &DynModel {
        self.run.model()
    }

    /// The first position in which all nodes have booted, with the messages that they have sent.
    pub(super) fn start(&mut self) -> Result<Value, PlayError> {
        self.make_room();
        let mut position = 0;
        self.resume(position)?;
        // A boot that makes random choices is an action, and no other is possible before it.
        for _ in 0..self.run.state().environment.adversary.unstarted {
            for boot in self.run.possible(|_| true).into_iter().take(1) {
                self.run.take(boot, &mut |count| fastrand::usize(..count));
                position = self.record(position)?;
            }
        }
        self.beginning(position)
    }

    /// The initial position, and the steps by which the page plays a recording from there.
    pub(super) fn show(&mut self, recording: &Recording, code: Code) -> Result<Value, PlayError> {
        self.make_room();
        self.resume(0)?;
        let show = Show::new(recording, &mut self.run, &self.safety, code);
        let mut answer = self.beginning(0)?;
        answer["show"] = json!(show);
        answer["narration"] = json!(recording.run.narration);
        Ok(answer)
    }

    /// Another page may still use the positions, so they are dropped only when few are left.
    fn make_room(&mut self) {
        if self.positions.len() > POSITIONS_MAX - POSITIONS_MAX / 10 {
            self.positions.truncate(1);
        }
    }

    fn beginning(&mut self, position: usize) -> Result<Value, PlayError> {
        let sent: Value = self
            .position(position)?
            .state
            .network
            .iter()
            .map(view::message)
            .collect();
        Ok(json!({
            "view": self.view(position)?,
            "sent": sent,
            "network": self.model().chosen_network(),
            "is_timed": self.model().is_timed(),
        }))
    }

    /// Takes the action with this key, and describes what it does.
    pub(super) fn step(
        &mut self,
        from: usize,
        wanted: &str,
        coin: usize,
    ) -> Result<Value, PlayError> {
        self.resume(from)?;
        let is_wanted = |action: &Action| key(action) == wanted;
        let action = self
            .run
            .possible(is_wanted)
            .into_iter()
            .next()
            .or_else(|| self.run.forgeries().into_iter().find(is_wanted))
            .ok_or(PlayError::Impossible)?;
        let assumed = broken_assumption(self.model(), self.run.state(), &action);
        let outputs = self.run.take(action.clone(), &mut |count| coin % count);
        let position = self.record(from)?;

        let model = self.model();
        let before = &self.positions[from].state;
        let Position { state, origin } = &self.positions[position];
        let taken = origin.as_ref().filter(|_| position != from);
        let emitted = taken.map(|(_, action)| model.events(before, action));
        let events = emitted
            .iter()
            .flatten()
            .map(|(_, event)| view::event(model, event));
        let (sent, lost) = if model.chosen_network().has_queues() {
            queue_changes(before, &action, state)
        } else {
            // A repeated message changes no state, but the page shows it in flight again. One that
            // the model has not taken, such as a message to an unknown node, does not.
            let mut sent = outputs.sent;
            sent.retain(|envelope| state.network.contains(envelope));
            (sent, Vec::new())
        };
        let node = action.node();
        let timers = outputs
            .timers
            .into_iter()
            .filter_map(|timer| Some(key(&Action::Fire { node: node?, timer })));
        let mut sentence = sentence_in(model, before, &action);
        if let Some(words) = assumed.filter(|_| position == from) {
            sentence = format!("This model assumes that {words}, so it withholds: {sentence}");
        }
        let mut answer = json!({
            "sentence": sentence,
            "node": node.map(|id| id.0),
            "call": view::call(model, before, &action).filter(|_| position != from),
            "events": events.collect::<Value>(),
            "sent": sent.iter().map(view::message).collect::<Value>(),
            "lost": lost.iter().map(view::message_key).collect::<Value>(),
            "set": timers.collect::<Value>(),
        });
        answer["view"] = self.view(position)?;
        Ok(answer)
    }

    /// The forgeries that change something, with at most [`FORGERIES_MAX`] for each receiver.
    pub(super) fn forgeries(&mut self, position: usize) -> Result<Value, PlayError> {
        self.resume(position)?;
        let mut counts = vec![0; self.model().len()];
        let mut listed = Vec::new();
        for action in self.run.forgeries() {
            if let Action::Forge(forged) = &action
                && let Some(count) = counts.get_mut(view::index(forged.to))
                && *count < FORGERIES_MAX
                && self.run.has_effect(&action)
            {
                *count += 1;
                let mut message = view::message(forged);
                message["key"] = key(&action).into();
                listed.push(message);
            }
        }
        Ok(listed.into())
    }

    /// The actions that lead to a position.
    pub(super) fn path(&self, position: usize) -> Result<Vec<Action>, PlayError> {
        let mut path = Vec::new();
        let mut at = self.position(position)?;
        while let Some((before, action)) = &at.origin {
            path.push(action.clone());
            at = &self.positions[*before];
        }
        path.reverse();
        Ok(path)
    }

    /// Describes the path to a position, as a counterexample if it ends in an unsafe state.
    pub(super) fn describe(
        &self,
        protocol: &str,
        position: usize,
    ) -> Result<Counterexample, PlayError> {
        let state = &self.position(position)?.state;
        let model = self.model();
        let violated = self
            .safety
            .iter()
            .find(|property| !model.satisfies(property, state));
        let widened = violated.map(|property| model.with_property(property));
        let model = widened.as_ref().unwrap_or(model);
        let name = violated.map(|property| property.name);
        let path = self.path(position)?;
        Ok(describe(protocol, model, name, &path, Source::Given))
    }

    fn position(&self, position: usize) -> Result<&Position, PlayError> {
        self.positions
            .get(position)
            .ok_or(PlayError::UnknownPosition)
    }

    fn resume(&mut self, position: usize) -> Result<(), PlayError> {
        self.run.resume(self.position(position)?.state.clone());
        Ok(())
    }

    /// Numbers the state after the run's one step from the position `from`. A step that has changed
    /// nothing stays at that position.
    fn record(&mut self, from: usize) -> Result<usize, PlayError> {
        let Some(action) = self.run.path.pop() else {
            return Ok(from);
        };
        if self.positions.len() == POSITIONS_MAX {
            return Err(PlayError::Full);
        }
        self.positions.push(Position {
            state: self.run.state().clone(),
            origin: Some((from, action)),
        });
        Ok(self.positions.len() - 1)
    }

    fn view(&mut self, position: usize) -> Result<Value, PlayError> {
        // A run offers no action after a violation, but a person may want to see what follows.
        self.resume(position)?;
        let mut view = view::state(&self.run, &self.safety);
        view["position"] = position.into();
        Ok(view)
    }
}

/// The messages that an action adds to the queues, and those that it loses without delivering them.
fn queue_changes(
    before: &ModelState,
    action: &Action,
    after: &ModelState,
) -> (Vec<Shared<DynEnvelope>>, Vec<Shared<DynEnvelope>>) {
    let mut lost = before.network.to_vec();
    let mut take_out = |wanted: &str| {
        let found = lost
            .iter()
            .position(|envelope| view::message_key(envelope) == wanted);
        found.map(|at| lost.remove(at)).is_some()
    };
    take_out(&key(action));
    let mut sent = after.network.to_vec();
    sent.retain(|envelope| !take_out(&view::message_key(envelope)));
    (sent, lost)
}
