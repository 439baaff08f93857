//! One model in the Explorer: its paths, their runs, and the verdicts in their states.
//!
//! A path is written as in stateright's addresses: a 0 for the initial state, and then the index of
//! each action among the possible ones, separated by slashes.

use std::collections::BTreeMap;

use quorate_checker_core::tooling::{DynModel, DynProperty, sentence_in};
use quorate_drawing::Counterexample;
use serde_json::{Value, json};

use crate::action::Action;
use crate::check::{Check, Violation};
use crate::error::CheckError;
use crate::property::Kind;
use crate::refinement::REFINES;
use crate::state::ModelState;
use crate::traces::counterexample::describe;
use crate::traces::origin::Source;
use crate::traces::trace::replay;

/// A model in the Explorer, with the path at which it was opened.
pub(crate) struct Session {
    pub(super) protocol: String,
    pub(super) model: DynModel,
    /// The model with all its properties, even those that a seeded bug has set aside. Here a
    /// fair suffix fails only if it misses its goal, so that each property has a verdict of its
    /// own.
    oracle: DynModel,
    /// The path, and the same as stateright writes it: without the steps that change nothing.
    path: Vec<Action>,
    link: String,
    /// For each step of the path, the number of steps up to it that the link has.
    depths: Vec<usize>,
    /// The name of the property that the path violates.
    pub(super) violated: Option<String>,
    /// True if the last state of that path satisfies the property, and a fair suffix violates it.
    ends_with_fair_suffix: bool,
}

/// The verdict on one property in one state.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
#[serde(rename_all = "snake_case")]
enum Verdict {
    Violated,
    Holds,
    /// The goal of a `sometimes` or an `eventually` property is true in this state.
    Reached,
    /// The goal of such a property is false, which alone violates nothing.
    Unreached,
}

impl Session {
    pub(crate) fn new(
        protocol: &str,
        model: DynModel,
        path: &[Action],
        violated: Option<&str>,
    ) -> Self {
        let mut link = "0".to_owned();
        let mut depth = 0;
        let mut depths = Vec::new();
        let mut state = model.initial();
        for action in path {
            let place = model
                .actions(&state)
                .iter()
                .position(|enabled| enabled == action);
            // stateright knows no path with a step that changes nothing.
            if let Some((place, next)) = place.zip(model.apply(&state, action)) {
                link += &format!("/{place}");
                depth += 1;
                state = next;
            }
            depths.push(depth);
        }
        let mut properties = model.properties().iter();
        let ends_with_fair_suffix = properties
            .any(|property| Some(property.name) == violated && model.satisfies(property, &state));
        let oracle = model.clone().with_set_aside();
        Self {
            protocol: protocol.to_owned(),
            model,
            oracle: oracle.without_safety_in_fair_suffixes(),
            path: path.to_vec(),
            link,
            depths,
            ends_with_fair_suffix,
            violated: violated.map(str::to_owned),
        }
    }

    /// The session of a check's counterexample. Without one, it opens in the initial state.
    pub(crate) fn of_check(
        protocol: &str,
        check: &Check,
        violation: Option<Violation>,
    ) -> Result<Self, CheckError> {
        if let Some(found) = violation {
            let violated = Some(found.property);
            return Ok(Self::new(protocol, found.model, &found.path, violated));
        }
        let model = check.model();
        model.validate()?;
        Ok(Self::new(protocol, model, &[], None))
    }

    pub(super) fn title(&self) -> String {
        format!(
            "{}/{}: {}",
            self.protocol,
            self.model.name(),
            self.model.summary()
        )
    }

    /// The path at which the Explorer opens.
    pub(super) fn link(&self) -> &str {
        &self.link
    }

    /// The actions of a path, and its last state. Returns `None` if the model has no such path.
    pub(super) fn follow(&self, link: &str) -> Option<(Vec<Action>, ModelState)> {
        if link == self.link {
            let (last, _) = replay(&self.model, &self.path).pop()?;
            return Some((self.path.clone(), last));
        }
        let mut indices = link.split('/');
        indices.next().filter(|first| *first == "0")?;
        let mut state = self.model.initial();
        let mut path = Vec::new();
        for index in indices {
            let action = self
                .model
                .actions(&state)
                .into_iter()
                .nth(index.parse().ok()?)?;
            state = self.model.apply(&state, &action)?;
            path.push(action);
        }
        Some((path, state))
    }

    fn verdict(&self, property: &DynProperty, link: &str, state: &ModelState) -> Verdict {
        if self.violated.as_deref() == Some(property.name) {
            // One state shows neither a fair cycle nor an unsafe fair suffix.
            let is_unsafe =
                || property.kind == Kind::Always && self.model.is_refuted_in(property, state);
            if link == self.link || self.ends_with_fair_suffix && is_unsafe() {
                return Verdict::Violated;
            }
        }
        match (property.kind, self.oracle.satisfies(property, state)) {
            (Kind::Always | Kind::Recovers { .. }, true) => Verdict::Holds,
            (Kind::Always | Kind::Recovers { .. }, false) => Verdict::Violated,
            (Kind::Sometimes | Kind::Eventually, true) => Verdict::Reached,
            (Kind::Sometimes | Kind::Eventually, false) => Verdict::Unreached,
        }
    }

    /// Describes a path, as a counterexample if its last state violates a property.
    pub(super) fn run(&self, link: &str) -> Option<Counterexample> {
        let (path, state) = self.follow(link)?;
        Some(self.describe(link, &path, &state))
    }

    /// As [`Session::run`], for a path that has been [followed](Session::follow) to `state`.
    pub(super) fn describe(
        &self,
        link: &str,
        path: &[Action],
        state: &ModelState,
    ) -> Counterexample {
        let mut properties: Vec<&DynProperty> = self.oracle.properties().iter().collect();
        // The property of the search comes first, and a wrong answer matters more than a late one.
        properties.sort_by_key(|property| {
            let is_known = self.violated.as_deref() == Some(property.name);
            (!is_known, property.kind != Kind::Always)
        });
        let mut properties = properties.into_iter();
        let violated =
            properties.find(|property| self.verdict(property, link, state) == Verdict::Violated);
        let widened = violated.map(|property| self.model.with_property(property));
        let model = widened.as_ref().unwrap_or(&self.model);
        let name = violated.map(|property| property.name);
        describe(&self.protocol, model, name, path, Source::Given)
    }

    /// For each step of a path, the number of steps up to it that stateright knows.
    pub(super) fn depths(&self, link: &str) -> Vec<usize> {
        if link == self.link {
            return self.depths.clone();
        }
        (1..=link.matches('/').count()).collect()
    }

    /// The verdict on every property in the last state of a path, the violated ones first.
    pub(super) fn properties(&self, link: &str) -> Option<Value> {
        let (path, state) = self.follow(link)?;
        let verdict = |property: &DynProperty| {
            // The run of a seeded bug goes on after a refinement violation, so the last state does
            // not show that violation.
            let has_left = property.name == REFINES && {
                let run = describe(&self.protocol, &self.model, None, &path, Source::Given);
                run.all_steps().any(|step| step.refusal.is_some())
            };
            if has_left {
                Verdict::Violated
            } else {
                self.verdict(property, link, &state)
            }
        };
        let properties = self.oracle.properties().iter();
        let mut verdicts: Vec<_> = properties
            .map(|property| (verdict(property), property.name))
            .collect();
        verdicts.sort_by_key(|(verdict, _)| *verdict);
        let verdicts = verdicts.into_iter();
        Some(
            verdicts
                .map(|(verdict, name)| json!({ "name": name, "verdict": verdict }))
                .collect(),
        )
    }

    /// The steps that change something in the last state of a path, grouped by their node.
    pub(super) fn choices(&self, link: &str) -> Option<Value> {
        let (_, state) = self.follow(link)?;
        let mut groups: BTreeMap<_, Vec<Value>> = BTreeMap::new();
        for (index, action) in self.model.actions(&state).iter().enumerate() {
            if self.model.apply(&state, action).is_some() {
                let text = sentence_in(&self.model, &state, action);
                let group = groups.entry((action.node().is_none(), action.node()));
                group
                    .or_default()
                    .push(json!({ "index": index, "text": text }));
            }
        }
        let groups = groups.into_iter().map(|((_, node), steps)| {
            let name = node.map_or("The network".to_owned(), |node| node.to_string());
            json!({ "name": name, "steps": steps })
        });
        Some(groups.collect())
    }
}
