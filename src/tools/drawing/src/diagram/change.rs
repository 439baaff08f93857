//! The state view of a node (its protocol's own drawing: a caption, and rows of boxes called
//! *tiles*), and the difference between two state views, as a list of pieces.

use super::fields::{self, Fields};
use crate::counterexample::{Node, Status};
use crate::state_view::{Row, StateView, Tile};

/// An element of a state view or of a change. The caption comes first, split at its commas into
/// *facts*. Each row follows as its label and its tiles.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Piece {
    /// A fact of the caption, such as "term 2". In a change, it is new.
    Fact(String),
    /// A fact that no longer holds.
    LostFact(String),
    /// The label of the tiles that follow.
    Label(String),
    /// A tile that is new, or part of a whole state view.
    Tile(Tile),
    /// A tile that was there before. It shows where the others of its row stand.
    KeptTile(Tile),
    /// A tile that is no longer there.
    LostTile(Tile),
    /// A line about the fields of a node that has no state view.
    Fields(Fields),
}

impl Piece {
    /// Splits pieces into the facts, if there are any, the rows, and the lines of fields. A row
    /// begins with its label.
    pub(crate) fn parts(pieces: &[Self]) -> impl Iterator<Item = &[Self]> {
        pieces.chunk_by(|_, next| !matches!(next, Self::Label(_) | Self::Fields(_)))
    }
}

/// The whole state view of a node, or else all its fields.
pub(super) fn whole(node: &Node) -> Vec<Piece> {
    let down = (node.status == Status::Down).then_some("down");
    let facts = down
        .into_iter()
        .chain(node.state_view.iter().flat_map(StateView::facts));
    let mut pieces: Vec<Piece> = facts.map(|fact| Piece::Fact(fact.to_owned())).collect();
    let Some(state_view) = &node.state_view else {
        pieces.extend(fields::whole(node).into_iter().map(Piece::Fields));
        return pieces;
    };
    for Row { label, tiles } in &state_view.rows {
        // An empty row stays, since an empty log, for example, often explains the bug.
        pieces.push(Piece::Label(label.clone()));
        pieces.extend(tiles.iter().cloned().map(Piece::Tile));
    }
    pieces
}

/// The difference between the state views of two states of a node, or else between their fields.
pub(super) fn between(old: &Node, new: &Node) -> Vec<Piece> {
    match (&old.state_view, &new.state_view) {
        (Some(old), Some(new)) => between_state_views(old, new),
        (None, _) | (_, None) => fields::between(old, new),
    }
}

/// The facts and the rows in which `new` differs from `old`.
fn between_state_views(old: &StateView, new: &StateView) -> Vec<Piece> {
    let gained: Vec<&str> = new.facts().filter(|fact| !old.has_fact(fact)).collect();
    // "term 3" replaces "term 2" without saying so, and a new role the old one. A caption begins
    // with the role, if it has one.
    let has_new_role = role(new).is_some_and(|role| gained.contains(&role));
    let is_replaced = |fact: &str| {
        has_new_role && role(old) == Some(fact)
            || gained.iter().any(|new_fact| shape(new_fact) == shape(fact))
    };
    let lost = old
        .facts()
        .filter(|fact| !new.has_fact(fact) && !is_replaced(fact));
    let mut pieces: Vec<Piece> = lost.map(|fact| Piece::LostFact(fact.to_owned())).collect();
    pieces.extend(gained.iter().map(|fact| Piece::Fact((*fact).to_owned())));

    let vanished = old
        .rows
        .iter()
        .filter(|row| new.tiles(&row.label).is_none());
    for Row { label, .. } in new.rows.iter().chain(vanished) {
        let before = old.tiles(label).unwrap_or_default();
        let after = new.tiles(label).unwrap_or_default();
        if before != after {
            pieces.push(Piece::Label(label.clone()));
            pieces.extend(tiles_between(before, after));
        }
    }
    pieces
}

/// The facts and the rows of `correct` that differ from `actual`. This is no change over time, so
/// nothing is struck out.
pub(super) fn instead(actual: &StateView, correct: &StateView) -> Vec<Piece> {
    between_state_views(actual, correct)
        .into_iter()
        .filter_map(|piece| match piece {
            Piece::LostFact(fact) => Some(Piece::Fact(format!("not “{fact}”"))),
            Piece::LostTile(_) => None,
            Piece::Fact(_)
            | Piece::Label(_)
            | Piece::Tile(_)
            | Piece::KeptTile(_)
            | Piece::Fields(_) => Some(piece),
        })
        .collect()
}

/// The tiles that a row has lost, and then all that it has now.
fn tiles_between(before: &[Tile], after: &[Tile]) -> Vec<Piece> {
    let mut unmatched: Vec<&Tile> = before.iter().collect();
    let mut take = |fits: &dyn Fn(&Tile) -> bool| {
        let found = unmatched.iter().position(|candidate| fits(candidate));
        found.map(|at| unmatched.remove(at)).is_some()
    };
    let are_kept: Vec<bool> = after
        .iter()
        .map(|tile| take(&|old_tile| old_tile == tile))
        .collect();
    let mut now = Vec::new();
    for (tile, is_kept) in after.iter().zip(are_kept) {
        if is_kept {
            now.push(Piece::KeptTile(tile.clone()));
        } else {
            // A tile that has only changed its small print, its colour or its border is not lost.
            take(&|old_tile| old_tile.text == tile.text);
            now.push(Piece::Tile(tile.clone()));
        }
    }
    let lost = unmatched.into_iter().cloned().map(Piece::LostTile);
    lost.chain(now).collect()
}

/// The first fact of a caption, if that is one word without a number.
pub(super) fn role(state_view: &StateView) -> Option<&str> {
    let first = state_view.facts().next();
    first.filter(|fact| !fact.contains(|letter: char| letter == ' ' || letter.is_ascii_digit()))
}

/// A fact without its numbers.
fn shape(fact: &str) -> String {
    fact.replace(|letter: char| letter.is_ascii_digit(), "")
}

/// True if the state views of two states differ in a tile, or in a fact without a number, such as a
/// role. Without state views, any field may matter.
pub(super) fn is_more_than_counting(old: &Node, new: &Node) -> bool {
    let (Some(old), Some(new)) = (&old.state_view, &new.state_view) else {
        return fields::is_more_than_timers(old, new);
    };
    let is_new_role = |fact: &str| shape(fact) == fact && !old.has_fact(fact);
    old.rows != new.rows || new.facts().any(is_new_role)
}
