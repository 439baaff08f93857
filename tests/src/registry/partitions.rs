//! The models that are checked for liveness while a partition lasts.

use quorate_checker::action::Partition;
use quorate_checker::check::Suite;
use quorate_checker::tooling::DynProperty;
use quorate_machine::NodeSet;

use super::default_models;

/// The protocols without a default model that is asked under every partial partition, with the
/// reasons.
const EXCEPTIONS: &[(&str, &str)] = &[
    (
        "raft_paper",
        "Figure 2 has no pre-votes. So a server that hears nothing begins one election after \
         another, and stops the cluster (`raft_paper/deaf-server`).",
    ),
    (
        "strong_store",
        "Its election has no pre-votes, so a node that hears nothing stops the cluster \
         (`strong_store/deaf-node`).",
    ),
    (
        "two_phase_commit",
        "Two-phase commit blocks if its coordinator is deaf, mute or cut off, as if it were down.",
    ),
    (
        "clock",
        "A logical clock never waits for a message, so a partition cannot block it.",
    ),
    (
        "failure_detector",
        "A detector is right to suspect a node whose link is down, so no progress is owed.",
    ),
    (
        "split_brain",
        "Its model has a common clock and partitions the network itself. The property \
         *a side stays active* is checked under those partitions.",
    ),
    (
        "singleton",
        "Neither the lease authority nor the resource has a substitute, so neither is deaf, mute \
         or cut off.",
    ),
    (
        "batch",
        "The one log has no substitute, so it is not deaf, mute or cut off.",
    ),
    (
        "backoff",
        "The one server has no substitute, so it is not deaf, mute or cut off.",
    ),
    (
        "matrix",
        "These models only compare stores. Each store is checked under partitions in its own \
         models.",
    ),
];

/// The reason why no default model of a protocol is asked under every partial partition.
pub fn exception(protocol: &str) -> Option<&'static str> {
    let row = EXCEPTIONS.iter().find(|row| row.0 == protocol);
    row.map(|row| row.1)
}

/// A default model that is asked under permanent partitions.
pub struct Asked {
    /// The model's name.
    pub name: String,
    /// The number of partial partitions that some property of the model lists.
    pub listed: usize,
    /// The number of all partial partitions of its nodes.
    pub all: usize,
}

/// The default models of a protocol that are asked under some partial partition.
pub fn asked_models(protocol: &Suite) -> Vec<Asked> {
    let asked = default_models(protocol).into_iter().map(|model| {
        let properties = model.properties().iter();
        let partitions: Vec<Partition> = properties
            .flat_map(DynProperty::permanent_partitions)
            .collect();
        let partial = Partition::partial(NodeSet::first(model.len()));
        Asked {
            name: model.name().to_owned(),
            listed: partial
                .iter()
                .filter(|partition| partitions.contains(partition))
                .count(),
            all: partial.len(),
        }
    });
    asked.filter(|model| model.listed > 0).collect()
}
