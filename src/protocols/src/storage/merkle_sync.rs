//! # Data synchronization
//!
//! Replicas of a map find their differences without sending the whole map. Each keeps a
//! [keyed tree](crate::values::merkle::keyed) of digests over its entries, and periodically sends
//! each peer the digest of its root. Where digests differ, the two descend the tree, one level per
//! message, and exchange the newer entries at the bottom.
//!
//! - **Source.** DeCandia et al., *Dynamo*, SOSP 2007, §4.7, and Riak's hash trees for the
//!   comparison, here with messages that carry all the data needed to answer them. The tree is a
//!   prefix tree over hashed keys and so independent of history, like Merkle search trees (Auvolat
//!   and Taïani, SRDS 2019).
//! - **Guarantees.** No replica replaces an entry by one with a lower version, so a key that it
//!   knows to be deleted does not return unless it is written again. Once faults end, all replicas
//!   become equal.
//! - **Assumes.** Disks keep what they acknowledged. The hash function is collision-resistant and
//!   spreads keys evenly: more than [`BUCKET_MAX`] keys that hash to the same one of the 2^64
//!   positions are not reconciled.
//! - **Leaves out.** Collecting tombstones, which takes proof that all replicas have them: see
//!   [`crate::storage::gossip`]. Membership changes: peers are fixed.
//!
//! The book's page `src/book/protocols/merkle_sync.md` has the properties, assumptions and limits,
//! and says when each kind of stored state is garbage-collected.
//!
//! # An example
//!
//! Here a subtree with more than two keys is split into two children. The hashes of the keys put a
//! and b on the left, and c and d on the right. `c@5` is the entry of c that was written at logical
//! time 5. The replicas were equal until n0 wrote c and n1 wrote d.
//!
//! ```text
//!       left       right
//! n0    a@1 b@2    c@5 d@4
//! n1    a@1 b@2    c@3 d@5
//!
//! message    from   content
//! Compare    n0     The digest of its root. The root of n1 has another digest.
//! Children   n1     The digests of its left and right child. n0 finds that only the right differs.
//! Offer      n0     The versions in its right child: c@5 and d@4.
//! Pull       n1     The key c, since n1 has only c@3.
//! Push       n1     The entry d@5, since n0 has offered an older one.
//! Push       n0     The entry c@5, in answer to the pull.
//! ```
//!
//! Both replicas now have c@5 and d@5, and a and b were never named. Each message carries all that
//! is needed to answer it, so neither replica remembers that a comparison is under way. If a
//! message is lost, the next comparison finds the difference that remains.
//!
//! # The names
//!
//! | name | meaning |
//! |---|---|
//! | [`Entry`] | a value or a tombstone, with the [`Stamp`] that decides which of two entries is newer |
//! | [`Place`] | the address of a subtree, which is a prefix of the hashes of its keys |
//! | bucket | a subtree with so few keys that it has no children |
//! | [`Shape`] | the number of children of a subtree, and the size of a bucket |
//!
//! The descent is in [`Sync::answer`], [`Sync::on_children`] and [`Sync::on_offer`].

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::ops::Range;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::values::clock::Stamp;
use crate::values::merkle::keyed::{KeyHasher, KeyedTree, Place, Shape};
use crate::values::timeouts::spread;
use quorate_machine::protocol::Answer;
use quorate_machine::{CallId, Codec, Machine, Map, NodeId, NodeSet, Outbox, State};

pub mod client;

/// Longest key, in bytes.
pub const KEY_BYTES_MAX: usize = 128;
/// Longest value, in bytes.
pub const VALUE_BYTES_MAX: usize = 768;
/// The maximum number of keys in a bucket of the tree, so that a [`Message::Offer`] of them fits in
/// one datagram.
pub const BUCKET_MAX: u32 = 6;

/// One replica.
///
/// ```
/// use quorate::protocols::storage::merkle_sync::{Call, Event, Sync};
/// use quorate::protocols::values::merkle::Sha256;
/// use quorate::simulation::{NodeId, Simulation, ms};
///
/// let mut cluster = Simulation::of(2, |me, members| Sync::new(me, members, Sha256));
/// let (key, value) = ("x".into(), Some("blue".into()));
/// cluster.call_with(NodeId(0), |call_id| Call::Put { call_id, key, value });
///
/// // A put is only stored locally. The replicas find it when they next compare their trees.
/// cluster.run_for(ms(5_000));
/// let got = cluster.call_with(NodeId(1), |call_id| Call::Get { call_id, key: "x".into() });
/// assert!(matches!(got, Some(Event::Got { value: Some(value), .. }) if value == "blue"));
/// ```
#[doc(alias = "DistributedDataSync")]
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Sync<H> {
    /// This node.
    pub me: NodeId,
    /// The peers with which this replica begins comparisons. A comparison updates both sides, so it
    /// is enough if one of two neighbours lists the other, and if the neighbours form a connected
    /// graph.
    pub peers: NodeSet,
    /// Shape of the trees, the same at all replicas.
    pub shape: Shape,
    /// Hash function of the trees, the same at all replicas.
    pub hasher: H,
    /// Delays of the timers.
    pub timeouts: Timeouts,
}

crate::timeouts! {
    /// The timeouts of a replica. Safety depends on none of them.
    pub struct Timeouts {
        /// The interval between two comparisons with one peer. Each interval is drawn at random
        /// between this value and twice this value. An interval shorter than one descent of the
        /// tree repeats work that is still under way. A longer one leaves replicas different for
        /// longer.
        compare_ms = 200,
    }
}

/// Requests from the local application.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Call {
    /// Reads a key at this replica.
    Get {
        /// Identifies the client request. The event that answers it carries the same id.
        call_id: CallId,
        key: String,
    },
    /// Writes or deletes a key.
    Put {
        /// Identifies the client request. The event that answers it carries the same id.
        call_id: CallId,
        /// The key to write, at most [`KEY_BYTES_MAX`] bytes long.
        key: String,
        /// The new value, at most [`VALUE_BYTES_MAX`] bytes long, or `None` to delete the key.
        value: Option<String>,
    },
}

/// The current value or tombstone of a key, with its version.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Entry {
    /// Lamport stamp of the write. The writer's time exceeds that of every entry it has, so the
    /// order of stamps respects causality.
    pub version: Stamp,
    /// The value, or `None` for a tombstone.
    pub value: Option<String>,
}

impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.value {
            Some(value) => write!(f, "{value:?} of {:?}", self.version),
            None => write!(f, "deleted at {:?}", self.version),
        }
    }
}

/// Messages between replicas. Each carries all the data needed to answer it, so any may be lost or
/// delayed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Message<D: quorate_machine::Value> {
    /// Asks the receiver to compare its digest of a subtree with the sender's.
    Compare {
        place: Place,
        /// The digest of the sender's entries in that subtree.
        digest: D,
    },
    /// The digests of a subtree differ, and the sender's subtree has children, which the receiver
    /// should compare.
    Children {
        place: Place,
        /// The digests of the subtree's children, in order.
        digests: Vec<D>,
    },
    /// The digests of a subtree differ, and the sender has only these few keys in it.
    Offer {
        place: Place,
        /// Keys with their versions.
        versions: Vec<(String, Stamp)>,
    },
    /// Asks for the entries of keys that are newer at the receiver.
    Pull {
        /// The keys whose entries are wanted. At most [`BUCKET_MAX`] of them are answered.
        keys: Vec<String>,
    },
    /// Sends an entry.
    Push {
        key: String,
        /// The sender's entry, which the receiver stores if it is newer than its own.
        entry: Entry,
    },
}

/// Timers of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Timer {
    /// Begins a comparison with this peer.
    Compare(NodeId),
}

/// Events for observers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Event {
    /// The replica stored a new entry.
    Stored {
        /// The key whose entry changed.
        key: String,
        /// The key's new entry.
        entry: Entry,
    },
    /// The write is on this replica's disk.
    Done {
        call_id: CallId,
        /// Version of the write.
        version: Stamp,
    },
    /// The reply to a get, from this replica's copy.
    Got {
        call_id: CallId,
        /// The value, or `None` if the key is absent or deleted.
        value: Option<String>,
    },
    /// Nothing was written, because the key or the value is too long, or the logical clock would
    /// overflow.
    Refused { call_id: CallId },
}

quorate_machine::state! {
    /// State that survives a crash.
    #[derive(Default)]
    pub struct Durable {
        /// Entries by key, tombstones included.
        pub entries: Map<String, Entry>,
        /// The replica's Lamport clock: the latest time of any of its entries.
        pub time: u64,
    }
}

/// State that a crash loses and a boot rebuilds.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
pub struct Volatile<D: quorate_machine::Value> {
    /// Tree over the entries.
    pub tree: KeyedTree<D>,
}

impl<H: KeyHasher> Machine for Sync<H> {
    type Call = Call;
    type Message = Message<H::Digest>;
    type Timer = Timer;
    type Event = Event;
    type Durable = Durable;
    type Volatile = Volatile<H::Digest>;

    const CODEC: Codec = Codec::Vouched;

    fn boot(&self, durable: &mut Durable, out: &mut Outbox<Self>) -> Self::Volatile {
        for peer in self.peers {
            out.set_timer(Timer::Compare(peer));
        }
        Volatile {
            tree: self.tree_of(&durable.entries),
        }
    }

    fn on_call(&self, state: &mut State<Self>, call: Call, out: &mut Outbox<Self>) {
        match call {
            Call::Get { call_id, key } => {
                let entry = state.durable.entries.get(&key);
                let value = entry.and_then(|entry| entry.value.clone());
                out.emit(Event::Got { call_id, value });
            }
            Call::Put {
                call_id,
                key,
                value,
            } => {
                let Some(time) = state
                    .durable
                    .time
                    .checked_add(1)
                    .filter(|_| fits(&key, value.as_ref()))
                else {
                    return out.emit(Event::Refused { call_id });
                };
                let version = Stamp {
                    time,
                    node: self.me,
                };
                self.store(state, key, Entry { version, value }, out);
                out.emit(Event::Done { call_id, version });
            }
        }
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: Self::Message,
        out: &mut Outbox<Self>,
    ) {
        match message {
            Message::Compare { place, digest } => {
                if place.is_in(self.shape) && self.digest(state, place) != digest {
                    self.answer(state, from, place, out);
                }
            }
            Message::Children { place, digests } => {
                if place.is_in(self.shape) {
                    self.on_children(state, from, place, &digests, out);
                }
            }
            Message::Offer { place, versions } => {
                if place.is_in(self.shape) {
                    self.on_offer(state, from, place, versions, out);
                }
            }
            Message::Pull { keys } => {
                let few = usize::try_from(BUCKET_MAX).unwrap_or(usize::MAX);
                for key in keys.into_iter().take(few) {
                    if let Some(entry) = state.durable.entries.get(&key).cloned() {
                        out.send(from, Message::Push { key, entry });
                    }
                }
            }
            Message::Push { key, entry } => {
                let known = state.durable.entries.get(&key).map(|known| known.version);
                if known < Some(entry.version) && fits(&key, entry.value.as_ref()) {
                    self.store(state, key, entry, out);
                }
            }
        }
    }

    fn on_timer(&self, state: &mut State<Self>, timer: Timer, out: &mut Outbox<Self>) {
        let Timer::Compare(peer) = timer;
        let place = Place::ROOT;
        let digest = self.digest(state, place);
        out.send(peer, Message::Compare { place, digest });
        out.set_timer(timer);
    }

    fn delay(&self, _: &Timer) -> Range<Duration> {
        spread(self.timeouts.compare_ms, 100)
    }

    fn holds(&self, state: &State<Self>) -> bool {
        state.volatile.tree.len() == state.durable.entries.len()
    }

    fn call_id(call: &Call) -> Option<CallId> {
        let (Call::Get { call_id, .. } | Call::Put { call_id, .. }) = call;
        Some(*call_id)
    }

    fn answered(event: &Event) -> Option<(CallId, Answer<()>)> {
        match event {
            Event::Done { call_id, .. } | Event::Got { call_id, .. } => {
                Some((*call_id, Answer::Reply(())))
            }
            Event::Refused { call_id } => Some((*call_id, Answer::Refused)),
            Event::Stored { .. } => None,
        }
    }
}

impl<H: KeyHasher> Sync<H> {
    /// A replica with the default settings, which compares its tree with all other members.
    pub fn new(me: NodeId, members: NodeSet, hasher: H) -> Self {
        Self {
            me,
            peers: members.difference(me.into()),
            shape: Shape {
                fan_bits: 4,
                bucket_max: BUCKET_MAX,
            },
            hasher,
            timeouts: Timeouts::DEFAULT,
        }
    }

    /// Builds the tree over these entries.
    fn tree_of(&self, entries: &Map<String, Entry>) -> KeyedTree<H::Digest> {
        let leaves = entries
            .iter()
            .map(|(key, entry)| (key.clone(), self.leaf(key, entry)));
        KeyedTree::of(&self.hasher, self.shape, leaves)
    }

    fn leaf(&self, key: &str, entry: &Entry) -> H::Digest {
        self.hasher.leaf(&encoded(key, entry))
    }

    fn digest(&self, state: &State<Self>, place: Place) -> H::Digest {
        state.volatile.tree.digest(&self.hasher, self.shape, place)
    }

    fn store(&self, state: &mut State<Self>, key: String, entry: Entry, out: &mut Outbox<Self>) {
        let leaf = self.leaf(&key, &entry);
        let tree = &mut state.volatile.tree;
        tree.insert(&self.hasher, self.shape, &key, leaf);
        let durable = &mut state.durable;
        durable.time = durable.time.max(entry.version.time);
        durable.entries.insert(key.clone(), entry.clone());
        out.emit(Event::Stored { key, entry });
    }

    /// Describes this replica's subtree at a place where the two replicas differ: by its children's
    /// digests, or by its keys if it is a bucket.
    fn answer(&self, state: &State<Self>, to: NodeId, place: Place, out: &mut Outbox<Self>) {
        let tree = &state.volatile.tree;
        let message = if tree.branches(self.shape, place) {
            let digests = tree.children(&self.hasher, self.shape, place);
            Message::Children { place, digests }
        } else {
            let versions = self.versions(state, place);
            Message::Offer { place, versions }
        };
        out.send(to, message);
    }

    fn versions(&self, state: &State<Self>, place: Place) -> Vec<(String, Stamp)> {
        let few = usize::try_from(BUCKET_MAX).unwrap_or(usize::MAX);
        let keys = state.volatile.tree.keys(self.shape, place).take(few);
        let version = |key: &String| Some((key.clone(), state.durable.entries.get(key)?.version));
        keys.filter_map(version).collect()
    }

    fn on_children(
        &self,
        state: &State<Self>,
        from: NodeId,
        place: Place,
        digests: &[H::Digest],
        out: &mut Outbox<Self>,
    ) {
        let tree = &state.volatile.tree;
        if !tree.branches(self.shape, place) {
            // The other replica has many entries in this subtree, and this one has few, so offer
            // those.
            return self.answer(state, from, place, out);
        }
        let ours = tree.children(&self.hasher, self.shape, place);
        if digests.len() != ours.len() {
            return;
        }
        let children = place.children(self.shape).zip(ours.iter().zip(digests));
        for (child, (ours, theirs)) in children {
            if ours != theirs {
                self.answer(state, from, child, out);
            }
        }
    }

    fn on_offer(
        &self,
        state: &State<Self>,
        from: NodeId,
        place: Place,
        versions: Vec<(String, Stamp)>,
        out: &mut Outbox<Self>,
    ) {
        let offered: Map<String, Stamp> = versions.into_iter().collect();
        let known = |key: &String| state.durable.entries.get(key).map(|entry| entry.version);
        let newer = offered
            .iter()
            .filter(|(key, version)| known(key) < Some(**version));
        let keys: Vec<String> = newer.map(|(key, _)| key.clone()).collect();
        if !keys.is_empty() {
            out.send(from, Message::Pull { keys });
        }
        let tree = &state.volatile.tree;
        if tree.branches(self.shape, place) {
            // This replica has more entries there than a few messages carry, so it compares each
            // child.
            for place in place.children(self.shape) {
                if tree.keys(self.shape, place).next().is_some() {
                    let digest = self.digest(state, place);
                    out.send(from, Message::Compare { place, digest });
                }
            }
            return;
        }
        for key in tree.keys(self.shape, place) {
            let entry = state.durable.entries.get(key);
            let newer = entry.filter(|entry| offered.get(key) < Some(&entry.version));
            if let Some(entry) = newer.cloned() {
                let key = key.clone();
                out.send(from, Message::Push { key, entry });
            }
        }
    }
}

fn fits(key: &str, value: Option<&String>) -> bool {
    key.len() <= KEY_BYTES_MAX && value.is_none_or(|value| value.len() <= VALUE_BYTES_MAX)
}

/// Encodes an entry as the bytes of its leaf. Each part is prefixed with its length, so no two
/// entries have the same encoding.
fn encoded(key: &str, entry: &Entry) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut part = |part: &[u8]| {
        bytes.extend(u64::try_from(part.len()).unwrap_or(u64::MAX).to_le_bytes());
        bytes.extend(part);
    };
    part(key.as_bytes());
    part(&entry.version.time.to_le_bytes());
    part(&entry.version.node.0.to_le_bytes());
    // A tombstone has no value part, and so differs from the empty value.
    if let Some(value) = &entry.value {
        part(value.as_bytes());
    }
    bytes
}
