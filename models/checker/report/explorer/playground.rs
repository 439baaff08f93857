//! Serves the playground: a page on which a person plays any world of a protocol.
//!
//! The page keeps what a world lacks: the time, the flight of each message, and the links that are
//! cut. A world lets any timer fire at any time, and any message be late or lost, so the page only
//! chooses among the world's actions. Each step is taken here, by the checked machines.
//!
//! In the addresses, `WORLD` is an index into the catalogue. `POSITION` is the number of a state
//! that has been reached in that world, and `KEY` names an action. Earlier positions stay valid, so
//! the page can undo steps without a request. Only a game that is full drops them, at its next
//! start, and then gives their numbers to other states.
//!
//! | address | answer |
//! |---|---|
//! | `/play` | the page |
//! | `/play/catalogue` | the protocol's worlds and seeded bugs |
//! | `/play/start/WORLD` | the first position |
//! | `/play/step/WORLD/POSITION/KEY/COIN` | the next position; `COIN` decides the random choices |
//! | `/play/forgeries/WORLD/POSITION` | the messages that Byzantine nodes can send with an effect |
//! | `/play/save/WORLD/POSITION` | the path as the text of a saved counterexample |
//! | `/play/open/WORLD/POSITION` | a page that leads to the path in the Explorer |

mod game;
mod view;

use std::net::{IpAddr, TcpListener};
use std::str::FromStr;
use std::sync::{Mutex, PoisonError};
use std::thread::Builder;

use quorate_drawing::{html, text};
use serde_json::{Value, json};

use super::{Answer, Explorer, Session, content, failure};
use crate::check::{Check, Expected, Suite};
use game::{Game, PlayError};

const PAGE: &str = include_str!("playground/page.html");
const STYLE: &str = include_str!("playground/page.css");
const SCRIPTS: [(&str, &str); 4] = [
    ("page.js", include_str!("playground/page.js")),
    ("menus.js", include_str!("playground/menus.js")),
    ("stage.js", include_str!("playground/stage.js")),
    ("timeline.js", include_str!("playground/timeline.js")),
];

/// The playgrounds of all worlds and seeded bugs of one protocol.
pub(crate) struct Playground<'a> {
    protocol: &'a Suite,
    /// The check with which the page opens.
    first: &'a Check,
    /// The address at which further Explorers listen.
    host: IpAddr,
    /// A table for each check, in the order of [`Suite::checks`].
    tables: Vec<Mutex<Table>>,
}

/// The parts of one check's playground, each made when it is first needed.
#[derive(Default)]
struct Table {
    game: Option<Game>,
    /// The port of an Explorer for this playground. stateright serves one world on each port.
    port: Option<u16>,
}

impl<'a> Playground<'a> {
    /// Opens with the check that the user has `named`, or else with one that is good to play.
    pub(crate) fn new(protocol: &'a Suite, named: Option<&'a Check>, host: IpAddr) -> Option<Self> {
        Some(Self {
            protocol,
            first: named
                .or_else(|| usual_world(protocol))
                .or(protocol.bugs.first())?,
            host,
            tables: protocol.checks().map(|_| Mutex::default()).collect(),
        })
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
            [question, world, ref rest @ ..] => self.answer_about(world, question, rest),
            [] | [_] => Err(PlayError::UnknownAddress),
        };
        answer.unwrap_or_else(|error| {
            let status = match error {
                PlayError::UnknownAddress | PlayError::UnknownPosition => 404,
                PlayError::Impossible => 409,
                PlayError::Full | PlayError::Invalid(_) | PlayError::NoExplorer(_) => 500,
            };
            failure(status, &error.to_string())
        })
    }

    fn answer_about(
        &self,
        world: &str,
        question: &str,
        rest: &[&str],
    ) -> Result<Answer, PlayError> {
        let mut tables = self.protocol.checks().zip(&self.tables);
        let (check, table) = tables
            .nth(number(world)?)
            .ok_or(PlayError::UnknownAddress)?;
        // A property that panics leaves the game usable, since each request names its position.
        let mut table = table.lock().unwrap_or_else(PoisonError::into_inner);
        let Table { game, port } = &mut *table;
        let game = match game {
            Some(game) => game,
            None => game.insert(Game::new(check.world())?),
        };
        Ok(match (question, rest) {
            ("start", []) => data(&game.start()?),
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

    fn catalogue(&self) -> Value {
        let entry = |check: &Check| {
            let world = check.world();
            let violates = match check.expected {
                Expected::Violates { property, .. } => Some(property),
                Expected::Unpinned | Expected::Holds(_) => None,
            };
            json!({ "name": world.name(), "summary": world.summary(), "violates": violates })
        };
        let index = |check: &Check| {
            let mut checks = self.protocol.checks();
            checks.position(|it| std::ptr::eq(it, check))
        };
        json!({
            "protocol": self.protocol.name,
            "summary": self.protocol.summary,
            "worlds": self.protocol.checks().map(entry).collect::<Value>(),
            "first": index(self.first),
            "usual": usual_world(self.protocol).and_then(index),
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
        let session = Session::new(self.protocol.name, game.world().clone(), &path, None);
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

/// The first world without a bug that has a client and several nodes, or else the very first.
fn usual_world(protocol: &Suite) -> Option<&Check> {
    let is_lively = |check: &&Check| {
        let world = check.world();
        world.len() > 1 && !world.scripts.is_empty()
    };
    let mut worlds = protocol.worlds.iter();
    worlds.find(is_lively).or(protocol.worlds.first())
}

fn number<T: FromStr>(text: &str) -> Result<T, PlayError> {
    text.parse().map_err(|_| PlayError::UnknownAddress)
}

fn data(value: &Value) -> Answer {
    content("application/json", value.to_string())
}
