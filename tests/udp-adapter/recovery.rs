//! Restarts, cuts, large clusters and lost journals.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use quorate_machine::NodeId;
use quorate_runtime::Start;
use quorate_runtime::net::{PEERS_MAX, Refusal};
use tempfile::TempDir;

use crate::network::{Link, Network, SECOND, identity, ms, secret, text, with_roster};

/// The interval between handshakes, and the time for a handshake and a message.
const RESUMES: Duration = ms(1300);

fn start_with_roster(network: &mut Network, id: u64, data: &Path, start: Start, has_keys: bool) {
    network.stop(id);
    let node = if has_keys {
        network.transport_with_key(&identity(id), secret(id))
    } else {
        network.transport(&identity(id))
    };
    network.start(id, with_roster(node, id, data, start));
}

/// Two members with new journals in the subdirectories `0` and `1`.
fn pair_with_rosters(has_keys: bool) -> (Network, TempDir) {
    let mut network = Network::new(2, 1);
    let directory = TempDir::new().unwrap();
    for id in 0..2 {
        let data = directory.path().join(id.to_string());
        start_with_roster(&mut network, id, &data, Start::Bootstrap, has_keys);
    }
    network.run(2 * SECOND);
    (network, directory)
}

#[test]
fn traffic_resumes_at_once_after_a_restart_of_either_side() {
    for restarted in [0, 1] {
        for (from, to) in [(0, 1), (1, 0)] {
            let mut network = Network::pair(1);
            for round in 0..3 {
                network.start_with_keys(restarted);
                let took = network.time_to_deliver(from, to, &text(round, 20));
                assert!(took < ms(300), "n{restarted}, n{from} to n{to}: {took:?}");
                network.run(ms(200));
            }
        }
    }
}

#[test]
fn traffic_resumes_within_about_a_second_after_a_cut_of_any_length() {
    for cut_ms in [
        100, 700, 1100, 2500, 4100, 9000, 17_000, 29_900, 31_000, 100_000,
    ] {
        for length in [20, 200_000] {
            for (from, to) in [(0, 1), (1, 0)] {
                let mut network = Network::pair(cut_ms);
                let message = text(1, length);
                // The cut falls in the middle of the long message.
                network.send(from, to, &message);
                network.run(ms(15));
                network.link.lost_percent = 100;
                for _ in 0..cut_ms / 100 {
                    network.send(from, to, &message);
                    network.run(ms(100));
                }
                network.link = Link::GOOD;
                let took = network.time_to_deliver(from, to, &message);
                assert!(took < RESUMES, "{cut_ms} ms, {length} bytes: {took:?}");
            }
        }
    }
}

#[test]
fn members_with_rosters_reconnect_without_a_message() {
    let (mut network, directory) = pair_with_rosters(true);
    for seconds in [2, 5, 20, 70] {
        network.link.lost_percent = 100;
        network.run(seconds * SECOND);
        network.link = Link::GOOD;
        network.run(RESUMES);
        network.assert_carries(0, 1);
        network.assert_carries(1, 0);
    }
    let data = directory.path().join("1");
    start_with_roster(&mut network, 1, &data, Start::Recover, true);
    network.run(ms(100));
    network.assert_carries(0, 1);
}

#[test]
fn a_healthy_cluster_drops_nothing_and_keeps_its_sessions() {
    for has_keys in [false, true] {
        let (mut network, _directory) = pair_with_rosters(has_keys);
        network.packets.clear();
        network.run(100 * SECOND);
        // The first bit marks the packets of a handshake.
        assert!(network.packets.iter().all(|it| it.bytes[0] < 0x80));
        for id in 0..2 {
            assert!(network.node(id).all_connected());
            assert_eq!(network.refusals(id), []);
        }
    }
}

#[test]
fn sessions_recover_from_restarts_on_a_bad_network() {
    let pairs = [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)];
    for seed in 0..30 {
        let mut network = Network::new(3, seed);
        (0..3).for_each(|id| network.start_with_keys(id));
        network.link.lost_percent = 40;
        network.link.repeated_percent = 20;
        network.link.jitter = ms(200);
        for round in 0..80 {
            let (from, to) = pairs[network.rng.usize(..pairs.len())];
            if network.rng.u8(..10) == 0 {
                network.start_with_keys(from);
            }
            let length = network.rng.usize(20..3000);
            network.send(from, to, &text(round, length));
            network.run(ms(100));
        }
        let mut messages = network.messages();
        messages.sort();
        assert!(messages.windows(2).all(|it| it[0] != it[1]), "seed {seed}");
        network.link = Link::GOOD;
        for (from, to) in pairs {
            let took = network.time_to_deliver(from, to, &format!("from {from}"));
            assert!(took < 3 * SECOND, "seed {seed}: {took:?}");
        }
    }
}

#[test]
fn among_a_thousand_members_sessions_open_on_demand_and_are_few() {
    let mut network = Network::new(1000, 1);
    let public: BTreeMap<_, _> = (0..1000)
        .map(|id| (NodeId(id), secret(id).public()))
        .collect();
    let start = |network: &mut Network, id| {
        let node = network.transport(&identity(id));
        network.start(id, node.with_keys(secret(id), public.clone()));
    };
    start(&mut network, 0);
    start(&mut network, 1);
    network.run(10 * SECOND);
    assert!(network.packets.is_empty());
    network.assert_carries(1, 0);
    for id in 850..1000 {
        start(&mut network, id);
        network.assert_carries(id, 0);
        network.stop(id);
    }
    assert_eq!(network.node(0).connected(), PEERS_MAX);
    assert_eq!(network.node(1).connected(), 0, "the idlest made room");
    network.assert_carries(1, 0);
    // Handshakes with dead members do not displace a session that is in use.
    for id in 2..500 {
        network.send(0, id, "anybody?");
    }
    network.run(SECOND);
    assert_eq!(network.node(1).connected(), 1);
    network.run(40 * SECOND);
    for id in 0..2 {
        assert_eq!(network.node(id).connected(), 0, "idle sessions end");
        assert_eq!(network.node(id).wakes_at(), None, "nothing is left");
    }
}

#[test]
fn the_roster_rejects_a_lost_journal_until_it_forgets_the_old_one() {
    for has_keys in [false, true] {
        let (mut network, directory) = pair_with_rosters(has_keys);
        network.assert_carries(1, 0);
        let data = directory.path().join("new");
        start_with_roster(&mut network, 1, &data, Start::Bootstrap, has_keys);
        // The first messages leave before the member can know of its rejection.
        for round in 0..30 {
            network.send(1, 0, "vote");
            network.send(1, 0, &text(round, 2000));
            network.run(ms(100));
            network.send(0, 1, "ballot");
        }
        assert_eq!(network.messages(), [""; 0]);
        assert!(network.refusals(0).contains(&Refusal::NotAdmitted));
        assert!(network.node(0).roster().unwrap().rejects(NodeId(1)));
        let rejecting = network.node(1).roster().unwrap().rejecting();
        assert_eq!(rejecting.collect::<Vec<_>>(), [NodeId(0)]);

        let data = directory.path().join("0");
        start_with_roster(&mut network, 0, &data, Start::Recover, has_keys);
        for _ in 0..20 {
            network.send(1, 0, "vote");
            network.run(ms(100));
        }
        assert_eq!(network.messages(), [""; 0], "a restart forgets nothing");
        network.node(0).forget(NodeId(1), None).unwrap();
        assert!(network.time_to_deliver(1, 0, "vote") < RESUMES);
    }
}

#[test]
fn a_member_with_a_known_journal_does_not_pass_without_a_roster() {
    let (mut network, _directory) = pair_with_rosters(true);
    network.start_with_keys(1);
    network.send(1, 0, "vote");
    network.run(SECOND);
    assert_eq!(network.messages(), [""; 0]);
    assert!(network.refusals(0).contains(&Refusal::NotAdmitted));
}

#[test]
fn a_plain_datagram_that_needs_a_session_opens_one() {
    let mut network = Network::new(100, 1);
    let directory = TempDir::new().unwrap();
    for id in [0, 99] {
        let data = directory.path().join(id.to_string());
        start_with_roster(&mut network, id, &data, Start::Bootstrap, false);
    }
    network.time_to_deliver(99, 0, &text(1, 2000));
    network.run(40 * SECOND);
    // As after a crash before the roster was saved, n99 does not know n0, but n0 knows n99.
    network.node(99).forget(NodeId(0), None).unwrap();
    assert!(network.time_to_deliver(99, 0, "short") < ms(200));
}

#[test]
fn a_transfer_is_fast_although_its_handshake_lost_packets() {
    let mut network = Network::new(2, 1);
    network.link.delay = Duration::from_millis(10);
    network.link.bytes_per_second = 100_000_000;
    network.start_with_keys(0);
    network.start_with_keys(1);
    network.link.lost_percent = 100;
    network.send(0, 1, "begins the handshake");
    network.run(Duration::from_millis(200));
    network.link.lost_percent = 0;
    // In congestion avoidance from a window of a few packets, this would take over two seconds.
    let took = network.time_to_deliver(0, 1, &text(1, 4 << 20));
    assert!(took < Duration::from_secs(1), "{took:?}");
}
