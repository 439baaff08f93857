//! The history of the clients' calls and their answers, as the ghost (history variable) of a model.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{Hash, Hasher};

use quorate_linearizability::{Event, History, Operation, OperationId};
use quorate_machine::protocol::{self, Answer};
use quorate_machine::{CallId, Machine, NodeId, Value};

use crate::properties::explanation::Evidence;
use crate::states::ghost::Ghost;
use crate::values::permutation::Permutation;

/// A ghost that is the history of the clients' calls, to which the property
/// `linearizable` applies.
pub trait OfCalls {
    /// A call, as the history records it.
    type Call: Value;
    /// The reply to a call.
    type Reply: Value;

    /// The calls and their answers.
    fn calls(&self) -> &CallHistory<Self::Call, Self::Reply>;

    /// The id of the call that an operation of the history stands for.
    fn id_of(operation: OperationId) -> CallId;
}

impl<C: Value, R: Value> OfCalls for CallHistory<C, R> {
    type Call = C;
    type Reply = R;

    fn calls(&self) -> &Self {
        self
    }

    fn id_of(operation: OperationId) -> CallId {
        CallId::from(operation.0) + 1
    }
}

/// All calls of type `C`, and their answers with replies of type `R`, in their order.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct CallHistory<C, R> {
    history: History<C, Answer<R>>,
    /// The unanswered calls, sorted by id, each with the node that was called. The node is `None`
    /// if it has crashed since the call.
    open: Vec<(CallId, Option<NodeId>)>,
    has_stray_answer: bool,
    callers: Callers,
}

/// The origin of each call, if a model has asked for it.
#[derive(Clone, PartialEq, Eq, Hash)]
enum Callers {
    Unrecorded,
    Clients(BTreeMap<OperationId, usize>),
    Nodes(BTreeMap<OperationId, NodeId>),
}

impl<C, R> Default for CallHistory<C, R> {
    fn default() -> Self {
        Self {
            history: History::default(),
            open: Vec::new(),
            has_stray_answer: false,
            callers: Callers::Unrecorded,
        }
    }
}

impl<C: Value, R: Value> CallHistory<C, R> {
    /// The calls that were not refused, with their replies so far. A call whose outcome is unknown
    /// stays without a reply: it may take effect at any later time, or never.
    pub fn operations(&self) -> Vec<Operation<'_, C, R>> {
        let all = self.history.operations().into_iter();
        let accepted = all.filter_map(|one| {
            let reply = match one.reply {
                Some(Answer::Refused) => return None,
                Some(Answer::Reply(reply)) => Some(reply),
                Some(Answer::Unknown) | None => None,
            };
            Some(Operation::new(
                one.id,
                (one.called_at, one.call),
                one.returned_at.zip(reply),
            ))
        });
        accepted.collect()
    }

    /// Records from now on which client makes each call. Pass this to the model's `with_ghost`,
    /// for a property about the calls of one client. The id of a call does not tell its client,
    /// once a simulation generates or repeats calls. A playground has further clients, whose
    /// indices follow those of the scripts.
    pub fn record_clients(&mut self) {
        self.callers = Callers::Clients(BTreeMap::new());
    }

    /// As [`CallHistory::record_clients`], but records the node that is called, and not the client.
    pub fn record_nodes(&mut self) {
        self.callers = Callers::Nodes(BTreeMap::new());
    }

    /// The index of the client that has made an operation, if that [was recorded][record].
    ///
    /// [record]: CallHistory::record_clients
    pub fn client_of(&self, operation: OperationId) -> Option<usize> {
        match &self.callers {
            Callers::Clients(clients) => clients.get(&operation).copied(),
            Callers::Unrecorded | Callers::Nodes(_) => None,
        }
    }

    /// The node at which an operation was called, if that [was recorded][record].
    ///
    /// [record]: CallHistory::record_nodes
    pub fn node_of(&self, operation: OperationId) -> Option<NodeId> {
        match &self.callers {
            Callers::Nodes(nodes) => nodes.get(&operation).copied(),
            Callers::Unrecorded | Callers::Clients(_) => None,
        }
    }

    /// True if the call with this id has had a reply.
    pub fn has_reply(&self, id: CallId) -> bool {
        let mut events = self.history.events().iter();
        let id = operation_id(id);
        events.any(|event| matches!(event, Event::Returned(of, Answer::Reply(_)) if *of == id))
    }

    /// The condition that each call returns at most once, at its own node.
    ///
    /// # Errors
    ///
    /// If a call was answered twice, or by a node that was not called.
    pub fn require_single_answers(&self) -> Result<(), Evidence> {
        crate::require!(
            !self.has_stray_answer,
            "A node answers a call that it has answered before, or has never received."
        )
    }

    /// Records that a client calls `node`. Ids count from 1.
    pub(super) fn record_call(&mut self, client: usize, node: NodeId, id: CallId, call: C) {
        let operation = operation_id(id);
        match &mut self.callers {
            Callers::Unrecorded => {}
            Callers::Clients(clients) => _ = clients.insert(operation, client),
            Callers::Nodes(nodes) => _ = nodes.insert(operation, node),
        }
        self.open.push((id, Some(node)));
        self.open.sort_unstable();
        if self
            .history
            .record(Event::Called(operation, call.clone()))
            .is_ok()
        {
            return;
        }
        let before = std::mem::take(&mut self.history);
        // A call is retried under the same id. An earlier attempt that was refused is removed from
        // the history. One whose outcome is unknown may yet take effect, so it stays under another
        // id. Only the new client of `tolerates` retries such a call, and no scripted call follows
        // it, so any id that is free now stays free.
        let is_unknown = before
            .events()
            .contains(&Event::Returned(operation, Answer::Unknown));
        let is_free = |id: &OperationId| before.events().iter().all(|event| event.id() != *id);
        let spare = is_unknown.then(|| (0..u32::MAX).map(OperationId).find(is_free));
        let others = before.events().iter().filter_map(|event| match event {
            _ if event.id() != operation => Some(event.clone()),
            Event::Called(_, call) => Some(Event::Called(spare??, call.clone())),
            Event::Returned(_, answer) => Some(Event::Returned(spare??, answer.clone())),
        });
        for event in others.chain([Event::Called(operation, call)]) {
            self.history
                .record(event)
                .expect("each call has an id of its own");
        }
    }

    /// Records that `node` answers the call with this id.
    pub(super) fn record_answer(&mut self, node: NodeId, id: CallId, answer: Answer<R>) {
        if let Ok(at) = self.open.binary_search(&(id, Some(node))) {
            self.open.remove(at);
            let returned = self.history.returned(operation_id(id), answer);
            returned.expect("an open call has not returned");
        } else {
            // An answer to a call whose node has crashed is ignored, since no client waits for it.
            // Any other unexpected answer violates `RETURNS_ONCE`.
            self.has_stray_answer |= !self.open.contains(&(id, None));
        }
    }

    /// Records that `node` crashes, so that nobody waits for its answers any longer.
    pub(super) fn record_crash(&mut self, node: NodeId) {
        for (_, called) in &mut self.open {
            called.take_if(|called| *called == node);
        }
    }

    pub(super) fn with_nodes_permuted(&self, permutation: &Permutation) -> Self {
        let mut calls = self.clone();
        for (_, called) in &mut calls.open {
            *called = called.map(|node| permutation.node(node));
        }
        if let Callers::Nodes(nodes) = &mut calls.callers {
            for node in nodes.values_mut() {
                *node = permutation.node(*node);
            }
        }
        // A reply may name a node, such as the leader. The calls come from fixed scripts.
        calls.history = History::default();
        for mut event in self.history.events().iter().cloned() {
            if let Event::Returned(_, Answer::Reply(reply)) = &mut event {
                *reply = permutation.value(reply);
            }
            let recorded = calls.history.record(event);
            recorded.expect("the events were recorded in this order before");
        }
        calls
    }
}

impl<C: fmt::Debug, R: fmt::Debug> fmt::Debug for CallHistory<C, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.history.fmt(f)
    }
}

fn operation_id(id: CallId) -> OperationId {
    OperationId(u32::try_from(id.saturating_sub(1)).unwrap_or(u32::MAX))
}

/// The ghost of a machine that is no `Protocol`, but says by [`protocol::Calls`] which event
/// answers which call. The history has each call as the machine gets it, with its id.
pub struct HistoryOf<M: protocol::Calls>(CallHistory<M::Call, M::Reply>);

impl<M: protocol::Calls<Reply: Value>> OfCalls for HistoryOf<M> {
    type Call = M::Call;
    type Reply = M::Reply;

    fn calls(&self) -> &CallHistory<M::Call, M::Reply> {
        &self.0
    }

    fn id_of(operation: OperationId) -> CallId {
        operation.0.into()
    }
}

/// `N` is `M`, or a machine around it. Its ids may begin at 0, so each is recorded as the next one.
impl<M, N> Ghost<N> for HistoryOf<M>
where
    M: protocol::Calls<Reply: Value>,
    N: Machine<Call = M::Call, Event = M::Event>,
{
    fn on_call(&mut self, client: usize, node: NodeId, call: &M::Call) {
        if let Some(id) = M::call_id(call) {
            assert!(id < u32::MAX.into(), "number the calls of a model from 0");
            self.0.record_call(client, node, id + 1, call.clone());
        }
    }

    fn on_event(&mut self, node: NodeId, event: &M::Event) {
        if let Some((id, _)) = M::answered(event) {
            self.0
                .record_answer(node, id.saturating_add(1), M::answer(event.clone()));
        }
    }

    fn on_crash(&mut self, node: NodeId) {
        self.0.record_crash(node);
    }

    fn permuted(&self, permutation: &Permutation) -> Self {
        Self(self.0.with_nodes_permuted(permutation))
    }
}

// A derive would ask these of `M`, and not of its calls and replies.
impl<M: protocol::Calls> Default for HistoryOf<M> {
    fn default() -> Self {
        Self(CallHistory::default())
    }
}

impl<M: protocol::Calls<Reply: Value>> Clone for HistoryOf<M> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<M: protocol::Calls<Reply: Value>> PartialEq for HistoryOf<M> {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

impl<M: protocol::Calls<Reply: Value>> Eq for HistoryOf<M> {}

impl<M: protocol::Calls<Reply: Value>> Hash for HistoryOf<M> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.hash(state);
    }
}

impl<M: protocol::Calls<Reply: Value>> fmt::Debug for HistoryOf<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
