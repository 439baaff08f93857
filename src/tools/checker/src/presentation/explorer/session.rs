//! One model in the Explorer, and the runs of its paths.
//!
//! A path is written as in stateright's addresses: a 0 for the initial state, and then the index of
//! each action among the possible ones, separated by slashes.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use quorate_checker_core::tooling::DynModel;
use quorate_drawing::{Counterexample, Step};

use crate::action::Action;
use crate::check::{Check, Violation};
use crate::error::CheckError;
use crate::traces::judged_run::JudgedRun;

/// A model in the Explorer, with the path at which it was opened.
pub(crate) struct Session {
    pub(super) own: Arc<Path>,
    /// The other path that was last asked for.
    latest: Mutex<Option<Arc<Path>>>,
}

/// A run of the session's model.
pub(super) struct Path {
    pub(super) protocol: String,
    pub(super) run: JudgedRun,
    /// For each step, the index of its action. stateright knows no step that changes nothing.
    indices: Vec<Option<usize>>,
    pub(super) link: String,
    described: OnceLock<Counterexample>,
}

impl Session {
    pub(crate) fn new(
        protocol: &str,
        model: DynModel,
        path: &[Action],
        violated: Option<&str>,
    ) -> Self {
        Self::of_run(protocol, JudgedRun::of_path(model, path, violated))
    }

    pub(crate) fn of_run(protocol: &str, run: JudgedRun) -> Self {
        Self {
            own: Arc::new(Path::new(protocol, run)),
            latest: Mutex::default(),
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

    pub(super) fn model(&self) -> &DynModel {
        &self.own.run.model
    }

    pub(super) fn title(&self) -> String {
        let (protocol, model) = (&self.own.protocol, self.model());
        format!("{protocol}/{}: {}", model.name(), model.summary())
    }

    /// The path with this link, or the session's own for an empty one. Returns `None` if the model
    /// has no such path.
    pub(super) fn path(&self, link: &str) -> Option<Arc<Path>> {
        if link.is_empty() || link == self.own.link {
            return Some(Arc::clone(&self.own));
        }
        let mut latest = self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        if latest.as_ref().is_none_or(|path| path.link != link) {
            *latest = Some(Arc::new(Path::new(&self.own.protocol, self.follow(link)?)));
        }
        latest.clone()
    }

    fn follow(&self, link: &str) -> Option<JudgedRun> {
        let model = self.model();
        let mut indices = link.split('/');
        indices.next().filter(|first| *first == "0")?;
        let mut state = model.initial();
        let mut path = Vec::new();
        for index in indices {
            let action = model.actions(&state).into_iter().nth(index.parse().ok()?)?;
            state = model.apply(&state, &action)?;
            path.push(action);
        }
        let mut run = JudgedRun::of_path(model.clone(), &path, None);
        // A wrong answer matters more than a late one.
        let violation = run.violation();
        if violation.is_none_or(|(property, _)| model.is_aside_and_of_steps(property.name)) {
            run.known = run.violated_later(&state).first().copied();
        }
        Some(run)
    }
}

impl Path {
    fn new(protocol: &str, run: JudgedRun) -> Self {
        let index = |steps: usize| {
            let (before, after) = (&run.after(steps).state, run.after(steps + 1));
            let action = after.action.as_ref().filter(|_| after.state != *before)?;
            let actions = run.model.actions(before);
            actions.iter().position(|possible| possible == action)
        };
        let mut path = Self {
            protocol: protocol.to_owned(),
            indices: (0..run.positions.len()).map(index).collect(),
            run,
            link: String::new(),
            described: OnceLock::new(),
        };
        path.link = path.link_up_to(path.indices.len());
        path
    }

    /// The link of the first steps.
    pub(super) fn link_up_to(&self, steps: usize) -> String {
        let indices = self.indices[..steps].iter().flatten();
        indices.fold("0".to_owned(), |link, index| format!("{link}/{index}"))
    }

    pub(super) fn described(&self) -> &Counterexample {
        self.described
            .get_or_init(|| self.run.describe(&self.protocol))
    }

    /// The number of steps up to a row of the diagram. Returns `None` if the model has no state
    /// there: inside its prefix, in a fair suffix, or amid a step of a timed cluster.
    pub(super) fn steps_up_to(&self, id: &str) -> Option<usize> {
        let Some(members) = &self.described().members else {
            return self.run.steps_up_to(id);
        };
        fn number(row: &Step) -> &str {
            row.id.split('.').next().unwrap_or_default()
        }
        let rows = members.prefix.iter().chain(&members.steps);
        let mut rest = rows.skip_while(|row| row.id != id);
        match (rest.next(), rest.next()) {
            (None, _) => self.run.steps_up_to(id),
            (Some(_), None) => Some(self.run.positions.len()),
            (Some(row), Some(next)) if number(row) == number(next) => None,
            (Some(row), Some(_)) => self.run.steps_up_to(number(row)),
        }
    }
}
