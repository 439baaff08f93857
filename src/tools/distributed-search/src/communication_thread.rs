//! The communication thread, which runs the timely worker of a process. It does not search, so its
//! heartbeats continue while the workers of the search grow a table, write a checkpoint or look for
//! a trace.
//!
//! An *epoch* is the time between two barriers of the search. Each process ends its epoch by
//! sending its *share*, the bytes that it contributes to the barrier.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind};
use std::net::Shutdown;
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use quorate_checker::tooling::network::{Deliver, Event, Hosts, NetworkError};
use serde::{Deserialize, Serialize};
use timely::WorkerConfig;
use timely::communication::allocator::ProcessBuilder;
use timely::communication::allocator::zero_copy::initialize::initialize_networking_from_sockets;
use timely::communication::{Allocator, Hooks};
use timely::container::CapacityContainerBuilder;
use timely::dataflow::ProbeHandle;
use timely::dataflow::channels::pact::Exchange;
use timely::dataflow::operators::core::{UnorderedHandle, UnorderedInput as _};
use timely::dataflow::operators::{ActivateCapability, Operator as _, Probe as _};
use timely::worker::Worker;

use crate::connection::{Connection, SILENCE_MAX, Sockets, setup_failed};

const HEARTBEAT: Duration = Duration::from_secs(1);

/// The longest wait for the other processes to answer a *farewell*, the last record of a process
/// that leaves.
const LINGER: Duration = Duration::from_secs(3);

/// A request of the search to the communication thread.
pub(crate) enum Command {
    /// Sends a message to the process with this index.
    Send(usize, Vec<u8>),
    /// Sends this process's share of the current epoch to all processes, and moves on to the next
    /// epoch.
    Gather(Vec<u8>),
    /// Ends the connections. A process that leaves because of an error gives the reason.
    Leave(Option<String>),
}

/// A record of the dataflow.
#[derive(Clone, Serialize, Deserialize)]
struct Record {
    from: usize,
    to: usize,
    content: Content,
}

#[derive(Clone, Serialize, Deserialize)]
enum Content {
    Message(#[serde(with = "serde_bytes")] Vec<u8>),
    Share(#[serde(with = "serde_bytes")] Vec<u8>),
    Heartbeat,
    Farewell(Farewell),
}

/// The last record that a process sends before it leaves.
#[derive(Clone, Serialize, Deserialize)]
struct Farewell {
    /// The number of epochs that the sender has seen end. The other processes can still complete
    /// these epochs, so they report the loss only afterwards.
    epochs: u64,
    /// The process that left first.
    origin: usize,
    /// The error that made `origin` leave, if there was one.
    reason: Option<String>,
}

type Records = CapacityContainerBuilder<Vec<Record>>;

struct CommunicationThread<'a> {
    hosts: &'a Hosts,
    deliver: Deliver,
    input: UnorderedHandle<u64, Records>,
    /// The right to send in the current epoch.
    capability: ActivateCapability<u64>,
    probe: ProbeHandle<u64>,
    arrived: Receiver<Record>,
    /// The number of epochs that have ended.
    epochs: u64,
    /// The shares of each process for the epochs that have not ended.
    shares: Vec<VecDeque<Vec<u8>>>,
    farewells: BTreeMap<usize, Farewell>,
    failures: Receiver<(usize, io::Error)>,
    /// The connections that have failed, in the order of their failures.
    failed: Vec<(usize, io::Error)>,
    worker: Worker,
}

/// Runs the dataflow until this process leaves, or another is lost.
pub(crate) fn run(
    hosts: &Hosts,
    sockets: Sockets,
    commands: &Receiver<Command>,
    mut deliver: Deliver,
) {
    let (sender, failures) = channel();
    let closed = Arc::new(OnceLock::new());
    let wrap = |(process, socket): (usize, Option<_>)| {
        Some(Connection {
            socket: Arc::new(socket?),
            process,
            failures: sender.clone(),
            communication_thread: std::thread::current(),
            closed: Arc::clone(&closed),
        })
    };
    let connections: Vec<_> = sockets.into_iter().enumerate().map(wrap).collect();
    let worker = match start(hosts, &connections) {
        Ok(worker) => worker,
        Err(error) => return deliver(Event::Lost(setup_failed(hosts, &error))),
    };
    let mut communication = CommunicationThread::new(hosts, worker, failures, deliver);
    let farewell = communication.serve(commands);
    communication.leave(farewell);
    for connection in connections.iter().flatten() {
        drop(connection.socket.shutdown(Shutdown::Both));
    }
    drop(communication);
    closed.get_or_init(|| ());
}

fn start(hosts: &Hosts, connections: &[Option<Connection>]) -> io::Result<Worker> {
    for connection in connections.iter().flatten() {
        connection.socket.set_read_timeout(Some(SILENCE_MAX))?;
    }
    let hooks = Hooks::default();
    let local = ProcessBuilder::new_typed_vector(1, hooks.refill.clone(), None);
    let (mut builders, threads) =
        initialize_networking_from_sockets(local, connections.to_vec(), hosts.process(), 1, hooks)?;
    // This guard would join the reading threads, and pass their silent panics on as loud ones.
    std::mem::forget(threads);
    let allocator = Allocator::Tcp(builders.remove(0).build());
    // The search needs the CPU cores, so an idle worker parks at once.
    let config = WorkerConfig::default().idle_spin(Duration::ZERO);
    // Without a clock, a worker would never park.
    Ok(Worker::new(config, allocator, Some(Instant::now())))
}

impl<'a> CommunicationThread<'a> {
    fn new(
        hosts: &'a Hosts,
        mut worker: Worker,
        failures: Receiver<(usize, io::Error)>,
        deliver: Deliver,
    ) -> Self {
        let (sender, arrived) = channel();
        let probe = ProbeHandle::new();
        let (input, capability) = worker.dataflow::<u64, _, _>(|scope| {
            let (handles, records) = scope.new_unordered_input::<Records>();
            let to_receiver = Exchange::new(|record: &Record| record.to as u64);
            let nothing = records.unary::<Records, _, _, _>(to_receiver, "deliver", |_, _| {
                move |input, _| {
                    input.for_each(|_, batch: &mut Vec<Record>| {
                        batch.drain(..).for_each(|record| drop(sender.send(record)));
                    });
                }
            });
            nothing.probe_with(&probe);
            handles
        });
        Self {
            hosts,
            deliver,
            input,
            capability,
            probe,
            arrived,
            epochs: 0,
            shares: vec![VecDeque::new(); hosts.addresses().len()],
            farewells: BTreeMap::new(),
            failures,
            failed: Vec::new(),
            worker,
        }
    }

    fn send(&mut self, to: usize, content: Content) {
        let from = self.hosts.process();
        let mut input = self.input.activate();
        input
            .session(&self.capability)
            .give(Record { from, to, content });
    }

    fn broadcast(&mut self, content: &Content) {
        (0..self.shares.len()).for_each(|to| self.send(to, content.clone()));
    }

    /// Carries out the search's commands until this process leaves or another is lost. Returns the
    /// farewell that this process has to send.
    fn serve(&mut self, commands: &Receiver<Command>) -> Farewell {
        let mut heartbeat_due = Instant::now();
        loop {
            for command in commands.try_iter() {
                match command {
                    Command::Send(to, bytes) => self.send(to, Content::Message(bytes)),
                    Command::Gather(share) => {
                        self.broadcast(&Content::Share(share));
                        let next = self.capability.time() + 1;
                        self.capability.downgrade(&next);
                    }
                    Command::Leave(reason) => return self.farewell(reason),
                }
            }
            if heartbeat_due <= Instant::now() {
                heartbeat_due = Instant::now() + HEARTBEAT;
                self.broadcast(&Content::Heartbeat);
            }
            self.step();
            if let Some(farewell) = self.report_loss() {
                return farewell;
            }
        }
    }

    fn farewell(&self, reason: Option<String>) -> Farewell {
        Farewell {
            epochs: self.epochs,
            origin: self.hosts.process(),
            reason,
        }
    }

    /// Runs one step of the timely worker, which sleeps if it is idle, and passes what has arrived
    /// on to the search.
    fn step(&mut self) {
        // Failures are taken first, so that every record that was read before a failure is
        // delivered below.
        let known = self.failed.len();
        self.failed.extend(self.failures.try_iter());
        let is_quiet = known == self.failed.len();
        self.worker
            .step_or_park(Some(if is_quiet { HEARTBEAT } else { Duration::ZERO }));
        while let Ok(Record { from, content, .. }) = self.arrived.try_recv() {
            match content {
                Content::Message(bytes) => (self.deliver)(Event::Message(bytes)),
                Content::Share(share) => self.shares[from].push_back(share),
                Content::Heartbeat => {}
                Content::Farewell(farewell) => drop(self.farewells.insert(from, farewell)),
            }
        }
        while !self.probe.less_equal(&self.epochs) {
            self.epochs += 1;
            let shares = self.shares.iter_mut().filter_map(VecDeque::pop_front);
            (self.deliver)(Event::Gathered(shares.collect()));
        }
    }

    /// If another process is gone, tells the search so, and returns the farewell that this process
    /// has to send.
    fn report_loss(&mut self) -> Option<Farewell> {
        if let Some(farewell) = self
            .farewells
            .values()
            .find(|farewell| farewell.epochs <= self.epochs)
        {
            let process = self.hosts.name(farewell.origin);
            (self.deliver)(Event::Lost(match farewell.reason.clone() {
                Some(reason) => NetworkError::Reported { process, reason },
                None => NetworkError::Ended { process },
            }));
            return Some(farewell.clone());
        }
        let mut failed = self.failed.iter();
        let (process, error) = failed.find(|(process, _)| !self.farewells.contains_key(process))?;
        let process = self.hosts.name(*process);
        let loss = if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) {
            let waited = SILENCE_MAX;
            NetworkError::Silent { process, waited }
        } else {
            let reason = error.to_string();
            NetworkError::Closed { process, reason }
        };
        let farewell = self.farewell(Some(loss.to_string()));
        (self.deliver)(Event::Lost(loss));
        Some(farewell)
    }

    /// Says why this process leaves, and waits until the others leave too. Without the farewell
    /// they would see only a closed connection, and blame this process instead of the one that
    /// failed.
    fn leave(&mut self, farewell: Farewell) {
        self.deliver = Box::new(drop);
        self.broadcast(&Content::Farewell(farewell));
        let deadline = Instant::now() + LINGER;
        let is_gone = |this: &Self, process: usize| {
            this.farewells.contains_key(&process)
                || this.failed.iter().any(|failure| failure.0 == process)
        };
        while Instant::now() < deadline
            && !(0..self.shares.len()).all(|process| is_gone(self, process))
        {
            self.step();
        }
    }
}
