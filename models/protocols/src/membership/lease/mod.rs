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
use quorate_protocols::membership::lease::{Call, Durable, Event, Lease, Timer};

mod abstraction;
mod bugs;
mod history;
mod script;
mod simulation;
pub(crate) mod state_view;

pub use abstraction::SPECIFICATION;
pub use simulation::{Holders, SimulatedLease};

use bugs::Bug;
use history::History;

use crate::common::prelude::*;
use script::Op::{Acquire, Renew, Write};
use script::{Op, Script};

const ONE_HOLDER: Property = Property {
    name: "one holder at a time",
    meaning: "No two nodes hold the lease at once, as long as clocks drift within the bound.",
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
const CALLS_RETURN: Property = Property {
    name: "calls return",
    meaning: "Once faults end, every call at a running node returns.",
};
const SERVES: Property = Property {
    name: "serves while a partition lasts",
    meaning: "While a partition lasts, all calls and leases end, and a node that reaches the \
        authority can acquire.",
};

type TimedLease = Timed<Variant<Lease>, Terms>;
type Model = ClusterModel<TimedLease, History>;

const HOLDERS: usize = 2;
const AUTHORITY: NodeId = NodeId(2);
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

/// The bounds of a model.
#[derive(Clone, Copy)]
struct Bounds {
    /// The requests of each client.
    clients: &'static [Script],
    /// The holders that the clients call.
    contacts: Contacts,
    /// The maximum number of requests that one client request to acquire may send.
    attempts: u32,
    /// The maximum number of crashes, across all nodes.
    crashes: u32,
    /// The maximum number of ticks that a holder's clock may lose in a term while
    /// *one holder at a time* is still required.
    drift: u64,
}

/// The holders that a client may call.
#[derive(Clone, Copy)]
enum Contacts {
    Any,
    /// The first client calls only n0, and the second only n1.
    Own,
}

const fn bounds(clients: &'static [Script], attempts: u32, crashes: u32) -> Bounds {
    Bounds {
        clients,
        contacts: Contacts::Any,
        attempts,
        crashes,
        drift: DRIFT,
    }
}

impl Bounds {
    fn has(self, op: Op) -> bool {
        self.clients.iter().any(|script| script.contains(&op))
    }
}

/// Translates the operations of one client into requests. Each write gets a unique value.
fn script(client: usize, ops: Script) -> Vec<Call> {
    let call_ids = 10 * client as CallId..;
    ops.iter()
        .zip(call_ids)
        .map(|(op, call_id)| call(*op, call_id))
        .collect()
}

fn call(op: Op, call_id: CallId) -> Call {
    match op {
        Acquire => Call::Acquire { call_id },
        Renew => Call::Renew { call_id },
        Write => Call::Write {
            call_id,
            value: call_id.to_string(),
        },
    }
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

fn model(name: &str, bounds: Bounds, make: Make<'_, Lease>) -> Model {
    let holders = NodeSet::first(HOLDERS);
    // Once no timer is set, every lease has expired.
    with_successor(name, bounds, None, make).recovers_with(
        PASSES_ON,
        ROUNDS,
        |snapshot| snapshot.nodes().all(|node| node.timers().is_empty()),
        |suffix| {
            suffix
                .without_history()
                .without_messages()
                .despite(1, holders)
                .then_serves(holders, Call::Acquire { call_id: SUCCESSOR }, |event| {
                    matches!(event, TimedEvent::Event(Event::Held { .. }))
                })
        },
    )
}

fn with_successor(
    name: &str,
    bounds: Bounds,
    successor: Option<CallId>,
    make: Make<'_, Lease>,
) -> Model {
    let holders = NodeSet::first(HOLDERS);
    let node = |me| Timed {
        machine: make(Lease {
            me,
            authority: AUTHORITY,
            resource: RESOURCE,
            holders,
            term_ms: u32::try_from(TERM).expect("a few ticks"),
            drift_ms: u32::try_from(DRIFT).expect("a few ticks"),
            attempts: bounds.attempts,
        }),
        timing: Terms,
    };
    let nodes = NodeSet::first(HOLDERS + 1 + usize::from(bounds.has(Write)));
    let machines = nodes.iter().map(node).collect();
    let mut model = ClusterModel::new(name, machines, History::new(bounds.drift, successor))
        .state_view(state_view::draw)
        .contacts(holders)
        .crashes(nodes, bounds.crashes);
    for (client, ops) in bounds.clients.iter().enumerate() {
        model = match bounds.contacts {
            Contacts::Any => model.client(script(client, ops)),
            Contacts::Own => model.client_at(NodeId(client as u64), script(client, ops)),
        };
    }
    if let Some(call_id) = successor {
        model = model.client([Call::Acquire { call_id }]);
    } else {
        let mut ops = vec![Acquire, Renew];
        // Only a model whose scripts write has a resource.
        ops.extend(bounds.has(Write).then_some(Write));
        model = model.random_calls(move |draw| call(draw.rng.any_of(&ops), draw.id));
    }
    with_properties(model, bounds)
}

fn with_properties(model: Model, bounds: Bounds) -> Model {
    let mut model = model
        // `observed`: the property reads only the history variable, the clients and the remaining
        // faults.
        .always(observed(ONE_HOLDER), |seen| !seen.ghost.overlapped)
        .refines(abstraction::with_timers(bounds.drift))
        // `of_clients`: the property reads only the clients.
        .recovers(of_clients(CALLS_RETURN), ROUNDS, nobody_waits)
        .sometimes(
            observed("a second lease begins, while clocks are good"),
            |seen| seen.ghost.has_second_lease() && !seen.ghost.drifted,
        )
        .sometimes(
            observed("two hold at once, for a clock was too slow"),
            |seen| seen.ghost.overlapped_by_drift,
        );
    if bounds.has(Renew) {
        model = model.sometimes(observed("a lease is extended, and passes on"), |seen| {
            seen.ghost.extended && seen.ghost.has_second_lease()
        });
    }
    if !bounds.has(Write) {
        return model;
    }
    model
        .always(observed(NO_INTERLEAVING), |seen| !seen.ghost.interleaved)
        .always(observed(STORED), |seen| !seen.ghost.lost_write)
        .sometimes(observed("two leases write"), |seen| {
            seen.ghost.has_two_writers()
        })
        .sometimes(
            observed("a write is refused, though clocks are good"),
            |seen| seen.ghost.refused && !seen.ghost.drifted,
        )
}

/// A model with a successor: an extra client that asks for the lease. Once faults have ended and
/// all other clients are done, the successor must get the lease, whatever state they left.
///
/// This is required only from states in which the successor has not called yet, since the network
/// may otherwise have lost all its requests. Nor is it required while other clients still ask,
/// since they may get the lease instead. Finally, n1, the node that the successor then calls, must
/// not already hold the lease.
fn succession(name: &str, bounds: Bounds, make: Make<'_, Lease>) -> Model {
    let successor = bounds.clients.len();
    with_successor(name, bounds, Some(SUCCESSOR), make)
        .recovers_with(
            PASSES_ON,
            ROUNDS,
            |snapshot| snapshot.ghost.succeeded,
            |suffix| {
                suffix.despite(1, NodeSet::first(1)).when(move |snapshot| {
                    let (others, last) = snapshot.clients.split_at(successor);
                    let others_are_done =
                        others.iter().zip(bounds.clients).all(|(client, script)| {
                            client.waiting.is_none() && client.next as usize == script.len()
                        });
                    let second = snapshot.node(NodeId(1)).and_then(|node| node.up());
                    let second_holds =
                        second.is_some_and(|state| state.volatile.volatile.holding.is_some());
                    others_are_done && last == [Client::IDLE] && !second_holds
                })
            },
        )
        .sometimes(
            "a holder has crashed, and its successor has not called",
            move |snapshot| {
                is_holder_down(snapshot, |durable| durable)
                    && snapshot.clients.get(successor) == Some(&Client::IDLE)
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

/// A model of one client, in which any partition may begin and last.
fn permanent_partitions(name: &str, make: Make<'_, Lease>) -> Model {
    let holders = NodeSet::first(HOLDERS);
    model(name, bounds(&[&[Acquire, Write, Renew, Write]], 1, 0), make)
        .only(&[
            ONE_HOLDER.name,
            REFINES.name,
            STORED.name,
            PASSES_ON.name,
            CALLS_RETURN.name,
        ])
        .tolerates_partitions(
            SERVES,
            ROUNDS,
            Partition::partial(NodeSet::first(HOLDERS + 2)),
            |snapshot, _| snapshot.nodes().all(|node| node.timers().is_empty()),
            |suffix, partition| {
                let suffix = suffix.without_history();
                let linked: NodeSet = holders
                    .iter()
                    .filter(|holder| partition.connects(*holder, AUTHORITY))
                    .collect();
                if linked.is_empty() {
                    return suffix;
                }
                suffix.then_serves(linked, Call::Acquire { call_id: SUCCESSOR }, |event| {
                    matches!(event, TimedEvent::Event(Event::Held { .. }))
                })
            },
        )
}

/// Leases, their models and their seeded bugs.
pub fn protocol() -> Suite {
    Suite {
        models: models(),
        bugs: [safety_bugs(), liveness_bugs(), weakened()]
            .into_iter()
            .flatten()
            .collect(),
        ..Suite::named(
            "lease",
            "leases and fencing: one holder while clocks are good, always one per token",
        )
    }
    .narrated(include_str!("narrations.md"))
}

fn correct(name: &str, bounds: Bounds) -> Model {
    // A retry only repeats messages that are already in the network, so it never changes the state
    // during the search. Retries matter only in the runs that check liveness.
    // `never`: this kind of step is expected never to change the state.
    model(name, bounds, &Variant::correct).never(kind!(fire Timer::Retry))
}

fn models() -> Vec<Check> {
    vec![
        Check::holds(|| {
            permanent_partitions("permanent-partitions", &Variant::correct)
                .never(kind!(fire Timer::Retry))
                .describe(
                    "one client acquires, writes, renews and writes again; at any point one link \
                     or one node is cut off permanently",
                )
        }),
        Check::holds(|| {
            let contacts = Contacts::Own;
            correct("two-writers", Bounds { contacts, ..WRITE })
                .describe("two clients acquire and write, each at a node of its own")
        }),
        Check::holds_by_subsumption(|| {
            let model = correct("crash", WRITE_CRASH)
                .describe("two clients acquire and write; one crash of any node");
            with_crash_effects(model, |durable| durable)
        }),
        Check::holds(|| {
            correct("renewal", bounds(&[&[Acquire, Renew], &[Acquire]], 1, 0))
                .describe("one client acquires and renews, another acquires")
        }),
        Check::holds_by_subsumption(|| {
            let model = correct(
                "renewal-crash",
                bounds(&[&[Acquire, Renew, Write], &[Acquire, Write]], 1, 1),
            )
            .describe(
                "one client acquires, renews and writes, another acquires and writes; one crash of \
                 any node",
            );
            with_crash_effects(model, |durable| durable)
        })
        .deep(),
        Check::holds_by_subsumption(|| {
            correct(
                "attempts",
                bounds(&[&[Acquire, Write], &[Acquire, Write]], 2, 0),
            )
            .describe("two clients acquire and write; a denied node asks once more")
        })
        .deep(),
        Check::holds_by_subsumption(|| {
            let model = correct(
                "two-crashes",
                bounds(&[&[Acquire, Write], &[Acquire, Write]], 1, 2),
            )
            .describe("two clients acquire and write; two crashes of any nodes");
            with_crash_effects(model, |durable| durable)
        })
        .deep(),
        Check::holds_by_subsumption(|| {
            succession("succession", bounds(&[&[Acquire]], 2, 1), &Variant::correct)
                .never(kind!(fire Timer::Retry))
                .describe(
                    "one client acquires, and one crash of any node; then a successor acquires, at \
                     its second attempt if need be",
                )
        }),
    ]
}

fn buggy(bug: Bug, bounds: Bounds) -> Model {
    model(&name_of(bug), bounds, &with(bug))
}

/// A model with a successor and a seeded bug.
fn buggy_succession(bug: Bug) -> Model {
    succession(&name_of(bug), bounds(&[&[Acquire]], 2, 1), &with(bug))
}

const ACQUIRE: Bounds = bounds(&[&[Acquire], &[Acquire]], 1, 0);
const ACQUIRE_CRASH: Bounds = bounds(&[&[Acquire], &[Acquire]], 1, 1);
const WRITE: Bounds = bounds(&[&[Acquire, Write], &[Acquire, Write]], 1, 0);
const WRITE_CRASH: Bounds = bounds(&[&[Acquire, Write], &[Acquire, Write]], 1, 1);

fn safety_bugs() -> Vec<Check> {
    vec![
        Check::violates(ONE_HOLDER, || {
            buggy(Bug::IgnoresDrift, ACQUIRE)
                .describe("the holder stops after T by its own clock, not after T(1 - ρ)")
        }),
        Check::violates(ONE_HOLDER, || {
            buggy(Bug::CountsFromAnswer, ACQUIRE)
                .describe("the holder counts its term from the answer, not from the request")
        }),
        Check::violates(ONE_HOLDER, || {
            buggy(Bug::GrantForgotten, ACQUIRE_CRASH)
                .describe("a restarted authority has lost its grant, and grants again at once")
        }),
        Check::violates(ONE_HOLDER, || {
            buggy(
                Bug::IncarnationForgotten,
                bounds(&[&[Acquire, Acquire], &[Acquire]], 1, 1),
            )
            .describe("a restarted node reuses its request ids")
        }),
        Check::violates(REFINES, || {
            buggy(Bug::TokenForgotten, ACQUIRE_CRASH)
                .describe("a restarted authority has lost the last token")
        }),
        Check::violates(NO_INTERLEAVING, || {
            buggy(Bug::NoFence, WRITE).describe("the resource accepts any token")
        }),
        Check::violates(REFINES, || {
            buggy(Bug::FenceForgotten, WRITE_CRASH)
                .describe("a restarted resource has lost the largest accepted token")
        }),
        Check::violates(STORED, || {
            let two_writes = bounds(&[&[Acquire, Write, Write]], 1, 0);
            buggy(Bug::AcceptsStaleAcknowledgement, two_writes)
                .describe("the answer to the first write counts for the second")
        }),
        Check::violates(REFINES, || {
            let two_writes = bounds(&[&[Acquire, Write, Write]], 1, 0);
            buggy(Bug::FenceTooStrict, two_writes).describe("the resource accepts each token once")
        }),
    ]
}

fn liveness_bugs() -> Vec<Check> {
    vec![
        Check::violates(PASSES_ON, || {
            buggy_succession(Bug::NeverExpires)
                .describe("the authority never ends a lease, not even that of a crashed node")
        }),
        Check::violates(SERVES, || {
            permanent_partitions("waits-for-resource", &with(Bug::WaitsForResource))
                .describe("a holder does not stop while its write is unanswered")
        }),
        Check::violates(CALLS_RETURN, || {
            let one_acquires = bounds(&[&[Acquire]], 1, 0);
            buggy(Bug::NoRetries, one_acquires)
                .describe("a request is sent once, and awaited forever")
        }),
    ]
}

/// Models in which the correct machine fails, because one of its assumptions does not hold.
fn weakened() -> Vec<Check> {
    let lying = |node| NodeSet::from_iter([node]);
    vec![
        Check::violates(ONE_HOLDER, || {
            let drift = DRIFT + 1;
            correct("drift-past-the-bound", Bounds { drift, ..ACQUIRE })
                .describe("a holder's clock loses more in a term than is allowed")
        }),
        Check::violates(ONE_HOLDER, move || {
            correct("lying-disk", ACQUIRE_CRASH)
                .describe("the authority's disk loses what it acknowledged")
                .without_crashes()
                .crashes(lying(AUTHORITY), 1)
                .disk(DiskModel::Lying)
                .outside_specification("a disk loses what it acknowledged")
        }),
        Check::violates(NO_INTERLEAVING, move || {
            correct("lying-resource", WRITE_CRASH)
                .describe("the resource's disk loses what it acknowledged")
                .without_crashes()
                .crashes(lying(RESOURCE), 1)
                .disk(DiskModel::Lying)
                .outside_specification("a disk loses what it acknowledged")
        }),
    ]
}
