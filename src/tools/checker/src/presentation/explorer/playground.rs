//! Serves the playground: a page on which a person plays a protocol, with or without a seeded bug.
//!
//! The page keeps what a model lacks: the time, the flight of each message, and the links that are
//! cut. A model lets any timer fire at any time, and any message be late or lost, so the page only
//! chooses among the model's actions. Each step is taken here, by the checked machines.
//!
//! In the addresses, `MODEL` is a number from the catalogue. `POSITION` is the number of a state
//! that has been reached in that model, and `KEY` names an action. Earlier positions stay valid, so
//! the page can undo steps without a request. A *game* holds the positions of one model. It drops
//! them only when it is almost full, at its next start, and then reuses their numbers.
//!
//! | address | answer |
//! |---|---|
//! | `/play` | the page |
//! | `/play/catalogue` | the protocol's usual model and its seeded bugs |
//! | `/play/start/MODEL` | the first position |
//! | `/play/show/MODEL` | the same, with the steps of a bug's counterexample, or of a prefix |
//! | `/play/step/MODEL/POSITION/KEY/COIN` | the next position; `COIN` decides the random choices |
//! | `/play/forgeries/MODEL/POSITION` | the messages that Byzantine nodes can send with an effect |
//! | `/play/save/MODEL/POSITION` | the path as the text of a saved counterexample |
//! | `/play/open/MODEL/POSITION` | a page that leads to the path in the Explorer |

mod game;
mod models;
mod recording;
mod show;
mod view;

use std::net::{IpAddr, TcpListener};
use std::path::Path;
use std::str::FromStr;
use std::sync::{Mutex, OnceLock, PoisonError};
use std::thread::Builder;

use quorate_drawing::{html, text};
use serde_json::{Value, json};

use crate::check::{Check, Expected, Suite, Violation};
use crate::presentation::explorer::playground::game::{Game, PlayError};
use crate::presentation::explorer::playground::recording::Recording;
use crate::presentation::explorer::playground::show::Code;
use crate::presentation::explorer::{Answer, Explorer, Session, content, failure};

const PAGE: &str = include_str!("playground/page.html");
const STYLE: &str = include_str!("playground/page.css");
const SCRIPTS: [(&str, &str); 5] = [
    ("page.js", include_str!("playground/page.js")),
    ("menus.js", include_str!("playground/menus.js")),
    ("show.js", include_str!("playground/show.js")),
    ("stage.js", include_str!("playground/stage.js")),
    ("timeline.js", include_str!("playground/timeline.js")),
];

/// The playgrounds of all models and seeded bugs of one protocol.
pub(crate) struct Playground<'a> {
    protocol: &'a Suite,
    /// The check with which the page opens.
    first: &'a Check,
    /// The correct model that stands for the protocol.
    usual: Option<&'a Check>,
    /// The folder of stored counterexamples, if the program has one.
    traces: Option<&'a Path>,
    /// The address at which further Explorers listen.
    host: IpAddr,
    /// A table for each check, in the order of [`Suite::checks`].
    tables: Vec<Table<'a>>,
}

/// The parts of one check's playground, each made when it is first needed.
struct Table<'a> {
    check: &'a Check,
    recording: OnceLock<Option<Recording>>,
    /// One `Seat` for the check's own code and, for a seeded bug, one for the correct code. Their
    /// numbers in an address are twice the index of the table, and the next one.
    seats: [Mutex<Option<Seat>>; 2],
}

struct Seat {
    /// The name of the model from which the playground is made: the check's own, or a copy of it.
    source: String,
    game: Game,
    /// A sentence that says how this playground differs from the one that a viewer expects.
    note: Option<String>,
    /// The port of an Explorer for this playground. stateright serves one model on each port.
    port: Option<u16>,
}

impl<'a> Playground<'a> {
    /// Opens with the check that the user has `named`, or else with one that is good to play.
    pub(crate) fn new(
        protocol: &'a Suite,
        named: Option<&'a Check>,
        traces: Option<&'a Path>,
        host: IpAddr,
    ) -> Option<Self> {
        let usual = models::usual(protocol);
        let tables = protocol.checks().map(|check| Table {
            check,
            recording: OnceLock::new(),
            seats: Default::default(),
        });
        Some(Self {
            protocol,
            first: named.or(usual).or(protocol.bugs.first())?,
            usual,
            traces,
            host,
            tables: tables.collect(),
        })
    }

    /// Lets "Show me" play a counterexample of `check` that has been found already. Only a seeded
    /// bug has that button, and the recording of any other model is its prefix.
    pub(crate) fn remember(&self, check: &Check, violation: &Violation) {
        if !matches!(check.expected, Expected::Violates { .. }) {
            return;
        }
        if let Some(table) = self
            .tables
            .iter()
            .find(|table| std::ptr::eq(table.check, check))
        {
            let record = || Some(Recording::of_violation(self.protocol.name, violation));
            table.recording.get_or_init(record);
        }
    }

    /// Answers a request for the address `/play/PATH`.
    pub(super) fn answer(&self, path: &str) -> Answer {
        if let Some((_, script)) = SCRIPTS.iter().find(|(name, _)| *name == path) {
            return content("text/javascript", (*script).to_owned());
        }
        let answer = match path.split('/').collect::<Vec<_>>()[..] {
            [""] => Ok(content("text/html", PAGE.to_owned())),
            ["page.css"] => Ok(content("text/css", [html::STYLE, STYLE].concat())),
            ["catalogue"] => Ok(data(&self.catalogue())),
            [question, model, ref rest @ ..] => self.answer_about(model, question, rest),
            [] | [_] => Err(PlayError::UnknownAddress),
        };
        answer.unwrap_or_else(|error| {
            let status = match error {
                PlayError::UnknownAddress
                | PlayError::UnknownPosition
                | PlayError::NoCounterexample
                | PlayError::NoCorrectModel => 404,
                PlayError::Impossible => 409,
                PlayError::Full | PlayError::Invalid(_) | PlayError::NoExplorer(_) => 500,
            };
            failure(status, &error.to_string())
        })
    }

    fn answer_about(
        &self,
        model: &str,
        question: &str,
        rest: &[&str],
    ) -> Result<Answer, PlayError> {
        let model: usize = number(model)?;
        let table = self
            .tables
            .get(model / 2)
            .ok_or(PlayError::UnknownAddress)?;
        let code = [Code::Recorded, Code::Correct][model % 2];
        // A property that panics leaves the game usable, since each request names its position.
        let mut seat = table.seats[model % 2]
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if question == "show" {
            // A random run has more calls than its model, so it is played in a copy of its own.
            let recorded = self
                .recording(table)
                .map(|recording| recording.run.model.as_str());
            seat.take_if(|seat| recorded.is_some_and(|name| name != seat.source));
        }
        let Seat {
            game, note, port, ..
        } = match &mut *seat {
            Some(seat) => seat,
            empty @ None => empty.insert(self.seat(table, code)?),
        };
        let with_note = |mut beginning: Value| {
            beginning["note"] = json!(note);
            data(&beginning)
        };
        Ok(match (question, rest) {
            ("start", []) => with_note(game.start()?),
            ("show", []) => {
                let recording = self.recording(table).ok_or(PlayError::NoCounterexample)?;
                let is_other = code == Code::Correct && note.is_some();
                let code = if is_other { Code::OtherModel } else { code };
                with_note(game.show(recording, code)?)
            }
            ("step", [position, key, coin]) => {
                data(&game.step(number(position)?, key, number(coin)?)?)
            }
            ("forgeries", [position]) => data(&game.forgeries(number(position)?)?),
            ("save", [position]) => {
                let run = game.describe(self.protocol.name, number(position)?)?;
                content("text/plain", text::page(&run))
            }
            ("open", [position]) => self.open(game, port, number(position)?)?,
            _ => return Err(PlayError::UnknownAddress),
        })
    }

    fn recording<'t>(&self, table: &'t Table<'_>) -> Option<&'t Recording> {
        let record = || Recording::of(self.protocol.name, table.check, self.traces);
        table.recording.get_or_init(record).as_ref()
    }

    fn seat(&self, table: &Table<'_>, code: Code) -> Result<Seat, PlayError> {
        table.check.model().validate()?;
        let recorded = table.recording.get().and_then(Option::as_ref);
        // Each call builds the model anew, since its properties may remember verdicts on the bug.
        let build = || match recorded {
            Some(recording) => recording.build_model(table.check),
            None => Ok(table.check.model()),
        };
        let model = build()?;
        let source = model.name().to_owned();
        let has_choice = model.expects_violation && model.has_other_machines();
        let recording = has_choice.then(|| self.recording(table)).flatten();
        let switches = recording
            .map(|recording| models::switches_for(&model, recording))
            .unwrap_or_default();
        let (playground, note) = match code {
            Code::Recorded => {
                let reason =
                    "The counterexample needs the bounds of its model, so it begins with them.";
                let note = switches.has_own_machines.then(|| reason.to_owned());
                (model.playground_with(switches), note)
            }
            Code::Correct if model.expects_violation => {
                let correct = models::without_bug(self.protocol, &build()?, switches);
                correct.ok_or(PlayError::NoCorrectModel)?
            }
            Code::Correct | Code::OtherModel => return Err(PlayError::UnknownAddress),
        };
        Ok(Seat {
            source,
            game: Game::new(playground),
            note,
            port: None,
        })
    }

    fn catalogue(&self) -> Value {
        let number = |check: &Check| {
            let checks = self.protocol.checks();
            checks
                .take_while(|other| !std::ptr::eq(*other, check))
                .count()
                * 2
        };
        let entry = |check: &Check| {
            let model = check.model();
            let (violates, without) = match check.expected {
                Expected::Violates { property, .. } => (Some(property), Some(number(check) + 1)),
                Expected::Unpinned | Expected::Holds(_) => (None, None),
            };
            json!({
                "name": model.name(),
                "summary": model.summary(),
                "violates": violates,
                "model": number(check),
                "without": without,
                "has_prefix": model.has_prefix(),
            })
        };
        json!({
            "protocol": self.protocol.name,
            "summary": self.protocol.summary,
            "first": entry(self.first),
            "usual": self.usual.map(entry),
            "bugs": self.protocol.bugs.iter().map(entry).collect::<Value>(),
        })
    }

    /// A page that sends the browser on to the Explorer of the game, at the path to a position.
    fn open(
        &self,
        game: &Game,
        known_port: &mut Option<u16>,
        position: usize,
    ) -> Result<Answer, PlayError> {
        let path = game.path(position)?;
        let session = Session::new(self.protocol.name, game.model().clone(), &path, None);
        let link = session.link().to_owned();
        let port = match *known_port {
            Some(port) => port,
            None => *known_port.insert(self.start_explorer(session)?),
        };
        // Only the browser knows by which name it reaches this machine.
        let address = format!("`//${{location.hostname}}:{port}/#/steps/{link}`");
        let page = format!("<!doctype html><script>location.replace({address})</script>");
        Ok(content("text/html", page))
    }

    /// Serves a session until the process ends, and returns its port.
    fn start_explorer(&self, session: Session) -> std::io::Result<u16> {
        let listener = TcpListener::bind((self.host, 0))?;
        let port = listener.local_addr()?.port();
        let explorer = Explorer::start(listener, session)?;
        Builder::new().spawn(move || explorer.serve(None))?;
        Ok(port)
    }
}

fn number<T: FromStr>(text: &str) -> Result<T, PlayError> {
    text.parse().map_err(|_| PlayError::UnknownAddress)
}

fn data(value: &Value) -> Answer {
    content("application/json", value.to_string())
}
