//! Serves stateright's Explorer for a world, with the world's name and its counterexample.
//!
//! The Explorer of stateright 0.31 has two shortcomings, and no setting for either. It names a
//! model after its Rust type. It also evaluates no property in the states that it shows, so it says
//! "Searching" even at a violation, until its own search gets there. The Explorer therefore listens
//! on a private port, and this module is a proxy in front of it that adds the name and the
//! violation to its JSON answers.

use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use serde_json::{Value, json};
use stateright::Model as _;
use tiny_http::{Request, Response, Server};

use crate::oracles::reference::Reference;
use crate::world::AnyWorld;

/// A counterexample, in the form in which the Explorer refers to it.
pub(crate) struct Violation {
    pub(crate) property: &'static str,
    /// The indices of its actions, separated by slashes: see [`crate::trace::link`].
    pub(crate) link: String,
}

/// The proxy in front of stateright's Explorer. It is bound to its port, but answers requests only
/// once `serve` is called.
pub(crate) struct Explorer {
    server: Server,
    /// The address of stateright's own server.
    backend: SocketAddr,
    title: String,
    violation: Option<Violation>,
}

impl Explorer {
    pub(crate) fn start(
        listener: TcpListener,
        title: String,
        world: AnyWorld,
        violation: Option<Violation>,
    ) -> io::Result<Self> {
        let server = Server::from_listener(listener, None).map_err(io::Error::other)?;
        // stateright takes an address and does not tell which port it got, so a free one is found
        // first.
        let backend = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?;
        // stateright would blame progress for a recovery that violates safety. The engine has named
        // the right property in `violation`.
        let world = world.without_safety_in_recoveries();
        std::thread::Builder::new().spawn(move || {
            Reference::new(world).checker().serve(backend);
        })?;
        for _ in 0..500 {
            if TcpStream::connect(backend).is_ok() {
                break;
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(Self {
            server,
            backend,
            title,
            violation,
        })
    }

    /// Answers requests until the process ends.
    pub(crate) fn serve(&self) {
        for request in self.server.incoming_requests() {
            let response = self.forward(&request).unwrap_or_else(|error| {
                let text = format!("stateright's Explorer does not answer: {error}");
                Response::from_string(text).with_status_code(502)
            });
            // A browser that has gone away needs no answer.
            let _ = request.respond(response);
        }
    }

    fn forward(&self, request: &Request) -> io::Result<Response<io::Cursor<Vec<u8>>>> {
        let mut backend = TcpStream::connect(self.backend)?;
        // In HTTP/1.0 the body is never chunked, and ends with the connection.
        let head = format!("{} {} HTTP/1.0\r\n\r\n", request.method(), request.url());
        backend.write_all(head.as_bytes())?;
        let mut answer = String::new();
        backend.read_to_string(&mut answer)?;
        let (status, body) = answer
            .split_once("\r\n\r\n")
            .and_then(|(head, body)| Some((head.split(' ').nth(1)?.parse::<u16>().ok()?, body)))
            .ok_or_else(|| io::Error::other("its answer is not HTTP"))?;
        let body = serde_json::from_str(body).map_or_else(
            |_| body.to_owned(),
            |answer: Value| self.complete(answer).to_string(),
        );
        Ok(Response::from_data(body).with_status_code(status))
    }

    /// Adds the world's name and its violation to an answer of the Explorer. The answer is either
    /// the status (an object) or the successor states (a list).
    fn complete(&self, mut answer: Value) -> Value {
        if let Some(model) = answer.get_mut("model") {
            *model = json!(self.title);
            self.mark_violation(&mut answer);
        }
        for state in answer.as_array_mut().into_iter().flatten() {
            self.mark_violation(state);
        }
        answer
    }

    fn mark_violation(&self, view: &mut Value) {
        let (Some(Violation { property, link }), Some(view)) =
            (&self.violation, view.as_object_mut())
        else {
            return;
        };
        let Value::Array(properties) = view.entry("properties").or_insert(json!([])) else {
            return;
        };
        // Each property is a list of its kind, its name and the path to its discovery.
        match properties.iter_mut().find(|it| it[1] == *property) {
            Some(listed) => *listed = json!(["Always", property, link]),
            // The property is missing from the list because stateright is not given `eventually`
            // properties.
            None => properties.push(json!(["Eventually", property, link])),
        }
    }
}
