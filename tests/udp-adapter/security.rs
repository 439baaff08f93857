//! Wrong settings, and an attacker who sees, changes, repeats and forges datagrams.

use quorate_machine::NodeId;
use quorate_runtime::Identity;
use quorate_runtime::net::{DATAGRAM_BYTES_MAX, Refusal, Transport, Wire};

use crate::network::{Network, SECOND, identity, ms, secret, text};
use crate::plain::Plain as _;
use crate::wire::mutated;

/// The handshakes per second that a member answers for one other member.
const ANSWERS_PER_SECOND_MAX: u64 = 16;

/// Runs `impostor` at the address of n0 beside n1, which has keys. No message may pass either way.
#[track_caller]
fn assert_refused(refusal: Refusal, impostor: impl Fn(&mut Network) -> Transport) {
    for (from, to) in [(0, 1), (1, 0)] {
        let mut network = Network::new(3, 1);
        let node = impostor(&mut network);
        network.start(0, node);
        network.start_with_keys(1);
        for length in [10, 2000] {
            network.send(from, to, &text(1, length));
            network.run(2 * SECOND);
        }
        assert_eq!(network.messages(), [""; 0]);
        assert_eq!(network.node(1).connected(), 0);
        let refusals = network.refusals(1);
        assert!(from == 1 || refusals.contains(&refusal), "{refusals:?}");
    }
}

#[test]
fn only_the_owner_of_a_members_key_has_a_session() {
    // The key of another member, and that of a stranger.
    for owner in [2, 9] {
        assert_refused(Refusal::WrongKey, |network| {
            network.transport_with_key(&identity(0), secret(owner))
        });
    }
    assert_refused(Refusal::UnknownSender, |network| {
        network.transport_with_key(&identity(9), secret(9))
    });
}

#[test]
fn another_cluster_or_other_parameters_have_no_session() {
    let refused = |refusal, change: fn(&mut Identity)| {
        let mut other = identity(0);
        change(&mut other);
        assert_refused(refusal, |it| it.transport_with_key(&other, secret(0)));
    };
    refused(Refusal::WrongCluster, |it| it.cluster = 8);
    refused(Refusal::WrongParameters, |it| it.parameters_digest += 1);
    refused(Refusal::WrongVersion, |it| it.revisions = 1..=2);
}

#[test]
fn members_with_and_without_keys_refuse_each_other() {
    assert_refused(Refusal::Unprotected, |it| it.transport(&identity(0)));
    let mut network = Network::new(2, 1);
    network.start_with_keys(0);
    network.start_without_keys(1);
    network.send(0, 1, "hello");
    network.run(SECOND);
    assert!(network.refusals(1).contains(&Refusal::Protected));
}

#[test]
fn a_new_key_of_a_member_ends_the_sessions_under_the_old_one() {
    let mut network = Network::pair(1);
    let addresses = [0, 1].map(|id| (NodeId(id), crate::network::address(id)));
    let keys = [
        (NodeId(0), secret(9).public()),
        (NodeId(1), secret(1).public()),
    ];
    network.node(1).set_members(&addresses.into(), &keys.into());
    for _ in 0..10 {
        network.send(0, 1, "under the old key");
        network.run(ms(200));
    }
    assert_eq!(network.messages(), [""; 0]);
    let node = network.transport_with_key(&identity(0), secret(9));
    network.start(0, node);
    network.assert_carries(0, 1);
}

/// The first packets of handshakes with n1, by as many processes that claim to be `id` and have the
/// key of `owner`.
fn openings(id: u64, owner: u64, count: u64) -> Vec<Vec<u8>> {
    let opening = |seed| {
        let mut attacker = Network::new(3, 100 + seed);
        let node = attacker.transport_with_key(&identity(id), secret(owner));
        attacker.start(id, node);
        attacker.intercept(id, 1, "").remove(0)
    };
    (0..count).map(opening).collect()
}

#[test]
fn a_stranger_gets_no_answer_and_leaves_no_state() {
    let mut network = Network::new(3, 1);
    network.start_with_keys(1);
    let [opening] = openings(0, 9, 1).try_into().unwrap();
    let mut unknown_version = opening.clone();
    unknown_version[4] = 9;
    let short_header = vec![0x47; 100];
    for (packet, refusal) in [
        (opening, Refusal::WrongKey),
        (unknown_version, Refusal::WrongMagic),
        (short_header, Refusal::NoSession),
    ] {
        // A member's address earns nothing.
        for from in [0, 9] {
            network.inject(from, 1, &packet);
        }
        assert_eq!(network.node(1).counters.dropped(refusal), 2);
    }
    assert_eq!(network.node(1).wakes_at(), None);

    network.start_without_keys(1);
    let plain = Wire::new(&identity(9)).seal(NodeId(1), &"hello");
    network.inject(9, 1, &plain.unwrap());
    assert_eq!(network.refusals(1), [Refusal::UnknownSender]);
    assert!(network.packets.is_empty() && network.deliveries.is_empty());
}

#[test]
fn no_flood_keeps_a_member_from_connecting_at_a_new_address() {
    let mut network = Network::new(3, 1);
    (0..3).for_each(|id| network.start_with_keys(id));
    network.assert_carries(0, 1);
    // A stranger and n2 pose as n0, n2 floods in its own name, and n0's old handshake is replayed.
    let mut flood = [openings(0, 9, 20), openings(0, 2, 20), openings(2, 2, 20)].concat();
    flood.push(network.packets[0].bytes.clone());
    network.stop(0);
    let moved = network.transport_with_key(&identity(0), secret(0));
    network.start(5, moved);
    for step in 0..10 {
        for (from, packet) in (100 * (step + 1)..).zip(&flood) {
            network.inject(from, 1, packet);
            network.inject(0, 1, packet);
        }
        if step == 1 {
            network.send(5, 1, "moved");
        }
        network.run(ms(3));
    }
    assert_eq!(network.messages(), ["moved"]);
}

#[test]
fn a_replayed_opening_is_not_answered_again() {
    let mut network = Network::pair(1);
    let opening = network.packets[0].bytes.clone();
    network.node(1).end_sessions(|_| true);
    network.run(ms(100));
    network.packets.clear();
    network.inject(9, 1, &opening);
    assert!(network.packets.is_empty());
}

/// Starts n0, and returns the first packets of 200 handshakes that it begins while n1 is down.
fn record_tickets(network: &mut Network) -> Vec<Vec<u8>> {
    network.start_with_keys(0);
    let record = |_| {
        network.node(0).end_sessions(|_| true);
        let opening = network.intercept(0, 1, "lost").pop().unwrap();
        network.node(0).end_sessions(|_| true);
        network.run(ms(10));
        opening
    };
    (0..200).map(record).collect()
}

#[test]
fn a_recorded_ticket_is_answered_at_most_once() {
    let mut network = Network::new(2, 1);
    let tickets = record_tickets(&mut network);
    network.start_with_keys(1);
    for expected in [tickets.len(), 0] {
        let is_answered = |ticket: &&Vec<u8>| {
            network.run(5 * SECOND);
            network.packets.clear();
            network.inject(9, 1, ticket);
            !network.packets.is_empty()
        };
        assert_eq!(tickets.iter().filter(is_answered).count(), expected);
    }
}

#[test]
fn recorded_tickets_do_not_shut_out_the_process_that_made_them_or_a_later_one() {
    for (has_moved, longest) in [(true, ms(50)), (false, 2 * SECOND)] {
        let mut network = Network::new(2, 1);
        let tickets = record_tickets(&mut network);
        network.start_with_keys(1);
        let mut at = 0;
        if has_moved {
            network.stop(0);
            let moved = network.transport_with_key(&identity(0), secret(0));
            at = 5;
            network.start(at, moved);
        }
        // The attacker takes each answer as soon as it is free, and wastes no ticket.
        let mut tickets = tickets.iter().peekable();
        let mut replay = |network: &mut Network| {
            let refused = |it: &mut Network| it.node(1).counters.dropped(Refusal::TooMany);
            let before = refused(network);
            while let Some(ticket) = tickets.peek() {
                network.inject(9, 1, ticket);
                if refused(network) > before {
                    break;
                }
                tickets.next();
            }
        };
        network.send(at, 1, "hello");
        let deadline = network.now + longest;
        while network.now < deadline {
            replay(&mut network);
            network.run(ms(2));
        }
        assert_eq!(network.messages(), ["hello"], "has_moved: {has_moved}");
    }
}

#[test]
fn recorded_tickets_do_not_displace_a_handshake_in_progress() {
    let mut network = Network::new(2, 1);
    let tickets = record_tickets(&mut network);
    (0..2).for_each(|id| network.start_with_keys(id));
    network.send(0, 1, "hello");
    network.run(ms(7));
    for ticket in &tickets {
        network.inject(9, 1, ticket);
    }
    network.run(ms(50));
    assert_eq!(network.messages(), ["hello"]);
}

#[test]
fn a_recorded_ticket_does_not_spend_the_one_that_was_sent_with_it_to_another_address() {
    let mut network = Network::new(2, 1);
    let tickets = record_tickets(&mut network);
    network.start_with_keys(1);
    for (number, is_answered) in [(2, true), (1, true), (0, false)] {
        network.packets.clear();
        network.inject(9, 1, &tickets[number]);
        assert_eq!(!network.packets.is_empty(), is_answered, "{number}");
    }
}

#[test]
fn the_datagrams_of_older_versions_are_refused_as_such() {
    let mut network = Network::pair(1);
    network.start_without_keys(0);
    let headers = [
        b"qrtm\x01",
        b"qrtm\x02",
        b"qrtm\x03",
        b"qrth\x01",
        b"qrts\x01",
    ];
    for to in [0, 1] {
        for header in headers {
            network.inject(1 - to, to, &[header.as_slice(), &[0; 100]].concat());
        }
        assert_eq!(network.node(to).counters.dropped(Refusal::WrongVersion), 5);
    }
}

#[test]
fn no_plaintext_is_on_the_wire() {
    let is_visible = |has_keys: bool| {
        let mut network = Network::new(2, 1);
        for id in 0..2 {
            if has_keys {
                network.start_with_keys(id);
            } else {
                network.start_without_keys(id);
            }
        }
        let long = text(1, 9000);
        for message in [&long[..16], &long, &long[..16]] {
            network.send(0, 1, message);
            network.run(ms(200));
        }
        assert_eq!(network.messages().len(), 3);
        let mut parts = network.packets.iter().flat_map(|it| it.bytes.windows(16));
        parts.any(|part| *part == long.as_bytes()[..16])
    };
    assert!(is_visible(false));
    assert!(!is_visible(true));
}

#[test]
fn a_changed_packet_is_dropped_and_does_no_harm() {
    let mut network = Network::pair(1);
    let [packet] = network.intercept(0, 1, "value").try_into().unwrap();
    let flipped = (0..8 * packet.len()).map(|bit| {
        let mut flipped = packet.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        flipped
    });
    let truncated = (0..packet.len()).map(|length| packet[..length].to_vec());
    let extended = [1, DATAGRAM_BYTES_MAX].map(|more| [packet.clone(), vec![0; more]].concat());
    let dropped = |network: &mut Network| -> u64 {
        let counters = &network.node(1).counters;
        Refusal::ALL.iter().map(|it| counters.dropped(*it)).sum()
    };
    for changed in flipped.chain(truncated).chain(extended) {
        let before = dropped(&mut network);
        network.inject(0, 1, &changed);
        assert_eq!(dropped(&mut network), before + 1, "{changed:?}");
    }
    // Reflected to its sender.
    network.inject(1, 0, &packet);
    network.run(ms(20));
    assert_eq!(network.messages(), [""; 0]);
    network.inject(0, 1, &packet);
    assert_eq!(network.messages(), ["value"]);
}

#[test]
fn replayed_packets_deliver_nothing_even_after_a_restart() {
    let mut network = Network::pair(1);
    network.send(0, 1, &text(1, 5000));
    network.run(SECOND);
    assert_eq!(network.messages().len(), 1);
    let recorded = network.packets.clone();
    let replay = |network: &mut Network| {
        for packet in &recorded {
            network.inject(packet.from, packet.to, &packet.bytes);
        }
        network.run(SECOND);
        assert_eq!(network.messages(), [""; 0]);
    };
    replay(&mut network);
    assert!(network.refusals(1).contains(&Refusal::Forged));
    network.assert_carries(0, 1);
    network.start_with_keys(1);
    replay(&mut network);
    network.assert_carries(1, 0);
    replay(&mut network);
    network.assert_carries(0, 1);
}

#[test]
fn a_members_flood_of_handshakes_gets_few_answers_and_disturbs_no_session() {
    let mut network = Network::pair(1);
    let openings = openings(0, 0, 100);
    network.run(SECOND);
    network.packets.clear();
    for opening in &openings {
        network.inject(0, 1, opening);
    }
    let refused = network.node(1).counters.dropped(Refusal::TooMany);
    assert_eq!(refused, 100 - ANSWERS_PER_SECOND_MAX);
    network.assert_carries(0, 1);
    network.assert_carries(1, 0);
    network.run(10 * SECOND);
    let answers = network.packets.iter().filter(|it| it.from == 1);
    let answered: usize = answers.map(|it| it.bytes.len()).sum();
    assert!(answered < openings.concat().len(), "{answered} bytes");
    network.assert_carries(0, 1);
}

#[test]
fn mutations_of_real_packets_are_safe() {
    for seed in 0..10 {
        let mut network = Network::pair(seed);
        let mut sent = Vec::new();
        for round in 0..40 {
            if round % 8 == 0 {
                network.start_with_keys(round / 8 % 2);
            }
            sent.push(text(round, network.rng.usize(20..3000)));
            network.send(round % 2, 1 - round % 2, sent.last().unwrap());
            // Short steps, so that mutations also reach handshakes that are under way.
            for _ in 0..10 {
                network.run(ms(3));
                let recent = network.packets.len().saturating_sub(8);
                for packet in network.packets.split_at(recent).1.to_owned() {
                    let bytes = mutated(&mut network.rng, &packet.bytes);
                    network.inject(packet.from, packet.to, &bytes);
                }
            }
        }
        for message in network.messages() {
            let position = sent.iter().position(|it| *it == message);
            sent.remove(position.expect("it was sent, and arrives once"));
        }
        for (from, to) in [(0, 1), (1, 0)] {
            let took = network.time_to_deliver(from, to, "still here");
            assert!(took < 2 * SECOND, "seed {seed}: {took:?}");
        }
    }
}
