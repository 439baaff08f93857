//! The moves of a node: the steps that it can take in a state, with the messages that each makes
//! obsolete.
//!
//! The moves depend only on the *view* of the node: its own state, the messages that it can
//! receive, the messages that it alone keeps from being obsolete, and the enabled calls and faults.
//! A message is obsolete, and is dropped, once both its sender and its receiver consider it so.
//!
//! Consecutively expanded states share most of their views, so the moves of recent views are
//! cached.
//!
//! A `place` is the index of a node in the model. The *environment* is the part of a state outside
//! the nodes and the messages: the clients, the history variables and the fault budget.

use std::ops::Range;

use quorate_machine::NodeId;

use crate::engine::space::interner::NodeStatus;
use crate::engine::space::{START, Space, StepEntry};
use crate::engine::storage::ids_and_hashes::{
    Fingerprint, Input, NONE, RETRY, StateVector, VectorParts, select, short,
};
use crate::engine::storage::memo::scale;
use crate::states::state::Adversary;

/// The maximum number of cached views.
const VIEWS: usize = 1 << 13;
/// The number of cached moves beyond which the cache is cleared.
const MOVES: usize = 1 << 14;

/// An index that no node has.
pub(crate) const NOBODY: u8 = u8::MAX;

/// Working data about the state that is being expanded.
pub(crate) struct Source {
    /// The index of the state in the batch that is being expanded.
    pub(crate) index: u16,
    /// The fingerprint of the state.
    pub(crate) fingerprint: Fingerprint,
    /// The fingerprint of the view of each node, by node index.
    pub(crate) views: Box<[u64; 256]>,
    /// For each message, the only node that keeps it from being obsolete, or [`NOBODY`].
    pub(crate) keepers: Vec<u8>,
    /// For each Byzantine node, the number that identifies its set of forgeable messages.
    pub(crate) forgeries: Vec<u32>,
}

impl Default for Source {
    fn default() -> Self {
        Self {
            index: 0,
            fingerprint: 0,
            views: Box::new([0; 256]),
            keepers: Vec::new(),
            forgeries: Vec::new(),
        }
    }
}

/// A transition: a step of one node, or a change of the network (a partition, its healing, or a
/// connection reset). For a change of the network, `step` is [`NONE`].
#[derive(Clone, Copy, Default)]
pub(crate) struct Move {
    /// The amount by which the state's fingerprint changes when the node is replaced and the
    /// dropped messages are removed. Sent messages and the environment are not included.
    pub(crate) change: Fingerprint,
    pub(crate) step: u32,
    pub(crate) after: u32,
    /// The number of its input in [`Space::inputs`].
    pub(crate) input: u32,
    /// The key of the move's call, crash or reset for [`Space::after_action`], or [`NONE`].
    pub(crate) action: u32,
    /// The number of the step's observation (its events and its failure, if any), or `NONE`.
    pub(crate) observation: u32,
    /// The offset of this move's messages in [`Moves::messages`]: first `sent_len` messages that
    /// the move may add, then `dropped_len` messages that it drops.
    start: u32,
    sent_len: u16,
    dropped_len: u16,
    pub(crate) place: u8,
    /// True if the move is a transition even if it adds no message.
    pub(crate) changes: bool,
}

impl Move {
    /// Creates a move that takes `step`. Its messages and its `change` are left empty.
    pub(crate) fn of_step(step: u32, entry: &StepEntry, action: u32, changes: bool) -> Self {
        Self {
            step,
            after: entry.after,
            input: entry.input,
            action,
            observation: entry.observation,
            place: entry.place.to_le_bytes()[0],
            changes,
            ..Self::default()
        }
    }

    /// Creates a move in which no node changes. Every move replaces one node, so this one replaces
    /// node 0 by its current state, `first`.
    pub(crate) fn without_step(first: u32, action: u32) -> Self {
        Self {
            step: NONE,
            after: first,
            action,
            observation: NONE,
            ..Self::default()
        }
    }

    /// True if the move has an action or an observation, and so may change the environment.
    #[inline]
    pub(crate) fn concerns_environment(&self) -> bool {
        // NONE has all bits set, so the AND is NONE only if both are. This saves a branch.
        self.action & self.observation != NONE
    }
}

/// A cached view: its fingerprint, the index of its first move, and the number of its moves.
#[derive(Clone, Copy, Default)]
struct View {
    key: u64,
    moves: [u32; 2],
}

/// The moves of recent views.
#[derive(Default)]
pub(crate) struct Moves {
    views: Vec<View>,
    pub(crate) list: Vec<Move>,
    /// The indices of the current state's moves. Only the first `chosen_count` are valid.
    chosen: Vec<u32>,
    chosen_count: usize,
    messages: Vec<u32>,
    /// The most messages that a move sends.
    pub(crate) sent_max: usize,
    /// A buffer for the steps of one view, each with the key of its action.
    pub(crate) steps: Vec<(u32, u32)>,
    /// A buffer for the messages to the node.
    inbox: Vec<u32>,
    /// A buffer for the messages that only this node keeps from being obsolete.
    kept: Vec<u32>,
}

impl Moves {
    /// Clears the cache if it holds too many moves, or if it must grow to suit `distinct_nodes`
    /// node states. Indices of moves stay valid until the next call.
    pub(crate) fn make_room(&mut self, distinct_nodes: usize) {
        let views = (distinct_nodes * 16).next_power_of_two().min(VIEWS);
        if MOVES < self.list.len() || self.views.len() < views {
            self.views.clear();
            self.views.resize(views, View::default());
            self.list.clear();
            self.messages.clear();
        }
    }

    /// Adds a move in which no node changes, and returns its index. `first` is the current state of
    /// node 0.
    pub(crate) fn stay(&mut self, first: u32) -> u32 {
        self.push(Move::without_step(first, NONE), &[])
    }

    /// Adds a move that drops the messages `dropped`, and returns its index. The move is not cached
    /// under any view.
    #[inline]
    pub(crate) fn push(&mut self, made: Move, dropped: &[u32]) -> u32 {
        self.list.push(Move {
            start: short(self.messages.len()),
            dropped_len: u16::try_from(dropped.len()).expect("fewer than 2^16 messages"),
            ..made
        });
        self.messages.extend_from_slice(dropped);
        short(self.list.len() - 1)
    }

    /// The messages that a move drops.
    #[inline]
    pub(crate) fn dropped(&self, made: &Move) -> &[u32] {
        let start = made.start as usize + usize::from(made.sent_len);
        &self.messages[start..start + usize::from(made.dropped_len)]
    }

    /// The messages that a move may add, some marked with
    /// [`DONE_WITH`](crate::engine::space::DONE_WITH).
    #[inline]
    pub(crate) fn sent(&self, made: &Move) -> &[u32] {
        &self.messages[made.start as usize..made.start as usize + usize::from(made.sent_len)]
    }

    /// Appends the cached moves of the nodes in `places` to the `count` moves chosen so far. On a
    /// cache miss, the error has the index of that node and the number of moves chosen before it.
    #[inline(never)]
    pub(crate) fn choose(
        &mut self,
        views: &[u64; 256],
        offers: u64,
        places: Range<usize>,
        mut count: usize,
    ) -> Result<(), (usize, usize)> {
        let known = &self.views[..];
        let chosen = &mut self.chosen[..];
        for place in places {
            // The modulo changes no index, but lets the compiler omit the bounds check.
            let key = views[place % 256] ^ offers;
            let view = &known[scale(key, known.len())];
            if view.key != key {
                return Err((place, count));
            }
            count = append(chosen, count, view.moves);
        }
        self.chosen_count = count;
        Ok(())
    }

    /// The indices of the moves that were chosen last.
    pub(crate) fn chosen(&self) -> &[u32] {
        &self.chosen[..self.chosen_count]
    }
}

/// Writes `len` consecutive indices after the first `count` entries, and returns the new count.
/// Indices are written eight at a time, so `indices` needs eight spare slots.
#[inline]
fn append(indices: &mut [u32], count: usize, [mut first, len]: [u32; 2]) -> usize {
    let mut at = count;
    let end = count + len as usize;
    loop {
        indices[at..at + 8].copy_from_slice(&[0, 1, 2, 3, 4, 5, 6, 7].map(|next| first + next));
        at += 8;
        first += 8;
        if end <= at {
            return end;
        }
    }
}

/// Appends each step of `list` to `steps`, with the key of its action.
#[inline]
fn add(steps: &mut Vec<(u32, u32)>, list: &[u32], action: u32) {
    list.iter().for_each(|step| steps.push((*step, action)));
}

impl Space<'_> {
    /// Computes the moves of the node at `place`, caches them under the fingerprint `key` of its
    /// view, and appends them to the `count` moves chosen so far. Returns the new count.
    #[inline(never)]
    pub(crate) fn find_moves(
        &mut self,
        vector: &StateVector,
        place: usize,
        key: u64,
        source: &Source,
        moves: &mut Moves,
        count: usize,
    ) -> usize {
        let node = vector[place];
        let first = short(moves.list.len());
        let me = place.to_le_bytes()[0];
        self.find_steps(vector, place, source, moves);
        // `keepers` may have stale entries at its end, but `select` stops at the last message. In a
        // model that drops nothing, `keepers` is empty.
        let is_mine = source.keepers.iter().map(|keeper| *keeper == me);
        let kept = select(&mut moves.kept, self.parts(vector).envelopes, is_mine);
        let before = self.nodes.fingerprint(node);
        let few = |len| u16::try_from(len).expect("a step has fewer than 2^16 messages");
        // Reading all entries first overlaps their cache misses.
        std::hint::black_box(
            moves
                .steps
                .iter()
                .fold(0, |sum, (step, _)| sum ^ self.stepped(*step).after),
        );
        for &(step, action) in &moves.steps {
            let entry = *self.stepped(step);
            let start = moves.messages.len();
            let sent = self.lists.get(entry.outgoing);
            sent.iter()
                .for_each(|envelope| moves.messages.push(*envelope));
            moves.sent_max = moves.sent_max.max(sent.len());
            let mut change = 0;
            let end = moves.messages.len();
            // Only this node changes, so only the messages that it alone keeps can become obsolete,
            // and only if its state differs afterwards.
            if entry.after != node {
                change = self.nodes.fingerprint(entry.after).wrapping_sub(before);
                self.obsolete
                    .append(&self.interner, entry.after, kept, &mut moves.messages);
                for envelope in &moves.messages[end..] {
                    change = change.wrapping_sub(self.envelopes.get(*envelope).fingerprint);
                }
            }
            moves.list.push(Move {
                change,
                step,
                after: entry.after,
                input: entry.input,
                action,
                observation: entry.observation,
                start: short(start),
                sent_len: few(sent.len()),
                place: me,
                changes: entry.after != node || action != NONE || entry.observation != NONE,
                dropped_len: few(moves.messages.len() - end),
            });
        }
        let bounds = [first, short(moves.steps.len())];
        // `choose` never grows the buffer, so leave room for this many moves at every node, plus
        // the spare slots that `append` writes.
        let room = moves.steps.len() * self.node_count + 8;
        if moves.chosen.len() < room {
            moves.chosen.resize(room, 0);
        }
        // An exact search must not rely on fingerprints, so it caches no views.
        if !self.is_exact {
            let at = scale(key, moves.views.len());
            moves.views[at] = View { key, moves: bounds };
        }
        append(&mut moves.chosen, count, bounds)
    }

    /// Fills `moves.steps` with the steps that the node at `place` can take: on messages, timers,
    /// restarts, calls and a crash. Each step comes with the key of its call or crash, or with
    /// `NONE`.
    #[inline(never)]
    pub(crate) fn find_steps(
        &mut self,
        vector: &StateVector,
        place: usize,
        source: &Source,
        moves: &mut Moves,
    ) {
        let VectorParts {
            nodes,
            environment,
            envelopes,
        } = self.parts(vector);
        let id = NodeId(place as u64);
        let Adversary {
            crashes,
            partition,
            unstarted,
            ..
        } = self.environments.get(environment).adversary;
        let node = nodes[place];
        let mut reach = None;
        moves.steps.clear();
        if unstarted > 0 {
            let boots = self.steps(node, Input::Boot(0));
            return moves.steps.extend(boots.map(|step| (step, START)));
        }
        let steps = &mut moves.steps;
        if self.is_fused(vector) {
            let (index, fused) = self.reach(vector, place, &source.forgeries);
            add(steps, self.lists.get(fused), NONE);
            reach = Some(index);
        } else {
            let is_mine = envelopes
                .iter()
                .map(|envelope| self.receiver(*envelope) == place);
            for &envelope in select(&mut moves.inbox, envelopes, is_mine) {
                if partition.is_none() || !self.blocks(partition, self.ends(envelope).0, place) {
                    for step in self.effective_steps(node, Input::Message(envelope)) {
                        steps.push((step, NONE));
                    }
                }
            }
            let own = self.own_steps(node);
            add(steps, self.lists.get(own), NONE);
            for &forgeries in &source.forgeries {
                let byzantine = self.forgeries.get(forgeries).byzantine;
                if place != byzantine && !self.blocks(partition, byzantine, place) {
                    let forged = self.deceptions(node, place, forgeries);
                    add(steps, self.lists.get(forged), NONE);
                }
            }
        }
        let mut offer = |this: &mut Self, input, action| match reach {
            None => steps.extend(this.steps(node, input).map(|step| (step, action))),
            Some(reach) => {
                let fused = this.outcomes(reach, input);
                add(steps, this.lists.get(fused), action);
            }
        };
        for at in 0..self.environments.get(environment).calls.len() {
            let (client, call) = self.environments.get(environment).calls[at];
            if self.rules.contacts[(client % RETRY) as usize].contains(id) {
                offer(self, Input::Call(call), Self::action(Some(client), place));
            }
        }
        if crashes > 0 && self.rules.can_crash.contains(id) {
            offer(self, Input::Crash, Self::action(None, place));
        }
    }

    #[inline]
    pub(crate) fn environment_after(&mut self, mut environment: u32, made: &Move) -> u32 {
        // The call comes first, because the same step may emit the event that answers it.
        if made.action != NONE {
            environment = self.after_action(environment, made.action);
        }
        self.after_observation(environment, made.observation)
    }

    /// The list of the steps that need no message and no call: timers that fire, and restarts.
    #[inline]
    pub(crate) fn own_steps(&mut self, node: u32) -> u32 {
        if self.nodes.get(node).own_steps == NONE {
            self.find_own_steps(node);
        }
        self.nodes.get(node).own_steps
    }

    #[cold]
    fn find_own_steps(&mut self, node: u32) {
        let inputs: Vec<Input> = match &self.nodes.get(node).status {
            NodeStatus::Up(timers) => {
                let firing = (0..).zip(timers).filter(|(_, timer)| timer.may_fire);
                firing.map(|(at, _)| Input::Timer(at)).collect()
            }
            NodeStatus::Down(unflushed) if self.interner.model.allows_restarts() => {
                (0..=*unflushed).map(Input::Boot).collect()
            }
            NodeStatus::Down(_) | NodeStatus::Byzantine => Vec::new(),
        };
        self.nodes.get_mut(node).own_steps = self.list_steps(node, inputs);
    }

    /// The list of the steps of the node at `place` on a set of forged messages.
    fn deceptions(&mut self, node: u32, place: usize, forgeries: u32) -> u32 {
        self.deceptions.get(node, forgeries).unwrap_or_else(|| {
            let forged = self
                .forgeries
                .get(forgeries)
                .forged
                .iter()
                .filter(|envelope| self.receiver(**envelope) == place);
            let steps = self.list_steps(node, forged.copied().map(Input::Message).collect());
            self.deceptions.insert(node, forgeries, steps)
        })
    }

    /// The list of the steps of `node` on `inputs`, without the steps that change nothing.
    fn list_steps(&mut self, node: u32, inputs: Vec<Input>) -> u32 {
        let steps: Vec<u32> = inputs
            .into_iter()
            .flat_map(|input| self.effective_steps(node, input))
            .collect();
        self.lists.put(&steps)
    }

    /// True if the partition blocks messages from `from` to `to`.
    #[inline]
    pub(crate) fn blocks(&self, partition: Option<usize>, from: usize, to: usize) -> bool {
        partition.is_some_and(|partition| self.rules.partitions[partition].blocks(from, to))
    }
}
