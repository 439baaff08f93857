//! Seeded bugs of commands with request ids.
//!
//! A *completion record* is the stored reply to a client's latest command. It is kept in the key's
//! version, so that a retry gets the same reply and is not executed again.
//!
//! A version keeps only a few records, and older ones *expire*. In a *recall*, a coordinator asks
//! the replicas for expired records. A version's *lineage* names the latest ancestor that each
//! coordinator has made.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "each seeded bug changes one thing and leaves the rest alone"
)]

use quorate_protocols::storage::database::{
    Accepted, Call, Cell, Command, Database, Message, Task, Version,
};
use quorate_protocols::storage::expired_records::{EXPIRED_MIN, Excerpt, Expired};
use quorate_protocols::values::kv::Records;

use super::super::KEY;
use super::is_superseded;
use crate::common::prelude::*;

/// A seeded bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    /// A replica that has collected a tombstone accepts a proposal that the tombstone superseded.
    ResumesCollectedProposal,
    /// A command whose record has expired is treated as new.
    ExpiredSessionAccepted,
    /// A command whose record was collected with a tombstone is treated as new.
    CollectedSessionAccepted,
    /// A replica does not keep the records that it sees expire.
    ExpiredNotKept,
    /// A replica assumes that it has seen every record that has expired.
    MissedRecordsCountAsNone,
    /// The replicas' answers to a recall are empty.
    NothingRecalled,
    /// A replica's answer to a recall claims to reach back to the first command.
    ExcerptHidesGap,
    /// The lineage of a version names only that version itself.
    LineageDropped,
    /// A read joins another read whose ballot has proposed already, and gets its reply.
    JoinsRunningBallot,
}

impl Mutation<Database> for Bug {
    fn modify_input(
        &self,
        _: &Database,
        state: &mut State<Database>,
        input: Input<Database>,
        out: &mut Outbox<Database>,
    ) -> Option<Input<Database>> {
        match input {
            Input::Call(call) if *self == Self::JoinsRunningBallot && joins(state, &call) => None,
            Input::Message { from, message } => self.modify_message(state, from, message, out),
            input => Some(input),
        }
    }

    fn modify_output(
        &self,
        _: &Database,
        before: &State<Database>,
        state: &mut State<Database>,
        mut outputs: Vec<Output<Database>>,
    ) -> Vec<Output<Database>> {
        if *self == Self::ExpiredNotKept {
            state.volatile.expired = Expired::default();
        }
        if *self == Self::MissedRecordsCountAsNone {
            let [old, new] = [before, &*state].map(stored_records);
            state.volatile.expired.note(KEY, &old, &new, EXPIRED_MIN);
        }
        for output in &mut outputs {
            if let Output::Send { message, .. } = output
                && let Message::Recalled { excerpt, .. } = message
            {
                match self {
                    Self::NothingRecalled => *excerpt = Excerpt::default(),
                    Self::ExcerptHidesGap => excerpt.after = 0,
                    _ => {}
                }
            }
        }
        if let Cell::Last(version) = state.durable.table.cell(KEY)
            && let Some(modified) = self.modify_version(&version)
        {
            let cell = Cell::Last(modified);
            state.durable.table.cells.insert(KEY.to_owned(), cell);
        }
        for output in &mut outputs {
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
                && let Some(modified) = self.modify_version(version)
            {
                *version = modified;
            }
        }
        outputs
    }
}

impl Bug {
    fn modify_message(
        self,
        state: &mut State<Database>,
        from: NodeId,
        mut message: Message,
        out: &mut Outbox<Database>,
    ) -> Option<Input<Database>> {
        match (self, &mut message) {
            (Self::CollectedSessionAccepted, Message::Promised { swept, .. }) => {
                *swept = None;
            }
            (
                Self::ResumesCollectedProposal,
                Message::Propose {
                    operation,
                    ballot,
                    version: Some(version),
                    ..
                },
            ) if is_superseded(&state.durable, version) => {
                let operation = *operation;
                let ballot = *ballot;
                let promise = state.durable.promises.get_mut(&KEY.to_owned());
                if let Some(promise) = promise {
                    promise.accepted = Some(Accepted {
                        ballot,
                        version: Some(version.clone()),
                    });
                    out.send(from, Message::Accepted { operation, ballot });
                }
                return None;
            }
            _ => {}
        }
        Some(Input::Message { from, message })
    }

    /// The version with its lineage changed, or `None` if this bug leaves that alone.
    fn modify_version(self, version: &Version) -> Option<Version> {
        let mut modified = version.clone();
        let lineage = modified.lineage.as_deref_mut()?;
        match self {
            Self::ExpiredSessionAccepted => {
                lineage.completions = crate::common::kv::without_expiry(&lineage.completions);
            }
            Self::LineageDropped => lineage.made.retain(|node, _| *node == version.stamp.writer),
            _ => return None,
        }
        Some(modified)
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

/// The completion records of the key at this replica.
fn stored_records(state: &State<Database>) -> Records<u64> {
    let cell = state.durable.table.cell(KEY);
    let records = cell.version().and_then(Version::completions);
    records.cloned().unwrap_or_default()
}
