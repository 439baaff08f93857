//! The state of a node, and the computation of its step: a handler, a crash, or a restart from a
//! disk that may have lost writes.
//!
//! The search and the printing of traces are not generic over the machine, so they are compiled
//! only once. This file has the code that is compiled for each machine: one step, equality,
//! hashing and printing.
//!
//! A *fair suffix* is the fair run, once faults end, that checks a `recovers` property.

use std::any::Any;
use std::collections::BTreeSet;
use std::fmt::{self, Debug};
use std::hash::{Hash, Hasher};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use quorate_drawing::Node as Printed;
use quorate_machine::{Choice, Coins, Input, Machine, NodeId, Output, State, handle};

use crate::nodes::input::{DynEnvelope, NodeInput, Outcomes, Turn};
use crate::nodes::origins;
use crate::nodes::panics::{Panic, quietly};
use crate::nodes::watchdog::{Code, Running};
use crate::values::permutation::{Content, try_content};
use crate::values::round_trip::{
    Encoding, JournalFault, decode, encoding, replay_journal, round_trip,
};
use crate::values::tree::with_each_field_of;
use crate::values::value::{DynValue, Hashed, Shared, fingerprint};

/// The state of one node of a model.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum NodeState<M: Machine> {
    /// The node runs.
    Up {
        /// The durable and the volatile state.
        state: State<M>,
        /// The timers that are set, sorted.
        timers: Vec<M::Timer>,
        /// Earlier durable states, oldest first. A disk that loses writes may revert to any of them
        /// in a crash. Empty if disks are honest.
        unflushed: Vec<M::Durable>,
        /// The seed of the node's next random choices in a fair suffix.
        turn: Turn,
    },
    /// The node has crashed.
    Down {
        /// The durable state, which survives the crash.
        durable: M::Durable,
        /// Earlier durable states, oldest first, from which the node may restart instead.
        unflushed: Vec<M::Durable>,
    },
    /// The node is controlled by the adversary.
    Byzantine,
}

impl<M: Machine> NodeState<M> {
    /// The durable and the volatile state, if the node is running.
    pub fn up(&self) -> Option<&State<M>> {
        match self {
            Self::Up { state, .. } => Some(state),
            Self::Down { .. } | Self::Byzantine => None,
        }
    }

    /// The durable state, whether the node runs or not. Returns `None` for a Byzantine node.
    pub fn durable(&self) -> Option<&M::Durable> {
        match self {
            Self::Up { state, .. } => Some(&state.durable),
            Self::Down { durable, .. } => Some(durable),
            Self::Byzantine => None,
        }
    }

    /// The durable state if the disk has lost its last `lost` writes.
    fn durable_without(&self, lost: usize) -> Option<&M::Durable> {
        match self {
            Self::Up { unflushed, .. } | Self::Down { unflushed, .. } if lost > 0 => {
                unflushed.get(unflushed.len().checked_sub(lost)?)
            }
            Self::Up { .. } | Self::Down { .. } | Self::Byzantine => self.durable(),
        }
    }

    /// The timers that are set, sorted. Empty unless the node runs.
    pub fn timers(&self) -> &[M::Timer] {
        match self {
            Self::Up { timers, .. } => timers,
            Self::Down { .. } | Self::Byzantine => &[],
        }
    }
}

/// A [`NodeState`] with its machine type erased, and with its content hash.
#[derive(Clone)]
pub struct DynNode(Arc<dyn ErasedNode>);

/// Whether a node is up, down or Byzantine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Status {
    Up,
    /// The node has crashed. Its disk may have lost up to `unflushed` of the last writes.
    Down {
        unflushed: usize,
    },
    Byzantine,
}

trait ErasedNode: Any + Send + Sync {
    fn fingerprint(&self) -> u64;
    fn equals(&self, other: &dyn Any) -> bool;
    fn status(&self) -> Status;
    fn timers(&self) -> Vec<DynValue>;
    fn crashed(&self) -> Option<DynNode>;
    fn print(&self) -> Printed;
    fn parts(&self) -> [&dyn Debug; 2];
    fn durable_fingerprint(&self) -> u64;
    fn equal_parts(&self, other: &DynNode) -> [bool; 2];
    fn encodings(&self) -> [Encoding; 2];
    fn trees(&self) -> [Option<Content>; 2];
    fn with_part(&self, part: usize, bytes: &[u8]) -> Option<DynNode>;
    fn round_trip_durable(&self) -> Result<(), String>;
    fn round_trip_volatile(&self) -> Result<(), String>;
    fn replay_journal(&self, since: Option<(&DynNode, usize)>) -> Result<(), JournalFault>;
}

impl<M: Machine> ErasedNode for Hashed<NodeState<M>> {
    fn fingerprint(&self) -> u64 {
        self.fingerprint
    }

    fn equals(&self, other: &dyn Any) -> bool {
        let other: Option<&Self> = other.downcast_ref();
        other.is_some_and(|other| other.value == self.value)
    }

    fn status(&self) -> Status {
        match &self.value {
            NodeState::Up { .. } => Status::Up,
            NodeState::Down { unflushed, .. } => Status::Down {
                unflushed: unflushed.len(),
            },
            NodeState::Byzantine => Status::Byzantine,
        }
    }

    fn timers(&self) -> Vec<DynValue> {
        let timers = self.value.timers().iter();
        timers.cloned().map(DynValue::new).collect()
    }

    fn crashed(&self) -> Option<DynNode> {
        let NodeState::Up {
            state, unflushed, ..
        } = &self.value
        else {
            return None;
        };
        Some(DynNode::new(NodeState::<M>::Down {
            durable: state.durable.clone(),
            unflushed: unflushed.clone(),
        }))
    }

    fn print(&self) -> Printed {
        use quorate_drawing::Status::{Byzantine, Down, Up};
        match &self.value {
            NodeState::Up {
                state,
                timers,
                unflushed,
                ..
            } => printed(Up, &[&state.durable, unflushed, &state.volatile, timers]),
            NodeState::Down { durable, unflushed } => printed(Down, &[durable, unflushed]),
            NodeState::Byzantine => printed(Byzantine, &[]),
        }
    }

    fn parts(&self) -> [&dyn Debug; 2] {
        match &self.value {
            NodeState::Up { state, .. } => [&state.durable, &state.volatile],
            NodeState::Down { durable, .. } => [durable, &()],
            NodeState::Byzantine => [&(), &()],
        }
    }

    fn durable_fingerprint(&self) -> u64 {
        fingerprint(&self.value.durable())
    }

    fn equal_parts(&self, other: &DynNode) -> [bool; 2] {
        let one = &self.value;
        let other = other.typed::<M>();
        let states = one.up().zip(other.up());
        [
            one.durable() == other.durable(),
            states.is_some_and(|(one, other)| one.volatile == other.volatile),
        ]
    }

    fn encodings(&self) -> [Encoding; 2] {
        let volatile = self.value.up().map(|state| &state.volatile);
        [
            self.value.durable().map_or(Ok(Vec::new()), encoding),
            volatile.map_or(Ok(Vec::new()), encoding),
        ]
    }

    fn trees(&self) -> [Option<Content>; 2] {
        let volatile = self.value.up().map(|state| try_content(&state.volatile));
        [self.value.durable().map(try_content), volatile].map(|tree| tree?.ok())
    }

    fn with_part(&self, part: usize, bytes: &[u8]) -> Option<DynNode> {
        let mut node = self.value.clone();
        match &mut node {
            NodeState::Up { state, .. } if part == 0 => state.durable = decode(bytes)?,
            NodeState::Up { state, .. } => state.volatile = decode(bytes)?,
            NodeState::Down { durable, .. } if part == 0 => *durable = decode(bytes)?,
            NodeState::Down { .. } | NodeState::Byzantine => return None,
        }
        Some(DynNode::new(node))
    }

    fn round_trip_durable(&self) -> Result<(), String> {
        self.value
            .durable()
            .map_or(Ok(()), |durable| round_trip(durable).map(drop))
    }

    fn round_trip_volatile(&self) -> Result<(), String> {
        self.value
            .up()
            .map_or(Ok(()), |state| round_trip(&state.volatile).map(drop))
    }

    fn replay_journal(&self, since: Option<(&DynNode, usize)>) -> Result<(), JournalFault> {
        let old = since.and_then(|(node, lost)| node.typed::<M>().durable_without(lost));
        match (old, self.value.durable()) {
            (Some(old), Some(new)) => replay_journal(old, new),
            (None, Some(new)) => replay_journal(&M::Durable::default(), new),
            (_, None) => Ok(()),
        }
    }
}

/// Prints `parts` into the fields `durable`, `unflushed`, `volatile` and `timers`, in that order.
/// Fields for which there is no part are `None`.
fn printed(status: quorate_drawing::Status, parts: &[&dyn Debug]) -> Printed {
    let mut parts = parts.iter().map(|part| format!("{part:?}"));
    Printed {
        status,
        durable: parts.next(),
        unflushed: parts.next().filter(|list| list != "[]"),
        volatile: parts.next(),
        timers: parts.next(),
        state_view: None,
    }
}

impl DynNode {
    /// Erases the machine type of a node.
    pub fn new<M: Machine>(node: NodeState<M>) -> Self {
        Self(Arc::new(Hashed::new(node)))
    }

    /// As [`DynNode::new`], for a node that is only read, and never compared or stored.
    pub(crate) fn unhashed<M: Machine>(value: NodeState<M>) -> Self {
        let fingerprint = 0;
        Self(Arc::new(Hashed { fingerprint, value }))
    }

    /// Downcasts the node. Returns `None` unless its machine has the type `M`.
    pub fn get<M: Machine>(&self) -> Option<&NodeState<M>> {
        let node: Option<&Hashed<NodeState<M>>> = (&*self.0 as &dyn Any).downcast_ref();
        node.map(|node| &node.value)
    }

    /// Downcasts the node. Panics unless its machine has the type `M`.
    pub(crate) fn typed<M: Machine>(&self) -> &NodeState<M> {
        self.get().expect("the nodes of a model have one machine")
    }

    /// The content hash.
    pub fn fingerprint(&self) -> u64 {
        self.0.fingerprint()
    }

    pub(crate) fn status(&self) -> Status {
        self.0.status()
    }

    /// True if the node runs.
    pub fn is_up(&self) -> bool {
        self.status() == Status::Up
    }

    /// The timers that are set, sorted.
    pub(crate) fn timers(&self) -> Vec<DynValue> {
        self.0.timers()
    }

    /// The node after a crash, if it runs.
    pub fn crashed(&self) -> Option<Self> {
        self.0.crashed()
    }

    /// Prints the node's durable state, volatile state and timers, each on a line of its own.
    pub(crate) fn write(&self, id: NodeId, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let node = self.print();
        let Some(durable) = node.durable else {
            return writeln!(f, "{id} is Byzantine");
        };
        writeln!(f, "{id} durable   {durable}")?;
        match node.volatile.zip(node.timers) {
            Some((volatile, timers)) => {
                writeln!(f, "{id} volatile  {volatile}")?;
                writeln!(f, "{id} timers    {timers}")?;
            }
            None => writeln!(f, "{id} down")?,
        }
        node.unflushed.map_or(Ok(()), |earlier| {
            writeln!(f, "{id} may revert in a crash to {earlier}")
        })
    }

    pub(crate) fn print(&self) -> Printed {
        self.0.print()
    }

    /// The encodings of the durable and of the volatile state. A part that the node lacks, or that
    /// has no encoding, is empty.
    pub fn encoded_parts(&self) -> [Vec<u8>; 2] {
        self.0.encodings().map(Result::unwrap_or_default)
    }

    /// For each field in which this node differs from `other`, a copy of this node in which that
    /// field alone has the value of `other`.
    pub fn with_each_field_of(&self, other: &Self) -> Vec<Self> {
        let mut copies = Vec::new();
        for (part, trees) in self.0.trees().iter().zip(other.0.trees()).enumerate() {
            if let (Some(own), Some(other)) = trees {
                let mixed = with_each_field_of(own, &other).into_iter();
                let encoded = mixed.filter_map(|tree| postcard::to_vec(&tree).ok());
                copies.extend(encoded.filter_map(|bytes| self.0.with_part(part, &bytes)));
            }
        }
        copies
    }
}

/// Methods for the [inspector](crate::steps::rule_inspector). A part that the node lacks, such as
/// the volatile state of a crashed node, counts as empty.
impl DynNode {
    pub(crate) fn is_same_allocation(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// The durable and the volatile state, for printing.
    pub(crate) fn parts(&self) -> [&dyn Debug; 2] {
        self.0.parts()
    }

    /// The content hash of the durable state.
    pub(crate) fn durable_fingerprint(&self) -> u64 {
        self.0.durable_fingerprint()
    }

    /// Compares two nodes by `Eq`. Returns whether their durable states are equal, and whether
    /// their volatile states are.
    pub(crate) fn equal_parts(&self, other: &Self) -> [bool; 2] {
        self.0.equal_parts(other)
    }

    /// The encodings of the durable and of the volatile state.
    pub(crate) fn encodings(&self) -> [Encoding; 2] {
        self.0.encodings()
    }

    pub(crate) fn round_trip_durable(&self) -> Result<(), String> {
        self.0.round_trip_durable()
    }

    pub(crate) fn round_trip_volatile(&self) -> Result<(), String> {
        self.0.round_trip_volatile()
    }

    /// Tests that replaying the journal reproduces this node's durable state. `since` gives the
    /// node before the step and the number of writes that its disk lost. With `None`, the replay
    /// starts from an empty disk.
    pub(crate) fn replay_journal(&self, since: Option<(&Self, usize)>) -> Result<(), JournalFault> {
        self.0.replay_journal(since)
    }
}

impl PartialEq for DynNode {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
            || (self.fingerprint() == other.fingerprint() && self.0.equals(&*other.0))
    }
}

impl Eq for DynNode {}

impl Hash for DynNode {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.fingerprint());
    }
}

impl Debug for DynNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {:016x}", self.fingerprint())
    }
}

/// A panic, a violated local invariant, or a step that is not allowed, at one node. A failure ends
/// the run: no action is possible afterwards.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The node that failed.
    pub node: NodeId,
    /// The way in which the node failed.
    pub kind: FailureKind,
    /// The file, line and column of a panic. Comparisons and traces leave the location out, so that
    /// moving a line of code changes neither a number of states nor a stored trace.
    pub location: Option<String>,
}

impl PartialEq for Failure {
    fn eq(&self, other: &Self) -> bool {
        self.node == other.node && self.kind == other.kind
    }
}

impl Eq for Failure {}

impl Hash for Failure {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.node.hash(state);
        self.kind.hash(state);
    }
}

/// A kind of failure. Every model detects the first two, whatever properties its author has added.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum FailureKind {
    /// A handler panicked, with this message.
    Panic(String),
    /// [`Machine::holds`] is false.
    Invariant,
    /// The step does not [refine](crate::refinement) the specification, for this reason.
    Refinement(String),
    /// The step violates the [property of steps](crate::model::ClusterModel::each_step) with this
    /// name.
    Step(&'static str),
}

/// The fault model of disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum DiskModel {
    /// The disk keeps every write that it has acknowledged.
    Honest,
    /// In a crash, the disk may lose any number of its most recent writes, back to the last boot.
    Lying,
}

/// Whether the computation of a step may take a shortcut.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Detail {
    /// If a message leaves the state equal and causes no outputs, the old node is reused.
    Quick,
    /// The new node is always built, so that it can be inspected without trusting its `Eq`.
    Full,
}

/// The result of one step of one node.
#[derive(PartialEq)]
pub struct Effect {
    /// The node after the step.
    pub after: DynNode,
    /// The messages that the node sent, in order.
    pub sent: Vec<Shared<DynEnvelope>>,
    /// The timers that the node set, including those that were already set.
    pub timers: Vec<DynValue>,
    /// The events that the node emitted, in order.
    pub events: Vec<DynValue>,
    /// The failure of the node in this step.
    pub failure: Option<Shared<Failure>>,
    /// The random choices that the node made, in order.
    pub(crate) choices: Vec<Choice>,
}

/// A machine of any type.
pub(crate) trait DynMachine: Any + Send + Sync {
    /// The machine in its own type, for a downcast.
    fn as_any(&self) -> &dyn Any;
    /// The machine as `Debug` prints it.
    fn settings(&self) -> String;
    /// `other`, with the same parts [switched off](crate::nodes::variant_switches) as this machine.
    fn with_same_switches(&self, other: Arc<dyn DynMachine>) -> Arc<dyn DynMachine> {
        other
    }
    /// A node with an empty disk that has not booted.
    fn unbooted(&self) -> DynNode;
    /// A Byzantine node in place of this one.
    fn byzantine(&self) -> DynNode;
    /// The effect of an input, or `None` if the node cannot take it: for example, a message to a
    /// node that is down, or a timer that is not set.
    fn step(
        &self,
        disk: DiskModel,
        me: NodeId,
        before: &DynNode,
        input: &NodeInput<'_>,
        outcomes: Outcomes<'_>,
        detail: Detail,
    ) -> Option<Effect>;
    /// Evaluates [`Machine::still_holds`]. Returns true if the node is not up both before and
    /// after.
    fn still_holds(&self, before: &DynNode, after: &DynNode) -> bool;
    /// The range of delays of a timer: see [`Machine::delay`].
    fn delay(&self, timer: &DynValue) -> Range<Duration>;
}

impl<M: Machine> DynMachine for M {
    fn as_any(&self) -> &dyn Any {
        self
    }

    fn settings(&self) -> String {
        format!("{self:?}")
    }

    fn unbooted(&self) -> DynNode {
        DynNode::new(NodeState::<M>::Down {
            durable: M::Durable::default(),
            unflushed: Vec::new(),
        })
    }

    fn byzantine(&self) -> DynNode {
        DynNode::new(NodeState::<M>::Byzantine)
    }

    fn step(
        &self,
        disk: DiskModel,
        me: NodeId,
        before: &DynNode,
        input: &NodeInput<'_>,
        outcomes: Outcomes<'_>,
        detail: Detail,
    ) -> Option<Effect> {
        let _running = Running::handler(me, input);
        let turn = match before.typed::<M>() {
            NodeState::Up { turn, .. } => *turn,
            NodeState::Down { .. } | NodeState::Byzantine => Turn::default(),
        };
        let tossing = Tossing {
            coins: outcomes.coins(me, turn),
            turns: [turn, outcomes.next(turn)],
        };
        let mut effect = compute(self, disk, me, before, input, &tossing, detail)?;
        effect.choices = tossing.coins.choices();
        Some(effect)
    }

    fn still_holds(&self, before: &DynNode, after: &DynNode) -> bool {
        let states = before.typed::<M>().up().zip(after.typed::<M>().up());
        states.is_none_or(|(before, after)| Machine::still_holds(self, &before.durable, after))
    }

    fn delay(&self, timer: &DynValue) -> Range<Duration> {
        let _running = Running::new(Code::Delay);
        Machine::delay(self, timer.typed())
    }
}

enum Begin<'a, M: Machine> {
    Boot,
    Step(&'a State<M>, Input<M>),
}

/// The source of the random choices of a step.
struct Tossing {
    coins: Coins,
    /// The node's turn after the step if it makes no choice, and if it makes one.
    turns: [Turn; 2],
}

fn compute<M: Machine>(
    machine: &M,
    disk: DiskModel,
    me: NodeId,
    before: &DynNode,
    input: &NodeInput<'_>,
    tossing: &Tossing,
    detail: Detail,
) -> Option<Effect> {
    // Collect the durable state before the step, the earlier ones, and the timers that stay set.
    let mut unflushed;
    let mut timers;
    let (durable, begin) = match (before.typed(), input) {
        (node @ NodeState::Down { .. }, NodeInput::Boot { lost }) => {
            let durable = node.durable_without(*lost)?;
            unflushed = Vec::new();
            timers = Vec::new();
            (durable, Begin::Boot)
        }
        (
            NodeState::Up {
                state,
                timers: timers_before,
                unflushed: unflushed_before,
                ..
            },
            input,
        ) => {
            timers = timers_before.clone();
            let input = match input {
                NodeInput::Boot { .. } => return None,
                NodeInput::Call(call) => Input::Call(call.typed::<M::Call>().clone()),
                NodeInput::Message(envelope) => Input::Message {
                    from: envelope.from,
                    message: envelope.message.typed::<M::Message>().clone(),
                },
                NodeInput::Timer(timer) => {
                    let timer: &M::Timer = timer.typed();
                    Input::Timer(timers.remove(timers.binary_search(timer).ok()?))
                }
            };
            unflushed = unflushed_before.clone();
            (&state.durable, Begin::Step(state, input))
        }
        (NodeState::Down { .. } | NodeState::Byzantine, _) => return None,
    };
    let (state, outputs) = match attempt(machine, durable, begin, &tossing.coins) {
        Ok(done) => done,
        Err(panic) => return Some(Effect::panicked(before, me, panic)),
    };
    let has_chosen = !tossing.coins.choices().is_empty();
    // Most messages change nothing. Reusing the old node then saves hashing it and checking its
    // invariant, which was done when that node was built.
    let may_be_idle =
        detail == Detail::Quick && !has_chosen && matches!(input, NodeInput::Message(_));
    if may_be_idle && outputs.is_empty() && before.typed::<M>().up() == Some(&state) {
        return Some(Effect::none(before));
    }
    if disk == DiskModel::Lying && state.durable != *durable {
        unflushed.push(durable.clone());
    }
    let turn = tossing.turns[usize::from(has_chosen)];
    Some(collect(
        machine, me, state, timers, unflushed, turn, outputs,
    ))
}

/// The effect of a step that ended in `state` with these outputs.
fn collect<M: Machine>(
    machine: &M,
    me: NodeId,
    state: State<M>,
    mut timers: Vec<M::Timer>,
    unflushed: Vec<M::Durable>,
    turn: Turn,
    outputs: Vec<Output<M>>,
) -> Effect {
    let mut sent = Vec::new();
    let mut set = Vec::new();
    let mut events = Vec::new();
    for output in outputs {
        match output {
            Output::Send { to, message } => {
                sent.push(DynEnvelope::sent(me, to, DynValue::new(message)));
            }
            Output::SetTimer(timer) => {
                if let Err(place) = timers.binary_search(&timer) {
                    timers.insert(place, timer.clone());
                }
                set.push(timer);
            }
            Output::CancelTimer(timer) => {
                if let Ok(place) = timers.binary_search(&timer) {
                    timers.remove(place);
                }
                set.retain(|other| *other != timer);
            }
            Output::Event(event) => events.push(DynValue::new(event)),
        }
    }
    let holds = quietly(&mut || machine.holds(&state)).unwrap_or(false);
    Effect {
        after: DynNode::new(NodeState::Up {
            state,
            timers,
            unflushed,
            turn,
        }),
        choices: Vec::new(),
        sent,
        timers: set.into_iter().map(DynValue::new).collect(),
        events,
        failure: (!holds).then(|| {
            Shared::new(Failure {
                node: me,
                kind: FailureKind::Invariant,
                location: None,
            })
        }),
    }
}

impl Effect {
    /// True if the two effects are equal, apart from the order of the messages, the order of the
    /// events, and the text of a panic. Even in a symmetric protocol, these details may depend on
    /// node ids, so the test of symmetry ignores them.
    ///
    /// A history variable that depends on the order of the events is not detected here. The
    /// separate test of symmetry on random walks covers that case.
    pub(crate) fn is_equivalent(&self, other: &Self) -> bool {
        let sorted_events = |effect: &Self| {
            let mut events = effect.events.clone();
            events.sort_unstable();
            events
        };
        self.after == other.after
            && BTreeSet::from_iter(&self.sent) == BTreeSet::from_iter(&other.sent)
            && sorted_events(self) == sorted_events(other)
            && self.failure.is_some() == other.failure.is_some()
    }

    /// The effect of a step that ends in `after`, and has no outputs.
    pub(crate) fn none(after: &DynNode) -> Self {
        Self {
            after: after.clone(),
            sent: Vec::new(),
            timers: Vec::new(),
            events: Vec::new(),
            failure: None,
            choices: Vec::new(),
        }
    }

    /// The outcomes of the step's choices, in order.
    pub(crate) fn outcomes(&self) -> Box<[usize]> {
        self.choices.iter().map(|choice| choice.outcome).collect()
    }

    /// The effect of a step whose handler has panicked.
    fn panicked(before: &DynNode, me: NodeId, panic: Panic) -> Self {
        Self {
            failure: Some(Shared::new(Failure {
                node: me,
                kind: FailureKind::Panic(panic.message),
                location: panic.location,
            })),
            ..Self::none(before)
        }
    }
}

/// Runs a handler of the machine.
///
/// This is [`quorate_machine::step`] without computing the changes for the journal, which the
/// search does not need: a write in a model never fails. The rule inspector (`rule_inspector.rs`)
/// tests those changes separately, once for each distinct pair of old and new durable state.
fn attempt<M: Machine>(
    machine: &M,
    durable: &M::Durable,
    begin: Begin<'_, M>,
    coins: &Coins,
) -> Result<(State<M>, Vec<Output<M>>), Panic> {
    let mut begin = Some(begin);
    quietly(&mut || {
        let mut out = coins.outbox().with_origins(origins::record());
        let state = match begin.take() {
            Some(Begin::Step(state, input)) => {
                let mut state = state.clone();
                handle(machine, &mut state, input, &mut out);
                state
            }
            Some(Begin::Boot) | None => {
                let mut durable = durable.clone();
                let volatile = machine.boot(&mut durable, &mut out);
                State { durable, volatile }
            }
        };
        (state, out.drain().collect())
    })
}

/// The machines that have the type `M`.
pub(crate) fn downcast_machines<M: Machine>(
    machines: &[Arc<dyn DynMachine>],
) -> impl Iterator<Item = &M> {
    machines
        .iter()
        .filter_map(|machine| (&**machine as &dyn Any).downcast_ref())
}

pub(crate) fn erase_machines<M: Machine>(machines: Vec<M>) -> Vec<Arc<dyn DynMachine>> {
    let machines = machines.into_iter();
    machines.map(|machine| Arc::new(machine) as _).collect()
}
