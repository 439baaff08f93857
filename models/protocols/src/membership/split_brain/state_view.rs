//! Draws a member: whether it serves, and the nodes that it hears.

use crate::common::state_view::{BLUE, GREEN, RED, YELLOW};
use quorate_checker::state_view::{Drawn, StateView, Tile, nodes};
use quorate_protocols::membership::split_brain::{Durable, SplitBrain, Status};

use crate::common::prelude::*;

pub(super) fn draw(node: &Drawn<'_, Variant<SplitBrain>>) -> StateView {
    let mut state_view = StateView::default();
    if let Some(volatile) = node.volatile {
        let heard = volatile.reports.keys().copied().chain([node.id]);
        let is_settled = volatile.settled.contains(node.id);
        let report = Tile::new(nodes(heard.collect()))
            .note(if is_settled { "settled" } else { "" })
            .settled(is_settled);
        let (role, status) = status(volatile.status);
        state_view = StateView::new(role)
            .row("status", [status])
            .row("hears", [report]);
    }
    let settings = node.machine.machine();
    let may_change = settings.members != settings.admissible;
    if may_change || node.durable.roster().up != settings.members {
        state_view = state_view.row("roster", roster(node.durable));
    }
    state_view
}

/// Whether a node with this status serves, and the status itself.
fn status(status: Status) -> (&'static str, Tile) {
    let tile = match status {
        Status::Whole => Tile::new("whole").colour(GREEN),
        Status::Undecided => Tile::new("undecided").colour(YELLOW),
        Status::Stays => Tile::new("stays").colour(YELLOW),
        Status::TookOver(side) => Tile::new("took-over")
            .note(nodes(side))
            .colour(BLUE)
            .settled(true),
        Status::Aside => return ("refuses", Tile::new("aside").colour(RED)),
    };
    ("serves", tile)
}

/// The members that a node knows, by their stage of joining or leaving.
fn roster(durable: &Durable) -> impl Iterator<Item = Tile> + use<> {
    let roster = durable.roster();
    let stages = [
        ("members", roster.up),
        ("joining", roster.joining),
        ("leaving", roster.leaving),
    ];
    stages
        .into_iter()
        .filter(|(_, members)| !members.is_empty())
        .map(|(stage, members)| Tile::new(format!("{stage}{}", nodes(members))).settled(true))
}
