//! Nodes, links, timers and disks, in a deterministic discrete-event simulation.
//!
//! As in a deployment, a timer starts at the step that sets it, and messages leave only when all
//! earlier changes are flushed. Unlike a deployment, no heartbeat is repeated meanwhile, and events
//! do not wait for the flush. Computation takes no time, and a crash comes between two steps.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate_checker_core::action::Cut;
use quorate_checker_core::refinement::StateRef;
use quorate_checker_core::variant::{Modification, handle_modified};
use quorate_machine::{Coins, Input, Machine, NodeId, NodeSet, Outbox, Output, State, handle};

use crate::dice::Dice;
use crate::monitor::{Monitor, Taken, running};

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
    timers: BTreeMap<M::Timer, Moment>,
    /// The time at which all changes so far are on disk.
    flushed: Duration,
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
struct Moment {
    time: Duration,
    serial: u64,
}

/// The nodes of a cluster, and everything between them. A new simulation has no faults.
pub struct Simulation<M: Machine> {
    /// The present speed of links and disks.
    pub speed: Speed,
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
    /// The messages so far.
    pub traffic: Traffic,
    /// The time since the simulation began.
    pub now: Duration,
    /// Decides the fate of messages and the delays of timers. A test may use it too.
    pub dice: Dice,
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
            members: BTreeMap::new(),
            faults: Faults::default(),
            interceptor: None,
            monitor: None,
            bug: None,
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
        };
        self.members.insert(node, member);
        self.perform(node, outputs)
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
        self.schedule(self.now, to, Input::Message { from, message });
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

    fn step(&mut self, node: NodeId, input: Input<M>) -> Vec<M::Event> {
        let Some(member) = self.members.get_mut(&node) else {
            return Vec::new(); // The member is dead.
        };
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
        if disk_before != member.state.durable && member.flushed <= self.now + self.speed.flush {
            member.flushed = member.flushed.max(self.now) + self.speed.flush;
        }
        self.perform(node, outputs)
    }

    /// Sends the messages and sets the timers among a node's outputs. Returns the events.
    fn perform(
        &mut self,
        node: NodeId,
        outputs: impl IntoIterator<Item = Output<M>>,
    ) -> Vec<M::Event> {
        let arrival = self.members[&node].flushed.max(self.now) + self.speed.round_trip / 2;
        let mut events = Vec::new();
        for output in outputs {
            match output {
                Output::Send { to, message } => self.send(node, to, message, arrival),
                Output::SetTimer(timer) => self.set_timer(node, timer),
                Output::CancelTimer(timer) => self.cancel_timer(node, &timer),
                Output::Event(event) => events.push(event),
            }
        }
        events
    }

    fn send(&mut self, from: NodeId, to: NodeId, message: M::Message, arrival: Duration) {
        self.traffic.messages += 1;
        self.traffic.bytes += encoded_bytes(&message);
        let messages = match &mut self.interceptor {
            Some(intercept) => intercept(from, to, message),
            None => vec![message],
        };
        let late = arrival..arrival + self.faults.lateness_max;
        for message in messages {
            if self.faults.cuts.contains(&(from, to)) || self.happens(self.faults.lost_percent) {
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
