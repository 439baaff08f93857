//! The answers to the questions that the page of one model asks about its run.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::{Mutex, PoisonError};
use std::thread::Builder;
use std::time::Duration;

use quorate_checker_core::tooling::{DynModel, Switches};
use quorate_drawing::code::{self, Sources};
use quorate_drawing::{Place, html, text};
use serde_json::{Value, json};
use stateright::Model as _;

use crate::action::Action;
use crate::check::{Check, Expected, Suite};
use crate::plain_model::PlainModel;
use crate::presentation::explorer::game::{Game, PlayError};
use crate::presentation::explorer::models;
use crate::presentation::explorer::recording::Recording;
use crate::presentation::explorer::script::Code;
use crate::presentation::explorer::session::Session;
use crate::traces::counterexample::effects;

/// The run that an address names.
pub(super) struct Address<'a> {
    /// The path in the model, as stateright writes it. Empty for that of the session.
    link: &'a str,
    /// The last step of that path's run before the moves. `None` for all its steps.
    from: Option<&'a str>,
    moves: Vec<&'a str>,
    /// True if the seeded bug is switched off.
    is_fixed: bool,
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
            is_fixed: value("bug") == Some("off"),
        }
    }

    /// False if the run is just the path, which needs no playground.
    fn is_played(&self) -> bool {
        self.from.is_some() || !self.moves.is_empty() || self.is_fixed
    }
}

/// A model in the Explorer, with all that is made for it on demand.
pub(super) struct Page<'a> {
    pub(super) session: Session,
    origin: Option<(&'a Suite, &'a Check)>,
    /// The address of stateright's own server, which serves one model.
    backend: Mutex<Option<SocketAddr>>,
    /// The games with the model's own code and with the correct code.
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
        let model = self.session.model.clone().without_safety_in_fair_suffixes();
        Builder::new().spawn(move || {
            let model = PlainModel::new(model).with_step_text(effects);
            model.checker().serve(address);
        })?;
        for _ in 0..5_000 {
            if TcpStream::connect(address).is_ok() {
                break;
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(*backend.insert(address))
    }

    fn link<'s>(&'s self, address: &Address<'s>) -> &'s str {
        match address.link {
            "" => self.session.link(),
            link => link,
        }
    }

    /// The drawing of a run, and its address without the moves that are not possible.
    pub(super) fn run(&self, address: &Address<'_>, sources: &Sources) -> Result<Value, PlayError> {
        let link = self.link(address);
        let (run, mut answer) = if address.is_played() {
            let (played, answer) = self.play(address, |Seat { game, note, .. }| {
                let (from, moves) = game.address();
                let answer = json!({
                    "from": from,
                    "moves": moves,
                    "notes": [note.as_deref(), game.obstacle()],
                    "correction": game.correction(),
                });
                Ok((game.played(), answer))
            })?;
            (played.describe(&self.session.protocol), answer)
        } else {
            let run = self.session.run(link).ok_or(PlayError::UnknownAddress)?;
            (run, json!({ "from": null, "moves": [], "notes": [] }))
        };
        let declared_at = self.origin.and_then(|(_, check)| check.declared_at);
        let changed = self
            .origin
            .and_then(|(suite, check)| suite.function_changed_by(check));
        // A run that is played by hand has the bug's code only at the steps that it changes.
        let is_marked = run.all_steps().any(|step| step.correct.is_some());
        let bug = declared_at.filter(|_| is_marked || !address.is_played());
        let code = code::Code::of(
            &run,
            sources,
            bug.map(Place::from).as_ref(),
            changed.as_ref(),
        );
        answer["html"] = html::page(&run, &code).into();
        answer["path"] = link.into();
        answer["depths"] = self.session.depths(link).into();
        answer["title"] = self.session.title().into();
        answer["has_bug"] = self.seeded_bug().is_some().into();
        answer["is_simulation"] = self.session.model.is_simulation().into();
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
            }))
        })
    }

    pub(super) fn offer(&self, address: &Address<'_>) -> Result<Value, PlayError> {
        self.play(address, |seat| Ok(json!(seat.game.offer())))
    }

    pub(super) fn forgeries(&self, address: &Address<'_>) -> Result<Value, PlayError> {
        self.play(address, |seat| Ok(json!(seat.game.forgeries())))
    }

    /// A run as the text of a saved counterexample.
    pub(super) fn save(&self, address: &Address<'_>) -> Result<String, PlayError> {
        let run = if address.is_played() {
            let played = self.play(address, |seat| Ok(seat.game.played()))?;
            played.as_path(&self.session.protocol)
        } else {
            let run = self.session.run(self.link(address));
            run.ok_or(PlayError::UnknownAddress)?
        };
        Ok(text::page(&run))
    }

    /// Replays the run that `address` names in the model's playground, and calls `act` in its last
    /// state.
    fn play<T>(
        &self,
        address: &Address<'_>,
        act: impl FnOnce(&mut Seat) -> Result<T, PlayError>,
    ) -> Result<T, PlayError> {
        let link = self.link(address);
        // A property that panics leaves the game usable, since each request names its whole run.
        let seat = self.seats[usize::from(address.is_fixed)].lock();
        let mut seat = seat.unwrap_or_else(PoisonError::into_inner);
        let seat = match &mut *seat {
            Some(seat) if seat.link == link => seat,
            other => other.insert(self.seat(link, address.is_fixed)?),
        };
        seat.game.seek(address.from, &address.moves)?;
        act(seat)
    }

    fn seat(&self, link: &str, is_fixed: bool) -> Result<Seat, PlayError> {
        let session = &self.session;
        let (path, last) = session.follow(link).ok_or(PlayError::UnknownAddress)?;
        let run = session.describe(link, &path, &last);
        let model = session.model.clone();
        let recording = Recording::new(&model, &path, &run);
        let switches = if model.is_playground() {
            Switches::named(model.name())
        } else if model.expects_violation && model.has_other_machines() {
            models::switches_for(&model, &recording)
        } else {
            Switches::default()
        };
        let (playground, note) = if is_fixed {
            self.without_bug(&path, switches)?
        } else if model.is_playground() {
            (model, None)
        } else {
            let reason = "The counterexample needs the bounds of its model, so they stay in force.";
            let note = switches.has_own_machines.then(|| reason.to_owned());
            (model.playground_with(switches), note)
        };
        let code = match (is_fixed, &note) {
            (false, _) => Code::Recorded,
            (true, None) => Code::Correct,
            (true, Some(_)) => Code::OtherModel,
        };
        Ok(Seat {
            link: link.to_owned(),
            game: Game::new(playground, &recording, code),
            note,
        })
    }

    fn seeded_bug(&self) -> Option<(&'a Suite, &'a Check)> {
        let is_bug = |(_, check): &(_, &Check)| matches!(check.expected, Expected::Violates { .. });
        self.origin.filter(is_bug)
    }

    fn without_bug(
        &self,
        path: &[Action],
        switches: Switches,
    ) -> Result<(DynModel, Option<String>), PlayError> {
        let (protocol, check) = self.seeded_bug().ok_or(PlayError::NoCorrectModel)?;
        let name = self.session.model.name();
        let name = Switches::model_of_playground(name).unwrap_or(name);
        // The model is built anew, since its properties may remember verdicts on the bug.
        let model = check.model().copy_named(name)?.with_forgeries_of(path);
        models::without_bug(protocol, &model, switches).ok_or(PlayError::NoCorrectModel)
    }
}
