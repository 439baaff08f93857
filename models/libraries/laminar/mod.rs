//! The worlds (finite models) that check the reliable and ordered packets of `laminar`.

mod glue;

use std::time::Instant;

use quorate_hosting::channel::{ARRIVAL, Call, ChannelWorld, INTEGRITY, Order, RELEASE};
use quorate_hosting::checker::check::Suite;
use quorate_hosting::prelude::*;

use crate::common::{N0, protocol};
use glue::{Glue, Tick};

/// After so long a silence, the library gives a connection up.
const PATIENCE: Duration = Duration::from_secs(5);
const SHORT: [Call; 2] = [Call::send(1, 4), Call::send(2, 4)];
/// The library cuts a message into fragments of 1,024 bytes.
const LONG: [Call; 1] = [Call::send(1, 1_025)];

/// The library acknowledges only within messages of the other direction. Here there are none, so
/// the sender rightly holds its messages for ever.
fn from_n0(name: &str, calls: &[Call], network: Network) -> ChannelWorld<Glue> {
    Cluster::new(2, Glue(Instant::now()))
        .client_at(N0, calls.iter().copied())
        .timer_budget(pattern!(Tick), 0)
        .channel_world(name, Order::AsSent, PATIENCE)
        .network(network)
        .except(RELEASE)
}

pub fn checks() -> Suite {
    let worlds = vec![
        Check::holds(|| {
            from_n0("short", &SHORT, Network::AtMostOnce)
                .except(ARRIVAL)
                .describe("n0 sends two short messages.")
        }),
        Check::holds(|| {
            from_n0("fragments-in-order", &LONG, Network::Ordered { resets: 0 })
                .describe("n0 sends a message of two fragments.")
        }),
    ];
    let violations = vec![
        Check::violates(INTEGRITY, || {
            from_n0("fragments", &LONG, Network::AtMostOnce)
                .except(ARRIVAL)
                .describe("Found: as `fragments-in-order`, but packets may overtake each other.")
        }),
        Check::violates(ARRIVAL, || {
            from_n0("lost-packet", &SHORT, Network::AtMostOnce)
                .describe("Found: as `short`, and a lost packet has five seconds to be resent.")
        }),
    ];
    protocol("laminar", "The crate laminar 0.5.0.", worlds, violations)
}
