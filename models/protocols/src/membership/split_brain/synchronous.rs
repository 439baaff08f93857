//! The system model of split-brain prevention: a common clock, and a synchronous network.
//!
//! In the checker's usual model, any timer may fire at any time, and any message may take forever.
//! So no node could conclude that another one must have stopped serving by now. Here a message
//! arrives at once, or never if its link is cut. A timer fires after as many ticks as
//! [`Machine::delay`] gives. If that is a range, the timer may fire at any tick in the range.
//!
//! Two faults break this synchrony, in the models that allow them: the network keeps a heartbeat
//! and repeats it at any later times, and a node is paused while the clock goes on.
//!
//! The search takes the whole cluster as a single node. Diagrams and the playground show its
//! members.

use quorate_checker::clocks::{ClusterStep, Count, SystemModel, TimedCluster, TimedNodeOf};
use quorate_protocols::membership::split_brain::{
    Call, Event, Message, Roster, SplitBrain, Stage, Status, Timer, View,
};

use crate::common::prelude::*;

/// The nodes of a cluster, and what may happen to them.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Synchronous {
    /// The nodes, which must be numbered from n0 without gaps.
    pub(super) nodes: NodeSet,
    /// The partitions that may happen, one at a time.
    pub(super) partitions: Vec<Partition>,
    pub(super) partitions_max: u32,
    pub(super) crashes_max: u32,
    /// The requests to add or remove a member.
    pub(super) changes: Vec<Change>,
    /// The fault that makes something late, if one may happen.
    pub(super) lateness: Option<Lateness>,
}

/// A fault that only the numbers of rounds reveal. It begins before they reach [`ROUNDS_MAX`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Lateness {
    /// The network keeps one settled heartbeat, and delivers it at any times, even over a cut link.
    OldHeartbeat,
    /// One node is paused once, for one of [`PAUSE_TICKS`].
    Pause,
}

/// The last round in a model with a [`Lateness`]. All nodes serve two rounds before.
pub(super) const ROUNDS_MAX: u64 = 9;
/// The lengths of a pause: too short to notice, and long enough for the others to miss the node, to
/// decide, and to take over.
const PAUSE_TICKS: [u64; 4] = [2, 5, 10, 17];

/// The progress of a [`Lateness`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) enum Late {
    NotYet,
    /// The network will keep the next heartbeat from the first node to the second.
    Keeping(NodeId, NodeId),
    Kept(NodeId, NodeId, Message),
    /// This lasts only for a part of one step.
    Paused(NodeId),
    Resumed,
}

/// A request to add or remove a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct Change {
    /// The node that gets the request.
    pub(super) at: NodeId,
    pub(super) member: NodeId,
    /// [`Stage::Joining`] or [`Stage::Leaving`].
    pub(super) stage: Stage,
}

/// A step of the cluster.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) enum Action {
    /// The clock ticks, and every timer fires that must fire by then.
    Tick,
    /// A timer fires early: its shortest delay has passed, but not its longest.
    Fire(NodeId, Timer),
    /// Links are cut.
    Partition(PartitionLinks),
    /// The links heal.
    Heal,
    /// A node crashes and restarts at once. A node that stays down needs no action of its own,
    /// because to the others it looks like a node that is cut off.
    Restart(NodeId),
    /// A client asks a node whether it may serve.
    Ask(NodeId),
    /// A client asks a node to add or remove a member.
    Change(Change),
    /// The first part of a tick, before any timer fires. Only [`replay_tick`] takes it alone.
    CountDown,
    /// The network decides to keep the next heartbeat from the first node to the second.
    Keep(NodeId, NodeId),
    /// The heartbeat that was kept arrives.
    Repeat,
    /// A node is paused for so many ticks, and then handles the timers that are due.
    Pause(NodeId, u64),
}

/// The maximum number of nodes in a cluster.
const NODES_MAX: usize = 5;

/// A partition, given by its index in the cluster's list of possible partitions. `unreachable` is
/// only for printing traces: for each node, it lists the nodes whose messages no longer arrive
/// there.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct PartitionLinks {
    index: u64,
    unreachable: [NodeSet; NODES_MAX],
}

/// An event of a node in the cluster.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct NodeEvent {
    pub(super) node: NodeId,
    pub(super) event: Event,
}

pub(super) type TimedState = TimedNodeOf<SplitBrain>;

/// The state of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct Cluster {
    pub(super) nodes: Vec<TimedState>,
    /// The index of the partition that is in force.
    pub(super) partition: Option<u64>,
    /// The number of partitions that may still happen.
    pub(super) partitions: u32,
    /// The number of crashes that may still happen.
    pub(super) crashes: u32,
    pub(super) late: Late,
}

impl fmt::Debug for PartitionLinks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nodes = (0..).map(NodeId).zip(self.unreachable);
        let cut_off = nodes.filter(|(_, unreachable)| !unreachable.is_empty());
        let links = cut_off.map(|(node, from)| format!("{from} > {node}"));
        write!(f, "{}", links.collect::<Vec<_>>().join(", "))
    }
}

impl fmt::Debug for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self {
            Self::Tick => "Tick".to_owned(),
            Self::Fire(node, timer) => format!("{timer:?} of {node}"),
            Self::Partition(links) => format!("Cut {links:?}"),
            Self::CountDown => "CountDown".to_owned(),
            Self::Heal => "Heal".to_owned(),
            Self::Keep(from, to) => format!("Keep the next heartbeat of {from} to {to}"),
            Self::Repeat => "Repeat the kept heartbeat".to_owned(),
            Self::Pause(node, ticks) => format!("Pause of {node} for {ticks} ticks"),
            Self::Restart(node) => format!("Restart of {node}"),
            Self::Ask(node) => format!("MayServe at {node}"),
            Self::Change(Change { at, member, stage }) => match stage {
                Stage::Joining | Stage::Up => format!("Admit({member}) at {at}"),
                Stage::Leaving | Stage::Removed => format!("Retire({member}) at {at}"),
            },
        };
        f.write_str(&text)
    }
}

impl fmt::Debug for NodeEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let node = self.node;
        let text = match self.event {
            Event::StatusChanged(Status::Aside) => format!("{node} has stepped aside"),
            Event::StatusChanged(Status::TookOver(side)) => {
                format!("{node} serves: it has taken over with {side}")
            }
            Event::StatusChanged(status) => format!("{node} serves: {status:?}"),
            Event::Answered { answer, .. } => format!("{node} answers {answer:?}"),
        };
        f.write_str(&text)
    }
}

impl Synchronous {
    /// The bounds in words. The checker sees only one node, and so cannot describe them itself.
    pub(super) fn describe(&self) -> String {
        let lateness = match self.lateness {
            None => "",
            Some(Lateness::OldHeartbeat) => ", heartbeats that arrive again at any time: 1",
            Some(Lateness::Pause) => ", pauses: 1",
        };
        format!(
            "{} members with a common clock, where messages arrive at once unless their link is \
             cut (partitions: {} out of {} shapes, crashes: {}, changes of members: {}{lateness})",
            self.nodes.len(),
            self.partitions_max,
            self.partitions.len(),
            self.crashes_max,
            self.changes.len()
        )
    }

    /// For each node, the nodes whose messages this partition keeps from it.
    fn unreachable(&self, partition: &Partition) -> [NodeSet; NODES_MAX] {
        let mut unreachable = [NodeSet::EMPTY; NODES_MAX];
        for (to, unreachable) in self.nodes.iter().zip(&mut unreachable) {
            let from = self.nodes.iter();
            *unreachable = from.filter(|from| partition.blocks(*from, to)).collect();
        }
        unreachable
    }

    /// The actions by which a [`Lateness`] can begin or go on.
    fn late_actions(&self, cluster: &Cluster) -> Vec<Action> {
        let has_rounds_left = |node: &TimedState| node.volatile.rounds.latest + 1 < ROUNDS_MAX;
        let may_begin = cluster.late == Late::NotYet && cluster.nodes.iter().all(has_rounds_left);
        let nodes = (0..).map(NodeId).zip(&cluster.nodes);
        let settled = nodes.filter(|(node, state)| state.volatile.settled.contains(*node));
        match self.lateness {
            Some(Lateness::OldHeartbeat) if may_begin => settled
                .flat_map(|(from, _)| {
                    let others = self.nodes.difference(from.into()).iter();
                    others.map(move |to| Action::Keep(from, to))
                })
                .collect(),
            Some(Lateness::Pause) if may_begin => settled
                .flat_map(|(node, _)| PAUSE_TICKS.map(|ticks| Action::Pause(node, ticks)))
                .collect(),
            _ if matches!(cluster.late, Late::Kept(..)) => vec![Action::Repeat],
            _ => Vec::new(),
        }
    }

    /// The view that a node will have once every node has noticed the current state of the links.
    pub(super) fn settled_view(&self, cluster: &Cluster, me: NodeId) -> View {
        let reachable = |to: NodeId| -> NodeSet {
            let from = self.nodes.iter();
            from.filter(|from| !self.is_partitioned(cluster, *from, to))
                .collect()
        };
        let roster = Roster {
            up: self.nodes,
            ..Roster::default()
        };
        let reports = reachable(me).iter().map(|node| (node, reachable(node)));
        View {
            me,
            roster,
            reports: reports.collect(),
        }
    }
}

/// Ticks the clock, and fires all timers that must fire by now, heartbeats first.
fn tick(step: &mut ClusterStep<'_, Synchronous>) {
    step.tick();
    while let Some((timer, node)) = next_due(step.state) {
        step.handle(node, Input::Timer(timer));
    }
}

/// Lets the clock tick while one node does nothing, and misses its messages. The timers of the
/// others fire as early as they may, so that they take over as early as they can.
///
/// A paused node answers nobody, so the properties judge it only after this step.
fn pause(step: &mut ClusterStep<'_, Synchronous>, paused: NodeId, ticks: u64) {
    step.state.late = Late::Paused(paused);
    for _ in 0..ticks {
        step.tick();
        let is_due = |node, left: Count| node != paused && left.may_fire();
        while let Some((timer, node)) = next_timer(step.state, is_due) {
            step.handle(node, Input::Timer(timer));
        }
    }
    step.state.late = Late::Resumed;
    while let Some((timer, node)) = next_due(step.state) {
        step.handle(node, Input::Timer(timer));
    }
}

/// The next timer that must fire, with its node.
fn next_due(cluster: &Cluster) -> Option<(Timer, NodeId)> {
    next_timer(cluster, |_, left| left.must_fire())
}

fn next_timer(
    cluster: &Cluster,
    is_due: impl Fn(NodeId, Count) -> bool + Copy,
) -> Option<(Timer, NodeId)> {
    let nodes = (0..).map(NodeId).zip(&cluster.nodes);
    let due = nodes.flat_map(|(node, state)| {
        let timers = state.timers.running();
        let due = timers.filter(move |(_, left)| is_due(node, *left));
        due.map(move |(timer, _)| (*timer, node))
    });
    // `Timer::Heartbeat` sorts before all other timers, so `min` picks heartbeats first.
    due.min()
}

/// Takes a tick in parts. Returns what `observe` sees once the clock has moved and after each
/// timer, and the cluster at the end.
pub(super) fn replay_tick<T>(
    machine: &TimedCluster<Synchronous>,
    cluster: &Cluster,
    observe: impl Fn(&Cluster) -> T,
) -> (Vec<T>, Cluster) {
    let mut state = State {
        durable: (),
        volatile: cluster.clone(),
    };
    let mut seen = Vec::new();
    let mut next = Some(Action::CountDown);
    while let Some(action) = next {
        state = quorate_machine::step(machine, state, Input::Timer(action)).state;
        seen.push(observe(&state.volatile));
        next = next_due(&state.volatile).map(|(timer, node)| Action::Fire(node, timer));
    }
    (seen, state.volatile)
}

fn to_usize(index: u64) -> usize {
    usize::try_from(index).unwrap_or(usize::MAX)
}

impl SystemModel for Synchronous {
    type Machine = Variant<SplitBrain>;
    type State = Cluster;
    type Action = Action;
    type Event = NodeEvent;

    fn initial(&self, nodes: BTreeMap<NodeId, TimedState>) -> Cluster {
        Cluster {
            nodes: nodes.into_values().collect(),
            partition: None,
            partitions: self.partitions_max,
            crashes: self.crashes_max,
            late: Late::NotYet,
        }
    }

    fn member(cluster: &Cluster, node: NodeId) -> Option<&TimedState> {
        cluster.nodes.get(to_usize(node.0))
    }

    fn member_mut(cluster: &mut Cluster, node: NodeId) -> Option<&mut TimedState> {
        cluster.nodes.get_mut(to_usize(node.0))
    }

    fn actions(&self, cluster: &Cluster) -> BTreeSet<Action> {
        let mut actions = BTreeSet::from([Action::Tick]);
        for (node, state) in (0..).map(NodeId).zip(&cluster.nodes) {
            actions.insert(Action::Ask(node));
            if cluster.crashes > 0 {
                actions.insert(Action::Restart(node));
            }
            for (timer, left) in state.timers.running() {
                if left.may_fire() && !left.must_fire() {
                    actions.insert(Action::Fire(node, *timer));
                }
            }
        }
        for change in &self.changes {
            let node = Self::member(cluster, change.at);
            let stage = node.and_then(|node| node.durable.stages.get(&change.member));
            if stage < Some(&change.stage) {
                actions.insert(Action::Change(*change));
            }
        }
        actions.extend(self.late_actions(cluster));
        if cluster.partition.is_some() {
            actions.insert(Action::Heal);
        } else if cluster.partitions > 0 {
            for (index, partition) in (0..).zip(&self.partitions) {
                let unreachable = self.unreachable(partition);
                actions.insert(Action::Partition(PartitionLinks { index, unreachable }));
            }
        }
        actions
    }

    fn act(&self, step: &mut ClusterStep<'_, Self>, action: Action) {
        let call_id = 0;
        match action {
            Action::Tick => tick(step),
            Action::CountDown => step.tick(),
            Action::Fire(node, timer) => step.handle(node, Input::Timer(timer)),
            Action::Partition(links) => {
                step.state.partition = Some(links.index);
                step.state.partitions -= 1;
            }
            Action::Heal => step.state.partition = None,
            Action::Keep(from, to) => step.state.late = Late::Keeping(from, to),
            Action::Repeat => {
                if let Late::Kept(from, to, message) = step.state.late.clone() {
                    step.handle(to, Input::Message { from, message });
                }
            }
            Action::Pause(node, ticks) => pause(step, node, ticks),
            Action::Restart(node) => {
                // Whatever its status was before the crash, a node boots as one that has stopped
                // serving.
                let event = Event::StatusChanged(Status::Aside);
                step.emit(NodeEvent { node, event });
                step.restart(node);
                step.state.crashes -= 1;
            }
            Action::Ask(node) => step.handle(node, Input::Call(Call::MayServe { call_id })),
            Action::Change(change) => {
                let node = change.member;
                let call = match change.stage {
                    Stage::Joining | Stage::Up => Call::Admit { call_id, node },
                    Stage::Leaving | Stage::Removed => Call::Retire { call_id, node },
                };
                step.handle(change.at, Input::Call(call));
            }
        }
    }

    fn send(
        &self,
        cluster: &mut Cluster,
        from: NodeId,
        to: NodeId,
        message: Message,
    ) -> Option<Message> {
        if cluster.late == Late::Keeping(from, to) {
            cluster.late = Late::Kept(from, to, message.clone());
        }
        (!self.is_partitioned(cluster, from, to)).then_some(message)
    }

    fn is_partitioned(&self, cluster: &Cluster, from: NodeId, to: NodeId) -> bool {
        let partition = cluster
            .partition
            .and_then(|partition| self.partitions.get(to_usize(partition)));
        cluster.late == Late::Paused(to)
            || partition.is_some_and(|partition| partition.blocks(from, to))
    }

    fn event(node: NodeId, event: Event) -> NodeEvent {
        NodeEvent { node, event }
    }

    fn delay(action: &Action) -> Range<Duration> {
        // These delays order the actions in the fault-free run that checks liveness: the clock
        // ticks, and a partition heals after a while. Faults and client requests are an hour away,
        // which that run never reaches.
        let micros = match action {
            Action::Fire(..) => 300..400,
            Action::Tick | Action::CountDown => 1_000..1_001,
            Action::Heal => 1_000 * HEALS_AFTER..1_000 * HEALS_AFTER + 1,
            Action::Partition(_)
            | Action::Restart(_)
            | Action::Ask(_)
            | Action::Change(_)
            | Action::Keep(..)
            | Action::Repeat
            | Action::Pause(..) => 3_600_000_000..3_600_000_001,
        };
        Duration::from_micros(micros.start)..Duration::from_micros(micros.end)
    }
}

/// The number of ticks after which a partition heals, in the fault-free run that checks liveness.
const HEALS_AFTER: u64 = 40;
