//! The admin interface: HTTP for operators and their tools.
//!
//! | path | response |
//! |---|---|
//! | `/metrics` | the metrics page: [`crate::member::metrics`] |
//! | `/healthz` | 200 if the event loop runs a batch within a second, else 503 |
//! | `/readyz` | 200 if this member has caught up, and would serve a command; else 503 and why |
//!
//! For a protocol without glue, `/readyz` answers 501 in place of 200: its quorums are unknown.
//!
//! A member counts as reachable for `/readyz` only if the link to it works in both directions: see
//! [`quorate_runtime::net`].
//!
//! The interface is read-only and has no authentication, so let it listen only where operators
//! alone can reach it. Each connection carries one request. The request's head (its request line
//! and headers) is limited in length and must arrive within a timeout. No body is read.
//!
//! The interface has a thread of its own, so that it answers even if the event loop hangs.

use std::io::{self, ErrorKind};
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, TryRecvError, sync_channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use quorate_machine::NodeId;
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::time::timeout;
use tracing_appender::non_blocking::ErrorCounter;

use crate::member::Value;
use crate::member::metrics::{CommandMetrics, log_page};
use crate::member::requests::{Reply, Request, RequestKind};
use crate::ports::connections::{self, Connections, Role, Slot, WRITE_TIMEOUT};

/// The maximum number of requests that are answered at the same time.
pub(crate) const REQUESTS_MAX: usize = 16;
/// The maximum length of a request's head, in bytes.
pub const HEAD_BYTES_MAX: usize = 8192;
/// The longest time that a request's head may take to arrive.
const HEAD_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest time that the event loop may take to answer.
const ANSWER_MAX: Duration = Duration::from_secs(1);

const OK: &str = "200 OK";
const UNAVAILABLE: &str = "503 Service Unavailable";

/// The resource that an HTTP request asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// `/metrics`: the metrics page.
    Metrics,
    /// `/healthz`: whether the event loop still runs batches.
    Health,
    /// `/readyz`: whether this member expects to serve a command, or names a leader.
    Readiness,
    /// Any other request, with the status line and the body of the error response.
    Refused(&'static str, &'static str),
}

/// Parses the head of a request. Returns `None` if the head is incomplete and still shorter than
/// [`HEAD_BYTES_MAX`], in which case the caller should read more.
pub fn route(head: &[u8]) -> Option<Route> {
    let mut headers = [httparse::EMPTY_HEADER; 64];
    let mut request = httparse::Request::new(&mut headers);
    match request.parse(head) {
        Ok(httparse::Status::Complete(_)) => {}
        Ok(httparse::Status::Partial) if head.len() < HEAD_BYTES_MAX => return None,
        Ok(httparse::Status::Partial) | Err(_) => {
            return Some(Route::Refused(
                "400 Bad Request",
                "that is not HTTP/1, or too long\n",
            ));
        }
    }
    Some(match (request.method?, request.path?.split('?').next()?) {
        ("GET" | "HEAD", "/metrics") => Route::Metrics,
        ("GET" | "HEAD", "/healthz") => Route::Health,
        ("GET" | "HEAD", "/readyz") => Route::Readiness,
        ("GET" | "HEAD", _) => Route::Refused(
            "404 Not Found",
            "there are /metrics, /healthz and /readyz\n",
        ),
        _ => Route::Refused("405 Method Not Allowed", "this interface is read-only\n"),
    })
}

/// The admin interface, with its handles on the event loop and on the sources of metrics.
pub(crate) struct Admin {
    pub(crate) requests: SyncSender<Request>,
    /// Wakes the event loop.
    pub(crate) wake: Arc<Notify>,
    /// Notified after each iteration of the event loop.
    pub(crate) iterated: Arc<Notify>,
    pub(crate) clients: Arc<Connections>,
    pub(crate) commands: CommandMetrics,
    /// The count of the log's dropped lines, if the log can drop any.
    pub(crate) dropped_lines: Option<ErrorCounter>,
    /// False if the server cannot tell which members the machine needs, and so never calls the
    /// member ready.
    pub(crate) knows_quorums: bool,
}

/// The thread of the admin port. Dropping this closes the port and its connections.
pub(crate) struct AdminThread {
    stop: Arc<Notify>,
    thread: Option<JoinHandle<()>>,
}

impl Drop for AdminThread {
    fn drop(&mut self) {
        self.stop.notify_one();
        if let Some(thread) = self.thread.take() {
            // A panic has printed its own message.
            let _ = thread.join();
        }
    }
}

impl Admin {
    /// Starts a thread that serves the admin interface on `port`.
    pub(crate) fn listen(self, node: NodeId, port: TcpListener) -> io::Result<AdminThread> {
        let runtime = crate::single_threaded_runtime()?;
        let port = {
            let _context = runtime.enter();
            connections::register(port)?
        };
        let admin = Arc::new(self);
        let accept = Connections::new(node, "admin", REQUESTS_MAX).accept(port, move |slot| {
            let admin = Arc::clone(&admin);
            // An error ends only its connection.
            tokio::spawn(async move { admin.serve(&slot).await });
        });
        let stop = Arc::new(Notify::new());
        let stopped = Arc::clone(&stop);
        let run = move || {
            runtime.spawn(accept);
            runtime.block_on(stopped.notified());
        };
        let thread = Some(thread::Builder::new().name("admin".into()).spawn(run)?);
        Ok(AdminThread { stop, thread })
    }

    async fn serve(&self, slot: &Slot) -> io::Result<()> {
        let mut head = vec![0; HEAD_BYTES_MAX];
        let route = timeout(HEAD_TIMEOUT, read_head(slot.stream.tcp()?, &mut head)).await??;
        let (status, text) = if slot.admit(Role::Client) {
            self.answer(route).await
        } else {
            (UNAVAILABLE, "too many requests at once\n".into())
        };
        let body = if head.starts_with(b"HEAD ") {
            ""
        } else {
            &text
        };
        let response = format!(
            "HTTP/1.1 {status}\r\nContent-Type: text/plain; version=0.0.4; charset=utf-8\r\n\
             Content-Length: {}\r\nAllow: GET, HEAD\r\nConnection: close\r\n\r\n{body}",
            text.len()
        );
        timeout(
            WRITE_TIMEOUT,
            write_all(slot.stream.tcp()?, response.as_bytes()),
        )
        .await?
    }

    async fn answer(&self, route: Route) -> (&'static str, String) {
        let answer = match route {
            Route::Refused(status, text) => return (status, text.into()),
            Route::Health => self.check_health().await,
            Route::Readiness => match self.query(RequestKind::Ready).await {
                Ok(_) if !self.knows_quorums => {
                    let text = "the quorums of this protocol are unknown: use /healthz\n";
                    return ("501 Not Implemented", text.into());
                }
                ready => ready.map(|_| "ok\n".into()),
            },
            Route::Metrics => self.query(RequestKind::Metrics).await.map(|text| {
                let clients = &self.clients;
                let dropped = self.dropped_lines.as_ref();
                let text = text + &log_page(dropped.map_or(0, ErrorCounter::dropped_lines));
                text + &self.commands.page(clients.count(), clients.clients_max())
            }),
        };
        answer.map_or_else(|why| (UNAVAILABLE, why + "\n"), |text| (OK, text))
    }

    /// Succeeds if the event loop runs another batch in time.
    async fn check_health(&self) -> Result<String, String> {
        let iterated = self.iterated.notified();
        self.wake.notify_one();
        match timeout(ANSWER_MAX, iterated).await {
            Ok(()) => Ok("ok\n".into()),
            Err(_) => Err("the event loop does not run".into()),
        }
    }

    /// Sends a request to the event loop, and waits for the reply.
    async fn query(&self, kind: RequestKind) -> Result<String, String> {
        let (reply_to, reply) = sync_channel(1);
        let request = Request {
            connection: 0,
            kind,
            reply_to,
        };
        if self.requests.try_send(request).is_err() {
            return Err("the node takes no requests at the moment".into());
        }
        self.wake.notify_one();
        let replied = async move {
            loop {
                // The future is created before the reply is checked, so that a notification between
                // the check and the wait is not missed.
                let iterated = self.iterated.notified();
                match reply.try_recv() {
                    Err(TryRecvError::Empty) => {}
                    outcome => return outcome.ok(),
                }
                iterated.await;
            }
        };
        match timeout(ANSWER_MAX, replied).await.ok().flatten() {
            Some(Reply::Value(Value::Bulk(text))) => Ok(text),
            Some(Reply::Value(Value::Error(why))) => Err(why),
            Some(Reply::Value(_) | Reply::Status(_) | Reply::Answer(_)) | None => {
                Err("the node does not answer in time".into())
            }
        }
    }
}

/// Reads into `head` until it holds the whole head of a request.
async fn read_head(stream: &TcpStream, head: &mut [u8]) -> io::Result<Route> {
    let mut length = 0;
    loop {
        let read = || stream.try_read(&mut head[length..]);
        match stream.async_io(Interest::READABLE, read).await? {
            0 => return Err(ErrorKind::UnexpectedEof.into()),
            count => length += count,
        }
        if let Some(route) = route(&head[..length]) {
            return Ok(route);
        }
    }
}

/// Writes to a stream that is shared, which tokio's own `write_all` cannot do.
async fn write_all(stream: &TcpStream, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        let write = || stream.try_write(bytes);
        let count = stream.async_io(Interest::WRITABLE, write).await?;
        bytes = &bytes[count..];
    }
    Ok(())
}
