//! The worlds (finite models) that check the reliable channels of `renet`.

mod glue;

use quorate_hosting::channel::{Call, ChannelWorld, Order};
use quorate_hosting::checker::check::Suite;
use quorate_hosting::prelude::*;

use crate::common::{N0, protocol};
use glue::{Glue, PERIOD, Tick};

const SHORT: [Call; 2] = [Call::send(1, 4), Call::send(2, 4)];
/// The library cuts a message into slices of 1,200 bytes.
const MIXED: [Call; 2] = [Call::send(1, 4), Call::send(2, 1_201)];

fn from_n0(order: Order, messages: [Call; 2], ticks: u32) -> Cluster<Glue> {
    Cluster::new(2, Glue(order))
        .client_at(N0, messages)
        .timer_budget(pattern!(Tick), ticks)
}

fn world(name: &str, order: Order, cluster: Cluster<Glue>) -> ChannelWorld<Glue> {
    cluster.channel_world(name, order, PERIOD * 10)
}

pub fn checks() -> Suite {
    use Order::{Any, AsSent};
    let worlds = vec![
        Check::holds(|| {
            world("ordered", AsSent, from_n0(AsSent, MIXED, 2))
                .describe("Ordered: n0 sends a short and a long message. Two ticks.")
        }),
        Check::holds(|| {
            world("unordered", Any, from_n0(Any, SHORT, 3))
                .describe("Unordered: n0 sends two short messages. Three ticks.")
        }),
        Check::holds(|| {
            let cluster = Cluster::new(2, Glue(AsSent)).client(SHORT);
            world("both-ways", AsSent, cluster.timer_budget(pattern!(Tick), 4))
                .describe("Ordered: two short messages, each from either node. Four ticks.")
        })
        .deep(),
    ];
    let violations = vec![
        Check::violates(channel::IN_ORDER, || {
            world("wrong-kind", AsSent, from_n0(Any, MIXED, 2))
                .describe("Seeded into `ordered`: the channel is of the unordered kind.")
        }),
        Check::violates(channel::INTEGRITY, || {
            let cluster = from_n0(Any, SHORT, 3).bug_before_step(|_, input| {
                if let Input::Message(_, packet) = input
                    && let [0, .., last] = packet.as_mut_slice()
                {
                    *last = 0;
                }
            });
            world("damaged", Any, cluster)
                .describe("Seeded into `unordered`: the last byte of a packet of data is erased.")
        }),
        Check::violates(channel::RELEASE, || {
            world("unordered-slices", Any, from_n0(Any, MIXED, 2))
                .describe("Found: as `ordered`, with the unordered kind.")
        }),
    ];
    protocol("renet", "The crate renet 2.0.1.", worlds, violations)
}
