//! The maximal sets of messages of each core, shared by all workers.
//!
//! A state *subsumes* another if it has the same [core](crate::subsumption) and all of the other's
//! messages. The *antichain* of a core holds the sets of messages of its known states that no other
//! known state subsumes.
//!
//! [`crate::subsumption`] explains how the search uses these sets. Here a core is a
//! fingerprint, and a message is a number that all workers agree on. Many cores have the same sets,
//! so a set is stored once for each worker that finds it, and a core with one set takes only a slot
//! of 16 bytes.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Mutex, MutexGuard, PoisonError};

use prefetch_index::prefetch_index;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::engine::storage::ids_and_hashes::{Fingerprint, short};
use crate::engine::storage::memo::{Cache, WordMap, scale};

/// The number of parts of the table, each with a lock of its own.
const STRIPES: usize = 16;

/// Marks the value of a slot as an index in [`Stripe::chains`]. A value without this bit is the
/// number of a set.
const CHAIN: u32 = 1 << 31;

/// The size of [`Antichains::shrunk`] in words.
const FILTER_WORDS: usize = 1 << 15;

/// One word of a sparse bit set of messages, which covers the 64 message numbers from `index * 64`.
/// A set is stored as its nonzero words, in order.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Word {
    index: u32,
    bits: u64,
}

/// The antichain of each core.
pub(crate) struct Antichains {
    stripes: [Mutex<Stripe>; STRIPES],
    sets: boxcar::Vec<Box<[Word]>>,
    /// The number of each message, by its content hash.
    numbers: Mutex<WordMap<u32>>,
    /// A Bloom filter with one hash function, of the cores from whose antichains a set was removed.
    shrunk: Box<[AtomicU64]>,
}

/// A hash table with linear probing. Unlike hashbrown's, it lets a batch prefetch its slots.
#[derive(Default)]
struct Stripe {
    slots: Vec<Slot>,
    cores: usize,
    /// The number of maximal states: each set of messages counts once for each core that has it.
    maximal: usize,
    /// The antichains of the cores that have had several sets at once.
    chains: Vec<Vec<u32>>,
}

/// 96 bits of the fingerprint of a core. The default marks an empty slot.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Key([u32; 3]);

#[derive(Clone, Copy, Default)]
#[repr(align(16))]
struct Slot {
    key: Key,
    /// The number of the core's only set of messages, or an index in `Stripe::chains` that is
    /// marked with [`CHAIN`].
    value: u32,
}

/// The result of comparing a state with the antichain of its core.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    /// No known state subsumed the state, so it was added to the antichain.
    Added {
        /// True if the new state subsumed known states, which were removed.
        replaces: bool,
    },
    /// The state is in the antichain already.
    Present,
    /// A known state with more messages subsumes the state.
    Subsumed,
}

/// A piece of the antichains in a checkpoint.
#[derive(Serialize, Deserialize)]
pub(crate) enum Record {
    /// The content hash and the number of each message.
    Messages(Vec<(u64, u32)>),
    /// The next sets, in the order of their numbers.
    Sets(Vec<Box<[Word]>>),
    /// Cores with the numbers of their sets.
    Cores(Vec<(Key, Vec<u32>)>),
}

/// A thread that panics ends the whole search, so a poisoned lock is harmless.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Key {
    #[expect(clippy::cast_possible_truncation, reason = "each word takes 32 bits")]
    pub(crate) fn new(core: Fingerprint) -> Self {
        // One bit is always set, so that no key equals the default, which marks an empty slot.
        Self([core as u32, (core >> 32) as u32, (core >> 64) as u32 | 1])
    }

    fn stripe(self) -> usize {
        self.0[0] as usize % STRIPES
    }

    /// The slot at which the search for this key begins.
    fn home(self, slots: usize) -> usize {
        // `scale` reads the upper bits. The first word has chosen the stripe, so use the second.
        scale(u64::from(self.0[1]) << 32, slots)
    }
}

impl Default for Antichains {
    fn default() -> Self {
        Self {
            stripes: Default::default(),
            sets: boxcar::Vec::new(),
            numbers: Mutex::default(),
            shrunk: (0..FILTER_WORDS).map(|_| AtomicU64::new(0)).collect(),
        }
    }
}

impl Antichains {
    /// The number of the message with this content hash.
    pub(crate) fn number(&self, hash: u64) -> u32 {
        let mut numbers = lock(&self.numbers);
        let next = short(numbers.len());
        *numbers.entry(hash).or_insert(next)
    }

    /// Notes that a set was removed from the antichain of a core with this hash.
    pub(crate) fn note_shrunk(&self, hash: u64) {
        self.shrunk[scale(hash, FILTER_WORDS)].fetch_or(1 << (hash % 64), Relaxed);
    }

    /// True if [`Self::note_shrunk`] may have been called with this hash. False positives are
    /// possible, false negatives are not.
    pub(crate) fn may_have_shrunk(&self, hash: u64) -> bool {
        self.shrunk[scale(hash, FILTER_WORDS)].load(Relaxed) >> (hash % 64) & 1 != 0
    }

    /// The number of cores.
    pub(crate) fn cores(&self) -> usize {
        self.stripes.iter().map(|stripe| lock(stripe).cores).sum()
    }

    /// The number of maximal states: each set of messages counts once for each core that has it.
    pub(crate) fn maximal(&self) -> usize {
        self.stripes.iter().map(|stripe| lock(stripe).maximal).sum()
    }

    /// The number of stored sets.
    pub(crate) fn sets(&self) -> usize {
        self.sets.count()
    }

    /// Hands all content to `write`, in pieces. No worker may add a state meanwhile.
    pub(crate) fn save<E>(&self, mut write: impl FnMut(&Record) -> Result<(), E>) -> Result<(), E> {
        const PIECE: usize = 1 << 16;
        let numbers = lock(&self.numbers).clone();
        write(&Record::Messages(numbers.into_iter().collect()))?;
        for first in (0..self.sets()).step_by(PIECE) {
            let numbers = first..self.sets().min(first + PIECE);
            write(&Record::Sets(
                numbers.map(|at| self.sets[at].clone()).collect(),
            ))?;
        }
        for stripe in self.stripes.iter().map(lock) {
            for slots in stripe.slots.chunks(PIECE) {
                let used = slots.iter().filter(|slot| slot.key != Key::default());
                let cores = used.map(|slot| (slot.key, stripe.antichain(slot).to_vec()));
                write(&Record::Cores(cores.collect()))?;
            }
        }
        Ok(())
    }

    /// Adds a piece that [`Self::save`] wrote. The pieces must come in the order in which they were
    /// written. `cores_in_all` is the number of cores in all pieces together.
    pub(crate) fn load(&self, record: Record, cores_in_all: usize) {
        match record {
            Record::Messages(numbers) => lock(&self.numbers).extend(numbers),
            Record::Sets(sets) => sets.into_iter().for_each(|set| _ = self.sets.push(set)),
            Record::Cores(cores) => {
                for (key, sets) in cores {
                    let mut stripe = lock(&self.stripes[key.stripe()]);
                    // The keys come in the order of their slots. In a table that is still small,
                    // they would all collide at its beginning.
                    let missing = (cores_in_all / STRIPES).saturating_sub(stripe.cores);
                    stripe.reserve(missing + 1);
                    let at = stripe.find(key);
                    stripe.occupy(at, key, &sets);
                }
            }
        }
    }
}

impl Stripe {
    /// The index of the slot that has this key, or of the empty one where the key belongs.
    #[inline]
    fn find(&self, key: Key) -> usize {
        let mut at = key.home(self.slots.len());
        // The loop ends, because `reserve` always leaves some slots empty.
        while self.slots[at].key != key && self.slots[at].key != Key::default() {
            at = if at + 1 == self.slots.len() {
                0
            } else {
                at + 1
            };
        }
        at
    }

    /// Makes room for `more` additional cores, so that at least a quarter of the slots stay empty.
    fn reserve(&mut self, more: usize) {
        let needed = (self.cores + more) * 4 / 3 + 1;
        if needed <= self.slots.len() {
            return;
        }
        let wider = vec![Slot::default(); needed * 3 / 2];
        for slot in std::mem::replace(&mut self.slots, wider) {
            if slot.key != Key::default() {
                let at = self.find(slot.key);
                self.slots[at] = slot;
            }
        }
    }

    /// The numbers of the sets of a slot that is in use.
    fn antichain<'s>(&'s self, slot: &'s Slot) -> &'s [u32] {
        if slot.value & CHAIN == 0 {
            std::slice::from_ref(&slot.value)
        } else {
            &self.chains[(slot.value & !CHAIN) as usize]
        }
    }

    /// Gives an empty slot to a core with these sets.
    #[inline]
    fn occupy(&mut self, at: usize, key: Key, sets: &[u32]) {
        let value = match sets {
            [only] => *only,
            several => self.add_chain(several),
        };
        self.slots[at] = Slot { key, value };
        self.cores += 1;
        self.maximal += sets.len();
    }

    /// Stores an antichain of several sets, and returns the value of its slot.
    fn add_chain(&mut self, sets: &[u32]) -> u32 {
        self.chains.push(sets.to_vec());
        CHAIN | short(self.chains.len() - 1)
    }

    /// Adds a set to the antichain in a slot, and removes the `smaller` sets from it. `smaller`
    /// must have no duplicates.
    fn replace(&mut self, at: usize, smaller: &[u32], set: u32) {
        let value = self.slots[at].value;
        if value & CHAIN != 0 {
            let chain = &mut self.chains[(value & !CHAIN) as usize];
            chain.retain(|other| !smaller.contains(other));
            chain.push(set);
        } else if smaller.is_empty() {
            self.slots[at].value = self.add_chain(&[value, set]);
        } else {
            // The core had only one set, so that set is the one in `smaller`.
            self.slots[at].value = set;
        }
        self.maximal = self.maximal + 1 - smaller.len();
    }
}

/// The messages of the states of a batch.
///
/// With symmetry, a state is permuted so that its core becomes canonical. If several permutations
/// do that, each gives its own *image* of the state's messages. Up to symmetry they are all the
/// same state, so the antichain holds only the first image.
pub(crate) trait Images {
    /// The number of images of the state at an index; at least one.
    fn count(&self, state: usize) -> usize;

    /// The sum of the content hashes of the messages in the first image.
    fn hash(&mut self, state: usize) -> u64;

    /// The shared numbers of the messages in one image.
    fn numbers(&mut self, state: usize, image: usize) -> &[u32];
}

/// The buffers with which one worker compares states with the antichains.
#[derive(Default)]
pub(crate) struct Comparer {
    /// The indices of the states of a batch, by the stripe of their core.
    by_stripe: [Vec<usize>; STRIPES],
    /// A dense bit set of the messages that are being compared. All words are zero between two
    /// uses.
    dense: Vec<u64>,
    /// The numbers of the sets that this worker has stored, by their 64-bit hashes.
    stored: Cache<u32, 5>,
}

impl Comparer {
    /// Compares states with the antichains of their `cores`, and adds those that none subsumes.
    /// Returns the result for each state. The states are taken stripe by stripe, so that each lock
    /// is taken once and the cache misses overlap.
    pub(crate) fn offer(
        &mut self,
        shared: &Antichains,
        cores: &[Key],
        images: &mut impl Images,
    ) -> Vec<Standing> {
        let mut standings = vec![Standing::Subsumed; cores.len()];
        let mut by_stripe = std::mem::take(&mut self.by_stripe);
        for (state, core) in cores.iter().enumerate() {
            by_stripe[core.stripe()].push(state);
        }
        for (stripe, states) in shared.stripes.iter().zip(&mut by_stripe) {
            if states.is_empty() {
                continue;
            }
            let mut stripe = lock(stripe);
            // Growing moves the slots, so it must come before the prefetches.
            stripe.reserve(states.len());
            for state in &*states {
                prefetch_index(&stripe.slots, cores[*state].home(stripe.slots.len()));
            }
            for state in states.drain(..) {
                standings[state] = self.offer_one(shared, &mut stripe, cores[state], images, state);
            }
        }
        self.by_stripe = by_stripe;
        standings
    }

    fn offer_one(
        &mut self,
        shared: &Antichains,
        stripe: &mut Stripe,
        core: Key,
        images: &mut impl Images,
        state: usize,
    ) -> Standing {
        let at = stripe.find(core);
        if stripe.slots[at].key != core {
            let set = self.store(shared, images, state);
            stripe.occupy(at, core, &[set]);
            return Standing::Added { replaces: false };
        }
        let known = stripe.antichain(&stripe.slots[at]);
        let mut smaller = SmallVec::new();
        // Each known set is stored in only one of its images, so every image of the new state must
        // be compared with it.
        for image in 0..images.count(state) {
            self.fill(images.numbers(state, image));
            let standing = self.compare(shared, known, &mut smaller);
            self.dense.fill(0);
            if let Some(standing) = standing {
                return standing;
            }
        }
        let set = self.store(shared, images, state);
        stripe.replace(at, &smaller, set);
        Standing::Added {
            replaces: !smaller.is_empty(),
        }
    }

    /// Adds messages to the dense set.
    #[inline]
    fn fill(&mut self, messages: &[u32]) {
        for message in messages {
            let index = *message as usize / 64;
            if self.dense.len() <= index {
                self.dense.resize(index + 1, 0);
            }
            self.dense[index] |= 1 << (message % 64);
        }
    }

    /// Compares the messages in `dense` with the `known` sets. Returns `Subsumed` or `Present` if a
    /// known set contains them all. Otherwise returns `None`, and adds to `smaller` the known sets
    /// that are subsets of `dense`.
    #[inline]
    fn compare(
        &self,
        shared: &Antichains,
        known: &[u32],
        smaller: &mut SmallVec<u32, 8>,
    ) -> Option<Standing> {
        let own_words = self.dense.iter().filter(|bits| **bits != 0).count();
        for number in known.iter().rev() {
            let mut covered_words = 0;
            let mut has_more = false;
            for word in &shared.sets[*number as usize] {
                let own = self.dense.get(word.index as usize).copied().unwrap_or(0);
                covered_words += usize::from(own != 0 && own & !word.bits == 0);
                has_more |= word.bits & !own != 0;
            }
            // The loop has seen only the nonzero words of the known set. If `dense` has a message
            // in any other word, `covered_words` falls short of `own_words`.
            match (covered_words == own_words, has_more) {
                (true, true) => return Some(Standing::Subsumed),
                (true, false) => return Some(Standing::Present),
                // An earlier image of the same state may have listed this set already.
                (false, false) if !smaller.contains(number) => smaller.push(*number),
                (false, _) => {}
            }
        }
        None
    }

    /// Stores the first image of a state's messages as a shared set, and returns the set's number.
    /// A set that this worker has stored recently is reused.
    #[inline]
    fn store(&mut self, shared: &Antichains, images: &mut impl Images, state: usize) -> u32 {
        let hash = images.hash(state);
        if let Some(number) = self.stored.get(hash) {
            return number;
        }
        self.fill(images.numbers(state, 0));
        let used = (0..).zip(&self.dense).filter(|(_, bits)| **bits != 0);
        let words: SmallVec<Word, 16> = used.map(|(index, &bits)| Word { index, bits }).collect();
        self.dense.fill(0);
        let number = short(shared.sets.push(words[..].into()));
        assert!(number < CHAIN, "fewer than 2^31 sets of messages");
        self.stored.insert(hash, number)
    }
}
