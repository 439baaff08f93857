//! The model of [`quorate_protocols::membership::singleton`].
//!
//! One of several *workers* runs the service. It gets a lease from an *authority*, and writes to a
//! *resource* with the lease's fencing token (its *epoch*).
//!
//! The checker controls the failure detectors: each view of the live workers is delivered as a
//! client's request, at any node and at any time. This covers every view that SWIM or another
//! detector could have.

use quorate_checker::model::Draw;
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
pub(crate) mod state_view;

use bugs::Bug;
pub use history::History;

use crate::common::prelude::*;
use crate::membership::lease::with_crash_effects;
pub(crate) use bugs::hold_without_lease;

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
pub const SERVES: Property = Property {
    name: "serves while a partition lasts",
    meaning: "While a partition lasts, a worker that reaches the authority and the resource keeps \
        running the service.",
};

type Model = ClusterModel<Variant<Singleton>, History>;

const WORKERS: usize = 2;
const AUTHORITY: NodeId = NodeId(2);
const RESOURCE: NodeId = NodeId(3);
/// The name of the step in which the retry timer fires. That step never changes the state during
/// the search, because a retry repeats messages that are already in the network.
const RETRY: TransitionKind = kind!(fire Timer::Lease, lease::Timer::Retry);
/// The maximum number of timers that may fire between the last fault and the goal of a liveness
/// property.
const ROUNDS: u32 = 120;

/// The bounds of a model. Each node may learn that it is alone, once.
#[derive(Clone, Copy)]
struct Bounds {
    /// The number of writes of each client.
    writes: &'static [u64],
    /// The maximum number of requests in one call to acquire the lease. A node makes one such call
    /// each time that it decides to run the service.
    attempts: u32,
    crashes: u32,
}

const SPLIT: Bounds = Bounds {
    writes: &[1, 1],
    attempts: 1,
    crashes: 0,
};
const SPLIT_CRASH: Bounds = Bounds {
    crashes: 1,
    ..SPLIT
};
const HEALING: Bounds = Bounds {
    writes: &[],
    attempts: 2,
    crashes: 1,
};

/// The call by which a failure detector reports that it sees these nodes, and that they reach each
/// other.
fn sees(nodes: &[u64]) -> Call {
    let seen: NodeSet = nodes.iter().map(|node| NodeId(*node)).collect();
    let roster = Roster {
        up: NodeSet::first(WORKERS),
        ..Roster::default()
    };
    let reports: Map<NodeId, NodeSet> = seen.iter().map(|node| (node, seen)).collect();
    Call::ViewChanged { roster, reports }
}

/// A call of a random run: a write, or a new view of the members.
fn any_call(draw: &mut Draw) -> Call {
    let call_id = draw.id;
    let value = call_id.to_string();
    let write = Call::Write { call_id, value };
    let calls = [sees(&[0]), sees(&[1]), sees(&[0, 1]), write.clone(), write];
    draw.rng.any_of(&calls)
}

fn model(name: &str, bounds: Bounds, make: Make<'_, Singleton>) -> Model {
    let workers = NodeSet::first(WORKERS);
    let node = |me, requests_max| {
        make(Singleton {
            lease: Lease {
                me,
                authority: AUTHORITY,
                resource: RESOURCE,
                holders: workers,
                term_ms: 100,
                drift_ms: 10,
                attempts: bounds.attempts,
            },
            strategy: Strategy::LeaseMajority,
            settle_ms: 20,
            turn_ms: 20,
            requests_max,
            ping_ms: None,
        })
    };
    let nodes = NodeSet::first(WORKERS + 2);
    let machines = |requests| nodes.iter().map(|me| node(me, requests)).collect();
    let mut model = ClusterModel::new(name, machines(1), History::default())
        .state_view(state_view::draw)
        .fair_suffix_machines(machines(REQUESTS_UNBOUNDED))
        .bounded_by_setting("a node acquires or renews the lease only once after each decision")
        .contacts(workers)
        .crashes(nodes, bounds.crashes)
        .client([sees(&[0])])
        .client([sees(&[1])])
        .random_calls(any_call);
    for (client, count) in (0..).zip(bounds.writes) {
        let write = |place: u64| {
            let call_id = 10 * client + place;
            let value = call_id.to_string();
            Call::Write { call_id, value }
        };
        model = model.client((0..*count).map(write));
    }
    for name in [ONE_WRITER, NEVER_FALL, ASIDE] {
        // `observed`: the property reads only the history variable, the clients and the remaining
        // faults.
        model = model.always(observed(name), move |seen| !seen.ghost.violations.of(name));
    }
    model
        .recovers_with(
            RUNS_AGAIN,
            ROUNDS,
            |_| true,
            |suffix| {
                suffix.without_history().without_calls().then_reaches(
                    workers,
                    sees(&[0, 1]),
                    |nodes| runs(nodes[0]),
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
                    .then_reaches(workers.difference(first), sees(&[1]), |nodes| {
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

/// A model without writes, in which a node may ask for the lease twice and any one node may crash.
fn healing(name: &str, make: Make<'_, Singleton>) -> Model {
    model(name, HEALING, make)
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
fn permanent_partitions(name: &str, make: Make<'_, Singleton>) -> Model {
    let workers = NodeSet::first(WORKERS);
    let nodes = NodeSet::first(WORKERS + 2);
    let settings = |me| Membership::new(me, &Group::first(WORKERS + 2)).singleton;
    let machines = nodes.iter().map(|me| make(settings(me))).collect();
    let lease = settings(NodeId(0)).lease;
    let mut partitions = Partition::partial(nodes);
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
                let token = node
                    .volatile
                    .lease
                    .holding
                    .as_ref()
                    .map(|holding| holding.epoch);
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
    ClusterModel::new(name, machines, History::default())
        .state_view(state_view::draw)
        .client_at(NodeId(0), [sees(&[0, 1])])
        .client_at(NodeId(1), [sees(&[0, 1])])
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
        // `never`: this kind of step is expected never to change the state.
        .never(RETRY)
        .never(kind!(call Call::ViewChanged))
        .recovers_with(
            RUNS_AGAIN,
            within,
            |state| state.nodes().any(runs),
            |suffix| suffix.without_history().despite(1, workers),
        )
        .tolerates_partitions(
            SERVES,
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

/// The singleton service, its models and its seeded bugs.
pub fn protocol() -> Suite {
    Suite {
        models: models(),
        bugs: bugs(),
        ..Suite::named(
            "singleton",
            "a singleton service: one writer per epoch, whatever its detectors believe",
        )
    }
    .narrated(include_str!("narrations.md"))
}

fn correct(name: &str, bounds: Bounds) -> Model {
    model(name, bounds, &Variant::correct)
        .never(RETRY)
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

fn models() -> Vec<Check> {
    vec![
        Check::holds(|| {
            permanent_partitions("permanent-partitions", &Variant::correct).describe(
                "two nodes that see each other; the first acquires the lease, and at any point one \
                 link or one node is cut off permanently",
            )
        }),
        Check::holds(|| {
            let model = correct("crash", SPLIT_CRASH).describe(
                "two nodes, each of which may learn that it is alone; two clients write, each at \
                 any of them; one crash of any node",
            );
            with_crash_effects(model, |durable| durable)
        }),
        Check::holds_by_subsumption(|| {
            healing("healing", &Variant::correct).never(RETRY).describe(
                "two nodes, each of which may learn that it is alone; one crash of any node; at \
                 last both see each other",
            )
        }),
    ]
}

fn buggy(bug: Bug, crashes: u32) -> Model {
    let bounds = Bounds { crashes, ..TWICE };
    model(&name_of(bug), bounds, &with(bug))
}

/// Bounds in which one client writes twice. A single write each would not expose two nodes that
/// share a token, because the resource would take the second node's write for a duplicate.
const TWICE: Bounds = Bounds {
    writes: &[1, 2],
    ..SPLIT
};

fn bugs() -> Vec<Check> {
    vec![
        Check::violates(ONE_WRITER, || {
            buggy(Bug::NoLease, 0).describe(
                "a node that runs the service asks for no lease: each side has the first token",
            )
        }),
        Check::violates(NEVER_FALL, || {
            buggy(Bug::NoFence, 0).describe("the resource accepts any token")
        }),
        Check::violates(ASIDE, || {
            buggy(Bug::WritesAfterSteppingAside, 0)
                .describe("a node that has stepped aside writes while it holds the lease")
        }),
        Check::violates(TAKES_OVER, || {
            let make = with(Bug::AsksOnce);
            model("survivor-asks-once", SPLIT, &make)
                .describe("a node that is denied the lease of a dead holder does not ask again")
        }),
        Check::violates(RUNS_AGAIN, || {
            let make = with(Bug::AsksOnce);
            healing("asks-once", &make).describe("a node asks for the lease once")
        }),
        Check::violates(SERVES, || {
            let make = with(Bug::WaitsToBeToldToGiveWay);
            permanent_partitions("waits-to-be-told-to-give-way", &make).describe(
                "a node that does not hear the authority keeps asking, and so keeps the lease",
            )
        }),
        Check::violates(ONE_WRITER, || {
            model("lying-disk", TWICE, &Variant::correct)
                .crashes(NodeSet::from_iter([AUTHORITY]), 1)
                .disk(DiskModel::Lying)
                .describe("the authority's disk loses what it acknowledged")
        }),
    ]
}
