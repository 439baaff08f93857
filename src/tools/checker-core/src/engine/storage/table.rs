//! The set of visited states.
//!
//! States are told apart by 72 bits of their fingerprints. Eight of those bits select one of 256
//! parts of the table, so a slot has to store only the other 64.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{PoisonError, RwLock, RwLockReadGuard};

use prefetch_index::prefetch_index;

use crate::engine::storage::ids_and_hashes::{Fingerprint, low};
use crate::engine::storage::memo::scale;

/// The number of fingerprint bits that tell states apart. The upper eight of them choose a part of
/// the table.
pub(crate) const BITS: i32 = 72;
const PARTS: usize = 256;
const SLOTS: usize = 8;
/// The number of cache lines in one allocation, which is 256 KiB including alignment padding. With
/// one more line, mimalloc would use a quarter more memory.
const BLOCK: usize = 4095;
/// The number of lookups that are prefetched ahead, so that their cache misses overlap.
const AHEAD: usize = 12;

/// The 72 bits of a fingerprint that the table uses, as they are written to files and messages.
pub(crate) type Key = [u8; BITS as usize / 8];

pub(crate) fn key_of(fingerprint: Fingerprint) -> Key {
    let bytes = fingerprint.to_le_bytes();
    std::array::from_fn(|at| bytes[at])
}

/// Widens keys to fingerprints that the table treats as equal to the original fingerprints.
pub(crate) fn fingerprints_of(keys: &[Key]) -> Vec<Fingerprint> {
    let widen = |key: &Key| {
        let mut bytes = [0; 16];
        bytes[..key.len()].copy_from_slice(key);
        Fingerprint::from_le_bytes(bytes)
    };
    keys.iter().map(widen).collect()
}

/// A set of fingerprints that threads share: open addressing over cache lines, insertion by
/// compare-and-swap (Laarman, van de Pol and Weber, "Boosting multi-core reachability performance
/// with shared hash tables", FMCAD 2010).
///
/// The set grows in place, so it is never in memory twice, and leaves the allocator no gaps. Beyond
/// a gigabyte it takes 9.1 to 10.1 bytes for each fingerprint.
pub(crate) struct Table {
    lines: RwLock<Lines>,
    len: AtomicUsize,
}

/// One cache line of slots, filled from the front. Zero marks an empty slot.
#[derive(Default)]
#[repr(align(64))]
struct Line([AtomicU64; SLOTS]);

/// The lines of all parts, one part after the other.
#[derive(Default)]
struct Lines {
    blocks: Vec<Box<[Line; BLOCK]>>,
    /// The number of lines in each part.
    width: usize,
}

impl Default for Table {
    fn default() -> Self {
        let mut lines = Lines::default();
        lines.widen(16);
        Self {
            lines: RwLock::new(lines),
            len: AtomicUsize::new(0),
        }
    }
}

impl Table {
    /// Reads the lines. A thread that panics ends the whole search, so a poisoned lock is harmless.
    fn lines(&self) -> RwLockReadGuard<'_, Lines> {
        self.lines.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// The number of fingerprints.
    pub(crate) fn count(&self) -> usize {
        self.len.load(Relaxed)
    }

    /// Adds fingerprints, and returns the indices of those that are new.
    pub(crate) fn insert(&self, fingerprints: &[Fingerprint]) -> Vec<usize> {
        let mut new = Vec::with_capacity(fingerprints.len());
        let mut lines = self.lines();
        fingerprints
            .iter()
            .take(AHEAD)
            .for_each(|key| lines.prefetch(*key));
        let mut at = 0;
        while let Some(key) = fingerprints.get(at) {
            if let Some(later) = fingerprints.get(at + AHEAD) {
                lines.prefetch(*later);
            }
            if let Some(is_new) = lines.insert(*key) {
                if is_new {
                    new.push(at);
                }
                at += 1;
            } else {
                self.grow(lines);
                lines = self.lines();
            }
        }
        // Grow once more than seven eighths of the slots are in use.
        if lines.width * PARTS * (SLOTS - 1) < self.len.fetch_add(new.len(), Relaxed) + new.len() {
            self.grow(lines);
        }
        new
    }

    /// Grows the table, unless another thread does so first.
    #[cold]
    fn grow(&self, lines: RwLockReadGuard<'_, Lines>) {
        let width = lines.width;
        let more = match lines.bytes() >> 20 {
            0..16 => width,
            16..1024 => width / 2,
            _ => width / 10,
        };
        drop(lines);
        let mut lines = self.lines.write().unwrap_or_else(PoisonError::into_inner);
        // Another thread may have grown the table while this thread held no lock.
        if lines.width == width {
            lines.widen(width + more);
        }
    }
}

impl Lines {
    fn bytes(&self) -> usize {
        self.blocks.len() * BLOCK * size_of::<Line>()
    }

    #[inline]
    fn slots(&self, line: usize) -> &[AtomicU64; SLOTS] {
        &self.blocks[line / BLOCK][line % BLOCK].0
    }

    /// Returns the index of the first line of the part to which `fingerprint` belongs, and the
    /// offset within that part of the line where probing begins.
    #[inline]
    fn home(&self, fingerprint: Fingerprint) -> (usize, usize) {
        let part = usize::from(fingerprint.to_le_bytes()[8]);
        (part * self.width, scale(low(fingerprint), self.width))
    }

    #[inline]
    fn prefetch(&self, fingerprint: Fingerprint) {
        let (first, at) = self.home(fingerprint);
        let block = &*self.blocks[(first + at) / BLOCK];
        let at = (first + at) % BLOCK;
        prefetch_index(block, at);
        prefetch_index(block, at + 1);
    }

    /// Adds a fingerprint, and returns whether it is new. Returns `None` if its part is full.
    #[inline]
    fn insert(&self, fingerprint: Fingerprint) -> Option<bool> {
        let (first, mut at) = self.home(fingerprint);
        // Zero marks an empty slot, so the word 0 is stored as 1.
        let word = low(fingerprint).max(1);
        for _ in 0..self.width {
            for slot in self.slots(first + at) {
                // Relaxed ordering is enough: a slot guards no other data, and under the read lock
                // it changes only once, from zero. A stale zero just makes the exchange fail.
                let mut found = slot.load(Relaxed);
                if found == 0 {
                    // Another thread may take the slot first, perhaps for the same word.
                    match slot.compare_exchange(0, word, Relaxed, Relaxed) {
                        Ok(_) => return Some(true),
                        Err(other) => found = other,
                    }
                }
                if found == word {
                    return Some(false);
                }
            }
            at = if at + 1 == self.width { 0 } else { at + 1 };
        }
        None
    }

    /// Grows each part to `width` lines, and rehashes it. The last part moves first, so that no
    /// part overwrites one that has not moved yet.
    fn widen(&mut self, width: usize) {
        let block = || {
            let lines: Box<[Line]> = (0..BLOCK).map(|_| Line::default()).collect();
            lines.try_into().ok().expect("it has that length")
        };
        self.blocks
            .resize_with((PARTS * width).div_ceil(BLOCK), block);
        let old = std::mem::replace(&mut self.width, width);
        let mut words = Vec::with_capacity(old * SLOTS);
        for part in (0..PARTS).rev() {
            for line in part * old..(part + 1) * old {
                let Line(slots) = std::mem::take(&mut self.blocks[line / BLOCK][line % BLOCK]);
                words.extend(slots.map(AtomicU64::into_inner));
            }
            let mut used = vec![0_u8; width];
            for word in words.drain(..).filter(|word| *word != 0) {
                let mut at = scale(word, width);
                while usize::from(used[at]) == SLOTS {
                    at = (at + 1) % width;
                }
                self.slots(part * width + at)[usize::from(used[at])].store(word, Relaxed);
                used[at] += 1;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::Table;
    use crate::values::value::fingerprint;

    proptest! {
        #[test]
        fn a_table_is_a_set_of_72_bits(
            batches in vec(
                vec((0..3_u128, prop_oneof![1_u64.., 1..40_u64, u64::MAX - 40..]), 0..400),
                0..10,
            ),
        ) {
            let table = Table::default();
            let mut model = BTreeSet::new();
            for batch in batches {
                let keys: Vec<u128> =
                    batch.iter().map(|(high, low)| high << 70 | u128::from(*low)).collect();
                let new: Vec<usize> =
                    (0..keys.len()).filter(|at| model.insert(keys[*at])).collect();
                prop_assert_eq!(table.insert(&keys), new);
            }
        }
    }

    #[test]
    fn each_fingerprint_is_new_to_one_thread_alone_and_takes_less_than_14_bytes() {
        let table = Table::default();
        let hash = |number: u64| u128::from(fingerprint(&number));
        let keys: Vec<u128> = (0..2_000_000)
            .map(|at| hash(at) << 64 | hash(!at))
            .collect();
        let add = || {
            keys.chunks(1_000)
                .map(|batch| table.insert(batch).len())
                .sum::<usize>()
        };
        let added = std::thread::scope(|scope| {
            [(); 3]
                .map(|()| scope.spawn(add))
                .map(|thread| thread.join().expect("no thread panics"))
        });
        assert_eq!(added.iter().sum::<usize>(), keys.len());
        assert!(table.lines().bytes() < 14 * keys.len());
    }
}
