//! Draws a node of the CAP store: its mode, its records with their versions, and its operations,
//! each with the nodes that have answered.

use quorate_checker::calls::MachineOf;
use quorate_checker::state_view::{Drawn, StateView, Tile, nodes};
use quorate_papers::cap_store::{Call, Cap, Level, Phase};

use crate::state_view::written;

pub(super) fn draw(mode: Cap, node: &Drawn<'_, MachineOf<Cap>>) -> StateView {
    let stored = node.durable.records.iter().map(|(key, record)| {
        let tile = written(key, record.value.as_deref());
        let version = format!("{}@{}", record.time, record.writer);
        tile.note(version).settled(true)
    });
    let pending = node
        .volatile
        .into_iter()
        .flat_map(|volatile| volatile.pending.values())
        .map(|operation| {
            let found = operation.record.value.as_deref().unwrap_or_default();
            let tile = match &operation.call {
                Call::Get(key) => Tile::new(format!("{key}?{found}")),
                Call::Put(key, value) => written(key, Some(value)),
                Call::Delete(key) => written(key, None),
            };
            tile.note(match operation.phase {
                Phase::Query(answered) => format!("heard{}", nodes(answered)),
                Phase::Store => format!("acks{}", nodes(operation.holders)),
            })
        });
    let caption = format!(
        "reads {}, writes {}",
        name_of(mode.reads),
        name_of(mode.writes)
    );
    StateView::new(caption)
        .row_if_any("stores", stored)
        .row_if_any("pending", pending)
}

/// The name of a consistency level, as state views and the CAP matrix print it.
pub(crate) fn name_of(level: Level) -> &'static str {
    match level {
        Level::Local => "local",
        Level::Quorum => "quorum",
        Level::All => "all",
    }
}
