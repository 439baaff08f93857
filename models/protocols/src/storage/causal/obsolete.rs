//! Obsolete messages of the causal store.

use quorate_protocols::storage::causal;
use quorate_protocols::values::clock::Vector;

use super::Model;
use super::member::{Member, Message};
use crate::common::prelude::*;

/// Drops the messages that are obsolete for the correct machine.
pub(super) fn dropped(model: Model) -> Model {
    model.drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
}

/// True if the sender does not need the message to arrive. For an update, that is so once the
/// sender knows that the receiver has every update that its stamp covers. This remains true,
/// because disks keep what they acknowledge. A client's session token is never obsolete, because
/// the client's next request may need it at any time.
fn obsolete_at_sender(sent: &Envelope<'_, Message>, from: &NodeState<Member>) -> bool {
    match sent.message {
        Message::Store(causal::Message::Update(update)) => {
            knows(from, sent.to, &update.version.stamp)
        }
        Message::Store(causal::Message::Acknowledge(_) | causal::Message::Relay { .. }) => true,
        Message::Store(causal::Message::Inquire { .. }) | Message::Token(..) => false,
    }
}

/// True if the message tells the receiver nothing new: it has the update, if the message carries
/// one, and already knows of all the deliveries that the message reports.
fn obsolete_at_receiver(sent: &Envelope<'_, Message>, to: &NodeState<Member>) -> bool {
    match sent.message {
        Message::Store(causal::Message::Update(update)) => {
            let version = &update.version;
            to.durable()
                .is_some_and(|durable| durable.clock.covers(version.dot()))
                && knows(to, sent.from, &version.stamp)
        }
        Message::Store(causal::Message::Acknowledge(clock)) => knows(to, sent.from, clock),
        Message::Store(causal::Message::Relay { member, delivered }) => {
            knows(to, *member, delivered)
        }
        Message::Store(causal::Message::Inquire { .. }) | Message::Token(..) => false,
    }
}

fn knows(node: &NodeState<Member>, member: NodeId, clock: &Vector) -> bool {
    let known = node
        .durable()
        .and_then(|durable| durable.known.get(&member));
    known.is_some_and(|known| known.dominates(clock))
}
