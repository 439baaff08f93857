//! The known states of one node's core, and the audit of its digest and its determinism.
//!
//! The first list of inputs that reaches a state defines the state. If the digest is complete,
//! every other list that reaches the state behaves like the first. The search takes each step only
//! once, perhaps before another list is known, so the audit works from both ends:
//!
//! - A new step is also taken from the latest other list of its state.
//! - A new list of a known state is given steps that were already taken from that state: all of
//!   them early in the search, and later one, in rotation.

use std::collections::HashMap;
use std::sync::Arc;

use quorate_checker::error::{CheckError, Rule};
use quorate_machine::NodeId;

use crate::opaque::fingerprint;
use crate::replay::{Effect, Outcome, Replay, Step};

/// The number of audited steps of a node after which the audit becomes cheaper.
const THOROUGH_AUDITS: usize = 1_000;
/// The most inputs by which a second list may exceed the first. Detours are what reveals a
/// hidden counter, but they slow every replay down.
const DETOUR_MAX: usize = 6;
/// The number of replays that tell a nondeterministic core from an incomplete digest.
const REPEATS: usize = 20;

/// Identifies a state of a core.
pub(crate) type Key = u128;
/// The state before the start.
pub(crate) const UNSTARTED: Key = 0;

/// The state to which `step` leads from the state `from`.
pub(crate) fn successor(from: Key, step: &Step, effect: &Effect) -> Key {
    match effect.digest {
        Some(digest) => fingerprint(&(digest, effect.disk, effect.view)),
        None => fingerprint(&(from, step)),
    }
}

/// A list of inputs. Lists share their beginnings.
#[derive(Clone, Default)]
struct Inputs(Option<Arc<(Inputs, Step)>>);

impl Inputs {
    fn then(&self, step: &Step) -> Self {
        Self(Some(Arc::new((self.clone(), step.clone()))))
    }

    fn steps(&self) -> Vec<&Step> {
        let mut steps = Vec::new();
        let mut rest = self;
        while let Some((earlier, last)) = rest.0.as_deref() {
            steps.push(last);
            rest = earlier;
        }
        steps.reverse();
        steps
    }
}

#[derive(Default)]
struct State {
    first: Inputs,
    second: Option<Inputs>,
    taken: Vec<(Step, Outcome)>,
}

pub(crate) struct States {
    library: Arc<dyn Replay>,
    id: NodeId,
    known: HashMap<Key, State>,
    audits: usize,
    /// A failed audit. Copies of a world share this table, and a later search would otherwise take
    /// the recorded steps without noticing the failure.
    error: Option<CheckError>,
}

impl States {
    pub(crate) fn new(library: Arc<dyn Replay>, id: NodeId) -> Self {
        let known = HashMap::from([(UNSTARTED, State::default())]);
        Self {
            library,
            id,
            known,
            audits: 0,
            error: None,
        }
    }

    /// Returns the outcome of `step` in the state `from`.
    pub(crate) fn step(&mut self, from: Key, step: &Step) -> Result<Outcome, CheckError> {
        if let Some(error) = &self.error {
            return Err(error.clone());
        }
        let Some(state) = self.known.get(&from) else {
            return Err(CheckError::InvalidWorld(
                "the ids inside a library's core cannot be renamed: remove `.symmetric(..)`".into(),
            ));
        };
        if let Some((_, outcome)) = state.taken.iter().find(|(taken, _)| taken == step) {
            return Ok(outcome.clone());
        }
        self.take_new(from, step)
            .inspect_err(|error| self.error = Some(error.clone()))
    }

    fn take_new(&mut self, from: Key, step: &Step) -> Result<Outcome, CheckError> {
        let state = self.known.get_mut(&from).expect("the caller has found it");
        let inputs = state.first.then(step);
        // Without a second list, the first is replayed once more, which tests determinism.
        let second = state.second.as_ref().unwrap_or(&state.first).clone();
        let (outcome, _) = self.library.replay(self.id, &inputs.steps());
        let index = state.taken.len();
        state.taken.push((step.clone(), outcome.clone()));
        if let Outcome::Finished(effect) = &outcome {
            self.arrive(successor(from, step, effect), inputs)?;
        }
        self.audit(from, &second, index)?;
        Ok(outcome)
    }

    /// Records that `inputs` lead to the state `key`, and audits them if the state is known.
    fn arrive(&mut self, key: Key, inputs: Inputs) -> Result<(), CheckError> {
        let Some(state) = self.known.get_mut(&key) else {
            self.known.insert(
                key,
                State {
                    first: inputs,
                    ..State::default()
                },
            );
            return Ok(());
        };
        state.second = Some(inputs.clone());
        let count = state.taken.len();
        if self.audits < THOROUGH_AUDITS || count == 0 {
            (0..count).try_for_each(|index| self.audit(key, &inputs, index))
        } else {
            self.audit(key, &inputs, self.audits % count)
        }
    }

    /// Takes the step with this `index` of the state `key` again, after the inputs `other`.
    fn audit(&mut self, key: Key, other: &Inputs, index: usize) -> Result<(), CheckError> {
        self.audits += 1;
        let state = &self.known[&key];
        let (step, expected) = &state.taken[index];
        let inputs = other.then(step);
        let steps = inputs.steps();
        let (found, _) = self.library.replay(self.id, &steps);
        if found != *expected {
            return Err(self.explain([(&state.first.then(step), expected), (&inputs, &found)]));
        }
        // What the digest omits may show only some steps later, so the list is carried forward.
        if let Outcome::Finished(effect) = &found {
            let next = successor(key, step, effect);
            if let Some(next) = self.known.get_mut(&next) {
                let first = next.first.steps();
                if steps != first && steps.len() <= first.len() + DETOUR_MAX {
                    next.second = Some(inputs);
                }
            }
        }
        Ok(())
    }

    /// The error for two lists of inputs that should have had the same outcome.
    fn explain(&self, runs: [(&Inputs, &Outcome); 2]) -> CheckError {
        let id = self.id;
        let mut evidence = format!(
            "the digest of {id} omits something: two lists of inputs have the same digest before \
             their last input, which then has different results."
        );
        for (inputs, outcome) in runs {
            let steps = inputs.steps();
            let list: String = steps.iter().map(|step| format!("\n    {step}")).collect();
            let mut repeats = (0..REPEATS).map(|_| self.library.replay(id, &steps).0);
            if let Some(other) = repeats.find(|other| other != outcome) {
                let evidence = format!(
                    "the core of {id} is not deterministic. The inputs{list}\n  lead once to \
                     {outcome:?}\n  and once to {other:?}.\nGive the library a generator that \
                     has a fixed seed or calls `choose`, and sort what you take from a hash map."
                );
                return CheckError::Broken {
                    rule: Rule::Deterministic,
                    evidence,
                };
            }
            evidence += &format!("\n  The inputs{list}\n  lead to {outcome:?}");
            if let (_, Some(digest)) = self.library.replay(id, &steps) {
                evidence += &format!("\n  with the digest {digest}");
            }
        }
        CheckError::Broken {
            rule: Rule::CompleteDigest,
            evidence,
        }
    }
}
