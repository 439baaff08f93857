//! Commands that share a ballot, and commands with request ids. Each command takes effect once,
//! even if its ballot is preempted, or if it is retried at another coordinator or after other
//! writes and deletes.
//!
//! Each version of a key carries *completion records*: the latest reply to each of up to
//! `clients_max` clients. A cluster *remembers* a client while it has that client's record.

use quorate_checker::histories::OperationId;
use quorate_protocols::storage::database::{
    Call, Conflicts, Database, Durable, Event, Failure, Message, Task, Timer, Version, Volatile,
};
use quorate_protocols::values::clock::HybridTime;
use quorate_protocols::values::kv::{self, Reply, RequestId};

use super::obsolete::{obsolete_at_receiver, obsolete_at_sender};
use super::properties::{
    CALLS_RETURN, GONE_STAYS, LINEARIZABLE, NEW, ONCE, ONE_MOMENT, RETURN_ON_FAIR_RUNS,
    has_collected, has_orphaned_proposal,
};
use super::repair::COLLECTED;
use super::transactions::{ONE_BALLOT, TWO_BALLOTS};
use super::{Cluster, KEY, NEW_CALL, ROUNDS, refinement, serving};
use crate::common::kv::{CONFLICT, ClientHistory, FORGOTTEN, RETRIED, RETRY, operation_id};
use crate::common::prelude::*;

mod bugs;

use super::script::CommandOp::{
    BareIncrement, DeleteAsOtherClient, DeleteWithSameId, Get, Increment, IncrementAsOtherClient,
    Retry, SetClockBack,
};
use super::script::CommandScript;
use bugs::Bug;

const GONE: &str = "a tombstone is collected with its request ids";

/// A hybrid logical clock time whose counter is almost full. Such a time results from one write
/// with a clock that was an hour ahead, followed by 65,534 more writes.
const ALMOST_FULL: HybridTime = HybridTime {
    physical: 3_600_000,
    counter: 65_534,
};

/// Sets the hybrid clock of a node to [`ALMOST_FULL`] before its first boot.
#[derive(Debug)]
struct FullCounter;

impl Mutation<Database> for FullCounter {
    fn boot(
        &self,
        correct: &dyn Fn(&mut Durable, &mut Outbox<Database>) -> Volatile,
        durable: &mut Durable,
        out: &mut Outbox<Database>,
    ) -> Volatile {
        durable.time = durable.time.max(ALMOST_FULL);
        correct(durable, out)
    }
}

/// Commands, their retries and their replies.
#[derive(Clone, PartialEq, Eq, Hash)]
struct History {
    calls: ClientHistory,
    /// The first reply to each command.
    replies: BTreeMap<OperationId, Reply>,
    /// True while all replies to each command have been the same.
    is_once: bool,
}

impl Default for History {
    fn default() -> Self {
        Self {
            calls: ClientHistory::default(),
            replies: BTreeMap::new(),
            is_once: true,
        }
    }
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.calls, f)?;
        f.write_str(if self.is_once {
            ""
        } else {
            "; a command had two results"
        })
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

    fn on_event(&mut self, _: NodeId, event: &Event) {
        let (call_id, reply) = match event {
            Event::Replied { call_id, reply } => (call_id, reply.clone()),
            // The command did not begin, or proposed nothing.
            Event::Refused { call_id, .. }
            | Event::Failed {
                call_id,
                failure: Failure::NoEffect,
            } => return self.calls.refused(operation_id(*call_id)),
            // The effect is unknown.
            Event::Failed { .. } => return,
            Event::Wrote { .. } | Event::Read { .. } => unreachable!("all calls are transactions"),
        };
        let id = operation_id(*call_id);
        if reply != Reply::Forgotten {
            let first = self.replies.entry(id).or_insert_with(|| reply.clone());
            self.is_once &= *first == reply;
        }
        self.calls.replied(id, &reply);
    }
}

/// Translates a script into the requests of one client. The client's clock shows 10 at its first
/// request, 20 at its second, and so on.
fn script(client: u64, ops: CommandScript, call_ids: &mut CallId) -> Vec<Call> {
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

type Model = ClusterModel<Variant<Database>, History>;

/// A model whose clients call the separate coordinators or, if there are none, the first two
/// replicas.
fn model(
    name: &str,
    cluster: Cluster,
    clients: &[CommandScript],
    make: Make<'_, Database>,
) -> Model {
    let mut call_ids = 0;
    let scripts = (0..)
        .zip(clients)
        .map(|(client, ops)| script(client, ops, &mut call_ids));
    let contacts = match cluster.coordinators {
        0 => NodeSet::first(2),
        _ => cluster.contacts(),
    };
    let model = ClusterModel::new(name, cluster.variants(make), History::default())
        .state_view(super::state_view::draw);
    let new_call = Call::Transact {
        call_id: NEW_CALL,
        now: NEW_CALL,
        request_id: None,
        operation: increment(),
    };
    serving(scripts.fold(model, ClusterModel::client), cluster, new_call)
        .contacts(contacts)
        .refines(refinement::<Database>())
        .always(observed(LINEARIZABLE), |seen| {
            seen.ghost.calls.is_linearizable()
        })
        .always(observed(ONCE), |seen| seen.ghost.is_once)
        .always(of_nodes(ONE_MOMENT), commands_have_one_moment)
        .always(of_nodes(GONE_STAYS), nothing_superseded_is_accepted)
        .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
}

fn correct(name: &str, cluster: Cluster, clients: &[CommandScript]) -> Model {
    model(name, cluster, clients, &Variant::correct)
}

fn buggy(cluster: Cluster, clients: &[CommandScript], bug: Bug) -> Model {
    model(&name_of(bug), cluster, clients, &with(bug))
}

/// True if the completion records of all replicas agree on when each command took effect.
fn commands_have_one_moment(nodes: &[&NodeState<Variant<Database>>]) -> bool {
    let mut moments: BTreeMap<(u64, u64), u64> = BTreeMap::new();
    let mut disks = nodes.iter().filter_map(|node| node.durable());
    disks.all(|durable| {
        let cell = durable.table.cell(KEY);
        let records = cell.version().and_then(Version::completions);
        records.is_none_or(|records| {
            records.range(..).all(|(client, record)| {
                let moment = moments.entry((*client, record.serial));
                *moment.or_insert(record.moment) == record.moment
            })
        })
    })
}

fn nothing_superseded_is_accepted(nodes: &[&NodeState<Variant<Database>>]) -> bool {
    let mut disks = nodes.iter().filter_map(|node| node.durable());
    disks.all(|durable| {
        let accepted = durable
            .promises
            .get(KEY)
            .and_then(|promise| promise.accepted.as_ref());
        let version = accepted.and_then(|accepted| accepted.version.as_ref());
        version.is_none_or(|version| !is_superseded(durable, version))
    })
}

/// True if a tombstone that this disk has collected may have superseded the version.
fn is_superseded(durable: &Durable, version: &Version) -> bool {
    let swept = durable
        .fences
        .values()
        .filter_map(|fence| fence.swept)
        .max();
    version.value.is_some() && Some(version.stamp) < swept
}

/// Adds a `sometimes` property: this many commands share a ballot that has made a version.
fn sees_sharing(model: Model, count: usize) -> Model {
    model.sometimes("commands share a ballot", move |snapshot| {
        let mut tasks = snapshot
            .running()
            .flat_map(|(_, node)| node.volatile.pending.values());
        tasks.any(|pending| {
            matches!(&pending.task, Task::Transact(transaction)
                if transaction.commands.len() >= count && !transaction.proposed.is_empty())
        })
    })
}

/// Two replicas that collect tombstones.
const SWEEPING: Cluster = Cluster {
    conflicts: Conflicts::Agreement,
    anti_entropy: false,
    clients_max: 2,
    retries_max: Some(0),
    collections_max: 1,
    ..COLLECTED
};

/// Three replicas that remember two clients. Each command tries one ballot.
const THREE: Cluster = Cluster {
    clients_max: 2,
    ..ONE_BALLOT
};

const TWO: Cluster = Cluster {
    replicas: 2,
    ..THREE
};

/// Two replicas that remember one client.
const FORGETTING: Cluster = Cluster {
    clients_max: 1,
    ..TWO
};

/// Three replicas that remember one client, so that one of them can miss a command altogether.
const MISSING: Cluster = Cluster {
    clients_max: 1,
    ..THREE
};

/// An increment, another one that expires its record, and a retry of the first.
const LATE_RETRY: CommandScript = &[Increment, IncrementAsOtherClient, Retry];

/// Two replicas, and two ballots for each command.
const RETRYING: Cluster = Cluster {
    retries_max: TWO_BALLOTS.retries_max,
    ..TWO
};

/// A model in which commands queue at one coordinator. Clients call the first of two replicas,
/// which remember this many clients. Commands are retried without limit.
fn queued(
    name: &str,
    clients_max: u32,
    clients: &[CommandScript],
    make: Make<'_, Database>,
) -> Model {
    let cluster = Cluster {
        retries_max: None,
        clients_max,
        ..TWO
    };
    model(name, cluster, clients, make)
        .contacts(NodeSet::first(1))
        .always(observed(NEW), |seen| !seen.ghost.calls.forgotten)
        .recovers(of_clients(CALLS_RETURN), ROUNDS, nobody_waits)
}

/// A model whose clients call a coordinator that is not a replica. The two replicas remember one
/// client, and the first may crash. Commands are retried without limit.
fn recalling(name: &str, clients: &[CommandScript], make: Make<'_, Database>) -> Model {
    let cluster = Cluster {
        coordinators: 1,
        retries_max: None,
        ..FORGETTING
    };
    model(name, cluster, clients, make)
        .crashes(NodeSet::first(1), 1)
        .always(observed(NEW), |seen| !seen.ghost.calls.forgotten)
        .recovers(of_clients(CALLS_RETURN), ROUNDS, nobody_waits)
}

/// A model in which a client increments twice, while the counters of all clocks are almost full.
fn full_counter() -> Model {
    let patient = Cluster {
        retries_max: None,
        ..FORGETTING
    };
    let words = "at the start, the counter of each clock is almost full";
    let make = |database| Variant::correct(database).bounded(words, FullCounter);
    model("counter-full", patient, &[&[Increment, Increment]], &make).contacts(NodeSet::first(1))
}

fn sees_retry(model: Model) -> Model {
    model.sometimes(observed(RETRIED), |seen| seen.ghost.calls.has_retried())
}

fn sees_forgotten(model: Model) -> Model {
    model.sometimes(observed(FORGOTTEN), |seen| seen.ghost.calls.forgotten)
}

pub(super) fn models() -> Vec<Check> {
    vec![
        Check::holds(|| {
            let clients: &[CommandScript] = &[&[BareIncrement], &[BareIncrement], &[Get]];
            sees_sharing(queued("shared-ballot", 1, clients, &Variant::correct), 2)
                // A retry only repeats messages that are already in the network.
                .never(kind!(fire Timer::Retry))
                .describe("two clients increment and one reads at one replica, without request ids")
        }),
        Check::holds(|| {
            let clients: &[CommandScript] = &[&[Increment, Retry], &[Increment], &[BareIncrement]];
            sees_retry(sees_sharing(
                queued("shared-ids", 8, clients, &Variant::correct),
                2,
            ))
            .never(kind!(fire Timer::Retry))
            .describe("three increment at one replica, two by request ids, and one retries")
        }),
        Check::holds(|| {
            queued(
                "old-ids",
                1,
                &[&[Increment], &[Increment], &[Increment]],
                &Variant::correct,
            )
            .never(kind!(fire Timer::Retry))
            .describe(
                "one client is remembered; three increment at one replica, by old request ids",
            )
        }),
        Check::holds(|| {
            let clients = &[LATE_RETRY, &[Increment]];
            sees_retry(recalling("recalled-ids", clients, &Variant::correct))
                .never(kind!(fire Timer::Retry))
                .describe(
                    "old request ids and a late retry at a node that is no replica; one crash",
                )
        }),
        Check::holds(|| {
            sees_retry(sees_forgotten(correct(
                "late-retry",
                MISSING,
                &[LATE_RETRY],
            )))
            .describe("a retry comes after its record has expired, at one of three replicas")
        }),
        Check::holds(|| {
            full_counter()
                .crashes(TWO.nodes(), 1)
                .never(kind!(fire Timer::Retry))
                .always(observed(NEW), |seen| !seen.ghost.calls.forgotten)
                .eventually(of_clients(RETURN_ON_FAIR_RUNS), nobody_waits)
                .describe("a clock was an hour ahead, 65,535 writes ago; two increments; one crash")
        }),
        Check::holds_by_subsumption(|| {
            correct(
                "overwritten",
                RETRYING,
                &[&[BareIncrement], &[BareIncrement]],
            )
            .describe("two clients increment without request ids, in two ballots each")
        }),
        Check::holds_by_subsumption(|| {
            let client: CommandScript = &[BareIncrement, SetClockBack, BareIncrement, Get];
            correct("clock-set-back", RETRYING, &[client])
                .describe("a client increments, and again by a clock that was set back, and reads")
        }),
        Check::holds(|| {
            sees_retry(correct("retry-crash", THREE, &[&[Increment, Retry]]))
                .crashes(THREE.nodes(), 1)
                .describe("a client increments and retries that; any one node crashes")
                .sometimes(
                    "a coordinator crashes with its proposal accepted, and not committed",
                    has_orphaned_proposal,
                )
        }),
        Check::holds_by_subsumption(|| {
            correct("retry-preempted", RETRYING, &[&[Increment], &[Increment]]).describe(
                "two clients increment; a preempted command learns whether it took effect",
            )
        }),
        Check::holds(|| {
            correct("id-conflict", THREE, &[&[Increment, DeleteWithSameId]])
                .sometimes(observed(CONFLICT), |seen| seen.ghost.calls.has_conflict())
                .describe("a client increments, and deletes by the same request id")
        }),
        Check::holds_by_subsumption(|| {
            correct(
                "session-expiry-tombstone",
                SWEEPING,
                &[&[Increment, DeleteAsOtherClient, Retry, Get]],
            )
            .sometimes(GONE, |snapshot| {
                snapshot.ghost.calls.forgotten && has_collected(snapshot)
            })
            .describe("a client retries an increment when a later tombstone is gone")
        }),
    ]
}

pub(super) fn bugs() -> Vec<Check> {
    let mut all = coordination_bugs();
    all.extend(retry_bugs());
    all.extend(recall_bugs());
    all
}

fn recall_bugs() -> Vec<Check> {
    let buggy = |bug| recalling(&name_of(bug), &[LATE_RETRY], &with(bug));
    vec![
        Check::violates(NEW, move || {
            buggy(Bug::NothingRecalled)
                .describe("a coordinator that is no replica learns nothing of expired records")
        }),
        Check::violates(ONCE, move || {
            buggy(Bug::ExcerptHidesGap)
                .only(&[ONCE.name])
                .describe("a restarted replica reports that it remembers all commands")
        }),
    ]
}

fn coordination_bugs() -> Vec<Check> {
    vec![
        Check::violates(NEW, || {
            let clients: &[CommandScript] = &[&[Increment], &[Increment], &[Increment]];
            queued("expired-not-kept", 1, clients, &with(Bug::ExpiredNotKept))
                .describe("a replica knows only the records that the key's version has")
        }),
        Check::violates(ONE_MOMENT, || {
            buggy(MISSING, &[LATE_RETRY], Bug::MissedRecordsCountAsNone)
                .only(&[ONE_MOMENT.name])
                .describe("a replica that has missed a version believes that it saw all records")
        }),
        Check::violates(LINEARIZABLE, || {
            buggy(
                RETRYING,
                &[&[BareIncrement], &[BareIncrement]],
                Bug::LineageDropped,
            )
            .only(&[LINEARIZABLE.name])
            .describe("a version does not name the ancestors that other coordinators have made")
        }),
        Check::violates(LINEARIZABLE, || {
            buggy(
                THREE,
                &[&[Get], &[BareIncrement, Get]],
                Bug::JoinsRunningBallot,
            )
            .only(&[LINEARIZABLE.name])
            .describe("a read shares a ballot that has sent its proposal already")
        }),
    ]
}

fn retry_bugs() -> Vec<Check> {
    vec![
        Check::violates(GONE_STAYS, || {
            buggy(
                SWEEPING,
                &[&[Increment, DeleteAsOtherClient]],
                Bug::ResumesCollectedProposal,
            )
            .drop_obsolete(obsolete_at_sender, |sent, to| {
                // With this bug a replica breaks its promises, so a proposal is never obsolete.
                !matches!(sent.message, Message::Propose { .. }) && obsolete_at_receiver(sent, to)
            })
            .describe(
                "a replica forgets its promise with the tombstone, and accepts an old proposal",
            )
        }),
        Check::violates(LINEARIZABLE, || {
            buggy(
                FORGETTING,
                &[&[Increment, Retry], &[Increment]],
                Bug::ExpiredSessionAccepted,
            )
            .describe("an expired record counts as none")
        }),
        Check::violates(LINEARIZABLE, || {
            buggy(
                SWEEPING,
                &[&[Increment, DeleteAsOtherClient, Retry, Get]],
                Bug::CollectedSessionAccepted,
            )
            .describe("records that went with a tombstone count as none")
        }),
    ]
}

pub(super) fn soundness_checks() -> Vec<SoundnessCheck> {
    vec![
        SoundnessCheck::obsolete("obsolete with request ids", || {
            correct("", TWO, &[&[Increment, Retry]])
        }),
        SoundnessCheck::obsolete("obsolete with a tombstone and request ids", || {
            correct("", SWEEPING, &[&[DeleteAsOtherClient]])
        }),
    ]
}
