//! Runs protocols in the simulation of whole nodes, and shows that the simulation catches bugs.
//!
//! `SEEDS=0..1000 cargo test -p quorate-server-simulation -- --nocapture` makes more runs than CI
//! does, and prints their totals.

mod oracles;
mod protocols;
mod raft;

use std::{env, thread};

use quorate_server_simulation::{Simulation, SimulationError, Totals};

/// Runs `count` seeds, or those in the variable `SEEDS`.
#[track_caller]
fn assert_passes(simulation: &Simulation, count: u64) -> Totals {
    let seeds = env::var("SEEDS").map_or(0..count, |range| {
        let (first, end) = range
            .split_once("..")
            .expect("SEEDS is a range, such as 0..100");
        first.parse().unwrap()..end.parse().unwrap()
    });
    let test = thread::current().name().unwrap_or_default().to_owned();
    match simulation.run(seeds) {
        Ok(totals) => {
            println!("{test}\n{totals}");
            totals
        }
        Err(error @ SimulationError::Failed { seed, .. }) => panic!(
            "\n{error}\nTo repeat it: SEEDS={seed}..{} \
             cargo test -p quorate-server-simulation {test}",
            seed + 1
        ),
        Err(error @ SimulationError::Uneventful(_)) => panic!("\n{error}"),
    }
}
