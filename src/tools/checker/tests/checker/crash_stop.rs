//! Models in which a node that crashes never restarts.

use quorate_checker::calls::RETURNS;
use quorate_checker::prelude::*;

use crate::engines::check_and_compare;
use crate::permanent_partitions::{Poll, model};

/// Three nodes, of which one may crash. A call at n0 returns once `quorum` nodes have echoed it.
fn crashing(quorum: usize) -> ModelOf<Poll> {
    model(quorum, false).crashes(0..3, 1)
}

fn refuted(model: ModelOf<Poll>) -> Option<&'static str> {
    check_and_compare("poll", model).unwrap().refuted
}

#[test]
fn a_quorum_of_all_survives_a_crash_only_if_the_node_restarts() {
    assert_eq!(refuted(crashing(3)), None);
    let report = check_and_compare("poll", crashing(3).crash_stop()).unwrap();
    assert_eq!(report.refuted, Some(RETURNS.name));
    let trace = report.trace.unwrap();
    assert!(trace.contains("stays down"), "{trace}");
    assert!(!trace.contains("restarts"), "{trace}");
}

/// The node that crashes may also be the one that the client has called.
#[test]
fn a_majority_survives_a_permanent_crash() {
    assert_eq!(refuted(crashing(2).crash_stop()), None);
}

#[test]
fn a_permanent_crash_counts_among_the_tolerated_failures() {
    assert_eq!(refuted(crashing(2).crash_stop().tolerates(0..3, 1)), None);
    assert!(refuted(crashing(2).crash_stop().tolerates(0..3, 2)).is_some());
}

#[test]
fn permanent_crashes_need_a_budget() {
    let error = check_and_compare("poll", model(2, false).crash_stop()).unwrap_err();
    assert!(error.to_string().contains("add `.crashes(..)`"), "{error}");
}
