//! The successors of a state: its messages are read once, and then the [moves](super::moves) of each node are made.
//!
//! The two loops that run for every message and every transition call nothing, so that their variables stay in registers:
//! one that meets something [`Unknown`] ends, and runs again when that is known.

use super::moves::{Move, Moves};
use super::numbers::{Fingerprint, NONE, StateVector, low, places, short};
use super::space::{DONE_WITH, Space};
use super::successors::{Difference, Source, Successors};
use crate::state::Adversary;

/// A result that is not computed yet.
#[derive(Clone, Copy)]
enum Unknown {
    /// Whether a node calls a message obsolete.
    Obsolete(u32, u32),
    /// An environment after a call or a crash.
    Action(u32, u32),
    /// An environment after an observation.
    Observation(u32, u32),
}

impl Space<'_> {
    /// Passes the successors of states to `sink`, and returns their number.
    pub(super) fn expand<'v>(
        &mut self,
        states: impl IntoIterator<Item = &'v StateVector>,
        sink: &mut Successors,
    ) -> usize {
        let (mut source, mut moves) = std::mem::take(&mut sink.notes);
        let (mut vectors, mut cuts) = (Vec::with_capacity(128), 0);
        sink.steps.clear();
        moves.make_room(self.nodes.len().max(self.node_count));
        source.views.resize(self.node_count, 0);
        source.moves.resize(self.node_count, [0; 2]);
        for vector in states {
            if !self.has_failed(vector[self.node_count]) {
                source.index = short(vectors.len());
                vectors.push(vector);
                self.prepare(vector, &mut source);
                if !self.expand_isolated(vector, &source, &mut moves, sink) {
                    for place in 0..self.node_count {
                        source.moves[place] = self.moves_at(vector, place, &source, &mut moves);
                    }
                    self.make_moves(vector, &source, &source.moves, &moves, sink);
                    cuts += self.expand_cuts(vector, &source, sink);
                }
            }
        }
        let count = sink.differences.len();
        sink.build(self, &moves, &vectors);
        sink.notes = (source, moves);
        count + cuts
    }

    #[cold]
    #[inline(never)]
    fn learn(&mut self, unknown: Unknown) {
        match unknown {
            Unknown::Obsolete(node, envelope) => _ = self.is_obsolete_for(node, envelope),
            Unknown::Action(before, action) => _ = self.after_action(before, action),
            Unknown::Observation(before, seen) => _ = self.after_observation(before, seen),
        }
    }

    #[inline]
    fn known_obsolete(&self, node: u32, envelope: u32) -> Result<bool, Unknown> {
        (self.obsolete.get(node, envelope)).ok_or(Unknown::Obsolete(node, envelope))
    }

    /// The environment after a move.
    #[inline]
    fn known_environment(&self, mut environment: u32, made: &Move) -> Result<u32, Unknown> {
        if made.action != NONE {
            let after = self.after_action.get(environment, made.action);
            environment = after.ok_or(Unknown::Action(environment, made.action))?;
        }
        if made.observation != NONE {
            let after = self.after_observation.get(environment, made.observation);
            environment = after.ok_or(Unknown::Observation(environment, made.observation))?;
        }
        Ok(environment)
    }

    /// Reads a state, and adds the forged messages to the views of its nodes.
    #[inline]
    fn prepare(&mut self, vector: &StateVector, source: &mut Source) {
        let read = if self.rules.drops_obsolete {
            Self::read::<true>
        } else {
            Self::read::<false>
        };
        while let Err(unknown) = read(self, vector, source) {
            self.learn(unknown);
        }
        for byzantine in places(self.rules.byzantine, self.node_count) {
            let forgeries = self.forgeries_in(vector, byzantine, source.views[byzantine]);
            for (view, forged) in source
                .views
                .iter_mut()
                .zip(&self.forgeries.get(forgeries).inboxes)
            {
                *view = view.wrapping_add(*forged);
            }
        }
    }

    /// The bounds of the moves of the node at `place`.
    #[inline]
    fn moves_at(
        &mut self,
        vector: &StateVector,
        place: usize,
        source: &Source,
        moves: &mut Moves,
    ) -> [u32; 2] {
        let key = source.views[place] ^ self.environments.get(vector[self.node_count]).offers;
        (moves.get(key, vector[place]))
            .unwrap_or_else(|| self.find_moves(vector, place, key, &source.keepers, moves))
    }

    /// Marks the messages of a state as seen, and sums its fingerprint and those of the views of its nodes.
    #[inline(never)]
    fn read<const DROPS: bool>(
        &mut self,
        vector: &StateVector,
        source: &mut Source,
    ) -> Result<(), Unknown> {
        let (nodes, _, envelopes) = self.parts(vector);
        let (views, mut fingerprint): (_, Fingerprint) = (&mut source.views[..nodes.len()], 0);
        if DROPS && source.keepers.len() < envelopes.len() {
            source.keepers.resize(envelopes.len(), 0);
        }
        for (view, node) in views.iter_mut().zip(nodes) {
            fingerprint = fingerprint.wrapping_add(self.nodes.fingerprint(*node));
            *view = low(self.nodes.fingerprint(*node));
        }
        self.clock += 1;
        let now = self.clock;
        for (at, &envelope) in envelopes.iter().enumerate() {
            let (from, to) = self.ends(envelope);
            let entry = self.envelopes.get_mut(envelope);
            let own = entry.fingerprint;
            entry.seen = now;
            fingerprint = fingerprint.wrapping_add(own);
            views[to] = views[to].wrapping_add(low(own));
            if DROPS {
                // No message of a state is obsolete at both ends.
                let keeper = if from == to || self.known_obsolete(nodes[from], envelope)? {
                    to
                } else if self.known_obsolete(nodes[to], envelope)? {
                    from
                } else {
                    usize::MAX
                };
                source.keepers[at] = keeper.to_le_bytes()[0];
                if let Some(view) = views.get_mut(keeper) {
                    *view = view.wrapping_add(low(own >> 64));
                }
            }
        }
        source.fingerprint = fingerprint;
        Ok(())
    }

    /// Makes the moves of the first isolated node that has a transition, if there is one.
    #[inline]
    fn expand_isolated(
        &mut self,
        vector: &StateVector,
        source: &Source,
        moves: &mut Moves,
        sink: &mut Successors,
    ) -> bool {
        let before = sink.differences.len();
        self.rules.in_persistent_sets
            && self.isolated(vector).into_iter().any(|place| {
                let bounds = self.moves_at(vector, place, source, moves);
                self.make_moves(vector, source, &[bounds], moves, sink);
                before < sink.differences.len()
            })
    }

    /// Expands the cuts of the network, or their healing.
    #[inline]
    fn expand_cuts(
        &mut self,
        vector: &StateVector,
        source: &Source,
        sink: &mut Successors,
    ) -> usize {
        let environment = vector[self.node_count];
        let Adversary { cuts, cut, .. } = self.environments.get(environment).adversary;
        if cuts == 0 && cut.is_none() {
            return 0;
        }
        let next = self.cuts(environment);
        self.cuts_and_healings[usize::from(cut.is_some())] += next.len() as u64;
        for next in &next {
            let fingerprint =
                (source.fingerprint).wrapping_add(self.environments.fingerprint(*next));
            let start = sink.vectors.push(vector, fingerprint);
            sink.steps.push(NONE);
            sink.vectors.numbers[start + self.node_count] = *next;
        }
        next.len()
    }

    /// Makes the moves within these bounds.
    #[inline]
    fn make_moves(
        &mut self,
        vector: &StateVector,
        source: &Source,
        bounds: &[[u32; 2]],
        moves: &Moves,
        sink: &mut Successors,
    ) {
        let lens = (sink.differences.len(), sink.added.len());
        while let Err(unknown) = self.try_moves(vector, source, bounds, moves, sink) {
            self.learn(unknown);
            sink.differences.truncate(lens.0);
            sink.added.truncate(lens.1);
        }
    }

    #[inline(never)]
    fn try_moves(
        &self,
        vector: &StateVector,
        source: &Source,
        bounds: &[[u32; 2]],
        moves: &Moves,
        sink: &mut Successors,
    ) -> Result<(), Unknown> {
        for [first, end] in bounds {
            for (index, made) in (*first..).zip(&moves.list[*first as usize..*end as usize]) {
                let mut environment = vector[self.node_count];
                if made.action & made.observation != NONE {
                    environment = self.known_environment(environment, made)?;
                    if self.is_excluded(environment) && environment != vector[self.node_count] {
                        continue;
                    }
                }
                let (mut change, before) = (made.change, sink.added.len());
                for marked in moves.sent(made) {
                    let envelope = marked & !DONE_WITH;
                    let entry = self.envelopes.get(envelope);
                    if entry.seen != self.clock
                        && !(marked & DONE_WITH != 0
                            && self.known_obsolete(vector[self.receiver(envelope)], envelope)?)
                    {
                        sink.added.push(envelope);
                        change = change.wrapping_add(entry.fingerprint);
                    }
                }
                if !made.changes && before == sink.added.len() {
                    continue; // All of its messages were sent before or are obsolete.
                }
                let rest =
                    (source.fingerprint).wrapping_add(self.environments.fingerprint(environment));
                sink.differences.push(Difference {
                    fingerprint: rest.wrapping_add(change),
                    source: source.index,
                    made: index,
                    environment,
                    end: short(sink.added.len()),
                });
            }
        }
        Ok(())
    }
}
