//! The Redis port of a simulated member.
//!
//! The connections are the same tasks as in `quorate serve`, with the same parser, pipelines,
//! transactions, batches and deadlines. They read from pipes in memory, and take their time from
//! [`with_clock_at`](crate::clock::with_clock_at). Nothing runs unless the simulator says so.

use std::pin::Pin;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Wake, Waker};
use std::time::Duration;
use std::{fmt, io, iter};

use quorate_runtime::Stop;
use tokio::runtime::{Builder, Runtime};

use super::listener::{ConnectionSettings, Listener, WAIT_MAX};
pub use super::listener::{FORGOTTEN, NOT_THIS_ATTEMPT, command_of};
use crate::member::requests::{CALL_TIMEOUT, Request};
use crate::member::{CommandMetrics, Hosted as _, Member};
use crate::ports::connections::Connections;
pub use crate::ports::stream::ClientEnd;
use crate::ports::stream::Stream;
use crate::served::Served;
use crate::settings::Cluster;
use crate::settings::credentials::Admission;

/// The time after which requests are offered again to a member that has not taken them all.
const TURN: Duration = Duration::from_micros(50);

/// A function that takes requests from a port, and returns the next one for its member.
pub type Relay = Box<dyn FnMut(&mut dyn Iterator<Item = Request>) -> Option<Request>>;

/// A member with a Redis port in memory. Commands are answered within [`CALL_TIMEOUT`].
pub struct SimulatedMember<M: Served> {
    /// The member behind the port.
    pub member: Member<M>,
    /// The way from the port to the member. A simulator replaces it to seed a bug of the port.
    pub relay: Relay,
    listener: Listener,
    slots: Arc<Connections>,
    /// The number of the latest connection.
    connections: u64,
    tasks: Vec<Task>,
    /// Lets the tasks create timers. It never runs, so these never fire. They guard against clients
    /// that stall or send no password, and no simulated client does that.
    runtime: Runtime,
}

/// A connection's task.
struct Task {
    future: Pin<Box<dyn Future<Output = ()>>>,
    is_woken: Arc<Flag>,
}

struct Flag(AtomicBool);

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl<M: Served> SimulatedMember<M> {
    /// Opens the port of a member of `cluster`. `random` draws the numbers from which the ids of
    /// its clients are made.
    ///
    /// # Errors
    ///
    /// If the settings name a password or a certificate that cannot be read.
    pub fn new(
        member: Member<M>,
        cluster: &Cluster,
        random: impl Fn() -> u64 + 'static,
    ) -> io::Result<Self> {
        let node = member.event_loop().node_id();
        let admission = Admission::read(cluster, node).map_err(io::Error::other)?;
        let settings = ConnectionSettings {
            protocol: cluster.protocol.name,
            cluster: Arc::new(Mutex::new(cluster.clone())),
            faults_allowed: false,
            admission: Arc::new(Mutex::new(admission)),
            command_timeout: CALL_TIMEOUT,
        };
        let random = Rc::new(move || Ok(random()));
        let metrics = CommandMetrics::default();
        let mut listener = Listener::new(settings, metrics, &Arc::default(), random);
        listener.follow(&member, Duration::ZERO);
        Ok(Self {
            member,
            relay: Box::new(|requests| requests.next()),
            listener,
            slots: Connections::new(node, "client", usize::from(u16::MAX)),
            connections: 0,
            tasks: Vec::new(),
            runtime: Builder::new_current_thread().enable_time().build()?,
        })
    }

    /// Opens a connection, and returns the client's end.
    pub fn connect(&mut self) -> ClientEnd {
        let (stream, client) = Stream::pipe();
        self.connections += 1;
        let slot = self.slots.occupy(self.connections, stream);
        self.tasks
            .extend(self.listener.serve(slot).map(|task| Task {
                future: Box::pin(task),
                is_woken: Arc::new(Flag(true.into())),
            }));
        client
    }

    /// Runs one iteration of the event loop at the uptime `now`. The connections read their
    /// commands, the member runs a batch, and the connections send the replies. The member takes
    /// `others` before the requests of the connections.
    ///
    /// # Errors
    ///
    /// If the member must stop.
    pub fn run_batch(
        &mut self,
        now: Duration,
        others: impl Iterator<Item = Request>,
    ) -> Result<(), Stop> {
        self.run_tasks();
        let mut of_port = self.listener.requests();
        let relay = &mut self.relay;
        let relayed = iter::from_fn(move || relay(&mut of_port));
        self.member
            .run_batch(now, &mut others.chain(relayed), &|| now)?;
        self.listener.follow(&self.member, now);
        self.run_tasks();
        Ok(())
    }

    /// The uptime at which the next batch is due without any input, if the last one ran at `now`.
    pub fn wakes_at(&self, now: Duration) -> Duration {
        // Deadlines of commands pass even while the member waits for its disk.
        let latest = now + WAIT_MAX;
        if self.member.waits_for_disk() {
            return latest;
        }
        let for_requests = self.listener.has_requests().then_some(now + TURN);
        let others = for_requests.into_iter().chain(self.member.wakes_at());
        others.fold(latest, Duration::min)
    }

    /// Polls the woken tasks, oldest first, until all of them wait.
    fn run_tasks(&mut self) {
        let _entered = self.runtime.enter();
        let mut has_polled = true;
        while std::mem::take(&mut has_polled) {
            self.tasks.retain_mut(|task| {
                if !task.is_woken.0.swap(false, Ordering::Relaxed) {
                    return true;
                }
                has_polled = true;
                let waker = Waker::from(Arc::clone(&task.is_woken));
                let polled = task.future.as_mut().poll(&mut Context::from_waker(&waker));
                polled.is_pending()
            });
        }
    }
}

impl<M: Served> fmt::Debug for SimulatedMember<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SimulatedMember({} connections)", self.tasks.len())
    }
}
