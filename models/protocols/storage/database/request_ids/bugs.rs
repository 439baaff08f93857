//! Seeded bugs of commands with request ids.
//!
//! A *completion record* is the stored reply to a client's latest command. It is kept in the key's
//! version, so that a retry gets the same reply and is not executed again.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "each seeded bug changes one thing and leaves the rest alone"
)]

use quorate_storage::database::{
    Accepted, Attempt, Call, Cell, Database, Message, Task, Timer, Version,
};
use quorate_storage::expired::{EXPIRED_MIN, Excerpt, Expired};
use quorate_values::clock::HybridTime;
use quorate_values::kv::Records;

use super::super::KEY;
use super::{ALMOST_FULL, is_superseded};
use crate::prelude::*;

/// A seeded bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    /// When the counter of the hybrid logical clock reaches its maximum, all later stamps have the
    /// same moment.
    CounterSaturates,
    /// A replica that has collected a tombstone accepts a proposal that the tombstone superseded.
    ResumesCollectedProposal,
    /// A plain write discards the completion records without marking them as expired.
    PlainWriteHidesExpiry,
    /// A command whose record has expired is treated as new.
    ExpiredSessionAccepted,
    /// A command whose record was collected with a tombstone is treated as new.
    CollectedSessionAccepted,
    /// A command that is declared a first attempt is treated as a possible retry. The coordinator
    /// has no expired records, like one that is no replica of the key.
    FreshIdTakenForRetry,
    /// A replica does not keep the records that it sees expire.
    ExpiredNotKept,
    /// A replica takes the records that it has seen expire for all that have expired.
    MissedRecordsCountAsNone,
    /// The replicas' answers to a recall are empty.
    NothingRecalled,
    /// A replica's answer to a recall claims to reach back to the first command.
    ExcerptHidesGap,
    /// A coordinator keeps a ballot that is older than the version it finds.
    OldBallot,
    /// A preempted command is treated as if it had never been proposed.
    FreshAfterProposal,
}

impl Modification<Database> for Bug {
    fn modify_input(
        &self,
        _: &Database,
        state: &mut State<Database>,
        input: Input<Database>,
        out: &mut Outbox<Database>,
    ) -> Option<Input<Database>> {
        match input {
            Input::Call(mut call) => {
                if let (Self::FreshIdTakenForRetry, Call::Command { attempt, .. }) =
                    (self, &mut call)
                {
                    *attempt = Attempt::Retry;
                }
                Some(Input::Call(call))
            }
            Input::Message { from, message } => self.modify_message(state, from, message, out),
            Input::Timer(timer) => {
                self.modify_preempted(state, &timer);
                Some(Input::Timer(timer))
            }
        }
    }

    fn modify_output(
        &self,
        _: &Database,
        before: &State<Database>,
        state: &mut State<Database>,
        mut outputs: Vec<Output<Database>>,
    ) -> Vec<Output<Database>> {
        if matches!(self, Self::FreshIdTakenForRetry | Self::ExpiredNotKept) {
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
            (
                Self::OldBallot,
                Message::Promised {
                    ballot,
                    version: Some(version),
                    ..
                },
            ) if *ballot < version.stamp => version.stamp.time = HybridTime::default(),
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

    /// Changes a preempted transaction before it tries another ballot.
    fn modify_preempted(self, state: &mut State<Database>, timer: &Timer) {
        if let Timer::Retry(number) = timer
            && let Some(pending) = state.volatile.pending.get_mut(number)
            && let Task::Transact(transaction) = &mut pending.task
            && transaction.is_preempted
            && self == Self::FreshAfterProposal
        {
            transaction.proposed.clear();
        }
    }

    /// The version with its completion records changed, or `None` if this bug leaves them alone.
    fn modify_version(self, version: &Version) -> Option<Version> {
        let records = match (self, version.completions.as_deref()) {
            (Self::PlainWriteHidesExpiry, None) => Records::default(),
            // A plain write makes the records forget its own moment, and so every later command.
            (Self::CounterSaturates, None) if version.stamp.time > ALMOST_FULL => {
                let mut records = Records::default();
                records.forget(u64::MAX);
                records
            }
            (Self::ExpiredSessionAccepted, Some(records)) if records.forgotten() > 0 => {
                crate::kv::without_expiry(records)
            }
            _ => return None,
        };
        Some(Version {
            completions: Some(Box::new(records)),
            ..version.clone()
        })
    }
}

/// The completion records of the key at this replica.
fn stored_records(state: &State<Database>) -> Records<u64> {
    let cell = state.durable.table.cell(KEY);
    let records = cell.version().and_then(|it| it.completions.as_deref());
    records.cloned().unwrap_or_default()
}
