//! Memo tables whose key is one machine word: a fingerprint, or a pair of numbers.

use std::hash::{BuildHasherDefault, Hasher};
use std::hint::select_unpredictable;

use hashbrown::HashMap;
use prefetch_index::prefetch_index;

use crate::engine::storage::ids_and_hashes::{ODD, low, mix};

/// Hashes a word by one multiplication.
#[derive(Default)]
pub(crate) struct WordHasher(u64);

impl Hasher for WordHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u64((*byte).into()));
    }

    fn write_u64(&mut self, word: u64) {
        self.0 = mix(self.0, word);
    }
}

pub(crate) type WordMap<V> = HashMap<u64, V, BuildHasherDefault<WordHasher>>;

pub(crate) fn pair(a: u32, b: u32) -> u64 {
    u64::from(a) << 32 | u64::from(b)
}

/// Maps a hash to an index below `len`, by a multiplication instead of a division.
#[expect(clippy::cast_possible_truncation, reason = "less than `len`")]
pub(crate) fn scale(hash: u64, len: usize) -> usize {
    low((u128::from(hash) * len as u128) >> 64) as usize
}

/// One cache line of a [`Memo`], with up to eight entries whose keys `(a, b)` have the same `a`.
/// The first array holds each `b`, and the second holds the values. A line fills from the front.
#[derive(Clone, Copy)]
#[repr(align(64))]
struct Line([u32; 8], [u32; 8]);

/// Marks an empty slot. No pair has this value as its second number.
const EMPTY: u32 = u32::MAX - 1;

/// A map from pairs of numbers `(a, b)` to numbers. Each `a` has a row of cache lines of its own,
/// and a hash of `b` selects the one line that a lookup reads.
#[derive(Default)]
pub(crate) struct Memo(Vec<Box<[Line]>>);

impl Memo {
    #[inline]
    fn home(row: &[Line], b: u32) -> usize {
        scale(u64::from(b).wrapping_mul(ODD), row.len())
    }

    #[inline]
    pub(crate) fn get(&self, a: u32, b: u32) -> Option<u32> {
        let row = self.0.get(a as usize)?;
        let Line(keys, values) = row.get(Self::home(row, b))?;
        let found = (0..8).fold(0_u8, |found, at| found | u8::from(keys[at] == b) << at);
        // Without a match, `found` has 8 trailing zeros, which is out of range and gives `None`.
        values.get(found.trailing_zeros() as usize).copied()
    }

    /// Adds a new pair, and returns the value.
    pub(crate) fn insert(&mut self, a: u32, b: u32, value: u32) -> u32 {
        assert!(self.get(a, b).is_none(), "the pair is new");
        self.0
            .resize_with(self.0.len().max(a as usize + 1), Box::default);
        Self::put(&mut self.0[a as usize], b, value);
        value
    }

    /// Adds an entry to a row, and grows the row until the entry's line has room.
    fn put(row: &mut Box<[Line]>, b: u32, value: u32) {
        if let Some(Line(keys, values)) = row.get_mut(Self::home(row, b))
            && let Some(at) = keys.iter().position(|key| *key == EMPTY)
        {
            keys[at] = b;
            values[at] = value;
            return;
        }
        let wider = vec![Line([EMPTY; 8], [0; 8]); row.len() * 3 / 2 + 1];
        let old = std::mem::replace(row, wider.into());
        let entries = old.iter().flat_map(|line| line.0.into_iter().zip(line.1));
        for (b, value) in entries.filter(|(b, _)| *b != EMPTY).chain([(b, value)]) {
            Self::put(row, b, value);
        }
    }
}

/// Keys with their values in one cache line, the newest first. Zero stands for no key.
#[derive(Clone, Copy)]
#[repr(align(64))]
struct Bucket<V, const WAYS: usize>([u64; WAYS], [V; WAYS]);

const CACHE_BYTES_MAX: usize = 1 << 27;

/// A cache keyed by hashes, which evicts its oldest entries to bound its memory. An eviction only
/// costs a recomputation. `WAYS` entries fill one cache line.
pub(crate) struct Cache<V = (), const WAYS: usize = 8> {
    buckets: Vec<Bucket<V, WAYS>>,
    /// The number of insertions since the cache last grew.
    inserted: usize,
}

impl<V: Copy + Default, const WAYS: usize> Default for Cache<V, WAYS> {
    fn default() -> Self {
        Self::new(128)
    }
}

impl<V: Copy + Default, const WAYS: usize> Cache<V, WAYS> {
    fn new(buckets: usize) -> Self {
        const { assert!(size_of::<Bucket<V, WAYS>>() == 64) };
        Self {
            buckets: vec![Bucket([0; WAYS], [V::default(); WAYS]); buckets],
            inserted: 0,
        }
    }

    /// Looks up the value for `hash`. The lookup avoids branches, which would be mispredicted and
    /// keep cache misses from overlapping.
    #[inline]
    pub(crate) fn get(&self, hash: u64) -> Option<V> {
        let Bucket(keys, values) = &self.buckets[scale(hash, self.buckets.len())];
        // Zero marks an empty slot, so the hash 0 is stored as 1.
        let key = hash.max(1);
        let found = |found, at| select_unpredictable(keys[at] == key, at, found);
        // If no other slot matches, `at` is 0, so the final comparison also tests the first slot.
        let at = (1..WAYS).fold(0, found);
        (keys[at] == key).then_some(values[at])
    }

    /// Prepares for a lookup, so that its cache miss overlaps with other work.
    #[inline]
    pub(crate) fn prefetch(&self, hash: u64) {
        prefetch_index(&self.buckets, scale(hash, self.buckets.len()));
    }

    pub(crate) fn insert(&mut self, hash: u64, value: V) -> V {
        self.inserted += 1;
        if self.buckets.len() * WAYS < self.inserted
            && size_of_val(&*self.buckets) * 2 <= CACHE_BYTES_MAX
        {
            self.grow();
        }
        self.put(hash, value);
        value
    }

    #[cold]
    fn grow(&mut self) {
        let old = std::mem::replace(self, Self::new(self.buckets.len() * 2));
        for Bucket(keys, values) in old.buckets {
            // `put` inserts at the front, so taking the oldest entry first preserves the order.
            let entries = keys.into_iter().zip(values).rev();
            entries
                .filter(|(key, _)| *key != 0)
                .for_each(|(key, value)| self.put(key, value));
        }
    }

    /// Adds an entry. A full bucket forgets its oldest one.
    fn put(&mut self, hash: u64, value: V) {
        let at = scale(hash, self.buckets.len());
        let Bucket(keys, values) = &mut self.buckets[at];
        keys.copy_within(..WAYS - 1, 1);
        values.copy_within(..WAYS - 1, 1);
        keys[0] = hash.max(1);
        values[0] = value;
    }
}

impl Cache {
    /// Inserts a hash. Returns false if the hash was already in the cache.
    #[inline]
    pub(crate) fn is_new(&mut self, hash: u64) -> bool {
        let is_new = self.get(hash).is_none();
        if is_new {
            self.insert(hash, ());
        }
        is_new
    }
}
