//! The refinement mapping: the meaning of the real database's states and messages in the terms of
//! `database.spec`.
//!
//! Each key is one instance of the specification. `instances.rs` finds the keys of a step.
//!
//! A cluster in which the last write wins has no transactions, and refines `quorums.spec` instead.
//! The two specifications have the same names for cells and for the collection of tombstones, so
//! `quorums.rs` takes the meaning of those from this file.
//!
//! A *stamp* is a timestamp, and also serves as a Paxos ballot. A *cell* is the stored value or
//! tombstone of a key. A *collection* is one round of garbage collection of tombstones. A version's
//! *lineage* names the latest ancestor that each coordinator has made. A *turn* is the time for
//! which a replica serves one ballot and delays later ones.

use std::collections::BTreeSet;
use std::hash::{Hash, Hasher};
use std::marker::PhantomData;

use quorate_checker::refinement::{StateRef, Step};
use quorate_machine::{Machine, NodeId, NodeSet, Seq};
use quorate_protocols::storage::database::{
    Accepted, Call, Cell, Command, Database, Durable, Event, Key, Level, Lineage, Message,
    OperationId, Phase, Stamp, Transaction, Version,
};
use quorate_protocols::values::clock::HybridTime;
use quorate_protocols::values::kv::{Digest, Reply};
use quorate_prover::{
    Abstraction, Quorum, Refinement, Suggestions, Trusted, Value, View, auxiliary, encoded, hashed,
    pair,
};
pub use quorate_specs::DATABASE as SPECIFICATION;

pub(crate) mod instances;
pub(crate) mod quorums;

use instances::{Ended, active};

/// The refinement check for a [`Database`], or for the `Rebalance` that `quorate serve` runs, if
/// all writes go through Paxos. It checks a node only until that node learns of a change of the
/// ring.
pub fn refinement<M: HasDatabase>() -> Refinement<KeyAbstraction<M>> {
    Refinement::new(&SPECIFICATION, instances::of_step).allow_untaken_actions()
}

/// A [`Database`], or a machine that contains one. Each method returns the database's part, if
/// there is one.
pub trait HasDatabase: Machine {
    /// The settings, or `None` if the ring on this disk is not the first one.
    fn database(&self, durable: &Self::Durable) -> Option<&Database>;
    fn state<'a>(state: &StateRef<'a, Self>) -> StateRef<'a, Database>;
    fn call(call: &Self::Call) -> Option<&Call>;
    fn message(message: &Self::Message) -> Option<&Message>;
    fn event(event: &Self::Event) -> Option<&Event>;
}

impl HasDatabase for Database {
    fn database(&self, _: &Durable) -> Option<&Database> {
        Some(self)
    }

    fn state<'a>(&StateRef { durable, volatile }: &StateRef<'a, Self>) -> StateRef<'a, Database> {
        StateRef { durable, volatile }
    }

    fn call(call: &Call) -> Option<&Call> {
        Some(call)
    }

    fn message(message: &Message) -> Option<&Message> {
        Some(message)
    }

    fn event(event: &Event) -> Option<&Event> {
        Some(event)
    }
}

/// The abstraction of one key, in one step of one node.
#[derive(Debug)]
pub struct KeyAbstraction<M> {
    key: OneKey,
    machine: PhantomData<M>,
}

/// The part of a [`KeyAbstraction`] that does not depend on the machine.
#[derive(Debug)]
struct OneKey {
    me: NodeId,
    /// `None` stands for all keys of the `replicas` that the step does not mention.
    name: Option<Key>,
    replicas: NodeSet,
    /// The operations on this key, with their coordinators. An answer names only its operation.
    operations: Vec<(NodeId, OperationId)>,
    /// The versions of the key that occur in the step.
    versions: Vec<Version>,
    /// The commands of each transaction that runs in the step.
    commands: Vec<Seq<Command>>,
    /// The transactions that the step ends.
    ended: Vec<Ended>,
}

/// The other fields only decide what the views contain.
impl<M> Hash for KeyAbstraction<M> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (self.key.replicas, &self.key.versions, &self.key.commands).hash(hasher);
    }
}

/// The value of a stamp, or 0 for none.
pub(crate) fn stamp(stamp: impl Into<Option<Stamp>>) -> Value {
    let value = |stamp: Stamp| encoded("stamp", pair(stamp.moment(), stamp.writer.0 + 1), &stamp);
    stamp.into().map_or(0, value)
}

fn name_of(version: Option<&Version>) -> Value {
    stamp(version.map(|version| version.stamp))
}

/// The value of a transaction, which the specification knows as a `call`.
fn call(operation: OperationId) -> Value {
    let value = pair(operation.incarnation - 1, operation.number + 1);
    encoded("call", value, &operation)
}

/// The node that has issued a stamp.
fn owner(stamp: Value) -> Value {
    (stamp & Value::from(u64::MAX)).saturating_sub(1)
}

/// The stamps of the versions that a lineage names.
fn named_in(lineage: &Lineage) -> impl Iterator<Item = Value> {
    let made = lineage.made.iter();
    made.map(|(&writer, &time)| stamp(Stamp { time, writer }))
}

/// A value that no earlier client request of the node exceeds, and that every later request does.
fn latest_call(state: &StateRef<'_, Database>) -> Value {
    let incarnation = state.durable.incarnation;
    let value = match state.volatile {
        Some(volatile) => pair(incarnation - 1, volatile.next),
        None => pair(incarnation, 0),
    };
    auxiliary("call", value)
}

fn value_answer(value: Option<&String>) -> Value {
    hashed(&value)
}

/// The answer that a client's command, with this serial number and digest, has got this reply.
fn record_answer(client: u64, serial: u64, digest: Digest, reply: &Reply) -> Value {
    hashed(&(client, serial, digest, reply))
}

/// The content of a version, apart from the stamp that names it.
fn content(value: Option<&String>, lineage: Option<&Lineage>) -> Value {
    hashed(&(value, lineage))
}

fn add_content(version: Option<&Version>, view: &mut View<'_>) {
    if let Some(version) = version {
        let content = content(version.value.as_ref(), version.lineage.as_deref());
        view.fact("holds", (stamp(version.stamp), content));
    }
}

/// Adds a version that is sent, with the stamp as of which it is known to be current. If that is
/// the version's own stamp, no fact is needed, except that the version of a transaction, which has
/// a lineage, still claims to be chosen.
fn add_as_of(version: Option<&Version>, as_of: Option<Stamp>, view: &mut View<'_>) {
    if let Some(version) = version {
        let as_of = as_of.filter(|moment| *moment > version.stamp);
        if as_of.is_some() || version.lineage.is_some() {
            view.fact("as_of", (stamp(version.stamp), stamp(as_of)));
        }
    }
    add_content(version, view);
}

/// The latest stamp that a node may have issued, or 0 if it has issued none.
fn clock(writer: NodeId, durable: &Durable) -> Value {
    let time = durable.time;
    stamp((time != HybridTime::default()).then_some(Stamp { time, writer }))
}

fn add_proposal(ballot: Stamp, version: Option<&Version>, view: &mut View<'_>) {
    view.fact("proposed", (stamp(ballot), name_of(version)));
    add_content(version, view);
}

/// Adds what these replicas have said in their promises. Of each part, only the latest is given.
fn add_promises(
    replicas: NodeSet,
    ballot: Stamp,
    (accepted, version, swept): (Option<&Accepted>, Option<&Version>, Option<Stamp>),
    view: &mut View<'_>,
) {
    let ballot = stamp(ballot);
    let voted = stamp(accepted.map(|accepted| accepted.ballot));
    for replica in replicas {
        view.fact("promise", (replica, ballot, voted));
    }
    let open = accepted.and_then(|accepted| accepted.version.as_ref());
    if open.is_some() {
        view.fact("unfinished", (ballot, voted, name_of(open)));
    } else if !replicas.is_empty() {
        view.fact("settled", (ballot, voted, name_of(version), stamp(swept)));
    }
    if version.is_some() {
        view.fact("as_of", (name_of(version), ballot));
    }
    add_content(open, view);
    add_content(version, view);
}

fn add_transaction(operation: OperationId, transaction: &Transaction, view: &mut View<'_>) {
    let ballot = transaction.ballot;
    view.local("call", call(operation));
    view.local("active", ());
    for attempt in &transaction.proposed {
        view.local("attempt", stamp(attempt.stamp));
    }
    let has_proposed = match &transaction.phase {
        Phase::Wait => false,
        Phase::Prepare {
            promised,
            accepted,
            version,
            swept,
        }
        | Phase::Recall {
            promised,
            accepted,
            version,
            swept,
            ..
        } => {
            let found = (accepted.as_ref(), version.as_ref(), *swept);
            add_promises(*promised, ballot, found, view);
            false
        }
        Phase::Propose { version, accepted } => {
            add_proposal(ballot, version.as_ref(), view);
            for replica in *accepted {
                view.fact("vote", (replica, stamp(ballot)));
            }
            true
        }
        Phase::Commit { version, .. } => {
            view.fact("decided", (stamp(ballot), stamp(version.stamp)));
            add_as_of(Some(version), Some(ballot), view);
            true
        }
    };
    view.local("spent", stamp(ballot) - Value::from(!has_proposed));
    if has_proposed {
        view.local("proposing", ());
    }
}

impl OneKey {
    fn is(&self, key: &str) -> bool {
        self.name.as_deref() == Some(key)
    }

    /// The entry of this key in a list.
    fn find<'a, T>(&self, list: &'a [(Key, T)]) -> Option<&'a T> {
        let found = list.iter().find(|(key, _)| self.is(key));
        found.map(|(_, transaction)| transaction)
    }

    fn state(&self, state: &StateRef<'_, Database>, view: &mut View<'_>) {
        self.add_replica(state.durable, view);
        self.add_collection(state, view);
        if let Some((operation, transaction)) = active(state, self.name.as_deref()) {
            return add_transaction(operation, transaction, view);
        }
        view.local("spent", clock(self.me, state.durable));
        view.local("call", latest_call(state));
    }

    fn add_replica(&self, durable: &Durable, view: &mut View<'_>) {
        if let Some(fence) = durable.fences.get(&self.replicas) {
            view.local("fence", stamp(fence.upto));
            view.local("swept", stamp(fence.swept));
        }
        let Some(key) = &self.name else {
            return;
        };
        let version = durable.table.cells.get(key).and_then(Cell::version);
        view.local("cell", name_of(version));
        add_content(version, view);
        let Some(promise) = durable.promises.get(key) else {
            return;
        };
        view.local("promised", stamp(promise.promised));
        if let Some(Accepted { ballot, version }) = &promise.accepted {
            view.local("voted", stamp(*ballot));
            view.local("open", name_of(version.as_ref()));
            add_content(version.as_ref(), view);
        }
    }

    fn add_collection(&self, state: &StateRef<'_, Database>, view: &mut View<'_>) {
        let collections = state.volatile.map(|volatile| &volatile.collections);
        let Some(collection) = collections.and_then(|collections| collections.get(&self.replicas))
        else {
            return;
        };
        if collection.missing.is_empty() {
            return; // The collection has ended, and only its backlog is left.
        }
        self.add_fence(collection.upto, &collection.cells, view);
        if self.find(&collection.cells).is_some() {
            view.local("collecting", stamp(collection.upto));
            for replica in self.replicas.difference(collection.missing) {
                view.fact("idle", (replica, stamp(collection.upto)));
            }
        }
    }

    /// Adds the request to garbage-collect these cells.
    fn add_fence(&self, upto: Stamp, cells: &[(Key, Cell)], view: &mut View<'_>) {
        let Some(cell) = self.find(cells) else {
            return view.fact("spares", stamp(upto));
        };
        view.fact("asks", (stamp(upto), stamp(cell.stamp())));
        add_as_of(cell.version(), Some(upto), view);
    }

    fn message(&self, from: NodeId, to: NodeId, message: &Message, view: &mut View<'_>) {
        let is_ours = |operation: &OperationId| self.operations.contains(&(to, *operation));
        match message {
            Message::Promised {
                operation,
                ballot,
                accepted,
                version,
                swept,
            } if is_ours(operation) => {
                let found = (accepted.as_ref(), version.as_ref(), *swept);
                add_promises(NodeSet::from_iter([from]), *ballot, found, view);
            }
            Message::Propose {
                key,
                ballot,
                version,
                ..
            } if self.is(key) => add_proposal(*ballot, version.as_ref(), view),
            Message::Accepted { operation, ballot } if is_ours(operation) => {
                view.fact("vote", (from, stamp(*ballot)));
            }
            Message::Commit {
                key,
                ballot,
                version,
                ..
            } if self.is(key) => add_as_of(Some(version), Some(*ballot), view),
            Message::Data {
                operation,
                cell,
                fence,
            } if is_ours(operation) => {
let as_of = fence.map(|fence| fence.upto);
add_as_of(cell.version(), as_of, view);
}
            Message::Write { writes, as_of, .. } => {
                add_as_of(self.find(writes).and_then(Cell::version), *as_of, view);
            }
            Message::Entries { cells, as_of, .. } => {
                let as_of = as_of.get(&self.replicas).copied();
                add_as_of(self.find(cells).and_then(Cell::version), as_of, view);
            }
            Message::Fence { group, upto, cells } if *group == self.replicas => {
                self.add_fence(*upto, cells, view);
            }
            Message::Fenced {
                group,
                asked,
                upto,
                in_use,
            } if *group == self.replicas => {
                if asked == upto && !in_use.iter().any(|key| self.is(key)) {
                    view.fact("idle", (from, stamp(*asked)));
                }
            }
            Message::Swept { upto, keys, .. } => {
                if let Some(tombstone) = self.find(keys) {
                    view.fact("collected", (stamp(*upto), stamp(*tombstone)));
                }
            }
            // These concern another key.
            Message::Promised { .. }
            | Message::Propose { .. }
            | Message::Accepted { .. }
            | Message::Commit { .. }
            | Message::Data { .. }
            | Message::Fence { .. }
            | Message::Fenced { .. }
            // These claim nothing on which the safety of transactions depends.
            | Message::Prepare { .. }
            | Message::Preempted { .. }
            | Message::Committed { .. }
            | Message::Reserve { .. }
            | Message::Release { .. }
            | Message::Recall { .. }
            | Message::Recalled { .. }
            | Message::Read { .. }
            | Message::Written { .. }
            | Message::TooOld { .. }
            | Message::Compare { .. }
            | Message::Children { .. } => {}
        }
    }

    fn event(&self, event: &Event, view: &mut View<'_>) {
        let call_id = super::answered_call(event);
        for ended in &self.ended {
            let Some(command) = ended
                .commands
                .iter()
                .find(|command| command.call_id == call_id)
            else {
                continue;
            };
            if let Event::Replied { reply, .. } = event {
                self.add_reply(ended, command, reply, view);
            }
            if ended.is_denied {
                view.fact("unapplied", (self.me, call(ended.operation)));
            }
        }
    }

    /// Adds what the reply to one command of a transaction claims.
    fn add_reply(&self, ended: &Ended, command: &Command, reply: &Reply, view: &mut View<'_>) {
        let call = call(ended.operation);
        let operation = &command.operation;
        let Some(id) = command.request_id else {
            // Either the decided value explains the reply, or the transaction's own version does.
            let value = ended
                .decided
                .as_ref()
                .and_then(|version| version.value.as_ref());
            return if operation.apply(value) == (value.cloned(), reply.clone()) {
                view.fact("told", (self.me, call, value_answer(value)));
            } else {
                view.fact("applied", (self.me, call));
            };
        };
        let answer = record_answer(id.client, id.serial, operation.digest(), reply);
        let is_refusal = [Reply::Forgotten, Reply::Conflict].contains(reply);
        if !is_refusal && !self.is_from_expired_record(ended, id.since, answer) {
            view.fact("told", (self.me, call, answer));
        }
    }

    /// True if the answer is missing from the decided version, or from all versions of the step,
    /// and a record that may have had it has expired there. The specification knows only the
    /// records of versions, so such a repeated answer is left to the models' property "a command
    /// has one result".
    fn is_from_expired_record(&self, ended: &Ended, since: u64, answer: Value) -> bool {
        let has_expired = |versions: &[Version]| {
            let mut records = versions.iter().filter_map(Version::completions);
            records.any(|lineage| lineage.forgotten() > since)
                && !versions
                    .iter()
                    .any(|version| self.says(stamp(version.stamp), answer))
        };
        has_expired(ended.decided.as_slice()) || has_expired(&self.versions)
    }

    fn version(&self, name: Value) -> Option<&Version> {
        self.versions
            .iter()
            .find(|version| stamp(version.stamp) == name)
    }

    fn says(&self, name: Value, answer: Value) -> bool {
        let Some(version) = self.version(name) else {
            return name == 0 && answer == value_answer(None);
        };
        let mut records = version
            .completions()
            .into_iter()
            .flat_map(|lineage| lineage.range(..));
        answer == value_answer(version.value.as_ref())
            || records.any(|(client, record)| {
                answer == record_answer(*client, record.serial, record.digest, &record.reply)
            })
    }

    fn yields(&self, old: Value, new: Value) -> bool {
        let before = self
            .version(old)
            .map(|version| version.value.as_ref())
            .or((old == 0).then_some(None));
        let (Some(before), Some(after)) = (before, self.version(new)) else {
            return false;
        };
        if new <= old || !self.inherits(old, new) {
            return false;
        }
        self.commands.iter().any(|commands| {
            let mut values = BTreeSet::from([before.cloned()]);
            for command in commands {
                let apply = |value: &Option<String>| command.operation.apply(value.as_ref()).0;
                let next: Vec<_> = values.iter().map(apply).collect();
                // A command with a request id may be a retry, which changes nothing.
                if command.request_id.is_none() {
                    values.clear();
                }
                values.extend(next);
            }
            values.contains(&after.value)
        })
    }

    fn lineage(&self, name: Value) -> Option<&Lineage> {
        self.version(name)?.lineage.as_deref()
    }

    /// True if `new` has the lineage of `old`, with itself in place of its coordinator's entry.
    fn inherits(&self, old: Value, new: Value) -> bool {
        let before = self.lineage(old);
        let expected: BTreeSet<Value> = before
            .into_iter()
            .flat_map(named_in)
            .filter(|named| owner(*named) != owner(new))
            .chain([new])
            .collect();
        self.lineage(new).is_some_and(|after| {
            expected == named_in(after).collect()
                && before.is_none_or(|lineage| lineage.swept == after.swept)
        })
    }

    fn horizon(&self, version: Value) -> Value {
        stamp(self.lineage(version).and_then(|lineage| lineage.swept))
    }

    fn names(&self, version: Value, ancestor: Value) -> bool {
        let lineage = self.lineage(version);
        lineage.is_some_and(|lineage| named_in(lineage).any(|named| named == ancestor))
    }

    fn admits(&self, version: Value, ancestor: Value) -> bool {
        self.lineage(version).is_some_and(|lineage| {
            let is_passed = |named| owner(named) == owner(ancestor) && ancestor <= named;
            ancestor < self.horizon(version) || named_in(lineage).any(is_passed)
        })
    }

    /// Suggests the actions of a replica that answers delayed ballots. The search would take the
    /// latest ballot first, and could then no longer promise the others.
    fn suggest_turns(&self, step: &Step<'_, Database>, suggestions: &mut Suggestions<'_>) {
        // Each ballot has the version that is accepted in it, or `None` for its promise.
        let mut ballots = BTreeSet::new();
        for (to, message) in &step.sent {
            if let Message::Promised {
                operation, ballot, ..
            } = message
                && self.operations.contains(&(*to, *operation))
            {
                ballots.insert((*ballot, None));
            }
        }
        // A commit ends a turn, and the next one may be the node's own, which it promises
        // without a message.
        if let Some((_, Message::Commit { .. })) = step.received
            && let Some((_, own)) = active(&step.after, self.name.as_deref())
            && let Phase::Propose { .. } = own.phase
        {
            ballots.insert((own.ballot, None));
        }
        let (Some(key), Some(&(latest, _))) = (&self.name, ballots.last()) else {
            return;
        };
        let (before, after) = (step.before.durable, step.after.durable);
        let promised = before.promises.get(key).map(|promise| promise.promised);
        let earliest = promised.max(before.fences.get(&self.replicas).map(|fence| fence.upto));
        let accepted = after
            .promises
            .get(key)
            .and_then(|promise| promise.accepted.as_ref());
        let is_accepted = |ballot| accepted.is_some_and(|accepted| accepted.ballot == ballot);
        if let Some((
            _,
            Message::Propose {
                ballot, version, ..
            },
        )) = step.received
            && is_accepted(*ballot)
        {
            ballots.insert((*ballot, Some(name_of(version.as_ref()))));
        }
        // A node answers its own ballots without sending a message.
        let own = [&step.before, &step.after].map(|state| active(state, Some(key)));
        for (_, own) in own.into_iter().flatten() {
            ballots.insert((own.ballot, None));
            if let Phase::Propose { version, .. } = &own.phase
                && is_accepted(own.ballot)
            {
                ballots.insert((own.ballot, Some(name_of(version.as_ref()))));
            }
        }
        ballots.retain(|(ballot, _)| earliest <= Some(*ballot) && *ballot <= latest);
        let [old, new] =
            [before, after].map(|durable| durable.table.cells.get(key).and_then(Cell::stamp));
        if old < new {
            suggestions.action("store", stamp(new));
        }
        for (ballot, version) in ballots {
            match version {
                Some(version) => suggestions.action("accept", (stamp(ballot), version)),
                None => suggestions.action("prepare", stamp(ballot)),
            }
        }
    }

    /// Suggests the acceptance of a proposal that ends its turn, if the replica then accepts a
    /// later one of its own in the same step. The state afterwards shows only that later one.
    fn suggest_overtaken_vote(&self, step: &Step<'_, Database>, suggestions: &mut Suggestions<'_>) {
        if let Some((
            _,
            Message::Propose {
                key,
                ballot,
                version,
                ..
            },
        )) = step.received
            && self.is(key)
            && step
                .sent
                .iter()
                .any(|(_, message)| matches!(message, Message::Accepted { .. }))
            && let Some(promise) = step.after.durable.promises.get(key)
            && promise
                .accepted
                .as_ref()
                .is_some_and(|accepted| accepted.ballot > *ballot)
        {
            suggestions.action("accept", (stamp(*ballot), name_of(version.as_ref())));
        }
    }

    /// Suggests where one client request ends and the next begins, which the search cannot tell by
    /// itself.
    fn suggest_calls(&self, step: &Step<'_, Database>, suggestions: &mut Suggestions<'_>) {
        let running = |state| active(state, self.name.as_deref()).map(|(operation, _)| operation);
        let (first, last) = (running(&step.before), running(&step.after));
        // The sole replica of a key runs a whole transaction in one step.
        if let (None, Some(key), [ended]) = (first, &self.name, self.ended.as_slice()) {
            let durable = step.after.durable;
            let ballot = durable.promises.get(key).map(|promise| promise.promised);
            let version = durable.table.cells.get(key).and_then(Cell::stamp);
            suggestions.action("begin", call(ended.operation));
            suggestions.action("accept", (stamp(ballot), stamp(version)));
        }
        if first.is_some() && last.is_some() && first != last {
            let is_denied = self.ended.iter().any(|ended| ended.is_denied);
            suggestions.action(if is_denied { "deny" } else { "end" }, ());
        }
    }
}

impl<M: HasDatabase> Abstraction for KeyAbstraction<M> {
    type Machine = M;

    /// A step knows only the versions that occur in it. The steps after a change of the ring are
    /// skipped.
    const TRUSTED: &'static [Trusted] = &[
        Trusted::Name("yields"),
        Trusted::Name("names"),
        Trusted::Name("admits"),
        Trusted::Name("horizon"),
        Trusted::Name("says"),
        Trusted::UncheckedSteps,
    ];

    fn instance(&self) -> Value {
        hashed(&(&self.key.name, self.key.replicas))
    }

    fn state(&self, state: &StateRef<'_, M>, view: &mut View<'_>) {
        self.key.state(&M::state(state), view);
    }

    fn message(&self, from: NodeId, to: NodeId, message: &M::Message, view: &mut View<'_>) {
        if let Some(message) = M::message(message) {
            self.key.message(from, to, message, view);
        }
    }

    fn event(&self, event: &M::Event, _: &Step<'_, M>, view: &mut View<'_>) {
        if let Some(event) = M::event(event) {
            self.key.event(event, view);
        }
    }

    fn quorum(&self, name: &str, _: &[Value]) -> Option<Quorum> {
        let replicas = self.key.replicas;
        let needed = Level::Quorum.needed(replicas.len());
        (name == "majority").then(|| Quorum::at_least(needed, replicas))
    }

    fn relation(&self, name: &str, arguments: &[Value]) -> Option<bool> {
        let mut replicas = self.key.replicas.iter();
        match (name, arguments) {
            ("replica", &[node]) => Some(replicas.any(|replica| Value::from(replica.0) == node)),
            ("names", &[version, ancestor]) => Some(self.key.names(version, ancestor)),
            ("admits", &[version, ancestor]) => Some(self.key.admits(version, ancestor)),
            ("says", &[version, answer]) => Some(self.key.says(version, answer)),
            ("yields", &[old, new]) => Some(self.key.yields(old, new)),
            _ => None,
        }
    }

    fn function(&self, name: &str, arguments: &[Value]) -> Option<Value> {
        match (name, arguments) {
            ("owner", &[stamp]) => Some(owner(stamp)),
            ("horizon", &[version]) => Some(self.key.horizon(version)),
            ("nothing", []) => Some(value_answer(None)),
            _ => None,
        }
    }

    fn suggest(&self, step: &Step<'_, M>, suggestions: &mut Suggestions<'_>) {
        if let Some(step) = instances::of_database(step) {
            self.key.suggest_overtaken_vote(&step, suggestions);
            self.key.suggest_turns(&step, suggestions);
            self.key.suggest_calls(&step, suggestions);
        }
    }
}
