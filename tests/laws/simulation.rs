//! A cluster with slow links and slow disks, in a deterministic discrete-event simulation.
//!
//! As in a deployment, a timer starts at the step that sets it, and messages leave only when all
//! earlier changes are flushed. Unlike a deployment, no heartbeat is repeated meanwhile, and events
//! do not wait for the flush. Computation takes no time.
//!
//! A new simulation has no faults. A law either sets particular ones, or calls
//! [`Simulation::shake`] between rounds of calls and [`Simulation::heal`] before it expects
//! progress. Unlike `cargo simulator`, this runs machines with any settings, so a law can make
//! every limit small enough to be reached.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use quorate_machine::{Coins, Input, Machine, NodeId, Output, State, handle};

use crate::harness::released;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Speed {
    pub(crate) round_trip: Duration,
    pub(crate) flush: Duration,
}

pub(crate) const FAST: Speed = Speed {
    round_trip: Duration::from_millis(1),
    flush: Duration::from_millis(1),
};

/// The faults of the network. Each percentage is a share of all messages.
#[derive(Clone, Debug, Default)]
pub(crate) struct Faults {
    pub(crate) lost_percent: u64,
    /// The messages that arrive a second time, late.
    pub(crate) repeated_percent: u64,
    pub(crate) late_percent: u64,
    /// The longest time by which a message is late.
    pub(crate) lateness_max: Duration,
    /// The links that lose every message, each as its sender and its receiver.
    pub(crate) cuts: BTreeSet<(NodeId, NodeId)>,
}

/// The messages that all members have sent, including the lost ones.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Traffic {
    pub(crate) messages: usize,
    pub(crate) bytes: usize,
}

/// Sees each message with its sender and its receiver, and returns the messages that travel in its
/// place. So it can observe, drop a certain kind, or lie for a Byzantine sender.
pub(crate) type Interceptor<M> =
    Box<dyn FnMut(NodeId, NodeId, <M as Machine>::Message) -> Vec<<M as Machine>::Message>>;

pub(crate) struct Member<M: Machine> {
    pub(crate) machine: M,
    pub(crate) state: State<M>,
    /// The moment at which each running timer fires, which is its key in [`Simulation::agenda`].
    timers: BTreeMap<M::Timer, Moment>,
    /// The time at which all changes so far are on disk.
    flushed: Duration,
}

impl<M: Machine> Member<M> {
    /// The size of all that the member keeps, on its disk and in its memory, in encoded bytes.
    pub(crate) fn footprint(&self) -> usize {
        encoded_bytes(&self.state.durable) + encoded_bytes(&self.state.volatile)
    }
}

pub(crate) fn encoded_bytes(value: &impl serde::Serialize) -> usize {
    postcard::experimental::serialized_size(value).expect("plain data can be encoded")
}

/// A time, and a serial number that orders the inputs of one time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Moment {
    time: Duration,
    serial: u64,
}

pub(crate) struct Simulation<M: Machine> {
    pub(crate) speed: Speed,
    /// The live members. Removing a member kills it.
    pub(crate) members: BTreeMap<NodeId, Member<M>>,
    pub(crate) faults: Faults,
    pub(crate) interceptor: Option<Interceptor<M>>,
    pub(crate) traffic: Traffic,
    pub(crate) now: Duration,
    /// The members that have crashed and may restart, each with its disk.
    crashed: BTreeMap<NodeId, (M, M::Durable)>,
    /// Decides the machines' own random choices.
    coins: Coins,
    /// The inputs that nodes have yet to receive, in order of time.
    agenda: BTreeMap<Moment, (NodeId, Input<M>)>,
    serial: u64,
    random: u64,
}

impl<M: Machine> Simulation<M> {
    /// Boots the machines with empty disks, as n0, n1 and so on. The seed determines the delays of
    /// the timers, and every other random choice.
    pub(crate) fn new(machines: impl IntoIterator<Item = M>, speed: Speed, seed: u64) -> Self {
        let mut simulation = Self {
            speed,
            members: BTreeMap::new(),
            faults: Faults::default(),
            interceptor: None,
            traffic: Traffic::default(),
            now: Duration::ZERO,
            crashed: BTreeMap::new(),
            coins: Coins::seeded(seed),
            agenda: BTreeMap::new(),
            serial: 0,
            random: seed,
        };
        for (node, machine) in (0..).map(NodeId).zip(machines) {
            simulation.start(node, machine, M::Durable::default());
        }
        simulation
    }

    /// Boots a member from a disk, in place of any member with that id. Returns the events of its
    /// boot.
    pub(crate) fn start(&mut self, node: NodeId, machine: M, disk: M::Durable) -> Vec<M::Event> {
        self.crash(node);
        self.crashed.remove(&node);
        let booted = self.coins.boot(&machine, disk);
        let member = Member {
            machine,
            state: booted.state,
            timers: BTreeMap::new(),
            flushed: Duration::ZERO,
        };
        self.members.insert(node, member);
        self.perform(node, released(booted.sealed))
    }

    /// Stops a member, unless it is down. It keeps its disk, and the messages that it has sent.
    pub(crate) fn crash(&mut self, node: NodeId) {
        if let Some(member) = self.members.remove(&node) {
            for moment in member.timers.values() {
                self.agenda.remove(moment);
            }
            let remains = (member.machine, member.state.durable);
            self.crashed.insert(node, remains);
        }
    }

    /// Boots a member from its disk, whether it is up or has crashed.
    pub(crate) fn restart(&mut self, node: NodeId) {
        self.crash(node);
        if let Some((machine, disk)) = self.crashed.remove(&node) {
            self.start(node, machine, disk);
        }
    }

    /// Cuts every link to and from a member.
    pub(crate) fn isolate(&mut self, node: NodeId) {
        for other in self.members.keys().chain(self.crashed.keys()) {
            if *other != node {
                self.faults.cuts.extend([(node, *other), (*other, node)]);
            }
        }
    }

    /// Ends all faults, and restarts the crashed members. Late messages may still arrive.
    pub(crate) fn heal(&mut self) {
        self.faults = Faults::default();
        while let Some((node, (machine, disk))) = self.crashed.pop_first() {
            self.start(node, machine, disk);
        }
    }

    /// Replaces the faults by random ones: lost, repeated and late messages, cut links, and a crash
    /// or a restart. Each kind is often absent, since together they would suppress each other.
    pub(crate) fn shake(&mut self, lateness_max: Duration) {
        self.heal();
        let mut percent = || self.below(2) * self.below(30);
        self.faults = Faults {
            lost_percent: percent(),
            repeated_percent: percent(),
            late_percent: percent(),
            lateness_max,
            cuts: BTreeSet::new(),
        };
        let nodes: Vec<NodeId> = self.members.keys().copied().collect();
        let victim = *self.any_of(&nodes);
        match self.below(8) {
            0 => self.crash(victim),
            1 => self.restart(victim),
            2 | 3 => self.isolate(victim),
            4 => {
                for from in &nodes {
                    let to = *self.any_of(&nodes);
                    self.faults
                        .cuts
                        .extend((*from != to).then_some((*from, to)));
                }
            }
            _ => {}
        }
    }

    /// A random number below `end`.
    pub(crate) fn below(&mut self, end: u64) -> u64 {
        // Knuth's linear congruential generator, whose high bits are the good ones.
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005);
        self.random = self.random.wrapping_add(1_442_695_040_888_963_407);
        ((self.random >> 32) * end) >> 32
    }

    /// Picks one of `items` at random.
    pub(crate) fn any_of<'a, T>(&mut self, items: &'a [T]) -> &'a T {
        &items[usize::try_from(self.below(items.len() as u64)).unwrap()]
    }

    fn any_duration(&mut self, range: Range<Duration>) -> Duration {
        let share = u32::try_from(self.below(1024)).unwrap();
        range.start + range.end.saturating_sub(range.start) * share / 1024
    }

    fn happens(&mut self, percent: u64) -> bool {
        percent > 0 && self.below(100) < percent
    }

    /// Delivers a message at the current time, whatever the faults and whoever `from` is.
    pub(crate) fn inject(&mut self, from: NodeId, to: NodeId, message: M::Message) {
        self.schedule(self.now, to, Input::Message { from, message });
    }

    /// Makes a call at the current time. `call` builds it from a number that no other call has.
    pub(crate) fn call(&mut self, node: NodeId, call: impl FnOnce(u64) -> M::Call) {
        self.schedule(self.now, node, Input::Call(call(self.serial)));
    }

    /// Runs until the time `end`, and passes each event to `on_event`, which may make new calls.
    pub(crate) fn run_until(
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
    pub(crate) fn run_for(&mut self, duration: Duration) -> Vec<(NodeId, M::Event)> {
        let mut events = Vec::new();
        self.run_until(self.now + duration, |_, node, it| events.push((node, it)));
        events
    }

    fn step(&mut self, node: NodeId, input: Input<M>) -> Vec<M::Event> {
        let Some(member) = self.members.get_mut(&node) else {
            return Vec::new(); // The member is dead.
        };
        let before = member.state.durable.clone();
        let mut out = self.coins.outbox();
        if let Input::Timer(timer) = &input {
            member.timers.remove(timer);
        }
        handle(&member.machine, &mut member.state, input, &mut out);
        // A change joins a flush that has not begun yet, or follows the one under way.
        if before != member.state.durable && member.flushed <= self.now + self.speed.flush {
            member.flushed = member.flushed.max(self.now) + self.speed.flush;
        }
        self.perform(node, out.drain())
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
                let time = self.any_duration(late.clone());
                self.schedule(time, to, input.clone());
            }
            let is_late = self.happens(self.faults.late_percent);
            let late_time = is_late.then(|| self.any_duration(late.clone()));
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
        let delay = self.any_duration(self.members[&node].machine.delay(&timer));
        let moment = self.schedule(self.now + delay, node, Input::Timer(timer.clone()));
        let member = self.members.get_mut(&node).unwrap();
        member.timers.insert(timer, moment);
    }
}
