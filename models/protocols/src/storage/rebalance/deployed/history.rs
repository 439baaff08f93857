//! The history variable of the models with the server's settings: a linearizability check against a
//! single key-value map.
//!
//! Each client request must take effect at one moment between its beginning and its answer. For
//! each key the history keeps every *explanation* that is still possible: which of the open
//! (unanswered) requests have taken effect, and with what result. An answer removes the
//! explanations that contradict it, and is wrong if none is left. Lowe, *Testing for
//! Linearizability*, 2017, calls this just-in-time linearization.
//!
//! The database guarantees this only if all commands go through Paxos, or else if a key has one
//! client that writes it, by a clock that does not go back.
//!
//! Unlike a list of requests and replies, this history tells the values that a key may have now,
//! and forgets a request once it is answered.

use quorate_checker::histories::Specification;
use quorate_machine::protocol::Answer;
use quorate_protocols::storage::database::{Call, Database, Event, Key, Value};
use quorate_protocols::storage::rebalance::{self, Rebalance};
use quorate_protocols::values::kv::{Reply, RequestId};

use super::deployment::Stored;
use crate::common::kv::OneStore;
use crate::common::prelude::*;

pub(super) const AS_ONE_MAP: Property = Property {
    name: "answers are those of one map",
    meaning: "Each call is answered at most once, and as a single, unreplicated key-value map \
        would answer it.",
};

/// The explanations of the answers so far, key by key.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct OneMap {
    keys: BTreeMap<Key, Register>,
    pub(super) violations: Violations,
    /// True once a client request has been refused or given up.
    pub(super) has_failure: bool,
}

/// The history of one key.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Register {
    explanations: BTreeSet<Explanation>,
    /// The client requests that have no answer, or whose outcome is unknown.
    open: BTreeMap<CallId, OpenCall>,
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct OpenCall {
    call: Call,
    has_timed_out: bool,
    /// For a transaction, the transactions that had timed out when it began. Each of those takes
    /// effect before this one, or never.
    settles: Vec<CallId>,
}

#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Explanation {
    value: Value,
    /// The results of the open client requests that have taken effect. `None` means that a request
    /// never will.
    results: BTreeMap<CallId, Option<Reply>>,
    /// The reply to each request id that has been executed.
    replies: BTreeMap<RequestId, Reply>,
}

impl fmt::Debug for OneMap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut separator = "";
        for (key, values) in self.values() {
            write!(f, "{separator}{key:.8} is {}", in_words(values))?;
            separator = ", ";
        }
        if self.violations.of(AS_ONE_MAP) {
            f.write_str("; an answer was wrong")?;
        }
        Ok(())
    }
}

impl OneMap {
    /// The map after these writes.
    pub(super) fn after(stored: &[Stored]) -> Self {
        let register = |stored: &Stored| (stored.key.clone(), Register::new(stored.value.clone()));
        Self {
            keys: stored.iter().map(register).collect(),
            ..Self::default()
        }
    }

    /// Each key, with the values that it may have now.
    pub(super) fn values(&self) -> impl Iterator<Item = (&Key, BTreeSet<&Value>)> {
        self.keys
            .iter()
            .map(|(key, register)| (key, register.values()))
    }
}

/// The values as alternatives, each cut short.
pub(super) fn in_words<'a>(values: impl IntoIterator<Item = &'a Value>) -> String {
    let word = |value: &Value| format!("{:.8}", value.as_deref().unwrap_or("nothing"));
    Vec::from_iter(values.into_iter().map(word)).join(" or ")
}

impl Explanation {
    /// Lets a client request take effect, and returns its answer.
    fn execute(&mut self, call: &Call) -> Option<Reply> {
        match call {
            Call::Write { writes, .. } => {
                self.value.clone_from(&writes.first()?.1);
                Some(Reply::Done)
            }
            Call::Read { .. } => Some(Reply::Value(self.value.clone())),
            Call::Transact {
                request_id,
                operation,
                ..
            } => {
                if let Some(earlier) = request_id.and_then(|id| self.replies.get(&id)) {
                    return Some(earlier.clone());
                }
                let (value, reply) = OneStore::apply(&self.value, operation);
                self.value = value;
                self.replies
                    .extend(request_id.map(|id| (id, reply.clone())));
                Some(reply)
            }
            Call::Suspect { .. } => None,
        }
    }
}

fn is_transaction(call: &Call) -> bool {
    matches!(call, Call::Transact { .. })
}

impl Register {
    fn new(value: Value) -> Self {
        let explanation = Explanation {
            value,
            ..Explanation::default()
        };
        Self {
            explanations: [explanation].into(),
            open: BTreeMap::new(),
        }
    }

    fn values(&self) -> BTreeSet<&Value> {
        self.explanations.iter().map(|one| &one.value).collect()
    }

    /// Opens a client request, and adds an explanation for each order in which open requests may
    /// take effect.
    fn begin(&mut self, call_id: CallId, call: &Call) {
        let is_settled = |other: &OpenCall| {
            is_transaction(call) && is_transaction(&other.call) && other.has_timed_out
        };
        let settled = self.open.iter().filter(|(_, other)| is_settled(other));
        let open = OpenCall {
            call: call.clone(),
            has_timed_out: false,
            settles: settled.map(|(id, _)| *id).collect(),
        };
        self.open.insert(call_id, open);
        let mut unexplored: Vec<Explanation> = self.explanations.iter().cloned().collect();
        while let Some(before) = unexplored.pop() {
            for (id, open) in &self.open {
                if before.results.contains_key(id) {
                    continue;
                }
                let mut after = before.clone();
                let answer = after.execute(&open.call);
                after.results.insert(*id, answer);
                for earlier in &open.settles {
                    after.results.entry(*earlier).or_insert(None);
                }
                if self.explanations.insert(after.clone()) {
                    unexplored.push(after);
                }
            }
        }
    }

    /// Closes a client request, and keeps the explanations in which it has this answer. `None`
    /// means that the request had no effect. Returns false, and keeps all explanations, if there is
    /// no such one.
    fn end(&mut self, call_id: CallId, answer: Option<&Reply>) -> bool {
        self.open.remove(&call_id);
        let explains = |mut explanation: Explanation| {
            let result = explanation.results.remove(&call_id).flatten();
            (result.as_ref() == answer).then_some(explanation)
        };
        let explanations = self.explanations.iter().cloned();
        let left: BTreeSet<Explanation> = explanations.filter_map(explains).collect();
        if left.is_empty() {
            return false;
        }
        self.explanations = left;
        true
    }
}

impl Ghost<Variant<Database>> for OneMap {
    fn on_call(&mut self, _: usize, _: NodeId, call: &Call) {
        // A deployed cluster accepts no batches, so each client request has one key.
        let (call_id, key) = match call {
            Call::Write {
                call_id, writes, ..
            } => (call_id, &writes[0].0),
            Call::Read { call_id, key, .. } => (call_id, key),
            Call::Transact {
                call_id, operation, ..
            } => (call_id, operation.key()),
            Call::Suspect { .. } => return,
        };
        self.keys
            .entry(key.clone())
            .or_insert_with(|| Register::new(None))
            .begin(*call_id, call);
    }

    fn on_event(&mut self, node: NodeId, event: &Event) {
        let Some(call_id) = Self::finished(event) else {
            return;
        };
        let mut registers = self.keys.iter_mut();
        let Some((key, register)) = registers.find(|(_, one)| one.open.contains_key(&call_id))
        else {
            let again = format!("{node} answers call {call_id}, which has its answer already.");
            return self.violations.check(AS_ONE_MAP, Err(again.into()));
        };
        self.has_failure |= matches!(event, Event::Refused { .. } | Event::Failed { .. });
        let answer = match Rebalance::answer(rebalance::Event::Database(event.clone())) {
            Answer::Refused | Answer::Reply(Err(_)) => None,
            // The outcome is unknown, so the client request stays open.
            Answer::Unknown | Answer::Reply(Ok(Reply::Forgotten)) => {
                let open = register.open.entry(call_id);
                open.and_modify(|open| open.has_timed_out = true);
                return;
            }
            Answer::Reply(Ok(reply)) => Some(reply),
        };
        let is_explained = require!(
            register.end(call_id, answer.as_ref()),
            "{node} answers call {call_id} with {}, which no order of the calls explains: \
             {key:.8} is {}.",
            answer.map_or_else(|| "a refusal".to_owned(), |reply| format!("{reply:?}")),
            in_words(register.values())
        );
        self.violations.check(
            AS_ONE_MAP,
            is_explained.map_err(|why| why.with_calls([call_id])),
        );
    }
}
