//! Restarts, moves and partitions.

use std::net::{Ipv6Addr, UdpSocket};
use std::time::Duration;

use quorate_machine::NodeId;

use crate::network::{Node, cluster, free_address, relayed_pair, until};

#[test]
fn a_node_answers_a_peer_whose_address_it_was_never_given() {
    let (options, _relay) = relayed_pair();
    let [first, second] = options.each_ref().map(Node::start);
    first.reaches(&second);
    second.reaches(&first);
}

#[test]
fn two_nodes_that_dial_at_once_reach_each_other() {
    for _ in 0..5 {
        let [first, second] = cluster().map(|options| Node::start(&options));
        first.send(second.id, b"hello");
        second.send(first.id, b"hello");
        first.reaches(&second);
        second.reaches(&first);
    }
}

#[test]
fn either_side_is_reached_again_after_it_was_killed_although_it_sends_nothing() {
    let (options, relay) = relayed_pair();
    let [first, second] = options.each_ref().map(Node::start);
    first.reaches(&second);
    relay.kill(second);
    let second = Node::start(&options[1]);
    first.reaches(&second);
    relay.kill(first);
    let first = Node::start(&options[0]);
    second.reaches(&first);
}

#[test]
fn a_node_that_restarts_at_an_unknown_address_is_reached_there() {
    let (mut options, relay) = relayed_pair();
    let [first, second] = options.each_ref().map(Node::start);
    first.reaches(&second);
    relay.kill(second);
    options[1].listen = Some(free_address());
    let address = options[0].listen_address().unwrap();
    options[1].peers.insert(first.id, address);
    let moved = Node::start(&options[1]);
    moved.reaches(&first);
    first.reaches(&moved);
}

#[test]
fn a_wrong_new_address_does_not_hide_the_one_that_was_proved() {
    let (options, relay) = relayed_pair();
    let [first, second] = options.each_ref().map(Node::start);
    first.reaches(&second);
    let key = options[1].keys.as_ref().unwrap().secret.public();
    first.peers.insert(second.id, free_address(), key);
    relay.kill(second);
    first.reaches(&Node::start(&options[1]));
}

/// QUIC's own retransmissions back off, so after a long partition they would come too late.
#[test]
fn new_handshakes_begin_throughout_a_partition_and_one_succeeds_when_it_heals() {
    let (options, relay) = relayed_pair();
    let [first, second] = options.each_ref().map(Node::start);
    first.reaches(&second);
    relay.partition();
    until(|| {
        first.send(second.id, b"lost");
        second.send(first.id, b"lost");
        // The first packet of a handshake has a long header, whose connection id begins at byte 6.
        let packets = relay.packets_of(&options[0]);
        let openings = packets.iter().filter(|packet| packet[0] & 0x80 != 0);
        let mut ids: Vec<_> = openings.map(|packet| &packet[6..14]).collect();
        ids.sort_unstable();
        ids.dedup();
        ids.len() > 10
    });
    relay.heal();
    first.reaches(&second);
    second.reaches(&first);
}

#[test]
fn a_session_opens_although_a_round_trip_takes_longer_than_the_interval_between_dials() {
    let (options, relay) = relayed_pair();
    relay.delay(Duration::from_millis(300));
    let [first, second] = options.each_ref().map(Node::start);
    first.reaches(&second);
}

#[test]
fn a_node_on_a_socket_for_ipv6_reaches_an_ipv4_address() {
    if UdpSocket::bind("[::1]:0").is_err() {
        return; // This host has no IPv6.
    }
    let [mut first, mut second] = cluster();
    let loopback: Ipv6Addr = "::ffff:127.0.0.1".parse().unwrap();
    first.listen = Some((loopback, 0).into());
    second.peers.remove(&NodeId(0));
    Node::start(&first).reaches(&Node::start(&second));
}
