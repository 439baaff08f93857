//! The properties of the two modes of the CAP store, and the models that have them.

use std::fmt;

use quorate_checker::calls::{Calls, OfCalls as _, OperationOf, SERVES_WHILE_PARTITION};
use quorate_checker::histories::{self, check_function};
use quorate_checker::prelude::*;
use quorate_checker::state::Snapshot;
use quorate_machine::protocol::{Answer, Numbered};
use quorate_papers::cap_store::{Call, Cap, Disk, Key, Message, Record, Timer, Version};
use serde::{Deserialize, Serialize};

use super::{KEY, Limits, abstraction, obsolete, put, state_view};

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

pub(crate) type Model = ModelOf<Cap>;
pub(crate) type View<'a> = Snapshot<'a, MachineOf<Cap>, Calls<Cap>>;

/// A version of a key, which [`ONE_VALUE`] allows only one value.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct VersionOf(Key, Version);

impl fmt::Debug for VersionOf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(key, (time, writer)) = self;
        write!(f, "The record of {key:?} by {writer} at time {time}")
    }
}

// ---- The models ----

/// The model of a row, with only the properties that the store has at all levels.
pub(crate) fn model(mode: Cap, bounds: &BoundsOf<Cap, Limits>) -> Model {
    fn named(key: &Key, record: &Record) -> (VersionOf, Option<String>) {
        let version = VersionOf(key.clone(), record.version());
        (version, record.value.clone())
    }
    bounds
        .model_of(mode)
        .state_view(move |node| state_view::draw(mode, node))
        .with_ghost(Calls::<Cap>::record_clients)
        // A reduction: a message is obsolete once its delivery can no longer have any effect.
        .drop_obsolete(obsolete::for_sender, obsolete::for_receiver)
        // Random runs may make these requests in place of the scripts.
        .random_calls(|draw| {
            let keys = &[KEY, "y", "z"][..=draw.shape.any_index(3)];
            let key = String::from(draw.rng.any_of(keys));
            match draw.rng.below(5) {
                0 => Call::Delete(key),
                1 | 2 => Call::Get(key),
                _ => Call::Put(key, draw.id.to_string()),
            }
        })
        // This reads the records on all disks, and in all messages that name their key.
        .always_one_value(
            ONE_VALUE,
            |disk: &Disk| {
                let records = disk.records.iter();
                records.map(|(key, record)| named(key, record)).collect()
            },
            |message| match message {
                Message::Store { key, record, .. } | Message::Spread { key, record } => {
                    vec![named(key, record)]
                }
                Message::Query { .. } | Message::Answer { .. } | Message::Stored { .. } => {
                    Vec::new()
                }
            },
        )
}

/// The model of a row in the consistent mode.
pub(super) fn consistent(bounds: &BoundsOf<Cap, Limits>) -> Model {
    let majority = bounds.all().majority();
    let mut model = linearizable(model(Cap::CONSISTENT, bounds))
        .refines(abstraction::refinement())
        .always(ON_A_MAJORITY, move |state| {
            each_acknowledged(state, |one, record, holders| {
                require!(
                    holders.len() >= majority,
                    "{:?} has returned {record:?}, but the nodes with this or a newer record on \
                     disk are only {holders}.",
                    one.call
                )
            })
        })
        // The network repeats messages, so retries matter only in the runs that check liveness.
        .never(kind!(fire Timer::Retry));
    if !bounds.limits.timeouts {
        model = without_timeouts(model).never(kind!(fire Timer::GiveUp));
    }
    match bounds.nodes - majority {
        0 => model,
        minority => model.tolerates(bounds.all(), minority),
    }
}

/// The model of a row in the available mode. Each client must stay at a node of its own.
pub(super) fn available(bounds: &BoundsOf<Cap, Limits>) -> Model {
    let mut model = of_sessions(local(model(Cap::AVAILABLE, bounds)));
    if bounds.nodes == 2 {
        // The network repeats the first `Spread` of a write anyway, and no third node needs it
        // passed on. So anti-entropy matters only in the runs that check liveness.
        model = model.never(kind!(fire Timer::AntiEntropy));
    }
    let homes: Vec<NodeSet> = model.clients().map(|(contacts, _)| contacts).collect();
    model
        .outside_specification("the available mode is not linearizable")
        .always(STAYS, move |state| writes_stay(state, &homes))
        .recovers_with(CONVERGE, PATIENCE, all_are_equal, |suffix| {
            // The last of two nodes has nobody to agree with.
            let failures = bounds.nodes.saturating_sub(2);
            let suffix = suffix.without_calls().without_history();
            suffix.despite_if_any(failures, bounds.all())
        })
        .sometimes("a write reaches another node", |state| {
            let mut disks = state.durable_states();
            disks.any(|(node, disk)| disk.records.values().any(|record| record.writer != node))
        })
}

/// Disables the timeouts of operations, to keep the search small. They still fire in the fair,
/// fault-free runs that check liveness.
pub(crate) fn without_timeouts(model: Model) -> Model {
    model.timers_fire_if("no operation is given up", |_, timer| {
        !matches!(timer, Timer::GiveUp(_))
    })
}

pub(crate) fn linearizable(model: Model) -> Model {
    model.always(observed(LINEARIZABLE), |seen| linearizability(seen.ghost))
}

pub(super) fn local(model: Model) -> Model {
    model.always(observed(LOCALLY), |seen| {
        let waiting = seen.clients.iter().find_map(|client| client.waiting);
        waiting.map_or(Ok(()), |node| {
            Err(Evidence::from(format!(
                "{node} has received a request, and has not answered it."
            )))
        })
    })
}

/// Adds the properties about the requests of one client.
pub(super) fn of_sessions(model: Model) -> Model {
    model
        .always(observed(READ_YOUR_WRITES), |seen| {
            read_your_writes(seen.ghost)
        })
        .always(observed(MONOTONIC_READS), |seen| {
            each_follows(seen.ghost, |call| !call.is_write(), is_no_stale_read)
        })
        .always(observed(WRITES_ARE_NEWER), |seen| {
            each_follows(seen.ghost, |_| true, is_no_stale_write)
        })
}

/// Requires of the consistent mode, under each partial partition, that no operation waits for ever,
/// and that each node which is connected to a majority serves a new put.
pub(super) fn serving_despite_partitions(model: Model) -> Model {
    let all = NodeSet::first(model.len());
    let nothing_is_pending = |state: &View<'_>, _: &Partition| {
        let mut nodes = state.running();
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
pub(super) fn spreading_despite_partitions(model: Model) -> Model {
    let partitions = Partition::partial(NodeSet::first(model.len()));
    model.tolerates_partitions(
        SPREADS_WHILE_PARTITION,
        PATIENCE,
        partitions,
        has_spread,
        |suffix, _| suffix.without_calls().without_history(),
    )
}

// ---- The conditions ----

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

/// The values in the replies are those of one store that executes each client request at one moment
/// before its return. A refused request must have no effect. The versions in the replies are
/// ignored.
pub(super) fn linearizability(calls: &Calls<Cap>) -> Result<(), Evidence> {
    let operations = calls.operations();
    let of_values: Vec<_> = operations
        .iter()
        .map(|one| one.with(one.call, one.reply.map(|record| &record.value)))
        .collect();
    let limits = histories::Limits::default();
    let report = check_function(BTreeMap::new(), apply, |_| (), &of_values, limits);
    if let Some(violation) = report.violations.first() {
        let conflict = violation.conflict.iter().copied().map(Calls::<Cap>::id_of);
        let sentence = "No order of the calls explains the values in these replies.";
        return Err(Evidence::from(sentence.to_owned()).with_calls(conflict));
    }
    require!(
        report.undecided.is_none(),
        "The history is too hard to decide, so it may be correct."
    )
}

pub(crate) fn read_your_writes(calls: &Calls<Cap>) -> Result<(), Evidence> {
    each_follows(calls, Call::is_write, is_no_stale_read)
}

/// Requires that each reply `may_follow` the newest record of its key that its client has got
/// before, in the replies to the requests that `count`.
fn each_follows(
    calls: &Calls<Cap>,
    count: fn(&Call) -> bool,
    may_follow: fn(&Call, &Record, &Record) -> bool,
) -> Result<(), Evidence> {
    let operations = calls.operations();
    let returned = || operations.iter().filter_map(|one| Some((one, one.reply?)));
    for (one, record) in returned() {
        let earlier = returned().filter(|(other, _)| {
            other.called_at < one.called_at
                && other.call.key() == one.call.key()
                && count(other.call)
                && calls.client_of(other.id) == calls.client_of(one.id)
        });
        if let Some((other, seen)) = earlier.max_by_key(|(_, seen)| seen.version()) {
            require!(
                may_follow(one.call, record, seen),
                "A client's {:?} has returned {seen:?}, but its later {:?} returns {record:?}, \
                 which is not newer.",
                other.call,
                one.call
            )
            .map_err(|evidence| evidence.with_calls([other.id, one.id].map(Calls::<Cap>::id_of)))?;
        }
    }
    Ok(())
}

/// False for a get that returns an older record than `seen`, with another value.
fn is_no_stale_read(call: &Call, record: &Record, seen: &Record) -> bool {
    call.is_write() || record.value == seen.value || record.version() >= seen.version()
}

/// False for a write whose record is not newer than `seen`.
fn is_no_stale_write(call: &Call, record: &Record, seen: &Record) -> bool {
    !call.is_write() || record.version() > seen.version()
}

/// The nodes that have `record`, or a newer one, on disk.
fn holders(state: &View<'_>, key: &str, record: &Record) -> NodeSet {
    let disks = state.durable_states();
    let holders = disks.filter(|(_, disk)| record.version() <= disk.record(key).version());
    holders.map(|(node, _)| node).collect()
}

/// Requires a condition of each request with a reply, the record in that reply, and its holders.
fn each_acknowledged(
    state: &View<'_>,
    condition: impl Fn(&OperationOf<'_, Cap>, &Record, NodeSet) -> Result<(), Evidence>,
) -> Result<(), Evidence> {
    for one in state.ghost.operations() {
        if let Some(record) = one.reply {
            condition(&one, record, holders(state, one.call.key(), record))
                .map_err(|evidence| evidence.with_calls([Calls::<Cap>::id_of(one.id)]))?;
        }
    }
    Ok(())
}

/// The condition of [`STAYS`]. `homes` has the node of each client.
fn writes_stay(state: &View<'_>, homes: &[NodeSet]) -> Result<(), Evidence> {
    each_acknowledged(state, |one, record, holders| {
        let client = state.ghost.client_of(one.id);
        // A client that is added in the playground is not tied to one node.
        let home = homes.get(client.expect("the model records the client of each call"));
        home.into_iter().copied().flatten().try_for_each(|node| {
            require!(
                holders.contains(node),
                "{node} has answered {:?} with {record:?}, but has neither this nor a newer record \
                 on disk.",
                one.call
            )
        })
    })
}

/// True if all running nodes have the same records.
pub(crate) fn all_are_equal(state: &View<'_>) -> bool {
    let mut copies = state.running().map(|(_, node)| &node.durable.records);
    let first = copies.next();
    copies.all(|other| Some(other) == first)
}

/// True if no node has an older record than a node from which it can receive.
fn has_spread(state: &View<'_>, partition: &Partition) -> bool {
    state.durable_states().all(|(from, disk)| {
        disk.records.iter().all(|(key, record)| {
            let holders = holders(state, key, record);
            let mut nodes = state.durable_states();
            nodes.all(|(to, _)| partition.blocks(from, to) || holders.contains(to))
        })
    })
}
