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
use quorate_protocols::membership::{Membership, Message, Timer, lease};
use quorate_protocols::values::group::Group;

use super::{
    BELIEVED_DEAD, BOTH_RUN, History, KEEP_LEASE, Limits, Model, NEW_CALL, RETRY, ServiceBounds,
    contending_writes, crashing, is_newly_written, model_of, probed, write,
};
use crate::common::prelude::*;
use crate::common::properties::SERVES_WHILE_PARTITION;
use crate::membership::lease::with_crashed_authority;
use crate::membership::singleton::linked_workers;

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

pub(super) fn add(suite: &mut Suite) {
    models(suite);
    bugs(suite);
}

fn pings(counts: &'static [u64]) -> impl Fn(&mut Limits) {
    move |limits| limits.pings = counts
}

/// A cluster with a client that writes at the first worker.
fn writing(workers: usize) -> ServiceBounds {
    nodes(workers + 2).client_at(N0, [write(0)])
}

fn models(suite: &mut Suite) {
    let settings = "deployed settings";
    let quiet = |bounds: &_| model(bounds).never(PROBE).never(RETRY).never(KEEP_LEASE);
    let mut table = suite.table(quiet).about(settings);
    let first_and_authority = NodeSet::from_iter([N0, N3]);
    table
        .holds(
            "deployed-partitions",
            writing(3).crashes_of(first_and_authority, 1),
        )
        .about("n0 acquires the lease; at any point one link or one node is cut off permanently")
        .with(|model| serves_despite_partitions(decided(model), all_partitions()))
        .with(|model| without_pings(frees_writes(model)));
    table
        .holds("deployed-giving-way", nodes(4).limit(pings(&[5, 1])))
        .about("n0 holds the lease, and gives way to n1 because its pings are not answered")
        .with(giving_way);
    table
        .holds("deployed-vacancy", nodes(4).limit(pings(&[0, 1])))
        .about("the line may move on before anyone has a lease")
        .with(|model| model.except(BELIEVED_DEAD));

    let mut table = suite
        .table(|bounds| healthy(bounds).never(RETRY))
        .about(settings);
    let renewing = writing(2).limit(|limits| limits.further_requests = 1);
    table
        .holds("deployed-renewal", renewing)
        .about("n0 renews its lease");
    table
        .holds("deployed-crash", writing(2).crashes(1))
        .with(|model| crashing(model).never(KEEP_LEASE));

    let mut table = suite
        .table(move |bounds| takeover(quiet(bounds)))
        .about(settings);
    let writers = || {
        probed(3)
            .client_at(N0, [write(0)])
            .client_at(N1, [write(1)])
    };
    table
        .holds("deployed-takeover", writers())
        .about("n0 holds the lease, and n1 believes it dead")
        .long();
    table
        .holds("deployed-takeover-crash", writers().crashes_of(3..5, 1))
        .about("n0 holds the lease, and n1 believes it dead")
        .with(|model| with_crashed_authority(model, |durable| &durable.lease))
        .by_subsumption()
        .deep();
}

fn bugs(suite: &mut Suite) {
    use singleton::Timer::{KeepLease, Ping, Silence, Vacancy};

    let mut table = suite.table(model);
    table
        .bug(
            "never-gives-way",
            "the lowest worker stays chosen although it cannot reach the authority",
        )
        .changes("singleton::links::watch_links")
        .on_timer(|_, timer| {
            Handling::ignore_if(matches!(
                timer,
                Timer::Singleton(Ping | Silence(_) | Vacancy)
            ))
        })
        .breaks(SERVES_WHILE_PARTITION, writing(3))
        .with(|model| serves_despite_partitions(decided(model), vec![Partition::Link(N0, N3)]))
        .long();
    table
        .bug(
            "lowest-takes-back",
            "the lowest worker takes the service back whenever it answers pings",
        )
        .changes("singleton::links::chosen")
        .on_input(|node, _| node.state.volatile.singleton.links.front = N0)
        .breaks(KEEPS, nodes(4).limit(pings(&[5, 1])))
        .with(|model| {
            giving_way(model)
                .never(PROBE)
                .never(RETRY)
                .never(KEEP_LEASE)
        })
        .long();
    table
        .bug(
            "ignores-resource",
            "a worker that does not reach the resource renews its lease, and waits without end",
        )
        .changes("singleton::links::on_pong")
        .on_input(|node, _| {
            let links = &mut node.state.volatile.singleton.links;
            links.answered_by_resource = links.answered_by_authority;
        })
        .breaks(WRITE_FREED, writing(3))
        .with(|model| frees_writes(decided(model)))
        .long();
    suite
        .table(healthy)
        .bug(
            "never-renews",
            "the running worker lets each lease run out before it asks again",
        )
        .changes("singleton::keep_lease")
        .on_timer(|node, timer| {
            let holds = node.state.volatile.singleton.lease.holding.is_some();
            if holds && *timer == Timer::Singleton(KeepLease) {
                node.out.set_timer(timer.clone());
                return Handling::Ignore;
            }
            Handling::Pass
        })
        .breaks(STABLE, nodes(4))
        .long();
}

fn model(bounds: &ServiceBounds) -> Model {
    model_of(bounds, |me| {
        Membership::new(me, &Group::first(bounds.nodes))
    })
}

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

/// Declares that the search sends no ping beyond those of a fixed beginning.
fn without_pings(model: Model) -> Model {
    model.never(PING).never(SILENCE).never(VACANCY)
}

/// A model of two workers, with the additional property that the cluster is stable if no fault
/// occurs after its start.
fn healthy(bounds: &ServiceBounds) -> Model {
    let crashes = bounds.crashes;
    without_pings(model(bounds))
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

/// Lets a model of three workers begin after [`DEPOSED`].
fn takeover(model: Model) -> Model {
    contending_writes(without_pings(model)).begins_after(
        "n0 acquires the lease, and a failed probe makes n1 believe n0 dead",
        DEPOSED,
    )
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

/// Requires service under each of the `partitions` that leaves a worker that could run it. The
/// other partitions are skipped: they disconnect the authority or the resource, which are not
/// replicated, so no progress is possible.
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
    model.tolerates_partitions(
        SERVES_WHILE_PARTITION.means(
            "While a partition lasts, a worker that reaches the authority and the resource keeps \
             running the service.",
        ),
        FAILOVER,
        partitions,
        is_served,
        |suffix, partition| {
            suffix
                .without_history()
                .then_keeps(Duration::from_secs(4), last_token)
                .then_serves(
                    able_workers(partition, &lease),
                    write(NEW_CALL),
                    is_newly_written,
                )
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

/// Lets a model of three workers, in which a client writes, begin after [`DECIDED`].
fn decided(model: Model) -> Model {
    model
        .begins_after(
            "all three workers decide on their roles, and n0 asks for the lease",
            DECIDED,
        )
        .except(BELIEVED_DEAD)
        .except(BOTH_RUN)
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

/// Lets a model begin after [`UNANSWERED`]. In fair suffixes the first worker's pings are answered.
fn giving_way(model: Model) -> Model {
    without_pings(model)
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
        .sometimes("the second worker takes over", |state| {
            let second = state.node(NodeId(1)).and_then(NodeState::up);
            second.is_some_and(|node| node.volatile.singleton.lease.holding.is_some())
        })
}
