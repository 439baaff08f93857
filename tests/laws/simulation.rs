//! A cluster with slow links and slow disks, in a deterministic discrete-event simulation.
//!
//! As in a deployment, a timer starts at the step that sets it, and messages leave only when all
//! earlier changes are flushed. Unlike a deployment, no heartbeat is repeated meanwhile, and events
//! do not wait for the flush. No message is lost, and computation takes no time.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_machine::{Input, Machine, NodeId, Outbox, Output, State, boot, handle};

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

pub(crate) struct Member<M: Machine> {
    machine: M,
    pub(crate) state: State<M>,
    /// The moment at which each running timer fires, which is its key in [`Simulation::agenda`].
    timers: BTreeMap<M::Timer, Moment>,
    /// The time at which all changes so far are on disk.
    flushed: Duration,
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
    pub(crate) now: Duration,
    /// The inputs that nodes have yet to receive, in order of time.
    agenda: BTreeMap<Moment, (NodeId, Input<M>)>,
    serial: u64,
    random: u64,
}

impl<M: Machine> Simulation<M> {
    /// Boots the machines with empty disks, as n0, n1 and so on. The seed determines the delays of
    /// the timers.
    pub(crate) fn new(machines: impl IntoIterator<Item = M>, speed: Speed, seed: u64) -> Self {
        let mut simulation = Self {
            speed,
            members: BTreeMap::new(),
            now: Duration::ZERO,
            agenda: BTreeMap::new(),
            serial: 0,
            random: seed,
        };
        for (node, machine) in (0..).map(NodeId).zip(machines) {
            let booted = boot(&machine, M::Durable::default());
            let member = Member {
                machine,
                state: booted.state,
                timers: BTreeMap::new(),
                flushed: Duration::ZERO,
            };
            simulation.members.insert(node, member);
            simulation.perform(node, released(booted.sealed));
        }
        simulation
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

    fn step(&mut self, node: NodeId, input: Input<M>) -> Vec<M::Event> {
        let Some(member) = self.members.get_mut(&node) else {
            return Vec::new(); // The member is dead.
        };
        let before = member.state.durable.clone();
        let mut out = Outbox::default();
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
                Output::Send { to, message } => {
                    let from = node;
                    self.schedule(arrival, to, Input::Message { from, message });
                }
                Output::SetTimer(timer) => self.set_timer(node, timer),
                Output::CancelTimer(timer) => self.cancel_timer(node, &timer),
                Output::Event(event) => events.push(event),
            }
        }
        events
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
        // Knuth's linear congruential generator, whose high bits are the good ones.
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005);
        self.random = self.random.wrapping_add(1_442_695_040_888_963_407);
        let share = u32::try_from(self.random >> 54).unwrap();
        let range = self.members[&node].machine.delay(&timer);
        let delay = range.start + range.end.saturating_sub(range.start) * share / 1024;
        let moment = self.schedule(self.now + delay, node, Input::Timer(timer.clone()));
        let member = self.members.get_mut(&node).unwrap();
        member.timers.insert(timer, moment);
    }
}
