//! The table of the protocols that are checked for liveness while a partition lasts.

use std::fmt::Write as _;

use quorate_checker::action::Partition;
use quorate_checker::check::{Depth, Suite};
use quorate_checker::tooling::DynProperty;
use quorate_machine::NodeSet;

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

/// A default model that is asked under permanent partitions.
struct Asked {
    name: String,
    /// The number of partial partitions that some property of the model lists, and the number of
    /// all.
    listed: usize,
    all: usize,
}

fn asked_models(protocol: &Suite) -> Vec<Asked> {
    let checks = protocol.models.iter();
    let models = checks.filter(|check| check.depth == Depth::Default);
    let asked = models.map(|check| {
        let model = check.model();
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

/// The table, unless a protocol lacks a model or an exception, or has an exception in vain.
pub(crate) fn table(registry: &[Suite]) -> Result<String, String> {
    let mut table =
        "| protocol | models, with the number of partitions under which each is checked | \
         exception |\n"
            .to_owned();
    table.push_str("|---|---|---|\n");
    let mut wrong = String::new();
    for protocol in registry {
        let name = protocol.name;
        let models = asked_models(protocol);
        let exception = EXCEPTIONS.iter().find(|(of, _)| *of == name);
        let has_all_partitions = models.iter().any(|model| model.listed == model.all);
        if has_all_partitions == exception.is_some() {
            let _ = writeln!(
                wrong,
                "{name} needs either a model with all partial partitions or an exception"
            );
        }
        let is_deployed = |name: &str| name.starts_with("deployed");
        if protocol
            .models
            .iter()
            .any(|check| is_deployed(check.model().name()))
            && !models.iter().any(|model| is_deployed(&model.name))
        {
            let _ = writeln!(
                wrong,
                "no deployed model of {name} is asked under partitions"
            );
        }
        let cell = |model: &Asked| format!("`{}` ({} of {})", model.name, model.listed, model.all);
        let models: Vec<String> = models.iter().map(cell).collect();
        let reason = exception.map_or("", |(_, reason)| reason);
        let _ = writeln!(table, "| `{name}` | {} | {reason} |", models.join(", "));
    }
    if wrong.is_empty() {
        Ok(table)
    } else {
        Err(wrong)
    }
}
