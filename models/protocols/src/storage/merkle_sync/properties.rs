//! The properties of data synchronization, and the model that has them.

use quorate_checker::model::Draw;
use quorate_protocols::storage::merkle_sync::client::Request;
use quorate_protocols::storage::merkle_sync::{Call, Entry, Timeouts};
use quorate_protocols::values::merkle::Hasher;
use quorate_protocols::values::merkle::keyed::{Place, Shape};

use super::abstraction::refinement;
use super::history::{History, NO_RESURRECTION};
use super::{Encoding, Replica, SymbolicHash, state_view};
use crate::common::prelude::*;

pub(super) const CONVERGED: Property = Property {
    name: "converged",
    meaning: "Once faults end, all replicas become equal.",
};
pub(super) const STAYS: Property = Property {
    name: "acknowledged writes stay",
    meaning: "Once a replica has stored an entry, its disk has that entry or a newer one.",
};
pub(super) const ONE_MAP: Property = Property {
    name: "one digest, one map",
    meaning: "Replicas whose Merkle trees have roots with the same digest, at the same time or \
              not, have the same entries.",
};
pub(super) const UNDER_PARTITIONS: Property = Property {
    name: "converges while a partition lasts",
    meaning: "While a partition lasts, the replicas that are still connected by a path become \
              equal.",
};

/// The maximum number of timers that may fire between the last fault and convergence. A line of
/// three replicas needs two comparisons of each pair, and an interrupted comparison begins again.
const ROUNDS: u32 = 8;

type Model = ClusterModel<Variant<Replica>, History>;
type ClusterState<'a> = Snapshot<'a, Variant<Replica>, History>;

/// The model of a row, with all properties that every model has.
pub(super) fn model(bounds: &Bounds<Replica, Request>) -> Model {
    let (all, count) = (bounds.all(), bounds.nodes);
    let replica = |me: NodeId| Replica {
        me,
        peers: all.iter().filter(|peer| peer.0 == me.0 + 1).collect(),
        shape: Shape {
            fan_bits: 1,
            bucket_max: 1,
        },
        hasher: SymbolicHash(Encoding::Fields),
        timeouts: Timeouts::DEFAULT,
    };
    let first = bounds.configured(replica(NodeId(0)));
    // Only the replicas at the ends may stay down, since any other would cut the line.
    let ends = NodeSet::from_iter([0, count as u64 - 1].map(NodeId));
    bounds
        .model_of_machine(History::default(), replica)
        .state_view(state_view::draw)
        .refines(refinement())
        .random_calls(any_call)
        .always(observed(NO_RESURRECTION), |seen| {
            !seen.ghost.violations.of(NO_RESURRECTION)
        })
        .always(STAYS, stored_entries_stay)
        .always_between(ONE_MAP, move |node| digested(&first, node), one_map)
        .recovers_with(
            CONVERGED,
            ROUNDS,
            move |state| are_equal(state, all),
            |suffix| suffix.without_history().despite_if_any(count - 2, ends),
        )
        .sometimes("everyone has all that was written", move |state| {
            state.ghost.writes > 1 && state.running().count() == count && are_equal(state, all)
        })
}

fn any_call(draw: &mut Draw) -> Call {
    // The symbolic hash function maps keys to only four positions, and the protocol assumes that
    // keys are spread over them.
    let keys = &["a", "b", "c", "d"][..=draw.shape.any_index(4)];
    let key = draw.rng.any_of(keys).to_owned();
    let call_id = draw.id;
    if draw.rng.one_in(4) {
        return Call::Get { call_id, key };
    }
    let value = draw.rng.any_of(&[Some("x"), Some("y"), None]);
    Call::Put {
        call_id,
        key,
        value: value.map(str::to_owned),
    }
}

/// True if those of `replicas` that are running have the same entries.
fn are_equal(state: &ClusterState<'_>, replicas: NodeSet) -> bool {
    let running = state.running().filter(|(id, _)| replicas.contains(*id));
    let entries: Vec<_> = running.map(|(_, node)| &node.durable.entries).collect();
    entries.windows(2).all(|pair| pair[0] == pair[1])
}

fn stored_entries_stay(state: &ClusterState<'_>) -> Result<(), Evidence> {
    for ((node, key), stored) in &state.ghost.stored {
        let durable = state.node(*node).and_then(|node| node.durable());
        let entry = durable.and_then(|durable| durable.entries.get(key));
        require!(
            entry.is_some_and(|entry| entry == stored || entry.version > stored.version),
            "{node} has stored version {:?} of the key {key:?}, but its disk has {}.",
            stored.version,
            entry.map_or("no entry for that key".to_owned(), |old| format!("{old:?}"))
        )?;
    }
    Ok(())
}

/// The digest of a replica's root, and the entries that it stands for.
type Digested = (<SymbolicHash as Hasher>::Digest, Map<String, Entry>);

fn digested(replica: &Replica, node: &NodeState<Variant<Replica>>) -> Option<Digested> {
    let State { durable, volatile } = node.up()?;
    let digest = volatile
        .tree
        .digest(&replica.hasher, replica.shape, Place::ROOT);
    Some((digest, durable.entries.clone()))
}

fn one_map(
    (one, (digest, ours)): (NodeId, &Digested),
    (other, (its_digest, theirs)): (NodeId, &Digested),
) -> Result<(), Evidence> {
    require!(
        digest != its_digest || ours == theirs,
        "{one} has {ours:?} and {other} has {theirs:?}, but both have the digest {digest}."
    )
}

/// Adds liveness under each partition that never ends. Clients call only the first replica.
pub(super) fn with_lasting_partitions(model: Model) -> Model {
    let all = NodeSet::first(model.len());
    model.contacts(NodeSet::first(1)).tolerates_partitions(
        UNDER_PARTITIONS,
        Duration::from_secs(1),
        Partition::partial(all),
        // Among three nodes, a node with one working link reaches a majority. So `with_majority`
        // gives the nodes that are still connected.
        move |state, partition| are_equal(state, partition.with_majority(all)),
        |suffix, _| suffix.without_history(),
    )
}

/// Requires the typical effect of a crash.
pub(super) fn crashing_with_an_entry(model: Model) -> Model {
    let name = "a replica crashes with an entry that no other replica has";
    model.sometimes(name, |state| {
        let mut entries = crashed(state).flat_map(|(_, durable)| durable.entries.iter());
        entries.any(|(key, entry)| {
            let mut others = state.running();
            others.all(|(_, node)| node.durable.entries.get(key) != Some(entry))
        })
    })
}

/// Requires the typical effect of a partition, in a line of three.
pub(super) fn diverging(model: Model) -> Model {
    let name = "neighbours on both sides of a partition hold different values";
    sometimes_partitioned(model, name, |state, partition| {
        let value = |id| state.node(id)?.durable()?.entries.get("a")?.value.as_ref();
        let links = [(NodeId(0), NodeId(1)), (NodeId(1), NodeId(2))];
        links.into_iter().any(|(one, next)| {
            let values = value(one).zip(value(next));
            !partition.connects(one, next) && values.is_some_and(|(ours, theirs)| ours != theirs)
        })
    })
}
