//! The key-value store as its clients see it: the specification, and a history with retries.
//!
//! This is the one model of "each request id takes effect once". A protocol uses it in its file
//! `request_ids.rs`, which records the protocol's calls and events in a [`ClientHistory`], and adds
//! its own models and seeded bugs.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;

use quorate_machine::{CallId, Value};
use quorate_protocols::values::kv::{Operation, Presence, Records, Reply};

use quorate_checker::calls::LINEARIZABLE;
use quorate_checker::histories::{self, Effect, History, OperationId, Specification};
use quorate_checker::model::Draw;
use quorate_checker::property::Violations;
use quorate_checker::require;

pub const RETRIED: &str = "a retried command returns";
pub const CONFLICT: &str = "a conflicting request id is refused";
pub const FORGOTTEN: &str = "a client retries in an expired session";

/// The offset between call ids: the retry of the client request with id `n` has the id `n + RETRY`.
pub const RETRY: CallId = 64;

/// The ids of random requests. There are more of them than [`RETRY`], and none is a retry.
const DRAWN: Range<CallId> = 500..900;

/// The operation id of a command, which its first attempt and its retry share.
pub fn operation_id(call_id: CallId) -> OperationId {
    let first_attempt = if DRAWN.contains(&call_id) {
        call_id
    } else {
        call_id % RETRY
    };
    single_attempt(first_attempt)
}

/// The operation id of a request that is not a retry.
pub fn single_attempt(call_id: CallId) -> OperationId {
    OperationId(u32::try_from(call_id).unwrap_or(u32::MAX))
}

/// The id for a request of a random run. [`operation_id`] does not treat it as a retry.
pub fn drawn_id(draw: &Draw) -> CallId {
    DRAWN.start + draw.id
}

/// A random operation on one of up to two keys. No two puts have the same value.
pub fn any_operation(draw: &mut Draw) -> Operation {
    let keys = &["x", "y"][..=draw.shape.any_index(2)];
    let key = draw.rng.any_of(keys).to_owned();
    let value = (10 * draw.id).to_string();
    match draw.rng.below(4) {
        0 => Operation::Get { key },
        1 => Operation::Put { key, value },
        2 => Operation::Increment { key, by: 1 },
        _ => Operation::Delete { key },
    }
}

/// Copies a store's records of each client's last command, but leaves out the marker that older
/// records have expired. The seeded bug `expired-session-accepted` uses this copy.
pub fn without_expiry<C: Value + Copy>(records: &Records<C>) -> Records<C> {
    let mut kept = Records::default();
    for (client, last) in records.range(..) {
        kept.insert(*client, last.clone());
    }
    kept
}

/// Replaces [`Reply::Conflict`] with a recorded reply, for the seeded bug `id-conflict-ignored`.
pub fn ignore_conflict(reply: &mut Reply, records: &Records<u64>) {
    if let (Reply::Conflict, Some((_, last))) = (&*reply, records.range(..).next()) {
        *reply = last.reply.clone();
    }
}

/// The sequential specification: one store without faults.
///
/// The specification must not call [`Operation::apply`]. The stores under test call that method, so
/// a mistake in it would go unnoticed.
#[derive(Clone, Copy, Debug, Default)]
pub struct OneStore;

impl Specification for OneStore {
    type Call = Operation;
    type Reply = Reply;
    type Key = String;
    type Part = Option<String>;

    /// The operations of a model's batch have one key, and replies so short that all are executed.
    fn key_of(call: &Operation) -> &String {
        if let Operation::Batch(operations) | Operation::Group(operations) = call
            && let Some(first) = operations.first()
        {
            return first.key();
        }
        call.key()
    }

    fn part(&self, _: &String) -> Option<String> {
        None
    }

    fn apply(part: &Option<String>, call: &Operation) -> (Option<String>, Reply) {
        let unchanged = |reply| (part.clone(), reply);
        match call {
            Operation::Get { .. } => unchanged(Reply::Value(part.clone())),
            Operation::Put { value, .. } => (Some(value.clone()), Reply::Done),
            Operation::Delete { .. } if part.is_some() => (None, Reply::Done),
            Operation::CompareAndSwap { expected, new, .. } if expected == part => {
                (Some(new.clone()), Reply::Done)
            }
            Operation::Delete { .. } | Operation::CompareAndSwap { .. } => {
                unchanged(Reply::Mismatched)
            }
            Operation::Increment { by, .. } => {
                let Ok(number) = part.as_deref().unwrap_or("0").parse::<i64>() else {
                    return unchanged(Reply::NotANumber);
                };
                let Ok(sum) = i64::try_from(i128::from(number) + i128::from(*by)) else {
                    return unchanged(Reply::NotANumber);
                };
                (Some(sum.to_string()), Reply::Value(Some(sum.to_string())))
            }
            Operation::Exchange { new, presence, .. } => match (presence, part) {
                (Presence::Absent, Some(_)) | (Presence::Present, None) => {
                    unchanged(Reply::Value(part.clone()))
                }
                _ => (Some(new.clone()), Reply::Value(part.clone())),
            },
            Operation::Batch(operations) | Operation::Group(operations) => {
                let mut part = part.clone();
                let mut replies = Vec::new();
                for operation in operations.iter() {
                    let (next, reply) = Self::apply(&part, operation);
                    part = next;
                    replies.push(reply);
                }
                (part, Reply::Batch(replies.into()))
            }
        }
    }

    /// Returns the key's next value if `call` may get `reply`, and `None` otherwise. A command that
    /// was refused because another command has its request id changes nothing.
    fn allows(
        part: &Option<String>,
        call: &Operation,
        reply: Option<&Reply>,
    ) -> Option<Option<String>> {
        if reply == Some(&Reply::Conflict) {
            return Some(part.clone());
        }
        let (next, given) = Self::apply(part, call);
        reply.is_none_or(|reply| *reply == given).then_some(next)
    }

    fn only_reads(call: &Operation) -> bool {
        match call {
            Operation::Get { .. } => true,
            Operation::Put { .. }
            | Operation::Delete { .. }
            | Operation::CompareAndSwap { .. }
            | Operation::Increment { .. }
            | Operation::Exchange { .. }
            | Operation::Batch(_)
            | Operation::Group(_) => false,
        }
    }

    /// These hints let the linearizability checker decide histories with many unknown outcomes.
    fn effect(call: &Operation, reply: Option<&Reply>) -> Effect<Option<String>> {
        match (call, reply) {
            (Operation::Get { .. }, _) | (_, Some(Reply::Conflict | Reply::Mismatched)) => {
                Effect::Reads
            }
            (Operation::Put { value, .. }, None | Some(Reply::Done)) => {
                Effect::Overwrites(Some(value.clone()))
            }
            (Operation::Delete { .. }, None) => Effect::Overwrites(None),
            (Operation::Delete { .. }, Some(Reply::Done)) => Effect::Replaces(None),
            (
                Operation::CompareAndSwap { new, .. }
                | Operation::Exchange {
                    new,
                    presence: Presence::Any,
                    ..
                },
                _,
            )
            | (Operation::Exchange { new, .. }, None) => Effect::Replaces(Some(new.clone())),
            (Operation::Increment { .. }, Some(Reply::Value(sum))) => Effect::Replaces(sum.clone()),
            _ => Effect::Updates,
        }
    }
}

/// The requests of clients to a store, and its replies. A retry has the id of the first request.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct ClientHistory {
    history: History<Operation, Reply>,
    /// The operations that were retried. If one attempt had no effect, another attempt may still
    /// have taken effect.
    retried: BTreeSet<OperationId>,
    /// A client got [`Reply::Forgotten`].
    pub forgotten: bool,
    /// Has [`LINEARIZABLE`], unless the replies so far could have come from a single store that
    /// executes each command once.
    violations: Violations,
}

impl fmt::Debug for ClientHistory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let word = if self.is_linearizable() { "" } else { "not " };
        write!(f, "clients saw {:?} ({word}linearizable)", self.history)
    }
}

impl ClientHistory {
    /// Records a client request, or a retry of an earlier request.
    pub fn asked(&mut self, id: OperationId, operation: Operation) {
        if self.history.called(id, operation).is_err() {
            self.retried.insert(id);
        }
    }

    /// Records a reply, and checks that the history is still linearizable.
    pub fn replied(&mut self, id: OperationId, reply: &Reply) {
        if *reply == Reply::Forgotten {
            // The outcome stays unknown, as if the client request had not returned.
            self.forgotten = true;
            return;
        }
        if self.history.returned(id, reply.clone()).is_err() {
            // A retry must get the first reply again.
            let operations = self.history.operations();
            let first = operations.iter().find(|operation| operation.id == id);
            let is_same = match first.and_then(|first| first.reply) {
                Some(first) => require!(
                    first == reply,
                    "The operation {id} gets the reply {reply:?}, and its earlier one is {first:?}."
                ),
                None => Err(format!("No client has called the operation {id}.").into()),
            };
            self.violations.check(LINEARIZABLE, is_same);
        }
        self.check();
    }

    /// Records a refusal, which says that this attempt has not taken effect and never will. The
    /// client request is removed from the history, unless it was retried, in which case another
    /// attempt may still take effect.
    pub fn refused(&mut self, id: OperationId) {
        if self.retried.contains(&id) {
            return;
        }
        let mut others = History::default();
        for event in self.history.events() {
            if event.id() != id {
                let recorded = others.record(event.clone());
                assert!(recorded.is_ok(), "a part of a history is a history");
            }
        }
        self.history = others;
        self.check();
    }

    fn check(&mut self) {
        let order = histories::linearizable(&OneStore, &self.history);
        let result = order.map(drop).map_err(Into::into);
        self.violations.check(LINEARIZABLE, result);
    }

    /// The condition of [`LINEARIZABLE`]. The evidence of a violation was given when it happened.
    pub fn is_linearizable(&self) -> bool {
        !self.violations.of(LINEARIZABLE)
    }

    /// True if there are no client requests.
    pub fn is_empty(&self) -> bool {
        self.history.is_empty()
    }

    /// True if a get returned.
    pub fn has_read(&self) -> bool {
        let operations = self.history.operations();
        operations
            .iter()
            .any(|one| OneStore::only_reads(one.call) && one.reply.is_some())
    }

    /// True if a client got [`Reply::Conflict`].
    pub fn has_conflict(&self) -> bool {
        let operations = self.history.operations();
        operations
            .iter()
            .any(|one| one.reply == Some(&Reply::Conflict))
    }

    /// True if a retried operation returned.
    pub fn has_retried(&self) -> bool {
        let operations = self.history.operations();
        operations
            .iter()
            .any(|one| one.reply.is_some() && self.retried.contains(&one.id))
    }
}
