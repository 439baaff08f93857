//! Worlds of session guarantees. A client carries a *token*, which records the stamps that it has
//! written and read, from each answer to its next call at any node.

use quorate_machine::protocol::Answer;
use quorate_storage::database::{
    Call, Database, Durable, Event, Message, Stamp, Timer, Token, Volatile,
};

use super::obsolete::Replica;
use super::properties::{
    CALLS_RETURN, MONOTONIC_READS, MONOTONIC_WRITES, READ_YOUR_WRITES, WRITES_FOLLOW_READS,
};
use super::script::Op::{Read, SetClockBack, Write};
use super::script::Script;
use super::{
    Cluster, KEY, LEVEL_ONE, ROUNDS, answered_call, clients, new_write, scripts, serving_in,
};
use crate::prelude::*;

/// For each client, the newest stamp that it has written and the newest stamp that it has read.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct History {
    /// The client of each call in progress.
    client_of: Map<CallId, usize>,
    written: Map<usize, Stamp>,
    read: Map<usize, Stamp>,
    violations: Violations,
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut separator = "";
        for (verb, stamps) in [("wrote", &self.written), ("read", &self.read)] {
            for (client, stamp) in stamps {
                write!(f, "{separator}client {client} {verb} {stamp:?}")?;
                separator = ", ";
            }
        }
        if separator.is_empty() {
            write!(f, "nothing has returned")?;
        }
        write!(f, "{}", self.violations)
    }
}

impl<M: Machine<Call = Call, Event = Event>> Ghost<M> for History {
    fn on_call(&mut self, client: usize, _: NodeId, call: &Call) {
        if let Some(call_id) = Database::call_id(call) {
            self.client_of.insert(call_id, client);
        }
    }

    fn on_event(&mut self, _: NodeId, event: &Event) {
        let Some(client) = self.client_of.remove(&answered_call(event)) else {
            return;
        };
        let written = self.written.get(&client).copied();
        let read = self.read.get(&client).copied();
        match event {
            Event::Wrote { token, .. } => {
                let stamp = token.of(KEY).stamp;
                self.violations.note(stamp < written, MONOTONIC_WRITES);
                self.violations.note(stamp < read, WRITES_FOLLOW_READS);
                if let Some(stamp) = stamp.max(written) {
                    self.written.insert(client, stamp);
                }
            }
            Event::Read { token, .. } => {
                let stamp = token.of(KEY).stamp;
                self.violations.note(stamp < written, READ_YOUR_WRITES);
                self.violations.note(stamp < read, MONOTONIC_READS);
                if let Some(stamp) = stamp.max(read) {
                    self.read.insert(client, stamp);
                }
            }
            Event::Replied { .. } | Event::Refused { .. } | Event::Failed { .. } => {}
        }
    }
}

/// A node of a world whose clients carry tokens.
///
/// The scripts of a world are fixed beforehand, so a call cannot contain the token of an earlier
/// answer. Here the node that answers sends the token to every node that clients call, itself
/// included, and a later call of the session begins when the token has arrived.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct WithTokens {
    database: Database,
    contacts: NodeSet,
    /// The call ids of each session, in order.
    sessions: Vec<Vec<CallId>>,
}

/// A message between databases, or a token.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
enum Carried {
    Database(Message),
    /// The token of a client after the call with this id.
    Token(CallId, Token),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct SessionsVolatile {
    database: Volatile,
    /// The calls whose token has not arrived yet.
    waiting: Vec<Call>,
    /// The tokens of the calls in progress.
    tokens: Map<CallId, Token>,
}

impl Machine for WithTokens {
    type Call = Call;
    type Message = Carried;
    type Timer = Timer;
    type Event = Event;
    type Durable = Durable;
    type Volatile = SessionsVolatile;

    fn boot(&self, durable: &mut Durable, out: &mut Outbox<Self>) -> SessionsVolatile {
        let mut outputs = Outbox::default();
        let mut memory = SessionsVolatile {
            database: self.database.boot(durable, &mut outputs),
            ..SessionsVolatile::default()
        };
        self.forward(&mut memory.tokens, outputs, out);
        memory
    }

    fn on_call(&self, state: &mut State<Self>, call: Call, out: &mut Outbox<Self>) {
        if Database::call_id(&call)
            .and_then(|id| self.previous(id))
            .is_some()
        {
            state.volatile.waiting.push(call);
        } else {
            self.handle(state, out, |database, state, out| {
                database.on_call(state, call, out);
            });
        }
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: Carried,
        out: &mut Outbox<Self>,
    ) {
        match message {
            Carried::Database(message) => self.handle(state, out, |database, state, out| {
                database.on_message(state, from, message, out);
            }),
            Carried::Token(previous, arrived) => {
                let waiting = &mut state.volatile.waiting;
                let is_next = |call: &Call| {
                    Database::call_id(call).and_then(|id| self.previous(id)) == Some(previous)
                };
                let Some(place) = waiting.iter().position(is_next) else {
                    return;
                };
                let mut call = waiting.remove(place);
                if let Some(id) = Database::call_id(&call) {
                    state.volatile.tokens.insert(id, arrived.clone());
                }
                if let Call::Write { token, .. } | Call::Read { token, .. } = &mut call {
                    *token = arrived;
                }
                self.handle(state, out, |database, state, out| {
                    database.on_call(state, call, out);
                });
            }
        }
    }

    fn on_timer(&self, state: &mut State<Self>, timer: Timer, out: &mut Outbox<Self>) {
        self.handle(state, out, |database, state, out| {
            database.on_timer(state, timer, out);
        });
    }

    fn delay(&self, timer: &Timer) -> Range<Duration> {
        self.database.delay(timer)
    }

    fn holds(&self, state: &State<Self>) -> bool {
        self.database.holds(&State {
            durable: state.durable.clone(),
            volatile: state.volatile.database.clone(),
        })
    }

    fn call_id(call: &Call) -> Option<CallId> {
        Database::call_id(call)
    }

    fn answered(event: &Event) -> Option<(CallId, Answer<()>)> {
        Database::answered(event)
    }
}

impl WithTokens {
    /// The call that the session made before this one.
    fn previous(&self, call_id: CallId) -> Option<CallId> {
        self.sessions.iter().find_map(|calls| {
            let place = calls.iter().position(|other| *other == call_id)?;
            calls.get(place.checked_sub(1)?).copied()
        })
    }

    fn handle(
        &self,
        state: &mut State<Self>,
        out: &mut Outbox<Self>,
        act: impl FnOnce(&Database, &mut State<Database>, &mut Outbox<Database>),
    ) {
        let mut inner = State {
            durable: state.durable.clone(),
            volatile: state.volatile.database.clone(),
        };
        let mut outputs = Outbox::default();
        act(&self.database, &mut inner, &mut outputs);
        state.durable = inner.durable;
        state.volatile.database = inner.volatile;
        self.forward(&mut state.volatile.tokens, outputs, out);
    }

    fn forward(
        &self,
        tokens: &mut Map<CallId, Token>,
        mut outputs: Outbox<Database>,
        out: &mut Outbox<Self>,
    ) {
        for output in outputs.drain() {
            match output {
                Output::Send { to, message } => out.send(to, Carried::Database(message)),
                Output::SetTimer(timer) => out.set_timer(timer),
                Output::CancelTimer(timer) => out.cancel_timer(timer),
                Output::Event(event) => {
                    if let Event::Wrote { call_id, token } | Event::Read { call_id, token, .. } =
                        &event
                    {
                        let mut merged = tokens.remove(call_id).unwrap_or_default();
                        merged.merge(token);
                        self.send_token(*call_id, merged, out);
                    }
                    out.emit(event);
                }
            }
        }
    }

    /// Sends a client's token to all nodes that clients call, unless `call_id` was the client's
    /// last call.
    fn send_token(&self, call_id: CallId, token: Token, out: &mut Outbox<Self>) {
        let has_next = |calls: &Vec<_>| calls.contains(&call_id) && calls.last() != Some(&call_id);
        if self.sessions.iter().any(has_next) {
            out.broadcast(self.contacts, &Carried::Token(call_id, token));
        }
    }
}

/// Unwraps a message between databases, and the node's database. Returns `None` if the message is a
/// token.
fn as_database<'a>(
    envelope: &Envelope<'a, Carried>,
    node: &'a NodeState<WithTokens>,
) -> Option<(Envelope<'a, Message>, Replica<'a>)> {
    let Carried::Database(message) = envelope.message else {
        return None;
    };
    let Envelope { to, from, .. } = *envelope;
    let replica = Replica {
        durable: node.durable(),
        volatile: node.up().map(|state| &state.volatile.database),
    };
    Some((Envelope { to, from, message }, replica))
}

/// A world of sessions with tokens.
fn with_tokens(name: &str, cluster: Cluster, ops: &[Script]) -> World<WithTokens, History> {
    let scripts = scripts(ops, cluster);
    let sessions: Vec<Vec<CallId>> = scripts
        .iter()
        .map(|calls| calls.iter().filter_map(Database::call_id).collect())
        .collect();
    let contacts = cluster.contacts();
    let machines = cluster.machines(|database| WithTokens {
        database,
        contacts,
        sessions: sessions.clone(),
    });
    let world = World::new(name, machines, History::default())
        .picture(|node| {
            let memory = node.volatile.map(|it| &it.database);
            super::picture::of_node(&node.machine.database, node.durable, memory)
        })
        .outside_specification("all writes are plain");
    let world = scripts.into_iter().fold(world, World::client);
    guaranteed(serving_in(
        world.contacts(contacts),
        cluster,
        new_write(),
        |memory| &memory.database,
    ))
    .drop_obsolete(
        // The sender never waits for a token to arrive.
        |sent, from| {
            as_database(sent, from).is_none_or(|(sent, from)| from.is_obsolete_sent(&sent))
        },
        // A token may be of use at any time.
        |sent, to| as_database(sent, to).is_some_and(|(sent, to)| to.is_obsolete_received(&sent)),
    )
    .never(kind!(fire Timer::Retry))
}

/// A world of sessions without tokens. Such sessions violate all four session guarantees.
fn without_tokens(name: &str, ops: &[Script]) -> World<Variant<Database>, History> {
    guaranteed(clients(
        name,
        LEVEL_ONE,
        ops,
        History::default(),
        &Variant::correct,
    ))
}

fn guaranteed<M: Machine<Call = Call, Event = Event>>(
    world: World<M, History>,
) -> World<M, History> {
    let guarantees = [
        READ_YOUR_WRITES,
        MONOTONIC_READS,
        MONOTONIC_WRITES,
        WRITES_FOLLOW_READS,
    ];
    guarantees
        .into_iter()
        .fold(world, |world, guarantee| {
            world.always(observed(guarantee), move |seen| {
                !seen.ghost.violations.of(guarantee)
            })
        })
        .sometimes(observed("a client has written and read"), |seen| {
            let mut writers = seen.ghost.written.keys();
            writers.any(|client| seen.ghost.read.contains_key(client))
        })
}

pub(super) fn worlds() -> Vec<Check> {
    vec![
        Check::holds_by_subsumption(|| {
            with_tokens(
                "sessions-read",
                LEVEL_ONE,
                &[&[Write("A"), Read], &[Read, Read]],
            )
            .describe(
                "two clients carry tokens, at level ONE: one writes and reads, one reads twice",
            )
            .symmetric(LEVEL_ONE.replicas())
        }),
        Check::holds(|| {
            with_tokens(
                "sessions-write",
                LEVEL_ONE,
                &[
                    &[Write("A"), SetClockBack, Write("B")],
                    &[Read, SetClockBack, Write("C")],
                ],
            )
            .describe("two clients carry tokens, and their clocks are set back before they write")
            .symmetric(LEVEL_ONE.replicas())
            // The goal ignores calls that still wait for their token, because a lost token is not
            // sent again.
            .recovers(CALLS_RETURN, ROUNDS, |snapshot| {
                let mut running = snapshot.running();
                running.all(|(_, state)| state.volatile.database.pending.is_empty())
            })
        }),
    ]
}

pub(super) fn bugs() -> Vec<Check> {
    vec![
        Check::violates(READ_YOUR_WRITES, || {
            without_tokens("no-token-for-writes", &[&[Write("A"), Read]])
                .describe("a client without a token writes and reads at level ONE")
        }),
        Check::violates(MONOTONIC_READS, || {
            without_tokens("no-token-for-reads", &[&[Write("A")], &[Read, Read]])
                .describe("a client without a token reads twice at level ONE")
        }),
        Check::violates(MONOTONIC_WRITES, || {
            without_tokens(
                "no-token-between-writes",
                &[&[Write("A"), SetClockBack, Write("B")]],
            )
            .describe("a client without a token writes twice, the second time by a slow clock")
        }),
        Check::violates(WRITES_FOLLOW_READS, || {
            without_tokens(
                "no-token-after-reads",
                &[&[Write("A")], &[Read, SetClockBack, Write("B")]],
            )
            .describe("a client without a token reads, and then writes by a slow clock")
        }),
    ]
}
