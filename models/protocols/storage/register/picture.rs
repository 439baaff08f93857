//! Draws a node of the register: the version that it stores of each key, and the calls that it
//! coordinates. A version has the colour of its tag.

use quorate_checker::picture::{Drawn, Picture, Tile};
use quorate_checker::variant::Variant;
use quorate_common_models::picture::{assignment, nodes, row_if_any, short};
use quorate_storage::register::{Goal, Phase, Register, Tag};

pub(super) fn draw(node: &Drawn<'_, Variant<Register>>) -> Picture {
    let stored = node.durable.versions.iter().map(|(key, version)| {
        let tile = Tile::new(assignment(key, version.value.as_deref()));
        let tile = tile.note(format!("tag {:?}", version.tag));
        tile.colour(colour(version.tag)).settled(true)
    });
    let pending = node.volatile.into_iter().flat_map(|it| it.pending.values());
    let calls = pending.map(|call| {
        let text = match &call.goal {
            Goal::Put(value) => format!("put {}", assignment(&call.key, Some(value))),
            Goal::Get => format!("get {}", short(&call.key)),
        };
        let tag = call.version.tag;
        let note = match call.phase {
            Phase::Query { answered, .. } => format!("tag {tag:?}, heard {}", nodes(answered)),
            Phase::Store { stored } => format!("tag {tag:?}, stored at {}", nodes(stored)),
        };
        Tile::new(text).note(note).colour(colour(tag))
    });
    let picture = if node.machine.machine().quorums.members().contains(node.id) {
        Picture::new("replica").row("stores", stored)
    } else {
        row_if_any(Picture::new("coordinator"), "stores", stored)
    };
    row_if_any(picture, "calls", calls)
}

/// A number that differs between the first tags of up to three writers.
fn colour(tag: Tag) -> u64 {
    let writer = tag.writer.map_or(0, |writer| writer.0);
    tag.number.wrapping_mul(3).wrapping_add(writer)
}
