//! The seeded bugs of transactions.

use quorate_protocols::storage::database::{Database, Event, Message, Pending, Phase, Task, Timer};

use super::{get, model, set_if_absent, setter};
use crate::common::prelude::*;
use crate::common::properties::LINEARIZABLE;
use crate::storage::database::properties::SETTLED;
use crate::storage::database::{KEY, obsolete};

pub(super) fn add(suite: &mut Suite) {
    let mut table = suite.table(model);
    let reader = || setter(3).client([get(), get()]);
    let setters = || setter(3).client([set_if_absent("B")]);
    table
        .bug(
            "serial-read-does-not-finish",
            "a read by a transaction does not finish an accepted proposal that it finds",
        )
        .changes("transaction::end_prepare")
        .on_message(|node, _, message| {
            if let Message::Promised {
                operation,
                accepted,
                ..
            } = message
                && let Some(pending) = node.state.volatile.pending.get(&operation.number)
                && let Task::Transact(transaction) = &pending.task
                && transaction
                    .commands
                    .iter()
                    .all(|command| command.operation.is_read())
            {
                *accepted = None;
            }
        })
        .breaks(LINEARIZABLE, setter(3).client([get(), set_if_absent("B")]))
        .long();
    table
        .bug(
            "no-op-skips-propose",
            "a transaction that changes nothing returns without a propose phase",
        )
        .changes("transaction::propose_result")
        .after_step(answer_without_proposal)
        .breaks(SETTLED, reader());
    table
        .bug(
            "commit-forgets-ballot",
            "a replica that stores a chosen version forgets the ballot in which it accepted it",
        )
        .changes("acceptor::settle")
        .after_step(|node| {
            if let Some(promise) = node.state.durable.promises.get_mut(&KEY.to_owned()) {
                promise
                    .accepted
                    .take_if(|accepted| accepted.version.is_none());
            }
        })
        .breaks(SETTLED, reader())
        .long();
    table
        .bug(
            "ignores-accepted-value",
            "a coordinator proposes its own change, whatever was accepted before",
        )
        .changes("transaction::end_prepare")
        .on_message(|_, _, message| {
            if let Message::Promised { accepted, .. } = message {
                *accepted = None;
            }
        })
        .breaks(LINEARIZABLE, setters())
        .long();
    table
        .bug(
            "accepts-lower-ballot",
            "a replica accepts a ballot that is older than the one it has promised",
        )
        .changes("acceptor::on_propose")
        .on_message(|node, _, message| {
            if let Message::Propose { key, ballot, .. } = message
                && let Some(promise) = node.state.durable.promises.get_mut(key)
            {
                promise.promised = promise.promised.min(*ballot);
            }
        })
        .breaks(LINEARIZABLE, setters())
        // A replica breaks its promises, so a ballot is never obsolete.
        .with(|model| {
            obsolete::dropped_except(model, |message| {
                matches!(message, Message::Prepare { .. } | Message::Propose { .. })
            })
        })
        .long();
}

/// If a transaction is about to propose no change, ends it at once and answers its client request.
fn answer_without_proposal(node: &mut After<'_, Database>) {
    let changes_nothing = |(number, pending): (&u64, &Pending)| {
        let Task::Transact(transaction) = &pending.task else {
            return None;
        };
        let is_idle = matches!(transaction.phase, Phase::Propose { .. })
            && transaction
                .proposed
                .iter()
                .all(|own| own.stamp != transaction.ballot);
        let call_id = transaction.commands.first().filter(|_| is_idle)?.call_id;
        let reply = transaction.replies.as_ref()?.first()?.clone();
        Some((*number, Event::Replied { call_id, reply }))
    };
    let found = node.state.volatile.pending.iter().find_map(changes_nothing);
    if let Some((number, answer)) = found {
        node.state.volatile.pending.remove(&number);
        node.state.durable.promises = node.before.durable.promises.clone();
        *node.outputs = vec![
            Output::CancelTimer(Timer::Retry(number)),
            Output::Event(answer),
        ];
    }
}
