//! The cost and the speed of gossip and SWIM, as deployed.

use quorate_simulator::many::gossip::{self, Fault, Report};
use quorate_simulator::many::{Plan, percentile, swim};

fn plan(members: usize, loss: u8, seconds: u32, rate: u32) -> Plan {
    Plan {
        members,
        loss,
        seconds,
        rate,
    }
}

/// A report, and the median and the worst time until a write is everywhere.
fn spread(plan: Plan, fault: Fault, seeds: u64) -> (Report, [u32; 2]) {
    let report = gossip::run(plan, fault, 0..seeds);
    println!("{plan:?}, {fault:?}: {report}");
    assert_eq!(report.missed, 0);
    let times = [50, 100].map(|it| percentile(&report.reached[2], it));
    (report, times)
}

/// Half of the operations are reads, which cause no messages.
#[test]
fn an_operation_among_25_takes_few_messages_and_little_time() {
    for (operations, messages_max) in [(100, 20), (10, 30)] {
        let (report, [median, worst]) = spread(plan(25, 0, 20, operations / 2), Fault::None, 3);
        assert!(report.traffic.messages <= messages_max * 3 * 20 * u64::from(operations));
        assert!((100..=400).contains(&median) && worst <= 600);
    }
}

#[test]
fn idle_members_send_two_messages_a_second() {
    let (report, _) = spread(plan(25, 0, 60, 0), Fault::None, 1);
    assert!(report.traffic.messages <= 50 * 60);
}

#[test]
fn writes_are_everywhere_two_seconds_after_a_partition() {
    for (rate, seeds) in [(50, 5), (5, 20)] {
        let (_, [median, worst]) = spread(plan(25, 0, 10, rate), Fault::Partition, seeds);
        assert!(100 <= median && worst <= 2_000);
    }
}

#[test]
fn trees_bypass_a_dead_member() {
    // A sixth of the trees lead through it.
    let (report, _) = spread(plan(25, 0, 10, 50), Fault::Crash, 1);
    assert_eq!(percentile(&report.reached[2], 95), 200);
}

#[test]
fn writes_reach_1000_members_despite_loss() {
    let (_, [_, worst]) = spread(plan(1_000, 20, 1, 10), Fault::Crash, 1);
    assert!(worst <= 10_000);
}

#[test]
fn of_1000_members_the_dead_one_is_detected_and_suspects_survive() {
    let report = swim::run(plan(1_000, 5, 3, 1), 0..1);
    assert!(matches!(report.detected[..], [..=15_000]), "{report}");
    assert!(
        report.false_suspicions >= 3 && report.false_deaths == 0,
        "{report}"
    );
}

#[test]
fn false_deaths_are_counted_where_little_arrives() {
    assert!(swim::run(plan(10, 90, 60, 0), 0..1).false_deaths > 0);
}
