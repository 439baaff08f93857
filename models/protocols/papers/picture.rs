//! The parts that the pictures of the papers share. They are not taken from
//! `quorate-common-models`, which would make the papers wait for the served protocols to compile.

use quorate_checker::picture::{Picture, Tile};
use quorate_machine::NodeSet;

/// A set of nodes by their numbers, such as `{0,2}`.
pub(crate) fn nodes(set: NodeSet) -> String {
    let numbers: Vec<String> = set.iter().map(|node| node.0.to_string()).collect();
    format!("{{{}}}", numbers.join(","))
}

/// A key with its value, such as `x=A`, in the colour of the value. A deleted key is a grey `x=∅`.
pub(crate) fn written(key: &str, value: Option<&str>) -> Tile {
    match value {
        Some(value) => Tile::new(format!("{key}={value}")).colour(colour(value)),
        None => Tile::new(format!("{key}=∅")),
    }
}

/// A colour that is equal for equal texts.
pub(crate) fn colour(text: &str) -> u64 {
    text.bytes().map(u64::from).sum()
}

/// Adds a row to `picture`, unless the row has no tiles.
pub(crate) fn row_if_any(
    picture: Picture,
    label: &str,
    tiles: impl IntoIterator<Item = Tile>,
) -> Picture {
    let mut tiles = tiles.into_iter().peekable();
    if tiles.peek().is_none() {
        return picture;
    }
    picture.row(label, tiles)
}
