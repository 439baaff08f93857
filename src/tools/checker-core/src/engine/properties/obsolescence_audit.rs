//! Checks that dropping obsolete messages (those that can never have an effect again) is sound, by
//! searching the reduced model that drops them.
//!
//! Searching with every message kept would be simpler, but all but the smallest models then have
//! too many states. Soundness needs only two conditions in each state: every message that *may
//! have been dropped on the way to it* is still obsolete, and would change nothing if it were
//! delivered. So each state of the reduced model gets the union of those messages over all paths,
//! as in a data-flow analysis, and is expanded again when its set grows. By induction on paths, the
//! model that keeps all messages then reaches the same states, apart from the dropped messages.

use std::collections::{HashMap, VecDeque};

use fastrand::Rng;
use foldhash::fast::FixedState;
use smallvec::SmallVec;

use crate::engine::WALK;
use crate::engine::space::{Forgeries, Origin, Space};
use crate::engine::storage::ids_and_hashes::{
    Fingerprint, Input, NONE, StateVector, VectorParts, bits, short,
};
use crate::engine::storage::state_vectors::StateVectors;
use crate::engine::successors::Successors;
use crate::error::SoundnessError;
use crate::models::DynModel;
use crate::states::state::{DynEnvelope, ModelState};
use crate::values::value::Shared;

/// A bit set of message numbers.
#[derive(Clone, Default)]
struct Messages(SmallVec<u64, 2>);

impl Messages {
    /// Adds a message. True if it is new.
    fn insert(&mut self, envelope: u32) -> bool {
        let at = envelope as usize / 64;
        let bit = 1 << (envelope % 64);
        self.0.resize(self.0.len().max(at + 1), 0);
        let is_new = self.0[at] & bit == 0;
        self.0[at] |= bit;
        is_new
    }

    /// Adds all messages of `other`. Returns true if any of them is new.
    fn merge(&mut self, other: &Self) -> bool {
        self.0.resize(self.0.len().max(other.0.len()), 0);
        let words = self.0.iter_mut().zip(&other.0);
        words.fold(false, |grew, (own, other)| {
            grew | (std::mem::replace(own, *own | other) != *own)
        })
    }

    fn iter(&self) -> impl Iterator<Item = u32> {
        let words = (0..).step_by(64).zip(&self.0);
        words.flat_map(|(first, word)| bits(*word).map(move |bit| short(first + bit)))
    }
}

/// The states that were reached, each with the messages that may have been dropped before it.
#[derive(Default)]
struct Reached {
    vectors: StateVectors,
    indices: HashMap<Fingerprint, usize, FixedState>,
    dropped: Vec<Messages>,
    waiting: VecDeque<usize>,
    is_waiting: Vec<bool>,
}

impl Reached {
    fn add(&mut self, (vector, fingerprint): (&StateVector, Fingerprint), dropped: &Messages) {
        let count = self.vectors.len();
        let at = *self.indices.entry(fingerprint).or_insert(count);
        if at == count {
            self.vectors.push(vector, fingerprint);
            self.dropped.push(Messages::default());
            self.is_waiting.push(false);
        }
        // A new state must be expanded even if no message was dropped before it.
        let grew = self.dropped[at].merge(dropped) || at == count;
        if grew && !std::mem::replace(&mut self.is_waiting[at], true) {
            self.waiting.push_back(at);
        }
    }
}

/// Checks that every message that a model drops stays obsolete and would have no effect.
///
/// The search is breadth first and without symmetry, and stops once it knows more than `states_max`
/// states. Returns true if it covered all states. Otherwise another `states_max / 4` states are
/// checked on random walks, which reach deeper.
///
/// # Errors
///
/// Describes a message that breaks a condition, and a state in which it does so.
pub fn check_dropped(model: &DynModel, states_max: usize) -> Result<bool, SoundnessError> {
    let mut space = Space::new(model);
    let mut reached = Reached::default();
    let (initial, fingerprint) = space.initial();
    let at_first = space.dropped_before(&initial);
    reached.add((&initial, fingerprint), &at_first);
    let mut successors = Successors::default();
    while reached.vectors.len() <= states_max {
        let Some(at) = reached.waiting.pop_front() else {
            return Ok(true);
        };
        reached.is_waiting[at] = false;
        let vector = reached.vectors.get(at).0.to_vec();
        let mut dropped = reached.dropped[at].clone();
        let (next, steps) = space
            .advance(&vector, &mut dropped, &mut successors)
            .map_err(SoundnessError::Refuted)?;
        for (index, step) in steps {
            let dropped = space.dropped_after(&vector, &dropped, step, next.get(index).0);
            reached.add(next.get(index), &dropped);
        }
        // `advance` may have added messages. They have been audited here and passed on to the
        // successors, so they are no reason to queue this state again.
        reached.dropped[at].merge(&dropped);
    }
    let mut rng = Rng::with_seed(1);
    let mut vector = initial.clone();
    let mut dropped = at_first.clone();
    for _ in 0..states_max / 4 {
        let (next, steps) = space
            .advance(&vector, &mut dropped, &mut successors)
            .map_err(SoundnessError::Refuted)?;
        if let Some((index, step)) = rng.choice(steps).filter(|_| rng.usize(..WALK) != 0) {
            let (successor, _) = next.get(index);
            dropped = space.dropped_after(&vector, &dropped, step, successor);
            vector = successor.to_vec();
        } else {
            // The walk has ended, so the next one begins.
            vector.clone_from(&initial);
            dropped.clone_from(&at_first);
        }
    }
    Ok(false)
}

impl Space<'_> {
    /// The messages that were dropped while the nodes booted, and during the prefix, the fixed
    /// steps that lead to the model's initial state.
    fn dropped_before(&mut self, initial: &StateVector) -> Messages {
        let (_, prefix) = self.interner.model.begin();
        let whole = self.interner.model.clone().with_obsolete();
        let state = prefix.iter().fold(whole.booted(), |state, action| {
            whole.apply(&state, action).unwrap_or(state)
        });
        let mut dropped = Messages::default();
        for sent in state.network.iter() {
            let envelope = self.interner.number_envelope(sent.clone());
            if let Some(envelope) =
                envelope.filter(|envelope| !self.parts(initial).envelopes.contains(envelope))
            {
                dropped.insert(envelope);
            }
        }
        self.register(Origin::Initial);
        dropped
    }

    /// Expands a state and checks it. Returns its successors, and the index and the step of each
    /// successor that is within the boundary.
    fn advance(
        &mut self,
        vector: &StateVector,
        dropped: &mut Messages,
        successors: &mut Successors,
    ) -> Result<(StateVectors, Vec<(usize, u32)>), String> {
        let next = self.successors(vector, successors);
        if !self.has_failed(vector[self.node_count]) {
            self.audit(vector, dropped, successors)?;
        }
        let within = (0..next.len()).filter(|at| self.is_within_boundary(next.get(*at).0));
        let steps = within.map(|at| (at, successors.step(at))).collect();
        Ok((next, steps))
    }

    /// The messages that were dropped before a state, and on the way to one of its successors.
    fn dropped_after(
        &self,
        vector: &StateVector,
        before: &Messages,
        step: u32,
        next: &StateVector,
    ) -> Messages {
        let kept = self.parts(next).envelopes;
        let mut dropped = before.clone();
        let sent = if step == NONE { &[] } else { self.sent(step) };
        for envelope in self.parts(vector).envelopes.iter().chain(sent) {
            if !kept.contains(envelope) {
                dropped.insert(*envelope);
            }
        }
        dropped
    }

    /// Checks the conditions for the `dropped` messages in `vector`, which must be the state that
    /// was expanded last. A step whose only effect is to send obsolete messages has no successor,
    /// so its messages are added to `dropped` here.
    fn audit(
        &mut self,
        vector: &StateVector,
        dropped: &mut Messages,
        Successors { source, moves, .. }: &Successors,
    ) -> Result<(), String> {
        let VectorParts {
            nodes, envelopes, ..
        } = self.parts(vector);
        for made in moves.chosen().iter().map(|at| moves.list[*at as usize]) {
            let step = made.step;
            if made.action == NONE && self.is_inert(vector, nodes[usize::from(made.place)], step) {
                let sent = self
                    .sent(step)
                    .iter()
                    .filter(|envelope| !envelopes.contains(envelope));
                sent.for_each(|envelope| _ = dropped.insert(*envelope));
            }
        }
        // With fused steps, a node also stands for every state that it can reach by invisible
        // steps, so the dropped messages must have no effect in those states either.
        let mut hidden: Vec<Box<[u32]>> = nodes.iter().map(|node| [*node].into()).collect();
        if self.is_fused(vector) {
            for (place, hidden) in hidden.iter_mut().enumerate() {
                let (reach, _) = self.reach(vector, place, &source.forgeries);
                hidden.clone_from(&self.fusion.reaches[reach as usize].nodes);
            }
        }
        let mut open: Vec<u32> = dropped.iter().collect();
        while let Some(envelope) = open.pop() {
            if !self.is_obsolete(vector, envelope) {
                return Err(self.refutation(vector, envelope, "is not obsolete"));
            }
            for node in &hidden[self.receiver(envelope)] {
                for step in self.effective_steps(*node, Input::Message(envelope)) {
                    if !self.is_inert(vector, *node, step) {
                        return Err(self.refutation(vector, envelope, "has an effect"));
                    }
                    let sent = self
                        .sent(step)
                        .iter()
                        .filter(|envelope| !envelopes.contains(envelope));
                    // A model that keeps all messages would also have the replies to a dropped
                    // message, so those replies must meet the conditions too.
                    open.extend(sent.filter(|envelope| dropped.insert(**envelope)));
                }
            }
        }
        // A Byzantine node forges from what it has received. Giving it back the dropped messages
        // must not let it forge anything new.
        for &before in &source.forgeries {
            let Forgeries {
                byzantine,
                ref received,
                ..
            } = *self.forgeries.get(before);
            let mut received = received.to_vec();
            received.extend(
                dropped
                    .iter()
                    .filter(|envelope| self.receiver(*envelope) == byzantine),
            );
            self.interner.sort(&mut received);
            let after = self.forgeries(byzantine, &received);
            let [before, after] = [before, after].map(|number| &self.forgeries.get(number).forged);
            if let Some(forged) = after.iter().find(|forgery| !before.contains(forgery)) {
                return Err(self.refutation(vector, *forged, "cannot be forged"));
            }
        }
        Ok(())
    }

    fn is_obsolete(&mut self, vector: &StateVector, envelope: u32) -> bool {
        let (from, to) = self.ends(envelope);
        self.is_obsolete_for(vector[from], envelope) && self.is_obsolete_for(vector[to], envelope)
    }

    /// True if a step leaves its node and the environment as they are, and sends nothing that is
    /// new and not obsolete.
    fn is_inert(&mut self, vector: &StateVector, node: u32, step: u32) -> bool {
        let VectorParts {
            environment,
            envelopes,
            ..
        } = self.parts(vector);
        let entry = *self.stepped(step);
        entry.after == node
            && self.after_observation(environment, entry.observation) == environment
            && (0..self.sent(step).len()).all(|at| {
                let envelope = self.sent(step)[at];
                envelopes.contains(&envelope) || self.is_obsolete(vector, envelope)
            })
    }

    #[cold]
    fn refutation(&self, vector: &StateVector, envelope: u32, fault: &str) -> String {
        let VectorParts {
            nodes,
            environment,
            envelopes,
        } = self.parts(vector);
        let interner = &self.interner;
        let network = envelopes
            .iter()
            .map(|envelope| interner.envelope_content(*envelope));
        let state = ModelState::new(
            interner.node_contents(nodes).into_iter().cloned().collect(),
            Shared::new(network.cloned().collect()),
            interner.environment_content(environment).clone(),
        );
        let DynEnvelope {
            to, from, message, ..
        } = &**interner.envelope_content(envelope);
        format!(
            "after messages were dropped as obsolete, {message:?} from {from} to {to} {fault} in \
             this state:\n{state:?}"
        )
    }
}
