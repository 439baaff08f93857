//! The answers to the questions that the page of one model asks about its run.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::Builder;
use std::time::Duration;

use quorate_checker_core::tooling::{DynModel, Switches};
use quorate_drawing::code::{self, Sources};
use quorate_drawing::{Place, html};
use serde_json::{Value, json};
use stateright::Model as _;

use crate::check::{Check, Expected, Suite};
use crate::plain_model::PlainModel;
use crate::presentation::explorer::game::{Game, PlayError};
use crate::presentation::explorer::models;
use crate::presentation::explorer::next_steps::{NextSteps, Way};
use crate::presentation::explorer::recording::Recording;
use crate::presentation::explorer::script::Code;
use crate::presentation::explorer::session::{Path, Session};
use crate::traces::saved_steps;

/// The run that an address names.
pub(super) struct Address<'a> {
    /// The path in the model, as stateright writes it. Empty for that of the session.
    link: &'a str,
    /// The last step of that path's run before the moves. `None` for all its steps.
    from: Option<&'a str>,
    moves: Vec<&'a str>,
    /// True if the seeded bug is switched off. `None` leaves it as the session has it.
    is_fixed: Option<bool>,
    /// The step that a question is about, in a run that is not played. `None` for the last.
    step: Option<&'a str>,
}

impl<'a> Address<'a> {
    /// Reads a path and a query such as `from=7&moves=x0-1.3fa0c211&bug=off`.
    pub(super) fn parse(link: &'a str, query: &'a str) -> Self {
        let value = |name| {
            let mut pairs = query.split('&').filter_map(|pair| pair.split_once('='));
            pairs.find_map(|(key, value)| (key == name && !value.is_empty()).then_some(value))
        };
        Self {
            link,
            from: value("from"),
            moves: value("moves").map_or_else(Vec::new, |moves| moves.split('.').collect()),
            is_fixed: value("bug").map(|position| position == "off"),
            step: value("step"),
        }
    }
}

/// A model in the Explorer, with all that is made for it on demand.
pub(super) struct Page<'a> {
    pub(super) session: Session,
    origin: Option<(&'a Suite, &'a Check)>,
    /// The address of stateright's own server, which serves one model.
    backend: Mutex<Option<SocketAddr>>,
    /// The games with the session's own code, and with the bug switched.
    seats: [Mutex<Option<Seat>>; 2],
}

/// The game of one path.
struct Seat {
    link: String,
    game: Game,
    /// A sentence that says how the playground differs from the one that a reader expects.
    note: Option<String>,
}

impl<'a> Page<'a> {
    pub(super) fn new(session: Session, origin: Option<(&'a Suite, &'a Check)>) -> Self {
        Self {
            session,
            origin,
            backend: Mutex::default(),
            seats: Default::default(),
        }
    }

    /// The address of stateright's server for this model, which the first call starts.
    pub(super) fn backend(&self) -> std::io::Result<SocketAddr> {
        let mut backend = self.backend.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(address) = *backend {
            return Ok(address);
        }
        // stateright takes an address and does not tell which port it got, so a free one is found
        // first.
        let address = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?;
        // stateright would report a liveness violation for a fair suffix that violates safety.
        let model = self
            .session
            .model()
            .clone()
            .without_safety_in_fair_suffixes();
        Builder::new().spawn(move || _ = PlainModel::new(model).checker().serve(address))?;
        for _ in 0..5_000 {
            if TcpStream::connect(address).is_ok() {
                break;
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(*backend.insert(address))
    }

    fn path(&self, address: &Address<'_>) -> Result<Arc<Path>, PlayError> {
        let path = self.session.path(address.link);
        path.ok_or(PlayError::UnknownAddress)
    }

    /// True if the session is of a run that was saved with its bug switched off.
    fn is_fixed(&self) -> bool {
        Switches::named(self.session.model().name()).is_fixed
    }

    fn is_switched(&self, address: &Address<'_>) -> bool {
        address.is_fixed == Some(!self.is_fixed())
    }

    /// False if the run is just the path, which needs no playground.
    fn is_played(&self, address: &Address<'_>) -> bool {
        address.from.is_some() || !address.moves.is_empty() || self.is_switched(address)
    }

    /// The drawing of a run, and its address without the moves that are not possible.
    pub(super) fn run(&self, address: &Address<'_>, sources: &Sources) -> Result<Value, PlayError> {
        let path = self.path(address)?;
        let (mut run, mut answer) = if self.is_played(address) {
            let (played, answer) = self.play(address, |Seat { game, note, .. }| {
                let (from, moves) = game.address();
                let answer = json!({
                    "from": from,
                    "moves": moves,
                    "notes": [note.as_deref(), game.obstacle()],
                    "correction": game.correction(),
                });
                Ok((game.played.clone(), answer))
            })?;
            (played.describe(&path.protocol), answer)
        } else {
            let answer = json!({ "from": null, "moves": [], "notes": [] });
            (path.described().clone(), answer)
        };
        // The summary of a correct model gives its bounds, which a reader may leave.
        if self.origin.is_some() && self.seeded_bug().is_none() {
            run = run.drawn().clone();
            run.summary = format!("a run of {}", path.protocol);
        }
        let declared_at = self.origin.and_then(|(_, check)| check.declared_at);
        let changed = self
            .origin
            .and_then(|(suite, check)| suite.function_changed_by(check));
        // A run that is played by hand has the bug's code only at the steps that it changes.
        let is_marked = run.all_steps().any(|step| step.correct.is_some());
        let bug = declared_at
            .filter(|_| is_marked || !(self.is_played(address) || path.run.model.is_playground()));
        let code = code::Code::of(
            &run,
            sources,
            bug.map(Place::from).as_ref(),
            changed.as_ref(),
        );
        answer["html"] = html::page(&run, &code).into();
        answer["path"] = path.link.as_str().into();
        answer["title"] = self.session.title().into();
        answer["has_bug"] = self.seeded_bug().is_some().into();
        answer["is_bug_on"] = (self.is_fixed() == self.is_switched(address)).into();
        answer["is_switched"] = self.is_switched(address).into();
        answer["is_simulation"] = self.session.model().is_simulation().into();
        Ok(answer)
    }

    /// Makes the last move of an address, and tells what it changes.
    pub(super) fn step(&self, mut address: Address<'_>) -> Result<Value, PlayError> {
        let word = address.moves.pop().ok_or(PlayError::UnknownAddress)?;
        self.play(&address, |Seat { game, .. }| {
            game.make(word)?;
            let (run, timers) = game.last_move().ok_or(PlayError::UnknownAddress)?;
            Ok(json!({
                "move": game.address().1.last(),
                "run": html::Frames::of(&run, &code::Code::default()),
                "restarted": timers,
                "offer": game.offer(),
                "properties": game.played.verdicts(game.played.positions.len(), None),
                "is_violation": game.played.has_new_violation(),
            }))
        })
    }

    pub(super) fn offer(&self, address: &Address<'_>) -> Result<Value, PlayError> {
        self.play(address, |seat| Ok(json!(seat.game.offer())))
    }

    pub(super) fn forgeries(&self, address: &Address<'_>) -> Result<Value, PlayError> {
        self.play(address, |seat| Ok(json!(seat.game.forgeries())))
    }

    /// The number of steps of the path that a question is about. Returns `None` if it is about a
    /// state that only the playground has.
    fn steps_of(&self, path: &Path, address: &Address<'_>) -> Option<usize> {
        match address.step {
            _ if self.is_played(address) => None,
            None => Some(path.run.positions.len()),
            Some(id) => path.steps_up_to(id),
        }
    }

    /// The verdict on every property after a step.
    pub(super) fn properties(&self, mut address: Address<'_>) -> Result<Value, PlayError> {
        let path = self.path(&address)?;
        if let Some(steps) = self.steps_of(&path, &address) {
            return Ok(json!(path.run.verdicts(steps, None)));
        }
        let is_in_suffix = address.step.is_some_and(|id| id.starts_with('r'));
        let expected = path
            .run
            .known
            .filter(|_| is_in_suffix && !self.is_played(&address));
        address.from = address.from.or(address.step);
        self.play(&address, |Seat { game, .. }| {
            Ok(json!(
                game.played.verdicts(game.played.positions.len(), expected)
            ))
        })
    }

    /// The state after a step, and the steps that could follow it.
    pub(super) fn next_steps(&self, mut address: Address<'_>) -> Result<Value, PlayError> {
        let path = self.path(&address)?;
        let model = &path.run.model;
        if let Some(steps) = self
            .steps_of(&path, &address)
            .filter(|_| !model.is_playground())
        {
            let link = path.link_up_to(steps);
            let ways = (0..).map(|index| Way::Path(format!("{link}/{index}")));
            let actions = model.actions(&path.run.after(steps).state).into_iter();
            return Ok(json!(NextSteps::new(&path.run, steps, actions.zip(ways))));
        }
        address.from = address.from.or(address.step);
        self.play(&address, |seat| Ok(json!(seat.game.next_steps())))
    }

    /// A run as the text of a saved counterexample.
    pub(super) fn save(&self, address: &Address<'_>) -> Result<String, PlayError> {
        let path = self.path(address)?;
        let run = if self.is_played(address) {
            &self.play(address, |seat| Ok(seat.game.played.clone()))?
        } else {
            &path.run
        };
        Ok(saved_steps::write(run, &path.protocol))
    }

    /// Replays the run that `address` names in the model's playground, and calls `act` in its last
    /// state.
    fn play<T>(
        &self,
        address: &Address<'_>,
        act: impl FnOnce(&mut Seat) -> Result<T, PlayError>,
    ) -> Result<T, PlayError> {
        let (path, is_switched) = (self.path(address)?, self.is_switched(address));
        // A property that panics leaves the game usable, since each request names its whole run.
        let seat = self.seats[usize::from(is_switched)].lock();
        let mut seat = seat.unwrap_or_else(PoisonError::into_inner);
        let seat = match &mut *seat {
            Some(seat) if seat.link == path.link => seat,
            other => other.insert(self.seat(&path, is_switched)?),
        };
        seat.game.seek(address.from, &address.moves)?;
        act(seat)
    }

    fn seat(&self, path: &Path, is_switched: bool) -> Result<Seat, PlayError> {
        let model = self.session.model().clone();
        let recording = Recording::new(&path.run, path.described());
        let switches = if model.is_playground() {
            Switches::named(model.name())
        } else if model.expects_violation && model.has_other_machines() {
            models::switches_for(&model, &recording)
        } else {
            Switches::default()
        };
        let (playground, note) = if is_switched {
            self.with_bug_switched(path, switches)?
        } else if model.is_playground() {
            (model, None)
        } else {
            let reason = "The counterexample needs the bounds of its model, so they stay in force.";
            let note = switches.has_own_machines.then(|| reason.to_owned());
            (model.playground_with(switches), note)
        };
        let code = match (is_switched, &note) {
            (false, _) => Code::Recorded,
            (true, None) if self.is_fixed() => Code::Buggy,
            (true, None) => Code::Correct,
            (true, Some(_)) => Code::OtherModel,
        };
        Ok(Seat {
            link: path.link.clone(),
            game: Game::new(playground, &recording, code),
            note,
        })
    }

    fn seeded_bug(&self) -> Option<(&'a Suite, &'a Check)> {
        let is_bug = |(_, check): &(_, &Check)| matches!(check.expected, Expected::Violates { .. });
        self.origin.filter(is_bug)
    }

    fn with_bug_switched(
        &self,
        path: &Path,
        mut switches: Switches,
    ) -> Result<(DynModel, Option<String>), PlayError> {
        let (protocol, check) = self.seeded_bug().ok_or(PlayError::NoCorrectModel)?;
        let name = self.session.model().name();
        let name = Switches::model_of_playground(name).unwrap_or(name);
        // The model is built anew, since its properties may remember verdicts on the bug.
        let actions = path.run.path(path.run.positions.len());
        let model = check.model().copy_named(name)?.with_forgeries_of(&actions);
        if std::mem::take(&mut switches.is_fixed) {
            return Ok((model.playground_with(switches), None));
        }
        models::without_bug(protocol, &model, switches).ok_or(PlayError::NoCorrectModel)
    }
}
