//! Tables of results by one word: a fingerprint, or a pair of numbers.

use std::hash::{BuildHasherDefault, Hasher};
use std::hint::select_unpredictable;

use hashbrown::HashMap;
use prefetch_index::prefetch_index;

use super::numbers::{ODD, low, mix};

/// Hashes a word by one multiplication.
#[derive(Default)]
pub(super) struct WordHasher(u64);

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

pub(super) type WordMap<V> = HashMap<u64, V, BuildHasherDefault<WordHasher>>;

pub(super) fn pair(a: u32, b: u32) -> u64 {
    u64::from(a) << 32 | u64::from(b)
}

/// Scales a hash to a place below `len`.
#[expect(clippy::cast_possible_truncation, reason = "less than `len`")]
pub(super) fn scale(hash: u64, len: usize) -> usize {
    low((u128::from(hash) * len as u128) >> 64) as usize
}

/// Tells the compiler that a branch is rare.
#[cold]
#[inline]
fn rarely() {}

/// Keys with their values, the newest first. Zero stands for no key.
#[derive(Clone, Copy)]
struct Bucket<V, const WAYS: usize>([u64; WAYS], [V; WAYS]);

impl<V: Copy + Default, const WAYS: usize> Bucket<V, WAYS> {
    fn new() -> Self {
        Self([0; WAYS], [V::default(); WAYS])
    }

    /// Finds a value without branches, which would be mispredicted and keep cache misses from overlapping.
    #[inline]
    fn get(&self, key: u64) -> Option<V> {
        let found = |found, at| select_unpredictable(self.0[at] == key, at, found);
        let at = (1..WAYS).fold(0, found);
        (self.0[at] == key).then_some(self.1[at])
    }

    /// Adds an entry. A full bucket forgets its oldest one.
    fn put(&mut self, key: u64, value: V) {
        self.0.copy_within(..WAYS - 1, 1);
        self.1.copy_within(..WAYS - 1, 1);
        (self.0[0], self.1[0]) = (key, value);
    }

    fn is_full(&self) -> bool {
        self.0[WAYS - 1] != 0
    }

    /// The entries, the oldest first.
    fn entries(self) -> impl Iterator<Item = (u64, V)> {
        let all = self.0.into_iter().zip(self.1).rev();
        all.filter(|(key, _)| *key != 0)
    }
}

#[derive(Clone, Copy)]
#[repr(align(64))]
struct Line(Bucket<u32, 5>);

/// A map from pairs of numbers to numbers: open addressing over cache lines, of which a lookup seldom reads two.
pub(super) struct Memo {
    lines: Vec<Line>,
    len: usize,
}

impl Default for Memo {
    fn default() -> Self {
        Self {
            lines: vec![Line(Bucket::new()); 32],
            len: 0,
        }
    }
}

impl Memo {
    #[inline]
    fn home(&self, key: u64) -> usize {
        scale(key.wrapping_mul(ODD), self.lines.len())
    }

    #[inline]
    pub(super) fn get(&self, a: u32, b: u32) -> Option<u32> {
        let key = !pair(a, b);
        let mut at = self.home(key);
        loop {
            let Line(bucket) = &self.lines[at];
            let found = bucket.get(key);
            if found.is_some() {
                return found;
            }
            rarely();
            if !bucket.is_full() {
                return None;
            }
            at = (at + 1) & (self.lines.len() - 1);
        }
    }

    /// Adds a new pair, and returns the value.
    pub(super) fn insert(&mut self, a: u32, b: u32, value: u32) -> u32 {
        self.len += 1;
        if self.lines.len() * 3 < self.len {
            let wider = vec![Line(Bucket::new()); self.lines.len() * 2];
            for Line(bucket) in std::mem::replace(&mut self.lines, wider) {
                bucket.entries().for_each(|(key, old)| self.put(key, old));
            }
        }
        self.put(!pair(a, b), value);
        value
    }

    fn put(&mut self, key: u64, value: u32) {
        let mut at = self.home(key);
        while self.lines[at].0.is_full() {
            at = (at + 1) & (self.lines.len() - 1);
        }
        self.lines[at].0.put(key, value);
    }
}

const WAYS: usize = 4;
const CACHE_BYTES_MAX: usize = 1 << 27;

/// A map by hashes that forgets its oldest entries: it bounds the memory, and changes no result.
pub(super) struct Cache<V = ()> {
    buckets: Vec<Bucket<V, WAYS>>,
    /// Insertions since it last grew.
    inserted: usize,
}

impl<V: Copy + Default> Default for Cache<V> {
    fn default() -> Self {
        Self::new(256)
    }
}

impl<V: Copy + Default> Cache<V> {
    fn new(buckets: usize) -> Self {
        Self {
            buckets: vec![Bucket::new(); buckets],
            inserted: 0,
        }
    }

    #[inline]
    pub(super) fn get(&self, hash: u64) -> Option<V> {
        self.buckets[scale(hash, self.buckets.len())].get(hash.max(1))
    }

    /// Prepares for a lookup, so that its cache miss overlaps with other work.
    #[inline]
    pub(super) fn prefetch(&self, hash: u64) {
        prefetch_index(&self.buckets, scale(hash, self.buckets.len()));
    }

    pub(super) fn insert(&mut self, hash: u64, value: V) -> V {
        self.inserted += 1;
        if self.buckets.len() * WAYS < self.inserted
            && size_of_val(&*self.buckets) * 2 <= CACHE_BYTES_MAX
        {
            let old = std::mem::replace(self, Self::new(self.buckets.len() * 2));
            for (hash, value) in old.buckets.into_iter().flat_map(Bucket::entries) {
                self.put(hash, value);
            }
        }
        self.put(hash, value);
        value
    }

    fn put(&mut self, hash: u64, value: V) {
        let at = scale(hash, self.buckets.len());
        self.buckets[at].put(hash.max(1), value);
    }
}

impl Cache {
    /// Remembers a hash. False if it was remembered.
    #[inline]
    pub(super) fn is_new(&mut self, hash: u64) -> bool {
        let is_new = self.get(hash).is_none();
        if is_new {
            self.insert(hash, ());
        }
        is_new
    }
}
