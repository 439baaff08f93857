//! SWIM in a [simulation](quorate_simulation), with members that leave and that lose their disks.

use std::sync::Arc;

use quorate_checker::refinement::Oracle;
use quorate_protocols::membership::swim::{Call, Event, RELAYS_MAX, Status, Swim};
use quorate_protocols::values::group::Group;
use quorate_simulation::{
    Attempt, Bug, Guarantees, Member, Requests, Rng, Simulation, SystemUnderTest, Tolerance, ms,
};

use super::abstraction::refinement;
use crate::common::prelude::*;

/// SWIM, as a system under test. During faults, any member may be believed dead. So its only
/// check of safety is refinement, and all others are those of liveness.
#[derive(Clone, Copy, Debug)]
pub struct SimulatedSwim;

fn has_left(member: &Member<Swim>) -> bool {
    let own = member.state.volatile.view.get(&member.machine.me);
    own.is_some_and(|own| own.status == Status::Left)
}

/// The running members that have not left.
fn present(cluster: &Simulation<Swim>) -> impl Iterator<Item = &Member<Swim>> {
    cluster.members.values().filter(|member| !has_left(member))
}

impl SystemUnderTest for SimulatedSwim {
    type Machine = Swim;
    type Workload = Requests<()>;
    type Observer = ();

    const NAME: &'static str = "swim";
    const RARE_EVENTS: &'static [&'static str] = &[
        "action LoseDisk",
        "event Left",
        "event Refuted",
        "message PingRequest",
    ];

    fn workload(&self, _: &mut Rng, _: &Swim) -> Requests<()> {
        Requests {
            any: |_| (),
            probe: (),
        }
    }

    fn machines(&self, rng: &mut Rng, members: Option<usize>) -> Vec<Swim> {
        let members = Group::first(members.unwrap_or_else(|| rng.any_of(&[3, 4, 5, 7])));
        let swim = Swim {
            neighbours_max: rng.any_of(&[None, None, Some(3)]),
            helpers: rng.any_of(&[1, 2]),
            updates_max: rng.any_of(&[1, 4]),
            update_pings: rng.any_of(&[1, 3]),
            health_max: rng.any_of(&[0, 2]),
            period_ms: rng.any_of(&[20, 60]),
            suspicion_periods: rng.any_of(&[1, 3]),
            confirmations_max: rng.any_of(&[0, 2]),
            relays_max: rng.any_of(&[1, 2, RELAYS_MAX]),
            ..Swim::new(NodeId(0), members.clone())
        };
        let member = |me: &NodeId| Swim {
            me: *me,
            ..swim.clone()
        };
        members.ids().iter().map(member).collect()
    }

    fn guarantees(&self, swim: &Swim) -> Guarantees {
        let period = ms(swim.period_ms.into());
        let others = swim.members.ids().len().saturating_sub(1);
        let detection = ms(swim.detection_ms_max(others as u64));
        let others = u32::try_from(others).unwrap_or(u32::MAX);
        // A tour is the time in which a member exchanges views with every other member. The delays
        // grow with the group.
        let tour = others * period * (swim.announce_periods + others);
        Guarantees {
            // In a period, a link carries at most a ping, an answer and a view.
            idle_interval: Some(period / 3),
            // With partial views, a member that does not ping the dead one may have to be told.
            repair: Some(detection + swim.neighbours_max.map_or(Duration::ZERO, |_| tour)),
            ..Guarantees::new(detection + 2 * tour, period)
        }
    }

    fn oracle(&self) -> Option<Arc<dyn Oracle<Swim>>> {
        Some(Arc::new(refinement()))
    }

    fn call(&self, Attempt { call_id, .. }: Attempt<'_, Self>) -> Call {
        Call::Members { call_id }
    }

    fn reply(_: <Swim as Calls>::Reply, _: &Event) -> Option<()> {
        Some(())
    }

    /// A member that has left returns when it restarts.
    fn operate(&self, rng: &mut Rng, _: &Member<Swim>, call_id: CallId) -> Option<Call> {
        rng.one_in(40).then_some(Call::Leave { call_id })
    }

    /// A member learns its last incarnation from the others.
    fn replaceable(&self, cluster: &Simulation<Swim>) -> NodeSet {
        cluster.live()
    }

    fn tolerance(&self, _: &Simulation<Swim>) -> Tolerance {
        Tolerance::Nothing
    }

    fn unfinished(&self, cluster: &Simulation<Swim>) -> Option<String> {
        let wrong = present(cluster).find_map(|member| {
            let memory = &member.state.volatile;
            let knows = |other: &Member<Swim>| {
                let node = &other.machine.me;
                memory.view.get(node) == other.state.volatile.view.get(node)
            };
            // An update is sent only to others than its subject, so a pair may keep one.
            let is_pair = present(cluster).count() <= 2;
            let is_at_rest = present(cluster).all(knows)
                && memory.suspicions.is_empty()
                && (is_pair || memory.updates.is_empty());
            (!is_at_rest).then(|| format!("{} has {memory:?}", member.machine.me))
        });
        wrong.or_else(|| self.unrepaired(cluster))
    }

    fn unrepaired(&self, cluster: &Simulation<Swim>) -> Option<String> {
        let present_ids: NodeSet = present(cluster).map(|member| member.machine.me).collect();
        present(cluster).find_map(|member| {
            let mut view = member.state.volatile.view.iter();
            let (gone, _) =
                view.find(|(node, member)| member.is_live() && !present_ids.contains(**node))?;
            Some(format!(
                "{} believes that {gone} is live",
                member.machine.me
            ))
        })
    }

    fn bugs(&self) -> Vec<Bug<Swim>> {
        let suite = super::protocol();
        vec![
            Bug::new(
                "never-confirmed",
                "a suspect is never declared dead",
                suite.seeded::<Swim>("never-confirmed"),
            ),
            Bug::new(
                "no-refutation",
                "a suspect does not refute",
                suite.seeded::<Swim>("no-refutation"),
            ),
            Bug::new(
                "stale-alive-revives",
                "a dead member is believed alive again in any incarnation",
                suite.seeded::<Swim>("stale-alive-revives"),
            ),
            Bug::new(
                "incarnation-forgotten",
                "the incarnation is not on the disk",
                suite.seeded::<Swim>("incarnation-forgotten"),
            ),
        ]
    }
}
