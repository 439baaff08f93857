//! The models whose members come from [`Swim::new`], as the workers of `quorate serve` do.
//!
//! Sizes are scaled down to keep the models small. The number of members is such a size: a model of
//! a few members may take the settings of a larger group, with Lifeguard's local health and
//! confirmations of suspicions, and with partial views. Each model also limits the number of
//! probes, and its verdict names all bounds.
//!
//! A *fair suffix* is the fair run without further faults that the checker makes from each
//! reachable state, to check liveness.

use quorate_checker::prefix::{N0, N1, fire, pattern};
use quorate_protocols::membership::swim::{Message, Suspicion, Swim, Timer};
use quorate_protocols::values::group::Group;

use super::bounds::Limits;
use super::properties::{
    FREED, IN_TIME, REFUTED, RIGHT, detects_in_time, with_noticed_restart,
    with_permanent_partitions,
};
use super::{Model, SwimBounds, client_leaves, members, model_of, with_calls, without_deaths};
use crate::common::prelude::*;

pub(super) fn add(suite: &mut Suite) {
    of_small_groups(suite);
    of_large_groups(suite);
    bugs(suite);
}

/// Makes models whose members have the settings of a group of `size`.
fn deployed(size: usize) -> impl Fn(&SwimBounds) -> Model {
    move |bounds| {
        model_of(bounds, |me| Swim {
            members: Group::first(bounds.nodes),
            ..Swim::new(me, Group::first(size))
        })
    }
}

fn short_suspicions(swim: &mut Swim) {
    swim.suspicion_periods = 1;
}

/// Only the first member may fail in a fair suffix, which is long.
fn many_members(limits: &mut Limits) {
    limits.may_fail = Some(N0.into());
    limits.timers_max = 600;
}

/// The first of three members probes twice while all messages are lost. So it may believe a running
/// member dead, and have already used up the pings on which it would spread this belief.
fn unanswered() -> SwimBounds {
    let bounds = members(3, &[2]).set(|swim| swim.update_pings = 1);
    bounds.limit(|limits| {
        limits.loses_all_messages = true;
        limits.timers_max = 240;
    })
}

fn late_announcements(model: Model) -> Model {
    model.fires_only_in_fair_suffix("announcements, and exchanges of whole views", |timer| {
        matches!(timer, Timer::Announce { .. } | Timer::Exchange { .. })
    })
}

/// Declares what never happens in a model that loses all messages.
fn silent(model: Model) -> Model {
    late_announcements(model)
        .never(kind!(deliver Message::Ping))
        .never(kind!(deliver Message::PingRequest))
}

fn of_small_groups(suite: &mut Suite) {
    let mut table = suite.table(deployed(3)).about("deployed settings");
    table
        .holds("deployed-three", members(3, &[1]).client(client_leaves()))
        .with(|model| detects_in_time(with_calls(model)));
    table
        .holds("deployed-partitions", unanswered())
        .about("at any point one link or one member is cut off permanently")
        .with(|model| silent(with_permanent_partitions(model)));
    table
        .holds("deployed-crash", members(3, &[1]).crashes_of(N1, 1))
        .with(with_noticed_restart);
    let four = members(4, &[1]).set(|swim| {
        swim.update_pings = 1;
        swim.suspicion_periods = 2;
    });
    suite
        .table(deployed(4))
        .about("deployed settings")
        .holds("deployed-two-helpers", four)
        .about("n0 has asked two helpers to ping n1")
        .with(|model| {
            model.never(kind!(fire Timer::Probe)).begins_after(
                "n0 pings n1 in vain, and asks two helpers",
                &[
                    fire(N0, pattern!(Timer::Probe { peer: N1, .. })),
                    fire(N0, pattern!(Timer::Direct { .. })),
                ],
            )
        });
}

fn of_large_groups(suite: &mut Suite) {
    // The smallest group with local health and confirmations.
    let mut table = suite
        .table(deployed(10))
        .about("deployed settings for 10 members");
    table
        .holds("deployed-health", members(2, &[2, 1]).set(short_suspicions))
        .with(|model| {
            model
                .sometimes("local health declines", |state| {
                    state.running().any(|(_, node)| 0 < node.volatile.health)
                })
                .sometimes("a suspicion waits for confirmations", |state| {
                    let members = state.running().map(|(_, node)| &node.volatile);
                    let mut suspicions = members.flat_map(|member| member.suspicions.values());
                    suspicions.any(|suspicion| 0 < suspicion.timeouts)
                })
        });
    let ten = members(10, &[]).set(short_suspicions).limit(many_members);
    table
        .holds("deployed-restart", ten.crashes_of(N0, 1))
        .about("n0 asks five others for their views")
        .with(|model| {
            late_announcements(without_deaths(model))
                .except(REFUTED)
                .never(kind!(fire Timer::Probe))
                .never(kind!(deliver Message::View))
                .sometimes("a restarted member asks for views", |state| {
                    state.messages().any(|sent| sent.from == N0)
                })
        });

    // The smallest group with partial views.
    let mut table = suite
        .table(deployed(65))
        .about("deployed settings for 65 members");
    let six = members(6, &[2]).set(short_suspicions).set(|swim| {
        swim.neighbours_max = Some(4);
        swim.helpers = 1;
        swim.updates_max = 1;
        swim.update_pings = 2;
    });
    let six = six.limit(|limits| limits.loses_all_messages = true);
    table
        .holds("deployed-partial", six.limit(many_members))
        .with(silent);
    let three = members(3, &[1]).set(|swim| swim.neighbours_max = Some(1));
    table.holds("deployed-exchange", three.set(short_suspicions));
}

fn bugs(suite: &mut Suite) {
    let mut table = suite.table(deployed(3));
    table
        .bug(
            "never-inquires",
            "a member stays dead in the view of one that has no link to it",
        )
        .changes("view::inquire")
        .on_timer(|_, timer| Handling::ignore_if(matches!(timer, Timer::Inquire { .. })))
        .breaks(RIGHT, unanswered())
        .with(with_permanent_partitions)
        .long();
    table
        .bug(
            "updates-never-expire",
            "an update is piggybacked without end",
        )
        .changes("view::count_ping")
        .after_step(|node| {
            let updates = &mut node.state.volatile.updates;
            updates.extend(&node.before.volatile.updates);
        })
        .breaks(FREED, unanswered())
        .with(with_permanent_partitions)
        .long();
    table
        .bug(
            "slow-suspicion",
            "a suspicion lasts twice as long as configured",
        )
        .changes("view::on_suspicion")
        .on_timer(|node, timer| {
            let suspicions = &mut node.state.volatile.suspicions;
            if let Timer::Suspicion { peer } = *timer
                && !suspicions.contains_key(&peer)
            {
                suspicions.insert(peer, Suspicion::default());
                node.out.set_timer(Timer::Suspicion { peer });
                return Handling::Ignore;
            }
            Handling::Pass
        })
        .breaks(IN_TIME, members(3, &[1]))
        .with(detects_in_time)
        .long();
}
