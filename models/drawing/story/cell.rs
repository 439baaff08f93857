//! The cells of a story's table: the difference between a node's picture and the one that the
//! reader has last been told.

use super::Frame;
use crate::counterexample::Status;
use crate::picture::{Picture, Row, Tile};
use crate::words::count;

/// The most wordless tiles in the cell of a node that does not act.
const SWATCHES_MAX: usize = 6;

/// An element of a cell.
#[derive(Clone)]
pub(crate) enum Piece {
    /// A fact of the caption, such as "term 2".
    Fact(String),
    /// A fact or a tile that is no longer there.
    Gone(String),
    /// The label of the tiles that follow.
    Label(String),
    Tile(Tile),
    /// A tile that has not changed. It has only its colour and its border, and so costs no word.
    Swatch(Tile),
    /// The node has crashed. This is a word only in the last state.
    Down {
        is_spelled: bool,
    },
}

impl Piece {
    pub(super) fn words(&self) -> usize {
        match self {
            Self::Fact(text) | Self::Gone(text) | Self::Label(text) => count(text),
            Self::Tile(tile) => count(&tile.content()),
            Self::Swatch(_) => 0,
            Self::Down { is_spelled } => usize::from(*is_spelled),
        }
    }
}

/// Makes the cells of one line after another.
pub(super) struct Table<'a> {
    /// The nodes that have a column.
    shown: &'a [usize],
    /// For each node, the last picture that has been put into words. A step that is left out thus
    /// has its changes told with the node's next step.
    told: Vec<Picture>,
    /// The facts that every picture has throughout the run. They are told once, and in no cell.
    constants: &'a [String],
    /// True if a changed row has words for its unchanged tiles too.
    pub(super) spells_unchanged: bool,
}

impl<'a> Table<'a> {
    pub(super) fn new(first: &Frame, shown: &'a [usize], constants: &'a [String]) -> Self {
        Self {
            shown,
            constants,
            told: first.pictures.clone(),
            spells_unchanged: false,
        }
    }

    /// The first pictures, without the facts that all nodes of a kind share.
    pub(super) fn start(&self) -> Vec<Vec<Piece>> {
        let pictures = || self.shown.iter().map(|node| &self.told[*node]);
        let cells = pictures().map(|picture| {
            let is_shared = |fact: &str| {
                let mut peers = pictures().filter(|it| it.kind == picture.kind && !it.is_blank());
                peers.all(|other| other.facts().any(|it| it == fact))
            };
            let facts = picture.facts().filter(|fact| !is_shared(fact));
            let facts = facts.map(|fact| Piece::Fact(fact.to_owned()));
            facts.chain(rows(picture)).collect::<Vec<_>>()
        });
        cells.collect()
    }

    /// The cells after a step of the node `actor`.
    pub(super) fn step(&mut self, frame: &Frame, actor: Option<u64>) -> Vec<Vec<Piece>> {
        let mut cells = Vec::new();
        for &node in self.shown {
            let picture = &frame.pictures[node];
            let mut cell = Vec::new();
            // A crash tells nothing. The restart then shows what the node has forgotten.
            if frame.statuses[node] == Status::Down {
                cell.push(Piece::Down { is_spelled: false });
            } else if actor == Some(node as u64) {
                cell = difference(&self.told[node], picture, self.spells_unchanged);
                self.told[node] = picture.clone();
            }
            if !cell.iter().any(|piece| matches!(piece, Piece::Label(_))) {
                let tiles = picture.rows.iter().flat_map(|row| &row.tiles);
                cell.extend(tiles.take(SWATCHES_MAX).cloned().map(Piece::Swatch));
            }
            cells.push(cell);
        }
        cells
    }

    /// The pictures of the last state: whole, or only in so far as they have not been told. Returns
    /// `None` if there is nothing to tell.
    pub(super) fn end(&self, frame: &Frame, is_whole: bool) -> Option<Vec<Vec<Piece>>> {
        let cells = self.shown.iter().map(|&node| {
            let picture = &frame.pictures[node];
            let down =
                (frame.statuses[node] == Status::Down).then_some(Piece::Down { is_spelled: true });
            let mut cell = Vec::from_iter(down);
            if is_whole {
                let facts = picture.facts().map(str::to_owned);
                cell.extend(
                    facts
                        .filter(|it| !self.constants.contains(it))
                        .map(Piece::Fact),
                );
                cell.extend(rows(picture));
                // That a node has nothing is often the point, and a blank cell does not say it.
                if cell.is_empty() && frame.statuses[node] == Status::Up {
                    cell.push(Piece::Fact("nothing".to_owned()));
                }
            } else if cell.is_empty() {
                cell = difference(&self.told[node], picture, true);
            }
            cell
        });
        let cells: Vec<_> = cells.collect();
        cells.iter().any(|cell| !cell.is_empty()).then_some(cells)
    }
}

/// The rows of a picture that have tiles.
fn rows(picture: &Picture) -> impl Iterator<Item = Piece> {
    let rows = picture.rows.iter().filter(|row| !row.tiles.is_empty());
    rows.flat_map(|row| {
        let tiles = row.tiles.iter().cloned().map(Piece::Tile);
        [Piece::Label(row.label.clone())].into_iter().chain(tiles)
    })
}

/// The facts and the rows in which `new` differs from `old`.
pub(super) fn difference(old: &Picture, new: &Picture, spells_unchanged: bool) -> Vec<Piece> {
    let only_in = |one: &Picture, other: &Picture| -> Vec<String> {
        let facts = one
            .facts()
            .filter(|fact| other.facts().all(|it| it != *fact));
        facts.map(str::to_owned).collect()
    };
    let added = only_in(new, old);
    let mut removed = only_in(old, new);
    // A new term replaces the old term, and a new role the old role, without saying so.
    removed.retain(|fact| !added.iter().any(|it| subject(it) == subject(fact)));
    // A caption begins with the role, if it has one.
    if new
        .facts()
        .next()
        .is_some_and(|first| added.iter().any(|it| it == first))
    {
        removed.retain(|fact| old.facts().next() != Some(fact) || subject(fact).is_some());
    }
    let mut pieces: Vec<Piece> = added.into_iter().map(Piece::Fact).collect();
    pieces.extend(removed.into_iter().map(Piece::Gone));
    let vanished = old
        .rows
        .iter()
        .filter(|row| new.tiles(&row.label).is_none());
    for Row { label, .. } in new.rows.iter().chain(vanished) {
        let before = old.tiles(label).unwrap_or_default();
        let after = new.tiles(label).unwrap_or_default();
        if before == after {
            continue;
        }
        pieces.push(Piece::Label(label.clone()));
        for (place, tile) in after.iter().enumerate() {
            let has_stayed = before.get(place) == Some(tile)
                || before.len() != after.len() && before.contains(tile);
            let piece = if has_stayed && !spells_unchanged {
                Piece::Swatch
            } else {
                Piece::Tile
            };
            pieces.push(piece(tile.clone()));
        }
        let missing = before.iter().filter(|tile| !after.contains(tile));
        let missing = missing.take(before.len().saturating_sub(after.len()));
        pieces.extend(missing.map(|tile| Piece::Gone(tile.text.clone())));
    }
    pieces
}

/// The first word of a fact such as "term 2". Facts of one word, such as roles, have none.
fn subject(fact: &str) -> Option<&str> {
    fact.split_once(' ').map(|(subject, _)| subject)
}

/// True if two pictures differ in a tile, or in a fact without a number, such as a role.
pub(super) fn is_more_than_counting(old: &Picture, new: &Picture) -> bool {
    let is_new_role = |fact: &str| {
        !fact.contains(|letter: char| letter.is_ascii_digit()) && old.facts().all(|it| it != fact)
    };
    old.rows != new.rows || new.facts().any(is_new_role)
}
