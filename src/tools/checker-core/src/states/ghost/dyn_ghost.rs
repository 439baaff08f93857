//! A ghost (history variable) with its type erased.

use std::any::Any;
use std::fmt::{self, Debug};
use std::hash::{Hash, Hasher};
use std::marker::PhantomData;
use std::sync::Arc;

use quorate_machine::protocol::Answer;
use quorate_machine::{CallId, Machine, NodeId};

use crate::nodes::watchdog::{Code, Running};
use crate::states::ghost::Ghost;
use crate::values::permutation::Permutation;
use crate::values::value::{DynValue, Hashed};

/// A ghost of any type, with its content hash.
#[derive(Clone)]
pub struct DynGhost(Arc<dyn Erased>);

struct Typed<M, G> {
    ghost: Hashed<G>,
    machine: PhantomData<fn(M)>,
}

trait Erased: Any + Debug + Send + Sync {
    fn fingerprint(&self) -> u64;
    fn equals(&self, other: &dyn Any) -> bool;
    fn call_id(&self, call: &DynValue) -> Option<CallId>;
    fn with_id(&self, call: &DynValue, id: CallId) -> DynValue;
    fn finished(&self, event: &DynValue) -> Option<CallId>;
    fn is_refusal(&self, event: &DynValue) -> bool;
    fn answer(&self, event: &DynValue) -> Option<(CallId, Answer<()>)>;
    fn on_call(&self, client: usize, node: NodeId, call: &DynValue) -> DynGhost;
    fn on_event(&self, node: NodeId, event: &DynValue) -> DynGhost;
    fn on_crash(&self, node: NodeId) -> DynGhost;
    fn permuted(&self, permutation: &Permutation) -> DynGhost;
}

impl<M: Machine, G: Ghost<M>> Typed<M, G> {
    fn fold(&self, change: impl FnOnce(&mut G)) -> DynGhost {
        let _running = Running::new(Code::Ghost);
        let mut next = self.ghost.value.clone();
        change(&mut next);
        DynGhost::new::<M, G>(next)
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

    fn call_id(&self, call: &DynValue) -> Option<CallId> {
        G::call_id(call.typed())
    }

    fn with_id(&self, call: &DynValue, id: CallId) -> DynValue {
        let mut call = call.typed::<M::Call>().clone();
        G::assign_id(&mut call, id);
        DynValue::new(call)
    }

    fn finished(&self, event: &DynValue) -> Option<CallId> {
        G::finished(event.typed())
    }

    fn is_refusal(&self, event: &DynValue) -> bool {
        G::is_refusal(event.typed())
    }

    fn answer(&self, event: &DynValue) -> Option<(CallId, Answer<()>)> {
        let event = event.typed();
        let by_ghost = || Some((G::finished(event)?, Answer::Reply(())));
        M::answered(event).or_else(by_ghost)
    }

    fn on_call(&self, client: usize, node: NodeId, call: &DynValue) -> DynGhost {
        self.fold(|ghost| ghost.on_call(client, node, call.typed()))
    }

    fn on_event(&self, node: NodeId, event: &DynValue) -> DynGhost {
        self.fold(|ghost| ghost.on_event(node, event.typed()))
    }

    fn on_crash(&self, node: NodeId) -> DynGhost {
        self.fold(|ghost| ghost.on_crash(node))
    }

    fn permuted(&self, permutation: &Permutation) -> DynGhost {
        DynGhost::new::<M, G>(self.ghost.value.permuted(permutation))
    }
}

impl DynGhost {
    pub(crate) fn new<M: Machine, G: Ghost<M>>(ghost: G) -> Self {
        Self(Arc::new(Typed::<M, G> {
            ghost: Hashed::new(ghost),
            machine: PhantomData,
        }))
    }

    /// Downcasts the ghost. Panics unless `M` and `G` are the types that it was created with.
    pub(crate) fn typed<M: Machine, G: Ghost<M>>(&self) -> &G {
        let typed: Option<&Typed<M, G>> = (&*self.0 as &dyn Any).downcast_ref();
        &typed.expect("a model has one ghost").ghost.value
    }

    /// The content hash.
    pub fn fingerprint(&self) -> u64 {
        self.0.fingerprint()
    }

    pub(crate) fn is_same_allocation(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// The result of [`Ghost::call_id`].
    pub fn call_id(&self, call: &DynValue) -> Option<CallId> {
        self.0.call_id(call)
    }

    /// The same call with another id.
    pub(crate) fn with_id(&self, call: &DynValue, id: CallId) -> DynValue {
        self.0.with_id(call, id)
    }

    /// The result of [`Ghost::finished`].
    pub fn finished(&self, event: &DynValue) -> Option<CallId> {
        self.0.finished(event)
    }

    pub(crate) fn is_refusal(&self, event: &DynValue) -> bool {
        self.0.is_refusal(event)
    }

    /// The client request that an event answers, and the kind of that answer.
    pub fn answer(&self, event: &DynValue) -> Option<(CallId, Answer<()>)> {
        self.0.answer(event)
    }

    /// The ghost after [`Ghost::on_call`].
    #[must_use]
    pub fn on_call(&self, client: usize, node: NodeId, call: &DynValue) -> Self {
        self.0.on_call(client, node, call)
    }

    /// The ghost after [`Ghost::on_event`].
    #[must_use]
    pub fn on_event(&self, node: NodeId, event: &DynValue) -> Self {
        self.0.on_event(node, event)
    }

    /// The ghost after [`Ghost::on_crash`].
    #[must_use]
    pub fn on_crash(&self, node: NodeId) -> Self {
        self.0.on_crash(node)
    }

    pub(crate) fn permuted(&self, permutation: &Permutation) -> Self {
        self.0.permuted(permutation)
    }
}

impl PartialEq for DynGhost {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
            || (self.fingerprint() == other.fingerprint() && self.0.equals(&*other.0))
    }
}

impl Eq for DynGhost {}

impl Hash for DynGhost {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.fingerprint());
    }
}

impl Debug for DynGhost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
