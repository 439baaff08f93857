//! A cluster whose members share one clock.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::hash::Hash;
use std::ops::Range;
use std::time::Duration;

use quorate_machine::{Element, Input, Machine, NodeId, Outbox, Output, State, Value, handle};
use serde::{Deserialize, Serialize};

use crate::nodes::clocks::countdown::{Count, Countdown};
use crate::nodes::clocks::recording::{self, Happening};
use crate::values::value::DynValue;

/// Several machines with a common clock, wrapped as one machine: the only node of its model.
///
/// A tick must reach all members at once, but a step of a model changes only one node. That is why
/// the whole cluster is one node. Each action that the [`SystemModel`] allows is a timer of that
/// node, so the search tries the actions in every order.
///
/// The members' own timers count one tick for each millisecond of [`Machine::delay`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct TimedCluster<S: SystemModel> {
    /// The machine of each member. These ids are unrelated to the id of the model's only node.
    pub machines: BTreeMap<NodeId, S::Machine>,
    /// The assumptions about the network and about faults.
    pub model: S,
}

/// The assumptions under which a [`TimedCluster`] runs: when its clock ticks, when messages arrive,
/// and which faults and calls happen.
pub trait SystemModel: Clone + fmt::Debug + Eq + Hash + Send + Sync + 'static {
    /// The machine that each member runs.
    type Machine: Machine;
    /// The state of the cluster: the members, the network, and the remaining budget of faults.
    type State: Value;
    /// A step of the cluster, such as a tick, a delivery or a crash.
    type Action: Value;
    /// An event of the cluster, which the model's ghost (history variable) records.
    type Event: Value;

    /// The initial state, given the members after their first boot.
    fn initial(&self, members: BTreeMap<NodeId, TimedNodeOf<Self::Machine>>) -> Self::State;

    /// The state of a member. Returns `None` if no member with this id is running.
    fn member(state: &Self::State, node: NodeId) -> Option<&TimedNodeOf<Self::Machine>>;

    /// The mutable form of [`SystemModel::member`].
    fn member_mut(state: &mut Self::State, node: NodeId)
    -> Option<&mut TimedNodeOf<Self::Machine>>;

    /// The actions that are possible in a state.
    fn actions(&self, state: &Self::State) -> BTreeSet<Self::Action>;

    /// Performs one of the possible actions.
    fn act(&self, step: &mut ClusterStep<'_, Self>, action: Self::Action);

    /// Accepts a message for a running member. Returns the message if it arrives at once. Returns
    /// `None` if the message is lost, or is kept in `state` until an action delivers it.
    fn send(
        &self,
        state: &mut Self::State,
        from: NodeId,
        to: NodeId,
        message: <Self::Machine as Machine>::Message,
    ) -> Option<<Self::Machine as Machine>::Message>;

    /// True if the link from one member to another is cut, so that [`SystemModel::send`] loses its
    /// messages. Only traces and the playground ask this. By default no link is ever cut.
    fn is_partitioned(&self, state: &Self::State, from: NodeId, to: NodeId) -> bool {
        let _ = (state, from, to);
        false
    }

    /// Wraps an event of a member as an event of the cluster.
    fn event(node: NodeId, event: <Self::Machine as Machine>::Event) -> Self::Event;

    /// The delay of an action in a [fair suffix](crate::fair_suffix), the run that checks liveness
    /// once faults end. The delay is counted from the step that made the action possible.
    fn delay(action: &Self::Action) -> Range<Duration>;
}

/// The state of a member of a [`TimedCluster`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound(deserialize = "D: Value, V: Value, T: Value"))]
pub struct TimedNode<D, V, T: Element + Ord> {
    /// The durable state of the machine.
    pub durable: D,
    /// The volatile state of the machine.
    pub volatile: V,
    /// The running timers of the machine.
    pub timers: Countdown<T>,
}

/// The state of a member that runs the machine `M`.
pub type TimedNodeOf<M> =
    TimedNode<<M as Machine>::Durable, <M as Machine>::Volatile, <M as Machine>::Timer>;

/// Boots a member from its durable state. Returns the member and its outputs.
fn boot_member<M: Machine>(
    machine: &M,
    mut durable: M::Durable,
    mut out: Outbox<M>,
) -> (TimedNodeOf<M>, Vec<Output<M>>) {
    let volatile = machine.boot(&mut durable, &mut out);
    let mut member = TimedNode {
        durable,
        volatile,
        timers: Countdown::new(),
    };
    let outputs = apply_timers(machine, &mut member.timers, out);
    (member, outputs)
}

/// Lets a member handle an input. Returns its outputs.
fn step_member<M: Machine>(
    machine: &M,
    member: &mut TimedNodeOf<M>,
    input: Input<M>,
    mut out: Outbox<M>,
) -> Vec<Output<M>> {
    if let Input::Timer(timer) = &input {
        member.timers.stop(timer);
    }
    let mut state = machine_state(member);
    handle(machine, &mut state, input, &mut out);
    member.durable = state.durable;
    member.volatile = state.volatile;
    apply_timers(machine, &mut member.timers, out)
}

/// Starts and stops the timers that a handler has set and cancelled. Returns all its outputs.
fn apply_timers<M: Machine>(
    machine: &M,
    timers: &mut Countdown<M::Timer>,
    mut out: Outbox<M>,
) -> Vec<Output<M>> {
    let outputs: Vec<Output<M>> = out.drain().collect();
    for output in &outputs {
        match output {
            Output::SetTimer(timer) => {
                timers.start(timer.clone(), Count::from_delay(machine.delay(timer)));
            }
            Output::CancelTimer(timer) => {
                timers.stop(timer);
            }
            Output::Send { .. } | Output::Event(_) => {}
        }
    }
    outputs
}

fn happening<M: Machine>(node: NodeId, input: &Input<M>) -> Happening {
    match input {
        Input::Call(call) => Happening::Call(node, DynValue::new(call.clone())),
        Input::Timer(timer) => Happening::Timer(node, DynValue::new(timer.clone())),
        Input::Message { from, message } => Happening::Message {
            from: *from,
            to: node,
            message: DynValue::new(message.clone()),
        },
    }
}

fn machine_state<M: Machine>(member: &TimedNodeOf<M>) -> State<M> {
    State {
        durable: member.durable.clone(),
        volatile: member.volatile.clone(),
    }
}

/// A step of a [`TimedCluster`] in progress. [`SystemModel::act`] uses this handle to give inputs
/// to the members and to advance their clock.
pub struct ClusterStep<'a, S: SystemModel> {
    /// The state of the cluster.
    pub state: &'a mut S::State,
    cluster: &'a TimedCluster<S>,
    out: &'a mut Outbox<TimedCluster<S>>,
}

impl<S: SystemModel> ClusterStep<'_, S> {
    /// Counts the timers of all members down by one tick. No timer fires until it is passed to
    /// [`ClusterStep::handle`].
    pub fn tick(&mut self) {
        recording::note(|| [self.faults(), Happening::Tick]);
        for node in self.cluster.machines.keys() {
            if let Some(member) = S::member_mut(self.state, *node) {
                member.timers.tick();
            }
        }
    }

    /// Lets a member handle an input, then sends its messages and emits its events. Does nothing if
    /// the member is not running.
    pub fn handle(&mut self, node: NodeId, input: Input<S::Machine>) {
        let outputs = self.step(node, input);
        self.route(node, outputs);
    }

    /// Crashes a running member, and boots it again from its durable state.
    pub fn restart(&mut self, node: NodeId) {
        if S::member(self.state, node).is_some() {
            recording::note(|| [self.faults(), Happening::Restart(node)]);
        }
        if let Some(member) = S::member_mut(self.state, node) {
            let machine = &self.cluster.machines[&node];
            let (booted, outputs) = boot_member(machine, member.durable.clone(), self.out.nested());
            *member = booted;
            self.route(node, outputs);
        }
    }

    /// Emits an event of the cluster.
    pub fn emit(&mut self, event: S::Event) {
        self.out.emit(event);
    }

    /// The faults that are in force now.
    fn faults(&self) -> Happening {
        let ids = || self.cluster.machines.keys().copied();
        let links = ids().flat_map(|from| ids().map(move |to| (from, to)));
        let is_partitioned =
            |&(from, to): &_| self.cluster.model.is_partitioned(self.state, from, to);
        Happening::Faults {
            running: ids()
                .filter(|id| S::member(self.state, *id).is_some())
                .collect(),
            partition: links.filter(is_partitioned).collect(),
        }
    }

    fn step(&mut self, node: NodeId, input: Input<S::Machine>) -> Vec<Output<S::Machine>> {
        if S::member(self.state, node).is_some() {
            recording::note(|| [self.faults(), happening(node, &input)]);
        }
        match S::member_mut(self.state, node) {
            Some(member) => step_member(
                &self.cluster.machines[&node],
                member,
                input,
                self.out.nested(),
            ),
            None => Vec::new(),
        }
    }

    /// Sends the messages of a member and emits its events. Messages that arrive at once are
    /// handled in the order of sending, and the outputs of their receivers are routed likewise.
    fn route(&mut self, node: NodeId, outputs: Vec<Output<S::Machine>>) {
        let mut queue = VecDeque::from([(node, outputs)]);
        while let Some((from, outputs)) = queue.pop_front() {
            for output in outputs {
                match output {
                    Output::Send { to, message } => {
                        if S::member(self.state, to).is_some()
                            && let Some(message) =
                                self.cluster.model.send(self.state, from, to, message)
                        {
                            queue.push_back((to, self.step(to, Input::Message { from, message })));
                        }
                    }
                    Output::Event(event) => self.emit(S::event(from, event)),
                    // `apply_timers` has dealt with these.
                    Output::SetTimer(_) | Output::CancelTimer(_) => {}
                }
            }
        }
    }
}

impl<S: SystemModel> Machine for TimedCluster<S> {
    type Call = ();
    type Message = ();
    type Timer = S::Action;
    type Event = S::Event;
    type Durable = ();
    type Volatile = S::State;

    fn boot(&self, (): &mut (), out: &mut Outbox<Self>) -> S::State {
        let mut members = BTreeMap::new();
        let mut boot_outputs = Vec::new();
        for (node, machine) in &self.machines {
            let (member, outputs) = boot_member(machine, Default::default(), out.nested());
            members.insert(*node, member);
            boot_outputs.push((*node, outputs));
        }
        // All members are running before the first message is sent, so that no message sent during
        // a boot is lost.
        let mut state = self.model.initial(members);
        let mut step = ClusterStep {
            state: &mut state,
            cluster: self,
            out,
        };
        for (node, outputs) in boot_outputs {
            step.route(node, outputs);
        }
        for action in self.model.actions(&state) {
            out.set_timer(action);
        }
        state
    }

    fn on_call(&self, _: &mut State<Self>, (): (), _: &mut Outbox<Self>) {}

    fn on_message(&self, _: &mut State<Self>, _: NodeId, (): (), _: &mut Outbox<Self>) {}

    fn on_timer(&self, state: &mut State<Self>, action: S::Action, out: &mut Outbox<Self>) {
        let state = &mut state.volatile;
        let mut still_set = self.model.actions(state);
        still_set.remove(&action);
        let mut step = ClusterStep {
            state,
            cluster: self,
            out,
        };
        self.model.act(&mut step, action);
        recording::note(|| [step.faults()]);
        let possible = self.model.actions(state);
        for action in still_set.difference(&possible) {
            out.cancel_timer(action.clone());
        }
        // A timer that is still set is not set again, since that would restart its delay when
        // liveness is checked.
        for action in possible.difference(&still_set) {
            out.set_timer(action.clone());
        }
    }

    fn delay(&self, action: &S::Action) -> Range<Duration> {
        S::delay(action)
    }

    fn holds(&self, state: &State<Self>) -> bool {
        self.machines.iter().all(|(node, machine)| {
            let member = S::member(&state.volatile, *node);
            member.is_none_or(|member| machine.holds(&machine_state(member)))
        })
    }
}
