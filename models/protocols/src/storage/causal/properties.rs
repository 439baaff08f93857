//! The properties of the causal store, and the models that have them. `history.rs` has those that
//! are judged as events happen.

use quorate_checker::model::Draw;
use quorate_protocols::storage::causal::client::Request;
use quorate_protocols::storage::causal::{self, Call, Causal};
use quorate_protocols::values::clock::{Dot, Vector};

use super::abstraction::refinement;
use super::consistency::Operation;
use super::history::{
    CAUSAL_DELIVERY, CONVERGENT, History, MONOTONIC_READS, MONOTONIC_WRITES, NO_CREATION,
    NO_DUPLICATION, READ_YOUR_WRITES, WRITES_FOLLOW_READS, is_get,
};
use super::{Member, Model, get, put, state_view};
use crate::common::prelude::*;
use crate::common::properties::{CALLS_RETURN, SERVES_WHILE_PARTITION};

pub(super) const BOUNDED: Property = Property {
    name: "bounded hold-back queue",
    meaning: "The hold-back queue is bounded, and holds no update that was already delivered.",
};
pub(super) const NO_NEEDLESS_DELAY: Property = Property {
    name: "no needless delay",
    meaning: "No node holds back an update whose causes it has delivered.",
};
pub(super) const FORGOTTEN: Property = Property {
    name: "only stable updates are truncated",
    meaning: "A log forgets only updates that all members have delivered.",
};
pub(super) const DELIVERY: Property = Property {
    name: "everything is delivered everywhere",
    meaning: "Once faults end, all nodes deliver all updates, and then all logs are empty.",
};
pub(super) const SURVIVORS: Property = Property {
    name: "survivors deliver the same updates",
    meaning: "Once faults end, the nodes that are up deliver the same updates, even if another \
        stays down.",
};
pub(super) const FREED: Property = Property {
    name: "logs are freed",
    meaning: "While a partition lasts, all logs still become empty.",
    // This requires that a path of working links joins any two members.
};
pub(super) const HELD_BACK: &str = "an update is held back";
pub(super) const WAITS: &str = "a call waits for what its session has seen";

/// The number of timers that may fire between the last fault and the goal of a liveness property.
/// One timer at each node resends everything that another node may lack.
const ROUNDS: u32 = 6;

type ClusterState<'a> = Snapshot<'a, Member, History>;

/// Whether a client passes the token of each reply with its next request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Tokens {
    Carried,
    Dropped,
}

/// The model of a row whose clients only put, with the properties of the broadcast.
pub(super) fn broadcasts(bounds: &Bounds<Causal, Request>) -> Model {
    with_broadcast_properties(model(bounds, small, Tokens::Dropped)).random_calls(any_call)
}

/// The model of a row, with the properties that clients see.
pub(super) fn sessions(bounds: &Bounds<Causal, Request>, tokens: Tokens) -> Model {
    with_session_properties(model(bounds, small, tokens))
}

fn small(me: NodeId, members: NodeSet) -> Causal {
    Causal {
        held_max: 4,
        has_inquiries: false,
        ..Causal::new(me, members)
    }
}

/// The model of a row, with the two properties that every model has.
pub(super) fn model(
    bounds: &Bounds<Causal, Request>,
    machine: fn(NodeId, NodeSet) -> Causal,
    tokens: Tokens,
) -> Model {
    let all = bounds.all();
    let mut ids = 0..;
    let numbered = |script: &Vec<_>| ids.by_ref().take(script.len()).collect();
    let ids: Vec<Vec<CallId>> = bounds.scripts.iter().map(numbered).collect();
    let member = |me| Member {
        store: bounds.variant(machine(me, all)),
        sessions: if tokens == Tokens::Carried {
            ids.clone()
        } else {
            Vec::new()
        },
    };
    let calls = |client: usize, script: &[Request]| {
        let numbered = ids[client].iter().zip(script);
        numbered.map(|(id, one)| call(*id, one.clone())).collect()
    };
    bounds
        .model(History::default(), member, calls)
        .state_view(state_view::draw)
        .recovers_with(
            SURVIVORS,
            ROUNDS,
            move |state| agree(state, all),
            |suffix| {
                let spare = all.len().saturating_sub(2);
                suffix.without_history().despite_if_any(spare, all)
            },
        )
        .refines(refinement::<Member>())
}

/// The call for a request, which depends on nothing but its id.
fn call(id: CallId, request: Request) -> Call {
    call_of(&small(NodeId(0), NodeSet::first(1)), id, request)
}

/// A random client request without a token, on one of up to two keys.
fn any_call(draw: &mut Draw) -> Call {
    let keys = &["x", "y"][..=draw.shape.any_index(2)];
    let key = draw.rng.any_of(keys);
    if draw.rng.one_in(3) {
        return call(draw.id, get(key));
    }
    call(draw.id, put(key, &draw.id.to_string()))
}

/// Adds the properties of the broadcast among the nodes.
pub(super) fn with_broadcast_properties(model: Model) -> Model {
    let first = model.machines().next().expect("there are nodes");
    let held_max = first.store.machine().held_max;
    with_observed(model, &[NO_DUPLICATION, NO_CREATION, CAUSAL_DELIVERY])
        .always(of_nodes(BOUNDED), move |nodes| {
            queues_are_bounded(nodes, held_max)
        })
        .always(NO_NEEDLESS_DELAY, |state| {
            for (id, node) in state.running() {
                for update in node.volatile.store.held.values() {
                    require!(
                        !state.ghost.is_deliverable(id, update.version.dot()),
                        "{id} holds back {update:?}, although it lacks none of its causes."
                    )?;
                }
            }
            Ok(())
        })
        .always(of_nodes(FORGOTTEN), logs_forget_what_is_everywhere)
        .recovers(DELIVERY, ROUNDS, everything_is_everywhere)
        .sometimes(HELD_BACK, |state| {
            stores(state).any(|store| !store.held.is_empty())
        })
        .sometimes("a log forgets an update", |state| {
            let mut disks = state.durable_states();
            disks.any(|(_, durable)| !durable.stable.is_empty())
        })
}

/// Adds the properties that clients see.
pub(super) fn with_session_properties(model: Model) -> Model {
    let guarantees = [
        READ_YOUR_WRITES,
        MONOTONIC_READS,
        MONOTONIC_WRITES,
        WRITES_FOLLOW_READS,
        CONVERGENT,
    ];
    let returns = CALLS_RETURN.means("Once faults end, no call waits.");
    with_observed(model, &guarantees)
        .recovers(returns, ROUNDS, |state| {
            stores(state).all(|store| store.waiting.is_empty())
        })
        .sometimes(WAITS, |state| {
            stores(state).any(|store| !store.waiting.is_empty())
        })
}

fn with_observed(model: Model, properties: &[Property]) -> Model {
    properties.iter().fold(model, |model, &property| {
        model.always(observed(property), move |seen| {
            !seen.ghost.violations.of(property)
        })
    })
}

/// Adds liveness under each partition that isolates one node or cuts one link, and never ends.
pub(super) fn with_lasting_partitions(model: Model) -> Model {
    let all = NodeSet::first(model.len());
    let mut with_paths = Partition::partial(all);
    with_paths.retain(|partition| joined(partition, all) == all);
    model
        .tolerates_partitions(
            SERVES_WHILE_PARTITION.means(
                "While a partition lasts, members that a path still connects deliver the same \
                 updates, and a new one.",
            ),
            Duration::from_secs(1),
            Partition::partial(all),
            move |state, partition| agree(state, joined(partition, all)),
            |suffix, partition| {
                let joined = joined(partition, all);
                let writer = joined.iter().take(1).collect();
                let suffix = suffix.without_history();
                suffix.then_reaches(writer, call(99, put("new", "N")), move |nodes| {
                    let nodes = all.iter().zip(nodes).filter(|(id, _)| joined.contains(*id));
                    let mut disks = nodes.map(|(_, node)| node.durable());
                    disks.all(|disk| disk.is_some_and(|disk| disk.store.contains_key("new")))
                })
            },
        )
        .tolerates_partitions(
            FREED,
            Duration::from_secs(3),
            with_paths,
            |state, _| {
                state.durable_states().all(|(_, disk)| disk.log.is_empty())
                    && stores(state).all(|store| store.held.is_empty())
            },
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
    let name = "a node crashes with an update that no other has delivered";
    model.sometimes(name, |state| {
        let mut logged = crashed(state).flat_map(|(_, durable)| durable.log.keys());
        logged.any(|dot| {
            state
                .running()
                .all(|(_, node)| !node.durable.clock.covers(*dot))
        })
    })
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
pub(super) fn with_premise(guarantee: Property) -> impl Fn(Model) -> Model {
    type Is = fn(&Operation<String, String>) -> bool;
    let (what, first, second): (_, Is, Is) = match guarantee {
        READ_YOUR_WRITES => ("a session puts and then gets", is_put, is_get),
        MONOTONIC_READS => ("a session gets something and gets again", has_got, is_get),
        MONOTONIC_WRITES => ("a session puts twice", is_put, is_put),
        _ => ("a session gets something and puts", has_got, is_put),
    };
    move |model| {
        model.sometimes(observed(what), move |seen| {
            seen.ghost.some_session(|done| {
                let at = done.iter().position(first);
                at.is_some_and(|at| done[at + 1..].iter().any(second))
            })
        })
    }
}

fn is_put(operation: &Operation<String, String>) -> bool {
    !is_get(operation)
}

fn has_got(operation: &Operation<String, String>) -> bool {
    matches!(operation, Operation::Get { value: Some(_), .. })
}

fn stores<'a>(state: &ClusterState<'a>) -> impl Iterator<Item = &'a causal::Volatile> {
    state.running().map(|(_, node)| &node.volatile.store)
}

/// True if those of `members` that are running have delivered the same updates.
fn agree(state: &ClusterState<'_>, members: NodeSet) -> bool {
    let running = state.running().filter(|(id, _)| members.contains(*id));
    let clocks: Vec<&Vector> = running.map(|(_, node)| &node.durable.clock).collect();
    clocks.windows(2).all(|pair| pair[0] == pair[1])
}

fn queues_are_bounded(nodes: &[&NodeState<Member>], held_max: usize) -> Result<(), Evidence> {
    for (id, node) in (0..).map(NodeId).zip(nodes) {
        let Some(State { durable, volatile }) = node.up() else {
            continue;
        };
        let held = &volatile.store.held;
        require!(
            held.len() <= held_max,
            "{id} holds back {} updates, and has room for {held_max}.",
            held.len()
        )?;
        for update in held.values() {
            require!(
                !durable.clock.covers(update.version.dot()),
                "{id} holds back {update:?}, which its clock {:?} counts as delivered.",
                durable.clock
            )?;
        }
    }
    Ok(())
}

fn logs_forget_what_is_everywhere(nodes: &[&NodeState<Member>]) -> Result<(), Evidence> {
    let disks = || {
        (0..)
            .map(NodeId)
            .zip(nodes)
            .filter_map(|(id, node)| Some((id, node.durable()?)))
    };
    for (id, disk) in disks() {
        let dots = |(node, count)| (1..=count).map(move |counter| Dot { node, counter });
        let delivered = disk.clock.iter().flat_map(dots);
        for dot in delivered.filter(|dot| !disk.log.contains_key(dot)) {
            for (other, theirs) in disks() {
                require!(
                    theirs.clock.covers(dot),
                    "The log of {id} has forgotten the update {dot:?}, which {other} lacks."
                )?;
            }
        }
    }
    Ok(())
}

/// True if all nodes have all updates, hold none back, and have none left to send.
pub(super) fn everything_is_everywhere(state: &ClusterState<'_>) -> bool {
    (0..).map(NodeId).zip(state.nodes()).all(|(id, node)| {
        node.up().is_some_and(|node| {
            node.durable.log.is_empty()
                && node.volatile.store.held.is_empty()
                && state.ghost.has_delivered_all(id)
        })
    })
}
