//! The messages that can no longer have an effect, and that a model therefore drops.

use quorate_checker::calls::MachineOf;
use quorate_checker::state::{Envelope, NodeState};
use quorate_machine::NodeId;
use quorate_papers::strong_store::{Message, Operation, Phase, Role, Round, Store};

type Replica = NodeState<MachineOf<Store>>;

fn role_of(node: &Replica) -> Option<Role> {
    node.up().map(|state| state.volatile.role)
}

fn pending(node: &Replica, round: Round) -> Option<&Operation> {
    node.up()?.volatile.pending.get(&round)
}

fn awaits_vote(node: &Replica, of: NodeId) -> bool {
    matches!(role_of(node), Some(Role::Candidate(votes)) if !votes.contains(of))
}

/// A node's second answer may have a newer record than its first, so it matters too.
fn is_querying(node: &Replica, round: Round) -> bool {
    pending(node, round).is_some_and(|operation| operation.phase == Phase::Query)
}

fn awaits_prepared(node: &Replica, round: Round, of: NodeId) -> bool {
    pending(node, round).is_some_and(|operation| !operation.answered.contains(of))
}

/// True if the sender of this request no longer needs a response.
pub(super) fn for_sender(sent: &Envelope<'_, Message>, sender: &Replica) -> bool {
    let term = sent.message.term();
    if sender.durable().is_some_and(|disk| term < disk.term) {
        return true;
    }
    match *sent.message {
        Message::RequestVote { .. } => !awaits_vote(sender, sent.to),
        Message::Query { round, .. } => !is_querying(sender, round),
        Message::Prepare { round, .. } => !awaits_prepared(sender, round, sent.to),
        Message::Vote { .. }
        | Message::Heartbeat { .. }
        | Message::Answer { .. }
        | Message::Prepared { .. }
        | Message::Commit { .. } => true,
    }
}

/// True if the message will never change its receiver.
pub(super) fn for_receiver(sent: &Envelope<'_, Message>, receiver: &Replica) -> bool {
    let Some(disk) = receiver.durable() else {
        return false;
    };
    if sent.message.term() != disk.term {
        return sent.message.term() < disk.term;
    }
    match sent.message {
        Message::RequestVote { .. } => disk.voted_for.is_some(),
        Message::Vote { .. } => !awaits_vote(receiver, sent.from),
        Message::Heartbeat { .. } => matches!(role_of(receiver), None | Some(Role::Follower)),
        Message::Query { .. } => true,
        Message::Answer { round, .. } => !is_querying(receiver, *round),
        Message::Prepared { round, .. } => !awaits_prepared(receiver, *round, sent.from),
        Message::Prepare { key, record, .. } | Message::Commit { key, record } => {
            let own = disk.record(key);
            (record.stamp(), record.is_committed) <= (own.stamp(), own.is_committed)
        }
    }
}
