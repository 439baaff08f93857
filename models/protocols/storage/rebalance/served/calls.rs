//! Calls of clients. [`numbered`] gives them their ids and clock readings.

use quorate_storage::database::{self, Attempt, CompareAndSet, Level, Token};
use quorate_storage::rebalance::{Call, Proposal};
use quorate_values::kv::{Operation, RequestId};

use crate::prelude::*;

/// A plain write, or a delete if `value` is `None`.
pub(super) fn write(key: &str, value: Option<&str>, level: Level) -> Call {
    Call::Database(database::Call::Write {
        call_id: 0,
        now: 0,
        writes: vec![(key.into(), value.map(String::from))],
        level,
        token: Token::default(),
    })
}

pub(super) fn read(key: &str, level: Level) -> Call {
    read_in_session(key, level, Token::default())
}

pub(super) fn read_in_session(key: &str, level: Level, token: Token) -> Call {
    Call::Database(database::Call::Read {
        call_id: 0,
        key: key.into(),
        level,
        token,
    })
}

fn transact(key: &str, change: Option<CompareAndSet>) -> Call {
    Call::Database(database::Call::Transact {
        call_id: 0,
        now: 0,
        key: key.into(),
        change,
    })
}

pub(super) fn serial_read(key: &str) -> Call {
    transact(key, None)
}

pub(super) fn compare_and_set(key: &str, expected: Option<&str>, new: Option<&str>) -> Call {
    let change = CompareAndSet {
        expected: expected.map(String::from),
        new: new.map(String::from),
    };
    transact(key, Some(change))
}

/// A command with a fresh request id, or with that of the call before it if it is a retry.
pub(super) fn command(operation: Operation, attempt: Attempt) -> Call {
    Call::Database(database::Call::Command {
        call_id: 0,
        now: 0,
        request_id: RequestId::new(0, 0),
        attempt,
        operation,
    })
}

pub(super) fn increment(key: &str, attempt: Attempt) -> Call {
    let key = key.into();
    command(Operation::Increment { key, by: 1 }, attempt)
}

pub(super) fn change(proposal: Proposal) -> Call {
    Call::Change {
        call_id: 0,
        proposal,
    }
}

/// Gives the call the id `id`, and a clock reading of ten times the id.
pub(super) fn numbered(id: CallId, mut call: Call) -> Call {
    match &mut call {
        Call::Change { call_id, .. } | Call::Database(database::Call::Read { call_id, .. }) => {
            *call_id = id;
        }
        Call::Database(
            database::Call::Write { call_id, now, .. }
            | database::Call::Transact { call_id, now, .. }
            | database::Call::Command { call_id, now, .. },
        ) => {
            *call_id = id;
            *now = 10 * id;
        }
        Call::Database(database::Call::Suspect { .. }) => {}
    }
    if let Call::Database(database::Call::Command {
        request_id,
        attempt,
        ..
    }) = &mut call
    {
        request_id.serial = match attempt {
            Attempt::First => id,
            Attempt::Retry => id - 1,
        };
        request_id.since = super::deployment::stamp(10 * request_id.serial - 1).moment();
    }
    call
}
