//! The outcome of random runs, in the form that a search gives.
//!
//! A verdict needs more than the absence of a violation: the protocol must keep the
//! [rules](crate::error::Rule), and something must have happened. A [`Sample`] collects those
//! results from finished [runs](Run), so that one piece of code can judge searches and runs alike.
//!
//! The rules are tested on some of the runs, step by step.
//!
//! To *inspect* a step is to test those rules, such as determinism, on it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use quorate_machine::NodeSet;

use crate::engine::coverage::{self, unheard};
use crate::engine::outcome::{Finding, Outcome, Verdict};
use crate::engine::space::Sizes;
use crate::models::DynModel;
use crate::nodes::node::Effect;
use crate::properties::property::Kind;
use crate::runs::run::Run;
use crate::states::action::Action;
use crate::states::state::ModelState;
use crate::states::transition_kind::{TransitionKind, kind_of};
use crate::steps::fair_suffix::asks_for_something;
use crate::steps::rule_inspector::Inspector;

/// After the first steps, whole runs are inspected, so that about one step in this many is.
const STEPS_PER_INSPECTED: usize = 32;
/// The most steps that are inspected, since the inspector keeps every state that it sees.
const INSPECTED_MAX: usize = 100_000;
/// Of the first inspected steps, one in this many gets the expensive tests.
const INSPECTED_PER_THOROUGH: usize = 25;

/// The results of the random runs of one model so far.
pub struct Sample<'w> {
    model: &'w DynModel,
    started: Instant,
    runs: u64,
    steps: usize,
    /// Absent in the model of a seeded bug, which may break the rules on purpose.
    inspector: Option<Inspector<'w>>,
    inspected: usize,
    /// The number of steps at the beginning that are all inspected.
    inspected_first: usize,
    /// The number of steps of each kind. An input that was enabled in an inspected run has an
    /// entry, even if it has never changed anything.
    times: BTreeMap<String, u64>,
    /// The Byzantine nodes whose messages have changed something.
    heard: NodeSet,
    /// The `recovers` properties whose goals have been met in every state so far.
    always_met: Vec<&'static str>,
    reached: BTreeSet<&'static str>,
    unknown_receivers: BTreeSet<u64>,
}

impl<'w> Sample<'w> {
    /// An empty sample of a [simulation model](DynModel::simulation_model). The rules are tested on
    /// the runs that have the first `inspected` steps, and on a share of the later ones.
    ///
    /// Call this and [`Sample::add`] within [`guarded`](crate::nodes::panics::guarded), which
    /// returns the error of a broken rule.
    pub fn new(model: &'w DynModel, inspected: usize) -> Self {
        let thorough = inspected.div_ceil(INSPECTED_PER_THOROUGH);
        let mut faults = Vec::new();
        if model.faults.crashes > 0 {
            faults.push(TransitionKind::CRASH);
            faults.extend(model.allows_restarts().then_some(TransitionKind::RESTART));
        }
        if !model.faults.byzantine.is_empty() {
            faults.push(TransitionKind::FORGE);
        }
        let goals = model
            .properties()
            .iter()
            .filter(|property| matches!(property.kind, Kind::Recovers { .. }))
            .map(|property| property.name);
        Self {
            model,
            started: Instant::now(),
            runs: 0,
            steps: 0,
            inspector: (!model.expects_violation).then(|| Inspector::new(model, thorough)),
            inspected: 0,
            inspected_first: inspected,
            times: faults
                .iter()
                .map(|fault| (fault.name().to_owned(), 0))
                .collect(),
            heard: NodeSet::EMPTY,
            always_met: goals.filter(|name| !model.is_built_in(name)).collect(),
            reached: BTreeSet::new(),
            unknown_receivers: BTreeSet::new(),
        }
    }

    /// Adds a finished run of the sample's model.
    pub fn add(&mut self, run: &Run) {
        let share = (self.steps / STEPS_PER_INSPECTED).min(INSPECTED_MAX);
        // A broken rule may be the cause of a violation, and then the violation would mislead.
        let is_inspected = self.inspected <= self.inspected_first + share || run.violated.is_some();
        if is_inspected || !self.always_met.is_empty() {
            self.replay(run, is_inspected);
        }
        self.runs += 1;
        self.steps += run.path.len();
        self.reached.extend(&run.reached);
        for action in &run.path {
            *self.times.entry(kind(action)).or_default() += 1;
            if let Action::Forge(forged) = action.plain() {
                self.heard.insert(forged.from);
            }
        }
    }

    /// Takes the steps of a run again, to look at each of its states.
    fn replay(&mut self, run: &Run, is_inspected: bool) {
        let model = run.model();
        // An inspector takes each step with the machines of its own model.
        let mut own_inspector = (is_inspected
            && self.inspector.is_some()
            && !model.settings_changed_from(self.model).is_empty())
        .then(|| Inspector::new(model, self.inspected_first.min(1)));
        let mut state = model.initial();
        self.test_goals(model, &state);
        for action in &run.path {
            if is_inspected {
                self.inspected += 1;
                let effect = match &mut own_inspector {
                    Some(own) => inspect(own, model, &state, action),
                    None => self
                        .inspector
                        .as_mut()
                        .and_then(|shared| inspect(shared, model, &state, action)),
                };
                if let Some(effect) = effect {
                    self.note_offers(model, &state, &effect);
                }
            }
            state = model.apply(&state, action).unwrap_or(state);
            self.test_goals(model, &state);
        }
    }

    /// Notes the goals that are false in this state.
    fn test_goals(&mut self, model: &DynModel, state: &ModelState) {
        if !state.environment.is_running() {
            return;
        }
        self.always_met.retain(|name| {
            let mut goals = model
                .properties()
                .iter()
                .filter(|property| property.name == *name);
            !goals.any(|goal| asks_for_something(model, state, goal))
        });
    }

    /// Notes the kinds of the inputs that a step enables.
    fn note_offers(&mut self, model: &DynModel, state: &ModelState, effect: &Effect) {
        for sent in &effect.sent {
            if state.node(sent.to).is_none() {
                self.unknown_receivers.insert(sent.to.0);
            } else if !model.faults.byzantine.contains(sent.to) {
                let kind = kind_of("deliver", &sent.message);
                self.times.entry(kind).or_default();
            }
        }
        for timer in effect.timers.iter().filter(|timer| model.may_fire(timer)) {
            self.times.entry(kind_of("fire", timer)).or_default();
        }
    }

    /// The outcome of the runs. `violation` is a property that one of them violates, with its path.
    pub fn outcome(self, violation: Option<(&'static str, Vec<Action>)>) -> Outcome {
        let (violated, trace) = violation.unzip();
        let steps_to = |name| {
            let to_violation = trace.as_ref().filter(|_| violated == Some(name));
            // The length of the example of a `sometimes` property is never used.
            let to_example = self.reached.contains(name).then_some(0);
            to_violation.map(Vec::len).or(to_example)
        };
        let properties = self.model.properties().iter();
        let findings = properties.map(|property| Finding {
            property: property.name,
            kind: property.kind,
            steps: steps_to(property.name),
        });
        let mut without_effect = Vec::new();
        if !self.model.never.contains(&TransitionKind::FORGE) {
            let silent = self.model.faults.byzantine.difference(self.heard);
            without_effect.extend(silent.iter().map(unheard));
        }
        Outcome {
            own_search: BTreeSet::new(),
            subsumed: None,
            obstacle: None,
            unique: 0,
            generated: self.steps,
            depth: 0,
            cut_off: 0,
            waiting: 0,
            elapsed: self.started.elapsed(),
            sizes: Sizes::default(),
            coverage: coverage::by_kind(self.times),
            without_effect,
            always_met: self.always_met,
            unknown_receivers: self.unknown_receivers,
            collision: 0.0,
            findings: findings.collect(),
            verdict: match violated {
                Some(property) => Verdict::Violation { property },
                None => Verdict::PassRandomRuns { runs: self.runs },
            },
            trace,
            is_trace_shortest: false,
        }
    }
}

/// Tests the rules on one action. Returns its effect, if it is a step of a node.
fn inspect(
    inspector: &mut Inspector<'_>,
    model: &DynModel,
    state: &ModelState,
    action: &Action,
) -> Option<Effect> {
    inspector.inspect_ghost(&state.environment.ghost);
    let (id, input) = model.input(state, action)?;
    inspector.step(id, state.node(id)?, &input, action.outcomes())
}

/// The kind of an action in the coverage. Which call a client makes depends on the state, so all
/// calls are of one kind here.
fn kind(action: &Action) -> String {
    let fault = match action {
        Action::Choosing { action, .. } => return kind(action),
        Action::Call { .. } | Action::Retry { .. } | Action::NewCall { .. } => {
            return "call".to_owned();
        }
        Action::Deliver(sent) => return kind_of("deliver", &sent.message),
        Action::Fire { timer, .. } => return kind_of("fire", timer),
        Action::Forge(_) => TransitionKind::FORGE,
        Action::Crash(_) => TransitionKind::CRASH,
        Action::Restart { lost: 0, .. } => TransitionKind::RESTART,
        Action::Restart { .. } => TransitionKind::RESTART_WRITES_LOST,
        Action::Partition(_) => TransitionKind::PARTITION,
        Action::Heal | Action::LiftBounds => TransitionKind::HEAL,
        Action::Reset { .. } | Action::Disconnect(..) => TransitionKind::RESET,
    };
    fault.name().to_owned()
}
