//! The observed-remove set.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::Join;
use crate::clock::{Dot, Exhausted, Vector};
use quorate_machine::{Element, Map, NodeId};

/// An observed-remove (add-wins) set. Each add is identified by a unique [`Dot`]. A remove deletes
/// the adds that its replica has seen, so a concurrent add survives. The set needs no tombstones:
/// if a replica has seen an add and no longer holds it, then that add has been removed or
/// superseded.
///
/// ```
/// use quorate::protocols::values::crdt::{Join, OrSet};
/// use quorate::machine::NodeId;
///
/// let mut here = OrSet::default();
/// here.add(NodeId(0), "milk")?;
/// let mut there = here.clone();
/// there.remove(&"milk");
/// here.add(NodeId(0), "milk")?;
/// there.join(&here);
/// assert!(there.contains(&"milk"), "nobody removed the second milk");
/// # Ok::<(), quorate::protocols::values::clock::Exhausted>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound(
    serialize = "T: Element + Ord + Serialize",
    deserialize = "T: Element + Ord + Deserialize<'de>"
))]
pub struct OrSet<T: Element + Ord> {
    /// All adds that this replica has seen.
    seen: Vector,
    /// The dots of the adds that are still in effect, by element. Each list is sorted and not
    /// empty.
    adds: Map<T, Vec<Dot>>,
}

impl<T: Element + Ord> Default for OrSet<T> {
    fn default() -> Self {
        Self {
            seen: Vector::new(),
            adds: Map::new(),
        }
    }
}

impl<T: Element + Ord> OrSet<T> {
    /// Adds an element at replica `me`. The new add supersedes all known adds of that element.
    ///
    /// # Errors
    ///
    /// Fails, and changes nothing, if the count of `me` would overflow.
    pub fn add(&mut self, me: NodeId, element: T) -> Result<(), Exhausted> {
        let counter = self.seen.tick(me)?;
        let dot = Dot { node: me, counter };
        self.adds.insert(element, Vec::from([dot]));
        Ok(())
    }

    /// Removes an element, by deleting all its adds that this replica has seen.
    pub fn remove(&mut self, element: &T) {
        self.adds.remove(element);
    }

    /// True if the set has the element.
    pub fn contains(&self, element: &T) -> bool {
        self.adds.contains_key(element)
    }

    /// Elements in increasing order.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &T> {
        self.adds.keys()
    }
}

impl<T: Element + Ord> Join for OrSet<T> {
    fn join(&mut self, other: &Self) {
        let none = Vec::new();
        let elements = self.adds.keys().chain(other.adds.keys());
        let mut elements: Vec<T> = elements.cloned().collect();
        elements.sort_unstable();
        elements.dedup();
        let mut joined = Map::new();
        for element in elements {
            let ours = self.adds.get(&element).unwrap_or(&none);
            let theirs = other.adds.get(&element).unwrap_or(&none);
            // An add survives if both sides have it, or if one has it and the other has not seen
            // it.
            let stays =
                |dot: &&Dot, has: &[Dot], seen: &Vector| has.contains(dot) || !seen.covers(**dot);
            let kept = ours.iter().filter(|dot| stays(dot, theirs, &other.seen));
            let new = theirs.iter().filter(|dot| stays(dot, ours, &self.seen));
            let mut dots: Vec<Dot> = kept.chain(new).copied().collect();
            dots.sort_unstable();
            dots.dedup();
            if !dots.is_empty() {
                joined.insert(element, dots);
            }
        }
        self.adds = joined;
        self.seen.merge(&other.seen);
    }
}
