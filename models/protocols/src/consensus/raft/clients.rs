//! The scripts of clients, and the calls that they become.
//!
//! A script is no list of Raft's own `Request`s, because those cannot express a retry, a wrong
//! request id or the actions of an operator.

use quorate_checker::model::Draw;
use quorate_protocols::consensus::raft::{Call, Event, MemberChange, Operation, Reads, RequestId};

use super::history::{OPERATOR, call_id};
use crate::common::kv::any_operation;
use crate::common::prelude::*;

/// The id of the client that makes a new request once faults have ended, to show that the cluster
/// still serves.
pub(super) const NEW_CLIENT: u64 = 9;

/// One step of a client's script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Op {
    /// Puts this value.
    Put(&'static str),
    /// Puts a value of this length, under a new key and in a new session.
    PutBytes(usize),
    /// Reads the value, without appending an entry to the log.
    Get,
    /// Asks for an index from which on the member's own store may be read.
    ReadIndex,
    /// Increments the value.
    Increment,
    /// Sends the [`batch`] of this number.
    Batch(u64),
    /// Sends the previous command again, under the same request id.
    Retry,
    /// Changes the members, as an operator.
    Change(MemberChange),
    /// Transfers the leadership to this node, as an operator.
    Transfer(NodeId),
    /// Gives the next command the request id of the previous command. This makes no call.
    ReuseRequestId,
    /// Sets `RequestId::since` for the commands that follow. This makes no call.
    Since(u64),
    /// Sets the client id for the requests that follow. This makes no call.
    Client(u64),
}

/// The requests that one client has made so far.
struct Session {
    request_id: RequestId,
    requests: u64,
}

impl Session {
    fn of(client: u64) -> Self {
        Self {
            request_id: RequestId::new(client, 0),
            requests: 0,
        }
    }

    fn next_id(&mut self) -> CallId {
        self.request_id.serial += 1;
        self.requests += 1;
        call_id(self.request_id.client, self.requests, 0)
    }

    fn command(&mut self, operation: Operation) -> Call {
        Call::Command {
            call_id: self.next_id(),
            request_id: self.request_id,
            operation,
        }
    }
}

/// Translates the script of the client with this id.
pub(super) fn calls(client: u64, script: &[Op]) -> Vec<Call> {
    let (mut session, mut operator) = (Session::of(client), Session::of(OPERATOR));
    let mut calls: Vec<Call> = Vec::new();
    for &op in script {
        let key = "x".to_owned();
        match op {
            Op::Put(value) => {
                let value = value.into();
                calls.push(session.command(Operation::Put { key, value }));
            }
            Op::PutBytes(length) => {
                let client = calls.len() as u64;
                let mut session = Session::of(client);
                session.request_id.since = client;
                let (key, value) = (format!("key {client}"), "v".repeat(length));
                calls.push(session.command(Operation::Put { key, value }));
            }
            Op::Get => {
                let call_id = session.next_id();
                calls.push(Call::Read { call_id, key });
            }
            Op::ReadIndex => {
                let call_id = session.next_id();
                calls.push(Call::ReadIndex { call_id });
            }
            Op::Increment => calls.push(session.command(Operation::Increment { key, by: 1 })),
            Op::Batch(number) => calls.push(session.command(batch(number))),
            Op::Retry => {
                calls.extend(calls.last().cloned());
                let Some(Call::Command { call_id, .. }) = calls.last_mut() else {
                    unreachable!("a retry follows a command");
                };
                *call_id += 1;
            }
            Op::Change(change) => {
                let call_id = operator.next_id();
                calls.push(Call::Members { call_id, change });
            }
            Op::Transfer(to) => calls.push(transfer(to)),
            Op::ReuseRequestId => session.request_id.serial -= 1,
            Op::Since(since) => session.request_id.since = since,
            Op::Client(client) => session = Session::of(client),
        }
    }
    calls
}

/// Translates the scripts of a model in turn. Clients get the ids from 0 on, except for operators
/// and those that choose an id.
pub(super) fn each_script() -> impl FnMut(usize, &[Op]) -> Vec<Call> {
    let mut next = 0;
    move |_, script| {
        let client = next;
        let has_id = matches!(
            script,
            [Op::Change(_) | Op::Transfer(_) | Op::Client(_), ..]
        );
        next += u64::from(!has_id);
        calls(client, script)
    }
}

/// As [`each_script`], but the calls of the `n`th operator have the ids from `n * step` on. Saved
/// traces name each call by its id, so a model must keep its numbering.
pub(super) fn operators_from(step: CallId) -> impl FnMut(usize, &[Op]) -> Vec<Call> {
    let (mut translate, mut first) = (each_script(), 0);
    move |client, script| {
        let mut calls = translate(client, script);
        if let [Op::Change(_) | Op::Transfer(_), ..] = script {
            first += step;
        }
        for (id, call) in (first..).zip(&mut calls) {
            if let Call::Members { call_id, .. } | Call::Transfer { call_id, .. } = call {
                *call_id = id;
            }
        }
        calls
    }
}

/// A batch that sets x to this number, and then increments it.
pub(super) fn batch(number: u64) -> Operation {
    let key = || "x".to_owned();
    let value = number.to_string();
    let operations = [
        Operation::Put { key: key(), value },
        Operation::Increment { key: key(), by: 1 },
    ];
    Operation::Batch(operations.into())
}

/// The operator's request to transfer the leadership.
pub(super) fn transfer(to: NodeId) -> Call {
    let call_id = call_id(OPERATOR, 0, to.0);
    Call::Transfer { call_id, to }
}

/// The first command of a client that is in no script, such as [`NEW_CLIENT`].
pub(super) fn first_put(client: u64) -> Call {
    calls(client, &[Op::Put("Z")]).remove(0)
}

/// True for the reply to the [`first_put`] of [`NEW_CLIENT`].
pub(super) fn is_new_reply(event: &Event) -> bool {
    matches!(event, Event::Replied { call_id: id, .. } if *id == call_id(NEW_CLIENT, 1, 0))
}

/// A random command or read. Each is the first request of a session of its own.
pub(super) fn any_call(draw: &mut Draw, reads: Reads) -> Call {
    let mut session = Session::of(NEW_CLIENT + draw.id);
    let operation = any_operation(draw);
    if operation.is_read() && reads == Reads::ReadIndex {
        let (call_id, key) = (session.next_id(), operation.key().clone());
        return Call::Read { call_id, key };
    }
    session.command(operation)
}
