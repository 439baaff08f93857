//! The meaning of commands: the relation `does` of `store.spec`.

use std::collections::BTreeMap;

use quorate_machine::CallId;
use quorate_prover::{Value, hashed};
use quorate_values::kv::{Operation, Reply};

/// One call of a client. A command of the specification is a list of these.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Request {
    pub call_id: CallId,
    pub operation: Operation,
    /// True if the call has a request id. Completion records are outside the specification, so such
    /// a call may also leave the value as it is, with any reply.
    pub has_id: bool,
}

/// The values, commands and replies of one step, by the hashes that stand for them in the
/// specification. No relation holds of an unknown hash, which can only make a step fail.
#[derive(Debug, Default)]
pub(super) struct Dictionary {
    values: BTreeMap<Value, Option<String>>,
    commands: BTreeMap<Value, Vec<Request>>,
    replies: BTreeMap<Value, Vec<Reply>>,
}

impl Dictionary {
    pub(super) fn add_value(&mut self, value: Option<&String>) {
        let entry = self.values.entry(hashed(&value));
        entry.or_insert_with(|| value.cloned());
    }

    pub(super) fn add_command(&mut self, command: &[Request]) -> Value {
        let hash = hashed(command);
        self.commands.entry(hash).or_insert_with(|| command.into());
        hash
    }

    pub(super) fn add_replies(&mut self, replies: &[Reply]) -> Value {
        let hash = hashed(replies);
        self.replies.entry(hash).or_insert_with(|| replies.into());
        hash
    }

    /// True if the calls of a command, one after the other, turn `old` into `new` and get these
    /// replies.
    pub(super) fn does(&self, command: Value, old: Value, new: Value, replies: Value) -> bool {
        let (Some(command), Some(replies), Some(old), Some(new)) = (
            self.commands.get(&command),
            self.replies.get(&replies),
            self.values.get(&old),
            self.values.get(&new),
        ) else {
            return false;
        };
        let mut possible = vec![old.clone()];
        for (request, reply) in command.iter().zip(replies) {
            let results = possible
                .iter()
                .map(|it| request.operation.apply(it.as_ref()));
            let executed = results
                .filter(|it| it.1 == *reply)
                .map(|it| it.0)
                .collect::<Vec<_>>();
            if !request.has_id {
                possible.clear();
            }
            possible.extend(executed);
        }
        command.len() == replies.len() && possible.contains(new)
    }
}
