//! # Ring changes
//!
//! The [`database`] on a ring that nodes join and leave while clients read and write. A *log*
//! orders the steps from one ring to the next:
//!
//! 1. **Announced.** Writes go to the replicas of both rings and need enough acknowledgements from
//!    each. Reads ask the replicas of the old ring. *Pending* replicas, which are the nodes that
//!    gain keys, stream those keys from a quorum of the old replicas.
//! 2. **Switched**, once all pending replicas have their keys. Reads ask the replicas of the new
//!    ring. Writes still go to both.
//! 3. **Settled**, once a quorum of the old replicas of every moving key knows of the switch. Only
//!    the new ring is used from now on. Before a node drops the cells (stored values) that it no
//!    longer replicates, it hands them to their new replicas, because it may hold the only copy of
//!    a write at ONE.
//!
//! Until reads have switched, a change can be *aborted* by proposing its opposite, such as a leave
//! for a join. The old ring is then settled again, in the next epoch. Nothing is lost, since every
//! write so far has needed enough of the old replicas. So a pending replica that never starts
//! cannot block the ring permanently.
//!
//! The members of the ring replicate the [`Log`]. Wherever more than one next step is possible,
//! they choose one by Paxos.
//!
//! - **Source.** Apache Cassandra, CEP-21 *Transactional Cluster Metadata*, 2022, and reports of
//!   failures without it, ScyllaDB's issues 2308, 4208, 5252, 6126, 6305 and 20458; DeCandia et
//!   al., *Dynamo: Amazon's Highly Available Key-value Store*, SOSP 2007, §4.9; Lynch and
//!   Shvartsman, *RAMBO*, DISC 2002, for intersecting quorums of consecutive configurations;
//!   Lamport, Malkhi and Zhou, *Vertical Paxos and Primary-Backup Replication*, PODC 2009, for the
//!   transfer of acceptor state.
//! - **Guarantees.** Those of the database, whether the ring changes or not: *regular* and *reads
//!   do not go back*, at QUORUM; *linearizable*, for transactions; and once faults end, *begun
//!   writes arrive* at all replicas of the new ring, unless their hint expired, and *replicas
//!   converge*, by anti-entropy alone. *steps are learned in order* by every node, even across
//!   crashes. Once faults end, *a change ends*: all nodes learn that the ring is settled, and no
//!   node keeps a cell that it does not replicate; and *calls return*, at live nodes. *nodes learn
//!   the same steps*, and *answers to changes are true*. Even if a minority of the members is gone
//!   permanently, *the ring can change*, and *a change can be aborted*.
//! - **Of a deployment**, with the settings of [`Rebalance::in_racks`], the following is also
//!   checked. *answers are those of one map*: a key is linearizable if only transactions change it,
//!   or if one client writes it plainly. *nothing is lost or comes back*: the newest cell of a key
//!   is the last acknowledged change, or a later one. *acknowledged writes are visible* to every
//!   majority, including majorities with replicas that got the key by streaming. *a healthy cluster
//!   waits for no timer*. Once faults end *the cluster comes to rest*: each cell is at exactly its
//!   replicas, no call or hint or open proposal is left, no node has a promise for a key that it
//!   does not replicate, and without spares no tombstone is left, nor a promise of a key without a
//!   value. *hints are freed* when their replica is removed, and *orphaned proposals are finished*
//!   although their coordinator stays down. *changes that lack members are refused*, and no others.
//! - **While a cut lasts.** With one link or one direction down, or with one node that cannot
//!   receive, cannot send or is isolated, the cluster *serves while a cut lasts*, at QUORUM. It
//!   *cleans up while a cut lasts*: connected replicas converge and finish orphaned proposals, and
//!   they collect tombstones unless the affected node is one of the replicas. And *a change ends
//!   while a cut lasts*, unless the affected node is one that gains keys. The change then stays
//!   announced until an operator aborts it.
//! - **Assumes.** Nodes crash and restart with their disks, and are not Byzantine. While the log
//!   has no majority the ring stays in its stage. Nothing is assumed about the network or about
//!   clocks.
//! - **Leaves out.** Aborting a change by a timeout: an operator decides that a pending replica is
//!   lost. Tombstone collection on a ring that can change: collection needs a fixed group of
//!   replicas for each key. Siblings: a node that left and joins again could reuse a dot. Sloppy
//!   quorums.
//! - **Limits of the check.** In most worlds a single node stands for the log;
//!   `rebalance/replicated`, `rebalance/race`, `rebalance/race-crash` and `rebalance/dead-spare`
//!   have the replicated log that is deployed. The worlds `rebalance/served-*` have the deployed
//!   settings, with shorter intervals for cleaning up. In them each pair of features meets, but
//!   none explores every order of all messages and timers: the book's page
//!   `models/book/protocols/rebalance.md` says what is left to the simulator. Progress is checked
//!   on one fair schedule from each state.
//!
//! # Why a replica of an old epoch cannot answer
//!
//! Nodes learn the steps in order, some of them late. A node's [`Stage`], which consists of an
//! epoch and a step, says how many steps the node knows. Every message between databases carries
//! its sender's stage, and a node drops messages of any other stage. A quorum therefore consists of
//! nodes that agree on the rings, and two facts follow:
//!
//! - A replica that knows of the announcement takes no more writes and ballots from a coordinator
//!   that does not. When a pending replica has streamed from a quorum, every write acknowledged by
//!   the old rules is in the stream.
//! - Step 3 waits until a quorum of the old replicas rejects reads of the earlier stage. From then
//!   on no coordinator can read by the old ring, and writes need not reach it any more.
//!
//! Quorums of consecutive steps thus intersect, as in RAMBO. When a node learns a step it restarts
//! its operations in progress and redirects its hints. A restarted write keeps its timestamp, and a
//! restarted transaction takes a new ballot.
//!
//! Transactions need more. A pending replica also streams the *promises and accepted proposals* of
//! each key (`rebalance/promises-not-streamed`): otherwise a proposal that one old replica
//! accepted, and later ballots superseded, could be finished by a majority of nodes that know
//! nothing of those ballots. During a change, transactions need a majority in each ring.
//!
//! # What is stored, and what frees it
//!
//! The [`database`] lists its own items. A ring adds these:
//!
//! | item | what frees or bounds it |
//! |---|---|
//! | cells of keys that moved away | They become hints: *a change ends*. |
//! | hints for a node that left | The step that settles the ring: *hints are freed*. |
//! | promises of keys that moved away | The same step: *the cluster comes to rest*. |
//! | tombstones and other promises, with spares | Nothing. One of each stays for a key. |
//! | the stream, the vote, reports of ready nodes | One of each, until the next step. |
//! | an operator's call | One, until the next step. |
//! | the log of changes | Nothing. A change adds one entry of a few bytes, and its abort another. |
//!
//! A cell that is handed over waits for all of its new replicas, and a node with many hints hands
//! over no more cells. So a node may keep cells that moved away for as long as a member is down.
//!
//! # Changes while nodes are down
//!
//! Every node polls all others, so a node knows which nodes have been silent for some seconds. It
//! refuses a change as [`Refusal::Unreachable`] unless the remaining nodes are a majority of the
//! members, are a majority of the old and of the new replicas of every key that moves, and include
//! every member that gains keys. A dead member can thus be removed, but while one member is dead no
//! other member can be. An abort needs only the majority of the members.
//!
//! This refusal is only a precaution, on which no guarantee depends. It does not notice a node that
//! has just failed, and one that sends but does not receive. An operator must then abort the
//! change. After the switch there is no abort, and the change waits only for a majority of the old
//! replicas of each key that moves.

use alloc::vec::Vec;
use core::ops::Range;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::database::{
    self, Cell, Cleanup, Conflicts, Database, Hints, Key, Limits, Placement, Promise, Promises,
    QuorumMode, ReadRepair, Tombstones, Turns,
};
use quorate_machine::{CallId, Machine, Map, NodeId, NodeSet, Outbox, Output, State};
use quorate_values::merkle::keyed::Shape;
use quorate_values::ring::{Epoch, Member, Move, Rack, Ring, RingError, Token};
use quorate_values::timeouts::spread;

mod log;
mod steps;
mod streaming;

pub use database::view::{Proposal, Stage, Step, VIRTUAL_NODES_MAX, View, WriteQuorum, Writers};
pub use log::{Ballot, Log, PendingChange, Round, Vote};
pub use streaming::Stream;

/// The maximum size of the keys and values in one chunk of a stream, in bytes. A larger item is
/// sent in a chunk of its own.
pub const CHUNK_BYTES_MAX: usize = 896;
/// The default replication factor of a deployment. If the initial ring has fewer members, their
/// number is used instead.
pub const FACTOR: u32 = 3;
/// The number of virtual nodes of each member of a deployment.
pub const VIRTUAL_NODES: u32 = 16;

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

quorate_values::timeouts! {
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

/// Calls of the local application.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Call {
    /// Call of the database.
    Database(database::Call),
    /// Changes the ring. Proposing the opposite of an announced change aborts that change.
    Change {
        /// Identifies the call. The event that answers it carries the same id.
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
    /// The members have chosen the next step, for which this call had made a proposal.
    Decided {
        /// The [`Call::Change`] that this event answers.
        call_id: CallId,
        /// True if the step is the proposed one. Otherwise the call has no effect.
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

/// State that survives a crash.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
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

/// One change of the durable state.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Change {
    /// New view of the ring.
    View(View),
    /// The proposal that ended a stage.
    Chosen(Stage, Proposal),
    /// Change of the database.
    Database(database::Change),
    /// New Paxos state.
    Vote(Vote),
}

impl quorate_machine::Durable for Durable {
    type Change = Change;

    fn changes_since(&self, older: &Self) -> Vec<Change> {
        let mut changes = Vec::new();
        if self.view != older.view {
            changes.extend(self.view.clone().map(Change::View));
        }
        let chosen = self.changes.changed_since(&older.changes);
        changes.extend(chosen.map(|(stage, proposal)| Change::Chosen(*stage, *proposal)));
        if self.vote != older.vote {
            changes.push(Change::Vote(self.vote));
        }
        let database = self.database.changes_since(&older.database);
        changes.extend(database.into_iter().map(Change::Database));
        changes
    }

    fn apply(&mut self, change: Change) {
        match change {
            Change::View(view) => self.view = Some(view),
            Change::Chosen(stage, proposal) => _ = self.changes.insert(stage, proposal),
            Change::Vote(vote) => self.vote = vote,
            Change::Database(change) => self.database.apply(change),
        }
    }
}

/// State that a crash loses.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Volatile {
    /// Stream to this node as a pending replica.
    pub stream: Stream,
    /// At the log: nodes that have done their part of the stage.
    pub ready: NodeSet,
    /// A call whose proposed change is waiting for the next step to be chosen.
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
        let mut outputs = Outbox::default();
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
        let own_rack = racks.iter().find(|rack| rack.contains(me));
        let may_change = !spares.is_empty();
        let database = Database {
            me,
            placement: Placement::from(first.clone()),
            nearby: own_rack.copied().unwrap_or(all),
            conflicts: Conflicts::LastWriterWins,
            read_repair: ReadRepair::Blocking,
            hints: Hints::Kept { max: 100_000 },
            quorum_mode: QuorumMode::Strict,
            anti_entropy: Some(Shape {
                fan_bits: 4,
                bucket_max: 8,
            }),
            tombstones: if may_change {
                Tombstones::Kept
            } else {
                Tombstones::Collected
            },
            promises: Promises::Freed,
            turns: Turns::Taken,
            // With the default timeouts, a call fails after two to four seconds.
            retries_max: Some(20),
            // Each client takes about 60 bytes of every message that carries the key.
            clients_max: 16,
            limits: Limits::default(),
            timeouts: database::Timeouts::DEFAULT,
        };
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
        let mut outputs = Outbox::default();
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
