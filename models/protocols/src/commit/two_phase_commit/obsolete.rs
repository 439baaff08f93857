//! Obsolete messages of two-phase commit.

use quorate_protocols::commit::two_phase_commit::{
    Branch, Commit, Message, Outcome, Transaction, Vote,
};

use super::properties::Model;
use crate::common::prelude::*;

type Member = NodeState<Variant<Commit>>;

/// Drops each message that is obsolete both at its sender and at its receiver.
pub(super) fn dropped(model: Model) -> Model {
    model.drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
}

fn is_voting(node: &Member, transaction: Transaction) -> bool {
    node.up()
        .is_some_and(|state| state.volatile.voting.contains_key(&transaction))
}

/// True if the vote would change something at the coordinator. A no vote matters even after a yes
/// vote of the same participant, which may have learned since that another participant voted no.
fn awaits(node: &Member, transaction: Transaction, voter: NodeId, vote: Vote) -> bool {
    let voting = node
        .up()
        .and_then(|state| state.volatile.voting.get(&transaction));
    voting.is_some_and(|voting| vote == Vote::No || !voting.yes.contains(voter))
}

/// True if the coordinator still has the transaction's commit record. The coordinator forgets the
/// acknowledgements in a crash, so no acknowledgement is obsolete until the last one has arrived
/// and the record is deleted.
fn has_record(node: &Member, transaction: Transaction) -> bool {
    node.durable()
        .is_some_and(|durable| durable.commits.contains_key(&transaction))
}

fn branch(node: &Member, transaction: Transaction) -> Option<&Branch> {
    node.durable()?.branches.known.get(&transaction)
}

fn is_in_doubt(node: &Member, transaction: Transaction) -> bool {
    matches!(branch(node, transaction), Some(Branch::Prepared { .. }))
}

/// True if the sender does not need the message's effect.
fn obsolete_at_sender(sent: &Envelope<'_, Message>, from: &Member) -> bool {
    match sent.message {
        Message::Prepare { transaction, .. } => !is_voting(from, *transaction),
        Message::Decision {
            transaction,
            outcome: Outcome::Commit,
        } if sent.from == transaction.coordinator => !has_record(from, *transaction),
        Message::Inquire { transaction } => !is_in_doubt(from, *transaction),
        Message::Decision { .. } | Message::Vote { .. } | Message::Acknowledge { .. } => true,
    }
}

/// True if the receiver ignores the message, or only answers it.
fn obsolete_at_receiver(sent: &Envelope<'_, Message>, to: &Member) -> bool {
    match sent.message {
        Message::Prepare { transaction, .. } => branch(to, *transaction).is_some(),
        Message::Decision { transaction, .. } => {
            branch(to, *transaction).is_some() && !is_in_doubt(to, *transaction)
        }
        // An inquiry makes a participant that has not voted vote no, so it matters to such a
        // participant.
        Message::Inquire { transaction } => {
            sent.to == transaction.coordinator || branch(to, *transaction).is_some()
        }
        Message::Vote { transaction, vote } => !awaits(to, *transaction, sent.from, *vote),
        Message::Acknowledge { transaction } => !has_record(to, *transaction),
    }
}
