//! Nodes, links, timers and disks, in a deterministic discrete-event simulation.
//!
//! As in a deployment, messages leave only when all earlier changes are flushed. But a deployed
//! node blocks during a flush, and starts its timers and reports its events after it. Here a node
//! goes on taking inputs meanwhile, a timer starts at the step that sets it, and events do not
//! wait. So a slow disk uses up timeouts here that it would not use up in a deployment. Computation
//! takes no time, and a crash comes between two steps.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{DerefMut, Range};
use std::time::Duration;

use quorate_checker_core::action::Partition;
use quorate_checker_core::value::DynValue;
use quorate_machine::{Coins, NodeId, NodeSet};

use crate::Rng;
use crate::erased::{DynInput, DynOutput};
use crate::monitor::Monitor;
use crate::recording::{Happening, Recording};
use crate::tally::kind_of;

/// The most timers that fire at one moment, before a timer without a delay counts as endless.
const TIMERS_AT_ONCE_MAX: u32 = 100_000;

/// The number of messages that are kept of each link, for [`Faults::old_answer_percent`].
const OLD_ANSWERS_MAX: usize = 32;

/// The speed of all links and disks.
#[derive(Clone, Copy, Debug)]
pub struct Speed {
    /// Twice the time that a message takes.
    pub round_trip: Duration,
    /// The time that a disk takes to make changes durable.
    pub flush: Duration,
}

/// The speed of a local network with fast disks.
pub const FAST: Speed = Speed {
    round_trip: Duration::from_millis(1),
    flush: Duration::from_millis(1),
};

/// The faults of the network. Each percentage is a share of all messages.
#[derive(Clone, Debug, Default)]
pub struct Faults {
    /// The messages that never arrive.
    pub lost_percent: u64,
    /// The messages that arrive a second time, late.
    pub repeated_percent: u64,
    /// The messages whose sender at once gets an old message of their receiver again, ahead of the
    /// true answer. That may be any message that was sent while this fault lasted.
    pub old_answer_percent: u64,
    /// The messages that are late, by up to [`Faults::lateness_max`].
    pub late_percent: u64,
    /// The nodes whose messages are all late, in both directions.
    pub slow: NodeSet,
    /// The longest time by which a message is late. It is zero at first, so set it too.
    pub lateness_max: Duration,
    /// The links that lose every message, each as its sender and its receiver.
    pub partitions: BTreeSet<(NodeId, NodeId)>,
    /// At one broadcast in this many, the sender is [ambushed](Faults::ambushed) before any of its
    /// messages leaves. A *broadcast* is a step that sends several messages, and is not a timer's.
    ///
    /// The node has then acted on something that nobody else knows, such as its own proposal. A few
    /// ambushes in a row lead to situations like Figure 8 of the Raft paper, which faults at random
    /// times seldom do.
    pub ambush_one_in: Option<u64>,
    /// The kinds of messages whose broadcasts can be ambushed, or none for all kinds. A protocol
    /// that needs several broadcasts in a row gets to the last one only if the others are spared.
    pub ambushed_kinds: Vec<String>,
    /// The victim of the latest ambush. All messages from and to it are lost.
    pub ambushed: Option<NodeId>,
    /// The rate of each link, if it is limited. A message waits until the earlier ones have left.
    pub bytes_per_second: Option<u32>,
}

/// The messages that all members have sent, including the lost ones.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traffic {
    /// The number of messages.
    pub messages: usize,
    /// Their size together, encoded.
    pub bytes: usize,
}

/// The settings and the disk of a node that is down. Only its typed simulation can read them.
pub(crate) type DynStopped = Box<dyn Any>;

/// An [`Interceptor`](crate::Interceptor) of any machine.
pub(crate) type DynInterceptor = Box<dyn FnMut(NodeId, NodeId, DynValue) -> Vec<DynValue>>;

/// The result of a step.
pub(crate) struct Stepped {
    pub(crate) outputs: Vec<DynOutput>,
    /// True if the step was asked to compare the disk, and has changed it.
    pub(crate) needs_flush: bool,
}

/// The events of one step.
pub(crate) struct Emitted {
    pub(crate) node: NodeId,
    pub(crate) events: Vec<DynValue>,
}

/// All that the adapter (the event loop of a deployed node) would keep for one boot of a node.
struct Process {
    /// A number that no other boot of any node has.
    boot: u64,
    /// The moment at which each running timer fires, which is its key in [`Network::agenda`].
    timers: BTreeMap<DynValue, Moment>,
    /// The time at which all changes so far are on disk.
    flushed: Duration,
}

/// A time, and a serial number that orders the inputs of one time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Moment {
    time: Duration,
    serial: u64,
}

/// Everything between the nodes of a [`Simulation`](crate::Simulation), which dereferences to it.
pub struct Network {
    /// The present speed of links and disks.
    pub speed: Speed,
    /// The longest random time that each message takes in addition. Without any, the same nodes
    /// always answer first, and so form every quorum.
    pub jitter: Duration,
    /// The present faults of the links.
    pub faults: Faults,
    /// The checks of every step. Without a monitor, nothing is checked.
    pub monitor: Option<Monitor>,
    /// The messages so far.
    pub traffic: Traffic,
    /// The time since the simulation began.
    pub now: Duration,
    /// Decides the fate of messages and the delays of timers. A test may use it too.
    pub rng: Rng,
    /// The interceptor of the nemesis, which injects a random test's faults. It sees what the
    /// interceptor of a test has let pass.
    pub(crate) nemesis: Option<DynInterceptor>,
    /// The steps of all nodes, if they are to be kept.
    pub(crate) recording: Option<Recording>,
    /// Decides the machines' own random choices.
    pub(crate) coins: Coins,
    /// The number of boots and inputs so far.
    pub(crate) serial: u64,
    /// The latest boot of each node. A test kills a member by removing it from its simulation, so
    /// an entry here does not show that the node is up.
    processes: BTreeMap<NodeId, Process>,
    /// The time until which each link with a limited rate is busy.
    busy_links: BTreeMap<(NodeId, NodeId), Duration>,
    /// A sample of the messages on each link, for [`Faults::old_answer_percent`].
    old_answers: BTreeMap<(NodeId, NodeId), Vec<DynValue>>,
    /// The members that have crashed and may restart.
    crashed: BTreeMap<NodeId, DynStopped>,
    /// The inputs that nodes have yet to receive, in order of time.
    agenda: BTreeMap<Moment, (NodeId, DynInput)>,
}

impl Network {
    pub(crate) fn new(speed: Speed, seed: u64) -> Self {
        Self {
            speed,
            jitter: Duration::ZERO,
            faults: Faults::default(),
            monitor: None,
            traffic: Traffic::default(),
            now: Duration::ZERO,
            rng: Rng::new(seed),
            nemesis: None,
            recording: None,
            coins: Coins::seeded(seed),
            serial: 0,
            processes: BTreeMap::new(),
            busy_links: BTreeMap::new(),
            old_answers: BTreeMap::new(),
            crashed: BTreeMap::new(),
            agenda: BTreeMap::new(),
        }
    }

    /// True if the node has ever been up.
    pub(crate) fn has_booted(&self, node: NodeId) -> bool {
        self.processes.contains_key(&node)
    }

    fn process(&mut self, node: NodeId) -> &mut Process {
        self.processes.get_mut(&node).expect("the node has booted")
    }

    /// The timers that a live node has set, sorted.
    pub(crate) fn timers(&self, node: NodeId) -> Vec<DynValue> {
        self.processes[&node].timers.keys().cloned().collect()
    }

    fn record(&mut self, node: NodeId, happening: impl FnOnce() -> Happening) {
        if let Some(recording) = &mut self.recording {
            recording.push(node, happening());
        }
    }

    /// The time at which the last message that is under way will arrive, if any is.
    pub(crate) fn last_arrival(&self) -> Option<Duration> {
        let mut inputs = self.agenda.iter();
        let last = inputs.rfind(|(_, (_, input))| matches!(input, DynInput::Message { .. }));
        last.map(|(moment, _)| moment.time)
    }

    /// Gives a node an input at this time, or at once if that has passed, whatever the faults.
    pub(crate) fn give_at(&mut self, time: Duration, node: NodeId, input: DynInput) {
        self.schedule(time.max(self.now), node, input);
    }

    /// Gives a node an input at the current time, whatever the faults.
    pub(crate) fn give(&mut self, node: NodeId, input: DynInput) {
        self.schedule(self.now, node, input);
    }

    fn schedule(&mut self, time: Duration, node: NodeId, input: DynInput) -> Moment {
        self.serial += 1;
        let serial = self.serial;
        let moment = Moment { time, serial };
        self.agenda.insert(moment, (node, input));
        moment
    }

    fn happens(&mut self, percent: u64) -> bool {
        percent > 0 && self.rng.below(100) < percent
    }

    /// Decides whether the node of a step with these outputs is ambushed.
    fn is_ambushed(&mut self, outputs: &[DynOutput]) -> bool {
        let Some(count) = self.faults.ambush_one_in else {
            return false;
        };
        let sent = outputs.iter().filter_map(|output| match output {
            DynOutput::Send { message, .. } => Some(message),
            DynOutput::SetTimer(_) | DynOutput::CancelTimer(_) | DynOutput::Event(_) => None,
        });
        let kinds = &self.faults.ambushed_kinds;
        let hit =
            sent.filter(|message| kinds.is_empty() || kinds.contains(&kind_of("message", message)));
        hit.count() > 1 && self.rng.one_in(count)
    }

    /// Lets the `messages` that travel in place of one of so many `bytes` meet the nemesis and the
    /// faults of their link.
    fn transmit(
        &mut self,
        from: NodeId,
        to: NodeId,
        mut messages: Vec<DynValue>,
        bytes: usize,
        mut departure: Duration,
    ) {
        self.traffic.messages += 1;
        self.traffic.bytes += bytes;
        if let Some(intercept) = &mut self.nemesis {
            for message in std::mem::take(&mut messages) {
                messages.append(&mut intercept(from, to, message));
            }
        }
        for message in &messages {
            self.answer_from_the_past(from, to, message, departure);
        }
        let is_ambushed = self
            .faults
            .ambushed
            .is_some_and(|node| node == from || node == to);
        if is_ambushed || self.faults.partitions.contains(&(from, to)) {
            return;
        }
        if let Some(rate) = self.faults.bytes_per_second {
            let busy = self.busy_links.entry((from, to)).or_default();
            let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
            *busy = departure.max(*busy) + Duration::from_secs(1) * bytes / rate;
            departure = *busy;
        }
        let mut arrival = departure + self.speed.round_trip / 2;
        if !self.jitter.is_zero() {
            arrival += self.rng.any_duration(Duration::ZERO..self.jitter);
        }
        let late = arrival..arrival + self.faults.lateness_max;
        for message in messages {
            if self.happens(self.faults.lost_percent) {
                continue;
            }
            let input = DynInput::Message { from, message };
            if self.happens(self.faults.repeated_percent) {
                let time = self.rng.any_duration(late.clone());
                self.schedule(time, to, input.clone());
            }
            let is_slow = self.faults.slow.contains(from) || self.faults.slow.contains(to);
            let is_late = is_slow || self.happens(self.faults.late_percent);
            let late_time = is_late.then(|| self.rng.any_duration(late.clone()));
            self.schedule(late_time.unwrap_or(arrival), to, input);
        }
    }

    /// Remembers a message, and may give its sender an old one from its receiver.
    fn answer_from_the_past(&mut self, from: NodeId, to: NodeId, message: &DynValue, at: Duration) {
        if self.faults.old_answer_percent == 0 {
            return;
        }
        let sample = self.old_answers.entry((from, to)).or_default();
        if sample.len() == OLD_ANSWERS_MAX {
            sample.swap_remove(self.rng.any_index(OLD_ANSWERS_MAX));
        }
        sample.push(message.clone());
        if self.happens(self.faults.old_answer_percent)
            && let Some(answers) = self.old_answers.get(&(to, from))
            && let Some(message) = self.rng.pick(answers)
        {
            self.schedule(at, from, DynInput::Message { from: to, message });
        }
    }

    fn cancel_timer(&mut self, node: NodeId, timer: &DynValue) {
        if let Some(moment) = self.process(node).timers.remove(timer) {
            self.agenda.remove(&moment);
        }
    }

    fn set_timer(&mut self, node: NodeId, timer: DynValue, delay: Range<Duration>) {
        self.cancel_timer(node, &timer);
        let delay = self.rng.any_duration(delay);
        let moment = self.schedule(self.now + delay, node, DynInput::Timer(timer.clone()));
        self.process(node).timers.insert(timer, moment);
    }
}

/// A [`Simulation`](crate::Simulation) of any machine. The required methods are those that need the
/// machine's type. Unless a method says otherwise, its node must be up.
///
/// Values are type-erased as in a model. States are not, since a model copies and hashes a node at
/// each step, whereas a simulation changes it in place, and lets tests read and change it.
pub(crate) trait DynSimulation: DerefMut<Target = Network> {
    /// The nodes that are up, in order. There can be more than a [`NodeSet`] holds.
    fn live_nodes(&self) -> Vec<NodeId>;
    /// True if the node, which may be any, is up.
    fn is_live(&self, node: NodeId) -> bool;
    /// Boots a node that is down, and shows that step to the monitor.
    fn boot(&mut self, node: NodeId, stopped: DynStopped) -> Vec<DynOutput>;
    /// Lets a node handle an input, and shows that step to the monitor. The disk is compared with
    /// its earlier content only if `compares_disk` is true, because that is slow.
    fn handle(&mut self, node: NodeId, input: &DynInput, compares_disk: bool) -> Stepped;
    /// Removes a node from the members.
    fn stop(&mut self, node: NodeId) -> DynStopped;
    /// The settings of a node, with an empty disk.
    fn replacement(&self, node: NodeId) -> DynStopped;
    /// The range of delays of a node's timer.
    fn delay(&self, node: NodeId, timer: &DynValue) -> Range<Duration>;
    /// Shows a message to the test. Returns the messages that travel in its place.
    fn intercept(&mut self, from: NodeId, to: NodeId, message: DynValue) -> Vec<DynValue>;
    /// Checks that a restart would find the node's disk, if there is a monitor. That takes time in
    /// proportion to the disk, so it is not done at every step.
    fn check_journal(&self, node: NodeId);
    /// The [footprint](crate::Member::footprint) of a node.
    fn footprint(&self, node: NodeId) -> usize;
    /// A copy of a node's disk, for [`DynSimulation::describe_write`].
    fn disk(&self, node: NodeId) -> Box<dyn Any>;
    /// Says what a node's disk had and what it has, if it differs from the earlier copy.
    fn describe_write(&self, node: NodeId, earlier: &dyn Any) -> Option<String>;
}

/// The methods of [`Simulation`](crate::Simulation) with the same names are described there.
impl dyn DynSimulation {
    pub(crate) fn live(&self) -> NodeSet {
        self.live_nodes().into_iter().collect()
    }

    /// The number of the node's present boot, if it is up.
    pub(crate) fn boot_number(&self, node: NodeId) -> Option<u64> {
        self.is_live(node).then(|| self.processes[&node].boot)
    }

    pub(crate) fn start(&mut self, node: NodeId, stopped: DynStopped) -> Vec<DynValue> {
        self.crash(node);
        self.crashed.remove(&node);
        self.record(node, || Happening::Boot);
        let outputs = self.boot(node, stopped);
        self.serial += 1;
        let process = Process {
            boot: self.serial,
            timers: BTreeMap::new(),
            flushed: Duration::ZERO,
        };
        self.processes.insert(node, process);
        self.perform(node, outputs)
    }

    pub(crate) fn crash(&mut self, node: NodeId) {
        if !self.is_live(node) {
            return;
        }
        self.record(node, || Happening::Crash);
        for moment in std::mem::take(&mut self.process(node).timers).values() {
            self.agenda.remove(moment);
        }
        self.check_journal(node);
        let stopped = self.stop(node);
        self.crashed.insert(node, stopped);
    }

    pub(crate) fn restart(&mut self, node: NodeId) {
        self.crash(node);
        if let Some(stopped) = self.crashed.remove(&node) {
            self.start(node, stopped);
        }
    }

    pub(crate) fn partition(&mut self, partition: &Partition) {
        let mut nodes = self.live_nodes();
        nodes.extend(self.crashed.keys());
        for &from in &nodes {
            let blocked = nodes.iter().filter(|to| partition.blocks(from, **to));
            self.faults.partitions.extend(blocked.map(|to| (from, *to)));
        }
    }

    pub(crate) fn heal(&mut self) {
        self.faults = Faults::default();
        while let Some((node, stopped)) = self.crashed.pop_first() {
            self.start(node, stopped);
        }
    }

    /// Runs until a step emits events, and returns those. Returns `None` at the time `end`.
    pub(crate) fn next_events(&mut self, end: Duration) -> Option<Emitted> {
        let mut timers_at_once = 0;
        while let Some(first) = self
            .agenda
            .first_entry()
            .filter(|entry| entry.key().time < end)
        {
            let (moment, (node, input)) = first.remove_entry();
            if self.now < moment.time {
                timers_at_once = 0;
            } else if let DynInput::Timer(timer) = &input {
                timers_at_once += 1;
                assert!(
                    timers_at_once < TIMERS_AT_ONCE_MAX,
                    "time stands still, because {node} keeps firing {timer:?}: give it a delay"
                );
            }
            self.now = moment.time;
            let events = self.step(node, &input);
            if !events.is_empty() {
                return Some(Emitted { node, events });
            }
        }
        self.now = end.max(self.now);
        None
    }

    /// Lets a node take a step at once, and returns its events.
    pub(crate) fn step(&mut self, node: NodeId, input: &DynInput) -> Vec<DynValue> {
        if !self.is_live(node) {
            return Vec::new();
        }
        self.record(node, || Happening::Input(input.clone()));
        if let DynInput::Timer(timer) = input {
            self.process(node).timers.remove(timer);
        }
        // A change joins a flush that has not begun yet, or follows the one under way.
        let needs_own_flush = self.processes[&node].flushed <= self.now + self.speed.flush;
        let stepped = self.handle(node, input, needs_own_flush);
        if stepped.needs_flush {
            self.occupy_disk(node, self.speed.flush);
        }
        if !matches!(input, DynInput::Timer(_)) && self.is_ambushed(&stepped.outputs) {
            self.faults.ambushed = Some(node);
        }
        self.perform(node, stepped.outputs)
    }

    pub(crate) fn occupy_disk(&mut self, node: NodeId, time: Duration) {
        assert!(self.is_live(node), "{node} is down");
        let start = self.processes[&node].flushed.max(self.now);
        self.process(node).flushed = start + time;
    }

    /// Sends the messages and sets the timers among a node's outputs. Returns the events.
    fn perform(&mut self, node: NodeId, outputs: Vec<DynOutput>) -> Vec<DynValue> {
        let departure = self.processes[&node].flushed.max(self.now);
        let mut events = Vec::new();
        for output in outputs {
            match output {
                DynOutput::Send { to, message } => self.send(node, to, message, departure),
                DynOutput::SetTimer(timer) => {
                    let delay = self.delay(node, &timer);
                    self.set_timer(node, timer, delay);
                }
                DynOutput::CancelTimer(timer) => self.cancel_timer(node, &timer),
                DynOutput::Event(event) => events.push(event),
            }
        }
        events
    }

    /// Puts a message on its link, where it meets the interceptors and the faults.
    fn send(&mut self, from: NodeId, to: NodeId, message: DynValue, departure: Duration) {
        let bytes = message.encode().len();
        let messages = self.intercept(from, to, message);
        self.transmit(from, to, messages, bytes, departure);
    }
}
