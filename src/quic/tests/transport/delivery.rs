//! Messages of all lengths, on lossy and slow links, and with a busy event loop.

use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use quorate_machine::NodeId;
use quorate_quic::Quic;
use quorate_udp::{Transport, Unsendable};

use crate::network::{FINGERPRINT, Node, cluster, relayed_pair, until};

fn random_message(length: usize) -> Vec<u8> {
    let mut message = vec![0; length];
    fastrand::Rng::new().fill(&mut message);
    message
}

/// Sends messages of these lengths, and requires that they arrive unchanged and in order. A starved
/// process may lose its session and the messages in it, so incomplete attempts are repeated.
fn assert_carries(sender: &Node, receiver: &Node, lengths: &[usize]) {
    until(|| {
        sender.reaches(receiver);
        let sent: Vec<_> = lengths.iter().copied().map(random_message).collect();
        for message in &sent {
            sender.send(receiver.id, message);
        }
        sender.reaches(receiver);
        let arrived = std::mem::take(&mut receiver.inbox().messages);
        // Short messages may be duplicated, so only the first arrival of each counts.
        let first_arrival = |sent| arrived.iter().position(|(_, message)| message == sent);
        let positions: Vec<_> = sent.iter().map(first_arrival).collect();
        assert!(positions.iter().flatten().is_sorted());
        positions.iter().all(Option::is_some)
    });
}

#[test]
fn messages_from_empty_to_the_limit_arrive_in_order_in_both_directions() {
    let [first, second] = cluster().map(|options| Node::start(&options));
    let mut lengths = vec![0, 70_000, 1, Quic::MESSAGE_BYTES_MAX];
    lengths.extend((1150..1210).chain(4085..4100));
    first.reaches(&second);
    assert_carries(&first, &second, &lengths);
    assert_carries(&second, &first, &lengths);
}

#[test]
fn long_messages_arrive_in_order_although_packets_are_lost_repeated_and_reordered() {
    let (options, relay) = relayed_pair();
    let mut random = fastrand::Rng::with_seed(1);
    let mut held = Vec::new();
    relay.set(move |packet| match random.u8(..20) {
        0 => Vec::new(),
        1 => vec![packet.clone(), packet],
        2 => vec![std::mem::replace(&mut held, packet)],
        _ => vec![packet],
    });
    let [first, second] = options.each_ref().map(Node::start);
    assert_carries(&first, &second, &[300_000, 20, 70_000, 30, 5000, 40]);
}

#[test]
fn short_messages_share_packets() {
    let (options, relay) = relayed_pair();
    let [first, second] = options.each_ref().map(Node::start);
    until(|| {
        first.reaches(&second);
        let before = relay.packets_of(&options[0]).len();
        first.run(|quic| (0..200).for_each(|byte| quic.send(NodeId(1), &[byte; 200]).unwrap()));
        first.reaches(&second);
        let packets = relay.packets_of(&options[0]).len() - before;
        second.count(first.id, &[199; 200]) > 0 && packets < 60
    });
}

#[test]
fn a_message_that_can_never_be_sent_is_an_error() {
    let [options, _] = cluster();
    let mut quic = Quic::bind(&options, FINGERPRINT).unwrap();
    let too_long = quic.send(NodeId(1), &vec![0; Quic::MESSAGE_BYTES_MAX + 1]);
    assert!(matches!(too_long, Err(Unsendable::TooLong(_))));
    assert_eq!(quic.send(NodeId(2), b""), Err(Unsendable::UnknownPeer));
    quic.peers().remove(NodeId(1));
    assert_eq!(quic.send(NodeId(1), b""), Err(Unsendable::UnknownPeer));
}

#[test]
fn a_delivered_heartbeat_is_repeated_while_a_slow_message_arrives_and_later_ones_wait() {
    let (options, relay) = relayed_pair();
    let [first, second] = options.each_ref().map(Node::start);
    relay.set(|packet| {
        thread::sleep(Duration::from_micros(4 * packet.len() as u64));
        vec![packet]
    });
    until(|| {
        first.reaches(&second);
        let [earlier, long, later] = [20, 150_000, 20].map(random_message);
        for message in [&earlier, &long, &later] {
            first.send(second.id, message);
        }
        first.reaches(&second);
        let inbox = second.inbox();
        let arrived: Vec<_> = inbox.messages.iter().map(|(_, bytes)| bytes).collect();
        let Some(position) = arrived.iter().position(|message| **message == long) else {
            return false;
        };
        let before = &arrived[..position];
        assert!(!before.contains(&&later));
        before.iter().filter(|bytes| ***bytes == earlier).count() > 3
    });
}

#[test]
fn a_transfer_goes_on_while_the_event_loops_of_both_sides_are_busy() {
    let [first, second] = cluster().map(|options| Quic::bind(&options, FINGERPRINT));
    let mut sender = first.unwrap();
    let mut receiver = second.unwrap();
    let mut has_arrived = false;
    // The sender takes no turn at all. The receiver takes one a second, and flushes in none.
    until(|| {
        sender.send(NodeId(1), &random_message(500_000)).unwrap();
        thread::sleep(Duration::from_secs(1));
        receiver.receive(&mut |_| has_arrived = true).unwrap();
        has_arrived
    });
}

#[test]
fn messages_that_arrived_during_a_flush_end_the_next_wait() {
    let [first, second] = cluster().map(|options| Node::start(&options));
    first.reaches(&second);
    let (resume, resumed) = mpsc::channel::<()>();
    second.run(move |_| _ = resumed.recv());
    let start = Instant::now();
    until(|| {
        first.send(second.id, b"during");
        start.elapsed() > Duration::from_millis(300)
    });
    thread::sleep(Duration::from_millis(200));
    drop(resume);
    until(|| second.count(first.id, b"during") > 0);
}
