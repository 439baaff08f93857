//! Members at addresses that the others do not know, and two processes with one key.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;

use quorate_machine::{NodeId, NodeSet};
use quorate_runtime::Start;
use quorate_runtime::net::Refusal;
use tempfile::TempDir;

use crate::network::{Network, SECOND, address, identity, ms, secret, with_roster};

/// Members with keys and journals, whose settings always have their first addresses.
struct Cluster {
    network: Network,
    directory: TempDir,
}

impl Cluster {
    fn new(members: u64) -> Self {
        let mut cluster = Self {
            network: Network::new(members, 1),
            directory: TempDir::new().unwrap(),
        };
        for id in 0..members {
            cluster.start(id, id, &id.to_string(), Start::Bootstrap);
        }
        cluster.network.run(2 * SECOND);
        cluster
    }

    /// Starts a process of the member `id` at the address `at`, with the journal in `data`.
    fn start(&mut self, id: u64, at: u64, data: &str, start: Start) {
        let node = self.network.transport_with_key(&identity(id), secret(id));
        let data = self.directory.path().join(data);
        self.network.start(at, with_roster(node, id, &data, start));
    }

    /// Starts a second process of n1 at the address 5, with a copy of its journal.
    fn clone_n1(&mut self) {
        self.network.stop(1);
        let root = self.directory.path();
        copy(&root.join("1"), &root.join("copy"));
        self.start(1, 1, "1", Start::Recover);
        self.network.run(SECOND);
        self.start(1, 5, "copy", Start::Recover);
    }
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir(to).unwrap();
    for name in ["journal.1", "roster"] {
        std::fs::copy(from.join(name), to.join(name)).unwrap();
    }
}

/// Asserts that a message gets from the member `from` to the member `to` at once. Each is given by
/// its id and its address.
#[track_caller]
fn assert_carries(network: &mut Network, from: (u64, u64), to: (u64, u64)) {
    network.send(from.1, to.0, "probe");
    network.run(ms(60));
    let ends = network.deliveries.drain(..).map(|it| (it.from, it.to));
    assert_eq!(ends.collect::<Vec<_>>(), [(from.0, to.1)]);
}

/// Asserts that for ten seconds n0 talks only to the process of n1 at the address `heard`, although
/// the one at `unheard` sends too.
#[track_caller]
fn assert_hears_only(network: &mut Network, heard: u64, unheard: u64) {
    for _ in 0..80 {
        network.send(unheard, 0, "from the other process");
        assert_carries(network, (1, heard), (0, 0));
        assert_carries(network, (0, 0), (1, heard));
    }
}

#[test]
fn a_member_that_restarts_at_an_unknown_address_is_reached_after_one_handshake() {
    for (moved, other) in [(0, 1), (1, 0)] {
        let mut cluster = Cluster::new(2);
        for (old, new) in [(moved, 5), (5, 6), (6, moved)] {
            cluster.network.stop(old);
            cluster.start(moved, new, &moved.to_string(), Start::Recover);
            let network = &mut cluster.network;
            network.run(ms(20));
            assert_carries(network, (other, other), (moved, new));
            assert_carries(network, (moved, new), (other, other));
            network.run(40 * SECOND);
            assert_carries(network, (other, other), (moved, new));
        }
    }
}

#[test]
fn two_members_that_swap_addresses_are_not_mistaken_for_each_other() {
    let mut cluster = Cluster::new(3);
    cluster.network.stop(1);
    cluster.network.stop(2);
    cluster.start(1, 2, "1", Start::Recover);
    cluster.start(2, 1, "2", Start::Recover);
    let network = &mut cluster.network;
    network.run(ms(20));
    for moved in [(1, 2), (2, 1)] {
        assert_carries(network, (0, 0), moved);
        assert_carries(network, moved, (0, 0));
    }
    // Each of the two calls itself, until one of them learns where the other is.
    assert_eq!(network.node(2).connected(), 1);
    assert!(network.refusals(2).contains(&Refusal::NotForUs));
    set_addresses(network, 2, &[0, 2, 1]);
    network.run(SECOND);
    assert_carries(network, (2, 1), (1, 2));
}

/// Tells the transport at the address `at` where each member is.
fn set_addresses(network: &mut Network, at: u64, addresses: &[u64]) {
    let members = || (0..).map(NodeId).zip(addresses);
    let keys = members().map(|(id, _)| (id, secret(id.0).public()));
    let addresses: BTreeMap<_, _> = members().map(|(id, at)| (id, address(*at))).collect();
    network.node(at).set_members(&addresses, &keys.collect());
}

#[test]
fn a_wrong_address_in_new_settings_ends_no_session_and_the_proved_one_is_still_called() {
    let mut network = Network::pair(1);
    set_addresses(&mut network, 0, &[0, 9]);
    assert_eq!(network.node(0).connected(), 1);
    network.assert_carries(0, 1);
    network.run(40 * SECOND);
    assert_eq!(network.node(0).connected(), 0, "idle sessions end");
    network.assert_carries(0, 1);
}

#[test]
fn of_two_processes_with_one_key_only_the_later_is_heard_while_it_runs() {
    let mut cluster = Cluster::new(2);
    cluster.clone_n1();
    let network = &mut cluster.network;
    network.run(ms(20));
    assert_hears_only(network, 5, 1);
    assert!(network.refusals(0).contains(&Refusal::Duplicate));
    network.stop(5);
    network.run(2 * SECOND);
    network.assert_carries(0, 1);
    network.assert_carries(1, 0);
}

#[test]
fn a_second_process_with_another_journal_does_not_displace_the_member() {
    let mut cluster = Cluster::new(2);
    cluster.start(1, 5, "new", Start::Bootstrap);
    let network = &mut cluster.network;
    assert_hears_only(network, 1, 5);
    assert!(!network.node(0).roster().unwrap().rejects(NodeId(1)));
    assert_eq!(network.node(5).roster().unwrap().rejecting().count(), 1);
    // Without the first process, this is a member that has moved and has lost its disk.
    network.stop(1);
    network.run(4 * SECOND);
    assert!(network.node(0).roster().unwrap().rejects(NodeId(1)));
}

#[test]
fn a_member_that_stalls_beside_a_process_with_another_journal_is_rejected_until_it_returns() {
    let mut cluster = Cluster::new(2);
    cluster.start(1, 5, "new", Start::Bootstrap);
    let network = &mut cluster.network;
    assert_hears_only(network, 1, 5);
    let n0: NodeSet = [NodeId(0)].into_iter().collect();
    network.node(1).cut(n0, n0);
    network.run(4 * SECOND);
    assert!(network.node(0).roster().unwrap().rejects(NodeId(1)));
    network.node(1).cut(NodeSet::EMPTY, NodeSet::EMPTY);
    network.run(2 * SECOND);
    assert_hears_only(network, 1, 5);
}

#[test]
fn an_answer_counts_although_a_socket_for_ipv6_reports_its_sender() {
    let mut network = Network::new(2, 1);
    (0..2).for_each(|id| network.start_with_keys(id));
    let [opening] = network.intercept(0, 1, "hello").try_into().unwrap();
    network.inject(0, 1, &opening);
    let mapped: SocketAddr = "[::ffff:10.0.0.1]:7001".parse().unwrap();
    for packet in std::mem::take(&mut network.packets) {
        network.inject_from(mapped, 0, &packet.bytes);
    }
    assert_eq!(network.node(0).connected(), 1);
}
