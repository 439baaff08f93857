//! Ghosts: history variables, in which properties remember what has happened in a run.
//!
//! Properties are stated over the events that nodes *emitted*, never over the memory of a node that
//! may have crashed. But a history is part of the model's state, and each distinct history
//! multiplies the states of a model. So each protocol folds its events into the smallest value that
//! its properties need, and that value is the protocol's ghost.

pub(crate) mod dyn_ghost;

use std::fmt::{self, Debug};
use std::hash::Hash;

use quorate_machine::{CallId, Machine, NodeId};

pub(crate) use crate::states::ghost::dyn_ghost::DynGhost;
use crate::values::permutation::Permutation;

/// A history variable. It is updated with each call, event and crash, in the order in which they
/// happen.
pub trait Ghost<M: Machine>: Clone + Debug + Eq + Hash + Send + Sync + 'static {
    /// An optional function that tells whether a call has had a reply. If it is given, the model
    /// gets a `sometimes` property for each of its first 32 calls: that the call gets a reply.
    const HAS_REPLY: Option<fn(&Self, CallId) -> bool> = None;

    /// Stores the unique `id` in a scripted call. The default does nothing, which suits scripts
    /// that number their calls themselves.
    fn assign_id(call: &mut M::Call, id: CallId) {
        let _ = (call, id);
    }

    /// The id by which an event will answer `call`, or `None` if the client does not wait. The
    /// default asks the machine. Override it for a model whose clients are more or less patient.
    fn call_id(call: &M::Call) -> Option<CallId> {
        M::call_id(call)
    }

    /// The id of the call whose client stops waiting at `event`. The default asks the machine.
    fn finished(event: &M::Event) -> Option<CallId> {
        M::answered(event).map(|(call_id, _)| call_id)
    }

    /// True if `event` refuses a call. In the search, the client then either retries the call,
    /// once, or goes on to its next call. In a [fair suffix](crate::fair_suffix), the run
    /// that checks liveness once faults end, the client retries until the call is accepted.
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

/// The ghost of models whose properties need no history. Their clients wait for no answers.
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
