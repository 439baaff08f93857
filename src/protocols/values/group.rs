//! Groups too large for a [`NodeSet`], and the trees and tours over them that each member computes alone.
//!
//! - **Source.** El-Ansary, Alima, Brand, Haridi, *Efficient Broadcast in Structured P2P Networks*, IPTPS 2003.

use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::iter::successors;

use quorate_machine::{NodeId, NodeSet};

/// Limit on the members of a group. Their ids are below it.
pub const MEMBERS_MAX: u64 = 1_000;

/// The members of a group, on a circle in the order of their ids. Clones share their memory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Group(Arc<[NodeId]>);

impl From<NodeSet> for Group {
    fn from(nodes: NodeSet) -> Self {
        Self(nodes.iter().collect())
    }
}

impl FromIterator<NodeId> for Group {
    fn from_iter<I: IntoIterator<Item = NodeId>>(nodes: I) -> Self {
        Self(BTreeSet::from_iter(nodes).into_iter().collect())
    }
}

/// As a [`NodeSet`].
impl fmt::Display for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.ids()).finish()
    }
}

impl Group {
    /// The nodes 0 to `count - 1`, at most [`MEMBERS_MAX`].
    pub fn first(count: usize) -> Self {
        Self((0..MEMBERS_MAX).take(count).map(NodeId).collect())
    }

    /// The members by increasing id.
    pub fn ids(&self) -> &[NodeId] {
        &self.0
    }

    /// The position of a member in [`Self::ids`].
    pub fn rank(&self, node: NodeId) -> Option<usize> {
        self.0.binary_search(&node).ok()
    }

    /// True if the node is a member.
    pub fn contains(&self, node: NodeId) -> bool {
        self.rank(node).is_some()
    }

    /// True if a member has an id that no [`NodeSet`] holds. Members of such groups have partial views.
    pub fn is_large(&self) -> bool {
        self.0
            .last()
            .is_some_and(|last| NodeSet::from(*last).is_empty())
    }

    /// The members that are not in `others`.
    #[must_use]
    pub fn without(&self, others: &Self) -> Self {
        self.0
            .iter()
            .copied()
            .filter(|it| !others.contains(*it))
            .collect()
    }

    fn distance(&self, from: NodeId, to: NodeId) -> Option<usize> {
        Some((self.rank(to)? + self.0.len() - self.rank(from)?) % self.0.len())
    }

    fn ahead(&self, from: NodeId, distance: usize) -> Option<NodeId> {
        Some(self.0[(self.rank(from)? + distance) % self.0.len()])
    }

    /// The children of `node` in the spanning tree of `root`. Each hop covers one digit of the distance from
    /// the root, in base `radix` (at least 2), the highest first.
    ///
    /// So a tree of N members has a depth of at most d = ⌈log N / log radix⌉, and in all N trees together a
    /// member has at most (radix − 1) · d different children.
    pub fn children(&self, radix: u8, root: NodeId, node: NodeId) -> Vec<NodeId> {
        let (radix, count) = (usize::from(radix.max(2)), self.0.len());
        let Some(at) = self.distance(root, node) else {
            return Vec::new();
        };
        successors(Some(1), |unit| Some(unit * radix))
            .take_while(|unit| *unit < count && at % (unit * radix) == 0)
            .flat_map(|unit| (1..radix).map(move |digit| at + digit * unit))
            .filter(|child| *child < count)
            .filter_map(|child| self.ahead(root, child))
            .collect()
    }

    /// The member that has `node` among its [children](Self::children).
    pub fn parent(&self, radix: u8, root: NodeId, node: NodeId) -> Option<NodeId> {
        let radix = usize::from(radix.max(2));
        let at = self.distance(root, node).filter(|at| *at > 0)?;
        let unit =
            successors(Some(radix), |unit| Some(unit * radix)).find(|unit| at % unit != 0)?;
        self.ahead(root, at - at % unit)
    }

    /// The peer after `last` on the tour of `me`, which visits all others before it repeats. Its stride is
    /// near the golden section of the circle, so that successive peers are far apart.
    pub fn next_peer(&self, me: NodeId, last: Option<NodeId>) -> Option<NodeId> {
        let others = self.0.len().checked_sub(1).filter(|others| *others > 0)?;
        let is_coprime = |stride: &usize| {
            let euclid = successors(Some((others, *stride)), |(a, b)| {
                Some((*b, a.checked_rem(*b)?))
            });
            euclid.last() == Some((1, 0))
        };
        let at = match last {
            Some(last) => {
                self.distance(me, last)? + others - 1
                    + (others * 38 / 100..others).find(is_coprime)?
            }
            None => usize::try_from(hash(me, 0) >> 48).ok()?,
        };
        self.ahead(me, 1 + at % others)
    }
}

/// Hashes a node and a number with the finalizer of `SplitMix64`. For each node it is a bijection.
pub(crate) fn hash(node: NodeId, number: u64) -> u64 {
    let mut bits = number.wrapping_add(node.0.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}
