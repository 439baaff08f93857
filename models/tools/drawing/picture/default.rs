//! The picture of a node whose protocol draws none: the fields that change in the run.

use std::collections::{HashMap, HashSet};

use super::{Picture, Tile};
use crate::counterexample::Node;
use crate::value::{Field, Tree, fields};
use crate::words::plain;

/// The most characters of one tile.
const TILE_MAX: usize = 30;
/// The most elements of a collection that get a tile each.
const ELEMENTS_MAX: usize = 6;

/// Finds the picture of each state of one run.
#[derive(Debug)]
pub struct Painter {
    /// The distinct tiles of each field that changes. The place of a tile is its colour, on all
    /// nodes.
    tiles: HashMap<String, Vec<String>>,
}

impl Painter {
    /// Creates the painter for a run in which the nodes have these states.
    pub fn new<'a>(states: impl IntoIterator<Item = &'a Node>) -> Self {
        let mut first = HashMap::new();
        let mut changing = HashSet::new();
        let mut tiles: HashMap<String, Vec<String>> = HashMap::new();
        let states = states.into_iter().filter(|state| state.picture.is_none());
        let all: Vec<(String, &str)> = states.flat_map(distinct_fields).collect();
        for (path, value) in &all {
            if *first.entry(path).or_insert(value) != value {
                changing.insert(path);
            }
        }
        for (path, value) in all.iter().filter(|(path, _)| changing.contains(path)) {
            let known = tiles.entry(path.clone()).or_default();
            for text in texts(value) {
                if !known.contains(&text) {
                    known.push(text);
                }
            }
        }
        Self { tiles }
    }

    /// The protocol's own picture of a state, or else a row for each field that changes in the run.
    pub fn picture(&self, state: &Node) -> Picture {
        if let Some(picture) = &state.picture {
            return picture.clone();
        }
        let mut picture = Picture::default();
        for (path, value) in distinct_fields(state) {
            let Some(known) = self.tiles.get(&path) else {
                continue;
            };
            let tiles = texts(value).into_iter().map(|text| {
                let place = known.iter().position(|it| *it == text).unwrap_or_default();
                Tile::new(text).colour(place as u64)
            });
            let tiles: Vec<Tile> = tiles.collect();
            if !tiles.is_empty() {
                picture = picture.row(self.label(&path), tiles);
            }
        }
        picture
    }

    /// The name of a field, or its whole path if another field that changes has the same name.
    fn label<'a>(&self, path: &'a str) -> &'a str {
        let name = path.rsplit('.').next().unwrap_or_default();
        let namesakes = self
            .tiles
            .keys()
            .filter(|it| it.rsplit('.').next() == Some(name));
        if namesakes.count() > 1 { path } else { name }
    }
}

/// The name and the value of each field. The name is the field's path, after its part if an earlier
/// field has the same path, since two rows must not share a label.
fn distinct_fields(state: &Node) -> Vec<(String, &str)> {
    let mut all = Vec::new();
    for Field { part, path, value } in fields(state) {
        if all.iter().any(|(name, _)| *name == path) {
            all.push((format!("{part}.{path}"), value));
        } else {
            all.push((path, value));
        }
    }
    all
}

/// The texts of the tiles of one field: none if it is empty, and one for each element of a short
/// collection.
fn texts(value: &str) -> Vec<String> {
    let tree = Tree::parse("", value);
    if ["{}", "[]", "()", "None"].contains(&value) {
        return Vec::new();
    }
    let is_long = value.len() > TILE_MAX / 2;
    let is_collection = ["[", "{"].contains(&tree.head) && tree.children.len() <= ELEMENTS_MAX;
    if !(is_collection && is_long) {
        return vec![plain(value, TILE_MAX)];
    }
    let elements = tree.children.iter().map(|child| match child.key {
        "" => plain(child.text, TILE_MAX),
        key => format!(
            "{}={}",
            plain(key, TILE_MAX / 2),
            plain(child.text, TILE_MAX)
        ),
    });
    elements.collect()
}
