//! The moves of a node: the steps that it can take in a state, with the messages that each makes obsolete.
//!
//! They depend only on the *view* of the node: itself, the messages that it can receive, those that only it keeps from
//! being obsolete, and the calls and faults that are on offer. States that are expanded one after the other share most of
//! their views, so the moves of recent ones are kept.

use quorate_machine::{NodeId, NodeSet};
use smallvec::SmallVec;

use super::interner::NodeStatus;
use super::memo::scale;
use super::numbers::{Fingerprint, Input, NONE, StateVector, places, short};
use super::space::Space;
use crate::state::Adversary;

/// The number of views that are kept, and of their moves, roughly.
const VIEWS: usize = 1 << 13;
const MOVES: usize = 1 << 14;

/// A step that a node can take.
#[derive(Clone, Copy)]
pub(super) struct Move {
    /// The change of the fingerprint by the new node and the messages that are dropped.
    pub(super) change: Fingerprint,
    pub(super) step: u32,
    pub(super) after: u32,
    pub(super) place: u8,
    /// True if it is a transition even if it adds no message.
    pub(super) changes: bool,
    /// The key of the call or the crash for [`Space::after_action`], and the observation. Each may be [`NONE`].
    pub(super) action: u32,
    pub(super) observation: u32,
    /// The start in [`Moves::messages`] of those that it may add and then those that it drops, and the number of each.
    start: u32,
    lens: [u16; 2],
}

/// A view by its fingerprint and its node, and the bounds of its moves.
#[derive(Clone, Copy, Default)]
struct View {
    key: u64,
    node: u32,
    moves: [u32; 2],
}

/// The moves of recent views.
#[derive(Default)]
pub(super) struct Moves {
    views: Vec<View>,
    pub(super) list: Vec<Move>,
    messages: Vec<u32>,
    /// Buffers for one view: its steps, each with its action, and the messages that only its node keeps.
    steps: Vec<(u32, u32)>,
    kept: Vec<u32>,
}

impl Moves {
    /// Forgets all if there are too many, or if the world has more nodes than the views are made for. Until the next call the
    /// indices of moves stay valid.
    pub(super) fn make_room(&mut self, distinct_nodes: usize) {
        let views = (distinct_nodes * 16).next_power_of_two().min(VIEWS);
        if MOVES < self.list.len() || self.views.len() < views {
            self.views.clear();
            self.views.resize(views, View::default());
            self.list.clear();
            self.messages.clear();
        }
    }

    /// The messages that a move may add, some marked with [`DONE_WITH`](super::space::DONE_WITH).
    #[inline]
    pub(super) fn sent(&self, made: &Move) -> &[u32] {
        &self.messages[made.start as usize..made.start as usize + usize::from(made.lens[0])]
    }

    /// The messages that a move drops.
    #[inline]
    pub(super) fn dropped(&self, made: &Move) -> &[u32] {
        let start = made.start as usize + usize::from(made.lens[0]);
        &self.messages[start..start + usize::from(made.lens[1])]
    }

    /// The bounds of the moves of a view, if it is recent.
    #[inline]
    pub(super) fn get(&self, key: u64, node: u32) -> Option<[u32; 2]> {
        let view = self.views[scale(key, self.views.len())];
        (view.key == key && view.node == node).then_some(view.moves)
    }
}

impl Space<'_> {
    /// Finds the moves of the node at `place`, and keeps them by the fingerprint of its view. `keepers` has for each message
    /// the place that alone keeps it from being obsolete, if one does.
    #[inline(never)]
    pub(super) fn find_moves(
        &mut self,
        vector: &StateVector,
        place: usize,
        key: u64,
        keepers: &[u8],
        moves: &mut Moves,
    ) -> [u32; 2] {
        let (node, first) = (vector[place], short(moves.list.len()));
        moves.steps.clear();
        self.find_steps(vector, place, &mut moves.steps);
        moves.kept.clear();
        for (envelope, keeper) in self.parts(vector).2.iter().zip(keepers) {
            if usize::from(*keeper) == place {
                moves.kept.push(*envelope);
            }
        }
        for &(step, action) in &moves.steps {
            let (entry, start) = (*self.stepped(step), moves.messages.len());
            for envelope in self.lists.get(entry.outgoing) {
                moves.messages.push(*envelope);
            }
            let (sent, mut change) = (moves.messages.len(), 0);
            if entry.after != node {
                change = (self.nodes.fingerprint(entry.after))
                    .wrapping_sub(self.nodes.fingerprint(node));
                for &envelope in &moves.kept {
                    if self.is_obsolete_for(entry.after, envelope) {
                        moves.messages.push(envelope);
                        change = change.wrapping_sub(self.envelopes.get(envelope).fingerprint);
                    }
                }
            }
            let lens = [sent - start, moves.messages.len() - sent];
            moves.list.push(Move {
                change,
                step,
                after: entry.after,
                place: place.to_le_bytes()[0],
                changes: entry.after != node || action != NONE || entry.observation != NONE,
                action,
                observation: entry.observation,
                start: short(start),
                lens: lens
                    .map(|len| u16::try_from(len).expect("a step has fewer than 2^16 messages")),
            });
        }
        let (at, bounds) = (
            scale(key, moves.views.len()),
            [first, short(moves.list.len())],
        );
        // An exact search trusts no fingerprint.
        if !self.is_exact {
            moves.views[at] = View {
                key,
                node,
                moves: bounds,
            };
        }
        bounds
    }

    /// Finds the steps of the node at `place`, each with its action: on messages, timers, restarts, calls and a crash.
    #[inline]
    pub(super) fn find_steps(
        &mut self,
        vector: &StateVector,
        place: usize,
        steps: &mut Vec<(u32, u32)>,
    ) {
        let ((nodes, environment, envelopes), id) = (self.parts(vector), NodeId(place as u64));
        let Adversary { crashes, cut, .. } = self.environments.get(environment).adversary;
        let (node, mut reach) = (nodes[place], None);
        let mut add =
            |list: &[u32], action| list.iter().for_each(|step| steps.push((*step, action)));
        if self.is_fused(vector) {
            let (index, fused) = self.reach(vector, place);
            add(self.lists.get(fused), NONE);
            reach = Some(index);
        } else {
            for &envelope in envelopes {
                let (from, to) = self.ends(envelope);
                if to == place && !self.blocks(cut, from, to) {
                    add(
                        self.effective_step(node, Input::Message(envelope))
                            .as_slice(),
                        NONE,
                    );
                }
            }
            let own = self.own_steps(node);
            add(self.lists.get(own), NONE);
            for byzantine in places(self.rules.byzantine, nodes.len()) {
                if place != byzantine && !self.blocks(cut, byzantine, place) {
                    let forgeries = self.forgeries(byzantine, self.inbox(envelopes, byzantine));
                    let forged = self.deceptions(node, place, forgeries);
                    add(self.lists.get(forged), NONE);
                }
            }
        }
        let mut offer = |this: &mut Self, input, action| match reach {
            None => add(this.step(node, input).as_slice(), action),
            Some(reach) => {
                let fused = this.outcomes(reach, input);
                add(this.lists.get(fused), action);
            }
        };
        for at in 0..self.environments.get(environment).calls.len() {
            let (client, call) = self.environments.get(environment).calls[at];
            if self.rules.contacts[client as usize].contains(id) {
                offer(self, Input::Call(call), Self::action(Some(client), place));
            }
        }
        if crashes > 0 && self.rules.can_crash.contains(id) {
            offer(self, Input::Crash, Self::action(None, place));
        }
    }

    /// The isolated nodes: those to which nothing new can come (see [`crate::persistent_sets`]).
    pub(super) fn isolated(&mut self, vector: &StateVector) -> SmallVec<[usize; 8]> {
        let (nodes, environment, _) = self.parts(vector);
        let Adversary { crashes, cuts, cut } = self.environments.get(environment).adversary;
        let may_crash = crashes > 0 && !self.rules.can_crash.is_empty();
        if may_crash || cuts > 0 || cut.is_some() || !self.rules.byzantine.is_empty() {
            return SmallVec::new();
        }
        let mut reachable = NodeSet::EMPTY;
        for (place, node) in nodes.iter().enumerate() {
            let mut reached = self.may_send(*node);
            reached.remove(NodeId(place as u64));
            reachable = reachable.union(reached);
        }
        for (client, at) in self
            .clients(self.clients_of(environment))
            .iter()
            .enumerate()
        {
            let made = at.next + u32::from(at.waiting.is_some());
            if made < self.rules.scripts[client] {
                reachable = reachable.union(self.rules.contacts[client]);
            }
        }
        let places = 0..self.node_count;
        places
            .filter(|place| !reachable.contains(NodeId(*place as u64)))
            .collect()
    }

    /// The list of the steps that need no message and no call: timers that fire, and restarts.
    #[inline]
    pub(super) fn own_steps(&mut self, node: u32) -> u32 {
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
            NodeStatus::Down(unflushed) => (0..=*unflushed).map(Input::Boot).collect(),
            NodeStatus::Byzantine => Vec::new(),
        };
        self.nodes.get_mut(node).own_steps = self.list_steps(node, inputs);
    }

    /// The list of the steps of the node at `place` on a set of forged messages.
    fn deceptions(&mut self, node: u32, place: usize, forgeries: u32) -> u32 {
        self.deceptions.get(node, forgeries).unwrap_or_else(|| {
            let forged = self.forgeries.get(forgeries).forged.iter();
            let forged = forged.filter(|envelope| self.receiver(**envelope) == place);
            let steps = self.list_steps(node, forged.copied().map(Input::Message).collect());
            self.deceptions.insert(node, forgeries, steps)
        })
    }

    /// The list of the steps on these inputs that change something.
    fn list_steps(&mut self, node: u32, inputs: Vec<Input>) -> u32 {
        let steps = inputs
            .into_iter()
            .filter_map(|input| self.effective_step(node, input));
        let steps: Vec<u32> = steps.collect();
        self.lists.put(&steps)
    }

    /// True if the cut blocks messages from `from` to `to`.
    #[inline]
    pub(super) fn blocks(&self, cut: Option<usize>, from: usize, to: usize) -> bool {
        cut.is_some_and(|cut| self.rules.cuts[cut].blocks(from, to))
    }
}
