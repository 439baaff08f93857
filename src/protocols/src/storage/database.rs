//! # Database
//!
//! A key-value store in the style of Dynamo and Cassandra. Each key has as many replicas as the
//! replication factor says, and each replica stores a *cell* for the key: its value or tombstone,
//! with version information. Any node can coordinate a client request. For a write, the coordinator
//! assigns one *stamp* (timestamp) and sends the write to all replicas of its keys. For a read, it
//! asks all replicas. The request returns once as many replicas have answered as its consistency
//! [`Level`] requires. That number is computed from the replication factor, never from the nodes
//! that are up.
//!
//! Replicas converge by *read repair*, by *hints* and by *anti-entropy*. Of two concurrent writes,
//! either the one with the larger stamp wins, or both stay as siblings. Neither rule provides
//! consensus. A cluster that needs it is set to [agreement](Conflicts::Agreement), and then has no
//! plain reads and writes at all: every command runs in a *transaction* on one key, decided by
//! Paxos among the key's replicas. To learn how transactions work, first read their proved
//! specification: `models/specs/database.spec`.
//!
//! - **Source.** DeCandia et al., *Dynamo: Amazon's Highly Available Key-value Store*, SOSP 2007,
//!   §4.5 to §4.7 and §5; Lakshman and Malik, *Cassandra: A Decentralized Structured Storage
//!   System*, 2010; Apache Cassandra's documentation of read repair, hints, tombstones and
//!   lightweight transactions; Lamport, *Paxos Made Simple*, 2001; Rystsov, *Replicated State
//!   Machines without Logs*, 2018, for agreement on one register by ballots alone; Kulkarni et al.,
//!   *Logical Physical Clocks*, OPODIS 2014, for stamps; RIFL ([`crate::values::kv::Records`]) for
//!   request ids.
//! - **Guarantees.** If quorums are strict and R + W > N, a read returns nothing older, by stamp,
//!   than any write that returned before the read began. For fixed replicas, that is proved of the
//!   specification `models/specs/quorums.spec`. With agreement, every key is linearizable.
//!   Collecting a tombstone brings no old value back, and replicas converge once faults end.
//! - **Assumes.** Nodes crash and restart, and their disks keep what they acknowledged. Nothing is
//!   assumed about the network, the failure detector or clocks.
//! - **Leaves out.** Ring changes, which [`crate::storage::rebalance`] adds; digest reads;
//!   speculative retry; session guarantees, which [`crate::storage::causal`] has. So a read at
//!   [`Level::One`] may miss even its own client's write. Clock drift is not bounded, so without
//!   agreement a later write at another coordinator may get an older stamp, and lose.
//!
//! The book's page `src/book/protocols/database.md` has the properties, assumptions and limits,
//! and says when each kind of stored state is garbage-collected.
//!
//! # An example
//!
//! A key has the three replicas n0, n1 and n2, so a client request at [`Level::Quorum`] needs two
//! of them. `A@1` is the value A with stamp 1.
//!
//! ```text
//! n0    n1    n2
//! A@1   A@1   A@1   n0 coordinates a write of B, and gives it stamp 2.
//! B@2   B@2   A@1   The message to n2 is lost. Two replicas have B, so the write returns.
//!                   n2 coordinates a read. It has A@1 itself, and n1 answers B@2, which wins.
//! B@2   B@2   B@2   Only one of the two had B, so n2 stores it. Then the read returns B.
//! ```
//!
//! Any two replicas include one that has B, so the read could not miss it. Without the read, n2
//! would have got B from the hint that n0 keeps for it, or else by anti-entropy.
//!
//! # The papers' names
//!
//! | Dynamo | here |
//! |---|---|
//! | `put()` and `get()` (§4.1) | [`Call::Write`] and [`Call::Read`] |
//! | the context (§4.1) | the field `context` of [`Event::Read`] and [`Call::Write`] |
//! | the first N nodes of the preference list (§4.3) | [`Placement::replicas`] |
//! | versions with vector clocks (§4.4) | [`Cell::Siblings`]; Cassandra's timestamps are [`Cell::Last`] |
//! | R and W (§4.5) | the [`Level`] of each client request |
//!
//! | Paxos Made Simple | here |
//! |---|---|
//! | proposer and acceptor | the coordinator and a replica |
//! | proposal number | the ballot, which is a [`Stamp`] |
//! | prepare request, and its response (§2.2) | [`Message::Prepare`] and [`Message::Promised`] |
//! | accept request, and its response (§2.2) | [`Message::Propose`] and [`Message::Accepted`] |
//! | learning a chosen value (§2.3) | [`Message::Commit`] |
//!
//! # The files
//!
//! This file passes each input to its handler. The core is in these files:
//!
//! | file | subject |
//! |---|---|
//! | `write.rs`, `read.rs`, `replica.rs` | quorums, at the coordinator and at a replica (Dynamo, §4.5) |
//! | `read_repair.rs` | writing a read's result back (§5) |
//! | `hints.rs` | hinted handoff (§4.6) |
//! | `anti_entropy.rs` | comparing Merkle trees (§4.7) |
//! | `transaction.rs`, `acceptor.rs` | Paxos, at the coordinator and at a replica |
//! | `commands.rs` | executing the commands of a transaction, each at most once |
//! | `operation.rs` | what all client requests share at their coordinator: admission, retries and failure |
//!
//! Each extension and each option has its own file:
//!
//! | file | subject |
//! |---|---|
//! | `siblings.rs`, `sloppy.rs` | keeping concurrent writes (§4.4); sloppy quorums (§4.6) |
//! | `tombstone_collection.rs`, `cleanup_index.rs` | removing tombstones, and finding them |
//! | `expired_request_ids.rs` | recognizing retries after a key has dropped its record of the request |
//! | `queue.rs`, `turn_taking.rs` | contention for a key: shared ballots at one coordinator, turns among several |
//! | `orphaned_proposals.rs` | finishing the proposals of dead coordinators |
//! | `ring_change.rs`, `view.rs` | the database's part in [`crate::storage::rebalance`] |
//!
//! The data types are in `message.rs`, `state.rs`, `table.rs`, `level.rs`, `placement.rs` and
//! `settings.rs`.

use alloc::string::String;
use core::ops::Range;
use core::time::Duration;

use crate::values::merkle::keyed::Shape;
use crate::values::timeouts::{spread, spread_by_fraction};
use quorate_machine::{CallId, Codec, Machine, NodeId, Outbox, State, protocol};

mod acceptor;
mod anti_entropy;
mod cleanup_index;
mod commands;
mod expired_request_ids;
mod hints;
mod level;
mod message;
mod operation;
mod orphaned_proposals;
mod placement;
mod queue;
mod read;
mod read_repair;
mod replica;
mod ring_change;
mod settings;
mod siblings;
mod sloppy;
mod state;
mod table;
mod tombstone_collection;
mod transaction;
mod turn_taking;
pub(super) mod view;
mod write;

pub use acceptor::{Accepted, Bid, Promise};
pub use cleanup_index::Leftovers;
pub use commands::{Command, Proposal};
pub use hints::{Cleanup, Hint};
pub use level::{Level, UnknownLevel};
pub use message::{Call, CallContext, Event, Failure, Message, OperationId, Refusal, Reply, Timer};
pub use operation::{Pending, Task};
pub use placement::Placement;
pub use read::Read;
pub use read_repair::Repair;
pub use settings::{
    Conflicts, Hints, Limits, Promises, QuorumMode, ReadRepair, Timeouts, Tombstones, Turns,
};
pub use state::{Durable, Volatile};
pub use table::{Cell, Lineage, Stamp, Table, Value, Version, moment, physical};
pub use tombstone_collection::{Backlog, Collection, Fence, may_be_deleted};
pub use transaction::{Phase, Promised, Transaction};
pub use turn_taking::{Answer, Ticket};
pub use write::Write;

/// The key of a value.
pub type Key = String;

/// Longest key, in bytes.
pub const KEY_BYTES_MAX: usize = 128;
/// Longest value, in bytes.
pub const VALUE_BYTES_MAX: usize = 768;
/// The maximum total size of the keys and values in one write, and of the siblings of one key, in
/// bytes. The limit lets a message fit in one datagram. Only concurrent writes at several replicas
/// can leave more siblings than that.
pub const WRITE_BYTES_MAX: usize = 896;
/// The maximum number of keys in one write.
pub const WRITE_KEYS_MAX: usize = 16;

/// One node of the database.
///
/// ```
/// use quorate::protocols::storage::database::{Call, Database, Event, Level, Placement};
/// use quorate::simulation::{NodeId, NodeSet, Simulation};
///
/// let ring = Placement::ring(NodeSet::first(5), 3)?; // Each key has three of the five nodes.
/// let mut cluster = Simulation::of(5, |me, _| Database::new(me, ring.clone()));
/// let now = 1_800_000_000_000; // Give each write the current time, in milliseconds.
/// cluster.call_with(NodeId(0), |id| Call::put(id, now, "x", "blue", Level::Quorum));
///
/// cluster.crash(ring.replicas("x").iter().last().unwrap());
/// let quorum = cluster.call_with(NodeId(0), |id| Call::get(id, "x", Level::Quorum));
/// assert!(matches!(quorum, Some(Event::Read { values, .. }) if values == ["blue"]));
/// let all = cluster.call_with(NodeId(0), |id| Call::get(id, "x", Level::All));
/// assert!(matches!(all, Some(Event::Failed { .. })));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[doc(alias = "DistributedDatabase")]
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Database {
    /// This node. It can coordinate any client request, and need not be a replica.
    pub me: NodeId,
    /// Placement of keys on nodes.
    pub placement: Placement,
    /// Resolution of concurrent writes.
    pub conflicts: Conflicts,
    /// Whether a read writes its result back to stale replicas before it returns.
    pub read_repair: ReadRepair,
    /// Whether a coordinator keeps writes for replicas that have not acknowledged them (hinted
    /// handoff).
    pub hints: Hints,
    /// Strict or sloppy quorums for writes.
    pub quorum_mode: QuorumMode,
    /// The shape of the Merkle trees that replicas compare, which must be the same at all replicas.
    /// `None` turns anti-entropy off.
    pub anti_entropy: Option<Shape>,
    /// Whether tombstones are kept forever or collected.
    pub tombstones: Tombstones,
    /// Whether replicas clean up the Paxos state that transactions leave behind.
    pub promises: Promises,
    /// Whether replicas make the coordinators of one key take turns.
    pub turns: Turns,
    /// The number of retries after which a client request fails. With `None`, a request is retried
    /// forever. When a transaction first proposes its change, it gets back the retries that it has
    /// used beyond half of this number.
    pub retries_max: Option<u32>,
    /// The maximum number of clients whose last command each key remembers, to recognize retries.
    /// With 0, commands with request ids are refused.
    pub clients_max: u32,
    /// Bounds on the work of this node.
    pub limits: Limits,
    /// Delays of the timers.
    pub timeouts: Timeouts,
}

impl Machine for Database {
    type Call = Call;
    type Message = Message;
    type Timer = Timer;
    type Event = Event;
    type Durable = Durable;
    type Volatile = Volatile;

    const CODEC: Codec = Codec::Vouched;

    fn boot(&self, durable: &mut Durable, out: &mut Outbox<Self>) -> Volatile {
        durable.incarnation = durable.incarnation.saturating_add(1);
        Self::set_hint_timers(durable, out);
        self.set_replica_timers(out);
        Volatile {
            trees: self.trees(&durable.table.cells),
            leftovers: self.leftovers(durable),
            ..Volatile::default()
        }
    }

    fn on_call(&self, state: &mut State<Self>, call: Call, out: &mut Outbox<Self>) {
        self.step(state, out, |state, out| self.begin_call(state, call, out));
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: Message,
        out: &mut Outbox<Self>,
    ) {
        self.step(state, out, |state, out| {
            self.receive(state, from, message, out);
        });
    }

    fn on_timer(&self, state: &mut State<Self>, timer: Timer, out: &mut Outbox<Self>) {
        self.step(state, out, |state, out| match timer {
            Timer::Retry(number) => self.retry(state, number, out),
            Timer::Deliver => self.deliver_hints(state, out),
            Timer::Expire => self.expire_hints(state, out),
            Timer::Compare(peer) => self.compare(state, peer, out),
            Timer::Collect => self.collect(state, out),
            Timer::Resume(group) => self.resume_collection(state, group, out),
            Timer::Finish => self.finish_orphans(state, out),
            Timer::Turn(key) => self.expire_turn(state, &key, out),
            Timer::Pardon => Self::pardon(state),
        });
    }

    fn delay(&self, timer: &Timer) -> Range<Duration> {
        let timeouts = &self.timeouts;
        match timer {
            // A single replica waits for no answer. Its timer only lets other steps run between two
            // collections.
            Timer::Resume(group) if group.len() == 1 => spread(1, 100),
            Timer::Retry(_) | Timer::Resume(_) => spread(timeouts.retry_ms, 100),
            Timer::Turn(_) => spread(
                timeouts.retry_ms.saturating_mul(turn_taking::TURN_RETRIES),
                100,
            ),
            Timer::Pardon => spread(
                timeouts
                    .retry_ms
                    .saturating_mul(turn_taking::PARDON_RETRIES),
                100,
            ),
            Timer::Deliver => spread(timeouts.deliver_hints_ms, 100),
            Timer::Expire => spread_by_fraction(timeouts.expire_hints_ms, 1, 180),
            Timer::Compare(_) => spread(timeouts.compare_ms, 100),
            Timer::Collect => spread(timeouts.collect_ms, 100),
            Timer::Finish => spread(timeouts.finish_ms, 100),
        }
    }

    fn holds(&self, state: &State<Self>) -> bool {
        state.volatile.is_sound(self.limits)
            && state.volatile.trees == self.trees(&state.durable.table.cells)
            && state.volatile.leftovers == self.leftovers(&state.durable)
    }

    fn still_holds(&self, _: &Self::Durable, after: &State<Self>) -> bool {
        after.volatile.is_sound(self.limits)
    }

    fn call_id(call: &Call) -> Option<CallId> {
        match call {
            Call::Write { call_id, .. }
            | Call::Read { call_id, .. }
            | Call::Transact { call_id, .. } => Some(*call_id),
            Call::Suspect { .. } => None,
        }
    }

    fn answered(event: &Event) -> Option<(CallId, protocol::Answer<()>)> {
        match event {
            Event::Wrote { call_id, .. }
            | Event::Read { call_id, .. }
            | Event::Replied { call_id, .. } => Some((*call_id, protocol::Answer::Reply(()))),
            Event::Refused { call_id, .. }
            | Event::Failed {
                call_id,
                failure: Failure::NoEffect,
            } => Some((*call_id, protocol::Answer::Refused)),
            Event::Failed {
                call_id,
                failure: Failure::TimedOut | Failure::TooOld,
            } => Some((*call_id, protocol::Answer::Unknown)),
        }
    }
}

impl Database {
    /// Begins the operation that a client request asks for, or refuses the request.
    fn begin_call(&self, state: &mut State<Self>, call: Call, out: &mut Outbox<Self>) {
        let (call_id, begun) = match call {
            Call::Write {
                call_id,
                now,
                writes,
                level,
                context,
            } => {
                let begun = self.begin_write(state, call_id, now, &writes, level, &context, out);
                (call_id, begun)
            }
            Call::Read {
                call_id,
                key,
                level,
            } => (call_id, self.begin_read(state, call_id, key, level, out)),
            Call::Transact {
                call_id,
                now,
                request_id,
                operation,
            } => {
                let command = Command {
                    call_id,
                    request_id,
                    operation,
                };
                (call_id, self.take_command(state, now, command, out))
            }
            Call::Suspect { nodes } => {
                state.volatile.suspects = nodes;
                return;
            }
        };
        if let Err(refusal) = begun {
            out.emit(Event::Refused { call_id, refusal });
        }
    }

    /// Handles a message, which may be from this node itself.
    #[expect(clippy::too_many_lines, reason = "one table of short cases")]
    fn receive(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: Message,
        out: &mut Outbox<Self>,
    ) {
        let bid = |operation, ballot| Bid {
            coordinator: from,
            operation,
            ballot,
        };
        match message {
            // Writes and reads (Dynamo, §4.5).
            Message::Write {
                operation,
                writes,
                as_of,
            } => self.on_write(state, from, operation, &writes, as_of, out),
            Message::Written { operation } => self.on_written(state, from, operation, out),
            Message::Read { operation, key } => self.on_read(state, from, operation, &key, out),
            Message::Data {
                operation,
                cell,
                fence,
            } => self.on_data(state, from, operation, &cell, fence, out),

            // Transactions (Paxos Made Simple, §2.2 and §2.3).
            Message::Prepare {
                operation,
                key,
                ballot,
            } => self.on_prepare(state, &key, bid(operation, ballot), out),
            Message::Promised {
                operation,
                ballot,
                accepted,
                version,
                swept,
            } => {
                let promised = Promised {
                    accepted,
                    version,
                    swept,
                };
                self.on_promised(state, from, operation, ballot, promised, out);
            }
            Message::Propose {
                operation,
                key,
                ballot,
                version,
            } => self.on_propose(state, &key, bid(operation, ballot), version, out),
            Message::Accepted { operation, ballot } => {
                self.on_accepted(state, from, operation, ballot, out);
            }
            Message::Preempted {
                operation,
                ballot,
                promised,
            } => self.on_preempted(state, operation, ballot, promised, out),
            Message::Commit {
                operation,
                key,
                ballot,
                version,
            } => self.on_commit(state, &key, bid(operation, ballot), version, out),
            Message::Committed { operation, ballot } => {
                self.on_committed(state, from, operation, ballot, out);
            }

            // Request ids.
            Message::Recall {
                operation,
                key,
                ballot,
                clients,
            } => self.on_recall(state, &key, bid(operation, ballot), &clients, out),
            Message::Recalled {
                operation,
                ballot,
                excerpt,
            } => self.on_recalled(state, from, operation, ballot, excerpt, out),

            // Turns.
            Message::Reserve {
                operation,
                key,
                ballot,
            } => self.on_reserve(state, &key, bid(operation, ballot), out),
            Message::Release { key, ballot } => self.on_release(state, &key, from, ballot, out),

            // Anti-entropy (Dynamo, §4.7).
            Message::Compare { place, digest } => {
                self.on_compare(state, from, place, digest, out);
            }
            Message::Children { place, digests } => {
                self.on_children(state, from, place, &digests, out);
            }
            Message::Entries {
                place,
                cells,
                as_of,
                reply,
            } => self.on_entries(state, from, place, &cells, &as_of, reply, out),

            // The collection of tombstones.
            Message::Fence { group, upto, cells } => {
                self.on_fence(state, from, group, upto, &cells, out);
            }
            Message::Fenced {
                group,
                asked,
                upto,
                in_use,
            } => self.on_fenced(state, from, group, asked, upto, &in_use, out),
            Message::Swept { group, upto, keys } => self.on_swept(state, from, group, upto, &keys),
            Message::TooOld { operation, fence } => {
                self.on_too_old(state, from, operation, fence, out);
            }
        }
    }

    /// Runs a handler, begins the transactions that were queued behind those it ended, and brings
    /// the indexes up to date with the disk.
    pub(crate) fn step(
        &self,
        state: &mut State<Self>,
        out: &mut Outbox<Self>,
        handler: impl FnOnce(&mut State<Self>, &mut Outbox<Self>),
    ) {
        // Persistent maps share their entries, so this copy is cheap, and so is the comparison.
        let before = Durable {
            table: state.durable.table.clone(),
            promises: state.durable.promises.clone(),
            ..Durable::default()
        };
        handler(state, out);
        self.begin_queued(state, out);
        self.update_trees(&before.table.cells, state);
        self.update_leftovers(&mut state.volatile.leftovers, &before, &state.durable);
    }

    /// Sends a message to these nodes. If this node is among them, it handles the message at once.
    #[track_caller]
    fn send(
        &self,
        state: &mut State<Self>,
        to: impl IntoIterator<Item = NodeId>,
        message: Message,
        out: &mut Outbox<Self>,
    ) {
        let mut is_for_me = false;
        for node in to {
            if node == self.me {
                is_for_me = true;
            } else {
                out.send(node, message.clone());
            }
        }
        if is_for_me {
            self.receive(state, self.me, message, out);
        }
    }

    /// Sets the timers of a replica: one for each other replica, and those that clean up.
    fn set_replica_timers(&self, out: &mut Outbox<Self>) {
        let members = self.placement.members();
        if !members.contains(self.me) {
            return;
        }
        if self.anti_entropy.is_some() {
            for peer in self.others(members) {
                out.set_timer(Timer::Compare(peer));
            }
        }
        match self.tombstones {
            Tombstones::Kept => {}
            Tombstones::Collected => out.set_timer(Timer::Collect),
        }
        match self.promises {
            Promises::Kept => {}
            Promises::Freed => out.set_timer(Timer::Finish),
        }
    }
}
