//! Viewstamped Replication, checked and served. Its worlds with crashes are in
//! `cargo model check vsr`.
//!
//! `simulate-cluster` and `nemesis` report that it stops: they crash a replica while another is
//! down or recovering.

use quorate::prelude::*;
use quorate::protocols::consensus::vsr::{Timer, Vsr};
use quorate::protocols::values::kv::Operation;

fn main() -> ExitCode {
    let key = "x".into();
    World::of("vsr", 3, Vsr::ON_TIMEOUT)
        .client([Operation::Increment { key, by: 1 }])
        .timers_fire_if("at most one view change", |state, timer| {
            *timer == Timer::Resend || state.volatile.view == 0
        })
        .tolerates(0..3, 1)
        .linearizable(|store, operation| operation.execute(store))
        .main()
}
