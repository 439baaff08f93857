//! The history variable of the CAP store: what the properties must remember of a run. A *tag*
//! identifies a version, and orders it among the others.

use quorate_machine::Element;
use quorate_storage::cap::{Call, Effect, Epoch, Event, Refusal, Tag};

use super::properties::{
    EFFECTS_LATER, EPOCH_ONCE, NOT_BACK, READS_NOT_BACK, REFUSED, RETURN_ONCE, RYW,
};
use super::sequential::{Calls, is_sequential};
use crate::prelude::*;
use quorate_checker::histories::{self, OperationId, Register, RegisterCall, RegisterReply};

type Reply = RegisterReply<Option<String>>;

/// Selects what a `History` records. A world records only what its properties need, because each
/// distinct history multiplies its states.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Detail {
    /// Calls and replies, and the latest tag returned.
    Calls,
    /// The latest tag that each node returned, and that each client wrote or read.
    Order,
    /// Calls and replies, and the latest tag that each client wrote.
    Sessions,
}

/// Calls, replies, elections, and the violations that follow from them.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct History {
    detail: Detail,
    calls: Calls,
    /// The client of each call, by the call's number.
    client_of: Map<u32, u64>,
    /// The latest tag that each node returned. With [`Detail::Calls`], only the latest tag overall
    /// is kept, under n0.
    pub(super) returned: Map<NodeId, Tag>,
    /// The latest tag that each client wrote.
    wrote: Map<u64, Tag>,
    /// The latest tag that each client wrote or read.
    met: Map<u64, Tag>,
    /// The epochs in which a leader was elected.
    pub(super) epochs: Vec<Epoch>,
    /// The values of puts that were refused with [`Effect::None`].
    pub(super) refused: Vec<String>,
    /// The nodes that refused a call because they did not reach enough members.
    pub(super) unavailable: NodeSet,
    pub(crate) is_linearizable: bool,
    pub(crate) is_sequential: bool,
    violations: Violations,
}

impl History {
    pub(super) fn new(detail: Detail) -> Self {
        Self {
            detail,
            calls: Calls::default(),
            client_of: Map::new(),
            returned: Map::new(),
            wrote: Map::new(),
            met: Map::new(),
            epochs: Vec::new(),
            refused: Vec::new(),
            unavailable: NodeSet::EMPTY,
            is_linearizable: true,
            is_sequential: true,
            violations: Violations::default(),
        }
    }

    /// True if the events so far have violated the property.
    pub(super) fn violates(&self, property: &'static str) -> bool {
        self.violations.of(property)
    }

    /// True if every client read what it wrote, or something later.
    pub(crate) fn has_read_your_writes(&self) -> bool {
        !self.violates(RYW)
    }

    /// The latest tag returned by any node.
    pub(super) fn latest(&self) -> Tag {
        self.returned.values().max().copied().unwrap_or_default()
    }

    /// True if a get returned a value.
    pub(super) fn saw_a_put(&self) -> bool {
        let operations = self.calls.operations();
        operations
            .iter()
            .any(|one| matches!(one.reply, Some(RegisterReply::Value(Some(_)))))
    }

    fn returns(&mut self, node: NodeId, call_id: CallId, tag: Tag, reply: Reply) {
        let id = operation_id(call_id);
        let client = self.client_of.get(&id.0).copied().unwrap_or_default();
        let is_write = reply == RegisterReply::Done;
        if self.detail != Detail::Calls {
            let stale = !is_write && tag < latest(&self.wrote, &client);
            self.violations.note(stale, RYW);
            if is_write {
                raise(&mut self.wrote, client, tag);
            }
        }
        match self.detail {
            Detail::Calls => raise(&mut self.returned, NodeId(0), tag),
            Detail::Order => {
                let before = latest(&self.returned, &node);
                let stale = !is_write && tag < latest(&self.met, &client);
                self.violations.note(stale, READS_NOT_BACK);
                self.violations
                    .note(is_write && tag <= before, EFFECTS_LATER);
                // A get also returns no value if the latest version is a tombstone, so only replies
                // with a value are checked.
                let is_value = matches!(reply, RegisterReply::Value(Some(_)));
                self.violations.note(is_value && tag < before, NOT_BACK);
                raise(&mut self.returned, node, tag);
                raise(&mut self.met, client, tag);
                return;
            }
            Detail::Sessions => {}
        }
        if let RegisterReply::Value(Some(value)) = &reply {
            self.violations.note(self.refused.contains(value), REFUSED);
        }
        let is_first = self.calls.returned(id, reply).is_ok();
        self.violations.note(!is_first, RETURN_ONCE);
        self.is_linearizable = histories::linearizable(&Register(None), &self.calls).is_ok();
        if self.detail == Detail::Sessions {
            self.is_sequential =
                self.is_linearizable || is_sequential(&self.calls, &self.client_of);
        }
    }

    /// Removes a call that was refused and has no effect.
    fn remove(&mut self, call_id: CallId) {
        let id = operation_id(call_id);
        let mut rest = Calls::default();
        for event in self.calls.events() {
            if event.id() != id {
                let kept = rest.record(event.clone());
                assert!(kept.is_ok(), "a part of a history is one");
            } else if let histories::Event::Called(_, RegisterCall::Put(Some(value))) = event {
                self.refused.push(value.clone());
                self.refused.sort_unstable();
            }
        }
        self.calls = rest;
    }
}

fn latest<K: Element + Ord>(tags: &Map<K, Tag>, of: &K) -> Tag {
    tags.get(of).copied().unwrap_or_default()
}

fn raise<K: Element + Ord>(tags: &mut Map<K, Tag>, of: K, tag: Tag) {
    let tag = tag.max(latest(tags, &of));
    tags.insert(of, tag);
}

fn operation_id(call_id: CallId) -> OperationId {
    OperationId(u32::try_from(call_id).unwrap_or(u32::MAX))
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.detail == Detail::Order {
            write!(f, "latest versions")?;
        } else {
            let not = if self.is_linearizable { "" } else { "not " };
            write!(f, "{} ({not}linearizable", self.calls)?;
            if !self.is_sequential {
                write!(f, ", not sequential")?;
            }
            write!(f, ")")?;
        }
        for (node, tag) in &self.returned {
            match self.detail {
                Detail::Order => write!(f, "; returned by {node}: {tag:?}")?,
                Detail::Calls | Detail::Sessions => write!(f, "; latest tag returned: {tag:?}")?,
            }
        }
        for (client, tag) in &self.wrote {
            write!(f, "; written by client {client}: {tag:?}")?;
        }
        for (client, tag) in &self.met {
            write!(f, "; read or written by client {client}: {tag:?}")?;
        }
        for epoch in &self.epochs {
            write!(f, "; election in epoch {epoch:?}")?;
        }
        for value in &self.refused {
            write!(f, "; {value:?} refused without effect")?;
        }
        if !self.unavailable.is_empty() {
            write!(f, "; unavailable at {}", self.unavailable)?;
        }
        write!(f, "{}", self.violations)
    }
}

impl<M: Machine<Call = Call, Event = Event>> Ghost<M> for History {
    fn call_id(call: &Call) -> Option<CallId> {
        let (Call::Put { call_id, .. }
        | Call::Delete { call_id, .. }
        | Call::Get { call_id, .. }
        | Call::Command { call_id, .. }
        | Call::Apply { call_id, .. }) = call;
        Some(*call_id)
    }

    fn finished(event: &Event) -> Option<CallId> {
        match event {
            Event::Done { call_id, .. }
            | Event::Got { call_id, .. }
            | Event::Replied { call_id, .. }
            | Event::Refused { call_id, .. } => Some(*call_id),
            Event::Elected { .. } => None,
        }
    }

    fn on_call(&mut self, client: usize, _: NodeId, call: &Call) {
        let (call_id, call) = match call {
            Call::Put { call_id, value, .. } => (call_id, RegisterCall::Put(Some(value.clone()))),
            Call::Delete { call_id, .. } => (call_id, RegisterCall::Put(None)),
            Call::Get { call_id, .. } => (call_id, RegisterCall::Get),
            // `request_ids.rs` has a history of its own.
            Call::Command { .. } | Call::Apply { .. } => return,
        };
        let id = operation_id(*call_id);
        if self.detail != Detail::Calls {
            self.client_of.insert(id.0, client as u64);
        }
        if self.detail != Detail::Order {
            let is_first = self.calls.called(id, call).is_ok();
            self.violations.note(!is_first, RETURN_ONCE);
        }
    }

    fn on_event(&mut self, node: NodeId, event: &Event) {
        match event {
            Event::Elected { epoch } => {
                let is_known = self.epochs.contains(epoch);
                self.violations.note(is_known, EPOCH_ONCE);
                if !is_known {
                    self.epochs.push(*epoch);
                    self.epochs.sort_unstable();
                }
            }
            Event::Done { call_id, tag } => {
                self.returns(node, *call_id, *tag, RegisterReply::Done);
            }
            Event::Got {
                call_id,
                tag,
                value,
            } => self.returns(node, *call_id, *tag, RegisterReply::Value(value.clone())),
            Event::Replied { .. } => {}
            Event::Refused {
                call_id,
                refusal,
                effect,
            } => {
                if *refusal == Refusal::Unavailable {
                    self.unavailable.insert(node);
                }
                // A call of unknown outcome stays in the history, and never returns.
                if *effect == Effect::None {
                    self.remove(*call_id);
                }
            }
        }
    }
}
