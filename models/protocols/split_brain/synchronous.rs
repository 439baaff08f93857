//! A synchronous cluster: several nodes with a common clock, as the only node of their world.
//!
//! In an ordinary world any timer may fire at any time, and any message may take forever, so no
//! node could conclude that another one must have stepped aside by now. Here a message arrives at
//! once, or never if its link is cut. A timer fires when the clock has ticked as often as
//! [`Machine::delay`] allows; if that is a range, at any of its ticks. The adversary's steps are
//! timers of the cluster: the clock ticks, a timer fires early, links are cut and heal.
//!
//! In traces the nodes are called A, B, C, because n0 is the cluster.

use std::collections::VecDeque;

use quorate_checker::timed::TimedNode;
use quorate_protocols::membership::split_brain::{
    Call, Durable, Event, Message, Roster, SplitBrain, Stage, Status, Timer, View, Volatile,
};

use crate::prelude::*;

/// The nodes of a cluster, and what may happen to them.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Synchronous {
    /// The nodes; node *i* is `NodeId(i)`.
    pub(super) nodes: Vec<Variant<SplitBrain>>,
    pub(super) cuts: Vec<Cut>,
    pub(super) cuts_max: u32,
    pub(super) crashes_max: u32,
    /// The requests to add or remove a member.
    pub(super) changes: Vec<Change>,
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

/// One step of the cluster. Each is a timer of the world.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) enum Action {
    /// The clock ticks, and every timer fires that must fire by then.
    Tick,
    /// A timer fires early: its shortest delay has passed, but not its longest.
    Fire(NodeId, Timer),
    /// Links are cut.
    Cut(CutLinks),
    /// The links heal.
    Heal,
    /// A node crashes and restarts at once. A node that stays down is covered by cuts.
    Restart(NodeId),
    /// A client asks a node whether it may serve.
    Ask(NodeId),
    /// A client asks a node to add or remove a member.
    Change(Change),
}

/// The maximum number of nodes in a cluster.
const NODES_MAX: usize = 5;

/// A cut, given by its index in the cluster's list. For traces, it also lists the nodes that each
/// node no longer receives from.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct CutLinks {
    place: u64,
    unreachable: [NodeSet; NODES_MAX],
}

/// An event of a node in the cluster.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct NodeEvent {
    pub(super) node: NodeId,
    pub(super) event: Event,
}

pub(super) type TimedState = TimedNode<Durable, Volatile, Timer>;

/// The state of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct Cluster {
    pub(super) nodes: Vec<TimedState>,
    /// The index of the cut that is in force.
    pub(super) cut: Option<u64>,
    /// The number of cuts that may still happen.
    cuts: u32,
    /// The number of crashes that may still happen.
    crashes: u32,
}

/// The text with letters for the ids of nodes.
fn with_letters(text: String) -> String {
    let letters = (0..).zip(["A", "B", "C", "D", "E"]);
    letters.fold(text, |text, (id, letter)| {
        text.replace(&NodeId(id).to_string(), letter)
    })
}

impl fmt::Debug for CutLinks {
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
            Self::Cut(links) => format!("Cut {links:?}"),
            Self::Heal => "Heal".to_owned(),
            Self::Restart(node) => format!("Restart of {node}"),
            Self::Ask(node) => format!("MayServe at {node}"),
            Self::Change(Change { at, member, stage }) => match stage {
                Stage::Joining | Stage::Up => format!("Admit({member}) at {at}"),
                Stage::Leaving | Stage::Removed => format!("Retire({member}) at {at}"),
            },
        };
        write!(f, "{}", with_letters(text))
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
        write!(f, "{}", with_letters(text))
    }
}

impl Synchronous {
    /// The possible next steps.
    fn actions(&self, cluster: &Cluster) -> Vec<Action> {
        let mut actions = vec![Action::Tick];
        for (node, state) in (0..).map(NodeId).zip(&cluster.nodes) {
            actions.push(Action::Ask(node));
            if cluster.crashes > 0 {
                actions.push(Action::Restart(node));
            }
            let may_fire =
                (state.timers.iter()).filter(|(_, left)| left.least == 0 && left.most > Some(0));
            actions.extend(may_fire.map(|(timer, _)| Action::Fire(node, *timer)));
        }
        for change in &self.changes {
            let node = cluster.nodes.get(place(change.at.0));
            let stage = node.and_then(|node| node.durable.stages.get(&change.member));
            if stage < Some(&change.stage) {
                actions.push(Action::Change(*change));
            }
        }
        match cluster.cut {
            Some(_) => actions.push(Action::Heal),
            None if cluster.cuts > 0 => {
                actions.extend((0..).zip(&self.cuts).map(|(place, cut)| {
                    let unreachable = self.unreachable(cut);
                    Action::Cut(CutLinks { place, unreachable })
                }));
            }
            None => {}
        }
        actions
    }

    fn all(&self) -> NodeSet {
        NodeSet::first(self.nodes.len())
    }

    /// For each node, the ones that it does not receive from in this cut.
    fn unreachable(&self, cut: &Cut) -> [NodeSet; NODES_MAX] {
        let mut unreachable = [NodeSet::EMPTY; NODES_MAX];
        for (to, unreachable) in self.all().iter().zip(&mut unreachable) {
            let from = self.all().iter();
            *unreachable = from.filter(|from| cut.blocks(*from, to)).collect();
        }
        unreachable
    }

    fn blocks(&self, cluster: &Cluster, from: NodeId, to: NodeId) -> bool {
        let cut = cluster.cut.and_then(|cut| self.cuts.get(place(cut)));
        cut.is_some_and(|cut| cut.blocks(from, to))
    }

    /// The view that a node will have once every node has noticed the current state of the links.
    pub(super) fn settled_view(&self, cluster: &Cluster, me: NodeId) -> View {
        let reachable = |to: NodeId| -> NodeSet {
            let from = self.all().iter();
            from.filter(|from| !self.blocks(cluster, *from, to))
                .collect()
        };
        let roster = Roster {
            up: self.all(),
            ..Roster::default()
        };
        let reports = reachable(me).iter().map(|node| (node, reachable(node)));
        View {
            me,
            roster,
            reports: reports.collect(),
        }
    }

    /// Lets a node handle an input, and delivers all messages that result, in the order of sending.
    fn handle(
        &self,
        cluster: &mut Cluster,
        node: NodeId,
        input: Input<Variant<SplitBrain>>,
        out: &mut Outbox<Self>,
    ) {
        let mut inputs = VecDeque::from([(node, input)]);
        while let Some((node, input)) = inputs.pop_front() {
            let place = place(node.0);
            let Some(state) = cluster.nodes.get(place) else {
                continue;
            };
            let (next, outputs) = state.step(&self.nodes[place], input);
            cluster.nodes[place] = next;
            for output in outputs {
                match output {
                    Output::Send { to, message } if !self.blocks(cluster, node, to) => {
                        let from = node;
                        inputs.push_back((to, Input::Message { from, message }));
                    }
                    Output::Event(event) => out.emit(NodeEvent { node, event }),
                    Output::Send { .. } | Output::SetTimer(_) | Output::CancelTimer(_) => {}
                }
            }
        }
    }

    /// Boots a node. It sends nothing yet: heartbeats are sent by a timer.
    fn boot_node(&self, node: NodeId, durable: Durable, out: &mut Outbox<Self>) -> TimedState {
        let (state, outputs) = TimedNode::boot(&self.nodes[place(node.0)], durable);
        for output in outputs {
            if let Output::Event(event) = output {
                out.emit(NodeEvent { node, event });
            }
        }
        state
    }

    /// Ticks the clock, and fires all timers that must fire by now, heartbeats first.
    fn tick(&self, cluster: &mut Cluster, out: &mut Outbox<Self>) {
        cluster.nodes.iter_mut().for_each(TimedNode::tick);
        loop {
            let nodes = (0..).map(NodeId).zip(&cluster.nodes);
            let due = nodes.flat_map(|(node, state)| {
                let due = state.timers.iter().filter(|(_, left)| left.most == Some(0));
                due.map(move |(timer, _)| (*timer, node))
            });
            let Some((timer, node)) = due.min() else {
                return;
            };
            self.handle(cluster, node, Input::Timer(timer), out);
        }
    }
}

fn place(id: u64) -> usize {
    usize::try_from(id).unwrap_or(usize::MAX)
}

impl Machine for Synchronous {
    type Call = Call;
    type Message = Message;
    type Timer = Action;
    type Event = NodeEvent;
    type Durable = ();
    type Volatile = Cluster;

    fn boot(&self, (): &mut (), out: &mut Outbox<Self>) -> Cluster {
        let boot = |node| self.boot_node(node, Durable::default(), out);
        let cluster = Cluster {
            nodes: self.all().iter().map(boot).collect(),
            cut: None,
            cuts: self.cuts_max,
            crashes: self.crashes_max,
        };
        for action in self.actions(&cluster) {
            out.set_timer(action);
        }
        cluster
    }

    fn on_call(&self, _: &mut State<Self>, _: Call, _: &mut Outbox<Self>) {}

    fn on_message(&self, _: &mut State<Self>, _: NodeId, _: Message, _: &mut Outbox<Self>) {}

    fn on_timer(&self, state: &mut State<Self>, action: Action, out: &mut Outbox<Self>) {
        let cluster = &mut state.volatile;
        let mut before = self.actions(cluster);
        before.retain(|other| *other != action);
        let call_id = 0;
        match action {
            Action::Tick => self.tick(cluster, out),
            Action::Fire(node, timer) => self.handle(cluster, node, Input::Timer(timer), out),
            Action::Cut(links) => {
                cluster.cut = Some(links.place);
                cluster.cuts -= 1;
            }
            Action::Heal => cluster.cut = None,
            Action::Restart(node) => {
                // Whatever its status was before the crash, a node boots as one that has stepped
                // aside.
                let event = Event::StatusChanged(Status::Aside);
                out.emit(NodeEvent { node, event });
                let place = place(node.0);
                let durable = cluster.nodes[place].durable.clone();
                cluster.nodes[place] = self.boot_node(node, durable, out);
                cluster.crashes -= 1;
            }
            Action::Ask(node) => {
                self.handle(cluster, node, Input::Call(Call::MayServe { call_id }), out);
            }
            Action::Change(Change {
                at,
                member: node,
                stage,
            }) => {
                let call = match stage {
                    Stage::Joining | Stage::Up => Call::Admit { call_id, node },
                    Stage::Leaving | Stage::Removed => Call::Retire { call_id, node },
                };
                self.handle(cluster, at, Input::Call(call), out);
            }
        }
        // Timers that stay set are not set again, since that would postpone them in a recovery.
        let after = self.actions(cluster);
        for action in before.iter().filter(|action| !after.contains(action)) {
            out.cancel_timer(*action);
        }
        for action in after.iter().filter(|action| !before.contains(action)) {
            out.set_timer(*action);
        }
    }

    fn delay(&self, action: &Action) -> Range<Duration> {
        // In a recovery the clock ticks, and a cut heals after a while.
        let (from, to) = match action {
            Action::Fire(..) => (300, 400),
            Action::Tick => (1_000, 1_001),
            Action::Heal => (1_000 * HEALS_AFTER, 1_000 * HEALS_AFTER + 1),
            Action::Cut(_) | Action::Restart(_) | Action::Ask(_) | Action::Change(_) => {
                (3_600_000_000, 3_600_000_001)
            }
        };
        Duration::from_micros(from)..Duration::from_micros(to)
    }
}

/// The ticks of a recovery after which a cut heals.
const HEALS_AFTER: u64 = 40;
