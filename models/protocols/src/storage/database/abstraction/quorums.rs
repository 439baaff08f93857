//! The meaning of quorum reads and writes (those outside transactions) in the terms of
//! `quorums.spec`.
//!
//! Each key is one instance of the specification. A key sees the operations on other keys as ids
//! that are skipped, and their stamps as ticks of the clock.

use std::collections::BTreeSet;
use std::hash::{Hash, Hasher};
use std::marker::PhantomData;

use quorate_checker::refinement::{StateRef, Step};
use quorate_machine::{CallId, NodeId};
use quorate_protocols::storage::database::{
    Call, Cell, Database, Event, Key, Level, Message, OperationId, Pending, Task,
};
use quorate_prover::{Abstraction, Quorum, Refinement, Trusted, Value, View, encoded, hashed};
pub use quorate_specs::QUORUMS;

use super::instances::{concerned, differences, of_database, operation_id};
use super::{HasDatabase, OneKey, add_as_of, clock, content, owner, stamp};
use crate::storage::database::answered_call;
use crate::storage::quorum_register::abstraction::{id_of, last_used_id};

/// All levels. The value of a level in the specification is its position here.
const LEVELS: [Level; 4] = [Level::One, Level::Two, Level::Quorum, Level::All];

/// The refinement check for a database in which the last write wins, and whose quorums are strict.
/// It checks a node only until that node learns of a change of the ring.
pub(crate) fn refinement<M: HasDatabase>() -> Refinement<PlainKey<M>> {
    Refinement::new(&QUORUMS, of_step).allow_untaken_actions()
}

/// Returns one abstraction for each key that the step mentions or changes, and one for the
/// remaining keys of each group of replicas that it concerns.
pub(crate) fn of_step<M: HasDatabase>(step: &Step<'_, M>) -> Vec<PlainKey<M>> {
    let machine = PhantomData;
    let instances = of_database(step).map(|step| instances(&step));
    instances
        .into_iter()
        .flatten()
        .map(|instance| PlainKey { instance, machine })
        .collect()
}

/// The abstraction of one key, in one step of one node.
pub(crate) struct PlainKey<M> {
    instance: Instance,
    machine: PhantomData<M>,
}

/// The part of a [`PlainKey`] that does not depend on the machine.
struct Instance {
    key: OneKey,
    /// The client's request for this key that the step takes, begins again or answers. The
    /// specification is told of no other, so no operation can begin without a client request.
    request: Option<Request>,
}

#[derive(Clone, Copy, Hash)]
struct Request {
    operation: Value,
    level: Value,
    /// The value of a write, or `None` for a read.
    written: Option<Value>,
}

/// The other fields only decide what the views contain.
impl<M> Hash for PlainKey<M> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (self.instance.key.replicas, self.instance.request).hash(hasher);
    }
}

/// A client's read or write, with all of its keys.
struct Access<'a> {
    call_id: CallId,
    operation: Value,
    level: Level,
    /// Each key with the value that is written to it, or with `None` if it is read.
    keys: Vec<(&'a Key, Option<Value>)>,
}

fn value_of(level: Level) -> Value {
    let position = LEVELS.iter().position(|other| *other == level);
    let position = position.expect("all levels are listed");
    encoded("level", position as Value, &level)
}

fn level_of(value: Value) -> Option<Level> {
    LEVELS.get(usize::try_from(value).ok()?).copied()
}

fn latest(me: NodeId, state: &StateRef<'_, Database>) -> Value {
    let next = state.volatile.map(|volatile| volatile.next);
    last_used_id(me, state.durable.incarnation, next)
}

/// The keys of a read or a write, as in [`Access`].
fn keys_of(task: &Task) -> Vec<(&Key, Option<Value>)> {
    let written = |cell: &Cell| {
        cell.version()
            .map(|version| content(version.value.as_ref(), None))
    };
    match task {
        Task::Write(write) => {
            let cells = write.writes.iter();
            cells.map(|(key, cell)| (key, written(cell))).collect()
        }
        Task::Read(read) => vec![(&read.key, None)],
        Task::Repair(repair) => vec![(&repair.key, None)],
        Task::Transact(_) => Vec::new(),
    }
}

/// The read or write that the step takes from a client, begins again, or answers.
fn access<'a>(step: &Step<'a, Database>) -> Option<Access<'a>> {
    let (before, after) = step.before.volatile.zip(step.after.volatile)?;
    let begun = (before.next != after.next).then(|| latest(step.node, &step.after));
    let (call_id, level, keys) = match step.call {
        Some(Call::Write {
            call_id,
            writes,
            level,
            ..
        }) => {
            let written = |value: &Option<String>| Some(content(value.as_ref(), None));
            let keys = writes.iter().map(|(key, value)| (key, written(value)));
            (*call_id, *level, keys.collect())
        }
        Some(Call::Read {
            call_id,
            key,
            level,
        }) => (*call_id, *level, vec![(key, None)]),
        Some(Call::Transact { .. } | Call::Suspect { .. }) => return None,
        None => {
            let is_answered = |call_id| {
                step.events
                    .iter()
                    .any(|event| answered_call(event) == call_id)
            };
            let (number, pending) = before.pending.iter().find(|(number, pending)| {
                is_answered(pending.call_id) || !after.pending.contains_key(*number)
            })?;
            let own = id_of(step.node, operation_id(&step.before, *number));
            return Some(Access {
                call_id: pending.call_id,
                operation: begun.unwrap_or(own),
                level: pending.level,
                keys: keys_of(&pending.task),
            });
        }
    };
    Some(Access {
        call_id,
        operation: begun?,
        level,
        keys,
    })
}

fn instances(step: &Step<'_, Database>) -> Vec<Instance> {
    let access = access(step);
    let is_success = |event: &Event| matches!(event, Event::Wrote { .. } | Event::Read { .. });
    let is_requested =
        |event| access.as_ref().map(|access| access.call_id) == Some(answered_call(event));
    assert!(
        step.events
            .iter()
            .all(|event| !is_success(event) || is_requested(event)),
        "a reply answers no call that is under way"
    );
    let placement = &step.machine.placement;
    let (mut names, mut groups) = concerned(step);
    names.extend(written_keys(step));
    names.extend(
        access
            .iter()
            .flat_map(|access| &access.keys)
            .map(|(key, _)| *key),
    );
    if groups.is_empty() {
        groups.insert(placement.replicas(""));
    }
    let named = |name: &Key| Instance {
        key: OneKey {
            name: Some(name.clone()),
            operations: operations(step, name),
            ..OneKey::unnamed(step.node, placement.replicas(name))
        },
        request: access.as_ref().and_then(|access| {
            let (_, written) = access.keys.iter().find(|(key, _)| *key == name)?;
            Some(Request {
                operation: access.operation,
                level: value_of(access.level),
                written: *written,
            })
        }),
    };
    let mut instances: Vec<Instance> = names.into_iter().map(named).collect();
    // An answer that matches no request could concern any key, so it must still be checked.
    let is_stray = |answer: &_| {
        instances
            .iter()
            .all(|instance| !instance.key.operations.contains(answer))
    };
    let strays: Vec<_> = step
        .sent
        .iter()
        .filter_map(|(to, message)| Some((*to, answered_in(message)?)))
        .filter(is_stray)
        .collect();
    instances.extend(groups.into_iter().map(|group| Instance {
        key: OneKey {
            operations: strays.clone(),
            ..OneKey::unnamed(step.node, group)
        },
        request: None,
    }));
    instances
}

/// The keys of the hints and of the operations that the step changes.
fn written_keys<'a>(step: &Step<'a, Database>) -> BTreeSet<&'a Key> {
    let mut keys = BTreeSet::new();
    let (before, after) = (&step.before.durable.hints, &step.after.durable.hints);
    for (_, hint) in after.changed_since(before) {
        keys.extend(hint.writes.iter().map(|(key, _)| key));
    }
    if let Some((before, after)) = step.before.volatile.zip(step.after.volatile) {
        let changed = differences(&before.pending, &after.pending);
        for pending in changed.filter_map(|number| after.pending.get(number)) {
            keys.extend(keys_of(&pending.task).into_iter().map(|(key, _)| key));
        }
    }
    keys
}

fn answered_in(message: &Message) -> Option<OperationId> {
    let (Message::Written { operation } | Message::Data { operation, .. }) = message else {
        return None;
    };
    Some(*operation)
}

/// The operation on a key, with its coordinator, whose answer the step may send or has received.
fn operations(step: &Step<'_, Database>, name: &Key) -> Vec<(NodeId, OperationId)> {
    let Some((from, message)) = step.received else {
        return Vec::new();
    };
    let is_own = |operation: &OperationId| {
        let pending = step
            .before
            .volatile
            .and_then(|volatile| volatile.pending.get(&operation.number));
        // A replica of one key of a batch says nothing of the others.
        operation.incarnation == step.before.durable.incarnation
            && step.machine.placement.replicas(name).contains(from)
            && pending
                .is_some_and(|pending| keys_of(&pending.task).iter().any(|(key, _)| *key == name))
    };
    if let Message::Read { operation, key } = message
        && key == name
    {
        return vec![(from, *operation)];
    }
    if let Message::Write {
        operation, writes, ..
    } = message
        && writes.iter().any(|(key, _)| key == name)
    {
        return vec![(from, *operation)];
    }
    let own = answered_in(message).filter(is_own);
    own.map(|operation| (step.node, operation))
        .into_iter()
        .collect()
}

/// Adds that an operation writes this cell, or has found it.
fn add_chosen(operation: Value, cell: &Cell, view: &mut View<'_>) {
    view.fact("chosen", (operation, stamp(cell.stamp())));
    add_as_of(cell.version(), None, view);
}

impl Instance {
    fn state(&self, state: &StateRef<'_, Database>, view: &mut View<'_>) {
        let me = self.key.me;
        view.local("latest", latest(me, state));
        view.local("clock", clock(me, state.durable));
        self.key.add_replica(state.durable, view);
        self.key.add_collection(state, view);
        for (operation, hint) in &state.durable.hints {
            if let Some(cell) = self.key.find(&hint.writes) {
                add_chosen(id_of(me, *operation), cell, view);
            }
        }
        for (number, pending) in state.volatile.iter().flat_map(|volatile| &volatile.pending) {
            self.add_pending(id_of(me, operation_id(state, *number)), pending, view);
        }
    }

    fn add_pending(&self, operation: Value, pending: &Pending, view: &mut View<'_>) {
        let level = value_of(pending.level);
        match &pending.task {
            Task::Write(write) => {
                let Some(cell) = self.key.find(&write.writes) else {
                    return;
                };
                view.fact("writes", (operation, level));
                add_chosen(operation, cell, view);
                // The other nodes have stored other keys of a batch.
                for replica in write.stored.intersection(self.key.replicas) {
                    view.fact("stored", (replica, operation));
                }
            }
            Task::Read(read) if self.key.is(&read.key) => {
                view.fact("reads", (operation, level));
                view.fact("query", operation);
                let (newest, swept) = (stamp(read.cell.stamp()), stamp(read.swept));
                for replica in read.answered {
                    view.fact("answer", (replica, operation, newest, swept));
                }
                add_as_of(read.cell.version(), read.as_of, view);
            }
            Task::Repair(repair) if self.key.is(&repair.key) => {
                view.fact("reads", (operation, level));
                add_chosen(operation, &repair.cell, view);
                add_as_of(repair.cell.version(), repair.as_of, view);
            }
            Task::Read(_) | Task::Repair(_) | Task::Transact(_) => {}
        }
    }

    fn message(&self, from: NodeId, to: NodeId, message: &Message, view: &mut View<'_>) {
        self.key.message(from, to, message, view);
        let is_ours = |operation: &OperationId| self.key.operations.contains(&(to, *operation));
        if let Message::Write {
            operation, writes, ..
        } = message
            && let Some(cell) = self.key.find(writes)
        {
            add_chosen(id_of(from, *operation), cell, view);
        } else if let Message::Written { operation } = message
            && is_ours(operation)
        {
            view.fact("stored", (from, id_of(to, *operation)));
        } else if let Message::Read { operation, key } = message
            && self.key.is(key)
        {
            view.fact("query", id_of(from, *operation));
        } else if let Message::Data {
            operation,
            cell,
            fence,
        } = message
            && is_ours(operation)
        {
            let (operation, swept) = (id_of(to, *operation), fence.and_then(|fence| fence.swept));
            view.fact(
                "answer",
                (from, operation, stamp(cell.stamp()), stamp(swept)),
            );
        }
    }

    fn event(&self, event: &Event, view: &mut View<'_>) {
        let Some(request) = self.request else {
            return;
        };
        let (operation, level, version) = (request.operation, request.level, stamp(event.stamp()));
        match event {
            Event::Wrote { .. } => {
                view.fact("acknowledged", (version, level));
                view.fact("chosen", (operation, version));
            }
            Event::Read { values, .. } => {
                let value = content(values.first(), None);
                view.fact("returned", (operation, level, version, value));
            }
            Event::Replied { .. } | Event::Refused { .. } | Event::Failed { .. } => {}
        }
    }

    fn relation(&self, name: &str, arguments: &[Value]) -> Option<bool> {
        let replicas = self.key.replicas;
        let is_requested = |asked| {
            let request = self.request;
            request
                .is_some_and(|request| (request.operation, request.level, request.written) == asked)
        };
        Some(match (name, arguments) {
            ("replica", &[node]) => replicas
                .iter()
                .any(|replica| Value::from(replica.0) == node),
            ("overlap", &[one, other]) => {
                let levels = [level_of(one)?, level_of(other)?];
                let needed: usize = levels
                    .iter()
                    .map(|level| level.needed(replicas.len()))
                    .sum();
                // The default level is guaranteed to overlap, so the axiom tests its threshold.
                levels == [Level::Quorum; 2] || needed > replicas.len()
            }
            ("client_writes", &[operation, level, value]) => {
                is_requested((operation, level, Some(value)))
            }
            ("client_reads", &[operation, level]) => is_requested((operation, level, None)),
            _ => return None,
        })
    }
}

impl<M: HasDatabase> Abstraction for PlainKey<M> {
    type Machine = M;

    /// A step knows only its own client request. The steps after a change of the ring are skipped.
    const TRUSTED: &'static [Trusted] = &[
        Trusted::Name("client_writes"),
        Trusted::Name("client_reads"),
        Trusted::UncheckedSteps,
    ];

    fn instance(&self) -> Value {
        hashed(&(&self.instance.key.name, self.instance.key.replicas))
    }

    fn state(&self, state: &StateRef<'_, M>, view: &mut View<'_>) {
        self.instance.state(&M::state(state), view);
    }

    fn message(&self, from: NodeId, to: NodeId, message: &M::Message, view: &mut View<'_>) {
        if let Some(message) = M::message(message) {
            self.instance.message(from, to, message, view);
        }
    }

    fn event(&self, event: &M::Event, _: &Step<'_, M>, view: &mut View<'_>) {
        if let Some(event) = M::event(event) {
            self.instance.event(event, view);
        }
    }

    fn quorum(&self, name: &str, arguments: &[Value]) -> Option<Quorum> {
        let replicas = self.instance.key.replicas;
        let needed = level_of(*arguments.first()?)?.needed(replicas.len());
        (name == "enough").then(|| Quorum::at_least(needed, replicas))
    }

    fn relation(&self, name: &str, arguments: &[Value]) -> Option<bool> {
        self.instance.relation(name, arguments)
    }

    fn function(&self, name: &str, arguments: &[Value]) -> Option<Value> {
        match (name, arguments) {
            ("nothing", []) => Some(content(None, None)),
            ("owner", &[stamp]) => Some(owner(stamp)),
            // This undoes `id_of`.
            ("coordinator", &[operation]) => Some(operation >> 64),
            _ => None,
        }
    }
}
