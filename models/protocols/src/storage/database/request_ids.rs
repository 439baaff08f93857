//! Commands that share a ballot, and commands with request ids. Each command takes effect once,
//! even if its ballot is preempted, or if it is retried at another coordinator or after other
//! writes and deletes.
//!
//! Each version of a key carries *completion records*: the latest reply to each of up to
//! `clients_max` clients. A cluster *remembers* a client while it has that client's record.

use quorate_checker::histories::OperationId;
use quorate_machine::protocol::Answer;
use quorate_protocols::storage::database::{
    Call, Database, Durable, Event, Promise, Stamp, Task, Version,
};
use quorate_protocols::values::kv::{self, Record, Reply, RequestId};

mod bugs;

use super::cluster::{
    self, DatabaseBounds, NEW_CALL, agreed, collecting, full_counter, one_collection, replicas,
    replicas_of, retries, without_read_repair,
};
use super::properties::{GONE_STAYS, NEW, ONCE, ONE_MOMENT};
use super::repair::{has_collected, swept};
use super::transactions::transact;
use super::{KEY, ROUNDS, View, obsolete, on_fair_runs, with_idle_retries};
use crate::common::kv::{CONFLICT, ClientHistory, FORGOTTEN, RETRIED, RETRY, operation_id};
use crate::common::prelude::*;
use crate::common::properties::{CALLS_RETURN, LINEARIZABLE};
use Op::{
    BareIncrement, DeleteAsOtherClient, DeleteWithSameId, Get, Increment, IncrementAsOtherClient,
    Retry, SetClockBack,
};

type Model = super::Model<History>;

/// Commands, their retries and their replies. A command and its retry are one operation here, and
/// would be two in a history of calls.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct History {
    calls: ClientHistory,
    /// The first reply to each command.
    replies: BTreeMap<OperationId, Reply>,
    violations: Violations,
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.calls, f)?;
        if self.violations.of(ONCE) {
            f.write_str("; a command had two results")?;
        }
        Ok(())
    }
}

impl Ghost<Variant<Database>> for History {
    fn on_call(&mut self, _: usize, _: NodeId, call: &Call) {
        if let Call::Transact {
            call_id, operation, ..
        } = call
        {
            self.calls.asked(operation_id(*call_id), operation.clone());
        }
    }

    fn on_event(&mut self, node: NodeId, event: &Event) {
        if let Some((call_id, Answer::Refused)) = Database::answered(event) {
            self.calls.refused(operation_id(call_id));
        }
        let Event::Replied { call_id, reply } = event else {
            return;
        };
        let id = operation_id(*call_id);
        let marked = |why: Evidence| why.with_calls([call_id % RETRY, *call_id]);
        let is_known = require!(
            *reply != Reply::Forgotten,
            "{node} refuses the operation {id} as {reply:?}, although the replicas could tell \
             whether it was executed."
        );
        if is_known.is_ok() {
            let first = self.replies.entry(id).or_insert_with(|| reply.clone());
            let is_same = require!(
                first == reply,
                "{node} answers a retry of the operation {id} with {reply:?}, but the first reply \
                 was {first:?}."
            );
            self.violations.check(ONCE, is_same.map_err(marked));
        }
        self.violations.check(NEW, is_known.map_err(marked));
        self.calls.replied(id, reply);
    }
}

/// One operation of a client's script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Op {
    /// Increments the value, under a new request id.
    Increment,
    /// Increments the value, without a request id.
    BareIncrement,
    /// Sends the latest increment again, under the same request id.
    Retry,
    /// Deletes the value, under the request id of the previous command.
    DeleteWithSameId,
    /// Increments the value, under the request id of another client.
    IncrementAsOtherClient,
    /// Deletes the value, under the request id of another client.
    DeleteAsOtherClient,
    /// Gets the value, without a request id.
    Get,
    /// Sets the client's clock back to 1. This makes no client request.
    SetClockBack,
}

/// Translates a script into the requests of one client. The client's clock shows 10 at its first
/// request, 20 at its second, and so on.
fn calls(client: u64, ops: &[Op], call_ids: &mut CallId) -> Vec<Call> {
    let mut calls: Vec<Call> = Vec::new();
    let mut serial = 0;
    let mut now = 0_i64;
    let mut incremented = 0;
    for &op in ops {
        if op == SetClockBack {
            now = -9;
            continue;
        }
        now += 10;
        let now = u64::try_from(now).unwrap_or(0);
        let call_id = *call_ids;
        let key = KEY.to_owned();
        *call_ids += 1;
        if op == Increment {
            serial += 1;
            incremented = call_id;
        }
        let (client, operation) = match op {
            Increment | Retry => (Some(client), increment()),
            BareIncrement => (None, increment()),
            IncrementAsOtherClient => (Some(client + 100), increment()),
            DeleteWithSameId => (Some(client), kv::Operation::Delete { key }),
            DeleteAsOtherClient => (Some(client + 100), kv::Operation::Delete { key }),
            Get => (None, kv::Operation::Get { key }),
            SetClockBack => unreachable!("setting the clock makes no call"),
        };
        calls.push(Call::Transact {
            call_id: if op == Retry {
                incremented + RETRY
            } else {
                call_id
            },
            now,
            request_id: client.map(|client| RequestId::new(client, serial)),
            operation,
        });
    }
    calls
}

fn increment() -> kv::Operation {
    let key = KEY.to_owned();
    kv::Operation::Increment { key, by: 1 }
}

/// Clients call the separate coordinators or, if there are none, the first two replicas.
fn model(bounds: &DatabaseBounds<Op>) -> Model {
    let mut call_ids = 0;
    let calls = |client, script: &[Op]| calls(client as u64, script, &mut call_ids);
    let new_call = transact(NEW_CALL, NEW_CALL, increment());
    let mut model = cluster::model(bounds, History::default(), calls, new_call);
    if replicas_of(bounds) == bounds.all() {
        model = model.contacts(NodeSet::first(2));
    }
    obsolete::dropped(model)
        .always(observed(LINEARIZABLE), |seen| {
            seen.ghost.calls.is_linearizable()
        })
        .always(observed(ONCE), |seen| !seen.ghost.violations.of(ONCE))
        .always_between(
            ONE_MOMENT,
            |node| records(node.durable()?),
            commands_have_one_moment,
        )
        .always_between(
            GONE_STAYS,
            |node| node.durable().map(Acceptor::on),
            nothing_superseded_is_accepted,
        )
}

/// The completion record of each client.
type Records = Vec<(u64, Record)>;

/// The records of the version on this disk. A later version replaces them, or lets them expire.
fn records(durable: &Durable) -> Option<Records> {
    let cell = durable.table.cell(KEY);
    let records = cell.version().and_then(Version::completions)?.range(..);
    Some(
        records
            .map(|(client, record)| (*client, record.clone()))
            .collect(),
    )
}

/// The completion records agree on when each command took effect.
fn commands_have_one_moment(
    (other, earlier): (NodeId, &Records),
    (id, later): (NodeId, &Records),
) -> Result<(), Evidence> {
    for (client, record) in later {
        let serial = record.serial;
        let first = earlier
            .iter()
            .find(|(of, first)| of == client && first.serial == serial);
        require!(
            first.is_none_or(|(_, first)| first.moment == record.moment),
            "Command {serial} of client {client} was executed twice: {other} and {id} have had \
             records of it from different ballots, and {id} has the reply {:?}.",
            record.reply
        )?;
    }
    Ok(())
}

/// The part of a disk that shows whether a collected proposal is resumed.
#[derive(PartialEq)]
struct Acceptor {
    /// The stamp of the open proposal, if that has a value.
    accepted: Option<Stamp>,
    swept: Option<Stamp>,
}

impl Acceptor {
    fn on(durable: &Durable) -> Self {
        let open = durable.promises.get(KEY).and_then(Promise::open_version);
        let with_value = open.filter(|version| version.value.is_some());
        Self {
            accepted: with_value.map(|version| version.stamp),
            swept: swept(durable),
        }
    }
}

/// No replica accepts a value that a tombstone which it has collected may have superseded, even if
/// it no longer knows of that collection.
fn nothing_superseded_is_accepted(
    (earlier_id, earlier): (NodeId, &Acceptor),
    (id, now): (NodeId, &Acceptor),
) -> Result<(), Evidence> {
    let Some(stamp) = now.accepted else {
        return Ok(());
    };
    let swept = now.swept.max(earlier.swept.filter(|_| earlier_id == id));
    require!(
        Some(stamp) >= swept,
        "{id} has accepted a value with the stamp {stamp:?}, although it has collected a later \
         tombstone."
    )
}

fn never_forgetting(model: Model) -> Model {
    model.always(observed(NEW), |seen| !seen.ghost.violations.of(NEW))
}

/// A model in which each command gets a reply, since it is retried without limit.
fn patient(bounds: &DatabaseBounds<Op>) -> Model {
    never_forgetting(model(bounds)).recovers(of_clients(CALLS_RETURN), ROUNDS, nobody_waits)
}

/// As [`patient`], with commands that queue at one coordinator.
fn queued(bounds: &DatabaseBounds<Op>) -> Model {
    patient(bounds).contacts(NodeSet::first(1))
}

fn sees_sharing(model: Model) -> Model {
    model.sometimes("commands share a ballot", move |snapshot| {
        let mut tasks = snapshot
            .running()
            .flat_map(|(_, node)| node.volatile.pending.values());
        tasks.any(|pending| {
            matches!(&pending.task, Task::Transact(transaction)
                if transaction.commands.len() > 1 && !transaction.proposed.is_empty())
        })
    })
}

fn sees_retry(model: Model) -> Model {
    model.sometimes(observed(RETRIED), |seen| seen.ghost.calls.has_retried())
}

/// True if a running replica has accepted a proposal whose coordinator is down, and no replica has
/// committed a value.
fn has_orphaned_proposal(snapshot: &View<'_, History>) -> bool {
    let is_orphaned = snapshot
        .running()
        .filter_map(|(_, state)| state.durable.promises.get(KEY)?.open_version())
        .any(|version| is_down(snapshot, version.stamp.writer));
    is_orphaned
        && snapshot
            .durable_states()
            .all(|(_, durable)| !durable.table.has_value(KEY))
}

/// An increment, another one that expires its record, and a retry of the first.
const LATE_RETRY: [Op; 3] = [Increment, IncrementAsOtherClient, Retry];

/// A cluster of `count` nodes that remembers so many `clients`.
fn remembering(count: usize, clients: u32) -> DatabaseBounds<Op> {
    nodes(count)
        .set(agreed)
        .set(move |database| database.clients_max = clients)
}

/// Each command tries one ballot.
fn one_ballot(count: usize, clients: u32) -> DatabaseBounds<Op> {
    remembering(count, clients).set(retries(0))
}

/// Two replicas, and two ballots for each command.
fn two_ballots() -> DatabaseBounds<Op> {
    remembering(2, 2).set(retries(1))
}

/// Two replicas that collect tombstones, and a coordinator.
fn sweeping() -> DatabaseBounds<Op> {
    let collectors = one_ballot(3, 2).set(replicas(2)).set(collecting);
    collectors.set(without_read_repair).limit(one_collection)
}

/// A coordinator that is no replica, and so must ask the replicas for expired records.
fn recalling() -> DatabaseBounds<Op> {
    remembering(3, 1)
        .set(replicas(2))
        .crashes_of(0..1, 1)
        .client(LATE_RETRY)
}

/// More clients than are remembered, so that the last one comes with an old request id.
fn old_ids() -> DatabaseBounds<Op> {
    remembering(2, 1)
        .client([Increment])
        .client([Increment])
        .client([Increment])
}

pub(super) fn add(suite: &mut Suite) {
    of_queues(suite);
    of_retries(suite);
    bugs::add(suite);
}

fn of_queues(suite: &mut Suite) {
    let mut table = suite
        .table(|bounds| with_idle_retries(queued(bounds)))
        .about("calls at n0");
    let bare = remembering(2, 1)
        .client([BareIncrement])
        .client([BareIncrement]);
    table
        .holds("shared-ballot", bare.client([Get]))
        .with(sees_sharing);
    let with_ids = remembering(2, 8)
        .client([Increment, Retry])
        .client([Increment]);
    table
        .holds("shared-ids", with_ids.client([BareIncrement]))
        .with(sees_sharing)
        .with(sees_retry);
    table.holds("old-ids", old_ids());
    suite
        .table(patient)
        .holds("recalled-ids", recalling().client([Increment]))
        .with(sees_retry)
        .with(with_idle_retries);
}

fn of_retries(suite: &mut Suite) {
    let mut table = suite.table(model);
    // One of three replicas can miss a command altogether.
    table
        .holds("late-retry", one_ballot(3, 1).client(LATE_RETRY))
        .with(|model| model.sometimes(observed(FORGOTTEN), |seen| seen.ghost.calls.forgotten))
        .with(sees_retry)
        .long();
    let full = remembering(2, 1).limit(full_counter).crashes(1);
    table
        .holds("counter-full", full.client([Increment, Increment]))
        .about("a clock was an hour ahead, 65,535 writes ago")
        .with(|model| on_fair_runs(never_forgetting(model)).contacts(NodeSet::first(1)))
        .with(with_idle_retries);
    table
        .holds(
            "overwritten",
            two_ballots()
                .client([BareIncrement])
                .client([BareIncrement]),
        )
        .by_subsumption()
        .long();
    let set_back = [BareIncrement, SetClockBack, BareIncrement, Get];
    table
        .holds("clock-set-back", two_ballots().client(set_back))
        .by_subsumption()
        .long();
    let orphaned = "a coordinator crashes with its proposal accepted, and not committed";
    table
        .holds(
            "retry-crash",
            one_ballot(3, 2).crashes(1).client([Increment, Retry]),
        )
        .with(move |model| sees_retry(model).sometimes(orphaned, has_orphaned_proposal))
        .long();
    table
        .holds(
            "retry-preempted",
            two_ballots().client([Increment]).client([Increment]),
        )
        .about("a preempted command learns whether it took effect")
        .by_subsumption()
        .long();
    table
        .holds(
            "id-conflict",
            one_ballot(3, 2).client([Increment, DeleteWithSameId]),
        )
        .with(|model| model.sometimes(observed(CONFLICT), |seen| seen.ghost.calls.has_conflict()));
    table
        .holds(
            "session-expiry-tombstone",
            sweeping().client([Increment, DeleteAsOtherClient, Retry, Get]),
        )
        .with(|model| {
            model.sometimes("a tombstone is collected with its request ids", |state| {
                state.ghost.calls.forgotten && has_collected(state)
            })
        })
        .by_subsumption()
        .long();

    let obsolete = SoundnessCheck::obsolete;
    let retrying = one_ballot(2, 2).client([Increment, Retry]);
    table.sound(obsolete, "obsolete with request ids", retrying);
    let deleting = sweeping().client([DeleteAsOtherClient]);
    table.sound(
        obsolete,
        "obsolete with a tombstone and request ids",
        deleting,
    );
}
