//! The reference search: a model as a [`stateright::Model`], for stateright's checkers and its
//! Explorer.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::action::Action;
use crate::engine::{Progress, Verdict, Watch};
use crate::property::Kind;
use crate::state::ModelState;
use crate::tooling::{DynModel, sentence_in};
use stateright::{Checker as _, Expectation, HasDiscoveries, Model, Path, Property};

/// A [`DynModel`] as a stateright [`Model`]. Symmetry and the fusion of steps are ignored: each
/// permutation of a state is a separate state, and each step a separate transition.
pub struct Reference {
    model: DynModel,
    /// A bit for each property that already has a discovery, which is stateright's term for a
    /// counterexample or an example. Such a property is not evaluated again, because stateright
    /// 0.31 would overwrite the discovery with every later one.
    decided: AtomicU64,
    /// The number of transitions that leave the model's boundary. stateright drops them without
    /// counting them.
    cut_off: AtomicUsize,
    /// Once this is true, no state has actions. stateright has no other way to stop a search.
    is_stopped: AtomicBool,
    /// The text of a step in the Explorer: see [`Reference::with_step_text`].
    step_text: fn(&DynModel, &ModelState, &Action) -> String,
}

impl Reference {
    /// Wraps a model.
    pub fn new(model: impl Into<DynModel>) -> Self {
        Self {
            model: model.into(),
            decided: AtomicU64::new(0),
            cut_off: AtomicUsize::new(0),
            is_stopped: AtomicBool::new(false),
            step_text: sentence_in,
        }
    }

    /// Sets the text that stateright's Explorer shows for an action in a state. The default is one
    /// sentence that names the action.
    #[must_use]
    pub fn with_step_text(self, step_text: fn(&DynModel, &ModelState, &Action) -> String) -> Self {
        Self { step_text, ..self }
    }

    /// The model that was given to [`Reference::new`].
    pub fn model(&self) -> &DynModel {
        &self.model
    }

    fn satisfies(&self, place: usize, state: &ModelState) -> bool {
        let property = &self.model.properties()[place];
        let ordinary = property.kind != Kind::Sometimes;
        if self.decided.load(Ordering::Relaxed) >> place & 1 == 1 {
            return ordinary;
        }
        let satisfied = self.model.satisfies(property, state);
        if satisfied != ordinary {
            self.decided.fetch_or(1 << place, Ordering::Relaxed);
        }
        satisfied
    }
}

/// Evaluates the property with index `N`. The index is a const parameter because stateright takes
/// plain function pointers, which capture nothing.
fn nth<const N: usize>(model: &Reference, state: &ModelState) -> bool {
    model.satisfies(N, state)
}

macro_rules! conditions {
    ($($place:literal)*) => { [$(nth::<$place>),*] };
}

/// One condition for each of the properties that a valid model can have.
const CONDITIONS: [fn(&Reference, &ModelState) -> bool; 64] = conditions!(
    0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20 21 22 23 24 25 26 27 28 29 30 31
    32 33 34 35 36 37 38 39 40 41 42 43 44 45 46 47 48 49 50 51 52 53 54 55 56 57 58 59 60 61 62 63
);

impl Model for Reference {
    type State = ModelState;
    type Action = Action;

    fn init_states(&self) -> Vec<ModelState> {
        vec![self.model.initial()]
    }

    fn actions(&self, state: &ModelState, actions: &mut Vec<Action>) {
        if !self.is_stopped.load(Ordering::Relaxed) {
            self.model.each_action(state, |action| actions.push(action));
        }
    }

    fn next_state(&self, last: &ModelState, action: Action) -> Option<ModelState> {
        self.model.apply(last, &action)
    }

    fn format_action(&self, action: &Action) -> String {
        action.sentence(&self.model.faults.partitions)
    }

    fn format_step(&self, last: &ModelState, action: Action) -> Option<String> {
        self.model.apply(last, &action)?;
        Some((self.step_text)(&self.model, last, &action))
    }

    fn properties(&self) -> Vec<Property<Self>> {
        self.model
            .properties()
            .iter()
            .zip(CONDITIONS)
            .filter_map(|(property, condition)| {
                let expectation = match property.kind {
                    Kind::Always | Kind::Recovers { .. } => Expectation::Always,
                    Kind::Sometimes => Expectation::Sometimes,
                    // stateright's own `eventually` misses cycles.
                    Kind::Eventually => return None,
                };
                Some(Property {
                    expectation,
                    name: property.name,
                    condition,
                })
            })
            .collect()
    }

    fn within_boundary(&self, state: &ModelState) -> bool {
        let is_within = self.model.is_within_boundary(state);
        if !is_within {
            self.cut_off.fetch_add(1, Ordering::Relaxed);
        }
        is_within
    }
}

/// The findings of stateright's own search.
pub struct Found {
    /// The number of distinct states.
    pub unique: usize,
    /// The number of states that were reached, with repetitions.
    pub generated: usize,
    /// The duration of the search.
    pub seconds: f64,
    /// The verdict. If the search was stopped early, the verdict's `waiting` count is always 1,
    /// because stateright does not tell how many states were still unexplored.
    pub verdict: Verdict,
    /// True if some state violates a property. A `sometimes` property that was never reached also
    /// makes the verdict VIOLATION, but leaves this field false.
    pub has_violation: bool,
}

/// Searches by stateright's breadth-first search, until a property is violated, `watch` stops the
/// search, or about `transitions_max` transitions were taken.
pub fn search(
    model: DynModel,
    threads: usize,
    transitions_max: Option<usize>,
    watch: &mut Watch<'_>,
) -> Found {
    let started = Instant::now();
    let mut builder = Reference::new(model).checker().threads(threads.max(1));
    if let Some(transitions_max) = transitions_max {
        builder = builder.target_state_count(transitions_max);
    }
    let mut checker = builder.finish_when(HasDiscoveries::AnyFailures).spawn_bfs();
    let threads = checker.handles();
    while !threads.iter().all(JoinHandle::is_finished) {
        std::thread::sleep((started.elapsed() / 20).min(Duration::from_millis(100)));
        let progress = Progress {
            megabytes_elsewhere: None,
            unique: checker.unique_state_count(),
            resumed: 0,
            violation: None,
            depth: checker.max_depth(),
            elapsed: started.elapsed(),
        };
        if watch(&progress).is_break() {
            checker.model().is_stopped.store(true, Ordering::Relaxed);
        }
    }
    for thread in threads {
        thread.join().expect("stateright's search does not panic");
    }
    let model = checker.model();
    let discovered = checker.discoveries();
    let first = |is_wanted: &dyn Fn(Kind, bool) -> bool| {
        let mut properties = model.model.properties().iter();
        let found = properties
            .find(|property| is_wanted(property.kind, discovered.contains_key(property.name)));
        found.map(|property| property.name)
    };
    let violated = first(&|kind, is_discovered| kind != Kind::Sometimes && is_discovered);
    let unreached = first(&|kind, is_discovered| kind == Kind::Sometimes && !is_discovered);
    // stateright calls a search done even if a limit has ended it, so check the limits here.
    let was_stopped = model.is_stopped.load(Ordering::Relaxed)
        || transitions_max.is_some_and(|most| most <= checker.state_count());
    let cut_off = model.cut_off.load(Ordering::Relaxed);
    Found {
        unique: checker.unique_state_count(),
        generated: checker.state_count(),
        seconds: started.elapsed().as_secs_f64(),
        verdict: Verdict::new(violated, unreached, cut_off, usize::from(was_stopped)),
        has_violation: violated.is_some(),
    }
}

/// True if stateright can take these actions in the [`Reference`] of the model, and the model's
/// `always` property of this name is false in the state that they lead to.
pub fn is_counterexample(model: DynModel, property: &str, actions: &[Action]) -> bool {
    let model = Reference::new(model);
    let path = Path::from_actions(&model, model.model.initial(), actions);
    let property = model
        .properties()
        .into_iter()
        .find(|candidate| candidate.name == property);
    path.zip(property).is_some_and(|(path, property)| {
        property.expectation == Expectation::Always
            && !(property.condition)(&model, path.last_state())
    })
}
