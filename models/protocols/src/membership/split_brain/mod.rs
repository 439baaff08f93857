//! The model of [`quorate_protocols::membership::split_brain`].
//!
//! After a partition, a *resolver* at each node decides from that node's view whether its side
//! stays active. A node on a losing side *steps aside*: it stops serving. A node on the winning
//! side *takes over* after a waiting time, the *margin*.
//!
//! This file checks the machine in [synchronous] clusters. The module [`views`] checks the
//! resolvers alone, on every view of a few members.

use quorate_checker::clocks::TimedCluster;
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
use bugs::Bug;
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

/// The bounds of a model.
struct Bounds {
    nodes: usize,
    strategy: Strategy,
    partitions: Vec<Partition>,
    partitions_max: u32,
    crashes_max: u32,
    timing: Timing,
    /// The initial members.
    members: NodeSet,
    changes: Vec<Change>,
    lateness: Option<Lateness>,
}

fn bounds(nodes: usize, strategy: Strategy, partitions_max: u32) -> Bounds {
    Bounds {
        nodes,
        strategy,
        partitions: Partition::all(nodes as u64),
        partitions_max,
        crashes_max: 0,
        timing: TIMING,
        members: NodeSet::first(nodes),
        changes: Vec::new(),
        lateness: None,
    }
}

fn majority(nodes: usize, partitions_max: u32) -> Bounds {
    bounds(nodes, Strategy::KeepMajority, partitions_max)
}

/// The bounds for three nodes, where a client asks n1 to add or to remove n2, depending on `stage`.
fn changing(stage: Stage) -> Bounds {
    let joins = stage == Stage::Joining;
    Bounds {
        members: NodeSet::first(if joins { 2 } else { 3 }),
        changes: vec![Change {
            at: NodeId(1),
            member: NodeId(2),
            stage,
        }],
        ..majority(3, 1)
    }
}

/// The bounds for two nodes with this margin. They allow more partitions than the shortest
/// counterexample to a too short margin needs.
fn with_margin(margin_ms: u64) -> Bounds {
    Bounds {
        timing: Timing {
            margin_ms,
            ..TIMING
        },
        ..majority(2, 8)
    }
}

/// The bounds in which a report (the list of nodes that a member hears, sent in its heartbeats) can
/// be out of date at one node and not at another. While n1 does not hear n2, the oldest node n0
/// takes over from both. The other partition hides from n0 that this link has healed.
fn one_way() -> Bounds {
    let [n0, n1, n2] = [0, 1, 2].map(NodeId);
    Bounds {
        partitions: vec![
            Partition::OneWay { from: n2, to: n1 },
            Partition::OneWay { from: n1, to: n0 },
        ],
        ..bounds(3, Strategy::KeepOldest(vec![n0, n1, n2], Alone::Stays), 2)
    }
}

/// The bounds for two nodes, of which n1 may be cut off once, and for a fault that makes something
/// late.
fn late(lateness: Lateness) -> Bounds {
    Bounds {
        partitions: vec![Partition::Isolate(NodeId(1))],
        lateness: Some(lateness),
        ..majority(2, 1)
    }
}

impl Bounds {
    /// The bounds in words. The checker sees only one node, and so cannot describe them itself.
    fn describe(&self) -> String {
        let lateness = match self.lateness {
            None => "",
            Some(Lateness::OldHeartbeat) => ", heartbeats that arrive again at any time: 1",
            Some(Lateness::Pause) => ", pauses: 1",
        };
        format!(
            "{} members with a common clock, where messages arrive at once unless their link is \
             cut (partitions: {} out of {} shapes, crashes: {}, changes of members: {}{lateness})",
            self.nodes,
            self.partitions_max,
            self.partitions.len(),
            self.crashes_max,
            self.changes.len()
        )
    }

    /// Allows one crash of any node.
    fn crashing(self) -> Self {
        Self {
            crashes_max: 1,
            ..self
        }
    }
}

fn model(name: &str, bounds: Bounds, make: Make<'_, SplitBrain>) -> Model {
    let simulated = bounds.describe();
    let strategy = bounds.strategy;
    let node = |me| {
        make(SplitBrain {
            me,
            members: bounds.members,
            admissible: NodeSet::first(bounds.nodes),
            strategy: strategy.clone(),
            timing: bounds.timing,
            // Where nothing is late, no round is stale before its reports are missing. So one
            // number will do for all rounds.
            rounds_max: bounds.lateness.map_or(0, |_| ROUNDS_MAX),
        })
    };
    let nodes = NodeSet::first(bounds.nodes);
    let is_changing = !bounds.changes.is_empty();
    let model = Synchronous {
        nodes,
        partitions: bounds.partitions,
        partitions_max: bounds.partitions_max,
        crashes_max: bounds.crashes_max,
        changes: bounds.changes,
        lateness: bounds.lateness,
    };
    let machine = TimedCluster {
        machines: nodes.iter().map(|me| (me, node(me))).collect(),
        model: model.clone(),
    };
    let model = ClusterModel::new(name, vec![machine], History::default())
        .with_members(History::default(), |members| shown(members, nodes))
        .simulates(&simulated)
        // `observed`: the property reads only the history variable, the clients and the remaining
        // faults.
        .always(observed(ONE_SIDE), |seen| seen.ghost.has_one_side())
        .always(observed(ASIDE), |seen| !seen.ghost.aside_serves)
        .recovers(STAYS_ACTIVE, ROUNDS_WHILE_PARTITIONED, move |snapshot| {
            cluster(snapshot).is_some_and(|cluster| has_settled(&model, &strategy, cluster))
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
    if bounds.lateness.is_some() {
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
    if !is_changing {
        return model.refines(abstraction::refinement());
    }
    // The side that stays active depends on which nodes know of the change, so the property that
    // predicts this side is left out.
    model
        // `except` removes a property from the model.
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

/// The members as diagrams and the playground show them. Any of them can be asked whether it may
/// serve, and to admit or to retire the last one.
fn shown(members: Members, nodes: NodeSet) -> Members {
    let node = nodes.iter().last().unwrap_or(NodeId(0));
    members
        .state_view(state_view::draw)
        .always(observed(ONE_SIDE), |seen| seen.ghost.has_one_side())
        .always(observed(ASIDE), |seen| !seen.ghost.aside_serves)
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

/// Split-brain prevention, its models and its seeded bugs.
pub fn protocol() -> Suite {
    let models = [models(), changing_models(), late_models()];
    let bugs = [
        bugs_of_sides(),
        bugs_of_time(),
        bugs_of_status(),
        bugs_of_age(),
    ];
    Suite {
        models: models.into_iter().flatten().collect(),
        bugs: bugs.into_iter().flatten().collect(),
        ..Suite::named(
            "split_brain",
            "split-brain prevention: each node decides alone which side of a partition stays \
            active",
        )
    }
    .narrated(include_str!("narrations.md"))
}

fn correct(name: &str, bounds: Bounds) -> Model {
    model(name, bounds, &Variant::correct)
}

/// A correct model with one crash, which must be able to go unnoticed by the other members.
fn with_crash(name: &str, bounds: Bounds) -> Model {
    let bounds = bounds.crashing();
    // A partition can take a view away too, so the crash must be the only fault so far.
    let faults_left = (bounds.crashes_max - 1, bounds.partitions_max);
    correct(name, bounds).sometimes(
        "a member restarts without a view, while another still serves with a whole one",
        move |snapshot| {
            cluster(snapshot).is_some_and(|cluster| {
                (cluster.crashes, cluster.partitions) == faults_left
                    && has_unnoticed_restart(cluster)
            })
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

fn models() -> Vec<Check> {
    vec![
        Check::holds(|| {
            correct("two", majority(2, 1).crashing()).describe(
                "two nodes, of which the lower one stays active; one partition of any shape, \
                 and one crash",
            )
        }),
        Check::holds(|| {
            with_crash("two-crash", majority(2, 2)).describe(
                "two nodes, of which the lower one stays active; two partitions of any shape, \
                 and one crash",
            )
        }),
        Check::holds(|| {
            correct("needed-margin", with_margin(NEEDED_MS))
                .outside_specification("the margin is shorter than a real cluster needs")
                .describe(
                    "two nodes, with the least margin that they need; eight partitions of any \
                     shape",
                )
        })
        .deep(),
        Check::holds(|| {
            correct("three-quorum", bounds(3, Strategy::StaticQuorum(2), 1))
                .describe("three nodes, of which two are a quorum; one partition of any shape")
        }),
        Check::holds(|| {
            correct("three", majority(3, 1)).describe(
                "three nodes, of which a majority stays active; one partition of any shape",
            )
        })
        .for_playground(),
        Check::holds(|| {
            with_crash("three-crash", majority(3, 1)).describe(
                "three nodes, of which a majority stays active; one partition of any shape, \
                 and one crash",
            )
        })
        .deep(),
        Check::holds(|| {
            let bounds = majority(3, 2);
            let partitions = bounds.partitions.clone();
            correct("three-two-partitions", bounds)
                .describe(
                    "three nodes, of which a majority stays active; two partitions of any shape",
                )
                .sometimes(
                    "a second partition splits the side that took over in the first",
                    move |snapshot| {
                        cluster(snapshot)
                            .is_some_and(|cluster| splits_active_side(cluster, &partitions))
                    },
                )
        })
        .deep(),
        Check::holds(|| {
            let seniority = [2, 0, 1].map(NodeId).to_vec();
            let oldest = Strategy::KeepOldest(seniority, Alone::Stays);
            correct("three-oldest", bounds(3, oldest, 1)).describe(
                "three nodes, of which the oldest one's side stays active; one partition of any \
                 shape",
            )
        })
        .deep(),
        Check::holds(|| {
            correct("one-way", one_way()).describe(
                "three nodes, of which the oldest one's side stays active; two partitions, each of \
                 one direction of one link",
            )
        }),
        Check::holds(|| {
            correct("four", majority(4, 1)).describe(
                "four nodes, of which a majority stays active; one partition of any shape",
            )
        })
        .deep(),
    ]
}

fn changing_models() -> Vec<Check> {
    vec![
        Check::holds(|| {
            correct("joins", changing(Stage::Joining))
                .describe("two members, and a third that joins; one partition of any shape")
        }),
        Check::holds(|| {
            correct("leaves", changing(Stage::Leaving))
                .describe("three members, one of which leaves; one partition of any shape")
        })
        .deep(),
        Check::holds(|| {
            with_crash("joins-crash", changing(Stage::Joining)).describe(
                "two members, and a third that joins; one partition of any shape, and one crash",
            )
        })
        .deep(),
    ]
}

fn late_models() -> Vec<Check> {
    vec![
        Check::holds(|| {
            correct("old-heartbeat", late(Lateness::OldHeartbeat))
                .describe("two nodes; one partition, and a heartbeat that arrives again and again")
        }),
        Check::holds(|| {
            correct("pause", late(Lateness::Pause))
                .describe("two nodes; one partition, and one pause of either node")
        }),
    ]
}

fn buggy(bug: Bug, bounds: Bounds) -> Model {
    model(&name_of(bug), bounds, &with(bug))
}

/// Seeded bugs that are wrong about which side stays active, or which nodes are members.
fn bugs_of_sides() -> Vec<Check> {
    vec![
        Check::violates(ONE_SIDE, || {
            let halves = Bounds {
                partitions: vec![Partition::Split(NodeSet::first(2))],
                ..majority(4, 1)
            };
            buggy(Bug::AnyQuorum, halves)
                .describe("two nodes are a quorum, although there are four")
        }),
        Check::violates(ONE_SIDE, || {
            buggy(Bug::MajorityOfTheReachable, majority(3, 1))
                .describe("a side is a majority of the reachable nodes, not of the members")
        }),
        Check::violates(ONE_SIDE, || {
            buggy(Bug::TieUndecided, majority(2, 1)).describe("each of two halves stays active")
        }),
        Check::violates(ONE_SIDE, || {
            buggy(Bug::AssumesSymmetricLinks, majority(3, 1))
                .describe("a node that sends heartbeats counts as one that receives them")
        }),
        Check::violates(STAYS_ACTIVE, || {
            buggy(Bug::MajorityStepsAside, majority(3, 1))
                .describe("a node with an incomplete view steps aside, even in a majority")
        }),
        Check::violates(ONE_SIDE, || {
            buggy(Bug::CountsAtOnce, changing(Stage::Joining))
                .describe("a new member counts at once, although other nodes do not know of it yet")
        }),
        Check::violates(ONE_SIDE, || {
            let joins = Bounds {
                partitions: vec![Partition::Link(NodeId(0), NodeId(1))],
                ..changing(Stage::Joining).crashing()
            };
            buggy(Bug::MembersForgotten, joins)
                .describe("a restarted node has only its initial members")
        }),
    ]
}

/// Seeded bugs that wait for too short a time, and settings that are too short.
fn bugs_of_time() -> Vec<Check> {
    vec![
        Check::violates(ONE_SIDE, || {
            buggy(Bug::NoMargin, majority(2, 1)).describe("a node that stays takes over at once")
        }),
        Check::violates(ONE_SIDE, || {
            buggy(Bug::NoSettling, majority(3, 2))
                .describe("a node decides at once, and takes over at once")
        }),
        Check::violates(ONE_SIDE, || {
            buggy(Bug::UnsettledReports, one_way())
                .describe("a node relies on a report that has not settled at its sender")
        }),
        Check::violates(ONE_SIDE, || {
            let mut hasty = one_way();
            hasty.timing.settle_ms = hasty.timing.missing_ms;
            correct("short-settling", hasty)
                .compared_with(correct("", one_way()))
                .describe("a new report settles before all copies of the old one have timed out")
        }),
        Check::violates(ONE_SIDE, || {
            buggy(Bug::OldDecision, majority(2, 1))
                .describe("a changed view does not withdraw a takeover")
        }),
        Check::violates(ONE_SIDE, || {
            let second = NodeId(1);
            let flapping = Bounds {
                partitions: vec![
                    Partition::Mute(NodeSet::from_iter([second])),
                    Partition::Isolate(second),
                ],
                ..majority(2, 3)
            };
            buggy(Bug::NoLimit, flapping)
                .describe("a node serves as long as its view does not settle")
        }),
        Check::violates(ONE_SIDE, || {
            correct("short-margin", with_margin(NEEDED_MS - 1))
                .compared_with(correct("", with_margin(NEEDED_MS)))
                .describe("the margin is shorter than the time until other nodes step aside")
        }),
    ]
}

/// Seeded bugs that are wrong about the age of a report.
fn bugs_of_age() -> Vec<Check> {
    vec![
        Check::violates(ONE_SIDE, || {
            buggy(Bug::OldHeartbeatsCount, late(Lateness::OldHeartbeat))
                .describe("the age of a report is counted from its arrival")
        }),
        Check::violates(ONE_SIDE, || {
            buggy(Bug::LimitFromWaking, late(Lateness::Pause))
                .describe("a node that wakes from a pause serves for a whole limit")
        }),
    ]
}

/// Seeded bugs by which a node serves although it must not, or never rejoins.
fn bugs_of_status() -> Vec<Check> {
    vec![
        Check::violates(ONE_SIDE, || {
            let crash = majority(2, 1).crashing();
            buggy(Bug::ServesAsItBoots, crash)
                .describe("a restarted node serves before it has a view")
        }),
        Check::violates(ASIDE, || {
            buggy(Bug::ServesAfterSteppingAside, majority(2, 1))
                .describe("a node that has stepped aside serves")
        }),
        Check::violates(REJOIN, || {
            buggy(Bug::SilentAfterSteppingAside, majority(2, 1))
                .describe("a node that has stepped aside sends no more heartbeats")
        }),
        Check::violates(REJOIN, || {
            let make = |correct: SplitBrain| {
                let bug = Bug::HeartbeatsOnlyToReachable(correct.me);
                Variant::buggy(correct, bug)
            };
            model("heartbeats-only-to-reachable", majority(2, 1), &make).describe(
                "a node sends heartbeats only to nodes that it receives them from, so that two \
                 that have lost each other never rejoin",
            )
        }),
    ]
}
