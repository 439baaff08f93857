//! The guarantees of the deployed service in real time: one worker runs it, keeps it while it is
//! healthy, and is replaced in time when it is not.

use std::time::Duration;

use quorate_machine::{Machine, NodeId};
use quorate_protocols::membership::lease::{self, Epoch, Outcome};
use quorate_protocols::membership::singleton::{self, Singleton};
use quorate_protocols::membership::{Call, Event, Membership, swim};
use quorate_protocols::values::group::Group;
use quorate_simulation::{FAST, Simulation};

use crate::harness::pick;

const SECOND: Duration = Duration::from_secs(1);

struct Service {
    cluster: Simulation<Membership>,
    workers: Vec<NodeId>,
    authority: NodeId,
    resource: NodeId,
}

impl Service {
    fn new(workers: usize, seed: u64) -> Self {
        Self::with_settings(workers, seed, |_| {})
    }

    fn with_settings(workers: usize, seed: u64, change: impl Fn(&mut Singleton)) -> Self {
        let members = Group::first(workers + 2);
        let ids = members.ids();
        let machines = ids.iter().map(|me| {
            let mut machine = Membership::new(*me, &members);
            change(&mut machine.singleton);
            machine
        });
        Self {
            cluster: Simulation::new(machines, FAST, seed),
            workers: ids[..workers].to_vec(),
            authority: ids[workers],
            resource: ids[workers + 1],
        }
    }

    /// Writes at every worker, and runs for a quarter of a second. Returns the worker whose write
    /// succeeded, with its token.
    fn write(&mut self) -> Option<(NodeId, Epoch)> {
        for worker in &self.workers {
            let value = String::new();
            self.cluster
                .submit(*worker, |call_id| Call::Write { call_id, value });
        }
        let mut writer = None;
        let end = self.cluster.now + SECOND / 4;
        self.cluster.run_until(end, |cluster, node, event| {
            let Event::Singleton(singleton::Event::Lease(event)) = event else {
                return;
            };
            let token_of = |node| {
                let lease = &cluster.members[node].state.volatile.singleton.lease;
                lease.holding.as_ref().map(|holding| holding.epoch)
            };
            if let lease::Event::Held { .. } = event {
                assert_eq!(cluster.members.keys().filter_map(token_of).count(), 1);
            } else if let lease::Event::Done {
                outcome: Outcome::Written,
                ..
            } = event
            {
                writer = token_of(&node).map(|token| (node, token));
            }
        });
        writer
    }

    fn write_for(&mut self, duration: Duration) {
        let end = self.cluster.now + duration;
        while self.cluster.now < end {
            self.write();
        }
        assert!(
            self.cluster
                .members
                .values()
                .all(|member| member.machine.holds(&member.state))
        );
    }

    /// Asserts that for three seconds all writes of one worker succeed under one lease, and
    /// returns that worker and its token.
    #[track_caller]
    fn steady_writer(&mut self) -> (NodeId, Epoch) {
        let writers: Vec<_> = (0..12).map(|_| self.write()).collect();
        assert!(
            writers.iter().all(|writer| *writer == writers[0]),
            "{writers:?}"
        );
        writers[0].expect("a worker runs the service")
    }
}

/// The running worker's links to the authority and to the resource fail in turn, in each direction.
#[test]
fn a_worker_that_loses_a_link_is_replaced_in_time_and_its_successor_stays() {
    let mut service = Service::new(3, 0);
    service.write_for(SECOND);
    for peer in [service.authority, service.resource] {
        for is_outgoing in [true, false] {
            let (first, _) = service.steady_writer();
            let link = if is_outgoing {
                (first, peer)
            } else {
                (peer, first)
            };
            service.cluster.faults.partitions.insert(link);
            service.write_for(Duration::from_millis(3_250));
            let successor = service.steady_writer();
            service.cluster.restart(first);
            assert_eq!(service.steady_writer(), successor, "after a restart");
            service.cluster.heal();
            assert_eq!(service.steady_writer(), successor, "after the partition");
        }
    }
}

#[test]
fn a_worker_that_keeps_restarting_is_replaced_and_so_is_a_successor_that_dies() {
    for uptime in [SECOND / 4, SECOND * 3 / 4, SECOND * 3 / 2] {
        let mut service = Service::new(3, 0);
        service.write_for(SECOND);
        let (first, _) = service.steady_writer();
        while service.cluster.now < SECOND * 10 {
            service.cluster.restart(first);
            service.write_for(uptime);
        }
        let (successor, _) = service.steady_writer();
        assert_ne!(successor, first);
        service.cluster.crash(successor);
        service.write_for(SECOND * 4);
        service.steady_writer();
    }
}

#[test]
fn the_last_able_worker_takes_over_and_stays_although_others_return_or_restart() {
    let mut service = Service::new(3, 0);
    service.write_for(SECOND * 2);
    let links = [
        (NodeId(0), service.authority),
        (NodeId(1), service.resource),
    ];
    service.cluster.faults.partitions.extend(links);
    service.write_for(SECOND * 4);
    let writer = service.steady_writer();
    service.cluster.heal();
    for node in (0..5).map(NodeId).filter(|node| *node != writer.0) {
        service.cluster.restart(node);
        assert_eq!(service.steady_writer(), writer, "{node}");
    }
}

#[test]
fn the_service_runs_with_round_trips_of_almost_four_ping_intervals_and_without_pings() {
    for ping_ms in [Some(20), None] {
        let mut service = Service::with_settings(2, 0, |settings| settings.ping_ms = ping_ms);
        service.cluster.speed.round_trip = Duration::from_millis(75);
        service.write_for(SECOND * 3);
        service.steady_writer();
    }
}

/// The numbers of pings begin anew at a restart, so the old answers look like future ones.
#[test]
fn answers_from_before_its_restart_do_not_stop_the_only_worker() {
    let mut service = Service::new(1, 0);
    service.write_for(SECOND * 20);
    service.cluster.faults.repeated_percent = 100;
    service.cluster.faults.lateness_max = SECOND;
    service.write_for(SECOND);
    service.cluster.heal();
    service.cluster.restart(NodeId(0));
    service.write_for(SECOND * 4);
    service.steady_writer();
}

#[test]
fn the_flapping_link_of_another_worker_does_not_postpone_the_service() {
    let mut service = Service::with_settings(3, 0, |settings| settings.settle_ms = 3_000);
    for _ in 0..3 {
        service
            .cluster
            .faults
            .partitions
            .insert((NodeId(2), service.authority));
        service.write_for(SECOND * 2);
        service.cluster.heal();
        service.write_for(SECOND);
    }
    assert!(service.write().is_some());
}

/// The first worker loses its lease, and the next in line is up for `up` and down for `down` in
/// turn. Returns the time until a worker gets the lease again, or 20 seconds if none does.
fn outage_beside_a_crash_loop(up: Duration, down: Duration) -> Duration {
    let mut service = Service::new(3, 0);
    service.write_for(SECOND);
    service.cluster.crash(NodeId(1));
    service.write_for(SECOND * 3 / 2);
    service.cluster.restart(NodeId(0));
    let start = service.cluster.now;
    let is_held = |(_, event): &(NodeId, Event)| {
        matches!(
            event,
            Event::Singleton(singleton::Event::Lease(lease::Event::Held { .. }))
        )
    };
    while service.cluster.now < start + SECOND * 20 {
        service.cluster.restart(NodeId(1));
        let mut events = service.cluster.run_for(up);
        service.cluster.crash(NodeId(1));
        events.extend(service.cluster.run_for(down));
        if events.iter().any(is_held) {
            break;
        }
    }
    service.cluster.now.saturating_sub(start)
}

#[test]
fn a_successor_that_restarts_before_its_links_are_tested_is_passed_over() {
    let outage = outage_beside_a_crash_loop(SECOND / 4, Duration::ZERO);
    assert!(outage < SECOND * 4, "{outage:?}");
}

/// The successor lives long enough to report working links, so it stays first in line, but not long
/// enough to ask for a lease, whose loss would move it to the back.
#[test]
fn a_successor_that_keeps_crashing_before_it_asks_for_the_lease_is_passed_over() {
    let ms = Duration::from_millis;
    for up in [450, 500, 600] {
        for down in [0, 300, 500, 600] {
            let outage = outage_beside_a_crash_loop(ms(up), ms(down));
            assert!(outage < SECOND * 9, "{outage:?}: up {up} ms, down {down}");
        }
    }
}

/// So no number of workers that never ask for the lease can keep it from one that would.
#[test]
fn while_nobody_takes_the_lease_each_worker_has_its_turn_at_the_front() {
    let mut service = Service::new(4, 0);
    for worker in service.workers.clone() {
        service.cluster.crash(worker);
    }
    let mut fronts = Vec::new();
    for _ in 0..18 {
        service.cluster.run_for(SECOND);
        let authority = &service.cluster.members[&service.authority];
        fronts.push(authority.state.volatile.singleton.links.front);
    }
    assert!(
        service.workers.iter().all(|worker| fronts.contains(worker)),
        "{fronts:?}"
    );
}

/// Workers from n64 on are no candidates, but are watched like the others.
#[test]
fn in_a_large_cluster_every_worker_knows_that_all_are_alive() {
    let mut service = Service::new(66, 0);
    service.cluster.run_for(SECOND * 2);
    for worker in [NodeId(0), NodeId(65)] {
        service
            .cluster
            .submit(worker, |call_id| Call::Members { call_id });
        let events = service.cluster.run_for(FAST.round_trip);
        let views = pick!(events, (_, Event::Swim(swim::Event::Members { states, .. })) => states);
        let alive = views[0]
            .values()
            .filter(|member| member.status == swim::Status::Alive);
        assert_eq!(alive.count(), 66);
    }
}

#[test]
fn the_interval_of_pings_can_be_set_by_name() {
    let mut machine = Membership::new(NodeId(0), &Group::first(3));
    let timeouts = machine.timeouts_by_name();
    assert!(timeouts.iter().any(|timeout| timeout.name == "ping_ms"));
}

#[test]
fn the_lease_expires_once_a_bound_on_requests_is_reached() {
    let mut service = Service::with_settings(1, 0, |settings| settings.requests_max = 2);
    service.write_for(SECOND / 2);
    assert!(service.write().is_some());
    service.write_for(SECOND * 2);
    assert_eq!(service.write(), None);
}
