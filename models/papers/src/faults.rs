//! Helpers for the faults of a model, and for the `sometimes` properties which require that a fault
//! has its typical effect.

use quorate_checker::prelude::*;
use quorate_checker::state::{NodeState, Snapshot};

/// The nodes that are down, with their disks.
pub fn crashed<'a, M: Machine, G: Ghost<M>>(
    state: &Snapshot<'a, M, G>,
) -> impl Iterator<Item = (NodeId, &'a M::Durable)> + use<'a, M, G> {
    let nodes = (0..).map(NodeId).zip(state.nodes());
    nodes.filter_map(|(id, node)| match node {
        NodeState::Down { durable, .. } => Some((id, durable)),
        NodeState::Up { .. } | NodeState::Byzantine => None,
    })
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

/// Requires a state in which a partition cuts one node off from all others, and `condition` is true
/// of that node. The model must have its partitions already.
pub fn sometimes_cut_off<M: Machine, G: Ghost<M>>(
    model: ClusterModel<M, G>,
    name: &'static str,
    condition: fn(&Snapshot<'_, M, G>, NodeId) -> bool,
) -> ClusterModel<M, G> {
    let all = NodeSet::first(model.len());
    sometimes_partitioned(model, name, move |state, partition| {
        let is_alone = |node: &NodeId| {
            let mut others = all.iter().filter(|other| other != node);
            others.all(|other| partition.blocks(*node, other) && partition.blocks(other, *node))
        };
        all.iter()
            .filter(is_alone)
            .any(|node| condition(state, node))
    })
}

/// A partition of this `shape` for each of `count` nodes, as in `of_each(3, Partition::Isolate)`.
pub fn of_each(count: usize, shape: fn(NodeId) -> Partition) -> Vec<Partition> {
    NodeSet::first(count).iter().map(shape).collect()
}
