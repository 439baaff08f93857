//! Properties that specify how a single node would react to an input.
//!
//! A client's script can test a refusal only in the few states in which that client calls. A
//! *probe* gives the input to a copy of the node, in every reachable state. It therefore tests all
//! states, and adds none to the world.

use quorate_machine::handle;
use quorate_storage::database::{
    self, Cell, Hints, KEY_BYTES_MAX, Key, Level, OperationId, Refusal, Reply, Task,
    VALUE_BYTES_MAX, Version, WRITE_BYTES_MAX, WRITE_KEYS_MAX,
};
use quorate_storage::rebalance::{
    self, Call, Event, Message, Proposal, Rebalance, Stage, Step, Timer, View, Vote,
};
use quorate_values::kv::Operation;
use quorate_values::merkle::keyed::Place;
use quorate_values::ring::{Epoch, Rack, Token};

use super::calls::{
    at_time, batch, batch_of, change, command, compare_and_set, keys, numbered, read, serial_read,
    write,
};
use super::deployment::{join, stamp};
use crate::prelude::*;

/// A call is refused if and only if there is a documented reason. A refused call changes nothing.
pub(super) const REFUSED: &str = "refusals have their reason";
/// A node neither answers nor acts on a message that no node with the same settings and the same
/// view of the ring would send.
pub(super) const IGNORED: &str = "stray messages are ignored";
/// A hint is a write that a node keeps for replicas that missed it. A node stays within its limits
/// on the hints that it keeps, the hints that it sends at once, and the keys that it hands over at
/// once. Also, only the hints of single writes expire.
pub(super) const LIMITED: &str = "hints keep their limits";

/// A node id that no world uses.
const STRANGER: NodeId = NodeId(9);

/// The node under test: its state, and its machine without the world's restrictions on messages and
/// timers.
#[derive(Clone, Copy)]
pub(super) struct Probed<'a> {
    pub(super) machine: &'a Variant<Rebalance>,
    pub(super) state: &'a State<Variant<Rebalance>>,
}

/// The effect of an input.
struct Reaction {
    state: State<Variant<Rebalance>>,
    outputs: Vec<Output<Variant<Rebalance>>>,
}

impl Probed<'_> {
    fn react(self, input: Input<Variant<Rebalance>>) -> Reaction {
        let mut state = self.state.clone();
        let mut out = Outbox::default();
        handle(self.machine, &mut state, input, &mut out);
        let outputs = out.drain().collect();
        Reaction { state, outputs }
    }

    fn is_unchanged(self, reaction: &Reaction) -> bool {
        reaction.state.durable == self.state.durable
            && reaction.state.volatile == self.state.volatile
    }

    fn view(self) -> View {
        self.machine.machine().view(&self.state.durable)
    }

    /// True if the call gets exactly this refusal and has no effect. If `expected` is `None`, the
    /// call must not be refused.
    fn refuses(self, call: Call, expected: Option<Event>) -> bool {
        let reaction = self.react(Input::Call(numbered(PROBE, call)));
        let is_refusal = |output: &Output<_>| {
            matches!(
                output,
                Output::Event(
                    Event::Refused { .. } | Event::Database(database::Event::Refused { .. })
                )
            )
        };
        match expected {
            None => !reaction.outputs.iter().any(is_refusal),
            Some(expected) => {
                matches!(&reaction.outputs[..], [Output::Event(event)] if *event == expected)
                    && self.is_unchanged(&reaction)
            }
        }
    }

    /// The reason to refuse a well-formed call, if there is one.
    fn reason(self, call: &database::Call) -> Option<Refusal> {
        let settings = &self.machine.machine().database;
        let State { durable, volatile } = self.state;
        let (level, is_exhausted) = match call {
            database::Call::Write { level, now, .. } => (*level, *now >= 1 << 48),
            database::Call::Read { level, .. } => (*level, false),
            database::Call::Transact { .. }
            | database::Call::Command { .. }
            | database::Call::Suspect { .. } => (Level::Quorum, false),
        };
        let view = self.view();
        let replica_sets = |key: &Key| {
            [view.old(), view.next()].map(|ring| ring.replica_set(Token::of(key.as_bytes())))
        };
        let sets: Vec<NodeSet> = keys(call).into_iter().flat_map(replica_sets).collect();
        let is_available = |replicas: &NodeSet| {
            let needed = match level.to_string().as_str() {
                "ONE" => 1,
                "TWO" => 2,
                "ALL" => replicas.len(),
                _ => replicas.majority(),
            };
            replicas.difference(volatile.database.suspects).len() >= needed
        };
        let mut replicas = sets.iter().flat_map(|set| set.iter());
        let needs_hint = keys(call).len() > 1 && replicas.any(|node| node != settings.me);
        let pending_max = settings.limits.pending_max;
        if volatile.database.pending.len() >= pending_max {
            Some(Refusal::Busy)
        } else if !sets.iter().all(is_available) {
            Some(Refusal::Unavailable)
        } else if needs_hint && durable.database.hints.len() >= pending_max {
            Some(Refusal::Busy)
        } else {
            is_exhausted.then_some(Refusal::Exhausted)
        }
    }

    fn refuses_for_its_reason(self, call: Call) -> bool {
        let Call::Database(inner) = &call else {
            return false;
        };
        let expected = self.reason(inner).map(refused);
        self.refuses(call, expected)
    }

    fn refuses_change_for_its_reason(self, proposal: Proposal) -> bool {
        let view = self.view();
        let node = proposal.node();
        let is_old = view.old().members().contains(node);
        let is_new = view.next().members().contains(node);
        let step = view.stage().step;
        let fits = match (step, proposal) {
            (
                _,
                Proposal::Join {
                    virtual_nodes: 0, ..
                },
            )
            | (Step::Switched, _) => false,
            (Step::Settled, Proposal::Join { .. }) => !is_old,
            (Step::Settled, Proposal::Leave { .. }) => {
                is_old && view.old().members().len() > view.old().factor()
            }
            (Step::Announced, Proposal::Join { .. }) => is_old && !is_new,
            (Step::Announced, Proposal::Leave { .. }) => is_new && !is_old,
        };
        let refusal = if self.state.volatile.call.is_some() {
            Some(rebalance::Refusal::Busy)
        } else if fits && self.machine.machine().nodes.contains(node) {
            None
        } else if step == Step::Settled {
            Some(rebalance::Refusal::NoSuchRing)
        } else {
            Some(rebalance::Refusal::Busy)
        };
        let call_id = PROBE;
        let expected = refusal.map(|refusal| Event::Refused { call_id, refusal });
        self.refuses(change(proposal), expected)
    }

    fn ignores(self, from: NodeId, message: Message) -> bool {
        let reaction = self.react(Input::Message { from, message });
        reaction.outputs.is_empty() && self.is_unchanged(&reaction)
    }
}

/// The id of every call that a probe makes.
const PROBE: CallId = 900;

fn refused(refusal: Refusal) -> Event {
    let call_id = PROBE;
    Event::Database(database::Event::Refused { call_id, refusal })
}

fn text(bytes: usize) -> String {
    "t".repeat(bytes)
}

/// Calls that each exceed one limit by as little as possible.
fn malformed_calls() -> Vec<Call> {
    let long_key = text(KEY_BYTES_MAX + 1);
    let long_value = text(VALUE_BYTES_MAX + 1);
    let cell = |key: &str, bytes| (key.to_owned(), Some(text(bytes)));
    let half = WRITE_BYTES_MAX / 2;
    vec![
        batch_of(0, Level::One),
        batch_of(WRITE_KEYS_MAX + 1, Level::One),
        batch(vec![cell("a", 1), cell("b", 1), cell("a", 1)], Level::One),
        batch(vec![cell("a", half), cell("b", half - 1)], Level::One),
        batch(vec![cell("a", 1), cell(&long_key, 1)], Level::One),
        write("x", &long_value, Level::One),
        read(&long_key),
        serial_read(&long_key),
        compare_and_set("x", None, Some(&long_value)),
        command(Operation::Put {
            key: "x".into(),
            value: long_value.clone(),
        }),
        command(Operation::CompareAndSwap {
            key: "x".into(),
            expected: None,
            new: long_value,
        }),
    ]
}

pub(super) fn refuses_rightly(node: Probed<'_>) -> bool {
    let is_right_at = |node: Probed<'_>, name: &str| {
        name.parse().is_ok_and(|level: Level| {
            level.to_string() == name && node.refuses_for_its_reason(write("x", "v", level))
        })
    };
    let calls = [
        at_time((1 << 48) - 1, write("x", "v", Level::One)),
        at_time(1 << 48, write("x", "v", Level::One)),
        batch_of(3, Level::Quorum),
        read("x"),
        serial_read("x"),
    ];
    let is_right_suspecting = |count| {
        let nodes = NodeSet::first(count);
        let suspect = Call::Database(database::Call::Suspect { nodes });
        let state = &node.react(Input::Call(suspect)).state;
        let node = Probed { state, ..node };
        state.volatile.database.suspects == nodes
            && ["TWO", "LOCAL_QUORUM", "ALL"]
                .iter()
                .all(|name| is_right_at(node, name))
            && calls
                .iter()
                .all(|it| node.refuses_for_its_reason(it.clone()))
    };
    let known = node.machine.machine().database.nearby;
    let mut proposals = known.iter().chain([STRANGER]).flat_map(|node| {
        let without_tokens = Proposal::Join {
            node,
            rack: Rack(0),
            virtual_nodes: 0,
        };
        [join(node), without_tokens, Proposal::Leave { node }]
    });
    let mut malformed = malformed_calls().into_iter();
    malformed.all(|call| node.refuses(call, Some(refused(Refusal::Malformed))))
        && [0, 2].into_iter().all(is_right_suspecting)
        && proposals.all(|proposal| node.refuses_change_for_its_reason(proposal))
}

/// An operation that no node has begun.
const NO_OPERATION: OperationId = OperationId {
    incarnation: 0,
    number: 0,
};

/// A version that is newer than any in a world.
fn newest(bytes: usize) -> Version {
    Version {
        stamp: stamp(9_000),
        value: Some(text(bytes)),
        completions: None,
    }
}

/// Requests to store a value of length `bytes` under the key.
fn requests_to_store(key: &str, bytes: usize) -> Vec<database::Message> {
    let operation = NO_OPERATION;
    let version = newest(bytes);
    vec![
        database::Message::Write {
            operation,
            writes: vec![(key.into(), Cell::Last(version.clone()))],
            as_of: None,
        },
        database::Message::Propose {
            operation,
            key: key.into(),
            ballot: version.stamp,
            version: Some(version.clone()),
        },
        database::Message::Commit {
            operation,
            key: key.into(),
            ballot: version.stamp,
            version,
        },
    ]
}

/// Requests from a node that has different limits, a different ring, or Merkle trees of a different
/// shape.
fn misconfigured_requests(view: &View, me: NodeId) -> Vec<database::Message> {
    let operation = NO_OPERATION;
    let names = || (0..=WRITE_KEYS_MAX).map(|number| format!("s{number}"));
    let cell = |key| (key, Cell::Last(newest(1)));
    let mut requests = requests_to_store("x", WRITE_BYTES_MAX + KEY_BYTES_MAX);
    let writes = names().map(cell).collect();
    requests.push(database::Message::Write {
        operation,
        writes,
        as_of: None,
    });
    let writes = vec![cell("x".into()), cell(text(KEY_BYTES_MAX + 1))];
    requests.push(database::Message::Write {
        operation,
        writes,
        as_of: None,
    });
    let foreign = names().find(|key| !view.writers(key).all().contains(me));
    for key in foreign.iter().chain([&text(KEY_BYTES_MAX + 1)]) {
        requests.extend(requests_to_store(key, 1));
        requests.push(database::Message::Prepare {
            operation,
            key: key.clone(),
            ballot: newest(1).stamp,
        });
        requests.push(database::Message::Entries {
            place: Place::ROOT,
            cells: vec![cell(key.clone())],
            as_of: Map::new(),
            reply: Reply::Unwanted,
        });
    }
    requests.extend(foreign.map(|key| database::Message::Read { operation, key }));
    for (depth, prefix) in [(0, 1), (65, 0)] {
        let place = Place { depth, prefix };
        let digests = Vec::new();
        requests.push(database::Message::Compare { place, digest: 0 });
        requests.push(database::Message::Children { place, digests });
        requests.push(database::Message::Entries {
            place,
            cells: vec![cell("x".into())],
            as_of: Map::new(),
            reply: Reply::Wanted,
        });
    }
    requests
}

/// The messages of a collection of tombstones.
fn collection(group: NodeSet) -> [database::Message; 3] {
    let upto = newest(1).stamp;
    [
        database::Message::Fence {
            group,
            upto,
            cells: Vec::new(),
        },
        database::Message::Fenced {
            group,
            asked: upto,
            upto,
            in_use: Vec::new(),
        },
        database::Message::Swept {
            group,
            upto,
            keys: Vec::new(),
        },
    ]
}

/// The answers that would count for an operation if a replica had sent them.
fn answers(operation: OperationId, task: &Task) -> Vec<database::Message> {
    let data = database::Message::Data {
        operation,
        cell: Cell::Last(newest(1)),
        fence: None,
    };
    let Task::Transact(transaction) = task else {
        return vec![data];
    };
    let ballot = transaction.ballot;
    vec![
        data,
        database::Message::Promised {
            operation,
            ballot,
            accepted: None,
            version: None,
            swept: None,
        },
        database::Message::Accepted { operation, ballot },
        database::Message::Committed { operation, ballot },
    ]
}

/// Messages about the ring. Some of them would have an effect if a node of the cluster sent them.
fn about_the_ring(view: &View, proposal: Proposal) -> Vec<Message> {
    let stage = view.stage();
    let ballot = (9, STRANGER);
    let proposal = (stage.step == Step::Settled).then_some(proposal);
    let mut messages = vec![
        Message::Prepare { stage, ballot },
        Message::Ready { stage },
        Message::Pull { stage, after: None },
        Message::Chunk {
            stage,
            after: None,
            items: Vec::new(),
            next: None,
        },
    ];
    messages.extend(stage.next().map(|stage| Message::Learn { stage, proposal }));
    messages
}

pub(super) fn ignores_strays(node: Probed<'_>) -> bool {
    let settings = &node.machine.machine().database;
    let me = settings.me;
    let view = node.view();
    let stage = view.stage();
    let Some(peer) = settings.nearby.iter().find(|peer| *peer != me) else {
        return true;
    };
    let mut of_peer = misconfigured_requests(&view, me);
    of_peer.extend(collection([me, peer, STRANGER].into_iter().collect()));
    let mut of_stranger = Vec::from(collection(view.readers("x")));
    let incarnation = node.state.durable.database.incarnation;
    for (&number, pending) in &node.state.volatile.database.pending {
        let current = OperationId {
            incarnation,
            number,
        };
        of_stranger.extend(answers(current, &pending.task));
        // These messages answer an operation of the same number from before a restart.
        let operation = OperationId {
            number,
            ..NO_OPERATION
        };
        let fence = stamp(0);
        of_peer.extend(answers(operation, &pending.task));
        of_peer.push(database::Message::Written { operation });
        of_peer.push(database::Message::TooOld { operation, fence });
    }
    let ignores_all = |from, stage, messages: Vec<database::Message>| {
        let mut messages = messages.into_iter();
        messages.all(|message| node.ignores(from, Message::Database { stage, message }))
    };
    let earlier = Stage {
        epoch: Epoch(0),
        ..stage
    };
    let proposal = join(NodeId(settings.nearby.len() as u64 - 1));
    let at = stage.epoch;
    let mut about_the_ring = about_the_ring(&view, proposal).into_iter();
    let voted = |vote| Message::Voted { stage, vote };
    let mut spares = settings.nearby.difference(view.old().members()).iter();
    ignores_all(peer, stage, of_peer)
        // Only the members' answers to the current ballot count.
        && node.ignores(peer, voted(Vote::default()))
        && spares.all(|spare| node.ignores(spare, voted(node.state.durable.vote)))
        && ignores_all(STRANGER, stage, of_stranger)
        && ignores_all(peer, earlier, requests_to_store("x", 1))
        && about_the_ring.all(|message| node.ignores(STRANGER, message))
        // `Propose` is meant for the single node that keeps the log in other worlds. A member takes
        // no step without a Paxos ballot, and so must ignore the message.
        && node.ignores(peer, Message::Propose { at, proposal })
        && node.ignores(peer, Message::Poll { stage })
}

pub(super) fn keeps_limits(node: Probed<'_>) -> bool {
    let machine = node.machine.machine();
    let limits = machine.database.limits;
    let durable = &node.state.durable.database;
    let fire = |timer| node.react(Input::Timer(timer));

    let expiring = durable.hints.values().filter(|hint| !hint.lasts).count();
    let has_room =
        matches!(machine.database.hints, Hints::Kept { max } if expiring <= max as usize);

    let delivered = fire(Timer::Database(database::Timer::Deliver)).outputs;
    let gets_its_share = |replica| {
        let is_sent = |it: &&Output<_>| matches!(it, Output::Send { to, .. } if *to == replica);
        let missing = durable
            .hints
            .values()
            .filter(|it| it.missing.contains(replica));
        delivered.iter().filter(is_sent).count() == missing.count().min(limits.delivered_max)
    };

    let expired = fire(Timer::Database(database::Timer::Expire)).state;
    let expires_rightly = durable.hints.iter().all(|(operation, hint)| {
        let stays = expired.durable.database.hints.contains_key(operation);
        // A batch never expires. If there are spares, the hint of a single write may last too,
        // because it may be a cell that is being handed over.
        stays == (hint.writes.len() > 1) || (stays && hint.lasts && !machine.nodes.is_empty())
    });

    let polled = fire(Timer::Poll).state;
    let handed_over = durable.table.cells.len() - polled.durable.database.table.cells.len();
    let is_waiting = durable.hints.len() >= limits.pending_max / 2;

    has_room
        && machine.database.nearby.iter().all(gets_its_share)
        && expires_rightly
        && handed_over
            <= if is_waiting {
                0
            } else {
                limits.handover_keys_max
            }
}
