//! The messages that a model of gossip loses until the fair suffix, to stay small.

use quorate_checker::bounds::Bound;
use quorate_protocols::storage::gossip::{Exchange, Gossip, Message, Timer};

use crate::common::prelude::*;

#[derive(Clone, Debug, Default)]
pub(super) struct Limits {
    pub(super) arriving: Arriving,
}

/// The messages that may arrive before the fair suffix.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Arriving {
    #[default]
    Anything,
    /// Exchanges begin only with the first node.
    DigestsAtFirstNode,
    /// Exchanges begin only with a node that has a higher id.
    DigestsAtHigherNodes,
    /// No digests, and polls only from the nodes with adjacent ids. Among three nodes, the one in
    /// the middle must then pass on what the other two know.
    AdjacentPolls,
    /// No message. Such a model can have many members or many writes, which the fair suffixes then
    /// have to carry.
    Nothing,
}

pub(super) fn only(arriving: Arriving) -> impl FnOnce(&mut Limits) {
    move |limits| limits.arriving = arriving
}

impl Arriving {
    /// True if a message is lost, among nodes that begin this kind of `exchange`.
    pub(super) fn loses(
        self,
        exchange: Option<Exchange>,
        (from, to): (NodeId, NodeId),
        message: &Message,
    ) -> bool {
        match self {
            Self::Anything => false,
            Self::DigestsAtFirstNode | Self::DigestsAtHigherNodes => {
                matches!(message, Message::Digest(digest) if Some(digest.exchange) == exchange)
                    && !self.may_begin(from, to)
            }
            Self::AdjacentPolls => {
                matches!(message, Message::Digest(_) | Message::Summary(_))
                    || (from.0.abs_diff(to.0) > 1 && matches!(message, Message::Poll { .. }))
            }
            Self::Nothing => true,
        }
    }

    /// True if `from` may begin an exchange with `to`.
    fn may_begin(self, from: NodeId, to: NodeId) -> bool {
        match self {
            Self::DigestsAtFirstNode => to == NodeId(0),
            Self::DigestsAtHigherNodes => from < to,
            Self::Anything | Self::AdjacentPolls | Self::Nothing => true,
        }
    }

    /// Makes a node lose the other messages.
    pub(super) fn at(self, node: Variant<Gossip>) -> Variant<Gossip> {
        if self == Self::Anything {
            return node;
        }
        let Gossip {
            me,
            exchange,
            ref members,
            ..
        } = *node.machine();
        let peers = members.ids().iter().copied().filter(|peer| *peer != me);
        let partners = peers.filter(|peer| self.may_begin(me, *peer)).collect();
        node.within(Receiver {
            arriving: self,
            exchange,
            me,
            partners,
        })
    }
}

/// The bound of one node.
#[derive(Debug)]
struct Receiver {
    arriving: Arriving,
    exchange: Option<Exchange>,
    me: NodeId,
    /// The nodes with which this one may begin an exchange.
    partners: NodeSet,
}

impl Bound<Gossip> for Receiver {
    fn describe(&self) -> String {
        match self.arriving {
            Arriving::Nothing => "no message arrives until faults end".to_owned(),
            Arriving::AdjacentPolls => {
                "no digest arrives, and polls arrive only from nodes with adjacent ids".to_owned()
            }
            _ if self.partners.is_empty() => "no exchange begins".to_owned(),
            Arriving::Anything | Arriving::DigestsAtFirstNode | Arriving::DigestsAtHigherNodes => {
                format!("exchanges begin only with {}", self.partners)
            }
        }
    }

    fn is_beyond(&self, _: &State<Gossip>, timer: &Timer) -> bool {
        matches!(timer, Timer::Gossip(_)) && self.partners.is_empty()
    }

    fn is_lost(&self, from: NodeId, message: &Message) -> bool {
        self.arriving.loses(self.exchange, (from, self.me), message)
    }
}
