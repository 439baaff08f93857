//! Draws a node of the register: the version that it stores of each key, and the client requests
//! that it coordinates, each with the replicas that have answered.

use quorate_checker::state_view::{Drawn, StateView};
use quorate_checker::variant::Variant;
use quorate_protocols::storage::quorum_register::{Durable, Goal, Phase, Register, Volatile};

use crate::storage::state_view::{reading, tally, written};

pub(super) fn draw(node: &Drawn<'_, Variant<Register>>) -> StateView {
    of_node(node.machine.machine(), node.durable, node.volatile)
}

/// The state view of a node. `volatile` is `None` while the node is down.
pub(crate) fn of_node(
    register: &Register,
    durable: &Durable,
    volatile: Option<&Volatile>,
) -> StateView {
    let stored = durable.versions.iter().map(|(key, version)| {
        let tile = written(key, version.value.as_deref());
        tile.note(format!("{:?}", version.tag)).settled(true)
    });
    let pending = volatile
        .into_iter()
        .flat_map(|volatile| volatile.pending.values());
    let calls = pending.map(|call| {
        let tile = match &call.goal {
            Goal::Put(value) => written(&call.key, Some(value)),
            Goal::Get => reading(&call.key, call.version.value.as_deref()),
        };
        tile.note(match call.phase {
            Phase::Query { answered, .. } => tally("heard", answered),
            Phase::Store { stored } => tally("acks", stored),
        })
    });
    let is_replica = register.quorums.members().contains(register.me);
    let kind = if is_replica { "replica" } else { "coordinator" };
    StateView::default()
        .of_kind(kind)
        .row_if_any("stores", stored)
        .row_if_any("pending", calls)
}
