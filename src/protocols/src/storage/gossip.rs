//! # Gossip
//!
//! An eventually consistent, fully replicated key-value store. A node answers each client request
//! at once from its own copy, and propagates writes afterwards. A write is *pushed* at once along a
//! spanning tree that is rooted at the node that made it, its *origin*. Pushes may be lost, so
//! twice a second a node also compares *digests* with one peer, and both fetch what they lack
//! (*anti-entropy*). A delete writes a *tombstone*, which stays until every member is known to have
//! seen all writes up to its time. That time is then called *stable*.
//!
//! This is the full protocol. To learn the idea, first read
//! `src/papers/src/epidemics.rs`, which has the algorithm of Demers et al. in one file.
//!
//! - **Source.** Demers et al., *Epidemic Algorithms for Replicated Database Maintenance*, PODC
//!   1987: §1.3 anti-entropy, §2 death certificates; El-Ansary et al., *Efficient Broadcast in
//!   Structured P2P Networks*, IPTPS 2003: trees that each member computes alone; van Renesse et
//!   al., *Efficient Reconciliation and Flow Control for Anti-Entropy Protocols*, LADIS 2008:
//!   deltas by origin and time; Golding, *Weak-Consistency Group Communication and Membership*,
//!   1992, §5: summary vectors of times, and acknowledgement; Shapiro, Preguiça, Baquero, Zawirski,
//!   *Conflict-free Replicated Data Types*, SSS 2011: strong eventual consistency.
//! - **Guarantees.** Nodes that have received the same writes have the same state, and a node never
//!   again holds a value that one of those writes overwrites or deletes. No client request waits.
//!   Once every node is up and faults have ended, all nodes store the same values, and no tombstone
//!   is left.
//! - **Assumes.** The members are known, a [`Group`] of up to 1,000. They crash and restart, and
//!   their disks keep what they acknowledged. Safety assumes nothing about the network or time.
//! - **Leaves out.** Changing the members, and sessions: a client that moves between nodes may read
//!   an older value than before, which [`crate::storage::causal`] prevents. All siblings of a key
//!   travel in one message, and more than about 100 of the largest size do not fit a datagram.
//!
//! The book's page `src/book/protocols/gossip.md` has the properties, assumptions and limits,
//! and says when each kind of stored state is garbage-collected. [`Gossip::new`] states the costs.
//!
//! # An example
//!
//! Each write has a logical time that is later than every time its node had seen. So one time for
//! each origin tells which writes a node has seen. That vector is the digest, shown here with the
//! entries for n0, n1 and n2.
//!
//! ```text
//!  at n0     at n1     at n2
//! [1 0 0]   [1 0 0]   [0 0 0]   n0 writes x at time 1. Its push to n2 is lost.
//! [1 2 0]   [1 2 0]   [0 2 0]   n1 writes y at time 2, and both pushes arrive.
//!                               n2 sends its digest to n1. n1 is ahead, and answers with its own.
//! [1 2 0]   [1 2 0]   [1 2 0]   n2 fetches n0's writes after time 0 from n1, and gets x.
//! ```
//!
//! # The paper's names
//!
//! | Demers et al. | here |
//! |---|---|
//! | a site, and its `ValueOf` | a member, and [`Durable::cells`] |
//! | a timestamp (§1.1) | a [`Dot`](crate::values::clock::Dot), ordered by [`stamp`] |
//! | direct mail (§1.2) | [`Message::Push`], which travels along a tree |
//! | `ResolveDifference` (§1.3) | [`Message::Digest`], [`Message::Fetch`] and [`Message::Delta`] |
//! | push, pull and push-pull (§1.3) | [`Exchange`] |
//! | checksums (§1.3) | [`Message::Summary`] |
//! | rumour mongering (§1.4) | not used: the trees take its place |
//! | a death certificate (§2) | a tombstone, which is a [`Value`] of `None` |
//!
//! # The files
//!
//! This file has the handlers, and the local write. The first four files below are the core.
//!
//! | file | subject |
//! |---|---|
//! | `store.rs` | the disk: versions, the rule that merges them, and the digest |
//! | `tree.rs` | pushes, and bypassing a child that does not acknowledge them |
//! | `exchange.rs` | anti-entropy: comparing digests |
//! | `repair.rs` | fetching the missing writes, in batches |
//! | `tombstone_sweep.rs` | removing tombstones, by acknowledgements over one spanning tree (a *sweep*) |
//! | `tombstone_poll.rs` | removing tombstones while that tree is broken |
//! | `stray_writes.rs` | comparing *strays*: stored writes that a digest does not cover |
//! | `view.rs` | partial views, for large groups |
//! | `message.rs`, `settings.rs` | client requests, messages, timers and events; the default settings |

use alloc::collections::BTreeSet;
use alloc::string::String;
use core::ops::Range;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::values::clock::{Exhausted, Version};
use crate::values::group::Group;
use crate::values::timeouts::{spread, spread_by_fraction};
use quorate_machine::protocol::Answer;
use quorate_machine::{CallId, Codec, Machine, Map, NodeId, Outbox, State};

pub mod client;
mod exchange;
mod message;
mod repair;
mod settings;
mod store;
mod stray_writes;
mod tombstone_poll;
mod tombstone_sweep;
mod tree;
mod view;

pub use exchange::{Digest, Exchange};
pub use message::{Call, Event, Message, Overwrites, Refusal, Timer, Update};
pub use repair::{BATCH_BYTES_MAX, Batch, Cursor, Repair};
pub use settings::{Conflicts, Timeouts};
pub use store::{Cell, Durable, Index, KEY_BYTES_MAX, SIBLINGS_MAX, VALUE_BYTES_MAX, stamp};
pub use tombstone_poll::Tally;
pub use tombstone_sweep::{Side, Sweep};

/// A key of the store, at most [`KEY_BYTES_MAX`] bytes long.
pub type Key = String;
/// A value, or `None` for a tombstone.
pub type Value = Option<String>;

/// One node of the store.
///
/// ```
/// use quorate::protocols::storage::gossip::{Call, Event, Gossip, Overwrites};
/// use quorate::simulation::{NodeId, Simulation, ms};
///
/// let mut cluster = Simulation::of(5, |me, members| Gossip::new(me, members.into()));
/// cluster.isolate(NodeId(4));
/// let (key, value, overwrites) = ("x".into(), "blue".into(), Overwrites::Local);
/// cluster.call_with(NodeId(0), |call_id| Call::Put { call_id, key, value, overwrites });
///
/// let get = |call_id| Call::Get { call_id, key: "x".into() };
/// let stale = cluster.call_with(NodeId(4), get); // The isolated node answers all the same.
/// assert!(matches!(stale, Some(Event::Got { values, .. }) if values.is_empty()));
/// cluster.heal();
/// cluster.run_for(ms(2_000));
/// let fresh = cluster.call_with(NodeId(4), get);
/// assert!(matches!(fresh, Some(Event::Got { values, .. }) if values == ["blue"]));
/// ```
#[doc(alias = "EventualConsistencyStore")]
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Gossip {
    /// This node.
    pub me: NodeId,
    /// All nodes.
    pub members: Group,
    /// Resolution of conflicting writes of a key.
    pub conflicts: Conflicts,
    /// The limit on siblings: a write is refused if it would leave this many or more versions of
    /// its key that it does not overwrite. It must not be 0. Concurrent writes at other nodes may
    /// still add more, and all siblings of a key must fit one message.
    pub siblings_max: usize,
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
    /// True if a node polls its peers when its *sweep* (the gathering of acknowledgements over a
    /// spanning tree) is overdue. Without polls, one broken link in that tree prevents the removal
    /// of all tombstones.
    pub has_polls: bool,
    /// Delays of the timers.
    pub timeouts: Timeouts,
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

    const CODEC: Codec = Codec::Vouched;

    fn boot(&self, durable: &mut Durable, out: &mut Outbox<Self>) -> Volatile {
        self.schedule_exchange(Timer::Gossip, &self.view(), None, out);
        self.schedule_first_visit(out);
        Volatile {
            index: Index::of(self, durable),
            sweep: self.resume_sweep(durable, out),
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

            // Direct mail (§1.2), along a tree.
            Message::Push(update) => self.on_push(state, from, &update, out),
            Message::Ack(origin) => Self::on_ack(&mut state.volatile, from, origin, out),

            // Anti-entropy (§1.3).
            Message::Summary(hashes) => self.on_summary(state, from, &hashes, out),
            Message::Digest(digest) => self.on_digest(state, from, &digest, out),
            Message::Fetch {
                after,
                cursor,
                is_bulk,
            } => self.on_fetch(state, from, after, cursor, is_bulk, out),
            Message::Delta(update, batch) => self.on_delta(state, from, &update, batch, out),

            // The removal of death certificates (§2).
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
            // §1.3: each site regularly resolves its differences with another site.
            Timer::Gossip(peer) => {
                self.schedule_exchange(Timer::Gossip, &self.view(), Some(peer), out);
                self.begin_exchange(state, peer, out);
                self.poll(state, peer, out);
            }
            Timer::Visit(peer) => self.visit(state, peer, out),
            Timer::Bypass(child, origin) => self.bypass(&mut state.volatile, child, origin, out),
            Timer::Repair(origin) => self.retry(state, origin, out),
            Timer::Sweep => self.sweep(state, out),
            Timer::Overdue => Self::begin_polling(&mut state.volatile.sweep),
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

    fn still_holds(&self, old: &Self::Durable, after: &State<Self>) -> bool {
        let new = &after.durable;
        let changed = new.cells.changed_since(&old.cells);

        new.seen.dominates(&old.seen) && self.is_sound(after, changed.map(|(_, cell)| cell))
    }

    fn call_id(call: &Call) -> Option<CallId> {
        let (Call::Put { call_id, .. } | Call::Delete { call_id, .. } | Call::Get { call_id, .. }) =
            call;
        Some(*call_id)
    }

    fn answered(event: &Event) -> Option<(CallId, Answer<()>)> {
        match event {
            Event::Done { call_id, .. } | Event::Got { call_id, .. } => {
                Some((*call_id, Answer::Reply(())))
            }
            Event::Refused { call_id, .. } => Some((*call_id, Answer::Refused)),
        }
    }
}

impl Gossip {
    /// Executes a put or a delete. The node stores the write under a new timestamp (§1.1), and
    /// mails it to the others (§1.2). A delete is a write like any other, of a tombstone (§2).
    fn on_write(
        &self,
        state: &mut State<Self>,
        call_id: CallId,
        key: Key,
        value: Value,
        overwrites: Overwrites,
        out: &mut Outbox<Self>,
    ) {
        let version = match self.new_version(&state.durable, &key, value, overwrites) {
            Ok(version) => version,
            Err(refusal) => return out.emit(Event::Refused { call_id, refusal }),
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
        // Like every output, the reply leaves only once the write is on disk.
        out.emit(Event::Done { call_id, dot, past });
        self.forward(&mut state.volatile, &update, out);
    }

    /// Returns the version that a write makes, or the reason to refuse the write.
    fn new_version(
        &self,
        durable: &Durable,
        key: &str,
        value: Value,
        overwrites: Overwrites,
    ) -> Result<Version<Value>, Refusal> {
        if store::too_long(key, value.as_deref().unwrap_or_default()) {
            return Err(Refusal::TooLong);
        }
        // Without a context, all present versions are overwritten, so no sibling is added.
        if let Overwrites::Read(context) = &overwrites {
            if !store::is_of(context, &self.members) {
                return Err(Refusal::UnknownMember);
            }
            let cell = durable.cell(key);
            let unread = cell
                .versions()
                .iter()
                .filter(|version| !context.covers(version.dot));
            if self.conflicts == Conflicts::Siblings && unread.count() >= self.siblings_max {
                return Err(Refusal::TooManySiblings);
            }
        }
        durable
            .next_version(self.me, self.conflicts, key, value, overwrites)
            .map_err(|Exhausted| Refusal::Exhausted)
    }

    /// Stores the *cells* of an update: the versions of each of its keys. Returns true if any of
    /// them changed the store.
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
        let is_unseen = |version: &Version<Value>| {
            version.dot.counter <= volatile.sweep.stable && !durable.seen.covers(version.dot)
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
        let before = durable.seen.get(origin);
        volatile.index.rehash(self, origin, before, upto);
        durable.seen.raise(origin, upto);
        if volatile.repairs.remove(&origin).is_some() {
            out.cancel_timer(Timer::Repair(origin));
        }
    }

    /// True if a member may have sent this update.
    fn is_valid(&self, update: &Update) -> bool {
        self.members.contains(update.origin)
            && update.after <= update.upto
            && update.cells.iter().all(|(key, cell)| {
                cell.versions()
                    .iter()
                    .all(|version| store::is_sound(&self.members, key, version))
            })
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
                let mut tombstones = versions.iter().filter(|version| version.value.is_none());
                (versions.len() == 1 || self.conflicts == Conflicts::Siblings)
                    && !versions.is_empty()
                    && tombstones.all(|tombstone| {
                        tombstone.dot.counter > stable && tombstone.dot.counter <= wanted
                    })
            })
    }
}
