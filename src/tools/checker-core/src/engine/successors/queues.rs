//! The successors of a state on a network with queues. `steps/queues.rs` defines such
//! networks, and `steps/connections.rs` the disconnect notifications (*notices*). This file is a
//! faster implementation of those definitions.
//!
//! Each message carries its position in its queue, so the messages that a step adds depend on the
//! lengths of the queues. The cache in `moves.rs` does not take those lengths into account. So the
//! moves are built again for each state, although each step is still computed only once.
//!
//! A *reset* is a connection reset, which loses messages in flight on an ordered link. A `place` is
//! the index of a node in the model.

use smallvec::SmallVec;

use crate::engine::space::{RESET, Space};
use crate::engine::storage::ids_and_hashes::{Input, NONE, StateVector, places, short};
use crate::engine::successors::moves::Move;
use crate::engine::successors::{Difference, Successors};
use crate::states::state::Notice;

/// A message of the state that is being expanded.
#[derive(Clone, Copy)]
struct Queued {
    envelope: u32,
    /// The [key](Space::queue_of) of its queue.
    queue: u32,
    position: u32,
    is_notice: bool,
}

impl Queued {
    /// True if this message is still queued after the delivery of `received`.
    fn remains(&self, received: Option<Queued>) -> bool {
        received.is_none_or(|received| {
            received.queue != self.queue || received.position < self.position
        })
    }
}

/// The newest message of a queue.
fn newest<'a>(queued: impl IntoIterator<Item = &'a Queued>, queue: u32) -> Option<&'a Queued> {
    let messages = queued.into_iter().filter(|message| message.queue == queue);
    messages.max_by_key(|message| message.position)
}

/// The messages that a transition removes from a state, and those that it then adds.
#[derive(Default)]
struct Change {
    removed: SmallVec<u32, 16>,
    added: SmallVec<u32, 16>,
}

impl Space<'_> {
    /// Adds to `sink` the successors of `vector` by the steps of all nodes, and by resets of links.
    /// Each successor is stored as its difference from `vector`.
    #[inline(never)]
    pub(crate) fn make_queued_moves(&mut self, vector: &StateVector, sink: &mut Successors) {
        let (core, envelopes) = vector.split_at(self.node_count + 1);
        let mut queued = SmallVec::<Queued, 32>::new();
        for &envelope in envelopes {
            if !self.is_to_byzantine(envelope) {
                queued.push(Queued {
                    envelope,
                    queue: self.queue_of(envelope),
                    position: self.envelopes.get(envelope).position,
                    is_notice: self.envelopes.get(envelope).notice.is_some(),
                });
            }
        }
        let environment = vector[self.node_count];
        let partition = self.environments.get(environment).adversary.partition;
        let start = sink.len;
        let is_starting = self.is_starting(vector);
        for first in queued.iter().filter(|_| !is_starting) {
            let (from, to) = self.ends(first.envelope);
            let mut ends = queued.iter().filter(|other| {
                other.is_notice && other.queue == first.queue && other.position < first.position
            });
            let is_next = if first.is_notice {
                ends.next().is_none()
            } else {
                let begins_connection = |end: &Queued| end.position + 1 == first.position;
                (first.position == 0 || ends.any(begins_connection))
                    && !self.blocks(partition, from, to)
            };
            if is_next {
                for step in self.steps(vector[to], Input::Message(first.envelope)) {
                    self.take_step(vector, &queued, (step, NONE), Some(*first), sink);
                }
            }
        }
        for place in 0..self.node_count {
            // `core` is the state without its messages, so this finds all steps except the
            // deliveries from queues.
            self.find_steps(core, place, &sink.source, &mut sink.moves);
            for at in 0..sink.moves.steps.len() {
                self.take_step(vector, &queued, sink.moves.steps[at], None, sink);
            }
        }
        if self.interner.model.assumption.is_some() {
            self.exclude(environment, start, sink);
        }
        if is_starting {
            return;
        }
        if self.rules.notice.is_some() {
            self.break_connections(vector, &queued, sink);
        } else if self.rules.network.is_ordered() {
            self.reset_links(vector, &queued, sink);
        }
    }

    /// True if a queue exceeds the length limit that applies when the model declares no link
    /// capacity. The search treats such a state as outside the boundary.
    pub(crate) fn overflows(&self, vector: &StateVector) -> bool {
        self.interner.model.queue_boundary().is_some_and(|longest| {
            let mut envelopes = self.parts(vector).envelopes.iter();
            envelopes.any(|envelope| longest <= self.envelopes.get(*envelope).position)
        })
    }

    /// A number that identifies the queue of a message. Ordered links have a queue for each sender
    /// and receiver, and another for its overtaken notice. Otherwise each distinct message has a
    /// queue, which holds its copies.
    fn queue_of(&mut self, envelope: u32) -> u32 {
        if self.rules.network.is_ordered() {
            let (from, to) = self.ends(envelope);
            let is_overtaken = self.envelopes.get(envelope).notice == Some(Notice::Overtaken);
            let links = short(self.node_count * self.node_count);
            self.link(from, to) + if is_overtaken { links } else { 0 }
        } else {
            self.at_position(envelope, 0)
        }
    }

    /// The number of the queue of an ordered link.
    fn link(&self, from: usize, to: usize) -> u32 {
        short(from * self.node_count + to)
    }

    /// Adds to `sink` the successor by `step`, unless the step changes nothing or sends on an
    /// ordered link that is full. `action` is the key of the step's call or crash, or `NONE`. If
    /// the step is a delivery, `received` is its message.
    fn take_step(
        &mut self,
        vector: &StateVector,
        queued: &[Queued],
        (step, action): (u32, u32),
        received: Option<Queued>,
        sink: &mut Successors,
    ) {
        let entry = *self.stepped(step);
        let place = entry.place as usize;
        let mut change = Change::default();
        if !self.enqueue(step, queued, received, &mut change) {
            return;
        }
        let changes_core =
            entry.after != vector[place] || action != NONE || entry.observation != NONE;
        // An ignored message advances its queue, but the coverage must still show it as ignored.
        if changes_core || !change.added.is_empty() {
            self.fired[entry.input as usize] += 1;
        } else if received.is_none() {
            return;
        }
        let loses_inbox = self.rules.network.is_ordered() && action == Self::action(None, place);
        for message in queued {
            if let Some(received) = received.filter(|received| received.queue == message.queue) {
                change.removed.push(message.envelope);
                if let Some(position) = message.position.checked_sub(received.position + 1) {
                    let moved = self.at_position(message.envelope, position);
                    change.added.push(moved);
                }
            } else if loses_inbox && self.receiver(message.envelope) == place {
                change.removed.push(message.envelope);
            }
        }
        // Only the first message of a later connection arrives from behind the head of its queue.
        if let Some(received) =
            received.filter(|received| !received.is_notice && received.position > 0)
        {
            let (from, to) = self.ends(received.envelope);
            let overtaken = self.notice(from, to, Notice::Overtaken);
            if queued.iter().all(|other| other.envelope != overtaken) {
                change.added.push(overtaken);
            }
        }
        if loses_inbox && self.rules.notice.is_some() {
            for peer in self.correct_places().filter(|peer| *peer != place) {
                self.close(vector, queued, (place, peer), &mut change);
            }
        }
        let made = Move::of_step(step, &entry, action, changes_core || received.is_some());
        self.add_difference(vector, made, &change, sink);
    }

    /// Adds the messages that `step` sends to `change`. Returns false if the step is not enabled,
    /// because it sends on an ordered link that is full.
    fn enqueue(
        &mut self,
        step: u32,
        queued: &[Queued],
        received: Option<Queued>,
        change: &mut Change,
    ) -> bool {
        let capacity = self.rules.link_capacity.unwrap_or(u32::MAX);
        let is_ordered = self.rules.network.is_ordered();
        let mut extended = SmallVec::<Queued, 16>::new();
        let remaining = || queued.iter().filter(|message| message.remains(received));
        for at in 0..self.sent(step).len() {
            let envelope = self.sent(step)[at];
            if self.is_to_byzantine(envelope) {
                // Messages to Byzantine nodes are a set, not a queue. `read` has stamped those of
                // the current state with the clock.
                let is_known = self.envelopes.get(envelope).seen == self.clock;
                if !is_known && !change.added.contains(&envelope) {
                    change.added.push(envelope);
                }
                continue;
            }
            let queue = self.queue_of(envelope);
            if self.rules.notice.is_some() {
                // The sender has yet to notice that this connection has broken.
                let (from, to) = self.ends(envelope);
                if remaining().any(|other| other.is_notice && other.queue == self.link(to, from)) {
                    continue;
                }
            }
            let ahead = || remaining().filter(|other| other.queue == queue);
            // This step's own messages are not counted, so a link with room for one accepts them
            // all. Otherwise a step that sends more than the capacity could never be taken.
            if is_ordered && capacity <= short(ahead().filter(|other| !other.is_notice).count()) {
                return false;
            }
            let own = || extended.iter().filter(|other| other.queue == queue);
            let position = short(ahead().count() + own().count());
            // An unordered link loses the copies that exceed its capacity.
            if is_ordered || position < capacity {
                extended.push(Queued {
                    envelope,
                    queue,
                    position,
                    is_notice: false,
                });
                change.added.push(self.at_position(envelope, position));
            }
        }
        true
    }

    /// Adds to `sink` the successors by resets of links. A reset loses the tail of a queue, so
    /// there is one successor for each message at which that tail can begin.
    fn reset_links(&mut self, vector: &StateVector, queued: &[Queued], sink: &mut Successors) {
        let adversary = self.environments.get(vector[self.node_count]).adversary;
        for first in queued {
            let (from, to) = self.ends(first.envelope);
            let receives = self.is_up(vector[to]);
            let works =
                receives && self.is_up(vector[from]) && !self.blocks(adversary.partition, from, to);
            if from == to || works && adversary.resets == 0 || !receives && first.position > 0 {
                continue;
            }
            let is_lost = |message: &&Queued| {
                message.queue == first.queue && first.position <= message.position
            };
            let change = Change {
                removed: queued
                    .iter()
                    .filter(is_lost)
                    .map(|message| message.envelope)
                    .collect(),
                ..Change::default()
            };
            // Only the reset of a working link is charged to the budget.
            let made = Move::without_step(vector[0], if works { RESET } else { NONE });
            self.resets += 1;
            self.add_difference(vector, made, &change, sink);
        }
    }

    /// The indices of the nodes that are not Byzantine.
    fn correct_places(&self) -> impl Iterator<Item = usize> + use<> {
        places(self.interner.model.correct_nodes(), self.node_count)
    }

    /// Adds to `sink` a successor for each connection that can break.
    fn break_connections(
        &mut self,
        vector: &StateVector,
        queued: &[Queued],
        sink: &mut Successors,
    ) {
        let adversary = self.environments.get(vector[self.node_count]).adversary;
        for one in self.correct_places() {
            for other in self.correct_places().filter(|other| one < *other) {
                let directions = [(one, other), (other, one)];
                let are_up = self.is_up(vector[one]) && self.is_up(vector[other]);
                let is_stuck = directions.iter().any(|&(from, to)| {
                    newest(queued, self.link(from, to)).is_some_and(|last| !last.is_notice)
                        && (!are_up || self.blocks(adversary.partition, from, to))
                });
                if !(is_stuck || are_up && adversary.resets > 0) {
                    continue;
                }
                let mut change = Change::default();
                for direction in directions {
                    self.close(vector, queued, direction, &mut change);
                }
                if !change.removed.is_empty() || !change.added.is_empty() {
                    let made = Move::without_step(vector[0], if is_stuck { NONE } else { RESET });
                    self.resets += 1;
                    self.add_difference(vector, made, &change, sink);
                }
            }
        }
    }

    /// Adds to `change` the end of one direction of a connection: a notice for a receiver that
    /// runs, or the loss of all messages to one that is down.
    fn close(
        &mut self,
        vector: &StateVector,
        queued: &[Queued],
        (from, to): (usize, usize),
        change: &mut Change,
    ) {
        let queue = self.link(from, to);
        let last = newest(queued, queue);
        if !self.is_up(vector[to]) {
            let lost = queued.iter().filter(|message| message.queue == queue);
            change.removed.extend(lost.map(|message| message.envelope));
        } else if last.is_none_or(|last| !last.is_notice) {
            let notice = self.notice(from, to, Notice::Queued);
            let position = last.map_or(0, |last| last.position + 1);
            change.added.push(self.at_position(notice, position));
        }
    }

    fn add_difference(
        &self,
        vector: &StateVector,
        made: Move,
        change: &Change,
        sink: &mut Successors,
    ) {
        let mut fingerprint = sink
            .source
            .fingerprint
            .wrapping_add(self.nodes.fingerprint(made.after))
            .wrapping_sub(self.nodes.fingerprint(vector[usize::from(made.place)]));
        for envelope in &change.removed {
            fingerprint = fingerprint.wrapping_sub(self.envelopes.fingerprint(*envelope));
        }
        for envelope in &change.added {
            fingerprint = fingerprint.wrapping_add(self.envelopes.fingerprint(*envelope));
        }
        sink.reserve(1);
        sink.differences[sink.len] = Difference {
            fingerprint,
            source: sink.source.index,
            made: sink.moves.push(made, &change.removed),
            environment: if made.concerns_environment() {
                NONE
            } else {
                vector[self.node_count]
            },
            added: short(sink.added_len),
            added_len: u16::try_from(change.added.len()).expect("fewer than 2^16 messages"),
        };
        sink.len += 1;
        sink.added.truncate(sink.added_len);
        sink.added.extend_from_slice(&change.added);
        sink.added_len = sink.added.len();
    }
}
