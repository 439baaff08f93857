//! The cost and the speed of gossip and SWIM, as deployed.

use quorate_protocols::membership::swim::Swim;
use quorate_simulator::many::gossip::{self, Report};
use quorate_simulator::many::{Plan, percentile, swim};

fn plan(members: usize, loss: u8, seconds: u32, rate: u32) -> Plan {
    Plan {
        members,
        loss,
        seconds,
        rate,
        ..Plan::default()
    }
}

fn dying(deaths: usize, plan: Plan) -> Plan {
    Plan { deaths, ..plan }
}

fn cut(plan: Plan) -> Plan {
    Plan {
        is_cut: true,
        ..plan
    }
}

/// A report, and the median and the worst time until a write is everywhere.
fn spread(plan: Plan, seeds: u64) -> (Report, [u32; 2]) {
    let report = gossip::run(plan, 0..seeds);
    println!("{plan:?}: {report}");
    assert_eq!(report.missed, 0);
    let times = [50, 100].map(|it| percentile(&report.reached[2], it));
    (report, times)
}

/// Half of the operations are reads, which cause no messages.
#[test]
fn an_operation_among_25_takes_few_messages_and_little_time() {
    for (operations, messages_max) in [(100, 20), (10, 30)] {
        let (report, [median, worst]) = spread(plan(25, 0, 20, operations / 2), 3);
        assert!(report.traffic.messages <= messages_max * 3 * 20 * u64::from(operations));
        assert!((100..=400).contains(&median) && worst <= 600);
    }
}

#[test]
fn idle_members_send_two_messages_a_second() {
    let (report, _) = spread(plan(25, 0, 60, 0), 1);
    assert!(report.traffic.messages <= 50 * 60);
}

#[test]
fn writes_are_everywhere_two_seconds_after_a_partition() {
    for (rate, seeds) in [(50, 5), (5, 20)] {
        let (_, [median, worst]) = spread(cut(plan(25, 0, 10, rate)), seeds);
        assert!(100 <= median && worst <= 2_000);
    }
}

#[test]
fn trees_bypass_a_dead_member() {
    // A sixth of the trees lead through it.
    let (report, _) = spread(dying(1, plan(25, 0, 10, 50)), 1);
    assert_eq!(percentile(&report.reached[2], 95), 200);
}

#[test]
fn writes_reach_1000_members_despite_loss() {
    let (_, [_, worst]) = spread(dying(1, plan(1_000, 20, 1, 10)), 1);
    assert!(worst <= 10_000);
}

#[test]
fn of_1000_members_the_dead_one_is_detected_and_suspects_survive() {
    let report = swim::run(dying(1, plan(1_000, 5, 3, 1)), 0..1, Swim::new);
    assert!(report.traffic.peers_max <= 2 * 2 * 27, "{report}");
    assert!(matches!(report.detected[..], [..=15_000]), "{report}");
    assert!(
        report.false_suspicions >= 3 && report.false_deaths == 0,
        "{report}"
    );
}

#[test]
fn false_deaths_are_counted_where_little_arrives() {
    assert!(swim::run(plan(10, 90, 60, 0), 0..1, Swim::new).false_deaths > 0);
}

#[test]
fn views_stay_small_and_survivors_learn_every_write_when_half_are_dead() {
    let (report, [_, worst]) = spread(dying(500, plan(1_000, 5, 2, 10)), 1);
    assert!(worst <= 30_000 && report.traffic.peers_max <= 128);
}

#[test]
fn partial_views_of_swim_recover_from_a_partition_and_the_death_of_half() {
    let report = swim::run(dying(50, cut(plan(100, 5, 30, 0))), 0..1, Swim::new);
    assert!(report.false_deaths > 0 && report.missed == 0, "{report}");
}

#[test]
fn skipping_quiet_stretches_finds_as_many_false_suspicions_as_stepping() {
    for skips in [false, true] {
        let report = swim::run(
            Plan {
                skips,
                ..plan(70, 10, 1_000, 0)
            },
            0..1,
            Swim::new,
        );
        let error = f64::from(report.false_suspicions) - report.expected;
        assert!(
            report.expected > 50.0 && error.abs() < 3.0 * report.expected.sqrt(),
            "{report}"
        );
        assert_eq!(skips, report.stepped_ms < report.skipped_ms, "{report}");
    }
}

#[test]
fn skipping_finds_the_false_deaths_of_short_suspicions() {
    let plan = Plan {
        skips: true,
        ..plan(200, 5, 10 * 3_600, 0)
    };
    assert_eq!(swim::run(plan, 0..1, Swim::new).false_deaths, 0);
    let short = |me, members| Swim {
        suspicion_periods: 1,
        ..Swim::new(me, members)
    };
    assert!(swim::run(plan, 0..1, short).false_deaths > 0);
}

/// The two survivors have no helper, so a tenth of their probes fail.
#[test]
fn of_three_members_no_survivor_is_held_dead() {
    let report = swim::run(dying(1, plan(3, 5, 1, 0)), 0..2_000, Swim::new);
    assert!(report.false_deaths == 0 && report.missed == 0, "{report}");
}
