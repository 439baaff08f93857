//! The parts that several state views share. They are not in `models/protocols`, which would make the
//! papers wait for the full protocols to compile.

use std::collections::BTreeMap;

use quorate_checker::state_view::Tile;

/// The last sequence number up to which tiles line up. A Byzantine primary may use any number.
const ALIGNED_MAX: u64 = 8;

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

/// A row of a PBFT replica: each tile at the position of its sequence number, and the gaps filled.
/// `stable` is the last stable checkpoint, or 0. A tile far to the right follows one that gives its
/// number.
pub fn aligned(tiles: impl IntoIterator<Item = (u64, Tile)>, stable: u64) -> Vec<Tile> {
    let numbered = |(sequence, tile): (u64, Tile)| (sequence, tile.at(sequence));
    let mut tiles: BTreeMap<u64, Tile> = tiles.into_iter().map(numbered).collect();
    let far = tiles.split_off(&(ALIGNED_MAX + 1));
    let last = tiles.keys().copied().fold(stable, u64::max);
    let near = (1..=last.min(ALIGNED_MAX)).map(|sequence| match tiles.remove(&sequence) {
        Some(tile) => tile,
        None if sequence <= stable => Tile::new("compacted").settled(true).at(sequence),
        None => Tile::new("–"),
    });
    let labelled = |(sequence, tile)| [Tile::new(format!("#{sequence}:")), tile];
    near.chain(far.into_iter().flat_map(labelled)).collect()
}
