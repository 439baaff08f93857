//! Helpers for the `sometimes` properties which require that a fault has its typical effect.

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

/// Requires a state in which a partition cuts one node off from all others, and `condition` is true
/// of that node. The model must have its partitions already.
pub fn sometimes_cut_off<M: Machine, G: Ghost<M>>(
    model: ClusterModel<M, G>,
    name: &'static str,
    condition: fn(&Snapshot<'_, M, G>, NodeId) -> bool,
) -> ClusterModel<M, G> {
    let all = NodeSet::first(model.len());
    let cut_off = |partition: &Partition| -> NodeSet {
        let is_alone = |node: &NodeId| {
            let mut others = all.iter().filter(|other| other != node);
            others.all(|other| partition.blocks(*node, other) && partition.blocks(other, *node))
        };
        all.iter().filter(is_alone).collect()
    };
    let cut_off_by: Vec<NodeSet> = model.faults.partitions.iter().map(cut_off).collect();
    model.sometimes(name, move |state| {
        let partition = state.adversary.partition;
        partition.is_some_and(|place| cut_off_by[place].iter().any(|node| condition(state, node)))
    })
}
