//! The state of sets, queues and logs.

use std::cmp::Ordering;
use std::hash::{BuildHasher, Hash, Hasher};
use std::rc::Rc;

use foldhash::quality::FixedState;

/// A persistent sorted set whose shape depends only on its elements (Seidel & Aragon, *Randomized
/// search trees*, Algorithmica 16, 1996).
///
/// The search for a linearization hashes and compares every state, so both must be cheap. The hash
/// is cached, and a comparison skips the subtrees that two states share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Treap<T: Eq>(Option<Rc<TreapNode<T>>>);

#[derive(Debug, PartialEq, Eq)]
struct TreapNode<T: Eq> {
    /// The sum of the priorities in this subtree, which serves as its cached hash.
    sum: u64,
    element: T,
    left: Treap<T>,
    right: Treap<T>,
}

fn priority(element: &impl Hash) -> u64 {
    FixedState::default().hash_one(element)
}

impl<T: Clone + Ord + Hash> Treap<T> {
    pub(super) const EMPTY: Self = Self(None);
    /// The bytes that a change allocates, in a set of a few thousand elements.
    pub(super) const CHANGE_BYTES: usize = 16 * (32 + size_of::<TreapNode<T>>());

    fn sum(&self) -> u64 {
        self.0.as_ref().map_or(0, |node| node.sum)
    }

    fn node(left: Self, element: &T, right: Self) -> Self {
        let sum = priority(element)
            .wrapping_add(left.sum())
            .wrapping_add(right.sum());
        Self(Some(Rc::new(TreapNode {
            sum,
            element: element.clone(),
            left,
            right,
        })))
    }

    /// The elements below the pivot, and those above.
    fn split(&self, pivot: &T) -> (Self, Self) {
        let Some(TreapNode {
            element,
            left,
            right,
            ..
        }) = self.0.as_deref()
        else {
            return (Self::EMPTY, Self::EMPTY);
        };
        match pivot.cmp(element) {
            Ordering::Equal => (left.clone(), right.clone()),
            Ordering::Less => {
                let (below, above) = left.split(pivot);
                (below, Self::node(above, element, right.clone()))
            }
            Ordering::Greater => {
                let (below, above) = right.split(pivot);
                (Self::node(left.clone(), element, below), above)
            }
        }
    }

    fn join(&self, above: &Self) -> Self {
        match (&self.0, &above.0) {
            (None, _) => above.clone(),
            (_, None) => self.clone(),
            (Some(low), Some(high)) if priority(&low.element) >= priority(&high.element) => {
                Self::node(low.left.clone(), &low.element, low.right.join(above))
            }
            (_, Some(high)) => Self::node(self.join(&high.left), &high.element, high.right.clone()),
        }
    }

    /// The set with one more element, which must be larger than all present ones.
    pub(super) fn with_last(&self, element: &T) -> Self {
        self.join(&Self::node(Self::EMPTY, element, Self::EMPTY))
    }

    pub(super) fn with(&self, element: &T) -> Self {
        let (below, above) = self.split(element);
        below.with_last(element).join(&above)
    }

    pub(super) fn without(&self, element: &T) -> Self {
        let (below, above) = self.split(element);
        below.join(&above)
    }

    /// The elements, from the largest to the smallest.
    pub(super) fn descending(&self) -> impl Iterator<Item = &T> {
        let mut above = Vec::with_capacity(16);
        let mut next = self;
        std::iter::from_fn(move || {
            while let Some(node) = &next.0 {
                above.push(node);
                next = &node.right;
            }
            let node = above.pop()?;
            next = &node.left;
            Some(&node.element)
        })
    }

    pub(super) fn first(&self) -> Option<&T> {
        let node = self.0.as_ref()?;
        node.left.first().or(Some(&node.element))
    }

    /// The largest element that is not above the bound.
    pub(super) fn last_up_to(&self, bound: &T) -> Option<&T> {
        let node = self.0.as_ref()?;
        if node.element <= *bound {
            node.right.last_up_to(bound).or(Some(&node.element))
        } else {
            node.left.last_up_to(bound)
        }
    }

    pub(super) fn last(&self) -> Option<&T> {
        let node = self.0.as_ref()?;
        node.right.last().or(Some(&node.element))
    }
}

impl<T: Clone + Ord + Hash> Hash for Treap<T> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        hasher.write_u64(self.sum());
    }
}
