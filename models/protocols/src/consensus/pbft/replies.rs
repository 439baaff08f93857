//! The meaning of records, answers and replies in the terms of `pbft-replies.spec`.
//!
//! Each client is an instance of the specification, so a step costs nothing for the other clients.
//!
//! A *record* is what a replica keeps of a client's last request. An *answer* is one replica's
//! response to an ordered request, and a *reply* is the result that the client accepts.

use quorate_checker::histories::Specification as _;
use quorate_checker::refinement::{StateRef, Step};
use quorate_protocols::consensus::pbft::{
    Answer, Client, Event, Keys, Message, Pbft, Reads, Request, Sizes, client,
};
use quorate_protocols::values::kv::{Digest, Reply};
use quorate_prover::{
    Abstraction, Argument as _, Quorum, Refinement, Trusted, Value, View, hashed,
};
pub use quorate_specs::PBFT_REPLIES as REPLIES;

use crate::common::kv::OneStore;
use crate::common::prelude::*;

/// Returns the check that each step of a replica or a client refines [`REPLIES`].
///
/// A step that installs a transferred state is not checked. Its records are those of a stable
/// checkpoint, which the property *one state* checks.
pub(super) fn refinement<K: Keys>() -> Refinement<OneClient<K>> {
    Refinement::new(&REPLIES, |step: &Step<'_, Pbft<K>>| {
        let is_transfer = |event: &&Event| matches!(event, Event::Transferred { .. });
        if step.events.iter().any(is_transfer) {
            return Vec::new();
        }
        let results = results(step);
        let instance = |client| OneClient {
            client,
            me: step.node,
            sizes: step.machine.sizes,
            keys: step.machine.keys.clone(),
            byzantine: step.byzantine,
            results: results.clone(),
        };
        concerned(step).into_iter().map(instance).collect()
    })
    .allow_untaken_actions()
}

/// The requests of one client, in one step of one node.
#[derive(Debug, Hash)]
pub(super) struct OneClient<K> {
    client: Client,
    me: NodeId,
    sizes: Sizes,
    keys: K,
    byzantine: NodeSet,
    /// The requests that the step executes, each with the reply that it must get.
    results: Vec<[Value; 2]>,
}

fn request(client: Client, serial: u64, operation: Digest) -> Value {
    hashed(&(client, serial, operation))
}

fn asked_by(
    by: NodeId,
    Request {
        request_id,
        operation,
    }: &Request,
) -> Value {
    request(
        (by, request_id.client),
        request_id.serial,
        operation.digest(),
    )
}

fn client_of(answer: &Answer) -> Client {
    (answer.client, answer.request_id.client)
}

/// The clients whose records, calls or answers the step changes, sends or receives.
fn concerned<K: Keys>(step: &Step<'_, Pbft<K>>) -> BTreeSet<Client> {
    let mut clients = BTreeSet::new();
    for (_, message) in step.received.iter().chain(&step.sent) {
        if let Message::Answer(answer) = message {
            clients.insert(client_of(&answer.value));
        }
    }
    let [before, after] = [&step.before, &step.after].map(|state| &state.durable.service.sessions);
    clients.extend(after.changed_since(before).map(|(client, _)| *client));
    if let (Some(before), Some(after)) = (step.before.volatile, step.after.volatile) {
        let changed = after
            .waiting
            .changed_since(&before.waiting)
            .map(|(id, _)| id);
        let own = changed.chain(after.waiting.removed_since(&before.waiting));
        clients.extend(own.map(|id| (step.node, *id)));
    }
    clients.extend(step.call.map(|call| (step.node, call.request_id.client)));
    clients
}

/// Executes the requests that take effect in the step on [`OneStore`], from the values that the
/// replica had before.
fn results<K: Keys>(step: &Step<'_, Pbft<K>>) -> Vec<[Value; 2]> {
    let before = |key: &String| step.before.durable.service.values.get(key).cloned();
    let mut values = BTreeMap::new();
    let mut results = Vec::new();
    for event in &step.events {
        let Event::Executed {
            batch, effective, ..
        } = event
        else {
            continue;
        };
        // A batch may have a request twice, or two with one id. Only the first takes effect.
        let mut effective = effective.iter().peekable();
        for signed in &batch.0 {
            let id = (client(signed), signed.value.request_id.serial);
            if effective.next_if_eq(&&id).is_some() {
                let operation = &signed.value.operation;
                let key = operation.key();
                let value = values.entry(key).or_insert_with(|| before(key));
                let (next, reply) = OneStore::apply(value, operation);
                *value = next;
                results.push([asked_by(signed.by, &signed.value), hashed(&reply)]);
            }
        }
    }
    results
}

fn declines(reply: Value) -> bool {
    [Reply::Forgotten, Reply::Conflict]
        .iter()
        .any(|refusal| hashed(refusal) == reply)
}

impl<K: Keys> Abstraction for OneClient<K> {
    type Machine = Pbft<K>;

    const LIES: &'static [&'static str] = &["lie"];

    /// Taken on trust: the abstraction of a step knows only the results that the step computes, and
    /// a state transfer is not checked.
    const TRUSTED: &'static [Trusted] = &[Trusted::Name("gives"), Trusted::UncheckedSteps];

    fn instance(&self) -> Value {
        hashed(&self.client)
    }

    fn state(&self, state: &StateRef<'_, Pbft<K>>, view: &mut View<'_>) {
        let record = state.durable.service.sessions.get(&self.client);
        if let Some(record) = record.filter(|record| !declines(hashed(&record.reply))) {
            let request = request(self.client, record.serial, record.digest);
            view.fact("result", (request, hashed(&record.reply)));
        }
        let (node, id) = self.client;
        let call = state
            .volatile
            .and_then(|volatile| volatile.waiting.get(&id));
        if let Some(call) = call.filter(|_| node == self.me) {
            for (by, reply) in &call.answers {
                view.fact(
                    "answer",
                    (*by, asked_by(node, &call.request.value), hashed(reply)),
                );
            }
        }
    }

    fn message(&self, from: NodeId, to: NodeId, message: &Message, view: &mut View<'_>) {
        let is_sent = from == self.me && to != self.me;
        if let Message::Answer(signed) = message
            && client_of(&signed.value) == self.client
            && (is_sent || self.keys.is_genuine(signed))
        {
            let answer = &signed.value;
            let request = request(self.client, answer.request_id.serial, answer.of);
            view.fact("answer", (signed.by, request, hashed(&answer.reply)));
        }
    }

    /// The reply to a read that may have been served optimistically is left to `pbft-reads.spec`.
    fn event(&self, event: &Event, step: &Step<'_, Pbft<K>>, view: &mut View<'_>) {
        let (node, id) = self.client;
        let Event::Replied { call_id, reply } = event else {
            return;
        };
        let waiting = step
            .before
            .volatile
            .and_then(|volatile| volatile.waiting.get(&id))
            .filter(|waiting| waiting.call_id == *call_id)
            .map(|waiting| waiting.request.value.clone());
        let called = step
            .call
            .filter(|call| call.call_id == *call_id && call.request_id.client == id)
            .map(|call| Request {
                request_id: call.request_id,
                operation: call.operation.clone(),
            });
        if let Some(request) = waiting.or(called).filter(|_| node == self.me) {
            let may_be_read =
                step.machine.reads == Reads::Optimistic && request.operation.is_read();
            if !may_be_read || matches!(step.received, Some((_, Message::Answer(_)))) {
                view.fact("returned", (asked_by(node, &request), hashed(reply)));
            }
        }
    }

    fn quorum(&self, name: &str, _: &[Value]) -> Option<Quorum> {
        (name == "answers").then(|| Quorum::at_least(self.sizes.honest, self.sizes.replicas))
    }

    /// A replica knows `gives` only for what it executes now. Elsewhere the relation counts as
    /// false, which can only disable an action.
    fn relation(&self, name: &str, arguments: &[Value]) -> Option<bool> {
        match (name, arguments) {
            ("honest", &[node]) => Some(self.byzantine.iter().all(|faulty| faulty.value() != node)),
            ("gives", &[request, reply]) => Some(self.results.contains(&[request, reply])),
            ("declines", &[reply]) => Some(declines(reply)),
            _ => None,
        }
    }
}
