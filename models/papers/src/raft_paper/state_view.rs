//! Draws a server as Figure 8 of the paper does: its log, with each entry in the colour of its
//! term. Entries that the server knows to be committed have a solid border.

use quorate_checker::calls::MachineOf;
use quorate_checker::state_view::{Drawn, StateView, Tile};
use quorate_papers::raft::{Command, Raft, Role};

pub(super) fn draw(server: &Drawn<'_, MachineOf<Raft>>) -> StateView {
    let role = server.volatile.map(|volatile| match volatile.role {
        Role::Follower => "follower",
        Role::Candidate(_) => "candidate",
        Role::Leader(_) => "leader",
    });
    let commit = server.volatile.map(|volatile| volatile.commit_index);
    let facts = [
        role.map(str::to_owned),
        Some(format!("term {}", server.durable.current_term)),
        server.durable.voted_for.map(|vote| format!("voted {vote}")),
        commit.map(|index| format!("commit {index}")),
    ];
    let log = (1..).zip(&server.durable.log).map(|(index, entry)| {
        let text = match entry.command {
            Command::Set(name, value) => format!("{name}={value}"),
            Command::Get(name) => format!("{name}?"),
        };
        let tile = Tile::new(text).note(format!("t{}", entry.term));
        let tile = tile.colour(entry.term).at(index as u64);
        tile.settled(Some(index) <= commit)
    });
    let caption = facts.into_iter().flatten().collect::<Vec<_>>().join(", ");
    StateView::new(caption).row("log", log)
}
