//! Datagrams from n1 into the transports of n0, over a loopback socket.

use std::convert::Infallible;
use std::io;
use std::net::UdpSocket;
use std::time::Duration;

use quorate_machine::encoding::{decode, encode};
use quorate_machine::{Input, NodeId, NodeSet, Output, boot, step};
use quorate_protocols::consensus::raft::{Message, Raft, Timer};
use quorate_quic::Quic;
use quorate_udp::{Keys, Options, Received, SecretKey, Transport, Udp};
use quorate_workspace_tests::fuzz::{Case, Outcome};

const RECEIVER: NodeId = NodeId(0);
const SENDER: NodeId = NodeId(1);
const FINGERPRINT: u32 = 7;
/// The length of the checksum with which a plain datagram begins.
const CHECKSUM_BYTES: usize = 4;

type Bind<T> = fn(&Options, u32) -> io::Result<T>;

/// Three cases: plain datagrams; their contents, which get a valid checksum so that they reach the
/// parser and the decoder of Raft's messages; and the first packets of QUIC handshakes.
pub(crate) fn cases() -> Vec<Case> {
    let messages = election();
    let mut datagrams: Vec<_> = messages
        .chunks(1)
        .map(|alone| first_datagram(Udp::bind, alone))
        .collect();
    datagrams.push(first_datagram(Udp::bind, &messages));

    let contents = Case {
        name: "udp-contents".into(),
        seeds: datagrams
            .iter()
            .map(|datagram| datagram[CHECKSUM_BYTES..].to_vec())
            .collect(),
        is_sealed: false,
        run: Box::new(|input| {
            let datagram = [&crc32fast::hash(input).to_le_bytes(), input].concat();
            let messages = deliver(Udp::bind, &datagram).unwrap_or_default();
            let decoded = messages.iter().flat_map(|bytes| decode::<Message>(bytes));
            Outcome::accepted_if(decoded.count() > 0)
        }),
    };
    let plain = Case {
        name: "udp-datagrams".into(),
        seeds: datagrams.clone(),
        is_sealed: true,
        run: Box::new(move |input| match deliver(Udp::bind, input) {
            None => Outcome::Refused,
            Some(_) if datagrams.iter().any(|seed| seed == input) => Outcome::Accepted,
            Some(_) => Outcome::Forged,
        }),
    };
    let handshakes = Case {
        name: "quic-handshakes".into(),
        seeds: vec![first_datagram(Quic::bind, &messages)],
        is_sealed: true,
        run: Box::new(|input| {
            let messages = deliver(Quic::bind, input);
            let is_empty = messages.as_ref().is_none_or(Vec::is_empty);
            assert!(is_empty, "a message needs a session");
            Outcome::accepted_if(messages.is_some())
        }),
    };
    vec![contents, plain, handshakes]
}

fn socket() -> UdpSocket {
    UdpSocket::bind("127.0.0.1:0").unwrap()
}

/// The options of `node`, at a free address. The keys are fixed, so that a corpus stays valid.
fn options(node: NodeId, other: &UdpSocket) -> Options {
    let secret = |node: NodeId| format!("{:064}", node.0).parse::<SecretKey>().unwrap();
    let mut options = Options::new(node, [other.local_addr().unwrap(); 2], "unused");
    options.peers.insert(node, socket().local_addr().unwrap());
    options.keys = Some(Keys {
        secret: secret(node),
        public: [RECEIVER, SENDER]
            .map(|id| (id, secret(id).public()))
            .into(),
    });
    options
}

/// The first datagram that a transport sends for these messages.
fn first_datagram<T: Transport>(bind: Bind<T>, messages: &[Vec<u8>]) -> Vec<u8> {
    let receiver = socket();
    let mut transport = bind(&options(SENDER, &receiver), FINGERPRINT).unwrap();
    for message in messages {
        transport.send(RECEIVER, message).unwrap();
    }
    transport.flush();
    let mut buffer = vec![0; 1 << 16];
    let length = receiver.recv(&mut buffer).unwrap();
    buffer[..length].to_vec()
}

/// Sends a datagram to a new transport. Returns its messages, or `None` if it was dropped.
fn deliver<T: Transport>(bind: Bind<T>, datagram: &[u8]) -> Option<Vec<Vec<u8>>> {
    let sender = socket();
    let marker = socket();
    let marker_address = marker.local_addr().unwrap();
    // Another process may take the free address first.
    let (mut transport, address) = std::iter::repeat_with(|| options(RECEIVER, &sender))
        .take(10)
        .find_map(|options| Some((bind(&options, FINGERPRINT).ok()?, options.peers[&RECEIVER])))
        .unwrap();
    // This fails if the input is too long for a datagram.
    sender.send_to(datagram, address).ok()?;
    // The drop of a second datagram shows that the first has been handled.
    marker.send_to(b"end", address).unwrap();

    let mut messages = Vec::new();
    let mut is_dropped = false;
    let mut has_ended = false;
    while !has_ended {
        transport.wait(Some(Duration::from_millis(10))).unwrap();
        let mut note = |received: Received<'_>| match received {
            Received::Message(_, message) => messages.push(message.to_vec()),
            Received::Dropped(source, _) if source == marker_address => has_ended = true,
            Received::Dropped(..) => is_dropped = true,
        };
        transport.receive(&mut note).unwrap();
        transport.flush();
    }
    (!is_dropped).then_some(messages)
}

/// The encoded messages with which two nodes of Raft elect a leader and commit its first entry.
fn election() -> Vec<Vec<u8>> {
    let machines = [RECEIVER, SENDER].map(|id| <Raft>::new(id, NodeSet::first(2), 100));
    let mut states = machines
        .each_ref()
        .map(|raft| boot(raft, <_>::default()).state);
    let mut inputs = vec![(SENDER, Input::Timer(Timer::Election))];
    let mut messages = Vec::new();
    while let Some((from, input)) = inputs.pop() {
        let index = usize::from(from == SENDER);
        let next = step(&machines[index], states[index].clone(), input);
        states[index] = next.state;
        let Ok(outputs) = next.sealed.persist(|_| Ok::<(), Infallible>(()));
        for output in outputs {
            if let Output::Send { to, message } = output {
                messages.push(encode(&message).unwrap());
                inputs.push((to, Input::Message { from, message }));
            }
        }
    }
    messages
}
