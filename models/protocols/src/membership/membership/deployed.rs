//! The models whose nodes come from [`Membership::new`], as those of `quorate serve` do.
//!
//! One of the *workers* runs the service: it gets a lease from an *authority*, and writes to a
//! *resource*. Workers ping both. The authority *passes over* a worker whose pings have stopped, so
//! that the next worker in the *line* (the order of preference) runs the service.
//!
//! A *fair suffix* is the fair run without further faults that the checker starts from each
//! reachable state, to check liveness.

use quorate_checker::prefix::{N0, N1, N2, N3, PrefixStep, deliver, fire, pattern};
use quorate_protocols::membership::singleton::{self, Role};
use quorate_protocols::membership::swim::{self, MemberState};
use quorate_protocols::membership::{Call, Event, Membership, Message, Timer, lease};

use super::bugs::Bug;
use super::{BELIEVED_DEAD, BOTH_RUN, Bounds, History, KEEP_LEASE, Model, RETRY, model};
use crate::common::prelude::*;
use crate::membership::lease::{with_crash_effects, with_crashed_authority};
use crate::membership::singleton::{SERVES, linked_workers};

const STABLE: Property = Property {
    name: "a healthy cluster is stable",
    meaning: "Without a fault, the lowest worker renews its first lease forever, and nobody is \
        suspected.",
};
const KEEPS: Property = Property {
    name: "a successor keeps the service",
    meaning: "A worker that has taken over keeps its lease, even when a lower worker is able \
        again.",
    // The successor renews the lease forever.
};
const WRITE_FREED: Property = Property {
    name: "a pending write is freed",
    meaning: "Under every partition, a write that waits for the resource is answered.",
};

/// The longest time from a partition until the service runs again: see [`Membership::new`].
const FAILOVER: Duration = Duration::from_millis(3_100);

/// The name of the step in which SWIM's probe timer fires. Models whose bounds allow no further
/// probe declare that this step has no effect.
const PROBE: TransitionKind = kind!(fire Timer::Swim, swim::Timer::Probe);
/// The name of the step in which a worker's ping timer fires. Models whose bounds allow no further
/// ping declare that this step has no effect.
const PING: TransitionKind = kind!(fire Timer::Singleton, singleton::Timer::Ping);
/// The name of the step in which the authority's timer fires because a worker's pings have stopped.
/// The authority then tells the other workers to run the service without that worker.
const SILENCE: TransitionKind = kind!(fire Timer::Singleton, singleton::Timer::Silence);
/// The name of the step in which the authority moves the next worker to the front of the line,
/// because nobody takes the lease.
const VACANCY: TransitionKind = kind!(fire Timer::Singleton, singleton::Timer::Vacancy);

/// Two workers that probe only in the fair suffix. If they are separated, only the first can stay
/// active.
const TWO: Bounds = Bounds {
    is_deployed: true,
    probes: &[0, 0],
    pings: &[],
    requests: 1,
    writes: &[],
    can_crash: NodeSet::EMPTY,
};

/// Three workers, the second of which probes once.
const THREE: Bounds = Bounds {
    probes: &[0, 1, 0],
    ..TWO
};

/// True if the first worker has renewed the first lease for several terms and has kept
/// probing, and no worker has ever been suspected.
fn is_stable(state: &Snapshot<'_, Variant<Membership>, History>) -> bool {
    let mut nodes = state.running().map(|(_, node)| &node.volatile);
    let is_unsuspected = |member: &MemberState| *member == MemberState::alive(0);
    let has_renewed = nodes.next().is_some_and(|first| {
        let holding = first.singleton.lease.holding.as_ref();
        first.singleton.role == Role::Runs
            && 10 <= first.swim.number
            && holding
                .is_some_and(|holding| holding.epoch == lease::Epoch(1) && 10 <= holding.number)
    });
    has_renewed && nodes.all(|node| node.swim.view.values().all(is_unsuspected))
}

/// Declares that pings are sent only in fair suffixes.
fn without_pings(model: Model) -> Model {
    model.never(PING).never(SILENCE).never(VACANCY)
}

/// A model of two workers, with the additional property that the cluster is stable if no fault
/// occurs after its start.
fn healthy(name: &str, bounds: Bounds, make: Make<'_, Membership>) -> Model {
    let crashes = u32::from(!bounds.can_crash.is_empty());
    without_pings(model(name, bounds, make))
        .never(PROBE)
        .except(BELIEVED_DEAD)
        .except(BOTH_RUN)
        .recovers_with(STABLE, Duration::from_secs(6), is_stable, |suffix| {
            suffix.without_history().when(move |state| {
                let mut nodes = state.running();
                state.adversary.crashes == crashes
                    && nodes.all(|(_, node)| node.volatile.singleton.lease.requests == 0)
            })
        })
        // The condition above takes an unused budget of crashes to mean that no node has crashed. A
        // random run has a larger budget, so there it would also be true after a crash.
        .only_within_bounds(STABLE)
}

/// A prefix (fixed steps before the search) that leads to a state in which the first worker has the
/// lease, and the second believes it dead.
const DEPOSED: &[PrefixStep<Message, Timer>] = &[
    fire(N0, pattern!(Timer::Singleton(singleton::Timer::Settle))),
    fire(N2, pattern!(Timer::Singleton(singleton::Timer::Settle))),
    deliver(N0, N3, pattern!(_)),
    deliver(N3, N0, pattern!(_)),
    fire(
        N1,
        pattern!(Timer::Swim(swim::Timer::Probe { peer: N0, .. })),
    ),
    fire(N1, pattern!(Timer::Swim(swim::Timer::Direct { .. }))),
    fire(N1, pattern!(Timer::Swim(swim::Timer::Indirect { .. }))),
    fire(N1, pattern!(Timer::Swim(swim::Timer::Suspicion { .. }))),
];

/// A model that begins after [`DEPOSED`], in which a client writes at each of the two workers.
fn takeover(name: &str, bounds: Bounds) -> Model {
    without_pings(model(name, bounds, &Variant::correct))
        .begins_after(
            "n0 acquires the lease, and a failed probe makes n1 believe n0 dead",
            DEPOSED,
        )
        .never(PROBE)
        .never(RETRY)
        .never(KEEP_LEASE)
        .client_at(NodeId(0), [write(0)])
        .client_at(NodeId(1), [write(1)])
        .sometimes(observed("two nodes write, each in its epoch"), |seen| {
            seen.ghost.service.both_wrote()
        })
        .sometimes(observed("a write is fenced"), |seen| {
            seen.ghost.service.fenced
        })
}

fn write(call_id: CallId) -> Call {
    let value = call_id.to_string();
    Call::Write { call_id, value }
}

/// Every partition that cuts one link or isolates one node, among three workers, the authority and
/// the resource.
fn all_partitions() -> Vec<Partition> {
    Partition::partial(NodeSet::first(5))
}

/// The workers that could run the service during a partition.
fn able_workers(partition: &Partition, lease: &lease::Lease) -> NodeSet {
    linked_workers(partition, lease).intersection(partition.with_majority(lease.holders))
}

/// The token of the last lease.
fn last_token(state: &Snapshot<'_, Variant<Membership>, History>) -> Option<lease::Epoch> {
    let tokens = state
        .durable_states()
        .map(|(_, durable)| durable.lease.authority.epoch);
    tokens.max()
}

/// True if no worker waits for the resource.
fn no_write_is_pending(state: &Snapshot<'_, Variant<Membership>, History>) -> bool {
    state.running().all(|(_, node)| {
        let holding = node.volatile.singleton.lease.holding.as_ref();
        holding.is_none_or(|holding| holding.writing.is_none())
    })
}

/// Adds the property [`SERVES`], under each of the `partitions` that leaves a worker that could run
/// the service. The other partitions are skipped: they disconnect the authority or the resource,
/// which are not replicated, so no progress is possible.
fn serves_despite_partitions(model: Model, mut partitions: Vec<Partition>) -> Model {
    let first = model.machines().next().expect("a worker").machine();
    let lease = first.singleton.lease.clone();
    partitions.retain(|partition| !able_workers(partition, &lease).is_empty());
    let is_served = {
        let lease = lease.clone();
        move |state: &Snapshot<'_, Variant<Membership>, History>, partition: &Partition| {
            let able = able_workers(partition, &lease);
            no_write_is_pending(state)
                && state.running().any(|(id, node)| {
                    let service = &node.volatile.singleton;
                    let token = service.lease.holding.as_ref().map(|holding| holding.epoch);
                    able.contains(id) && service.role == Role::Runs && token == last_token(state)
                })
        }
    };
    let is_written = |event: &Event| {
        let call_id = 100;
        let outcome = lease::Outcome::Written;
        let done = lease::Event::Done { call_id, outcome };
        *event == Event::Singleton(singleton::Event::Lease(done))
    };
    model.tolerates_partitions(
        SERVES,
        FAILOVER,
        partitions,
        is_served,
        |suffix, partition| {
            suffix
                .without_history()
                .then_keeps(Duration::from_secs(4), last_token)
                .then_serves(able_workers(partition, &lease), write(100), is_written)
        },
    )
}

/// The steps that lead to a state in which all three workers have decided on their roles, and the
/// first has asked for the lease.
const DECIDED: &[PrefixStep<Message, Timer>] = &[
    fire(N0, pattern!(Timer::Singleton(singleton::Timer::Settle))),
    fire(N1, pattern!(Timer::Singleton(singleton::Timer::Settle))),
    fire(N2, pattern!(Timer::Singleton(singleton::Timer::Settle))),
];

/// A model that begins after [`DECIDED`], in which a client writes.
fn decided(name: &str, make: Make<'_, Membership>) -> Model {
    let bounds = Bounds {
        probes: &[0, 0, 0],
        ..TWO
    };
    model(name, bounds, make)
        .begins_after(
            "all three workers decide on their roles, and n0 asks for the lease",
            DECIDED,
        )
        .except(BELIEVED_DEAD)
        .except(BOTH_RUN)
        .client_at(NodeId(0), [write(0)])
        .sometimes("a write is under way", |state| !no_write_is_pending(state))
}

/// Adds [`WRITE_FREED`], under every partition.
fn frees_writes(model: Model) -> Model {
    model.tolerates_partitions(
        WRITE_FREED,
        FAILOVER,
        all_partitions(),
        |state, _| no_write_is_pending(state),
        |suffix, _| suffix.without_history(),
    )
}

/// The steps by which the first of two workers gets the lease, and then five of its pings go
/// unanswered. The authority passes it over, and tells the second worker.
const UNANSWERED: &[PrefixStep<Message, Timer>] = &[
    fire(N0, pattern!(Timer::Singleton(singleton::Timer::Settle))),
    fire(N1, pattern!(Timer::Singleton(singleton::Timer::Settle))),
    deliver(N0, N2, pattern!(_)),
    deliver(N2, N0, pattern!(_)),
    fire(N0, pattern!(Timer::Singleton(singleton::Timer::Ping))),
    fire(N0, pattern!(Timer::Singleton(singleton::Timer::Ping))),
    fire(N0, pattern!(Timer::Singleton(singleton::Timer::Ping))),
    fire(N0, pattern!(Timer::Singleton(singleton::Timer::Ping))),
    fire(N0, pattern!(Timer::Singleton(singleton::Timer::Ping))),
    fire(
        N2,
        pattern!(Timer::Singleton(singleton::Timer::Silence(N0))),
    ),
    fire(N1, pattern!(Timer::Singleton(singleton::Timer::Ping))),
    deliver(N1, N2, pattern!(_)),
    deliver(N2, N1, pattern!(_)),
];

/// The number of the request that began the second worker's term, if that worker holds the second
/// lease and the authority has not ended it.
fn successors_term(state: &Snapshot<'_, Variant<Membership>, History>) -> Option<u64> {
    let authority = &state.node(N2)?.durable()?.lease.authority;
    let second = &state.node(N1)?.up()?.volatile.singleton;
    let holding = second.lease.holding.as_ref()?;
    let is_current = authority.grant.is_some() && authority.epoch == holding.epoch;
    (is_current && holding.epoch == lease::Epoch(2)).then_some(holding.number)
}

/// A model that begins after [`UNANSWERED`]. In fair suffixes the first worker's pings are
/// answered.
fn giving_way(name: &str, make: Make<'_, Membership>) -> Model {
    let bounds = Bounds {
        pings: &[5, 1],
        ..TWO
    };
    model(name, bounds, make)
        .begins_after(
            "n0 acquires the lease, five of its pings go unanswered, and the authority tells n1 to \
             take over",
            UNANSWERED,
        )
        .recovers_with(
            KEEPS,
            Duration::from_secs(6),
            |state| successors_term(state).is_some_and(|number| 10 <= number),
            |suffix| {
                suffix
                    .without_history()
                    .when(|state| successors_term(state).is_some())
            },
        )
        .except(BELIEVED_DEAD)
        .never(PROBE)
        .never(RETRY)
        .never(KEEP_LEASE)
        .never(PING)
        .never(SILENCE)
        .never(VACANCY)
        .sometimes("the second worker takes over", |state| {
            let second = state.node(NodeId(1)).and_then(NodeState::up);
            second.is_some_and(|node| node.volatile.singleton.lease.holding.is_some())
        })
}

pub(super) fn models() -> Vec<Check> {
    vec![
        Check::holds(|| {
            let model = decided("deployed-partitions", &Variant::correct)
                .without_crashes()
                .crashes(NodeSet::from_iter([NodeId(0), NodeId(3)]), 1);
            frees_writes(serves_despite_partitions(
                without_pings(model),
                all_partitions(),
            ))
            .never(PROBE)
            .never(RETRY)
            .never(KEEP_LEASE)
            .describe(
                "three workers with the deployed settings; the first acquires the lease and \
                     writes; it or the authority may crash; at any point one link or one node is \
                     cut off permanently",
            )
        }),
        Check::holds(|| {
            giving_way("deployed-giving-way", &Variant::correct).describe(
                "two workers with the deployed settings; the first holds the lease, and gives way \
                 to the second because its pings are not answered",
            )
        }),
        Check::holds(|| {
            let pings = &[0, 1];
            model(
                "deployed-vacancy",
                Bounds { pings, ..TWO },
                &Variant::correct,
            )
            .except(BELIEVED_DEAD)
            .never(PROBE)
            .never(RETRY)
            .never(KEEP_LEASE)
            .describe(
                "two workers with the deployed settings; the line may move on before anyone \
                     has a lease",
            )
        }),
        Check::holds(|| {
            let bounds = Bounds { requests: 2, ..TWO };
            healthy("deployed-renewal", bounds, &Variant::correct)
                .client_at(NodeId(0), [write(0)])
                .never(RETRY)
                .describe(
                    "two workers with the deployed settings; the first renews its lease once while \
                     a client writes; probes wait for the fair suffix",
                )
        }),
        Check::holds(|| {
            let bounds = Bounds {
                can_crash: NodeSet::first(4),
                ..TWO
            };

            let model = healthy("deployed-crash", bounds, &Variant::correct)
                .client_at(NodeId(0), [write(0)])
                .never(RETRY)
                .never(KEEP_LEASE)
                .describe(
                    "two workers with the deployed settings, and one crash of any node; a client \
                     writes; probes wait for the fair suffix",
                );
            with_crash_effects(model, |durable| &durable.lease)
        }),
        Check::holds(|| {
            takeover("deployed-takeover", THREE).describe(
                "three workers with the deployed settings, after the second has come to believe \
                     the first dead, which holds the lease; a client writes at each",
            )
        }),
        Check::holds_by_subsumption(|| {
            let bounds = Bounds {
                can_crash: NodeSet::from(3..5),
                ..THREE
            };

            let model = takeover("deployed-takeover-crash", bounds).describe(
                "as deployed-takeover, with one crash of the authority or of the resource",
            );
            with_crashed_authority(model, |durable| &durable.lease)
        })
        .deep(),
    ]
}

pub(super) fn bugs() -> Vec<Check> {
    vec![
        Check::violates(SERVES, || {
            let model = decided("never-gives-way", &with(Bug::NeverGivesWay));
            serves_despite_partitions(model, vec![Partition::Link(NodeId(0), NodeId(3))])
                .describe("the lowest worker stays chosen although it cannot reach the authority")
        }),
        Check::violates(KEEPS, || {
            giving_way("lowest-takes-back", &with(Bug::LowestTakesBack))
                .describe("the lowest worker takes the service back whenever it answers pings")
        }),
        Check::violates(WRITE_FREED, || {
            frees_writes(decided("ignores-resource", &with(Bug::IgnoresResource))).describe(
                "a worker that does not reach the resource renews its lease, and waits without end",
            )
        }),
        Check::violates(STABLE, || {
            healthy("never-renews", TWO, &with(Bug::NeverRenews))
                .describe("the running worker lets each lease run out before it asks again")
        }),
    ]
}
