//! Draws the log and its clients. A head is drawn as the entries under its root, and never as a
//! digest.

use quorate_checker::picture::{Drawn, Picture, Tile};
use quorate_common_models::picture::short;
use quorate_values::merkle::Head;

use super::follower::{Follower, Role, Trust};
use super::reader::{Reader, Timer};
use super::symbolic_hash::Term;

pub(super) fn of_follower(node: &Drawn<'_, Follower>) -> Picture {
    let kind = match node.machine.role {
        Role::Log { .. } => "log",
        Role::Client { .. } => "client",
    };
    let head = entries(&node.durable.head).map(|tile| tile.settled(true));
    let picture = match &node.durable.trust {
        Trust::Trusted => Picture::default().row("head", head),
        Trust::Unproven(theirs) => Picture::new("awaits proof")
            .row("head", head)
            .row("peer's", entries(theirs)),
        Trust::Accused => Picture::new("accuses the log").row("head", head),
    };
    picture.of_kind(kind)
}

/// A reader keeps no answer, so it is drawn with its request and the number of accepted answers.
pub(super) fn of_reader(node: &Drawn<'_, Reader>) -> Picture {
    let mut facts = Vec::new();
    if let Some(memory) = node.volatile {
        facts.extend(memory.request.as_ref().map(|request| match request {
            Timer::ReadEntry(index) => format!("wants index {index}"),
            Timer::ReadList => "wants all entries".to_owned(),
        }));
        facts.extend((memory.reads > 0).then(|| format!("accepted answer {}", memory.reads)));
    }
    Picture::new(facts.join(", ")).of_kind("client")
}

fn entries(head: &Head<Term>) -> impl Iterator<Item = Tile> {
    head.root.entries().into_iter().map(|entry| {
        let tile = Tile::new(short(&entry.escape_ascii().to_string()));
        tile.colour(entry.iter().copied().map(u64::from).sum())
    })
}
