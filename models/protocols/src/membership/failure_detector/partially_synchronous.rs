//! The system model of failure detectors: a common clock, and a network with a bounded delay. The
//! search takes the whole cluster as a single node. Diagrams and the playground show its members.
//!
//! In the checker's usual model, any timer may fire at any time, and any message may be lost. A
//! bound on wrong suspicions needs a stronger model: Chandra and Toueg's partial synchrony, in
//! which delays have a bound that the members do not know. One tick is a millisecond, and a timer
//! fires after the shortest delay that [`Machine::delay`] allows. A message arrives once, between
//! one and `delay_max` ticks after it was sent. The clock does not tick while a timer or a message
//! is due.
//!
//! Within a tick, the steps of one member happen in any order. The order between members does not
//! matter, because no member sees in a tick what another one does in the same tick. So the members
//! take turns, which is a partial-order reduction.

use quorate_checker::clocks::{ClusterStep, SystemModel, TimedNodeOf};
use quorate_protocols::membership::failure_detector::{Detector, Event, Message, Timer};

use crate::common::prelude::*;

type Member = TimedNodeOf<Detector>;

/// The bounds on delays and on crashes. A crashed member does not restart.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct PartiallySynchronous {
    /// The maximum delay of a message in ticks, at least 1.
    pub(super) delay_max: u64,
    /// The maximum number of crashes.
    pub(super) crashes: u32,
}

/// A step of the cluster.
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

/// A message in flight.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct Envelope {
    to: NodeId,
    from: NodeId,
    message: Message,
    /// The ticks that remain until the message must arrive.
    ticks: u64,
}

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
    members: Map<NodeId, Member>,
    /// The messages in flight. They are sorted, so that the order of sending is not in the state.
    messages: Vec<Envelope>,
    /// The number of crashes that may still happen.
    crashes: u32,
    /// The member that acts now.
    turn: NodeId,
}

/// Ends the turn of a member. After the last member's turn, the clock ticks.
fn end_turn(step: &mut ClusterStep<'_, PartiallySynchronous>) {
    let cluster = &mut *step.state;
    let next = cluster.members.keys().find(|node| cluster.turn < **node);
    if let Some(next) = next {
        cluster.turn = *next;
        return;
    }
    if let Some((first, _)) = cluster.members.first() {
        cluster.turn = *first;
    }
    // The messages stay sorted, because `ticks` is their last field and all count down together.
    for envelope in &mut cluster.messages {
        envelope.ticks = envelope.ticks.saturating_sub(1);
    }
    step.tick();
    step.emit(ClusterEvent::Ticked);
}

impl SystemModel for PartiallySynchronous {
    type Machine = Variant<Detector>;
    type State = Cluster;
    type Action = Action;
    type Event = ClusterEvent;

    fn initial(&self, members: BTreeMap<NodeId, Member>) -> Cluster {
        Cluster {
            members: members.into_iter().collect(),
            messages: Vec::new(),
            crashes: self.crashes,
            turn: NodeId(0),
        }
    }

    fn member(cluster: &Cluster, node: NodeId) -> Option<&Member> {
        cluster.members.get(&node)
    }

    fn member_mut(cluster: &mut Cluster, node: NodeId) -> Option<&mut Member> {
        cluster.members.get_mut(&node)
    }

    fn actions(&self, cluster: &Cluster) -> BTreeSet<Action> {
        let turn = cluster.turn;
        let Some(member) = cluster.members.get(&turn) else {
            return BTreeSet::new(); // All members have crashed.
        };
        let due = member.timers.running().filter(|(_, left)| left.may_fire());
        let mut actions: BTreeSet<Action> = due
            .map(|(timer, _)| Action::Fire(turn, timer.clone()))
            .collect();
        let messages = || cluster.messages.iter().filter(|sent| sent.to == turn);
        if actions.is_empty() && messages().all(|sent| sent.ticks > 0) {
            actions.insert(Action::EndTurn(turn));
        }
        // A message does not arrive in the tick in which it was sent.
        let may_arrive = messages().filter(|sent| sent.ticks < self.delay_max);
        actions.extend(may_arrive.cloned().map(Action::Deliver));
        if cluster.crashes > 0 {
            actions.insert(Action::Crash(turn));
        }
        actions
    }

    fn act(&self, step: &mut ClusterStep<'_, Self>, action: Action) {
        match action {
            Action::EndTurn(_) => end_turn(step),
            Action::Fire(node, timer) => step.handle(node, Input::Timer(timer)),
            Action::Deliver(envelope) => {
                if let Ok(index) = step.state.messages.binary_search(&envelope) {
                    step.state.messages.remove(index);
                }
                let Envelope {
                    to, from, message, ..
                } = envelope;
                step.handle(to, Input::Message { from, message });
            }
            Action::Crash(node) => {
                step.state.crashes -= 1;
                step.state.members.remove(&node);
                step.state.messages.retain(|sent| sent.to != node);
                step.emit(ClusterEvent::Crashed(node));
                end_turn(step);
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
        cluster.messages.push(Envelope {
            to,
            from,
            message,
            ticks: self.delay_max,
        });
        cluster.messages.sort_unstable();
        None
    }

    fn event(node: NodeId, event: Event) -> ClusterEvent {
        ClusterEvent::Event(node, event)
    }

    fn delay(action: &Action) -> Range<Duration> {
        // These delays order the actions in the fault-free run that checks liveness: everything
        // that is due happens before the clock ticks, and no member crashes.
        let micros = match action {
            Action::Deliver(_) => 0,
            Action::Fire(..) => 1,
            Action::EndTurn(_) => 1_000,
            Action::Crash(_) => 1_000_000_000,
        };
        Duration::from_micros(micros)..Duration::from_micros(micros + 1)
    }
}
