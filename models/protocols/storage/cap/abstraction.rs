//! The CP setting of the CAP store in the terms of `store.spec`, which it shares with the strong
//! store.
//!
//! A term is an epoch. It names its leader, so a node that claims one needs no votes, and is a
//! leader of the specification at once. A stamp is an epoch and a Lamport time. A round is one
//! pending operation with both of its phases, and its command is that one call.

use std::collections::BTreeSet;

use quorate_checker::refinement::{StateRef, Step};
use quorate_machine::{CallId, Map};
use quorate_proofs::{Refinement, Value, pair};
use quorate_storage::cap::{
    self, Call, Cap, Effect, Epoch, Event, Goal, Message, Origin, Pending, Setting,
};
use quorate_values::kv::{Operation, Reply};

use crate::store::abstraction::{
    Answer, Key, KeyPaxos, Member, Owner, Phase, Request, Role, Round, Rules, SPECIFICATION, Said,
    Version, differences, owned_term,
};

/// The judge of the steps of a [`Cap`] whose setting is [`Setting::Leader`]. The other settings are
/// outside the specification, and none of their steps is refused.
pub fn refinement() -> Refinement<Key<Cap>> {
    Refinement::new(&SPECIFICATION, |step: &Step<'_, Cap>| {
        match step.machine.setting {
            Setting::Leader { .. } => Key::all_of(step),
            Setting::Leaderless { .. } => Vec::new(),
        }
    })
}

impl KeyPaxos for Cap {
    fn rules(&self) -> Rules {
        Rules {
            members: self.members,
            owner: Owner::InTerm,
            writes_blindly: matches!(self.setting, Setting::Leader { clients_max: 0, .. }),
        }
    }

    fn keys(step: &Step<'_, Self>) -> BTreeSet<String> {
        let (old, new) = (&step.before.durable.versions, &step.after.durable.versions);
        let mut keys = differences(old, new).collect::<BTreeSet<_>>();
        let none = Map::new();
        let [old, new] =
            [&step.before, &step.after].map(|it| it.volatile.map_or(&none, |it| &it.pending));
        for number in differences(old, new) {
            let versions = old.get(number).into_iter().chain(new.get(number));
            keys.extend(versions.map(|pending| &pending.key));
        }
        for (_, message) in step.sent.iter().chain(&step.received) {
            if let Message::Query { key, .. } | Message::Store { key, .. } = message {
                keys.insert(key);
            }
        }
        keys.into_iter().cloned().collect()
    }

    fn member(&self, state: &StateRef<'_, Self>, key: &str) -> Member {
        let durable = state.durable;
        let id = |number| {
            round_id(cap::Operation {
                incarnation: durable.incarnation,
                number,
            })
        };
        let pending = state.volatile.iter().flat_map(|it| &it.pending);
        let pending = pending.filter(|(_, pending)| pending.key == key);
        Member {
            term: term(durable.epoch),
            vote: durable.epoch.leader.filter(|leader| *leader == self.me),
            role: match state.volatile.map(|it| it.role) {
                None | Some(cap::Role::Follower) => Role::Follower,
                Some(cap::Role::Candidate | cap::Role::Leader) => Role::Leader,
            },
            held: durable.versions.get(key).map(version).unwrap_or_default(),
            last_round: match state.volatile {
                Some(volatile) => id(volatile.next) - 1,
                None => pair(durable.incarnation, 0),
            },
            rounds: pending
                .map(|(number, it)| round(id(*number), *number, it))
                .collect::<Vec<_>>(),
        }
    }

    /// An answer names no key. It concerns the key of its operation, which is the only key of the
    /// step that sends it, and of the step that counts it.
    fn message(message: &Message, key: &str) -> Option<Said> {
        match message {
            Message::Query {
                operation,
                epoch,
                key: named,
            } => (named == key).then(|| Said::Ask {
                round: round_id(*operation),
                term: term(*epoch),
            }),
            Message::Answer {
                operation,
                version: held,
            } => Some(Said::Report {
                round: round_id(*operation),
                version: version(held),
            }),
            Message::Store {
                operation,
                key: named,
                version: offered,
            } => (named == key).then(|| Said::Offer {
                round: round_id(*operation),
                version: version(offered),
            }),
            Message::Stored { operation } => Some(Said::Accept {
                round: round_id(*operation),
            }),
            Message::Return { .. } => Some(Said::Answer),
            Message::Behind { .. } | Message::Spread { .. } | Message::Pass { .. } => None,
        }
    }

    fn event(_: &Event, _: &str) -> Option<Said> {
        Some(Said::Answer)
    }

    fn answers(step: &Step<'_, Self>) -> Vec<Answer> {
        if let Some((_, Message::Return { .. })) = step.received {
            return Vec::new(); // The leader has given this answer.
        }
        let request = step.call.map(called);
        let written = request.and_then(|it| step.after.durable.versions.get(it.operation.key()));
        let answers = step.events.iter().filter_map(|event| {
            let (call_id, reply) = match event {
                Event::Done { call_id, .. } => (call_id, Some(Reply::Done)),
                Event::Got { call_id, value, .. } => (call_id, Some(Reply::Value(value.clone()))),
                Event::Replied { call_id, reply, .. } => (call_id, Some(reply.clone())),
                Event::Refused {
                    call_id,
                    effect: Effect::None,
                    ..
                } => (call_id, None),
                Event::Refused { .. } | Event::Elected { .. } => return None,
            };
            Some(Answer {
                call_id: *call_id,
                reply,
                written: written.map(version),
            })
        });
        answers.chain(returned(step)).collect()
    }

    fn new_request(step: &Step<'_, Self>, call_id: CallId) -> Option<Request> {
        step.call.map(called).filter(|it| it.call_id == call_id)
    }
}

fn term(epoch: Epoch) -> u64 {
    let owned = |leader| owned_term(epoch.number, leader);
    epoch.leader.map_or(0, owned)
}

/// The id of a round. The rounds of an incarnation are those between `pair(incarnation - 1, 0)` and
/// `pair(incarnation, 0)`, so that the last round of a new node is 0.
fn round_id(operation: cap::Operation) -> Value {
    pair(operation.incarnation.saturating_sub(1), operation.number) + 1
}

fn version(version: &cap::Version) -> Version {
    Version {
        term: term(version.tag.epoch),
        number: version.tag.time(),
        value: version.value.clone(),
        is_chosen: false,
    }
}

/// The call that an operation serves. The command of a follower gets an id that no call has.
fn call_id(number: u64, pending: &Pending) -> CallId {
    match pending.origin {
        Origin::Call | Origin::Repetition => pending.call_id,
        Origin::Follower { .. } => CallId::MAX - number,
    }
}

/// The answer to a follower, if the step ends the operation of its command with a reply.
fn returned(step: &Step<'_, Cap>) -> Option<Answer> {
    let reply = step.sent.iter().find_map(|(_, message)| {
        let Message::Return { reply, .. } = message else {
            return None;
        };
        Some(reply.clone())
    })?;
    let before = &step.before.volatile?.pending;
    let number = step.after.volatile?.pending.removed_since(before).next()?;
    Some(Answer {
        call_id: call_id(*number, before.get(number)?),
        reply: Some(reply),
        written: None,
    })
}

fn round(id: Value, number: u64, pending: &Pending) -> Round {
    let version = version(&pending.version);
    let (answered, phase) = match pending.phase {
        cap::Phase::Query { answered, .. } => {
            let (term, newest) = (term(pending.epoch), version);
            (answered, Phase::Asking { term, newest })
        }
        cap::Phase::Store { stored } => {
            let replies = Some(Vec::from_iter(due_reply(pending)));
            (stored, Phase::Offering { version, replies })
        }
    };
    let key = pending.key.clone();
    let operation = match pending.goal.clone() {
        Goal::Put(Some(value)) => Operation::Put { key, value },
        Goal::Put(None) => Operation::Delete { key },
        Goal::Get => Operation::Get { key },
        Goal::Once { operation, .. } | Goal::Apply(operation) => operation,
    };
    let command = vec![Request {
        call_id: call_id(number, pending),
        operation,
        has_id: matches!(pending.goal, Goal::Once { .. }),
    }];
    Round {
        id,
        command,
        answered,
        phase,
    }
}

/// The reply that is due when an operation's store phase ends.
fn due_reply(pending: &Pending) -> Option<Reply> {
    let version = &pending.version;
    match &pending.goal {
        Goal::Put(_) => Some(Reply::Done),
        Goal::Get => Some(Reply::Value(version.value.clone())),
        Goal::Once { .. } | Goal::Apply(_) => pending.reply.clone(),
    }
}

/// The meaning of a call.
fn called(call: &Call) -> Request {
    let (call_id, operation) = match call.clone() {
        Call::Put {
            call_id,
            key,
            value,
        } => (call_id, Operation::Put { key, value }),
        Call::Delete { call_id, key } => (call_id, Operation::Delete { key }),
        Call::Get { call_id, key } => (call_id, Operation::Get { key }),
        Call::Command {
            call_id, operation, ..
        }
        | Call::Apply { call_id, operation } => (call_id, operation),
    };
    Request {
        call_id,
        has_id: matches!(call, Call::Command { .. }) && !matches!(operation, Operation::Get { .. }),
        operation,
    }
}
