//! The promises of the two modes of the CAP store.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_checker::action::Cut;
use quorate_checker::calls::{Calls, LINEARIZABLE, MachineOf, OperationOf, SERVES_WHILE_CUT};
use quorate_checker::histories::{Limits, Verdict, check_function};
use quorate_checker::property::Promise;
use quorate_checker::scope::observed;
use quorate_checker::state::{Snapshot, nobody_waits};
use quorate_machine::protocol::{Answer, Numbered};
use quorate_machine::{CallId, NodeId, NodeSet};
use quorate_papers::cap::{Call, Cap, Disk, Key, Message, Record, Version};

use super::{Store, abstraction, put};

pub(crate) const ONE_VALUE: Promise = Promise {
    name: "a version names one value",
    meaning: "All records of a key that have the same version have the same value.",
};

pub(super) const ON_A_MAJORITY: Promise = Promise {
    name: "a minority never acknowledges",
    meaning: "The record in each reply, or a newer one, is on the disks of a majority.",
};
pub(super) const ENDS_WHILE_CUT: Promise = Promise {
    name: "every operation ends while a cut lasts",
    meaning: "Under each partial cut, every call is answered, refused or given up.",
};

pub(super) const LOCALLY: Promise = Promise {
    name: "answers locally",
    meaning: "Every call is answered in the step that receives it.",
};
pub(super) const STAYS: Promise = Promise {
    name: "acknowledged writes stay",
    meaning: "The record in each reply, or a newer one, is on the disk of the replying node.",
};
pub(crate) const READ_YOUR_WRITES: Promise = Promise {
    name: "read your writes",
    meaning: "A get returns what its client has written before, or something newer.",
};
pub(super) const MONOTONIC_READS: Promise = Promise {
    name: "reads of a client do not go back",
    meaning: "A get returns what its client has read before, or something newer.",
};
pub(super) const WRITES_ARE_NEWER: Promise = Promise {
    name: "a write is newer than all that its client has seen",
    meaning: "A write gets a greater version than every record that its client has read or \
        written.",
};
pub(super) const CONVERGE: Promise = Promise {
    name: "all copies converge",
    meaning: "Once writes and faults end, all running nodes have the same records.",
};
pub(super) const SPREADS_WHILE_CUT: Promise = Promise {
    name: "records spread while a cut lasts",
    meaning: "Under each partial cut, a record reaches every node to which a path of working \
        links leads.",
};

/// An operation is given up within 1.2 s. Anti-entropy crosses a link within a second, and a path
/// among three nodes has at most two links.
pub(crate) const PATIENCE: Duration = Duration::from_secs(2);
/// The id of a call that no script makes.
const NEW_CALL: CallId = 1_000;

pub(crate) type View<'a> = Snapshot<'a, MachineOf<Cap>, Calls<Cap>>;

/// The sequential store that the replies are compared with. It returns the key's value after the
/// call.
pub(crate) fn apply(values: &mut BTreeMap<Key, String>, call: &Call) -> Option<String> {
    match call {
        Call::Get(_) => {}
        Call::Put(key, value) => drop(values.insert(key.clone(), value.clone())),
        Call::Delete(key) => drop(values.remove(key)),
    }
    values.get(call.key()).cloned()
}

/// True if the values in the replies are those of one store that executes each call at one moment
/// before its return. A refused call must have no effect. The versions in the replies are ignored.
pub(crate) fn is_linearizable(calls: &Calls<Cap>) -> bool {
    let operations = calls.operations();
    let of_values: Vec<_> = operations
        .iter()
        .map(|one| {
            let value = one.reply.map(|record| &record.value);
            one.with(one.call, value)
        })
        .collect();
    let limits = Limits::default();
    let report = check_function(BTreeMap::new(), apply, |_| (), &of_values, limits);
    report.verdict() == Verdict::Valid
}

/// True if `holds` for each call with a reply. It gets the call, the record in its reply, and the
/// newest record of that key in the replies to its client's earlier calls that `count`.
fn each_reply(
    calls: &Calls<Cap>,
    count: fn(&Call) -> bool,
    holds: fn(&Call, &Record, &Record) -> bool,
) -> bool {
    let operations = calls.operations();
    operations.iter().all(|one| {
        let earlier = operations.iter().filter(|it| {
            it.called_at < one.called_at
                && it.call.key() == one.call.key()
                && count(it.call)
                && calls.client_of(it.id) == calls.client_of(one.id)
        });
        let records = earlier.filter_map(|it| it.reply);
        let newest = records.max_by_key(|record| record.version());
        let both = one.reply.zip(newest);
        both.is_none_or(|(record, newest)| holds(one.call, record, newest))
    })
}

pub(crate) fn clients_read_their_writes(calls: &Calls<Cap>) -> bool {
    each_reply(calls, Call::is_write, is_no_stale_read)
}

fn clients_read_monotonically(calls: &Calls<Cap>) -> bool {
    each_reply(calls, |call| !call.is_write(), is_no_stale_read)
}

fn clients_write_newer_records(calls: &Calls<Cap>) -> bool {
    let is_newer = |call: &Call, record: &Record, seen: &Record| {
        !call.is_write() || record.version() > seen.version()
    };
    each_reply(calls, |_| true, is_newer)
}

/// False for a get that returns an older record than `seen`, with another value.
fn is_no_stale_read(call: &Call, record: &Record, seen: &Record) -> bool {
    call.is_write() || record.value == seen.value || record.version() >= seen.version()
}

/// The nodes that have `record`, or a newer one, on disk.
fn holders(world: &View<'_>, key: &str, record: &Record) -> NodeSet {
    let disks = world.durable_states();
    let holders = disks.filter(|(_, disk)| record.version() <= disk.record(key).version());
    holders.map(|(node, _)| node).collect()
}

/// True if `is_enough` accepts the holders of the record in each reply.
fn replies_are_held(
    world: &View<'_>,
    is_enough: impl Fn(&OperationOf<'_, Cap>, NodeSet) -> bool,
) -> bool {
    world.ghost.operations().iter().all(|one| {
        one.reply
            .is_none_or(|record| is_enough(one, holders(world, one.call.key(), record)))
    })
}

/// True if all running nodes have the same records.
pub(crate) fn all_are_equal(world: &View<'_>) -> bool {
    let mut copies = world.running().map(|(_, node)| &node.durable.records);
    let first = copies.next();
    copies.all(|other| Some(other) == first)
}

/// True if no node has an older record than a node from which it can receive.
fn has_spread(world: &View<'_>, cut: &Cut) -> bool {
    world.durable_states().all(|(from, disk)| {
        disk.records.iter().all(|(key, record)| {
            let holders = holders(world, key, record);
            let mut nodes = world.durable_states();
            nodes.all(|(to, _)| cut.blocks(from, to) || holders.contains(to))
        })
    })
}

/// Adds [`ONE_VALUE`], for the records on all disks and in all messages that name their key.
pub(super) fn one_value(world: Store) -> Store {
    fn named(key: &Key, record: &Record) -> ((Key, Version), Option<String>) {
        ((key.clone(), record.version()), record.value.clone())
    }
    world.always_one_value(
        ONE_VALUE,
        |disk: &Disk| {
            let records = disk.records.iter();
            records.map(|(key, record)| named(key, record)).collect()
        },
        |message| match message {
            Message::Store { key, record, .. } | Message::Spread { key, record } => {
                vec![named(key, record)]
            }
            Message::Query { .. } | Message::Answer { .. } | Message::Stored { .. } => Vec::new(),
        },
    )
}

pub(crate) fn linearizable(world: Store) -> Store {
    world.always(observed(LINEARIZABLE), |seen| is_linearizable(seen.ghost))
}

pub(super) fn local(world: Store) -> Store {
    world.always(observed(LOCALLY), |seen| nobody_waits(seen.clients))
}

/// Adds the promises about the calls of one client.
pub(super) fn of_sessions(mut world: Store) -> Store {
    type Condition = fn(&Calls<Cap>) -> bool;
    let promises: [(Promise, Condition); 3] = [
        (READ_YOUR_WRITES, clients_read_their_writes),
        (MONOTONIC_READS, clients_read_monotonically),
        (WRITES_ARE_NEWER, clients_write_newer_records),
    ];
    for (name, holds) in promises {
        world = world.always(observed(name), move |seen| holds(seen.ghost));
    }
    world
}

/// Adds the promises of the consistent mode.
pub(super) fn of_consistent(world: Store) -> Store {
    let all = NodeSet::first(world.len());
    let world = linearizable(world)
        .refines(abstraction::refinement())
        .always(ON_A_MAJORITY, move |world| {
            replies_are_held(world, |_, holders| holders.len() >= all.majority())
        });
    match all.len() - all.majority() {
        0 => world,
        minority => world.tolerates(all, minority),
    }
}

/// Adds the promises of the available mode. Each client of the world must stay at one node.
pub(super) fn of_available(world: Store) -> Store {
    let all = NodeSet::first(world.len());
    let homes: Vec<NodeSet> = world.clients().map(|(contacts, _)| contacts).collect();
    of_sessions(local(world))
        .outside_specification("the available mode is not linearizable")
        .always(STAYS, move |world| {
            replies_are_held(world, |one, holders| {
                let client = world.ghost.client_of(one.id);
                // The new client of a playground has no home.
                let is_held =
                    |client: usize| homes.get(client).is_none_or(|it| it.is_subset(holders));
                client.is_some_and(is_held)
            })
        })
        .recovers_with(CONVERGE, PATIENCE, all_are_equal, |suffix| {
            // The last of two nodes has nobody to agree with.
            let failures = all.len().saturating_sub(2);
            let suffix = suffix.without_calls().without_history();
            suffix.despite_if_any(failures, all)
        })
}

/// Requires of the consistent mode, under each partial cut, that no operation waits for ever, and
/// that each node which is connected to a majority serves a new put.
pub(super) fn consistent_under_cuts(world: Store) -> Store {
    let all = NodeSet::first(world.len());
    let nothing_is_pending = |world: &View<'_>, _: &Cut| {
        let mut nodes = world.running();
        nodes.all(|(_, node)| node.volatile.pending.is_empty())
    };
    let is_served = |Numbered(id, answer): &Numbered<Answer<Record>>| {
        *id == NEW_CALL && matches!(answer, Answer::Reply(_))
    };
    world
        .tolerates_cuts(
            ENDS_WHILE_CUT,
            PATIENCE,
            Cut::partial(all),
            nothing_is_pending,
            |suffix, _| suffix.without_calls().without_history(),
        )
        .tolerates_cuts(
            SERVES_WHILE_CUT,
            PATIENCE,
            Cut::partial(all),
            |_, _| true,
            |suffix, cut| {
                let suffix = suffix.without_calls().without_history();
                let connected = cut.with_majority(all).iter();
                connected.fold(suffix, |suffix, node: NodeId| {
                    suffix.then_serves(node.into(), Numbered(NEW_CALL, put("Z")), is_served)
                })
            },
        )
}

/// Requires of the available mode, under each partial cut, that each record reaches every node to
/// which a path of working links leads.
pub(super) fn available_under_cuts(world: Store) -> Store {
    let cuts = Cut::partial(NodeSet::first(world.len()));
    world.tolerates_cuts(
        SPREADS_WHILE_CUT,
        PATIENCE,
        cuts,
        has_spread,
        |suffix, _| suffix.without_calls().without_history(),
    )
}
