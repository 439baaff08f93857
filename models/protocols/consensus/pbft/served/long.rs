//! Worlds in which batches, requests and pages of state count as long (above `short_bytes_max`), so
//! that the byte limits on sending and retransmitting them apply.

use quorate_checker::check::Check;
use quorate_checker::world::kind;
use quorate_consensus::pbft::{Message, Timeouts, Timer};
use quorate_machine::Input;

use super::{Model, N0, N1, N2, Past, Scenario, call, message, put, since, three_puts, without};
use crate::pbft::bugs::Bug;
use crate::pbft::{REPAIRS, SENDS_VALID};

/// Scales the byte limits down. A put of one letter counts as short, and may be in flight together
/// with a put of three letters.
fn scale_down(scenario: &mut Scenario) {
    for node in &mut scenario.nodes {
        node.short_bytes_max = 2;
        node.flight_bytes_max = 6;
        node.timeouts = Timeouts::DEFAULT;
    }
}

fn batches(name: &str, bug: Option<Bug>) -> Model {
    let mut scenario = Scenario::four(
        |me, _, input| me == N0 && matches!(input, Input::Timer(Timer::Resend)),
        bug,
    );
    scale_down(&mut scenario);
    let mut world = scenario.world(name);
    let puts = [(N0, "1"), (N0, "two"), (N0, "too long"), (N1, "four")];
    for (client, (contact, value)) in (0..).zip(puts) {
        world = world.client_at(contact, [call(client, 1, put("x", value))]);
    }
    let waiting = [
        kind!(deliver Message::PrePrepare),
        kind!(deliver Message::Request),
        kind!(deliver Message::Status),
        kind!(fire Timer::Retry),
        kind!(fire Timer::Suspect),
    ];
    without(world, &waiting)
        .sometimes("a request waits for room in bytes", |now| {
            now.running()
                .any(|(_, it)| it.durable.slots.len() == 1 && 1 < it.volatile.pending.len())
        })
        .describe(
            "served settings, 4 correct replicas, 4 concurrent puts, 3 of them long; the primary \
             resends; messages wait for the recovery",
        )
}

fn pages(name: &str) -> Model {
    let mut scenario = Scenario::four(
        |me, _, input| match input {
            Input::Timer(timer) => me == N2 && *timer != Timer::Suspect { failed_views: 0 },
            Input::Message { from, .. } if me == N2 => {
                *from == N0 && matches!(message(input), Some(Message::State { .. }))
            }
            Input::Message { .. } | Input::Call(_) => {
                me == N0 && matches!(message(input), Some(Message::Status { .. }))
            }
        },
        None,
    );
    scale_down(&mut scenario);
    // Node 2 lacks the state at sequence number 2, and two long batches that do not fit into one
    // retransmission.
    let mut calls = three_puts()[..2].to_vec();
    calls.extend([3, 4].map(|serial| since(2, call(1, serial, put("x", "long")))));
    scenario.past = Past::of(&scenario.nodes, &calls, |to, message| {
        to == N2 || matches!(message, Message::Checkpoint(it) if it.value.sequence.0 == 4)
    });
    let world = scenario.world(name);
    let world = world.client_at(N2, [since(4, call(0, 1, put("y", "long")))]);
    let waiting = [
        kind!(deliver Message::Checkpoint),
        kind!(deliver Message::Commit),
        kind!(deliver Message::Fetch),
        kind!(deliver Message::PrePrepare),
        kind!(deliver Message::Request),
        kind!(fire Timer::Suspect),
    ];
    without(world, &waiting)
        .sometimes("a replica waits for a long page", |now| {
            now.running()
                .any(|(_, it)| it.volatile.fetching.is_some() && 0 < it.volatile.held_rounds)
        })
        .describe(
            "served settings, 4 correct replicas; one that lags gets the first of two long \
             pages; the second, and two long batches, wait for the recovery",
        )
}

pub(super) fn worlds() -> Vec<Check> {
    vec![
        Check::holds(|| batches("served-long-batches", None)),
        Check::holds(|| pages("served-long-pages")),
    ]
}

pub(super) fn bugs() -> Vec<Check> {
    vec![
        Check::violates(SENDS_VALID, || {
            batches("flight-unlimited", Some(Bug::FlightUnlimited))
                .describe("a primary orders batches whatever the size of those in flight")
        }),
        Check::violates(REPAIRS, || {
            batches("long-messages-repeated", Some(Bug::LongMessagesRepeated))
                .describe("a replica repeats long batches in each round of its timer")
        }),
    ]
}
