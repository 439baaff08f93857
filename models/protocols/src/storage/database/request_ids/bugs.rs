//! Seeded bugs of commands with request ids.
//!
//! A *completion record* is the stored reply to a client's latest command. It is kept in the key's
//! version, so that a retry gets the same reply and is not executed again.
//!
//! A version keeps only a few records, and older ones *expire*. In a *recall*, a coordinator asks
//! the replicas for expired records. A version's *lineage* names the latest ancestor that each
//! coordinator has made.

use quorate_protocols::storage::database::{
    Accepted, Call, Cell, Command, Database, Durable, Lineage, Message, Task, Version,
};
use quorate_protocols::storage::expired_records::{EXPIRED_MIN, Excerpt, Expired};
use quorate_protocols::values::kv::Records;

use super::Op::{BareIncrement, DeleteAsOtherClient, Get, Increment, Retry};
use super::{
    LATE_RETRY, model, old_ids, one_ballot, patient, queued, recalling, sweeping, two_ballots,
};
use crate::common::kv::without_expiry;
use crate::common::prelude::*;
use crate::common::properties::LINEARIZABLE;
use crate::storage::database::properties::{GONE_STAYS, NEW, ONCE, ONE_MOMENT};
use crate::storage::database::repair::swept;
use crate::storage::database::{KEY, obsolete};

pub(super) fn add(suite: &mut Suite) {
    of_coordinators(suite);
    of_retries(suite);
    of_recalls(suite);
}

fn of_coordinators(suite: &mut Suite) {
    suite
        .table(queued)
        .bug(
            "expired-not-kept",
            "a replica knows only the records that the key's version has",
        )
        .changes("expired_request_ids::keep_expired")
        .after_step(|node| node.state.volatile.expired = Expired::default())
        .breaks(NEW, old_ids())
        .long();
    let mut table = suite.table(model);
    table
        .bug(
            "missed-records-count-as-none",
            "a replica that has missed a version believes that it saw all records",
        )
        .changes("expired_request_ids::keep_expired")
        .after_step(|node| {
            let [old, new] = [node.before, &*node.state].map(stored_records);
            node.state
                .volatile
                .expired
                .note(KEY, &old, &new, EXPIRED_MIN);
        })
        .breaks(ONE_MOMENT, one_ballot(3, 1).client(LATE_RETRY))
        .with(|model| model.only(&[ONE_MOMENT.name]))
        .long();
    table
        .bug(
            "lineage-dropped",
            "a version does not name the ancestors that other coordinators have made",
        )
        .changes("commands::execute")
        .after_step(|node| {
            change_lineages(node, |lineage, writer| {
                lineage.made.retain(|maker, _| *maker == writer);
            });
        })
        .breaks(
            LINEARIZABLE,
            two_ballots()
                .client([BareIncrement])
                .client([BareIncrement]),
        )
        .with(|model| model.only(&[LINEARIZABLE.name]))
        .long();
    table
        .bug(
            "joins-running-ballot",
            "a read shares a ballot that has sent its proposal already",
        )
        .changes("queue::take_command")
        .on_call(|node, call| Handling::ignore_if(joins(node.state, call)))
        .breaks(
            LINEARIZABLE,
            one_ballot(3, 2).client([Get]).client([BareIncrement, Get]),
        )
        .with(|model| model.only(&[LINEARIZABLE.name]))
        .long();
}

fn of_retries(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "resumes-collected-proposal",
            "a replica forgets its promise with the tombstone, and accepts an old proposal",
        )
        .changes("acceptor::promise_ballot")
        .on_message(|node, from, message| {
            if let Message::Propose {
                operation,
                ballot,
                version: Some(version),
                ..
            } = message.clone()
                && is_superseded(&node.state.durable, &version)
            {
                if let Some(promise) = node.state.durable.promises.get_mut(&KEY.to_owned()) {
                    let version = Some(version);
                    promise.accepted = Some(Accepted { ballot, version });
                    node.out.send(from, Message::Accepted { operation, ballot });
                }
                return Handling::Ignore;
            }
            Handling::Pass
        })
        .breaks(
            GONE_STAYS,
            sweeping().client([Increment, DeleteAsOtherClient]),
        )
        // A replica breaks its promises, so a proposal is never obsolete.
        .with(|model| {
            obsolete::dropped_except(model, |message| matches!(message, Message::Propose { .. }))
        })
        .long();
    table
        .bug(
            "expired-session-accepted",
            "an expired record counts as none",
        )
        .changes("commands::execute")
        .after_step(|node| {
            change_lineages(node, |lineage, _| {
                lineage.completions = without_expiry(&lineage.completions);
            });
        })
        .breaks(
            LINEARIZABLE,
            one_ballot(2, 1)
                .client([Increment, Retry])
                .client([Increment]),
        )
        .long();
    table
        .bug(
            "collected-session-accepted",
            "records that went with a tombstone count as none",
        )
        .changes("table::Lineage::after")
        .on_message(|_, _, message| {
            if let Message::Promised { swept, .. } = message {
                *swept = None;
            }
        })
        .breaks(
            LINEARIZABLE,
            sweeping().client([Increment, DeleteAsOtherClient, Retry, Get]),
        )
        .long();
}

fn of_recalls(suite: &mut Suite) {
    let mut table = suite.table(patient);
    table
        .bug(
            "nothing-recalled",
            "a coordinator that is no replica learns nothing of expired records",
        )
        .changes("expired_request_ids::on_recall")
        .after_step(|node| change_excerpts(node, |excerpt| *excerpt = Excerpt::default()))
        .breaks(NEW, recalling())
        .long();
    table
        .bug(
            "excerpt-hides-gap",
            "a restarted replica reports that it remembers all commands",
        )
        .changes("super::expired_records::excerpt")
        .after_step(|node| change_excerpts(node, |excerpt| excerpt.after = 0))
        .breaks(ONCE, recalling())
        .with(|model| model.only(&[ONCE.name]))
        .long();
}

/// Changes each answer to a recall that the node sends.
fn change_excerpts(node: &mut After<'_, Database>, change: fn(&mut Excerpt)) {
    for output in node.outputs.iter_mut() {
        if let Output::Send { message, .. } = output
            && let Message::Recalled { excerpt, .. } = message
        {
            change(excerpt);
        }
    }
}

/// Changes the lineage of each version that the node stores or sends. `change` gets its writer too.
fn change_lineages(node: &mut After<'_, Database>, change: fn(&mut Lineage, NodeId)) {
    let change = |version: &mut Version| {
        if let Some(lineage) = &mut version.lineage {
            change(lineage, version.stamp.writer);
        }
    };
    if let Some(Cell::Last(version)) = node.state.durable.table.cells.get_mut(&KEY.to_owned()) {
        change(version);
    }
    for output in node.outputs.iter_mut() {
        if let Output::Send { message, .. } = output
            && let Message::Commit { version, .. }
            | Message::Propose {
                version: Some(version),
                ..
            }
            | Message::Promised {
                version: Some(version),
                ..
            } = message
        {
            change(version);
        }
    }
}

/// Adds a read to a running read that has its reply already. Returns false if there is none, or if
/// the request is no read.
fn joins(state: &mut State<Database>, call: &Call) -> bool {
    let pending = &mut state.volatile.pending;
    let first = pending.keys().next().copied();
    if let Call::Transact {
        call_id, operation, ..
    } = call
        && operation.is_read()
        && let Some(number) = first
        && let Some(Task::Transact(running)) =
            pending.get_mut(&number).map(|pending| &mut pending.task)
        && running
            .commands
            .iter()
            .all(|command| command.operation == *operation)
        && let Some(replies) = &mut running.replies
    {
        replies.extend(replies.last().cloned());
        running.commands.push(Command {
            call_id: *call_id,
            request_id: None,
            operation: operation.clone(),
        });
        return true;
    }
    false
}

/// True if a tombstone that this disk has collected may have superseded the version.
fn is_superseded(durable: &Durable, version: &Version) -> bool {
    version.value.is_some() && Some(version.stamp) < swept(durable)
}

/// The completion records of the key at this replica.
fn stored_records(state: &State<Database>) -> Records<u64> {
    let cell = state.durable.table.cell(KEY);
    let records = cell.version().and_then(Version::completions);
    records.cloned().unwrap_or_default()
}
