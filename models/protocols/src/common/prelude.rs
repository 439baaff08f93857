//! The names that most models need.

pub use std::collections::{BTreeMap, BTreeSet};
pub use std::fmt;
pub use std::ops::Range;
pub use std::time::Duration;

pub use quorate_checker::action::Partition;
pub use quorate_checker::check::{
    After, Before, Bounds, BoundsOf, Bug, Handling, SoundnessCheck, Suite, call_of, nodes, numbered,
};
pub use quorate_checker::explanation::Evidence;
pub use quorate_checker::ghost::Ghost;
pub use quorate_checker::model::{ClusterModel, DiskModel, TransitionKind, kind};
pub use quorate_checker::property::{Property, Violations};
pub use quorate_checker::require;
pub use quorate_checker::scope::{observed, of_clients, of_nodes};
pub use quorate_checker::state::{Envelope, NodeState, Snapshot, nobody_waits};
pub use quorate_checker::variant::{Mutation, Variant};
pub use quorate_machine::protocol::Calls;
pub use quorate_machine::{CallId, Input, Machine, Map, NodeId, NodeSet, Outbox, Output, State};
pub use quorate_papers_models::faults::{
    crashed, is_down, sometimes_cut_off, sometimes_partitioned,
};
pub use serde::{Deserialize, Serialize};

/// The arguments of [`long_if`](quorate_checker::check::Row::long_if), in a table of constants.
pub const LONG: bool = true;
pub const QUICK: bool = false;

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
