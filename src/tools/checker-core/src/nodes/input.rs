//! Messages in flight, and the inputs of a node, for a machine of any type.
//!
//! *Coins* are the random choices that a handler makes. A *notice* is the notification that a node
//! gets when a connection has broken.

use std::fmt;
use std::hash::{Hash, Hasher};

use quorate_machine::{Coins, NodeId};
use serde::{Deserialize, Serialize};

use crate::values::value::{DynValue, Shared};

/// A message in flight, with its type erased. Envelopes are ordered by receiver, then by sender,
/// then by position, then by message.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DynEnvelope {
    /// The receiver.
    pub to: NodeId,
    /// The sender.
    pub from: NodeId,
    /// The number of messages that must arrive first: those ahead on an ordered link, or earlier
    /// copies on a network that delivers at most once. Always 0 on the default network.
    pub position: u32,
    /// A value of the machine's `Message` type.
    pub message: DynValue,
    /// The kind of notice, if the network itself reports a broken connection by this envelope.
    /// `None` for all that a node sends, whatever its content.
    pub notice: Option<Notice>,
}

/// A notice of a [broken connection](crate::model::ClusterModel::notices_broken_connections) that
/// has yet to arrive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Notice {
    /// The notice stands in the queue of its link, where it marks the end of a connection.
    Queued,
    /// A message of a later connection has overtaken the notice, which now stands in no queue.
    Overtaken,
}

impl Hash for DynEnvelope {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.to, self.from, &self.message).hash(state);
        // The search breaks ties between equally short traces by hashes. The other fields are
        // hashed only if they are set, so that the stored traces of models without queues do not
        // depend on them.
        if self.position != 0 || self.notice.is_some() {
            self.position.hash(state);
        }
        // The hasher may ignore trailing zeros, so no kind of notice may be hashed as 0.
        if let Some(notice) = self.notice {
            (notice as u8 + 1).hash(state);
        }
    }
}

/// A message in flight, with its concrete type.
#[derive(Clone, Copy, Debug)]
pub struct Envelope<'a, T> {
    /// The receiver.
    pub to: NodeId,
    /// The sender.
    pub from: NodeId,
    /// The content, as the receiver's handler gets it.
    pub message: &'a T,
}

impl DynEnvelope {
    /// A message as a node sends it, before it has a position in a queue.
    pub(crate) fn sent(from: NodeId, to: NodeId, message: DynValue) -> Shared<Self> {
        Shared::new(Self {
            to,
            from,
            position: 0,
            message,
            notice: None,
        })
    }

    /// The same message at another position in its queue.
    pub(crate) fn at_position(&self, position: u32) -> Shared<Self> {
        Shared::new(Self {
            position,
            ..self.clone()
        })
    }

    /// The sender and the receiver.
    pub(crate) fn link(&self) -> (NodeId, NodeId) {
        (self.from, self.to)
    }

    /// True for a notice that marks the end of a connection in the queue of its link.
    pub(crate) fn ends_connection(&self) -> bool {
        self.notice == Some(Notice::Queued)
    }

    /// True if this envelope stands in the queue of the ordered `link`.
    pub(crate) fn is_queued_on(&self, link: (NodeId, NodeId)) -> bool {
        self.link() == link && self.notice != Some(Notice::Overtaken)
    }

    /// Downcasts the message. Panics unless it has the type `T`.
    pub(crate) fn typed<T: 'static>(&self) -> Envelope<'_, T> {
        Envelope {
            to: self.to,
            from: self.from,
            message: self.message.typed(),
        }
    }
}

/// The cause of a step of a node.
#[derive(Hash)]
pub enum NodeInput<'a> {
    /// The node boots from its disk.
    Boot {
        /// The number of the last writes that the disk has lost.
        lost: usize,
    },
    /// The application calls.
    Call(&'a DynValue),
    /// A message arrives.
    Message(&'a Shared<DynEnvelope>),
    /// A timer fires.
    Timer(&'a DynValue),
}

/// A node and its input, for error messages. Prints as a clause that can follow "when", such as "n0
/// starts".
pub(crate) enum Cause {
    Boot(NodeId),
    Call(NodeId, DynValue),
    Message(Shared<DynEnvelope>),
    Timer(NodeId, DynValue),
}

impl Cause {
    pub(crate) fn new(node: NodeId, input: &NodeInput<'_>) -> Self {
        match *input {
            NodeInput::Boot { .. } => Self::Boot(node),
            NodeInput::Call(call) => Self::Call(node, call.clone()),
            NodeInput::Message(envelope) => Self::Message(envelope.clone()),
            NodeInput::Timer(timer) => Self::Timer(node, timer.clone()),
        }
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Boot(node) => write!(f, "{node} starts"),
            Self::Call(node, call) => write!(f, "{node} is called with {call:?}"),
            Self::Message(sent) => {
                let DynEnvelope {
                    to, from, message, ..
                } = &**sent;
                write!(f, "{to} receives {message:?} from {from}")
            }
            Self::Timer(node, timer) => write!(f, "{node}'s timer {timer:?} fires"),
        }
    }
}

/// The source of the outcomes of a step's choices.
#[derive(Clone, Copy)]
pub(crate) enum Outcomes<'a> {
    /// The first choices have these outcomes.
    Given(&'a [usize]),
    /// The outcomes are pseudo-random, and change with the node's [`Turn`].
    Fair,
}

/// The number of steps in which a node has chosen during a [fair suffix](crate::fair_suffix),
/// modulo 256. Outside a fair suffix it is 0.
///
/// The turn seeds the node's next choices. A seed that depended on the node's state alone would be
/// unfair: a node that gossips to a random peer would pick the same one forever.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Turn(u8);

impl Hash for Turn {
    fn hash<H: Hasher>(&self, state: &mut H) {
        // The search breaks ties between equally short traces by hashes. A turn is hashed only if
        // it is nonzero, so that stored traces do not depend on it.
        if self.0 != 0 {
            self.0.hash(state);
        }
    }
}

impl Outcomes<'_> {
    /// The coins for a step of the node `me`.
    pub(crate) fn coins(self, me: NodeId, turn: Turn) -> Coins {
        match self {
            Self::Given(outcomes) => Coins::given(outcomes),
            Self::Fair => Coins::seeded(me.0 << 8 | u64::from(turn.0)),
        }
    }

    /// The turn of a node after a step in which it has chosen.
    pub(crate) fn next(self, turn: Turn) -> Turn {
        match self {
            Self::Given(_) => turn,
            Self::Fair => Turn(turn.0.wrapping_add(1)),
        }
    }
}
