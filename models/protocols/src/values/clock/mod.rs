//! The models of logical clocks, [`quorate_protocols::values::clock`].
//!
//! A clock is a data type and not a protocol, so it is checked inside three small machines. In the
//! first, processes [timestamp](timestamping) their events. In the second, replicas keep concurrent
//! versions of a key as [siblings]. The third ports the [abstraction](tla_abstraction) of a
//! published TLA+ specification, so that state counts can be compared with TLC's.

use quorate_checker::ghost::NoGhost;
use quorate_checker::model::Byzantine;
use quorate_protocols::values::clock::{Hybrid, HybridTime, Lamport, Stamp, Vector};

mod abstraction;
mod bugs;
mod history;
mod siblings;
mod state_view;
mod timestamping;
mod tla_abstraction;

pub use abstraction::{LAMPORT, VECTOR_CLOCK};
use abstraction::{of_scalars, of_vectors};
use bugs::{Bug, Buggy, SiblingsBug};
use history::History;
use siblings::{Dotted, Replica, Versioning, nothing_is_kept, nothing_is_lost};
use state_view::DrawnClock;
use timestamping::{
    Bounds, Durable, EventId, HybridRules, LamportRules, Message, Process, Rules, VectorRules,
};
use tla_abstraction::{Abstraction, AreOrdered};

use crate::common::prelude::*;

pub const CLOCK_CONDITION: Property = Property {
    name: "clock condition",
    meaning: "If one event happened before another, it has the smaller timestamp.",
};
pub const STRONG_CLOCK_CONDITION: Property = Property {
    name: "strong clock condition",
    meaning: "Two timestamps are ordered, equal or concurrent exactly as their events are.",
    // They are equal if and only if they belong to the same event.
};
pub const UNIQUE: Property = Property {
    name: "no two events share a stamp",
    meaning: "No two events have the same timestamp, so timestamps order all events totally.",
};
pub const NOTHING_LOST: Property = Property {
    name: "nothing concurrent is lost",
    meaning: "A replica keeps every write that it knows and that no other known write \
        overwrites.",
};
pub const NOTHING_KEPT: Property = Property {
    name: "nothing overwritten is kept",
    meaning: "A replica keeps no write that another known write overwrites.",
};
pub const BOUNDED: Property = Property {
    name: "bounded by the physical clocks",
    meaning: "No hybrid clock is ahead of the fastest physical one.",
};
pub const COUNTED: Property = Property {
    name: "the counter is bounded by causes",
    meaning: "A hybrid timestamp's counter is at most the number of its causes with the same \
        physical part.",
};
pub const WITHIN_DRIFT: Property = Property {
    name: "within the drift",
    meaning: "No hybrid clock is ahead of its physical one by more than the allowed drift.",
};

type Processes<R> = ClusterModel<Process<R>, History<R>>;

/// Bounds for `nodes` nodes with `events_max` events each, and physical clocks that stop at
/// `now_max`.
const fn bounds(nodes: usize, events_max: u64, now_max: u64) -> Bounds {
    Bounds {
        nodes,
        events_max,
        now_max,
        is_set_back: false,
        keeps_clock: true,
    }
}

/// Changes the bounds so that the logical clocks do not survive a restart.
const fn with_volatile_clock(bounds: Bounds) -> Bounds {
    Bounds {
        keeps_clock: false,
        ..bounds
    }
}

/// A model with the clock condition, which every kind of clock must satisfy.
fn processes<R: Rules<Clock: DrawnClock>>(name: &str, bounds: Bounds, rules: &R) -> Processes<R> {
    let process = |me| Process {
        me,
        bounds,
        rules: rules.clone(),
    };
    let machines = NodeSet::first(bounds.nodes).iter().map(process);
    let model = ClusterModel::new(name, machines.collect(), History::new(rules.clone()))
        .state_view(state_view::of_process)
        .bounded_by(&format!(
            "each node has at most {} events, and physical clocks stop at {}",
            bounds.events_max, bounds.now_max
        ))
        // `observed`: the property reads only the history variable, the clients and the remaining
        // faults.
        .always(observed(CLOCK_CONDITION), |seen| {
            !seen.ghost.violations.of(CLOCK_CONDITION)
        })
        .sometimes(observed("an event has a cause elsewhere"), |seen| {
            seen.ghost.has_chain_through(2)
        });
    if bounds.nodes < 3 {
        return model;
    }
    model.sometimes(observed("an event has causes at three nodes"), |seen| {
        seen.ghost.has_chain_through(3)
    })
}

fn lamport<R: Rules<Clock = Lamport, Stamp = Stamp>>(
    name: &str,
    bounds: Bounds,
    rules: R,
) -> Processes<R> {
    processes(name, bounds, &rules)
        .refines(of_scalars::<R>())
        .always(observed(UNIQUE), |seen| !seen.ghost.violations.of(UNIQUE))
        .sometimes(observed("two events have one time"), |seen| {
            let mut times: Vec<u64> = seen.ghost.stamps().map(|stamp| stamp.time).collect();
            times.sort_unstable();
            !times.is_sorted_by(|one, next| one < next)
        })
}

fn vector<R: Rules<Clock = Vector, Stamp = Vector>>(
    name: &str,
    bounds: Bounds,
    rules: R,
) -> Processes<R> {
    strong(name, bounds, &rules).refines(of_vectors::<R>())
}

/// A model with the strong clock condition, which only vector clocks satisfy.
fn strong<R: Rules<Clock: DrawnClock>>(name: &str, bounds: Bounds, rules: &R) -> Processes<R> {
    processes(name, bounds, rules)
        .always(observed(STRONG_CLOCK_CONDITION), |seen| {
            !seen.ghost.violations.of(STRONG_CLOCK_CONDITION)
        })
        .sometimes(observed("two events are concurrent"), |seen| {
            seen.ghost.has_concurrent_events()
        })
}

fn hybrid<R: Rules<Clock = Hybrid, Stamp = HybridTime>>(
    name: &str,
    bounds: Bounds,
    rules: R,
) -> Processes<R> {
    processes(name, bounds, &rules)
        .refines(of_scalars::<R>())
        // `of_nodes`: the property reads only the nodes.
        .always(of_nodes(BOUNDED), |nodes| {
            let fastest = durable(nodes).map(|durable| durable.latest).max();
            durable(nodes).all(|durable| Some(durable.clock.latest().physical) <= fastest)
        })
        .always(observed(COUNTED), |seen| !seen.ghost.violations.of(COUNTED))
        .sometimes("a clock is ahead of its physical one", |snapshot| {
            let mut disks = snapshot.durable_states();
            disks.any(|(_, durable)| durable.clock.latest().physical > durable.now)
        })
}

fn durable<'a, R: Rules>(
    nodes: &[&'a NodeState<Process<R>>],
) -> impl Iterator<Item = &'a Durable<R::Clock>> {
    nodes.iter().filter_map(|node| node.durable())
}

/// The maximum amount by which a received timestamp may be ahead of the receiver's physical clock,
/// in the models that have such a limit.
const DRIFT_MAX: u64 = 1;

const ANY_DRIFT: HybridRules = HybridRules {
    drift_max: u64::MAX,
};

/// A node whose physical clock may show any time up to the given value.
struct FaultyClock(u64);

impl Byzantine<Process<HybridRules>> for FaultyClock {
    fn forge(
        &self,
        node: NodeId,
        _: &mut dyn Iterator<Item = Envelope<'_, Message<HybridTime>>>,
    ) -> Vec<(NodeId, Message<HybridTime>)> {
        let sent = EventId { node, number: 1 };
        let times = (0..=self.0)
            .flat_map(|physical| [0, u32::MAX].map(|counter| HybridTime { physical, counter }));
        let messages = times.flat_map(|stamp| {
            let correct = NodeSet::first(2).iter();
            correct.map(move |to| (to, Message { sent, stamp }))
        });
        messages.collect()
    }
}

/// Two correct nodes, and a third with a faulty clock.
fn faulty_clock(name: &str, rules: HybridRules) -> Processes<HybridRules> {
    let bounds = bounds(3, 2, 2);
    let faulty = FaultyClock(bounds.now_max + DRIFT_MAX + 1);
    processes(name, bounds, &rules)
        .bounded_by(&format!(
            "the faulty clock shows times up to {}, with the least or the greatest counter",
            faulty.0
        ))
        .byzantine([NodeId(2)].into_iter().collect(), faulty)
        .outside_specification("a faulty clock gives one event many times")
        .always(of_nodes(WITHIN_DRIFT), |nodes| {
            durable(nodes)
                .all(|durable| durable.clock.latest().physical <= durable.latest + DRIFT_MAX)
        })
        .sometimes(observed("a message is refused"), |seen| {
            seen.ghost.has_refused
        })
        .sometimes("a clock is as far ahead as is allowed", |snapshot| {
            let mut disks = snapshot.durable_states();
            disks.any(|(_, durable)| durable.clock.latest().physical == durable.now + DRIFT_MAX)
        })
}

/// Adds two crashes of any nodes, and requires one after which the clock is needed again. Each node
/// must have two events.
fn with_crashes<R: Rules>(model: Processes<R>) -> Processes<R> {
    let all = NodeSet::first(model.len());
    model
        .crashes(all, 2)
        .sometimes("a node crashes between its two events", |snapshot| {
            crashed(snapshot).any(|(_, durable)| durable.events == 1)
        })
}

/// The model of the TLA+ specification of hybrid clocks.
fn abstraction(name: &str, machine: Abstraction) -> ClusterModel<Abstraction, AreOrdered> {
    let Abstraction {
        processes,
        stop,
        skew,
    } = machine;
    ClusterModel::new(name, vec![machine], AreOrdered(true))
        .state_view(state_view::of_abstraction)
        .outside_specification("one node plays all processes, and no message is sent")
        .describe(&format!(
            "hybrid clocks as specified for TLC: N = {processes}, STOP = {stop}, EPS = {skew}"
        ))
        .bounded_by(&format!(
            "the one node simulates {processes} processes, whose physical clocks stop at {stop} \
             and differ by at most {skew}"
        ))
        .always(observed(CLOCK_CONDITION), |seen| seen.ghost.0)
        // The invariants `TypeOK` and `Boundedl` of the specification.
        .always(of_nodes(BOUNDED), move |nodes| {
            let states = nodes.iter().filter_map(|node| node.up());
            let mut processes = states.flat_map(|state| &state.volatile);
            processes.all(|process| {
                let l = process.time.physical;
                process.now <= l && l < process.now + skew
            })
        })
        // The invariant `Boundedc` of the specification. It limits the length of a causal chain of
        // events that share one physical time.
        .always(of_nodes(COUNTED), move |nodes| {
            let states = nodes.iter().filter_map(|node| node.up());
            let mut all = states.flat_map(|state| &state.volatile);
            all.all(|process| u64::from(process.time.counter) < processes * (skew + 1))
        })
        .sometimes("a clock is ahead of its physical one", |snapshot| {
            let mut processes = snapshot.running().flat_map(|(_, state)| &state.volatile);
            processes.any(|process| process.now < process.time.physical)
        })
}

/// A model of `count` replicas of one key, which accept `writes_max` writes each from clients.
fn replicas<V: Versioning>(
    name: &str,
    count: usize,
    writes_max: u64,
    versioning: V,
) -> ClusterModel<Replica<V>, NoGhost> {
    let nodes = NodeSet::first(count);
    let replica = |me| Replica {
        me,
        nodes,
        writes_max,
        versioning: versioning.clone(),
    };
    ClusterModel::new(name, nodes.iter().map(replica).collect(), NoGhost)
        .state_view(state_view::of_replica)
        .outside_specification("the values are dotted versions, which stamp no events")
        .bounded_by(&format!(
            "each replica accepts writes up to number {writes_max}"
        ))
        .always(of_nodes(NOTHING_LOST), |nodes| {
            let mut disks = nodes.iter().filter_map(|node| node.durable());
            disks.all(nothing_is_lost::<V>)
        })
        .always(of_nodes(NOTHING_KEPT), |nodes| {
            let mut disks = nodes.iter().filter_map(|node| node.durable());
            disks.all(nothing_is_kept::<V>)
        })
        .sometimes("siblings coexist", |snapshot| {
            let mut disks = snapshot.durable_states();
            disks.any(|(_, durable)| V::values(&durable.versions).len() > 1)
        })
        .sometimes("a write overwrites two at once", |snapshot| {
            let mut disks = snapshot.durable_states();
            disks.any(|(_, durable)| durable.known.has_write_over_two())
        })
}

/// Logical clocks, their models and their seeded bugs.
pub fn protocol() -> Suite {
    let models = [
        lamport_models(),
        vector_models(),
        hybrid_models(),
        siblings_models(),
    ];
    let bugs = [
        lamport_bugs(),
        vector_bugs(),
        hybrid_bugs(),
        siblings_bugs(),
    ];
    Suite {
        models: models.into_iter().flatten().collect(),
        bugs: bugs.into_iter().flatten().collect(),
        ..Suite::named(
            "clock",
            "logical clocks: Lamport clocks, vector clocks, hybrid clocks and dotted versions",
        )
    }
    .narrated(include_str!("narrations.md"))
}

fn lamport_models() -> Vec<Check> {
    vec![
        Check::holds(|| {
            lamport("lamport", bounds(3, 3, 0), LamportRules)
                .describe("Lamport clocks: three nodes with three events each")
        })
        .deep(),
        Check::holds(|| {
            with_crashes(lamport("lamport-crash", bounds(3, 2, 0), LamportRules))
                .describe("Lamport clocks: three nodes with two events each, two crashes of any")
        }),
    ]
}

fn vector_models() -> Vec<Check> {
    vec![
        Check::holds(|| {
            vector("vector", bounds(3, 3, 0), VectorRules)
                .describe("vector clocks: three nodes with three events each")
        })
        .deep(),
        Check::holds(|| {
            vector("vector-four", bounds(4, 2, 0), VectorRules)
                .describe("vector clocks: four nodes with two events each")
        })
        .deep(),
        Check::holds(|| {
            with_crashes(vector("vector-crash", bounds(3, 2, 0), VectorRules))
                .describe("vector clocks: three nodes with two events each, two crashes of any")
        }),
    ]
}

fn hybrid_models() -> Vec<Check> {
    vec![
        Check::holds(|| {
            hybrid("hybrid", bounds(3, 2, 1), ANY_DRIFT).describe(
                "hybrid clocks: three nodes with two events each, physical clocks from 0 to 1",
            )
        }),
        Check::holds(|| {
            hybrid("hybrid-long", bounds(2, 3, 3), ANY_DRIFT).describe(
                "hybrid clocks: two nodes with three events each, physical clocks from 0 to 3",
            )
        })
        .deep(),
        Check::holds(|| {
            with_crashes(hybrid("hybrid-crash", bounds(2, 2, 2), ANY_DRIFT))
                .describe("hybrid clocks: two nodes with two events each, two crashes of any")
        }),
        Check::holds(|| {
            let bounds = Bounds {
                is_set_back: true,
                ..bounds(2, 2, 2)
            };
            hybrid("hybrid-set-back", bounds, ANY_DRIFT)
                .describe("hybrid clocks: two nodes whose physical clocks are also set back to 0")
        }),
        Check::holds(|| {
            let rules = HybridRules {
                drift_max: DRIFT_MAX,
            };
            faulty_clock("hybrid-bad-clock", rules)
                .describe("hybrid clocks: two nodes that allow a drift of 1, and a faulty clock")
        }),
        Check::holds(|| {
            abstraction(
                "hybrid-paper-2-4-2",
                Abstraction {
                    processes: 2,
                    stop: 4,
                    skew: 2,
                },
            )
        }),
        Check::holds(|| {
            abstraction(
                "hybrid-paper-2-5-3",
                Abstraction {
                    processes: 2,
                    stop: 5,
                    skew: 3,
                },
            )
        }),
        Check::holds(|| {
            abstraction(
                "hybrid-paper-3-4-2",
                Abstraction {
                    processes: 3,
                    stop: 4,
                    skew: 2,
                },
            )
        })
        .deep(),
    ]
}

fn siblings_models() -> Vec<Check> {
    vec![
        Check::holds(|| {
            replicas("siblings-one", 1, 5, Dotted).describe("siblings: one replica, five writes")
        }),
        Check::holds(|| {
            replicas("siblings-three", 3, 1, Dotted)
                .describe("siblings: three replicas, a write at each")
        }),
        Check::holds(|| {
            replicas("siblings-crash", 2, 2, Dotted)
                .describe("siblings: two replicas, two writes at each, one crash of any")
                .crashes(NodeSet::first(2), 1)
                .sometimes("a replica crashes while it holds siblings", |snapshot| {
                    crashed(snapshot)
                        .any(|(_, durable)| Dotted::values(&durable.versions).len() > 1)
                })
        }),
    ]
}

fn lamport_bugs() -> Vec<Check> {
    let buggy = |name: &str, bug| {
        let correct = LamportRules;
        lamport(name, bounds(2, 2, 0), Buggy { correct, bug })
    };
    vec![
        Check::violates(CLOCK_CONDITION, move || {
            buggy("no-receive-rule", Bug::NoReceiveRule)
                .describe("Lamport clocks: messages do not advance the clock")
        }),
        Check::violates(CLOCK_CONDITION, || {
            lamport(
                "lamport-not-persisted",
                with_volatile_clock(bounds(2, 2, 0)),
                LamportRules,
            )
            .describe("Lamport clocks: the clock begins anew after a restart")
            .crashes(NodeSet::first(2), 1)
        }),
        Check::violates(UNIQUE, move || {
            buggy("no-tie-break", Bug::NoTieBreak)
                .describe("Lamport clocks: timestamps leave out the node")
        }),
        Check::violates(STRONG_CLOCK_CONDITION, || {
            strong("lamport-for-vector", bounds(2, 2, 0), &LamportRules)
                .outside_specification("Lamport clocks stand in for vector clocks")
                .describe("Lamport clocks are used to detect concurrent events")
        }),
    ]
}

fn vector_bugs() -> Vec<Check> {
    let buggy = |name: &str, bug| {
        let correct = VectorRules;
        vector(name, bounds(3, 2, 0), Buggy { correct, bug })
    };
    vec![
        Check::violates(STRONG_CLOCK_CONDITION, move || {
            buggy("equal-is-concurrent", Bug::EqualIsConcurrent)
                .describe("vector clocks: equal vectors are taken for concurrent")
        }),
        Check::violates(STRONG_CLOCK_CONDITION, move || {
            buggy("later-members-dropped", Bug::LaterMembersDropped)
                .describe("vector clocks: a receiver drops the counts of n2, which joined later")
        }),
        Check::violates(STRONG_CLOCK_CONDITION, || {
            vector(
                "vector-not-persisted",
                with_volatile_clock(bounds(3, 2, 0)),
                VectorRules,
            )
            .describe("vector clocks: the clock begins anew after a restart")
            .crashes(NodeSet::first(3), 1)
        }),
    ]
}

fn hybrid_bugs() -> Vec<Check> {
    let buggy = |name: &str, bug| {
        let correct = ANY_DRIFT;
        hybrid(name, bounds(2, 2, 2), Buggy { correct, bug })
    };
    vec![
        Check::violates(CLOCK_CONDITION, move || {
            buggy("greater-for-at-least", Bug::GreaterForAtLeast).describe(
                "hybrid clocks: > in place of >=, as in the specification that goes with the paper",
            )
        }),
        Check::violates(BOUNDED, move || {
            buggy("naive", Bug::Naive).describe(
                "hybrid clocks: each event adds one to the time, the paper's naive algorithm",
            )
        }),
        Check::violates(CLOCK_CONDITION, move || {
            buggy("wall-clock", Bug::PhysicalTime).describe("timestamps are physical times")
        }),
        Check::violates(COUNTED, move || {
            buggy("counter-not-reset", Bug::CounterNotReset)
                .describe("hybrid clocks: the counter is not reset when physical time advances")
        }),
        Check::violates(CLOCK_CONDITION, || {
            hybrid(
                "hybrid-not-persisted",
                with_volatile_clock(bounds(2, 2, 2)),
                ANY_DRIFT,
            )
            .describe("hybrid clocks: the clock begins anew after a restart")
            .crashes(NodeSet::first(2), 1)
        }),
        Check::violates(WITHIN_DRIFT, || {
            faulty_clock("no-drift-bound", ANY_DRIFT)
                .compared_with(faulty_clock(
                    "",
                    HybridRules {
                        drift_max: DRIFT_MAX,
                    },
                ))
                .describe("hybrid clocks: messages are accepted whatever their drift")
        }),
    ]
}

fn siblings_bugs() -> Vec<Check> {
    let buggy = |name: &str, bug: SiblingsBug| replicas(name, 2, 2, bug);
    vec![
        Check::violates(NOTHING_LOST, move || {
            buggy("no-dots", SiblingsBug::NoDots)
                .describe("siblings: versions are compared by their vectors alone")
        }),
        Check::violates(NOTHING_KEPT, move || {
            buggy("context-without-dots", SiblingsBug::ContextWithoutDots)
                .describe("siblings: the context of a read leaves out the dots of its versions")
        }),
        Check::violates(NOTHING_LOST, move || {
            buggy("arrival-wins", SiblingsBug::ArrivalWins)
                .describe("siblings: versions that arrive replace the present ones")
        }),
    ]
}
