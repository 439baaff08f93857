//! A few nodes whose messages wait until a test delivers them, and whose timers never fire alone.

use quorate_machine::{Input, Machine, NodeId, Output, State, boot};

use crate::prelude::*;

pub(crate) struct Network<M: Machine> {
    machines: Vec<M>,
    /// The state of each node, by its id.
    pub(crate) states: Vec<State<M>>,
    /// The sender, the receiver and the content of each message under way, oldest first.
    pub(crate) in_flight: Vec<(u64, u64, M::Message)>,
    /// The events of all nodes, oldest first.
    pub(crate) events: Vec<M::Event>,
}

impl<M: Machine> Network<M> {
    /// Boots the nodes with the ids below `count` on empty disks.
    pub(crate) fn new(count: u64, machine: impl Fn(u64) -> M) -> Self {
        let machines: Vec<M> = (0..count).map(machine).collect();
        let booted = |machine: &M| boot(machine, M::Durable::default()).state;
        let states = machines.iter().map(booted).collect();
        Self {
            machines,
            states,
            in_flight: Vec::new(),
            events: Vec::new(),
        }
    }

    pub(crate) fn give(&mut self, node: u64, input: Input<M>) {
        let index = usize::try_from(node).expect("a small id");
        for output in give(&self.machines[index], &mut self.states[index], input) {
            match output {
                Output::Send { to, message } => self.in_flight.push((node, to.0, message)),
                Output::Event(event) => self.events.push(event),
                Output::SetTimer(_) | Output::CancelTimer(_) => {}
            }
        }
    }

    /// Delivers the oldest message, if there is any.
    pub(crate) fn deliver_one(&mut self) {
        if self.in_flight.is_empty() {
            return;
        }
        let (from, to, message) = self.in_flight.remove(0);
        let from = NodeId(from);
        self.give(to, Input::Message { from, message });
    }

    /// Delivers messages, oldest first, until none is left that `passes`. The others stay delayed.
    pub(crate) fn deliver(&mut self, passes: impl Fn(u64, u64, &M::Message) -> bool) {
        let is_due = |(from, to, message): &(u64, u64, M::Message)| passes(*from, *to, message);
        for _ in 0..10_000 {
            let Some(index) = self.in_flight.iter().position(is_due) else {
                return;
            };
            let (from, to, message) = self.in_flight.remove(index);
            let from = NodeId(from);
            self.give(to, Input::Message { from, message });
        }
        panic!("the nodes never fall silent");
    }
}
