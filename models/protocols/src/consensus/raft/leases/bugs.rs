//! Seeded bugs of leases.

use quorate_checker::prefix::N1;
use quorate_protocols::consensus::raft::{Event, Message, Role, Timer};

use super::super::bugs::{is_timeout_now, sends};
use super::{LEASE_EXCLUSIVE, model, reading, rounds, transferring, two_rivals};
use crate::common::prelude::*;
use crate::common::properties::LINEARIZABLE;

pub(super) fn add(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "lease-without-promises",
            "a member that follows a leader votes for another all the same",
        )
        .changes("lease::make_lease_promise")
        .on_message(|node, _, message| {
            if let Message::RequestVote { .. } | Message::RequestPreVote { .. } = message {
                node.state.volatile.promised = false;
                if let Role::Follower { leader } = &mut node.state.volatile.role {
                    *leader = None;
                }
            }
        })
        .breaks(LEASE_EXCLUSIVE, two_rivals())
        .long();
    table
        .bug(
            "lease-from-answer",
            "a lease begins with the answer to its round, not with the round",
        )
        .changes("lease::begin")
        .after_step(|node| {
            for output in node.outputs.clone() {
                if let Output::Event(Event::Leased { round }) = output {
                    node.outputs.push(Output::SetTimer(Timer::Lease(round)));
                }
            }
        })
        .breaks(LEASE_EXCLUSIVE, rounds(1))
        .long();
    table
        .bug(
            "promise-forgotten",
            "a member that restarts votes at once, whatever it promised before",
        )
        .changes("boot")
        .after_boot(|node| node.volatile.promised = false)
        .breaks(LEASE_EXCLUSIVE, two_rivals().crashes_of(N1, 1))
        .long();
    table
        .bug(
            "lease-kept-during-transfer",
            "a leader keeps its lease after it has asked the transferee to campaign",
        )
        .changes("transfer::continue_transfer")
        .after_step(|node| {
            if node.outputs.iter().any(|sent| sends(sent, is_timeout_now))
                && let Role::Leader(before) = &node.before.volatile.role
                && let Role::Leader(leader) = &mut node.state.volatile.role
            {
                leader.lease = before.lease.clone();
                node.outputs.retain(|output| {
                    !matches!(
                        output,
                        Output::CancelTimer(Timer::Lease(_))
                            | Output::Event(Event::LeaseEnded { .. })
                    )
                });
            }
        })
        .breaks(LEASE_EXCLUSIVE, transferring());
    table
        .bug(
            "lease-after-transfer",
            "a leader obtains leases after a transfer timed out, and the transferee campaigns late",
        )
        .changes("transfer::on_transfer_timeout")
        .on_timer(|node, timer| {
            if *timer == Timer::Transfer
                && let Role::Leader(leader) = &mut node.state.volatile.role
            {
                leader.lease.given_up = false;
            }
        })
        .breaks(LEASE_EXCLUSIVE, transferring())
        .long();
    table
        .bug(
            "lease-drift-past-the-bound",
            "the leader's clock loses more than the permitted drift",
        )
        .changes("settings::lease_ms")
        .breaks(
            LINEARIZABLE,
            reading().limit(|limits| limits.excess_drift = 1),
        )
        .with(|drifting| drifting.compared_with(model(&reading())))
        .long();
}
