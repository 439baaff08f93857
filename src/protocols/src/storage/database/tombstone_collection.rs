//! Tombstone collection, and the one rule that makes it safe.
//!
//! A tombstone may be removed only once no older value can return: from a replica that was away,
//! from a hint, or from a delayed message. Cassandra waits for `gc_grace_seconds` (ten days) and
//! relies on an operator to run repair within that time. This protocol needs no clock and no bound
//! on delays. It follows the deletion of CASPaxos (Rystsov, 2018, §3.1): first all replicas store
//! the tombstone and refuse what is older, and only then does any replica remove it.
//!
//! # A collection
//!
//! A collection concerns some keys of one *group*, which is the set of their replicas. It has a
//! timestamp (*stamp*), which is later than the tombstones of those keys and than the collector's
//! own fence. A replica's *fence* is the stamp of the latest collection in which it has taken part.
//! A *cell* is a key's value or tombstone, with its version.
//!
//! 1. The collector sends its cells of the keys to the whole group ([`Message::Fence`]).
//! 2. A replica stores those cells and raises its fence to the stamp. From then on it refuses
//!    earlier ballots and earlier collections. It answers with the keys that are *in use*: those
//!    with a different cell, with an *open* (accepted but undecided) Paxos proposal, or with a
//!    Paxos promise that the fence has not passed.
//! 3. Once *all* replicas have answered, they remove the tombstones and promises of the keys that
//!    were in use nowhere ([`Message::Swept`]). Each replica records the stamp as *swept*:
//!    tombstones up to it may be gone. One stamp for each group thus replaces a tombstone for each
//!    deleted key.
//!
//! Only the listed keys are compared, so writes of other keys cannot hold a collection up. The next
//! keys follow as soon as a collection ends, and no step looks at the whole table.
//!
//! # The rule
//!
//! Wherever a cell travels, it is *as of* some stamp:
//!
//! | the cell comes from | it is as of |
//! |---|---|
//! | a client's write, or a hint | its own stamp |
//! | a replica: in an answer, in a read repair, in anti-entropy, in step 1 | that replica's fence |
//! | a transaction | its ballot |
//!
//! A cell that is as of a collection's stamp, or of a later one, is no older than any tombstone
//! which that collection removed. For a write, that is obvious. A replica with such a fence has
//! taken part in the collection, and has stored the tombstones. And such a ballot got each of its
//! promises after step 2, or else the key would have been in use.
//!
//! Every other cell [`may_be_deleted`], and nobody can tell whether it is. It is never taken for
//! present and never taken for deleted. A replica that lacks the key refuses to store it, and a
//! coordinator asks again. That costs a round trip. It helps, unless yet another collection ends
//! meanwhile: a stamp is swept anywhere only after every replica has raised its fence that far.
//!
//! The argument needs a fixed group for each key. A ring that can change has no collections.

use alloc::vec::Vec;
use core::ops::Bound;

use serde::{Deserialize, Serialize};

use super::operation::Operation;
use super::table::tick;
use super::{Cell, Database, Failure, Key, Message, OperationId, Promises, Stamp, Task, Timer};
use quorate_machine::{NodeId, NodeSet, Outbox, State};

/// The size of the keys and tombstones, in bytes, beyond which a collection takes no further key.
/// Their encoding, which names each field, may be three times as long, and must fit a datagram.
const COLLECTION_BYTES: usize = 8 * 1024;
/// The number of times that [`Timer::Resume`] repeats one request. A replica that is still silent
/// then is asked again only when [`Timer::Collect`] fires.
const RESENDS_MAX: u32 = 5;

/// The state of one replica after the collections of one group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Fence {
    /// The stamp of the latest collection in which the replica has taken part. The replica refuses
    /// earlier ballots and earlier collections.
    pub upto: Stamp,
    /// The stamp of the latest collection that has removed anything at this replica.
    pub swept: Option<Stamp>,
}

/// True if a tombstone that is gone may have deleted `cell`. The cell is as of the stamp `as_of`,
/// and tombstones were removed by collections up to the stamp `swept`.
///
/// This is the only rule about collections that reads, writes, transactions and repair
/// follow. Such a cell is neither used nor taken for deleted: its holder must be asked again.
///
/// ```
/// use quorate::machine::NodeId;
/// use quorate::protocols::storage::database::{Cell, Stamp, Version, may_be_deleted};
/// use quorate::protocols::values::clock::HybridTime;
///
/// let at = |physical| Stamp { time: HybridTime { physical, counter: 0 }, writer: NodeId(0) };
/// let cell = Cell::Last(Version { stamp: at(1), value: Some("A".into()), lineage: None });
/// // The holder answered before collection 5, which may have removed a tombstone of the key.
/// assert!(may_be_deleted(&cell, Some(at(3)), Some(at(5))));
/// // The holder still had the cell after it took part in that collection.
/// assert!(!may_be_deleted(&cell, Some(at(5)), Some(at(5))));
/// ```
pub fn may_be_deleted(cell: &Cell, as_of: Option<Stamp>, swept: Option<Stamp>) -> bool {
    cell.stamp().is_some() && cell.stamp().max(as_of) < swept
}

/// A collection that this replica has begun.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Collection {
    /// The stamp of the collection.
    pub upto: Stamp,
    /// The keys that no replica has reported in use so far, with the collector's cells.
    pub cells: Vec<(Key, Cell)>,
    /// The replicas that have not answered.
    pub missing: NodeSet,
    /// A later fence, because of which a replica has refused this collection.
    pub preempted_by: Option<Stamp>,
    /// The number of times that [`Timer::Resume`] has been set for this collection.
    pub resends: u32,
    /// The garbage that is left for the next collection, if any.
    pub rest: Option<Backlog>,
}

/// The garbage of a group that is old enough to be collected, and that has not been tried since
/// [`Timer::Collect`] fired.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Backlog {
    /// The stamp and the key of the last garbage that was tried, if any.
    pub after: Option<(Stamp, Key)>,
    /// The stamp of the newest garbage that is old enough.
    pub until: Stamp,
}

impl Database {
    /// Begins or repeats a collection in each group that has garbage.
    ///
    /// Only the garbage that was there when the timer last fired is collected. Fences thus stay one
    /// interval behind the fastest clock, and rarely refuse a write or ballot that is under way.
    pub(super) fn collect(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        out.set_timer(Timer::Collect);
        let newest = state.volatile.leftovers.newest_garbage();
        // Another replica may have collected the garbage, or later writes may have replaced it.
        let collections = &mut state.volatile.collections;
        collections.retain(|group, _| newest.contains_key(group));
        let aged = core::mem::replace(&mut state.volatile.aged, newest);
        for (&group, &until) in &aged {
            let current = state.volatile.collections.get(&group);
            let preempted_by = current.and_then(|collection| collection.preempted_by);
            let fence = state.durable.fences.get(&group).map(|fence| fence.upto);
            if current.is_some_and(|collection| Some(collection.upto) == fence.max(preempted_by)) {
                self.resume_collection(state, group, out);
            } else {
                let backlog = Backlog { after: None, until };
                self.begin_collection(state, group, backlog, preempted_by, out);
            }
        }
    }

    /// Begins a collection of the first keys of `backlog`, with a stamp later than `after`.
    fn begin_collection(
        &self,
        state: &mut State<Self>,
        group: NodeSet,
        backlog: Backlog,
        after: Option<Stamp>,
        out: &mut Outbox<Self>,
    ) {
        state.volatile.collections.remove(&group);
        let start = backlog.after.map_or(Bound::Unbounded, Bound::Excluded);
        let garbage = state.volatile.leftovers.garbage_from(group, start);
        let mut due = garbage.take_while(|(stamp, _)| *stamp <= backlog.until);
        let mut cells = Vec::new();
        let mut bytes = 0;
        let mut last = None;
        while cells.len() < self.limits.collected_keys_max
            && bytes < COLLECTION_BYTES
            && let Some(garbage @ (_, key)) = due.next()
        {
            let cell = state.durable.table.cell(key);
            bytes += key.len() + cell.size();
            cells.push((key.clone(), cell));
            last = Some(garbage.clone());
        }
        let has_more = due.take(1).count() > 0;
        let Some(last) = last else {
            return; // No garbage is old enough.
        };
        let fence = state.durable.fences.get(&group).map(|fence| fence.upto);
        let latest = [fence, after].into_iter().flatten().fold(last.0, Ord::max);
        let Some(time) = tick(latest.time, 0) else {
            return; // The clock has reached its last value.
        };
        let upto = Stamp {
            time,
            writer: self.me,
        };
        let rest = has_more.then_some(Backlog {
            after: Some(last),
            until: backlog.until,
        });
        let collection = Collection {
            upto,
            cells,
            missing: group,
            preempted_by: None,
            resends: 0,
            rest,
        };
        state.volatile.collections.insert(group, collection);
        self.resume_collection(state, group, out);
    }

    /// Asks the replicas that have not answered. If all have, goes on with the next keys.
    pub(super) fn resume_collection(
        &self,
        state: &mut State<Self>,
        group: NodeSet,
        out: &mut Outbox<Self>,
    ) {
        let Some(collection) = state.volatile.collections.get_mut(&group) else {
            return;
        };
        // With a backlog, a lost message must not stop the work for a whole interval.
        if collection.rest.is_some()
            && collection.preempted_by.is_none()
            && collection.resends < RESENDS_MAX
        {
            collection.resends += 1;
            out.set_timer(Timer::Resume(group));
        }
        let collection = collection.clone();
        if !collection.missing.is_empty() {
            let request = Message::Fence {
                group,
                upto: collection.upto,
                cells: collection.cells,
            };
            self.send(state, collection.missing, request, out);
        } else if let Some(rest) = collection.rest {
            self.begin_collection(state, group, rest, None, out);
        }
    }

    /// Step 2: stores the collector's cells, raises the fence, and reports the keys in use.
    pub(super) fn on_fence(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        group: NodeSet,
        upto: Stamp,
        cells: &[(Key, Cell)],
        out: &mut Outbox<Self>,
    ) {
        if !self.is_collection(group, from, cells.iter().map(|(key, _)| key)) {
            return;
        }
        let first = Fence { upto, swept: None };
        let fence = state.durable.fences.entry_or_insert_with(group, || first);
        if fence.swept == Some(upto) {
            return; // A duplicate: the collection has ended.
        }
        let mut in_use = Vec::new();
        fence.upto = fence.upto.max(upto);
        let raised = fence.upto;
        if raised == upto {
            // The next stamps of this node are later than its fence.
            state.durable.time = state.durable.time.max(upto.time);
            for (key, cell) in cells {
                self.store(state, key, cell);
                let promise = state.durable.promises.get(key);
                if state.durable.table.cell(key) != *cell
                    || promise.is_some_and(|promise| {
                        promise.promised >= upto || promise.open_version().is_some()
                    })
                {
                    in_use.push(key.clone());
                }
            }
        }
        let answer = Message::Fenced {
            group,
            asked: upto,
            upto: raised,
            in_use,
        };
        self.send(state, [from], answer, out);
    }

    /// Counts a replica's answer to the collection `asked`, and begins step 3 with the last one.
    #[expect(clippy::too_many_arguments, reason = "the answer has as many parts")]
    pub(super) fn on_fenced(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        group: NodeSet,
        asked: Stamp,
        fence: Stamp,
        in_use: &[Key],
        out: &mut Outbox<Self>,
    ) {
        let Some(collection) = state
            .volatile
            .collections
            .get_mut(&group)
            .filter(|collection| collection.upto == asked && collection.missing.contains(from))
        else {
            return; // The answer is counted already, or is for an earlier collection.
        };
        if fence != asked {
            // Trying again only at the next firing of the timer lets the other collector finish.
            collection.preempted_by = collection.preempted_by.max(Some(fence));
            return;
        }
        collection.missing.remove(from);
        collection.cells.retain(|(key, _)| !in_use.contains(key));
        if !collection.missing.is_empty() {
            return;
        }
        let cells = core::mem::take(&mut collection.cells).into_iter();
        let keys: Vec<_> = cells.map(|(key, cell)| (key, cell.stamp())).collect();
        if collection.rest.is_none() {
            state.volatile.collections.remove(&group);
        }
        if !keys.is_empty() {
            let upto = asked;
            self.send(state, group, Message::Swept { group, upto, keys }, out);
        }
        // A single replica waits for its timer, or it would collect everything in one step.
        if group.len() > 1 {
            self.resume_collection(state, group, out);
        }
    }

    /// Step 3: removes the tombstones with these keys and stamps, and the promises of the keys.
    pub(super) fn on_swept(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        group: NodeSet,
        upto: Stamp,
        keys: &[(Key, Option<Stamp>)],
    ) {
        if !self.is_collection(group, from, keys.iter().map(|(key, _)| key)) {
            return;
        }
        let durable = &mut state.durable;
        let is_new = |fence: &&mut Fence| Some(upto) > fence.swept && upto <= fence.upto;
        let Some(fence) = durable.fences.get_mut(&group).filter(is_new) else {
            return; // A duplicate, or overtaken. A later collection takes whatever is left.
        };
        fence.swept = Some(upto);
        for (key, stamp) in keys {
            // Any other cell has arrived since step 2, and may not be at all replicas.
            let cell = durable.table.cell(key);
            if cell.is_tombstone() && cell.stamp() == *stamp {
                durable.table.cells.remove(key);
            }
            // The fence refuses every ballot that this promise would refuse. And no replica has an
            // open proposal that the accepted ballot would have to show as obsolete.
            let is_passed = durable
                .promises
                .get(key)
                .is_some_and(|promise| promise.promised < upto);
            if is_passed && self.promises == Promises::Freed {
                durable.promises.remove(key);
            }
        }
    }

    /// This replica's fence for the group of `key`.
    pub(super) fn fence(&self, state: &State<Self>, key: &str) -> Option<Fence> {
        let group = self.placement.replicas(key);
        state.durable.fences.get(&group).copied()
    }

    /// Checks that this replica may store a cell which is as of the stamp `as_of`. Fails with the
    /// replica's `swept` if the cell [`may_be_deleted`].
    pub(super) fn may_store(
        &self,
        state: &State<Self>,
        key: &str,
        cell: &Cell,
        as_of: Option<Stamp>,
    ) -> Result<(), Stamp> {
        // A stored cell is no older than the removed tombstones, so it wins wherever they would.
        if state.durable.table.cells.contains_key(key) {
            return Ok(());
        }
        match self.fence(state, key).and_then(|fence| fence.swept) {
            Some(swept) if may_be_deleted(cell, as_of, Some(swept)) => Err(swept),
            Some(_) | None => Ok(()),
        }
    }

    /// At a coordinator: handles a replica's rejection of a cell that [`may_be_deleted`].
    pub(super) fn on_too_old(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        id: OperationId,
        fence: Stamp,
        out: &mut Outbox<Self>,
    ) {
        self.remove_hint_for(state, id, from, out);
        let Some((operation, task)) = Operation::find(state, id) else {
            return; // The operation returned long ago.
        };
        match task {
            Task::Write(write) if !write.stored.contains(from) => {
                operation.fail(state, Failure::TooOld, out);
            }
            // The other replicas may still suffice. If they do not, the next retry reads again.
            Task::Repair(mut repair) if !repair.holders.contains(from) => {
                repair.is_rejected = true;
                operation.keep(state, Task::Repair(repair));
            }
            // If the other replicas have not formed a majority by the time the retry timer fires, a
            // new ballot finds out what has become of the key.
            Task::Transact(mut transaction) if transaction.awaits_commit_at(from) => {
                transaction.is_preempted = true;
                operation.keep(state, Task::Transact(transaction));
            }
            // The replica has rejected a duplicate, or the commit of an earlier ballot.
            Task::Write(_) | Task::Read(_) | Task::Repair(_) | Task::Transact(_) => return,
        }
        // Advance the clock, so that the next stamp is later than the fence.
        state.durable.time = state.durable.time.max(fence.time);
    }

    /// True if `collector` and this node belong to `group`, which is the replica set of all `keys`,
    /// and no ring change is under way.
    fn is_collection<'a>(
        &self,
        group: NodeSet,
        collector: NodeId,
        mut keys: impl Iterator<Item = &'a Key>,
    ) -> bool {
        group.contains(self.me)
            && group.contains(collector)
            && self.placement.is_group(group)
            && keys.all(|key| self.is_valid_key(key) && self.placement.replicas(key) == group)
    }
}
