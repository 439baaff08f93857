//! Repairs: a node fetches the missed writes of one *origin* (the node that made them).
//!
//! A node learns that writes are missing from an [exchange](super::exchange) of digests, or from a
//! gap in the pushes. It asks a peer for the origin's writes after the last one that it has seen
//! (van Renesse et al., LADIS 2008). A long answer comes in batches, and the node asks for each
//! batch when the one before has arrived.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{Cell, Gossip, Key, Message, Timer, Update, Volatile};
use crate::values::clock::Dot;
use quorate_machine::{NodeId, Outbox, State};

/// The maximum size of the *cells* (each key's versions) in a batch, in bytes, which lets the batch
/// fit in one datagram. A bulk batch may be 16 times as large, and a single cell may exceed the
/// limit.
pub const BATCH_BYTES_MAX: usize = 1_024;

/// The position of a batch within the answer to a fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Batch {
    /// The whole answer.
    Only,
    /// The batch ends with the write at this time, and more batches follow.
    Until(u64),
    /// The last of several batches.
    Last,
}

/// The position in an answer of several batches. It is valid only at the peer that sent the answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Cursor {
    /// The [`Update::upto`] of the latest batch.
    pub upto: u64,
    /// The time of the last write in the latest batch.
    pub until: u64,
}

/// A fetch in progress, which is repeated until it is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Repair {
    /// The node to ask.
    pub peer: NodeId,
    /// The position in the peer's answer, once its first batch has arrived.
    pub cursor: Option<Cursor>,
    /// Timeouts since the latest batch.
    pub retries: u8,
}

impl Repair {
    fn new(peer: NodeId, cursor: Option<Cursor>) -> Self {
        Self {
            peer,
            cursor,
            retries: 0,
        }
    }
}

impl Gossip {
    /// Answers a fetch with one batch of the keys that the origin wrote after the time `after`,
    /// ordered by the time of the origin's last write to each key.
    pub(super) fn on_fetch(
        &self,
        state: &State<Self>,
        from: NodeId,
        after: Dot,
        cursor: Option<Cursor>,
        is_bulk: bool,
        out: &mut Outbox<Self>,
    ) {
        let origin = after.node;
        let after = after.counter;
        let seen = state.durable.seen.get(origin);
        let upto = cursor.as_ref().map_or(seen, |cursor| cursor.upto);
        let mut until = cursor.as_ref().map_or(after, |cursor| cursor.until);
        let mut batch = match cursor {
            Some(_) => Batch::Last,
            None => Batch::Only,
        };
        if (upto <= after && cursor.is_none()) || upto > seen {
            return; // This node has nothing new, or the cursor cannot have come from this node.
        }
        // Writes that arrived since the answer began lie ahead of the cursor, so the answer can
        // cover them too. That fails only if strays (stored writes that the digest does not cover)
        // have moved the cursor beyond `upto`.
        let upto = if until <= upto { seen } else { upto };
        let bytes_max = BATCH_BYTES_MAX * if is_bulk { 16 } else { 1 };
        let mut cells = Vec::new();
        let mut bytes = 0;
        // Continue beyond `upto`, because a key that was written again is indexed under its later
        // time.
        for (time, key) in state.volatile.index.written(origin, until) {
            let cell = state.durable.cell(key);
            bytes += weight(key, &cell);
            let is_full = cells.len() >= self.batch_max || bytes > bytes_max;
            if is_full && !cells.is_empty() && time > until {
                batch = Batch::Until(until);
                break;
            }
            cells.push((key.clone(), cell));
            until = time;
        }
        let update = Update {
            origin,
            after,
            upto,
            cells,
        };
        out.send(from, Message::Delta(update, batch));
    }

    /// Stores a batch, and asks for the next one. The writes count as seen only once the last batch
    /// has arrived.
    pub(super) fn on_delta(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        update: &Update,
        batch: Batch,
        out: &mut Outbox<Self>,
    ) {
        if update.after != state.durable.seen.get(update.origin) {
            return; // Another answer or a push has moved this node's digest since the fetch.
        }
        self.store(state, update, out);
        match batch {
            Batch::Only => {
                self.end_answer(state, update, out);
                // The subtree has probably missed the same writes.
                self.forward(&mut state.volatile, update, out);
            }
            Batch::Until(until) => Self::fetch_next_batch(state, from, update, until, out),
            Batch::Last => self.end_answer(state, update, out),
        }
    }

    /// Counts the writes of an answer as seen, now that its last batch, `update`, is stored.
    fn end_answer(&self, state: &mut State<Self>, update: &Update, out: &mut Outbox<Self>) {
        let Update { origin, upto, .. } = *update;
        // An answer with only strays must not end any repair other than its own.
        if upto > update.after || cursor_of(state, origin).is_some_and(|at| at.upto == upto) {
            self.advance(state, origin, upto, out);
        }
    }

    /// Asks `from` for the batch after `update`, whose last write has the time `until`.
    fn fetch_next_batch(
        state: &mut State<Self>,
        from: NodeId,
        update: &Update,
        until: u64,
        out: &mut Outbox<Self>,
    ) {
        let Update { origin, upto, .. } = *update;
        let repairs = &mut state.volatile.repairs;
        let begun = repairs
            .get(&origin)
            .and_then(|repair| Some((repair.peer, repair.cursor?)));
        // Follow only one answer at a time, however many peers have begun one. An answer with only
        // strays yields to an answer that advances the digest.
        let is_next = |(peer, at): (NodeId, Cursor)| {
            (peer == from && at.upto <= upto && at.until < until)
                || (at.upto == update.after && at.upto < upto)
        };
        if begun.is_none_or(is_next) {
            let cursor = Some(Cursor { upto, until });
            repairs.insert(origin, Repair::new(from, cursor));
            out.send(from, fetch(state, origin, cursor));
            out.set_timer(Timer::Repair(origin));
        }
    }

    /// Starts a repair, because a push from `peer` has revealed missing writes of `origin`. Those
    /// writes may only be late, so the fetch waits for a timer.
    pub(super) fn on_gap(
        volatile: &mut Volatile,
        peer: NodeId,
        origin: NodeId,
        out: &mut Outbox<Self>,
    ) {
        match volatile.repairs.get(&origin) {
            Some(repair) if repair.cursor.is_some() => return,
            Some(_) => {}
            None => out.set_timer(Timer::Repair(origin)),
        }
        volatile.repairs.insert(origin, Repair::new(peer, None));
    }

    /// Handles the repair timer by sending the fetch again. After too many retries, also ends the
    /// repair, so that another peer can be asked.
    pub(super) fn retry(&self, state: &mut State<Self>, origin: NodeId, out: &mut Outbox<Self>) {
        let Some(mut repair) = state.volatile.repairs.remove(&origin) else {
            return;
        };
        if repair.retries < self.retries_max {
            repair.retries += 1;
            state.volatile.repairs.insert(origin, repair);
            out.set_timer(Timer::Repair(origin));
        }
        out.send(repair.peer, fetch(state, origin, repair.cursor));
    }
}

/// The position in the answer that this node is fetching for `origin`, once a batch has arrived.
pub(super) fn cursor_of(state: &State<Gossip>, origin: NodeId) -> Option<Cursor> {
    state.volatile.repairs.get(&origin)?.cursor
}

/// The request for the writes of `node` that this node has not seen, from `cursor` on.
pub(super) fn fetch(state: &State<Gossip>, node: NodeId, cursor: Option<Cursor>) -> Message {
    let counter = state.durable.seen.get(node);
    let after = Dot { node, counter };
    let repair = state.volatile.repairs.get(&node);
    let is_bulk = cursor.is_some_and(|cursor| cursor.until > counter)
        && repair.is_none_or(|repair| repair.retries == 0);
    Message::Fetch {
        after,
        cursor,
        is_bulk,
    }
}

/// Upper bound on the encoded length of a key and its cell, in bytes.
fn weight(key: &Key, cell: &Cell) -> usize {
    let versions = cell.versions().iter().map(|version| {
        version.value.as_deref().map_or(0, str::len) + 12 * version.past.iter().count() + 17
    });
    key.len() + 3 + versions.sum::<usize>()
}
