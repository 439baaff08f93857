//! Computes the successors of a state: reads its messages once, and then applies the
//! [moves](crate::engine::successors::moves) of each node.
//!
//! A node's moves are cached by its *view*: its own state, the messages that concern it, and the
//! enabled calls and faults. Each successor is recorded as a *difference* from its source state.
//!
//! The loops that run for every message and every move are short, so that their variables stay in
//! registers, and seldom branch on the data, because such branches are often mispredicted.
//!
//! The *environment* is the part of a state outside the nodes and the messages: the clients, the
//! history variables and the fault budget. A message is *obsolete*, and is dropped, once it can
//! never have an effect again.

#![expect(clippy::needless_bitwise_bool, reason = "`&&` and `||` branch")]

use std::hint::select_unpredictable;

use crate::engine::space::{DONE_WITH, Space};
use crate::engine::storage::ids_and_hashes::{
    NONE, StateVector, VectorParts, low, only_if, places,
};
use crate::engine::storage::state_vectors::StateVectors;
use crate::engine::successors::moves::{NOBODY, Source};
use crate::engine::successors::{Difference, Successors};
use crate::states::state::Adversary;

impl Space<'_> {
    /// Computes the successors of `states` as differences from their source states, and returns the
    /// number of transitions. There must be fewer than 2¹⁶ states.
    pub(crate) fn expand(&mut self, states: &[&StateVector], sink: &mut Successors) -> usize {
        sink.begin(self.nodes.len().max(self.node_count));
        for (index, vector) in (0..).zip(states) {
            if self.has_failed(vector[self.node_count]) {
                continue;
            }
            sink.source.index = index;
            if self.rules.drops_obsolete {
                self.expand_one::<true>(vector, sink);
            } else {
                self.expand_one::<false>(vector, sink);
            }
        }
        sink.end(self, states)
    }

    /// The successors of one state, with their keys. Their messages are in the order of their
    /// content, so the order of their own successors depends on the model alone.
    pub(crate) fn successors(
        &mut self,
        vector: &StateVector,
        sink: &mut Successors,
    ) -> StateVectors {
        let mut vectors = StateVectors::default();
        self.expand(&[vector], sink);
        for (at, key) in sink.keys.iter().enumerate() {
            let start = vectors.push(&[], *key);
            sink.build(at, self.node_count, &[vector], &mut vectors.numbers);
            self.interner
                .sort(&mut vectors.numbers[start + self.node_count + 1..]);
        }
        vectors
    }

    #[inline]
    fn expand_one<const DROPS: bool>(&mut self, vector: &StateVector, sink: &mut Successors) {
        self.read(vector, &mut sink.source);
        if DROPS {
            self.find_keepers(vector, &mut sink.source);
        }
        if !self.rules.byzantine.is_empty() {
            self.forge(vector, &mut sink.source);
        }
        let before = sink.len;
        // Validation rejects a model that has queues and drops obsolete messages.
        if !DROPS && self.rules.network.has_queues() {
            self.make_queued_moves(vector, sink);
        } else {
            self.make_moves::<DROPS>(vector, sink);
        }
        if sink.saturates && sink.saturate(self, before, vector) {
            return;
        }
        let Adversary {
            partitions,
            partition,
            ..
        } = self.environments.get(vector[self.node_count]).adversary;
        if (partitions > 0 || partition.is_some()) && !self.is_starting(vector) {
            self.expand_partitions(vector, partition.is_some(), sink);
        }
    }

    /// Marks the messages of a state as seen, and computes the fingerprints of the state and of
    /// each node's view.
    #[inline(never)]
    fn read(&mut self, vector: &StateVector, source: &mut Source) {
        let VectorParts {
            nodes,
            environment,
            envelopes,
        } = self.parts(vector);
        let views = &mut *source.views;
        let mut fingerprint = self.environments.fingerprint(environment);
        let known = &self.nodes.fingerprints[..];
        for (view, node) in views.iter_mut().zip(nodes) {
            let own = known[*node as usize];
            fingerprint = fingerprint.wrapping_add(own);
            *view = low(own);
        }
        // Advancing the clock invalidates the `seen` marks of the previous state without a pass to
        // clear them.
        self.clock += 1;
        let now = self.clock;
        let entries = &mut self.envelopes.values[..];
        for envelope in envelopes {
            let entry = &mut entries[*envelope as usize];
            let own = entry.fingerprint;
            let view = &mut views[usize::from(entry.to)];
            fingerprint = fingerprint.wrapping_add(own);
            *view = view.wrapping_add(low(own));
            entry.seen = now;
        }
        source.fingerprint = fingerprint;
    }

    /// Finds the keeper of each message, the only node that keeps the message from being obsolete,
    /// and adds the message to the keeper's view.
    #[inline(never)]
    fn find_keepers(&mut self, vector: &StateVector, source: &mut Source) {
        let envelopes = self.parts(vector).envelopes;
        let views = &mut *source.views;
        if source.keepers.len() < envelopes.len() {
            source.keepers.resize(envelopes.len(), NOBODY);
        }
        let entries = &self.envelopes.values[..];
        for (keeper, &envelope) in source.keepers.iter_mut().zip(envelopes) {
            let entry = &entries[envelope as usize];
            let mut is_obsolete = |end| {
                self.obsolete
                    .get(&self.interner, vector[usize::from(end)], envelope)
            };
            // A message that is obsolete at both ends has been dropped, so at least one end keeps
            // this one. If both do, it has no keeper.
            let place = if is_obsolete(entry.from) || entry.from == entry.to {
                entry.to
            } else {
                select_unpredictable(is_obsolete(entry.to), entry.from, NOBODY)
            };
            let view = &mut views[usize::from(place)];
            *keeper = place;
            // `read` adds the lower half for a message that the node can receive. Adding the upper
            // half here tells keeping from receiving. `NOBODY` has a view too, which is never
            // looked up, so no branch is needed.
            *view = view.wrapping_add(low(entry.fingerprint >> 64));
        }
    }

    /// Finds the messages that the Byzantine nodes can forge, and adds them to their receivers'
    /// views.
    #[inline(never)]
    fn forge(&mut self, vector: &StateVector, source: &mut Source) {
        source.forgeries.clear();
        for byzantine in places(self.rules.byzantine, self.node_count) {
            let forgeries = self.forgeries_in(vector, byzantine, source.views[byzantine]);
            source.forgeries.push(forgeries);
        }
        for forgeries in &source.forgeries {
            // This needs a loop of its own: the loop above looks forgeries up by view, so the views
            // must not yet include what other Byzantine nodes forge.
            let inboxes = &self.forgeries.get(*forgeries).inboxes;
            for (view, forged) in source.views.iter_mut().zip(inboxes) {
                *view = view.wrapping_add(*forged);
            }
        }
    }

    /// Finds the moves of all nodes, from the cache where possible, and adds their successors to
    /// `sink`. `DROPS` is true if the model drops obsolete messages.
    #[inline]
    fn make_moves<const DROPS: bool>(&mut self, vector: &StateVector, sink: &mut Successors) {
        let places = 0..self.node_count;
        let source = &sink.source;
        let moves = &mut sink.moves;
        let offers = self.environments.get(vector[self.node_count]).offers;
        let mut next = moves.choose(&source.views, offers, places.clone(), 0);
        while let Err((place, count)) = next {
            let count = self.find_moves(
                vector,
                place,
                source.views[place] ^ offers,
                source,
                moves,
                count,
            );
            next = moves.choose(&source.views, offers, place + 1..places.end, count);
        }
        sink.reserve(sink.moves.chosen().len());
        let before = sink.len;
        self.try_moves::<DROPS>(vector, sink);
        if self.interner.model.assumption.is_some() {
            self.exclude(vector[self.node_count], before, sink);
        }
    }

    /// Adds a difference for each chosen move. Skips a move whose only effect is to send messages
    /// that are already in the network or obsolete.
    #[inline(never)]
    #[expect(
        clippy::cast_possible_truncation,
        reason = "`reserve` and `find_moves` check the lengths"
    )]
    fn try_moves<const DROPS: bool>(&mut self, vector: &StateVector, sink: &mut Successors) {
        let moves = &sink.moves;
        let source = &sink.source;
        let entries = &self.envelopes.values[..];
        let now = self.clock;
        let fired = &mut self.fired[..];
        let differences = &mut sink.differences[..];
        let added = &mut sink.added[..];
        let mut len = sink.len;
        let mut end = sink.added_len;
        let before = vector[self.node_count];
        for &index in moves.chosen() {
            let made = &moves.list[index as usize];
            let mut fingerprint = source.fingerprint.wrapping_add(made.change);
            let start = end;
            for &marked in moves.sent(made) {
                let envelope = if DROPS { marked & !DONE_WITH } else { marked };
                let entry = &entries[envelope as usize];
                // The mark says that the sender considers the message obsolete. The receiver is not
                // in the sender's view, so its answer cannot be cached with the move. `vector` has
                // the receiver's state after the move too, because `may_be_added` leaves out marked
                // messages from a node to itself.
                let is_obsolete = marked != envelope
                    && self
                        .obsolete
                        .get(&self.interner, vector[usize::from(entry.to)], envelope);
                let is_added = (entry.seen != now) & !is_obsolete;
                fingerprint = fingerprint.wrapping_add(only_if(is_added, entry.fingerprint));
                // Always write, and advance only if the message is added. This avoids a branch.
                added[end] = envelope;
                end += usize::from(is_added);
            }
            let changes = made.changes | (start != end);
            differences[len] = Difference {
                fingerprint,
                source: source.index,
                made: index,
                environment: if made.concerns_environment() {
                    NONE
                } else {
                    before
                },
                added: start as u32,
                added_len: (end - start) as u16,
            };
            fired[made.input as usize] += u64::from(changes);
            len += usize::from(changes);
        }
        sink.len = len;
        sink.added_len = end;
    }

    /// Removes the differences from `start` on that lead to an environment which the model assumes
    /// to be unreachable.
    pub(crate) fn exclude(&mut self, before: u32, start: usize, sink: &mut Successors) {
        for at in start..std::mem::replace(&mut sink.len, start) {
            let difference = sink.differences[at];
            let list = &sink.moves.list;
            let made = &list[difference.made as usize];
            let after = self.environment_after(before, made);
            if after != before && self.is_excluded(after) {
                // The move was counted for the coverage when its difference was added.
                self.fired[made.input as usize] -= 1;
            } else {
                sink.differences[sink.len] = difference;
                sink.len += 1;
            }
        }
    }

    /// Adds a successor for each partition of the network that may begin. If `heals`, a partition
    /// is in effect, and the only successor is the one in which it heals.
    #[inline(never)]
    fn expand_partitions(&mut self, vector: &StateVector, heals: bool, sink: &mut Successors) {
        let before = vector[self.node_count];
        let made = sink.moves.stay(vector[0]);
        let next = self.partitions(before);
        self.partitions_and_healings[usize::from(heals)] += next.len() as u64;
        let whole = sink.source.fingerprint;
        let rest = whole.wrapping_sub(self.environments.fingerprint(before));
        sink.reserve(next.len());
        for environment in next {
            sink.differences[sink.len] = Difference {
                fingerprint: rest.wrapping_add(self.environments.fingerprint(environment)),
                source: sink.source.index,
                made,
                environment,
                ..Difference::default()
            };
            sink.len += 1;
        }
    }
}
