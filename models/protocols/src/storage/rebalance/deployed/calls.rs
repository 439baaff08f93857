//! The operations in the scripts of clients.

use quorate_protocols::storage::database::{self, Level};
use quorate_protocols::storage::rebalance::client::Request;
use quorate_protocols::storage::rebalance::{Call, Rebalance};
use quorate_protocols::values::kv::{Operation, RequestId};

use super::deployment::stamp;
use crate::common::prelude::*;
use crate::storage::rebalance::{self, call_at};

/// A request of the protocol's own client, or a command that this client cannot make.
#[derive(Clone)]
pub(super) enum Op {
    Request(Request),
    /// A command without a request id.
    Bare(Operation),
    /// A command under a new request id.
    WithId(Operation),
    /// The command before this one, again under its request id.
    Retry(Operation),
}

/// The largest keys and values repeat one letter, and are printed as that letter and an ellipsis.
impl fmt::Debug for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self {
            Self::Request(request) => format!("{request:?}"),
            Self::Bare(operation) | Self::WithId(operation) => format!("{operation:?}"),
            Self::Retry(_) => "Retry".to_owned(),
        };
        let letters: Vec<char> = text.chars().collect();
        letters
            .chunk_by(PartialEq::eq)
            .try_for_each(|run| match run {
                [letter, _, _, _, ..] => write!(f, "{letter}…"),
                short => f.write_str(&String::from_iter(short)),
            })
    }
}

impl Op {
    /// The call with this id, at a clock reading of ten times the id.
    pub(super) fn call(&self, machine: &Rebalance, call_id: CallId) -> Call {
        let now = 10 * call_id;
        let (operation, first_attempt) = match self.clone() {
            Self::Request(request) => return call_at(machine, call_id, now, request),
            Self::Bare(operation) => (operation, None),
            Self::WithId(operation) => (operation, Some(call_id)),
            Self::Retry(operation) => (operation, Some(call_id - 1)),
        };
        let request_id = first_attempt.map(|serial| RequestId {
            since: stamp(10 * serial - 1).moment(),
            ..RequestId::new(0, serial)
        });
        Call::Database(database::Call::Transact {
            call_id,
            now,
            request_id,
            operation,
        })
    }
}

/// A plain write, or a delete if `value` is `None`.
pub(super) fn write(key: &str, value: Option<&str>, level: Level) -> Op {
    let writes = vec![(key.into(), value.map(String::from))];
    Op::Request(Request::Write { writes, level })
}

pub(super) fn read(key: &str, level: Level) -> Op {
    let key = key.into();
    Op::Request(Request::Read { key, level })
}

pub(super) fn serial_read(key: &str) -> Op {
    Op::Request(Request::Get { key: key.into() })
}

pub(super) fn compare_and_set(key: &str, expected: Option<&str>, new: &str) -> Op {
    Op::Request(Request::CompareAndSwap {
        key: key.into(),
        expected: expected.map(String::from),
        new: new.into(),
    })
}

pub(super) fn delete(key: &str) -> Op {
    Op::Request(Request::Delete { key: key.into() })
}

pub(super) fn increment(key: &str) -> Op {
    let key = key.into();
    Op::Request(Request::Increment { key, by: 1 })
}

pub(super) fn retried(operation: Operation) -> [Op; 2] {
    [Op::WithId(operation.clone()), Op::Retry(operation)]
}

pub(super) fn join(node: u64) -> Op {
    Op::Request(rebalance::join(node))
}

pub(super) fn leave(node: u64) -> Op {
    Op::Request(rebalance::leave(node))
}
