//! Ghosts: history variables, in which properties remember what has happened in a run.
//!
//! Properties are stated over the events that nodes *emitted*, never over the memory of a node that
//! may have crashed. But a history is part of the world's state, and each distinct history
//! multiplies the states of a world. So each protocol folds its events into the smallest value that
//! its properties need, and that value is the protocol's ghost.

use std::any::Any;
use std::fmt::{self, Debug};
use std::hash::{Hash, Hasher};
use std::marker::PhantomData;
use std::sync::Arc;

use quorate_machine::{CallId, Machine, NodeId};

use crate::reductions::permutation::Permutation;
use crate::rules::watchdog::{Code, Running};
use crate::world::value::{AnyValue, Hashed};

/// A history variable. It is updated with each call, event and crash, in the order in which they
/// happen.
pub trait Ghost<M: Machine>: Clone + Debug + Eq + Hash + Send + Sync + 'static {
    /// An optional function that tells whether a call has had a reply. If it is given, the world
    /// gets a `sometimes` property for each of its first 32 calls: that the call gets a reply.
    const HAS_REPLY: Option<fn(&Self, CallId) -> bool> = None;

    /// Stores the unique `id` in a scripted call. The default does nothing, which suits scripts
    /// that number their calls themselves.
    fn assign_id(call: &mut M::Call, id: CallId) {
        let _ = (call, id);
    }

    /// The id by which an event will answer `call`, or `None` if the client does not wait. The
    /// default asks the machine. Override it for a world whose clients are more or less patient.
    fn call_id(call: &M::Call) -> Option<CallId> {
        M::call_id(call)
    }

    /// The id of the call whose client stops waiting at `event`. The default asks the machine.
    fn finished(event: &M::Event) -> Option<CallId> {
        M::answered(event).map(|(call_id, _)| call_id)
    }

    /// True if `event` refuses a call. In the search, the client then either retries the call,
    /// once, or goes on to its next call. In a [quiet suffix](crate::world::quiet_suffix), the run
    /// that checks progress once faults end, the client retries until the call is accepted.
    fn is_refusal(event: &M::Event) -> bool {
        let _ = event;
        false
    }

    /// Records that the client with index `client` calls `node`.
    fn on_call(&mut self, client: usize, node: NodeId, call: &M::Call) {
        let _ = (client, node, call);
    }

    /// Records that `node` emits an event.
    fn on_event(&mut self, node: NodeId, event: &M::Event) {
        let _ = (node, event);
    }

    /// Records that `node` crashes.
    fn on_crash(&mut self, node: NodeId) {
        let _ = node;
    }

    /// Returns the same history with its node ids permuted. The default returns a copy, which is
    /// correct only for a ghost that contains no node ids.
    #[must_use]
    fn permuted(&self, permutation: &Permutation) -> Self {
        let _ = permutation;
        self.clone()
    }
}

/// The ghost of worlds whose properties need no history. Their clients wait for no answers.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct NoGhost;

/// Prints nothing, so that traces omit the ghost.
impl Debug for NoGhost {
    fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
        Ok(())
    }
}

impl<M: Machine> Ghost<M> for NoGhost {
    fn call_id(_: &M::Call) -> Option<CallId> {
        None
    }

    fn finished(_: &M::Event) -> Option<CallId> {
        None
    }
}

/// The names of the properties violated so far, for ghosts that check each event as they record it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Violations(Vec<&'static str>);

impl Violations {
    /// Records `property` as violated if `violated` is true.
    pub fn note(&mut self, violated: bool, property: &'static str) {
        if violated && !self.of(property) {
            self.0.push(property);
            // Sorted, so that the order of the violations does not make two states differ.
            self.0.sort_unstable();
        }
    }

    /// True if the property was violated.
    pub fn of(&self, property: &'static str) -> bool {
        self.0.contains(&property)
    }
}

impl fmt::Display for Violations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return Ok(());
        }
        write!(f, "; violated: {}", self.0.join(", "))
    }
}

/// A ghost of any type, with its content hash.
#[derive(Clone)]
pub struct AnyGhost(Arc<dyn Erased>);

struct Typed<M, G> {
    ghost: Hashed<G>,
    machine: PhantomData<fn(M)>,
}

trait Erased: Any + Debug + Send + Sync {
    fn fingerprint(&self) -> u64;
    fn equals(&self, other: &dyn Any) -> bool;
    fn call_id(&self, call: &AnyValue) -> Option<CallId>;
    fn with_id(&self, call: &AnyValue, id: CallId) -> AnyValue;
    fn finished(&self, event: &AnyValue) -> Option<CallId>;
    fn is_refusal(&self, event: &AnyValue) -> bool;
    fn on_call(&self, client: usize, node: NodeId, call: &AnyValue) -> AnyGhost;
    fn on_event(&self, node: NodeId, event: &AnyValue) -> AnyGhost;
    fn on_crash(&self, node: NodeId) -> AnyGhost;
    fn permuted(&self, permutation: &Permutation) -> AnyGhost;
}

impl<M: Machine, G: Ghost<M>> Typed<M, G> {
    fn fold(&self, change: impl FnOnce(&mut G)) -> AnyGhost {
        let _running = Running::new(Code::Ghost);
        let mut next = self.ghost.value.clone();
        change(&mut next);
        AnyGhost::new::<M, G>(next)
    }
}

impl<M: Machine, G: Ghost<M>> Debug for Typed<M, G> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.ghost.value.fmt(f)
    }
}

impl<M: Machine, G: Ghost<M>> Erased for Typed<M, G> {
    fn fingerprint(&self) -> u64 {
        self.ghost.fingerprint
    }

    fn equals(&self, other: &dyn Any) -> bool {
        let other: Option<&Self> = other.downcast_ref();
        other.is_some_and(|other| other.ghost.value == self.ghost.value)
    }

    fn call_id(&self, call: &AnyValue) -> Option<CallId> {
        G::call_id(call.typed())
    }

    fn with_id(&self, call: &AnyValue, id: CallId) -> AnyValue {
        let mut call = call.typed::<M::Call>().clone();
        G::assign_id(&mut call, id);
        AnyValue::new(call)
    }

    fn finished(&self, event: &AnyValue) -> Option<CallId> {
        G::finished(event.typed())
    }

    fn is_refusal(&self, event: &AnyValue) -> bool {
        G::is_refusal(event.typed())
    }

    fn on_call(&self, client: usize, node: NodeId, call: &AnyValue) -> AnyGhost {
        self.fold(|ghost| ghost.on_call(client, node, call.typed()))
    }

    fn on_event(&self, node: NodeId, event: &AnyValue) -> AnyGhost {
        self.fold(|ghost| ghost.on_event(node, event.typed()))
    }

    fn on_crash(&self, node: NodeId) -> AnyGhost {
        self.fold(|ghost| ghost.on_crash(node))
    }

    fn permuted(&self, permutation: &Permutation) -> AnyGhost {
        AnyGhost::new::<M, G>(self.ghost.value.permuted(permutation))
    }
}

impl AnyGhost {
    pub(crate) fn new<M: Machine, G: Ghost<M>>(ghost: G) -> Self {
        Self(Arc::new(Typed::<M, G> {
            ghost: Hashed::new(ghost),
            machine: PhantomData,
        }))
    }

    /// Downcasts the ghost. Panics unless `M` and `G` are the types that it was created with.
    pub(crate) fn typed<M: Machine, G: Ghost<M>>(&self) -> &G {
        let typed: Option<&Typed<M, G>> = (&*self.0 as &dyn Any).downcast_ref();
        &typed.expect("a world has one ghost").ghost.value
    }

    /// The content hash.
    pub fn fingerprint(&self) -> u64 {
        self.0.fingerprint()
    }

    pub(crate) fn is_same_allocation(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    #[doc(hidden)]
    pub fn call_id(&self, call: &AnyValue) -> Option<CallId> {
        self.0.call_id(call)
    }

    /// The same call with another id.
    pub(crate) fn with_id(&self, call: &AnyValue, id: CallId) -> AnyValue {
        self.0.with_id(call, id)
    }

    #[doc(hidden)]
    pub fn finished(&self, event: &AnyValue) -> Option<CallId> {
        self.0.finished(event)
    }

    pub(crate) fn is_refusal(&self, event: &AnyValue) -> bool {
        self.0.is_refusal(event)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn on_call(&self, client: usize, node: NodeId, call: &AnyValue) -> Self {
        self.0.on_call(client, node, call)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn on_event(&self, node: NodeId, event: &AnyValue) -> Self {
        self.0.on_event(node, event)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn on_crash(&self, node: NodeId) -> Self {
        self.0.on_crash(node)
    }

    pub(crate) fn permuted(&self, permutation: &Permutation) -> Self {
        self.0.permuted(permutation)
    }
}

impl PartialEq for AnyGhost {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
            || (self.fingerprint() == other.fingerprint() && self.0.equals(&*other.0))
    }
}

impl Eq for AnyGhost {}

impl Hash for AnyGhost {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.fingerprint());
    }
}

impl Debug for AnyGhost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
