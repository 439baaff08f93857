//! A simulation in which time stands still, and a test delivers each message by hand.

use quorate_checker_core::value::DynValue;
use quorate_machine::{Input, Machine, NodeId, NodeSet, State};

use crate::monitor::Monitor;
use crate::network::FAST;
use crate::simulation::Simulation;

/// The number of deliveries in a row after which the nodes count as never falling silent.
const DELIVERIES_MAX: usize = 100_000;

/// Nodes whose messages wait until a test delivers them, and whose timers never fire by themselves.
/// This is for a test that needs one exact interleaving. A [`Monitor`] checks each step.
///
/// A node is given by its number, so that scripts stay short.
pub struct Manual<M: Machine> {
    /// The sender, the receiver and the content of each message under way, oldest first.
    pub in_flight: Vec<(u64, u64, M::Message)>,
    /// The events of all nodes, oldest first.
    pub events: Vec<M::Event>,
    simulation: Simulation<M>,
}

impl<M: Machine> Manual<M> {
    /// Boots the nodes with the numbers below `count` on empty disks.
    pub fn new(count: u64, machine: impl Fn(u64) -> M) -> Self {
        let mut simulation = Simulation::new([], FAST, 0);
        let nodes: NodeSet = (0..count).map(NodeId).collect();
        simulation.monitor = Some(Monitor::new(nodes));
        simulation.sent = Some(Vec::new());
        simulation.lose(|_, _, _| true);
        let mut manual = Self {
            in_flight: Vec::new(),
            events: Vec::new(),
            simulation,
        };
        for node in 0..count {
            manual.start(node, machine(node), M::Durable::default());
        }
        manual
    }

    /// Boots a node from a disk, in place of any node with that number.
    pub fn start(&mut self, node: u64, machine: M, disk: M::Durable) {
        let events = self.simulation.start(NodeId(node), machine, disk);
        self.collect(events);
    }

    /// Ends the checks of each step, which take time in proportion to the node's state.
    pub fn skip_checks(&mut self) {
        self.simulation.monitor = None;
    }

    fn collect(&mut self, events: Vec<M::Event>) {
        self.events.extend(events);
        let sent = self
            .simulation
            .sent
            .iter_mut()
            .flat_map(|sent| sent.drain(..))
            .map(|(from, to, message)| (from.0, to.0, message));
        self.in_flight.extend(sent);
    }

    /// The settings of a node.
    pub fn machine(&self, node: u64) -> &M {
        &self.simulation.members[&NodeId(node)].machine
    }

    /// The state of a node.
    pub fn state(&self, node: u64) -> &State<M> {
        &self.simulation.members[&NodeId(node)].state
    }

    /// The states of all nodes, in the order of their numbers.
    pub fn states(&self) -> impl Iterator<Item = &State<M>> {
        self.simulation.members.values().map(|member| &member.state)
    }

    /// The same, for a test that prepares a state which would take too long to reach.
    pub fn states_mut(&mut self) -> impl Iterator<Item = &mut State<M>> {
        self.simulation
            .members
            .values_mut()
            .map(|member| &mut member.state)
    }

    /// The timers that a node has set.
    pub fn timers(&self, node: u64) -> Vec<M::Timer> {
        let timers = self.simulation.timers(NodeId(node));
        timers.iter().map(DynValue::typed).cloned().collect()
    }

    /// Lets a node take a step. An input for a node that does not exist is lost.
    pub fn give(&mut self, node: u64, input: Input<M>) {
        let events = self.simulation.step(NodeId(node), input);
        self.collect(events);
    }

    /// Delivers the oldest message, if there is any.
    pub fn deliver_one(&mut self) {
        self.deliver_first(&mut |_, _, _| true);
    }

    /// Delivers messages, oldest first, until none is left that `passes`, given its sender and its
    /// receiver. The others stay in flight.
    ///
    /// # Panics
    ///
    /// If the nodes never fall silent.
    pub fn deliver(&mut self, mut passes: impl FnMut(u64, u64, &M::Message) -> bool) {
        let has_ended = (0..DELIVERIES_MAX).any(|_| !self.deliver_first(&mut passes));
        assert!(has_ended, "the nodes never fall silent");
    }

    /// Delivers the oldest message that `passes`. Returns false if there is none.
    fn deliver_first(&mut self, passes: &mut dyn FnMut(u64, u64, &M::Message) -> bool) -> bool {
        let mut in_flight = self.in_flight.iter();
        let Some(place) = in_flight.position(|(from, to, message)| passes(*from, *to, message))
        else {
            return false;
        };
        let (from, to, message) = self.in_flight.remove(place);
        let from = NodeId(from);
        self.give(to, Input::Message { from, message });
        true
    }
}
