//! PBFT as in the paper, checked and served. Its worlds with lies and view changes are in
//! `cargo model check pbft_paper`.

use quorate::papers::pbft::{Operation, Pbft};
use quorate::prelude::*;

fn main() -> ExitCode {
    World::of("pbft", 4, Pbft)
        .byzantine_any_of(NodeId(3), []) // n3 stays silent.
        .never(TransitionKind::FORGE)
        .client_at(NodeId(1), [Operation::Add(1)])
        .timers_fire_if("timers fire only once faults end", |_, _| false)
        .linearizable(|counter, operation| operation.execute(counter))
        .main()
}
