//! Members that speak different revisions of their protocol's messages.

use std::ops::RangeInclusive;

use quorate_machine::NodeId;
use quorate_runtime::Identity;
use quorate_runtime::net::{Class, Refusal};

use crate::network::{Network, SECOND, identity, secret, text};

fn pair(revisions: [RangeInclusive<u32>; 2], has_keys: bool) -> Network {
    let mut network = Network::new(2, 1);
    for (id, revisions) in (0..).zip(revisions) {
        let identity = Identity {
            revisions,
            ..identity(id)
        };
        let node = if has_keys {
            network.transport_with_key(&identity, secret(id))
        } else {
            network.transport(&identity)
        };
        network.start(id, node);
    }
    network
}

/// Sends one message of each revision from 1 to 4, and returns those that arrive.
fn arriving(network: &mut Network, from: u64) -> Vec<String> {
    for revision in 1..=4 {
        let class = Class {
            revision,
            ..Class::default()
        };
        let node = network.node(from);
        node.send_as(NodeId(1 - from), &revision.to_string(), class);
    }
    network.run(SECOND);
    network.messages()
}

#[test]
fn members_use_the_latest_common_revision_and_withhold_later_messages() {
    for has_keys in [false, true] {
        for opener in [0, 1] {
            let mut network = pair([1..=3, 1..=4], has_keys);
            // The first messages wait for the handshake, and the others find a session.
            for from in [opener, 1 - opener] {
                assert_eq!(arriving(&mut network, from), ["1", "2", "3"]);
            }
            assert_eq!(network.node(1 - opener).counters.messages_withheld, 1);
        }
    }
    assert_eq!(arriving(&mut pair([1..=2, 2..=4], true), 1), ["1", "2"]);
}

#[test]
fn both_members_report_that_they_have_no_revision_in_common() {
    for opener in [0, 1] {
        let mut network = pair([1..=2, 3..=4], true);
        assert_eq!(arriving(&mut network, opener), [""; 0]);
        for id in 0..2 {
            let logged = network.node(id).first_drops();
            let other = crate::network::address(1 - id);
            assert_eq!(logged, [(Refusal::WrongVersion, other)]);
        }
    }
}

#[test]
fn without_keys_members_with_no_revision_in_common_refuse_plain_datagrams_too() {
    let mut network = pair([1..=2, 3..=4], false);
    // Short messages are sent both before and after the handshake for a long one has failed.
    for length in [10, 2000, 10] {
        for from in [0, 1] {
            network.send(from, 1 - from, &text(1, length));
        }
        network.run(SECOND);
    }
    assert_eq!(network.messages(), [""; 0]);
    for id in 0..2 {
        let counters = &network.node(id).counters;
        assert_eq!(counters.dropped(Refusal::WrongParameters), 2);
        assert!(counters.dropped(Refusal::WrongVersion) > 0);
    }
}
