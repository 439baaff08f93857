//! Finds the keys that a step concerns, and what the step knows of each. The cost is that of the
//! step's changes and messages, and does not grow with the number of keys that the node stores.

use std::collections::BTreeSet;
use std::marker::PhantomData;

use quorate_checker::refinement::{StateRef, Step};
use quorate_machine::{Element, Map, NodeId, NodeSet, Seq};
use quorate_protocols::storage::database::{
    Call, Cell, Command, Database, Event, Failure, Key, Message, OperationId, Phase, Promise, Read,
    Repair, Task, Transaction, Version, Volatile,
};
use quorate_protocols::values::kv::Reply;

use super::{HasDatabase, KeyAbstraction, OneKey};
use crate::storage::database::answered_call;

/// A transaction whose commands are answered in the step.
#[derive(Debug)]
pub(super) struct Ended {
    pub(super) operation: OperationId,
    pub(super) commands: Seq<Command>,
    /// The version that the last ballot has decided, if the commands get replies.
    pub(super) decided: Option<Version>,
    /// True if the answers say that the transaction has changed nothing, and never will.
    pub(super) is_denied: bool,
}

/// Returns one abstraction for each key that the step mentions or changes.
///
/// The fence (the stamp of the latest tombstone collection), the clock and the numbers of
/// operations belong to all keys at once. So one further abstraction stands for the remaining keys
/// of each group of replicas that the step concerns.
pub(crate) fn of_step<M: HasDatabase>(step: &Step<'_, M>) -> Vec<KeyAbstraction<M>> {
    let keys = of_database(step).map(|step| keys(&step));
    let machine = PhantomData;
    let keys = keys.into_iter().flatten();
    keys.map(|key| KeyAbstraction { key, machine }).collect()
}

/// The database's part of a step, or `None` if the node has learned of a change of the ring.
pub(super) fn of_database<'a, M: HasDatabase>(step: &Step<'a, M>) -> Option<Step<'a, Database>> {
    Some(database_part(
        step,
        step.machine.database(step.after.durable)?,
    ))
}

/// The database's part of a step, as one of a database with these settings.
pub(crate) fn database_part<'a, M: HasDatabase>(
    step: &Step<'a, M>,
    machine: &'a Database,
) -> Step<'a, Database> {
    let inner = |(node, message): (NodeId, &'a M::Message)| Some((node, M::message(message)?));
    Step {
        machine,
        node: step.node,
        nodes: step.nodes,
        byzantine: step.byzantine,
        before: M::state(&step.before),
        after: M::state(&step.after),
        call: step.call.and_then(M::call),
        received: step.received.and_then(inner),
        sent: step.sent.iter().copied().filter_map(inner).collect(),
        events: step.events.iter().copied().filter_map(M::event).collect(),
        may_crash: step.may_crash,
    }
}

fn keys(step: &Step<'_, Database>) -> Vec<OneKey> {
    let placement = &step.machine.placement;
    assert!(
        keeps_commands(step),
        "a transaction has other commands than its clients have sent"
    );
    let (names, mut groups) = concerned(step);
    if groups.is_empty() {
        groups.insert(placement.replicas(""));
    }
    let mut keys: Vec<OneKey> = names.iter().map(|name| named_key(step, name)).collect();
    // An answer that matches no request could concern any key, so it must still be checked.
    let sent = step.sent.iter();
    let answers = sent.filter_map(|(to, message)| Some((*to, answered_in(message)?)));
    let is_stray = |answer: &_| keys.iter().all(|key| !key.operations.contains(answer));
    let strays: Vec<_> = answers.filter(is_stray).collect();
    keys.retain(|key| !may_hide_ballots(step, key));
    keys.extend(groups.into_iter().map(|group| OneKey {
        operations: strays.clone(),
        ..OneKey::unnamed(step.node, group)
    }));
    keys
}

/// True if the step may run several ballots of a key from beginning to end. Only the sole replica
/// of a key can do that. The versions in between occur in no state and no message, so such a step
/// cannot be checked.
fn may_hide_ballots(step: &Step<'_, Database>, key: &OneKey) -> bool {
    let (Some(name), true) = (&key.name, key.replicas == NodeSet::from_iter([key.me])) else {
        return false;
    };
    let promise = step.before.durable.promises.get(name);
    let next = |state: &StateRef<'_, Database>| state.volatile.map(|volatile| volatile.next);
    let has_begun = next(&step.before) != next(&step.after);
    active(&step.before, Some(name)).is_some()
        || (has_begun && promise.and_then(Promise::open_version).is_some())
}

/// True if each transaction has the commands that its clients have sent, and got them all before
/// it began. The meaning of `yields` and of an answer rests on that.
fn keeps_commands(step: &Step<'_, Database>) -> bool {
    let (Some(before), Some(after)) = (step.before.volatile, step.after.volatile) else {
        return true;
    };
    let mut changed = after.pending.changed_since(&before.pending);
    changed.all(|(number, pending)| {
        let Task::Transact(now) = &pending.task else {
            return true;
        };
        let (mut commands, has_begun) =
            match before.pending.get(number).map(|pending| &pending.task) {
                Some(Task::Transact(transaction)) => (
                    transaction.commands.clone(),
                    transaction.phase != Phase::Wait,
                ),
                Some(_) => return false,
                None => (Seq::new(), false),
            };
        if commands == now.commands {
            return true;
        }
        let called = step.call.and_then(command_of);
        commands.extend(called.filter(|command| !has_begun && *command.operation.key() == now.key));
        commands == now.commands
    })
}

/// The keys in which two maps differ.
pub(super) fn differences<'a, K: Element + Ord, V: Element + PartialEq>(
    before: &'a Map<K, V>,
    after: &'a Map<K, V>,
) -> impl Iterator<Item = &'a K> {
    let changed = after.changed_since(before).map(|(key, _)| key);
    changed.chain(after.removed_since(before))
}

/// The keys and the groups of replicas that a step mentions or changes.
pub(crate) fn concerned<'a>(step: &Step<'a, Database>) -> (BTreeSet<&'a Key>, BTreeSet<NodeSet>) {
    let (before, after) = (step.before.durable, step.after.durable);
    let mut keys: BTreeSet<_> = differences(&before.table.cells, &after.table.cells).collect();
    keys.extend(differences(&before.promises, &after.promises));
    if let Some(Call::Transact { operation, .. }) = step.call {
        keys.insert(operation.key());
    }
    let mut groups = BTreeSet::new();
    groups.extend(differences(&before.fences, &after.fences).copied());
    for message in messages(step) {
        keys.extend(key_in(message));
        keys.extend(cells_in(message).iter().map(|(key, _)| key));
        if let Message::Fence { group, .. } | Message::Fenced { group, .. } = message {
            groups.insert(*group);
        }
        if let Message::Swept { keys: swept, .. } = message {
            keys.extend(swept.iter().map(|(key, _)| key));
        }
    }
    // A node boots with no operations, queues or collections.
    let (Some(before), Some(after)) = (step.before.volatile, step.after.volatile) else {
        return (keys, groups);
    };
    keys.extend(differences(&before.queues, &after.queues));
    let numbers: Vec<&u64> = differences(&before.pending, &after.pending).collect();
    groups.extend(differences(&before.collections, &after.collections));
    for volatile in [before, after] {
        let changed = numbers
            .iter()
            .filter_map(|number| volatile.pending.get(*number));
        keys.extend(changed.filter_map(|pending| key_of(&pending.task)));
        let collections = groups
            .iter()
            .filter_map(|group| volatile.collections.get(group));
        keys.extend(
            collections
                .flat_map(|collection| &collection.cells)
                .map(|(key, _)| key),
        );
    }
    (keys, groups)
}

impl OneKey {
    pub(super) fn unnamed(me: NodeId, replicas: NodeSet) -> Self {
        Self {
            me,
            name: None,
            replicas,
            operations: Vec::new(),
            versions: Vec::new(),
            commands: Vec::new(),
            ended: Vec::new(),
        }
    }
}

fn named_key(step: &Step<'_, Database>, name: &Key) -> OneKey {
    let mut key = OneKey::unnamed(step.node, step.machine.placement.replicas(name));
    key.name = Some(name.clone());
    key.operations = operations(step, name);
    key.ended = ended(step, name);
    let running = active(&step.after, Some(name)).map(|(_, transaction)| &transaction.commands);
    let commands = key.ended.iter().map(|ended| &ended.commands).chain(running);
    key.commands = commands.cloned().collect();

    let mut versions = Vec::new();
    for state in [&step.before, &step.after] {
        versions.extend(versions_in_state(state, &key, name));
    }
    let received = step.received.map(|(_, message)| (step.node, message));
    for (to, message) in received.iter().chain(&step.sent) {
        versions.extend(versions_in_message(message, *to, &key));
    }
    let versions: BTreeSet<&Version> = versions.into_iter().flatten().collect();
    key.versions = versions.into_iter().cloned().collect();
    key
}

/// The transaction that runs on a key. Any others are queued behind it.
pub(super) fn active<'a>(
    state: &StateRef<'a, Database>,
    key: Option<&str>,
) -> Option<(OperationId, &'a Transaction)> {
    let key = key?;
    let mut pending = state.volatile?.pending.iter();
    pending.find_map(|(number, pending)| match &pending.task {
        Task::Transact(transaction) if transaction.key == key => {
            Some((operation_id(state, *number), &**transaction))
        }
        Task::Transact(_) | Task::Write(_) | Task::Read(_) | Task::Repair(_) => None,
    })
}

pub(super) fn operation_id(state: &StateRef<'_, Database>, number: u64) -> OperationId {
    OperationId {
        incarnation: state.durable.incarnation,
        number,
    }
}

/// The operations on a key whose answers the step can send or receive, with their coordinators.
pub(crate) fn operations(step: &Step<'_, Database>, key: &Key) -> Vec<(NodeId, OperationId)> {
    let mut operations = Vec::new();
    if let Some((from, message)) = step.received
        && let Some((operation, asked)) = request_in(message)
        && asked == key
    {
        operations.push((from, operation));
    }
    let Some(Volatile {
        pending, queues, ..
    }) = step.before.volatile
    else {
        return operations;
    };
    let tickets = queues.get(key).into_iter().flatten();
    operations.extend(tickets.map(|ticket| (ticket.bid.coordinator, ticket.bid.operation)));
    let own = pending
        .iter()
        .filter(|(_, pending)| key_of(&pending.task) == Some(key));
    operations.extend(own.map(|(number, _)| (step.node, operation_id(&step.before, *number))));
    operations
}

/// The transactions on `key` whose commands the step answers. One that fails while it is queued has
/// never run, and so is no `call` of the specification.
fn ended(step: &Step<'_, Database>, key: &Key) -> Vec<Ended> {
    let (Some(before), Some(after)) = (step.before.volatile, step.after.volatile) else {
        return Vec::new();
    };
    let event_of = |command: &Command| {
        let mut events = step.events.iter().copied();
        events.find(|event| answered_call(event) == command.call_id)
    };
    let end = |number, commands: Seq<Command>, decided: Option<&Version>| {
        let first = event_of(commands.first()?)?;
        let denies =
            |command: &Command| event_of(command).is_some_and(|event| is_denial(command, event));
        (!matches!(first, Event::Refused { .. })).then(|| Ended {
            operation: operation_id(&step.before, number),
            decided: decided.cloned(),
            is_denied: commands.iter().all(denies),
            commands,
        })
    };
    let removed = after.pending.removed_since(&before.pending);
    let earlier = removed.filter_map(|number| match &before.pending.get(number)?.task {
        Task::Transact(transaction)
            if transaction.key == *key && transaction.phase != Phase::Wait =>
        {
            let [decided, _] = versions_in_phase(&transaction.phase);
            end(*number, transaction.commands.clone(), decided)
        }
        Task::Transact(_) | Task::Write(_) | Task::Read(_) | Task::Repair(_) => None,
    });
    // The sole replica of a key runs a whole transaction in the step of its client request.
    let called = step.call.and_then(command_of);
    let at_once = called
        .filter(|command| command.operation.key() == key)
        .and_then(|command| {
            let cell = step.after.durable.table.cells.get(key);
            let commands = Seq::from_iter([command]);
            end(before.next, commands, cell.and_then(Cell::version))
        });
    earlier.chain(at_once).collect()
}

/// True if an event tells a client that its command has left nothing in any version, and never
/// will. With a request id, even a mismatch leaves a record.
fn is_denial(command: &Command, event: &Event) -> bool {
    match event {
        Event::Replied { reply, .. } if command.request_id.is_some() => *reply == Reply::Forgotten,
        Event::Replied { reply, .. } => *reply == Reply::Mismatched,
        Event::Failed { failure, .. } => *failure == Failure::NoEffect,
        Event::Wrote { .. } | Event::Read { .. } | Event::Refused { .. } => false,
    }
}

/// The command of a client request, if the request is for a transaction.
fn command_of(call: &Call) -> Option<Command> {
    let Call::Transact {
        call_id,
        request_id,
        operation,
        ..
    } = call
    else {
        return None;
    };
    Some(Command {
        call_id: *call_id,
        request_id: *request_id,
        operation: operation.clone(),
    })
}

/// The key of a read or a transaction. A write may have several.
fn key_of(task: &Task) -> Option<&Key> {
    match task {
        Task::Read(Read { key, .. }) | Task::Repair(Repair { key, .. }) => Some(key),
        Task::Transact(transaction) => Some(&transaction.key),
        Task::Write(_) => None,
    }
}

fn messages<'a>(step: &Step<'a, Database>) -> impl Iterator<Item = &'a Message> {
    let all = step.received.iter().chain(&step.sent);
    all.map(|(_, message)| *message)
}

/// The operation and the key of a request to a replica, if the request concerns one key.
fn request_in(message: &Message) -> Option<(OperationId, &Key)> {
    let (Message::Read { operation, key }
    | Message::Prepare { operation, key, .. }
    | Message::Propose { operation, key, .. }
    | Message::Commit { operation, key, .. }) = message
    else {
        return None;
    };
    Some((*operation, key))
}

fn key_in(message: &Message) -> Option<&Key> {
    request_in(message).map(|(_, key)| key)
}

/// The operation of a replica's answer, if the answer claims something about the key.
fn answered_in(message: &Message) -> Option<OperationId> {
    let (Message::Data { operation, .. }
    | Message::Promised { operation, .. }
    | Message::Recalled { operation, .. }
    | Message::Accepted { operation, .. }) = message
    else {
        return None;
    };
    Some(*operation)
}

fn cells_in(message: &Message) -> &[(Key, Cell)] {
    let (Message::Write { writes: cells, .. }
    | Message::Entries { cells, .. }
    | Message::Fence { cells, .. }) = message
    else {
        return &[];
    };
    cells
}

fn versions_in_message<'a>(
    message: &'a Message,
    to: NodeId,
    key: &OneKey,
) -> [Option<&'a Version>; 2] {
    let is_ours = |operation: &OperationId| key.operations.contains(&(to, *operation));
    let is_named = key_in(message).is_some_and(|name| key.is(name));
    match (message, is_named) {
        (Message::Propose { version, .. }, true) => [version.as_ref(), None],
        (Message::Commit { version, .. }, true) => [Some(version), None],
        (
            Message::Promised {
                operation,
                accepted,
                version,
                ..
            },
            _,
        ) if is_ours(operation) => {
            let open = accepted
                .as_ref()
                .and_then(|accepted| accepted.version.as_ref());
            [version.as_ref(), open]
        }
        _ => [key.find(cells_in(message)).and_then(Cell::version), None],
    }
}

fn versions_in_state<'a>(
    state: &StateRef<'a, Database>,
    key: &OneKey,
    name: &Key,
) -> Vec<Option<&'a Version>> {
    let durable = state.durable;
    let mut versions = vec![
        durable.table.cells.get(name).and_then(Cell::version),
        durable.promises.get(name).and_then(Promise::open_version),
    ];
    let Some(volatile) = state.volatile else {
        return versions;
    };
    let collection = volatile.collections.get(&key.replicas);
    let asked = collection.and_then(|collection| key.find(&collection.cells));
    versions.push(asked.and_then(Cell::version));
    let tasks = volatile.pending.values().map(|pending| &pending.task);
    for task in tasks.filter(|task| key_of(task) == Some(name)) {
        if let Task::Transact(transaction) = task {
            versions.extend(versions_in_phase(&transaction.phase));
        }
    }
    versions
}

fn versions_in_phase(phase: &Phase) -> [Option<&Version>; 2] {
    match phase {
        Phase::Wait => [None, None],
        Phase::Prepare {
            accepted, version, ..
        }
        | Phase::Recall {
            accepted, version, ..
        } => {
            let open = accepted
                .as_ref()
                .and_then(|accepted| accepted.version.as_ref());
            [version.as_ref(), open]
        }
        Phase::Propose { version, .. } => [version.as_ref(), None],
        Phase::Commit { version, .. } => [Some(version), None],
    }
}
