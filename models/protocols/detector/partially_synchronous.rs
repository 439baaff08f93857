//! A cluster with a common clock and a network that delivers in time. The cluster is the only node
//! of its world, n0; its members are n1 and so on.
//!
//! In an ordinary world any timer may fire at any time, and any message may be lost. A bound on
//! mistakes needs a stronger model: Chandra and Toueg's partial synchrony, whose bounds the world
//! knows and the members do not. One tick is a millisecond, and a timer fires after the shortest
//! delay that [`Machine::delay`] allows. A message arrives once, between one and `delay_max` ticks
//! after it was sent. The clock does not tick while a timer or a message is due.
//!
//! Within a tick, the steps of one member happen in any order. The order between members does not
//! matter, because no member sees in a tick what another one does in the same tick. So the members
//! take turns, which is a partial-order reduction.
//!
//! The state holds no absolute time, only the ticks that remain until each deadline. So the state
//! space is finite, although time never ends.

use quorate_checker::timed::TimedNode;
use quorate_protocols::membership::detector::{Detector, Durable, Event, Message, Timer, Volatile};

use crate::prelude::*;

type Member = Variant<Detector>;

/// Members that share a clock and a network. A crashed one does not restart.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct PartiallySynchronous {
    pub(super) members: Vec<Member>,
    /// The maximum delay of a message in ticks, at least 1.
    pub(super) delay_max: u64,
    /// The maximum number of crashes.
    pub(super) crashes: u32,
}

/// A possible next step. Each is a timer of the world.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) enum Action {
    /// A member ends its turn in this tick. After the last member's turn, the clock ticks.
    EndTurn(NodeId),
    /// A timer fires.
    Fire(NodeId, Timer),
    /// A message arrives.
    Deliver(Envelope),
    /// A member crashes.
    Crash(NodeId),
}

impl fmt::Debug for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::EndTurn(node) => write!(f, "EndTurn({node})"),
            Self::Fire(node, timer) => write!(f, "Fire({node}, {timer:?})"),
            Self::Deliver(Envelope {
                to, from, message, ..
            }) => write!(f, "Deliver({from} > {to}, {message:?})"),
            Self::Crash(node) => write!(f, "Crash({node})"),
        }
    }
}

/// A message on its way.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct Envelope {
    to: NodeId,
    from: NodeId,
    message: Message,
    /// The ticks that remain until the message must arrive.
    ticks: u64,
}

/// An event of the cluster.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) enum ClusterEvent {
    /// The clock ticked.
    Ticked,
    /// A member crashed.
    Crashed(NodeId),
    /// A member emitted an event.
    Event(NodeId, Event),
}

impl fmt::Debug for ClusterEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ticked => write!(f, "the clock ticks"),
            Self::Crashed(node) => write!(f, "{node} crashed"),
            Self::Event(node, event) => write!(f, "{node}: {event:?}"),
        }
    }
}

/// The state of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct Cluster {
    /// The states of the running members.
    members: Map<NodeId, TimedNode<Durable, Volatile, Timer>>,
    /// The messages in flight, sorted.
    messages: Vec<Envelope>,
    /// The number of crashes that may still happen.
    crashes: u32,
    /// The member that acts now.
    turn: NodeId,
}

impl Cluster {
    /// Ends the turn of a member. After the last member's turn, the clock ticks.
    fn end_turn(&mut self, out: &mut Outbox<PartiallySynchronous>) {
        let members: Vec<NodeId> = self.members.keys().copied().collect();
        if let Some(next) = members.iter().copied().find(|node| self.turn < *node) {
            self.turn = next;
            return;
        }
        self.turn = self.members.keys().next().copied().unwrap_or(self.turn);
        for node in &members {
            self.members.get_mut(node).expect("a member").tick();
        }
        for envelope in &mut self.messages {
            envelope.ticks = envelope.ticks.saturating_sub(1);
        }
        self.messages.sort_unstable();
        out.emit(ClusterEvent::Ticked);
    }
}

impl PartiallySynchronous {
    /// The possible next steps.
    fn actions(&self, cluster: &Cluster) -> BTreeSet<Action> {
        let turn = cluster.turn;
        let Some(member) = cluster.members.get(&turn) else {
            return BTreeSet::new(); // All members have crashed.
        };
        let due = member.timers.iter().filter(|(_, left)| left.least == 0);
        let mut actions: BTreeSet<Action> = due
            .map(|(timer, _)| Action::Fire(turn, timer.clone()))
            .collect();
        let messages = || cluster.messages.iter().filter(|sent| sent.to == turn);
        if actions.is_empty() && messages().all(|sent| sent.ticks > 0) {
            actions.insert(Action::EndTurn(turn));
        }
        let may_arrive = messages().filter(|sent| sent.ticks < self.delay_max);
        actions.extend(may_arrive.cloned().map(Action::Deliver));
        if cluster.crashes > 0 {
            actions.insert(Action::Crash(turn));
        }
        actions
    }

    /// Sets a timer for each possible next step, and cancels the others.
    fn set_timers(&self, before: &BTreeSet<Action>, cluster: &Cluster, out: &mut Outbox<Self>) {
        let after = self.actions(cluster);
        for action in before.difference(&after) {
            out.cancel_timer(action.clone());
        }
        for action in after {
            out.set_timer(action);
        }
    }

    fn member(&self, node: NodeId) -> &Member {
        let place = usize::try_from(node.0).expect("a place");
        &self.members[place - 1]
    }

    fn handle(
        &self,
        cluster: &mut Cluster,
        node: NodeId,
        input: Input<Member>,
        out: &mut Outbox<Self>,
    ) {
        if let Some(member) = cluster.members.get(&node) {
            let (next, outputs) = member.step(self.member(node), input);
            cluster.members.insert(node, next);
            self.apply(cluster, node, outputs, out);
        }
    }

    /// Sends the messages of a member, and emits its events.
    fn apply(
        &self,
        cluster: &mut Cluster,
        node: NodeId,
        outputs: Vec<Output<Member>>,
        out: &mut Outbox<Self>,
    ) {
        for output in outputs {
            match output {
                Output::Send { to, message } if cluster.members.contains_key(&to) => {
                    cluster.messages.push(Envelope {
                        to,
                        from: node,
                        message,
                        ticks: self.delay_max,
                    });
                }
                Output::Send { .. } | Output::SetTimer(_) | Output::CancelTimer(_) => {}
                Output::Event(event) => out.emit(ClusterEvent::Event(node, event)),
            }
        }
        cluster.messages.sort_unstable();
    }
}

impl Machine for PartiallySynchronous {
    type Call = ();
    type Message = ();
    type Timer = Action;
    type Event = ClusterEvent;
    type Durable = ();
    type Volatile = Cluster;

    fn boot(&self, (): &mut (), out: &mut Outbox<Self>) -> Cluster {
        let booted = (1..).map(NodeId).zip(&self.members).map(|(node, member)| {
            let (state, outputs) = TimedNode::boot(member, Durable::default());
            ((node, state), (node, outputs))
        });
        // All members are running before the first message is sent, so that no message sent during
        // a boot is lost.
        let (members, outputs): (Vec<_>, Vec<_>) = booted.unzip();
        let mut cluster = Cluster {
            members: members.into_iter().collect(),
            messages: Vec::new(),
            crashes: self.crashes,
            turn: NodeId(1),
        };
        for (node, outputs) in outputs {
            self.apply(&mut cluster, node, outputs, out);
        }
        self.set_timers(&BTreeSet::new(), &cluster, out);
        cluster
    }

    fn on_call(&self, _: &mut State<Self>, (): (), _: &mut Outbox<Self>) {}

    fn on_message(&self, _: &mut State<Self>, _: NodeId, (): (), _: &mut Outbox<Self>) {}

    fn on_timer(&self, state: &mut State<Self>, action: Action, out: &mut Outbox<Self>) {
        let cluster = &mut state.volatile;
        let before = self.actions(cluster);
        match action {
            Action::EndTurn(_) => cluster.end_turn(out),
            Action::Fire(node, timer) => self.handle(cluster, node, Input::Timer(timer), out),
            Action::Deliver(envelope) => {
                if let Some(place) = cluster.messages.iter().position(|sent| *sent == envelope) {
                    cluster.messages.remove(place);
                }
                let Envelope {
                    to, from, message, ..
                } = envelope;
                self.handle(cluster, to, Input::Message { from, message }, out);
            }
            Action::Crash(node) => {
                cluster.crashes -= 1;
                cluster.members.remove(&node);
                cluster.messages.retain(|sent| sent.to != node);
                out.emit(ClusterEvent::Crashed(node));
                cluster.end_turn(out);
            }
        }
        self.set_timers(&before, cluster, out);
    }

    fn delay(&self, action: &Action) -> Range<Duration> {
        // In a recovery everything that is due happens before the clock ticks, and no member
        // crashes.
        let from = match action {
            Action::Deliver(_) => 0,
            Action::Fire(..) => 1,
            Action::EndTurn(_) => 1_000,
            Action::Crash(_) => 1_000_000_000,
        };
        Duration::from_micros(from)..Duration::from_micros(from + 1)
    }

    fn holds(&self, state: &State<Self>) -> bool {
        let mut members = state.volatile.members.iter();
        members.all(|(node, member)| self.member(*node).holds(&member.state()))
    }
}
