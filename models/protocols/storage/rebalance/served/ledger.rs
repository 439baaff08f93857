//! The history variable of worlds with many keys: a sequential specification that knows nothing of
//! replicas.

use quorate_storage::database::{
    Call, Database, Event, Failure, Key, Level, Outcome, TOKEN_KEYS_MAX, Token, Value,
};
use quorate_values::kv::Operation;

use super::calls::keys;
use super::deployment::Stored;
use crate::database::History;
use crate::prelude::*;

/// The values that each key may have, judging by the calls and their answers alone.
///
/// A key has several possible values while a change to that key is in progress, or after a change
/// whose outcome is unknown. In each world only one client may change a given key, and that
/// client's clock must not go back.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Ledger {
    pub(super) values: BTreeMap<Key, BTreeSet<Value>>,
    /// The keys that were written at level ONE, so that a read at QUORUM may miss their value.
    pub(super) below_quorum: BTreeSet<Key>,
    open: BTreeMap<CallId, OpenCall>,
    /// The merged session tokens that all writes have returned, or `None` if the world does not
    /// check tokens.
    pub(super) session: Option<Token>,
    /// True after an answer that no possible value explains, or a second answer to a call.
    pub(super) has_false_answer: bool,
    /// The reasons for which calls were given up.
    pub(super) failures: BTreeSet<Failure>,
    pub(super) has_refusal: bool,
    /// True if calls may time out without violating a property. This is set in worlds in which the
    /// collection of tombstones can erase the evidence of a transaction's outcome.
    pub(super) may_time_out: bool,
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct OpenCall {
    call: Call,
    /// The possible values of the call's keys when it began.
    before: BTreeMap<Key, BTreeSet<Value>>,
}

impl fmt::Debug for Ledger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut separator = "";
        for (key, values) in &self.values {
            let values = values.iter().map(|it| it.as_deref().unwrap_or("nothing"));
            let values: Vec<String> = values.map(|it| format!("{it:.8}")).collect();
            write!(f, "{separator}{key:.8} is {}", values.join(" or "))?;
            separator = ", ";
        }
        if self.has_false_answer {
            f.write_str("; an answer was false")?;
        }
        Ok(())
    }
}

impl Ledger {
    pub(super) fn new(stored: &[Stored]) -> Self {
        let possible = |it: &Stored| {
            if !it.deleted.is_empty() {
                return [None].into();
            }
            // A change that no node has stored may never take effect, so the key may also have no
            // value.
            let absent = it.holders.is_empty().then_some(None);
            absent.into_iter().chain([it.value.clone()]).collect()
        };
        let values = stored.iter().map(|it| (it.key.clone(), possible(it)));
        let single = stored.iter().filter(|it| it.holders.len() == 1);
        Self {
            values: values.collect(),
            below_quorum: single.map(|it| it.key.clone()).collect(),
            ..Self::default()
        }
    }

    /// Checks the answer to a call that succeeded, and removes the possible values that the answer
    /// rules out.
    fn on_answer(&mut self, OpenCall { call, before }: OpenCall, event: &Event) {
        for (key, mut possible) in before {
            let values = self.values.entry(key.clone()).or_default();
            if only_reads(&call) {
                // A read may also find a change that began after the read did.
                possible.extend(values.iter().cloned());
            }
            possible.retain(|value| explains(&call, value, event));
            self.has_false_answer |= possible.is_empty();
            let after = |value| effect(&call, &key, value);
            let is_changed = possible.iter().all(|value| after(value) != *value);
            if is_changed || matches!(call, Call::Write { .. }) {
                *values = possible.iter().map(after).collect();
            }
        }
    }

    /// Merges the token that a write returned into `session`, and checks the result. A session must
    /// remember its latest writes, as many as a token has room for.
    fn on_written(&mut self, answer: &Token) {
        let Some(session) = &mut self.session else {
            return;
        };
        let known: BTreeSet<&Key> = session.seen.keys().chain(answer.seen.keys()).collect();
        let expected = known.len().min(TOKEN_KEYS_MAX);
        session.merge(answer);
        let mut written = answer.seen.iter();
        let is_right = session.seen.len() == expected
            && session.time == answer.time
            && written.all(|(key, seen)| session.of(key) == *seen);
        self.has_false_answer |= !is_right;
    }
}

fn only_reads(call: &Call) -> bool {
    match call {
        Call::Read { .. } | Call::Suspect { .. } => true,
        Call::Write { .. } => false,
        Call::Transact { change, .. } => change.is_none(),
        Call::Command { operation, .. } => matches!(operation, Operation::Get { .. }),
    }
}

/// The new value of `key` after the call takes effect, given its old `value`.
fn effect(call: &Call, key: &Key, value: &Value) -> Value {
    match call {
        Call::Write { writes, .. } => {
            let written = writes.iter().find(|(other, _)| other == key);
            written.and_then(|(_, value)| value.clone())
        }
        Call::Transact {
            change: Some(change),
            ..
        } if change.expected == *value => change.new.clone(),
        Call::Command { operation, .. } => operation.apply(value.as_ref()).0,
        Call::Read { .. } | Call::Transact { .. } | Call::Suspect { .. } => value.clone(),
    }
}

/// True if the event is the right answer to the call, given that its key has this value.
fn explains(call: &Call, value: &Value, event: &Event) -> bool {
    match (call, event) {
        (Call::Write { writes, .. }, Event::Wrote { token, .. }) => {
            writes.iter().all(|(key, _)| token.of(key).stamp.is_some())
        }
        (Call::Read { .. }, Event::Read { values, .. }) => values == value.as_slice(),
        (_, Event::Transacted { outcome, .. }) if only_reads(call) => {
            *outcome == Outcome::Found(value.clone())
        }
        (Call::Transact { change, .. }, Event::Transacted { outcome, .. }) => {
            if change.as_ref().is_some_and(|it| it.expected == *value) {
                *outcome == Outcome::Applied
            } else {
                *outcome == Outcome::Unexpected(value.clone())
            }
        }
        (Call::Command { operation, .. }, Event::Replied { reply, .. }) => {
            *reply == operation.apply(value.as_ref()).1
        }
        _ => false,
    }
}

impl Ghost<Variant<Database>> for Ledger {
    fn call_id(call: &Call) -> Option<CallId> {
        History::call_id(call)
    }

    fn finished(event: &Event) -> Option<CallId> {
        History::finished(event)
    }

    fn on_call(&mut self, _: usize, _: NodeId, call: &Call) {
        let mut before = BTreeMap::new();
        for key in keys(call) {
            let values = self
                .values
                .entry(key.clone())
                .or_insert_with(|| [None].into());
            let earlier = values.clone();
            values.extend(earlier.iter().map(|value| effect(call, key, value)));
            before.insert(key.clone(), earlier);
            if matches!(call, Call::Write { level, .. } if *level == Level::One) {
                self.below_quorum.insert(key.clone());
            }
        }
        if let Some(call_id) = Self::call_id(call) {
            let call = call.clone();
            self.open.insert(call_id, OpenCall { call, before });
        }
    }

    fn on_event(&mut self, _: NodeId, event: &Event) {
        let Some(open) = Self::finished(event).and_then(|id| self.open.remove(&id)) else {
            self.has_false_answer = true;
            return;
        };
        let has_no_effect = match event {
            Event::Refused { .. } => {
                self.has_refusal = true;
                true
            }
            Event::Failed { failure, .. } => {
                self.failures.insert(*failure);
                *failure == Failure::NoEffect
            }
            Event::Wrote { token, .. } => {
                self.on_written(token);
                return self.on_answer(open, event);
            }
            Event::Read { .. } | Event::Transacted { .. } | Event::Replied { .. } => {
                return self.on_answer(open, event);
            }
        };
        if has_no_effect && !only_reads(&open.call) {
            self.values.extend(open.before);
        }
    }
}
