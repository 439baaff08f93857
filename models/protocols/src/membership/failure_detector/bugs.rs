//! The seeded bugs of the failure detector.

use quorate_protocols::membership::failure_detector::{Event, Message, Timer, Verdict};

use super::{BOUNDED, COMPLETENESS, REVOKED, delay_max, model, timeout};
use crate::common::prelude::*;

pub(super) fn add(suite: &mut Suite) {
    let mut table = suite.table(model);
    let patient = || nodes(2).set(timeout(4, 1));
    table
        .bug(
            "send-counts-as-receipt",
            "a node that sends heartbeats counts as having received one from every other node",
        )
        .changes("on_timer")
        .on_timer(|node, timer| {
            if *timer == Timer::Heartbeat {
                for peer in node.machine.peers() {
                    let known = node.state.volatile.peers.get(&peer);
                    let incarnation = known.and_then(|known| known.incarnation).unwrap_or(0);
                    let heartbeat = Message::Heartbeat { incarnation };
                    node.machine
                        .on_message(node.state, peer, heartbeat, node.out);
                }
            }
        })
        .breaks(COMPLETENESS, patient().crashes(1));
    table
        .bug("fixed-timeout", "the timeout never grows")
        .changes("on_message")
        .set(|detector| detector.steps_max = 0)
        .breaks(BOUNDED, nodes(2));
    table
        .bug(
            "suspects-at-boot",
            "a node without any heartbeat yet is suspected at boot",
        )
        .changes("boot")
        .after_boot(|node| {
            for peer in node.volatile.peers.keys().copied().collect::<NodeSet>() {
                if let Some(known) = node.volatile.peers.get_mut(&peer) {
                    known.verdict = Verdict::Suspected;
                    node.outputs.push(Output::Event(Event::Suspected { peer }));
                }
            }
        })
        .breaks(BOUNDED, patient());
    table
        .bug(
            "suspicion-is-final",
            "heartbeats of a suspected node are ignored",
        )
        .changes("on_message")
        .on_message(|node, from, _| {
            Handling::ignore_if(node.state.volatile.suspects().contains(from))
        })
        .breaks(REVOKED, nodes(2).set(timeout(2, 4)).limit(delay_max(4)));
    table
        .bug(
            "no-heartbeats-to-suspects",
            "a suspected node gets no heartbeats, so that two that suspect each other do so \
             forever",
        )
        .changes("on_timer")
        .after_step(|node| {
            let suspects = node.state.volatile.suspects();
            node.outputs.retain(
                |output| !matches!(output, Output::Send { to, .. } if suspects.contains(*to)),
            );
        })
        // The timeout is shorter than the interval between two heartbeats.
        .breaks(REVOKED, nodes(2).set(timeout(1, 2)).limit(delay_max(1)));
}
