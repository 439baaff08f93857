//! Anti-entropy: two nodes compare digests, and each fetches the writes that it lacks, origin by
//! origin.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{Cell, Gossip, Key, Message, Timer, Update, Volatile};
use quorate_machine::{Map, NodeId, Outbox, State};
use quorate_values::clock::{Dot, Vector};
use quorate_values::group::Group;

/// The maximum size of the cells in a batch, in bytes, which lets the batch fit in one datagram. A
/// bulk batch may be 16 times as large, and a single cell may exceed the limit.
pub const BATCH_BYTES_MAX: usize = 1_024;

/// Direction of an exchange (Demers et al., §1.3).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Exchange {
    /// The receiver of the digest gets what it lacks.
    Push,
    /// The sender of the digest gets what it lacks. The receiver answers with its own digest.
    Pull,
    /// Both get what they lack.
    PushPull,
}

/// One block of a node's digest: the writes that the node has from the origins in that block.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Digest {
    /// Direction of the exchange.
    pub exchange: Exchange,
    /// The index of the block, from 0.
    pub block: usize,
    /// For each origin, the time up to which the node has seen all its writes.
    pub seen: Vector,
    /// For each origin that has any, a hash of the *strays*: writes that the node stores although
    /// they are later than `seen`. The check `gossip/strays-hidden` shows why they must be
    /// compared.
    pub strays: Map<NodeId, u64>,
}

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

impl Gossip {
    fn block(&self, block: usize) -> &[NodeId] {
        let mut blocks = self.members.ids().chunks(self.block_size.max(1));
        blocks.nth(block).unwrap_or_default()
    }

    /// Sets the timer for the next exchange, with the peer that follows `last` in
    /// [`Group::next_peer`]'s order of `peers`.
    pub(super) fn schedule_exchange(
        &self,
        timer: fn(NodeId) -> Timer,
        peers: &Group,
        last: Option<NodeId>,
        out: &mut Outbox<Self>,
    ) {
        if let Some(peer) = self.exchange.and(peers.next_peer(self.me, last)) {
            out.set_timer(timer(peer));
        }
    }

    /// Begins an exchange. Sends the digest itself if it has only one block, and otherwise the hash
    /// of each block.
    pub(super) fn begin_exchange(&self, state: &State<Self>, peer: NodeId, out: &mut Outbox<Self>) {
        match (self.exchange, &state.volatile.index.summary(self)[..]) {
            (None, _) => {}
            (Some(exchange), [_]) => out.send(peer, self.digest(state, exchange, 0)),
            (Some(_), hashes) => out.send(peer, Message::Summary(hashes.to_vec())),
        }
    }

    fn digest(&self, state: &State<Self>, exchange: Exchange, block: usize) -> Message {
        let origins = self.block(block).iter();
        let seen = origins
            .map(|it| (*it, state.durable.seen.get(*it)))
            .collect();
        let mut strays = state.volatile.index.strays.clone();
        strays.retain(|origin, _| self.block(block).contains(origin));
        Message::Digest(Digest {
            exchange,
            block,
            seen,
            strays,
        })
    }

    /// Answers a summary with the blocks that differ.
    pub(super) fn on_summary(
        &self,
        state: &State<Self>,
        from: NodeId,
        hashes: &[u64],
        out: &mut Outbox<Self>,
    ) {
        let reversed = match self.exchange {
            Some(Exchange::Push) => Exchange::Pull,
            Some(Exchange::Pull) => Exchange::Push,
            Some(Exchange::PushPull) | None => Exchange::PushPull,
        };
        for (block, ours) in state.volatile.index.summary(self).iter().enumerate() {
            if hashes.get(block) != Some(ours) {
                out.send(from, self.digest(state, reversed, block));
            }
        }
    }

    /// Compares a block of the peer's digest with this node's. Fetches the writes that this node
    /// lacks, and answers with its own digest if the peer lacks some.
    ///
    /// Answering with a digest instead of the writes costs one more round trip. During that time,
    /// most writes that were merely in flight arrive, and need not be sent again.
    pub(super) fn on_digest(
        &self,
        state: &State<Self>,
        from: NodeId,
        digest: &Digest,
        out: &mut Outbox<Self>,
    ) {
        let mut is_ahead = false;
        for &origin in self.block(digest.block) {
            let ours = state.durable.seen.get(origin);
            let theirs = digest.seen.get(origin);
            let strays = (
                state.volatile.index.strays.get(&origin),
                digest.strays.get(&origin),
            );
            let strays_differ = ours == theirs && strays.0 != strays.1;
            is_ahead |= theirs < ours || (strays_differ && strays.0.is_some());
            if digest.exchange == Exchange::Pull {
                continue;
            }
            let begun = state.volatile.repairs.get(&origin).and_then(|it| it.cursor);
            if ours < theirs && begun.is_none_or(|it| it.upto == ours) {
                out.send(from, fetch(state, origin, None));
            } else if strays_differ && strays.1.is_some() && begun.is_none() {
                // Ask only for strays: an empty interval, and everything beyond it.
                let upto = ours;
                let until = ours;
                out.send(from, fetch(state, origin, Some(Cursor { upto, until })));
            }
        }
        if is_ahead && digest.exchange != Exchange::Push {
            out.send(from, self.digest(state, Exchange::Push, digest.block));
        }
    }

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
        if (upto <= after && cursor.is_none()) || seen < upto {
            return; // This node has nothing new, or the cursor cannot have come from this node.
        }
        // Writes that arrived since the answer began lie ahead of the cursor, so the answer can
        // cover them too. That fails only if strays have moved the cursor beyond `upto`.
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
            if is_full && !cells.is_empty() && until < time {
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
        let Update { origin, upto, .. } = *update;
        if update.after != state.durable.seen.get(origin) {
            return; // Another answer or a push has moved this node's digest since the fetch.
        }
        self.store(state, update, out);
        let repair = state.volatile.repairs.get(&origin);
        let begun = repair.and_then(|it| Some((it.peer, it.cursor?)));
        let Batch::Until(until) = batch else {
            // An answer with only strays must not end any repair other than its own.
            if update.after < upto || begun.is_some_and(|(_, at)| at.upto == upto) {
                self.advance(state, origin, upto, out);
            }
            if batch == Batch::Only {
                // The subtree has probably missed the same writes.
                self.forward(&mut state.volatile, update, out);
            }
            return;
        };
        let cursor = Some(Cursor { upto, until });
        // Follow only one answer at a time, however many peers have begun one. An answer with only
        // strays yields to an answer that advances the digest.
        let is_next = |(peer, at): (NodeId, Cursor)| {
            (peer == from && at.upto <= upto && at.until < until)
                || (at.upto == update.after && at.upto < upto)
        };
        if begun.is_none_or(is_next) {
            let peer = from;
            let retries = 0;
            state.volatile.repairs.insert(
                origin,
                Repair {
                    peer,
                    cursor,
                    retries,
                },
            );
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
        let cursor = None;
        let retries = 0;
        volatile.repairs.insert(
            origin,
            Repair {
                peer,
                cursor,
                retries,
            },
        );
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

fn fetch(state: &State<Gossip>, node: NodeId, cursor: Option<Cursor>) -> Message {
    let counter = state.durable.seen.get(node);
    let after = Dot { node, counter };
    let repair = state.volatile.repairs.get(&node);
    let is_bulk =
        cursor.is_some_and(|it| counter < it.until) && repair.is_none_or(|it| it.retries == 0);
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
