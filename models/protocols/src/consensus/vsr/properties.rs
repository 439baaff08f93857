//! The properties of Viewstamped Replication, and the model that has them.

use std::cmp::Ordering;

use quorate_checker::calls::{Calls, MachineOf, RETURNS};
use quorate_checker::model::Draw;
use quorate_machine::encoding::encode_unchecked;
use quorate_protocols::consensus::vsr::{Log, Request, Storage, Timer, Volatile, Vsr};
use quorate_protocols::values::kv::{Operation, Presence};

use super::obsolete::is_obsolete;
use super::{Model, VsrBounds, abstraction, limits, state_view};
use crate::common::prelude::*;
use crate::common::properties::SERVES_WHILE_PARTITION;

pub(super) const SURVIVE: Property = Property {
    name: "committed operations survive",
    meaning: "A primary's log has every operation executed in its view or before, at the same \
        position.",
    // See §8.1 of the paper.
};
pub(super) const LIVENESS: Property = Property {
    name: "calls return and replicas catch up",
    meaning: "Once faults end, all calls return, and all running replicas execute the same log \
        in one view.",
    // This is not required if more than f replicas have failed.
};
pub(super) const FITS: Property = Property {
    name: "the log fits a message",
    meaning: "No replica has more requests than a view change or a recovery can send.",
};
pub(super) const REFUSALS: Property = Property {
    name: "a refused call has no effect",
    meaning: "No replica executes more requests than there are calls that were not refused.",
};
pub(super) const RECOVERS: &str = "every replica that crashes recovers, and executes an operation";
pub(super) const FAILS_OVER: &str =
    "the first primary crashes, and the next one executes an operation";

/// The room for requests in a log with a limit: enough for one increment, and not two.
pub(super) const LOG_BYTES_MAX: usize = 100;
/// The time within which the cluster must make progress once faults end.
pub(super) const PATIENCE: Duration = Duration::from_secs(10);

type Replica = MachineOf<Vsr>;
type ClusterState<'a> = Snapshot<'a, Replica, Calls<Vsr>>;

/// The model of a row, with all properties that every model has. Unless the row sets otherwise,
/// view changes begin as in the paper.
pub(super) fn model(bounds: &VsrBounds) -> Model {
    let all = bounds.all();
    let model = limits::apply(bounds.model_of(Vsr::ON_TIMEOUT), bounds);
    let has_disk = |replica: &Replica| replica.machine().protocol.storage == Storage::Disk;
    let (model, forgetful) = if model.machines().all(has_disk) {
        (model, NodeSet::EMPTY)
    } else {
        (
            with_effects_of_crashes(model, bounds),
            limits::can_crash(bounds),
        )
    };
    let model = model
        .state_view(state_view::draw)
        .random_calls(any_call)
        .drop_obsolete(
            |_, _| true,
            move |sent, node| is_obsolete(sent, node, forgetful),
        )
        .linearizable(|store, operation| operation.execute(store))
        // Refinement implies this, but stops at the first wrong step. This property lets the trace
        // of a seeded bug go on until an operation is lost, in a model with one client request.
        .always_between(SURVIVE, Progress::of, survive)
        .refines(abstraction::refinement())
        .except(RETURNS);
    let has_limit = |replica: &Replica| replica.machine().protocol.message_bytes_max.is_some();
    if model.machines().any(has_limit) {
        // Clients retry a refused call for ever, so this model has no liveness property.
        return with_full_log(model);
    }
    model.recovers_with(
        LIVENESS,
        PATIENCE,
        |state| is_settled(state) || !has_majority(state),
        |suffix| {
            suffix
                .despite_if_any(all.len() - all.majority(), all)
                .without_history()
                .without_messages()
        },
    )
}

/// A client request of a random run. Most are increments, whose replies reveal the most.
fn any_call(draw: &mut Draw) -> Operation {
    let keys = &["x", "y", "z"][..=draw.shape.any_index(3)];
    let key = String::from(draw.rng.any_of(keys));
    let new = draw.id.to_string();
    match draw.rng.below(10) {
        0 | 1 => Operation::Get { key },
        2 => Operation::Put { key, value: new },
        3 => Operation::Delete { key },
        4 => {
            // An increment of an absent key leaves this value.
            let expected = draw.rng.one_in(2).then(|| "1".into());
            Operation::CompareAndSwap { key, expected, new }
        }
        5 => {
            let presences = [Presence::Any, Presence::Absent, Presence::Present];
            let presence = draw.rng.any_of(&presences);
            Operation::Exchange { key, new, presence }
        }
        _ => Operation::Increment { key, by: 1 },
    }
}

fn with_full_log(model: Model) -> Model {
    model
        .always(of_nodes(FITS), |nodes| {
            volatile_states(nodes).try_for_each(|(id, replica)| {
                let encoded = replica.log.requests.iter().map(encode_unchecked);
                let bytes: usize = encoded.map(|bytes| bytes.len()).sum();
                require!(
                    bytes <= LOG_BYTES_MAX,
                    "The log of {id} has {bytes} bytes, and a message has room for {LOG_BYTES_MAX}."
                )
            })
        })
        .always(REFUSALS, |state| {
            let accepted = state.ghost.operations().len();
            state.running().try_for_each(|(id, node)| {
                let executed = node.volatile.log.commit;
                require!(
                    executed <= accepted,
                    "{id} has executed its log up to operation {executed}, but the number of calls \
                     that were not refused is {accepted}."
                )
            })
        })
}

/// Requires that any crashes have their typical effects.
fn with_effects_of_crashes(mut model: Model, bounds: &VsrBounds) -> Model {
    let crashes = u64::from(bounds.crashes);
    if crashes > 0 {
        model = model.sometimes(RECOVERS, move |state| {
            let recovered = state
                .running()
                .filter(|(_, node)| !node.volatile.is_recovering() && node.volatile.log.commit > 0);
            let restarts = recovered.map(|(_, node)| node.durable.boots - 1);
            restarts.sum::<u64>() == crashes
        });
    }
    if bounds.limits.last_view > 0 && limits::can_crash(bounds).contains(NodeId(0)) {
        model = model.sometimes(of_nodes(FAILS_OVER), |nodes| {
            let next = nodes[1].up().map(|node| &node.volatile);
            nodes[0].up().is_none()
                && next.is_some_and(|next| next.is_normal_in(1) && next.log.commit > 0)
        });
    }
    model
}

/// Requires that all replicas are down at once, after one has executed an operation.
pub(super) fn crashing_all(model: Model) -> Model {
    let name = "all replicas crash after an operation is committed";
    model.sometimes(of_nodes(name), |nodes| {
        let mut disks = nodes.iter().filter_map(|node| node.durable());
        nodes.iter().all(|node| node.up().is_none()) && disks.any(|disk| disk.log.commit > 0)
    })
}

/// Requires that a replica is down between two views.
pub(super) fn crashing_in_a_view_change(model: Model) -> Model {
    model.sometimes(of_nodes("a replica crashes in a view change"), |nodes| {
        let down = nodes.iter().filter(|node| node.up().is_none());
        let mut promises = down.filter_map(|node| node.durable()?.promises.as_ref());
        promises.any(|promises| promises.last_normal < promises.view)
    })
}

/// Requires that a view change keeps an operation which was executed before it.
pub(super) fn keeping_an_operation(model: Model) -> Model {
    let name = "an operation is executed by the first primary, and by the next";
    model.sometimes(of_nodes(name), |nodes| {
        let has_executed_in = |view| {
            volatile_states(nodes).any(|(id, replica)| {
                id.0 == view && replica.last_normal == view && replica.log.commit > 0
            })
        };
        has_executed_in(0) && has_executed_in(1)
    })
}

/// Requires that a quorum check fails. Nothing else makes a primary the first to leave its view.
pub(super) fn giving_up_a_view(model: Model) -> Model {
    let name = "the first primary hears from no majority, and gives up its view";
    model.sometimes(of_nodes(name), |nodes| {
        volatile_states(nodes).all(|(id, replica)| (replica.view > 0) == (id == NodeId(0)))
    })
}

/// Requires the typical effect of a crash of a backup whose client makes several requests.
pub(super) fn replying_after_a_restart(model: Model) -> Model {
    model.sometimes("a client gets a reply after its restart", |state| {
        let mut replicas = state.running();
        replicas.any(|(_, node)| node.durable.boots > 1 && node.volatile.answered > 0)
    })
}

/// Adds liveness under each partition that cuts off one link or one replica, and never ends.
pub(super) fn with_lasting_partitions(model: Model) -> Model {
    let all = NodeSet::first(model.len());
    // Five seconds are both the time limit, and the time for which the primary must then stay in
    // office. They are more than three times the longest timeout.
    let five_seconds = Duration::from_secs(5);
    model.tolerates_partitions(
        SERVES_WHILE_PARTITION.means(
            "While one link or replica is cut off, some primary stays in office and serves.",
        ),
        five_seconds,
        Partition::partial(all),
        |state, partition| working_view(state, partition).is_some(),
        // Each replica that is connected to all possible primaries then serves a new request.
        |suffix, partition| {
            let contacts = partition.well_connected(all);
            let is_served = move |nodes: &[&NodeState<Replica>]| {
                let mut replicas = volatile_states(nodes);
                replicas.all(|(id, replica)| !contacts.contains(id) || replica.calls.is_empty())
            };
            let (partition, get) = (partition.clone(), Operation::Get { key: "x".into() });
            suffix
                .without_history()
                .then_keeps(five_seconds, move |state| working_view(state, &partition))
                .then_reaches(contacts, get.into(), is_served)
        },
    )
}

/// Returns the view of a working primary, if there is one. Such a primary is connected to a
/// majority, and each replica connected to it has executed its log and has no pending request.
fn working_view(state: &ClusterState<'_>, partition: &Partition) -> Option<u64> {
    let all = NodeSet::first(state.nodes().count());
    let replicas = || state.running().map(|(id, node)| (id, &node.volatile));
    let mut primaries = replicas().filter(|(id, Volatile { view, log, .. })| {
        let mut connected = replicas().filter(|(other, _)| partition.connects(*id, *other));
        view % all.len() as u64 == id.0
            && partition.with_majority(all).contains(*id)
            && log.commit == log.requests.len()
            && connected.all(|(_, replica)| {
                replica.is_normal_in(*view) && replica.log == *log && replica.calls.is_empty()
            })
    });
    primaries.next().map(|(_, volatile)| volatile.view)
}

/// The volatile state of each running replica, with the replica's id.
fn volatile_states<'a>(
    nodes: &[&'a NodeState<Replica>],
) -> impl Iterator<Item = (NodeId, &'a Volatile)> {
    (0..)
        .map(NodeId)
        .zip(nodes)
        .filter_map(|(id, node)| Some((id, &node.up()?.volatile)))
}

/// The log of a running replica at one moment.
#[derive(PartialEq)]
struct Progress {
    /// The latest view in which the status was normal.
    view: u64,
    leads: bool,
    log: Log,
}

impl Progress {
    fn of(node: &NodeState<Replica>) -> Option<Self> {
        let replica = &node.up()?.volatile;
        let is_normal = replica.is_normal_in(replica.view);
        (is_normal || replica.log.commit > 0).then(|| Self {
            view: if is_normal {
                replica.view
            } else {
                replica.last_normal
            },
            // Only backups wait for a timeout. The view alone would not tell the primary, since a
            // random run may have more replicas than the row.
            leads: is_normal && !node.timers().contains(&Timer::Timeout),
            log: replica.log.clone(),
        })
    }
}

fn survive(earlier: (NodeId, &Progress), later: (NodeId, &Progress)) -> Result<(), Evidence> {
    let (first, second) = (earlier.1, later.1);
    if second.leads && first.view <= second.view {
        has_operations(later, earlier, first.log.commit)?;
    }
    if !first.leads {
        return Ok(());
    }
    match second.view.cmp(&first.view) {
        Ordering::Less => has_operations(earlier, later, second.log.commit),
        // The primary may have appended further operations in between.
        Ordering::Equal => has_operations(
            earlier,
            later,
            second.log.commit.min(first.log.requests.len()),
        ),
        Ordering::Greater => Ok(()),
    }
}

/// The log of the primary `id` has the first `count` operations that `other` has executed.
fn has_operations(
    (id, Progress { view, log, .. }): (NodeId, &Progress),
    (other, theirs): (NodeId, &Progress),
    count: usize,
) -> Result<(), Evidence> {
    if count == 0 {
        return Ok(());
    }
    let shared = log.requests.shared_prefix(&theirs.log.requests);
    require!(
        shared >= count,
        "{other} has executed operation {}. Its log has {} there, and that of {id}, the primary of \
         view {view}, has {}.",
        shared + 1,
        entry(&theirs.log, shared),
        entry(log, shared)
    )
}

/// The request at an index of a log, in words.
fn entry(log: &Log, index: usize) -> String {
    let words = |request: &Request| format!("{:?} of {}", request.operation, request.client);
    log.requests.get(index).map_or("nothing".to_owned(), words)
}

/// True if at most f replicas have failed, as the paper assumes. A recovering replica still counts
/// as failed (§8.2).
pub(super) fn has_majority(state: &ClusterState<'_>) -> bool {
    let operational = state
        .running()
        .filter(|(_, node)| !node.volatile.is_recovering());
    2 * operational.count() > state.nodes().count()
}

/// True if no client waits, and all running replicas have executed one log in the view of a running
/// primary.
fn is_settled(state: &ClusterState<'_>) -> bool {
    let replicas = || state.running().map(|(id, node)| (id, &node.volatile));
    nobody_waits(state.clients)
        && replicas().any(|(id, Volatile { view, log, .. })| {
            view % state.nodes().count() as u64 == id.0
                && log.commit == log.requests.len()
                && replicas().all(|(_, other)| other.is_normal_in(*view) && other.log == *log)
        })
}
