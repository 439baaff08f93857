//! The meaning of stores, snapshots, commands and their replies in the terms of
//! `linearizable.spec`, as `raft-linearizable.spec` and `raft-reads.spec` include it.

use quorate_checker::refinement::{StateRef, Step};
use quorate_machine::{CallId, Machine, NodeId};
use quorate_protocols::consensus::raft::server::{self, Server};
use quorate_protocols::consensus::raft::{
    Call, Chunk, Command, Event, Index, Leader, Message, Piece, Raft, Reply, Rest, Role, Snapshot,
    Store, Volatile,
};
use quorate_prover::{Abstraction, Quorum, Refinement, Suggestions, Trusted, Value, View, hashed};
use quorate_specs::RAFT_LINEARIZABLE;

use super::{HasRaft, RaftAbstraction, Voters};
use crate::consensus::sequential::{
    self, Replica, Request, Rules, Session, Trail, result_of, trusting_a_trail,
};

/// Returns the refinement check for the log and the commands of [`Raft`], or of the [`Server`] that
/// contains it. The voters may change.
pub fn refinement<M: HasCalls>() -> Refinement<CommandsAbstraction<M>> {
    Refinement::new(&RAFT_LINEARIZABLE, |step: &Step<'_, M>| {
        [CommandsAbstraction::new(step, Voters::Changing)]
    })
    .allow_untaken_actions()
}

/// A member that takes Raft's client requests.
pub trait HasCalls: HasRaft + Machine<Call = Call> {
    /// The client requests that the member keeps in order to forward them to the leader.
    fn kept_calls(volatile: &Self::Volatile) -> impl Iterator<Item = &Call>;
}

impl HasCalls for Raft {
    fn kept_calls(_: &Volatile) -> impl Iterator<Item = &Call> {
        [].into_iter()
    }
}

impl HasCalls for Server {
    fn kept_calls(volatile: &server::Volatile) -> impl Iterator<Item = &Call> {
        volatile.pending.values().map(|(call, _)| call)
    }
}

pub(super) fn leader_of<'a, M: HasRaft>(state: &StateRef<'a, M>) -> Option<&'a Leader> {
    match &M::volatile(state.volatile?).role {
        Role::Leader(leader) => Some(leader),
        Role::Follower { .. } | Role::PreCandidate { .. } | Role::Candidate { .. } => None,
    }
}

fn id_of(call: &Call) -> CallId {
    match call {
        Call::Command { call_id, .. }
        | Call::Read { call_id, .. }
        | Call::ReadIndex { call_id }
        | Call::Members { call_id, .. }
        | Call::Transfer { call_id, .. } => *call_id,
    }
}

/// The client request with this id, if it is the input of a step or was kept before it.
pub(super) fn call_with<'a, M: HasCalls>(step: &Step<'a, M>, call_id: CallId) -> Option<&'a Call> {
    let input = match step.received {
        Some((_, Message::Forward(call))) => Some(call),
        Some(_) | None => step.call,
    };
    let kept = step.before.volatile.into_iter().flat_map(M::kept_calls);
    input
        .into_iter()
        .chain(kept)
        .find(|call| id_of(call) == call_id)
}

/// The replies of a step, to its own clients and to the members that forwarded requests.
pub(super) fn replies<'a, M: HasRaft>(step: &Step<'a, M>) -> Vec<(CallId, &'a Reply)> {
    let mut replies = Vec::new();
    for &(_, message) in &step.sent {
        if let Message::Answer(call_id, reply) = message {
            replies.push((*call_id, reply));
        }
    }
    for &event in &step.events {
        if let Event::Replied { call_id, reply } = event {
            replies.push((*call_id, reply));
        }
    }
    replies
}

fn command_of(call: &Call) -> Option<Command> {
    let Call::Command {
        request_id,
        operation,
        ..
    } = call
    else {
        return None;
    };
    Some(Command::Apply {
        request_id: *request_id,
        operation: operation.clone(),
    })
}

/// The command of a client request that the step answers. A leader keeps only its index.
fn answered_command<M: HasCalls>(step: &Step<'_, M>, call_id: CallId) -> Option<Command> {
    if let Some(call) = call_with(step, call_id) {
        return command_of(call);
    }
    let mut waiting = leader_of(&step.before)?.waiting.iter();
    let (index, _) = waiting.find(|(_, waiting)| **waiting == call_id)?;
    let unwritten = step.before.volatile.and_then(M::unwritten);
    let log = unwritten.unwrap_or(&step.before.durable.log);
    Some(log.get(*index)?.command.clone())
}

fn request_of(command: &Command) -> Option<Request> {
    let Command::Apply {
        request_id,
        operation,
    } = command
    else {
        return None;
    };
    let (client, digest) = (request_id.client.into(), operation.digest().0);
    Some(Request::new(hashed(command), client, *request_id, digest))
}

fn replica(index: Index, store: &Store) -> Replica {
    let records = store.sessions.range(..);
    Replica {
        index: index.0,
        values: store.values.clone(),
        sessions: records
            .map(|(client, record)| Session::new((*client).into(), record))
            .collect(),
        forgotten: store.sessions.forgotten(),
    }
}

fn replica_in(snapshot: &Snapshot) -> Replica {
    replica(snapshot.position.index, &snapshot.store)
}

/// A member that is down will begin with its snapshot.
fn replica_of<M: HasRaft>(state: &StateRef<'_, M>) -> Replica {
    match state.volatile.map(M::volatile) {
        Some(volatile) => replica(volatile.commit, &volatile.store),
        None => replica_in(&state.durable.snapshot),
    }
}

/// The state in a chunk, if that is a whole snapshot.
fn whole_snapshot(chunk: &Chunk) -> Option<Replica> {
    if chunk.offset > 0 || chunk.rest == Rest::More {
        return None;
    }
    let mut replica = Replica {
        index: chunk.position.index.0,
        forgotten: chunk.forgotten,
        ..Replica::default()
    };
    for piece in &chunk.pieces {
        match piece {
            Piece::Value(key, value) => replica.values.set(key.clone(), value.clone()),
            Piece::Session(client, record) => {
                let session = Session::new((*client).into(), record);
                replica.sessions.push(session);
            }
        }
    }
    Some(replica)
}

fn add_invoked(command: &Command, view: &mut View<'_>) {
    if let Command::Apply { .. } = command {
        view.fact("invoked", hashed(command));
    }
}

/// The abstraction of one step of one member.
#[derive(Debug, Hash)]
pub struct CommandsAbstraction<M> {
    raft: RaftAbstraction<M>,
    pub(super) trail: Trail,
    /// The client requests that the step answers, with their commands.
    answered: Vec<(CallId, Value)>,
    /// The snapshot that the step installs.
    installed: Option<Value>,
}

impl<M: HasCalls> CommandsAbstraction<M> {
    pub(super) fn new(step: &Step<'_, M>, voters: Voters) -> Self {
        let rules = Rules {
            sessions_max: step.machine.raft().clients_max,
            records_early_ids: false,
        };
        let (mut trail, mut installed) = (Trail::default(), None);
        trail.called = step.call.and_then(command_of).as_ref().map(hashed);
        trail.start_at(replica_of(&step.before));
        for event in &step.events {
            if let Event::Installed { .. } = event {
                let replica = replica_in(&step.after.durable.snapshot);
                installed = Some(replica.value());
                trail.start_at(replica);
            } else if let Event::Committed { index, entry, .. } = event {
                match (&entry.command, request_of(&entry.command)) {
                    (Command::Apply { operation, .. }, Some(request)) => {
                        let call = sequential::Call {
                            request,
                            operation,
                            moment: index.0,
                        };
                        trail.apply(index.0, &call, rules);
                    }
                    (command, _) => trail.skip(index.0, hashed(command)),
                }
            }
        }
        let mut answered = Vec::new();
        for (call_id, _) in replies(step) {
            if let Some(request) = answered_command(step, call_id)
                .as_ref()
                .and_then(request_of)
            {
                trail.know(request);
                answered.push((call_id, request.command));
            }
        }
        Self {
            raft: RaftAbstraction::new(step.machine, voters),
            trail,
            answered,
            installed,
        }
    }

    fn add_reply(&self, call_id: CallId, reply: &Reply, view: &mut View<'_>) {
        if let Some((_, command)) = self.answered.iter().find(|(id, _)| *id == call_id)
            && let Some(result) = result_of(reply)
        {
            view.fact("told", (*command, result));
        }
    }
}

impl<M: HasCalls> Abstraction for CommandsAbstraction<M> {
    type Machine = M;

    /// Also taken on trust: a snapshot that arrives in several chunks is the one that was sent.
    const TRUSTED: &'static [Trusted] = trusting_a_trail![Trusted::Name("image")];

    fn state(&self, state: &StateRef<'_, M>, view: &mut View<'_>) {
        self.raft.state(state, view);
        replica_of(state).add_as_own(view);
        view.fact("image", replica_in(&state.durable.snapshot).value());
        let followers = leader_of(state).into_iter();
        for progress in followers.flat_map(|leader| leader.progress.values()) {
            if let Some(sending) = &progress.sending {
                view.fact("image", replica_in(&sending.snapshot).value());
            }
        }
        let unwritten = state.volatile.and_then(M::unwritten);
        for entry in unwritten.unwrap_or(&state.durable.log).entries() {
            add_invoked(&entry.command, view);
        }
        let calls = state.volatile.into_iter().flat_map(M::kept_calls);
        for command in calls.filter_map(command_of) {
            add_invoked(&command, view);
        }
    }

    fn message(&self, from: NodeId, to: NodeId, message: &Message, view: &mut View<'_>) {
        self.raft.message(from, to, message, view);
        if let Message::AppendEntries { entries, .. } = message {
            for entry in entries {
                add_invoked(&entry.command, view);
            }
        } else if let Message::Forward(call) = message
            && let Some(command) = command_of(call)
        {
            add_invoked(&command, view);
        } else if let Message::Answer(call_id, reply) = message {
            self.add_reply(*call_id, reply, view);
        } else if let Message::InstallSnapshot { chunk, .. } = message
            && let whole = whole_snapshot(chunk).map(|replica| replica.value())
            && let Some(state) = whole.or(self.installed)
        {
            view.fact("image", state);
        }
    }

    fn event(&self, event: &Event, step: &Step<'_, M>, view: &mut View<'_>) {
        self.raft.event(event, step, view);
        if let Event::Committed { index, .. } = event {
            self.trail.add_images(index.0..=index.0, view);
        } else if let Event::Replied { call_id, reply } = event {
            self.add_reply(*call_id, reply, view);
        }
    }

    fn quorum(&self, name: &str, arguments: &[Value]) -> Option<Quorum> {
        self.raft.quorum(name, arguments)
    }

    fn relation(&self, name: &str, arguments: &[Value]) -> Option<bool> {
        let of_log = || self.raft.relation(name, arguments);
        self.trail.relation(name, arguments).or_else(of_log)
    }

    fn function(&self, name: &str, arguments: &[Value]) -> Option<Value> {
        let of_log = || self.raft.function(name, arguments);
        self.trail.function(name, arguments).or_else(of_log)
    }

    fn suggest(&self, step: &Step<'_, M>, suggestions: &mut Suggestions<'_>) {
        self.raft.suggest(step, suggestions);
    }
}
