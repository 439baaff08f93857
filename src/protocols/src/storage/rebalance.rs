//! # Ring changes
//!
//! The [`database`] on a ring that nodes join and leave while clients read and write. This is the
//! machine that `quorate serve` runs as its database. The ring assigns each key to its replicas, so
//! a change of the ring moves keys. A quorum of the old replicas need not intersect a quorum of the
//! new ones. A change therefore takes three steps, *announced*, *switched* and *settled*: writes go
//! to both rings, then reads move to the new ring, and then the old ring is dropped. The quorums of
//! consecutive steps do intersect. The members agree on the steps in a [`Log`].
//!
//! - **Source.** Apache Cassandra, CEP-21 *Transactional Cluster Metadata*, 2022, and reports of
//!   failures without it, ScyllaDB's issues 2308, 4208, 5252, 6126, 6305 and 20458; DeCandia et
//!   al., *Dynamo: Amazon's Highly Available Key-value Store*, SOSP 2007, §4.9; Lynch and
//!   Shvartsman, *RAMBO*, DISC 2002, for intersecting quorums of consecutive configurations;
//!   Lamport, Malkhi and Zhou, *Vertical Paxos and Primary-Backup Replication*, PODC 2009, for the
//!   transfer of acceptor state.
//! - **Guarantees.** Those of the database, whether the ring changes or not. All nodes learn the
//!   same steps in the same order. Once faults end, a change ends, and no node keeps a key that it
//!   does not replicate.
//! - **Assumes.** Nodes crash and restart with their disks, and are not Byzantine. While the log
//!   has no majority, the ring stays in its stage. Nothing is assumed about the network or about
//!   clocks.
//! - **Leaves out.** Aborting a change by a timeout: an operator decides that a joining node is
//!   lost. Siblings and sloppy quorums. A ring that can change collects no tombstones.
//!
//! The book's page `src/book/protocols/rebalance.md` has the properties, assumptions and limits,
//! and says when each kind of stored state is garbage-collected.
//!
//! # An example
//!
//! A key lives on n0, n1 and n2. When n3 joins, it moves to n1, n2 and n3. Client requests are at
//! QUORUM.
//!
//! ```text
//! step        reads ask   writes need
//! settled     n0 n1 n2    two of n0 n1 n2
//! announced   n0 n1 n2    two of n0 n1 n2, and two of n1 n2 n3
//! switched    n1 n2 n3    the same, since some coordinators may still read the old ring
//! settled     n1 n2 n3    two of n1 n2 n3
//! ```
//!
//! Before the change, a write of A has returned without reaching n2.
//!
//! ```text
//! n0  n1  n2  n3
//! A   A   -   -   An operator proposes that n3 join, and the members choose to announce that.
//! A   A   -   A   n3 sends `Pull` to the old replicas. n1 and n2 send their last `Chunk`.
//!                 n3 has heard from two of the three, so it proposes the switch, which is chosen.
//!                 n0 and n1 report `Ready`: they know of the switch. That settles the ring.
//! -   A   A   A   n0 hands its copy to the new replicas, and drops it.
//! ```
//!
//! Right after the switch, a read may ask n2 and n3. It finds A only because n3 has streamed the
//! key from a quorum. n0 hands its copy over because it might be the only copy of a write at ONE.
//!
//! Until the switch, an operator can *abort* the change by proposing its opposite, here that n3
//! leave. Nothing is lost, since every write so far has needed two of the old replicas.
//!
//! # Nodes that learn a step late
//!
//! A node's [`Stage`], which consists of an epoch and a step, says how many steps the node knows.
//! Every message between databases carries its sender's stage, and a node drops messages of any
//! other stage. So a quorum consists of nodes that agree on the rings. In the example, two facts
//! follow:
//!
//! - When n1 and n2 answer n3, they know of the announcement, and take no more writes from a
//!   coordinator that does not. So every write that the old rule acknowledged is in the stream.
//! - Once n0 and n1 know of the switch, no read by the old ring can find a quorum. So writes need
//!   not reach that ring any more.
//!
//! # The names and the files
//!
//! | name | meaning |
//! |---|---|
//! | [`Proposal`] | a join or a leave |
//! | [`View`] | the ring as one node knows it; during a change, both the old and the new ring |
//! | pending replica | a node that gains keys, such as n3 |
//! | [`Stream`] | a pending replica's progress in fetching its keys, with their Paxos state for transactions |
//!
//! This file passes each input to its handler, or to the database.
//!
//! | file | subject |
//! |---|---|
//! | `steps.rs` | proposing, taking and learning steps; refusing a change that needs silent nodes |
//! | `streaming.rs` | the stream from the old replicas to a pending one |
//! | `log.rs` | Paxos among the members, wherever more than one next step is possible |
//! | `database/view.rs` | the replicas and quorums of each stage |
//! | `database/ring_change.rs` | the database's part in a change |

use alloc::vec::Vec;
use core::ops::Range;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::storage::database::{
    self, Cell, Cleanup, Conflicts, Database, Key, Placement, Promise, Tombstones,
};
use crate::values::ring::{Epoch, Member, Move, Rack, Ring, RingError, Token};
use crate::values::timeouts::spread;
use quorate_machine::protocol::Answer;
use quorate_machine::{CallId, Machine, Map, NodeId, NodeSet, Outbox, Output, State};

pub mod client;
mod log;
mod steps;
mod streaming;

pub use database::view::{
    Proposal, Stage, Step, VIRTUAL_NODES, VIRTUAL_NODES_MAX, View, WriteQuorum, Writers,
};
pub use log::{Ballot, Log, PendingChange, Round, Vote};
pub use streaming::Stream;

/// The maximum size of the keys and values in one chunk of a stream, in bytes. A larger item is
/// sent in a chunk of its own.
pub const CHUNK_BYTES_MAX: usize = 896;
/// The default replication factor of a deployment. If the initial ring has fewer members, their
/// number is used instead.
pub const FACTOR: u32 = 3;

/// One node of the database on a changing ring.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Rebalance {
    /// Nodes that order the steps.
    pub log: Log,
    /// All nodes that are members or may join.
    pub nodes: NodeSet,
    /// Initial ring.
    pub first: Ring,
    /// The nodes of each rack, including those that may join. A rack's number is its position.
    pub racks: Vec<NodeSet>,
    /// The rule that decides when a write is acknowledged during a change.
    pub write_quorum: WriteQuorum,
    /// The number of consecutive poll intervals for which another node may stay silent. After more,
    /// that node counts as unreachable, and changes that need it are refused. Too small a number
    /// refuses changes in a healthy cluster. With `None`, no node counts as unreachable;
    /// [`Log::Node`] requires that.
    pub missed_polls_max: Option<u32>,
    /// The configuration of the database. Its `placement` is replaced by the current view of the
    /// ring.
    pub database: Database,
    /// Delays of the timers of ring changes. The database has its own.
    pub timeouts: Timeouts,
}

crate::timeouts! {
    /// The timeouts of ring changes. Safety depends on none of them.
    pub struct Timeouts {
        /// The interval at which a node asks the others for the next step of a ring change, and
        /// resends its unanswered requests. Each interval is drawn at random between this value and
        /// twice this value. A node that is silent for several intervals counts as unreachable, so
        /// too small a value refuses changes in a healthy cluster. A larger value slows every
        /// change.
        poll_ms = 300,
        /// The time that a node waits before it resends the requests of its Paxos ballot, or begins
        /// a later ballot. Each wait is drawn at random between this value and twice this value.
        /// With a value below one round trip plus one disk flush, nodes preempt each other's
        /// ballots. A larger value delays a change whose proposer has failed.
        ballot_ms = 300,
    }
}

/// Requests from the local application.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Call {
    /// A client request to the database.
    Database(database::Call),
    /// Changes the ring. Proposing the opposite of an announced change aborts that change.
    Change {
        /// Identifies the client request. The event that answers it carries the same id.
        call_id: CallId,
        proposal: Proposal,
    },
}

/// Messages between nodes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Message {
    /// A message between the databases of two nodes. It is dropped unless both nodes are at the
    /// same stage.
    Database {
        /// Stage of the sender.
        stage: Stage,
        message: database::Message,
    },
    /// To a [`Log::Node`]: begin or abort a change, if the last settled ring is of this epoch.
    Propose {
        /// Epoch of the ring that the proposal applies to.
        at: Epoch,
        proposal: Proposal,
    },
    /// From the log: a step was taken.
    Learn {
        /// Stage after the step.
        stage: Stage,
        /// The change that the step announces, or the opposite change by which it aborts one.
        /// `None` for a switch or a settlement.
        proposal: Option<Proposal>,
    },
    /// To the log: send the step after this stage.
    Poll {
        /// Stage of the sender.
        stage: Stage,
    },
    /// To the log: the sender has done its part of the stage. For a pending replica, that means
    /// that it has streamed its keys. For an old replica, it means that it knows of the switch.
    Ready {
        /// Stage of the sender.
        stage: Stage,
    },
    /// From a pending replica to an old one: send the next chunk.
    Pull {
        /// Stage of the sender.
        stage: Stage,
        /// The last key that the sender has received, or `None` to ask for the first chunk.
        after: Option<Key>,
    },
    /// From an old replica: a chunk of the stream.
    Chunk {
        /// Stage of the sender.
        stage: Stage,
        /// The chunk begins after this key.
        after: Option<Key>,
        items: Vec<Item>,
        /// The last key that the chunk covers, or `None` if this is the last chunk.
        next: Option<Key>,
    },
    /// Paxos phase 1a, for the step after a stage.
    Prepare {
        /// Stage of the sender.
        stage: Stage,
        /// The proposer's ballot.
        ballot: Ballot,
    },
    /// Paxos phase 2a: asks an acceptor to accept a step.
    Accept {
        /// Stage of the sender.
        stage: Stage,
        /// The proposer's ballot.
        ballot: Ballot,
        /// The proposed step, encoded as in [`Message::Learn`].
        proposal: Option<Proposal>,
    },
    /// An acceptor's answer in either phase. If the acceptor has promised a later ballot, the
    /// answer is a rejection.
    Voted {
        /// Stage of the sender.
        stage: Stage,
        /// State of the acceptor.
        vote: Vote,
    },
}

/// State of one key at a replica.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Item {
    /// The key that is streamed.
    pub key: Key,
    /// The key's stored versions.
    pub cell: Cell,
    /// The key's Paxos acceptor state for transactions, if it has any.
    pub promise: Option<Promise>,
}

/// Timers of a node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Timer {
    /// Timer of the database.
    Database(database::Timer),
    /// Asks the log for the next step, and repeats all other requests of the stage.
    Poll,
    /// Repeats the requests of this node's ballot, or begins a later one.
    Ballot,
}

/// Events for observers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Event {
    /// Event of the database.
    Database(database::Event),
    /// The change was proposed. It may still not happen, because another change may be chosen
    /// first, or the message may be lost. With [`Log::Members`], an [`Event::Decided`] follows.
    Proposed {
        /// The [`Call::Change`] that this event answers.
        call_id: CallId,
    },
    /// The change was not proposed.
    Refused {
        /// The [`Call::Change`] that this event answers.
        call_id: CallId,
        refusal: Refusal,
    },
    /// The node learned a step, or took one as the log.
    Learned {
        /// New stage.
        stage: Stage,
    },
    /// A pending replica has all its keys.
    Streamed {
        /// Stage of the change.
        stage: Stage,
    },
    /// The members have chosen the next step, for which this request had made a proposal.
    Decided {
        /// The [`Call::Change`] that this event answers.
        call_id: CallId,
        /// True if the step is the proposed one. Otherwise the client request has no effect.
        is_chosen: bool,
    },
}

/// Reason why a change was not proposed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Refusal {
    /// The ring is changing already, or an earlier proposal of this node is undecided.
    Busy,
    /// The change does not lead to a valid ring.
    NoSuchRing,
    /// Without these silent nodes the change could not be chosen or could not end, or would leave
    /// some keys without a quorum.
    Unreachable(NodeSet),
}

quorate_machine::state! {
    /// State that survives a crash.
    #[derive(Default)]
    pub struct Durable {
        /// Ring known to the node. `None` is the initial one.
        pub view: Option<View>,
        /// At nodes that keep the log: every proposal that was chosen, keyed by the stage that it
        /// ended.
        pub changes: Map<Stage, Proposal>,
        /// Paxos state for the next step.
        pub vote: Vote,
        /// State of the database.
        pub database: database::Durable,
    }
}

/// State that a crash loses.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Volatile {
    /// Stream to this node as a pending replica.
    pub stream: Stream,
    /// At the log: nodes that have done their part of the stage.
    pub ready: NodeSet,
    /// A client request whose proposed change is waiting for the next step to be chosen.
    pub call: Option<PendingChange>,
    /// Progress of this node's ballot, while it knows of no later one.
    pub round: Option<Round>,
    /// Progress of handing over the cells that this node no longer replicates.
    pub cleanup: Cleanup,
    /// For each other node, the number of polls that this node has made since it last received a
    /// poll from that node. A node with none has no entry.
    pub missed_polls: Map<NodeId, u32>,
    /// State of the database. All its operations belong to the node's stage.
    pub database: database::Volatile,
}

impl Machine for Rebalance {
    type Call = Call;
    type Message = Message;
    type Timer = Timer;
    type Event = Event;
    type Durable = Durable;
    type Volatile = Volatile;

    fn boot(&self, durable: &mut Durable, out: &mut Outbox<Self>) -> Volatile {
        let view = self.view(durable);
        let mut outputs = out.nested();
        let database = self
            .database_for(&view)
            .boot(&mut durable.database, &mut outputs);
        forward(view.stage(), &mut outputs, out);
        out.set_timer(Timer::Poll);
        if durable.vote.accepted.is_some() {
            out.set_timer(Timer::Ballot);
        }
        let stream = Stream::opened(&view, self.database.me);
        self.pull(&view, &stream, out);
        Volatile {
            stream,
            ready: NodeSet::EMPTY,
            call: None,
            round: None,
            cleanup: cleanup(&view),
            missed_polls: Map::new(),
            database,
        }
    }

    fn on_call(&self, state: &mut State<Self>, call: Call, out: &mut Outbox<Self>) {
        match call {
            Call::Database(call) => self.with_database(state, out, |database, state, out| {
                database.on_call(state, call, out);
            }),
            Call::Change { call_id, proposal } => {
                if let Err(refusal) = self.propose(state, call_id, proposal, out) {
                    out.emit(Event::Refused { call_id, refusal });
                }
            }
        }
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: Message,
        out: &mut Outbox<Self>,
    ) {
        let stage = self.view(&state.durable).stage();
        match message {
            // Nodes at different stages disagree about what a quorum is, so they must not
            // cooperate.
            Message::Database { stage: theirs, .. }
            | Message::Pull { stage: theirs, .. }
            | Message::Chunk { stage: theirs, .. }
            | Message::Ready { stage: theirs }
            | Message::Prepare { stage: theirs, .. }
            | Message::Accept { stage: theirs, .. }
            | Message::Voted { stage: theirs, .. }
                if theirs != stage => {}
            Message::Database { message, .. } => {
                self.with_database(state, out, |database, state, out| {
                    database.on_message(state, from, message, out);
                });
            }
            Message::Pull { after, .. } => self.on_pull(state, from, after, out),
            Message::Chunk {
                after, items, next, ..
            } => self.on_chunk(state, from, after.as_ref(), &items, next.as_ref(), out),
            Message::Learn { stage, proposal } => self.on_learn(state, from, stage, proposal, out),
            // The remaining messages are only for nodes that keep the log.
            _ if !self.is_log() || !self.nodes.contains(from) => {}
            Message::Propose { at, proposal } => {
                if self.log != Log::Members
                    && at == stage.epoch
                    && self.nodes.contains(proposal.node())
                {
                    self.take_step(state, Some(proposal), out);
                }
            }
            Message::Poll { stage } => {
                state.volatile.missed_polls.remove(&from);
                self.on_poll(state, from, stage, out);
            }
            Message::Ready { .. } => self.on_ready(state, from, out),
            Message::Prepare { ballot, .. } => self.on_prepare(state, from, ballot, out),
            Message::Accept {
                ballot, proposal, ..
            } => self.on_accept(state, from, ballot, proposal, out),
            Message::Voted { vote, .. } => self.on_voted(state, from, vote, out),
        }
    }

    fn on_timer(&self, state: &mut State<Self>, timer: Timer, out: &mut Outbox<Self>) {
        match timer {
            Timer::Database(timer) => self.with_database(state, out, |database, state, out| {
                database.on_timer(state, timer, out);
            }),
            Timer::Poll => {
                out.set_timer(timer);
                self.poll(state, out);
            }
            Timer::Ballot => self.drive_ballot(state, out),
        }
    }

    fn delay(&self, timer: &Timer) -> Range<Duration> {
        match timer {
            Timer::Database(timer) => self.database.delay(timer),
            Timer::Poll => spread(self.timeouts.poll_ms, 100),
            Timer::Ballot => spread(self.timeouts.ballot_ms, 100),
        }
    }

    fn holds(&self, state: &State<Self>) -> bool {
        state.volatile.database.is_sound(self.database.limits)
    }

    fn call_id(call: &Call) -> Option<CallId> {
        match call {
            Call::Database(call) => Database::call_id(call),
            Call::Change { call_id, .. } => Some(*call_id),
        }
    }

    fn answered(event: &Event) -> Option<(CallId, Answer<()>)> {
        match event {
            Event::Database(event) => Database::answered(event),
            Event::Decided {
                call_id,
                is_chosen: true,
            } => Some((*call_id, Answer::Reply(()))),
            Event::Refused { call_id, .. }
            | Event::Decided {
                call_id,
                is_chosen: false,
            } => Some((*call_id, Answer::Refused)),
            Event::Proposed { .. } | Event::Learned { .. } | Event::Streamed { .. } => None,
        }
    }
}

impl Rebalance {
    /// Creates a node with the default settings of a deployment, which has one rack.
    ///
    /// `members` form the initial ring, and `spares` may join it. With fewer than [`FACTOR`]
    /// members, the number of members is the replication factor. Without spares the ring never
    /// changes, and only then are tombstones collected.
    ///
    /// # Errors
    ///
    /// Fails if `members` is empty.
    pub fn new(me: NodeId, members: NodeSet, spares: NodeSet) -> Result<Self, RingError> {
        let count = u32::try_from(members.len()).unwrap_or(FACTOR);
        let racks = alloc::vec![members.union(spares)];
        Self::in_racks(me, members, spares, FACTOR.min(count), racks)
    }

    /// Like [`Rebalance::new`], but with this replication factor and these racks. Each member and
    /// each spare must be in exactly one rack.
    ///
    /// # Errors
    ///
    /// Fails if `factor` is 0 or exceeds the number of members.
    pub fn in_racks(
        me: NodeId,
        members: NodeSet,
        spares: NodeSet,
        factor: u32,
        racks: Vec<NodeSet>,
    ) -> Result<Self, RingError> {
        let member = |node| {
            (
                node,
                Member::new(node, rack_of(&racks, node), VIRTUAL_NODES),
            )
        };
        let first = Ring::new(factor, members.iter().map(member))?;
        let all = members.union(spares);
        let may_change = !spares.is_empty();
        let mut database = Database::new(me, first.clone().into());
        if may_change {
            database.tombstones = Tombstones::Kept;
        }
        Ok(Self {
            log: Log::Members,
            nodes: if may_change { all } else { NodeSet::EMPTY },
            first,
            racks,
            write_quorum: WriteQuorum::BothRings,
            // By default a node counts as unreachable after one and a half to three seconds.
            missed_polls_max: Some(4),
            database,
            timeouts: Timeouts::DEFAULT,
        })
    }

    /// This node in a cluster whose replicas [agree](Conflicts::Agreement) on every command.
    #[must_use]
    pub fn with_agreement(mut self) -> Self {
        self.database.conflicts = Conflicts::Agreement;
        self
    }

    /// The proposal that `node` join the ring of a deployment, in its own rack.
    pub fn join(&self, node: NodeId) -> Proposal {
        Proposal::Join {
            node,
            rack: rack_of(&self.racks, node),
            virtual_nodes: VIRTUAL_NODES,
        }
    }

    /// Nodes that keep the steps, and pass them on.
    fn log_nodes(&self) -> NodeSet {
        match self.log {
            Log::Members => self.nodes,
            Log::Node(node) => NodeSet::from_iter([node]),
        }
    }

    fn is_log(&self) -> bool {
        self.log_nodes().contains(self.database.me)
    }

    /// Sends a message to these nodes. If this node is among them it handles the message at once.
    #[track_caller]
    fn send(
        &self,
        state: &mut State<Self>,
        to: impl IntoIterator<Item = NodeId>,
        message: Message,
        out: &mut Outbox<Self>,
    ) {
        let me = self.database.me;
        let to = NodeSet::from_iter(to);
        out.broadcast(to.iter().filter(|node| *node != me), &message);
        if to.contains(me) {
            self.on_message(state, me, message, out);
        }
    }

    /// View of the ring of a node with this durable state.
    pub fn view(&self, durable: &Durable) -> View {
        let first = || View::Settled(self.first.clone());
        durable.view.clone().unwrap_or_else(first)
    }

    fn placement(&self, view: &View) -> Placement {
        Placement::Ring(view.clone(), self.write_quorum)
    }

    /// Database configuration of a node with this view.
    pub fn database_for(&self, view: &View) -> Database {
        Database {
            placement: self.placement(view),
            ..self.database.clone()
        }
    }

    /// Runs a handler of the database with the placement of this node's stage, and forwards its
    /// outputs.
    fn with_database(
        &self,
        state: &mut State<Self>,
        out: &mut Outbox<Self>,
        handler: impl FnOnce(&Database, &mut State<Database>, &mut Outbox<Database>),
    ) {
        let view = self.view(&state.durable);
        let mut inner = State {
            durable: core::mem::take(&mut state.durable.database),
            volatile: core::mem::take(&mut state.volatile.database),
        };
        let mut outputs = out.nested();
        handler(&self.database_for(&view), &mut inner, &mut outputs);
        state.durable.database = inner.durable;
        state.volatile.database = inner.volatile;
        forward(view.stage(), &mut outputs, out);
    }
}

/// Returns the rack that lists `node`, or the first rack if none does.
fn rack_of(racks: &[NodeSet], node: NodeId) -> Rack {
    let position = racks.iter().position(|rack| rack.contains(node));
    Rack(position.unwrap_or(0) as u64)
}

/// Returns the initial hand-over state for a view. A node hands over cells only once the ring is
/// settled.
fn cleanup(view: &View) -> Cleanup {
    match view {
        View::Settled(_) => Cleanup::After(None),
        View::Announced { .. } | View::Switched { .. } => Cleanup::Done,
    }
}

/// Forwards the outputs of the database, and labels its messages with `stage`.
fn forward(stage: Stage, outputs: &mut Outbox<Database>, out: &mut Outbox<Rebalance>) {
    for output in outputs.drain() {
        out.push(match output {
            Output::Send { to, message } => Output::Send {
                to,
                message: Message::Database { stage, message },
            },
            Output::SetTimer(timer) => Output::SetTimer(Timer::Database(timer)),
            Output::CancelTimer(timer) => Output::CancelTimer(Timer::Database(timer)),
            Output::Event(event) => Output::Event(Event::Database(event)),
        });
    }
}
