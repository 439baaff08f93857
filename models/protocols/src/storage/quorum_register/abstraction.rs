//! The refinement mapping: the meaning of the register's states, messages and replies in the terms
//! of `quorum-register.spec`.
//!
//! Each key is an instance of the specification. Only the ids of operations are shared: a key sees
//! the operations of other keys as ids that are skipped.

use std::collections::BTreeSet;

use quorate_checker::refinement::{StateRef, Step};
use quorate_machine::{CallId, NodeId, NodeSet, Quorums};
use quorate_protocols::storage::quorum_register::{
    Call, Event, Goal, Message, Operation, Pending, Phase, Register, Tag, Version, Volatile,
};
use quorate_prover::{
    Abstraction, Quorum, Refinement, Trusted, Value, View, auxiliary, encoded, hashed, pair,
};
pub use quorate_specs::QUORUM_REGISTER as SPECIFICATION;

/// The number of ids of operations that each incarnation of a node may use.
const IDS_PER_BOOT: u64 = 1_000_000_000_000;

/// Checks that [`Register`] refines [`SPECIFICATION`], for any members, quorum sizes and keys. A
/// register with regular reads is not linearizable, and does not refine it.
pub fn refinement() -> Refinement<OneKey> {
    Refinement::new(&SPECIFICATION, |step: &Step<'_, Register>| {
        let keys = keys(step).into_iter();
        keys.map(|key| OneKey::new(key, step)).collect::<Vec<_>>()
    })
    .allow_untaken_actions()
}

/// The register of one key, during one step of one node.
#[derive(Hash)]
pub struct OneKey {
    key: String,
    me: NodeId,
    quorums: Quorums,
    /// The client request that the step accepts, if it is for this key. The specification is told
    /// of no other request, so an operation can begin only in the step of its request.
    accepted: Option<Accepted>,
    /// The reply that the step receives, with its sender, unless it is for a pending operation of
    /// this key. A reply does not name its key, and says nothing about any other.
    foreign_reply: Option<(NodeId, Message)>,
}

#[derive(Hash)]
struct Accepted {
    operation: Value,
    call_id: CallId,
    /// The value of a put, or `None` for a get.
    value: Option<Value>,
}

impl OneKey {
    fn new(key: String, step: &Step<'_, Register>) -> Self {
        let is_refused = step
            .events
            .iter()
            .any(|event| matches!(event, Event::Refused { .. }));
        let call = step
            .call
            .filter(|call| key_of_call(call) == key && !is_refused);
        let accepted = call.map(|call| {
            let (call_id, value) = match call {
                Call::Put { call_id, value, .. } => (*call_id, Some(value_of(Some(value)))),
                Call::Get { call_id, .. } => (*call_id, None),
            };
            Accepted {
                operation: latest(step.node, &step.after),
                call_id,
                value,
            }
        });
        let foreign_reply = step.received.filter(|(_, message)| {
            key_of_request(message).is_none() && key_of_reply(message, &step.before) != Some(&key)
        });
        Self {
            me: step.node,
            quorums: step.machine.quorums,
            accepted,
            foreign_reply: foreign_reply.map(|(from, message)| (from, message.clone())),
            key,
        }
    }
}

impl Abstraction for OneKey {
    type Machine = Register;

    /// A step knows only its own client request.
    const TRUSTED: &'static [Trusted] =
        &[Trusted::Name("client_puts"), Trusted::Name("client_gets")];

    fn instance(&self) -> Value {
        hashed(&self.key)
    }

    fn state(&self, state: &StateRef<'_, Register>, view: &mut View<'_>) {
        let version = state.durable.version(&self.key);
        view.local("tag", tag_of(version.tag));
        view.local("latest", latest(self.me, state));
        add_version(&version, self.me.into(), view);
        let all = state
            .volatile
            .iter()
            .flat_map(|volatile| volatile.pending.iter());
        for (number, pending) in all.filter(|(_, pending)| pending.key == self.key) {
            add_pending(id_of_own(self.me, state, *number), pending, view);
        }
    }

    fn message(&self, from: NodeId, to: NodeId, message: &Message, view: &mut View<'_>) {
        let is_foreign = match key_of_request(message) {
            Some(key) => key != self.key,
            None => self
                .foreign_reply
                .as_ref()
                .is_some_and(|(sender, reply)| *sender == from && reply == message),
        };
        if is_foreign {
            return;
        }
        match message {
            Message::Query { operation, .. } => view.fact("query", id_of(from, *operation)),
            Message::Answer { operation, version } => {
                view.fact("answer", (from, id_of(to, *operation), tag_of(version.tag)));
                add_version(version, from.into(), view);
            }
            Message::Store {
                operation, version, ..
            } => {
                view.fact("chosen", (id_of(from, *operation), tag_of(version.tag)));
                add_version(version, NodeSet::EMPTY, view);
            }
            Message::Stored { operation } => view.fact("stored", (from, id_of(to, *operation))),
        }
    }

    fn event(&self, event: &Event, step: &Step<'_, Register>, view: &mut View<'_>) {
        match event {
            Event::Done { call_id } => view.fact("done", (finished(step), *call_id)),
            Event::Got { call_id, value } => {
                let value = value_of(value.as_deref());
                view.fact("got", (finished(step), *call_id, value));
            }
            Event::Refused { .. } => {}
        }
    }

    fn quorum(&self, name: &str, _: &[Value]) -> Option<Quorum> {
        let is_enough = match name {
            "read_quorum" => Quorums::can_read,
            "write_quorum" => Quorums::can_write,
            _ => return None,
        };
        // The threshold is the number of members at which the real code is first satisfied.
        let members = self.quorums.members();
        let mut counted = NodeSet::EMPTY;
        for member in members {
            if !is_enough(&self.quorums, counted) {
                counted.insert(member);
            }
        }
        Some(Quorum::at_least(counted.len(), members))
    }

    fn relation(&self, name: &str, arguments: &[Value]) -> Option<bool> {
        let (operation, call_id, value) = match (name, arguments) {
            ("client_puts", &[operation, call_id, value]) => (operation, call_id, Some(value)),
            ("client_gets", &[operation, call_id]) => (operation, call_id, None),
            _ => return None,
        };
        Some(self.accepted.as_ref().is_some_and(|accepted| {
            accepted.operation == operation
                && Value::from(accepted.call_id) == call_id
                && accepted.value == value
        }))
    }

    fn function(&self, name: &str, arguments: &[Value]) -> Option<Value> {
        match (name, arguments) {
            ("nothing", []) => Some(value_of(None)),
            // These two undo `id_of` and `tag_of`.
            ("coordinator", [operation]) => Some(operation >> 64),
            ("writer", [tag]) => Some((tag & Value::from(u64::MAX)).wrapping_sub(1)),
            _ => None,
        }
    }
}

fn add_pending(id: Value, pending: &Pending, view: &mut View<'_>) {
    view.local("pending", id);
    view.fact("called", (id, pending.call_id));
    match &pending.goal {
        Goal::Put(value) => view.fact("put", (id, value_of(Some(value)))),
        Goal::Get => view.fact("get", id),
    }
    let tag = tag_of(pending.version.tag);
    match pending.phase {
        Phase::Query { answered, holders } => {
            view.local("querying", id);
            view.fact("query", id);
            for member in answered {
                view.fact("answer", (member, id, tag));
            }
            add_version(&pending.version, holders, view);
        }
        Phase::Store { stored } => {
            view.fact("chosen", (id, tag));
            for member in stored {
                view.fact("stored", (member, id));
            }
            add_version(&pending.version, NodeSet::EMPTY, view);
        }
    }
}

/// Adds that the version exists, and that the `holders` have it or a newer one on disk.
fn add_version(version: &Version, holders: NodeSet, view: &mut View<'_>) {
    let tag = tag_of(version.tag);
    view.fact("version", (tag, value_of(version.value.as_deref())));
    // Nobody has to store the initial version.
    if tag != 0 {
        for holder in holders {
            view.fact("holds", (holder, tag));
        }
    }
}

fn tag_of(tag: Tag) -> Value {
    let writer = tag.writer.map_or(0, |writer| writer.0 + 1);
    encoded("tag", pair(tag.number, writer), &tag)
}

fn value_of(value: Option<&str>) -> Value {
    hashed(&value)
}

/// The value of an operation. Those of one coordinator grow in the order in which they begin.
pub(crate) fn id_of(coordinator: NodeId, operation: Operation) -> Value {
    let first = operation.incarnation * IDS_PER_BOOT + 1;
    let value = pair(coordinator.0, first + operation.number);
    encoded("operation", value, &operation)
}

fn id_of_own(me: NodeId, state: &StateRef<'_, Register>, number: u64) -> Value {
    let operation = Operation {
        incarnation: state.durable.incarnation,
        number,
    };
    id_of(me, operation)
}

/// The last id that the node has used up. A crash uses up all ids of its incarnation.
/// `next` is the number of its next operation, or `None` if it is down.
pub(crate) fn last_used_id(me: NodeId, incarnation: u64, next: Option<u64>) -> Value {
    if incarnation == 0 && next.is_none() {
        return 0;
    }
    let used = incarnation * IDS_PER_BOOT + next.unwrap_or(IDS_PER_BOOT);
    auxiliary("operation", pair(me.0, used))
}

fn latest(me: NodeId, state: &StateRef<'_, Register>) -> Value {
    let next = state.volatile.map(|volatile| volatile.next);
    last_used_id(me, state.durable.incarnation, next)
}

/// The operation to which the step replies: the one that stops being pending, or else the one that
/// has just begun. The specification checks that it is the operation of the reply's client request.
fn finished(step: &Step<'_, Register>) -> Value {
    let ends = step.before.volatile.zip(step.after.volatile);
    match ends.and_then(|(before, after)| after.pending.removed_since(&before.pending).next()) {
        Some(number) => id_of_own(step.node, &step.before, *number),
        None => latest(step.node, &step.after),
    }
}

fn key_of_call(call: &Call) -> &str {
    let (Call::Put { key, .. } | Call::Get { key, .. }) = call;
    key
}

fn key_of_request(message: &Message) -> Option<&str> {
    match message {
        Message::Query { key, .. } | Message::Store { key, .. } => Some(key),
        Message::Answer { .. } | Message::Stored { .. } => None,
    }
}

/// The key of the pending operation that a reply is for, at the node that receives the reply.
fn key_of_reply<'a>(message: &Message, state: &StateRef<'a, Register>) -> Option<&'a str> {
    let (Message::Answer { operation, .. } | Message::Stored { operation }) = message else {
        return None;
    };
    let pending = state.volatile?.pending.get(&operation.number)?;
    (operation.incarnation == state.durable.incarnation).then_some(&pending.key)
}

/// The keys that the step's input or its requests name, and those whose state the step changes.
/// Each of them must justify all replies that the step sends or emits.
fn keys(step: &Step<'_, Register>) -> BTreeSet<String> {
    let mut keys = BTreeSet::from_iter(step.call.map(key_of_call));
    let messages = step.received.iter().chain(&step.sent);
    keys.extend(messages.filter_map(|(_, message)| key_of_request(message)));

    let (before, after) = (&step.before.durable.versions, &step.after.durable.versions);
    keys.extend(after.changed_since(before).map(|(key, _)| key.as_str()));
    keys.extend(after.removed_since(before).map(String::as_str));

    let down = Volatile::default();
    let before = &step.before.volatile.unwrap_or(&down).pending;
    let after = &step.after.volatile.unwrap_or(&down).pending;
    let changed = after.changed_since(before).map(|(number, _)| number);
    for number in changed.chain(after.removed_since(before)) {
        let ends = before.get(number).into_iter().chain(after.get(number));
        keys.extend(ends.map(|pending| pending.key.as_str()));
    }
    // A step that concerns no key, such as a boot, must still reuse no id and make up no reply.
    if keys.is_empty() {
        keys.insert("");
    }
    keys.into_iter().map(str::to_owned).collect()
}
