//! The messages that can no longer have an effect, and that a model therefore drops.

use quorate_checker::calls::MachineOf;
use quorate_checker::state::{Envelope, NodeState};
use quorate_machine::NodeId;
use quorate_papers::cap_store::{Cap, Message, Operation, Phase};

type Replica = NodeState<MachineOf<Cap>>;

fn pending(node: &Replica, number: u64) -> Option<&Operation> {
    node.up()?.volatile.pending.get(&number)
}

fn awaits_answer(node: &Replica, number: u64, of: NodeId) -> bool {
    let phase = pending(node, number).map(|operation| operation.phase);
    matches!(phase, Some(Phase::Query(answered)) if !answered.contains(of))
}

fn awaits_stored(node: &Replica, number: u64, of: NodeId) -> bool {
    pending(node, number).is_some_and(|operation| !operation.holders.contains(of))
}

/// True if the sender of this request no longer needs a response.
pub(super) fn for_sender(sent: &Envelope<'_, Message>, sender: &Replica) -> bool {
    match *sent.message {
        Message::Query { operation, .. } => !awaits_answer(sender, operation, sent.to),
        Message::Store { operation, .. } => !awaits_stored(sender, operation, sent.to),
        Message::Answer { .. } | Message::Stored { .. } | Message::Spread { .. } => true,
    }
}

/// True if the message will never change its receiver.
pub(super) fn for_receiver(sent: &Envelope<'_, Message>, receiver: &Replica) -> bool {
    match sent.message {
        Message::Query { .. } => true,
        Message::Answer { operation, .. } => !awaits_answer(receiver, *operation, sent.from),
        Message::Stored { operation } => !awaits_stored(receiver, *operation, sent.from),
        Message::Store { key, record, .. } | Message::Spread { key, record } => receiver
            .durable()
            .is_some_and(|disk| record.version() <= disk.record(key).version()),
    }
}
