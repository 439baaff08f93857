//! The properties of gossip, and the model that has them. `history.rs` has those that are judged as
//! events happen.

use quorate_checker::model::Draw;
use quorate_protocols::storage::gossip::client::Request;
use quorate_protocols::storage::gossip::{Call, Cell, Conflicts, Durable, Gossip};
use quorate_protocols::values::clock::{Dot, Vector};
use quorate_protocols::values::group::Group;

use super::abstraction::refinement;
use super::history::{CLIENT_NOT_BACK, EFFECTS_WIN, History, NOT_BACK};
use super::{GossipBounds, KEY, Model, delete, edit, get, put, put_own_key, state_view};
use crate::common::prelude::*;
use crate::common::properties::SERVES_WHILE_PARTITION;

pub(super) const SAME_STATE: Property = Property {
    name: "same writes, same state",
    meaning: "The answers of a node are a function of the writes that it has received.",
};
pub(super) const NOTHING_LOST: Property = Property {
    name: "nothing is lost",
    meaning: "A node returns every write that it has received, unless it is superseded.",
};
pub(super) const NO_RESURRECTION: Property = Property {
    name: "no resurrection",
    meaning: "A node never returns a value that a write which it has received supersedes or \
        deletes.",
};
pub(super) const STAYS_RECEIVED: Property = Property {
    name: "received writes stay received",
    meaning: "Once a node has received a write, its disk always has that write, has one that \
        supersedes it, or counts it as seen.",
    // The three properties above ask a node's disk which writes the node has received. This one
    // makes them hold of all that it has ever received.
};
pub(super) const AT_ONCE: Property = Property {
    name: "answers at once",
    meaning: "A node answers each call at once, without waiting for another node.",
};
pub(super) const CONVERGENCE: Property = Property {
    name: "convergence",
    meaning: "Once faults end, all nodes have seen the same writes and store the same values, \
        without tombstones.",
};

pub(super) const REPAIRS: Property = Property {
    name: "the tree repairs itself",
    meaning: "Even without anti-entropy, a new write and its node's earlier writes reach all \
        running nodes.",
};

pub(super) const BOUNDED_VIEWS: Property = Property {
    name: "views are bounded",
    meaning: "A node bypasses no more unresponsive children in the push trees than its limit \
        allows.",
    // This holds for a node that knows only a partial view of the members.
};

pub(super) const FREED: Property = Property {
    name: "tombstones are freed",
    meaning: "While a partition lasts that leaves a path between any two members, all members drop \
        their tombstones.",
    // They also drop their records of which members have seen the deletes.
};

pub(super) const SPREADS: &str = "a write reaches another node";
pub(super) const COLLECTED: &str = "a tombstone is collected";
pub(super) const COEXIST: &str = "siblings coexist";

/// The maximum number of timers that fire in a fair suffix of up to three nodes: a few for each
/// pair of nodes.
const ROUNDS: u32 = 30;

type ClusterState<'a> = Snapshot<'a, Variant<Gossip>, History>;

/// The number of timers that may fire before a cluster of `nodes` must have recovered. Four nodes
/// have twice as many pairs as three. Among six nodes with partial views, visiting all five other
/// nodes takes as long as forty exchanges of each node.
fn timers_to_recover(nodes: usize, is_partial: bool) -> u32 {
    match nodes {
        ..4 => ROUNDS,
        4 if !is_partial => 2 * ROUNDS,
        _ => 10 * ROUNDS,
    }
}

/// The model of a row, with all properties that every model has. Those of gets and deletes are
/// added only if a client makes such a request.
pub(super) fn model(bounds: &GossipBounds, machine: fn(NodeId, Group) -> Gossip) -> Model {
    let all = bounds.all();
    let first = bounds.configured(machine(NodeId(0), all.into()));
    let node = |me| {
        bounds
            .limits
            .arriving
            .at(bounds.variant(machine(me, all.into())))
    };
    let mut ids = 0..;
    let calls = |_, script: &[Request]| {
        let numbered = script.iter().zip(&mut ids);
        numbered.map(|(one, id)| call(id, one.clone())).collect()
    };
    // All nodes but two may fail, unless there are too many such sets to try.
    let failures = if all.len() <= 6 {
        all.len().saturating_sub(2)
    } else {
        1
    };
    let timers = timers_to_recover(all.len(), first.is_partial);
    let conflicts = first.conflicts;
    let model = bounds
        .model(History::new(conflicts), node, calls)
        .state_view(state_view::draw)
        .refines(refinement())
        .always(SAME_STATE, same_writes_same_state)
        .always(NOTHING_LOST, nothing_is_lost)
        .each_step(STAYS_RECEIVED, move |before, after| {
            stays_received(conflicts, before.durable, after.durable)
        })
        .always(observed(EFFECTS_WIN), |seen| {
            !seen.ghost.violations.of(EFFECTS_WIN)
        })
        .always(observed(AT_ONCE), |seen| {
            for (client, state) in seen.clients.iter().enumerate() {
                if let Some(node) = state.waiting {
                    return Err(format!("{node} lets client {client} wait for its answer.").into());
                }
            }
            Ok::<(), Evidence>(())
        });
    let mut model = recovers(model, timers, failures, all)
        .always(NO_RESURRECTION, no_resurrection)
        .sometimes(SPREADS, |state| {
            state.ghost.writes.iter().any(|write| {
                let mut others = state
                    .durable_states()
                    .filter(|(id, _)| *id != write.dot.node);
                others.any(|(_, durable)| durable.cell(KEY).versions().contains(write))
            })
        });
    if bounds.requests().any(|request| *request == get()) {
        for property in [NOT_BACK, CLIENT_NOT_BACK] {
            model = model.always(observed(property), move |seen| {
                !seen.ghost.violations.of(property)
            });
        }
    }
    if bounds.requests().any(|request| *request == delete()) {
        model = model.sometimes(COLLECTED, has_collected);
    }
    match conflicts {
        // No random requests here: with siblings, a write does not name a tombstone that was
        // garbage-collected before it. The history knows of no collections, and would take that for
        // a violation of "effects win".
        Conflicts::Siblings => model.sometimes(COEXIST, |state| {
            let mut disks = state.durable_states();
            disks.any(|(_, durable)| values(durable).len() > 1)
        }),
        Conflicts::LastWriterWins => {
            let mut requests = vec![put("A"), get(), delete()];
            requests.extend(bounds.requests().cloned());
            model.random_calls(move |draw| any_call(draw, &requests))
        }
    }
}

/// The call for a request, which depends on nothing but its id.
pub(super) fn call(id: CallId, request: Request) -> Call {
    call_of(&Gossip::new(NodeId(0), Group::first(1)), id, request)
}

/// A random client request like one of these.
fn any_call(draw: &mut Draw, requests: &[Request]) -> Call {
    let mut request = draw.rng.any_of(requests);
    // The history tells writes apart by their values.
    if let Request::Put { value, .. } = &mut request {
        *value = draw.id.to_string();
    }
    call(draw.id, request)
}

fn same_writes_same_state(state: &ClusterState<'_>) -> Result<(), Evidence> {
    let received = |durable| state.ghost.received(durable);
    for (at, (one, ours)) in state.durable_states().enumerate() {
        for (other, theirs) in state.durable_states().skip(at + 1) {
            require!(
                !received(ours).eq(received(theirs)) || values(ours) == values(theirs),
                "{one} and {other} have both received the writes {:?}, but {one} has {:?}, and \
                 {other} has {:?}.",
                received(ours).collect::<Vec<_>>(),
                values(ours),
                values(theirs)
            )?;
        }
    }
    Ok(())
}

fn nothing_is_lost(state: &ClusterState<'_>) -> Result<(), Evidence> {
    for (id, durable) in state.durable_states() {
        let values = values(durable);
        for value in state.ghost.expected(durable) {
            require!(
                values.contains(&value),
                "{id} counts the write of {value:?} as received, and has received none that \
                 supersedes it, but its values of {KEY} are {values:?}."
            )?;
        }
    }
    Ok(())
}

fn no_resurrection(state: &ClusterState<'_>) -> Result<(), Evidence> {
    for (id, durable) in state.durable_states() {
        let expected = state.ghost.expected(durable);
        for value in values(durable) {
            require!(
                expected.contains(&value),
                "{id} has the value {value:?}, although the writes that it has received, {:?}, \
                 leave {expected:?}.",
                state.ghost.received(durable).collect::<Vec<_>>()
            )?;
        }
    }
    Ok(())
}

fn stays_received(conflicts: Conflicts, before: &Durable, after: &Durable) -> bool {
    let [old, new] =
        [before, after].map(|disk| disk.cells.get(KEY).map_or(&[][..], Cell::versions));
    after.seen.dominates(&before.seen)
        && old.iter().all(|old| {
            after.seen.covers(old.dot)
                || new
                    .iter()
                    .any(|new| new.dot == old.dot || conflicts.is_superseded(old, new))
        })
}

/// True if a node has seen all deletes, and stores nothing.
fn has_collected(state: &ClusterState<'_>) -> bool {
    let deletes = state
        .ghost
        .writes
        .iter()
        .filter(|write| write.value.is_none());
    let deletes: Vec<Dot> = deletes.map(|write| write.dot).collect();
    let is_clean = |durable: &Durable| {
        durable.cells.is_empty() && deletes.iter().all(|dot| durable.seen.covers(*dot))
    };
    !deletes.is_empty() && state.durable_states().any(|(_, durable)| is_clean(durable))
}

/// Adds [`BOUNDED_VIEWS`]. In all models with partial views, the limit is one child.
pub(super) fn with_bounded_views(model: Model) -> Model {
    let is_partial = model.machines().any(|node| node.machine().is_partial);
    model.always(of_nodes(BOUNDED_VIEWS), move |nodes| {
        for (id, node) in (0..).map(NodeId).zip(nodes) {
            let Some(node) = node.up() else { continue };
            let bypassed = &node.volatile.bypassed;
            require!(
                !is_partial || bypassed.len() <= 1,
                "{id} bypasses {bypassed:?}, and may bypass only one child."
            )?;
        }
        Ok::<(), Evidence>(())
    })
}

/// Adds the property [`CONVERGENCE`]. Once faults end, the nodes must converge before more than
/// `timers` timers have fired, even if `failures` of the nodes in `may_fail` stay down.
pub(super) fn recovers(model: Model, timers: u32, failures: usize, may_fail: NodeSet) -> Model {
    let gossip = model.machines().next().expect("a node").machine().clone();
    let all = NodeSet::first(model.len());
    let goal = move |state: &ClusterState<'_>| {
        if state.running().count() < state.nodes().len() {
            // Tombstones are ignored, because collecting them needs the failed nodes.
            return agree(state, all);
        }
        // Without anti-entropy, a node never learns that it has seen all writes. So equal disks
        // without tombstones are required only with anti-entropy.
        returns_all(state)
            && (gossip.exchange.is_none() || is_equal_and_clean(state, gossip.conflicts))
    };
    model.recovers_with(CONVERGENCE, timers, goal, |suffix| {
        suffix.despite_if_any(failures, may_fail)
    })
}

/// Replaces [`CONVERGENCE`] with [`REPAIRS`], which must hold even if nodes other than the first
/// stay down.
pub(super) fn repairs(model: Model) -> Model {
    let first = NodeSet::first(1);
    let count = model.len();
    let have_it = |nodes: &[&NodeState<Variant<Gossip>>]| {
        let mut disks = nodes.iter().filter_map(|node| Some(&node.up()?.durable));
        disks.all(|durable| Some(durable) == nodes[0].durable() && values(durable) == ["N"])
    };
    model.except(CONVERGENCE).recovers_with(
        REPAIRS,
        ROUNDS,
        |_| true,
        |suffix| {
            suffix
                .despite_if_any(count - 2, NodeSet::first(count).difference(first))
                .then_reaches(first, call(99, put("N")), have_it)
        },
    )
}

/// Adds liveness under partitions that never end: each that cuts one link or isolates one node, and
/// each whose sides are joined only by one bridging node.
pub(super) fn with_lasting_partitions(
    model: Model,
    serves_within: Duration,
    freed_within: Duration,
) -> Model {
    let all = NodeSet::first(model.len());
    let mut partitions = Partition::partial(all);
    // With three nodes, a bridge is the same as one cut link, which is in the list already.
    if all.len() > 3 {
        let splits = Partition::all(all.len() as u64).into_iter();
        partitions.extend(splits.filter(|partition| matches!(partition, Partition::Bridge { .. })));
    }
    let mut with_paths = partitions.clone();
    with_paths.retain(|partition| joined(partition, all) == all);
    let is_clean = |state: &ClusterState<'_>, _: &Partition| {
        let mut sweeps = state.running().map(|(_, node)| &node.volatile.sweep);
        is_equal_and_clean(state, Conflicts::Siblings)
            && sweeps.all(|sweep| !sweep.is_overdue && sweep.tally.entries() == 0)
    };
    model
        .tolerates_partitions(
            SERVES_WHILE_PARTITION
                .means("While a partition lasts, members that a path still connects agree."),
            serves_within,
            partitions,
            move |state, partition| agree(state, joined(partition, all)),
            // A new write at one of them reaches the others.
            |suffix, partition| {
                let joined = joined(partition, all);
                let writer = joined.iter().take(1).collect();
                suffix.without_history().then_reaches(
                    writer,
                    call(99, put_own_key("9")),
                    move |nodes| {
                        let nodes = all.iter().zip(nodes).filter(|(id, _)| joined.contains(*id));
                        let mut disks = nodes.map(|(_, node)| node.durable());
                        disks.all(|durable| {
                            durable.is_some_and(|durable| durable.values("9") == ["9"])
                        })
                    },
                )
            },
        )
        .tolerates_partitions(FREED, freed_within, with_paths, is_clean, |suffix, _| {
            suffix.without_history()
        })
}

/// Requires a crash after which only the disk of the crashed node can make a write known.
pub(super) fn with_crashed_origin(model: Model) -> Model {
    model.sometimes(
        "a node crashes with a write that no other has seen",
        |state| {
            state.ghost.writes.iter().any(|write| {
                is_down(state, write.dot.node)
                    && state
                        .running()
                        .all(|(_, node)| !node.durable.seen.covers(write.dot))
            })
        },
    )
}

/// Requires that a node notices a gap in the pushes, and asks for the missing write. The model's
/// nodes must retry at least once, and each answer must fit one batch.
pub(super) fn with_missed_push(model: Model) -> Model {
    model.sometimes("a node fetches a write whose push it has missed", |state| {
        let mut nodes = state.running();
        nodes.any(|(_, node)| {
            let mut repairs = node.volatile.repairs.values();
            repairs.any(|repair| repair.retries > 0)
        })
    })
}

/// Requires that the model's partition keeps a write from a node.
pub(super) fn with_divergence(model: Model) -> Model {
    sometimes_partitioned(
        model,
        "a node is cut off from all nodes that have a value which it lacks",
        |state, partition| {
            let holders: NodeSet = state
                .durable_states()
                .filter(|(_, durable)| !values(durable).is_empty())
                .map(|(id, _)| id)
                .collect();
            !holders.is_empty()
                && state
                    .running()
                    .any(|(id, _)| holders.iter().all(|holder| partition.blocks(holder, id)))
        },
    )
}

/// The values that a node returns, sorted.
fn values(durable: &Durable) -> Vec<String> {
    let mut values = durable.values(KEY);
    values.sort_unstable();
    values
}

/// True if those of `members` that are running return the same values.
fn agree(state: &ClusterState<'_>, members: NodeSet) -> bool {
    let running = state.running().filter(|(id, _)| members.contains(*id));
    let returned: Vec<_> = running.map(|(_, node)| values(&node.durable)).collect();
    returned.windows(2).all(|pair| pair[0] == pair[1])
}

/// True if every node is up, and returns exactly the values of the writes that no other write
/// supersedes.
fn returns_all(state: &ClusterState<'_>) -> bool {
    let remaining = state.ghost.remaining();
    let mut nodes = state.nodes();
    nodes.all(|node| {
        node.up()
            .is_some_and(|state| values(&state.durable) == remaining)
    })
}

/// True if all disks are equal, without tombstones. Where the last writer wins, the `past` of a
/// version is local bookkeeping and is not compared.
fn is_equal_and_clean(state: &ClusterState<'_>, conflicts: Conflicts) -> bool {
    let mut disks: Vec<Durable> = state
        .durable_states()
        .map(|(_, durable)| durable.clone())
        .collect();
    if conflicts == Conflicts::LastWriterWins {
        for durable in &mut disks {
            edit(durable, |version| version.past = Vector::new());
        }
    }
    let mut versions = disks[0].cells.values().flat_map(Cell::versions);
    disks.windows(2).all(|pair| pair[0] == pair[1])
        && versions.all(|version| version.value.is_some())
}
