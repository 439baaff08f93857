//! The model of a row, with its properties, for each kind of clock.

use quorate_checker::ghost::NoGhost;
use quorate_checker::model::Byzantine;
use quorate_protocols::values::clock::HybridTime;

use super::abstraction::{of_scalars, of_vectors};
use super::history::History;
use super::siblings::{self, Replica};
use super::state_view::{self, DrawnClock};
use super::timestamping::{
    EventId, HybridRules, LamportRules, Message, Process, Rules, VectorRules,
};
use super::tla_abstraction::{self, Abstraction, Verdict};
use super::{
    BOUNDED, CLOCK_CONDITION, COUNTED, NOTHING_KEPT, NOTHING_LOST, STRONG_CLOCK_CONDITION, UNIQUE,
    WITHIN_DRIFT,
};
use crate::common::prelude::*;

/// The maximum amount by which a received timestamp may be ahead of the receiver's physical clock,
/// in the models that have such a limit.
pub(super) const DRIFT_MAX: u64 = 1;

type Processes<R> = ClusterModel<Variant<Process<R>>, History<R>>;
type Replicas = ClusterModel<Variant<Replica>, NoGhost>;

/// A process before the settings of a row.
fn process<R: Rules>(me: NodeId, nodes: NodeSet) -> Process<R> {
    Process {
        me,
        nodes,
        events_max: 0,
        physical_time_max: 0,
        is_set_back: false,
        rules: R::default(),
    }
}

/// A model with the clock condition, which every kind of clock must satisfy.
fn processes<R: Rules<Clock: DrawnClock>>(bounds: &Bounds<Process<R>, ()>) -> Processes<R> {
    let first = bounds.configured(process(NodeId(0), bounds.all()));
    let machine = |me| bounds.variant(process(me, bounds.all()));
    let model = bounds
        .model(History::new(first.rules), machine, |_, _| Vec::new())
        .state_view(state_view::of_process)
        .bounded_by(&format!(
            "each node has at most {} events, and physical clocks stop at {}",
            first.events_max, first.physical_time_max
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

pub(super) fn lamport(bounds: &Bounds<Process<LamportRules>, ()>) -> Processes<LamportRules> {
    processes(bounds)
        .refines(of_scalars::<LamportRules>())
        .always(observed(UNIQUE), |seen| !seen.ghost.violations.of(UNIQUE))
        .sometimes(observed("two events have one time"), |seen| {
            let mut times: Vec<u64> = seen.ghost.stamps().map(|stamp| stamp.time).collect();
            times.sort_unstable();
            !times.is_sorted_by(|one, next| one < next)
        })
}

pub(super) fn vector(bounds: &Bounds<Process<VectorRules>, ()>) -> Processes<VectorRules> {
    strong(bounds).refines(of_vectors::<VectorRules>())
}

/// A model with the strong clock condition, which only vector clocks satisfy.
pub(super) fn strong<R: Rules<Clock: DrawnClock>>(bounds: &Bounds<Process<R>, ()>) -> Processes<R> {
    processes(bounds)
        .always(observed(STRONG_CLOCK_CONDITION), |seen| {
            !seen.ghost.violations.of(STRONG_CLOCK_CONDITION)
        })
        .sometimes(observed("two events are concurrent"), |seen| {
            seen.ghost.has_concurrent_events()
        })
}

pub(super) fn hybrid(bounds: &Bounds<Process<HybridRules>, ()>) -> Processes<HybridRules> {
    processes(bounds)
        .refines(of_scalars::<HybridRules>())
        // `of_nodes`: the property reads only the nodes.
        .always(of_nodes(BOUNDED), |nodes| {
            let fastest = disks(nodes).map(|(_, disk)| disk.latest).max().unwrap_or(0);
            disks(nodes).try_for_each(|(node, disk)| {
                let time = disk.clock.latest();
                require!(
                    time.physical <= fastest,
                    "The clock of {node} shows {time:?}, but no physical clock has gone beyond \
                     {fastest}."
                )
            })
        })
        .always(observed(COUNTED), |seen| !seen.ghost.violations.of(COUNTED))
        .sometimes("a clock is ahead of its physical one", |state| {
            let mut disks = state.durable_states();
            disks.any(|(_, disk)| disk.clock.latest().physical > disk.now)
        })
}

fn disks<'a, M: Machine>(
    nodes: &[&'a NodeState<M>],
) -> impl Iterator<Item = (NodeId, &'a M::Durable)> {
    let numbered = (0..).map(NodeId).zip(nodes);
    numbered.filter_map(|(id, node)| Some((id, node.durable()?)))
}

/// A node whose physical clock may show any time up to the given value.
struct FaultyClock(u64);

impl Byzantine<Variant<Process<HybridRules>>> for FaultyClock {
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

/// A model of three nodes, of which n2 has a faulty clock.
pub(super) fn faulty_clock(bounds: &Bounds<Process<HybridRules>, ()>) -> Processes<HybridRules> {
    let first = bounds.configured(process(NodeId(0), bounds.all()));
    let faulty = FaultyClock(first.physical_time_max + DRIFT_MAX + 1);
    processes(bounds)
        .bounded_by(&format!(
            "the faulty clock shows times up to {}, with the least or the greatest counter",
            faulty.0
        ))
        .byzantine(NodeId(2).into(), faulty)
        .outside_specification("a faulty clock gives one event many times")
        .always(of_nodes(WITHIN_DRIFT), |nodes| {
            disks(nodes).try_for_each(|(node, disk)| {
                let (time, physical) = (disk.clock.latest(), disk.latest);
                require!(
                    time.physical <= physical + DRIFT_MAX,
                    "The clock of {node} shows {time:?}, which is more than {DRIFT_MAX} ahead of \
                     its physical time {physical}."
                )
            })
        })
        .sometimes(observed("a message is refused"), |seen| {
            seen.ghost.has_refused
        })
        .sometimes("a clock is as far ahead as is allowed", |state| {
            let mut disks = state.durable_states();
            disks.any(|(_, disk)| disk.clock.latest().physical == disk.now + DRIFT_MAX)
        })
}

/// Requires a crash after which the clock is needed again. Each node must have two events.
pub(super) fn crashing_between_events<R: Rules>(model: Processes<R>) -> Processes<R> {
    model.sometimes("a node crashes between its two events", |state| {
        crashed(state).any(|(_, disk)| disk.events == 1)
    })
}

/// The model of the TLA+ specification of hybrid clocks.
pub(super) fn as_in_tla(bounds: &Bounds<Abstraction, ()>) -> ClusterModel<Abstraction, Verdict> {
    let machine = bounds.configured(Abstraction::default());
    let Abstraction {
        processes,
        stop,
        skew,
    } = machine;
    bounds
        .model(Verdict::default(), |_| machine.clone(), |_, _| Vec::new())
        .state_view(state_view::of_abstraction)
        .outside_specification("one node plays all processes, and no message is sent")
        .bounded_by(&format!(
            "the one node simulates {processes} processes, whose physical clocks stop at {stop} \
             and differ by at most {skew}"
        ))
        .always(observed(CLOCK_CONDITION), |seen| {
            !seen.ghost.0.of(CLOCK_CONDITION)
        })
        // The invariants `TypeOK` and `Boundedl` of the specification.
        .always(of_nodes(BOUNDED), move |nodes| {
            simulated(nodes).try_for_each(|(id, process)| {
                let (now, time) = (process.now, process.time);
                require!(
                    (now..now + skew).contains(&time.physical),
                    "The clock of {id} shows {time:?}, which is behind its physical time {now}, \
                     or at least {skew} ahead."
                )
            })
        })
        // The invariant `Boundedc` of the specification. It limits the length of a causal chain of
        // events that share one physical time.
        .always(of_nodes(COUNTED), move |nodes| {
            let limit = processes * (skew + 1);
            simulated(nodes).try_for_each(|(id, process)| {
                let time = process.time;
                require!(
                    u64::from(time.counter) < limit,
                    "The clock of {id} shows {time:?}, but its counter must stay below {limit}."
                )
            })
        })
        .sometimes("a clock is ahead of its physical one", |state| {
            let mut processes = state.running().flat_map(|(_, node)| &node.volatile);
            processes.any(|process| process.now < process.time.physical)
        })
}

/// The processes that the one node simulates.
fn simulated<'a>(
    nodes: &[&'a NodeState<Abstraction>],
) -> impl Iterator<Item = (NodeId, &'a tla_abstraction::Process)> {
    let running = nodes.iter().filter_map(|node| node.up());
    (0..)
        .map(NodeId)
        .zip(running.flat_map(|node| &node.volatile))
}

/// A model of the replicas of one key.
pub(super) fn siblings(bounds: &Bounds<Replica, ()>) -> Replicas {
    let replica = |me| Replica {
        me,
        nodes: bounds.all(),
        writes_max: 0,
    };
    let writes_max = bounds.configured(replica(NodeId(0))).writes_max;
    bounds
        .model(NoGhost, |me| bounds.variant(replica(me)), |_, _| Vec::new())
        .state_view(state_view::of_replica)
        .outside_specification("the values are dotted versions, which stamp no events")
        .bounded_by(&format!(
            "each replica accepts writes up to number {writes_max}"
        ))
        .always(of_nodes(NOTHING_LOST), |nodes| {
            disks(nodes).try_for_each(nothing_is_lost)
        })
        .always(of_nodes(NOTHING_KEPT), |nodes| {
            disks(nodes).try_for_each(nothing_is_kept)
        })
        .sometimes("siblings coexist", |state| {
            let mut disks = state.durable_states();
            disks.any(|(_, disk)| disk.versions.values().len() > 1)
        })
        .sometimes("a write overwrites two at once", |state| {
            let mut disks = state.durable_states();
            disks.any(|(_, disk)| disk.known.has_write_over_two())
        })
}

fn nothing_is_lost((node, disk): (NodeId, &siblings::Durable)) -> Result<(), Evidence> {
    disk.known.current().try_for_each(|write| {
        require!(
            disk.versions.values().any(|kept| *kept == write),
            "{node} has dropped the write {write:?}, although no write that it knows overwrites it."
        )
    })
}

fn nothing_is_kept((node, disk): (NodeId, &siblings::Durable)) -> Result<(), Evidence> {
    let current: Vec<_> = disk.known.current().collect();
    disk.versions.values().try_for_each(|write| {
        require!(
            current.contains(write),
            "{node} keeps the write {write:?}, although the only writes that nothing has \
             overwritten are {current:?}."
        )
    })
}

/// Requires the typical effect of a crash.
pub(super) fn crashing_with_siblings(model: Replicas) -> Replicas {
    model.sometimes("a replica crashes while it holds siblings", |state| {
        crashed(state).any(|(_, disk)| disk.versions.values().len() > 1)
    })
}
