//! Serves stateright's Explorer for the models of a protocol, with the page of a run on top.
//!
//! The Explorer of stateright 0.31 serves one model, and names it after its Rust type. It evaluates
//! no property in the states that it shows, and calls every state safe that is off the path of its
//! own discovery. It calls `as_svg` for every successor of every state on a path, which is too
//! often for a drawing with states and schedules. It has no setting for any of this.
//!
//! So each model's Explorer listens on a private port, and this module is a proxy in front of them.
//! The proxy adds a script and a style sheet to the page. That script has the only run, and fills
//! stateright's panes from it. stateright runs its own search. The address of a page is
//!
//! ```text
//! /MODEL/?from=STEP&moves=MOVES&bug=off&step=STEP&pane=PANE#/steps/PATH
//! ```
//!
//! Its run follows the `PATH` up to the step `from`, and goes on with the reader's [moves](game).
//! The script asks the proxy at `/MODEL/QUESTION/PATH?from=..&moves=..&bug=..`:
//!
//! | question | answer |
//! |---|---|
//! | `.run` | the same drawing as in the gallery |
//! | `.step` | the changes that the last move makes |
//! | `.offer`, `.forgeries` | the moves that are possible after the run |
//! | `.save` | the run as the text of a saved counterexample |
//! | `.properties` | the verdict on every property after the run, or after its `step` |
//! | `.next` | the state there, and the steps that could follow |
//! | `.catalogue` | the protocol's models and seeded bugs |
//!
//! The proxy answers one request on each connection, in a thread of its own. It does not use
//! `tiny_http`, as stateright does: when a browser opens several connections at once, that server
//! may leave one waiting until another is closed, and a browser keeps them open.

mod catalogue;
mod game;
mod models;
mod next_steps;
mod offer;
mod page;
mod recording;
mod script;
mod session;

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::thread::Builder;

use quorate_checker_core::tooling::guarded;
use quorate_drawing::html;
use serde_json::{Value, json};

pub(crate) use crate::presentation::explorer::catalogue::Catalogue;
use crate::presentation::explorer::game::PlayError;
pub(crate) use crate::presentation::explorer::models::usual_model;
use crate::presentation::explorer::page::{Address, Page};
pub(crate) use crate::presentation::explorer::session::Session;

const STYLE: &str = include_str!("explorer/explorer.css");
const SCRIPT: &str = concat!(
    include_str!("explorer/live.js"),
    include_str!("explorer/menus.js"),
    include_str!("explorer/stateright.js"),
    include_str!("explorer/explorer.js")
);
/// The end of stateright's page, with quorate's additions.
const END_OF_PAGE: &str = r#"<link rel="icon" href="data:,">
<link rel="stylesheet" href="quorate.css"><script src="quorate.js"></script></body>"#;

/// The longest head of a request, in bytes.
const HEAD_BYTES_MAX: u64 = 1 << 20;

/// The answer to a request.
struct Answer {
    status: u16,
    /// The media type.
    kind: &'static str,
    body: String,
}

/// Answers requests until the process ends.
pub(crate) fn serve_forever(listener: &TcpListener, catalogue: &Catalogue<'_>) {
    std::thread::scope(|scope| {
        for connection in listener.incoming().flatten() {
            // A browser that has gone away needs no answer, and one that gets none asks again.
            let _ = Builder::new().spawn_scoped(scope, move || respond(&connection, catalogue));
        }
    });
}

fn respond(mut connection: &TcpStream, catalogue: &Catalogue<'_>) -> io::Result<()> {
    let mut head = BufReader::new(connection.take(HEAD_BYTES_MAX)).lines();
    let request = head.next().transpose()?.unwrap_or_default();
    // No header matters. But to close a connection with unread data would reset it.
    while head
        .next()
        .transpose()?
        .is_some_and(|line| !line.is_empty())
    {}
    let answer = match request.split(' ').collect::<Vec<_>>()[..] {
        [method @ ("GET" | "POST"), url, _] => guarded(|| route(catalogue, method, url))
            .unwrap_or_else(|error| failure(500, &error.to_string())),
        _ => failure(400, "the Explorer takes only GET and POST"),
    };
    let Answer { status, kind, body } = answer;
    let location = match status {
        302 => format!("Location: {body}\r\n"),
        _ => String::new(),
    };
    let head = format!(
        "HTTP/1.0 {status} \r\nContent-Type: {kind}; charset=utf-8\r\n{location}\
         Content-Length: {}\r\n\r\n",
        body.len()
    );
    connection.write_all((head + &body).as_bytes())
}

fn route(catalogue: &Catalogue<'_>, method: &str, url: &str) -> Answer {
    let (path, query) = url.split_once('?').unwrap_or((url, ""));
    let path = path.trim_start_matches('/');
    if path.is_empty() {
        return failure(302, &catalogue.address());
    }
    let (folder, rest) = path.split_once('/').unwrap_or((path, ""));
    let page = match catalogue.page(folder) {
        Some(Ok(page)) => page,
        Some(Err(error)) => return failure(500, &error.to_string()),
        None => return failure(404, "this Explorer has no such model: go to its address /"),
    };
    if folder == path {
        // The page's own addresses are relative to its folder.
        let query = query.replace(char::is_control, "");
        return failure(302, &format!("/{folder}/?{query}"));
    }
    answer(catalogue, page, method, rest, query).unwrap_or_else(|error| {
        let status = match error {
            PlayError::UnknownAddress | PlayError::NoCorrectModel => 404,
            PlayError::Impossible(_) => 409,
            PlayError::Unreachable(_) | PlayError::Full => 422,
            PlayError::Invalid(_) => 500,
            PlayError::NoExplorer(_) => 502,
        };
        failure(status, &error.to_string())
    })
}

/// Answers a request for a `path` within the folder of a page.
fn answer(
    catalogue: &Catalogue<'_>,
    page: &Page<'_>,
    method: &str,
    path: &str,
    query: &str,
) -> Result<Answer, PlayError> {
    let (question, link) = path.split_once('/').unwrap_or((path, ""));
    let address = Address::parse(link, query);
    let value = match question {
        "quorate.css" => return Ok(content("text/css", [html::STYLE, STYLE].concat())),
        "quorate.js" => return Ok(content("text/javascript", [html::SCRIPT, SCRIPT].concat())),
        ".save" => return Ok(content("text/plain", page.save(&address)?)),
        ".run" => page.run(&address, &catalogue.sources)?,
        ".step" => page.step(address)?,
        ".offer" => page.offer(&address)?,
        ".forgeries" => page.forgeries(&address)?,
        ".properties" => page.properties(address)?,
        ".next" => page.next_steps(address)?,
        ".catalogue" => catalogue.list(),
        _ => return Ok(forward(page, method, path)?),
    };
    Ok(content("application/json", value.to_string()))
}

fn forward(page: &Page<'_>, method: &str, path: &str) -> io::Result<Answer> {
    let mut backend = TcpStream::connect(page.backend()?)?;
    // In HTTP/1.0 the body is never chunked, and ends with the connection.
    let head = format!("{method} /{path} HTTP/1.0\r\n\r\n");
    backend.write_all(head.as_bytes())?;
    let mut answer = String::new();
    backend.read_to_string(&mut answer)?;
    let (status, body) = answer
        .split_once("\r\n\r\n")
        .and_then(|(head, body)| Some((head.split(' ').nth(1)?.parse::<u16>().ok()?, body)))
        .ok_or_else(|| io::Error::other("its answer is not HTTP"))?;
    let (kind, body) = match (serde_json::from_str(body), path.rsplit_once('.')) {
        (Ok(answer), _) => (
            "application/json",
            complete(&page.session, answer).to_string(),
        ),
        (Err(_), None) => ("text/html", body.replace("</body>", END_OF_PAGE)),
        (Err(_), Some((_, "css"))) => ("text/css", body.to_owned()),
        (Err(_), Some((_, "js"))) => ("text/javascript", adapted(body)),
        (Err(_), Some(_)) => ("text/plain", body.to_owned()),
    };
    Ok(Answer { status, kind, body })
}

/// Makes stateright's script ask in the folder of its page, and follow no path of its own.
fn adapted(script: &str) -> String {
    let script = script.replace("fetch('/.", "fetch('.");
    let script = script.replace("window.onhashchange = prepareView;", "");
    script.replace("window.onhashchange();", "")
}

/// Corrects the status of the Explorer.
fn complete(session: &Session, mut answer: Value) -> Value {
    if let Some(model) = answer.get_mut("model") {
        *model = json!(session.title());
        mark_violation(session, &mut answer["properties"]);
    }
    answer
}

/// Adds the violation that the check has found to the discoveries of the Explorer's search.
fn mark_violation(session: &Session, properties: &mut Value) {
    let (Some(property), Value::Array(properties)) = (session.own.run.known, properties) else {
        return;
    };
    let link = &session.own.link;
    // Each property is a list of its kind, its name and the path to its discovery.
    match properties.iter_mut().find(|listed| listed[1] == property) {
        Some(listed) => *listed = json!(["Always", property, link]),
        // The property is missing from the list because stateright is not given `eventually`
        // properties.
        None => properties.push(json!(["Eventually", property, link])),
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
