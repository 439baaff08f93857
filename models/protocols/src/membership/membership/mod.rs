//! The model of [`quorate_protocols::membership`].
//!
//! This protocol runs a singleton service on top of SWIM. One of the *workers* runs the service: it
//! gets a lease from an *authority*, and writes to a *resource*.
//!
//! In the singleton service's own model, the checker makes up the views of the failure detectors.
//! Here the detector is SWIM, so the view of a worker results from real probes, answers and
//! updates.

use quorate_protocols::membership::lease::{self, Lease, Outcome};
use quorate_protocols::membership::singleton::{self, Role, Singleton};
use quorate_protocols::membership::split_brain::Strategy;
use quorate_protocols::membership::swim::{self, RELAYS_MAX, Status, Swim};
use quorate_protocols::membership::{Call, Event, Membership, Timer, Volatile};

use crate::common::prelude::*;
use crate::membership::lease::with_crash_effects;
use crate::membership::singleton::{NEVER_FALL, ONE_WRITER, RUNS_AGAIN};

mod bugs;
mod deployed;
mod history;
mod limits;
mod simulation;
mod state_view;

pub use simulation::SimulatedMembership;

use history::History;
use limits::Limits;

const SEES: Property = Property {
    name: "the service has the view of SWIM",
    meaning: "The singleton service sees the same live members as SWIM.",
};

const BELIEVED_DEAD: &str = "a running worker is believed dead";
const BOTH_RUN: &str = "both are to run";

type Model = ClusterModel<Variant<Membership>, History>;
type ServiceBounds = Bounds<Membership, Call, Limits>;

const AUTHORITY: NodeId = NodeId(2);
const RESOURCE: NodeId = NodeId(3);
/// The name of the step in which the retry timer fires. That step never changes the state during
/// the search, because a retry repeats messages that are already in the network.
const RETRY: TransitionKind =
    kind!(fire Timer::Singleton, singleton::Timer::Lease, lease::Timer::Retry);
/// The name of the step in which a node's timer asks for the lease again. In most models the bounds
/// allow no further request, so that the step has no effect.
const KEEP_LEASE: TransitionKind = kind!(fire Timer::Singleton, singleton::Timer::KeepLease);
/// The name of the step in which SWIM asks a live member about a dead one. Of two workers, none is
/// left to ask. With more, the timer fires only in the runs that check liveness.
const INQUIRE: TransitionKind = kind!(fire Timer::Swim, swim::Timer::Inquire);
/// The maximum number of timers that may fire between the last fault and the goal of a liveness
/// property.
const ROUNDS: u32 = 400;
/// The id of the write that must succeed once faults have ended.
const NEW_CALL: CallId = 100;

/// The composition of SWIM and the singleton service, its models and its seeded bugs.
pub fn protocol() -> Suite {
    let summary = "membership: SWIM detects failures, and one of the live workers runs the service";
    let mut suite = Suite::named("membership", summary)
        .source("src/protocols/src/membership.rs")
        .keywords(&["group membership", "failover"]);
    models(&mut suite);
    bugs::add(&mut suite);
    deployed::add(&mut suite);
    suite.narrated(include_str!("narrations.md"))
}

/// A write whose value is its id.
fn write(call_id: CallId) -> Call {
    let value = call_id.to_string();
    Call::Write { call_id, value }
}

/// The second worker probes once, and so may believe the first dead.
fn probed(workers: usize) -> ServiceBounds {
    nodes(workers + 2).limit(|limits: &mut Limits| limits.probing = NodeId(1).into())
}

fn keeping_messages(limits: &mut Limits) {
    limits.keeps_messages = true;
}

fn models(suite: &mut Suite) {
    let pinging = probed(2).set(|node| node.singleton.ping_ms = Some(50));
    suite
        .table(|bounds| model(bounds).never(RETRY))
        .holds(
            "from-boot",
            pinging.limit(|limits| limits.has_one_ping = true),
        )
        .about("n1 may believe n0 dead")
        .with(|model| with_takeover(reviving(model)))
        .by_subsumption()
        .long();
    let mut table = suite.table(|bounds| model(bounds).never(RETRY).never(KEEP_LEASE));
    let writers = || probed(2).client([write(0)]).client([write(10)]);
    table
        .holds("false-suspicion", writers())
        .about("n1 may believe n0 dead")
        .with(contending_writes);
    table
        .holds("crash", writers().crashes(1))
        .with(contending_writes)
        .with(crashing)
        .by_subsumption()
        .deep();
    table
        .holds(
            "recovery-crash",
            probed(2).crashes(1).limit(keeping_messages),
        )
        .with(reviving)
        .with(crashing)
        .by_subsumption();
}

/// A node of a cluster of two workers, with small settings.
fn machine(me: NodeId) -> Membership {
    let workers = NodeSet::first(2);
    Membership {
        swim: Swim {
            me,
            members: workers.into(),
            seeds: NodeSet::EMPTY,
            neighbours_max: None,
            helpers: 1,
            relays_max: RELAYS_MAX,
            updates_max: 2,
            update_pings: 1,
            health_max: 0,
            period_ms: 10,
            suspicion_periods: 2,
            confirmations_max: 0,
            announce_periods: 3,
        },
        singleton: Singleton {
            lease: Lease {
                me,
                authority: AUTHORITY,
                resource: RESOURCE,
                holders: workers,
                term_ms: 100,
                drift_ms: 10,
                attempts: 1,
            },
            // With this strategy both sides may run.
            strategy: Strategy::LeaseMajority,
            settle_ms: 20,
            turn_ms: 20,
            requests_max: singleton::REQUESTS_UNBOUNDED,
            ping_ms: None,
        },
    }
}

fn model(bounds: &ServiceBounds) -> Model {
    model_of(bounds, machine)
}

/// The model of a row, with all properties that every model has. The last two nodes are the
/// authority and the resource.
fn model_of(bounds: &ServiceBounds, machine: impl Fn(NodeId) -> Membership) -> Model {
    let node = |me| bounds.variant(machine(me)).within(bounds.limits.of(me));
    let mut model = bounds.model(History::default(), node, |_, script| script.to_vec());
    for name in [ONE_WRITER, NEVER_FALL] {
        model = model.always(observed(name), move |seen| {
            !seen.ghost.service.violations.of(name)
        });
    }
    let workers = NodeSet::first(bounds.nodes - 2);
    // With the strategy of a deployment, a side with exactly half of the workers stays active only
    // if it has the first worker. So of two workers, the first must not fail.
    let strategy = bounds.configured(machine(NodeId(0))).singleton.strategy;
    let is_tied = strategy == Strategy::KeepMajority && workers.len() == 2;
    let may_fail = workers.difference(NodeSet::first(is_tied.into()));
    let new_write = Call::Write {
        call_id: NEW_CALL,
        value: "new".into(),
    };
    model
        .state_view(state_view::draw)
        .contacts(workers)
        .never(INQUIRE)
        .random_calls(|draw| {
            let call_id = draw.id;
            draw.rng
                .any_of(&[write(call_id), Call::Members { call_id }])
        })
        .recovers_with(RUNS_AGAIN, ROUNDS, first_runs, |suffix| {
            let suffix = suffix
                .without_history()
                .without_calls()
                .despite_if_any(1, may_fail)
                .then_serves(workers, new_write, is_newly_written);
            if bounds.limits.keeps_messages {
                suffix
            } else {
                suffix.without_messages()
            }
        })
        .always(of_nodes(SEES), move |nodes| {
            let workers = workers.iter().zip(nodes);
            let mut running = workers.filter_map(|(id, node)| Some((id, node.up()?)));
            running.try_for_each(|(id, state)| require_same_views(id, &state.volatile))
        })
        .sometimes(observed(BELIEVED_DEAD), |seen| seen.ghost.believed_dead)
        .sometimes(observed(BOTH_RUN), |seen| seen.ghost.service.both_run())
}

fn is_newly_written(event: &Event) -> bool {
    let (call_id, outcome) = (NEW_CALL, Outcome::Written);
    let done = lease::Event::Done { call_id, outcome };
    *event == Event::Singleton(singleton::Event::Lease(done))
}

/// The workers that SWIM believes alive or only suspects, its own node included.
fn live_workers(swim: &swim::Volatile) -> NodeSet {
    let live = swim
        .view
        .iter()
        .filter(|(_, state)| state.status <= Status::Suspect);
    live.map(|(node, _)| *node).collect()
}

/// The service's view has exactly the members that SWIM believes alive.
fn require_same_views(worker: NodeId, memory: &Volatile) -> Result<(), Evidence> {
    let view = memory.singleton.view.as_ref();
    let seen: NodeSet = view.map_or_default(|(_, reports)| reports.keys().copied().collect());
    let live = live_workers(&memory.swim);
    require!(
        view.is_some() && seen == live,
        "At {worker}, SWIM believes {live} alive, but the service sees {seen}."
    )
}

/// True if every write has returned, and only the running worker that is first in the authority's
/// order of preference runs the service, under the latest lease.
fn first_runs(snapshot: &Snapshot<'_, Variant<Membership>, History>) -> bool {
    let count = snapshot.nodes().len() - 2;
    let authority = snapshot.nodes().nth(count);
    let last = authority
        .and_then(NodeState::durable)
        .map(|durable| durable.lease.authority.epoch);
    let front = authority
        .and_then(NodeState::up)
        .map_or(NodeId(0), |node| node.volatile.singleton.links.front);
    let workers = NodeSet::first(count);
    let mut line: Vec<_> = snapshot
        .running()
        .filter(|(id, _)| workers.contains(*id))
        .collect();
    line.sort_by_key(|(id, _)| *id < front);
    let mut services = line.iter().map(|(_, node)| &node.volatile.singleton);
    nobody_waits(snapshot.clients)
        && services.next().is_some_and(|service| {
            service.role == Role::Runs
                && service.lease.holding.as_ref().map(|holding| holding.epoch) == last
        })
        && services.all(|service| service.role == Role::Aside)
}

/// Requires that two workers write, and that the resource stops the earlier one.
fn contending_writes(model: Model) -> Model {
    model
        .sometimes(observed("two nodes write, each in its epoch"), |seen| {
            seen.ghost.service.both_wrote()
        })
        .sometimes(observed("a write is fenced"), |seen| {
            seen.ghost.service.fenced
        })
}

/// Requires that n0 gets the lease, and that n1 gets a later one while it believes n0 dead.
fn with_takeover(model: Model) -> Model {
    model.sometimes(
        "a worker takes over from one that it believes dead",
        |snapshot| {
            let running = |id| snapshot.node(id).and_then(NodeState::up);
            running(NodeId(1))
                .zip(running(AUTHORITY))
                .is_some_and(|(second, authority)| {
                    let authority = &authority.durable.lease.authority;
                    let holding = second.volatile.singleton.lease.holding.as_ref();
                    authority.latest.contains_key(&NodeId(0))
                        && holding.is_some_and(|holding| holding.epoch == authority.epoch)
                        && !live_workers(&second.volatile.swim).contains(NodeId(0))
                })
        },
    )
}

fn reviving(model: Model) -> Model {
    model.sometimes(
        observed("a member believed dead is believed alive again"),
        |seen| seen.ghost.revived,
    )
}

fn crashing(model: Model) -> Model {
    with_crash_effects(model, |durable| &durable.lease)
}
