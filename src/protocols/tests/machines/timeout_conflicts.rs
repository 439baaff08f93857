//! Combinations of timeouts are refused exactly where the delays of the timers stop fitting.

use quorate_machine::{Machine, NodeId, NodeSet};
use quorate_protocols::clients::cache::Cache;
use quorate_protocols::membership::{Membership, lease, singleton};
use quorate_protocols::storage::{causal, database, gossip, rebalance::Rebalance};

/// Asserts that `conflict` accepts the value `accepted`, and refuses its neighbour `refused`.
#[track_caller]
fn assert_boundary<T: Clone>(
    default: &T,
    conflict: fn(&T) -> Option<&'static str>,
    field: fn(&mut T) -> &mut u32,
    accepted: u32,
    refused: u32,
) {
    assert_eq!(conflict(default), None);
    let mut changed = default.clone();
    *field(&mut changed) = accepted;
    assert_eq!(conflict(&changed), None);
    *field(&mut changed) = refused;
    assert!(conflict(&changed).is_some());
}

fn membership() -> Membership {
    Membership::new(NodeId(0), &NodeSet::first(5).into())
}

#[test]
fn a_timeout_outlasts_the_retry_that_it_waits_for() {
    let default = &causal::Timeouts::DEFAULT;
    let conflict = causal::Timeouts::conflict;
    assert_boundary(
        default,
        conflict,
        |timeouts| &mut timeouts.inquire_ms,
        201,
        200,
    );
    assert_boundary(
        default,
        conflict,
        |timeouts| &mut timeouts.give_up_ms,
        201,
        200,
    );

    let default = &gossip::Timeouts::DEFAULT;
    let conflict = gossip::Timeouts::conflict;
    assert_boundary(
        default,
        conflict,
        |timeouts| &mut timeouts.overdue_ms,
        1_001,
        1_000,
    );
    assert_boundary(
        default,
        conflict,
        |timeouts| &mut timeouts.overdue_partial_ms,
        1_001,
        1_000,
    );
}

#[test]
fn replicas_outwait_coordinators_and_hints_outlast_their_delivery() {
    let node = Rebalance::new(NodeId(0), NodeSet::first(3), NodeSet::EMPTY).expect("members");
    let default = &node.database;
    let conflict = database::Database::conflict;
    assert_boundary(
        default,
        conflict,
        |database| &mut database.timeouts.finish_ms,
        4_200,
        4_199,
    );
    assert_boundary(
        default,
        conflict,
        |database| &mut database.timeouts.expire_hints_ms,
        1_001,
        1_000,
    );
}

#[test]
fn a_put_outlasts_its_invalidations_and_ticks_are_long_enough_to_count() {
    let default = &Cache::new(NodeId(0), NodeSet::first(3));
    assert_boundary(
        default,
        Cache::conflict,
        |cache| &mut cache.timeouts.call_ms,
        151,
        150,
    );
    assert_boundary(
        default,
        Cache::conflict,
        |cache| &mut cache.tick_ms,
        100,
        99,
    );
}

#[test]
fn a_period_can_be_divided_by_five() {
    let conflict = Membership::conflict;
    assert_boundary(
        &membership(),
        conflict,
        |membership| &mut membership.swim.period_ms,
        5,
        4,
    );
}

#[test]
fn a_lease_is_refused_exactly_if_it_may_end_before_its_renewal() {
    let mut node = membership();
    for term_ms in (4..40).chain([1_000]) {
        for drift_ms in 1..2 * term_ms {
            node.singleton.lease.term_ms = term_ms;
            node.singleton.lease.drift_ms = drift_ms;
            let renewal = node.singleton.delay(&singleton::Timer::KeepLease);
            let stop = node.singleton.lease.delay(&lease::Timer::Stop(0));
            let may_lapse = stop.start <= renewal.end;
            assert_eq!(
                node.conflict().is_some(),
                may_lapse,
                "{term_ms}, {drift_ms}"
            );
        }
    }
}
