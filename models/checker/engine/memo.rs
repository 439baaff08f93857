//! Tables of results by one word: a fingerprint, or a pair of numbers.

use std::hash::{BuildHasherDefault, Hasher};

use hashbrown::HashMap;

use super::numbers::{NONE, low, mix};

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

/// A map from pairs of numbers to numbers, in which a lookup reads one cache line: open addressing, at most half full.
pub(super) struct Memo {
    slots: Vec<[u32; 3]>,
    len: usize,
}

impl Default for Memo {
    fn default() -> Self {
        Self {
            slots: vec![[NONE; 3]; 256],
            len: 0,
        }
    }
}

impl Memo {
    /// The slot of a pair, or the empty one where it belongs.
    #[inline]
    fn find(&self, a: u32, b: u32) -> Result<usize, usize> {
        let mut at = scale(mix(0, pair(a, b)), self.slots.len());
        loop {
            let [first, second, _] = self.slots[at];
            if pair(second, first) == pair(b, a) {
                return Ok(at);
            }
            if first == NONE {
                return Err(at);
            }
            at = (at + 1) & (self.slots.len() - 1);
        }
    }

    #[inline]
    pub(super) fn get(&self, a: u32, b: u32) -> Option<u32> {
        self.find(a, b).ok().map(|at| self.slots[at][2])
    }

    /// Adds a new pair, and returns the value.
    pub(super) fn insert(&mut self, a: u32, b: u32, value: u32) -> u32 {
        if self.slots.len() * 2 < self.len * 5 {
            let wider = Self {
                slots: vec![[NONE; 3]; self.slots.len() * 2],
                len: 0,
            };
            for [a, b, value] in std::mem::replace(self, wider).slots {
                if a != NONE {
                    self.insert(a, b, value);
                }
            }
        }
        let (Ok(at) | Err(at)) = self.find(a, b);
        self.slots[at] = [a, b, value];
        self.len += 1;
        value
    }
}

/// A map from pairs of numbers to truth values. It has two bits for each pair, as far as the second number is small.
#[derive(Default)]
pub(super) struct Relation {
    bits: Vec<u8>,
    /// Pairs in a row of `bits`.
    width: usize,
    rest: Memo,
}

impl Relation {
    const WIDTH_MAX: usize = 1 << 13;

    #[inline]
    pub(super) fn get(&self, a: u32, b: u32) -> Option<bool> {
        if self.width <= b as usize {
            return self.get_rest(a, b);
        }
        let bits = self.bits.get((a as usize * self.width + b as usize) / 4)? >> (b % 4 * 2);
        (bits & 1 != 0).then_some(bits & 2 != 0)
    }

    #[cold]
    fn get_rest(&self, a: u32, b: u32) -> Option<bool> {
        self.rest.get(a, b).map(|value| value != 0)
    }

    /// Adds a new pair, and returns the value.
    pub(super) fn insert(&mut self, a: u32, b: u32, value: bool) -> bool {
        let width = (b as usize + 1).next_power_of_two().max(64);
        if Self::WIDTH_MAX < width {
            return self.rest.insert(a, b, value.into()) != 0;
        }
        if self.width < width {
            for row in std::mem::take(&mut self.bits).chunks((self.width / 4).max(1)) {
                self.bits.extend(row);
                self.bits
                    .resize(self.bits.len().next_multiple_of(width / 4), 0);
            }
            self.width = width;
        }
        let at = (a as usize * self.width + b as usize) / 4;
        self.bits.resize(self.bits.len().max(at + 1), 0);
        self.bits[at] |= (1 + 2 * u8::from(value)) << (b % 4 * 2);
        value
    }
}

const WAYS: usize = 4;
/// The size of a cache at most, in bytes.
const CACHE_MAX: usize = 1 << 27;

/// A map by hashes that forgets its oldest entries: it bounds the memory, and changes no result.
pub(super) struct Cache<V = ()> {
    buckets: Vec<[(u64, V); WAYS]>,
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
            buckets: vec![[(0, V::default()); WAYS]; buckets],
            inserted: 0,
        }
    }

    #[inline]
    pub(super) fn get(&self, hash: u64) -> Option<V> {
        let bucket = &self.buckets[scale(hash, self.buckets.len())];
        // Without branches, which would be mispredicted.
        let at = (0..WAYS).fold(0, |found, at| {
            found | u32::from(bucket[at].0 == hash.max(1)) << at
        });
        bucket
            .get(at.trailing_zeros() as usize)
            .map(|(_, value)| *value)
    }

    /// Reads the buckets of many hashes, so that their cache misses overlap.
    pub(super) fn prefetch(&self, hashes: impl Iterator<Item = u64>) {
        std::hint::black_box(hashes.fold(0, |sum, hash| {
            let bucket = &self.buckets[scale(hash, self.buckets.len())];
            sum ^ bucket[0].0 ^ bucket[WAYS - 1].0
        }));
    }

    pub(super) fn insert(&mut self, hash: u64, value: V) -> V {
        self.inserted += 1;
        if self.buckets.len() * WAYS < self.inserted && size_of_val(&*self.buckets) < CACHE_MAX {
            let old = std::mem::replace(self, Self::new(self.buckets.len() * 2));
            let entries = old.buckets.iter().flat_map(|bucket| bucket.iter().rev());
            entries
                .filter(|(hash, _)| *hash != 0)
                .for_each(|(hash, value)| self.put(*hash, *value));
        }
        self.put(hash, value);
        value
    }

    fn put(&mut self, hash: u64, value: V) {
        let at = scale(hash, self.buckets.len());
        let [first, second, third, _] = self.buckets[at];
        self.buckets[at] = [(hash.max(1), value), first, second, third];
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
