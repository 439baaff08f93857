//! Draws a replica: its clock, its entries with their versions, and the root of its Merkle tree.

use quorate_checker::state_view::{Drawn, StateView, Tile};
use quorate_checker::value::fingerprint;
use quorate_checker::variant::Variant;
use quorate_protocols::values::merkle::keyed::Place;

use super::Replica;
use crate::storage::state_view::{captioned, written};

pub(super) fn draw(node: &Drawn<'_, Variant<Replica>>) -> StateView {
    let sync = node.machine.machine();
    let stored = node.durable.entries.iter().map(|(key, entry)| {
        let tile = written(key, entry.value.as_deref());
        tile.note(format!("{:?}", entry.version)).settled(true)
    });
    let tree = node.volatile.map(|volatile| &volatile.tree);
    let root = tree.filter(|tree| !tree.is_empty()).map(|tree| {
        let digest = tree.digest(&sync.hasher, sync.shape, Place::ROOT);
        // A symbolic digest spells out its entries. This is the form that messages show too.
        Tile::new(digest.replace('"', "″")).colour(fingerprint(&digest))
    });
    let time = node.durable.time;
    let state_view = captioned([(time > 0).then(|| format!("clock {time}"))]);
    state_view
        .row_if_any("stores", stored)
        .row_if_any("digest", root)
}
