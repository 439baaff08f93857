//! The worlds (finite models) that check a reliable stream of `sctp-proto`, and its shutdown.

pub mod glue;

use std::time::Instant;

use quorate_hosting::channel::{ARRIVAL, CLOSE_COMES_LAST, Call, ChannelWorld, Order, RELEASE};
use quorate_hosting::checker::check::Suite;
use quorate_hosting::prelude::*;

use crate::common::{N0, protocol};
use glue::{Glue, Timeout};

const LOSSLESS: Network = Network::Ordered { resets: 0 };

/// A script of `count` messages and a close. The first congestion window has 4,380 bytes, and so
/// holds four of these messages.
pub fn messages_and_close(count: u8) -> Vec<Call> {
    let messages = (1..=count).map(|id| Call::send(id, 1_000));
    messages.chain([Call::Close]).collect()
}

fn from_n0(name: &str, calls: Vec<Call>, timeouts: u32, network: Network) -> ChannelWorld<Glue> {
    Cluster::new(2, Glue(Instant::now()))
        .client_at(N0, calls)
        .timer_budget(pattern!(Timeout), timeouts)
        .channel_world(name, Order::AsSent, Duration::from_secs(60))
        .network(network)
        .link_capacity(8)
}

/// Leaves out progress, so that the counterexample is a whole shutdown.
fn safety_only(world: ChannelWorld<Glue>) -> ChannelWorld<Glue> {
    world.except(ARRIVAL).except(RELEASE)
}

pub fn checks() -> Suite {
    let worlds = vec![
        Check::holds(|| {
            // The message needs two packets.
            from_n0(
                "fragments",
                vec![Call::send(1, 1_300)],
                1,
                Network::AtMostOnce,
            )
            .describe("n0 sends a message of two fragments. One timeout.")
        }),
        Check::holds(|| {
            // The node that shuts down ignores later acknowledgements, and so holds its messages.
            from_n0("close", messages_and_close(4), 0, LOSSLESS)
                .except(RELEASE)
                .describe("n0 sends four messages, and shuts down. No timeouts.")
        }),
    ];
    let violations = vec![
        Check::violates(CLOSE_COMES_LAST, || {
            safety_only(from_n0("full-window", messages_and_close(5), 0, LOSSLESS))
                .describe("Found: as `close`, with five messages.")
        }),
        Check::violates(CLOSE_COMES_LAST, || {
            let world = from_n0("lost-packet", messages_and_close(1), 0, Network::AtMostOnce);
            safety_only(world).describe("Found: as `close`, with one message, which may be lost.")
        }),
    ];
    protocol(
        "sctp-proto",
        "The crate sctp-proto 0.11.0.",
        worlds,
        violations,
    )
}
