//! The random number generator of a run.

use std::ops::Range;
use std::time::Duration;

use quorate_machine::{NodeId, NodeSet};

/// A source of random choices. The same seed gives the same choices in every build.
#[derive(Clone, Debug)]
pub struct Rng(u64);

impl Rng {
    /// The generator of this seed.
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// The generator of a run. Generators from [`Rng::new`] make related choices for neighbouring
    /// seeds, so a hundred runs in a row could all lack some combination. The seed is mixed as in
    /// `SplitMix64`.
    pub fn of_run(seed: u64) -> Self {
        let mut state = seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
        state = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        state = (state ^ (state >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        Self(state ^ (state >> 31))
    }

    /// An independent generator, whose use does not change the later choices of this one.
    #[must_use]
    pub fn fork(&mut self) -> Self {
        // The next state alone would only repeat the sequence of this generator.
        Self(self.advance().rotate_left(32) ^ 0x9e37_79b9_7f4a_7c15)
    }

    /// One step of Knuth's linear congruential generator, whose high bits are the good ones.
    fn advance(&mut self) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005);
        self.0 = self.0.wrapping_add(1_442_695_040_888_963_407);
        self.0
    }

    /// A number below `end`, which must fit 32 bits, or 0 if `end` is 0.
    pub fn below(&mut self, end: u64) -> u64 {
        ((self.advance() >> 32) * end) >> 32
    }

    /// True once in `count` times.
    pub fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }

    /// An index into a list of `count` items, or 0 if it is empty.
    pub fn any_index(&mut self, count: usize) -> usize {
        usize::try_from(self.below(count as u64)).unwrap_or(0)
    }

    /// One of `items`, which must not be empty. Repeat an item to make it more likely.
    pub fn any_of<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.any_index(items.len())].clone()
    }

    /// One of `items`, if there is any.
    pub fn pick<T: Clone>(&mut self, items: &[T]) -> Option<T> {
        (!items.is_empty()).then(|| self.any_of(items))
    }

    /// One of `nodes`, if there is any.
    pub fn any_node(&mut self, nodes: NodeSet) -> Option<NodeId> {
        self.pick(&Vec::from_iter(nodes))
    }

    /// Each of `nodes` with a probability of one half.
    pub fn any_subset(&mut self, nodes: NodeSet) -> NodeSet {
        nodes.iter().filter(|_| self.one_in(2)).collect()
    }

    /// A duration in the range, or its start if it is empty.
    pub fn any_duration(&mut self, range: Range<Duration>) -> Duration {
        let share = u32::try_from(self.below(1024)).unwrap_or(0);
        range.start + range.end.saturating_sub(range.start) * share / 1024
    }
}
