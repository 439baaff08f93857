//! Interning: small numbers for distinct values.

use hashbrown::HashTable;

use crate::engine::storage::ids_and_hashes::{hash_all, short};

/// Distinct values, numbered in the order of insertion, each with its content hash.
///
/// Values are compared in full; the hash only finds them.
pub(crate) struct Interned<T> {
    values: Vec<T>,
    fingerprints: Vec<u64>,
    numbers: HashTable<u32>,
}

impl<T> Default for Interned<T> {
    fn default() -> Self {
        Self {
            values: Vec::new(),
            fingerprints: Vec::new(),
            numbers: HashTable::new(),
        }
    }
}

impl<T> Interned<T> {
    /// The number of the value with the content hash `fingerprint` for which `is` is true.
    pub(crate) fn find(&self, fingerprint: u64, is: impl Fn(&T) -> bool) -> Option<u32> {
        let same = |number: &u32| {
            let place = *number as usize;
            self.fingerprints[place] == fingerprint && is(&self.values[place])
        };
        self.numbers.find(fingerprint, same).copied()
    }

    /// Adds a value that is not interned yet, and returns its number.
    pub(crate) fn add(&mut self, fingerprint: u64, value: T) -> u32 {
        let number = u32::try_from(self.values.len()).expect("fewer than 2^32 distinct values");
        self.values.push(value);
        self.fingerprints.push(fingerprint);
        let fingerprints = &self.fingerprints;
        self.numbers
            .insert_unique(fingerprint, number, |other| fingerprints[*other as usize]);
        number
    }

    pub(crate) fn get(&self, number: u32) -> &T {
        &self.values[number as usize]
    }

    /// The content hash of a value.
    pub(crate) fn fingerprint(&self, number: u32) -> u64 {
        self.fingerprints[number as usize]
    }

    pub(crate) fn len(&self) -> usize {
        self.values.len()
    }
}

impl<T: Eq> Interned<T> {
    /// The number of `value`, whose content hash is `fingerprint`.
    pub(crate) fn put(&mut self, fingerprint: u64, value: T) -> u32 {
        match self.find(fingerprint, |other| *other == value) {
            Some(number) => number,
            None => self.add(fingerprint, value),
        }
    }
}

/// Interned lists of numbers in one allocation, each prefixed by its length. A list is identified
/// by its offset.
#[derive(Default)]
pub(crate) struct Lists {
    numbers: Vec<u32>,
    starts: HashTable<u32>,
}

impl Lists {
    /// The start of a list, which is added if it is new.
    pub(crate) fn put(&mut self, list: &[u32]) -> u32 {
        // Not `==`: `memcmp` is slow on the dangling pointer of an empty list.
        let hash = hash_all(0, list);
        let is = |at: &u32| self.get(*at).iter().eq(list);
        if let Some(start) = self.starts.find(hash, is) {
            return *start;
        }
        let start = short(self.numbers.len());
        let mut starts = std::mem::take(&mut self.starts);
        self.numbers.push(short(list.len()));
        self.numbers.extend(list);
        starts.insert_unique(hash, start, |other| hash_all(0, self.get(*other)));
        self.starts = starts;
        start
    }

    #[inline]
    pub(crate) fn get(&self, start: u32) -> &[u32] {
        let first = start as usize + 1;
        &self.numbers[first..first + self.numbers[start as usize] as usize]
    }
}
