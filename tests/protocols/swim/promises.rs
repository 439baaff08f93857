//! The promises of SWIM in real time, in simulated groups whose seed draws the size, the settings
//! and the faults.

use std::time::Duration;

use quorate_machine::{Machine, NodeId, NodeSet};
use quorate_protocols::membership::swim::{Call, Durable, Event, MemberState, Status, Swim, Timer};
use quorate_protocols::values::group::Group;
use quorate_simulation::{FAST, Simulation};

use super::{ack, at, message_about};
use crate::harness::pick;
use crate::shake::Shake as _;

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
        let mut views = group.members.values().map(|it| &it.state.volatile.view);
        views.all(|view| view.get(node) == own)
    })
}

/// True if no other running member believes that `node` is live.
fn is_given_up(group: &Simulation<Swim>, node: NodeId) -> bool {
    let mut others = group.members.values().filter(|it| it.machine.me != node);
    others.all(|it| !it.state.volatile.view[&node].is_live())
}

/// Runs until `is_reached`, which must take no longer than `limit`.
#[track_caller]
fn reach(
    group: &mut Simulation<Swim>,
    limit: Duration,
    is_reached: impl Fn(&Simulation<Swim>) -> bool,
) {
    let deadline = group.now + limit;
    while !is_reached(group) {
        assert!(group.now < deadline, "not reached within {limit:?}");
        group.run_for(PERIOD);
    }
    assert!(group.members.values().all(|it| it.machine.holds(&it.state)));
}

/// Asserts that nobody is suspected any more, and that each member only pings and answers.
#[track_caller]
fn assert_comes_to_rest(group: &mut Simulation<Swim>) {
    reach(group, PERIOD * 100, |group| {
        let mut states = group.members.values().map(|it| &it.state.volatile);
        views_agree(group) && states.all(|it| it.updates.is_empty() && it.suspicions.is_empty())
    });
    let before = group.traffic.messages;
    assert_eq!(group.run_for(PERIOD * 10), []);
    let each = (group.traffic.messages - before) / group.members.len();
    assert!((10..=26).contains(&each), "{each} messages in ten periods");
}

fn storm(seed: u64) {
    println!("seed {seed}");
    let mut dice = Simulation::<Swim>::new([], FAST, seed);
    let count = dice.dice.any_of(&[3, 4, 5, 7]);
    let settings = Swim {
        neighbours_max: dice.dice.any_of(&[None, None, Some(3)]),
        helpers: dice.dice.any_of(&[1, 2]),
        updates_max: dice.dice.any_of(&[1, 4]),
        update_pings: dice.dice.any_of(&[1, 3]),
        health_max: dice.dice.any_of(&[0, 2]),
        suspicion_periods: dice.dice.any_of(&[1, 3]),
        confirmations_max: dice.dice.any_of(&[0, 2]),
        ..deployed(count)
    };
    let nodes = settings.members.ids();
    let mut group = group(&settings, seed);
    for _ in 0..6 {
        group.shake(PERIOD * 10);
        if group.dice.below(4) == 0 {
            // A member loses its disk.
            let me = group.dice.any_of(nodes);
            group.start(
                me,
                Swim {
                    me,
                    ..settings.clone()
                },
                Durable::default(),
            );
        }
        let periods = group.dice.any_of(&[2, 8, 25]);
        group.run_for(PERIOD * periods);
    }
    group.heal();
    if settings.neighbours_max.is_none() {
        // Two members that have no link learn through the others that both are alive.
        let ends = [NodeId(0), NodeId(1)];
        group
            .faults
            .cuts
            .extend([(ends[0], ends[1]), (ends[1], ends[0])]);
        group.run_for(PERIOD * 10);
        reach(&mut group, PERIOD * 200, |group| {
            let mut views = group.members.values().map(|it| &it.state.volatile.view);
            views.all(|view| view.values().all(|it| it.status == Status::Alive))
        });
        group.heal();
    }
    group.run_for(PERIOD * 10); // The last late messages arrive.
    assert_comes_to_rest(&mut group);

    // With partial views, members that do not ping the victim may have to wait for exchanges.
    let detection = Duration::from_millis(settings.detection_ms_max(count as u64 - 1));
    let limit = detection * settings.neighbours_max.map_or(1, |_| 3);
    let victim = group.dice.any_of(nodes);
    group.crash(victim);
    reach(&mut group, limit, |group| is_given_up(group, victim));
    group.restart(victim);
    reach(&mut group, PERIOD * 60, views_agree);

    group.call(victim, |call_id| Call::Leave { call_id });
    reach(&mut group, limit, |group| is_given_up(group, victim));
    group.restart(victim);
    reach(&mut group, PERIOD * 60, views_agree);
}

#[test]
fn views_become_right_whatever_the_faults() {
    (0..40).for_each(storm);
}

/// A false death moves the service of `membership`, or stops it.
#[test]
fn with_deployed_settings_no_member_is_declared_dead_for_loss_or_one_broken_link() {
    for count in [3, 5, 12] {
        let mut group = group(&deployed(count), 0);
        group.speed.round_trip = Duration::from_millis(38);
        group.faults.cuts.insert((NodeId(0), NodeId(1)));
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
    group.faults.cuts.insert((NodeId(0), NodeId(1)));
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
        .cuts
        .retain(|(from, to)| ![*from, *to].contains(&NodeId(2)));
    reach(&mut group, PERIOD * 40, views_agree);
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
        assert_comes_to_rest(&mut group);
    }
}

/// Only n0 probes, so the suspicion and its refutation both have to travel through the helper.
#[test]
fn a_suspect_refutes_through_a_helper() {
    let machines = [200, 200_000, 200_000].into_iter().zip(0..);
    let machines = machines.map(|(period_ms, me)| Swim {
        me: NodeId(me),
        period_ms,
        update_pings: 0,
        ..deployed(3)
    });
    let mut group = Simulation::new(machines, FAST, 0);
    group.faults.cuts.insert((NodeId(0), NodeId(1)));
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
    reach(&mut group, PERIOD * 15, |it| is_given_up(it, NodeId(1)));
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
            group.call(NodeId(0), |call_id| Call::Leave { call_id });
            group.run_for(PERIOD);
            group.crash(NodeId(1));
            group.run_for(PERIOD);
            let before = group.traffic.messages;
            group.run_for(PERIOD * 30);
            assert_eq!(group.traffic.messages, before, "at moment {moment}");
        }
    }
}
