//! The parts that the state views of the papers share. They are not taken from
//! `quorate-models`, which would make the papers wait for the full protocols to compile.

use quorate_checker::state_view::Tile;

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
