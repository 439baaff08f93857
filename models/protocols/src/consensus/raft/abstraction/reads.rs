//! The meaning of heartbeat rounds, reads and replies in the terms of `raft-reads.spec`. Everything
//! else means what it means for `raft.spec` and `linearizable.spec`.
//!
//! A reply does not name the state that it was read from. So each reply to a read is compared with
//! what the member's store gives, at the indexes that the store passes through in that step.

use std::collections::{BTreeMap, BTreeSet};

use quorate_checker::refinement::{StateRef, Step};
use quorate_machine::{CallId, NodeId};
use quorate_protocols::consensus::raft::{
    Application as _, Call, Event, Index, Membership, Message, Reads, Reply, Term,
};
use quorate_prover::{Abstraction, Quorum, Refinement, Suggestions, Trusted, Value, View, hashed};

use super::commands::{CommandsAbstraction, HasCalls, call_with, leader_of, replies};
use super::{HasRaft, READ_INDEX, Voters};
use crate::consensus::sequential::trusting_a_trail;

/// Returns the refinement check for the log, the commands and the reads of a member.
///
/// The check skips the steps that [`READ_INDEX`] does not describe: those of a member that reads
/// under leases, or that has other voters than the initial ones.
pub fn refinement<M: HasCalls>() -> Refinement<ReadsAbstraction<M>> {
    Refinement::new(&READ_INDEX, |step: &Step<'_, M>| {
        is_described(step).then(|| ReadsAbstraction::new(step))
    })
    .allow_untaken_actions()
}

fn is_described<M: HasCalls>(step: &Step<'_, M>) -> bool {
    let raft = step.machine.raft();
    let is_first = |members: Membership| !members.is_joint() && members.voters == raft.members;
    let states = [step.before.volatile, step.after.volatile];
    let mut running = states.into_iter().flatten().map(M::volatile);
    raft.reads == Reads::ReadIndex && running.all(|state| is_first(state.members.membership))
}

/// The abstraction of one step of one member.
#[derive(Debug, Hash)]
pub struct ReadsAbstraction<M> {
    raft: CommandsAbstraction<M>,
    /// The client requests that the step answers, unless they are known not to be reads. Each of
    /// these replies has to be justified as the reply to a read. An answer that arrives for another
    /// request says nothing, since its sender may have answered a command.
    reads: Vec<CallId>,
    /// The step's replies to reads, as far as the member's own store gives them.
    answers: Vec<Answer>,
    /// The tuples of the relation `shows` for those reads: data, a read, and its result.
    shown: Vec<[Value; 3]>,
}

/// A tuple of the specification's relation `gives`: a reply that the store gives to a read at some
/// index.
#[derive(Debug, Hash, PartialEq, Eq)]
struct Answer {
    read: Value,
    index: Value,
    reply: Value,
}

/// A member's knowledge of a client request that it answers.
enum Known<'a> {
    Read(&'a String),
    Command,
    Nothing,
}

/// Looks for a client request in the input of a step, and in the state before it.
fn look_up<'a, M: HasCalls>(step: &Step<'a, M>, call_id: CallId) -> Known<'a> {
    match call_with(step, call_id) {
        Some(Call::Read { key, .. }) => return Known::Read(key),
        Some(Call::Command { .. } | Call::Members { .. } | Call::Transfer { .. }) => {
            return Known::Command;
        }
        Some(Call::ReadIndex { .. }) | None => {}
    }
    let Some(leader) = leader_of(&step.before) else {
        return Known::Nothing;
    };
    if let Some(read) = leader.reads.iter().find(|read| read.call_id == call_id) {
        read.key.as_ref().map_or(Known::Nothing, Known::Read)
    } else if leader.waiting.values().any(|waiting| *waiting == call_id) {
        Known::Command
    } else {
        Known::Nothing
    }
}

/// The last index of a step at which the member's store gives this reply to a query.
fn source_of<M: HasRaft>(step: &Step<'_, M>, query: &String, reply: &Reply) -> Option<Index> {
    let after = M::volatile(step.after.volatile?);
    if after.store.values.read(query) == *reply {
        return Some(after.commit);
    }
    // The only member of a cluster can answer a read and then apply a command, in one step.
    let before = M::volatile(step.before.volatile?);
    let mut store = before.store.clone();
    let mut source = (store.values.read(query) == *reply).then_some(before.commit);
    for &event in &step.events {
        if let Event::Committed { index, entry, .. } = event {
            store.apply(*index, entry, step.machine.raft().clients_max);
            if store.values.read(query) == *reply {
                source = Some(*index);
            }
        }
    }
    source
}

/// The answers to reads that a leader finishes without a reply. A server drops the reply to a
/// client request that it has given up, and a request for a read index gets none.
fn unsent_answers<M: HasRaft>(step: &Step<'_, M>, sent: &[Answer]) -> Vec<Answer> {
    let leaders = (leader_of(&step.before), leader_of(&step.after));
    let ((Some(before), Some(after)), Some(state)) = (leaders, step.after.volatile) else {
        return Vec::new();
    };
    let state = M::volatile(state);
    let waiting = after.reads.iter().map(|read| read.call_id.into());
    let others: BTreeSet<Value> = waiting
        .chain(sent.iter().map(|answer| answer.read))
        .collect();
    let reads = before.reads.iter();
    reads
        .filter(|read| !others.contains(&read.call_id.into()))
        .map(|read| Answer {
            read: read.call_id.into(),
            index: state.commit.0.into(),
            reply: hashed(
                &read
                    .key
                    .as_ref()
                    .map_or(Reply::Done, |key| state.store.values.read(key)),
            ),
        })
        .collect()
}

/// Adds that a round has begun. Round 0 stands for none, and says nothing.
fn add_begun(term: Term, round: u64, view: &mut View<'_>) {
    if round > 0 {
        view.fact("begun", (term.0, round));
    }
}

/// Adds that a node has answered a round.
fn add_confirms(node: NodeId, term: Term, round: u64, view: &mut View<'_>) {
    if round > 0 {
        view.fact("confirms", (node, term.0, round));
    }
}

impl<M: HasCalls> ReadsAbstraction<M> {
    fn new(step: &Step<'_, M>) -> Self {
        let raft = CommandsAbstraction::new(step, Voters::Fixed);
        let (mut reads, mut answers, mut shown) = (Vec::new(), Vec::new(), Vec::new());
        for (call_id, reply) in replies(step) {
            match look_up(step, call_id) {
                Known::Read(query) => {
                    reads.push(call_id);
                    let readings = raft.trail.readings(query);
                    shown.extend(readings.map(|(data, result)| [data, call_id.into(), result]));
                    answers.extend(source_of(step, query, reply).map(|index| Answer {
                        read: call_id.into(),
                        index: index.0.into(),
                        reply: hashed(reply),
                    }));
                }
                Known::Nothing => reads.push(call_id),
                Known::Command => {}
            }
        }
        answers.extend(unsent_answers(step, &answers));
        Self {
            raft,
            reads,
            answers,
            shown,
        }
    }

    fn add_reply(&self, call_id: CallId, reply: &Reply, view: &mut View<'_>) {
        if self.reads.contains(&call_id) {
            view.fact("replied", (call_id, hashed(reply)));
            view.fact("saw", (call_id, hashed(reply)));
        }
    }
}

impl<M: HasCalls> Abstraction for ReadsAbstraction<M> {
    type Machine = M;

    /// Taken on trust, besides what [`CommandsAbstraction`] lists: the abstraction of a step knows
    /// only the answers that the step gives, and some steps are not checked.
    const TRUSTED: &'static [Trusted] = trusting_a_trail![
        Trusted::Name("image"),
        Trusted::Name("gives"),
        Trusted::Name("shows"),
        Trusted::UncheckedSteps,
    ];

    fn state(&self, state: &StateRef<'_, M>, view: &mut View<'_>) {
        self.raft.state(state, view);
        let Some(leader) = leader_of(state) else {
            return;
        };
        let term = state.durable.term;
        view.local("round", leader.round);
        add_begun(term, leader.round, view);
        for node in leader.confirmed {
            add_confirms(node, term, leader.round, view);
        }
        for read in &leader.reads {
            view.local("pending", (read.call_id, read.round, read.index.0));
            if read.confirmed {
                view.fact("confirmed", (term.0, read.round));
            }
        }
    }

    fn message(&self, from: NodeId, to: NodeId, message: &M::Message, view: &mut View<'_>) {
        self.raft.message(from, to, message, view);
        match message {
            Message::AppendEntries { term, round, .. } => add_begun(*term, *round, view),
            Message::InstallSnapshot { term, chunk } => add_begun(*term, chunk.round, view),
            Message::Appended { term, round, .. }
            | Message::Conflict { term, round, .. }
            | Message::Received { term, round, .. } => add_confirms(from, *term, *round, view),
            Message::Answer(call_id, reply) => self.add_reply(*call_id, reply, view),
            // The specification lets any node `call` a read, so a forwarded one needs no fact.
            Message::Forward(_)
            | Message::ReadIndex(..)
            | Message::RequestPreVote { .. }
            | Message::PreVote { .. }
            | Message::RequestVote { .. }
            | Message::RequestVoteAsTransferee { .. }
            | Message::Vote { .. }
            | Message::Stale { .. }
            | Message::TimeoutNow { .. } => {}
        }
    }

    fn event(&self, event: &M::Event, step: &Step<'_, M>, view: &mut View<'_>) {
        self.raft.event(event, step, view);
        if let Event::Replied { call_id, reply } = event {
            self.add_reply(*call_id, reply, view);
        }
    }

    fn quorum(&self, name: &str, arguments: &[Value]) -> Option<Quorum> {
        self.raft.quorum(name, arguments)
    }

    /// A member knows `gives` only for its own store. Elsewhere the relation counts as false, which
    /// can only disable an action.
    fn relation(&self, name: &str, arguments: &[Value]) -> Option<bool> {
        match (name, arguments) {
            ("gives", &[read, index, reply]) => {
                Some(self.answers.contains(&Answer { read, index, reply }))
            }
            ("shows", &[data, read, result]) => Some(self.shown.contains(&[data, read, result])),
            _ => self.raft.relation(name, arguments),
        }
    }

    fn function(&self, name: &str, arguments: &[Value]) -> Option<Value> {
        self.raft.function(name, arguments)
    }

    /// Spares the refinement check from trying each index of the log for each read.
    fn suggest(&self, step: &Step<'_, M>, suggestions: &mut Suggestions<'_>) {
        self.raft.suggest(step, suggestions);
        let Some(after) = leader_of(&step.after) else {
            return;
        };
        let before = leader_of(&step.before);
        let old_reads = before.iter().flat_map(|leader| &leader.reads);
        let mut reads: BTreeMap<Value, (u64, Value)> = old_reads
            .map(|read| (read.call_id.into(), (read.round, read.index.0.into())))
            .collect();
        let mut accept = |read: Value, round: u64, index: Value| {
            reads.entry(read).or_insert_with(|| {
                suggestions.action("accept", (read, round, index));
                (round, index)
            });
        };
        for read in &after.reads {
            accept(read.call_id.into(), read.round, read.index.0.into());
        }
        // The only member of a cluster answers a read in the step that accepts it.
        for answer in &self.answers {
            accept(answer.read, after.round, answer.index);
        }
        if after.round > before.map_or(0, |leader| leader.round) {
            suggestions.action("begin", after.round);
        }
        for Answer { read, index, reply } in &self.answers {
            let (round, read_index) = reads[read];
            suggestions.action("answer", (*read, round, read_index, *index, *reply));
        }
    }
}
