//! The names that most models need.

pub use std::collections::{BTreeMap, BTreeSet};
pub use std::fmt;
pub use std::ops::Range;
pub use std::time::Duration;

pub use quorate_checker::action::Partition;
pub use quorate_checker::check::{Check, SoundnessCheck, Suite};
pub use quorate_checker::ghost::Ghost;
pub use quorate_checker::model::{ClusterModel, DiskModel, TransitionKind, kind};
pub use quorate_checker::property::{Property, Violations};
pub use quorate_checker::scope::{observed, of_clients, of_nodes};
pub use quorate_checker::state::{Envelope, NodeState, Snapshot, nobody_waits};
pub use quorate_checker::variant::{Make, Mutation, Variant};
pub use quorate_machine::{CallId, Input, Machine, Map, NodeId, NodeSet, Outbox, Output, State};
pub use serde::{Deserialize, Serialize};

/// Returns a [`Make`] (a function that wraps each machine of a model) that seeds `bug` into every
/// node.
pub fn with<M: Machine>(bug: impl Mutation<M> + Copy) -> impl Fn(M) -> Variant<M> + Sync {
    move |correct| Variant::buggy(correct, bug)
}

/// Those of `nodes`, other than `server`, whose link to `server` works in both directions despite
/// `partition`.
pub fn connected_to(server: NodeId, nodes: NodeSet, partition: &Partition) -> NodeSet {
    let others = nodes.difference(server.into()).iter();
    others
        .filter(|node| partition.connects(*node, server))
        .collect()
}

/// Those of `all` that have a link to another node which works in both directions despite
/// `partition`. If the partition cuts off one node or one link, or leaves one node as a bridge
/// between two sides, paths of such links connect all the returned nodes.
pub fn joined(partition: &Partition, all: NodeSet) -> NodeSet {
    let has_link = |node: &NodeId| !connected_to(*node, all, partition).is_empty();
    all.iter().filter(has_link).collect()
}

/// The nodes that have crashed and have not restarted yet, with their disks.
pub fn crashed<'a, M: Machine, G: Ghost<M>>(
    snapshot: &Snapshot<'a, M, G>,
) -> impl Iterator<Item = (NodeId, &'a M::Durable)> + use<'a, M, G> {
    let nodes = (0..).map(NodeId).zip(snapshot.nodes());
    nodes
        .filter(|(_, node)| node.up().is_none())
        .filter_map(|(id, node)| Some((id, node.durable()?)))
}

/// True if `node` has crashed and has not restarted yet.
pub fn is_down<M: Machine, G: Ghost<M>>(snapshot: &Snapshot<'_, M, G>, node: NodeId) -> bool {
    crashed(snapshot).any(|(id, _)| id == node)
}

/// Adds the `sometimes` property `name`: `effect` is true in some state, for the partition that is
/// in force there. The model must have its [partitions](ClusterModel::partitions) already.
pub fn sometimes_partitioned<M: Machine, G: Ghost<M>>(
    model: ClusterModel<M, G>,
    name: &'static str,
    effect: impl Fn(&Snapshot<'_, M, G>, &Partition) -> bool + Send + Sync + 'static,
) -> ClusterModel<M, G> {
    let partitions = model.faults.partitions.clone();
    model.sometimes(name, move |snapshot| {
        let in_force = snapshot.adversary.partition;
        in_force.is_some_and(|index| effect(snapshot, &partitions[index]))
    })
}

/// Converts a seeded bug's name to kebab case, such as `NoRetry` to `no-retry`. This is the name of
/// the bug's model, unless the model is [named](ClusterModel::named) otherwise.
pub fn name_of(bug: impl fmt::Debug) -> String {
    let mut name = String::new();
    for letter in format!("{bug:?}").chars() {
        if letter.is_uppercase() && !name.is_empty() {
            name.push('-');
        }
        name.push(letter.to_ascii_lowercase());
    }
    name
}
