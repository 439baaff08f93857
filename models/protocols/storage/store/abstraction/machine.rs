//! The strong store in the terms of [`KeyPaxos`].
//!
//! A record's stamp is its term and its version. A command is the group of requests that share a
//! round. Only leaders begin rounds, and each numbers them anew in its term.

use std::collections::BTreeSet;

use quorate_checker::refinement::{StateRef, Step};
use quorate_machine::{CallId, Machine, Map, NodeSet};
use quorate_prover::{Value, pair};
use quorate_storage::store::server::{self, Server};
use quorate_storage::store::{
    self, Action, Call, Durable, Event, Message, Operation, Purpose, Record, Status, Store, Term,
    Work, Write,
};
use quorate_values::kv::IntoReply as _;

use super::super::history::operation_of;
use super::{Answer, KeyPaxos, Member, Phase, Request, Role, Round, Said, Version};

/// A [`Store`], or the [`Server`] that contains it.
pub trait HasStore:
    Machine<Call = Call, Message = Message, Event = Event, Durable = Durable>
{
    fn store(&self) -> &Store;
    fn role(volatile: &Self::Volatile) -> &store::Role;
    fn server(volatile: &Self::Volatile) -> Option<&server::Volatile>;
}

impl HasStore for Store {
    fn store(&self) -> &Store {
        self
    }

    fn role(volatile: &store::Volatile) -> &store::Role {
        &volatile.role
    }

    fn server(_: &store::Volatile) -> Option<&server::Volatile> {
        None
    }
}

impl HasStore for Server {
    fn store(&self) -> &Store {
        &self.0
    }

    fn role(volatile: &server::Volatile) -> &store::Role {
        &volatile.role
    }

    fn server(volatile: &server::Volatile) -> Option<&server::Volatile> {
        Some(volatile)
    }
}

impl<M: HasStore> KeyPaxos for M {
    fn members(&self) -> NodeSet {
        self.store().members
    }

    fn keys(step: &Step<'_, M>) -> BTreeSet<String> {
        let no_work = Map::new();
        let [old, new] = [&step.before, &step.after].map(|it| work(it).unwrap_or(&no_work));
        let mut keys = BTreeSet::new();
        keys.extend(super::differences(old, new));
        let (old, new) = (&step.before.durable.records, &step.after.durable.records);
        keys.extend(super::differences(old, new));
        let messages = step.sent.iter().chain(&step.received);
        keys.extend(messages.filter_map(|(_, message)| key_of(message)));
        for event in &step.events {
            if let Event::Decided { key, .. } = event {
                keys.insert(key);
            }
        }
        keys.into_iter().cloned().collect()
    }

    fn member(&self, state: &StateRef<'_, M>, key: &str) -> Member {
        let term = state.durable.term;
        let held = version(state.durable.records.get(key));
        let (role, last_round) = match state.volatile.map(M::role) {
            None | Some(store::Role::Follower { .. }) => (Role::Follower, pair(term.0, 0)),
            Some(&store::Role::Candidate { votes }) => {
                (Role::Candidate { votes }, round_id(term, 0) - 1)
            }
            Some(store::Role::Leader(leader)) => (Role::Leader, round_id(term, leader.next) - 1),
        };
        let work = work(state).and_then(|all| all.get(key));
        Member {
            term: term.0,
            vote: state.durable.vote,
            role,
            rounds: Vec::from_iter(work.map(|work| round(term, key, work, &held))),
            held,
            last_round,
        }
    }

    fn message(message: &Message, key: &str) -> Option<Said> {
        if key_of(message).is_some_and(|named| named != key) {
            return None;
        }
        Some(match message {
            Message::Vote { term } => Said::Vote { term: term.0 },
            Message::Inquire { term, number, .. } => Said::Ask {
                round: round_id(*term, *number),
                term: term.0,
            },
            Message::Report {
                term,
                number,
                record,
                ..
            } => Said::Report {
                round: round_id(*term, *number),
                version: version(record.as_ref()),
            },
            Message::Prepare {
                term,
                number,
                write,
                ..
            } => Said::Offer {
                round: round_id(*term, *number),
                version: written(*term, write, Status::Prepared),
            },
            Message::Prepared { term, number, .. } => Said::Accept {
                round: round_id(*term, *number),
            },
            Message::Commit { term, write, .. } => {
                Said::Version(written(*term, write, Status::Committed))
            }
            Message::Answer { .. } => Said::Answer,
            Message::RequestVote { .. }
            | Message::Heartbeat { .. }
            | Message::Forward { .. }
            | Message::RequestPreVote { .. }
            | Message::PreVote { .. }
            | Message::HeartbeatReply { .. } => return None,
        })
    }

    fn event(event: &Event, key: &str) -> Option<Said> {
        match decided(event) {
            Some((named, version)) => (named == key).then_some(Said::Version(version)),
            None => event.call_id().map(|_| Said::Answer),
        }
    }

    fn answers(step: &Step<'_, M>) -> Vec<Answer> {
        let mut answers = Vec::new();
        let mut written = None;
        for &event in &step.events {
            let is_passed_on = matches!(
                step.received,
                Some((_, Message::Answer { event: received, .. })) if received == event
            );
            if let Some((_, version)) = decided(event) {
                written = Some(version);
            } else if !is_passed_on {
                answers.extend(answer(event, written.take()));
            }
        }
        let server = step.before.volatile.and_then(M::server);
        for (to, message) in &step.sent {
            if let Message::Answer { slot, event, .. } = message {
                let last = server.and_then(|it| it.slots.get(&(*to, *slot)));
                if last.and_then(|it| it.answer.as_ref()) != Some(event) {
                    answers.extend(answer(event, None));
                }
            }
        }
        answers
    }

    fn new_request(step: &Step<'_, M>, call_id: CallId) -> Option<Request> {
        let server = step.before.volatile.and_then(M::server);
        let waiting = server.into_iter().flat_map(|it| it.pending.values());
        let mut calls = step.call.into_iter().chain(waiting.map(|(call, _)| call));
        calls.find(|call| call.id() == call_id).map(called)
    }
}

/// The leader's pending work, by key.
fn work<'a, M: HasStore>(state: &StateRef<'a, M>) -> Option<&'a Map<String, Work>> {
    match M::role(state.volatile?) {
        store::Role::Leader(leader) => Some(&leader.work),
        store::Role::Follower { .. } | store::Role::Candidate { .. } => None,
    }
}

/// The id of a round. The rounds of a term are those between `pair(term - 1, 0)` and
/// `pair(term, 0)`, so that the last round of a new member is 0.
fn round_id(term: Term, number: u64) -> Value {
    pair(term.0.saturating_sub(1), number) + 1
}

/// The round of some work. The version that a leader offers is the one on its own disk, `held`.
fn round(term: Term, key: &str, work: &Work, held: &Version) -> Round {
    let (answered, phase) = match &work.phase {
        store::Phase::Inquiring { answered, newest } => {
            let (term, newest) = (term.0, version(newest.as_ref()));
            (*answered, Phase::Asking { term, newest })
        }
        store::Phase::Preparing { prepared, purpose } => {
            let replies = match purpose {
                Purpose::Finish => None,
                Purpose::Request => {
                    let answers = work.answers.iter().cloned();
                    Some(answers.filter_map(Event::into_reply).collect())
                }
            };
            let version = held.clone();
            (*prepared, Phase::Offering { version, replies })
        }
    };
    let group = work.requests.iter().take(work.group);
    Round {
        id: round_id(term, work.number),
        command: group.map(|request| queued(key, request)).collect(),
        answered,
        phase,
    }
}

fn version(record: Option<&Record>) -> Version {
    record.map_or_else(Version::default, |record| Version {
        term: record.term.0,
        number: record.version,
        value: record.value.clone(),
        is_chosen: record.status == Status::Committed,
    })
}

fn written(term: Term, write: &Write, status: Status) -> Version {
    Version {
        term: term.0,
        number: write.version,
        value: write.value.clone(),
        is_chosen: status == Status::Committed,
    }
}

/// The key and the version of an [`Event::Decided`].
fn decided(event: &Event) -> Option<(&String, Version)> {
    let Event::Decided {
        term,
        key,
        version,
        value,
    } = event
    else {
        return None;
    };
    let version = Version {
        term: term.0,
        number: *version,
        value: value.clone(),
        is_chosen: true,
    };
    Some((key, version))
}

fn key_of(message: &Message) -> Option<&String> {
    match message {
        Message::Inquire { key, .. }
        | Message::Report { key, .. }
        | Message::Prepare { key, .. }
        | Message::Prepared { key, .. }
        | Message::Commit { key, .. } => Some(key),
        Message::RequestVote { .. }
        | Message::Vote { .. }
        | Message::Heartbeat { .. }
        | Message::Forward { .. }
        | Message::Answer { .. }
        | Message::RequestPreVote { .. }
        | Message::PreVote { .. }
        | Message::HeartbeatReply { .. } => None,
    }
}

fn answer(event: &Event, written: Option<Version>) -> Option<Answer> {
    let call_id = event.call_id()?;
    let is_known = !matches!(event, Event::Unknown { .. });
    is_known.then(|| Answer {
        call_id,
        reply: event.clone().into_reply(),
        written,
    })
}

/// The meaning of a request in a leader's queue.
fn queued(key: &str, request: &store::Request) -> Request {
    let key = key.to_owned();
    let operation = match request.action.clone() {
        Action::Get => Operation::Get { key },
        Action::Put(value) => Operation::Put { key, value },
        Action::CompareAndSwap { expected, new } => {
            Operation::CompareAndSwap { key, expected, new }
        }
        Action::Once { operation, .. } | Action::Apply(operation) => operation,
    };
    Request {
        call_id: request.call_id,
        operation,
        has_id: matches!(request.action, Action::Once { .. }),
    }
}

/// The meaning of a call.
fn called(call: &Call) -> Request {
    let operation = operation_of(call);
    Request {
        call_id: call.id(),
        has_id: matches!(call, Call::Command { .. }) && !matches!(operation, Operation::Get { .. }),
        operation,
    }
}
