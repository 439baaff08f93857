//! Client requests. [`numbered`] gives them their ids and clock readings.

use quorate_protocols::storage::database::{self, Level};
use quorate_protocols::storage::rebalance::{Call, Proposal};
use quorate_protocols::values::clock::Vector;
use quorate_protocols::values::kv::{Operation, RequestId};

use crate::common::prelude::*;

/// A plain write, or a delete if `value` is `None`.
pub(super) fn write(key: &str, value: Option<&str>, level: Level) -> Call {
    Call::Database(database::Call::Write {
        call_id: 0,
        now: 0,
        writes: vec![(key.into(), value.map(String::from))],
        level,
        context: Vector::new(),
    })
}

pub(super) fn read(key: &str, level: Level) -> Call {
    Call::Database(database::Call::Read {
        call_id: 0,
        key: key.into(),
        level,
    })
}

/// A command without a request id.
pub(super) fn command(operation: Operation) -> Call {
    Call::Database(database::Call::Transact {
        call_id: 0,
        now: 0,
        request_id: None,
        operation,
    })
}

pub(super) fn serial_read(key: &str) -> Call {
    command(Operation::Get { key: key.into() })
}

pub(super) fn compare_and_set(key: &str, expected: Option<&str>, new: &str) -> Call {
    command(Operation::CompareAndSwap {
        key: key.into(),
        expected: expected.map(String::from),
        new: new.into(),
    })
}

pub(super) fn delete(key: &str) -> Call {
    command(Operation::Delete { key: key.into() })
}

pub(super) fn increment(key: &str) -> Call {
    let key = key.into();
    command(Operation::Increment { key, by: 1 })
}

/// A command under a new request id, and its retry. They must stand next to each other in a script.
pub(super) fn retried(command: &Call) -> [Call; 2] {
    [0, 1].map(|attempt| {
        let mut call = command.clone();
        if let Call::Database(database::Call::Transact { request_id, .. }) = &mut call {
            // Until the client request has its id, the serial number counts the earlier attempts.
            *request_id = Some(RequestId::new(0, attempt));
        }
        call
    })
}

pub(super) fn change(proposal: Proposal) -> Call {
    Call::Change {
        call_id: 0,
        proposal,
    }
}

/// Gives the client request the id `id`, and a clock reading of ten times the id.
pub(super) fn numbered(id: CallId, mut call: Call) -> Call {
    match &mut call {
        Call::Change { call_id, .. } | Call::Database(database::Call::Read { call_id, .. }) => {
            *call_id = id;
        }
        Call::Database(
            database::Call::Write { call_id, now, .. }
            | database::Call::Transact { call_id, now, .. },
        ) => {
            *call_id = id;
            *now = 10 * id;
        }
        Call::Database(database::Call::Suspect { .. }) => {}
    }
    if let Call::Database(database::Call::Transact {
        request_id: Some(request_id),
        ..
    }) = &mut call
    {
        request_id.serial = id - request_id.serial;
        request_id.since = super::deployment::stamp(10 * request_id.serial - 1).moment();
    }
    call
}
