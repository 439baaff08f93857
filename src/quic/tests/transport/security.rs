//! Strangers, wrong keys, revoked members, and recorded or changed packets.

use std::io::ErrorKind;
use std::net::{SocketAddr, UdpSocket};

use quorate_quic::Quic;
use quorate_udp::{Keys, Options, PublicKey, SecretKey};

use crate::network::{FINGERPRINT, Node, cluster, relayed_pair, socket, until};

fn keys(options: &mut Options) -> &mut Keys {
    options.keys.as_mut().unwrap()
}

fn address(options: &Options) -> SocketAddr {
    options.listen_address().unwrap()
}

/// Gives a node a new key, of which no other node knows.
fn rekey(options: &mut Options) -> PublicKey {
    keys(options).secret = SecretKey::generate().unwrap();
    keys(options).secret.public()
}

fn has_answer(socket: &UdpSocket) -> bool {
    socket.set_nonblocking(true).unwrap();
    socket.recv(&mut [0; 2000]).is_ok()
}

#[test]
fn binding_without_keys_is_an_error_that_says_so() {
    let [mut options] = cluster();
    options.keys = None;
    let error = Quic::bind(&options, FINGERPRINT).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidInput);
    assert!(error.to_string().contains("needs keys"));
}

#[test]
fn an_impostor_can_neither_send_nor_receive() {
    let [mut impostor, member] = cluster();
    rekey(&mut impostor);
    let [impostor, member] = [&impostor, &member].map(Node::start);
    impostor.is_refused_by(&member, "keys");
    member.is_refused_by(&impostor, "keys");
}

/// An impostor whose tickets the member accepts, so that only the handshake can expose it. A key
/// and its negation have the same X25519 key, and so give the same tickets.
fn impostor_with_tickets_and_member() -> [Node; 2] {
    let [mut impostor, mut member] = cluster();
    let mut bytes = keys(&mut impostor).secret.public().0.to_bytes();
    bytes[31] ^= 0x80;
    let negated = PublicKey(bytes.as_slice().try_into().unwrap());
    keys(&mut member).public.insert(impostor.node, negated);
    [&impostor, &member].map(Node::start)
}

#[test]
fn a_node_that_dials_must_prove_its_key_although_it_has_a_ticket() {
    let [impostor, member] = impostor_with_tickets_and_member();
    impostor.is_refused_by(&member, "keys");
}

#[test]
fn a_node_that_is_dialled_must_prove_its_key() {
    let [impostor, member] = impostor_with_tickets_and_member();
    until(|| {
        member.send(impostor.id, b"secret");
        member.has_dropped("keys")
    });
    assert!(impostor.inbox().messages.is_empty());
}

#[test]
fn another_fingerprint_is_refused_with_a_reason() {
    let [first, second] = cluster();
    let other = Node::with_fingerprint(&first, FINGERPRINT + 1);
    other.is_refused_by(&Node::start(&second), "another cluster");
}

#[test]
fn a_node_at_the_address_of_another_is_not_mistaken_for_it() {
    let [mut first, second, third] = cluster();
    first.peers.insert(second.node, address(&third));
    let [first, third] = [&first, &third].map(Node::start);
    until(|| {
        first.send(second.node, b"for the second");
        third.has_dropped("another node")
    });
    assert!(third.inbox().messages.is_empty());
}

#[test]
fn a_member_is_heard_only_between_its_insertion_and_its_removal() {
    let [mut joining, mut member] = cluster();
    let key = keys(&mut joining).secret.public();
    keys(&mut member).public.remove(&joining.node);
    member.peers.remove(&joining.node);
    let [joiner, member] = [&joining, &member].map(Node::start);
    until(|| {
        joiner.send(member.id, b"early");
        member.has_dropped("not among the peers")
    });
    assert!(member.inbox().messages.is_empty());

    member.peers.insert(joiner.id, address(&joining), key);
    member.reaches(&joiner);
    joiner.reaches(&member);

    member.peers.remove(joiner.id);
    member.inbox().reasons.clear();
    joiner.is_refused_by(&member, "not among the peers");
}

#[test]
fn a_new_key_ends_the_sessions_under_the_old_one() {
    let mut options = cluster::<2>();
    let [old, member] = options.each_ref().map(Node::start);
    old.reaches(&member);
    let key = rekey(&mut options[0]);
    member.peers.insert(old.id, address(&options[0]), key);
    old.is_refused_by(&member, "keys");
    drop(old);
    Node::start(&options[0]).reaches(&member);
}

#[test]
fn no_plaintext_is_on_the_wire() {
    let (options, relay) = relayed_pair();
    let [first, second] = options.each_ref().map(Node::start);
    let text = b"a confidential value";
    until(|| {
        first.send(second.id, text);
        second.count(first.id, text) > 0
    });
    let wire = relay.packets_of(&options[0]).concat();
    assert!(!wire.windows(text.len()).any(|window| window == text));
}

#[test]
fn changed_copies_of_all_packets_deliver_nothing_and_do_no_harm() {
    let (options, relay) = relayed_pair();
    let mut random = fastrand::Rng::with_seed(1);
    relay.set(move |packet| {
        let mut flipped = packet.clone();
        flipped[random.usize(..packet.len())] ^= 1 << random.u8(..8);
        let mut other_header = packet.clone();
        other_header[random.usize(..packet.len().min(64))] = random.u8(..);
        let truncated = packet[..random.usize(..packet.len())].to_vec();
        vec![flipped, other_header, truncated, packet]
    });
    for _ in 0..10 {
        let [first, second] = options.each_ref().map(Node::start);
        let message = [7; 3000];
        until(|| {
            first.send(second.id, &message);
            second.count(first.id, &message) > 0
        });
        let inbox = second.inbox();
        assert!(inbox.messages.iter().all(|(_, bytes)| *bytes == message));
    }
}

#[test]
fn garbage_gets_no_answer() {
    let options = cluster::<2>();
    let [first, second] = options.each_ref().map(Node::start);
    let stranger = socket();
    stranger.connect(address(&options[1])).unwrap();
    let mut random = fastrand::Rng::with_seed(1);
    for length in (0..40).chain([1200; 40]).chain([9000]) {
        let mut packet = vec![0; length];
        random.fill(&mut packet);
        stranger.send(&packet).unwrap();
    }
    until(|| second.has_dropped("damaged"));
    assert!(second.inbox().messages.is_empty());
    first.reaches(&second);
    assert!(!has_answer(&stranger));
}

#[test]
fn replayed_packets_deliver_nothing_and_end_no_session_even_after_a_restart() {
    let (options, relay) = relayed_pair();
    for _ in 0..3 {
        let [first, second] = options.each_ref().map(Node::start);
        first.reaches(&second);
    }
    let recorded = relay.packets_of(&options[0]);
    let attacker = socket();
    let replay = || {
        for packet in &recorded {
            attacker.send_to(packet, address(&options[1])).unwrap();
        }
    };

    // The restarted node has forgotten which tickets are void, and the member still gets through.
    let [first, second] = options.each_ref().map(Node::start);
    let message = [1; 1000];
    until(|| {
        replay();
        first.send(second.id, &message);
        second.count(first.id, &message) > 0
    });

    // A session that was ended would show as a new handshake, which has a long header. A starved
    // process may begin one by itself, so one quiet attempt is enough.
    let handshake_packets = || {
        let packets = relay.packets_of(&options[0]);
        packets.iter().filter(|bytes| bytes[0] & 0x80 != 0).count()
    };
    until(|| {
        let before = handshake_packets();
        replay();
        let count = second.count(first.id, &message);
        until(|| {
            first.send(second.id, &message);
            second.count(first.id, &message) > count
        });
        handshake_packets() == before
    });
    let inbox = second.inbox();
    assert!(inbox.messages.iter().all(|(_, bytes)| *bytes == message));
}
