//! The properties of PBFT, and the conditions of those that read only disks.
//!
//! [`super::history`] judges the first four. The models of [`super::deployed`] have further ones.

use quorate_checker::state::NodeStates as _;
use quorate_protocols::consensus::pbft::{Sequence, Service};

use super::Replica;
use crate::common::prelude::*;
use crate::common::properties::LINEARIZABLE;

pub(super) const AGREEMENT: Property = Property {
    name: "Agreement",
    meaning: "No two correct replicas execute different batches at one sequence number.",
};
pub(super) const UNIQUE: Property = Property {
    name: "prepared certificates are unique",
    meaning: "In one view, no two correct replicas prepare different batches at one sequence \
        number.",
};
pub(super) const IN_ORDER: Property = Property {
    name: "exactly once, in order",
    meaning: "A replica skips no sequence number, and no request takes effect at two sequence \
        numbers.",
};
pub(super) const VALIDITY: Property = Property {
    name: "validity",
    meaning: "Every executed request was signed by its client.",
};
pub(super) const ONE_STATE: Property = Property {
    name: "one state",
    meaning: "Correct replicas that executed up to the same sequence number have equal stores.",
};
pub(super) const STABLE: Property = Property {
    name: "stable checkpoints are correct",
    meaning: "Enough correct replicas have executed up to a stable checkpoint.",
};
pub(super) const BOUNDED: Property = Property {
    name: "the log is bounded",
    meaning: "A replica keeps no pre-prepare beyond its high watermark.",
};
pub(super) const LINEARIZABLE_STORE: Property =
    LINEARIZABLE.means("Clients see one store, on which each command takes effect once.");
pub(super) const EXECUTED: Property = Property {
    name: "requests are executed",
    meaning: "Once faults end, every call returns.",
};
pub(super) const SERVES: Property = Property {
    name: "a quorum serves",
    meaning: "Once faults end, a new request is executed, even with as many replicas down as are \
        tolerated.",
};
pub(super) const EXECUTED_ON_FAIR_RUNS: Property = Property {
    name: "requests are executed on every fair run",
    meaning: "If the last primary is correct, every call returns, in whatever order messages \
        arrive and timers fire.",
};
pub(super) const OUTVOTED: Property = Property {
    name: "f replicas cannot depose a correct primary",
    meaning: "While only f replicas ask for later views, all others stay in their view.",
};
pub(super) const REPLACED: &str = "another batch is prepared in a later view";

pub(super) type Nodes<'a> = [&'a NodeState<Variant<Replica>>];

/// The condition of [`ONE_STATE`]. It compares any two moments, since replicas seldom stand at one
/// sequence number at once.
pub(super) fn have_one_state(
    (one, first): (NodeId, &Service),
    (other, second): (NodeId, &Service),
) -> Result<(), Evidence> {
    require!(
        first.executed != second.executed || first == second,
        "{one} and {other} have both executed up to {:?}, but {one} has {}, and {other} has {}.",
        first.executed,
        differing_part(first, second),
        differing_part(second, first)
    )
}

fn differing_part(service: &Service, other: &Service) -> String {
    if service.values == other.values {
        format!("the sessions {:?}", service.sessions)
    } else {
        format!("the values {:?}", service.values)
    }
}

/// The condition of [`BOUNDED`]. `window` is the distance between the watermarks.
pub(super) fn is_bounded(nodes: &Nodes<'_>, window: u64) -> Result<(), Evidence> {
    nodes.durable_states().try_for_each(|(node, disk)| {
        let last = disk.slots.last().map_or_default(|(sequence, _)| *sequence);
        let high = Sequence(disk.low().0 + window);
        require!(
            last <= high,
            "{node} keeps a pre-prepare at {last:?}, but its high watermark is {high:?}."
        )
    })
}

/// The condition of [`STABLE`]: `count` correct replicas are enough.
pub(super) fn is_supported(nodes: &Nodes<'_>, count: usize) -> Result<(), Evidence> {
    for (node, disk) in nodes.durable_states() {
        let Some(stable) = &disk.stable else { continue };
        let sequence = stable.checkpoint.sequence;
        let reached: NodeSet = nodes
            .durable_states()
            .filter_map(|(id, other)| (sequence <= other.service.executed).then_some(id))
            .collect();
        require!(
            count <= reached.len(),
            "The checkpoint at {sequence:?} is stable at {node}. Of the correct replicas, \
             {count} must have executed up to there, but only {reached} did."
        )?;
    }
    Ok(())
}
