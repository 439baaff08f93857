//! Draws the log and its clients, and the trees of two replicas. A digest is drawn as the entries
//! that it covers.

use crate::common::state_view::{GREEN, RED, short};
use quorate_checker::state_view::{Drawn, StateView, Tile};
use quorate_checker::variant::Variant;
use quorate_protocols::values::merkle::Head;
use quorate_protocols::values::merkle::keyed::Place;

use super::comparison::{DEPTH, Replica};
use super::follower::{Follower, LOG, Role, Trust};
use super::reader::{Reader, Timer};
use super::symbolic_hash::Term;

pub(super) fn of_follower(node: &Drawn<'_, Variant<Follower>>) -> StateView {
    let kind = match node.machine.machine().role {
        Role::Log { .. } => "log",
        Role::Client { .. } => "client",
    };
    let head = entries(&node.durable.head).map(|tile| tile.settled(true));
    let state_view = match &node.durable.trust {
        Trust::Trusted => StateView::default().row("head", head),
        Trust::Unproven(theirs) => StateView::new("awaits proof")
            .row("head", head)
            .row("peer's", entries(theirs)),
        Trust::Accused => StateView::new("accuses the log").row("head", head),
    };
    state_view.of_kind(kind)
}

/// A reader keeps no answer, so it is drawn with its request and the number of accepted answers.
/// The log has a reader's machine too, which never runs, since the log is Byzantine.
pub(super) fn of_reader(node: &Drawn<'_, Variant<Reader>>) -> StateView {
    let mut facts = Vec::new();
    if let Some(memory) = node.volatile {
        facts.extend(memory.request.as_ref().map(|request| match request {
            Timer::ReadEntry(index) => format!("wants index {index}"),
            Timer::ReadList => "wants all entries".to_owned(),
        }));
        facts.extend((memory.reads > 0).then(|| format!("accepted answer {}", memory.reads)));
    }
    let kind = if node.id == LOG { "log" } else { "client" };
    StateView::new(facts.join(", ")).of_kind(kind)
}

/// The whole tree of a replica, with a row for each level. The subtrees that its latest comparison
/// has visited are red if the replicas differ there, so the red ones lead to the leaves that
/// differ.
pub(super) fn of_replica(node: &Drawn<'_, Variant<Replica>>) -> StateView {
    let tile = |place: Place| {
        let digest = node.machine.machine().digest(node.durable, place);
        let letters = String::from_utf8_lossy(&digest.entries().concat()).into_owned();
        let text = if place.depth == DEPTH {
            letters
        } else {
            format!("h({letters})")
        };
        let tile = Tile::new(text)
            .span(1 << (DEPTH - place.depth))
            .settled(true);
        match node
            .volatile
            .and_then(|volatile| volatile.differs.get(&place))
        {
            Some(true) => tile.note("differs").colour(RED),
            Some(false) => tile.note("equal").colour(GREEN),
            None => tile,
        }
    };
    let is_comparing = node
        .volatile
        .is_some_and(|volatile| volatile.asked.is_some());
    let mut state_view = StateView::new(if is_comparing { "comparing" } else { "" });
    for (depth, label) in (0..=DEPTH).zip(["root", "halves", "leaves"]) {
        let places = (0..1 << depth).map(|prefix| Place { depth, prefix });
        state_view = state_view.row(label, places.map(tile));
    }
    state_view
}

fn entries(head: &Head<Term>) -> impl Iterator<Item = Tile> {
    head.root.entries().into_iter().map(|entry| {
        let tile = Tile::new(short(&entry.escape_ascii().to_string()));
        tile.colour(entry.iter().copied().map(u64::from).sum())
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_node_that_answers_a_reader_is_drawn_as_the_log() {
        let suite = super::super::protocol();
        let model = suite.check("duplicates-last-node").unwrap().model();
        let nodes = model.print_nodes(&model.booted()).into_iter();
        let views = nodes.map(|node| node.state_view.unwrap());
        let kinds: Vec<String> = views.map(|view| view.kind().to_owned()).collect();
        assert_eq!(kinds, ["log", "client"]);
    }
}
