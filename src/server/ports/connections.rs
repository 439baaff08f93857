//! The TCP connections of one port, bounded in number.
//!
//! A new connection is *anonymous* until it is admitted as a client or as an operator. Each open
//! connection occupies a *slot*. There are more slots than clients and operators together may
//! occupy, and when all are occupied, the oldest anonymous connection is closed. So silent
//! connections lock nobody out, and clients do not lock operators out.

use std::collections::BTreeMap;
use std::io;
use std::net::Shutdown;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use quorate_machine::NodeId;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;

use super::stream::Stream;
use crate::locked;

/// The number of connections that may be open beyond the limit for clients. Operators may use a
/// quarter of them, and the rest are left for connections that are not yet admitted.
pub(crate) const EXTRA_SLOTS: usize = 32;
/// The pause after a failed `accept`, which would otherwise fail again at once.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// The time that the other side may take to read an answer.
pub(crate) const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// The idle time before each TCP keepalive probe. By default, Linux closes the connection after
/// nine unanswered probes.
const KEEPALIVE: Duration = Duration::from_secs(10);
/// The shortest time between two log lines of one kind.
const LOG_PAUSE: Duration = Duration::from_secs(60);

/// The rights of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Anonymous,
    Client,
    Operator,
}

/// The connections of a port.
#[derive(Debug)]
pub(crate) struct Connections {
    node: NodeId,
    port: &'static str,
    clients_max: usize,
    open: Mutex<Open>,
    closed: Notify,
    logged: Mutex<BTreeMap<&'static str, Instant>>,
}

/// The open connections. No operation on them takes longer because many clients are connected.
#[derive(Debug, Default)]
struct Open {
    /// The anonymous connections by their numbers, which are assigned in the order of arrival.
    anonymous: BTreeMap<u64, Arc<Stream>>,
    /// The number of clients and operators.
    admitted: usize,
}

/// An open connection, which counts towards the port's limit until this value is dropped.
pub(crate) struct Slot {
    pub(crate) number: u64,
    pub(crate) stream: Arc<Stream>,
    pub(crate) connections: Arc<Connections>,
}

impl Connections {
    /// Creates an empty table with room for `clients_max` clients and [`EXTRA_SLOTS`] further
    /// connections. `port` is the name of the port in log messages.
    pub(crate) fn new(node: NodeId, port: &'static str, clients_max: usize) -> Arc<Self> {
        Arc::new(Self {
            node,
            port,
            clients_max,
            open: Mutex::default(),
            closed: Notify::new(),
            logged: Mutex::default(),
        })
    }

    /// The number of open connections, anonymous ones included.
    pub(crate) fn count(&self) -> usize {
        let open = locked(&self.open);
        open.anonymous.len() + open.admitted
    }

    /// The maximum number of client connections.
    pub(crate) fn clients_max(&self) -> usize {
        self.clients_max
    }

    /// Accepts connections, and gives each to `take`, until the future is dropped.
    pub(crate) async fn accept(self: Arc<Self>, listener: TcpListener, take: impl Fn(Slot)) {
        for number in 1.. {
            match listener.accept().await {
                Ok((stream, _)) => {
                    let slot = self.slot(number, stream).await;
                    // An error means that the other side has gone.
                    if slot.configure().is_ok() {
                        take(slot);
                    }
                }
                Err(error) => {
                    self.log(
                        "accept_failed",
                        &format!("cannot accept a connection: {error}"),
                    );
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    async fn slot(self: &Arc<Self>, number: u64, stream: TcpStream) -> Slot {
        while self.count() >= self.clients_max + EXTRA_SLOTS {
            self.evict();
            // The file descriptor is freed only once the evicted connection's task has seen the end
            // of its input.
            self.closed.notified().await;
        }
        self.occupy(number, Stream::Tcp(stream))
    }

    /// Gives a new connection its slot, whether or not one is free.
    pub(crate) fn occupy(self: &Arc<Self>, number: u64, stream: Stream) -> Slot {
        let stream = Arc::new(stream);
        locked(&self.open)
            .anonymous
            .insert(number, Arc::clone(&stream));
        Slot {
            number,
            stream,
            connections: Arc::clone(self),
        }
    }

    /// Ends the oldest anonymous connection.
    fn evict(&self) {
        self.log(
            "connections_evicted",
            "is full, and closes its oldest silent connections",
        );
        if let Some((_, oldest)) = locked(&self.open).anonymous.first_key_value() {
            // An error means that it is closed already.
            let _ = oldest
                .tcp()
                .and_then(|it| SockRef::from(it).shutdown(Shutdown::Both));
        }
    }

    /// Logs a warning about the port, at most once a minute for each `event`.
    pub(crate) fn log(&self, event: &'static str, what: &str) {
        let mut logged = locked(&self.logged);
        if logged.get(event).is_none_or(|at| at.elapsed() > LOG_PAUSE) {
            logged.insert(event, Instant::now());
            tracing::warn!(node = %self.node, event, "the {} port {what}", self.port);
        }
    }
}

/// Registers a bound port with the current tokio runtime.
pub(crate) fn register(port: std::net::TcpListener) -> io::Result<TcpListener> {
    port.set_nonblocking(true)?;
    TcpListener::from_std(port)
}

impl Slot {
    fn configure(&self) -> io::Result<()> {
        let keepalive = TcpKeepalive::new().with_time(KEEPALIVE);
        let stream = self.stream.tcp()?;
        SockRef::from(stream).set_tcp_keepalive(&keepalive.with_interval(KEEPALIVE))?;
        stream.set_nodelay(true)
    }

    /// Admits the connection as a client or as an operator. Returns false if the connection limit
    /// for that role is reached.
    pub(crate) fn admit(&self, role: Role) -> bool {
        let connections = &self.connections;
        let most = match role {
            Role::Anonymous | Role::Client => connections.clients_max,
            Role::Operator => connections.clients_max + EXTRA_SLOTS / 4,
        };
        let mut open = locked(&connections.open);
        let is_counted = !open.anonymous.contains_key(&self.number);
        let others = open.admitted - usize::from(is_counted);
        if others >= most {
            connections.log(
                "connections_refused",
                &format!("has {most} connections, and refuses more"),
            );
            return false;
        }
        open.anonymous.remove(&self.number);
        open.admitted = others + 1;
        true
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut open = locked(&self.connections.open);
        if open.anonymous.remove(&self.number).is_none() {
            open.admitted -= 1;
        }
        self.connections.closed.notify_one();
    }
}
