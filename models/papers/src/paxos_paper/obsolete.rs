//! The messages that can no longer have an effect, and that a model therefore drops.

use quorate_checker::calls::MachineOf;
use quorate_checker::state::{Envelope, NodeState};
use quorate_papers::paxos::{Message, Paxos, Phase};

type Process = NodeState<MachineOf<Paxos>>;

/// True if the sender of this request no longer needs a response, because it has gone on from the
/// request's phase.
pub(super) fn for_sender(sent: &Envelope<'_, Message>, sender: &Process) -> bool {
    match (
        *sent.message,
        sender.up().map(|process| &process.volatile.phase),
    ) {
        (Message::Prepare(asked), Some(Phase::Preparing { number, .. })) => asked != *number,
        (Message::Accept(asked), Some(Phase::Proposing { proposal, .. })) => asked != *proposal,
        _ => true,
    }
}

/// True if the message will never change its receiver.
pub(super) fn for_receiver(sent: &Envelope<'_, Message>, receiver: &Process) -> bool {
    let Some(stable) = receiver.durable() else {
        return false;
    };
    match (
        *sent.message,
        receiver.up().map(|process| &process.volatile.phase),
    ) {
        (Message::Prepare(number), _) => number <= stable.promised,
        (Message::Accept(proposal), _) => {
            proposal.number < stable.promised || stable.accepted == Some(proposal)
        }
        (
            Message::Promise(promised, _),
            Some(Phase::Preparing {
                number,
                promised_by,
                ..
            }),
        ) => promised != *number || promised_by.contains(sent.from),
        (
            Message::Accepted(number),
            Some(Phase::Proposing {
                proposal,
                accepted_by,
            }),
        ) => number != proposal.number || accepted_by.contains(sent.from),
        (Message::Promise(..) | Message::Accepted(_), _) => true,
    }
}
