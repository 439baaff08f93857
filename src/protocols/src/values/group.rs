//! Groups that may be too large for a [`NodeSet`], with broadcast trees and an order of visiting
//! peers that each member computes locally.
//!
//! - **Source.** El-Ansary, Alima, Brand, Haridi, *Efficient Broadcast in Structured P2P Networks*,
//!   IPTPS 2003.

use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::iter::successors;

use quorate_machine::{NodeId, NodeSet};

/// The maximum number of members in a group. Member ids must be below this number.
pub const MEMBERS_MAX: u64 = 1_000;

/// The members of a group, arranged on a circle in the order of their ids. Clones share their
/// memory.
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

/// Prints the ids in the same form as a [`NodeSet`] does.
impl fmt::Display for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.ids()).finish()
    }
}

impl Group {
    /// Creates the group of the nodes 0 to `count - 1`. `count` is capped at [`MEMBERS_MAX`].
    pub fn first(count: usize) -> Self {
        Self((0..MEMBERS_MAX).take(count).map(NodeId).collect())
    }

    /// The members by increasing id.
    pub fn ids(&self) -> &[NodeId] {
        &self.0
    }

    /// The index of `node` in [`Self::ids`], or `None` if the node is not a member.
    pub fn rank(&self, node: NodeId) -> Option<usize> {
        self.0.binary_search(&node).ok()
    }

    /// True if the node is a member.
    pub fn contains(&self, node: NodeId) -> bool {
        self.rank(node).is_some()
    }

    /// True if some member's id is too large for a [`NodeSet`] (64 or more). In such a group, each
    /// member keeps track of only some of the others.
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
            .filter(|node| !others.contains(*node))
            .collect()
    }

    /// The number of steps forwards along the circle from one member to another.
    fn distance(&self, from: NodeId, to: NodeId) -> Option<usize> {
        Some((self.rank(to)? + self.0.len() - self.rank(from)?) % self.0.len())
    }

    /// The member that is `distance` steps after `from` on the circle.
    fn ahead(&self, from: NodeId, distance: usize) -> Option<NodeId> {
        Some(self.0[(self.rank(from)? + distance) % self.0.len()])
    }

    /// Returns the children of `node` in the broadcast tree that is rooted at `root`.
    ///
    /// Write a member's distance from the root along the circle in base `radix` (a radix below 2
    /// counts as 2). The path from the root to that member has one hop for each nonzero digit, most
    /// significant digit first.
    ///
    /// So a tree of N members has a depth of at most d = ⌈log N / log radix⌉, and in all N trees
    /// together a member has at most (radix − 1) · d different children.
    pub fn children(&self, radix: u8, root: NodeId, node: NodeId) -> Vec<NodeId> {
        let radix = usize::from(radix.max(2));
        let count = self.0.len();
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

    /// Returns the peer that `me` should contact after `last`, or its first peer if `last` is
    /// `None`. Returns `None` if `me` has no peers.
    ///
    /// The sequence visits every other member once before it repeats. Its stride is about 38% of
    /// the circle (the golden section), so that successive peers are far apart.
    pub fn next_peer(&self, me: NodeId, last: Option<NodeId>) -> Option<NodeId> {
        let others = self.0.len().checked_sub(1).filter(|others| *others > 0)?;
        // A stride that is coprime to the number of peers reaches every peer.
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

/// Hashes a node id and a number with the finalizer of `SplitMix64`. For a fixed node, different
/// numbers have different hashes.
pub fn hash(node: NodeId, number: u64) -> u64 {
    let mut bits = number.wrapping_add(node.0.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;

    #[test]
    fn trees_span_all_with_small_views_and_tours_visit_all() {
        for count in (1..40).chain([216, 217, 1_000]) {
            let group = Group::first(count);
            let me = NodeId(count as u64 / 3);
            let depth = (0..5).find(|depth| count <= 6_usize.pow(*depth)).unwrap();
            let mut level = vec![me];
            let mut all = vec![me];
            for _ in 0..depth {
                for parent in core::mem::take(&mut level) {
                    let children = group.children(6, me, parent);
                    assert!(
                        children
                            .iter()
                            .all(|child| group.parent(6, me, *child) == Some(parent))
                    );
                    level.extend(children);
                }
                all.extend(&level);
            }
            all.sort_unstable();
            assert_eq!(all, group.ids());
            let view: BTreeSet<_> = all
                .iter()
                .flat_map(|root| group.children(6, *root, me))
                .collect();
            assert!(view.len() <= 19.min(5 * depth as usize));
            let tour = successors(group.next_peer(me, None), |peer| {
                group.next_peer(me, Some(*peer))
            });
            assert_eq!(
                tour.take(count - 1)
                    .chain([me])
                    .collect::<BTreeSet<_>>()
                    .len(),
                count
            );
        }
    }

    /// The operator's commands find the members that have not answered in this way.
    #[test]
    fn a_group_without_some_members_has_exactly_the_rest() {
        let group = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<Group>();
        let rest = group(&[0, 1, 70, 999]).without(&group(&[1, 2, 999]));
        assert_eq!(rest, group(&[0, 70]));
    }
}
