//! The meaning of the consistent mode's state and messages in the terms of `quorum-register.spec`.
//!
//! Each key is an instance of the specification. Only the numbers of operations are shared: a key
//! sees the operations of other keys as numbers that are skipped.

use std::collections::BTreeSet;

use quorate_checker::refinement::{StateRef, Step};
use quorate_machine::protocol::{Answer, Member, Numbered};
use quorate_machine::{CallId, NodeId, NodeSet};
use quorate_papers::cap_store::{Call, Cap, Key, Message, Operation, Phase, Record};
use quorate_prover::{
    Abstraction, Quorum, Refinement, Trusted, Value, View, encoded, hashed, pair,
};
pub use quorate_specs::QUORUM_REGISTER as SPECIFICATION;

type Replica = Member<Cap>;

/// Returns the check that each step of a node refines the specification.
pub(super) fn refinement() -> Refinement<OneKey> {
    Refinement::new(&SPECIFICATION, |step: &Step<'_, Replica>| {
        let keys = keys(step).into_iter();
        keys.map(|key| OneKey::new(key, step)).collect::<Vec<_>>()
    })
    .allow_untaken_actions()
}

/// The register of one key, during one step of one node.
#[derive(Debug, Hash)]
pub(super) struct OneKey {
    key: Key,
    me: NodeId,
    members: NodeSet,
    /// True if the step's input is for this key. Then so are the answers that the step receives and
    /// sends, which name no key.
    is_addressed: bool,
    /// The client request that begins an operation on this key in the step, with that operation.
    called: Option<(Value, CallId, Call)>,
    /// The operation that the node abandons in this step. The specification has no action for that,
    /// so there the operation stays pending, and never takes another step.
    given_up: Option<u64>,
}

impl OneKey {
    fn new(key: Key, step: &Step<'_, Replica>) -> Self {
        let is_addressed = key_of_input(step) == Some(&key);
        let operation = id_of(step.node, step.after.durable.last_operation);
        let call = step.call.filter(|_| is_addressed);
        let mut answers = step.events.iter();
        let gives_up = answers.any(|Numbered(_, answer)| !matches!(answer, Answer::Reply(_)));
        Self {
            key,
            me: step.node,
            members: step.machine.members,
            is_addressed,
            called: call.map(|Numbered(id, call)| (operation, *id, call.clone())),
            given_up: ended(step).filter(|_| gives_up),
        }
    }
}

impl Abstraction for OneKey {
    type Machine = Replica;

    /// Taken on trust: the abstraction of a step knows only that step's client request, and omits
    /// an operation that the step abandons.
    const TRUSTED: &'static [Trusted] = &[
        Trusted::Name("client_puts"),
        Trusted::Name("client_gets"),
        Trusted::States,
    ];

    fn instance(&self) -> Value {
        hashed(&self.key)
    }

    fn state(&self, state: &StateRef<'_, Replica>, view: &mut View<'_>) {
        let record = state.durable.record(&self.key);
        view.local("tag", tag_of(&record));
        view.local("latest", id_of(self.me, state.durable.last_operation));
        add_record(&record, self.me.into(), view);
        for (number, operation) in pending(state) {
            if *operation.call.key() == self.key && self.given_up != Some(number) {
                add_operation(id_of(self.me, number), operation, view);
            }
        }
    }

    fn message(&self, from: NodeId, to: NodeId, message: &Message, view: &mut View<'_>) {
        if !key_of_request(message).map_or(self.is_addressed, |key| *key == self.key) {
            return;
        }
        match message {
            Message::Query { operation, .. } => view.fact("query", id_of(from, *operation)),
            Message::Answer { operation, record } => {
                view.fact("answer", (from, id_of(to, *operation), tag_of(record)));
                add_record(record, from.into(), view);
            }
            Message::Store {
                operation, record, ..
            } => {
                view.fact("chosen", (id_of(from, *operation), tag_of(record)));
                add_record(record, NodeSet::EMPTY, view);
            }
            Message::Stored { operation } => view.fact("stored", (from, id_of(to, *operation))),
            Message::Spread { record, .. } => add_record(record, from.into(), view),
        }
    }

    fn event(
        &self,
        Numbered(id, answer): &Numbered<Answer<Record>>,
        step: &Step<'_, Replica>,
        view: &mut View<'_>,
    ) {
        let Answer::Reply(record) = answer else {
            return;
        };
        // A reply in a step that concerns no key must be justified by every key, and so violates
        // refinement.
        if !self.is_addressed && key_of_input(step).is_some() {
            return;
        }
        // If no pending operation has ended, the reply is for the one that has just begun.
        let number = ended(step).unwrap_or(step.after.durable.last_operation);
        let new_call = step.call.map(|Numbered(_, call)| call);
        let call = new_call.or_else(|| call_of(&step.before, number));
        let operation = id_of(self.me, number);
        if call.is_some_and(Call::is_write) {
            view.fact("done", (operation, *id));
        } else {
            view.fact("got", (operation, *id, value_of(record.value.as_deref())));
        }
    }

    fn quorum(&self, name: &str, _: &[Value]) -> Option<Quorum> {
        matches!(name, "read_quorum" | "write_quorum")
            .then(|| Quorum::at_least(self.members.majority(), self.members))
    }

    fn relation(&self, name: &str, arguments: &[Value]) -> Option<bool> {
        let asked = match (name, arguments) {
            ("client_puts", &[operation, id, value]) => (operation, id, Some(value)),
            ("client_gets", &[operation, id]) => (operation, id, None),
            _ => return None,
        };
        let called = self
            .called
            .as_ref()
            .map(|(operation, id, call)| (*operation, (*id).into(), written(call)));
        Some(called == Some(asked))
    }

    fn function(&self, name: &str, arguments: &[Value]) -> Option<Value> {
        match (name, arguments) {
            ("nothing", []) => Some(value_of(None)),
            // These two undo `id_of` and `tag_of`.
            ("coordinator", [operation]) => Some(operation >> 64),
            ("writer", [tag]) => Some(tag & Value::from(u64::MAX)),
            _ => None,
        }
    }
}

fn add_operation(id: Value, operation: &Operation, view: &mut View<'_>) {
    view.local("pending", id);
    view.fact("called", (id, operation.id));
    match written(&operation.call) {
        Some(value) => view.fact("put", (id, value)),
        None => view.fact("get", id),
    }
    let tag = tag_of(&operation.record);
    match operation.phase {
        Phase::Query(answered) => {
            view.local("querying", id);
            view.fact("query", id);
            for node in answered {
                view.fact("answer", (node, id, tag));
            }
            add_record(&operation.record, operation.holders, view);
        }
        Phase::Store => {
            view.fact("chosen", (id, tag));
            for node in operation.holders {
                view.fact("stored", (node, id));
            }
            add_record(&operation.record, NodeSet::EMPTY, view);
        }
    }
}

/// Adds that the record exists, and that the `holders` have it or a newer one on disk.
fn add_record(record: &Record, holders: NodeSet, view: &mut View<'_>) {
    let tag = tag_of(record);
    view.fact("version", (tag, value_of(record.value.as_deref())));
    // Nobody has to store the record of a key that was never written.
    if tag != 0 {
        for holder in holders {
            view.fact("holds", (holder, tag));
        }
    }
}

fn tag_of(record: &Record) -> Value {
    let Record { time, writer, .. } = record;
    let tag = format_args!("(time={time}, writer={writer})");
    encoded("tag", pair(*time, writer.0), &tag)
}

fn value_of(value: Option<&str>) -> Value {
    hashed(&value)
}

/// The value that a client request writes. To the specification, a delete is a put of `nothing`.
fn written(call: &Call) -> Option<Value> {
    match call {
        Call::Get(_) => None,
        Call::Put(_, value) => Some(value_of(Some(value))),
        Call::Delete(_) => Some(value_of(None)),
    }
}

/// The id of a node's operation. Before its first operation, every node's `latest` is 0.
fn id_of(coordinator: NodeId, number: u64) -> Value {
    match number {
        0 => 0,
        _ => encoded("operation", pair(coordinator.0, number), &number),
    }
}

fn pending<'a>(
    state: &StateRef<'a, Replica>,
) -> impl Iterator<Item = (u64, &'a Operation)> + use<'a> {
    let all = state
        .volatile
        .into_iter()
        .flat_map(|volatile| &volatile.pending);
    all.map(|(number, operation)| (*number, operation))
}

fn call_of<'a>(state: &StateRef<'a, Replica>, number: u64) -> Option<&'a Call> {
    Some(&state.volatile?.pending.get(&number)?.call)
}

/// The operation that stops being pending in the step.
fn ended(step: &Step<'_, Replica>) -> Option<u64> {
    let mut numbers = pending(&step.before).map(|(number, _)| number);
    numbers.find(|number| call_of(&step.after, *number).is_none())
}

fn key_of_request(message: &Message) -> Option<&Key> {
    match message {
        Message::Query { key, .. } | Message::Store { key, .. } | Message::Spread { key, .. } => {
            Some(key)
        }
        Message::Answer { .. } | Message::Stored { .. } => None,
    }
}

/// The key of the step's client request or message. An answer is for the key of its pending
/// operation.
fn key_of_input<'a>(step: &Step<'a, Replica>) -> Option<&'a Key> {
    if let Some(Numbered(_, call)) = step.call {
        return Some(call.key());
    }
    match step.received?.1 {
        Message::Answer { operation, .. } | Message::Stored { operation } => {
            call_of(&step.before, *operation).map(Call::key)
        }
        request @ (Message::Query { .. } | Message::Store { .. } | Message::Spread { .. }) => {
            key_of_request(request)
        }
    }
}

/// Every key that occurs in the step.
fn keys(step: &Step<'_, Replica>) -> BTreeSet<Key> {
    let mut keys = BTreeSet::from_iter(key_of_input(step));
    keys.extend(
        step.sent
            .iter()
            .filter_map(|(_, message)| key_of_request(message)),
    );
    for state in [&step.before, &step.after] {
        keys.extend(state.durable.records.keys());
        keys.extend(pending(state).map(|(_, operation)| operation.call.key()));
    }
    // A step without a key, such as a first boot, must still reuse no number and make up no reply.
    if keys.is_empty() {
        return BTreeSet::from([Key::new()]);
    }
    keys.into_iter().cloned().collect()
}
