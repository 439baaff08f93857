//! The properties of SWIM.

use quorate_checker::explanation::Holds as _;
use quorate_protocols::membership::swim::{MemberStates, Status, Volatile};

use super::bounds::{Crash, has_restarted};
use super::history::History;
pub(super) use super::history::{ANSWERS, ASKED, FRESH, INDEPENDENT, NO_REVIVAL, REFUTES};
use super::{Member, Model, SwimBounds};
use crate::common::prelude::*;

pub(super) const COMPLETENESS: Property = Property {
    name: "strong completeness",
    meaning: "Once faults end, a member that crashed permanently is eventually declared dead by \
        every other member.",
};
pub(super) const CONVERGE: Property = Property {
    name: "views converge",
    meaning: "Once faults end, all members come to believe each running member alive, in its \
        present incarnation.",
};
pub(super) const RELAY: Property = Property {
    name: "helpers relay",
    meaning: "Once faults end, a member whose direct link to another is broken reaches it \
        through a third.",
};
pub(super) const IN_TIME: Property = Property {
    name: "failures are detected in time",
    meaning: "Once faults end, all members believe a failed member dead within the guaranteed \
        detection time.",
    // The time is `Swim::detection_ms_max`.
};
pub(super) const RIGHT: Property = Property {
    name: "views are right while a partition lasts",
    meaning: "While a partition lasts, members believe those that they can reach alive, and the \
        others dead.",
    // Members that are connected through a third count as reaching each other.
};
pub(super) const FREED: Property = Property {
    name: "updates and suspicions are freed",
    meaning: "Once faults end, no member keeps an update or a suspicion forever, even if some \
        member stays down.",
};

pub(super) const REFUTED: &str = "somebody refutes";
pub(super) const BELIEVED_DEAD: &str = "a member is believed dead";
pub(super) const REVIVED: &str = "a member believed dead is believed alive again";
pub(super) const RUNS_AND_BELIEVED_DEAD: &str = "a running member is believed dead";

/// Adds the properties of SWIM, and the `sometimes` properties that show that they are not vacuous.
pub(super) fn with_properties(mut model: Model, bounds: &SwimBounds) -> Model {
    for name in [FRESH, REFUTES, NO_REVIVAL, ASKED, INDEPENDENT] {
        model = model.always(observed(name), move |seen| !seen.ghost.violations.of(name));
    }
    let is_dead = |status| status == Status::Dead;
    let model = model
        .always(observed(ANSWERS), |seen| {
            let is_prompt = require!(
                nobody_waits(seen.clients),
                "A call has not returned in the step in which a member received it."
            );
            is_prompt.holds() && !seen.ghost.violations.of(ANSWERS)
        })
        .sometimes(observed(REFUTED), |seen| seen.ghost.refuted)
        .sometimes(observed(BELIEVED_DEAD), move |seen| {
            seen.ghost
                .any(|_, member_state| is_dead(member_state.status))
        })
        .sometimes(observed(REVIVED), |seen| seen.ghost.revived);
    match bounds.limits.crash {
        Crash::EmptyDisk => recovers(model, RELAY, bounds, is_relayed),
        Crash::Stop => recovers(
            model.crash_stop(),
            COMPLETENESS,
            bounds,
            all_know_the_stopped,
        )
        .sometimes(
            "a crashed member is believed dead by all others",
            |snapshot| {
                snapshot.nodes().any(|node| node.up().is_none()) && all_know_the_stopped(snapshot)
            },
        ),
        Crash::Restart => recovers(model, CONVERGE, bounds, all_views_agree).sometimes(
            RUNS_AND_BELIEVED_DEAD,
            move |snapshot| {
                let running: Vec<NodeId> = snapshot.running().map(|(id, _)| id).collect();
                snapshot
                    .ghost
                    .any(|other, state| is_dead(state.status) && running.contains(&other))
            },
        ),
    }
}

/// Adds the liveness property `name`: from every reachable state, a fair run without further faults
/// reaches `goal`. At the start of that run, all messages in flight are lost, and in most models
/// one member may fail permanently. Members then probe without bound.
///
/// Such a run depends only on the states of the members, so it is evaluated once for each
/// combination of those states.
fn recovers(
    model: Model,
    name: Property,
    bounds: &SwimBounds,
    goal: fn(&Snapshot<'_, Member, History>) -> bool,
) -> Model {
    let limits = bounds.limits;
    // The first member must not fail if another member joins through it. No member may fail in the
    // model with the lost disk, where a member with a broken link needs its helper.
    let may_fail = bounds
        .all()
        .difference(NodeSet::first(usize::from(limits.last_joins)));
    let failures = match limits.crash {
        Crash::EmptyDisk => 0,
        Crash::Restart => 1,
        // The member that has stopped is one of them, and some member must be left.
        Crash::Stop => (bounds.nodes - 1).min(2),
    };
    model.recovers_with(name, limits.timers_max, goal, |suffix| {
        suffix
            .without_history()
            .without_calls()
            .without_messages()
            .despite_if_any(failures, limits.may_fail.unwrap_or(may_fail))
    })
}

/// Adds the property [`IN_TIME`], which is required from the states in which no member has left.
pub(super) fn detects_in_time(model: Model) -> Model {
    let all = NodeSet::first(model.len());
    let swim = model.machines().next().expect("a member").machine();
    let bound = Duration::from_millis(swim.detection_ms_max(all.len() as u64 - 1));
    model.recovers_with(IN_TIME, bound, all_know_the_stopped, |suffix| {
        let suffix = suffix.without_history().without_calls();
        suffix.without_messages().despite(1, all).when(|state| {
            let mut members = state.running();
            members.all(|(id, member)| member.volatile.view[&id].status != Status::Left)
        })
    })
}

/// Adds [`RIGHT`] and [`FREED`].
pub(super) fn with_permanent_partitions(model: Model) -> Model {
    let all = NodeSet::first(model.len());
    let within = Duration::from_secs(5);
    let is_freed = |snapshot: &Snapshot<'_, Member, History>| {
        let running: NodeSet = snapshot.running().map(|(id, _)| id).collect();
        snapshot.running().all(|(id, member)| {
            let volatile = &member.volatile;
            // An update waits while there is no third member to pass it on to.
            let waits = |subject: &NodeId| running == NodeSet::from_iter([id, *subject]);
            let mut known = volatile.view.values();
            volatile.updates.keys().all(waits)
                && volatile.suspicions.is_empty()
                && known.all(|state| state.status != Status::Suspect)
        })
    };
    model
        .tolerates_partitions(
            RIGHT,
            within,
            Partition::partial(all),
            move |snapshot, partition| {
                views_follow_the_partition(snapshot, partition.with_majority(all))
            },
            // The goal says who is alive, so no further value has to stay the same.
            |suffix, _| {
                let period = Duration::from_secs(4);
                suffix.without_history().then_keeps(period, |_| ())
            },
        )
        .recovers_with(FREED, 2 * within, is_freed, |suffix| {
            let suffix = suffix.without_history().without_messages();
            suffix.despite(1, all)
        })
}

/// Requires that the news of a restart reaches another member.
pub(super) fn with_noticed_restart(model: Model) -> Model {
    model.sometimes(
        "a member learns the new incarnation of one that has restarted",
        |snapshot| {
            snapshot
                .running()
                .filter(|(_, member)| has_restarted(&member.volatile))
                .any(|(id, member)| {
                    let own = member.volatile.view.get(&id);
                    snapshot
                        .running()
                        .any(|(other, peer)| other != id && peer.volatile.view.get(&id) == own)
                })
        },
    )
}

/// Requires that the model's partition is mistaken for a crash.
pub(super) fn with_false_death(model: Model) -> Model {
    sometimes_partitioned(
        model,
        "a member believes one dead that a partition has cut off from it",
        |snapshot, partition| {
            snapshot.running().any(|(id, member)| {
                member.volatile.view.iter().any(|(other, state)| {
                    state.status == Status::Dead && !partition.connects(id, *other)
                })
            })
        },
    )
}

/// True if a helper remembers a probe with a higher number than its origin has reached. Only the
/// loss of a disk makes the numbers go back.
pub(super) fn has_relay_from_lost_run(snapshot: &Snapshot<'_, Member, History>) -> bool {
    snapshot.running().any(|(id, origin)| {
        snapshot
            .running()
            .filter_map(|(_, helper)| helper.volatile.relays.get(&id))
            .any(|relay| origin.volatile.number < relay.number)
    })
}

/// The goal of [`RIGHT`]: each connected member believes exactly the connected members alive.
fn views_follow_the_partition(
    snapshot: &Snapshot<'_, Member, History>,
    connected: NodeSet,
) -> bool {
    let mut members = snapshot.running().filter(|(id, _)| connected.contains(*id));
    members.all(|(_, member)| {
        let mut states = member.volatile.view.iter();
        states.all(|(id, state)| state.is_live() == connected.contains(*id))
    })
}

/// The goal of *helpers relay*: member 2 has passed on the answer to the last probe of member 0.
fn is_relayed(snapshot: &Snapshot<'_, Member, History>) -> bool {
    let volatile = |id| Some(&snapshot.node(NodeId(id))?.up()?.volatile);
    let relay = volatile(2).and_then(|helper| helper.relays.get(&NodeId(0)));
    volatile(0).zip(relay).is_some_and(|(origin, relay)| {
        (relay.number, relay.target) == (origin.number, None) && origin.probe.is_none()
    })
}

/// The goal of *strong completeness*: every running member believes every stopped member dead.
fn all_know_the_stopped(snapshot: &Snapshot<'_, Member, History>) -> bool {
    let running: Vec<&Volatile> = snapshot
        .running()
        .map(|(_, state)| &state.volatile)
        .collect();
    let nodes = (0..).map(NodeId).zip(snapshot.nodes());
    let mut stopped = nodes.filter(|(_, node)| node.up().is_none());
    stopped.all(|(id, _)| {
        let mut states = running.iter().map(|volatile| volatile.view.get(&id));
        states.all(|state| state.is_some_and(|state| state.status == Status::Dead))
    })
}

/// The goal of *views converge*: every member that has not left holds, of each running member, the
/// state which that member holds of itself. So a member that has left is believed to have left. A
/// member that is down must not be believed alive.
fn all_views_agree(snapshot: &Snapshot<'_, Member, History>) -> bool {
    let views: Vec<(NodeId, &MemberStates)> = snapshot
        .running()
        .map(|(id, state)| (id, &state.volatile.view))
        .collect();
    let has_left = |id: &NodeId, view: &MemberStates| {
        view.get(id).is_some_and(|own| own.status == Status::Left)
    };
    let mut present = views.iter().filter(|(id, view)| !has_left(id, view));
    let is_up = |id: &NodeId| views.iter().any(|(other, _)| other == id);
    present.all(|(_, view)| {
        view.iter().all(|(id, state)| is_up(id) || !state.is_live())
            && views.iter().all(|(other, theirs)| {
                let known = view.get(other);
                known.is_some() && known == theirs.get(other)
            })
    })
}
