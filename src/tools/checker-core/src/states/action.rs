//! Actions: the single steps of a model.

use quorate_machine::NodeId;

use crate::nodes::input::{DynEnvelope, Notice};
pub use crate::states::network_partition::Partition;
use crate::values::value::{DynValue, Shared};

/// One step of a model. The adversary chooses among those that are possible.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// A client makes its next call.
    Call {
        /// The index of the client, in the order in which the scripts were added.
        client: usize,
        /// The node that the client calls.
        node: NodeId,
    },
    /// A client makes a call again that was refused. It does so at most once for each call.
    Retry {
        /// The index of the client.
        client: usize,
        /// The node that the client calls this time.
        node: NodeId,
    },
    /// A client without a script makes one call. This happens only in a playground.
    NewCall {
        /// The node that the client calls.
        node: NodeId,
        /// A value of the machine's `Call` type.
        call: DynValue,
    },
    /// A message is delivered. On the default network the message remains in flight, so it can be
    /// delivered again.
    Deliver(Shared<DynEnvelope>),
    /// A timer fires.
    Fire {
        /// The node that set the timer.
        node: NodeId,
        /// A value of the machine's `Timer` type.
        timer: DynValue,
    },
    /// A node crashes.
    Crash(NodeId),
    /// A node restarts from its disk.
    Restart {
        /// The node that had crashed.
        node: NodeId,
        /// The number of acknowledged writes that the disk has lost.
        lost: usize,
    },
    /// A partition begins. The number is an index into the model's list of partitions.
    Partition(usize),
    /// The partition heals.
    Heal,
    /// A Byzantine node sends a message, which arrives at once.
    Forge(Shared<DynEnvelope>),
    /// An [ordered link](crate::Network::Ordered) suffers a connection reset, and loses messages in
    /// flight.
    Reset {
        /// The sender.
        from: NodeId,
        /// The receiver.
        to: NodeId,
        /// The number of oldest messages on the link that survive the reset, as if they had already
        /// reached the receiver's buffer.
        kept: u32,
    },
    /// The connection between two nodes breaks, in a model with [disconnect
    /// notifications](crate::model::ClusterModel::notices_broken_connections). The lower id comes
    /// first.
    Disconnect(NodeId, NodeId),
    /// From now on, the nodes run the machines of the model's fair suffixes. This happens only in
    /// a playground that could not begin with those.
    LiftBounds,
    /// An action whose handler calls [`choose`](quorate_machine::Outbox::choose).
    Choosing {
        /// The call, delivery, timer, restart or forgery.
        action: Box<Self>,
        /// The outcomes of the handler's choices, in order.
        outcomes: Box<[usize]>,
    },
}

impl Action {
    /// The arrival of a message that is the first on its link, or that a Byzantine node has forged.
    pub fn arrival(from: NodeId, to: NodeId, message: DynValue, is_forged: bool) -> Self {
        let envelope = DynEnvelope::sent(from, to, message);
        if is_forged {
            Self::Forge(envelope)
        } else {
            Self::Deliver(envelope)
        }
    }

    /// The action without the outcomes of its choices.
    pub fn plain(&self) -> &Self {
        if let Self::Choosing { action, .. } = self {
            action
        } else {
            self
        }
    }

    /// This plain action with the `outcomes` of its choices, of which there may be none.
    pub(crate) fn choosing(self, outcomes: &[usize]) -> Self {
        if outcomes.is_empty() {
            return self;
        }
        Self::Choosing {
            action: Box::new(self),
            outcomes: outcomes.into(),
        }
    }

    /// The outcomes of the action's choices, in order. Empty if it makes none.
    pub fn outcomes(&self) -> &[usize] {
        if let Self::Choosing { outcomes, .. } = self {
            outcomes
        } else {
            &[]
        }
    }

    /// The words with which the action's sentence ends if it makes choices.
    pub(crate) fn choosing_clause(&self) -> String {
        let outcomes: Vec<String> = self.outcomes().iter().map(usize::to_string).collect();
        if outcomes.is_empty() {
            return String::new();
        }
        format!(", and `choose` returns {}", outcomes.join(", then "))
    }

    /// The node at which the action happens. Returns `None` for an action of the network.
    pub fn node(&self) -> Option<NodeId> {
        match self {
            Self::Call { node, .. }
            | Self::Retry { node, .. }
            | Self::NewCall { node, .. }
            | Self::Fire { node, .. }
            | Self::Restart { node, .. }
            | Self::Crash(node) => Some(*node),
            Self::Deliver(envelope) | Self::Forge(envelope) => Some(envelope.to),
            Self::Partition(_)
            | Self::Heal
            | Self::Reset { .. }
            | Self::Disconnect(..)
            | Self::LiftBounds => None,
            Self::Choosing { action, .. } => action.node(),
        }
    }
}

impl Action {
    /// Describes the action in a sentence without a full stop. `partitions` is the model's list of
    /// partitions, into which [`Action::Partition`] is an index.
    pub fn sentence(&self, partitions: &[Partition]) -> String {
        match self {
            Self::Call { client, node } => format!("client {client} calls {node}"),
            Self::Retry { client, node } => format!("client {client} retries at {node}"),
            Self::NewCall { node, call } => format!("a new client calls {node}: {call:?}"),
            Self::Deliver(sent) => {
                let DynEnvelope {
                    to, from, message, ..
                } = &**sent;
                let connection = match sent.notice {
                    None => return format!("{to} receives from {from}: {message:?}"),
                    Some(Notice::Queued) => "its connection",
                    Some(Notice::Overtaken) => "an earlier connection",
                };
                format!("{to} notices that {connection} to {from} has broken: {message:?}")
            }
            Self::Fire { node, timer } => format!("{node}'s timer fires: {timer:?}"),
            Self::Crash(node) => format!("{node} crashes"),
            Self::Restart { node, lost: 0 } => format!("{node} restarts from its disk"),
            Self::Restart { node, lost: 1 } => {
                format!("{node} restarts; its disk has lost the last write it acknowledged")
            }
            Self::Restart { node, lost } => {
                format!("{node} restarts; its disk has lost the last {lost} writes it acknowledged")
            }
            Self::Partition(partition) => match partitions.get(*partition) {
                Some(partition) => format!("the network is partitioned: {partition}"),
                None => format!("the network is partitioned in way {partition}"),
            },
            Self::Heal => "the network heals".into(),
            Self::LiftBounds => "the bounds of the model are lifted".into(),
            Self::Reset { from, to, kept: 0 } => format!("the link from {from} to {to} is reset"),
            Self::Reset { from, to, kept } => {
                format!("the link from {from} to {to} is reset, but keeps {kept} of its messages")
            }
            Self::Forge(sent) => {
                format!("{} forges to {}: {:?}", sent.from, sent.to, sent.message)
            }
            Self::Disconnect(one, other) => {
                format!("the connection between {one} and {other} breaks")
            }
            Self::Choosing { action, .. } => action.sentence(partitions) + &self.choosing_clause(),
        }
    }
}
