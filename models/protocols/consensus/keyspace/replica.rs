//! One replica without consensus, and the ghost (the checker's observer of a run) that compares
//! each of its steps with the specification.
//!
//! With Raft, every order of commands leads to a different state, because the log records the
//! order. Here, orders that lead to equal contents share one state, so that a world can try all
//! short sequences of many commands.
//!
//! A watch of a key returns a number, the key's *stamp*. A later transaction checks the stamp, and
//! aborts if the key no longer has it.

use std::sync::Arc;

use quorate_checker::histories::Specification as _;
use quorate_checker::picture::{Drawn, Picture};
use quorate_checker::state::Snapshot;
use quorate_common_models::picture::{keyspace, sessions, values, watches};
use quorate_consensus::raft::{self, Application, Index, KeyValues, Store};
use quorate_machine::Never;
use quorate_values::bytes::Bytes;
use quorate_values::keyspace::{Keyspace, Limits, Usage};
use quorate_values::kv::{Operation, Record, Reply, RequestId};
use quorate_values::transaction::{Action, Batch, Outcome, Transaction};

use super::specification::{Keys, Session, Sessions, is_write};
use crate::kv::OneStore;
use crate::prelude::*;

pub(super) const REPLIES: Promise = Promise {
    name: "replies are as specified",
    meaning: "The replica gives each command the reply that a simple sequential specification \
        gives.",
};
pub(super) const CONTENTS: Promise = Promise {
    name: "contents are as specified",
    meaning: "The replica has the values, deadlines and sessions of the specification, and \
        stores nothing else.",
};
pub(super) const SIZES: Promise = Promise {
    name: "sizes bound encodings",
    meaning: "The size estimates by which messages are split are upper bounds on the encoded \
        sizes.",
};
pub(super) const WATCH_LASTS: Promise = Promise {
    name: "no watch ends early",
    meaning: "A watch stays valid until its key is written or too many newer watches displace \
        it.",
    // A check of a stamp aborts only if, since the latest watch that returned the stamp, the key
    // was written or `watches_max` further watches were made.
};
pub(super) const WATCHES_BOUNDED: Promise = Promise {
    name: "watches are bounded",
    meaning: "The number of watched keys never exceeds its limit.",
    // At most `watches_max` keys have a stamp.
};

/// The bytes of an encoded reply that [`Reply::bytes`] leaves out: the tags of enum variants, and
/// one length.
const REPLY_HEAD_BYTES: usize = 6;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Replica {
    /// The limits for commands without a request id. Commands with a request id always have
    /// `Limits::DEPLOYED`.
    pub(super) limits: Limits,
    /// The number of sessions that are kept.
    pub(super) clients_max: u32,
    /// The number of commands that share a *moment*, that is, a position in the log. In Raft each
    /// command has its own moment, and in PBFT all commands of a batch share one.
    pub(super) commands_per_moment: u64,
    /// The number of commands after which only reads are accepted, or `None` if the world is finite
    /// anyway.
    pub(super) commands_max: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) enum Command {
    /// Transactions that the replica puts into a batch, which is logged if they write.
    Transactions {
        now: u64,
        transactions: Arc<[Transaction]>,
    },
    /// An operation on the keyspace.
    Execute(Operation),
    /// An operation on the keyspace that takes effect once, as Raft applies it.
    Once(RequestId, Operation),
    /// An operation on a map of strings, which is the state of the other stores.
    OnStrings(Operation),
    /// Encodes and decodes the keys and sessions, as a restart from a snapshot does.
    Reload,
    /// Inserts the session of a client, as a state transfer or a journal does.
    Install(u64, Record),
    /// Expires the sessions up to a moment, as a state transfer or a journal does.
    Forget(u64),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct Volatile {
    pub(super) store: Store<Keyspace>,
    strings: KeyValues,
    /// The number of commands that count towards [`Replica::commands_max`].
    commands: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct Executed {
    pub(super) command: Command,
    moment: u64,
    pub(super) reply: Reply,
    /// The protocols' estimate of the size of the operation.
    operation_bytes: usize,
    /// The protocols' estimate of the size of the reply.
    pub(super) reply_bytes: usize,
}

impl Executed {
    fn without_operation(command: Command) -> Self {
        Self {
            command,
            moment: 0,
            reply: Reply::Done,
            operation_bytes: 0,
            reply_bytes: 0,
        }
    }
}

impl Replica {
    fn take(&self, memory: &mut Volatile, command: Command, out: &mut Outbox<Self>) {
        let operation = match &command {
            Command::Transactions { now, transactions } => {
                Operation::Batch(Batch::new(*now, transactions.clone()))
            }
            Command::Execute(operation)
            | Command::Once(_, operation)
            | Command::OnStrings(operation) => operation.clone(),
            Command::Reload => {
                let bytes = postcard::to_stdvec(&memory.store).expect("a store is encodable");
                memory.store = postcard::from_bytes(&bytes).expect("a store is decodable");
                return;
            }
            Command::Install(client, record) => {
                memory.store.sessions.insert(*client, record.clone());
                return out.emit(Executed::without_operation(command));
            }
            Command::Forget(moment) => {
                memory.store.sessions.forget(*moment);
                return out.emit(Executed::without_operation(command));
            }
        };
        let moment = 1 + memory.commands / self.commands_per_moment;
        let is_counted = matches!(command, Command::Once(..)) || !operation.is_read();
        if is_counted && let Some(commands_max) = self.commands_max {
            if commands_max <= memory.commands {
                return;
            }
            memory.commands += 1;
        }
        let operation_bytes = Keyspace::operation_bytes(&operation);
        let store = &mut memory.store;
        let reply = if let Command::Once(request_id, _) = command {
            let entry = raft::Command::Apply {
                request_id,
                operation,
            };
            let reply = store.apply(Index(moment), &entry, self.clients_max);
            reply.expect("an operation has a reply")
        } else if let Command::OnStrings(_) = command {
            operation.execute(&mut memory.strings)
        } else if operation.is_read() {
            // As in the protocols, a read works on a copy.
            store
                .values
                .clone()
                .execute_within(&operation, &self.limits)
        } else {
            store.values.execute_within(&operation, &self.limits)
        };
        out.emit(Executed {
            command,
            moment,
            operation_bytes,
            reply_bytes: reply.bytes(),
            reply,
        });
    }
}

impl Machine for Replica {
    type Call = Command;
    type Message = Command;
    type Timer = Never;
    type Event = Executed;
    type Durable = ();
    type Volatile = Volatile;

    fn boot(&self, (): &mut (), _: &mut Outbox<Self>) -> Volatile {
        Volatile::default()
    }

    /// Passes the command through JSON, in which `Bytes` has an encoding of its own, and executes
    /// it. The event contains the original command, so that the ghost notices if the encoding has
    /// changed the command.
    fn on_call(&self, state: &mut State<Self>, command: Command, out: &mut Outbox<Self>) {
        let text = serde_json::to_string(&command).expect("a command is encodable");
        let decoded = serde_json::from_str(&text).expect("a command is decodable");
        let mut inner = Outbox::default();
        self.take(&mut state.volatile, decoded, &mut inner);
        for mut output in inner.drain() {
            if let Output::Event(executed) = &mut output {
                executed.command = command.clone();
            }
            out.push(output);
        }
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        _: NodeId,
        command: Command,
        out: &mut Outbox<Self>,
    ) {
        self.take(&mut state.volatile, command, out);
    }

    fn on_timer(&self, _: &mut State<Self>, timer: Never, _: &mut Outbox<Self>) {
        match timer {}
    }

    fn delay(&self, timer: &Never) -> Range<Duration> {
        match *timer {}
    }
}

/// The ghost: the specification, which executes every command beside the replica.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Twin {
    settings: Replica,
    pub(super) keys: Keys,
    pub(super) sessions: Sessions,
    strings: BTreeMap<String, String>,
    /// The reply of the specification, if the replica gave a different reply.
    missed_reply: Option<Reply>,
    has_exceeded_size: bool,
    /// The watches that clients rely on. This is `Some` only in the worlds that check watches,
    /// which do not compare the replica with the specification.
    watchers: Option<Watchers>,
}

/// The watches as clients see them. This view follows the replica's replies rather than the
/// specification, which once had the same bug as the replica.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Watchers {
    /// The latest watch of each key, for as long as that watch must stay valid.
    watches: BTreeMap<Bytes, Watch>,
    has_ended_early: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Watch {
    stamp: i64,
    newer_watches: u64,
}

impl Watchers {
    /// Updates the watches for a batch whose transactions have one step each.
    fn follow(&mut self, operation: &Operation, reply: &Reply, watches_max: u64) {
        let (Operation::Batch(batch), Reply::Batch(verdicts)) = (operation, reply) else {
            return;
        };
        for (steps, verdict) in batch.transactions.iter().zip(verdicts.iter()) {
            let (key, action) = &steps[0];
            if let (Action::Watch, Ok([Outcome::Number(stamp)])) = (action, verdict.as_deref()) {
                self.watches.retain(|_, watch| {
                    watch.newer_watches += 1;
                    watch.newer_watches < watches_max
                });
                let watch = Watch {
                    stamp: *stamp,
                    newer_watches: 0,
                };
                // Watching a key again must return the same stamp, since a new stamp would end the
                // earlier watch.
                let earlier = self.watches.insert(key.clone(), watch);
                self.has_ended_early |= earlier.is_some_and(|it| it.stamp != *stamp);
            } else if let Action::Unchanged(stamp) = action {
                let lasts = self.watches.get(key).is_some_and(|it| it.stamp == *stamp);
                self.has_ended_early |= lasts && verdict.is_err();
            } else if is_write(action) {
                self.watches.remove(key);
            }
        }
    }
}

impl fmt::Debug for Twin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(watchers) = &self.watchers {
            return write!(f, "clients rely on {watchers:?}");
        }
        write!(f, "the specification has {:?}", self.keys)?;
        if let Some(reply) = &self.missed_reply {
            write!(f, ", and replies {reply:?}")?;
        }
        if self.has_exceeded_size {
            write!(f, "; an encoding exceeds its size")?;
        }
        Ok(())
    }
}

fn encoded_bytes(value: &impl Serialize) -> usize {
    postcard::to_stdvec(value).map_or(usize::MAX, |bytes| bytes.len())
}

impl Twin {
    fn once(&mut self, id: RequestId, operation: &Operation, moment: u64) -> Reply {
        if let Some(reply) = self.sessions.known(id, operation, moment) {
            return reply;
        }
        let reply = self.keys.execute(operation, &Limits::DEPLOYED);
        let session = Session {
            serial: id.serial,
            operation: Some(operation.clone()),
            reply: reply.clone(),
            moment,
        };
        let clients_max = self.settings.clients_max as usize;
        self.sessions.note(id.client, session, clients_max);
        self.keys.reply_bytes = self.sessions.trim_replies(moment, self.keys.quota() / 4);
        reply
    }

    fn on_strings(&mut self, operation: &Operation) -> Reply {
        let key = OneStore::key_of(operation);
        let (new, reply) = OneStore::apply(&self.strings.remove(key), operation);
        self.strings.extend(new.map(|value| (key.clone(), value)));
        reply
    }

    fn has_keys_of(&self, keyspace: &Keyspace) -> bool {
        let keys = &self.keys;
        let first = Bytes::default();
        let entries = keyspace.entries(&first);
        let has_deadline = |key| keyspace.deadline(key) == keys.deadlines.get(key).copied();
        let usage = Usage {
            data_bytes: keys.data_bytes(),
            reply_bytes: keys.reply_bytes.min(keys.quota() / 4),
            watch_bytes: keys.watch_bytes(),
        };
        // A restored keyspace counts its rows anew, so a row that is left over shows in the usage.
        let restored = Keyspace::from(keyspace.rows().clone());
        entries.eq(keys.values.clone())
            && keys.values.keys().all(has_deadline)
            && keys.backlog.keys().all(|key| keyspace.get(key).is_none())
            && keyspace.backlog().keys == keys.backlog.len() as u64
            && keyspace.usage() == usage
            && keyspace.quota() == keys.quota()
            && restored == *keyspace
    }

    fn has_contents_of(&self, memory: &Volatile) -> bool {
        let records = &memory.store.sessions;
        let is_recorded = |(client, session): (&u64, &Session)| {
            records.get(client).is_some_and(|record| {
                record.serial == session.serial
                    && record.reply == session.reply
                    && record.moment == session.moment
            })
        };
        self.has_keys_of(&memory.store.values)
            && memory.strings.iter().eq(&self.strings)
            && self.sessions.of.iter().all(is_recorded)
            && records.range(..).count() == self.sessions.of.len()
            && records.forgotten() == self.sessions.forgotten
    }
}

impl Ghost<Variant<Replica>> for Twin {
    fn on_event(&mut self, _: NodeId, executed: &Executed) {
        let operation = match &executed.command {
            Command::Transactions { now, transactions } => {
                let mut steps = transactions.iter().flat_map(|steps| steps.iter());
                Operation::Batch(Batch {
                    now: *now,
                    is_time_trusted: true,
                    is_logged: steps.any(|(_, action)| is_write(action)),
                    transactions: transactions.clone(),
                })
            }
            Command::Execute(operation)
            | Command::Once(_, operation)
            | Command::OnStrings(operation) => operation.clone(),
            Command::Reload => return,
            Command::Install(client, record) => return self.sessions.install(*client, record),
            Command::Forget(moment) => return self.sessions.forget(*moment),
        };
        if let Some(watchers) = &mut self.watchers {
            let watches_max = self.settings.limits.watches_max;
            return watchers.follow(&operation, &executed.reply, watches_max);
        }
        let reply = if let Command::Once(request_id, _) = executed.command {
            self.once(request_id, &operation, executed.moment)
        } else if let Command::OnStrings(_) = executed.command {
            self.on_strings(&operation)
        } else if operation.is_read() {
            self.keys.clone().execute(&operation, &self.settings.limits)
        } else {
            self.keys.execute(&operation, &self.settings.limits)
        };
        if reply != executed.reply {
            self.missed_reply = Some(reply);
        }
        self.has_exceeded_size |= executed.operation_bytes < encoded_bytes(&operation)
            || executed.reply_bytes + REPLY_HEAD_BYTES < encoded_bytes(&executed.reply);
    }
}

/// Draws the replica's contents, and the number of rows in which it stores its keys.
fn draw(node: &Drawn<'_, Variant<Replica>>) -> Picture {
    let Some(memory) = node.volatile else {
        return Picture::default().of_kind("replica");
    };
    let keys = &memory.store.values;
    let picture = Picture::new(format!("stored rows {}", keys.rows().len()))
        .of_kind("replica")
        .row("values", keyspace(keys));
    picture
        .row_if_any("watched", watches(keys))
        .row_if_any("sessions", sessions(&memory.store.sessions))
        .row_if_any("strings", values(&memory.strings))
}

pub(super) type Model = World<Variant<Replica>, Twin>;

fn has_contents(world: &Snapshot<'_, Variant<Replica>, Twin>) -> bool {
    let mut replicas = world.running();
    replicas.all(|(_, state)| world.ghost.has_contents_of(&state.volatile))
}

/// A world in which a client sends any of these commands to the replica, in any order and as often
/// as it likes. The client is a Byzantine node, because Byzantine nodes have exactly this freedom.
/// The caller adds the properties.
fn without_properties(
    replica: Replica,
    commands: Vec<Command>,
    watchers: Option<Watchers>,
) -> Model {
    let twin = Twin {
        settings: replica,
        keys: Keys::default(),
        sessions: Sessions::default(),
        strings: BTreeMap::new(),
        missed_reply: None,
        has_exceeded_size: false,
        watchers,
    };
    let words = format!(
        "n1 is a client that sends any of {} commands",
        commands.len()
    );
    let world = World::new("", vec![Variant::correct(replica); 2], twin)
        .picture(draw)
        .byzantine_any_of(NodeId(1), commands)
        .contacts(NodeSet::first(1))
        .bounded_by(&words);
    match replica.commands_max {
        Some(count) => world.bounded_by(&format!(
            "the replica executes at most {count} commands that write or have a request id"
        )),
        None => world,
    }
}

/// A world of these commands in any order, which checks the guarantees that watching clients have.
pub(super) fn watched_world(replica: Replica, commands: Vec<Command>) -> Model {
    let watches_max = replica.limits.watches_max;
    let has_ended_early = |twin: &Twin| twin.watchers.iter().any(|it| it.has_ended_early);
    let watches = |world: &Snapshot<'_, Variant<Replica>, Twin>| {
        let replicas = world.running();
        let counts = replicas.map(|(_, state)| state.volatile.store.values.watches() as u64);
        counts.max().unwrap_or(0)
    };
    without_properties(replica, commands, Some(Watchers::default()))
        .always(observed(WATCH_LASTS), move |it| !has_ended_early(it.ghost))
        .always(WATCHES_BOUNDED, move |it| watches(it) <= watches_max)
        .sometimes("the limit of watches is reached", move |it| {
            watches(it) == watches_max
        })
}

/// A world of these commands in any order, which compares the replica with the specification.
pub(super) fn world(replica: Replica, commands: Vec<Command>) -> Model {
    without_properties(replica, commands, None)
        .always(observed(REPLIES), |it| it.ghost.missed_reply.is_none())
        .always(CONTENTS, has_contents)
        .always(observed(SIZES), |it| !it.ghost.has_exceeded_size)
}
