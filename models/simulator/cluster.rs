//! Simulates a cluster of the deployed runtime, in one thread and in simulated time.
//!
//! The members run the event loop, journal, datagram format and request table of `quorate serve`.
//! Their clock, network, disks and clients are simulated, and draw every choice from one seed: a
//! run is a function of its seed, and repeats byte for byte.
//!
//! A run begins with a fault phase, in which members crash, pause and are cut off, datagrams get
//! lost, duplicated, reordered, corrupted and misrouted, and disks fail. Then faults end, and in
//! this *recovery* phase every client must be *served* again: its commands must succeed. Then one
//! more member fails permanently, every client must be served within five seconds, and the history
//! of the clients is checked. If the protocol has terms or views, its members start in different
//! ones.
//!
//! Half of the seeds have one of two other endings. In the first, a link or one direction of a link
//! is cut before that last member fails, and the clients must be served while the cut lasts. In the
//! second, no further member fails. Instead all keys are deleted, and every member must free its
//! storage. A [`Scenario`] is a run whose faults are scripted.
//!
//! This tests the code between a protocol's state machine and its environment: no message leaves
//! before the state it depends on is durable, a restart finds that state again, and a reply reaches
//! the client that asked. The protocols themselves are checked exhaustively elsewhere. [`Bug`]
//! lists bugs that can be put into the runtime on purpose, and the simulation catches each of them.

use std::cmp::Reverse;
use std::collections::binary_heap::PeekMut;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque};
use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::mpsc::Receiver;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fastrand::Rng;
use quorate_checker::value::fingerprint;
use quorate_machine::NodeId;
use quorate_protocols::values::kv::{Operation, Reply};
use quorate_server::member::Member;
use quorate_server::member::requests::{self, Request};
use quorate_server::served::{BuiltIn, Command, Factory, FromSettings, Served, Visitor};
use quorate_server::settings::{Cluster, Member as MemberSettings, Settings};

mod bug;
mod clients;
mod disk;
mod endings;
mod faults;
mod flush;
#[cfg(feature = "built-in")]
mod keys;
mod network;
mod nodes;
mod report;
#[cfg(feature = "built-in")]
mod scenarios;
mod subject;

pub use bug::Bug;
pub use report::{Report, bug_table, run_seeds};
#[cfg(feature = "built-in")]
pub use scenarios::Scenario;
pub use subject::{Own, Subject};

use crate::history::{ClientHistory, Effect};
use crate::workload::Workload;
use disk::SimulatedDisk;
use faults::{Fault, FaultRates, random_duration};
use flush::SimulatedFlush;
use network::SimulatedSocket;

const CLIENTS: usize = 4;
/// The length of the fault phase.
const FAULT_PHASE: Duration = Duration::from_millis(2_500);
/// The part of the recovery that is reserved for anti-entropy, in protocols whose nodes answer
/// without a quorum.
const ANTI_ENTROPY: Duration = Duration::from_secs(10);
/// The time after the fault phase by which every client must have been served.
const RECOVERY_MAX: Duration = Duration::from_secs(30);
/// The time within which every client must be served again after a member fails permanently, or a
/// link is cut.
const FAILOVER_MAX: Duration = Duration::from_secs(5);
const CLIENT_TIMEOUT: Duration = Duration::from_millis(800);
const KEYS: [&str; 3] = ["a", "b", "c"];
/// The key that increments go to, if the protocol supports increments.
const COUNTER: &str = "n";
/// The key that a member is asked to write while it runs alone.
const ALONE: &str = "alone";
/// The key that clients of [`BuiltIn::Membership`] write, through the member that holds the
/// lease.
const SERVICE: &str = "service";

/// The parameters of a run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The protocol that the members run.
    pub protocol: Subject,
    /// The seed of every choice.
    pub seed: u64,
    /// A bug to seed into the runtime.
    pub bug: Option<Bug>,
    /// Keep a log, and the recordings of all members.
    pub log: bool,
}

/// The result of a run.
#[derive(Debug)]
pub struct Outcome {
    /// The first violation found.
    pub violation: Option<Violation>,
    /// The counts of faults, operations and other events of the run.
    pub tally: Tally,
    /// A digest of every datagram and the time at which it was sent. Equal runs have equal digests.
    pub digest: u64,
    /// The log, if [`Plan::log`] is set.
    pub log: Vec<String>,
    /// One recording for each boot of each member, if [`Plan::log`] is set.
    pub recordings: Vec<Vec<u8>>,
}

/// A guarantee that a run violated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Violation {
    /// The replies to clients contradict the guarantee of the protocol.
    History(String),
    /// A member stopped or did not start, without an injected fault that explains it.
    Stopped(String),
    /// The cluster does not serve again after the last fault.
    Unavailable(String),
    /// A member keeps something that it should have freed.
    Uncollected(String),
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::History(why) => write!(f, "the history of the clients is invalid: {why}"),
            Self::Stopped(why) => write!(f, "a member stopped: {why}"),
            Self::Unavailable(why) => write!(f, "the cluster does not recover: {why}"),
            Self::Uncollected(why) => write!(f, "the cluster does not clean up: {why}"),
        }
    }
}

/// Named counters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tally(BTreeMap<&'static str, u64>);

impl Tally {
    /// The counter of this name; 0 if there is none.
    pub fn of(&self, what: &str) -> u64 {
        self.0.get(what).copied().unwrap_or(0)
    }

    /// All counters, by name.
    pub(crate) fn counts(&self) -> impl Iterator<Item = (&'static str, u64)> {
        self.0.iter().map(|(what, count)| (*what, *count))
    }

    /// Adds the counters of another tally.
    pub(crate) fn add(&mut self, other: &Self) {
        for (what, count) in other.counts() {
            self.count_many(what, count);
        }
    }

    fn count(&mut self, what: &'static str) {
        self.count_many(what, 1);
    }

    fn count_many(&mut self, what: &'static str, count: u64) {
        *self.0.entry(what).or_default() += count;
    }
}

/// A scheduled event. An event with a `boot` field is ignored after the next restart of its node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Arrival {
        from: usize,
        to: usize,
        datagram: Vec<u8>,
    },
    Wake {
        node: usize,
        boot: u64,
    },
    Flushed {
        node: usize,
        boot: u64,
    },
    SnapshotWritten {
        node: usize,
        boot: u64,
    },
    PowerCut {
        node: usize,
        boot: u64,
    },
    Start {
        node: usize,
    },
    Resume {
        node: usize,
    },
    ClientCall {
        client: usize,
    },
    ClientTimeout {
        client: usize,
        call: u64,
    },
    Fault,
}

/// The computer on which a node runs. Its disk and its clock outlive the node's restarts.
struct SimulatedHost<M: Served> {
    disk: SimulatedDisk,
    running: Option<Running<M>>,
    boots: u64,
    paused: bool,
    /// A bit of the journal was flipped.
    bit_flipped: bool,
    /// The node stays down: it refused its damaged journal, or failed permanently.
    excluded: bool,
    /// The amount by which the node's clock is ahead, in the unit of [`Simulation::micros`].
    clock_error: i64,
}

struct Running<M: Served> {
    member: Member<M, SimulatedFlush<M>, SimulatedSocket>,
    booted_at: Duration,
    requests: VecDeque<Request>,
    /// The time of the earliest [`Event::Wake`] that is scheduled for a timer.
    wakes_at: Option<Duration>,
    connections: u64,
}

struct Client {
    node: usize,
    connection: Option<Connection>,
    pending: Option<PendingCall>,
    calls: u64,
    replies: usize,
    /// The commands that the client still has to complete, once faults have ended.
    script: VecDeque<Command>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct Connection {
    node: usize,
    boot: u64,
    number: u64,
}

struct PendingCall {
    /// The number of the call in the history.
    call: usize,
    command: Command,
    is_scripted: bool,
    reply: Receiver<requests::Reply>,
}

/// The phases of a run, in order.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Each member runs alone in turn, so that their terms or views drift apart.
    Apart,
    /// Faults are drawn from the seed.
    Faults,
    /// Nothing fails.
    Recovery,
    /// Only the faults that an ending or a scenario scripts happen.
    Scripted,
}

/// A future event. Events happen in the order of their times, and events with equal times in the
/// order in which they were scheduled.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Scheduled {
    at: Duration,
    sequence: u64,
    event: Event,
}

struct Simulation<M: Served> {
    plan: Plan,
    factory: Factory<M>,
    workload: Option<Arc<Workload>>,
    settings: Settings,
    cluster: Cluster,
    rates: FaultRates,
    rng: Rng,
    now: Duration,
    sequence: u64,
    events: BinaryHeap<Reverse<Scheduled>>,
    nodes: Vec<SimulatedHost<M>>,
    clients: Vec<Client>,
    /// Links that drop everything, as sender and receiver.
    cut: BTreeSet<(usize, usize)>,
    /// The members that clients connect to, unless they are redirected.
    contacts: Vec<usize>,
    phase: Phase,
    /// The least delay of a datagram outside the fault phase.
    latency: Duration,
    /// The number of values written so far, which makes each new value unique.
    values: u64,
    history: ClientHistory,
    last: LastReads,
    tally: Tally,
    digest: u64,
    violation: Option<Violation>,
    log: Vec<String>,
    recordings: Vec<Arc<Mutex<Vec<u8>>>>,
}

/// Runs a cluster through a fault phase and a recovery.
///
/// # Panics
///
/// If the protocol is built in, and this crate lacks its feature `built-in`.
pub fn run(plan: Plan) -> Outcome {
    match plan.protocol.clone() {
        #[cfg(feature = "built-in")]
        Subject::BuiltIn(protocol) => visit_simulated(protocol, Run(plan)),
        #[cfg(not(feature = "built-in"))]
        Subject::BuiltIn(protocol) => panic!("this program cannot simulate {}", protocol.name()),
        Subject::Own(own) => (own.simulate)(plan),
    }
}

/// Calls `visitor` with the type of state machine that simulated members of a built-in protocol
/// run. This is the deployed type, except that simulated PBFT signs with hashes instead of real
/// keys.
#[cfg(feature = "built-in")]
pub fn visit_simulated<V: Visitor>(protocol: BuiltIn, visitor: V) -> V::Output {
    if protocol == BuiltIn::Pbft {
        let factory = Factory::new(protocol.profile());
        visitor.visit::<quorate_protocols::consensus::pbft::Pbft<keys::HashKeys>>(factory)
    } else {
        protocol.visit(visitor)
    }
}

struct Run(Plan);

impl Visitor for Run {
    type Output = Outcome;

    fn visit<M: FromSettings>(self, factory: Factory<M>) -> Outcome {
        simulate(factory, self.0)
    }
}

fn simulate<M: Served>(factory: Factory<M>, plan: Plan) -> Outcome {
    let settings = settings(&plan.protocol, size(&plan.protocol));
    Simulation::new(factory, plan, settings).run(Simulation::survive_faults)
}

/// The number of members of a simulated cluster.
pub(crate) fn size(protocol: &Subject) -> usize {
    // Three candidates for the service, beside the lease authority and the resource.
    protocol.profile().usual_size + 2 * usize::from(*protocol == BuiltIn::Membership)
}

fn address(node: usize) -> SocketAddr {
    let last = u8::try_from(node + 1).unwrap_or(u8::MAX);
    (Ipv4Addr::new(10, 0, 0, last), 7000).into()
}

fn id(node: usize) -> NodeId {
    NodeId(node as u64)
}

fn settings(protocol: &Subject, size: usize) -> Settings {
    let members = (0..size).map(|node| MemberSettings {
        id: node as u64,
        address: address(node).to_string(),
        clients: None,
    });
    Settings {
        cluster: Some(7),
        protocol: Some(protocol.name().into()),
        members: Some(members.collect()),
        // Low enough for several snapshots in a run.
        snapshot_entries: Some(20),
        ..Settings::default()
    }
}

impl<M: Served> Simulation<M> {
    fn new(factory: Factory<M>, plan: Plan, settings: Settings) -> Self {
        let cluster = settings
            .cluster(&[factory.profile()])
            .expect("these settings are valid");
        let size = cluster.members.len();
        let mut rng = Rng::with_seed(fingerprint(&(plan.seed, &plan.protocol)));
        let mut rates = FaultRates::draw(&mut rng);
        let workload = plan.protocol.workload();
        let needs_a_disk = workload.is_some_and(|it| it.dispensable.len() < size);
        if needs_a_disk || guarantee(&plan.protocol) != Guarantee::Linearizable {
            // An acknowledged write may still be on a single disk only, so no disk may be damaged.
            rates.weights[Fault::BitFlip as usize] = 0;
        }
        let node = |_| SimulatedHost {
            disk: SimulatedDisk::new(plan.bug),
            running: None,
            boots: 0,
            paused: false,
            bit_flipped: false,
            excluded: false,
            clock_error: 0,
        };
        let client = |number| Client {
            node: number % size,
            connection: None,
            pending: None,
            calls: 0,
            replies: 0,
            script: VecDeque::new(),
        };
        Self {
            factory,
            workload: workload.cloned(),
            settings,
            cluster,
            rates,
            rng,
            now: Duration::ZERO,
            sequence: 0,
            events: BinaryHeap::new(),
            nodes: (0..size).map(node).collect(),
            clients: (0..workload.map_or(CLIENTS, |it| it.scripts.len()))
                .map(client)
                .collect(),
            cut: BTreeSet::new(),
            contacts: (0..size).collect(),
            phase: Phase::Scripted,
            latency: Duration::ZERO,
            values: 0,
            history: ClientHistory::default(),
            last: LastReads::default(),
            tally: Tally::default(),
            digest: 0,
            violation: None,
            log: Vec::new(),
            recordings: Vec::new(),
            plan,
        }
    }

    fn run(mut self, script: fn(&mut Self) -> Result<(), Violation>) -> Outcome {
        let ended =
            std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| script(&mut self).err()));
        let violation =
            ended.unwrap_or_else(|_| Some(Violation::Stopped("the run panicked".into())));
        if let Some(Violation::Unavailable(_) | Violation::Uncollected(_)) = violation {
            self.log_states();
        }
        for node in &self.nodes {
            let lost = node.disk.lost_bytes();
            self.tally.count_many("bytes lost in power cuts", lost);
        }
        let content =
            |bytes: &Arc<Mutex<Vec<u8>>>| bytes.lock().map_or_else(|_| Vec::new(), |it| it.clone());
        Outcome {
            violation,
            tally: self.tally,
            digest: self.digest,
            log: self.log,
            recordings: self.recordings.iter().map(content).collect(),
        }
    }

    fn survive_faults(&mut self) -> Result<(), Violation> {
        self.drift_apart()?;
        self.phase = Phase::Faults;
        self.start_all();
        for client in 0..self.clients.len() {
            let delay = random_duration(&mut self.rng, Duration::from_millis(400));
            self.schedule(delay, Event::ClientCall { client });
        }
        self.schedule_fault();
        self.wait(FAULT_PHASE)?;
        self.recover();
        self.finish_scripts(RECOVERY_MAX)?;
        self.check()?;
        let is_whole = !self.nodes.iter().any(|node| node.excluded);
        if is_whole && self.workload.is_none() {
            match self.plan.seed % 4 {
                1 => self.endure_any_cut()?,
                3 => return self.clean_up(),
                _ => {}
            }
        }
        if !self.fail_one_more() {
            return Ok(());
        }
        self.serves()?;
        // The checks of the other guarantees need the last reads of all members, and one member has
        // just failed.
        if guarantee(&self.plan.protocol) == Guarantee::Linearizable {
            self.check()?;
        }
        Ok(())
    }

    /// Handles events until `goal` is reached. Returns false if `limit` elapses first.
    fn run_until(
        &mut self,
        limit: Duration,
        goal: &mut dyn FnMut(&Self) -> bool,
    ) -> Result<bool, Violation> {
        let end = self.now + limit;
        loop {
            if let Some(violation) = self.violation.take() {
                return Err(violation);
            }
            if goal(self) {
                return Ok(true);
            }
            let next = self.events.peek_mut().filter(|next| next.0.at <= end);
            let Some(Reverse(Scheduled { at, event, .. })) = next.map(PeekMut::pop) else {
                self.now = end;
                return Ok(false);
            };
            self.now = at;
            self.handle(event);
        }
    }

    fn wait(&mut self, time: Duration) -> Result<(), Violation> {
        self.run_until(time, &mut |_| false).map(drop)
    }

    fn has_faults(&self) -> bool {
        self.phase == Phase::Faults
    }

    fn check(&mut self) -> Result<(), Violation> {
        // Each batch checked the part of the state that it changed; this checks all of it.
        for running in self.nodes.iter().filter_map(|node| node.running.as_ref()) {
            let event_loop = running.member.event_loop();
            if !event_loop.machine().holds(event_loop.state()) {
                let state = event_loop.state();
                let why = format!("the local invariant is violated: {state:?}");
                return Err(Violation::Stopped(why));
            }
        }
        if let Some(workload) = &self.workload {
            return self
                .history
                .fits(workload)
                .map(drop)
                .map_err(Violation::History);
        }
        let checked = match guarantee(&self.plan.protocol) {
            Guarantee::Linearizable => self.history.is_linearizable(),
            Guarantee::Convergent => self.history.converges_to(&self.last.values),
            Guarantee::ExactlyOnce => self.history.is_logged(&self.last.pages),
            Guarantee::SingleService => self.check_service(),
        };
        checked.map_err(Violation::History)
    }

    /// The final check of the protocol `membership`, in which the holder of a lease writes to a
    /// resource on the last node. The resource must have the last write, and all members must see
    /// each other alive.
    fn check_service(&mut self) -> Result<(), String> {
        for node in 0..self.nodes.len() {
            let Some(running) = &self.nodes[node].running else {
                return Err(format!("n{node} is down after the recovery"));
            };
            for (what, value) in M::status(running.member.state()) {
                if what == "written" && node + 1 == self.nodes.len() {
                    let value = value
                        .strip_prefix(SERVICE)
                        .and_then(|it| it.strip_prefix('='));
                    let key = SERVICE.into();
                    let call = self.history.call(node, Operation::Get { key });
                    let reply = Reply::Value(value.map(str::to_owned));
                    self.history.end(call, Effect::Applied(reply));
                } else if what == "view" && (value.contains("suspect") || value.contains("dead")) {
                    return Err(format!("after the recovery n{node} sees {value}"));
                }
            }
        }
        self.history.is_linearizable()
    }

    fn log_states(&mut self) {
        for node in 0..self.nodes.len() {
            let Some(running) = &self.nodes[node].running else {
                self.log(|| format!("n{node} is down"));
                continue;
            };
            let state = M::status(running.member.state());
            let counters = running.member.event_loop().io().transport.counters.clone();
            self.log(|| format!("n{node}: {state:?}, {counters}"));
        }
    }

    /// The simulated time in microseconds.
    ///
    /// Members read it from their clocks as milliseconds, so that timestamps of consecutive events
    /// differ.
    fn micros(&self) -> u64 {
        u64::try_from(self.now.as_micros()).unwrap_or(u64::MAX)
    }

    fn schedule(&mut self, delay: Duration, event: Event) {
        self.sequence += 1;
        let at = self.now + delay;
        self.events.push(Reverse(Scheduled {
            at,
            sequence: self.sequence,
            event,
        }));
    }

    fn log(&mut self, line: impl FnOnce() -> String) {
        if self.plan.log {
            let us = self.micros();
            self.log
                .push(format!("{:>6}.{:03} ms  {}", us / 1000, us % 1000, line()));
        }
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Arrival { from, to, datagram } => self.receive(from, to, datagram),
            Event::Wake { node, boot } => {
                let now = self.now;
                if let Some(running) = self.running(node, boot) {
                    // A superseded wake-up event must not schedule a second event for the next
                    // timer. Such duplicates would multiply for as long as the node runs.
                    running.wakes_at.take_if(|due| *due <= now);
                    self.run_batch(node);
                }
            }
            Event::Flushed { node, boot } => {
                if let Some(running) = self.running(node, boot) {
                    running.member.event_loop_mut().io_mut().flush.complete();
                    self.run_batch(node);
                }
            }
            Event::SnapshotWritten { node, boot } => {
                if let Some(running) = self.running(node, boot) {
                    let flush = &mut running.member.event_loop_mut().io_mut().flush;
                    flush.write_snapshot();
                    self.run_batch(node);
                }
            }
            Event::PowerCut { node, boot } => {
                if self.has_faults() && self.running(node, boot).is_some() {
                    self.cut_power_in_flush(node);
                }
            }
            Event::Start { node } => self.start(node),
            Event::Resume { node } => {
                self.nodes[node].paused = false;
                self.run_batch(node);
            }
            Event::ClientCall { client } => self.next_call(client),
            Event::ClientTimeout { client, call } => {
                if self.clients[client].calls == call && self.clients[client].pending.is_some() {
                    self.disconnect(client);
                    self.end_call(client, Effect::Unknown, None);
                }
            }
            Event::Fault => {
                if self.has_faults() {
                    self.inject_fault();
                    self.schedule_fault();
                }
            }
        }
    }

    fn running(&mut self, node: usize, boot: u64) -> Option<&mut Running<M>> {
        let node = &mut self.nodes[node];
        node.running.as_mut().filter(|_| node.boots == boot)
    }
}

/// The consistency guarantee of a protocol, against which the history of all its clients is
/// checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Guarantee {
    /// The store is linearizable.
    Linearizable,
    /// Each node answers from its own state. Eventually all nodes have the same values, and none of
    /// those values is superseded.
    Convergent,
    /// The log has every acknowledged item once, and every other item at most once.
    ExactlyOnce,
    /// Only the member that currently holds the lease writes, and all members see each other alive.
    SingleService,
}

pub(crate) fn guarantee(protocol: &Subject) -> Guarantee {
    let Some(protocol) = protocol.built_in() else {
        return Guarantee::Linearizable;
    };
    match protocol {
        BuiltIn::Register
        | BuiltIn::Raft
        | BuiltIn::Pbft
        | BuiltIn::Store
        | BuiltIn::CapCp
        // The database is linearizable only while the clocks are accurate, as they are here.
        | BuiltIn::Database => Guarantee::Linearizable,
        BuiltIn::CapAp
        | BuiltIn::Gossip
        | BuiltIn::Causal
        | BuiltIn::Cache => {
            Guarantee::Convergent
        }
        BuiltIn::Log => Guarantee::ExactlyOnce,
        BuiltIn::Membership => Guarantee::SingleService,
    }
}

/// The results of the last reads that clients made after faults ended.
#[derive(Clone, Debug, Default)]
struct LastReads {
    /// The values of each key at each node: several if writes conflict.
    values: BTreeMap<(usize, String), BTreeSet<String>>,
    /// The pages of the log, keyed by the position of each page's first item.
    pages: BTreeMap<u64, Vec<String>>,
}
