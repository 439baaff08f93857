//! Calls of clients. [`numbered`] gives them their ids and clock readings.

use quorate_storage::database::{self, Attempt, CompareAndSet, Key, Level, Token, Value};
use quorate_storage::rebalance::{Call, Proposal};
use quorate_values::kv::{Operation, RequestId};

use crate::prelude::*;

pub(super) fn batch(writes: Vec<(Key, Value)>, level: Level) -> Call {
    Call::Database(database::Call::Write {
        call_id: 0,
        now: 0,
        writes,
        level,
        token: Token::default(),
    })
}

/// A batch of the given number of short keys.
pub(super) fn batch_of(keys: usize, level: Level) -> Call {
    let write = |number| (format!("b{number}"), Some("v".into()));
    batch((0..keys).map(write).collect(), level)
}

pub(super) fn write(key: &str, value: &str, level: Level) -> Call {
    batch(vec![(key.into(), Some(value.into()))], level)
}

pub(super) fn delete(key: &str, level: Level) -> Call {
    batch(vec![(key.into(), None)], level)
}

/// A read at QUORUM.
pub(super) fn read(key: &str) -> Call {
    read_in_session(key, Token::default())
}

pub(super) fn read_in_session(key: &str, token: Token) -> Call {
    Call::Database(database::Call::Read {
        call_id: 0,
        key: key.into(),
        level: Level::Quorum,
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

/// A command with a fresh request id.
pub(super) fn command(operation: Operation) -> Call {
    Call::Database(database::Call::Command {
        call_id: 0,
        now: 0,
        request_id: RequestId::new(0, 0),
        attempt: Attempt::First,
        operation,
    })
}

pub(super) fn change(proposal: Proposal) -> Call {
    Call::Change {
        call_id: 0,
        proposal,
    }
}

/// Sets the clock reading of a write.
pub(super) fn at_time(time: u64, mut call: Call) -> Call {
    if let Call::Database(database::Call::Write { now, .. }) = &mut call {
        *now = time;
    }
    call
}

/// Gives the call the id `id`. Its clock reading becomes ten times the id, unless [`at_time`] has
/// set one.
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
            if *now == 0 {
                *now = 10 * id;
            }
        }
        Call::Database(database::Call::Suspect { .. }) => {}
    }
    if let Call::Database(database::Call::Command { request_id, .. }) = &mut call {
        request_id.serial = id;
    }
    call
}

/// The keys that a call reads or writes.
pub(super) fn keys(call: &database::Call) -> Vec<&Key> {
    match call {
        database::Call::Write { writes, .. } => writes.iter().map(|(key, _)| key).collect(),
        database::Call::Read { key, .. } | database::Call::Transact { key, .. } => vec![key],
        database::Call::Command { operation, .. } => vec![operation.key()],
        database::Call::Suspect { .. } => Vec::new(),
    }
}
