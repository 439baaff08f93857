//! A run with the verdicts after each of its steps. The Explorer shows this, saves this, and
//! `replay` reads a file into this, so they cannot disagree.

use std::collections::HashMap;
use std::sync::Arc;

use quorate_checker_core::tooling::{DynModel, DynProperty};
use quorate_drawing::{Counterexample, Narration, Remark, Step};
use serde::Serialize;

use crate::action::Action;
use crate::property::Kind;
use crate::state::ModelState;
use crate::traces::counterexample::{describe, named, steps_in_words};
use crate::traces::origin::Source;

/// The id that stands for the state before the first step.
pub(crate) const START: &str = "start";

/// The steps that follow the initial state of a model.
#[derive(Clone, Debug)]
pub(crate) struct JudgedRun {
    pub(crate) model: Arc<DynModel>,
    /// The initial state, under the id of the last step of the model's prefix.
    first: Position,
    pub(crate) positions: Vec<Position>,
    /// A property that the last state is known to violate, perhaps only by a fair suffix or a
    /// cycle. Without it, a run is judged by safety alone.
    pub(crate) known: Option<&'static str>,
    /// In a playground, the remarks on the steps.
    pub(crate) remarks: Vec<Remark>,
}

/// A step, and the state after it.
#[derive(Clone, Debug)]
pub(crate) struct Position {
    /// The step's id, which is empty if no diagram has the step, and what it does to the network.
    /// Without an action, this is the whole step.
    pub(crate) step: Step,
    /// The action, unless only the network or the clock of a playground changes.
    pub(crate) action: Option<Action>,
    pub(crate) state: ModelState,
    /// The safety properties that are false after the step.
    broken: Vec<&'static str>,
}

/// The verdict on one property after one step.
#[derive(Clone, Copy, Serialize)]
pub(crate) struct Verdict {
    name: &'static str,
    is_safety: bool,
    #[serde(rename = "verdict")]
    finding: Finding,
}

#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
enum Finding {
    Violated,
    /// A fair run from this state violates the property.
    Later,
    Holds,
    /// The goal of a `sometimes` or an `eventually` property is true in this state.
    Reached,
    /// The goal of such a property is false, which alone violates nothing.
    Unreached,
}

impl JudgedRun {
    /// A run without steps.
    pub(crate) fn new(model: DynModel) -> Self {
        let mut run = Self {
            first: Position {
                step: with_id(START.to_owned()),
                action: None,
                state: model.booted(),
                broken: Vec::new(),
            },
            model: Arc::new(model),
            positions: Vec::new(),
            known: None,
            remarks: Vec::new(),
        };
        run.first.broken = run.unsafe_in(&run.first.state);
        for (number, action) in (1..).zip(run.model.begin().1) {
            run.push(with_id(format!("p{number}")), Some(action));
        }
        if let Some(last) = std::mem::take(&mut run.positions).pop() {
            run.first = last;
        }
        run
    }

    /// A path whose steps are numbered from 1, and which violates the `known` property.
    pub(crate) fn of_path(model: DynModel, path: &[Action], known: Option<&str>) -> Self {
        let mut run = Self::new(model);
        for (number, action) in (1_usize..).zip(path) {
            run.push(with_id(number.to_string()), Some(action.clone()));
        }
        run.known = known.and_then(|name| Some(run.property(name)?.name));
        run
    }

    /// Takes one more step. A node may ignore its input, which leaves the state as it is.
    pub(crate) fn push(&mut self, step: Step, action: Option<Action>) {
        let (model, last) = (&self.model, self.last());
        let mut broken = last.broken.clone();
        let mut state = last.state.clone();
        if let Some(action) = &action {
            // No later state shows the violation of such a property.
            broken.retain(|name| model.is_aside_and_of_steps(name));
            broken.extend(model.violated_aside(&state, action, &broken));
            state = model.apply(&state, action).unwrap_or(state);
            broken.splice(..0, self.unsafe_in(&state));
        }
        self.positions.push(Position {
            step,
            action,
            state,
            broken,
        });
    }

    /// All properties, even those that a seeded bug has set aside. The bug's own is first.
    fn properties(&self) -> impl Iterator<Item = &DynProperty> {
        self.model.properties().iter().chain(&self.model.set_aside)
    }

    pub(crate) fn property(&self, name: &str) -> Option<&DynProperty> {
        self.properties().find(|property| property.name == name)
    }

    fn unsafe_in(&self, state: &ModelState) -> Vec<&'static str> {
        let safety = self.properties().filter(|one| one.kind == Kind::Always);
        let violated = safety.filter(|one| !self.model.satisfies(one, state));
        violated.map(|one| one.name).collect()
    }

    /// The properties that the fair suffixes from `state` violate. A playground has none of those,
    /// since the deadlines of a model are chosen for its bounds.
    pub(crate) fn violated_later(&self, state: &ModelState) -> Vec<&'static str> {
        let is_checked = |one: &&DynProperty| {
            matches!(one.kind, Kind::Recovers { .. }) && !self.model.is_playground()
        };
        let liveness = self.properties().filter(is_checked);
        let violated = liveness.filter_map(|one| self.model.violated_by(one, state));
        violated.collect()
    }

    /// The position after so many steps.
    pub(crate) fn after(&self, steps: usize) -> &Position {
        let at = steps.checked_sub(1);
        at.map_or(&self.first, |at| &self.positions[at])
    }

    pub(crate) fn last(&self) -> &Position {
        self.after(self.positions.len())
    }

    /// The number of steps up to the one with this id.
    pub(crate) fn steps_up_to(&self, id: &str) -> Option<usize> {
        (0..=self.positions.len()).find(|steps| self.after(*steps).step.id == id)
    }

    /// The actions of the first steps.
    pub(crate) fn path(&self, steps: usize) -> Vec<Action> {
        let positions = self.positions[..steps].iter();
        positions.filter_map(|one| one.action.clone()).collect()
    }

    /// True if the last step violates a property that held before it.
    pub(crate) fn has_new_violation(&self) -> bool {
        let before = &self.after(self.positions.len().saturating_sub(1)).broken;
        self.last().broken.iter().any(|name| !before.contains(name))
    }

    /// The verdict on each property after so many steps. A playground lists only safety, and the
    /// property that is `expected` to fail later.
    pub(crate) fn verdicts(&self, steps: usize, expected: Option<&'static str>) -> Vec<Verdict> {
        let Position { state, broken, .. } = self.after(steps);
        let mut later = self.violated_later(state);
        later.extend(expected);
        later.extend(self.known.filter(|_| steps == self.positions.len()));
        let judge = |property: &DynProperty| {
            let finding = match property.kind {
                _ if broken.contains(&property.name) => Finding::Violated,
                _ if later.contains(&property.name) => Finding::Later,
                Kind::Always => Finding::Holds,
                _ if self.model.is_playground() => return None,
                Kind::Recovers { .. } => Finding::Holds,
                _ if self.model.satisfies(property, state) => Finding::Reached,
                Kind::Sometimes | Kind::Eventually => Finding::Unreached,
            };
            Some(Verdict {
                name: property.name,
                is_safety: property.kind == Kind::Always,
                finding,
            })
        };
        self.properties().filter_map(judge).collect()
    }

    /// The property that the run violates, and the number of steps after which it has become
    /// false. One that is false in the end comes first. Harm matters more than a step that the specification forbids.
    pub(crate) fn violation(&self) -> Option<(&DynProperty, usize)> {
        let count = self.positions.len();
        // The properties of a playground may still rely on the prefix with which its run begins.
        let is_in_prefix = |steps: usize| {
            let next = self.positions.get(steps);
            next.is_some_and(|next| next.step.id.starts_with('p'))
        };
        let of_states = |steps: usize| {
            let mut broken = self.after(steps).broken.iter();
            let name = broken.find(|name| !self.model.is_aside_and_of_steps(name))?;
            (!is_in_prefix(steps)).then_some((*name, steps))
        };
        let of_steps = |steps: usize| {
            let mut broken = self.after(steps).broken.iter();
            let name = broken.find(|name| self.model.is_aside_and_of_steps(name))?;
            Some((*name, steps))
        };
        let known = self.known.map(|name| (name, count));
        let (name, steps) = known
            .or_else(|| [count].into_iter().chain(0..count).find_map(of_states))
            .or_else(|| (0..=count).find_map(of_steps))?;
        let is_false = |steps: &usize| self.after(*steps).broken.contains(&name);
        let stretch = (0..=steps)
            .rev()
            .take_while(|at| is_false(at) && !is_in_prefix(*at));
        Some((self.property(name)?, stretch.last().unwrap_or(steps)))
    }

    /// Describes the run, as a counterexample if it violates a property.
    pub(crate) fn describe(&self, protocol: &str) -> Counterexample {
        without_unnamed_steps(self.with_unnamed_steps(protocol))
    }

    /// As [`Self::describe`], with the steps that no diagram has.
    pub(super) fn with_unnamed_steps(&self, protocol: &str) -> Counterexample {
        let count = self.positions.len();
        let violation = self.violation();
        let is_of_steps = |property: &DynProperty| self.model.is_aside_and_of_steps(property.name);
        let at_end = violation.filter(|(one, steps)| *steps == count && !is_of_steps(one));
        let mut run = self.first_steps(protocol, count, at_end.map(|(one, _)| one));
        let mut moment = " in a playground".to_owned();
        if let Some((property, steps)) = violation.filter(|_| at_end.is_none()) {
            let mut ids = (0..=steps).rev().map(|steps| &self.after(steps).step.id);
            moment = match ids.find(|id| !id.is_empty() && *id != START) {
                Some(id) => format!(" after step {id}"),
                None => " at first".to_owned(),
            };
            let mut earlier = Counterexample::default();
            if is_of_steps(property) {
                earlier.property = Some(named(property));
                earlier.findings = vec![format!("The property is false{moment}.")];
            } else {
                // A crash, for example, may have ended the violation, but does not undo it.
                earlier = self.first_steps(protocol, steps, Some(property));
            }
            let (name, length) = (property.name, steps_in_words(count));
            earlier.headline = format!("\"{name}\" is violated{moment}; {length}");
            if let Some(members) = &mut run.members {
                take_verdict(members, earlier.drawn(), &earlier.headline);
            }
            take_verdict(&mut run, &earlier, &earlier.headline);
        }
        if self.model.is_playground() {
            self.restore_played_steps(&mut run);
            run.headline = match &run.property {
                Some(property) => format!("\"{}\" is violated{moment}", property.name),
                None => "This run violates no safety property".to_owned(),
            };
            run.narration = Some(Narration {
                remarks: self.remarks.clone(),
                ..Narration::default()
            });
        }
        run
    }

    fn first_steps(
        &self,
        protocol: &str,
        steps: usize,
        violated: Option<&DynProperty>,
    ) -> Counterexample {
        let widened = violated.map(|property| self.model.with_property(property));
        let model = widened.as_ref().unwrap_or(&self.model);
        let name = violated.map(|property| property.name);
        describe(protocol, model, name, &self.path(steps), Source::Given)
    }

    /// Gives the described actions their own ids, and puts the steps of the network among them.
    fn restore_played_steps(&self, run: &mut Counterexample) {
        let mut described = std::mem::take(&mut run.steps).into_iter();
        let mut ids = HashMap::new();
        for Position { step, action, .. } in &self.positions {
            let own = step.clone();
            let step = match action.as_ref().and_then(|_| described.next()) {
                Some(step) => {
                    ids.insert(step.id.clone(), own.id.clone());
                    Step {
                        id: own.id,
                        blocked: own.blocked.or(step.blocked),
                        drops_all: own.drops_all,
                        lost_to: own.lost_to,
                        ..step
                    }
                }
                None => own,
            };
            run.steps.push(step);
        }
        // The boot of a timed cluster comes before its prefix, and has the number 0.
        let last_of_prefix = run.steps.iter().rposition(|step| step.id.starts_with('p'));
        let prefix = run.steps.drain(..last_of_prefix.map_or(0, |at| at + 1));
        run.prefix.extend(prefix);
        let of_witnesses = run.witnesses.iter_mut().flat_map(|one| &mut one.step);
        let of_requests = run.requests.iter_mut().flat_map(|request| {
            let answer = request.answer.iter_mut().map(|answer| &mut answer.event);
            answer
                .chain([&mut request.call])
                .map(|moment| &mut moment.step)
        });
        for id in of_witnesses.chain(of_requests).chain(&mut run.cause) {
            if let Some(own) = ids.get(id) {
                own.clone_into(id);
            }
        }
    }
}

pub(super) fn without_unnamed_steps(mut run: Counterexample) -> Counterexample {
    for steps in [&mut run.prefix, &mut run.steps] {
        steps.retain(|step| !step.id.is_empty());
    }
    run
}

/// A step that has only its id so far.
pub(crate) fn with_id(id: String) -> Step {
    Step {
        id,
        ..Step::default()
    }
}

/// Gives `run` the violation of its first steps.
fn take_verdict(run: &mut Counterexample, earlier: &Counterexample, headline: &str) {
    run.property.clone_from(&earlier.property);
    run.witnesses.clone_from(&earlier.witnesses);
    run.findings.clone_from(&earlier.findings);
    run.cause.clone_from(&earlier.cause);
    run.narration.clone_from(&earlier.narration);
    for (request, judged) in run.requests.iter_mut().zip(&earlier.requests) {
        request.answer = judged.answer.clone().or(request.answer.take());
    }
    headline.clone_into(&mut run.headline);
}
