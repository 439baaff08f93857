//! The successors of some states: first as differences from them. Only those that are wanted are built.

use super::memo::scale;
use super::moves::Moves;
use super::numbers::{Fingerprint, StateVector, bits, low};
use super::space::Space;
use super::state_vectors::StateVectors;

const RECENT: usize = 1 << 14;

/// The notes on the state that is being expanded.
#[derive(Default)]
pub(super) struct Source {
    /// Its index among those that are being expanded.
    pub(super) index: u32,
    /// The fingerprint of its nodes and messages.
    pub(super) fingerprint: Fingerprint,
    /// For each node the fingerprint of its view, and the bounds of its moves.
    pub(super) views: Vec<u64>,
    pub(super) moves: Vec<[u32; 2]>,
    /// For each message the place that alone keeps it from being obsolete, or one that no node has.
    pub(super) keepers: Vec<u8>,
}

/// The difference of a successor from its state.
#[derive(Clone, Copy)]
pub(super) struct Difference {
    pub(super) fingerprint: Fingerprint,
    /// The index of the state among those that are being expanded, and that of the move in [`Moves::list`].
    pub(super) source: u32,
    pub(super) made: u32,
    pub(super) environment: u32,
    /// The end in [`Successors::added`] of the messages that it adds.
    pub(super) end: u32,
}

/// The successors of some states of one space, as long as its reductions stay the same.
#[derive(Default)]
pub(super) struct Successors {
    pub(super) vectors: StateVectors,
    /// The step to each vector of the last expansion; [`NONE`](super::numbers::NONE) for a cut or its healing.
    pub(super) steps: Vec<u32>,
    /// Recent fingerprints: the lower half of each, at a place by the upper half.
    recent: Option<Box<[u64; RECENT]>>,
    pub(super) differences: Vec<Difference>,
    pub(super) added: Vec<u32>,
    pub(super) notes: (Source, Moves),
}

impl Successors {
    /// Leaves out successors that were seen a moment ago: steps that commute lead to half of them twice.
    pub(super) fn without_recent() -> Self {
        Self {
            recent: vec![0; RECENT].try_into().ok(),
            ..Self::default()
        }
    }

    /// Counts the differences from these states for the coverage, and turns them into vectors.
    #[inline(never)]
    pub(super) fn build(&mut self, space: &mut Space<'_>, moves: &Moves, sources: &[&StateVector]) {
        for Difference { made, .. } in &self.differences {
            space.stepped[moves.list[*made as usize].step as usize].fired += 1;
        }
        let (ranks, head) = (&space.interner.ranks[..], space.node_count + 1);
        for (first, some) in (0..).step_by(64).zip(self.differences.chunks(64)) {
            // Without a branch on what is read, so that cache misses overlap.
            let mut fresh = u64::MAX >> (64 - some.len());
            if let Some(recent) = &mut self.recent {
                for (at, Difference { fingerprint, .. }) in some.iter().enumerate() {
                    let slot = &mut recent[scale(low(fingerprint >> 64), RECENT)];
                    fresh ^=
                        u64::from(std::mem::replace(slot, low(*fingerprint)) == low(*fingerprint))
                            << at;
                }
            }
            for at in bits(fresh) {
                let (difference, before) =
                    (some[at], self.differences.get((first + at).wrapping_sub(1)));
                let (made, source) = (
                    &moves.list[difference.made as usize],
                    sources[difference.source as usize],
                );
                let start = self.vectors.push(source, difference.fingerprint);
                self.steps.push(made.step);
                let numbers = &mut self.vectors.numbers;
                numbers[start + usize::from(made.place)] = made.after;
                numbers[start + head - 1] = difference.environment;
                remove(numbers, start + head, moves.dropped(made));
                for envelope in
                    &self.added[before.map_or(0, |it| it.end as usize)..difference.end as usize]
                {
                    insert(numbers, start + head, *envelope, ranks);
                }
            }
        }
        self.differences.clear();
        self.added.clear();
    }
}

/// Removes some of the messages from `start` on.
#[inline]
fn remove(numbers: &mut Vec<u32>, start: usize, dropped: &[u32]) {
    for envelope in dropped {
        let at = numbers[start..].iter().position(|it| it == envelope);
        numbers.remove(start + at.expect("the message is there"));
    }
}

/// Adds a message to those from `start` on, in the order of their ranks.
#[inline]
fn insert(numbers: &mut Vec<u32>, start: usize, envelope: u32, ranks: &[u32]) {
    numbers.push(envelope);
    let (sorted, rank) = (&mut numbers[start..], ranks[envelope as usize]);
    let mut at = sorted.len() - 1;
    while 0 < at && rank < ranks[sorted[at - 1] as usize] {
        sorted[at] = sorted[at - 1];
        at -= 1;
    }
    sorted[at] = envelope;
}
