//! Single-decree Paxos with one round for each proposer. The model serves to measure how many
//! states the checker's reductions save.
//!
//! Lamport, *Paxos Made Simple*, 2001, without learners: a proposer learns that its value is chosen
//! when a majority of the acceptors has accepted it.

use crate::common::prelude::*;

/// No two proposers learn different values.
pub const AGREEMENT: &str = "one value is chosen";
/// A proposer learns a value.
pub const CHOSEN: &str = "a value is chosen";

/// A proposer or an acceptor. The proposers have the lowest ids, and each proposer's own value is
/// its id.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Paxos {
    me: NodeId,
    acceptors: NodeSet,
    proposers: Proposers,
}

/// The rule by which proposers choose a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Proposers {
    /// The last value accepted by any acceptor of the quorum.
    Correct,
    /// A seeded bug: a proposer always chooses its own value.
    Bug,
}

/// A round, identified by the id of its proposer. Values are node ids too, so this alias tells the
/// two apart.
type Round = NodeId;

/// A message between a proposer and an acceptor.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Message {
    /// Phase 1a.
    Prepare,
    /// Phase 1b, with the last accepted value and its round.
    Promise(Option<(Round, NodeId)>),
    /// Phase 2a.
    Accept(NodeId),
    /// Phase 2b.
    Accepted,
}

/// The state of a node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Stage {
    /// A proposer in phase 1: the acceptors that promised, and the last accepted value that they
    /// reported.
    Preparing(NodeSet, Option<(Round, NodeId)>),
    /// A proposer in phase 2: its value, and the acceptors that accepted it.
    Proposing(NodeId, NodeSet),
    /// A proposer that has learned the value.
    Done(NodeId),
    /// An acceptor: the promised round, and the last accepted value with its round.
    Accepting(Option<Round>, Option<(Round, NodeId)>),
}

impl Machine for Paxos {
    type Call = ();
    type Message = Message;
    type Timer = ();
    /// A value is chosen.
    type Event = NodeId;
    type Durable = ();
    type Volatile = Stage;

    fn boot(&self, (): &mut (), out: &mut Outbox<Self>) -> Stage {
        if self.acceptors.contains(self.me) {
            return Stage::Accepting(None, None);
        }
        for acceptor in self.acceptors {
            out.send(acceptor, Message::Prepare);
        }
        Stage::Preparing(NodeSet::EMPTY, None)
    }

    fn on_call(&self, _: &mut State<Self>, (): (), _: &mut Outbox<Self>) {}

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: Message,
        out: &mut Outbox<Self>,
    ) {
        match (&mut state.volatile, message) {
            (Stage::Accepting(promised, accepted), Message::Prepare) if *promised < Some(from) => {
                *promised = Some(from);
                out.send(from, Message::Promise(*accepted));
            }
            (Stage::Accepting(promised, accepted), Message::Accept(value))
                if *promised <= Some(from) && *accepted != Some((from, value)) =>
            {
                *promised = Some(from);
                *accepted = Some((from, value));
                out.send(from, Message::Accepted);
            }
            (Stage::Preparing(promises, last), Message::Promise(accepted)) => {
                promises.insert(from);
                *last = accepted.max(*last);
                if promises.len() * 2 > self.acceptors.len() {
                    let known = last.filter(|_| self.proposers == Proposers::Correct);
                    let value = known.map_or(self.me, |(_, value)| value);
                    state.volatile = Stage::Proposing(value, NodeSet::EMPTY);
                    for acceptor in self.acceptors {
                        out.send(acceptor, Message::Accept(value));
                    }
                }
            }
            (Stage::Proposing(value, accepted), Message::Accepted) => {
                accepted.insert(from);
                if accepted.len() * 2 > self.acceptors.len() {
                    out.emit(*value);
                    state.volatile = Stage::Done(*value);
                }
            }
            (
                Stage::Accepting(..) | Stage::Preparing(..) | Stage::Proposing(..) | Stage::Done(_),
                Message::Prepare | Message::Promise(_) | Message::Accept(_) | Message::Accepted,
            ) => {}
        }
    }

    fn on_timer(&self, _: &mut State<Self>, (): (), _: &mut Outbox<Self>) {}

    fn delay(&self, (): &()) -> Range<Duration> {
        Duration::ZERO..Duration::from_millis(1)
    }
}

/// The history variable (ghost) that holds the values that proposers have learned.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Chosen(NodeSet);

impl Ghost<Paxos> for Chosen {
    fn on_event(&mut self, _: NodeId, value: &NodeId) {
        self.0.insert(*value);
    }
}

/// A model of `count` proposers and `acceptors` acceptors.
pub fn paxos(count: usize, acceptors: usize, proposers: Proposers) -> ClusterModel<Paxos, Chosen> {
    let first = NodeSet::first(count);
    let all = NodeSet::first(count + acceptors);
    let node = |me| Paxos {
        me,
        acceptors: all.difference(first),
        proposers,
    };
    ClusterModel::new("paxos", all.iter().map(node).collect(), Chosen::default())
        .describe("single-decree Paxos, one round for each proposer")
        .always(observed(AGREEMENT), |seen| seen.ghost.0.len() <= 1)
        .sometimes(observed(CHOSEN), |seen| !seen.ghost.0.is_empty())
}

/// True if the message can never again change the state of its receiver.
pub fn is_obsolete(envelope: &Envelope<'_, Message>, to: &NodeState<Paxos>) -> bool {
    let Some(state) = to.up() else {
        return false;
    };
    match (envelope.message, &state.volatile) {
        (Message::Prepare, Stage::Accepting(promised, _)) => Some(envelope.from) <= *promised,
        (Message::Accept(value), Stage::Accepting(promised, accepted)) => {
            Some(envelope.from) < *promised || *accepted == Some((envelope.from, *value))
        }
        (Message::Promise(_), Stage::Preparing(promises, _)) => promises.contains(envelope.from),
        (Message::Accepted, Stage::Proposing(_, accepted)) => accepted.contains(envelope.from),
        (Message::Accepted, Stage::Preparing(..)) => false,
        (Message::Promise(_), Stage::Proposing(..))
        | (Message::Promise(_) | Message::Accepted, Stage::Done(_) | Stage::Accepting(..))
        | (
            Message::Prepare | Message::Accept(_),
            Stage::Preparing(..) | Stage::Proposing(..) | Stage::Done(_),
        ) => true,
    }
}
