//! The client port: one thread serves all connections, with bounds on all that a client can hold.
//!
//! | file | job |
//! |---|---|
//! | `connection.rs` | executes the commands of one client in their order |
//! | `context.rs` | tells commands apart, and answers those about the connection itself |
//! | `admission.rs` | bounds the work that all connections give the node |
//! | `reserve.rs` | lets the command `status` in while clients hold all connections |
//! | `socket.rs`, `output.rs` | move bytes, and bound the memory and the time that this takes |

mod admission;
mod connection;
mod context;
mod output;
mod reserve;
mod socket;

use std::cell::Cell;
use std::io::{self, ErrorKind};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, Semaphore};
use tokio::task::{self, LocalSet};
use tokio::{runtime, time};

use crate::node::Node;
use admission::Admission;

/// The descriptors that clients cannot take. A journal that cannot open a file stops the node.
const RESERVED_DESCRIPTORS: u64 = 48;
/// The limit on the threads that execute operators' commands, which block.
const OPERATOR_THREADS_MAX: usize = 8;
/// The time for which a new client waits for the place of one that has ended its input.
const EVICTION_WAIT: Duration = Duration::from_millis(50);
/// The pause after a failed `accept`, which may fail again at once, as it does on EMFILE.
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The state that the port shares with other threads.
pub(crate) struct Port {
    pub(crate) node: Node,
    pub(crate) counters: Counters,
    password: Option<String>,
    connections_max: usize,
}

#[derive(Default)]
pub(crate) struct Counters {
    /// The connections whose client may still send.
    pub(crate) connections: AtomicU64,
    pub(crate) rejected_connections: AtomicU64,
    pub(crate) commands: AtomicU64,
    pub(crate) failed_commands: AtomicU64,
    pub(crate) unknown_outcomes: AtomicU64,
}

/// The state that all connections share.
struct Shared {
    port: Arc<Port>,
    admission: Admission,
    /// A permit for each connection that may be open.
    places: Arc<Semaphore>,
    /// A permit for each further connection, which serves only an operator.
    reserve: Arc<Semaphore>,
    /// Ends the connections whose client has ended its input.
    eviction: Notify,
    /// A permit for each connection that may hold a long request.
    long_buffers: Arc<Semaphore>,
    /// The memory that unsent replies take.
    unsent_bytes: Cell<usize>,
    /// The input that connections hold beyond the part that each may always have.
    backlog_bytes: Cell<usize>,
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
            node,
            counters: Counters::default(),
            password,
            connections_max: usize::try_from(connections_max).unwrap_or(Semaphore::MAX_PERMITS),
        }
    }

    /// Starts the thread that serves clients for as long as the process runs.
    pub(crate) fn start(self: &Arc<Self>, listener: std::net::TcpListener) -> io::Result<()> {
        let runtime = runtime::Builder::new_current_thread()
            .max_blocking_threads(OPERATOR_THREADS_MAX)
            .enable_all()
            .build()?;
        listener.set_nonblocking(true)?;
        let listener = runtime.block_on(async { TcpListener::from_std(listener) })?;
        let port = Arc::clone(self);
        let serve = move || LocalSet::new().block_on(&runtime, Shared::new(port).listen(listener));
        let thread = thread::Builder::new().name("client port".into());
        thread.spawn(serve).map(drop)
    }
}

impl Shared {
    fn new(port: Arc<Port>) -> Rc<Self> {
        Rc::new(Self {
            admission: Admission::new(),
            places: Arc::new(Semaphore::new(port.connections_max)),
            reserve: Arc::new(Semaphore::new(reserve::CONNECTIONS_MAX)),
            eviction: Notify::new(),
            long_buffers: Arc::new(Semaphore::new(socket::LONG_BUFFERS_MAX)),
            unsent_bytes: Cell::new(0),
            backlog_bytes: Cell::new(0),
            port,
        })
    }

    async fn listen(self: Rc<Self>, listener: TcpListener) {
        let mut is_failing = false;
        for id in 1..=i64::MAX {
            match listener.accept().await {
                Ok((stream, _)) => {
                    is_failing = false;
                    self.admit(id, stream).await;
                }
                Err(error) => {
                    if !is_failing {
                        tracing::warn!("cannot accept a client: {error}");
                    }
                    is_failing = true;
                    time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    async fn admit(self: &Rc<Self>, id: i64, stream: TcpStream) {
        let counters = &self.port.counters;
        let mut place = Arc::clone(&self.places).try_acquire_owned().ok();
        if place.is_none() {
            // This lets the connections notice the clients that have just gone.
            task::yield_now().await;
            if counters.connections.load(Ordering::Relaxed) < self.port.connections_max as u64 {
                self.eviction.notify_waiters();
                let freed = time::timeout(EVICTION_WAIT, Arc::clone(&self.places).acquire_owned());
                place = freed.await.ok().and_then(Result::ok);
            }
        }
        let Some(place) = place else {
            match Arc::clone(&self.reserve).try_acquire_owned() {
                Ok(permit) => drop(task::spawn_local(reserve::serve(
                    Rc::clone(self),
                    stream,
                    permit,
                ))),
                Err(_) => reserve::reject(self, stream),
            }
            return;
        };
        // An error ends only this connection, and is the client's to report.
        if let Ok(socket) = socket::Socket::new(Rc::clone(self), stream, place) {
            task::spawn_local(connection::serve(Rc::clone(self), socket, id));
        }
    }
}

fn count(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

/// The time until `deadline`, or an error if it has passed.
pub(crate) fn time_left(deadline: Instant) -> io::Result<Duration> {
    let left = deadline.saturating_duration_since(Instant::now());
    if left.is_zero() {
        return Err(ErrorKind::TimedOut.into());
    }
    Ok(left)
}
