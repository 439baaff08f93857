//! Runs protocol state machines on a simulated lossy network, in steps of one millisecond. The same
//! seed gives the same run.

use std::collections::VecDeque;
use std::ops::{Range, RangeInclusive};

use fastrand::Rng;
use postcard::ser_flavors::Size;
use quorate_machine::{Input, Machine, NodeId, Outbox, Output, State};
use quorate_protocols::values::group::Group;
use quorate_runtime::net::{DATAGRAM_BYTES_MAX, FRAME_BYTES};

/// The time after the end of a [`Plan`] by which all members must know of every write and death, in
/// milliseconds.
pub(super) const DEADLINE_MS: u32 = 60_000;

/// The size of an experiment.
#[derive(Clone, Copy, Debug, Default)]
pub struct Plan {
    pub members: usize,
    /// The percentage of lost datagrams.
    pub loss: u8,
    pub seconds: u32,
    /// The number of events per second: writes for gossip, and probes that are forced to fail for
    /// SWIM.
    pub rate: u32,
    /// The number of random members that die: for gossip at the start, for SWIM at the end.
    pub deaths: usize,
    /// True if half of the members are cut off until the end. Times count from the end of the cut.
    pub is_cut: bool,
    /// True if a run of SWIM skips ahead to the next failed probe whenever all members agree.
    pub skips: bool,
}

impl Plan {
    /// True in `rate` evenly spaced milliseconds of each second.
    pub(super) fn is_due(self, now_ms: u32) -> bool {
        now_ms % 1_000 * self.rate % 1_000 < self.rate
    }
}

/// The smallest of the sorted values that `percent` percent of them do not exceed. Returns 0 if
/// there are no values.
pub fn percentile(sorted: &[u32], percent: usize) -> u32 {
    let count = (sorted.len() * percent).div_ceil(100);
    sorted[..count].last().copied().unwrap_or(0)
}

/// Counts of the datagrams sent, including lost ones. Unlike in the runtime, each message has its
/// own datagram and is not compressed.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traffic {
    pub messages: u64,
    /// Bytes including framing, but excluding the UDP and IP headers.
    pub bytes: u64,
    /// The largest number of peers that one member exchanged messages with in a ten-second period.
    pub peers_max: usize,
}

pub(super) struct SimulatedMember<M: Machine> {
    machine: M,
    pub(super) state: State<M>,
    /// The timers that are set, each with the time at which it fires.
    timers: Vec<(M::Timer, u32)>,
    pub(super) is_dead: bool,
    /// The node's peers in the current ten-second period.
    peers: Vec<usize>,
}

/// A callback that receives the time, the node, its state and its events after each step.
pub(super) type Observer<'a, M> =
    &'a mut dyn FnMut(u32, usize, &State<M>, &[<M as Machine>::Event]);

pub(super) struct Network<M: Machine> {
    pub(super) nodes: Vec<SimulatedMember<M>>,
    pub(super) now: u32,
    pub(super) rng: Rng,
    pub(super) traffic: Traffic,
    /// The nodes on one side of a partition.
    pub(super) side: Range<usize>,
    loss: u8,
    latency_ms: RangeInclusive<u32>,
    /// The inputs of this millisecond and of each later one.
    calendar: VecDeque<Vec<(usize, Input<M>)>>,
}

pub(super) fn index(node: NodeId) -> usize {
    usize::try_from(node.0).expect("a member")
}

impl<M: Machine> Network<M> {
    pub(super) fn boot(
        plan: Plan,
        latency_ms: RangeInclusive<u32>,
        seed: u64,
        machine: fn(NodeId, Group) -> M,
    ) -> Self {
        let mut network = Self {
            nodes: Vec::new(),
            now: 0,
            rng: Rng::with_seed(seed),
            traffic: Traffic::default(),
            side: 0..0,
            loss: plan.loss,
            latency_ms,
            calendar: VecDeque::new(),
        };
        let group = Group::first(plan.members);
        for &me in group.ids() {
            let machine = machine(me, group.clone());
            let mut durable = M::Durable::default();
            let mut out = Outbox::default();
            let volatile = machine.boot(&mut durable, &mut out);
            let state = State { durable, volatile };
            network.nodes.push(SimulatedMember {
                machine,
                state,
                timers: Vec::new(),
                is_dead: false,
                peers: Vec::new(),
            });
            network.perform(index(me), out);
        }
        network
    }

    /// Stops `count` random members permanently, and returns the others.
    pub(super) fn kill(&mut self, count: usize) -> Vec<usize> {
        let mut running: Vec<usize> = (0..self.nodes.len()).collect();
        for _ in 0..count {
            let dead = running.remove(self.rng.usize(..running.len()));
            self.nodes[dead].is_dead = true;
        }
        running
    }

    /// Runs one millisecond.
    pub(super) fn tick(&mut self, observe: Observer<'_, M>) {
        let due = self.calendar.front_mut().map(std::mem::take);
        for (at, input) in due.unwrap_or_default() {
            let happens = match &input {
                Input::Timer(timer) => {
                    // The calendar still holds timers that were cancelled or set again since, so a
                    // timer fires only if the node has it set for now.
                    let is_due = |it: &mut (M::Timer, u32)| it.1 == self.now && it.0 == *timer;
                    self.nodes[at].timers.extract_if(.., is_due).count() > 0
                }
                Input::Message { from, .. } => self.are_linked(index(*from), at),
                Input::Call(_) => true,
            };
            if happens && !self.nodes[at].is_dead {
                self.step(at, input, observe);
            }
        }
        self.calendar.pop_front();
        self.now += 1;
        if self.now.is_multiple_of(10_000) {
            self.nodes.iter_mut().for_each(|node| node.peers.clear());
        }
    }

    /// Gives an input to a node. Nodes never restart here, so nothing is persisted.
    pub(super) fn step(&mut self, at: usize, input: Input<M>, observe: Observer<'_, M>) {
        let SimulatedMember { machine, state, .. } = &mut self.nodes[at];
        let mut out = Outbox::default();
        match input {
            Input::Call(call) => machine.on_call(state, call, &mut out),
            Input::Message { from, message } => machine.on_message(state, from, message, &mut out),
            Input::Timer(timer) => machine.on_timer(state, timer, &mut out),
        }
        let events = self.perform(at, out);
        observe(self.now, at, &self.nodes[at].state, &events);
    }

    fn are_linked(&self, one: usize, other: usize) -> bool {
        self.side.contains(&one) == self.side.contains(&other)
    }

    fn perform(&mut self, at: usize, mut out: Outbox<M>) -> Vec<M::Event> {
        let mut events = Vec::new();
        for output in out.drain() {
            let node = &mut self.nodes[at];
            match output {
                Output::Send { to, message } => self.send(at, index(to), message),
                Output::SetTimer(timer) => {
                    let Range { start, end } = node.machine.delay(&timer);
                    let [start, end] =
                        [start, end].map(|it| u32::try_from(it.as_millis()).expect("days"));
                    let delay = self.rng.u32(start..end);
                    node.timers.retain(|it| it.0 != timer);
                    node.timers.push((timer.clone(), self.now + delay));
                    self.schedule(delay, at, Input::Timer(timer));
                }
                Output::CancelTimer(timer) => node.timers.retain(|it| it.0 != timer),
                Output::Event(event) => events.push(event),
            }
        }
        events
    }

    fn send(&mut self, from: usize, to: usize, message: M::Message) {
        let bytes = postcard::serialize_with_flavor(&message, Size::default()).expect("plain data");
        let datagrams = bytes.div_ceil(DATAGRAM_BYTES_MAX - FRAME_BYTES);
        self.traffic.messages += datagrams as u64;
        self.traffic.bytes += (bytes + datagrams * FRAME_BYTES) as u64;
        for (one, other) in [(from, to), (to, from)] {
            let SimulatedMember { peers, is_dead, .. } = &mut self.nodes[one];
            if let (false, Err(place)) = (*is_dead, peers.binary_search(&other)) {
                peers.insert(place, other);
                self.traffic.peers_max = self.traffic.peers_max.max(peers.len());
            }
        }
        if self.are_linked(from, to) && (0..datagrams).all(|_| self.loss <= self.rng.u8(..100)) {
            let delay = self.rng.u32(self.latency_ms.clone());
            let from = NodeId(from as u64);
            self.schedule(delay, to, Input::Message { from, message });
        }
    }

    fn schedule(&mut self, delay: u32, at: usize, input: Input<M>) {
        assert!(delay > 0, "the present millisecond has begun");
        if self.calendar.len() <= delay as usize {
            self.calendar.resize_with(delay as usize + 1, Vec::new);
        }
        self.calendar[delay as usize].push((at, input));
    }
}
