//! The service of `quorate serve` in a [simulation](quorate_simulation): SWIM, the choice of a
//! worker, and its lease.

use quorate_protocols::membership::singleton::{self, UNANSWERED_MAX};
use quorate_protocols::membership::swim::Status;
use quorate_protocols::membership::{Call, Event, Membership};
use quorate_protocols::values::group::Group;
use quorate_simulation::{
    Attempt, Bug, Collection, Guarantees, Member, Observer, Requests, Rng, Simulation,
    SystemUnderTest, Tolerance, ms,
};

use crate::common::prelude::*;
use crate::membership::lease::Holders;

/// The service, as a system under test. Its clients write, and its operator lists the members.
#[derive(Clone, Copy, Debug)]
pub struct SimulatedMembership;

fn is_worker(machine: &Membership) -> bool {
    machine.singleton.lease.holders.contains(machine.swim.me)
}

fn holds_the_lease(member: &Member<Membership>) -> bool {
    member.state.volatile.singleton.lease.holding.is_some()
}

fn nodes(cluster: &Simulation<Membership>, is_wanted: fn(&Member<Membership>) -> bool) -> NodeSet {
    let members = cluster.members.iter();
    members
        .filter(|(_, member)| is_wanted(member))
        .map(|(node, _)| *node)
        .collect()
}

impl SystemUnderTest for SimulatedMembership {
    type Machine = Membership;
    type Workload = Requests<()>;
    type Observer = Holders;

    const NAME: &'static str = "membership";

    fn workload(&self, _: &mut Rng, _: &Membership) -> Requests<()> {
        Requests {
            any: |_| (),
            probe: (),
        }
    }

    /// All times are a fifth of the server's defaults.
    fn machines(&self, rng: &mut Rng, members: Option<usize>) -> Vec<Membership> {
        let count = members.unwrap_or_else(|| rng.any_of(&[3, 4, 5, 5, 6]));
        let members = Group::first(count.max(3));
        let member = |me: &NodeId| {
            let mut machine = Membership::new(*me, &members);
            machine.swim.period_ms /= 5;
            let singleton = &mut machine.singleton;
            singleton.lease.term_ms /= 5;
            singleton.lease.drift_ms /= 5;
            singleton.settle_ms /= 5;
            singleton.turn_ms /= 5;
            singleton.ping_ms = singleton.ping_ms.map(|ms| ms / 5);
            machine
        };
        members.ids().iter().map(member).collect()
    }

    fn guarantees(&self, Membership { swim, singleton }: &Membership) -> Guarantees {
        let term = ms(singleton.lease.term_ms.into());
        let ping_ms = singleton.ping_ms.unwrap_or(0);
        let others = singleton.lease.holders.len().saturating_sub(1) as u64;
        let detection = ms(swim.detection_ms_max(others.max(1)));
        let silence = ms(u64::from(ping_ms) * (UNANSWERED_MAX + 1));
        let takeover = silence + ms((singleton.settle_ms + singleton.turn_ms).into());
        Guarantees {
            // A link carries pings, renewals or the answers to them.
            idle_interval: Some(ms(ping_ms.min(swim.period_ms).into()) / 2),
            collection: Some(Collection {
                within: term,
                frees_deleted_keys: false,
                survives_a_broken_link: false,
            }),
            // The views become right, the old lease ends, and the authority may move on to the next
            // worker once, because nobody takes the lease.
            ..Guarantees::new(detection + 2 * term + 3 * takeover, term / 4)
        }
    }

    fn accepts(&self, machine: &Membership, (): &()) -> bool {
        is_worker(machine)
    }

    fn call(&self, Attempt { call_id, .. }: Attempt<'_, Self>) -> Call {
        let value = Holders::value(call_id);
        Call::Write { call_id, value }
    }

    fn reply(_: <Membership as Calls>::Reply, _: &Event) -> Option<()> {
        Some(())
    }

    fn operate(&self, _: &mut Rng, _: &Member<Membership>, call_id: CallId) -> Option<Call> {
        Some(Call::Members { call_id })
    }

    fn serving(&self, cluster: &Simulation<Membership>) -> NodeSet {
        nodes(cluster, holds_the_lease)
    }

    fn tolerance(&self, cluster: &Simulation<Membership>) -> Tolerance {
        match nodes(cluster, |member| is_worker(&member.machine)) {
            workers if workers.len() >= 3 => Tolerance::Crash(workers),
            _ => Tolerance::Nothing,
        }
    }

    /// At rest all workers see each other alive, and the only one that wants the lease has it.
    fn unfinished(&self, cluster: &Simulation<Membership>) -> Option<String> {
        if self.serving(cluster).is_empty() {
            return Some("nobody holds the lease".into());
        }
        let mut workers = cluster
            .members
            .iter()
            .filter(|(_, member)| is_worker(&member.machine));
        workers.find_map(|(node, member)| {
            let memory = &member.state.volatile;
            let is_at_rest = memory
                .swim
                .view
                .values()
                .all(|member| member.status == Status::Alive)
                && holds_the_lease(member) == (memory.singleton.role != singleton::Role::Aside);
            (!is_at_rest).then(|| format!("{node} has {memory:?}"))
        })
    }

    fn bugs(&self) -> Vec<Bug<Membership>> {
        let suite = super::protocol();
        vec![Bug::new(
            "no-lease",
            "a worker writes without a lease",
            suite.seeded::<Membership>("no-lease"),
        )]
    }
}

impl Observer<Membership> for Holders {
    fn on_event(&mut self, cluster: &Simulation<Membership>, node: NodeId, event: &Event) {
        if let Event::Singleton(singleton::Event::Lease(event)) = event {
            let all = cluster
                .members
                .values()
                .map(|member| &member.state.volatile.singleton.lease);
            self.check(all, &cluster.members[&node].state.durable.lease, event);
        }
    }
}
