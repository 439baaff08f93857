//! The successors of a batch of states.
//!
//! At first each successor is only a difference from its source state, and a *key* by which it is
//! looked up among the visited states. Most successors have been visited before, so the full vector
//! is built only on demand.
//!
//! The *environment* is the part of a state outside the nodes and the messages: the clients, the
//! history variables and the fault budget. A *move* is one step of one node, or one change of the
//! network.
//!
//! # Submodules
//!
//! This file holds the batch. To see how it is filled, begin with [`expansion`].
//!
//! - [`moves`] lists the steps that one node can take.
//! - [`expansion`] applies those steps to a state, and [`queues`] does so on a network with queues.
//! - [`fusion`] defers invisible steps, in a model that asks for it.

mod expansion;
mod fusion;
mod moves;
mod queues;

use smallvec::SmallVec;

use crate::engine::space::Space;
use crate::engine::space::orbits::{Images, Orbits};
use crate::engine::storage::ids_and_hashes::{
    ENVELOPE, ENVIRONMENT, Fingerprint, NODE, NONE, StateVector, low, short,
};
use crate::engine::storage::memo::scale;
use crate::engine::storage::state_vectors::StateVectors;
use crate::engine::successors::moves::{Moves, Source};

/// The number of slots in the cache of recent fingerprints.
const RECENT: usize = 1 << 14;

/// The difference between a successor and its source state.
#[derive(Clone, Copy, Default)]
pub(crate) struct Difference {
    /// The fingerprint of the successor. Until `environment` is known, the fingerprint includes the
    /// environment of the source state instead.
    pub(crate) fingerprint: Fingerprint,
    /// The index of the source state in the batch.
    pub(crate) source: u16,
    /// The index in [`Moves::list`] of the move that leads to the successor.
    pub(crate) made: u32,
    /// The environment of the successor, or [`NONE`] until it has been computed.
    pub(crate) environment: u32,
    /// The offset in [`Successors::added`] of the `added_len` messages that the move adds.
    pub(crate) added: u32,
    pub(crate) added_len: u16,
}

/// A reusable buffer for the successors of a batch of states. The buffer caches moves between
/// batches, so it must be used with only one `Space`, and replaced if that space's reductions
/// change.
#[derive(Default)]
pub(crate) struct Successors {
    /// Reused buffers. Only the first `len` differences and `added_len` messages are valid.
    pub(crate) differences: Vec<Difference>,
    pub(crate) len: usize,
    pub(crate) added: Vec<u32>,
    pub(crate) added_len: usize,
    pub(crate) source: Source,
    pub(crate) moves: Moves,
    /// A direct-mapped cache of recent fingerprints. The upper half of a fingerprint selects the
    /// slot, which stores the lower half.
    recent: Option<Box<[u64; RECENT]>>,
    /// The indices of the differences whose fingerprints were not found in `recent`.
    fresh: Vec<u32>,
    /// The key of each successor in `fresh`: its fingerprint, or with symmetry the key of its
    /// [orbit](Orbits), which all its permutations share.
    pub(crate) keys: Vec<Fingerprint>,
    /// True if steps whose only effect is to send messages are taken together, ahead of all other
    /// steps: see [`Self::saturate`].
    pub(crate) saturates: bool,
    /// The states that `saturate` has produced.
    pub(crate) grown: StateVectors,
    /// For each state in `grown`, the index of its source state in the batch.
    pub(crate) grew: Vec<u16>,
}

impl Successors {
    /// Creates a buffer that skips recently seen successors. Commuting steps lead to most
    /// successors twice in quick succession.
    pub(crate) fn without_recent() -> Self {
        Self {
            recent: vec![0; RECENT].try_into().ok(),
            ..Self::default()
        }
    }

    /// Clears the successors of the previous batch. `distinct_nodes` is the number of known node
    /// states, which sets the size of the cache of moves.
    pub(crate) fn begin(&mut self, distinct_nodes: usize) {
        self.moves.make_room(distinct_nodes);
        self.len = 0;
        self.added_len = 0;
        self.grown.clear();
        self.grew.clear();
    }

    /// Looks for steps from `vector` whose only effect is to send messages. If there are any, takes
    /// them together, adds the resulting state to `grown`, and returns true. That state has more
    /// messages than `vector` and can do all that `vector` can, so the successors of `vector` (the
    /// differences from `start` on) are discarded.
    ///
    /// Steps that send a new message to a Byzantine node are skipped. On a network with queues,
    /// only the first of the remaining steps is taken.
    pub(crate) fn saturate(
        &mut self,
        space: &Space<'_>,
        start: usize,
        vector: &StateVector,
    ) -> bool {
        let mut more = SmallVec::<u32, 16>::new();
        for difference in &self.differences[start..self.len] {
            if self.moves.list[difference.made as usize].changes {
                continue;
            }
            let added = self.added(difference);
            // A message to a Byzantine node changes what that node can forge, so a state with the
            // message does not subsume a state without it.
            if added
                .iter()
                .any(|envelope| space.is_to_byzantine(*envelope))
            {
                continue;
            }
            for envelope in added {
                if !more.contains(envelope) {
                    more.push(*envelope);
                }
            }
            // The positions of a second step's messages would depend on those of the first.
            if space.rules.network.has_queues() {
                break;
            }
        }
        if more.is_empty() {
            return false;
        }
        // A grown state is never looked up in the table of visited fingerprints, so it needs no
        // fingerprint.
        self.grown.push(vector, 0);
        self.grown.numbers.extend(more);
        self.grew.push(self.source.index);
        self.len = start;
        true
    }

    /// Makes room for `more` additional differences.
    #[inline]
    pub(crate) fn reserve(&mut self, more: usize) {
        if self.differences.len() < self.len + more {
            self.differences
                .resize(self.len + more, Difference::default());
        }
        let added = self.added_len + more * self.moves.sent_max;
        if self.added.len() < added {
            self.added.resize(short(added) as usize, 0);
        }
    }

    /// Ends the batch of `sources`: fills in the environments that are still unknown, and computes
    /// the successors' keys. Returns the number of transitions.
    pub(crate) fn end(&mut self, space: &mut Space<'_>, sources: &[&StateVector]) -> usize {
        // This comes first, because `find_fresh` needs the final fingerprints.
        self.add_environments(space, sources);
        self.find_fresh();
        self.keys.clear();
        if let Some(orbits) = &space.orbits {
            self.find_orbits(orbits, space.node_count, sources);
        } else {
            let fresh = self.fresh.iter();
            self.keys
                .extend(fresh.map(|at| self.differences[*at as usize].fingerprint));
        }
        self.len
    }

    #[inline(never)]
    fn add_environments(&mut self, space: &mut Space<'_>, sources: &[&StateVector]) {
        for difference in &mut self.differences[..self.len] {
            if difference.environment == NONE {
                let before = sources[usize::from(difference.source)][space.node_count];
                let after =
                    space.environment_after(before, &self.moves.list[difference.made as usize]);
                difference.environment = after;
                difference.fingerprint = difference
                    .fingerprint
                    .wrapping_add(space.environments.fingerprint(after))
                    .wrapping_sub(space.environments.fingerprint(before));
            }
        }
    }

    fn added(&self, difference: &Difference) -> &[u32] {
        &self.added[difference.added as usize..][..usize::from(difference.added_len)]
    }

    /// Fills `fresh` with the differences that are not in `recent`, and adds those to `recent`. The
    /// loop does not branch on the slots that it reads, so that their cache misses overlap.
    #[inline(never)]
    fn find_fresh(&mut self) {
        self.fresh.clear();
        self.fresh.extend((0..).take(self.len));
        let Some(recent) = self.recent.as_deref_mut() else {
            return;
        };
        let fresh = &mut self.fresh[..];
        let mut count = 0;
        for (at, Difference { fingerprint, .. }) in (0..).zip(&self.differences[..self.len]) {
            let slot = scale(low(fingerprint >> 64), RECENT);
            let own = low(*fingerprint);
            fresh[count] = at;
            count += usize::from(std::mem::replace(&mut recent[slot], own) != own);
        }
        self.fresh.truncate(count);
    }

    /// Computes the key of each successor in `fresh` under symmetry. The fingerprints of all
    /// permutations of the source state are computed once, and then adjusted for the parts that
    /// each successor changes. `count` is the number of nodes.
    #[inline(never)]
    fn find_orbits(&mut self, orbits: &Orbits, count: usize, sources: &[&StateVector]) {
        // A batch has fewer than 2^16 states, so no source has this index.
        let mut last = u16::MAX;
        let mut before = Images::default();
        let [nodes, envelopes, environments] =
            [NODE, ENVELOPE, ENVIRONMENT].map(|kind| orbits.of_parts(kind));
        for at in &self.fresh {
            let difference @ &Difference {
                source,
                made,
                environment,
                ..
            } = &self.differences[*at as usize];
            let vector = sources[usize::from(source)];
            if last != source {
                last = source;
                before = orbits.images(&vector[..count], &vector[count + 1..]);
            }
            let made = &self.moves.list[made as usize];
            let mut images = before;
            images += &environments[environment as usize];
            images += &nodes[made.after as usize];
            images -= &nodes[vector[usize::from(made.place)] as usize];
            for envelope in self.moves.dropped(made) {
                images -= &envelopes[*envelope as usize];
            }
            for envelope in self.added(difference) {
                images += &envelopes[*envelope as usize];
            }
            self.keys.push(images.key());
        }
    }

    /// The step that leads to the successor with the key `keys[at]`, or [`NONE`] if the transition
    /// is a change of the network.
    pub(crate) fn step(&self, at: usize) -> u32 {
        self.moves.list[self.differences[self.fresh[at] as usize].made as usize].step
    }

    /// Appends the full vector of the successor with the key `keys[at]` to `numbers`. `count` is
    /// the number of nodes.
    #[inline]
    pub(crate) fn build(
        &self,
        at: usize,
        count: usize,
        sources: &[&StateVector],
        numbers: &mut Vec<u32>,
    ) {
        let start = numbers.len();
        let difference @ &Difference {
            source,
            made,
            environment,
            ..
        } = &self.differences[self.fresh[at] as usize];
        let made = &self.moves.list[made as usize];
        numbers.extend(sources[source as usize]);
        numbers[start + usize::from(made.place)] = made.after;
        numbers[start + count] = environment;
        for envelope in self.moves.dropped(made) {
            let at = numbers[start + count + 1..]
                .iter()
                .position(|number| number == envelope);
            numbers.swap_remove(start + count + 1 + at.expect("the message is there"));
        }
        for envelope in self.added(difference) {
            numbers.push(*envelope);
        }
    }
}
