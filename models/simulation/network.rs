//! Nodes, links, timers and disks, in a deterministic discrete-event simulation.
//!
//! As in a deployment, a timer starts at the step that sets it, and messages leave only when all
//! earlier changes are flushed. Unlike a deployment, events do not wait for the flush, and
//! heartbeats are repeated meanwhile only on request. Computation takes no time, and a crash comes
//! between two steps.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate_checker_core::action::Cut;
use quorate_checker_core::refinement::StateRef;
use quorate_checker_core::variant::{Modification, handle_modified};
use quorate_machine::{Coins, Input, Machine, NodeId, NodeSet, Outbox, Output, State, handle};

use crate::dice::Dice;
use crate::monitor::{Monitor, Taken, running};
use crate::tally::kind_of;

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
    /// The messages that are late.
    pub late_percent: u64,
    /// The nodes whose messages are all late, in both directions.
    pub slow: NodeSet,
    /// The longest time by which a message is late.
    pub lateness_max: Duration,
    /// The links that lose every message, each as its sender and its receiver.
    pub cuts: BTreeSet<(NodeId, NodeId)>,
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

/// The repetition of heartbeats, by which the runtime hides a slow disk: a node whose messages wait
/// for a flush sends its last heartbeat to each peer again.
#[derive(Clone, Copy, Debug)]
pub struct Heartbeats<M: Machine> {
    /// The time between two repetitions.
    pub interval: Duration,
    /// True if a message is a heartbeat.
    pub is_heartbeat: fn(&M::Message) -> bool,
}

/// A message with its sender and its receiver.
pub type Sent<M> = (NodeId, NodeId, <M as Machine>::Message);

/// A step of a node, as a recording has it.
pub(crate) enum Happening<M: Machine> {
    Boot,
    Crash,
    Input(Input<M>),
}

/// The messages that all members have sent, including the lost ones.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traffic {
    /// The number of messages.
    pub messages: usize,
    /// Their size together, encoded.
    pub bytes: usize,
}

/// Sees each message with its sender and its receiver, and returns the messages that travel in its
/// place. So it can observe, drop a certain kind, or lie for a Byzantine sender.
pub type Interceptor<M> =
    Box<dyn FnMut(NodeId, NodeId, <M as Machine>::Message) -> Vec<<M as Machine>::Message>>;

/// A node that is up.
pub struct Member<M: Machine> {
    /// The node's settings.
    pub machine: M,
    /// The node's disk and memory.
    pub state: State<M>,
    /// A number that no other boot of any node has.
    pub(crate) boot: u64,
    /// The moment at which each running timer fires, which is its key in [`Simulation::agenda`].
    pub(crate) timers: BTreeMap<M::Timer, Moment>,
    /// The time at which all changes so far are on disk.
    flushed: Duration,
    /// The last heartbeat to each peer, if heartbeats are repeated.
    heartbeats: BTreeMap<NodeId, M::Message>,
}

impl<M: Machine> Member<M> {
    /// The size of all that the member keeps, on its disk and in its memory, in encoded bytes.
    pub fn footprint(&self) -> usize {
        encoded_bytes(&self.state.durable) + encoded_bytes(&self.state.volatile)
    }
}

/// The size of a value in a message or a journal.
pub fn encoded_bytes(value: &impl serde::Serialize) -> usize {
    postcard::experimental::serialized_size(value).expect("plain data can be encoded")
}

/// A time, and a serial number that orders the inputs of one time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Moment {
    time: Duration,
    serial: u64,
}

/// The nodes of a cluster, and everything between them. A new simulation has no faults.
pub struct Simulation<M: Machine> {
    /// The present speed of links and disks.
    pub speed: Speed,
    /// The longest random time that each message takes in addition. Without any, the same nodes
    /// always answer first, and so form every quorum.
    pub jitter: Duration,
    /// The live members. Removing a member kills it.
    pub members: BTreeMap<NodeId, Member<M>>,
    /// The present faults of the links.
    pub faults: Faults,
    /// The function that sees each message before those faults do.
    pub interceptor: Option<Interceptor<M>>,
    /// The checks of every step. Without a monitor, nothing is checked.
    pub monitor: Option<Monitor<M>>,
    /// A seeded bug of all members.
    pub bug: Option<Arc<dyn Modification<M>>>,
    /// The repetition of heartbeats during flushes, if there is any.
    pub heartbeats: Option<Heartbeats<M>>,
    /// All messages as their senders made them, if they are to be kept.
    pub sent: Option<Vec<Sent<M>>>,
    /// The messages so far.
    pub traffic: Traffic,
    /// The time since the simulation began.
    pub now: Duration,
    /// Decides the fate of messages and the delays of timers. A test may use it too.
    pub dice: Dice,
    /// The steps of all nodes, if they are to be kept.
    pub(crate) recording: Option<Vec<(NodeId, Happening<M>)>>,
    /// The time until which each link with a limited rate is busy.
    busy_links: BTreeMap<(NodeId, NodeId), Duration>,
    /// The members that have crashed and may restart, each with its disk.
    crashed: BTreeMap<NodeId, (M, M::Durable)>,
    /// Decides the machines' own random choices.
    coins: Coins,
    /// The inputs that nodes have yet to receive, in order of time.
    agenda: BTreeMap<Moment, (NodeId, Input<M>)>,
    serial: u64,
}

impl<M: Machine> Simulation<M> {
    /// Boots the machines with empty disks, as n0, n1 and so on. The seed determines the delays of
    /// the timers, and every other random choice.
    pub fn new(machines: impl IntoIterator<Item = M>, speed: Speed, seed: u64) -> Self {
        let mut simulation = Self {
            speed,
            jitter: Duration::ZERO,
            members: BTreeMap::new(),
            faults: Faults::default(),
            interceptor: None,
            monitor: None,
            bug: None,
            heartbeats: None,
            sent: None,
            recording: None,
            busy_links: BTreeMap::new(),
            dice: Dice::new(seed),
            traffic: Traffic::default(),
            now: Duration::ZERO,
            crashed: BTreeMap::new(),
            coins: Coins::seeded(seed),
            agenda: BTreeMap::new(),
            serial: 0,
        };
        simulation.start_all(machines);
        simulation
    }

    pub(crate) fn start_all(&mut self, machines: impl IntoIterator<Item = M>) {
        for (node, machine) in (0..).map(NodeId).zip(machines) {
            self.start(node, machine, M::Durable::default());
        }
    }

    /// The members that are up.
    pub fn live(&self) -> NodeSet {
        self.members.keys().copied().collect()
    }

    /// Boots a member from a disk, in place of any member with that id. Returns the events of its
    /// boot.
    pub fn start(&mut self, node: NodeId, machine: M, disk: M::Durable) -> Vec<M::Event> {
        self.crash(node);
        self.crashed.remove(&node);
        self.record(node, || Happening::Boot);
        let mut durable = disk.clone();
        let mut out = self.coins.outbox();
        let boot = |durable: &mut M::Durable, out: &mut Outbox<M>| machine.boot(durable, out);
        let volatile = match &self.bug {
            Some(bug) => bug.boot(&boot, &mut durable, &mut out),
            None => boot(&mut durable, &mut out),
        };
        let state = State { durable, volatile };
        let outputs: Vec<Output<M>> = out.drain().collect();
        if let Some(monitor) = &mut self.monitor {
            monitor.check(&Taken {
                node,
                machine: &machine,
                before: StateRef {
                    durable: &disk,
                    volatile: None,
                },
                input: None,
                after: &state,
                outputs: &outputs,
            });
        }
        self.serial += 1;
        let member = Member {
            machine,
            state,
            boot: self.serial,
            timers: BTreeMap::new(),
            flushed: Duration::ZERO,
            heartbeats: BTreeMap::new(),
        };
        self.members.insert(node, member);
        self.perform(node, outputs)
    }

    fn record(&mut self, node: NodeId, happening: impl FnOnce() -> Happening<M>) {
        if let Some(recording) = &mut self.recording {
            recording.push((node, happening()));
        }
    }

    /// Checks that the journal of each live member restores its disk, if there is a monitor.
    pub(crate) fn check_journals(&self) {
        if let Some(monitor) = &self.monitor {
            for (node, member) in &self.members {
                monitor.check_journal(*node, &member.state.durable);
            }
        }
    }

    /// Stops a member, unless it is down. It keeps its disk, and the messages that it has sent.
    pub fn crash(&mut self, node: NodeId) {
        if let Some(member) = self.members.remove(&node) {
            self.record(node, || Happening::Crash);
            for moment in member.timers.values() {
                self.agenda.remove(moment);
            }
            if let Some(monitor) = &self.monitor {
                monitor.check_journal(node, &member.state.durable);
            }
            let remains = (member.machine, member.state.durable);
            self.crashed.insert(node, remains);
        }
    }

    /// Boots a member from its disk, whether it is up or has crashed.
    pub fn restart(&mut self, node: NodeId) {
        self.crash(node);
        if let Some((machine, disk)) = self.crashed.remove(&node) {
            self.start(node, machine, disk);
        }
    }

    /// Cuts every link to and from a member.
    pub fn isolate(&mut self, node: NodeId) {
        self.cut(&Cut::Isolate(node));
    }

    /// Cuts these links, in addition to those that are cut.
    pub fn cut(&mut self, cut: &Cut) {
        let nodes = || self.members.keys().chain(self.crashed.keys()).copied();
        let links = nodes().flat_map(|from| nodes().map(move |to| (from, to)));
        let links: Vec<_> = links.filter(|(from, to)| cut.blocks(*from, *to)).collect();
        self.faults.cuts.extend(links);
    }

    /// From now on, loses the messages for which `is_lost` is true, given their sender and their
    /// receiver. This replaces the [interceptor](Simulation::interceptor).
    pub fn lose(&mut self, mut is_lost: impl FnMut(NodeId, NodeId, &M::Message) -> bool + 'static) {
        self.interceptor = Some(Box::new(move |from, to, message| {
            Vec::from_iter((!is_lost(from, to, &message)).then_some(message))
        }));
    }

    /// The time at which the last message that is under way will arrive, if any is.
    pub(crate) fn last_arrival(&self) -> Option<Duration> {
        let mut inputs = self.agenda.iter();
        let last = inputs.rfind(|(_, (_, input))| matches!(input, Input::Message { .. }));
        last.map(|(moment, _)| moment.time)
    }

    /// Ends all faults, and restarts the crashed members. Late messages may still arrive.
    pub fn heal(&mut self) {
        self.faults = Faults::default();
        while let Some((node, (machine, disk))) = self.crashed.pop_first() {
            self.start(node, machine, disk);
        }
    }

    fn happens(&mut self, percent: u64) -> bool {
        percent > 0 && self.dice.below(100) < percent
    }

    /// Delivers a message at the current time, whatever the faults and whoever `from` is.
    pub fn inject(&mut self, from: NodeId, to: NodeId, message: M::Message) {
        self.inject_at(self.now, from, to, message);
    }

    /// Like [`Simulation::inject`], at a later time.
    pub fn inject_at(&mut self, time: Duration, from: NodeId, to: NodeId, message: M::Message) {
        self.schedule(time.max(self.now), to, Input::Message { from, message });
    }

    /// Makes a call at the current time. `call` builds it from a number that no other call has.
    pub fn call(&mut self, node: NodeId, call: impl FnOnce(u64) -> M::Call) {
        self.schedule(self.now, node, Input::Call(call(self.serial)));
    }

    /// Runs until the time `end`, and passes each event to `on_event`, which may make new calls.
    pub fn run_until(
        &mut self,
        end: Duration,
        mut on_event: impl FnMut(&mut Self, NodeId, M::Event),
    ) {
        while let Some(first) = self.agenda.first_entry().filter(|it| it.key().time < end) {
            self.now = first.key().time;
            let (node, input) = first.remove();
            for event in self.step(node, input) {
                on_event(self, node, event);
            }
        }
        self.now = end;
    }

    /// Runs for a while, and returns the events, each with its node.
    pub fn run_for(&mut self, duration: Duration) -> Vec<(NodeId, M::Event)> {
        let mut events = Vec::new();
        self.run_until(self.now + duration, |_, node, it| events.push((node, it)));
        events
    }

    /// Runs until the goal is reached, which must take at most `limit`. Returns the events.
    ///
    /// # Panics
    ///
    /// At the limit.
    #[track_caller]
    pub fn within(
        &mut self,
        limit: Duration,
        goal: impl Fn(&Self) -> bool,
    ) -> Vec<(NodeId, M::Event)> {
        let end = self.now + limit;
        let mut events = Vec::new();
        while !goal(self) {
            assert!(self.now < end, "not within {limit:?}");
            events.extend(self.run_for(limit / 50));
        }
        events
    }

    pub(crate) fn step(&mut self, node: NodeId, input: Input<M>) -> Vec<M::Event> {
        let Some(member) = self.members.get_mut(&node) else {
            return Vec::new(); // The member is dead.
        };
        if let Some(recording) = &mut self.recording {
            recording.push((node, Happening::Input(input.clone())));
        }
        let is_timer = matches!(input, Input::Timer(_));
        if let Input::Timer(timer) = &input {
            member.timers.remove(timer);
        }
        let disk_before = member.state.durable.clone();
        // These copies are not free, so only a monitor gets them.
        let watched = self
            .monitor
            .is_some()
            .then(|| (member.state.clone(), input.clone()));
        let Member { machine, state, .. } = member;
        let mut out = self.coins.outbox();
        match &self.bug {
            Some(bug) => handle_modified(machine, &**bug, state, input, &mut out),
            None => handle(machine, state, input, &mut out),
        }
        let outputs: Vec<Output<M>> = out.drain().collect();
        if let Some((monitor, (before, input))) = self.monitor.as_mut().zip(watched) {
            monitor.check(&Taken {
                node,
                machine,
                before: running(&before),
                input: Some(&input),
                after: state,
                outputs: &outputs,
            });
        }
        // A change joins a flush that has not begun yet, or follows the one under way.
        if member.flushed <= self.now + self.speed.flush && disk_before != member.state.durable {
            self.occupy_disk(node, self.speed.flush);
        }
        if !is_timer && self.is_ambushed(&outputs) {
            self.faults.ambushed = Some(node);
        }
        self.perform(node, outputs)
    }

    /// Decides whether the node of a step with these outputs is ambushed.
    fn is_ambushed(&mut self, outputs: &[Output<M>]) -> bool {
        let Some(count) = self.faults.ambush_one_in else {
            return false;
        };
        let sent = outputs.iter().filter_map(|output| match output {
            Output::Send { message, .. } => Some(message),
            Output::SetTimer(_) | Output::CancelTimer(_) | Output::Event(_) => None,
        });
        let kinds = &self.faults.ambushed_kinds;
        let hit = sent.filter(|it| kinds.is_empty() || kinds.contains(&kind_of("message", it)));
        hit.count() > 1 && self.dice.one_in(count)
    }

    /// Keeps the disk of a live node busy for this time, after the flush that is under way.
    pub fn occupy_disk(&mut self, node: NodeId, time: Duration) {
        let member = self.members.get_mut(&node).expect("a live node");
        let start = member.flushed.max(self.now);
        member.flushed = start + time;
        let Some(interval) = self.heartbeats.as_ref().map(|it| it.interval) else {
            return;
        };
        // All messages so far leave by `start`, and no later one leaves before the end.
        let heartbeats = member.heartbeats.clone();
        let tick = |count| interval * count;
        let first = u32::try_from(start.as_nanos() / interval.as_nanos()).unwrap_or(u32::MAX);
        for departure in (first + 1..).map(tick).take_while(|it| *it < start + time) {
            for (to, message) in &heartbeats {
                self.send(node, *to, message.clone(), departure);
            }
        }
    }

    /// Sends the messages and sets the timers among a node's outputs. Returns the events.
    fn perform(
        &mut self,
        node: NodeId,
        outputs: impl IntoIterator<Item = Output<M>>,
    ) -> Vec<M::Event> {
        let departure = self.members[&node].flushed.max(self.now);
        let mut events = Vec::new();
        for output in outputs {
            match output {
                Output::Send { to, message } => self.send(node, to, message, departure),
                Output::SetTimer(timer) => self.set_timer(node, timer),
                Output::CancelTimer(timer) => self.cancel_timer(node, &timer),
                Output::Event(event) => events.push(event),
            }
        }
        events
    }

    /// Puts a message on its link, where it meets the interceptor and the faults.
    fn send(&mut self, from: NodeId, to: NodeId, message: M::Message, mut departure: Duration) {
        let bytes = encoded_bytes(&message);
        self.traffic.messages += 1;
        self.traffic.bytes += bytes;
        if let Some(sent) = &mut self.sent {
            sent.push((from, to, message.clone()));
        }
        if self
            .heartbeats
            .as_ref()
            .is_some_and(|it| (it.is_heartbeat)(&message))
            && let Some(sender) = self.members.get_mut(&from)
        {
            sender.heartbeats.insert(to, message.clone());
        }
        let messages = match &mut self.interceptor {
            Some(intercept) => intercept(from, to, message),
            None => vec![message],
        };
        let is_ambushed = self
            .faults
            .ambushed
            .is_some_and(|it| it == from || it == to);
        if is_ambushed || self.faults.cuts.contains(&(from, to)) {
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
            arrival += self.dice.any_duration(Duration::ZERO..self.jitter);
        }
        let late = arrival..arrival + self.faults.lateness_max;
        for message in messages {
            if self.happens(self.faults.lost_percent) {
                continue;
            }
            let input = Input::Message { from, message };
            if self.happens(self.faults.repeated_percent) {
                let time = self.dice.any_duration(late.clone());
                self.schedule(time, to, input.clone());
            }
            let is_slow = self.faults.slow.contains(from) || self.faults.slow.contains(to);
            let is_late = is_slow || self.happens(self.faults.late_percent);
            let late_time = is_late.then(|| self.dice.any_duration(late.clone()));
            self.schedule(late_time.unwrap_or(arrival), to, input);
        }
    }

    fn schedule(&mut self, time: Duration, node: NodeId, input: Input<M>) -> Moment {
        self.serial += 1;
        let serial = self.serial;
        let moment = Moment { time, serial };
        self.agenda.insert(moment, (node, input));
        moment
    }

    fn cancel_timer(&mut self, node: NodeId, timer: &M::Timer) {
        if let Some(moment) = self.members.get_mut(&node).unwrap().timers.remove(timer) {
            self.agenda.remove(&moment);
        }
    }

    fn set_timer(&mut self, node: NodeId, timer: M::Timer) {
        self.cancel_timer(node, &timer);
        let machine = &self.members[&node].machine;
        let delay = match &self.bug {
            Some(bug) => bug.delay(machine, &timer),
            None => machine.delay(&timer),
        };
        let delay = self.dice.any_duration(delay);
        let moment = self.schedule(self.now + delay, node, Input::Timer(timer.clone()));
        let member = self.members.get_mut(&node).unwrap();
        member.timers.insert(timer, moment);
    }
}
