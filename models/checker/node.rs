//! Nodes of any machine behind one type, and the step that one takes.
//!
//! The search, the traces and the reference checks know no machine. All that is compiled for each machine is
//! in this file: one step, equality, hashing and printing.

use std::any::Any;
use std::cell::Cell;
use std::convert::Infallible;
use std::fmt::{self, Debug};
use std::hash::{Hash, Hasher};
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Once};
use std::time::Duration;

use quorate_machine::{Input, Machine, NodeId, Output, State, Step, boot, step};

use crate::value::{AnyValue, Hashed, Shared};

/// A node of a world.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Node<M: Machine> {
    /// The node runs.
    Up {
        /// Its state.
        state: State<M>,
        /// The timers that are set, in order.
        timers: Vec<M::Timer>,
        /// Earlier contents of the disk, oldest first, to which a lying one may fall back.
        unflushed: Vec<M::Durable>,
    },
    /// The node has crashed.
    Down {
        /// The content of its disk.
        durable: M::Durable,
        /// As of a node that runs.
        unflushed: Vec<M::Durable>,
    },
    /// The node is controlled by the adversary.
    Byzantine,
}

impl<M: Machine> Node<M> {
    /// The state of a node that runs.
    pub fn up(&self) -> Option<&State<M>> {
        match self {
            Self::Up { state, .. } => Some(state),
            Self::Down { .. } | Self::Byzantine => None,
        }
    }

    /// The content of the disk, whether the node runs or not.
    pub fn durable(&self) -> Option<&M::Durable> {
        match self {
            Self::Up { state, .. } => Some(&state.durable),
            Self::Down { durable, .. } => Some(durable),
            Self::Byzantine => None,
        }
    }

    /// The timers that are set, in order.
    pub fn timers(&self) -> &[M::Timer] {
        match self {
            Self::Up { timers, .. } => timers,
            Self::Down { .. } | Self::Byzantine => &[],
        }
    }
}

/// A node of any machine, with its content hash.
#[derive(Clone)]
pub struct AnyNode(Arc<dyn ErasedNode>);

/// The condition of a node, whatever its machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Status {
    Up,
    /// The disk may have lost this many of the last writes, or fewer.
    Down {
        unflushed: usize,
    },
    Byzantine,
}

trait ErasedNode: Any + Send + Sync {
    fn fingerprint(&self) -> u64;
    fn equals(&self, other: &dyn Any) -> bool;
    fn status(&self) -> Status;
    fn timers(&self) -> Vec<AnyValue>;
    fn crashed(&self) -> Option<AnyNode>;
    fn print(&self) -> Printed;
    #[cfg(feature = "wire")]
    fn encode(&self) -> Option<[Vec<u8>; 2]>;
}

impl<M: Machine> ErasedNode for Hashed<Node<M>> {
    fn fingerprint(&self) -> u64 {
        self.fingerprint
    }

    fn equals(&self, other: &dyn Any) -> bool {
        let other: Option<&Self> = other.downcast_ref();
        other.is_some_and(|other| other.value == self.value)
    }

    fn status(&self) -> Status {
        match &self.value {
            Node::Up { .. } => Status::Up,
            Node::Down { unflushed, .. } => Status::Down {
                unflushed: unflushed.len(),
            },
            Node::Byzantine => Status::Byzantine,
        }
    }

    fn timers(&self) -> Vec<AnyValue> {
        let timers = self.value.timers().iter();
        timers.cloned().map(AnyValue::new).collect()
    }

    fn crashed(&self) -> Option<AnyNode> {
        let Node::Up {
            state, unflushed, ..
        } = &self.value
        else {
            return None;
        };
        Some(AnyNode::new(Node::<M>::Down {
            durable: state.durable.clone(),
            unflushed: unflushed.clone(),
        }))
    }

    fn print(&self) -> Printed {
        match &self.value {
            Node::Up {
                state,
                timers,
                unflushed,
            } => Printed::new("up", &[&state.durable, unflushed, &state.volatile, timers]),
            Node::Down { durable, unflushed } => Printed::new("down", &[durable, unflushed]),
            Node::Byzantine => Printed::new("byzantine", &[]),
        }
    }

    #[cfg(feature = "wire")]
    fn encode(&self) -> Option<[Vec<u8>; 2]> {
        let durable = self.value.durable()?;
        let state = self.value.up().map(|up| (&up.durable, &up.volatile));
        let state = state.map(|state| crate::value::encode(&state));
        Some([crate::value::encode(durable), state.unwrap_or_default()])
    }
}

/// The parts of a node, as `Debug` prints them.
#[derive(Clone, Debug, PartialEq, serde::Serialize)]
pub(crate) struct Printed {
    status: &'static str,
    disk: Option<String>,
    unflushed: Option<String>,
    memory: Option<String>,
    timers: Option<String>,
}

impl Printed {
    /// Prints the parts that a node has, in the order of the fields.
    fn new(status: &'static str, parts: &[&dyn Debug]) -> Self {
        let mut parts = parts.iter().map(|part| format!("{part:?}"));
        Self {
            status,
            disk: parts.next(),
            unflushed: parts.next().filter(|list| list != "[]"),
            memory: parts.next(),
            timers: parts.next(),
        }
    }
}

impl AnyNode {
    /// Forgets the machine of a node.
    pub fn new<M: Machine>(node: Node<M>) -> Self {
        Self(Arc::new(Hashed::new(node)))
    }

    /// The node, if it is of this machine.
    pub fn get<M: Machine>(&self) -> Option<&Node<M>> {
        let node: Option<&Hashed<Node<M>>> = (&*self.0 as &dyn Any).downcast_ref();
        node.map(|node| &node.value)
    }

    /// The node, by whoever knows its machine.
    pub(crate) fn typed<M: Machine>(&self) -> &Node<M> {
        self.get().expect("the nodes of a world have one machine")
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

    /// The timers that are set, in order.
    pub(crate) fn timers(&self) -> Vec<AnyValue> {
        self.0.timers()
    }

    /// The node after a crash, if it runs.
    pub(crate) fn crashed(&self) -> Option<Self> {
        self.0.crashed()
    }

    /// Writes the node as some lines.
    pub(crate) fn write(&self, id: NodeId, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let node = self.print();
        let Some(disk) = node.disk else {
            return writeln!(f, "{id} is Byzantine");
        };
        writeln!(f, "{id} disk    {disk}")?;
        match node.memory.zip(node.timers) {
            Some((memory, timers)) => writeln!(f, "   memory  {memory}\n   timers  {timers}")?,
            None => writeln!(f, "   down")?,
        }
        (node.unflushed).map_or(Ok(()), |disks| {
            writeln!(f, "   a crash may bring back {disks}")
        })
    }

    pub(crate) fn print(&self) -> Printed {
        self.0.print()
    }

    /// The encodings of the disk and, if the node runs, of its whole state.
    #[cfg(feature = "wire")]
    pub fn encode(&self) -> Option<[Vec<u8>; 2]> {
        self.0.encode()
    }
}

impl PartialEq for AnyNode {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
            || (self.fingerprint() == other.fingerprint() && self.0.equals(&*other.0))
    }
}

impl Eq for AnyNode {}

impl Hash for AnyNode {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.fingerprint());
    }
}

impl Debug for AnyNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {:016x}", self.fingerprint())
    }
}

/// A message on its way. Of one receiver and sender, the order is that of the messages.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AnyEnvelope {
    /// The receiver.
    pub to: NodeId,
    /// The sender.
    pub from: NodeId,
    /// The message.
    pub message: AnyValue,
}

/// A message on its way, with its type.
#[derive(Clone, Copy, Debug)]
pub struct Envelope<'a, T> {
    /// The receiver.
    pub to: NodeId,
    /// The sender.
    pub from: NodeId,
    /// The message.
    pub message: &'a T,
}

impl AnyEnvelope {
    /// The envelope, by whoever knows the type of the message.
    pub(crate) fn typed<T: 'static>(&self) -> Envelope<'_, T> {
        Envelope {
            to: self.to,
            from: self.from,
            message: self.message.typed(),
        }
    }
}

/// A bug of a machine that showed. Nothing happens in a world after it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Failure {
    /// The node.
    pub node: NodeId,
    /// The bug.
    pub bug: Bug,
}

/// A bug that shows whatever the properties are.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Bug {
    /// A handler panicked, with this message.
    Panic(String),
    /// [`Machine::holds`] is false.
    Invariant,
}

impl Failure {
    pub(crate) fn new(node: NodeId, bug: Bug) -> Shared<Self> {
        Shared::new(Self { node, bug })
    }
}

/// The fault model of disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Disk {
    /// A disk keeps what it acknowledged.
    Honest,
    /// A crash may take any number of the writes since the last boot, the last ones first.
    Lying,
}

/// An input of one node.
pub(crate) enum NodeInput<'a> {
    /// The node starts from its disk, less this many of the last writes.
    Boot { lost: usize },
    /// The application calls.
    Call(&'a AnyValue),
    /// A message arrives.
    Message(&'a Shared<AnyEnvelope>),
    /// A timer fires.
    Timer(&'a AnyValue),
}

/// The result of one step of one node.
pub(crate) struct Effect {
    /// The node after it.
    pub(crate) after: AnyNode,
    /// The messages that it sent, in order.
    pub(crate) sent: Vec<Shared<AnyEnvelope>>,
    /// The timers that it set, again or for the first time.
    pub(crate) timers: Vec<AnyValue>,
    /// The events that it emitted, in order.
    pub(crate) events: Vec<AnyValue>,
    /// A panic or a violated invariant.
    pub(crate) failure: Option<Shared<Failure>>,
}

/// A machine of any type.
pub(crate) trait AnyMachine: Any + Send + Sync {
    /// A node with an empty disk that has not booted.
    fn unbooted(&self) -> AnyNode;
    /// A Byzantine node in place of this one.
    fn byzantine(&self) -> AnyNode;
    /// The effect of an input, or nothing if it cannot happen to the node.
    fn step(
        &self,
        disk: Disk,
        me: NodeId,
        before: &AnyNode,
        input: &NodeInput<'_>,
    ) -> Option<Effect>;
    /// [`Machine::delay`].
    fn delay(&self, timer: &AnyValue) -> Range<Duration>;
    /// The machine for a process that replays a trace.
    #[cfg(feature = "wire")]
    fn encoded_machine(&self) -> Arc<dyn crate::encoded::EncodedMachine>;
}

impl<M: Machine> AnyMachine for M {
    fn unbooted(&self) -> AnyNode {
        AnyNode::new(Node::<M>::Down {
            durable: M::Durable::default(),
            unflushed: Vec::new(),
        })
    }

    fn byzantine(&self) -> AnyNode {
        AnyNode::new(Node::<M>::Byzantine)
    }

    fn step(
        &self,
        disk: Disk,
        me: NodeId,
        before: &AnyNode,
        input: &NodeInput<'_>,
    ) -> Option<Effect> {
        compute(self, disk, me, before, input)
    }

    fn delay(&self, timer: &AnyValue) -> Range<Duration> {
        Machine::delay(self, timer.typed())
    }

    #[cfg(feature = "wire")]
    fn encoded_machine(&self) -> Arc<dyn crate::encoded::EncodedMachine> {
        Arc::new(self.clone())
    }
}

enum Begin<'a, M: Machine> {
    Boot,
    Step(&'a State<M>, Input<M>),
}

fn compute<M: Machine>(
    machine: &M,
    disk: Disk,
    me: NodeId,
    before: &AnyNode,
    input: &NodeInput<'_>,
) -> Option<Effect> {
    // The content of the disk before, what it may fall back to, and the timers that are set.
    let (durable, mut unflushed, timers, begin) = match (before.typed(), input) {
        (Node::Down { durable, unflushed }, NodeInput::Boot { lost }) => {
            let durable = match lost.checked_sub(1) {
                None => durable,
                Some(_) => unflushed.get(unflushed.len().checked_sub(*lost)?)?,
            };
            (durable, Vec::new(), Vec::new(), Begin::Boot)
        }
        (
            Node::Up {
                state,
                timers,
                unflushed,
            },
            input,
        ) => {
            let mut timers = timers.clone();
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
            let begin = Begin::Step(state, input);
            (&state.durable, unflushed.clone(), timers, begin)
        }
        (Node::Down { .. } | Node::Byzantine, _) => return None,
    };
    let (state, outputs) = match attempt(machine, durable, begin) {
        Ok(done) => done,
        Err(words) => return Some(Effect::failed(before, me, words)),
    };
    // Most messages change nothing. The node was hashed, and its invariants were checked, when it came about.
    let is_message = matches!(input, NodeInput::Message(_));
    if is_message && outputs.is_empty() && before.typed::<M>().up() == Some(&state) {
        return Some(Effect::none(before));
    }
    if disk == Disk::Lying && state.durable != *durable {
        unflushed.push(durable.clone());
    }
    Some(collect(machine, me, state, timers, unflushed, outputs))
}

/// The effect of a step that ended in `state` with these outputs.
fn collect<M: Machine>(
    machine: &M,
    me: NodeId,
    state: State<M>,
    mut timers: Vec<M::Timer>,
    unflushed: Vec<M::Durable>,
    outputs: Vec<Output<M>>,
) -> Effect {
    let (mut sent, mut set, mut events) = (Vec::new(), Vec::new(), Vec::new());
    for output in outputs {
        match output {
            Output::Send { to, message } => {
                let message = AnyValue::new(message);
                let from = me;
                sent.push(Shared::new(AnyEnvelope { to, from, message }));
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
            Output::Event(event) => events.push(AnyValue::new(event)),
        }
    }
    let holds = quietly(&mut || machine.holds(&state)).unwrap_or(false);
    Effect {
        after: AnyNode::new(Node::Up {
            state,
            timers,
            unflushed,
        }),
        sent,
        timers: set.into_iter().map(AnyValue::new).collect(),
        events,
        failure: (!holds).then(|| Failure::new(me, Bug::Invariant)),
    }
}

impl Effect {
    fn none(before: &AnyNode) -> Self {
        Self {
            after: before.clone(),
            sent: Vec::new(),
            timers: Vec::new(),
            events: Vec::new(),
            failure: None,
        }
    }

    fn failed(before: &AnyNode, me: NodeId, words: String) -> Self {
        Self {
            failure: Some(Failure::new(me, Bug::Panic(words))),
            ..Self::none(before)
        }
    }
}

/// Runs the machine itself. The disk of the model never fails, so the sealed outputs come out at once.
fn attempt<M: Machine>(
    machine: &M,
    durable: &M::Durable,
    begin: Begin<'_, M>,
) -> Result<(State<M>, Vec<Output<M>>), String> {
    let mut begin = Some(begin);
    quietly(&mut || {
        let Step { state, sealed } = match begin.take() {
            Some(Begin::Step(state, input)) => step(machine, state.clone(), input),
            Some(Begin::Boot) | None => boot(machine, durable.clone()),
        };
        let Ok(outputs) = sealed.persist(|_| Ok::<(), Infallible>(()));
        (state, outputs)
    })
}

/// Runs `attempt`; a panic becomes its message, and prints nothing, since the trace will show it.
fn quietly<T>(attempt: &mut dyn FnMut() -> T) -> Result<T, String> {
    thread_local! {
        static QUIET: Cell<bool> = const { Cell::new(false) };
    }
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let loud = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            if !QUIET.get() {
                loud(info);
            }
        }));
    });
    let before = QUIET.replace(true);
    let result = catch_unwind(AssertUnwindSafe(attempt));
    QUIET.set(before);
    result.map_err(|payload| {
        let words = payload.downcast_ref::<String>().map(String::as_str);
        let words = words.or_else(|| payload.downcast_ref::<&str>().copied());
        words.unwrap_or("a panic without a message").to_owned()
    })
}
