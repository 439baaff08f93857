//! Raft as in Figure 2 of its paper, checked and served. Its worlds with crashes, partitions and
//! refinement are in `cargo model check raft_paper`.

use quorate::papers::raft::{Command, Raft, Timer, Variables};
use quorate::prelude::*;

fn main() -> ExitCode {
    World::of("raft_paper", 3, Raft)
        .client([Command::Set('x', 1), Command::Get('x')])
        .timers_fire_if("each node campaigns only for term 1", |state, timer| {
            *timer == Timer::Election && state.durable.current_term == 0
        })
        .tolerates(0..3, 1)
        .linearizable(|variables: &mut Variables, command| command.apply(variables))
        .main()
}
