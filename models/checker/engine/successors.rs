//! Successors as differences from their states. Most are known by their fingerprints, and are never built.

use super::numbers::{ActionId, Fingerprint, StateVector};
use super::space::Space;
use super::state_vectors::StateVectors;

/// The difference of a successor from its state.
pub(super) struct Successor {
    /// The index of the state among those that were expanded.
    pub(super) source: u32,
    /// The node that changes, and its new number.
    pub(super) place: u32,
    pub(super) node: u32,
    pub(super) environment: u32,
    /// The bounds in `Successors::envelopes` of the messages that are dropped, in the order of the state, and of those that are added.
    pub(super) bounds: [u32; 3],
}

/// The successors of some states.
#[derive(Default)]
pub(super) struct Successors {
    pub(super) list: Vec<Successor>,
    pub(super) fingerprints: Vec<Fingerprint>,
    pub(super) envelopes: Vec<u32>,
    /// The index of the state that is being expanded.
    pub(super) source: u32,
    /// Each action and the index of its first successor, if they are wanted.
    pub(super) actions: Option<Vec<(usize, ActionId)>>,
}

impl Successors {
    pub(super) fn clear(&mut self) {
        self.list.clear();
        self.fingerprints.clear();
        self.envelopes.clear();
    }

    /// Sets the action that leads to the next successors.
    #[inline]
    pub(super) fn action(&mut self, action: ActionId) {
        if let Some(actions) = &mut self.actions {
            actions.push((self.list.len(), action));
        }
    }

    /// Builds all successors of the only state.
    pub(super) fn build_all(&self, space: &Space<'_>, source: &StateVector) -> StateVectors {
        let mut all = StateVectors::default();
        (0..self.list.len()).for_each(|at| self.build(space, &[source], at, &mut all));
        all
    }

    /// Appends the vector of one successor.
    #[inline]
    pub(super) fn build(
        &self,
        space: &Space<'_>,
        sources: &[&StateVector],
        at: usize,
        into: &mut StateVectors,
    ) {
        let Successor {
            source,
            place,
            node,
            environment,
            bounds,
        } = self.list[at];
        let (source, [first, middle, last]) =
            (sources[source as usize], bounds.map(|bound| bound as usize));
        let (start, head) = (
            into.push(source, self.fingerprints[at]),
            space.node_count + 1,
        );
        let (numbers, ranks) = (&mut into.numbers, &space.interner().ranks[..]);
        numbers[start + place as usize] = node;
        numbers[start + head - 1] = environment;
        if first < middle {
            let (mut end, mut next) = (start + head, first);
            for envelope in &source[head..] {
                let is_dropped = *envelope == self.envelopes[next.min(middle - 1)];
                numbers[end] = *envelope;
                end += usize::from(!is_dropped);
                next += usize::from(is_dropped);
            }
            numbers.truncate(end);
        }
        for envelope in &self.envelopes[middle..last] {
            numbers.push(*envelope);
            let (sorted, rank) = (&mut numbers[start + head..], ranks[*envelope as usize]);
            let mut at = sorted.len() - 1;
            while 0 < at && rank < ranks[sorted[at - 1] as usize] {
                sorted[at] = sorted[at - 1];
                at -= 1;
            }
            sorted[at] = *envelope;
        }
    }
}
