//! The model of [`quorate_protocols::membership::lease`].
//!
//! An *authority* grants the lease to one *holder* at a time, for a fixed time, the *term*. Each
//! lease has a fencing *token*, with which its holder writes to a *resource*.
//!
//! Terms are [timed](quorate_checker::clocks): a tick is a millisecond, and a term lasts three
//! ticks. Clocks may drift by any amount. The [history](History) records when they drift past the
//! bound; from then on *one holder at a time* is not required, but all other properties still are.

use quorate_checker::clocks::{Count, Timed, TimedEvent, Timing};
use quorate_checker::refinement::REFINES;
use quorate_checker::state::Client;
use quorate_protocols::membership::lease::client::Request::{self, Acquire, Renew};
use quorate_protocols::membership::lease::{Call, Durable, Event, Lease, Timer};

mod abstraction;
mod bugs;
mod history;
mod simulation;
pub(crate) mod state_view;

pub use abstraction::SPECIFICATION;
pub use simulation::{Holders, SimulatedLease};

use history::History;

use crate::common::prelude::*;
use crate::common::properties::{CALLS_RETURN, SERVES_WHILE_PARTITION};

const ONE_HOLDER: Property = Property {
    name: "one holder at a time",
    meaning: "No two nodes hold the lease at once, as long as clocks drift within the bound.",
};
const TOKENS_RISE: Property = Property {
    name: "accepted tokens never fall",
    meaning: "The resource accepts no write under an earlier lease than that of its last write, \
        even from a node that has restarted or acquired the lease anew.",
};
const NO_INTERLEAVING: Property = Property {
    name: "holders do not interleave",
    meaning: "Once a later holder has written, no earlier one writes.",
};
const STORED: Property = Property {
    name: "acknowledged writes were accepted",
    meaning: "A write is reported as written only if the resource has accepted it.",
};
const PASSES_ON: Property = Property {
    name: "a lease passes on",
    meaning: "Once faults end, the only node that asks gets the lease, even if its holder has \
        crashed.",
};

type TimedLease = Timed<Variant<Lease>, Terms>;
type Model = ClusterModel<TimedLease, History>;

const HOLDERS: NodeSet = NodeSet::first(2);
const AUTHORITY: NodeId = NodeId(2);
/// Only a model of four nodes has a resource.
const RESOURCE: NodeId = NodeId(3);
/// The length of a lease term, in ticks.
const TERM: u64 = 3;
/// The maximum number of ticks that a holder's clock may lose in a term.
const DRIFT: u64 = 1;
/// The call id of the successor, an extra client that acquires the lease once faults have ended.
const SUCCESSOR: CallId = 1000;
/// The maximum number of timers, ticks included, that may fire between the last fault and the goal
/// of a liveness property.
const ROUNDS: u32 = 80;

#[derive(Clone, Debug)]
struct Limits {
    /// The maximum number of ticks that a holder's clock may lose in a term while
    /// *one holder at a time* is still required.
    drift: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self { drift: DRIFT }
    }
}

type LeaseBounds = Bounds<Lease, Request, Limits>;

/// Leases, their models and their seeded bugs.
pub fn protocol() -> Suite {
    let summary = "leases and fencing: one holder while clocks are good, always one per token";
    let mut suite = Suite::named("lease", summary)
        .source("src/protocols/src/membership/lease.rs")
        .keywords(&["distributed lock", "mutual exclusion", "fencing token"]);
    models(&mut suite);
    bugs::add(&mut suite);
    suite.narrated(include_str!("narrations.md"))
}

fn write(value: &str) -> Request {
    let value = value.into();
    Request::Write { value }
}

/// A holder that is denied the lease asks once more.
fn two_attempts(lease: &mut Lease) {
    lease.attempts = 2;
}

/// As [`two_writers`], but each client calls a node of its own.
fn rival_writers() -> LeaseBounds {
    let first = nodes(4).client_at(NodeId(0), [Acquire, write("1")]);
    first.client_at(NodeId(1), [Acquire, write("11")])
}

fn two_writers() -> LeaseBounds {
    let first = nodes(4).client([Acquire, write("1")]);
    first.client([Acquire, write("11")])
}

fn renewing_writer() -> LeaseBounds {
    nodes(4).client([Acquire, write("1"), Renew, write("3")])
}

fn before_successor() -> LeaseBounds {
    nodes(3).crashes(1).set(two_attempts).client([Acquire])
}

/// A retry only repeats messages that are already in the network, so it never changes the state
/// during the search. Retries matter only in the runs that check liveness.
fn with_idle_retries(model: Model) -> Model {
    model.never(kind!(fire Timer::Retry))
}

fn models(suite: &mut Suite) {
    let mut table = suite.table(|bounds| with_idle_retries(model(bounds)));
    let crashing = |model| with_crash_effects(model, |durable| durable);
    let insisting = rival_writers().set(|lease| {
        if lease.me == NodeId(1) {
            two_attempts(lease);
        }
    });
    table
        .holds("from-boot", insisting.crashes_of(NodeId(0), 1))
        .about("n1 asks once more if it is denied")
        .with(with_takeover)
        .by_subsumption()
        .long();
    table
        .holds("permanent-partitions", renewing_writer())
        .about("at any point one link or one node is cut off permanently")
        .with(with_permanent_partitions)
        .for_playground();
    table
        .holds("two-writers", rival_writers())
        .about("each client calls a node of its own");
    table
        .holds("crash", two_writers().crashes(1))
        .with(crashing)
        .by_subsumption()
        .long();
    table.holds(
        "renewal",
        nodes(3).client([Acquire, Renew]).client([Acquire]),
    );
    let first = nodes(4).crashes(1).client([Acquire, Renew, write("2")]);
    table
        .holds("renewal-crash", first.client([Acquire, write("11")]))
        .with(crashing)
        .by_subsumption()
        .deep();
    table
        .holds("attempts", two_writers().set(two_attempts))
        .by_subsumption()
        .deep();
    table
        .holds("two-crashes", two_writers().crashes(2))
        .with(crashing)
        .by_subsumption()
        .deep();
    suite
        .table(|bounds| with_idle_retries(succession(bounds)))
        .holds("succession", before_successor())
        .about("then a successor acquires")
        .by_subsumption()
        .long();
}

/// The timers that are tied to clocks: the end of a term at the holder and at the authority. Each
/// fires after as many ticks as its delay has milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Terms;

impl Timing<Variant<Lease>> for Terms {
    fn count(&self, machine: &Variant<Lease>, timer: &Timer) -> Option<Count> {
        match timer {
            Timer::Expire | Timer::Stop(_) => {
                let Range { start, end } = machine.delay(timer);
                let ticks = |delay: u128| u64::try_from(delay).expect("some milliseconds");
                Some(Count {
                    least: ticks(start.as_millis()),
                    most: Some(ticks(end.as_millis() - 1)),
                })
            }
            Timer::Retry | Timer::Reacquire => None,
        }
    }
}

fn lease(me: NodeId) -> Lease {
    Lease {
        me,
        authority: AUTHORITY,
        resource: RESOURCE,
        holders: HOLDERS,
        term_ms: u32::try_from(TERM).expect("a few ticks"),
        drift_ms: u32::try_from(DRIFT).expect("a few ticks"),
        attempts: 1,
    }
}

/// The calls of a client, whose ids begin at ten times its index.
fn calls(client: usize, script: &[Request]) -> Vec<Call> {
    let requests = (10 * client as CallId..).zip(script.iter().cloned());
    requests
        .map(|(id, request)| call_of(&lease(NodeId(0)), id, request))
        .collect()
}

/// The model of a row, with all properties but [`PASSES_ON`].
fn common_model(bounds: &LeaseBounds) -> Model {
    let Limits { drift } = bounds.limits;
    let node = |me| Timed {
        machine: bounds.variant(lease(me)),
        timing: Terms,
    };
    let mut model = bounds
        .model(History::new(drift), node, calls)
        .state_view(state_view::draw)
        .contacts(HOLDERS)
        .always(observed(ONE_HOLDER), |seen| {
            !seen.ghost.violations.of(ONE_HOLDER)
        })
        .refines(abstraction::with_timers(drift))
        .recovers(of_clients(CALLS_RETURN), ROUNDS, nobody_waits)
        .sometimes(
            observed("a second lease begins, while clocks are good"),
            |seen| seen.ghost.has_second_lease() && !seen.ghost.drifted,
        )
        .sometimes(
            observed("two hold at once, for a clock was too slow"),
            |seen| seen.ghost.overlapped_by_drift,
        );
    if bounds.requests().any(|request| *request == Renew) {
        model = model.sometimes(observed("a lease is extended, and passes on"), |seen| {
            seen.ghost.extended && seen.ghost.has_second_lease()
        });
    }
    if !bounds.all().contains(RESOURCE) {
        return model;
    }
    for name in [NO_INTERLEAVING, TOKENS_RISE, STORED] {
        model = model.always(observed(name), move |seen| !seen.ghost.violations.of(name));
    }
    model
        .sometimes(observed("two leases write"), |seen| {
            seen.ghost.has_two_writers()
        })
        .sometimes(
            observed("a write is refused, though clocks are good"),
            |seen| seen.ghost.refused && !seen.ghost.drifted,
        )
}

fn model(bounds: &LeaseBounds) -> Model {
    let has_resource = bounds.all().contains(RESOURCE);
    common_model(bounds)
        .random_calls(move |draw| {
            let (call_id, value) = (draw.id, draw.id.to_string());
            let mut calls = vec![Call::Acquire { call_id }, Call::Renew { call_id }];
            calls.extend(has_resource.then_some(Call::Write { call_id, value }));
            draw.rng.any_of(&calls)
        })
        .recovers_with(PASSES_ON, ROUNDS, all_leases_ended, |suffix| {
            suffix
                .without_history()
                .without_messages()
                .despite(1, HOLDERS)
                .then_serves(HOLDERS, Call::Acquire { call_id: SUCCESSOR }, is_held)
        })
}

/// Once no timer is set, every lease has expired.
fn all_leases_ended(snapshot: &Snapshot<'_, TimedLease, History>) -> bool {
    snapshot.nodes().all(|node| node.timers().is_empty())
}

fn is_held(event: &TimedEvent<Event, Timer>) -> bool {
    matches!(event, TimedEvent::Event(Event::Held { .. }))
}

/// A model with a successor: an extra client that asks for the lease. Once faults have ended and
/// all other clients are done, the successor must get the lease, whatever state they left.
///
/// This is required only from states in which the successor has not called yet, since the network
/// may otherwise have lost all its requests. Nor is it required while other clients still ask,
/// since they may get the lease instead. Finally, n1, the node that the successor then calls, must
/// not already hold the lease.
fn succession(bounds: &LeaseBounds) -> Model {
    let lengths: Vec<usize> = bounds.scripts.iter().map(Vec::len).collect();
    let successor = lengths.len();
    let may_begin = move |snapshot: &Snapshot<'_, TimedLease, History>| {
        let (others, last) = snapshot.clients.split_at(successor);
        let mut others = others.iter().zip(&lengths);
        let second = snapshot.node(NodeId(1)).and_then(|node| node.up());
        others.all(|(client, length)| client.waiting.is_none() && client.next as usize == *length)
            && last == [Client::IDLE]
            && second.is_none_or(|state| state.volatile.volatile.holding.is_none())
    };
    common_model(bounds)
        .with_ghost(|history| history.successor = Some(SUCCESSOR))
        .client([Call::Acquire { call_id: SUCCESSOR }])
        .recovers_with(
            PASSES_ON,
            ROUNDS,
            |snapshot| snapshot.ghost.succeeded,
            |suffix| suffix.despite(1, NodeSet::first(1)).when(may_begin),
        )
        .sometimes(
            "a holder has crashed, and its successor has not called",
            move |snapshot| {
                is_holder_down(snapshot, |durable| durable)
                    && snapshot.clients.get(successor) == Some(&Client::IDLE)
            },
        )
}

/// Requires that n0 writes and crashes, and that n1 writes under a later lease.
fn with_takeover(model: Model) -> Model {
    with_crashed_holder(model, |durable| durable).sometimes(
        "a successor writes while the first holder is down",
        |snapshot| {
            let history = snapshot.ghost;
            is_down(snapshot, NodeId(0))
                && history.has_two_writers()
                && history.last_writer() == Some(NodeId(1))
                && !history.drifted
        },
    )
}

/// Lets any partition begin and last, in a model of one client.
fn with_permanent_partitions(model: Model) -> Model {
    let partitions = Partition::partial(NodeSet::first(model.len()));
    let kept = [ONE_HOLDER, REFINES, STORED, PASSES_ON, CALLS_RETURN];
    model
        .only(&kept.map(|property| property.name))
        .tolerates_partitions(
            SERVES_WHILE_PARTITION.means(
                "While a partition lasts, all calls and leases end, and a node that reaches the \
                 authority can acquire.",
            ),
            ROUNDS,
            partitions,
            |snapshot, _| all_leases_ended(snapshot),
            |suffix, partition| {
                let suffix = suffix.without_history();
                let linked = connected_to(AUTHORITY, HOLDERS, partition);
                if linked.is_empty() {
                    return suffix;
                }
                suffix.then_serves(linked, Call::Acquire { call_id: SUCCESSOR }, is_held)
            },
        )
}

/// True if the node to which the authority has granted the lease is down. `lease` finds the state
/// of the lease protocol on a disk.
fn is_holder_down<M: Machine, G: Ghost<M>>(
    snapshot: &Snapshot<'_, M, G>,
    lease: fn(&M::Durable) -> &Durable,
) -> bool {
    snapshot
        .durable_states()
        .filter_map(|(_, durable)| lease(durable).authority.grant.as_ref())
        .any(|grant| is_down(snapshot, grant.to))
}

/// Requires a crash that leaves the lease with a node that cannot use it. `lease` finds the state
/// of the lease protocol on a disk.
fn with_crashed_holder<M: Machine, G: Ghost<M>>(
    model: ClusterModel<M, G>,
    lease: fn(&M::Durable) -> &Durable,
) -> ClusterModel<M, G> {
    model.sometimes(
        "a node crashes while the lease is granted to it",
        move |snapshot| is_holder_down(snapshot, lease),
    )
}

/// Requires a crash in which the authority loses its count of a term. `lease` finds the state of
/// the lease protocol on a disk.
pub(crate) fn with_crashed_authority<M: Machine, G: Ghost<M>>(
    model: ClusterModel<M, G>,
    lease: fn(&M::Durable) -> &Durable,
) -> ClusterModel<M, G> {
    model.sometimes(
        "the authority crashes while the lease is granted",
        move |snapshot| {
            crashed(snapshot).any(|(_, durable)| lease(durable).authority.grant.is_some())
        },
    )
}

/// Requires a crash of the holder, and one of the authority, each while the lease is granted.
pub(crate) fn with_crash_effects<M: Machine, G: Ghost<M>>(
    model: ClusterModel<M, G>,
    lease: fn(&M::Durable) -> &Durable,
) -> ClusterModel<M, G> {
    with_crashed_authority(with_crashed_holder(model, lease), lease)
}
