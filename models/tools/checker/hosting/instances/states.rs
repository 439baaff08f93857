//! The known states of one instance of a third-party library.
//!
//! An instance cannot be cloned, so a state is reached by a *list* of inputs. A step is taken on an
//! instance that has had exactly that list and is still [alive](crate::instances::pool), or else on
//! a new instance that replays the list. States are identified by their *digest*, a text that the
//! user computes from the instance. The *audit* in this module tests that the instance is
//! deterministic, and that the digest omits nothing that matters. A step uses its instance up, so
//! each repetition has another instance.
//!
//! The first list of inputs that reaches a state defines the state. If the digest is complete,
//! every other list that reaches the state behaves like the first. The search takes each step only
//! once, perhaps before another list is known, so the audit covers both orders of discovery:
//!
//! - When a new step is taken from a state, it is also taken after the latest other list that
//!   reached the state.
//! - When a new list reaches a known state, steps that were already taken from that state are taken
//!   again after the new list. Early in the search all those steps are repeated. Later only one is,
//!   chosen in rotation.
//!
//! Early in the search, the audit also repeats each new step many times, repeats a step that
//! returns to its own state, and extends other lists by several known steps in a row.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::fmt;
use std::sync::Arc;

use quorate_checker::error::{CheckError, Rule};
use quorate_machine::NodeId;

use crate::instances::pool::Alive;
use crate::instances::replay::{Cause, ConnectionBroke, Effect, Outcome, Replay, Step};
use crate::values::opaque_value::{Opaque, fingerprint};

/// After this many audited steps of a node, a new list is tested with only one known step instead
/// of all.
const THOROUGH_AUDITS: usize = 1_000;
/// The most inputs by which a state's second list may be longer than its first, when an audit
/// extends that list. A longer list can reveal a counter that the digest omits, but slows every
/// replay down.
const DETOUR_MAX: usize = 6;
/// The number of times that a list is replayed to distinguish a nondeterministic instance from an
/// incomplete digest.
const REPEATS: usize = 20;
/// A node's first steps, up to this number, are audited more thoroughly: each is repeated
/// [`REPEATS`] times, and its list is extended by further known steps. One would not be
/// enough, since a small hash map often iterates in the same order twice by chance.
const EARLY_STEPS: usize = 64;
/// The most known steps that one call of `follow` takes.
const FOLLOWED_STEPS: usize = 16;
/// The number of times that a loop, which is a step that returns to its own state, is repeated.
const LAPS: usize = 32;
/// The maximum number of distinct loops of a node that are repeated. The limit applies once to
/// timers and once to other inputs. Timers count separately because ignored messages would use up a
/// common allowance.
const LOOPS: usize = 16;
/// The maximum length of a list of inputs. A step may replay all earlier inputs, so the cost of a
/// list can grow with the square of its length.
const INPUTS_MAX: usize = 2_000;

/// Identifies a state of an instance.
pub(crate) type Key = u128;
/// The state before the start.
pub(crate) const UNSTARTED: Key = 0;

/// The state to which `step` leads from the state `from`.
pub(crate) fn successor(from: Key, step: &Step, effect: &Effect) -> Key {
    match effect.digest {
        Some(digest) => fingerprint(&(digest, &effect.durable, &effect.view)),
        None => fingerprint(&(from, step)),
    }
}

/// A list of inputs. Lists share their beginnings.
#[derive(Clone, Default)]
pub(crate) struct Inputs {
    /// The list without its last step, and that step. `None` for the empty list.
    split: Option<Arc<(Inputs, Step)>>,
    pub(crate) hash: u128,
}

/// Drops a long list in a loop. A recursion could overflow the stack.
impl Drop for Inputs {
    fn drop(&mut self) {
        while let Some((mut earlier, _)) = self.split.take().and_then(Arc::into_inner) {
            self.split = earlier.split.take();
        }
    }
}

impl PartialEq for Inputs {
    fn eq(&self, other: &Self) -> bool {
        self.hash == other.hash
    }
}

impl fmt::Debug for Inputs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.steps()).finish()
    }
}

impl Inputs {
    pub(crate) fn then(&self, step: &Step) -> Self {
        Self {
            split: Some(Arc::new((self.clone(), step.clone()))),
            hash: fingerprint(&(self.hash, step)),
        }
    }

    /// The list as a part of a node's state.
    pub(crate) fn wrapped(self) -> Opaque {
        let key = self.hash;
        Opaque::keyed(self, key)
    }

    pub(crate) fn steps(&self) -> Vec<&Step> {
        let mut steps = Vec::new();
        let mut rest = self;
        while let Some((earlier, last)) = rest.split.as_deref() {
            steps.push(last);
            rest = earlier;
        }
        steps.reverse();
        steps
    }

    /// Names the kind of input that this list repeats most often, and says what to do about it.
    fn blame(&self) -> String {
        let mut times: BTreeMap<String, usize> = BTreeMap::new();
        for step in self.steps() {
            let sentences = match &step.cause {
                Cause::Timer(timer) => format!(
                    "the timer {timer:?}. Give it a budget, and a delay that is not very short"
                ),
                Cause::Message(peer, sent) if sent.downcast::<ConnectionBroke>().is_some() => {
                    format!(
                        "the notice that the connection to {peer} has broken. While a cut lasts or \
                         a node is down, each resend may break it again: add a digest that is the \
                         same after each, or remove those faults"
                    )
                }
                Cause::Message(peer, _) => format!(
                    "a message from {peer}. Look for messages that cause each other, or choose a \
                     network that repeats none"
                ),
                Cause::Call(_) => "a call. Look for one that is refused without end".to_owned(),
                Cause::Start(_) => continue,
            };
            *times.entry(sentences).or_default() += 1;
        }
        let most = times.into_iter().max_by_key(|(_, times)| *times);
        most.map(|(sentences, _)| format!("The most frequent is {sentences}"))
            .unwrap_or_default()
    }
}

#[derive(Default)]
struct State {
    /// The first list of inputs that reached the state.
    first: Inputs,
    /// The latest other list that reached the state.
    second: Option<Inputs>,
    /// The steps that were taken from the state, with their outcomes.
    taken: Vec<(Step, Outcome)>,
}

pub(crate) struct States {
    library: Arc<dyn Replay>,
    id: NodeId,
    known: HashMap<Key, State>,
    alive: Alive,
    /// True if the world has declared that its verdict depends on a digest. Otherwise the library
    /// must not return one.
    has_digest: bool,
    audits: usize,
    steps: usize,
    timer_loops: usize,
    other_loops: usize,
    /// The error of a failed audit, which every later step returns again. Copies of a world share
    /// this table, and a later search would otherwise take the recorded steps without noticing the
    /// failure.
    error: Option<CheckError>,
}

impl States {
    pub(crate) fn new(library: Arc<dyn Replay>, id: NodeId, has_digest: bool) -> Self {
        let known = HashMap::from([(UNSTARTED, State::default())]);
        Self {
            library,
            id,
            known,
            alive: Alive::new(),
            has_digest,
            audits: 0,
            steps: 0,
            timer_loops: 0,
            other_loops: 0,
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
                "the ids inside a library's instance cannot be renamed: remove `.symmetric(..)`"
                    .into(),
            ));
        };
        if let Some((_, outcome)) = state.taken.iter().find(|(taken, _)| taken == step) {
            return Ok(outcome.clone());
        }
        self.take_new(from, step)
            .inspect_err(|error| self.error = Some(error.clone()))
    }

    fn take_new(&mut self, from: Key, step: &Step) -> Result<Outcome, CheckError> {
        #[cfg(feature = "tokio")]
        crate::panics::watch();
        let inputs = self.known[&from].first.then(step);
        let outcome = self.run(&inputs);
        let state = self.known.get_mut(&from).expect("the caller has found it");
        // Without a second list, the first is run once more, which tests determinism.
        let second = state.second.as_ref().unwrap_or(&state.first).clone();
        let index = state.taken.len();
        state.taken.push((step.clone(), outcome.clone()));
        self.check_limits(&inputs, step, &outcome)?;
        let Outcome::Finished(effect) = &outcome else {
            self.audit(from, &second, index)?;
            return Ok(outcome);
        };
        let to = successor(from, step, effect);
        self.arrive(to, inputs.clone())?;
        self.audit(from, &second, index)?;
        self.steps += 1;
        if self.steps <= EARLY_STEPS {
            for _ in 0..REPEATS {
                self.retake(from, &self.known[&from].first, index)?;
            }
            // Instances that share state, such as a thread-local clock, disturb each other while
            // they are alive. A replay is not interrupted, so it then has another outcome.
            let (replayed, _) = self.library.replay(self.id, &inputs.steps());
            if replayed != outcome {
                return Err(self.explain([(&inputs, &outcome), (&inputs, &replayed)]));
            }
            self.follow(to, second.then(step))?;
        }
        if to == from {
            self.repeat_loop(from, inputs, index)?;
        }
        Ok(outcome)
    }

    /// Returns the outcome of the last of `inputs`, and keeps the instance alive.
    fn run(&self, inputs: &Inputs) -> Outcome {
        let (earlier, last) = inputs.split.as_deref().expect("there is at least a start");
        let mut instance = self.alive.take(earlier.hash);
        let steps = if instance.is_some() {
            vec![last]
        } else {
            inputs.steps()
        };
        let (outcome, _) = self.library.resume(self.id, &mut instance, &steps);
        if let Some(instance) = instance {
            self.alive.keep(inputs.hash, instance);
        }
        outcome
    }

    /// Returns an error if a step exceeds a limit of the search, such as the number of draws. The
    /// library is not at fault then, so this must end the check rather than count as a
    /// counterexample.
    fn check_limits(
        &self,
        inputs: &Inputs,
        step: &Step,
        outcome: &Outcome,
    ) -> Result<(), CheckError> {
        let problem = match outcome {
            Outcome::Finished(effect) if effect.digest.is_some() && !self.has_digest => {
                "`digest` returns `Some`, so it must also do so when n0 first starts".to_owned()
            }
            Outcome::Finished(_) if inputs.steps().len() > INPUTS_MAX => format!(
                "the instance has taken over {INPUTS_MAX} inputs without repeating a state. {}",
                inputs.blame()
            ),
            Outcome::Finished(_) | Outcome::Draws(_) | Outcome::Failed(_) | Outcome::Mistake(_) => {
                return Ok(());
            }
        };
        let id = self.id;
        Err(CheckError::InvalidWorld(format!(
            "{step} at {id}: {problem}"
        )))
    }

    /// Repeats, many times in a row, the step with this `index`, which leads from the state `key`
    /// back to that state. The search itself takes such a step only once. It would therefore miss a
    /// counter that the digest omits, and that has an effect only after several ticks.
    fn repeat_loop(
        &mut self,
        key: Key,
        mut inputs: Inputs,
        index: usize,
    ) -> Result<(), CheckError> {
        let (step, _) = &self.known[&key].taken[index];
        let loops = if matches!(step.cause, Cause::Timer(_)) {
            &mut self.timer_loops
        } else {
            &mut self.other_loops
        };
        *loops += 1;
        if *loops > LOOPS {
            return Ok(());
        }
        for _ in 0..LAPS {
            inputs = self.retake(key, &inputs, index)?;
        }
        self.follow(key, inputs)
    }

    /// Extends `inputs`, which lead to the state `key`, by steps that were already taken, breadth
    /// first. Checks that each step has its recorded outcome.
    fn follow(&self, key: Key, inputs: Inputs) -> Result<(), CheckError> {
        let mut queue = VecDeque::from([(key, inputs)]);
        let mut left = FOLLOWED_STEPS;
        while let Some((key, inputs)) = queue.pop_front() {
            for (index, (step, outcome)) in self.known[&key].taken.iter().enumerate().take(left) {
                left -= 1;
                let longer = self.retake(key, &inputs, index)?;
                if let Outcome::Finished(effect) = outcome {
                    queue.push_back((successor(key, step, effect), longer));
                }
            }
        }
        Ok(())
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
    /// Returns the extended list if the outcome is the recorded one.
    fn retake(&self, key: Key, other: &Inputs, index: usize) -> Result<Inputs, CheckError> {
        let state = &self.known[&key];
        let (step, expected) = &state.taken[index];
        let inputs = other.then(step);
        let found = self.run(&inputs);
        if found != *expected {
            return Err(self.explain([(&state.first.then(step), expected), (&inputs, &found)]));
        }
        Ok(inputs)
    }

    /// As [`States::retake`], but also keeps the extended list as the second list of the state that
    /// it leads to.
    fn audit(&mut self, key: Key, other: &Inputs, index: usize) -> Result<(), CheckError> {
        self.audits += 1;
        let inputs = self.retake(key, other, index)?;
        let steps = inputs.steps();
        // What the digest omits may show only some steps later, so the list is carried forward.
        if let (step, Outcome::Finished(effect)) = &self.known[&key].taken[index] {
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
                    "the instance of {id} is not deterministic. The inputs{list}\n  lead once to \
                     {outcome:?}\n  and once to {other:?}.\nGive the library a generator that \
                     has a fixed seed or calls `choose`, sort what you take from a hash map, and \
                     keep no state in static or thread-local variables."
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
