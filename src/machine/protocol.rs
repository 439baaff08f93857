//! The short way to write a machine: one whose clients call, and wait for a reply.

use core::fmt::{self, Debug};
use core::mem::take;
use core::ops::Range;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{CallId, Data, Durable, Machine, NodeId, NodeSet, Outbox, State};

/// A protocol that answers calls. `self` is its settings, the same at every node.
///
/// [`Member`] makes a [`Machine`] of it, so the same rules hold. Handlers are deterministic and never panic. A
/// message may arrive late, twice or never. The disk is written before anything that follows leaves the node.
pub trait Protocol: Data {
    /// A call of a client.
    type Call: Data;
    /// The reply to a call.
    type Reply: Data;
    /// A message between nodes.
    type Message: Data;
    /// The name of a timer; `()` if there is at most one.
    type Timer: Data;
    /// The state that survives a crash: any [`Data`] with a default, which is written as a whole, or a type
    /// that says how it changes.
    type Disk: Durable;
    /// The state that a crash resets to its default.
    type Memory: Data + Default;

    /// The version of `Message` and `Disk`. Raise it when they change, so that deployed members refuse older
    /// datagrams and journals instead of misreading them.
    const VERSION: u32 = 1;

    /// Handles the first start, and each restart after a crash. No timer is set.
    fn on_start(&self, node: &mut Node<Self>) {
        let _ = node;
    }

    /// Handles a call. This node owes it one [`Node::reply`], [`Node::refuse`] or [`Node::give_up`],
    /// now or later, unless the node crashes.
    /// `id` is unique among the calls of all nodes and restarts; only a refused call may come again with its id.
    /// The order of ids means nothing.
    fn on_call(&self, node: &mut Node<Self>, id: CallId, call: Self::Call);

    /// Handles a message that `from` sent, perhaps long ago and perhaps not for the first time.
    fn on_message(&self, node: &mut Node<Self>, from: NodeId, message: Self::Message);

    /// Handles a timer that fired. It is no longer set.
    fn on_timer(&self, node: &mut Node<Self>, timer: Self::Timer) {
        let _ = (node, timer);
    }

    /// The delay of a timer, as in [`Machine::delay`]. The checker lets a timer fire at any time.
    fn delay(&self, timer: &Self::Timer) -> Range<Duration> {
        let _ = timer;
        Duration::from_millis(100)..Duration::from_millis(120)
    }

    /// The settings with which a world of these is served, simulated and tested, if checks need smaller ones.
    #[must_use]
    fn deployed(&self) -> Self {
        self.clone()
    }
}

/// One node, as the handlers of a [`Protocol`] see it.
#[derive(Debug)]
pub struct Node<P: Protocol> {
    /// This node.
    pub id: NodeId,
    /// All nodes, numbered from 0.
    pub members: NodeSet,
    /// The state that survives a crash.
    pub disk: P::Disk,
    /// The state that a crash resets.
    pub memory: P::Memory,
    out: Outbox<Member<P>>,
}

impl<P: Protocol> Node<P> {
    /// Sends a message to a node. One to this node, too, may arrive late, twice or never.
    pub fn send(&mut self, to: NodeId, message: P::Message) {
        self.out.send(to, message);
    }

    /// Sends a message to all other nodes.
    pub fn broadcast(&mut self, message: P::Message) {
        self.out
            .broadcast(self.members.difference(self.id.into()), &message);
    }

    /// Answers a call that this node got.
    pub fn reply(&mut self, id: CallId, reply: P::Reply) {
        self.out.emit(Numbered(id, Answer::Reply(reply)));
    }

    /// Tells the client of a call that it has no effect, now or later, and may be made again at any node.
    /// For a lasting "no", reply.
    pub fn refuse(&mut self, id: CallId) {
        self.out.emit(Numbered(id, Answer::Refused));
    }

    /// Tells the client of a call that its outcome is unknown: the call may have taken effect, may
    /// take effect later, or never. Use it after a timeout, when a refusal would be a lie.
    ///
    /// The checker counts the call as returned, so a protocol that always gives up after some fault
    /// does not violate "every call returns".
    pub fn give_up(&mut self, id: CallId) {
        self.out.emit(Numbered(id, Answer::Unknown));
    }

    /// Sets a timer, which fires once. If it is set already, its delay starts anew.
    pub fn set_timer(&mut self, timer: P::Timer) {
        self.out.set_timer(timer);
    }

    /// Cancels a timer, set or not.
    pub fn cancel_timer(&mut self, timer: P::Timer) {
        self.out.cancel_timer(timer);
    }
}

/// A call or an answer, with the id of the call.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Numbered<T>(pub CallId, pub T);

/// A call that has no id yet.
impl<T> From<T> for Numbered<T> {
    fn from(call: T) -> Self {
        Self(0, call)
    }
}

impl<T: Debug> Debug for Numbered<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} [call {}]", self.1, self.0)
    }
}

/// The end of a call.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Answer<R> {
    /// The call took effect.
    Reply(R),
    /// The call has no effect.
    Refused,
    /// The call may have taken effect, may take effect later, or never.
    Unknown,
}

/// A node of a [`Protocol`] as a [`Machine`], which the checker and the runtime take.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Member<P> {
    /// The protocol, with its settings.
    pub protocol: P,
    /// This node.
    pub id: NodeId,
    /// All nodes.
    pub members: NodeSet,
}

impl<P: Protocol> Member<P> {
    fn run(
        &self,
        disk: &mut P::Disk,
        memory: &mut P::Memory,
        out: &mut Outbox<Self>,
        handler: impl FnOnce(&mut Node<P>),
    ) {
        let mut node = Node {
            id: self.id,
            members: self.members,
            disk: take(disk),
            memory: take(memory),
            out: take(out),
        };
        handler(&mut node);
        (*disk, *memory, *out) = (node.disk, node.memory, node.out);
    }
}

impl<P: Protocol> Machine for Member<P> {
    type Call = Numbered<P::Call>;
    type Message = P::Message;
    type Timer = P::Timer;
    type Event = Numbered<Answer<P::Reply>>;
    type Durable = P::Disk;
    type Volatile = P::Memory;

    fn boot(&self, disk: &mut P::Disk, out: &mut Outbox<Self>) -> P::Memory {
        let mut memory = P::Memory::default();
        self.run(disk, &mut memory, out, |node| self.protocol.on_start(node));
        memory
    }

    fn on_call(&self, state: &mut State<Self>, call: Self::Call, out: &mut Outbox<Self>) {
        let handler = |node: &mut _| self.protocol.on_call(node, call.0, call.1);
        self.run(&mut state.durable, &mut state.volatile, out, handler);
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: P::Message,
        out: &mut Outbox<Self>,
    ) {
        if !self.members.contains(from) {
            return;
        }
        let handler = |node: &mut _| self.protocol.on_message(node, from, message);
        self.run(&mut state.durable, &mut state.volatile, out, handler);
    }

    fn on_timer(&self, state: &mut State<Self>, timer: P::Timer, out: &mut Outbox<Self>) {
        let handler = |node: &mut _| self.protocol.on_timer(node, timer);
        self.run(&mut state.durable, &mut state.volatile, out, handler);
    }

    fn delay(&self, timer: &P::Timer) -> Range<Duration> {
        self.protocol.delay(timer)
    }
}
