//! # Gossip
//!
//! An eventually consistent, fully replicated key-value store. A node answers each call at once
//! from its own copy, and propagates writes afterwards. A write is sent at once along a spanning
//! tree that is rooted at the node that made it, its *origin* (*eager push*). A node bypasses a
//! child that does not acknowledge, and a node that notices a gap in the pushes fetches the missing
//! writes (*lazy repair*). Twice a second, a node also compares digests with one peer, taking the
//! peers in turn, and both fetch what they still lack (*anti-entropy*). [`Gossip::new`] states the
//! costs.
//!
//! In a large group, a node has a *partial view* of O(log N) members: its children in all the
//! trees. The node compares digests mostly with those members, and bypasses only a few of them.
//! About every four seconds it also *visits* (compares digests with) one member of the whole group,
//! taking them in turn, so that survivors meet even if all members of their views have died. Three
//! things still grow as O(N): the list of members; the digest, which has an entry for each member
//! that has written; and the digest's hashes, which take N / 4 bytes.
//!
//! Each write has a logical time that is later than every time its node had seen. So the writes of
//! one node are ordered by time, and a vector with one time per node tells which writes a node has
//! seen. This vector is the digest. When two writes of a key conflict, the setting [`Conflicts`]
//! decides: either the later write wins, by time and then by node, or both stay as siblings, unless
//! the client of one had read the other.
//!
//! A delete writes a *tombstone*, so that no older value returns from a node that missed the
//! delete. A tombstone is removed once every member is known to have seen all writes up to its
//! time. That time is then called *stable*. From then on, no write that the tombstone deleted is
//! new to any node, and a late copy of such a write is recognized by its time. *Sweeps* gather that
//! knowledge over one spanning tree. If they make no progress, as when a link of the tree is cut,
//! *polls* gather it along the paths of anti-entropy.
//!
//! - **Source.** Demers et al., *Epidemic Algorithms for Replicated Database Maintenance*, PODC
//!   1987: §1.3 anti-entropy, §2 death certificates; El-Ansary et al., *Efficient Broadcast in
//!   Structured P2P Networks*, IPTPS 2003: trees that each member computes alone; van Renesse et
//!   al., *Efficient Reconciliation and Flow Control for Anti-Entropy Protocols*, LADIS 2008:
//!   deltas by origin and time; Golding, *Weak-Consistency Group Communication and Membership*,
//!   1992, §5: summary vectors of times, and acknowledgement; Shapiro, Preguiça, Baquero, Zawirski,
//!   *Conflict-free Replicated Data Types*, SSS 2011: strong eventual consistency.
//! - **Guarantees.** *same writes, same state*: the state of a node is a function of the set of
//!   writes that it has received. *nothing is lost*: each received write is visible unless
//!   superseded, and a write is stored at its node before it is acknowledged. *no resurrection*:
//!   nothing superseded or deleted becomes visible again. *effects win*: a write supersedes
//!   whatever its client had read or written at its node. *answers do not go back*: a node never
//!   answers with an older value than before, not even after a restart. *answers at once*: no call
//!   waits. *recovery*: once every node is up and faults have ended, all nodes have seen the same
//!   writes and store the same values, and no tombstone is left. *the tree repairs itself*: even
//!   without anti-entropy, a write after the last fault reaches every running node, with the
//!   earlier ones of its origin if they fit a batch. With partial views, this holds only while no
//!   node has to bypass more than [`Gossip::bypassed_max`] children, a limit which ensures that
//!   *views are bounded*. The store *serves while a cut lasts*: members that are joined by a path
//!   of links that work in both directions get each other's writes. If such paths join all members,
//!   *tombstones are freed*, too.
//!
//! Further properties constrain each mechanism, and are checked with siblings. *answers are
//! truthful*: a call is refused exactly for the reasons of [`Refusal`], and then has no effect.
//! *invalid messages are ignored*. *timers match the state*: a timer is set exactly while a node
//! waits, and exchanges take all peers in turn. *pushes follow the tree*, and without a loss *a
//! write takes one push for each member* other than its origin. *repairs fetch what is missing*: in
//! bounded batches, from one peer at a time. *one exchange suffices* for two nodes to have seen the
//! same writes, unless one is in the middle of a repair. *sweeps carry only news*. *stable times
//! are true*: every member has seen all writes up to the time at which any node removes tombstones.
//! - **Assumes.** The members are known, a [`Group`] of up to 1,000. Different blocks of a digest
//!   have different 64-bit hashes, and so do different tallies (see [`Tally`]). The siblings of a
//!   key fit one message, which the runtime limits to 5 MiB. Disks keep what they acknowledged.
//!   Members crash and restart, and are not Byzantine. Clients return only contexts that they were
//!   given. Safety assumes nothing about the network or about time, but no tombstone is removed
//!   while a member is down, cannot send or cannot receive.
//! - **Leaves out.** *reads of a client do not go back*: a client that moves between nodes may read
//!   an older value than before (`gossip/moving-client`); see [`crate::causal`] for what
//!   preventing that requires. Also left out: changing the members; sampling of unknown members, as
//!   by `HyParView` (Leitão et al., DSN 2007), whose active view has log N + c members, too. This
//!   is not Plumtree (Leitão, Pereira, Rodrigues, *Epidemic Broadcast Trees*, SRDS 2007): there are
//!   no IHAVE, GRAFT or PRUNE messages, and the trees do not adapt to latency. A node notices a
//!   missing write only by a later push of the same origin, or by anti-entropy.
//! - **Limits of the check.** The worlds `gossip/served-*` have the settings of [`Gossip::new`],
//!   with smaller batches, blocks, trees and numbers of retries. Only with two or three members do
//!   exchanges race with writes; in the other worlds they begin once faults have ended. Partial
//!   views are checked together with siblings and deletes among four members. With more members, as
//!   in `gossip/served-forty-three`, messages arrive only in the order of sending. Clusters of more
//!   than 64 members are only simulated. Polls race with writes and crashes only in the worlds
//!   `gossip/served-polls*`. Under the lasting cuts of the worlds no path needs more than two hops.
//!
//! # What is stored, and what frees it
//!
//! | item | what frees or bounds it |
//! |---|---|
//! | tombstones, on disk | a sweep or polls, once all members have acknowledged: *tombstones are freed* |
//! | the tally of the polls | at most two entries for each member; dropped with the tombstones: *tombstones are freed* |
//! | unacknowledged pushes | one for each child and origin; the acknowledgement or a timeout: *timers match the state* |
//! | repairs | one for each origin; its last batch or [`Gossip::retries_max`] timeouts: *repairs fetch what is missing* |
//! | bypassed children | at most [`Gossip::bypassed_max`] members: *views are bounded* |
//! | reports of a sweep | at most two for each neighbour in the tree |
//! | the digest, on disk | one entry for each member |
//! | the index | one entry for each stored key and member that wrote it |

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use quorate_machine::{CallId, Machine, Map, NodeId, Outbox, State};
use quorate_values::clock::{Dot, Vector, Version};
use quorate_values::group::Group;
use quorate_values::timeouts::{spread, spread_by_fraction};

mod exchange;
mod poll;
mod store;
mod sweep;
mod tree;

pub use exchange::{BATCH_BYTES_MAX, Batch, Cursor, Digest, Exchange, Repair};
pub use poll::Tally;
pub use store::{
    Cell, Change, Durable, Index, KEY_BYTES_MAX, SIBLINGS_MAX, VALUE_BYTES_MAX, stamp,
};
pub use sweep::{Side, Sweep};

/// A key of the store, at most [`KEY_BYTES_MAX`] bytes long.
pub type Key = String;
/// A value, or `None` for a tombstone.
pub type Value = Option<String>;

/// One node of the store.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Gossip {
    /// This node.
    pub me: NodeId,
    /// All nodes.
    pub members: Group,
    /// Resolution of conflicting writes of a key.
    pub conflicts: Conflicts,
    /// The direction of anti-entropy, or `None` to disable it. Without anti-entropy, a node that
    /// misses an origin's last write may never get it.
    pub exchange: Option<Exchange>,
    /// The maximum number of keys in one batch of a repair. [`BATCH_BYTES_MAX`] also limits a
    /// batch.
    pub batch_max: usize,
    /// The number of members whose entries form one block of the digest. Nodes compare a hash of
    /// each block, and send only the blocks that differ. All members must use the same value.
    pub block_size: usize,
    /// The radix of the [broadcast trees](Group::children). A larger radix gives fewer hops, but
    /// more children per node. All members must use the same value.
    pub radix: u8,
    /// True if writes are pushed along the trees. Otherwise they spread only by anti-entropy.
    pub is_eager: bool,
    /// The number of consecutive timeouts that a [`Repair`] survives. At the next timeout the node
    /// gives up on that peer.
    pub retries_max: u8,
    /// True if the node has a partial [view](Self::view): it exchanges digests mostly with the
    /// members in that view, and only occasionally with the others.
    pub is_partial: bool,
    /// The maximum number of children that are bypassed at a time. The subtrees of further
    /// unresponsive children get their writes by anti-entropy.
    pub bypassed_max: usize,
    /// True if a node polls its peers when its sweep is overdue. Without polls, one broken link in
    /// the tree of the sweeps prevents the removal of all tombstones.
    pub has_polls: bool,
    /// Delays of the timers.
    pub timeouts: Timeouts,
}

quorate_values::timeouts! {
    /// The timeouts of a node. Safety depends on none of them. In particular, tombstones have no
    /// grace period: a sweep frees them, and no timer does.
    pub struct Timeouts {
        /// The time that a node waits for a child's acknowledgement before it pushes the write
        /// directly to that child's children, plus up to 20% at random. A value below one round
        /// trip plus one disk flush causes duplicate pushes. A larger value delays writes for the
        /// subtree of a dead member.
        bypass_ms = 250,
        /// The time that a node waits before it asks, or asks again, for writes that it has missed,
        /// plus up to 20% at random. A value below one round trip causes duplicate fetches. A
        /// larger value leaves a gap open for longer.
        repair_ms = 250,
        /// The interval between two exchanges of digests, each with one peer, plus up to 12% at
        /// random. A shorter interval costs more traffic, even in an idle cluster. A longer one
        /// slows convergence after a lost message or a partition.
        gossip_ms = 500,
        /// With partial views, the interval between two exchanges with members chosen from the
        /// whole group, plus up to two thirds at random. A shorter interval costs more traffic. A
        /// longer one slows convergence while the neighbours of a member are down.
        visit_ms = 3_000,
        /// The interval at which a node that has a tombstone to remove asks its neighbours for
        /// reports. Each interval is drawn at random between this value and twice this value. A
        /// shorter interval costs more traffic. A longer one keeps tombstones for longer.
        sweep_ms = 500,
        /// With full views, the time for which a sweep may make no progress before a node polls its
        /// peers, plus up to 10% at random. A value below the duration of a whole sweep causes
        /// needless polls in a healthy cluster. A larger value keeps tombstones for longer while a
        /// link is down.
        overdue_ms = 2_000,
        /// The equivalent of `overdue_ms` for partial views. It is longer because a sweep crosses
        /// the tree twice, which is 16 hops among 1,000 members, and because the answers to
        /// needless polls are large in such a group.
        overdue_partial_ms = 20_000,
    }
}

impl Timeouts {
    /// Returns an explanation if the timeouts are inconsistent with each other, and otherwise
    /// `None`.
    pub fn conflict(&self) -> Option<&'static str> {
        if self.overdue_ms.min(self.overdue_partial_ms) <= self.sweep_ms.saturating_mul(2) {
            return Some(
                "overdue_ms and overdue_partial_ms must be more than twice sweep_ms, or a sweep \
                 may be overdue before it has begun",
            );
        }
        None
    }
}

/// Resolution of conflicting writes of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Conflicts {
    /// The write with the larger [`stamp`] wins.
    LastWriterWins,
    /// Both writes stay as siblings, unless the client of one had read the other.
    Siblings,
}

impl Conflicts {
    /// True if `new` supersedes `old`, a version of the same key.
    pub fn is_superseded(self, old: &Version<Value>, new: &Version<Value>) -> bool {
        match self {
            Self::LastWriterWins => stamp(old.dot) < stamp(new.dot),
            Self::Siblings => new.overwrites(old),
        }
    }
}

/// An operation of the local application. The event that answers repeats its `call_id`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Call {
    /// Writes a value.
    Put {
        /// Identifies the call.
        call_id: CallId,
        /// The key, at most [`KEY_BYTES_MAX`] bytes long.
        key: Key,
        /// The value, at most [`VALUE_BYTES_MAX`] bytes long.
        value: String,
        /// The versions that the put overwrites.
        overwrites: Overwrites,
    },
    /// Deletes the key.
    Delete {
        /// Identifies the call.
        call_id: CallId,
        /// The key that is read or deleted.
        key: Key,
        /// The versions that the delete removes.
        overwrites: Overwrites,
    },
    /// Reads the values.
    Get {
        /// Identifies the call.
        call_id: CallId,
        /// The key that is read or deleted.
        key: Key,
    },
}

/// The versions that a write overwrites. With [`Conflicts::LastWriterWins`], a write overwrites all
/// earlier versions, and this value only ensures that its time is later than these versions.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Overwrites {
    /// All versions at the node.
    Local,
    /// The versions that the client has read, as given by the context that its get returned. A
    /// client that has read nothing passes an empty context.
    Read(Vector),
}

/// The writes of one origin in an interval of time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Update {
    /// The node that made the writes.
    pub origin: NodeId,
    /// Start of the interval, exclusive.
    pub after: u64,
    /// End of the interval, inclusive.
    pub upto: u64,
    /// The written keys, each with all its versions: the writes themselves, or those that
    /// superseded them.
    pub cells: Vec<(Key, Cell)>,
}

/// Messages between members.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Message {
    /// Writes on their way down the tree of their origin.
    Push(Update),
    /// Acknowledges a push of writes from this origin.
    Ack(NodeId),
    /// The hash of each block of the sender's digest.
    Summary(Vec<u64>),
    /// One block of the sender's digest.
    Digest(Digest),
    /// Asks for writes of one origin.
    Fetch {
        /// The origin, and the time of its last write that the sender has seen.
        after: Dot,
        /// The position from which to continue an answer of several batches, or `None` to start a
        /// new answer.
        cursor: Option<Cursor>,
        /// True if the batch may fill 16 datagrams. The sender asks for that during a long answer,
        /// as long as no batch has been lost.
        is_bulk: bool,
    },
    /// Answers a fetch with one batch of writes.
    Delta(Update, Batch),
    /// Asks a neighbour in the sweep tree to report on the members on its side of the link.
    Sweep {
        /// The time of the latest tombstone that the sender wants to remove.
        wanted: u64,
        /// The sender's current knowledge of the receiver's side.
        known: Side,
    },
    /// Answers a sweep.
    Report {
        /// The `known` field of the sweep, by which the receiver recognizes an outdated answer.
        known: Side,
        /// The sender's report on the members on its side of the link.
        side: Side,
        /// The writes that the receiver must have seen before it may use this report.
        seen: Vector,
    },
    /// Asks for the receiver's tally.
    Poll {
        /// The time of the latest tombstone that the sender wants to remove.
        wanted: u64,
        /// The [hash](Tally::hash_at) of the sender's tally.
        hash: u64,
    },
    /// Answers a poll.
    Tally {
        /// The sender's stable time.
        stable: u64,
        /// The sender's tally.
        tally: Tally,
        /// For each member, the writes that the receiver must have seen before it may adopt that
        /// member's entry of [`Tally::closed`].
        written: Vector,
    },
}

/// Timers of a node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Timer {
    /// Begins an exchange with this member of the view. Only one such timer is set at a time.
    Gossip(NodeId),
    /// Bypasses a child whose acknowledgement is late. The fields are the child and the origin of
    /// the pushed writes.
    Bypass(NodeId, NodeId),
    /// Fetches missing writes of this origin.
    Repair(NodeId),
    /// Asks neighbours for reports, while a tombstone waits.
    Sweep,
    /// With a partial view, begins an exchange with this member of the whole group. Only one such
    /// timer is set at a time.
    Visit(NodeId),
    /// Begins to poll, because a tombstone waits and the stable time has not advanced.
    Overdue,
}

/// Replies to calls.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Event {
    /// The put or the delete is on this node's disk.
    Done {
        /// Identifies the call.
        call_id: CallId,
        /// Identifier and time of the write.
        dot: Dot,
        /// The versions that the write overwrites; empty with [`Conflicts::LastWriterWins`].
        past: Vector,
    },
    /// The get returned.
    Got {
        /// Identifies the call.
        call_id: CallId,
        /// Values sorted by dot; empty if the key is absent.
        values: Vec<String>,
        /// Causal context of the read, for the client's next write of this key.
        context: Vector,
    },
    /// The call did not start and has no effect.
    Refused {
        /// Identifies the call.
        call_id: CallId,
        /// The reason why the call was refused.
        refusal: Refusal,
    },
}

/// Reason to refuse a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Refusal {
    /// The key or the value is too long for a datagram.
    TooLong,
    /// The context names a node that is not a member.
    UnknownMember,
    /// The key has [`SIBLINGS_MAX`] values that the client has not read. Read them and write again.
    TooManySiblings,
    /// The node's logical clock would overflow.
    Exhausted,
}

/// State lost in a crash, which a node learns again.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Volatile {
    /// An index of the durable state, which is rebuilt at boot.
    pub index: Index,
    /// The latest push since the last acknowledgement, by child and origin.
    pub unacknowledged: Map<(NodeId, NodeId), Update>,
    /// The unresponsive children. This node pushes to their children directly, until they
    /// acknowledge again.
    pub bypassed: BTreeSet<NodeId>,
    /// Repairs in progress, by origin.
    pub repairs: Map<NodeId, Repair>,
    /// Progress towards the removal of tombstones.
    pub sweep: Sweep,
}

impl Machine for Gossip {
    type Call = Call;
    type Message = Message;
    type Timer = Timer;
    type Event = Event;
    type Durable = Durable;
    type Volatile = Volatile;

    fn boot(&self, durable: &mut Durable, out: &mut Outbox<Self>) -> Volatile {
        self.schedule_exchange(Timer::Gossip, &self.view(), None, out);
        if self.is_partial {
            self.schedule_exchange(Timer::Visit, &self.members, None, out);
        }
        let mut sweep = Sweep::default();
        let tombstone = store::latest_tombstone(durable.cells.values());
        self.want(&mut sweep, tombstone, out);
        Volatile {
            index: Index::of(self, durable),
            sweep,
            ..Volatile::default()
        }
    }

    fn on_call(&self, state: &mut State<Self>, call: Call, out: &mut Outbox<Self>) {
        match call {
            Call::Put {
                call_id,
                key,
                value,
                overwrites,
            } => self.on_write(state, call_id, key, Some(value), overwrites, out),
            Call::Delete {
                call_id,
                key,
                overwrites,
            } => {
                self.on_write(state, call_id, key, None, overwrites, out);
            }
            Call::Get { call_id, key } => {
                let values = state.durable.values(&key);
                let context = state.durable.cell(&key).context();
                out.emit(Event::Got {
                    call_id,
                    values,
                    context,
                });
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
        if from == self.me || !self.members.contains(from) {
            return; // Not another member.
        }
        match message {
            Message::Push(update) | Message::Delta(update, _) if !self.is_valid(&update) => {}
            Message::Push(update) => self.on_push(state, from, &update, out),
            Message::Ack(origin) => Self::on_ack(&mut state.volatile, from, origin, out),
            Message::Summary(hashes) => self.on_summary(state, from, &hashes, out),
            Message::Digest(digest) => self.on_digest(state, from, &digest, out),
            Message::Fetch {
                after,
                cursor,
                is_bulk,
            } => self.on_fetch(state, from, after, cursor, is_bulk, out),
            Message::Delta(update, batch) => self.on_delta(state, from, &update, batch, out),
            Message::Sweep { wanted, known } => self.on_sweep(state, from, wanted, known, out),
            Message::Report { known, side, seen } => {
                self.on_report(state, from, known, (side, seen), out);
            }
            Message::Poll { wanted, hash } => self.on_poll(state, from, wanted, hash, out),
            Message::Tally {
                stable,
                tally,
                written,
            } => self.on_tally(state, stable, &tally, &written, out),
        }
    }

    fn on_timer(&self, state: &mut State<Self>, timer: Timer, out: &mut Outbox<Self>) {
        match timer {
            Timer::Gossip(peer) => {
                self.schedule_exchange(Timer::Gossip, &self.view(), Some(peer), out);
                self.begin_exchange(state, peer, out);
                self.poll(state, peer, out);
            }
            Timer::Visit(peer) => {
                self.schedule_exchange(Timer::Visit, &self.members, Some(peer), out);
                self.begin_exchange(state, peer, out);
                self.poll(state, peer, out);
            }
            Timer::Bypass(child, origin) => self.bypass(&mut state.volatile, child, origin, out),
            Timer::Repair(origin) => self.retry(state, origin, out),
            Timer::Sweep => self.sweep(state, out),
            Timer::Overdue => {
                let sweep = &mut state.volatile.sweep;
                sweep.is_overdue = sweep.stable < sweep.wanted;
            }
        }
    }

    fn delay(&self, timer: &Timer) -> Range<Duration> {
        let timeouts = &self.timeouts;
        match timer {
            Timer::Bypass(..) => spread(timeouts.bypass_ms, 20),
            Timer::Repair(_) => spread(timeouts.repair_ms, 20),
            Timer::Gossip(_) => spread(timeouts.gossip_ms, 12),
            Timer::Sweep => spread(timeouts.sweep_ms, 100),
            Timer::Visit(_) => spread_by_fraction(timeouts.visit_ms, 2, 3),
            Timer::Overdue if self.is_partial => spread(timeouts.overdue_partial_ms, 10),
            Timer::Overdue => spread(timeouts.overdue_ms, 10),
        }
    }

    fn holds(&self, state: &State<Self>) -> bool {
        state.volatile.index == Index::of(self, &state.durable)
            && self.is_sound(state, state.durable.cells.values())
    }

    fn still_holds(&self, before: &State<Self>, after: &State<Self>) -> bool {
        let old = &before.durable;
        let new = &after.durable;
        let changed = new.cells.changed_since(&old.cells);

        new.seen.dominates(&old.seen) && self.is_sound(after, changed.map(|(_, cell)| cell))
    }
}

impl Gossip {
    /// Creates a node with the parameters of a deployment. Among N members, the costs are:
    ///
    /// - A write takes N − 1 pushes and at most N / 6 acknowledgements, and arrives within ⌈log₆ N⌉
    ///   hops. A node pushes to at most 5 · ⌈log₆ N⌉ members, 19 of 1,000, and to the children of
    ///   those that it bypasses. Beyond 64 members it bypasses at most four, so it pushes to at
    ///   most 79 of 1,000.
    /// - An exchange between nodes that have the same writes is one datagram. Otherwise it costs a
    ///   block of the digest for each origin that differs, and the missing keys.
    /// - Anti-entropy with random peers takes O(log N) rounds, log₂ N + ln N + O(1) by push alone;
    ///   with pull, each round squares the fraction of nodes that lack a write (Demers et al.,
    ///   §1.3). Here peers follow a [tour](Group::next_peer), so that any two members also meet
    ///   within N − 1 rounds (or, with partial views, N − 1 visits).
    /// - A sweep talks only to neighbours in one tree. While it is overdue, each exchange takes one
    ///   more message of some 20 bytes. If the tallies differ, the answer carries up to three
    ///   timestamps for each member. Among 1,000 members that is roughly 15 KB, a little more than
    ///   twice a second.
    pub fn new(me: NodeId, members: Group) -> Self {
        let is_partial = members.is_large();
        Self {
            me,
            members,
            conflicts: Conflicts::Siblings,
            exchange: Some(Exchange::PushPull),
            batch_max: 1_024,
            block_size: 32,
            radix: 6,
            is_eager: true,
            retries_max: 12,
            is_partial,
            bypassed_max: if is_partial { 4 } else { usize::MAX },
            has_polls: true,
            timeouts: Timeouts::DEFAULT,
        }
    }

    /// This node and its regular peers: its children in all trees if the view is partial, or else
    /// all members.
    pub fn view(&self) -> Group {
        if !self.is_partial {
            return self.members.clone();
        }
        let children = self.members.children(self.radix, self.me, self.me);
        children.into_iter().chain([self.me]).collect()
    }

    /// Checks the invariant. Of the stored cells, only those in `looked_at` are examined.
    fn is_sound<'a>(
        &self,
        state: &State<Self>,
        mut looked_at: impl Iterator<Item = &'a Cell>,
    ) -> bool {
        let Sweep { wanted, stable, .. } = state.volatile.sweep;
        stable <= wanted
            && looked_at.all(|cell| {
                let versions = cell.versions();
                let mut tombstones = versions.iter().filter(|it| it.value.is_none());
                (versions.len() == 1 || self.conflicts == Conflicts::Siblings)
                    && !versions.is_empty()
                    && tombstones.all(|it| stable < it.dot.counter && it.dot.counter <= wanted)
            })
    }

    /// True if a member may have sent this update.
    fn is_valid(&self, update: &Update) -> bool {
        self.members.contains(update.origin)
            && update.after <= update.upto
            && update.cells.iter().all(|(key, cell)| {
                cell.versions()
                    .iter()
                    .all(|it| store::is_sound(&self.members, key, it))
            })
    }

    /// Stores the cells of an update. Returns true if any of them changed the store.
    fn store(&self, state: &mut State<Self>, update: &Update, out: &mut Outbox<Self>) -> bool {
        let mut is_new = false;
        for (key, cell) in &update.cells {
            is_new |= self.take(state, key, cell.versions(), out);
        }
        is_new
    }

    /// Merges versions of a key, and starts a sweep if the key now has a tombstone. Returns true if
    /// the key's cell changed.
    fn take(
        &self,
        state: &mut State<Self>,
        key: &Key,
        versions: &[Version<Value>],
        out: &mut Outbox<Self>,
    ) -> bool {
        let State { durable, volatile } = state;
        let is_unseen = |it: &Version<Value>| {
            it.dot.counter <= volatile.sweep.stable && !durable.seen.covers(it.dot)
        };
        if versions.iter().any(is_unseen) {
            return false; // Invalid: this node has seen all writes up to the stable time.
        }
        let is_new = durable.take(self.conflicts, key, versions, &mut volatile.index);
        let tombstone = store::latest_tombstone(durable.cells.get(key).into_iter());
        self.want(&mut volatile.sweep, tombstone, out);
        is_new
    }

    /// Records that this node has seen all writes of `origin` up to the time `upto`, and ends any
    /// repair for that origin.
    fn advance(&self, state: &mut State<Self>, origin: NodeId, upto: u64, out: &mut Outbox<Self>) {
        let State { durable, volatile } = state;
        volatile
            .index
            .rehash(self, origin, durable.seen.get(origin), upto);
        durable.seen.raise(origin, upto);
        if volatile.repairs.remove(&origin).is_some() {
            out.cancel_timer(Timer::Repair(origin));
        }
    }

    /// Executes a put or a delete locally.
    fn on_write(
        &self,
        state: &mut State<Self>,
        call_id: CallId,
        key: Key,
        value: Value,
        overwrites: Overwrites,
        out: &mut Outbox<Self>,
    ) {
        if let Some(refusal) = self.refusal(&state.durable, &key, &value, &overwrites) {
            out.emit(Event::Refused { call_id, refusal });
            return;
        }
        let next = state
            .durable
            .next_version(self.me, self.conflicts, &key, value, overwrites);
        let Ok(version) = next else {
            let refusal = Refusal::Exhausted;
            out.emit(Event::Refused { call_id, refusal });
            return;
        };
        let dot = version.dot;
        let past = version.past.clone();
        self.take(state, &key, &[version], out);
        let cell = state.durable.cell(&key);
        let update = Update {
            origin: self.me,
            after: state.durable.seen.get(self.me),
            upto: dot.counter,
            cells: alloc::vec![(key, cell)],
        };
        self.advance(state, self.me, dot.counter, out);
        // `Sealed` releases the reply once the write is on disk.
        out.emit(Event::Done { call_id, dot, past });
        self.forward(&mut state.volatile, &update, out);
    }

    fn refusal(
        &self,
        durable: &Durable,
        key: &str,
        value: &Value,
        overwrites: &Overwrites,
    ) -> Option<Refusal> {
        if store::too_long(key, value.as_deref().unwrap_or_default()) {
            return Some(Refusal::TooLong);
        }
        let Overwrites::Read(context) = overwrites else {
            return None; // All present versions are overwritten.
        };
        if !store::is_of(context, &self.members) {
            return Some(Refusal::UnknownMember);
        }
        let cell = durable.cell(key);
        let unread = (cell.versions().iter()).filter(|version| !context.covers(version.dot));
        let is_crowded = self.conflicts == Conflicts::Siblings && SIBLINGS_MAX <= unread.count();
        is_crowded.then_some(Refusal::TooManySiblings)
    }
}
