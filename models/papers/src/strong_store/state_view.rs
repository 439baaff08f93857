//! Draws a node of the strong store: its role and term, its records, and its operations, each with
//! the nodes that have answered. A record's note, such as `t1.2`, has its term and its version.

use quorate_checker::calls::MachineOf;
use quorate_checker::state_view::{Drawn, StateView, Tile, nodes};
use quorate_papers::strong_store::{Call, Operation, Phase, Role, Store};

use crate::state_view::written;

pub(super) fn draw(node: &Drawn<'_, MachineOf<Store>>) -> StateView {
    let role = node.volatile.map(|volatile| match volatile.role {
        Role::Follower => "follower",
        Role::Candidate(_) => "candidate",
        Role::Leader { .. } => "leader",
    });
    let facts = [
        role.map(str::to_owned),
        Some(format!("term {}", node.durable.term)),
        node.durable.voted_for.map(|vote| format!("voted {vote}")),
    ];
    let records = |is_committed| {
        let all = node.durable.records.iter();
        all.filter(move |(_, record)| record.is_committed == is_committed)
            .map(|(key, record)| {
                written(key, record.value.as_deref())
                    .note(format!("t{}.{}", record.term, record.version))
                    .settled(record.is_committed)
            })
    };
    let pending = node
        .volatile
        .into_iter()
        .flat_map(|volatile| volatile.pending.values());
    StateView::new(facts.into_iter().flatten().collect::<Vec<_>>().join(", "))
        .row_if_any("committed", records(true))
        .row_if_any("prepared", records(false))
        .row_if_any("pending", pending.map(tile_of))
}

fn tile_of(operation: &Operation) -> Tile {
    let tile = match &operation.call {
        Call::Get(key) => Tile::new(format!("{key}?")),
        Call::Put(key, value) => written(key, Some(value)),
        Call::Delete(key) => written(key, None),
        Call::CompareAndSwap { key, expected, new } => {
            let expected = expected.as_deref().unwrap_or("∅");
            Tile::new(format!("{key}:{expected}→{new}"))
        }
    };
    tile.note(match operation.phase {
        Phase::Query => format!("heard{}", nodes(operation.answered)),
        Phase::Prepare { .. } => format!("acks{}", nodes(operation.answered)),
    })
}
