//! Obsolete messages of Paxos Commit.
//!
//! A message that is obsolete must stay obsolete, so each rule relies on state that only grows. For
//! an acceptor, that state is its promises, and its values within one ballot. For a leader, it is
//! the answers within a ballot; a leader never returns to an earlier ballot. For a participant, it
//! is its votes and decisions.

use quorate_protocols::commit::paxos_commit::{Acceptance, Ballot, Message, Phase, Values};
use quorate_protocols::commit::two_phase_commit::{Branch, Transaction};

use super::cluster::{Member, Model};
use crate::common::prelude::*;

/// Drops each message that is obsolete both at its sender and at its receiver.
pub(super) fn dropped(model: Model) -> Model {
    model.drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
}

/// As [`dropped`], for nodes that never restart. Messages to crashed nodes are obsolete.
pub(super) fn dropped_with_the_crashed(model: Model) -> Model {
    model.drop_obsolete(obsolete_at_sender, |sent, to| {
        to.up().is_none() || obsolete_at_receiver(sent, to)
    })
}

/// As [`dropped`], for a buggy leader, which may count late acceptances.
pub(super) fn dropped_except_acceptances(model: Model) -> Model {
    model.drop_obsolete(obsolete_at_sender, |sent, to| {
        !matches!(sent.message, Message::Phase2b { .. }) && obsolete_at_receiver(sent, to)
    })
}

/// The phase of this ballot at its leader, or `None` if the ballot was preempted or is no longer
/// led.
fn phase(node: &Member, transaction: Transaction, ballot: Ballot) -> Option<&Phase> {
    let leading = node.up()?.volatile.leading.get(&transaction)?;
    let current = leading.ballot == ballot && !matches!(leading.phase, Phase::Overtaken { .. });
    current.then_some(&leading.phase)
}

/// True if the leader needs the acceptor's promise.
fn awaits_promise(phase: Option<&Phase>, acceptor: NodeId) -> bool {
    match phase {
        Some(Phase::One { answered, .. }) => !answered.contains(acceptor),
        Some(Phase::Two { .. } | Phase::Overtaken { .. }) | None => false,
    }
}

/// True if the leader does not know all values that the acceptor has accepted.
fn awaits_values(phase: Option<&Phase>, acceptor: NodeId, values: Values) -> bool {
    match phase {
        Some(Phase::Two { accepted, .. }) => {
            let known = accepted.get(&acceptor).copied().unwrap_or_default();
            known.or(values) != known
        }
        Some(Phase::One { .. } | Phase::Overtaken { .. }) | None => false,
    }
}

fn acceptance(node: &Member, transaction: Transaction) -> Acceptance {
    let known = node
        .durable()
        .and_then(|durable| durable.acceptances.get(&transaction));
    known.copied().unwrap_or_default()
}

fn branch(node: &Member, transaction: Transaction) -> Option<&Branch> {
    node.durable()?.branches.known.get(&transaction)
}

/// True if the node coordinates the transaction and does not know its outcome.
fn is_pending(node: &Member, transaction: Transaction) -> bool {
    node.up()
        .is_some_and(|state| state.volatile.pending.contains_key(&transaction))
}

/// True if a decision changes nothing at the node, now or later.
fn knows_the_outcome(
    node: &Member,
    id: NodeId,
    transaction: Transaction,
    participants: NodeSet,
) -> bool {
    let has_decided = match branch(node, transaction) {
        Some(Branch::Committed | Branch::Aborted) => true,
        Some(Branch::Prepared { .. }) => false,
        None => !participants.contains(id),
    };
    has_decided && !is_pending(node, transaction)
}

/// True if the sender does not need the message's effect.
fn obsolete_at_sender(sent: &Envelope<'_, Message>, from: &Member) -> bool {
    match sent.message {
        // The receiver may answer with the outcome.
        Message::Prepare {
            transaction,
            participants,
            ..
        } => knows_the_outcome(from, sent.from, *transaction, *participants),
        // The answer may report a higher ballot.
        Message::Phase1a {
            transaction,
            ballot,
        } => phase(from, *transaction, *ballot).is_none(),
        Message::Phase2a {
            transaction,
            ballot,
            ..
        } => *ballot == Ballot::Zero || phase(from, *transaction, *ballot).is_none(),
        Message::Phase1b { .. }
        | Message::Phase2b { .. }
        | Message::Overtaken { .. }
        | Message::Decision { .. } => true,
    }
}

/// True if the receiver ignores the message, or only answers it.
fn obsolete_at_receiver(sent: &Envelope<'_, Message>, to: &Member) -> bool {
    match sent.message {
        Message::Prepare { transaction, .. } => branch(to, *transaction).is_some(),
        Message::Phase1a {
            transaction,
            ballot,
        } => *ballot <= acceptance(to, *transaction).promised,
        Message::Phase2a {
            transaction,
            ballot,
            values,
            ..
        } => {
            let known = acceptance(to, *transaction);
            let has = known.accepted == *ballot && known.values.or(*values) == known.values;
            *ballot < known.promised || has
        }
        Message::Phase1b {
            transaction,
            ballot,
            ..
        } => !awaits_promise(phase(to, *transaction, *ballot), sent.from),
        Message::Phase2b {
            transaction,
            ballot,
            values,
        } => !awaits_values(phase(to, *transaction, *ballot), sent.from, *values),
        Message::Overtaken {
            transaction,
            ballot,
            ..
        } => phase(to, *transaction, *ballot).is_none(),
        Message::Decision {
            transaction,
            participants,
            ..
        } => knows_the_outcome(to, sent.to, *transaction, *participants),
    }
}
