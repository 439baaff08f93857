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
        let newer = other.0.iter().filter(|new| !overwritten(new, self));
        let newer: Vec<Version<T>> = newer.cloned().collect();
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
