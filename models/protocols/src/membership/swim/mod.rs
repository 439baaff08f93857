//! The model of [`quorate_protocols::membership::swim`].
//!
//! A *fair suffix* is the fair run without further faults that the checker starts from each
//! reachable state, to check liveness.

use quorate_checker::prefix::{N0, N1, N2, crash, deliver, fire, pattern};
use quorate_protocols::membership::swim::{Call, Message, RELAYS_MAX, Swim, Timer};

mod abstraction;
mod bounds;
mod bugs;
mod deployed;
mod history;
mod obsolete;
mod properties;
mod simulation;
pub(crate) mod state_view;

pub use abstraction::SPECIFICATION;
pub use simulation::SimulatedSwim;

use crate::common::prelude::*;
use bounds::{Crash, Limits, MemberBounds, Suspicion};
use history::History;
use properties::{
    BELIEVED_DEAD, FRESH, REFUTED, REVIVED, RUNS_AND_BELIEVED_DEAD, has_relay_from_lost_run,
    with_false_death, with_noticed_restart, with_properties,
};

type Member = Variant<Swim>;
type Model = ClusterModel<Member, History>;
type SwimBounds = Bounds<Swim, Call, Limits>;

/// SWIM, its models and its seeded bugs.
pub fn protocol() -> Suite {
    let summary = "SWIM: membership and failure detection, by each member for itself";
    let mut suite = Suite::named("swim", summary)
        .source("src/protocols/src/membership/swim.rs")
        .keywords(&["gossip", "group membership", "failure detector"]);
    models(&mut suite);
    bugs::add(&mut suite);
    deployed::add(&mut suite);
    reductions(&mut suite);
    suite.narrated(include_str!("narrations.md"))
}

/// A group of `count` members, the first of which make up to so many `probes` in each boot.
fn members(count: usize, probes: &'static [u64]) -> SwimBounds {
    nodes(count).limit(|limits: &mut Limits| limits.probes = probes)
}

/// A member that crashes never restarts.
fn stops(limits: &mut Limits) {
    limits.crash = Crash::Stop;
}

fn inquiries(limits: &mut Limits) {
    limits.inquires = true;
}

fn no_updates(swim: &mut Swim) {
    swim.updates_max = 0;
}

/// Each member pings only its successor. No update is piggybacked, as if all were lost.
fn partial_views(swim: &mut Swim) {
    swim.neighbours_max = Some(1);
    no_updates(swim);
}

fn confirmations(count: u8) -> impl Fn(&mut Swim) {
    move |swim| swim.confirmations_max = count
}

/// The bounds for [`after_lost_disk`].
fn losing_a_disk() -> SwimBounds {
    members(3, &[1]).crashes_of(N0, 1).limit(|limits| {
        limits.crash = Crash::EmptyDisk;
        limits.suspicion = Suspicion::Stays;
    })
}

fn client_leaves() -> [Call; 2] {
    [Call::Members { call_id: 0 }, Call::Leave { call_id: 1 }]
}

fn models(suite: &mut Suite) {
    let mut table = suite.table(model);
    let symmetric = |count| move |model: Model| model.symmetric(NodeSet::first(count));
    let one_stops = || members(3, &[1, 1]).crashes_of(N2, 1).limit(stops);
    table
        .holds("from-boot", one_stops().limit(inquiries))
        .with(symmetric(2))
        .with(with_spread)
        .by_subsumption()
        .long();
    table
        .holds("three", members(3, &[1, 1]))
        .with(symmetric(2))
        .with(with_spread)
        .by_subsumption();
    let undying = members(3, &[1, 1, 1]).limit(|limits| limits.suspicion = Suspicion::Stays);
    table
        .holds("all-three", undying)
        .with(symmetric(3))
        .with(|model| without_deaths(with_spread(model)).never(kind!(fire Timer::Suspicion)))
        .by_subsumption()
        .deep();
    table
        .holds("two-probes", members(3, &[2]))
        .by_subsumption()
        .long();
    table
        .holds(
            "partition",
            members(3, &[1]).partitions(Partition::all(3), 1),
        )
        .with(with_false_death);
    table
        .holds("crash-stop", one_stops())
        .with(symmetric(2))
        .with(with_spread)
        .by_subsumption();
    table
        .holds("crash", members(3, &[1]).crashes(1))
        .with(with_noticed_restart)
        .long();
    table
        .holds(
            "restart",
            members(3, &[1, 1]).crashes_of(N2, 1).set(no_updates),
        )
        .with(symmetric(2))
        .with(with_noticed_restart)
        .by_subsumption()
        .long();
    let joining = members(3, &[1, 0, 1]).limit(|limits| limits.last_joins = true);
    table.holds("join", joining).by_subsumption().long();
    table
        .holds("confirmed", members(3, &[2, 1]).set(confirmations(1)))
        .about("n1 may confirm a suspicion that n0 has passed on")
        .with(after_passed_suspicion);
    table
        .holds("lost-disk", losing_a_disk())
        .about("n0 needs a helper")
        .with(|model| {
            after_lost_disk(model).sometimes(
                "a member that has lost its disk is behind a probe that a helper remembers",
                has_relay_from_lost_run,
            )
        });
    table
        .holds("two-crash", members(2, &[1, 1]).crashes(1))
        .with(symmetric(2))
        .with(with_noticed_restart);
    table
        .holds("two", members(2, &[3, 3]))
        .with(symmetric(2))
        .long();
    let stopping = members(3, &[1]).crashes(1).limit(stops);
    table.holds("partial-crash-stop", stopping.set(partial_views));
}

/// Checks that the reductions are sound, and that a wrong one is refuted.
fn reductions(suite: &mut Suite) {
    let (obsolete, symmetry) = (SoundnessCheck::obsolete, SoundnessCheck::symmetric);
    let two = || members(2, &[1]);
    let mut table = suite.table(model);
    table.sound(obsolete, "obsolete, two members", two());
    table.sound(obsolete, "obsolete, three members", members(3, &[1]));
    let inquiring = members(3, &[1]).limit(inquiries);
    table.sound(obsolete, "obsolete, inquiries", inquiring);
    let stopping = two().crashes_of(N1, 1).limit(stops);
    table.sound(obsolete, "obsolete, a permanent crash", stopping);
    table.sound(obsolete, "obsolete, a restart", two().crashes_of(N1, 1));
    table.sound(
        obsolete,
        "obsolete, partial views",
        two().set(partial_views),
    );
    table
        .sound(
            symmetry,
            "symmetric members",
            members(3, &[1]).set(no_updates),
        )
        .with(|model| model.symmetric(NodeSet::from(1..3)));

    // If a bug makes a member accept old states, messages with such states are not obsolete.
    let mut table = suite.table(|bounds| obsolete::dropped(model(bounds), bounds));
    let accepting = members(2, &[1, 1]).with_bug(table.seeded("same-incarnation-refutes"));
    table
        .sound(obsolete, "obsolete, old states accepted", accepting)
        .refuted();
}

/// The members that are not in the group at first.
fn joining(bounds: &SwimBounds) -> NodeSet {
    let founders = bounds.nodes - usize::from(bounds.limits.last_joins);
    bounds.all().difference(NodeSet::first(founders))
}

/// The model of a row, whose members have small settings.
fn model(bounds: &SwimBounds) -> Model {
    let founders = bounds.all().difference(joining(bounds));
    model_of(bounds, |me| {
        let (members, seeds) = if founders.contains(me) {
            (founders, NodeSet::EMPTY)
        } else {
            (NodeSet::EMPTY, N0.into())
        };
        Swim {
            me,
            members: members.into(),
            seeds,
            neighbours_max: None,
            helpers: 1,
            relays_max: RELAYS_MAX,
            updates_max: 2,
            update_pings: 1,
            health_max: 0,
            period_ms: 1_000,
            suspicion_periods: 2,
            confirmations_max: 0,
            announce_periods: 3,
        }
    })
}

/// The model of a row, with all properties that every model has.
fn model_of(bounds: &SwimBounds, swim: impl Fn(NodeId) -> Swim) -> Model {
    let limits = bounds.limits;
    let member = |me, own: MemberBounds| bounds.variant(swim(me)).bounded(&own.describe(), own);
    let unbounded = |me| member(me, limits.in_fair_suffix(me));
    let has_confirmations = bounds.configured(swim(N0)).confirmations_max > 0;
    let history = History::new(joining(bounds), has_confirmations);
    let model = bounds
        .model(
            history,
            |me| member(me, limits.of(me)),
            |_, script| script.to_vec(),
        )
        .fair_suffix_machines(bounds.all().iter().map(unbounded).collect())
        .state_view(state_view::draw)
        .refines(abstraction::refinement());
    let mut model = with_properties(model, bounds);
    if !limits.inquires {
        model = model.never(kind!(fire Timer::Inquire));
    }
    if limits.loses_all_messages {
        return model.except(REFUTED).except(REVIVED);
    }
    // A message that can no longer affect a correct member may still affect one with a bug, or one
    // that has lost its disk and so reuses probe numbers.
    if bounds.has_bug() || limits.crash == Crash::EmptyDisk {
        return model;
    }
    // Only a member that has lost its disk learns anything from this message.
    obsolete::dropped(model, bounds).never(kind!(deliver Message::Outdated))
}

/// Lets a model begin after member 0 has asked member 2 to ping member 1, and has then lost its
/// disk in a crash.
fn after_lost_disk(model: Model) -> Model {
    // These properties do not apply: the member reuses incarnations too, and no suspicion becomes a
    // death.
    [FRESH.name, BELIEVED_DEAD, REVIVED]
        .into_iter()
        .fold(model, ClusterModel::except)
        .outside_specification("a member returns with an empty disk")
        .begins_after(
            "n0 asks n2 to ping n1, and then crashes",
            &[
                fire(N0, pattern!(Timer::Probe { peer: N1, .. })),
                fire(N0, pattern!(Timer::Direct { .. })),
                crash(N0),
            ],
        )
        .never(TransitionKind::CRASH)
        .never(kind!(fire Timer::Suspicion))
}

fn after_passed_suspicion(model: Model) -> Model {
    model
        .begins_after(
            "n0 suspects n2 and tells n1, which begins a probe of n2",
            &[
                fire(N0, pattern!(Timer::Probe { peer: N2, .. })),
                fire(N0, pattern!(Timer::Direct { .. })),
                fire(N0, pattern!(Timer::Indirect { .. })),
                fire(N0, pattern!(Timer::Probe { peer: N1, .. })),
                deliver(N0, N1, pattern!(Message::Ping { .. })),
                deliver(N1, N0, pattern!(Message::Ack { .. })),
                fire(N1, pattern!(Timer::Probe { peer: N2, .. })),
            ],
        )
        .never(kind!(fire Timer::Probe))
        .sometimes(observed("a suspicion is confirmed"), |seen| {
            seen.ghost.any(|_, state| state.confirmations > 0)
        })
}

fn without_deaths(model: Model) -> Model {
    let properties = [BELIEVED_DEAD, REVIVED, RUNS_AND_BELIEVED_DEAD].into_iter();
    properties.fold(model, ClusterModel::except)
}

fn with_spread(model: Model) -> Model {
    model.sometimes(observed("a suspicion is passed on"), |seen| {
        seen.ghost.suspicion_spread
    })
}

/// Completes a model that has a client.
fn with_calls(model: Model) -> Model {
    model
        .random_calls(|draw| {
            let call_id = draw.id;
            if draw.rng.one_in(8) {
                Call::Leave { call_id }
            } else {
                Call::Members { call_id }
            }
        })
        .sometimes(observed("a call is answered"), |seen| seen.ghost.answered)
}
