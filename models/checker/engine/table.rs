//! The set of visited states: 72 bits of each fingerprint in a slot of eight bytes.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{PoisonError, RwLock, RwLockReadGuard};

use prefetch_index::prefetch_index;

use super::memo::scale;
use super::numbers::{Fingerprint, low};

/// The bits of a fingerprint that tell states apart. The upper eight choose a part of the table.
pub(super) const BITS: i32 = 72;
const PARTS: usize = 256;
const SLOTS: usize = 8;
/// Lookups whose cache misses overlap.
const AHEAD: usize = 12;

/// A set of fingerprints that threads share: open addressing over cache lines, insertion by compare-and-swap
/// (Laarman, van de Pol and Weber, "Boosting multi-core reachability performance with shared hash tables", FMCAD 2010).
///
/// Parts grow one after the other, so that the set is never in memory twice. Beyond a gigabyte it takes 9.1 to 10.1
/// bytes for each fingerprint.
pub struct Table {
    parts: RwLock<Vec<Part>>,
    len: AtomicUsize,
}

/// Slots that fill from the front. Zero is an empty one.
#[derive(Default)]
#[repr(align(64))]
struct Line([AtomicU64; SLOTS]);

struct Part(Vec<Line>);

fn part_of(fingerprint: Fingerprint) -> usize {
    fingerprint.to_le_bytes()[8].into()
}

impl Default for Table {
    fn default() -> Self {
        Self {
            parts: RwLock::new((0..PARTS).map(|_| Part::new(4)).collect()),
            len: AtomicUsize::new(0),
        }
    }
}

impl Table {
    /// Reads the parts. A thread that panics ends the whole search, so a poisoned lock is harmless.
    fn parts(&self) -> RwLockReadGuard<'_, Vec<Part>> {
        self.parts.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Bytes of all slots.
    pub fn bytes(&self) -> usize {
        PARTS * size_of_val(&*self.parts()[0].0)
    }

    /// Adds fingerprints, and returns the indices of those that were not there.
    pub fn insert(&self, fingerprints: &[Fingerprint]) -> Vec<usize> {
        let (mut new, mut parts) = (Vec::with_capacity(fingerprints.len()), self.parts());
        let prefetch = |parts: &[Part], key: &Fingerprint| {
            let Part(lines) = &parts[part_of(*key)];
            let home = scale(low(*key), lines.len());
            prefetch_index(lines, home);
            prefetch_index(lines, home + 1);
        };
        (fingerprints.iter().take(AHEAD)).for_each(|key| prefetch(&parts, key));
        let mut at = 0;
        while let Some(key) = fingerprints.get(at) {
            if let Some(later) = fingerprints.get(at + AHEAD) {
                prefetch(&parts, later);
            }
            if let Some(is_new) = parts[part_of(*key)].insert(low(*key).max(1)) {
                if is_new {
                    new.push(at);
                }
                at += 1;
            } else {
                self.grow(parts);
                parts = self.parts();
            }
        }
        if parts[0].0.len() * PARTS * (SLOTS - 1)
            < self.len.fetch_add(new.len(), Relaxed) + new.len()
        {
            self.grow(parts);
        }
        new
    }

    /// Grows, unless another thread does it first.
    #[cold]
    fn grow(&self, parts: RwLockReadGuard<'_, Vec<Part>>) {
        let lines = parts[0].0.len();
        drop(parts);
        let more = match (lines * PARTS * size_of::<Line>()) >> 20 {
            0..16 => lines,
            16..1024 => lines / 2,
            _ => lines / 10,
        };
        let mut parts = self.parts.write().unwrap_or_else(PoisonError::into_inner);
        for part in parts.iter_mut().filter(|part| part.0.len() == lines) {
            *part = part.grown(lines + more);
        }
    }
}

impl Part {
    fn new(lines: usize) -> Self {
        Self((0..lines).map(|_| Line::default()).collect())
    }

    /// Adds a word. False if it was there; nothing if the part is full.
    #[inline]
    fn insert(&self, word: u64) -> Option<bool> {
        let (mut at, mut left) = (scale(word, self.0.len()), self.0.len());
        while left > 0 {
            let Line(slots) = &self.0[at];
            for slot in slots {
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
            (at, left) = (if at + 1 == self.0.len() { 0 } else { at + 1 }, left - 1);
        }
        None
    }

    fn grown(&self, lines: usize) -> Self {
        let (grown, mut used) = (Self::new(lines), vec![0_u8; lines]);
        let words = self
            .0
            .iter()
            .flat_map(|line| &line.0)
            .map(|slot| slot.load(Relaxed));
        words.filter(|word| *word != 0).for_each(|word| {
            let mut at = scale(word, lines);
            while usize::from(used[at]) == SLOTS {
                at = (at + 1) % lines;
            }
            grown.0[at].0[usize::from(used[at])].store(word, Relaxed);
            used[at] += 1;
        });
        grown
    }
}
