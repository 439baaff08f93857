//! Serves stateright's Explorer for a model, with a drawing of the path.
//!
//! The Explorer of stateright 0.31 names a model after its Rust type. It evaluates no property in
//! the states that it shows, and calls every state safe that is off the path of its own discovery.
//! It calls `as_svg` for every successor of every state on a path, which is too often for a drawing
//! with states and schedules. It has no setting for any of this.
//!
//! So the Explorer listens on a private port, and this module is a proxy in front of it. The proxy
//! adds a script and a style sheet to the page. stateright still takes the steps, keeps the path,
//! and runs its search. The script asks the proxy about the one path that is shown:
//!
//! | address | answer |
//! |---|---|
//! | `/.drawing/PATH` | the same drawing as in the gallery |
//! | `/.properties/PATH` | the verdict on every property in the last state |
//! | `/.choices/PATH` | the next steps that change something, by node |
//! | `/.trace/PATH` | the path as the text of a saved counterexample |
//! | `/play` | the [playground], a page of its own |
//!
//! The proxy answers one request on each connection, in a thread of its own. It does not use
//! `tiny_http`, as stateright does: when a browser opens several connections at once, that server
//! may leave one waiting until another is closed, and a browser keeps them open.

mod playground;
mod session;

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::thread::Builder;
use std::time::Duration;

use quorate_checker_core::tooling::guarded;
use quorate_drawing::{html, text};
use serde_json::{Value, json};
use stateright::Model as _;

use crate::plain_model::PlainModel;
pub(crate) use crate::presentation::explorer::playground::Playground;
pub(crate) use crate::presentation::explorer::session::Session;
use crate::traces::counterexample::effects;

const STYLE: &str = include_str!("explorer/explorer.css");
const SCRIPT: &str = include_str!("explorer/explorer.js");
/// The end of stateright's page, with quorate's additions.
const END_OF_PAGE: &str =
    r#"<link rel="stylesheet" href="quorate.css"><script src="quorate.js"></script></body>"#;

/// The longest head of a request, in bytes.
const HEAD_BYTES_MAX: u64 = 1 << 20;

/// The answer to a request.
struct Answer {
    status: u16,
    /// The media type.
    kind: &'static str,
    body: String,
}

/// The proxy in front of stateright's Explorer. It is bound to its port, but answers requests only
/// once `serve` is called.
pub(crate) struct Explorer {
    listener: TcpListener,
    /// The address of stateright's own server.
    backend: SocketAddr,
    session: Session,
}

impl Explorer {
    pub(crate) fn start(listener: TcpListener, session: Session) -> io::Result<Self> {
        // stateright takes an address and does not tell which port it got, so a free one is found
        // first.
        let backend = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?;
        // stateright would report a liveness violation for a fair suffix that violates safety.
        let model = session.model.clone().without_safety_in_fair_suffixes();
        Builder::new().spawn(move || {
            let model = PlainModel::new(model).with_step_text(effects);
            model.checker().serve(backend);
        })?;
        for _ in 0..5_000 {
            if TcpStream::connect(backend).is_ok() {
                break;
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(Self {
            listener,
            backend,
            session,
        })
    }

    /// Answers requests until the process ends.
    pub(crate) fn serve(&self, playground: Option<&Playground<'_>>) {
        std::thread::scope(|scope| {
            for connection in self.listener.incoming().flatten() {
                // A browser that has gone away needs no answer, and one that gets none asks again.
                let respond = move || self.respond(&connection, playground);
                let _ = Builder::new().spawn_scoped(scope, respond);
            }
        });
    }

    fn respond(
        &self,
        mut connection: &TcpStream,
        playground: Option<&Playground<'_>>,
    ) -> io::Result<()> {
        let mut head = BufReader::new(connection.take(HEAD_BYTES_MAX)).lines();
        let request = head.next().transpose()?.unwrap_or_default();
        // No header matters. But to close a connection with unread data would reset it.
        while head
            .next()
            .transpose()?
            .is_some_and(|line| !line.is_empty())
        {}
        let answer = match request.split(' ').collect::<Vec<_>>()[..] {
            [method @ ("GET" | "POST"), url, _] => guarded(|| self.answer(method, url, playground))
                .unwrap_or_else(|error| failure(500, &error.to_string())),
            _ => failure(400, "the Explorer takes only GET and POST"),
        };
        let Answer { status, kind, body } = answer;
        let head = format!(
            "HTTP/1.0 {status} \r\nContent-Type: {kind}; charset=utf-8\r\n\
             Content-Length: {}\r\n\r\n",
            body.len()
        );
        connection.write_all((head + &body).as_bytes())
    }

    fn answer(&self, method: &str, url: &str, playground: Option<&Playground<'_>>) -> Answer {
        let relative = url.trim_start_matches('/');
        let (question, path) = relative.split_once('/').unwrap_or((relative, ""));
        let json = |value: Option<Value>| Some(content("application/json", value?.to_string()));
        let session = &self.session;
        let answer = match question {
            "play" => playground.map(|playground| playground.answer(path)),
            "quorate.css" => Some(content("text/css", [html::STYLE, STYLE].concat())),
            "quorate.js" => Some(content("text/javascript", [html::SCRIPT, SCRIPT].concat())),
            ".drawing" => json(session.drawing(path)),
            ".properties" => json(session.properties(path)),
            ".choices" => json(session.choices(path)),
            ".trace" => session
                .run(path)
                .map(|run| content("text/plain", text::page(&run))),
            _ => Some(self.forward(method, url).unwrap_or_else(|error| {
                failure(
                    502,
                    &format!("stateright's Explorer does not answer: {error}"),
                )
            })),
        };
        answer.unwrap_or_else(|| failure(404, "this model has no such path"))
    }

    fn forward(&self, method: &str, url: &str) -> io::Result<Answer> {
        let mut backend = TcpStream::connect(self.backend)?;
        // In HTTP/1.0 the body is never chunked, and ends with the connection.
        let head = format!("{method} {url} HTTP/1.0\r\n\r\n");
        backend.write_all(head.as_bytes())?;
        let mut answer = String::new();
        backend.read_to_string(&mut answer)?;
        let (status, body) = answer
            .split_once("\r\n\r\n")
            .and_then(|(head, body)| Some((head.split(' ').nth(1)?.parse::<u16>().ok()?, body)))
            .ok_or_else(|| io::Error::other("its answer is not HTTP"))?;
        let (kind, body) = match (serde_json::from_str(body), url.rsplit_once('.')) {
            (Ok(answer), _) => ("application/json", self.complete(answer).to_string()),
            (Err(_), None) => ("text/html", body.replace("</body>", END_OF_PAGE)),
            (Err(_), Some((_, "css"))) => ("text/css", body.to_owned()),
            (Err(_), Some((_, "js"))) => ("text/javascript", body.to_owned()),
            (Err(_), Some(_)) => ("text/plain", body.to_owned()),
        };
        Ok(Answer { status, kind, body })
    }

    /// Corrects an answer of the Explorer, which is either its status (an object) or the successors
    /// of a state (a list).
    fn complete(&self, mut answer: Value) -> Value {
        if let Some(model) = answer.get_mut("model") {
            *model = json!(self.session.title());
            self.mark_violation(&mut answer["properties"]);
        }
        for state in answer.as_array_mut().into_iter().flatten() {
            // These are not the verdicts in that state: see the top of this file.
            state["properties"] = json!([]);
        }
        answer
    }

    /// Adds the violation that the check has found to the discoveries of the Explorer's search.
    fn mark_violation(&self, properties: &mut Value) {
        let (Some(property), Value::Array(properties)) = (&self.session.violated, properties)
        else {
            return;
        };
        let link = self.session.link();
        // Each property is a list of its kind, its name and the path to its discovery.
        match properties.iter_mut().find(|listed| listed[1] == *property) {
            Some(listed) => *listed = json!(["Always", property, link]),
            // The property is missing from the list because stateright is not given `eventually`
            // properties.
            None => properties.push(json!(["Eventually", property, link])),
        }
    }
}

fn content(kind: &'static str, body: String) -> Answer {
    let status = 200;
    Answer { status, kind, body }
}

fn failure(status: u16, reason: &str) -> Answer {
    Answer {
        status,
        kind: "text/plain",
        body: reason.to_owned(),
    }
}
