//! The meaning of the strong store's state and messages in the terms of `strong-store.spec`.
//!
//! Each key is an instance of the specification. Terms, roles and rounds (the numbers that a leader
//! gives its operations) are shared: a key sees the rounds of other keys as rounds that are
//! skipped.

use std::collections::BTreeSet;

use quorate_checker::refinement::{StateRef, Step};
use quorate_machine::protocol::{Answer, Member, Numbered};
use quorate_machine::{CallId, NodeId, NodeSet};
use quorate_papers::strong_store::{
    self, Call, Key, Message, Operation, Phase, Record, Role, Round, Store, Term,
};
use quorate_prover::{
    Abstraction, Quorum, Refinement, Suggestions, Trusted, Value, View, auxiliary, encoded, hashed,
    pair,
};
pub use quorate_specs::STRONG_STORE as SPECIFICATION;

use super::execute;

type Replica = Member<Store>;

/// Returns the check that each step of a node refines the specification.
pub(super) fn refinement() -> Refinement<OneKey> {
    Refinement::new(&SPECIFICATION, |step: &Step<'_, Replica>| {
        let keys = keys(step).into_iter();
        keys.map(|key| OneKey::new(key, step)).collect::<Vec<_>>()
    })
    .allow_untaken_actions()
}

/// One key, during one step of one node.
#[derive(Debug, Hash)]
pub(super) struct OneKey {
    key: Key,
    me: NodeId,
    members: NodeSet,
    /// True if the step's input is for this key. Then so are the answers that the step receives and
    /// sends, which name no key.
    is_addressed: bool,
    /// The client request for this key that caused the step. The specification is told of no other,
    /// so a round can begin only in the step of its request.
    called: Option<CallId>,
    /// The client request that the step may execute.
    call: Option<Numbered<Call>>,
    /// The newest record of the key that the node has had or been told: the one for that client
    /// request.
    newest: Record,
}

impl OneKey {
    fn new(key: Key, step: &Step<'_, Replica>) -> Self {
        let is_addressed = key_of_input(step) == Some(&key);
        let answered = answered_operation(step)
            .map(|(_, operation)| Numbered(operation.id, operation.call.clone()));
        let mut newest = step.before.durable.record(&key);
        if let Some((_, Message::Answer { record, .. })) = step.received
            && is_addressed
            && record.stamp() > newest.stamp()
        {
            newest = record.clone();
        }
        Self {
            key,
            me: step.node,
            members: step.machine.members,
            is_addressed,
            called: step.call.map(|call| call.0).filter(|_| is_addressed),
            call: step.call.cloned().or(answered).filter(|_| is_addressed),
            newest,
        }
    }

    /// The command that the step may execute, with the value that it finds, the value that it
    /// leaves, and its reply.
    fn execution(&self) -> Option<[Value; 4]> {
        let Numbered(id, call) = self.call.as_ref()?;
        let found = &self.newest.value;
        let mut value = found.clone();
        let reply = execute(&mut value, call);
        Some([(*id).into(), hashed(found), hashed(&value), hashed(&reply)])
    }

    fn add_operation(
        &self,
        disk: &strong_store::Disk,
        round: Round,
        operation: &Operation,
        view: &mut View<'_>,
    ) {
        let me = self.me;
        let round = round_id(disk.term, round);
        match &operation.phase {
            Phase::Query => {
                view.local("open", (round, operation.id));
                view.fact("asks", (me, round, disk.term));
                // The leader keeps each answer that is newer than its own record.
                let newest = stamp_of(&disk.record(&self.key));
                for node in operation.answered {
                    view.fact("report", (node, me, round, newest));
                }
            }
            Phase::Prepare { found, record } => {
                add_record(record, view);
                view.fact("offers", (me, round, stamp_of(record)));
                view.fact("outcome", (me, round, operation.id, hashed(found)));
                if record.value == *found {
                    view.fact("spared", (me, round, operation.id));
                }
                for node in operation.answered {
                    view.fact("accepted", (node, me, round));
                }
            }
        }
    }
}

impl Abstraction for OneKey {
    type Machine = Replica;

    /// Taken on trust: the abstraction of a step knows only the one command that the step may
    /// execute, and only that step's client request.
    const TRUSTED: &'static [Trusted] = &[Trusted::Name("does"), Trusted::Name("client_calls")];

    fn instance(&self) -> Value {
        hashed(&self.key)
    }

    fn state(&self, state: &StateRef<'_, Replica>, view: &mut View<'_>) {
        let term = state.durable.term;
        view.local("term", term);
        if let Some(candidate) = state.durable.voted_for {
            view.local("voted", candidate);
            view.fact("vote", (self.me, term, candidate));
        }
        match state
            .volatile
            .map_or(Role::Follower, |volatile| volatile.role)
        {
            // A follower can begin its next round only in a later term.
            Role::Follower => view.local("last", round_id(term + 1, 0)),
            Role::Candidate(votes) => {
                view.local("candidate", ());
                view.local("last", round_id(term, 0));
                for voter in votes {
                    view.fact("vote", (voter, term, self.me));
                }
            }
            Role::Leader { last_round } => {
                view.local("leader", ());
                view.local("last", round_id(term, last_round));
            }
        }
        let record = state.durable.record(&self.key);
        view.local("held", stamp_of(&record));
        add_record(&record, view);
        for (round, operation) in pending(state) {
            if *operation.call.key() == self.key {
                self.add_operation(state.durable, round, operation, view);
            }
        }
    }

    fn message(&self, from: NodeId, to: NodeId, message: &Message, view: &mut View<'_>) {
        let term = message.term();
        let is_for_key = key_of_request(message).map_or(self.is_addressed, |key| *key == self.key);
        match message {
            Message::RequestVote { .. } | Message::Heartbeat { .. } => {}
            Message::Vote { .. } => view.fact("vote", (from, term, to)),
            _ if !is_for_key => {}
            Message::Query { round, .. } => view.fact("asks", (from, round_id(term, *round), term)),
            Message::Answer { round, record, .. } => {
                let round = round_id(term, *round);
                view.fact("report", (from, to, round, stamp_of(record)));
                add_record(record, view);
            }
            Message::Prepare { round, record, .. } => {
                view.fact("offers", (from, round_id(term, *round), stamp_of(record)));
                add_record(record, view);
            }
            Message::Prepared { round, .. } => {
                view.fact("accepted", (from, to, round_id(term, *round)));
            }
            Message::Commit { record, .. } => add_record(record, view),
        }
    }

    fn event(
        &self,
        Numbered(id, answer): &Numbered<Answer<strong_store::Value>>,
        step: &Step<'_, Replica>,
        view: &mut View<'_>,
    ) {
        match answer {
            // A reply in a step that concerns no key must be justified by every key.
            Answer::Reply(value) if self.is_addressed || key_of_input(step).is_none() => {
                view.fact("told", (*id, hashed(value)));
            }
            Answer::Refused => {
                if let Some(round) = round_of(&step.before, &self.key, *id) {
                    view.fact("spared", (self.me, round, *id));
                }
            }
            Answer::Reply(_) | Answer::Unknown => {}
        }
    }

    fn quorum(&self, name: &str, _: &[Value]) -> Option<Quorum> {
        (name == "majority").then(|| Quorum::at_least(self.members.majority(), self.members))
    }

    fn relation(&self, name: &str, arguments: &[Value]) -> Option<bool> {
        match name {
            "does" => Some(self.execution().is_some_and(|known| known == arguments)),
            "client_calls" => Some(self.called.is_some_and(|id| arguments == [id.into()])),
            _ => None,
        }
    }

    fn function(&self, name: &str, arguments: &[Value]) -> Option<Value> {
        match (name, arguments) {
            ("term_of", [stamp]) => Some(stamp >> u64::BITS),
            ("absent", []) => Some(hashed(&Record::NONE.value)),
            _ => None,
        }
    }

    /// Some steps pass through states that they do not show. For example, in a cluster of one, a
    /// round begins and ends in the step of its client request.
    fn suggest(&self, step: &Step<'_, Replica>, suggestions: &mut Suggestions<'_>) {
        for Numbered(id, answer) in &step.events {
            if *answer == Answer::Refused
                && let Some(round) = round_of(&step.before, &self.key, *id)
            {
                suggestions.action("abandon", (round, *id));
            }
        }
        let Some(Role::Leader { last_round }) = step.after.volatile.map(|volatile| volatile.role)
        else {
            return;
        };
        let term = step.after.durable.term;
        if term != step.before.durable.term {
            suggestions.action("campaign", term);
            suggestions.action("win", ());
        }
        let Some([command, found, value, reply]) = self.execution() else {
            return;
        };
        let round = round_id(
            term,
            answered_operation(step).map_or(last_round, |(round, _)| round),
        );
        if step.call.is_some() {
            suggestions.action("begin", (round, command));
        }
        let base = stamp_of(&self.newest);
        let made = stamp_of(&step.after.durable.record(&self.key));
        if made == base {
            if !step.events.is_empty() {
                suggestions.action("abandon", (round, command));
            }
        } else if value == found {
            suggestions.action("copy", (base, made, found));
            suggestions.action("confirm", (round, command));
        } else {
            suggestions.action("write", (round, command, base, made, found, value, reply));
        }
    }
}

fn add_record(record: &Record, view: &mut View<'_>) {
    view.fact("version", (stamp_of(record), hashed(&record.value)));
    if record.is_committed {
        view.fact("chosen", stamp_of(record));
    }
}

fn stamp_of(record: &Record) -> Value {
    let Record { term, version, .. } = record;
    let stamp = format_args!("(term={term}, version={version})");
    encoded("stamp", pair(*term, *version), &stamp)
}

/// Orders the rounds of all terms. Round 0 of term 1 is 0, with which the specification begins.
fn round_id(term: Term, round: Round) -> Value {
    let value = pair(term.saturating_sub(1), round);
    match round {
        // Round 0 is no request, and only precedes those of its term.
        0 => auxiliary("round", value),
        _ => encoded(
            "round",
            value,
            &format_args!("(term={term}, round={round})"),
        ),
    }
}

fn pending<'a>(
    state: &StateRef<'a, Replica>,
) -> impl Iterator<Item = (Round, &'a Operation)> + use<'a> {
    let all = state
        .volatile
        .into_iter()
        .flat_map(|volatile| &volatile.pending);
    all.map(|(round, operation)| (*round, operation))
}

/// The id of the round of a pending request, if that request is for `key`.
fn round_of(state: &StateRef<'_, Replica>, key: &Key, id: CallId) -> Option<Value> {
    let (round, _) =
        pending(state).find(|(_, operation)| operation.id == id && operation.call.key() == key)?;
    Some(round_id(state.durable.term, round))
}

/// The pending operation for which the step receives an answer.
fn answered_operation<'a>(step: &Step<'a, Replica>) -> Option<(Round, &'a Operation)> {
    let (_, Message::Answer { term, round, .. } | Message::Prepared { term, round }) =
        step.received?
    else {
        return None;
    };
    let operation = step.before.volatile?.pending.get(round)?;
    (*term == step.before.durable.term).then_some((*round, operation))
}

fn key_of_request(message: &Message) -> Option<&Key> {
    match message {
        Message::Query { key, .. } | Message::Prepare { key, .. } | Message::Commit { key, .. } => {
            Some(key)
        }
        Message::RequestVote { .. }
        | Message::Vote { .. }
        | Message::Heartbeat { .. }
        | Message::Answer { .. }
        | Message::Prepared { .. } => None,
    }
}

/// The key of the step's client request or message. An answer is for the key of its pending
/// operation.
fn key_of_input<'a>(step: &Step<'a, Replica>) -> Option<&'a Key> {
    if let Some(Numbered(_, call)) = step.call {
        return Some(call.key());
    }
    let (_, message) = step.received?;
    key_of_request(message)
        .or_else(|| answered_operation(step).map(|(_, operation)| operation.call.key()))
}

/// Every key that occurs in the step.
fn keys(step: &Step<'_, Replica>) -> BTreeSet<Key> {
    let mut keys = BTreeSet::from_iter(key_of_input(step));
    keys.extend(
        step.sent
            .iter()
            .filter_map(|(_, message)| key_of_request(message)),
    );
    for state in [&step.before, &step.after] {
        keys.extend(state.durable.records.keys());
        keys.extend(pending(state).map(|(_, operation)| operation.call.key()));
    }
    // A step without a key must still follow the rules of elections, and make up no reply.
    if keys.is_empty() {
        return BTreeSet::from([Key::new()]);
    }
    keys.into_iter().cloned().collect()
}
