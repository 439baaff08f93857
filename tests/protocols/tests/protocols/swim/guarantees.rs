//! The guarantees of SWIM in real time that need certain settings, or a certain failure.

use std::time::Duration;

use quorate_machine::{Machine, NodeId, NodeSet};
use quorate_protocols::membership::swim::{Call, Event, MemberState, Status, Swim, Timer};
use quorate_protocols::values::group::Group;
use quorate_simulation::{FAST, Simulation};

use super::{ack, at, message_about};
use crate::harness::pick;

const PERIOD: Duration = Duration::from_millis(200);

/// A group of members with the same settings.
fn group(settings: &Swim, seed: u64) -> Simulation<Swim> {
    let members = settings.members.ids().iter();
    let machines = members.map(|&me| Swim {
        me,
        ..settings.clone()
    });
    Simulation::new(machines, FAST, seed)
}

fn deployed(count: usize) -> Swim {
    Swim::new(NodeId(0), Group::first(count))
}

/// True if all running members know each other in their present states.
fn views_agree(group: &Simulation<Swim>) -> bool {
    group.members.iter().all(|(node, member)| {
        let own = member.state.volatile.view.get(node);
        let mut views = group
            .members
            .values()
            .map(|member| &member.state.volatile.view);
        views.all(|view| view.get(node) == own)
    })
}

/// True if no other running member believes that `node` is live.
fn is_given_up(group: &Simulation<Swim>, node: NodeId) -> bool {
    let mut others = group
        .members
        .values()
        .filter(|member| member.machine.me != node);
    others.all(|member| !member.state.volatile.view[&node].is_live())
}

/// A false death moves the service of `membership`, or stops it.
#[test]
fn with_deployed_settings_no_member_is_declared_dead_for_loss_or_one_broken_link() {
    for count in [3, 5, 12] {
        let mut group = group(&deployed(count), 0);
        group.speed.round_trip = Duration::from_millis(38);
        group.faults.partitions.insert((NodeId(0), NodeId(1)));
        assert_eq!(group.run_for(PERIOD * 40), [], "not even a suspicion");
        group.heal();
        group.faults.lost_percent = 15;
        for (_, event) in group.run_for(PERIOD * 100) {
            if let Event::Changed { member_state, .. } = event {
                assert_ne!(member_state.status, Status::Dead, "among {count}");
            }
        }
    }
}

#[test]
fn the_last_live_helper_relays_for_members_without_a_link() {
    let mut group = group(&deployed(9), 0);
    (3..9).for_each(|node| group.crash(NodeId(node)));
    group.run_for(PERIOD * 100);
    group.faults.partitions.insert((NodeId(0), NodeId(1)));
    assert_eq!(group.run_for(PERIOD * 100), []);
}

/// Without updates, as if all were lost, only asking the third member can reveal the mistake.
#[test]
fn members_without_a_link_do_not_believe_each_other_dead_for_ever() {
    let mut group = group(
        &Swim {
            update_pings: 0,
            ..deployed(3)
        },
        0,
    );
    group.isolate(NodeId(0));
    group.run_for(PERIOD * 40);
    assert!(is_given_up(&group, NodeId(0)));
    group
        .faults
        .partitions
        .retain(|(from, to)| ![*from, *to].contains(&NodeId(2)));
    group.within(PERIOD * 40, views_agree);
}

#[test]
fn members_that_know_only_a_seed_find_each_other_although_it_starts_last() {
    for neighbours_max in [None, Some(2)] {
        let machines = (0..5).map(|me| Swim {
            me: NodeId(me),
            members: Group::default(),
            seeds: NodeSet::first(1),
            neighbours_max,
            ..deployed(5)
        });
        let mut group = Simulation::new(machines, FAST, 0);
        group.crash(NodeId(0));
        group.run_for(PERIOD * 20);
        group.heal();
        group.within(PERIOD * 100, views_agree);
    }
}

/// Only n0 probes, so the suspicion and its refutation both have to travel through the helper.
#[test]
fn a_suspect_refutes_through_a_helper() {
    let machines = [200, 200_000, 200_000]
        .into_iter()
        .zip(0..)
        .map(|(period_ms, me)| Swim {
            me: NodeId(me),
            period_ms,
            update_pings: 0,
            ..deployed(3)
        });
    let mut group = Simulation::new(machines, FAST, 0);
    group.faults.partitions.insert((NodeId(0), NodeId(1)));
    let suspicion = message_about(1, at(Status::Suspect, 0));
    group.inject(NodeId(2), NodeId(0), suspicion);
    let events = group.run_for(PERIOD * 20);
    let beliefs = pick!(events, (NodeId(0), Event::Changed { member_state, .. }) => member_state);
    assert_eq!(beliefs, [at(Status::Suspect, 0), MemberState::alive(1)]);
}

#[test]
fn neither_churn_nor_late_answers_postpone_the_detection_of_a_crash() {
    let mut group = group(&deployed(2), 0);
    group.crash(NodeId(1));
    let limit = Duration::from_millis(deployed(2).detection_ms_max(1));
    let mut incarnation = 0;
    while group.now < limit {
        incarnation += 1;
        for status in [Status::Alive, Status::Left] {
            let news = message_about(2, at(status, incarnation));
            group.inject(NodeId(2), NodeId(0), news);
        }
        group.inject(NodeId(2), NodeId(0), ack(NodeId(2), 0));
        group.run_for(PERIOD / 10);
    }
    assert!(is_given_up(&group, NodeId(1)));
}

/// The takeover of a service waits for this, and a small group has too few members to confirm.
#[test]
fn a_pair_detects_a_crash_within_three_seconds() {
    let mut group = group(&deployed(2), 0);
    group.crash(NodeId(1));
    group.within(PERIOD * 15, |group| is_given_up(group, NodeId(1)));
}

/// Lifeguard's local health. At the full rate, the member would accuse another every two periods.
#[test]
fn a_member_of_a_large_group_accuses_others_slowly_while_nobody_answers() {
    let mut group = Simulation::new([deployed(32)], FAST, 0);
    let events = group.run_for(PERIOD * 40);
    let accusations = pick!(events, (_, Event::Suspected { .. }) => ()).len();
    assert!((1..=10).contains(&accusations), "{accusations}");
}

/// Each announcement to a live member is answered with a whole view.
#[test]
fn a_whole_group_makes_only_a_few_announcements_in_a_period_whatever_its_size() {
    for count in [3, 64, 1_000] {
        let delay = deployed(count).delay(&Timer::Exchange { after: NodeId(0) });
        let mean = (delay.start + delay.end) / 2;
        assert!(PERIOD * u32::try_from(count).unwrap() < mean * 5, "{count}");
    }
}

/// The member leaves during a probe, a suspicion or a death of n2, and its seed n9 never answers.
#[test]
fn a_member_that_has_left_falls_silent_whatever_it_was_doing() {
    for neighbours_max in [None, Some(2)] {
        for moment in 0..50 {
            let settings = Swim {
                neighbours_max,
                seeds: NodeId(9).into(),
                ..deployed(3)
            };
            let mut group = group(&settings, 0);
            group.speed.round_trip = Duration::from_millis(38);
            group.crash(NodeId(2));
            group.run_for(PERIOD * moment / 3);
            group.submit(NodeId(0), |call_id| Call::Leave { call_id });
            group.run_for(PERIOD);
            group.crash(NodeId(1));
            group.run_for(PERIOD);
            let before = group.traffic.messages;
            group.run_for(PERIOD * 30);
            assert_eq!(group.traffic.messages, before, "at moment {moment}");
        }
    }
}
