//! Draws a process: the proposal that its acceptor holds, and the one that its proposer is making.

use quorate_checker::calls::MachineOf;
use quorate_checker::picture::{Drawn, Picture, Tile};
use quorate_papers::paxos::{Paxos, Phase, Proposal};

/// A value in a colour of its own.
fn tile(value: char) -> Tile {
    Tile::new(value).colour(value.into())
}

fn numbered(proposal: Proposal) -> Tile {
    tile(proposal.value).note(format!("{:?}", proposal.number))
}

pub(super) fn draw(process: &Drawn<'_, MachineOf<Paxos>>) -> Picture {
    let stable = process.durable;
    let caption = match stable.promised.round {
        0 => "no promise".to_owned(),
        _ => format!("promised {:?}", stable.promised),
    };
    let accepted = stable.accepted.map(numbered);
    let picture = Picture::new(caption).row("accepted", accepted);
    match process.volatile.map(|it| &it.phase) {
        None | Some(Phase::Idle) => picture,
        Some(Phase::Preparing { number, .. }) => {
            picture.row("prepares", [Tile::new(format!("{number:?}"))])
        }
        Some(Phase::Proposing { proposal, .. }) => picture.row("proposes", [numbered(*proposal)]),
        Some(Phase::Learned(value)) => picture.row("learned", [tile(*value).settled(true)]),
    }
}
