//! Paxos as in "Paxos Made Simple", checked and served. Its worlds with crashes, retries and
//! refinement are in `cargo model check paxos_paper`.

use quorate::papers::paxos::{Call, Paxos, Timer};
use quorate::prelude::*;

fn main() -> ExitCode {
    World::of("paxos_paper", 3, Paxos)
        .client([Call::Propose('a'), Call::Propose('b')])
        .timers_fire_if("timers fire only once faults end", |_, _| false)
        .never(kind!(fire Timer::Retry))
        .tolerates(0..3, 1)
        .linearizable(|chosen: &mut Option<char>, Call::Propose(value)| {
            *chosen.get_or_insert(value)
        })
        .main()
}
