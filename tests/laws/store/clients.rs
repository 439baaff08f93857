//! Clients of a simulated store, who make every kind of call, and judge the answers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_checker::histories::{self, History, OperationId, Specification};
use quorate_machine::{CallId, NodeId};
use quorate_protocols::storage::store::server::Server;
use quorate_protocols::storage::store::{Call, Event, Operation, Reply, RequestId, Status};

use crate::simulation::Simulation;

/// A store without copies. The world `keyspace/replica-strings` judges [`Operation::apply`].
struct OneCopy;

impl Specification for OneCopy {
    type Call = Operation;
    type Reply = Reply;
    type Key = String;
    type Part = Option<String>;

    fn key_of(operation: &Operation) -> &String {
        operation.key()
    }

    fn part(&self, _: &String) -> Option<String> {
        None
    }

    fn apply(value: &Option<String>, operation: &Operation) -> (Option<String>, Reply) {
        operation.apply(value.as_ref())
    }

    fn only_reads(operation: &Operation) -> bool {
        operation.is_read()
    }
}

/// An operation of a client. One with a request id may be sent in several calls.
#[derive(Clone, Debug)]
pub(super) struct Command {
    id: OperationId,
    operation: Operation,
    request_id: Option<RequestId>,
}

impl Command {
    fn to_call(&self, call_id: CallId) -> Call {
        match (self.operation.clone(), self.request_id) {
            (operation, Some(request_id)) => Call::Command {
                call_id,
                request_id,
                operation,
            },
            (Operation::Get { key }, None) => Call::Get { call_id, key },
            (Operation::Put { key, value }, None) => super::put(call_id, &key, &value),
            (Operation::CompareAndSwap { key, expected, new }, None) => {
                super::swap(call_id, &key, expected.as_deref(), &new)
            }
            (operation, None) => Call::Apply { call_id, operation },
        }
    }
}

/// A call that has no answer yet.
#[derive(Debug)]
pub(super) struct Waiting {
    pub(super) node: NodeId,
    pub(super) since: Duration,
    command: Command,
}

#[derive(Default)]
pub(super) struct Clients {
    pub(super) waiting: BTreeMap<CallId, Waiting>,
    /// The commands with request ids whose calls have ended, with or without a reply.
    pub(super) ended: Vec<Command>,
    /// The number of calls that have ended without the reply of their operation.
    pub(super) failures: usize,
    events: Vec<histories::Event<Operation, Reply>>,
    replies: BTreeMap<OperationId, Reply>,
    /// The commands of which the store has said that they will never take effect.
    refused: BTreeSet<OperationId>,
}

impl Clients {
    /// A random command on `key` by a new client. Its request id, if any, is from `node`'s record.
    pub(super) fn choose(
        &mut self,
        simulation: &mut Simulation<Server>,
        node: NodeId,
        key: String,
    ) -> Command {
        let id = OperationId(self.events.len().try_into().unwrap());
        let record = simulation.members[&node].state.durable.records.get(&key);
        let expected = record.and_then(|record| record.value.clone());
        let is_undecided = record.is_some_and(|record| record.status == Status::Prepared);
        let request_id = RequestId {
            since: record.map_or(0, |record| record.version - u64::from(is_undecided)),
            ..RequestId::new(id.0.into(), 1)
        };
        let new = (1000 * id.0).to_string();
        let operation = match simulation.below(10) {
            0..3 => Operation::Get { key },
            3 | 4 => Operation::Put { key, value: new },
            5 | 6 => Operation::CompareAndSwap { key, expected, new },
            7 => Operation::Delete { key },
            _ => Operation::Increment { key, by: 1 },
        };
        let has_id = !operation.is_read() && simulation.below(2) == 0;
        self.begin(operation, has_id.then_some(request_id))
    }

    /// Enters a command in the history.
    pub(super) fn begin(&mut self, operation: Operation, request_id: Option<RequestId>) -> Command {
        let id = OperationId(self.events.len().try_into().unwrap());
        let called = histories::Event::Called(id, operation.clone());
        self.events.push(called);
        Command {
            id,
            operation,
            request_id,
        }
    }

    pub(super) fn send(
        &mut self,
        simulation: &mut Simulation<Server>,
        node: NodeId,
        command: Command,
    ) {
        let since = simulation.now;
        simulation.call(node, |call_id| {
            let call = command.to_call(call_id);
            let waiting = Waiting {
                node,
                since,
                command,
            };
            self.waiting.insert(call_id, waiting);
            call
        });
    }

    /// Gives up the calls at a member that has crashed.
    pub(super) fn disconnect(&mut self, node: NodeId) {
        self.waiting.retain(|_, waiting| {
            if waiting.node == node && waiting.command.request_id.is_some() {
                self.ended.push(waiting.command.clone());
            }
            waiting.node != node
        });
    }

    pub(super) fn on_event(&mut self, node: NodeId, event: Event) {
        let Some(call_id) = event.call_id() else {
            return;
        };
        let waiting = self.waiting.remove(&call_id);
        let waiting = waiting.expect("a call has one answer");
        assert_eq!(waiting.node, node, "a call is answered where it was made");
        let command = waiting.command;
        if matches!(event, Event::Refused { .. }) && command.request_id.is_none() {
            self.refused.insert(command.id);
        }
        match reply_in(event) {
            None | Some(Reply::Forgotten) => self.failures += 1,
            Some(reply) => {
                if let Some(first) = self.replies.insert(command.id, reply.clone()) {
                    assert_eq!(reply, first, "a retry gets the first reply");
                } else {
                    let returned = histories::Event::Returned(command.id, reply);
                    self.events.push(returned);
                }
            }
        }
        if command.request_id.is_some() {
            self.ended.push(command);
        }
    }

    pub(super) fn assert_linearizable(&self) {
        let mut history = History::default();
        for event in &self.events {
            if !self.refused.contains(&event.id()) {
                history.record(event.clone()).unwrap();
            }
        }
        histories::linearizable(&OneCopy, &history).expect("the replies are linearizable");
    }
}

fn reply_in(event: Event) -> Option<Reply> {
    match event {
        Event::Done { .. } => Some(Reply::Done),
        Event::Got { value, .. } => Some(Reply::Value(value)),
        Event::Mismatched { .. } => Some(Reply::Mismatched),
        Event::Replied { reply, .. } => Some(reply),
        Event::Refused { .. }
        | Event::Unknown { .. }
        | Event::Promised { .. }
        | Event::Elected { .. }
        | Event::Decided { .. } => None,
    }
}
