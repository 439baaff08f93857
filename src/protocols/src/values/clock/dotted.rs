//! Dotted version vectors, which track the concurrent versions of a key even when many clients
//! write through few replicas.
//!
//! A version vector with one entry per *replica* cannot tell apart two clients of the same replica:
//! the second client's write has the larger count, and wrongly appears to overwrite the first. So
//! each version has a [`Dot`], which identifies the write itself, separately from its causal past,
//! which is the set of writes that its client had read.

use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

use super::{Exhausted, Vector};
use quorate_machine::NodeId;

/// Identifies one write, by the replica that accepted it and that replica's sequence number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Dot {
    /// The replica that accepted the write.
    pub node: NodeId,
    /// The sequence number of the write at that replica, starting at 1.
    pub counter: u64,
}

impl fmt::Debug for Dot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}#{}", self.node, self.counter)
    }
}

/// A written value with its causal past.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Version<T> {
    /// The write that made this version.
    pub dot: Dot,
    /// Writes that the client had read, which this one overwrites.
    pub past: Vector,
    /// The value that was written.
    pub value: T,
}

impl<T: fmt::Debug> fmt::Debug for Version<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} by {:?} over {:?}", self.value, self.dot, self.past)
    }
}

impl<T> Version<T> {
    /// True if the writer of this version had read `other`, or a version that overwrote `other`.
    /// This takes a single comparison, however many replicas there are.
    pub fn overwrites(&self, other: &Self) -> bool {
        self.past.covers(other.dot)
    }
}

/// The concurrent versions of one key at one replica: none of them overwrites another. The set is
/// empty if the key has never been written.
///
/// Replicas must exchange the whole set. A [context](Self::context) has only one count per node,
/// and so claims knowledge of all of that node's writes up to the count.
///
/// ```
/// use quorate::protocols::values::clock::{Siblings, Vector};
/// use quorate::machine::NodeId;
///
/// let replica = NodeId(0);
/// let mut cart = Siblings::default();
/// // Two clients that have read nothing write through the same replica: both writes are kept.
/// cart.write(replica, &Vector::new(), "milk")?;
/// cart.write(replica, &Vector::new(), "eggs")?;
/// assert_eq!(cart.values().collect::<Vec<_>>(), [&"milk", &"eggs"]);
/// // A third has read both, and overwrites both.
/// let read = cart.context();
/// cart.write(replica, &read, "milk and eggs")?;
/// assert_eq!(cart.values().collect::<Vec<_>>(), [&"milk and eggs"]);
/// # Ok::<(), quorate::protocols::values::clock::Exhausted>(())
/// ```
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "Vec<Version<T>>")]
#[serde(bound(deserialize = "T: Deserialize<'de>"))]
pub struct Siblings<T>(Vec<Version<T>>);

impl<T> Default for Siblings<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T: fmt::Debug> fmt::Debug for Siblings<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

impl<T> Siblings<T> {
    /// The versions, sorted by their dots.
    pub fn versions(&self) -> &[Version<T>] {
        &self.0
    }

    /// The values of the versions, sorted by their dots.
    pub fn values(&self) -> impl ExactSizeIterator<Item = &T> {
        self.0.iter().map(|version| &version.value)
    }

    /// Returns the causal context of a read: a vector that covers every version and its past. The
    /// client passes this context to its next [`write`](Self::write).
    pub fn context(&self) -> Vector {
        let mut context = Vector::new();
        for version in &self.0 {
            context.merge(&version.past);
            context.raise(version.dot.node, version.dot.counter);
        }
        context
    }

    /// Accepts a write at replica `me` from a client that had read `context`. The write overwrites
    /// exactly what the client had read.
    ///
    /// # Errors
    ///
    /// Fails, and changes nothing, if the replica's write counter would overflow.
    pub fn write(&mut self, me: NodeId, context: &Vector, value: T) -> Result<Dot, Exhausted> {
        // The new dot must also exceed this replica's writes that the client has not read.
        let count = self.context().get(me).max(context.get(me));
        let counter = count.checked_add(1).ok_or(Exhausted)?;
        let dot = Dot { node: me, counter };
        self.0.retain(|version| !context.covers(version.dot));
        self.insert(Version {
            dot,
            past: context.clone(),
            value,
        });
        Ok(dot)
    }

    /// Inserts a version in dot order. If a version with the same dot exists, that one is kept.
    fn insert(&mut self, version: Version<T>) {
        let place = self.0.binary_search_by_key(&version.dot, |other| other.dot);
        if let Err(place) = place {
            self.0.insert(place, version);
        }
    }
}

impl<T: Clone> Siblings<T> {
    /// Merges the versions of another replica, and keeps those that no other version overwrites.
    pub fn merge(&mut self, other: &Self) {
        let overwritten =
            |version: &Version<T>, by: &Self| by.0.iter().any(|new| new.overwrites(version));
        let newer: Vec<Version<T>> = other
            .0
            .iter()
            .filter(|new| !overwritten(new, self))
            .cloned()
            .collect();
        self.0.retain(|old| !overwritten(old, other));
        for version in newer {
            self.insert(version);
        }
    }
}

/// The reason why a list of versions is not a valid set of [`Siblings`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSiblings {
    /// The dots of the versions do not strictly increase.
    #[error("siblings are not in the order of their dots")]
    Unsorted,
    /// A dot has the counter 0, which no write has.
    #[error("writes are counted from 1")]
    ZeroCounter,
    /// A version is in the causal past of one of the versions.
    #[error("a sibling overwrites another")]
    Overwritten,
}

/// Accepts only versions that are sorted by dot, and of which none overwrites another or itself.
impl<T> TryFrom<Vec<Version<T>>> for Siblings<T> {
    type Error = InvalidSiblings;

    fn try_from(versions: Vec<Version<T>>) -> Result<Self, Self::Error> {
        if !versions.is_sorted_by(|one, next| one.dot < next.dot) {
            return Err(InvalidSiblings::Unsorted);
        }
        if versions.iter().any(|version| version.dot.counter == 0) {
            return Err(InvalidSiblings::ZeroCounter);
        }
        let overwritten =
            |version: &Version<T>| versions.iter().any(|other| other.overwrites(version));
        if versions.iter().any(overwritten) {
            return Err(InvalidSiblings::Overwritten);
        }
        Ok(Self(versions))
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeSet;
    use alloc::vec;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn version(node: u64, counter: u64, past: &[(u64, u64)]) -> Version<u8> {
        let node = NodeId(node);
        Version {
            dot: Dot { node, counter },
            past: past
                .iter()
                .map(|(node, count)| (NodeId(*node), *count))
                .collect(),
            value: 7,
        }
    }

    fn decodes(versions: &[Version<u8>]) -> bool {
        let bytes = postcard::to_vec(versions).expect("versions can be written");
        postcard::from_bytes::<Siblings<u8>>(&bytes)
            .is_ok_and(|siblings| siblings.versions() == versions)
    }

    #[test]
    fn invalid_siblings_are_not_decoded() {
        assert!(decodes(&[]));
        assert!(decodes(&[version(0, 1, &[]), version(1, 1, &[])]));
        assert!(decodes(&[version(0, 2, &[(0, 1)]), version(0, 3, &[])]));
        // Out of order, repeated, and numbered 0.
        assert!(!decodes(&[version(1, 1, &[]), version(0, 1, &[])]));
        assert!(!decodes(&[version(0, 1, &[]), version(0, 1, &[])]));
        assert!(!decodes(&[version(0, 0, &[])]));
        // One overwrites the other, or itself.
        assert!(!decodes(&[version(0, 1, &[]), version(1, 1, &[(0, 1)])]));
        assert!(!decodes(&[version(0, 1, &[(0, 1)])]));
    }

    /// A step of three replicas of a key and their clients.
    #[derive(Clone, Debug)]
    enum Step {
        /// A client reads at a replica.
        Read(usize),
        /// The client of an earlier read, or one that has read nothing, writes at a replica.
        Write(usize, usize),
        /// The first replica merges the versions of the second.
        Merge(usize, usize),
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            (0..3_usize).prop_map(Step::Read),
            (0..3_usize, 0..8_usize).prop_map(|(at, read)| Step::Write(at, read)),
            (0..3_usize, 0..3_usize).prop_map(|(to, from)| Step::Merge(to, from)),
        ]
    }

    /// A replica, and the writes that have reached it.
    #[derive(Clone, Default)]
    struct Known {
        siblings: Siblings<usize>,
        writes: BTreeSet<usize>,
    }

    impl Known {
        /// The writes that none of the others overwrites. `pasts` has those that each overwrites.
        fn current(&self, pasts: &[BTreeSet<usize>]) -> BTreeSet<usize> {
            let overwritten =
                |write: &usize| self.writes.iter().any(|by| pasts[*by].contains(write));
            let current = self.writes.iter().filter(|write| !overwritten(write));
            current.copied().collect()
        }
    }

    /// Runs three replicas, and compares their siblings with the known writes at every step.
    fn run(steps: Vec<Step>) -> [Known; 3] {
        let mut replicas = <[Known; 3]>::default();
        let mut pasts: Vec<BTreeSet<usize>> = Vec::new();
        let mut reads = vec![(Vector::new(), BTreeSet::new())];
        for step in steps {
            let at = match step {
                Step::Read(at) => {
                    let Known { siblings, writes } = &replicas[at];
                    reads.push((siblings.context(), writes.clone()));
                    at
                }
                Step::Write(at, read) => {
                    let (context, read) = &reads[read % reads.len()];
                    let write = pasts.len();
                    pasts.push(read.clone());
                    let known = &mut replicas[at];
                    let me = NodeId(at as u64);
                    let dot = known.siblings.write(me, context, write);
                    assert_eq!(dot.expect("the count is small").node, me);
                    known.writes.extend(read);
                    known.writes.insert(write);
                    at
                }
                Step::Merge(to, from) => {
                    let other = replicas[from].clone();
                    replicas[to].siblings.merge(&other.siblings);
                    replicas[to].writes.extend(other.writes);
                    to
                }
            };
            let known = &replicas[at];
            let kept: BTreeSet<usize> = known.siblings.values().copied().collect();
            assert_eq!(kept.len(), known.siblings.versions().len());
            assert_eq!(kept, known.current(&pasts));
        }
        replicas
    }

    fn both(one: &Siblings<usize>, other: &Siblings<usize>) -> Siblings<usize> {
        let mut both = one.clone();
        both.merge(other);
        both
    }

    proptest! {
        #[test]
        fn siblings_are_the_writes_that_no_other_overwrites(steps in vec(step(), 0..40)) {
            let [one, other, third] = run(steps).map(|known| known.siblings);
            prop_assert_eq!(both(&one, &other), both(&other, &one));
            prop_assert_eq!(both(&one, &one), one.clone());
            prop_assert_eq!(
                both(&one, &both(&other, &third)),
                both(&both(&one, &other), &third)
            );
            let bytes = postcard::to_vec(&one).expect("siblings can be written");
            prop_assert_eq!(postcard::from_bytes(&bytes), Ok(one));
        }
    }
}
