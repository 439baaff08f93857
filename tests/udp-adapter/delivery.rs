//! The order, the loss and the limits of messages.

use std::collections::BTreeSet;

use quorate_machine::NodeId;
use quorate_runtime::net::Class;
use quorate_runtime::net::{MESSAGE_BYTES_MAX, is_plain};

use crate::network::{Link, Network, SECOND, ms, text};

/// The longest text that fits in a message. Its length prefix takes four bytes.
const TEXT_BYTES_MAX: usize = MESSAGE_BYTES_MAX - 4;
/// A link of 1 Mbit/s.
const SLOW: Link = Link {
    bytes_per_second: 125_000,
    ..Link::GOOD
};

const HEARTBEAT: Class = Class {
    is_heartbeat: true,
    revision: 0,
};

#[test]
fn long_messages_up_to_the_limit_arrive_in_order_under_loss() {
    let mut network = Network::pair(1);
    network.link.lost_percent = 5;
    network.link.jitter = ms(1);
    // Together they exceed both the receive window and the number of streams.
    let lengths = [1200, TEXT_BYTES_MAX, 10, 70_000, TEXT_BYTES_MAX];
    let lengths = lengths.into_iter().chain([1300, 20].repeat(300));
    let sent: Vec<_> = (0..).zip(lengths).map(|(i, it)| text(i, it)).collect();
    for message in &sent {
        network.send(0, 1, message);
    }
    network.run(60 * SECOND);
    let received = network.messages();
    assert_eq!(received.len(), sent.len());
    assert!(received == sent);
}

#[test]
fn long_messages_fill_a_link_in_both_directions() {
    let mut network = Network::pair(1);
    for seed in 0..2 {
        network.send(0, 1, &text(seed, TEXT_BYTES_MAX));
        network.send(1, 0, &text(seed, TEXT_BYTES_MAX));
    }
    // The link needs 0.84 s for the bytes alone.
    network.run(ms(1200));
    assert_eq!(network.deliveries.len(), 4);
}

#[test]
fn messages_of_every_length_around_a_datagram_arrive() {
    let mut without_keys = Network::new(2, 1);
    without_keys.start_without_keys(0);
    without_keys.start_without_keys(1);
    for mut network in [Network::pair(1), without_keys] {
        for length in (0..3).chain(1100..1250) {
            network.send(0, 1, &text(1, length));
            network.run(ms(60));
            assert_eq!(network.messages(), [text(1, length)]);
        }
        network.send(0, 1, &"compresses ".repeat(300));
        network.run(ms(60));
        assert_eq!(network.messages(), ["compresses ".repeat(300)]);
    }
}

#[test]
fn messages_beyond_the_limits_are_lost_and_counted() {
    let mut network = Network::pair(1);
    network.send(0, 1, &"a".repeat(TEXT_BYTES_MAX + 1));
    network.send(0, 9, "to nobody");
    // Six of them fit in the 32 MiB that may wait.
    for seed in 0..8 {
        network.send(0, 1, &text(seed, TEXT_BYTES_MAX));
    }
    let counters = &network.node(0).counters;
    assert_eq!(counters.messages_unsendable, 1);
    assert_eq!(counters.messages_unaddressed, 1);
    assert_eq!(counters.messages_lost, 2);
}

#[test]
fn short_messages_are_not_retransmitted() {
    let mut network = Network::pair(1);
    network.link.lost_percent = 100;
    network.send(0, 1, "lost");
    network.run(ms(1));
    network.link = Link::GOOD;
    network.run(5 * SECOND);
    network.assert_carries(0, 1);
}

#[test]
fn messages_that_wait_for_a_session_arrive_in_order() {
    let mut network = Network::new(2, 1);
    network.start_with_keys(0);
    let sent: Vec<_> = (0..100).map(|it| text(it, 30)).collect();
    for message in &sent {
        network.send(0, 1, message);
    }
    network.run(2 * SECOND);
    network.start_with_keys(1);
    network.run(SECOND + ms(200));
    assert_eq!(network.messages(), sent);
}

#[test]
fn short_messages_share_plain_datagrams_without_keys() {
    let mut network = Network::new(2, 1);
    network.start_without_keys(0);
    network.start_without_keys(1);
    let mut sent: Vec<_> = (0..40).map(|it| text(it, 20)).collect();
    sent.insert(20, text(99, 700));
    for message in &sent {
        network.send(0, 1, message);
    }
    network.run(SECOND);
    assert_eq!(network.messages(), sent);
    assert_eq!(network.node(0).counters.messages_out, 41);
    assert_eq!(network.packets.len(), 3);
    assert!(network.packets.iter().all(|it| is_plain(&it.bytes)));
}

#[test]
fn a_delivered_heartbeat_passes_a_slow_queue_and_later_ones_do_not() {
    let mut network = Network::pair(1);
    network.link = SLOW;
    let long = text(1, 500_000);
    network.node(0).send_as(NodeId(1), &"before", HEARTBEAT);
    network.send(0, 1, &long);
    for _ in 0..120 {
        network.run(ms(50));
        network.node(0).send_as(NodeId(1), &"after", HEARTBEAT);
    }
    let deliveries = &network.deliveries;
    let position = deliveries.iter().position(|it| it.message == long).unwrap();
    let (early, late) = deliveries.split_at(position + 1);
    assert!(4 * SECOND < early[position].at);
    assert!(early[..position].iter().all(|it| it.message == "before"));
    assert!(late.iter().any(|it| it.message == "after"));
    let gaps = early.windows(2).map(|it| it[1].at.saturating_sub(it[0].at));
    let longest = gaps.max().unwrap();
    assert!(longest < ms(250), "{longest:?}");
}

#[test]
fn repetitions_of_a_long_message_are_dropped_for_a_while() {
    let mut network = Network::pair(1);
    network.link = SLOW;
    let long = text(1, 100_000);
    for _ in 0..15 {
        network.send(0, 1, &long);
        network.run(ms(100));
    }
    network.run(5 * SECOND);
    assert_eq!(network.messages().len(), 1);
    assert_eq!(network.node(0).counters.messages_lost, 14);
    network.send(0, 1, &long);
    network.run(2 * SECOND);
    assert_eq!(network.messages().len(), 1);
}

#[test]
fn the_same_seed_gives_the_same_lengths_and_times() {
    let trace = |seed| {
        let mut network = Network::pair(seed);
        network.link.lost_percent = 10;
        network.link.jitter = ms(3);
        for round in 0..40 {
            if round == 20 {
                network.start_with_keys(1);
            }
            let length = network.rng.usize(..8000);
            network.send(round % 2, 1 - round % 2, &text(round, length));
            network.run(ms(100));
        }
        let packets = network.packets.iter();
        let shapes = packets.map(|it| (it.sent_at, it.from, it.bytes.len()));
        shapes.collect::<Vec<_>>()
    };
    let traces: BTreeSet<_> = [1, 1, 1, 2, 2, 2, 3, 3, 3].map(trace).into();
    assert_eq!(traces.len(), 3);
}

#[test]
fn of_a_burst_of_short_messages_the_oldest_are_lost() {
    let mut network = Network::pair(1);
    for seed in 0..3000 {
        network.send(0, 1, &text(seed, 1000));
    }
    network.run(SECOND);
    let received = network.messages();
    assert!((500..1100).contains(&received.len()), "{}", received.len());
    assert_eq!(received.last(), Some(&text(2999, 1000)));
    network.assert_carries(0, 1);
}

#[test]
fn a_session_opens_and_carries_over_a_long_round_trip() {
    for delay in [ms(150), ms(400), ms(700)] {
        let mut network = Network::new(2, 1);
        network.link.delay = delay;
        network.start_with_keys(0);
        network.start_with_keys(1);
        network.send(0, 1, &text(0, 300_000));
        network.send(1, 0, &text(1, 300_000));
        network.run(30 * delay);
        assert_eq!(network.messages().len(), 2, "{delay:?}");
    }
}
