//! Properties of gossip.

use std::time::Duration;

use quorate_checker::action::Partition;
use quorate_checker::property::Property;
use quorate_checker::scope::observed;
use quorate_checker::state::{NodeState, Snapshot, nobody_waits};
use quorate_checker::variant::Variant;
use quorate_machine::NodeSet;
use quorate_protocols::storage::gossip::{Cell, Conflicts, Durable, Gossip};
use quorate_protocols::values::clock::{Dot, Vector};

use super::abstraction::refinement;
use super::bugs::edit;
use super::history::History;
pub(super) use super::history::{CLIENT_NOT_BACK, EFFECTS_WIN, NOT_BACK};
use super::script::Op::{Delete, Get, Put, PutOwnKey};
use super::script::Script;
use super::{KEY, Model, ROUNDS, call};
use crate::common::prelude::{is_down, joined, sometimes_partitioned};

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

pub(super) const SERVES: Property = Property {
    name: "serves while a partition lasts",
    meaning: "While a partition lasts, members that a path still connects agree.",
    // A new write at one of them reaches the others.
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

type State<'a> = Snapshot<'a, Variant<Gossip>, History>;

/// The number of timers that may fire before a cluster of `nodes` must have recovered.
fn timers_to_recover(nodes: usize, is_partial: bool) -> u32 {
    match nodes {
        ..4 => ROUNDS,
        4 if !is_partial => 2 * ROUNDS,
        _ => 10 * ROUNDS,
    }
}

/// Adds all properties. The properties of gets and deletes are added only if `scripts` has such
/// client requests.
pub(super) fn all(model: Model, conflicts: Conflicts, scripts: &[Script]) -> Model {
    let has = |op| scripts.iter().any(|script| script.contains(&op));
    let all = NodeSet::first(model.len());
    let is_partial = model.machines().any(|node| node.machine().is_partial);
    // All nodes but two may fail, unless there are too many such sets to try.
    let failures = if all.len() <= 6 {
        all.len().saturating_sub(2)
    } else {
        1
    };
    let timers = timers_to_recover(model.len(), is_partial);
    let model = model
        .refines(refinement())
        .always(SAME_STATE, |state| {
            all_disks(state, |one| {
                all_disks(state, |other| {
                    let received = |durable| state.ghost.received(durable);
                    !received(one).eq(received(other)) || values(one) == values(other)
                })
            })
        })
        .always(NOTHING_LOST, |state| {
            all_disks(state, |durable| {
                let values = values(durable);
                let expected = state.ghost.expected(durable);
                expected.iter().all(|value| values.contains(value))
            })
        })
        .always(observed(EFFECTS_WIN), |seen| {
            !seen.ghost.violates(EFFECTS_WIN)
        })
        .always(observed(AT_ONCE), |seen| nobody_waits(seen.clients));
    let mut model = recovers(model, timers, failures, all)
        .always(NO_RESURRECTION, |state| {
            all_disks(state, |durable| {
                let expected = state.ghost.expected(durable);
                values(durable).iter().all(|value| expected.contains(value))
            })
        })
        .sometimes(SPREADS, |state| {
            state.ghost.writes.iter().any(|write| {
                let mut others = state
                    .durable_states()
                    .filter(|(id, _)| *id != write.dot.node);
                others.any(|(_, durable)| durable.cell(KEY).versions().contains(write))
            })
        });
    if has(Get) {
        model = model
            .always(observed(NOT_BACK), |seen| !seen.ghost.violates(NOT_BACK))
            .always(observed(CLIENT_NOT_BACK), |seen| {
                !seen.ghost.violates(CLIENT_NOT_BACK)
            });
    }
    if has(Delete) {
        model = model.sometimes(COLLECTED, |state| {
            let deletes: Vec<Dot> = state
                .ghost
                .writes
                .iter()
                .filter(|write| write.value.is_none())
                .map(|write| write.dot)
                .collect();
            let is_clean = |durable: &Durable| {
                durable.cells.is_empty() && deletes.iter().all(|dot| durable.seen.covers(*dot))
            };
            !deletes.is_empty() && state.durable_states().any(|(_, durable)| is_clean(durable))
        });
    }
    if conflicts == Conflicts::Siblings {
        model = model.sometimes(COEXIST, |state| {
            let mut disks = state.durable_states();
            disks.any(|(_, durable)| values(durable).len() > 1)
        });
    }
    model
}

/// Adds the property [`CONVERGENCE`]. Once faults end, the nodes must converge before more than
/// `timers` timers have fired, even if `failures` of the nodes in `may_fail` stay down.
pub(super) fn recovers(model: Model, timers: u32, failures: usize, may_fail: NodeSet) -> Model {
    let gossip = model.machines().next().expect("a node").machine().clone();
    let goal = move |state: &State<'_>| {
        if state.running().count() < state.nodes().len() {
            return survivors_agree(state);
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
    let agree = |nodes: &[&NodeState<Variant<Gossip>>]| {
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
                .then_reaches(first, call(Put("N"), 99), agree)
        },
    )
}

/// Adds the properties [`SERVES`] and [`FREED`], under every partition that cuts one link or
/// isolates one node, and every partition whose sides are joined only by one bridging node.
pub(super) fn under_partitions(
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
    let agree = move |state: &State<'_>, partition: &Partition| {
        let joined = joined(partition, all);
        let nodes = state.running().filter(|(id, _)| joined.contains(*id));
        let returned: Vec<_> = nodes.map(|(_, node)| values(&node.durable)).collect();
        returned.windows(2).all(|pair| pair[0] == pair[1])
    };
    let is_clean = |state: &State<'_>, _: &Partition| {
        let mut sweeps = state.running().map(|(_, node)| &node.volatile.sweep);
        is_equal_and_clean(state, Conflicts::Siblings)
            && sweeps.all(|sweep| !sweep.is_overdue && sweep.tally.entries() == 0)
    };
    model
        .tolerates_partitions(
            SERVES,
            serves_within,
            partitions,
            agree,
            |suffix, partition| {
                let joined = joined(partition, all);
                let writer = joined.iter().take(1).collect();
                suffix.without_history().then_reaches(
                    writer,
                    call(PutOwnKey("9"), 99),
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

fn all_disks(state: &State<'_>, is: impl Fn(&Durable) -> bool) -> bool {
    state.durable_states().all(|(_, durable)| is(durable))
}

/// The values that a node returns, sorted.
fn values(durable: &Durable) -> Vec<String> {
    let mut values = durable.values(KEY);
    values.sort_unstable();
    values
}

/// True if the running nodes return the same values. Tombstones are ignored, because collecting
/// them needs the failed nodes.
fn survivors_agree(state: &State<'_>) -> bool {
    let returned: Vec<_> = state
        .running()
        .map(|(_, node)| values(&node.durable))
        .collect();
    returned.windows(2).all(|pair| pair[0] == pair[1])
}

/// True if every node is up, and returns exactly the values of the writes that no other write
/// supersedes.
fn returns_all(state: &State<'_>) -> bool {
    let remaining = state.ghost.remaining();
    let mut nodes = state.nodes();
    nodes.all(|node| {
        node.up()
            .is_some_and(|state| values(&state.durable) == remaining)
    })
}

/// True if all disks are equal, without tombstones. Where the last writer wins, the `past` of a
/// version is local bookkeeping and is not compared.
fn is_equal_and_clean(state: &State<'_>, conflicts: Conflicts) -> bool {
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
