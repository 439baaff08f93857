//! The model of [`quorate_protocols::membership::singleton`].
//!
//! One of several *workers* runs the service. It gets a lease from an *authority*, and writes to a
//! *resource* with the lease's fencing token (its *epoch*).
//!
//! The checker controls the failure detectors: each view of the live workers is delivered as a
//! client's request, at any node and at any time. This covers every view that SWIM or another
//! detector could have.
//!
//! Only the first model lets a worker ping in its search, and so moves the line of workers.

use quorate_checker::explanation::Holds as _;
use quorate_checker::prefix::{N0, N1, client_calls, fire, pattern};
use quorate_protocols::membership::Membership;
use quorate_protocols::membership::lease::{self, Lease, Outcome};
use quorate_protocols::membership::singleton::{
    Call, Event, REQUESTS_UNBOUNDED, Role, Singleton, Timer,
};
use quorate_protocols::membership::split_brain::{Roster, Strategy};
use quorate_protocols::values::group::Group;

mod bugs;
mod history;
mod limits;
pub(crate) mod state_view;

use Op::{Sees, Write};
pub use history::History;

use crate::common::prelude::*;
use crate::common::properties::SERVES_WHILE_PARTITION;
use crate::membership::lease::with_crash_effects;
pub(crate) use bugs::hold_without_lease;
pub(crate) use limits::OnePing;

pub const ONE_WRITER: Property = Property {
    name: "one writer per epoch",
    meaning: "All accepted writes with the same token come from the same node.",
};
pub const NEVER_FALL: Property = Property {
    name: "accepted tokens never decrease",
    meaning: "The resource never accepts a smaller token than one that it has accepted.",
};
const ASIDE: Property = Property {
    name: "no service after stepping aside",
    meaning: "A node that has decided not to run the service accepts no write.",
};
pub const RUNS_AGAIN: Property = Property {
    name: "the service runs again",
    meaning: "Once the detectors see every node, the node that is first in line runs the \
        service.",
};
const TAKES_OVER: Property = Property {
    name: "a survivor takes over",
    meaning: "A node that sees itself alone runs the service, unless the first node still does.",
};

type Model = ClusterModel<Variant<Singleton>, History>;

const WORKERS: NodeSet = NodeSet::first(2);
const AUTHORITY: NodeId = NodeId(2);
const RESOURCE: NodeId = NodeId(3);
/// The name of the step in which the retry timer fires. That step never changes the state during
/// the search, because a retry repeats messages that are already in the network.
const RETRY: TransitionKind = kind!(fire Timer::Lease, lease::Timer::Retry);
/// The maximum number of timers that may fire between the last fault and the goal of a liveness
/// property.
const ROUNDS: u32 = 120;

/// A step in the script of a client. The singleton service has no requests of its own.
#[derive(Clone, Copy, Debug)]
enum Op {
    /// A failure detector reports that it sees these nodes, and that they reach each other.
    Sees(NodeSet),
    /// A write with this id, which is also its value.
    Write(CallId),
}

fn call(op: Op) -> Call {
    match op {
        Sees(seen) => view_of(seen),
        Write(call_id) => {
            let value = call_id.to_string();
            Call::Write { call_id, value }
        }
    }
}

fn calls(_: usize, script: &[Op]) -> Vec<Call> {
    script.iter().copied().map(call).collect()
}

fn view_of(seen: NodeSet) -> Call {
    let roster = Roster {
        up: WORKERS,
        ..Roster::default()
    };
    let reports = seen.iter().map(|node| (node, seen)).collect();
    Call::ViewChanged { roster, reports }
}

/// The singleton service, its models and its seeded bugs.
pub fn protocol() -> Suite {
    let summary = "a singleton service: one writer per epoch, whatever its detectors believe";
    let mut suite = Suite::named("singleton", summary)
        .source("src/protocols/src/membership/singleton.rs")
        .keywords(&["leader election", "failover"]);
    models(&mut suite);
    bugs::add(&mut suite);
    suite.narrated(include_str!("narrations.md"))
}

/// Each worker may learn that it is alone, once.
fn split() -> Bounds<Singleton, Op> {
    nodes(4).client([Sees(N0.into())]).client([Sees(N1.into())])
}

/// Each time that a worker decides to run the service, it may ask for the lease twice.
fn healing() -> Bounds<Singleton, Op> {
    split().crashes(1).set(|service| service.lease.attempts = 2)
}

fn seeing_each_other() -> Bounds<Singleton, Op> {
    let first = nodes(4).client_at(N0, [Sees(WORKERS)]);
    first.client_at(N1, [Sees(WORKERS)])
}

/// Both workers see each other and write, so only the answer to a ping moves the service.
fn pinging() -> Bounds<Singleton, Op> {
    let first = nodes(4).client_at(N0, [Sees(WORKERS), Write(0)]);
    let both = first.client_at(N1, [Sees(WORKERS), Write(10)]);
    both.set(|service: &mut Singleton| service.ping_ms = Some(50))
}

fn models(suite: &mut Suite) {
    suite
        .table(|bounds| model(bounds).never(RETRY))
        .holds("from-boot", pinging().crashes_of(N0, 1))
        .with(|model| with_takeover(contending_writes(model)))
        .by_subsumption()
        .long();
    suite
        .table(permanent_partitions)
        .about("deployed settings")
        .holds("permanent-partitions", seeing_each_other())
        .about("n0 acquires the lease; at any point one link or one node is cut off permanently");
    let mut table = suite.table(|bounds| model(bounds).never(RETRY));
    let writers = split().client([Write(0)]).client([Write(10)]);
    table
        .holds("crash", writers.crashes(1))
        .with(|model| with_crash_effects(contending_writes(model), |durable| durable))
        .for_playground();
    table
        .holds("healing", healing())
        .about("at last both workers see each other")
        .with(taking_turns)
        .by_subsumption();
}

/// The model of a row, with all properties that do not concern a lasting partition.
fn model(bounds: &Bounds<Singleton, Op>) -> Model {
    let node = |me, requests_max| {
        bounds.variant(Singleton {
            lease: Lease {
                me,
                authority: AUTHORITY,
                resource: RESOURCE,
                holders: WORKERS,
                term_ms: 100,
                drift_ms: 10,
                attempts: 1,
            },
            strategy: Strategy::LeaseMajority,
            settle_ms: 20,
            turn_ms: 20,
            requests_max,
            ping_ms: None,
        })
    };
    let unbounded = bounds.all().iter().map(|me| node(me, REQUESTS_UNBOUNDED));
    let model = if node(N0, 1).machine().ping_ms.is_some() {
        let bounded = |me| node(me, REQUESTS_UNBOUNDED).within(OnePing { me });
        bounds.model(History::default(), bounded, calls)
    } else {
        bounds
            .model(History::default(), |me| node(me, 1), calls)
            .bounded_by_setting("a node acquires or renews the lease only once after each decision")
    };
    let mut model = model
        .state_view(state_view::draw)
        .fair_suffix_machines(unbounded.collect())
        .contacts(WORKERS)
        .random_calls(|draw| {
            let write = Write(draw.id);
            let ops = [
                Sees(N0.into()),
                Sees(N1.into()),
                Sees(WORKERS),
                write,
                write,
            ];
            call(draw.rng.any_of(&ops))
        });
    for name in [ONE_WRITER, NEVER_FALL] {
        model = model.always(observed(name), move |seen| !seen.ghost.violations.of(name));
    }
    model
        .always(observed(ASIDE), |seen| {
            seen.ghost.require_prompt_refusals().holds() && !seen.ghost.violations.of(ASIDE)
        })
        .recovers_with(
            RUNS_AGAIN,
            ROUNDS,
            |_| true,
            |suffix| {
                suffix.without_history().without_calls().then_reaches(
                    WORKERS,
                    view_of(WORKERS),
                    first_in_line_runs,
                )
            },
        )
        .recovers_with(
            TAKES_OVER,
            ROUNDS,
            |_| true,
            |suffix| {
                let first = NodeSet::first(1);
                suffix
                    .without_history()
                    .without_calls()
                    .despite(1, first)
                    .then_reaches(WORKERS.difference(first), view_of(N1.into()), |nodes| {
                        nodes.iter().copied().any(runs)
                    })
            },
        )
}

/// True if the node runs the service, and holds the lease.
fn runs(node: &NodeState<Variant<Singleton>>) -> bool {
    node.up().is_some_and(|state| {
        state.volatile.role == Role::Runs && state.volatile.lease.holding.is_some()
    })
}

/// True if the service runs at the worker that is first in the authority's line.
fn first_in_line_runs(nodes: &[&NodeState<Variant<Singleton>>]) -> bool {
    let authority = nodes[WORKERS.len()].up();
    let has_moved = authority.is_some_and(|state| state.volatile.links.front == N1);
    runs(nodes[usize::from(has_moved)])
}

/// Requires that n0 writes and crashes, and that n1 writes under a later lease.
fn with_takeover(model: Model) -> Model {
    model.sometimes("a worker takes over from one that is down", |snapshot| {
        is_down(snapshot, N0)
            && snapshot.node(N1).is_some_and(runs)
            && snapshot.ghost.both_wrote()
            && snapshot.ghost.last_writer() == Some(N1)
    })
}

/// Requires the typical effects of a split on writes.
fn contending_writes(model: Model) -> Model {
    model
        .sometimes(observed("two nodes write, each in its epoch"), |seen| {
            seen.ghost.both_wrote()
        })
        .sometimes(observed("a write is fenced"), |seen| seen.ghost.fenced)
        .sometimes(
            observed("a node that has stepped aside refuses a call"),
            |seen| seen.ghost.refused_aside,
        )
        .sometimes(observed("both are to run"), |seen| seen.ghost.both_run())
}

/// Requires the typical effects of a split on the roles.
fn taking_turns(model: Model) -> Model {
    model
        .sometimes(observed("a node waits for its turn"), |seen| {
            seen.ghost.waited
        })
        .sometimes(observed("both are to run"), |seen| seen.ghost.both_run())
}

/// The workers that reach the authority and the resource in both directions during a partition.
pub(crate) fn linked_workers(partition: &Partition, lease: &Lease) -> NodeSet {
    let is_linked = |worker: &NodeId| {
        partition.connects(*worker, lease.authority) && partition.connects(*worker, lease.resource)
    };
    lease.holders.iter().filter(is_linked).collect()
}

/// A model of two workers that ping the authority and the resource, in which any partition may
/// begin and last. The detectors see both workers throughout, so only unanswered pings can move the
/// service to the other worker.
fn permanent_partitions(bounds: &Bounds<Singleton, Op>) -> Model {
    let deployed = |me| Membership::new(me, &Group::first(bounds.nodes)).singleton;
    let lease = deployed(N0).lease;
    let mut partitions = Partition::partial(bounds.all());
    partitions.retain(|partition| !linked_workers(partition, &lease).is_empty());
    let last_token = |state: &Snapshot<'_, Variant<Singleton>, History>| {
        state
            .durable_states()
            .map(|(_, durable)| durable.authority.epoch)
            .max()
    };
    let is_served = {
        let lease = lease.clone();
        move |state: &Snapshot<'_, Variant<Singleton>, History>, partition: &Partition| {
            let linked = linked_workers(partition, &lease);
            state.running().any(|(id, node)| {
                let holding = node.volatile.lease.holding.as_ref();
                let token = holding.map(|holding| holding.epoch);
                linked.contains(id)
                    && node.volatile.role == Role::Runs
                    && token == last_token(state)
            })
        }
    };
    let call_id = 100;
    let outcome = Outcome::Written;
    let is_written =
        move |event: &Event| *event == Event::Lease(lease::Event::Done { call_id, outcome });
    let within = Duration::from_millis(3_200);
    bounds
        .model(History::default(), |me| bounds.variant(deployed(me)), calls)
        .state_view(state_view::draw)
        .begins_after(
            "both workers see each other, and n1 decides not to run",
            &[
                client_calls(0, N0),
                client_calls(1, N1),
                fire(N1, pattern!(Timer::Settle)),
            ],
        )
        .fires_only_in_fair_suffix(
            "pings, their timeouts, and further requests for the lease",
            |timer| {
                matches!(
                    timer,
                    Timer::Ping | Timer::Silence(_) | Timer::Vacancy | Timer::KeepLease
                )
            },
        )
        .never(RETRY)
        .never(kind!(call Call::ViewChanged))
        .recovers_with(
            RUNS_AGAIN,
            within,
            |state| state.nodes().any(runs),
            |suffix| suffix.without_history().despite(1, WORKERS),
        )
        .tolerates_partitions(
            SERVES_WHILE_PARTITION.means(
                "While a partition lasts, a worker that reaches the authority and the resource \
                 keeps running the service.",
            ),
            within,
            partitions,
            is_served,
            |suffix, partition| {
                let value = "new".to_owned();
                suffix
                    .without_history()
                    .then_keeps(Duration::from_secs(4), last_token)
                    .then_serves(
                        linked_workers(partition, &lease),
                        Call::Write { call_id, value },
                        is_written,
                    )
            },
        )
}
