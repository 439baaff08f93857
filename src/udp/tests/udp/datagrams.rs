//! The plain transport, on real sockets.

use std::net::UdpSocket;

use quorate_machine::NodeId;
use quorate_udp::{Options, Received, Transport, Udp, Unsendable};
use tempfile::TempDir;

use crate::scripted_machine::{Action, Event, deployment, reply, send};
use crate::{PATIENCE, cluster};

const FINGERPRINT: u32 = 0x0403_0201;

fn two_nodes() -> Vec<Options> {
    cluster(2, "unused".as_ref())
}

/// Waits for `count` messages or reasons for a drop.
fn receive(udp: &mut Udp, count: usize) -> Vec<Result<Vec<u8>, &'static str>> {
    let mut all = Vec::new();
    while all.len() < count {
        udp.wait(Some(PATIENCE)).unwrap();
        let mut deliver = |received: Received<'_>| match received {
            Received::Message(_, bytes) => all.push(Ok(bytes.to_vec())),
            Received::Dropped(_, reason) => all.push(Err(reason)),
            Received::Unsent { error, .. } => panic!("{error}"),
        };
        udp.receive(&mut deliver).unwrap();
    }
    all
}

/// The datagram in which n0 sends "hi" and an empty message to n1.
fn valid_datagram() -> Vec<u8> {
    let options = two_nodes();
    let receiver = UdpSocket::bind(options[0].peers[&NodeId(1)]).unwrap();
    let mut sender = Udp::bind(&options[0], FINGERPRINT).unwrap();
    sender.send(NodeId(1), b"hi").unwrap();
    sender.send(NodeId(1), b"").unwrap();
    sender.flush();
    let mut buffer = [0; 100];
    let length = receiver.recv(&mut buffer).unwrap();
    buffer[..length].to_vec()
}

#[test]
fn the_format_is_stable() {
    let rest = b"\x01\x02\x03\x04\0\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02\0hi\0\0";
    let checksum = crc32fast::hash(rest).to_le_bytes();
    assert_eq!(valid_datagram(), [&checksum[..], rest].concat());
}

#[test]
fn messages_of_every_permitted_length_arrive_in_order() {
    let options = two_nodes();
    let [mut sender, mut receiver] = [0, 1].map(|id| Udp::bind(&options[id], 1).unwrap());
    let messages = [0, 1, 1370, 1, 1374, 1375, 9000, 65_000, 2].map(|length| vec![7; length]);
    for message in &messages {
        sender.send(NodeId(1), message).unwrap();
    }
    sender.flush();
    assert_eq!(receive(&mut receiver, messages.len()), messages.map(Ok));

    let too_long = sender.send(NodeId(1), &vec![7; 65_001]).unwrap_err();
    assert!(too_long.to_string().contains("QUIC"));
    assert_eq!(sender.send(NodeId(2), b""), Err(Unsendable::UnknownPeer));
}

#[test]
fn each_bad_datagram_is_dropped_for_its_reason() {
    let options = two_nodes();
    let mut receiver = Udp::bind(&options[1], FINGERPRINT).unwrap();
    let stranger = UdpSocket::bind("127.0.0.1:0").unwrap();
    let mut verdict = |datagram: &[u8]| {
        stranger
            .send_to(datagram, options[1].peers[&NodeId(1)])
            .unwrap();
        receive(&mut receiver, 1).remove(0)
    };
    let valid = valid_datagram();
    assert_eq!(verdict(&valid), Ok(b"hi".to_vec()));

    for place in 0..valid.len() {
        let mut damaged = valid.clone();
        damaged[place] ^= 1;
        assert!(verdict(&damaged).unwrap_err().contains("damaged"));
        assert!(verdict(&valid[..place]).unwrap_err().contains("damaged"));
    }
    for (place, value, reason) in [
        (4, 9, "another cluster"),
        (8, 1, "not among the peers"),
        (8, 9, "not among the peers"),
        (16, 0, "another node"),
        (24, 200, "damaged"),
    ] {
        let mut edited = valid.clone();
        edited[place] = value;
        let checksum = crc32fast::hash(&edited[4..]);
        edited[..4].copy_from_slice(&checksum.to_le_bytes());
        assert!(verdict(&edited).unwrap_err().contains(reason), "{reason}");
    }
}

#[test]
fn a_node_counts_what_it_drops_and_goes_on() {
    let folder = TempDir::new().unwrap();
    let options = cluster(2, folder.path());
    let [n0, n1] = [0, 1].map(|id| {
        deployment().bootstrap(&options[id]).unwrap();
        deployment().start(&options[id], Udp::bind).unwrap()
    });
    let events = n1.events().unwrap();
    // This also makes sure that the subscription has begun.
    n1.call(vec![reply()]).wait().unwrap();
    events.recv_timeout(PATIENCE).unwrap();

    let stranger = UdpSocket::bind("127.0.0.1:0").unwrap();
    stranger
        .send_to(b"noise", options[1].peers[&NodeId(1)])
        .unwrap();
    let long = "x".repeat(70_000);
    let actions = vec![
        send(1, &long),
        send(9, "lost"),
        send(1, "fits"),
        Action::Store(1),
    ];
    drop(n0.call(actions));

    let event = events.recv_timeout(PATIENCE).unwrap();
    assert!(matches!(event, Event::Received(NodeId(0), _)));
    let [sender, receiver] = [n0, n1].map(|node| node.inspect(|_, counts| counts).wait().unwrap());
    assert_eq!(sender.messages_unsendable, 2);
    assert_eq!(sender.messages_sent, 1);
    assert_eq!(receiver.datagrams_dropped, 1);
}
