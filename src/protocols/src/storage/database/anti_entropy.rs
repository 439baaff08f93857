//! Anti-entropy: two replicas compare Merkle trees of the *cells* (each key's value or tombstone,
//! with its version) that they share, and exchange those that differ (Dynamo, §4.7).
//!
//! Each node keeps one tree for each other replica, over exactly the keys that both replicate, so
//! that equal data gives equal roots. Dynamo keeps a tree for each key range of a virtual node;
//! here there is one tree for each pair of replicas. On its timer a replica sends the digest of its
//! root. Where digests differ, the two nodes descend in turn, one level per message, until one of
//! them reaches a leaf of the tree (a *bucket*) and sends its cells.
//!
//! Every message carries all the data needed to answer it, and no node remembers a comparison in
//! progress. Any message may thus be lost, repeated or delayed: the next comparison finds whatever
//! still differs.

use alloc::string::String;
use alloc::vec::Vec;

use super::{Cell, Database, Key, Message, Reply, Stamp, Timer, WRITE_BYTES_MAX, WRITE_KEYS_MAX};
use crate::values::merkle::Hasher;
use crate::values::merkle::keyed::{KeyHasher, KeyedTree, Place, Shape};
use crate::values::ring::murmur3;
use quorate_machine::{Map, NodeId, NodeSet, Outbox, State};

/// The maximum number of messages sent in answer to one message. The next comparison finds whatever
/// is left.
const ANSWERS_MAX: usize = 64;

impl Database {
    /// Begins a comparison at the root.
    pub(super) fn compare(&self, state: &State<Self>, peer: NodeId, out: &mut Outbox<Self>) {
        let Some(shape) = self.anti_entropy else {
            return;
        };
        if !self.placement.members().contains(peer) {
            return; // The peer has left the ring.
        }
        out.set_timer(Timer::Compare(peer));
        let place = Place::ROOT;
        let digest = Self::tree(state, peer).digest(&Murmur, shape, place);
        out.send(peer, Message::Compare { place, digest });
    }

    /// Compares the peer's digest of a subtree with this node's. If they differ, answers with the
    /// digests of the children, or with the cells if the subtree is a bucket.
    pub(super) fn on_compare(
        &self,
        state: &State<Self>,
        from: NodeId,
        place: Place,
        digest: u64,
        out: &mut Outbox<Self>,
    ) {
        let Some(shape) = self.anti_entropy.filter(|shape| place.is_in(*shape)) else {
            return;
        };
        let tree = Self::tree(state, from);
        if tree.digest(&Murmur, shape, place) == digest {
            return;
        }
        if tree.branches(shape, place) {
            let digests = tree.children(&Murmur, shape, place);
            out.send(from, Message::Children { place, digests });
        } else {
            self.send_bucket(state, from, place, &tree, shape, out);
        }
    }

    /// Continues the comparison in each child whose digests differ.
    pub(super) fn on_children(
        &self,
        state: &State<Self>,
        from: NodeId,
        place: Place,
        digests: &[u64],
        out: &mut Outbox<Self>,
    ) {
        let Some(shape) = self.anti_entropy.filter(|shape| place.is_in(*shape)) else {
            return;
        };
        let tree = Self::tree(state, from);
        if !tree.branches(shape, place) {
            self.send_bucket(state, from, place, &tree, shape, out);
            return;
        }
        let mine = tree.children(&Murmur, shape, place);
        let below = place.children(shape).zip(mine.into_iter().zip(digests));
        for (place, (digest, theirs)) in below {
            if digest != *theirs {
                out.send(from, Message::Compare { place, digest });
            }
        }
    }

    /// Sends all cells of a bucket and asks for those of the other replica.
    fn send_bucket(
        &self,
        state: &State<Self>,
        to: NodeId,
        place: Place,
        tree: &KeyedTree<u64>,
        shape: Shape,
        out: &mut Outbox<Self>,
    ) {
        let mut batches: Vec<_> = batches(state, tree.keys(shape, place)).collect();
        if batches.is_empty() {
            batches.push(Vec::new()); // Even an empty bucket must ask for the other's cells.
        }
        let count = batches.len();
        for (number, cells) in (1..).zip(batches) {
            // Only the last message asks, so that there is one answer.
            let reply = if number == count {
                Reply::Wanted
            } else {
                Reply::Unwanted
            };
            out.send(to, self.entries(state, place, cells, reply));
        }
    }

    /// The message that carries these cells of this replica.
    fn entries(
        &self,
        state: &State<Self>,
        place: Place,
        cells: Vec<(Key, Cell)>,
        reply: Reply,
    ) -> Message {
        let fence_of = |(key, _): &(Key, Cell)| {
            let group = self.placement.replicas(key);
            Some((group, state.durable.fences.get(&group)?.upto))
        };
        let as_of = cells.iter().filter_map(fence_of).collect();
        Message::Entries {
            place,
            cells,
            as_of,
            reply,
        }
    }

    /// Merges the peer's cells. If the peer asks for it, answers with the cells of the subtree that
    /// the peer did not send in the same form.
    #[expect(clippy::too_many_arguments, reason = "the message has as many parts")]
    pub(super) fn on_entries(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        place: Place,
        cells: &[(Key, Cell)],
        as_of: &Map<NodeSet, Stamp>,
        reply: Reply,
        out: &mut Outbox<Self>,
    ) {
        let Some(shape) = self.anti_entropy.filter(|shape| place.is_in(*shape)) else {
            return;
        };
        for (key, cell) in cells {
            let group = self.placement.replicas(key);
            let as_of = as_of.get(&group).copied();
            let is_shared = self.is_valid_key(key) && group.contains(from);
            // The next comparison asks again for a cell that is refused.
            if is_shared && self.may_store(state, key, cell, as_of).is_ok() {
                self.store(state, key, cell);
            }
        }
        match reply {
            Reply::Unwanted => {}
            Reply::Wanted => {
                let tree = Self::tree(state, from);
                let theirs = |key: &String| cells.iter().find(|(other, _)| other == key);
                let newer = |key: &&String| {
                    theirs(key).is_none_or(|(_, cell)| *cell != state.durable.table.cell(key))
                };
                let keys = tree.keys(shape, place).filter(newer);
                for cells in batches(state, keys).take(ANSWERS_MAX) {
                    out.send(from, self.entries(state, place, cells, Reply::Unwanted));
                }
            }
        }
    }

    /// Trees of the cells that this node shares with each other replica.
    pub(super) fn trees(&self, cells: &Map<Key, Cell>) -> Map<NodeId, KeyedTree<u64>> {
        let Some(shape) = self.anti_entropy else {
            return Map::new();
        };
        let mut shared: Map<NodeId, Vec<(Key, u64)>> = Map::new();
        for (key, cell) in cells {
            for peer in self.co_replicas(key) {
                let leaf = (key.clone(), digest(key, cell));
                shared.entry_or_insert_with(peer, Vec::new).push(leaf);
            }
        }
        let trees = shared.iter().map(|(peer, leaves)| {
            let tree = KeyedTree::of(&Murmur, shape, leaves.iter().cloned());
            (*peer, tree)
        });
        trees.collect()
    }

    /// Other replicas of a key that this node replicates.
    fn co_replicas(&self, key: &str) -> NodeSet {
        let mut replicas = self.placement.replicas(key);
        if replicas.remove(self.me) {
            replicas
        } else {
            NodeSet::EMPTY
        }
    }

    /// Updates the trees after a step. The cost is that of the cells that changed since `before`.
    pub(super) fn update_trees(&self, before: &Map<Key, Cell>, state: &mut State<Self>) {
        let Some(shape) = self.anti_entropy else {
            return;
        };
        let cells = &state.durable.table.cells;
        let trees = &mut state.volatile.trees;
        for (key, cell) in cells.changed_since(before) {
            for peer in self.co_replicas(key) {
                let tree = trees.entry_or_insert_with(peer, KeyedTree::default);
                tree.insert(&Murmur, shape, key, digest(key, cell));
            }
        }
        for key in cells.removed_since(before) {
            for peer in self.co_replicas(key) {
                if let Some(tree) = trees.get_mut(&peer) {
                    tree.remove(&Murmur, shape, key);
                    if tree.is_empty() {
                        trees.remove(&peer);
                    }
                }
            }
        }
    }

    /// Tree of the cells that this node shares with `peer`.
    fn tree(state: &State<Self>, peer: NodeId) -> KeyedTree<u64> {
        let tree = state.volatile.trees.get(&peer);
        tree.cloned().unwrap_or_default()
    }
}

/// Cells of these keys, in batches that fit one datagram each.
fn batches<'a>(
    state: &'a State<Database>,
    keys: impl Iterator<Item = &'a Key> + 'a,
) -> impl Iterator<Item = Vec<(Key, Cell)>> + 'a {
    let size = |(key, cell): &(Key, Cell)| key.len() + cell.size();
    let mut cells = keys
        .map(|key| (key.clone(), state.durable.table.cell(key)))
        .peekable();
    core::iter::from_fn(move || {
        let first = cells.next()?;
        let mut room = WRITE_BYTES_MAX.saturating_sub(size(&first));
        let mut batch = alloc::vec![first];
        while batch.len() < WRITE_KEYS_MAX
            && let Some(next) = cells.next_if(|next| size(next) <= room)
        {
            room -= size(&next);
            batch.push(next);
        }
        Some(batch)
    })
}

/// A tree hasher that uses Murmur3, the hash of the ring. Replicas are not Byzantine, so a
/// non-cryptographic hash suffices: two cells of one key collide with probability 2⁻⁶⁴.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Murmur;

impl Hasher for Murmur {
    type Digest = u64;

    fn empty(&self) -> u64 {
        murmur3(&[]).0
    }

    fn leaf(&self, bytes: &[u8]) -> u64 {
        let mut leaf = alloc::vec![0];
        leaf.extend(bytes);
        murmur3(&leaf).0
    }

    fn node(&self, left: &u64, right: &u64) -> u64 {
        let mut node = alloc::vec![1];
        node.extend(left.to_be_bytes());
        node.extend(right.to_be_bytes());
        murmur3(&node).0
    }
}

impl KeyHasher for Murmur {
    fn position(&self, key: &str) -> u64 {
        murmur3(key.as_bytes()).0
    }
}

/// Digest of a key and of everything that distinguishes two of its cells.
fn digest(key: &str, cell: &Cell) -> u64 {
    let mut bytes = Vec::from(key.as_bytes());
    let mut push = |number: u64| bytes.extend(number.to_be_bytes());
    push(key.len() as u64);
    match cell {
        Cell::Empty => {}
        Cell::Last(version) => {
            push(version.stamp.time.physical);
            push(u64::from(version.stamp.time.counter));
            push(version.stamp.writer.0);
            push(u64::from(version.value.is_some()));
        }
        Cell::Siblings(siblings) => {
            // A dot identifies one write and its causal past.
            for version in siblings.versions() {
                push(version.dot.node.0);
                push(version.dot.counter);
            }
        }
    }
    Murmur.leaf(&bytes)
}
