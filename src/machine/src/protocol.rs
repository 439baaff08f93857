//! A shorter way to write a [`Machine`], for protocols whose clients make requests and wait for
//! replies.

mod status;

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt::{self, Debug};
use core::hash::{Hash, Hasher};
use core::mem::take;
use core::ops::Range;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::signatures::{self, Signature, Signed, Signer};
use crate::{CallId, Data, Durable, Machine, NodeId, NodeSet, Outbox, State};
pub use status::StatusValue;

/// A protocol that answers client requests. `self` holds the protocol's settings, which are the
/// same at every node.
///
/// [`Member`] turns a `Protocol` into a [`Machine`], so the rules for machines apply. Handlers must
/// be deterministic, apart from [`Node::choose`], and must never panic. A message may arrive late,
/// twice or never. Changes to the durable state are persisted before the handler's messages and
/// replies leave the node.
pub trait Protocol: Data {
    /// A request from a client, such as a read or a write.
    type Call: Data;
    /// The reply to a client request.
    type Reply: Data;
    /// A message between nodes.
    type Message: Data;
    /// Identifies a timer. Use `()` if the protocol has at most one timer.
    type Timer: Data;
    /// The state that survives a crash. Any type from [`state!`](crate::state) with a default will
    /// do. Keep what grows in a [`Map`](crate::Map) or a [`Seq`](crate::Seq), of which a journal
    /// stores only the changes: see [`Durable`](trait@Durable).
    type Durable: Durable;
    /// The state that a crash resets to its default.
    type Volatile: Data + Default;

    /// The version of the protocol. Deployed members of different versions do not talk to each
    /// other, so raise it if a new release must not run beside the old one. A member keeps its
    /// journal across versions. Values are stored and sent [by name](crate::encoding), so an edit
    /// of a type needs no new version.
    const VERSION: u32 = 1;

    /// The checks with which a deployed node encodes its messages and durable changes.
    const CODEC: crate::Codec = crate::Codec::Checked;

    /// Whether the protocol uses [`Node::sign`]. If it does, a deployed node needs keys, and every
    /// [`Signed`] value in a message or a client request is verified before a handler sees it. A
    /// message with a wrong signature is dropped, and such a request is refused. So a handler that
    /// holds a `Signed` knows that the member `by` has signed `value`.
    const SIGNS: bool = false;

    /// Handles the first start, and each restart after a crash. No timer is set.
    fn on_start(&self, node: &mut Node<Self>) {
        let _ = node;
    }

    /// Handles a client's request. Unless the node crashes, it must answer the request once, now or
    /// in a later step, with [`Node::reply`], [`Node::refuse`] or [`Node::give_up`].
    ///
    /// `id` is unique across all nodes and restarts, except that a refused request may be
    /// retried with the same id. Ids say nothing about the order of requests.
    fn on_call(&self, node: &mut Node<Self>, id: CallId, call: Self::Call);

    /// Handles a message from the member `from`. The message may be arbitrarily old, or a
    /// duplicate.
    fn on_message(&self, node: &mut Node<Self>, from: NodeId, message: Self::Message);

    /// Handles a timer that has fired. The timer is no longer set, so a periodic timer must be set
    /// again here.
    fn on_timer(&self, node: &mut Node<Self>, timer: Self::Timer) {
        let _ = (node, timer);
    }

    /// Returns the range of delays of a timer, as [`Machine::delay`] does. The default is 100 to
    /// 120 ms. The checker lets a timer fire at any time.
    fn delay(&self, timer: &Self::Timer) -> Range<Duration> {
        let _ = timer;
        Duration::from_millis(100)..Duration::from_millis(120)
    }

    /// Returns false for a request that only reads or deletes. A server whose data has reached its
    /// limit refuses all other requests. By default every request counts as adding data.
    fn adds_data(call: &Self::Call) -> bool {
        let _ = call;
        true
    }

    /// Returns the settings to use when the protocol is deployed, simulated or tested. Override
    /// this if `self` was scaled down for model checking. The default returns `self` unchanged.
    #[must_use]
    fn deployed(&self) -> Self {
        self.clone()
    }

    /// Returns the settings for a transport whose longest message has `bytes_max` bytes. Override
    /// this if messages grow with the state, to refuse requests before one no longer fits. Keep the
    /// number in a field with `#[serde(skip)]`, so that a journal opens with any transport.
    #[must_use]
    fn with_message_limit(self, bytes_max: usize) -> Self {
        let _ = bytes_max;
        self
    }

    /// Says why the node cannot serve its clients, as [`Machine::obstacle`] does.
    fn obstacle(&self, durable: &Self::Durable, volatile: &Self::Volatile) -> Option<String> {
        let _ = (durable, volatile);
        None
    }

    /// Returns the fields that the node `id` adds to the server's `status` and to its metrics. The
    /// names are in snake case. This runs on the node's thread, so it should be quick.
    fn status(
        &self,
        id: NodeId,
        durable: &Self::Durable,
        volatile: &Self::Volatile,
    ) -> Vec<(&'static str, StatusValue)> {
        let _ = (id, durable, volatile);
        Vec::new()
    }

    /// Names the timer whose handler prepares a clean stop, as [`Machine::stop_timer`] does.
    fn stop_timer(
        &self,
        durable: &Self::Durable,
        volatile: &Self::Volatile,
    ) -> Option<Self::Timer> {
        let _ = (durable, volatile);
        None
    }
}

/// One node, as the handlers of a [`Protocol`] see it.
#[derive(Debug)]
pub struct Node<P: Protocol> {
    /// The id of this node.
    pub id: NodeId,
    /// The ids of all nodes, including this one. They are numbered from 0.
    pub members: NodeSet,
    /// The state that survives a crash.
    pub durable: P::Durable,
    /// The state that a crash resets.
    pub volatile: P::Volatile,
    out: Outbox<Member<P>>,
    keys: Keys,
}

impl<P: Protocol> Node<P> {
    /// Signs a statement in this node's name. Any node can keep the result and pass it on, alone or
    /// inside another statement. Compiles only if [`Protocol::SIGNS`] is true.
    ///
    /// Declare a type for each kind of statement. The signature covers the names of types and
    /// variants, and the types and the order of fields. So never edit a statement of which a
    /// journal holds a signed copy: declare a new one.
    ///
    /// ```
    /// # use quorate_machine::{NodeSet, Signed, protocol::{Node, Protocol}, state};
    /// state! { struct Vote { view: u64 } }
    ///
    /// fn vote<P: Protocol<Message = Signed<Vote>>>(node: &mut Node<P>, view: u64) {
    ///     node.broadcast(node.sign(Vote { view }));
    /// }
    ///
    /// // The signatures are genuine. The protocol checks who signed, and what.
    /// fn is_certificate(votes: &[Signed<Vote>], view: u64) -> bool {
    ///     let matching = votes.iter().filter(|vote| vote.value.view == view);
    ///     matching.map(|vote| vote.by).collect::<NodeSet>().len() >= 3
    /// }
    /// ```
    pub fn sign<T: Data>(&self, value: T) -> Signed<T> {
        const { assert!(P::SIGNS, "add `const SIGNS: bool = true;` to the protocol") };
        Signed {
            by: self.id,
            signature: signatures::sign(&self.keys, &value),
            value,
        }
    }

    /// Sends a message to a node. The message may arrive late, twice or never, even if the node
    /// sends it to itself.
    #[track_caller]
    pub fn send(&mut self, to: NodeId, message: P::Message) {
        self.out.send(to, message);
    }

    /// Sends a message to all other nodes.
    #[track_caller]
    pub fn broadcast(&mut self, message: P::Message) {
        self.out
            .broadcast(self.members.difference(self.id.into()), &message);
    }

    /// Answers the client request `id`, which this node received.
    #[track_caller]
    pub fn reply(&mut self, id: CallId, reply: P::Reply) {
        self.out.emit(Numbered(id, Answer::Reply(reply)));
    }

    /// Tells the client that its request `id` has no effect, now or later, and may be retried at
    /// any node. To reject a request permanently, use [`Node::reply`] instead.
    #[track_caller]
    pub fn refuse(&mut self, id: CallId) {
        self.out.emit(Numbered(id, Answer::Refused));
    }

    /// Tells the client that the outcome of its request `id` is unknown: the request may have taken
    /// effect, may take effect later, or may never do so. Use this after a timeout, when the node
    /// cannot rule out an effect as [`Node::refuse`] requires.
    ///
    /// The checker counts the request as returned, so a protocol that always gives up after
    /// some fault does not violate "every request returns".
    #[track_caller]
    pub fn give_up(&mut self, id: CallId) {
        self.out.emit(Numbered(id, Answer::Unknown));
    }

    /// Sets a timer to fire once. If the timer is already set, its delay restarts.
    pub fn set_timer(&mut self, timer: P::Timer) {
        self.out.set_timer(timer);
    }

    /// Cancels a timer. Does nothing if the timer is not set.
    pub fn cancel_timer(&mut self, timer: P::Timer) {
        self.out.cancel_timer(timer);
    }

    /// Returns a random number below `outcomes`, or 0 if `outcomes` is 0. `choose(2)` tosses a
    /// coin.
    ///
    /// The checker tries every outcome, up to 1,024 in one step. A deployed node draws one, from a
    /// generator that is not cryptographic.
    pub fn choose(&mut self, outcomes: usize) -> usize {
        self.out.choose(outcomes)
    }
}

/// A `Call` or an answer, with the id of the `Call`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "T: crate::Value")]
pub struct Numbered<T>(
    pub CallId,
    #[serde(with = "crate::encoding::any_shape")] pub T,
);

/// Wraps a `Call` that has not been given an id yet. The id is 0.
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

/// The answer that ends a client request.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Answer<R> {
    /// The request took effect, with this reply.
    Reply(R),
    /// The request has no effect, now or later, and may be retried.
    Refused,
    /// The request may have taken effect, may take effect later, or never.
    Unknown,
}

impl<R> Answer<R> {
    /// Converts the reply, if there is one.
    pub fn map<T>(self, convert: impl FnOnce(R) -> T) -> Answer<T> {
        match self {
            Self::Reply(reply) => Answer::Reply(convert(reply)),
            Self::Refused => Answer::Refused,
            Self::Unknown => Answer::Unknown,
        }
    }

    /// The same answer without its reply.
    pub fn kind(&self) -> Answer<()> {
        match self {
            Self::Reply(_) => Answer::Reply(()),
            Self::Refused => Answer::Refused,
            Self::Unknown => Answer::Unknown,
        }
    }
}

/// Adapts one node of a [`Protocol`] to the [`Machine`] trait, which the checker and the adapter
/// (the event loop of a deployed node) require.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Member<P> {
    /// The protocol, with its settings.
    pub protocol: P,
    /// The id of this node.
    pub id: NodeId,
    /// The ids of all nodes, including this one.
    pub members: NodeSet,
    keys: Keys,
}

/// The signer of a member, if it has one.
#[derive(Clone, Debug)]
struct Keys(Option<Arc<dyn Signer>>);

impl Signer for Keys {
    fn sign(&self, statement: &[u8]) -> Signature {
        let signer = self.0.as_ref();
        signer.map_or_else(Signature::default, |signer| signer.sign(statement))
    }

    fn verify(&self, by: NodeId, statement: &[u8], signature: &Signature) -> bool {
        let signer = self.0.as_ref();
        signer.is_some_and(|signer| signer.verify(by, statement, signature))
    }
}

/// Members are compared without their keys: within a cluster, the id determines the key.
impl PartialEq for Keys {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Keys {}

impl Hash for Keys {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl<P: Protocol> Member<P> {
    /// The node `id` among `members`, without keys. If the protocol [signs](Protocol::SIGNS), add
    /// them with [`Member::with_signer`]: until then the member accepts no signature, and nobody
    /// accepts its own.
    pub fn new(protocol: P, id: NodeId, members: NodeSet) -> Self {
        Self {
            protocol,
            id,
            members,
            keys: Keys(None),
        }
    }

    /// Gives the member the keys with which it signs and verifies. They are dropped if the protocol
    /// does not sign.
    #[must_use]
    pub fn with_signer(mut self, signer: impl Signer) -> Self {
        if P::SIGNS {
            self.keys = Keys(Some(Arc::new(signer)));
        }
        self
    }

    fn accepts(&self, input: &impl Serialize) -> bool {
        if P::SIGNS {
            signatures::is_genuine(&self.keys, input)
        } else {
            true
        }
    }

    fn run(
        &self,
        durable: &mut P::Durable,
        volatile: &mut P::Volatile,
        out: &mut Outbox<Self>,
        handler: impl FnOnce(&mut Node<P>),
    ) {
        // `Node` owns the state so that handlers need no lifetime parameter. The state is moved in
        // here, and moved back after the handler has run.
        let mut node = Node {
            id: self.id,
            members: self.members,
            durable: take(durable),
            volatile: take(volatile),
            out: take(out),
            keys: self.keys.clone(),
        };
        handler(&mut node);
        *durable = node.durable;
        *volatile = node.volatile;
        *out = node.out;
    }
}

impl<P: Protocol> Machine for Member<P> {
    type Call = Numbered<P::Call>;
    type Message = P::Message;
    type Timer = P::Timer;
    type Event = Numbered<Answer<P::Reply>>;
    type Durable = P::Durable;
    type Volatile = P::Volatile;

    const CODEC: crate::Codec = P::CODEC;

    fn boot(&self, durable: &mut P::Durable, out: &mut Outbox<Self>) -> P::Volatile {
        let mut volatile = P::Volatile::default();
        self.run(durable, &mut volatile, out, |node| {
            self.protocol.on_start(node);
        });
        volatile
    }

    fn on_call(&self, state: &mut State<Self>, call: Self::Call, out: &mut Outbox<Self>) {
        if !self.accepts(&call.1) {
            return out.emit(Numbered(call.0, Answer::Refused));
        }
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
        if !self.members.contains(from) || !self.accepts(&message) {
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

    fn obstacle(&self, state: &State<Self>) -> Option<String> {
        self.protocol.obstacle(&state.durable, &state.volatile)
    }

    fn stop_timer(&self, state: &State<Self>) -> Option<P::Timer> {
        self.protocol.stop_timer(&state.durable, &state.volatile)
    }

    fn call_id(call: &Self::Call) -> Option<CallId> {
        Some(call.0)
    }

    fn answered(event: &Self::Event) -> Option<(CallId, Answer<()>)> {
        Some((event.0, event.1.kind()))
    }
}

/// The ids that a host chooses for a new client request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CallIds {
    /// The id by which an event answers the request. It differs between nodes and restarts.
    pub call: CallId,
    /// The id of a client that has no other request in progress, at any node. Together with
    /// `serial`, it makes a request id.
    pub client: u64,
    /// The number of this request among those of `client`, counted from 1.
    pub serial: u64,
}

/// A machine whose callers give a request and get a reply, and never see an id.
///
/// The method `call` of a deployed node and that of a simulation need this trait. Every
/// [`Protocol`] has it. For a [`Machine`] of your own, implement it together with
/// [`Machine::call_id`] and [`Machine::answered`].
pub trait Calls: Machine {
    /// A `Call` without its ids.
    type Request: 'static;
    /// The reply to a request that took effect.
    type Reply: 'static;

    /// Builds the machine's `Call` from a request, at a node that is in `state`.
    fn call(&self, state: &State<Self>, ids: CallIds, request: Self::Request) -> Self::Call;

    /// Extracts the answer from an event that [answers](Machine::answered) a client request.
    fn answer(event: Self::Event) -> Answer<Self::Reply>;

    /// Returns true if a deployed node should repeat `call` until it has a reply. The request must
    /// then take effect at most once however often it is repeated, because it only reads or because
    /// it has a request id. By default, no request is repeated.
    fn is_retryable(&self, call: &Self::Call) -> bool {
        let _ = call;
        false
    }

    /// The size of a request, in bytes. A deployed node lets further requests wait while those in
    /// progress have 16 MiB, with those that have timed out and are not answered yet. By default, a
    /// request counts only once it has timed out, as 1 KiB.
    fn request_bytes(request: &Self::Request) -> usize {
        let _ = request;
        0
    }
}

impl<P: Protocol> Calls for Member<P> {
    type Request = P::Call;
    type Reply = P::Reply;

    fn call(&self, _: &State<Self>, ids: CallIds, request: P::Call) -> Self::Call {
        Numbered(ids.call, request)
    }

    fn answer(event: Self::Event) -> Answer<P::Reply> {
        event.1
    }

    fn request_bytes(request: &P::Call) -> usize {
        postcard::serialized_size(request).unwrap_or(0)
    }
}
