//! The parts that the state views of the stores share. A version has the colour of its value, and a
//! tombstone, such as `x=∅`, is grey.
//!
//! A *state view* is the drawing of one node: a caption made of short *facts*, and rows of *tiles*
//! (small labelled boxes), each of which may have a *note*.

use crate::common::state_view::{assignment, short};
use quorate_checker::state_view::{StateView, Tile, nodes};
use quorate_machine::NodeSet;
use quorate_protocols::storage::expired_records::Expired;
use quorate_protocols::values::kv::Records;

/// A state view whose caption lists those of the facts that are present.
pub(crate) fn captioned(facts: impl IntoIterator<Item = Option<String>>) -> StateView {
    let present: Vec<String> = facts.into_iter().flatten().collect();
    StateView::new(present.join(", "))
}

/// A fact about a set of nodes, such as "suspects {1}". There is none if the set is empty.
pub(crate) fn fact_about(word: &str, set: NodeSet) -> Option<String> {
    (!set.is_empty()).then(|| format!("{word} {}", nodes(set)))
}

/// A note about a set of nodes, such as `acks{0,2}`.
pub(crate) fn tally(word: &str, set: NodeSet) -> String {
    format!("{word}{}", nodes(set))
}

/// A key with its value, such as `x=A`.
pub(crate) fn written(key: &str, value: Option<&str>) -> Tile {
    let tile = Tile::new(assignment(key, value));
    match value {
        Some(value) => tile.colour(value.bytes().map(u64::from).sum()),
        None => tile,
    }
}

/// A read with the newest value that it has found so far, such as `x?` or `x?A`.
pub(crate) fn reading(key: &str, found: Option<&str>) -> Tile {
    let text = format!("{key}?{}", found.unwrap_or_default());
    Tile::new(short(&text))
}

/// The request ids that a key remembers, such as `c0#1`, and a tile that says if any has expired.
pub(crate) fn request_ids(records: &Records<u64>) -> Vec<Tile> {
    let kept = records
        .range(..)
        .map(|(client, record)| Tile::new(format!("c{client}#{}", record.serial)));
    let expired = (records.forgotten() > 0).then(|| Tile::new("older:expired"));
    kept.chain(expired).collect()
}

/// A tile with the number of expired request ids that a node still has in memory, if it has any.
pub(crate) fn in_memory(expired: &Expired) -> Option<Tile> {
    (!expired.is_empty()).then(|| Tile::new(format!("in-memory:{}", expired.len())))
}
