//! # Conflict-free replicated data types
//!
//! State-based CRDTs. Each replica updates its own copy and merges the copies of others, in any
//! order and any number of times. Replicas that have seen the same updates are equal. The states of
//! each type form a *join-semilattice*: every update moves the state upwards in the order, and a
//! merge computes the least upper bound. So merges lose nothing, and are commutative, associative
//! and idempotent.
//!
//! | type | meaning |
//! |---|---|
//! | [`GCounter`] | a counter that grows |
//! | [`PnCounter`] | a counter that grows and shrinks |
//! | [`OrSet`] | a set; a remove deletes exactly the adds that its replica has seen |
//! | [`LwwRegister`] | a register; the last write wins |
//! | [`MvRegister`] | a register that keeps all concurrent writes |
//!
//! - **Source.** Shapiro, Preguiça, Baquero, Zawirski, *A Comprehensive Study of Convergent and
//!   Commutative Replicated Data Types*, INRIA RR-7506, 2011: specifications 6, 7, 9, 10, 15;
//!   Bieniusa et al., *An Optimized Conflict-Free Replicated Set*, INRIA RR-8083, 2012, for the
//!   set.
//! - **Assumes.** A replica never loses its own updates, and replica ids are unique. A merge takes
//!   a whole state, never a part.
//! - **Leaves out.** Delta states; removing the entries of former replicas.

use core::fmt::Debug;

use serde::{Deserialize, Serialize};

use crate::clock::{Exhausted, Siblings, Stamp, Vector};
use quorate_machine::NodeId;

mod set;

pub use set::OrSet;

/// A value with a join: commutative, associative and idempotent.
pub trait Join {
    /// Replaces `self` by the least upper bound of `self` and `other`.
    fn join(&mut self, other: &Self);
}

impl Join for Vector {
    fn join(&mut self, other: &Self) {
        self.merge(other);
    }
}

/// A grow-only counter, which stores the number of increments made at each replica.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct GCounter(Vector);

impl GCounter {
    /// Adds one at replica `me`.
    ///
    /// # Errors
    ///
    /// Fails, and changes nothing, if the count of `me` would overflow.
    pub fn add(&mut self, me: NodeId) -> Result<(), Exhausted> {
        self.add_many(me, 1)
    }

    /// Adds `times` at replica `me`.
    ///
    /// # Errors
    ///
    /// Fails, and changes nothing, if the count of `me` would overflow.
    pub fn add_many(&mut self, me: NodeId, times: u64) -> Result<(), Exhausted> {
        let count = self.0.get(me).checked_add(times).ok_or(Exhausted)?;
        self.0.merge(&Vector::from_iter([(me, count)]));
        Ok(())
    }

    /// The counter's value: the sum of the increments at all replicas.
    pub fn value(&self) -> u128 {
        self.0.iter().map(|(_, count)| u128::from(count)).sum()
    }
}

impl Join for GCounter {
    fn join(&mut self, other: &Self) {
        // Take the maximum for each replica. A sum would count shared increments twice.
        self.0.merge(&other.0);
    }
}

/// A counter that can grow and shrink. It consists of two grow-only counters, one of increments and
/// one of decrements.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PnCounter {
    /// The increments. Add to this counter to raise the value.
    pub added: GCounter,
    /// The decrements. Add to this counter to lower the value.
    pub taken: GCounter,
}

impl PnCounter {
    /// Increments minus decrements. Does not overflow with fewer than 2^63 replicas.
    pub fn value(&self) -> i128 {
        let signed = |count: u128| i128::try_from(count).unwrap_or(i128::MAX);
        signed(self.added.value()) - signed(self.taken.value())
    }
}

impl Join for PnCounter {
    fn join(&mut self, other: &Self) {
        self.added.join(&other.added);
        self.taken.join(&other.taken);
    }
}

/// A last-writer-wins register. Writes are ordered by Lamport timestamps, so a write never loses to
/// one that happened before it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LwwRegister<T> {
    /// The stamp and value of the winning write, or `None` if there has been no write.
    pub latest: Option<(Stamp, T)>,
}

impl<T> Default for LwwRegister<T> {
    fn default() -> Self {
        Self { latest: None }
    }
}

impl<T> LwwRegister<T> {
    /// Writes at replica `me`, with a stamp later than the present one.
    ///
    /// # Errors
    ///
    /// Fails, and changes nothing, if the stamp's time would overflow.
    pub fn write(&mut self, me: NodeId, value: T) -> Result<(), Exhausted> {
        let before = self.latest.as_ref().map_or(0, |(stamp, _)| stamp.time);
        let time = before.checked_add(1).ok_or(Exhausted)?;
        self.latest = Some((Stamp { time, node: me }, value));
        Ok(())
    }

    /// The value, if one was written.
    pub fn value(&self) -> Option<&T> {
        self.latest.as_ref().map(|(_, value)| value)
    }
}

impl<T: Clone> Join for LwwRegister<T> {
    fn join(&mut self, other: &Self) {
        let stamp = |register: &Self| register.latest.as_ref().map(|(stamp, _)| *stamp);
        if stamp(self) < stamp(other) {
            self.latest.clone_from(&other.latest);
        }
    }
}

/// A multi-value register, which keeps every write that no other write has overwritten.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound(deserialize = "T: Deserialize<'de>"))]
pub struct MvRegister<T>(Siblings<T>);

impl<T> Default for MvRegister<T> {
    fn default() -> Self {
        Self(Siblings::default())
    }
}

impl<T> MvRegister<T> {
    /// Writes at replica `me`, and overwrites all present values.
    ///
    /// # Errors
    ///
    /// Fails, and changes nothing, if the count of `me` would overflow.
    pub fn write(&mut self, me: NodeId, value: T) -> Result<(), Exhausted> {
        let context = self.0.context();
        self.0.write(me, &context, value).map(|_| ())
    }

    /// Values that no write has overwritten.
    pub fn values(&self) -> impl ExactSizeIterator<Item = &T> {
        self.0.values()
    }
}

impl<T: Clone> Join for MvRegister<T> {
    fn join(&mut self, other: &Self) {
        self.0.merge(&other.0);
    }
}
