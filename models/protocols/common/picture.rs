//! The parts that the pictures of several protocols share. A picture is narrow, so texts are short.

use std::fmt::Display;

use quorate_checker::picture::{Picture, Tile};
use quorate_checker::value::fingerprint;
use quorate_machine::NodeSet;
use quorate_values::bytes::Bytes;
use quorate_values::keyspace::Keyspace;
use quorate_values::kv::Operation;

/// The number of characters beyond which [`short`] abbreviates a text.
const CHARACTERS_MAX: usize = 12;

/// Abbreviates a long text to its beginning and a hash, so that long texts with the same beginning
/// still look different.
pub fn short(text: &str) -> String {
    if text.chars().count() <= CHARACTERS_MAX {
        return text.to_owned();
    }
    let beginning: String = text.chars().take(CHARACTERS_MAX - 5).collect();
    format!("{beginning}…{:04x}", fingerprint(&text) & 0xffff)
}

/// Joins the texts of `items` with commas.
pub fn list(items: impl IntoIterator<Item = impl Display>) -> String {
    let texts: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    texts.join(",")
}

/// A set of nodes by their numbers, such as `{0,2}`.
pub fn nodes(set: NodeSet) -> String {
    format!("{{{}}}", list(set.iter().map(|node| node.0)))
}

/// A key with its value, such as `x=A`. A missing value is `∅`.
pub fn assignment(key: &str, value: Option<&str>) -> String {
    short(&format!("{key}={}", value.unwrap_or("∅")))
}

/// An operation in a few characters: `x?` reads, `x=A` writes, `x=∅` deletes, `x=A→B` compares and
/// swaps, and `x+1` increments.
pub fn operation(operation: &Operation) -> String {
    short(&match operation.single().as_ref().unwrap_or(operation) {
        Operation::Get { key } => format!("{key}?"),
        Operation::Put { key, value }
        | Operation::Exchange {
            key, new: value, ..
        } => assignment(key, Some(value)),
        Operation::Delete { key } => assignment(key, None),
        Operation::CompareAndSwap { key, expected, new } => {
            format!("{}→{new}", assignment(key, expected.as_deref()))
        }
        Operation::Increment { key, by } => format!("{key}{by:+}"),
        Operation::Batch(batch) => {
            let steps = batch.transactions.iter().flat_map(|steps| steps.iter());
            list(steps.map(|(key, action)| format!("{} {action:?}", key.escape_ascii())))
        }
    })
}

/// A settled tile for each key and its value.
pub fn values<K: AsRef<[u8]>>(entries: impl IntoIterator<Item = (K, K)>) -> Vec<Tile> {
    let text = |bytes: K| bytes.as_ref().escape_ascii().to_string();
    let tile = |(key, value)| Tile::new(assignment(&text(key), Some(&text(value)))).settled(true);
    entries.into_iter().map(tile).collect()
}

/// The [`values`] of a keyspace.
pub fn keyspace(keyspace: &Keyspace) -> Vec<Tile> {
    values(keyspace.entries(&Bytes::from("")))
}

/// Adds a row to `picture`, unless the row has no tiles.
pub fn row_if_any(picture: Picture, label: &str, tiles: impl IntoIterator<Item = Tile>) -> Picture {
    let mut tiles = tiles.into_iter().peekable();
    if tiles.peek().is_none() {
        return picture;
    }
    picture.row(label, tiles)
}
