//! The typed view of a simulation: its members, and the conversion of their inputs and outputs.
//!
//! This file is compiled once for each machine, so the rules of a simulation are elsewhere: see
//! [`crate::network`] and [`crate::monitor`]. All code that copies, compares or prints a whole
//! state stands here, such as the check of the journal, because the compiler optimises those
//! derived functions anew for each module that uses them.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::ops::{Deref, DerefMut, Range};
use std::sync::Arc;
use std::time::Duration;

use quorate_checker_core::action::Partition;
use quorate_checker_core::calls::Answers as _;
use quorate_checker_core::refinement::{Oracle, StateRef, Step};
use quorate_checker_core::value::DynValue;
use quorate_checker_core::variant::{Mutation, handle_mutated};
use quorate_machine::protocol::{self, Answer, CallIds, Calls, Protocol};
use quorate_machine::{
    CallId, Durable, Input, Machine, NodeId, NodeSet, Outbox, Output, State, handle,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::erased::{DynInput, DynOutput};
use crate::monitor::{DynTaken, Monitor, Observed};
use crate::network::{DynSimulation, DynStopped, FAST, Network, Speed, Stepped};
use crate::wait::Wait;

/// The simulated time for which [`Simulation::call`] waits for an answer: 30 seconds.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// A message with its sender and its receiver.
pub type Sent<M> = (NodeId, NodeId, <M as Machine>::Message);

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
    /// The disk as the node's journal restores it. It is kept up to date only under a monitor.
    journal: M::Durable,
}

impl<M: Machine> Member<M> {
    /// The size of all that the member keeps, on its disk and in its memory, in encoded bytes.
    pub fn footprint(&self) -> usize {
        // `encoded_bytes` would compile a second serialiser for the whole state.
        encoded(&self.state.durable).len() + encoded(&self.state.volatile).len()
    }
}

/// The size of a value in a message or a journal.
pub fn encoded_bytes(value: &impl Serialize) -> usize {
    postcard::serialized_size(value).expect("plain data can be encoded")
}

fn encoded(value: &impl Serialize) -> Vec<u8> {
    postcard::to_vec(value).expect("plain data can be encoded")
}

/// The value as it is read back from a journal.
fn reencoded<T: Serialize + DeserializeOwned>(value: &T) -> T {
    let bytes = postcard::to_vec(value).expect("plain data can be encoded");
    let decoded = postcard::from_bytes(&bytes);
    decoded.unwrap_or_else(|error| panic!("the journal restores the disk: {error}"))
}

/// A node that is down.
struct Stopped<M: Machine> {
    machine: M,
    disk: M::Durable,
}

/// The properties of each step of a machine, which a [`Monitor`] checks.
pub struct Rules<M: Machine> {
    /// The refinement check against the protocol's specification, if it has one.
    pub oracle: Option<Arc<dyn Oracle<M>>>,
    /// True if the machine may send this message, which must fit its transport.
    pub fits: fn(&M, &M::Message) -> bool,
    /// The protocol's [own properties](crate::SystemUnderTest::violated_property) about a node.
    pub violated_property: fn(&M, &M::Durable, &State<M>) -> Option<&'static str>,
}

/// A whole cluster in one thread, with simulated time, links and disks. Use it to try a protocol,
/// or to test your use of one. The same program always gives the same run.
///
/// Time passes only while the simulation [runs](Simulation::run_for), or waits for the answer to a
/// [call](Simulation::call). A new simulation has no faults. You can [crash](Simulation::crash) a
/// node, [isolate](Simulation::isolate) it, or set the [faults](Network::faults) of all links.
/// To crash, restart, isolate or call a node that does not exist is a mistake in your test, and
/// panics.
///
/// ```
/// use quorate::papers::raft::{Command, Raft};
/// use quorate::simulation::{Answer, NodeId, Simulation, ms};
///
/// let mut cluster = Simulation::of_protocol(3, Raft::default());
/// cluster.faults.lost_percent = 10;
/// cluster.crash(NodeId(2));
/// cluster.run_for(ms(2_000));
///
/// // In the paper's Raft, only the leader takes a call.
/// let answers = [0, 1].map(|node| cluster.call(NodeId(node), Command::Set('x', 1)));
/// assert!(answers.contains(&Answer::Refused));
/// assert!(answers.iter().any(|answer| matches!(answer, Answer::Reply(_))));
/// ```
pub struct Simulation<M: Machine> {
    /// The live members. Removing a member kills it.
    pub members: BTreeMap<NodeId, Member<M>>,
    /// The function that sees each message before the faults of the links do.
    pub interceptor: Option<Interceptor<M>>,
    /// The rules that the monitor checks, if there is one. A new simulation has no specification
    /// and no limits.
    pub rules: Rules<M>,
    /// A seeded bug of all members.
    pub bug: Option<Arc<dyn Mutation<M>>>,
    /// All messages as their senders made them, if they are to be kept.
    pub sent: Option<Vec<Sent<M>>>,
    network: Network,
    /// The events that happened while a call waited, and that no run has returned yet.
    unreported: Vec<(NodeId, M::Event)>,
}

impl<M: Machine> Deref for Simulation<M> {
    type Target = Network;

    fn deref(&self) -> &Network {
        &self.network
    }
}

impl<M: Machine> DerefMut for Simulation<M> {
    fn deref_mut(&mut self) -> &mut Network {
        &mut self.network
    }
}

impl<P: Protocol> Simulation<protocol::Member<P>> {
    /// Like [`Simulation::of`], for `count` nodes of a [`Protocol`]. If the protocol signs, each
    /// node gets a simulated key.
    pub fn of_protocol(count: usize, protocol: P) -> Self {
        let first = protocol::Member::new(protocol, NodeId(0), NodeSet::EMPTY);
        Self::of(count, |me, members| first.peer(me, members))
    }
}

impl<M: Machine> Simulation<M> {
    /// Boots `count` nodes, at most 64, on a [fast](FAST) network. They have the ids `NodeId(0)`,
    /// `NodeId(1)` and so on. `machine` gets the id of a node, and the ids of all nodes.
    ///
    /// # Panics
    ///
    /// If `count` exceeds 64.
    #[track_caller]
    pub fn of(count: usize, machine: impl Fn(NodeId, NodeSet) -> M) -> Self {
        let members = NodeSet::first(count);
        assert!(
            members.len() == count,
            "a `NodeSet` holds at most 64 nodes: for more, use `Simulation::new` with a protocol \
             that takes a `Group`, such as gossip or SWIM"
        );
        Self::new(members.iter().map(|me| machine(me, members)), FAST, 0)
    }

    /// Boots the machines with empty disks, as n0, n1 and so on. The seed determines the delays of
    /// the timers, and every other random choice.
    pub fn new(machines: impl IntoIterator<Item = M>, speed: Speed, seed: u64) -> Self {
        let mut simulation = Self {
            members: BTreeMap::new(),
            interceptor: None,
            rules: Rules {
                oracle: None,
                fits: |_, _| true,
                violated_property: |_, _, _| None,
            },
            bug: None,
            sent: None,
            network: Network::new(speed, seed),
            unreported: Vec::new(),
        };
        simulation.start_all(machines);
        simulation
    }

    pub(crate) fn erased(&mut self) -> &mut (dyn DynSimulation + 'static) {
        self
    }

    pub(crate) fn start_all(&mut self, machines: impl IntoIterator<Item = M>) {
        for (node, machine) in (0..).map(NodeId).zip(machines) {
            let disk = M::Durable::default();
            self.erased()
                .start(node, Box::new(Stopped { machine, disk }));
        }
    }

    /// The members that are up.
    pub fn live(&self) -> NodeSet {
        <dyn DynSimulation>::live(self)
    }

    /// Boots a member from a disk, in place of any member with that id. Returns the events of its
    /// boot.
    pub fn start(&mut self, node: NodeId, machine: M, disk: M::Durable) -> Vec<M::Event> {
        let events = self
            .erased()
            .start(node, Box::new(Stopped { machine, disk }));
        events.iter().map(DynValue::typed).cloned().collect()
    }

    /// Refuses an id that has never booted. A test with such a typo would pass without its fault.
    #[track_caller]
    fn assert_exists(&self, node: NodeId) {
        assert!(self.has_booted(node), "this simulation has no node {node}");
    }

    /// Stops a member, unless it is down. It keeps its disk, and the messages that it has sent.
    #[track_caller]
    pub fn crash(&mut self, node: NodeId) {
        self.assert_exists(node);
        self.erased().crash(node);
    }

    /// Boots a member from its disk, whether it is up or has crashed.
    #[track_caller]
    pub fn restart(&mut self, node: NodeId) {
        self.assert_exists(node);
        self.erased().restart(node);
    }

    /// Cuts every link to and from a member.
    #[track_caller]
    pub fn isolate(&mut self, node: NodeId) {
        self.assert_exists(node);
        self.partition(&Partition::Isolate(node));
    }

    /// Cuts these links, in addition to those that are cut.
    pub fn partition(&mut self, partition: &Partition) {
        self.erased().partition(partition);
    }

    /// From now on, loses the messages for which `is_lost` is true, given their sender and their
    /// receiver. This replaces the [interceptor](Simulation::interceptor). Set that to `None` to
    /// end the losses.
    pub fn lose(&mut self, mut is_lost: impl FnMut(NodeId, NodeId, &M::Message) -> bool + 'static) {
        self.interceptor = Some(Box::new(move |from, to, message| {
            Vec::from_iter((!is_lost(from, to, &message)).then_some(message))
        }));
    }

    /// Ends all partitions and all [faults](Network::faults) of the links, and restarts the crashed
    /// members. Late messages may still arrive. This does not end [`Simulation::lose`].
    pub fn heal(&mut self) {
        self.erased().heal();
    }

    /// Keeps the disk of a live node busy for this time, after the flush that is under way.
    ///
    /// # Panics
    ///
    /// If the node is down.
    pub fn occupy_disk(&mut self, node: NodeId, time: Duration) {
        self.erased().occupy_disk(node, time);
    }

    /// Delivers a message at the current time, whatever the faults and whoever `from` is.
    pub fn inject(&mut self, from: NodeId, to: NodeId, message: M::Message) {
        self.inject_at(self.now, from, to, message);
    }

    /// Like [`Simulation::inject`], at a later time.
    pub fn inject_at(&mut self, time: Duration, from: NodeId, to: NodeId, message: M::Message) {
        let message = DynValue::new(message);
        self.give_at(time, to, DynInput::Message { from, message });
    }

    /// Calls a node, and runs until it answers. This is for every [`Protocol`], and for Raft. Other
    /// machines need [`Simulation::call_with`].
    ///
    /// The outcome is [unknown](Answer::Unknown) if the node is down, or gives no answer within
    /// [`CALL_TIMEOUT`].
    #[track_caller]
    pub fn call(&mut self, node: NodeId, request: M::Request) -> Answer<M::Reply>
    where
        M: Calls,
    {
        self.assert_exists(node);
        let Some(member) = self.members.get(&node) else {
            self.unreported = self.run_for(CALL_TIMEOUT);
            return Answer::Unknown;
        };
        let (machine, state) = (member.machine.clone(), member.state.clone());
        // Each call is the first of a new client.
        let ids = |call| CallIds {
            call,
            client: call,
            serial: 1,
        };
        let event = self.call_with(node, |id| machine.call(&state, ids(id), request));
        event.map_or(Answer::Unknown, M::answer)
    }

    /// Makes one of the machine's own calls, which `build` makes from a new id. The call must carry
    /// that id. Runs until an event [answers](Machine::answered) it, and returns that event, which
    /// may be a refusal. Even an immediate answer takes one round trip, so that time passes in a
    /// loop of retries.
    ///
    /// Returns `None` if the node is down, or gives no answer within [`CALL_TIMEOUT`]. The call may
    /// then still take effect later. All other events are kept for the next
    /// [run](Simulation::run_for).
    #[track_caller]
    pub fn call_with(
        &mut self,
        node: NodeId,
        build: impl FnOnce(CallId) -> M::Call,
    ) -> Option<M::Event> {
        self.assert_exists(node);
        let id = self.submit(node, build);
        let start = self.now;
        let mut end = start + CALL_TIMEOUT;
        let mut answer = None;
        while let Some(emitted) = self.erased().next_events(end) {
            for event in emitted.events.iter().map(DynValue::typed::<M::Event>) {
                let answered = M::answered(event).map(|(id, _)| id);
                if emitted.node == node && answered == Some(id) {
                    answer = Some(event.clone());
                    end = start + self.speed.round_trip;
                } else {
                    self.unreported.push((emitted.node, event.clone()));
                }
            }
        }
        answer
    }

    /// Makes a call at the current time, and does not wait for its answer. `build` makes the call
    /// from a new id, which is also returned.
    pub fn submit(&mut self, node: NodeId, build: impl FnOnce(CallId) -> M::Call) -> CallId {
        let id = self.serial;
        self.give(node, DynInput::Call(DynValue::new(build(id))));
        id
    }

    /// Runs until the time `end`, and passes each event to `on_event`, which may
    /// [submit](Simulation::submit) new calls.
    pub fn run_until(
        &mut self,
        end: Duration,
        mut on_event: impl FnMut(&mut Self, NodeId, M::Event),
    ) {
        for (node, event) in std::mem::take(&mut self.unreported) {
            on_event(self, node, event);
        }
        while let Some(emitted) = self.erased().next_events(end) {
            for event in &emitted.events {
                on_event(self, emitted.node, event.typed::<M::Event>().clone());
            }
        }
    }

    /// Runs for a while, and returns the events, each with its node.
    pub fn run_for(&mut self, duration: Duration) -> Vec<(NodeId, M::Event)> {
        let mut events = Vec::new();
        self.run_until(self.now + duration, |_, node, event| {
            events.push((node, event));
        });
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
        let mut events = Vec::new();
        let wait = Wait::at_most(limit).in_steps_of(limit / 50);
        let time = wait.until(
            self,
            |simulation, step| events.extend(simulation.run_for(step)),
            goal,
        );
        assert!(time.is_some(), "not within {limit:?}");
        events
    }

    /// Lets a node take a step at once, and returns its events.
    pub(crate) fn step(&mut self, node: NodeId, input: Input<M>) -> Vec<M::Event> {
        let input = match input {
            Input::Call(call) => DynInput::Call(DynValue::new(call)),
            Input::Message { from, message } => DynInput::Message {
                from,
                message: DynValue::new(message),
            },
            Input::Timer(timer) => DynInput::Timer(DynValue::new(timer)),
        };
        let events = self.erased().step(node, &input);
        events.iter().map(DynValue::typed).cloned().collect()
    }
}

fn erase_outputs<M: Machine>(mut out: Outbox<M>) -> Vec<DynOutput> {
    let mut outputs = Vec::new();
    for output in out.drain() {
        outputs.push(match output {
            Output::Send { to, message } => DynOutput::Send {
                to,
                message: DynValue::new(message),
            },
            Output::SetTimer(timer) => DynOutput::SetTimer(DynValue::new(timer)),
            Output::CancelTimer(timer) => DynOutput::CancelTimer(DynValue::new(timer)),
            Output::Event(event) => DynOutput::Event(DynValue::new(event)),
        });
    }
    outputs
}

impl<M: Machine> DynSimulation for Simulation<M> {
    fn live_nodes(&self) -> Vec<NodeId> {
        self.members.keys().copied().collect()
    }

    fn is_live(&self, node: NodeId) -> bool {
        self.members.contains_key(&node)
    }

    fn boot(&mut self, node: NodeId, stopped: DynStopped) -> Vec<DynOutput> {
        let Stopped::<M> { machine, disk } = *stopped.downcast().expect(ONE_MACHINE);
        let mut durable = disk.clone();
        let mut out = self.coins.outbox();
        let boot = |durable: &mut M::Durable, out: &mut Outbox<M>| machine.boot(durable, out);
        let volatile = match &self.bug {
            Some(bug) => bug.boot(&boot, &mut durable, &mut out),
            None => boot(&mut durable, &mut out),
        };
        let outputs = erase_outputs(out);
        let mut member = Member {
            machine,
            state: State { durable, volatile },
            journal: disk.clone(),
        };
        if let Some(monitor) = &mut self.network.monitor {
            let observed = Observed {
                node,
                input: None,
                outputs: &outputs,
            };
            let mut taken = Taken {
                rules: &self.rules,
                disk_before: &disk,
                memory_before: None,
                member: &mut member,
            };
            monitor.check(&observed, &mut taken);
        }
        self.members.insert(node, member);
        outputs
    }

    fn handle(&mut self, node: NodeId, input: &DynInput, compares_disk: bool) -> Stepped {
        let member = self.members.get_mut(&node).expect("a live node");
        let disk_before = member.state.durable.clone();
        // This copy is not free, so only a monitor gets it.
        let is_watched = self.network.monitor.is_some();
        let memory_before = is_watched.then(|| member.state.volatile.clone());
        let own_input = match input {
            DynInput::Call(call) => Input::Call(call.typed::<M::Call>().clone()),
            DynInput::Message { from, message } => Input::Message {
                from: *from,
                message: message.typed::<M::Message>().clone(),
            },
            DynInput::Timer(timer) => Input::Timer(timer.typed::<M::Timer>().clone()),
        };
        let Member { machine, state, .. } = member;
        let mut out = self.network.coins.outbox();
        match &self.bug {
            Some(bug) => handle_mutated(machine, &**bug, state, own_input, &mut out),
            None => handle(machine, state, own_input, &mut out),
        }
        let outputs = erase_outputs(out);
        if let Some(monitor) = &mut self.network.monitor {
            let observed = Observed {
                node,
                input: Some(input),
                outputs: &outputs,
            };
            let mut taken = Taken {
                rules: &self.rules,
                disk_before: &disk_before,
                memory_before: memory_before.as_ref(),
                member,
            };
            monitor.check(&observed, &mut taken);
        }
        Stepped {
            outputs,
            needs_flush: compares_disk && disk_before != member.state.durable,
        }
    }

    fn stop(&mut self, node: NodeId) -> DynStopped {
        let Member { machine, state, .. } = self.members.remove(&node).expect("a live node");
        let disk = state.durable;
        Box::new(Stopped { machine, disk })
    }

    fn replacement(&self, node: NodeId) -> DynStopped {
        Box::new(Stopped {
            machine: self.members[&node].machine.clone(),
            disk: M::Durable::default(),
        })
    }

    fn delay(&self, node: NodeId, timer: &DynValue) -> Range<Duration> {
        let machine = &self.members[&node].machine;
        match &self.bug {
            Some(bug) => bug.delay(machine, timer.typed()),
            None => machine.delay(timer.typed()),
        }
    }

    fn intercept(&mut self, from: NodeId, to: NodeId, message: DynValue) -> Vec<DynValue> {
        let copy = || message.typed::<M::Message>().clone();
        if let Some(sent) = &mut self.sent {
            sent.push((from, to, copy()));
        }
        let Some(intercept) = &mut self.interceptor else {
            return vec![message];
        };
        let mut messages = Vec::new();
        for message in intercept(from, to, copy()) {
            messages.push(DynValue::new(message));
        }
        messages
    }

    fn check_journal(&self, node: NodeId) {
        // Only a monitor keeps the journal up to date.
        if self.monitor.is_none() {
            return;
        }
        let Member { state, journal, .. } = &self.members[&node];
        let disk = &state.durable;
        assert!(
            journal == disk,
            "the journal restores the disk: {node} has {disk:?}, but restores {journal:?}"
        );
        let changes = disk.changes_since(journal);
        assert!(
            changes.is_empty(),
            "nothing is written twice: {node} writes {changes:?}"
        );
    }

    fn footprint(&self, node: NodeId) -> usize {
        self.members[&node].footprint()
    }

    fn disk(&self, node: NodeId) -> Box<dyn Any> {
        Box::new(self.members[&node].state.durable.clone())
    }

    fn describe_write(&self, node: NodeId, earlier: &dyn Any) -> Option<String> {
        let before: &M::Durable = earlier.downcast_ref().expect(ONE_MACHINE);
        let after = &self.members[&node].state.durable;
        (before != after).then(|| format!("{node} had {before:?}, and has {after:?}"))
    }
}

const ONE_MACHINE: &str = "the nodes of a simulation have one type";

/// A member just after a step, with its state before that step.
struct Taken<'a, M: Machine> {
    rules: &'a Rules<M>,
    disk_before: &'a M::Durable,
    /// `None` if the step is a boot.
    memory_before: Option<&'a M::Volatile>,
    member: &'a mut Member<M>,
}

impl<M: Machine> DynTaken for Taken<'_, M> {
    fn write_journal(&mut self) -> bool {
        let changes = self.member.state.durable.changes_since(self.disk_before);
        for change in &changes {
            self.member.journal.apply(reencoded(change));
        }
        !changes.is_empty()
    }

    fn has_changed_memory(&self) -> bool {
        self.memory_before != Some(&self.member.state.volatile)
    }

    fn after(&self) -> &dyn Debug {
        &self.member.state
    }

    fn fits(&self, message: &DynValue) -> bool {
        (self.rules.fits)(&self.member.machine, message.typed())
    }

    fn holds(&self) -> bool {
        self.member.machine.holds(&self.member.state)
    }

    fn violated_property(&self) -> Option<&'static str> {
        (self.rules.violated_property)(&self.member.machine, self.disk_before, &self.member.state)
    }

    fn refines(
        &self,
        monitor: &Monitor,
        observed: &Observed<'_>,
        may_crash: bool,
    ) -> Option<Result<(), String>> {
        let oracle = self.rules.oracle.as_ref()?;
        let mut step = Step {
            machine: &self.member.machine,
            node: observed.node,
            nodes: monitor.nodes,
            byzantine: monitor.byzantine,
            before: StateRef {
                durable: self.disk_before,
                volatile: self.memory_before,
            },
            after: StateRef {
                durable: &self.member.state.durable,
                volatile: Some(&self.member.state.volatile),
            },
            call: None,
            received: None,
            sent: Vec::new(),
            events: Vec::new(),
            may_crash,
        };
        match observed.input {
            Some(DynInput::Call(call)) => step.call = Some(call.typed()),
            Some(DynInput::Message { from, message }) => {
                step.received = Some((*from, message.typed()));
            }
            Some(DynInput::Timer(_)) | None => {}
        }
        for output in observed.outputs {
            match output {
                DynOutput::Send { to, message } => step.sent.push((*to, message.typed())),
                DynOutput::Event(event) => step.events.push(event.typed()),
                DynOutput::SetTimer(_) | DynOutput::CancelTimer(_) => {}
            }
        }
        Some(oracle.check(&step))
    }
}
