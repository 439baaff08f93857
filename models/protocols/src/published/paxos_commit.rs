//! Paxos Commit: `PaxosCommit` of Gray and Lamport, *Consensus on Transaction Commit*, ACM TODS
//! 31(1), 2006, appendix.
//!
//! TLC finds 1,321,761 states for two resource managers, three acceptors and the ballots 0 and 1.
//! This model reaches the same states by three choices:
//!
//! - **The leader has no state.** It may send whatever the messages sent so far allow. So here it
//!   is a [`Byzantine`] node that keeps to the rules: a function of all messages sent to it.
//! - **The leader's messages reach everyone.** Messages of a Byzantine node are delivered at once
//!   and not kept. So the leader sends them to a stateless relay, which forwards them to all their
//!   receivers.
//! - **Ballots belong to instances.** An acceptor has a promise and an accepted value for each
//!   resource manager.

use super::CONSISTENT;
use crate::common::prelude::*;
use quorate_checker::ghost::NoGhost;
use quorate_checker::model::Byzantine;

/// A participant. Nobody fails, and each spontaneous action is a timer.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PaxosCommit {
    me: NodeId,
    role: Role,
    cluster: Cluster,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Role {
    Resource,
    Acceptor,
    /// Forwards the leader's messages to their receivers. The leader's node is given this role too,
    /// but it is Byzantine and never runs the machine.
    Relay,
}

/// The members: resource managers first, then acceptors, the relay and the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Cluster {
    resources: NodeSet,
    acceptors: NodeSet,
    relay: NodeId,
    leader: NodeId,
    /// The highest ballot.
    ballots: u64,
}

/// The value that a Paxos instance chooses: the vote of one resource manager.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Value {
    Prepared,
    Aborted,
}

/// Messages, with the names of the specification. The id of an instance is that of its resource
/// manager.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Message {
    /// From a leader.
    Phase1a {
        /// The resource manager whose vote is being chosen.
        instance: NodeId,
        /// The ballot that the acceptors are asked to promise, from 1.
        ballot: u64,
    },
    /// From an acceptor.
    Phase1b {
        /// The resource manager whose vote is being chosen.
        instance: NodeId,
        /// The ballot below which the acceptor promises to accept nothing more.
        ballot: u64,
        /// The ballot and the value of the last proposal that the acceptor accepted, if any.
        accepted: Option<(u64, Value)>,
    },
    /// From a leader, or at ballot 0 from the resource manager.
    Phase2a {
        /// The resource manager whose vote is being chosen.
        instance: NodeId,
        /// The ballot of the proposal. An acceptor that has promised a higher one ignores it.
        ballot: u64,
        /// The vote that is proposed.
        value: Value,
    },
    /// From an acceptor.
    Phase2b {
        /// The resource manager whose vote is being chosen.
        instance: NodeId,
        /// The ballot in which the acceptor accepted the proposal.
        ballot: u64,
        /// The accepted vote. It is chosen once a majority has accepted it in one ballot.
        value: Value,
    },
    /// From a leader.
    Commit,
    /// From a leader.
    Abort,
}

/// The state of a participant.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Stage {
    /// A resource manager that has not yet prepared or aborted.
    Working,
    Prepared,
    Committed,
    Aborted,
    /// An acceptor: for each instance the promised ballot, and the last accepted value with its
    /// ballot.
    Accepting(Vec<(u64, Option<(u64, Value)>)>),
    /// The relay.
    Relaying,
}

/// Spontaneous actions of a resource manager.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Timer {
    Prepare,
    Abort,
}

impl Machine for PaxosCommit {
    type Call = ();
    type Message = Message;
    type Timer = Timer;
    type Event = ();
    type Durable = ();
    type Volatile = Stage;

    fn boot(&self, (): &mut (), out: &mut Outbox<Self>) -> Stage {
        match self.role {
            Role::Resource => {
                out.set_timer(Timer::Prepare);
                out.set_timer(Timer::Abort);
                Stage::Working
            }
            Role::Acceptor => Stage::Accepting(vec![(0, None); self.cluster.resources.len()]),
            Role::Relay => Stage::Relaying,
        }
    }

    fn on_call(&self, _: &mut State<Self>, (): (), _: &mut Outbox<Self>) {}

    fn on_message(
        &self,
        state: &mut State<Self>,
        _: NodeId,
        message: Message,
        out: &mut Outbox<Self>,
    ) {
        match (self.role, &mut state.volatile) {
            (Role::Resource, stage) => match message {
                Message::Commit => decide(stage, Stage::Committed, out),
                Message::Abort => decide(stage, Stage::Aborted, out),
                Message::Phase1a { .. }
                | Message::Phase1b { .. }
                | Message::Phase2a { .. }
                | Message::Phase2b { .. } => {}
            },
            (Role::Acceptor, Stage::Accepting(instances)) => {
                self.on_phase(instances, message, out);
            }
            (Role::Acceptor | Role::Relay, _) => self.relay(message, out),
        }
    }

    fn on_timer(&self, state: &mut State<Self>, timer: Timer, out: &mut Outbox<Self>) {
        let (stage, value) = match timer {
            Timer::Prepare => (Stage::Prepared, Value::Prepared),
            Timer::Abort => (Stage::Aborted, Value::Aborted),
        };
        decide(&mut state.volatile, stage, out);
        // A resource manager is the leader of ballot 0 of its instance.
        let proposal = Message::Phase2a {
            instance: self.me,
            ballot: 0,
            value,
        };
        out.broadcast(self.cluster.acceptors, &proposal);
    }

    fn delay(&self, _: &Timer) -> Range<Duration> {
        Duration::from_secs(1)..Duration::from_secs(2)
    }
}

fn decide(stage: &mut Stage, decided: Stage, out: &mut Outbox<PaxosCommit>) {
    *stage = decided;
    out.cancel_timer(Timer::Prepare);
    out.cancel_timer(Timer::Abort);
}

impl PaxosCommit {
    /// Handles a message to an acceptor.
    fn on_phase(
        &self,
        instances: &mut [(u64, Option<(u64, Value)>)],
        message: Message,
        out: &mut Outbox<Self>,
    ) {
        let (Message::Phase1a { instance, ballot }
        | Message::Phase2a {
            instance, ballot, ..
        }) = message
        else {
            return;
        };
        let place = usize::try_from(instance.0).unwrap_or(usize::MAX);
        let Some((promised, accepted)) = instances.get_mut(place) else {
            return;
        };
        let leader = self.cluster.leader;
        match message {
            Message::Phase1a { .. } if *promised < ballot => {
                *promised = ballot;
                let promise = Message::Phase1b {
                    instance,
                    ballot,
                    accepted: *accepted,
                };
                out.send(leader, promise);
            }
            Message::Phase2a { value, .. } if *promised <= ballot => {
                *promised = ballot;
                *accepted = Some((ballot, value));
                let acceptance = Message::Phase2b {
                    instance,
                    ballot,
                    value,
                };
                out.send(leader, acceptance);
            }
            Message::Phase1a { .. }
            | Message::Phase1b { .. }
            | Message::Phase2a { .. }
            | Message::Phase2b { .. }
            | Message::Commit
            | Message::Abort => {}
        }
    }

    /// Forwards a message of the leader to its receivers. A proposal also goes back to the leader,
    /// which has no state and would otherwise not know that it has already proposed in this ballot.
    fn relay(&self, message: Message, out: &mut Outbox<Self>) {
        let Cluster {
            resources,
            acceptors,
            leader,
            ..
        } = self.cluster;
        match message {
            Message::Phase1a { .. } => out.broadcast(acceptors, &message),
            Message::Phase2a { .. } => {
                out.broadcast(acceptors, &message);
                out.send(leader, message);
            }
            Message::Commit | Message::Abort => out.broadcast(resources, &message),
            Message::Phase1b { .. } | Message::Phase2b { .. } => {}
        }
    }
}

/// The behaviour of the leader, which stands for every process that acts as leader in the
/// specification.
struct Leader(Cluster);

impl Byzantine<PaxosCommit> for Leader {
    fn forge(
        &self,
        _: NodeId,
        seen: &mut dyn Iterator<Item = Envelope<'_, Message>>,
    ) -> Vec<(NodeId, Message)> {
        let seen: Vec<(NodeId, &Message)> = seen
            .map(|envelope| (envelope.from, envelope.message))
            .collect();
        let mut messages = self.proposals(&seen);
        let resources = self.0.resources;
        if resources
            .iter()
            .all(|instance| self.is_chosen(&seen, instance, Value::Prepared))
        {
            messages.push(Message::Commit);
        }
        if resources
            .iter()
            .any(|instance| self.is_chosen(&seen, instance, Value::Aborted))
        {
            messages.push(Message::Abort);
        }
        messages
            .into_iter()
            .map(|message| (self.0.relay, message))
            .collect()
    }
}

impl Leader {
    /// The `Phase1a` and `Phase2a` messages that the leader may send, given the messages `seen`
    /// that were sent to it.
    fn proposals(&self, seen: &[(NodeId, &Message)]) -> Vec<Message> {
        let mut messages = Vec::new();
        for ballot in 1..=self.0.ballots {
            for instance in self.0.resources {
                messages.push(Message::Phase1a { instance, ballot });
                let here = (instance, ballot);
                // A leader makes one proposal in a ballot.
                let has_proposed = seen.iter().any(|(_, message)| {
                    matches!(message, Message::Phase2a { instance, ballot, .. }
                        if (*instance, *ballot) == here)
                });
                if has_proposed {
                    continue;
                }
                let promises: Vec<Option<(u64, Value)>> = seen
                    .iter()
                    .filter_map(|(_, message)| {
                        let Message::Phase1b {
                            instance,
                            ballot,
                            accepted,
                        } = message
                        else {
                            return None;
                        };
                        ((*instance, *ballot) == here).then_some(*accepted)
                    })
                    .collect();
                for value in allowed_values(&promises, self.0.acceptors.majority()) {
                    messages.push(Message::Phase2a {
                        instance,
                        ballot,
                        value,
                    });
                }
            }
        }
        messages
    }

    /// True if some majority accepted the value in one ballot.
    fn is_chosen(&self, seen: &[(NodeId, &Message)], instance: NodeId, value: Value) -> bool {
        (0..=self.0.ballots).any(|ballot| {
            let wanted = Message::Phase2b {
                instance,
                ballot,
                value,
            };
            let accepted = seen.iter().filter(|(_, message)| **message == wanted);
            accepted.count() >= self.0.acceptors.majority()
        })
    }
}

/// The values that a leader may propose. Each majority among `promises` allows one value: the one
/// that was accepted in the highest ballot, or [`Value::Aborted`] if none was accepted.
fn allowed_values(promises: &[Option<(u64, Value)>], majority: usize) -> Vec<Value> {
    let mut values = Vec::new();
    for chosen in 0_u32..1 << promises.len() {
        if chosen.count_ones() as usize >= majority {
            let among = promises
                .iter()
                .enumerate()
                .filter(|(place, _)| chosen >> place & 1 == 1);
            let last = among.filter_map(|(_, accepted)| *accepted).max();
            values.push(last.map_or(Value::Aborted, |(_, value)| value));
        }
    }
    values.sort_unstable();
    values.dedup();
    values
}

/// A model with the given numbers of resource managers and acceptors, and the ballots from 0 to
/// `ballots`.
pub fn paxos_commit(
    resources: usize,
    acceptors: usize,
    ballots: u64,
) -> ClusterModel<PaxosCommit, NoGhost> {
    let both = NodeSet::first(resources + acceptors);
    let relay = NodeId((resources + acceptors) as u64);
    let leader = NodeId(relay.0 + 1);
    let cluster = Cluster {
        resources: NodeSet::first(resources),
        acceptors: both.difference(NodeSet::first(resources)),
        relay,
        leader,
        ballots,
    };
    let machines = NodeSet::first(resources + acceptors + 2).iter().map(|me| {
        let role = if cluster.resources.contains(me) {
            Role::Resource
        } else if cluster.acceptors.contains(me) {
            Role::Acceptor
        } else {
            Role::Relay
        };
        PaxosCommit { me, role, cluster }
    });
    ClusterModel::new("paxos-commit", machines.collect(), NoGhost)
        .byzantine(NodeSet::from_iter([leader]), Leader(cluster))
        .always(of_nodes(CONSISTENT), move |nodes| {
            let is_at = |wanted: &Stage| {
                nodes
                    .iter()
                    .filter_map(|node| node.up())
                    .map(|state| &state.volatile)
                    .any(|stage| stage == wanted)
            };
            !(is_at(&Stage::Committed) && is_at(&Stage::Aborted))
        })
}
