//! Comparison of two trees within one process. Protocols compare trees on different nodes by
//! exchanging messages instead.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use super::{KeyHasher, KeyedTree, Place, Shape};
use quorate_machine::Value;

/// The keys in which two trees differ, and the cost of finding them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Difference {
    /// Keys that only one tree has, or that have different digests, by position.
    pub keys: Vec<String>,
    /// Number of digests compared.
    pub compared: usize,
}

impl<D: Value> KeyedTree<D> {
    /// Compares this tree with another tree of the same shape, and finds every key in which they
    /// differ. Subtrees with equal digests are skipped, so the cost grows with the size of the
    /// difference.
    pub fn difference<H: KeyHasher<Digest = D>>(
        &self,
        hasher: &H,
        shape: Shape,
        other: &Self,
    ) -> Difference {
        let mut difference = Difference::default();
        let mut places = alloc::vec![Place::ROOT];
        while let Some(place) = places.pop() {
            difference.compared += 1;
            if self.digest(hasher, shape, place) == other.digest(hasher, shape, place) {
                continue;
            }
            // If only one tree has children here, the other has few keys here, and computes its
            // child digests on demand.
            if self.branches(shape, place) || other.branches(shape, place) {
                let children: Vec<Place> = place.children(shape).collect();
                places.extend(children.into_iter().rev());
                continue;
            }
            difference.keys.extend(self.differing(shape, other, place));
        }
        difference
    }

    fn differing(&self, shape: Shape, other: &Self, place: Place) -> Vec<String> {
        let ours: BTreeMap<&String, &D> = self.at(shape, place).collect();
        let theirs: BTreeMap<&String, &D> = other.at(shape, place).collect();
        let mut keys: Vec<&String> = ours.keys().chain(theirs.keys()).copied().collect();
        keys.retain(|key| ours.get(key) != theirs.get(key));
        keys.sort_unstable();
        keys.dedup();
        keys.into_iter().cloned().collect()
    }
}
