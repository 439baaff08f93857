//! Runs a check: chooses the options of its search, and looks beyond the model's bounds until its
//! counts are pinned.
//!
//! Counts are *pinned* if the check records the expected numbers of states or steps, and fails on
//! any others.

use std::ops::ControlFlow;

use quorate_checker_core::tooling::{DynModel, SAMPLES};

use crate::check::random_runs::{Companion, is_safety};
use crate::check::{Check, Compared, Depth, Expected, Report, SAMPLES_MIN, Size};
use crate::engine::{
    Choice, Obstacle, Options, Outcome, Progress, Reason, SMALL, STATERIGHT_STATES_MAX, Stop,
    Subsumption, Verdict, Watch, Workers, search_with,
};
use crate::error::{CheckError, Rule};

/// For each sampled step, a model with pinned counts audits the symmetry of its properties in this
/// many [images](Options::audited_images) (permuted states). An image costs far less than a sample.
const IMAGES_PER_SAMPLE: usize = 40;

/// The settings of a search.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The options of the search. `stop` is ignored: the expected result and `keeps_going` decide
    /// when the search stops.
    pub options: Options,
    /// The workers that search together. Each check gets its own subfolder of the checkpoint
    /// folder.
    pub workers: Workers,
    /// True if the search continues after a violation, to find every violated property.
    pub keeps_going: bool,
}

impl Settings {
    /// Returns the settings for one of several checks that run in one command. `checks` is the
    /// number of models with pinned counts among them.
    ///
    /// Those models share one budget of [sampled steps](Options::samples), which are tested for
    /// mistakes such as nondeterminism. So a model is tested more thoroughly when it is checked
    /// alone. A model whose counts are not pinned always has the whole budget.
    pub fn one_of(checks: usize) -> Self {
        Self {
            options: Options {
                samples: (SAMPLES / checks.max(1)).max(SAMPLES_MIN),
                subsumption: Subsumption::IfLarge,
                ..Options::default()
            },
            workers: Workers::default(),
            keeps_going: false,
        }
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self::one_of(1)
    }
}

impl Check {
    /// Searches the model, and compares the result with the expected one. `protocol` is the name
    /// that traces print.
    ///
    /// Until its counts are pinned, a check also looks beyond its model, and says so if it finds a
    /// violation there. A search of more than 200,000 states is accompanied by [random
    /// runs](Check::simulate). And if a model holds, its first 100,000 states are searched again
    /// with descending ids of calls, since a deployment guarantees no order of those.
    ///
    /// # Errors
    ///
    /// If the model is not [valid](DynModel::validate), if the protocol breaks a
    /// [rule](crate::error::Rule) that the verdict depends on, such as determinism or the proof
    /// of its specification, or if [`search_with`] fails.
    pub fn run(
        &self,
        protocol: &str,
        settings: &Settings,
        watch: &mut Watch<'_>,
    ) -> Result<Report, CheckError> {
        let model = self.model();
        model.validate()?;
        // One of several processes must not end a search on its own.
        if self.counts().is_some() || settings.workers.processes.is_some() {
            return self.run_within_bounds(protocol, &model, settings, watch);
        }
        let mut companion = Companion::new(&model);
        let mut joined = |progress: &Progress| {
            watch(progress)?;
            let is_over = progress.violation.is_none()
                && !settings.keeps_going
                && companion.finds_violation(progress.unique);
            if is_over {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        };
        let mut report = self.run_within_bounds(protocol, &model, settings, &mut joined)?;
        report.without_effect.extend(companion.note());
        let is_unsafe = report.counterexample.is_some()
            && report
                .refuted
                .is_some_and(|property| is_safety(&model, property));
        let beyond = if is_unsafe {
            None
        } else if let Some(of_runs) = companion.report(self, protocol)? {
            Some(of_runs)
        } else if report.mismatch.is_none() && !model.expects_violation {
            self.with_descending_ids(protocol, &model, &mut report, settings, watch)?
        } else {
            None
        };
        Ok(beyond.unwrap_or(report))
    }

    /// Searches the first states of the model's copy in which the ids of calls descend. Returns the
    /// report if it has a counterexample. If the search is stopped, the `first` report becomes
    /// INCONCLUSIVE.
    fn with_descending_ids(
        &self,
        protocol: &str,
        model: &DynModel,
        first: &mut Report,
        settings: &Settings,
        watch: &mut Watch<'_>,
    ) -> Result<Option<Report>, CheckError> {
        let Some(copy) = model.with_descending_ids() else {
            return Ok(None);
        };
        // The first search has tested the rules. It may have found that symmetry cannot be used.
        let copy = copy.without_symmetry();
        let options = Options {
            engine: settings.options.engine,
            stop: Stop::AtViolation,
            states_max: Some(SMALL),
            memory: settings.options.memory,
            ..Options::default()
        };
        let workers = Workers {
            checkpoint: None,
            ..settings.workers.clone()
        };
        let mut outcome = search_with(&copy, options, &workers, watch)?;
        if outcome.trace.is_none() {
            if outcome.waiting > 0 && outcome.unique < SMALL {
                first.verdict = outcome.verdict;
                first.mismatch = Some("the search with descending ids was stopped".to_owned());
            }
            return Ok(None);
        }
        // No command repeats this search, so the trace must not name one.
        outcome.is_trace_shortest = false;
        let mut report = self.judge(protocol, &copy, outcome, Compared::Nothing, 0, &workers)?;
        report.note_beyond_bounds(
            "here the ids of the calls descend. They may in a deployment, so a protocol must not \
             order calls by their ids",
            "the property itself names the ids of calls",
        );
        Ok(Some(report))
    }

    /// Searches `model`, which is this check's validated model.
    fn run_within_bounds(
        &self,
        protocol: &str,
        model: &DynModel,
        settings: &Settings,
        watch: &mut Watch<'_>,
    ) -> Result<Report, CheckError> {
        let model = model.for_check()?;
        match self.search(protocol, &model, Compared::All, settings, watch) {
            // Such nodes may well be interchangeable, as when they gossip to a random entry of a
            // list of peers. Only the reduction cannot see that, and the verdict does not need it.
            Err(CheckError::Broken {
                rule: rule @ Rule::UnorderedIds,
                ..
            }) if self.expected == Expected::Unpinned => {
                let model = self.model().without_symmetry().for_check()?;
                let mut report = self.search(protocol, &model, Compared::All, settings, watch)?;
                let note = format!("`.symmetric(..)` is ignored. {}", rule.advice());
                report.without_effect.push(note);
                Ok(report)
            }
            result => result,
        }
    }

    /// Searches `model`, which is this check's validated model, possibly without its symmetry.
    /// The model must come from [`DynModel::for_check`].
    pub(super) fn search(
        &self,
        protocol: &str,
        model: &DynModel,
        compared: Compared,
        settings: &Settings,
        watch: &mut Watch<'_>,
    ) -> Result<Report, CheckError> {
        let mut options = self.options(settings.options);
        match self.expected {
            Expected::Unpinned => {
                options.samples = options.samples.max(SAMPLES);
                options.audited_images = usize::MAX;
            }
            // A property can change, and come to name a node, while the counts stay the same.
            Expected::Holds(_) => {
                let share = options.samples.saturating_mul(IMAGES_PER_SAMPLE);
                options.audited_images = options.audited_images.max(share);
            }
            Expected::Violates { .. } => {}
        }
        if settings.keeps_going {
            options.stop = Stop::Never;
        }
        let mut workers = settings.workers.clone();
        if let Some(folder) = &mut workers.checkpoint {
            folder.push(format!("{protocol}.{}", model.name()).replace(['/', '\\'], "-"));
        }
        let outcome = search_with(model, options, &workers, watch)?;
        let no_subsumption = no_subsumption(&outcome, settings.options.subsumption);
        // The settings may ask for another search than the one whose counts are pinned.
        let is_pinned_search = match self.expected {
            Expected::Holds(Size::Subsumed(_)) => {
                options.subsumption != Subsumption::Never
                    && outcome.obstacle != Some(Obstacle::Exact)
            }
            Expected::Holds(Size::States { .. })
            | Expected::Unpinned
            | Expected::Violates { .. } => outcome.subsumed.is_none(),
        };
        let compared = match compared {
            Compared::All if !is_pinned_search => Compared::Steps,
            Compared::All | Compared::Steps | Compared::Nothing => compared,
        };
        let mut report = self.judge(
            protocol,
            model,
            outcome,
            compared,
            options.samples,
            &workers,
        )?;
        report.no_subsumption = no_subsumption.filter(|_| !model.expects_violation);
        if options.exact {
            report.collision = 0.0;
        }
        Ok(report)
    }

    /// Adapts the options of a search to the expected result.
    fn options(&self, options: Options) -> Options {
        // A pinned count can only be compared with the kind of search that produced it.
        let is_decided = self.subsumes || self.counts().is_some();
        let subsumption = if is_decided && options.subsumption == Subsumption::IfLarge {
            self.counting_search()
        } else {
            options.subsumption
        };
        let has_many_states =
            matches!(self.expected, Expected::Holds(size) if size.states() > STATERIGHT_STATES_MAX);
        let is_large = self.depth == Depth::Deep || has_many_states;
        let engine = match options.engine {
            Choice::Automatic if is_large => Choice::Quorate(Reason::Large),
            Choice::Automatic | Choice::Stateright | Choice::Quorate(_) => options.engine,
        };
        Options {
            engine,
            subsumption,
            stop: match self.expected {
                Expected::Holds { .. } => Stop::AtUnexpectedViolation,
                Expected::Unpinned | Expected::Violates { .. } => Stop::AtViolation,
            },
            ..options
        }
    }
}

/// The reason why every state of a large model was visited, although the settings allow
/// subsumption.
pub(super) fn no_subsumption(outcome: &Outcome, allowed: Subsumption) -> Option<String> {
    if allowed == Subsumption::Never || outcome.subsumed.is_some() || outcome.unique <= SMALL {
        return None;
    }
    match outcome.obstacle {
        Some(obstacle) => Some(obstacle.to_string()),
        None if outcome.verdict == Verdict::Pass => {
            Some("the pinned counts are those of all states".to_owned())
        }
        None => None,
    }
}
