//! The properties of the causal store.

use super::consistency::Operation;
use quorate_protocols::storage::causal;
use quorate_protocols::values::clock::{Dot, Vector};

use super::history::{History, is_get};
use super::member::Member;
use super::{
    BOUNDED, CALLS_RETURN, CAUSAL_DELIVERY, CONVERGENT, DELIVERY, FORGOTTEN, FREED,
    MONOTONIC_READS, MONOTONIC_WRITES, Model, NO_CREATION, NO_DUPLICATION, NO_NEEDLESS_DELAY,
    READ_YOUR_WRITES, SERVES, SURVIVORS, WRITES_FOLLOW_READS,
};
use crate::common::prelude::*;

/// The number of timers that may fire between the last fault and the goal of a liveness property.
/// One timer at each node resends everything that another node may lack.
const ROUNDS: u32 = 6;

/// Adds the properties of the broadcast among the nodes.
pub(super) fn with_broadcast_properties(model: Model, held_max: usize) -> Model {
    let model = with_observed(model, [NO_DUPLICATION, NO_CREATION, CAUSAL_DELIVERY]);
    model
        .always(of_nodes(BOUNDED), move |nodes| {
            nodes.iter().filter_map(|node| node.up()).all(|state| {
                let store = &state.volatile.store;
                let clock = &state.durable.clock;
                let mut held = store.held.values();
                store.held.len() <= held_max
                    && held.all(|update| !clock.covers(update.version.dot()))
            })
        })
        .always(NO_NEEDLESS_DELAY, |snapshot| {
            snapshot.running().all(|(id, state)| {
                let mut held = state.volatile.store.held.values();
                held.all(|update| !snapshot.ghost.is_deliverable(id, update.version.dot()))
            })
        })
        .always(of_nodes(FORGOTTEN), logs_forget_what_is_everywhere)
        .recovers(DELIVERY, ROUNDS, everything_is_everywhere)
        .sometimes("an update is held back", |snapshot| {
            stores(snapshot).any(|store| !store.held.is_empty())
        })
        .sometimes("a log forgets an update", |snapshot| {
            snapshot
                .durable_states()
                .any(|(_, durable)| !durable.stable.is_empty())
        })
}

/// Adds the properties that clients see.
pub(super) fn with_session_properties(model: Model) -> Model {
    let model = with_observed(
        model,
        [
            READ_YOUR_WRITES,
            MONOTONIC_READS,
            MONOTONIC_WRITES,
            WRITES_FOLLOW_READS,
            CONVERGENT,
        ],
    );
    model
        .recovers(CALLS_RETURN, ROUNDS, |snapshot| {
            stores(snapshot).all(|store| store.waiting.is_empty())
        })
        .sometimes("a call waits for what its session has seen", |snapshot| {
            stores(snapshot).any(|store| !store.waiting.is_empty())
        })
}

fn with_observed<const N: usize>(mut model: Model, properties: [Property; N]) -> Model {
    for property in properties {
        model = model.always(observed(property), move |seen| {
            !seen.ghost.violations.of(property)
        });
    }
    model
}

/// Adds `SURVIVORS`: once faults end, the nodes deliver the same updates, even if all but two of
/// them stay down.
pub(super) fn with_survivors(model: Model) -> Model {
    let all = NodeSet::first(model.len());
    model.recovers_with(
        SURVIVORS,
        ROUNDS,
        |snapshot| {
            let survivors = snapshot.running();
            let clocks: Vec<&Vector> = survivors.map(|(_, state)| &state.durable.clock).collect();
            clocks.windows(2).all(|pair| pair[0] == pair[1])
        },
        |suffix| {
            suffix
                .without_history()
                .despite_if_any(all.len().saturating_sub(2), all)
        },
    )
}

/// Adds [`SERVES`] and [`FREED`], under every partition that isolates one node or cuts one link.
pub(super) fn under_partitions(model: Model) -> Model {
    let all = NodeSet::first(model.len());
    let partitions = Partition::partial(all);
    let mut with_paths = partitions.clone();
    with_paths.retain(|partition| joined(partition, all) == all);
    let agree = move |snapshot: &Snapshot<'_, Member, History>, partition: &Partition| {
        let joined = joined(partition, all);
        let nodes = snapshot.running().filter(|(id, _)| joined.contains(*id));
        let clocks: Vec<&Vector> = nodes.map(|(_, state)| &state.durable.clock).collect();
        clocks.windows(2).all(|pair| pair[0] == pair[1])
    };
    let is_freed = |snapshot: &Snapshot<'_, Member, History>, _: &Partition| {
        snapshot
            .durable_states()
            .all(|(_, durable)| durable.log.is_empty())
            && stores(snapshot).all(|store| store.held.is_empty())
    };
    let put = causal::Call::Put {
        call_id: 99,
        token: Vector::new(),
        key: "new".to_owned(),
        value: "N".to_owned(),
    };
    model
        .tolerates_partitions(
            SERVES,
            Duration::from_secs(1),
            partitions,
            agree,
            |suffix, partition| {
                let joined = joined(partition, all);
                let writer = joined.iter().take(1).collect();
                suffix
                    .without_history()
                    .then_reaches(writer, put.clone(), move |nodes| {
                        let nodes = all.iter().zip(nodes).filter(|(id, _)| joined.contains(*id));
                        let mut disks = nodes.map(|(_, node)| node.durable());
                        disks.all(|durable| {
                            durable.is_some_and(|durable| durable.store.contains_key("new"))
                        })
                    })
            },
        )
        .tolerates_partitions(
            FREED,
            Duration::from_secs(3),
            with_paths,
            is_freed,
            |suffix, _| suffix.without_history(),
        )
}

/// Requires a reachable state in which a node has delivered an *answer*: an update from a second
/// node that depends on an update from a third.
pub(super) fn with_answers(model: Model) -> Model {
    model.sometimes(
        observed("an answer is delivered where neither was made"),
        |seen| seen.ghost.has_delivered_answer(),
    )
}

/// Requires a crash after which only the disk of the crashed node can make an update known.
pub(super) fn with_crashed_origin(model: Model) -> Model {
    model.sometimes(
        "a node crashes with an update that no other has delivered",
        |snapshot| {
            crashed(snapshot)
                .flat_map(|(_, durable)| durable.log.keys())
                .any(|dot| {
                    snapshot
                        .running()
                        .all(|(_, state)| !state.durable.clock.covers(*dot))
                })
        },
    )
}

/// Requires that the model reaches two concurrent updates of one key.
pub(super) fn with_conflicts(model: Model) -> Model {
    model.sometimes(
        observed("somebody has two puts that did not know of each other"),
        |seen| seen.ghost.has_conflict(),
    )
}

/// Requires that the model reaches the delivery of two updates of one node at another node.
pub(super) fn with_series(model: Model) -> Model {
    model.sometimes(
        observed("two updates of one node are delivered elsewhere"),
        |seen| seen.ghost.has_delivered_series(),
    )
}

/// Requires that some session makes the two operations to which a guarantee applies, so that the
/// guarantee is not vacuous.
pub(super) fn with_premise(model: Model, guarantee: Property) -> Model {
    type Is = fn(&Operation<String, String>) -> bool;
    let (what, first, second): (_, Is, Is) = match guarantee {
        READ_YOUR_WRITES => ("a session puts and then gets", is_put, is_get),
        MONOTONIC_READS => ("a session gets something and gets again", has_got, is_get),
        MONOTONIC_WRITES => ("a session puts twice", is_put, is_put),
        _ => ("a session gets something and puts", has_got, is_put),
    };
    model.sometimes(observed(what), move |seen| {
        seen.ghost.some_session(|done| {
            let at = done.iter().position(first);
            at.is_some_and(|at| done[at + 1..].iter().any(second))
        })
    })
}

fn is_put(operation: &Operation<String, String>) -> bool {
    !is_get(operation)
}

fn has_got(operation: &Operation<String, String>) -> bool {
    matches!(operation, Operation::Get { value: Some(_), .. })
}

fn stores<'a>(
    snapshot: &Snapshot<'a, Member, History>,
) -> impl Iterator<Item = &'a causal::Volatile> {
    snapshot.running().map(|(_, state)| &state.volatile.store)
}

fn logs_forget_what_is_everywhere(nodes: &[&NodeState<Member>]) -> bool {
    let disks: Vec<_> = nodes.iter().filter_map(|node| node.durable()).collect();
    disks.iter().all(|durable| {
        durable.clock.iter().all(|(node, count)| {
            let mut dots = (1..=count).map(|counter| Dot { node, counter });
            dots.all(|dot| {
                durable.log.contains_key(&dot) || disks.iter().all(|other| other.clock.covers(dot))
            })
        })
    })
}

/// True if all nodes have all updates, hold none back, and have none left to send.
pub(super) fn everything_is_everywhere(snapshot: &Snapshot<'_, Member, History>) -> bool {
    (0..).map(NodeId).zip(snapshot.nodes()).all(|(id, node)| {
        node.up().is_some_and(|state| {
            state.durable.log.is_empty()
                && state.volatile.store.held.is_empty()
                && snapshot.ghost.has_delivered_all(id)
        })
    })
}
