//! The difference of two trees in one process. Protocols find it by messages instead.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use super::{KeyHasher, KeyedTree, Place, Shape};
use quorate_machine::Value;

/// Difference of two trees, and its cost.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Difference {
    /// Keys that only one tree has, or that have different digests, by position.
    pub keys: Vec<String>,
    /// Number of digests compared.
    pub compared: usize,
}

impl<D: Value> KeyedTree<D> {
    /// Compares with another tree of the same shape. The result is complete, and the cost
    /// proportional to the difference: places with equal digests are skipped.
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
            // If only one of them branches, the other has few keys there or none.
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
