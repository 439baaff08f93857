//! The properties of the two modes of the CAP store.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_checker::action::Partition;
use quorate_checker::calls::{Calls, LINEARIZABLE, MachineOf, OperationOf, SERVES_WHILE_PARTITION};
use quorate_checker::histories::{Limits, Verdict, check_function};
use quorate_checker::property::Property;
use quorate_checker::scope::observed;
use quorate_checker::state::{Snapshot, nobody_waits};
use quorate_machine::protocol::{Answer, Numbered};
use quorate_machine::{CallId, NodeId, NodeSet};
use quorate_papers::cap_store::{Call, Cap, Disk, Key, Message, Record, Version};

use super::{Store, abstraction, put};

pub(crate) const ONE_VALUE: Property = Property {
    name: "a version names one value",
    meaning: "All records of a key that have the same version have the same value.",
};

pub(super) const ON_A_MAJORITY: Property = Property {
    name: "a minority never acknowledges",
    meaning: "The record in each reply, or a newer one, is on the disks of a majority.",
};
pub(super) const ENDS_WHILE_PARTITION: Property = Property {
    name: "every operation ends while a partition lasts",
    meaning: "Under each partial partition, every call is answered, refused or given up.",
};

pub(super) const LOCALLY: Property = Property {
    name: "answers locally",
    meaning: "Every call is answered in the step that receives it.",
};
pub(super) const STAYS: Property = Property {
    name: "acknowledged writes stay",
    meaning: "The record in each reply, or a newer one, is on the disk of the replying node.",
};
pub(crate) const READ_YOUR_WRITES: Property = Property {
    name: "read your writes",
    meaning: "A get returns what its client has written before, or something newer.",
};
pub(super) const MONOTONIC_READS: Property = Property {
    name: "reads of a client do not go back",
    meaning: "A get returns what its client has read before, or something newer.",
};
pub(super) const WRITES_ARE_NEWER: Property = Property {
    name: "a write is newer than all that its client has seen",
    meaning: "A write gets a greater version than every record that its client has read or \
        written.",
};
pub(super) const CONVERGE: Property = Property {
    name: "all copies converge",
    meaning: "Once writes and faults end, all running nodes have the same records.",
};
pub(super) const SPREADS_WHILE_PARTITION: Property = Property {
    name: "records spread while a partition lasts",
    meaning: "Under each partial partition, a record reaches every node to which a path of working \
        links leads.",
};

/// The time limit of the liveness properties. An operation times out within 1.2 s. Anti-entropy
/// crosses a link within a second, and a path among three nodes has at most two links.
pub(crate) const PATIENCE: Duration = Duration::from_secs(2);
/// The id of a client request that no script makes.
const NEW_CALL: CallId = 1_000;

pub(crate) type View<'a> = Snapshot<'a, MachineOf<Cap>, Calls<Cap>>;

/// The sequential store that the replies are compared with. It returns the key's value after the
/// client request.
pub(crate) fn apply(values: &mut BTreeMap<Key, String>, call: &Call) -> Option<String> {
    match call {
        Call::Get(_) => {}
        Call::Put(key, value) => drop(values.insert(key.clone(), value.clone())),
        Call::Delete(key) => drop(values.remove(key)),
    }
    values.get(call.key()).cloned()
}

/// True if the values in the replies are those of one store that executes each client request at
/// one moment before its return. A refused request must have no effect. The versions in the replies
/// are ignored.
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

/// True if `holds` for each request with a reply. It gets the request, the record in its reply, and
/// the newest record of that key in the replies to its client's earlier requests, among those for
/// which `count` is true.
fn each_reply(
    calls: &Calls<Cap>,
    count: fn(&Call) -> bool,
    holds: fn(&Call, &Record, &Record) -> bool,
) -> bool {
    let operations = calls.operations();
    operations.iter().all(|one| {
        let earlier = operations.iter().filter(|operation| {
            operation.called_at < one.called_at
                && operation.call.key() == one.call.key()
                && count(operation.call)
                && calls.client_of(operation.id) == calls.client_of(one.id)
        });
        let records = earlier.filter_map(|operation| operation.reply);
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
fn holders(model: &View<'_>, key: &str, record: &Record) -> NodeSet {
    let disks = model.durable_states();
    let holders = disks.filter(|(_, disk)| record.version() <= disk.record(key).version());
    holders.map(|(node, _)| node).collect()
}

/// True if `is_enough` accepts the holders of the record in each reply.
fn replies_are_held(
    model: &View<'_>,
    is_enough: impl Fn(&OperationOf<'_, Cap>, NodeSet) -> bool,
) -> bool {
    model.ghost.operations().iter().all(|one| {
        one.reply
            .is_none_or(|record| is_enough(one, holders(model, one.call.key(), record)))
    })
}

/// True if all running nodes have the same records.
pub(crate) fn all_are_equal(model: &View<'_>) -> bool {
    let mut copies = model.running().map(|(_, node)| &node.durable.records);
    let first = copies.next();
    copies.all(|other| Some(other) == first)
}

/// True if no node has an older record than a node from which it can receive.
fn has_spread(model: &View<'_>, partition: &Partition) -> bool {
    model.durable_states().all(|(from, disk)| {
        disk.records.iter().all(|(key, record)| {
            let holders = holders(model, key, record);
            let mut nodes = model.durable_states();
            nodes.all(|(to, _)| partition.blocks(from, to) || holders.contains(to))
        })
    })
}

/// Adds [`ONE_VALUE`], for the records on all disks and in all messages that name their key.
pub(super) fn one_value(model: Store) -> Store {
    fn named(key: &Key, record: &Record) -> ((Key, Version), Option<String>) {
        ((key.clone(), record.version()), record.value.clone())
    }
    model.always_one_value(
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

pub(crate) fn linearizable(model: Store) -> Store {
    model.always(observed(LINEARIZABLE), |seen| is_linearizable(seen.ghost))
}

pub(super) fn local(model: Store) -> Store {
    model.always(observed(LOCALLY), |seen| nobody_waits(seen.clients))
}

/// Adds the properties about the requests of one client.
pub(super) fn of_sessions(mut model: Store) -> Store {
    type Condition = fn(&Calls<Cap>) -> bool;
    let properties: [(Property, Condition); 3] = [
        (READ_YOUR_WRITES, clients_read_their_writes),
        (MONOTONIC_READS, clients_read_monotonically),
        (WRITES_ARE_NEWER, clients_write_newer_records),
    ];
    for (name, holds) in properties {
        model = model.always(observed(name), move |seen| holds(seen.ghost));
    }
    model
}

/// Adds the properties of the consistent mode.
pub(super) fn of_consistent(model: Store) -> Store {
    let all = NodeSet::first(model.len());
    let model = linearizable(model)
        .refines(abstraction::refinement())
        .always(ON_A_MAJORITY, move |model| {
            replies_are_held(model, |_, holders| holders.len() >= all.majority())
        });
    match all.len() - all.majority() {
        0 => model,
        minority => model.tolerates(all, minority),
    }
}

/// Adds the properties of the available mode. Each client of the model must stay at one node.
pub(super) fn of_available(model: Store) -> Store {
    let all = NodeSet::first(model.len());
    let homes: Vec<NodeSet> = model.clients().map(|(contacts, _)| contacts).collect();
    of_sessions(local(model))
        .outside_specification("the available mode is not linearizable")
        .always(STAYS, move |model| {
            replies_are_held(model, |one, holders| {
                let client = model.ghost.client_of(one.id);
                // A client that is added in the playground is not tied to one node.
                let is_held = |client: usize| {
                    homes
                        .get(client)
                        .is_none_or(|client_homes| client_homes.is_subset(holders))
                };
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

/// Requires of the consistent mode, under each partial partition, that no operation waits for ever,
/// and that each node which is connected to a majority serves a new put.
pub(super) fn consistent_under_partitions(model: Store) -> Store {
    let all = NodeSet::first(model.len());
    let nothing_is_pending = |model: &View<'_>, _: &Partition| {
        let mut nodes = model.running();
        nodes.all(|(_, node)| node.volatile.pending.is_empty())
    };
    let is_served = |Numbered(id, answer): &Numbered<Answer<Record>>| {
        *id == NEW_CALL && matches!(answer, Answer::Reply(_))
    };
    model
        .tolerates_partitions(
            ENDS_WHILE_PARTITION,
            PATIENCE,
            Partition::partial(all),
            nothing_is_pending,
            |suffix, _| suffix.without_calls().without_history(),
        )
        .tolerates_partitions(
            SERVES_WHILE_PARTITION,
            PATIENCE,
            Partition::partial(all),
            |_, _| true,
            |suffix, partition| {
                let suffix = suffix.without_calls().without_history();
                let connected = partition.with_majority(all).iter();
                connected.fold(suffix, |suffix, node: NodeId| {
                    suffix.then_serves(node.into(), Numbered(NEW_CALL, put("Z")), is_served)
                })
            },
        )
}

/// Requires of the available mode, under each partial partition, that each record reaches every
/// node to which a path of working links leads.
pub(super) fn available_under_partitions(model: Store) -> Store {
    let partitions = Partition::partial(NodeSet::first(model.len()));
    model.tolerates_partitions(
        SPREADS_WHILE_PARTITION,
        PATIENCE,
        partitions,
        has_spread,
        |suffix, _| suffix.without_calls().without_history(),
    )
}
