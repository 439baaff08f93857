//! Decides which messages of gossip are *obsolete*: they can never again make a difference to their
//! sender or their receiver. The checker drops such messages, which reduces the number of states.
//!
//! The rules rely on monotonicity: the set of writes that a node has seen only grows. Without
//! crashes, so does what it has learned from *sweeps*, in which each neighbour in a tree reports
//! which writes the members on its side of the tree have seen.

use quorate_protocols::storage::gossip::{Digest, Exchange, Gossip, Message, Side};

use super::Model;
use super::limits::Arriving;
use crate::common::prelude::*;

type GossipNode = NodeState<Variant<Gossip>>;

/// Drops the messages that are obsolete for the correct machine, and those that will not arrive.
pub(super) fn dropped(model: Model, arriving: Arriving) -> Model {
    let gossip = model.machines().next().expect("a node").machine().clone();
    let (exchange, crashes) = (gossip.exchange, model.faults.crashes);
    let is_lost = move |sent: &Envelope<'_, Message>| {
        arriving.loses(exchange, (sent.from, sent.to), sent.message)
    };
    match arriving {
        Arriving::Nothing => model,
        Arriving::AdjacentPolls => model.drop_obsolete(|_, _| true, move |sent, _| is_lost(sent)),
        Arriving::Anything | Arriving::DigestsAtFirstNode | Arriving::DigestsAtHigherNodes => model
            .drop_obsolete(obsolete_at_sender, move |sent, to| {
                is_lost(sent) || obsolete_at_receiver(sent, to, &gossip, crashes)
            }),
    }
}

fn seen(node: &GossipNode, origin: NodeId) -> u64 {
    node.durable().map_or(0, |durable| durable.seen.get(origin))
}

/// True if the node will never fetch anything because of this digest.
fn offers_nothing(digest: &Digest, to: &GossipNode) -> bool {
    digest
        .seen
        .iter()
        .all(|(writer, time)| time <= seen(to, writer))
        && digest
            .strays
            .keys()
            .all(|writer| digest.seen.get(*writer) < seen(to, *writer))
}

/// True if `node` no longer needs an answer to the sweep request in which it told `neighbour` that
/// it knew the report `known`. The node has received another report since.
fn is_answered(node: &GossipNode, neighbour: NodeId, known: Side) -> bool {
    let sweep = node.up().map(|state| &state.volatile.sweep);
    sweep.is_some_and(|sweep| {
        sweep.side(neighbour) != known || sweep.pending.contains_key(&neighbour)
    })
}

/// True if the sender would ignore any answer to the message, or expects none.
fn obsolete_at_sender(sent: &Envelope<'_, Message>, from: &GossipNode) -> bool {
    match sent.message {
        Message::Fetch { after, .. } => after.counter < seen(from, after.node),
        Message::Sweep { known, .. } => is_answered(from, sent.to, *known),
        Message::Push(_)
        | Message::Ack(_)
        | Message::Summary(_)
        | Message::Digest(_)
        | Message::Delta(..)
        | Message::Report { .. }
        | Message::Poll { .. }
        | Message::Tally { .. } => true,
    }
}

/// True if the receiver learns nothing from the message. Any answer that it sends either matters to
/// no node, or is covered by `obsolete_at_sender`.
fn obsolete_at_receiver(
    sent: &Envelope<'_, Message>,
    to: &GossipNode,
    gossip: &Gossip,
    crashes: u32,
) -> bool {
    match sent.message {
        Message::Push(update) => {
            update.upto <= seen(to, update.origin)
                && gossip
                    .members
                    .children(gossip.radix, update.origin, sent.to)
                    .is_empty()
        }
        Message::Digest(digest) => digest.exchange == Exchange::Push && offers_nothing(digest, to),
        Message::Fetch { .. } => true,
        Message::Delta(update, _) => update.after < seen(to, update.origin),
        Message::Sweep { wanted, .. } => {
            crashes == 0
                && to
                    .up()
                    .is_some_and(|node| *wanted <= node.volatile.sweep.wanted)
        }
        Message::Report { known, .. } => crashes == 0 && is_answered(to, sent.from, *known),
        Message::Ack(_) | Message::Summary(_) | Message::Poll { .. } | Message::Tally { .. } => {
            false
        }
    }
}
