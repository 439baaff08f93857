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
use quorate_protocols::membership::swim::{Message, Swim, Timer};
use quorate_protocols::values::group::Group;

use super::bugs::Bug;
use super::properties::{
    BELIEVED_DEAD, FREED, IN_TIME, REFUTED, REVIVED, RIGHT, RUNS_AND_BELIEVED_DEAD,
    detects_in_time, with_noticed_restart, with_permanent_partitions,
};
use super::{Model, ONE_PROBES, Setting, buggy, correct, model, with_calls};
use crate::common::prelude::*;

/// Three members with nothing scaled down, of which the first probes once.
const THREE: Setting = Setting {
    deployed: Some(|me| Swim::new(me, Group::first(3))),
    ..ONE_PROBES
};

/// Four members, so that a probe has two helpers.
const FOUR: Setting = Setting {
    members: 4,
    deployed: Some(|me| Swim {
        update_pings: 1,
        suspicion_periods: 2,
        ..Swim::new(me, Group::first(4))
    }),
    ..ONE_PROBES
};

/// The smallest group with local health and confirmations.
const TEN: Setting = Setting {
    members: 10,
    deployed: Some(|me| Swim {
        suspicion_periods: 1,
        ..Swim::new(me, Group::first(10))
    }),
    may_fail: Some(NodeSet::first(1)),
    timers_max: 600,
    ..ONE_PROBES
};

/// Six members with the settings of a group of 65, which has partial views. Each member pings four
/// neighbours, and piggybacks one update on a message.
const PARTIAL: Setting = Setting {
    members: 6,
    deployed: Some(|me| Swim {
        members: Group::first(6),
        neighbours_max: Some(4),
        helpers: 1,
        updates_max: 1,
        update_pings: 2,
        suspicion_periods: 1,
        ..Swim::new(me, Group::first(65))
    }),
    ..TEN
};

/// A model in which the search loses all messages, so that no member refutes before the fair
/// suffix.
fn cut_off(name: &str, setting: Setting, make: Make<'_, Swim>) -> Model {
    let setting = Setting {
        is_cut_off: true,
        ..setting
    };
    model(name, setting, make).except(REFUTED).except(REVIVED)
}

fn without_deaths(model: Model) -> Model {
    let properties = [BELIEVED_DEAD, REVIVED, RUNS_AND_BELIEVED_DEAD].into_iter();
    properties.fold(model, ClusterModel::except)
}

fn late_announcements(model: Model) -> Model {
    model.fires_only_in_fair_suffix("announcements, and exchanges of whole views", |timer| {
        matches!(timer, Timer::Announce { .. } | Timer::Exchange { .. })
    })
}

/// A model that checks liveness under permanent partitions. The first of three members probes twice
/// while all messages are lost. So it may believe a running member dead, and have already used up
/// the pings on which it would spread this belief.
fn permanent_partitions(name: &str, make: Make<'_, Swim>) -> Model {
    let setting = Setting {
        probes: [2, 0, 0],
        deployed: Some(|me| Swim {
            update_pings: 1,
            ..Swim::new(me, Group::first(3))
        }),
        timers_max: 240,
        ..THREE
    };
    with_permanent_partitions(cut_off(name, setting, make))
}

#[expect(clippy::too_many_lines, reason = "a list of checks")]
pub(super) fn models() -> Vec<Check> {
    vec![
        Check::holds(|| {
            detects_in_time(with_calls(correct("deployed-three", THREE))).describe(
                "three members with nothing scaled down, one of which probes once; a client \
                     reads a view, and one member leaves",
            )
        }),
        Check::holds(|| {
            late_announcements(permanent_partitions(
                "deployed-partitions",
                &Variant::correct,
            ))
            .never(kind!(deliver Message::Ping))
            .never(kind!(deliver Message::PingRequest))
            .describe(
                "three members with the deployed settings; two probes of the first fail, and \
                     at any point one link or one member is cut off permanently",
            )
        }),
        Check::holds(|| {
            let setting = Setting {
                can_crash: NodeId(1).into(),
                ..THREE
            };

            let model = correct("deployed-crash", setting).describe(
                "three members with nothing scaled down; the first probes once, and the second may \
                 crash and restart",
            );
            with_noticed_restart(model)
        }),
        Check::holds(|| {
            correct("deployed-two-helpers", FOUR)
                .never(kind!(fire Timer::Probe))
                .begins_after(
                    "n0 pings n1 in vain, and asks two helpers",
                    &[
                        fire(N0, pattern!(Timer::Probe { peer: N1, .. })),
                        fire(N0, pattern!(Timer::Direct { .. })),
                    ],
                )
                .describe(
                    "four members with the deployed settings; the first has asked two helpers to \
                     ping the second",
                )
        }),
        Check::holds(|| {
            let setting = Setting {
                members: 2,
                probes: [2, 1, 0],
                deployed: Some(|me| Swim {
                    members: Group::first(2),
                    suspicion_periods: 1,
                    ..Swim::new(me, Group::first(10))
                }),
                ..THREE
            };
            correct("deployed-health", setting)
                .sometimes("local health declines", |state| {
                    state.running().any(|(_, node)| 0 < node.volatile.health)
                })
                .sometimes("a suspicion waits for confirmations", |state| {
                    let mut members = state.running().map(|(_, node)| &node.volatile);
                    members.any(|member| {
                        member
                            .suspicions
                            .values()
                            .any(|suspicion| 0 < suspicion.timeouts)
                    })
                })
                .describe(
                    "two members with the settings of ten; one probes twice, and the other once",
                )
        }),
        Check::holds(|| {
            let setting = Setting {
                probes: [0, 0, 0],
                can_crash: NodeSet::first(1),
                ..TEN
            };
            late_announcements(without_deaths(correct("deployed-restart", setting)))
                .except(REFUTED)
                .never(kind!(fire Timer::Probe))
                .never(kind!(deliver Message::View))
                .sometimes("a restarted member asks for views", |state| {
                    state.messages().any(|sent| sent.from == NodeId(0))
                })
                .describe(
                    "ten members with the deployed settings; one restarts, and asks five others \
                     for their views",
                )
        }),
        Check::holds(|| {
            let setting = Setting {
                probes: [2, 0, 0],
                ..PARTIAL
            };
            late_announcements(cut_off("deployed-partial", setting, &Variant::correct))
                .never(kind!(deliver Message::Ping))
                .never(kind!(deliver Message::PingRequest))
                .describe(
                    "six members with partial views; one probes twice, and all messages before the \
                     fair suffix are lost",
                )
        }),
        Check::holds(|| {
            let setting = Setting {
                deployed: Some(|me| Swim {
                    members: Group::first(3),
                    neighbours_max: Some(1),
                    suspicion_periods: 1,
                    ..Swim::new(me, Group::first(65))
                }),
                ..THREE
            };
            correct("deployed-exchange", setting).describe(
                "three members with the settings of 65 and one neighbour each; one probes once",
            )
        }),
    ]
}

pub(super) fn bugs() -> Vec<Check> {
    vec![
        Check::violates(RIGHT, || {
            permanent_partitions("never-inquires", &with(Bug::NeverInquires))
                .describe("a member stays dead in the view of one that has no link to it")
        }),
        Check::violates(FREED, || {
            permanent_partitions("updates-never-expire", &with(Bug::UpdatesNeverExpire))
                .describe("an update is piggybacked without end")
        }),
        Check::violates(IN_TIME, || {
            detects_in_time(buggy(Bug::SlowSuspicion, "slow-suspicion", THREE))
                .describe("a suspicion lasts twice as long as configured")
        }),
    ]
}
