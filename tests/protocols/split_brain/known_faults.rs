//! Two runs in which a node serves outside a side that has taken over, although the settings are
//! those of a deployment and every heartbeat arrives in time or never. In both, the node that has
//! taken over relies on a report that is no longer true.
//!
//! These faults are not mended yet, and the documentation of the protocol names them. Whoever mends
//! one turns its test around.

use std::time::Duration;

use quorate_checker::action::Cut;
use quorate_machine::{NodeId, NodeSet};
use quorate_protocols::membership::split_brain::{SplitBrain, Status};
use quorate_simulation::{FAST, Simulation};

use super::set;

/// Long enough for any partition to be resolved.
const RESOLVED: Duration = Duration::from_secs(10);

/// A cluster in which all members reach each other and serve.
fn deployed(count: usize, seed: u64) -> Simulation<SplitBrain> {
    let members = NodeSet::first(count);
    assert!(SplitBrain::new(NodeId(0), members).timing.is_sound());
    let machines = members.iter().map(|me| SplitBrain::new(me, members));
    let mut cluster = Simulation::new(machines, FAST, seed);
    cluster.run_for(RESOLVED);
    cluster
}

fn status(cluster: &Simulation<SplitBrain>, node: u64) -> Status {
    cluster.members[&NodeId(node)].state.volatile.status
}

/// n0 and n2 have lost each other. n1 restarts again and again, and reaches each of them in turn.
/// Its heartbeats are never missing for long, and each of the two only ever hears that n1 is on its
/// side alone.
#[test]
fn two_sides_take_over_if_a_member_keeps_changing_sides() {
    let mut cluster = deployed(3, 0);
    for cut_off in [0, 2].map(NodeId).into_iter().cycle().take(40) {
        cluster.lose(move |from, to, _| from == cut_off || to == cut_off);
        cluster.restart(NodeId(1));
        cluster.run_for(Duration::from_millis(300));
    }
    assert_eq!(status(&cluster, 0), Status::TookOver(set(&[0, 1])));
    assert_eq!(status(&cluster, 2), Status::TookOver(set(&[1, 2])));
}

/// n2 does not hear n3, so both step aside, and n0 takes over. That link heals, and before n2 can
/// report this, n0 stops hearing n2. The settling time is no longer than the time until a heartbeat
/// is missed, so n2 can serve again before n0 notices anything.
#[test]
fn a_member_can_serve_again_before_the_side_that_took_over_notices() {
    let [n0, n2, n3] = [0, 2, 3].map(NodeId);
    let overlaps = |seed| {
        let mut cluster = deployed(4, seed);
        cluster.cut(&Cut::OneWay { from: n3, to: n2 });
        cluster.run_for(RESOLVED);
        assert_eq!(status(&cluster, 2), Status::Aside);
        cluster.heal();
        cluster.within(Duration::from_secs(1), |cluster| {
            let reports = &cluster.members[&n2].state.volatile.reports;
            reports.contains_key(&n3)
        });
        cluster.cut(&Cut::OneWay { from: n2, to: n0 });
        let mut has_overlapped = false;
        cluster.run_until(cluster.now + RESOLVED, |cluster, _, _| {
            has_overlapped |= status(cluster, 0) == Status::TookOver(set(&[0, 1]))
                && status(cluster, 2) != Status::Aside;
        });
        has_overlapped
    };
    assert!((0..100).any(overlaps));
}
