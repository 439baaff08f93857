//! Draws a process: the promise and the proposal that its acceptor holds, and the proposal that its
//! proposer is making, with the acceptors that have answered.

use quorate_checker::calls::MachineOf;
use quorate_checker::state_view::{Drawn, StateView, Tile, nodes};
use quorate_papers::paxos::{Paxos, Phase, Proposal};

/// A value in a colour of its own.
fn tile(value: char) -> Tile {
    Tile::new(value).colour(value.into())
}

fn numbered(proposal: Proposal) -> Tile {
    tile(proposal.value).note(format!("{:?}", proposal.number))
}

pub(super) fn draw(process: &Drawn<'_, MachineOf<Paxos>>) -> StateView {
    let stable = process.durable;
    let acceptor = |answers: Option<String>| {
        let promise =
            (stable.promised.round > 0).then(|| format!("promised {:?}", stable.promised));
        let facts: Vec<String> = promise.into_iter().chain(answers).collect();
        StateView::new(facts.join(", ")).row("accepted", stable.accepted.map(numbered))
    };
    match process.volatile.map(|volatile| &volatile.phase) {
        None | Some(Phase::Idle) => acceptor(None),
        Some(Phase::Preparing {
            number,
            promised_by,
            highest,
        }) => acceptor(Some(format!("promises {}", nodes(*promised_by))))
            .row("prepares", [Tile::new(format!("{number:?}"))])
            .row_if_any("highest", highest.map(numbered)),
        Some(Phase::Proposing {
            proposal,
            accepted_by,
        }) => acceptor(Some(format!("accepts {}", nodes(*accepted_by))))
            .row("proposes", [numbered(*proposal)]),
        Some(Phase::Learned(value)) => acceptor(None).row("learned", [tile(*value).settled(true)]),
    }
}
