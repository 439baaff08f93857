//! Simulates a cluster of the deployed runtime, in one thread and in simulated time.
//!
//! The members run the event loop, journal, datagram format and Redis port of `quorate serve`.
//! Their clocks, network, disks and clients are simulated, and draw every choice from one seed: a
//! run is a function of its seed, and repeats byte for byte.
//!
//! A seed draws a [`Schedule`], and the run follows it through three phases.
//!
//! 1. In the *fault phase*, clients send all commands that the store accepts, on a few shared keys.
//!    Meanwhile links are cut or slow, members crash and pause, clocks are wrong, datagrams are
//!    damaged and disks fail. Each seed has only some of these.
//! 2. In the *quiet suffix*, all faults have ended, and the clients must be *served* again: their
//!    commands must succeed. Then they read every key, and their history is checked against the
//!    promises of the protocol.
//! 3. The *ending* is one of these: a member fails permanently, a cut lasts, all keys are deleted
//!    and their storage must be freed, or clients keep up a steady load.
//!
//! A failing schedule can be [shrunk](shrink()). [`Bug`] lists bugs that can be put in on purpose,
//! to measure what the simulation catches. A [`Scenario`] is a run whose faults are scripted.

use std::cmp::{Ordering, Reverse};
use std::collections::binary_heap::PeekMut;
use std::collections::{BTreeMap, BinaryHeap};
use std::fmt;
use std::hash::Hash;
use std::sync::mpsc::Receiver;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fastrand::Rng;
use quorate_protocols::values::wall_clock::ROUND_TRIP_MS_MAX;
use quorate_server::member::requests;
use quorate_server::served::Answer;
#[cfg(feature = "built-in")]
use quorate_server::served::{BuiltIn, Factory, Visitor};
use quorate_server::settings::Cluster;
use quorate_simulation::Tally;

mod bug;
mod calls;
mod chance;
mod checks;
mod clients;
mod commands;
mod connections;
mod disk;
mod endings;
mod flush;
#[cfg(feature = "built-in")]
mod keys;
mod load;
mod network;
mod nodes;
mod observer;
mod port_bugs;
mod process;
mod promises;
mod quiet_suffix;
mod rare_events;
mod report;
#[cfg(feature = "built-in")]
mod scenarios;
mod schedule;
mod shrink;
mod subject;
mod swarm;

pub use bug::Bug;
pub(crate) use promises::Guarantee;
pub use report::{Budget, Report, bug_table, run_seeds};
#[cfg(feature = "built-in")]
pub use scenarios::Scenario;
pub use schedule::Schedule;
pub use shrink::{Shrunk, shrink};
pub use subject::{Own, Subject};

use calls::{AttemptId, Record};
use checks::Terms;
use clients::Client;
use commands::{Key, Repertoire};
use connections::Connection;
use load::Loading;
use network::Links;
use nodes::{Host, Running};
use process::Deployment;
use schedule::{Action, Crash, Damage, Ending, Setup, Time};

/// The time after the fault phase by which every client must have been served.
const QUIET_SUFFIX_MAX: Duration = Duration::from_secs(30);
/// The time within which every client must be served again after a member fails permanently, or a
/// link is cut.
const FAILOVER_MAX: Duration = Duration::from_secs(5);
/// The interval at which the fault phase looks for items that members have freed.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// The number of the key that a member is asked to write while it runs alone.
const ALONE: u64 = 1;
/// The numbers of the operations of steps are below this one.
const STEPS_MAX: u32 = 1_000;

/// The parameters of a run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The protocol that the members run.
    pub protocol: Subject,
    /// The seed of every choice.
    pub seed: u64,
    /// A bug to seed into the runtime, or into the protocol.
    pub bug: Option<Bug>,
    /// Keep a log, and the recordings of all members.
    pub log: bool,
}

impl Plan {
    /// The schedule that the seed draws.
    pub fn schedule(&self) -> Schedule {
        Schedule::draw(&self.protocol, self.seed, self.bug)
    }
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
    /// Under a steady load, commands fail or a client does not get its share.
    Degraded(String),
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::History(why) => write!(f, "the history of the clients is invalid: {why}"),
            Self::Stopped(why) => write!(f, "a member stopped: {why}"),
            Self::Unavailable(why) => write!(f, "the cluster does not recover: {why}"),
            Self::Uncollected(why) => write!(f, "the cluster does not clean up: {why}"),
            Self::Degraded(why) => write!(f, "the cluster does not bear a steady load: {why}"),
        }
    }
}

/// A scheduled event. An event with a `boot` field is ignored after the next restart of its node.
enum Event {
    Step(Action),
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
    Start {
        node: usize,
    },
    Resume {
        node: usize,
        boot: u64,
    },
    ClientCall {
        client: usize,
    },
    Retry {
        client: usize,
        node: usize,
    },
    ClientTimeout {
        client: usize,
        attempt: AttemptId,
    },
}

/// The phases of a run, in order.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Each member runs alone in turn, so that their terms or views drift apart.
    Apart,
    /// The steps of the schedule happen.
    Faults,
    /// Only the faults that an ending or a scenario scripts happen.
    Scripted,
}

/// A future event. Events happen in the order of their times, and events with equal times in the
/// order in which they were scheduled.
struct Scheduled {
    at: Duration,
    sequence: u64,
    event: Box<Event>,
}

impl Ord for Scheduled {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.at, self.sequence).cmp(&(other.at, other.sequence))
    }
}

impl PartialOrd for Scheduled {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Scheduled {
    fn eq(&self, other: &Self) -> bool {
        self.sequence == other.sequence
    }
}

impl Eq for Scheduled {}

struct Simulation {
    plan: Plan,
    setup: Setup,
    cluster: Cluster,
    deployment: Arc<dyn Deployment>,
    repertoire: Repertoire,
    phase: Phase,
    now: Duration,
    sequence: u64,
    events: BinaryHeap<Reverse<Scheduled>>,
    nodes: Vec<Host>,
    links: Links,
    /// The chance of each kind of [`Damage`] in the fault phase.
    damage_per_thousand: [u32; Damage::ALL.len()],
    /// The least delay of a datagram outside the fault phase.
    latency: Duration,
    /// The least and the greatest error that any clock has had.
    clock_errors_ms: (i64, i64),
    /// The longest time for which a datagram has travelled, or a member has paused while its clocks
    /// ran.
    longest_delay: Duration,
    clients: Vec<Client>,
    /// The members that clients with a script connect to, unless they are redirected.
    contacts: Vec<usize>,
    /// The open connections of the clients, by their numbers.
    connections: BTreeMap<u64, Connection>,
    /// The number of the last connection.
    last_connection: u64,
    /// The number of the last operation that no step has.
    operations: u32,
    loading: Option<Loading>,
    /// The last value that any client has seen of each key.
    last_seen: BTreeMap<Key, i64>,
    operator_replies: Vec<Receiver<requests::Reply>>,
    history: Vec<Record>,
    tally: Tally,
    /// The counters that the members write to.
    observed: Arc<Mutex<Tally>>,
    digest: u64,
    violation: Option<Violation>,
    log: Vec<String>,
    recordings: Vec<Arc<Mutex<Vec<u8>>>>,
}

/// Runs a cluster through the schedule that the plan's seed draws.
///
/// # Panics
///
/// If the protocol is built in, and this crate lacks its feature `built-in`.
pub fn run(plan: Plan) -> Outcome {
    let schedule = plan.schedule();
    follow(plan, &schedule)
}

/// Runs a cluster through `schedule`. The plan's seed still draws the delays of datagrams, flushes
/// and timers.
pub fn follow(plan: Plan, schedule: &Schedule) -> Outcome {
    Simulation::new(plan, schedule.setup.clone()).run(|run| run.follow(schedule))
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

impl Simulation {
    fn new(plan: Plan, setup: Setup) -> Self {
        let cluster = setup.settings.cluster(&[plan.protocol.profile()]);
        let cluster = cluster.expect("the simulator draws only valid settings");
        let size = setup.nodes();
        let client = |number| {
            let mut client = Client::default();
            client.node = number % size;
            client
        };
        Self {
            deployment: plan.protocol.deployment(),
            repertoire: plan.protocol.repertoire(&cluster),
            cluster,
            phase: Phase::Scripted,
            now: Duration::ZERO,
            sequence: 0,
            events: BinaryHeap::new(),
            nodes: (0..size).map(|_| Host::new(plan.bug)).collect(),
            links: Links::new(size),
            damage_per_thousand: [0; Damage::ALL.len()],
            latency: Duration::ZERO,
            clock_errors_ms: (0, 0),
            longest_delay: Duration::ZERO,
            clients: (0..setup.clients).map(client).collect(),
            contacts: (0..size).collect(),
            connections: BTreeMap::new(),
            last_connection: 0,
            operations: STEPS_MAX,
            loading: None,
            last_seen: BTreeMap::new(),
            operator_replies: Vec::new(),
            history: Vec::new(),
            tally: Tally::default(),
            observed: Arc::default(),
            digest: 0,
            violation: None,
            log: Vec::new(),
            recordings: Vec::new(),
            setup,
            plan,
        }
    }

    fn run(mut self, script: impl FnOnce(&mut Self) -> Result<(), Violation>) -> Outcome {
        let ended =
            std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| script(&mut self).err()));
        let violation =
            ended.unwrap_or_else(|_| Some(Violation::Stopped("the run panicked".into())));
        if let Some(Violation::Unavailable(_) | Violation::Uncollected(_)) = violation {
            self.log_states();
        }
        self.connections.clear();
        for node in 0..self.nodes.len() {
            self.crash(node, Crash::Kill);
            let lost = self.nodes[node].disk.lost_bytes();
            self.tally.count_many("bytes lost in power cuts", lost);
        }
        for reply in self.operator_replies.iter().flat_map(Receiver::try_recv) {
            // A change of the ring may succeed with a warning.
            if let requests::Reply::Answer(Answer::Done | Answer::Value(_)) = reply {
                self.tally.count("commands of operators");
            }
        }
        if let Ok(observed) = self.observed.lock() {
            self.tally.add(&observed);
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

    fn follow(&mut self, schedule: &Schedule) -> Result<(), Violation> {
        self.log(|| format!("the run has {}", schedule.setup));
        rare_events::expect(&mut self.tally, &self.plan.protocol, &self.repertoire);
        if self.setup.starts_apart {
            self.drift_apart()?;
        }
        self.phase = Phase::Faults;
        self.start_all();
        for step in &schedule.steps {
            self.schedule(step.at, Event::Step(step.action.clone()));
        }
        while self.now < self.setup.length {
            let last = self.now;
            self.wait(SAMPLE_INTERVAL)?;
            self.sample_freed_items(last);
        }
        self.recover()?;
        self.check()?;
        let checked = self.history.len();
        let is_whole = self.damaged_node().is_none();
        match &schedule.ending {
            Ending::Cleanup if is_whole => return self.clean_up(),
            Ending::Load(load) if is_whole => self.bear(load)?,
            Ending::QuietSuffix | Ending::Cleanup | Ending::Load(_) => {}
            Ending::Failover | Ending::LastingCut => {
                if is_whole && matches!(schedule.ending, Ending::LastingCut) {
                    self.endure_any_cut()?;
                }
                if self.fail_one_more() {
                    self.serves()?;
                }
            }
        }
        // A log can be checked only right after it was read.
        if self.history.len() > checked && self.guarantee() != Guarantee::ExactlyOnce {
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
            self.handle(*event);
        }
    }

    fn wait(&mut self, time: Duration) -> Result<(), Violation> {
        self.run_until(time, &mut |_| false).map(drop)
    }

    fn guarantee(&self) -> Guarantee {
        self.plan.protocol.promises().guarantee
    }

    fn check(&mut self) -> Result<(), Violation> {
        // Each batch checked the part of the state that it changed; this checks all of it.
        for running in self.nodes.iter().filter_map(|node| node.running.as_ref()) {
            if let Some(state) = running.process.invalid_state() {
                let why = format!("the local invariant is violated: {state}");
                return Err(Violation::Stopped(why));
            }
        }
        let checked = match self.plan.protocol.workload() {
            Some(workload) => checks::check_own(&self.history, workload),
            None => checks::check(&self.history, self.terms(), &mut self.tally),
        };
        checked.map_err(Violation::History)
    }

    fn terms(&self) -> Terms {
        let (least, most) = self.clock_errors_ms;
        // Clocks are read in whole milliseconds.
        let skew = Duration::from_millis(most.abs_diff(least) + 2);
        // However wrong one clock is, the members stamp nothing with it unless it agrees with a
        // right one: within the tolerance, and the round trip of the reading.
        let tolerance_ms = u64::from(self.cluster.clock_tolerance_ms);
        let round_trip = (2 * self.longest_delay).min(Duration::from_millis(ROUND_TRIP_MS_MAX));
        let guarded = Duration::from_millis(2 * tolerance_ms + 2) + round_trip;
        Terms {
            guarantee: self.guarantee(),
            skew,
            early: skew.min(guarded),
            replicas: self.cluster.placement.factor as usize,
        }
    }

    fn log_states(&mut self) {
        for node in 0..self.nodes.len() {
            let line = match &self.nodes[node].running {
                Some(Running { process, .. }) => {
                    let lines = process.status().lines().into_iter();
                    let status: String = lines
                        .map(|it| format!("{} {}, ", it.name, it.figure))
                        .collect();
                    format!("n{node}: {status}{}", process.traffic())
                }
                None => format!("n{node} is down"),
            };
            self.log(|| line);
        }
    }

    /// A generator for the choices about one `subject`.
    fn rng(&self, subject: impl Hash) -> Rng {
        chance::about(self.plan.seed, subject)
    }

    fn schedule(&mut self, delay: Duration, event: Event) {
        if let Event::Arrival { .. } = event {
            self.longest_delay = self.longest_delay.max(delay);
        }
        self.sequence += 1;
        self.events.push(Reverse(Scheduled {
            at: self.now + delay,
            sequence: self.sequence,
            event: Box::new(event),
        }));
    }

    fn log(&mut self, line: impl FnOnce() -> String) {
        if self.plan.log {
            self.log.push(format!("{}  {}", Time(self.now), line()));
        }
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Step(action) => self.act(action),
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
                    running.process.complete_flush();
                    self.run_batch(node);
                }
            }
            Event::SnapshotWritten { node, boot } => {
                if let Some(running) = self.running(node, boot) {
                    running.process.write_snapshot();
                    self.run_batch(node);
                }
            }
            Event::Start { node } => self.start(node),
            // After the fault phase, the node has resumed already.
            Event::Resume { node, boot } => {
                if self.running(node, boot).is_some() {
                    self.resume(node);
                }
            }
            Event::ClientCall { client } => self.next_call(client),
            Event::Retry { client, node } => self.retry(client, node),
            Event::ClientTimeout { client, attempt } => self.give_up(client, attempt),
        }
    }

    fn running(&mut self, node: usize, boot: u64) -> Option<&mut Running> {
        let node = &mut self.nodes[node];
        node.running.as_mut().filter(|_| node.boots == boot)
    }
}
