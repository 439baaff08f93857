//! The model of [`quorate_protocols::membership::split_brain`].
//!
//! After a partition, a *resolver* at each node decides from that node's view whether its side
//! stays active. A node on a losing side *steps aside*: it stops serving. A node on the winning
//! side *takes over* after a waiting time, the *margin*.
//!
//! This file checks the machine in [synchronous] clusters. The module [`views`] checks the
//! resolvers alone, on every view of a few members.

use quorate_checker::clocks::TimedCluster;
use quorate_checker::prefix::{N0, N1, N2};
use quorate_protocols::membership::split_brain::{
    Alone, Call, Durable, SplitBrain, Stage, Status, Strategy, Timing, Verdict, resolve,
};

mod abstraction;
mod bugs;
pub mod comparison;
mod history;
mod state_view;
mod synchronous;
pub mod views;

pub use abstraction::SPECIFICATION;
use history::History;
use synchronous::{Change, Cluster, Late, Lateness, ROUNDS_MAX, Synchronous, TimedState};

use crate::common::prelude::*;

const ONE_SIDE: Property = Property {
    name: "one side",
    meaning: "Once a node has taken over, no node outside its side serves.",
};
const ASIDE: Property = Property {
    name: "no service after stepping aside",
    meaning: "A node that has stepped aside does not serve.",
};
const STAYS_ACTIVE: Property = Property {
    name: "a side stays active",
    meaning: "If a partition lasts, the side that the strategy selects takes over, and all others \
        step aside.",
};
const REJOIN: Property = Property {
    name: "rejoin",
    meaning: "Once all nodes reach each other, every member serves.",
};

type Model = ClusterModel<TimedCluster<Synchronous>, History>;
type Members = ClusterModel<Variant<SplitBrain>, History>;

/// The durations in milliseconds, where one millisecond is one tick. They are the smallest ones
/// that are sound in a real cluster.
pub const TIMING: Timing = Timing {
    heartbeat_ms: 1,
    missing_ms: 2,
    settle_ms: 5,
    limit_ms: 6,
    margin_ms: 8,
};

/// The smallest margin that is safe for two nodes in this model. It is less than a real cluster
/// needs, because here heartbeats arrive at once, and time is discrete.
const NEEDED_MS: u64 = 5;

/// The maximum number of steps without a further fault until every node has taken over or stepped
/// aside. The partition heals only after more steps than these.
const ROUNDS_WHILE_PARTITIONED: u32 = 40;
/// The maximum number of steps without a further fault until the partition has healed and all nodes
/// have rejoined.
const ROUNDS: u32 = 120;

/// The faults and the requests of a model, other than crashes. The simulated cluster has them, and
/// not the checker's adversary.
#[derive(Clone, Debug)]
struct Limits {
    /// The most partitions in one run.
    partitions: u32,
    /// The shapes of partitions, if not all may happen.
    shapes: Option<Vec<Partition>>,
    change: Option<Change>,
    lateness: Option<Lateness>,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            partitions: 1,
            shapes: None,
            change: None,
            lateness: None,
        }
    }
}

type ClusterBounds = Bounds<SplitBrain, (), Limits>;

/// Split-brain prevention, its models and its seeded bugs.
pub fn protocol() -> Suite {
    let summary =
        "split-brain prevention: each node decides alone which side of a partition stays active";
    let mut suite = Suite::named("split_brain", summary)
        .source("src/protocols/src/membership/split_brain.rs")
        .keywords(&["split-brain resolver", "partition"]);
    models(&mut suite);
    bugs::add(&mut suite);
    suite.narrated(include_str!("narrations.md"))
}

fn partitions(count: u32) -> impl Fn(&mut Limits) {
    move |limits| limits.partitions = count
}

fn shapes(shapes: impl Into<Vec<Partition>>) -> impl FnOnce(&mut Limits) {
    move |limits| limits.shapes = Some(shapes.into())
}

/// The side with the first node of `seniority` stays active.
fn keep_oldest(seniority: [NodeId; 3]) -> impl Fn(&mut SplitBrain) {
    move |node| node.strategy = Strategy::KeepOldest(seniority.into(), Alone::Stays)
}

/// A client asks n1 to add or to remove n2, depending on `stage`.
fn changing(stage: Stage) -> ClusterBounds {
    let (at, member) = (N1, N2);
    let members = NodeSet::first(if stage == Stage::Joining { 2 } else { 3 });
    nodes(3)
        .set(move |node: &mut SplitBrain| node.members = members)
        .limit(|limits: &mut Limits| limits.change = Some(Change { at, member, stage }))
}

/// Two nodes with the least margin that they need, and with more partitions than the shortest
/// counterexample to a shorter margin has.
fn needed_margin() -> ClusterBounds {
    let flapping: ClusterBounds = nodes(2).limit(partitions(8));
    flapping.set(|node| node.timing.margin_ms = NEEDED_MS)
}

/// The bounds in which a report (the list of nodes that a member hears, sent in its heartbeats) can
/// be out of date at one node and not at another. While n1 does not hear n2, the oldest node n0
/// takes over from both. The other partition hides from n0 that this link has healed.
fn one_way() -> ClusterBounds {
    let cut = |from, to| Partition::OneWay { from, to };
    nodes(3)
        .set(keep_oldest([N0, N1, N2]))
        .limit(partitions(2))
        .limit(shapes([cut(N2, N1), cut(N1, N0)]))
}

/// Two nodes, of which n1 may be cut off once, and a fault that makes something late.
fn late(lateness: Lateness) -> ClusterBounds {
    let isolated: ClusterBounds = nodes(2).limit(shapes([Partition::Isolate(N1)]));
    isolated.limit(|limits| limits.lateness = Some(lateness))
}

fn models(suite: &mut Suite) {
    let mut table = suite.table(model);
    // The timers of a round fire only in a model in which something is late.
    table.holds("pause", late(Lateness::Pause));
    table.holds("two", nodes(2).crashes(1));
    table
        .holds("two-crash", nodes(2).crashes(1).limit(partitions(2)))
        .with(with_unnoticed_crash)
        .long();
    table
        .holds("needed-margin", needed_margin())
        .about("the least margin that they need")
        .with(|model| {
            model.outside_specification("the margin is shorter than a real cluster needs")
        })
        .deep();
    let quorum = |node: &mut SplitBrain| node.strategy = Strategy::StaticQuorum(2);
    table.holds("three-quorum", nodes(3).set(quorum));
    table.holds("three", nodes(3)).for_playground();
    table
        .holds("three-crash", nodes(3).crashes(1))
        .with(with_unnoticed_crash)
        .deep();
    table
        .holds("three-two-partitions", nodes(3).limit(partitions(2)))
        .with(with_split_of_active_side)
        .deep();
    table
        .holds("three-oldest", nodes(3).set(keep_oldest([N2, N0, N1])))
        .deep();
    table.holds("one-way", one_way());
    table.holds("four", nodes(4)).deep();
    table.holds("joins", changing(Stage::Joining));
    table.holds("leaves", changing(Stage::Leaving)).deep();
    table
        .holds("joins-crash", changing(Stage::Joining).crashes(1))
        .with(with_unnoticed_crash)
        .deep();
    table.holds("old-heartbeat", late(Lateness::OldHeartbeat));
}

/// The model of a row. Its only node simulates the whole cluster, with its clock and its faults.
fn model(bounds: &ClusterBounds) -> Model {
    let (all, limits) = (bounds.all(), &bounds.limits);
    let node = |me| SplitBrain {
        me,
        members: all,
        admissible: all,
        strategy: Strategy::KeepMajority,
        timing: TIMING,
        // Where nothing is late, no round is stale before its reports are missing. So one number
        // will do for all rounds.
        rounds_max: limits.lateness.map_or(0, |_| ROUNDS_MAX),
    };
    let strategy = bounds.configured(node(N0)).strategy;
    let all_shapes = || Partition::all(bounds.nodes as u64);
    let system = Synchronous {
        nodes: all,
        partitions: limits.shapes.clone().unwrap_or_else(all_shapes),
        partitions_max: limits.partitions,
        crashes_max: bounds.crashes,
        changes: limits.change.into_iter().collect(),
        lateness: limits.lateness,
    };
    let machine = TimedCluster {
        machines: all
            .iter()
            .map(|me| (me, bounds.variant(node(me))))
            .collect(),
        model: system.clone(),
    };
    let model = with_safety(ClusterModel::new("", vec![machine], History::default()))
        .with_members(History::default(), |members| shown(members, all))
        .simulates(&system.describe())
        .recovers(STAYS_ACTIVE, ROUNDS_WHILE_PARTITIONED, move |snapshot| {
            cluster(snapshot).is_some_and(|cluster| has_settled(&system, &strategy, cluster))
        })
        .recovers(REJOIN, ROUNDS, |snapshot| {
            cluster(snapshot).is_some_and(has_rejoined)
        })
        .sometimes(observed("a side has taken over"), |seen| {
            seen.ghost.has_taken_over()
        })
        .sometimes(
            observed("a node that has stepped aside refuses a call"),
            |seen| seen.ghost.aside_refuses,
        )
        .sometimes(observed("everybody serves"), |seen| seen.ghost.is_whole());
    if limits.lateness.is_some() {
        return model
            .outside_specification("heartbeats or timers are late")
            .sometimes(
                "a side has taken over, and something was late",
                |snapshot| {
                    cluster(snapshot).is_some_and(|cluster| {
                        let has_taken_over =
                            |node: &TimedState| matches!(node.volatile.status, Status::TookOver(_));
                        matches!(cluster.late, Late::Kept(..) | Late::Resumed)
                            && cluster.nodes.iter().any(has_taken_over)
                    })
                },
            );
    }
    if limits.change.is_none() {
        return model.refines(abstraction::refinement());
    }
    // The side that stays active depends on which nodes know of the change, so the property that
    // predicts this side is left out.
    model
        .except(STAYS_ACTIVE)
        .outside_specification("the members change")
        .sometimes(observed("a member joins or leaves"), |seen| {
            seen.ghost.has_changed
        })
        .sometimes("two nodes know different members", |snapshot| {
            let nodes = cluster(snapshot)
                .into_iter()
                .flat_map(|cluster| &cluster.nodes);
            let known: BTreeSet<&Durable> = nodes.map(|node| &node.durable).collect();
            known.len() > 1
        })
}

/// Adds the invariants, to the whole cluster or to its members.
fn with_safety<M: Machine>(model: ClusterModel<M, History>) -> ClusterModel<M, History>
where
    History: Ghost<M>,
{
    model
        .always(observed(ONE_SIDE), |seen| seen.ghost.require_one_side())
        .always(observed(ASIDE), |seen| !seen.ghost.violations.of(ASIDE))
}

/// The members as diagrams and the playground show them. Any of them can be asked whether it may
/// serve, and to admit or to retire the last one.
fn shown(members: Members, nodes: NodeSet) -> Members {
    let node = nodes.iter().last().unwrap_or(NodeId(0));
    with_safety(members)
        .state_view(state_view::draw)
        .random_calls(move |draw| {
            let call_id = draw.id;
            draw.rng.any_of(&[
                Call::MayServe { call_id },
                Call::Admit { call_id, node },
                Call::Retire { call_id, node },
            ])
        })
}

fn cluster<'a>(snapshot: &Snapshot<'a, TimedCluster<Synchronous>, History>) -> Option<&'a Cluster> {
    Some(&snapshot.node(NodeId(0))?.up()?.volatile)
}

/// The goal of *rejoin*: the partition has healed, all members serve and know the same members, and
/// no other node serves.
fn has_rejoined(cluster: &Cluster) -> bool {
    let Some(first) = cluster.nodes.first() else {
        return false;
    };
    let roster = first.durable.roster();
    let is_right = |(id, node): (NodeId, &TimedState)| {
        if roster.up.contains(id) {
            node.volatile.status == Status::Whole && node.durable.stages == first.durable.stages
        } else {
            node.volatile.status == Status::Aside
        }
    };
    cluster.partition.is_none()
        && roster.joining.is_empty()
        && roster.leaving.is_empty()
        && (0..).map(NodeId).zip(&cluster.nodes).all(is_right)
}

/// The goal of *a side stays active*: every node has the status that the resolver prescribes for
/// the links that currently work.
fn has_settled(model: &Synchronous, strategy: &Strategy, cluster: &Cluster) -> bool {
    (0..).map(NodeId).zip(&cluster.nodes).all(|(id, node)| {
        let view = model.settled_view(cluster, id);
        let expected = match (view.is_whole(), resolve(strategy, &view), view.side()) {
            (true, ..) => Status::Whole,
            (false, Verdict::Stay, Some(side)) => Status::TookOver(side),
            (false, ..) => Status::Aside,
        };
        node.volatile.status == expected
    })
}

fn system(model: &Model) -> &Synchronous {
    &model.machines().next().expect("one cluster").model
}

/// Requires that a crash can go unnoticed by the other members.
fn with_unnoticed_crash(model: Model) -> Model {
    // A partition can take a view away too, so the crash must be the only fault so far.
    let faults_left = (
        system(&model).crashes_max - 1,
        system(&model).partitions_max,
    );
    model.sometimes(
        "a member restarts without a view, while another still serves with a whole one",
        move |snapshot| {
            cluster(snapshot).is_some_and(|cluster| {
                (cluster.crashes, cluster.partitions) == faults_left
                    && has_unnoticed_restart(cluster)
            })
        },
    )
}

fn with_split_of_active_side(model: Model) -> Model {
    let shapes = system(&model).partitions.clone();
    model.sometimes(
        "a second partition splits the side that took over in the first",
        move |snapshot| {
            cluster(snapshot).is_some_and(|cluster| splits_active_side(cluster, &shapes))
        },
    )
}

fn has_unnoticed_restart(cluster: &Cluster) -> bool {
    let has_just_booted = |(id, node): (NodeId, &TimedState)| {
        node.durable.roster().up.contains(id)
            && node.volatile.status == Status::Aside
            && node.volatile.reports.is_empty()
    };
    (0..).map(NodeId).zip(&cluster.nodes).any(has_just_booted)
        && cluster
            .nodes
            .iter()
            .any(|node| node.volatile.status == Status::Whole)
}

/// True if the partition in force, which is one of `partitions`, cuts a link within a side that
/// has taken over. The side must then stem from an earlier partition.
fn splits_active_side(cluster: &Cluster, partitions: &[Partition]) -> bool {
    let in_force = (0..)
        .zip(partitions)
        .find(|(index, _)| cluster.partition == Some(*index));
    let Some((_, partition)) = in_force else {
        return false;
    };
    (0..).map(NodeId).zip(&cluster.nodes).any(|(id, node)| {
        matches!(node.volatile.status, Status::TookOver(side)
            if side.iter().any(|other| !partition.connects(id, other)))
    })
}
