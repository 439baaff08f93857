//! The seeded bugs of membership. Those that need the deployed settings are in `deployed.rs`.
//!
//! One of the *workers* runs the service: it gets a lease from an *authority*, and writes to a
//! *resource*.

use quorate_protocols::membership::lease::{self, Epoch};
use quorate_protocols::membership::singleton::{self, Role};
use quorate_protocols::membership::{Membership, Message, Timer};

use super::{SEES, keeping_messages, model, probed, reviving, write};
use crate::common::prelude::*;
use crate::membership::singleton::{NEVER_FALL, ONE_WRITER, RUNS_AGAIN, hold_without_lease};

pub(super) fn add(suite: &mut Suite) {
    let mut table = suite.table(model);
    let writer = || probed(2).client([write(0)]);
    // One client writes twice. A single write each would not expose two nodes that share a token,
    // because the resource would take the second node's write for a duplicate.
    let three_writes = || writer().client([write(10), write(11)]);
    table
        .bug("views-not-forwarded", "the service gets no views from SWIM")
        .changes("step_swim")
        .after_step(|node| {
            if node.before.volatile.singleton.view != node.state.volatile.singleton.view {
                withhold_view(node);
            }
        })
        .breaks(SEES, writer().client([write(10)]));
    table
        .bug(
            "no-lease",
            "a worker that runs the service asks for no lease",
        )
        .changes("singleton::keep_lease")
        .on_timer(|node, timer| {
            node.machine.on_timer(node.state, timer.clone(), node.out);
            let service = &mut node.state.volatile.singleton;
            if service.role == Role::Runs {
                hold_without_lease(&mut service.lease);
            }
            Handling::Ignore
        })
        .breaks(ONE_WRITER, three_writes())
        .long();
    table
        .bug(
            "no-fence",
            "the resource accepts any token, so that an earlier holder writes after a later one",
        )
        .changes("lease::resource::on_write")
        .on_message(|node, _, message| {
            if let Message::Singleton(singleton::Message::Lease(message)) = message
                && let lease::Message::Write { .. } = message
            {
                node.state.durable.lease.resource.epoch = Epoch(0);
            }
        })
        .breaks(NEVER_FALL, three_writes())
        .long();
    table
        .bug(
            "only-failures-forwarded",
            "the service learns of deaths, and not of members that are alive again",
        )
        .changes("update_service")
        .after_step(|node| {
            let seen = |state: &State<Membership>| {
                let view = state.volatile.singleton.view.as_ref();
                view.map_or(0, |(_, reports)| reports.len())
            };
            if seen(node.before) < seen(node.state) {
                withhold_view(node);
            }
        })
        .breaks(RUNS_AGAIN, probed(2).limit(keeping_messages))
        .with(reviving)
        .long();
}

/// Undoes what a change of the view has done to the service.
fn withhold_view(node: &mut After<'_, Membership>) {
    node.state.volatile.singleton = node.before.volatile.singleton.clone();
    node.outputs.retain(|output| {
        !matches!(
            output,
            Output::SetTimer(Timer::Singleton(_)) | Output::CancelTimer(Timer::Singleton(_))
        )
    });
}
