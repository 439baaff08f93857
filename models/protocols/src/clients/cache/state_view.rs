//! Draws the store with its values and the invalidations that it awaits, and a cache with its
//! values, its fetches and its client requests. A value has the colour of its version. Ages are in
//! ticks.

use crate::common::state_view::assignment;
use quorate_checker::state_view::{Drawn, StateView, Tile, nodes};
use quorate_protocols::clients::cache::{Cache, Durable, Need, Volatile, Waiting};

use crate::common::prelude::*;

pub(super) fn draw(node: &Drawn<'_, Variant<Cache>>) -> StateView {
    if node.id == node.machine.machine().store {
        of_store(node.durable, node.volatile)
    } else {
        of_cache(node.volatile)
    }
}

fn of_store(durable: &Durable, volatile: Option<&Volatile>) -> StateView {
    let values = durable.values.iter().map(|(key, (version, value))| {
        let tile = Tile::new(assignment(key, Some(value))).note(format!("v{}", version.0));
        tile.colour(version.0).settled(true)
    });
    let state_view = StateView::default().of_kind("store").row("values", values);
    let invalidations = volatile
        .into_iter()
        .flat_map(|volatile| &volatile.invalidations)
        .map(|((key, version), invalidation)| {
            let tile = Tile::new(format!("{key}:v{}", version.0)).colour(version.0);
            tile.note(format!("awaits{}", nodes(invalidation.missing)))
        });
    state_view.row_if_any("invalidating", invalidations)
}

fn of_cache(volatile: Option<&Volatile>) -> StateView {
    let entries = volatile
        .into_iter()
        .flat_map(|volatile| &volatile.entries)
        .map(|(key, entry)| {
            let tile = Tile::new(assignment(key, entry.value.as_deref())).colour(entry.version.0);
            tile.note(format!("v{},age{}", entry.version.0, entry.ticks))
        });
    let fetches = volatile
        .into_iter()
        .flat_map(|volatile| &volatile.fetches)
        .map(|(key, fetch)| {
            let note = match fetch.floor.0 {
                0 => format!("age{}", fetch.ticks),
                floor => format!("≥v{floor},age{}", fetch.ticks),
            };
            Tile::new(format!("{key}#{}", fetch.number)).note(note)
        });
    let calls = volatile
        .into_iter()
        .flat_map(|volatile| volatile.waiting.values())
        .map(|call| match call {
            Waiting::Get { key, need, .. } => Tile::new(format!("get:{key}")).note(match need {
                Need::Current => "current",
                Need::Cached => "",
            }),
            Waiting::Put { number } => Tile::new(format!("put#{number}")),
        });
    let state_view = StateView::default().of_kind("cache").row("cached", entries);
    state_view
        .row_if_any("fetching", fetches)
        .row_if_any("calls", calls)
}
