//! The client port: a thread for each connection, with bounds on all that a client can hold.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use redis_protocol::resp2::types::BorrowedFrame;
use socket2::{SockRef, TcpKeepalive};
use subtle::ConstantTimeEq as _;

use crate::failure::Failure;
use crate::node::{Node, unknown_command};
use crate::resp;
use crate::service::KeyReply;

/// The limit on a request, in bytes.
const REQUEST_BYTES_MAX: usize = 2 << 20;
/// The same, before the client has authenticated.
const GREETING_BYTES_MAX: usize = 4 << 10;
/// The size of one read, and the size from which the replies to a pipeline are sent.
const CHUNK_BYTES: usize = 16 << 10;
/// The descriptors that clients cannot take. A journal that cannot open a file stops the node.
const RESERVED_DESCRIPTORS: u64 = 48;
/// The silence after which TCP asks whether a client is still there.
const KEEPALIVE: Duration = Duration::from_secs(60);
/// The pause after a failed `accept`, which may fail again at once, as it does on EMFILE.
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The state that all connections share.
pub(crate) struct Port {
    pub(crate) node: Node,
    pub(crate) counters: Counters,
    password: Option<String>,
    connections_max: u64,
    timeout: Duration,
}

#[derive(Default)]
pub(crate) struct Counters {
    pub(crate) connections: AtomicU64,
    pub(crate) rejected_connections: AtomicU64,
    pub(crate) commands: AtomicU64,
    pub(crate) failed_commands: AtomicU64,
    pub(crate) unknown_outcomes: AtomicU64,
}

impl Port {
    pub(crate) fn new(node: Node, password: Option<String>) -> Self {
        let wanted = u64::from(node.config.connections_max);
        let needed = wanted + RESERVED_DESCRIPTORS;
        let descriptors = rlimit::increase_nofile_limit(needed).unwrap_or(needed);
        let connections_max = wanted.min(descriptors.saturating_sub(RESERVED_DESCRIPTORS).max(1));
        if connections_max < wanted {
            tracing::warn!("only {connections_max} clients can connect: raise `ulimit -n`");
        }
        Self {
            timeout: Duration::from_millis(node.config.client_timeout_ms.into()),
            node,
            counters: Counters::default(),
            password,
            connections_max,
        }
    }

    /// Accepts connections for as long as the process runs.
    pub(crate) fn listen(self: Arc<Self>, listener: &TcpListener) {
        let mut is_failing = false;
        loop {
            match listener.accept().and_then(|(stream, _)| self.admit(stream)) {
                Ok(()) => is_failing = false,
                Err(error) => {
                    if !is_failing {
                        tracing::warn!("cannot accept a client: {error}");
                    }
                    is_failing = true;
                    thread::sleep(ACCEPT_PAUSE);
                }
            }
        }
    }

    fn admit(self: &Arc<Self>, mut stream: TcpStream) -> io::Result<()> {
        if self.counters.connections.load(Ordering::Relaxed) >= self.connections_max {
            count(&self.counters.rejected_connections);
            // The buffer of a new socket is empty, so this does not block.
            let _ = stream.write_all(b"-TRYAGAIN max number of clients reached\r\n");
            return Ok(());
        }
        count(&self.counters.connections);
        let mut connection = Connection {
            is_authenticated: self.password.is_none(),
            port: Arc::clone(self),
            stream,
            output: Vec::new(),
            has_read_timeout: false,
        };
        // An error ends only this connection, and is the client's to report.
        let serve = move || drop(connection.serve());
        thread::Builder::new()
            .name("client".into())
            .spawn(serve)
            .map(drop)
    }
}

fn count(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

struct Connection {
    port: Arc<Port>,
    stream: TcpStream,
    is_authenticated: bool,
    /// The replies that are not sent yet.
    output: Vec<u8>,
    has_read_timeout: bool,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.port
            .counters
            .connections
            .fetch_sub(1, Ordering::Relaxed);
    }
}

impl Connection {
    fn serve(&mut self) -> io::Result<()> {
        let timeout = self.port.timeout;
        self.stream.set_nodelay(true)?;
        self.stream.set_write_timeout(Some(timeout))?;
        SockRef::from(&self.stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE))?;

        let mut chunk = vec![0; CHUNK_BYTES];
        let mut input = Vec::new();
        let mut deadline = (!self.is_authenticated).then(|| Instant::now() + timeout);
        loop {
            let length = self.read(&mut chunk, deadline)?;
            input.extend_from_slice(&chunk[..length]);
            let Some(used) = self.execute_all(&input)? else {
                return self.close(&mut chunk);
            };
            self.send()?;
            if used > 0 {
                input.drain(..used);
                input.shrink_to(2 * CHUNK_BYTES);
            }
            // Each request gets its own time, but a client gets only one time to authenticate.
            if self.is_authenticated && (used > 0 || deadline.is_none()) {
                deadline = (!input.is_empty()).then(|| Instant::now() + timeout);
            }
        }
    }

    /// Executes the complete requests in `input`, and returns their length. Returns `None` if the
    /// connection must end.
    fn execute_all(&mut self, input: &[u8]) -> io::Result<Option<usize>> {
        let mut used = 0;
        loop {
            let bytes_max = if self.is_authenticated {
                REQUEST_BYTES_MAX
            } else {
                GREETING_BYTES_MAX
            };
            let request = match resp::parse_request(&input[used..], bytes_max) {
                Ok(Some(request)) => request,
                Ok(None) => return Ok(Some(used)),
                // Nothing after this is read. A web page can make a browser send HTTP to this port,
                // with any commands in the body.
                Err(error) => {
                    resp::write_error(&mut self.output, &format!("ERR {error}"));
                    return Ok(None);
                }
            };
            used += request.length;
            if !self.execute(&request.words) {
                return Ok(None);
            }
            if self.output.len() >= CHUNK_BYTES {
                self.send()?;
            }
        }
    }

    /// Executes one request. Returns false if the connection must end.
    fn execute(&mut self, words: &[&[u8]]) -> bool {
        let port = &self.port;
        let output = &mut self.output;
        let name = String::from_utf8_lossy(words.first().unwrap_or(&&[][..])).to_ascii_uppercase();
        let outcome = match (name.as_str(), words.get(1..).unwrap_or_default()) {
            ("AUTH", [given] | [b"default", given]) => match &port.password {
                None => Err(Failure::invalid("this node has no password")),
                Some(password) if password.as_bytes().ct_eq(given).into() => {
                    self.is_authenticated = true;
                    Ok(KeyReply::Ok)
                }
                Some(_) => {
                    resp::write_error(output, "WRONGPASS invalid password");
                    return false;
                }
            },
            // Clients try this before they authenticate.
            ("HELLO", _) => Err(unknown_command(&name)),
            _ if !self.is_authenticated => {
                resp::write_error(output, "NOAUTH Authentication required.");
                return true;
            }
            ("PING", []) => {
                resp::write(output, &BorrowedFrame::SimpleString(b"PONG"));
                return true;
            }
            (name, arguments) => arguments
                .iter()
                .map(|word| str::from_utf8(word))
                .collect::<Result<Vec<_>, _>>()
                .map_err(|_| Failure::invalid("keys, values and the words of a call must be UTF-8"))
                .and_then(|arguments| port.node.execute(name, &arguments)),
        };
        count(&port.counters.commands);
        let frame = match &outcome {
            Ok(KeyReply::Ok) => BorrowedFrame::SimpleString(b"OK"),
            Ok(KeyReply::Value(Some(value))) => BorrowedFrame::BulkString(value.as_bytes()),
            Ok(KeyReply::Value(None)) => BorrowedFrame::Null,
            Ok(KeyReply::Integer(number)) => BorrowedFrame::Integer(*number),
            Err(failure) => {
                count(if matches!(failure, Failure::Unknown(_)) {
                    &port.counters.unknown_outcomes
                } else {
                    &port.counters.failed_commands
                });
                resp::write_error(output, &failure.to_string());
                return true;
            }
        };
        resp::write(output, &frame);
        true
    }

    /// Reads at least one byte before the deadline, if there is one.
    fn read(&mut self, chunk: &mut [u8], deadline: Option<Instant>) -> io::Result<usize> {
        loop {
            let timeout = deadline.map(time_left).transpose()?;
            if timeout.is_some() || self.has_read_timeout {
                self.stream.set_read_timeout(timeout)?;
                self.has_read_timeout = timeout.is_some();
            }
            match self.stream.read(chunk) {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                // A read with a timeout is interrupted when the process is paused and continued.
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                outcome => return outcome,
            }
        }
    }

    /// Sends the replies. The socket's timeout alone would let a client take a byte now and then.
    fn send(&mut self) -> io::Result<()> {
        let deadline = Instant::now() + self.port.timeout;
        let mut rest = &self.output[..];
        while !rest.is_empty() {
            match self.stream.write(rest) {
                Ok(length) => rest = &rest[length..],
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
            if !rest.is_empty() {
                time_left(deadline)?;
            }
        }
        self.output.clear();
        self.output.shrink_to(2 * CHUNK_BYTES);
        Ok(())
    }

    /// Ends the connection so that the last replies arrive. Closing a socket that has unread input
    /// would reset it, and the client might lose them.
    fn close(&mut self, chunk: &mut [u8]) -> io::Result<()> {
        self.send()?;
        self.stream.shutdown(Shutdown::Write)?;
        let deadline = Instant::now() + self.port.timeout;
        loop {
            self.read(chunk, Some(deadline))?;
        }
    }
}

/// The time until `deadline`, or an error if it has passed.
pub(crate) fn time_left(deadline: Instant) -> io::Result<Duration> {
    let left = deadline.saturating_duration_since(Instant::now());
    if left.is_zero() {
        return Err(ErrorKind::TimedOut.into());
    }
    Ok(left)
}
