//! Random runs of a check's model: [`Check::simulate`], and the runs that accompany a large search.
//!
//! Runs differ from a search only in how they find their steps. The same code proves the
//! specification, tests rules such as determinism, and writes the verdict.
//!
//! A *simulation model* is the larger copy of a model that random runs use. Counts are *pinned* if
//! the check records the expected numbers of states or steps, and fails on any others.

use std::ops::Range;
use std::time::{Duration, Instant};

use quorate_checker_core::tooling::{BoundsSummary, DynModel, SAMPLES, Sample, Scaling, guarded};
use quorate_simulation::{Failure, Plan as _, SimulationModel};
use serde::Serialize;

use crate::check::{Check, Compared, Expected, Report, SAMPLES_MIN};
use crate::engine::{Outcome, Verdict, Workers};
use crate::error::{CheckError, Rule};
use crate::property::Kind;

/// The number of runs in which a violation of safety is sought, before a liveness violation is
/// reported.
const SAFETY_RUNS: u64 = 500;

/// The number of states beyond which a search is accompanied by random runs.
const STATES_ALONE: usize = 200_000;
/// The runs beside a search take this many steps whenever the square root of its number of states
/// grows by one. So they cost little if the search soon ends, get about half of its first minute,
/// and next to none of a search that takes hours.
const STEPS_PER_ROOT: usize = 200;

/// The steps that even the shortest of those runs counts for.
const STEPS_PER_RUN_MIN: usize = 50;
/// The most runs between two reports of a search's progress, so that the search can be stopped.
const RUNS_AT_ONCE: u64 = 100;

/// The settings of [`Check::simulate`].
#[derive(Clone, Debug)]
pub struct Sampling {
    /// The size to which the model is scaled.
    pub size: Scaling,
    /// The random seeds, one for each run.
    pub seeds: Range<u64>,
    /// The time after which no further run begins.
    pub time: Option<Duration>,
    /// True if the runs go on after a violation, to list every seed that fails.
    pub keeps_going: bool,
    /// The number of steps at the beginning that are all tested against the
    /// [rules](crate::error::Rule). Of the later ones, about one in 32 is.
    pub inspected: usize,
    /// A function that is called at once for each failing run, since shrinking may take a while.
    pub announce: fn(FailingRun),
    /// A function that is called after each run. If it returns true, no further run begins.
    pub is_stopped: fn() -> bool,
}

impl Sampling {
    /// The settings for these seeds, without a limit of time, at the model's own size.
    pub fn of(seeds: Range<u64>) -> Self {
        Self {
            size: Scaling::default(),
            seeds,
            time: None,
            keeps_going: false,
            inspected: SAMPLES,
            announce: drop,
            is_stopped: || false,
        }
    }
}

/// The random runs on which a verdict rests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, schemars::JsonSchema)]
pub struct Runs {
    /// The number of runs.
    pub count: u64,
    /// The runs that violate a property. The counterexample is that of the first.
    pub failing: Vec<FailingRun>,
}

/// A random run that violates a property.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, schemars::JsonSchema)]
pub struct FailingRun {
    /// The seed that draws the run.
    pub seed: u64,
    /// The name of the property.
    pub property: &'static str,
}

impl Check {
    /// Takes random runs of the simulation model, and judges them as [`Check::run`] judges
    /// a search. If no property is violated, the verdict is PASS (random runs), which proves
    /// nothing.
    ///
    /// Pinned counts are ignored. What never happens in fifty runs or more fails the check, if it
    /// would fail a search. The exception is a `sometimes` property, which may only be rare,
    /// unless it is [`REPLIES`](crate::calls::REPLIES).
    ///
    /// # Errors
    ///
    /// As [`Check::run`]. Also if the model cannot have the size that is asked for, or if the check
    /// expects a violation of a property that the simulation model lacks.
    pub fn simulate(&self, protocol: &str, sampling: &Sampling) -> Result<Report, CheckError> {
        let model = self.model();
        let plan = SimulationModel::new(&model, sampling.size)?;
        if let Expected::Violates { property, .. } = self.expected
            && plan.model().properties().is_empty()
        {
            return Err(CheckError::InvalidModel(format!(
                "no random run of {} can violate {property:?}, which is about endless runs or \
                 holds only within the bounds: use `check`",
                model.name()
            )));
        }
        let (mut sample, mut runs) = guarded(|| take_runs(&plan, sampling))?;
        let Some(&first) = runs.failing.first() else {
            let mut report = self.judge_runs(protocol, plan.model(), sample.outcome(None))?;
            // The remaining runs might have shown what these lack, such as the seeded bug.
            if report.mismatch.is_some() && (sampling.is_stopped)() {
                report.verdict = Verdict::Inconclusive {
                    cut_off: 0,
                    waiting: 0,
                };
            }
            report.runs = Some(runs);
            return Ok(report);
        };
        let is_safety = |run: &FailingRun| is_safety(plan.model(), run.property);
        let mut worst = plan.clone();
        if let Some(at) = runs.failing.iter().position(is_safety) {
            runs.failing[..=at].rotate_right(1);
        } else if !model.expects_violation {
            // A check of liveness ends its run, and looks far ahead. So it may hide a safety
            // violation.
            let safety = SimulationModel::new(&model.without_liveness(), sampling.size)?;
            let mut seeds = first.seed..first.seed.saturating_add(SAFETY_RUNS);
            if let Some(unsafe_run) = guarded(|| seeds.find_map(|seed| failing(&safety, seed)))? {
                guarded(|| safety.with_run(unsafe_run.seed, |run| sample.add(run)))?;
                runs.failing.insert(0, unsafe_run);
                worst = safety;
            }
        }
        self.refute(protocol, &worst, sample, runs)
    }

    /// The bounds of the model that [`Check::simulate`] runs at this size.
    pub(crate) fn simulated_bounds(&self, size: Scaling) -> Result<BoundsSummary, CheckError> {
        let plan = SimulationModel::new(&self.model(), size)?;
        guarded(|| plan.model().bounds_summary())
    }

    /// The report of runs of which some have failed. It shows the first of those, shrunk.
    fn refute(
        &self,
        protocol: &str,
        plan: &SimulationModel,
        sample: Sample<'_>,
        runs: Runs,
    ) -> Result<Report, CheckError> {
        let FailingRun { seed, property } = runs.failing[0];
        let shrink = |failure: Failure| plan.shrink(&failure).path;
        let path = guarded(|| plan.run(seed).err().and_then(shrink))?.ok_or_else(|| {
            Rule::Deterministic.broken(format!(
                "seed {seed} violates {property:?}, but not when it is run again."
            ))
        })?;
        // Shrinking may trade the property for one whose name begins alike.
        let property = path.violated.unwrap_or(property);
        let outcome = sample.outcome(Some((property, path.actions)));
        let mut report = self.judge_runs(protocol, &path.model, outcome)?;
        report.runs = Some(runs);
        Ok(report)
    }

    fn judge_runs(
        &self,
        protocol: &str,
        model: &DynModel,
        outcome: Outcome,
    ) -> Result<Report, CheckError> {
        let workers = Workers::default();
        self.judge(
            protocol,
            model,
            outcome,
            Compared::Nothing,
            SAMPLES_MIN,
            &workers,
        )
    }
}

pub(super) fn is_safety(model: &DynModel, name: &str) -> bool {
    let mut properties = model.properties().iter();
    properties.any(|property| property.name == name && property.kind == Kind::Always)
}

/// Runs one seed, and returns it if it fails.
fn failing(plan: &SimulationModel, seed: u64) -> Option<FailingRun> {
    let property = plan.with_run(seed, |run| run.violated)?;
    Some(FailingRun { seed, property })
}

fn take_runs<'a>(plan: &'a SimulationModel, sampling: &Sampling) -> (Sample<'a>, Runs) {
    let started = Instant::now();
    let mut sample = Sample::new(plan.model(), sampling.inspected);
    let mut runs = Runs::default();
    for seed in sampling.seeds.clone() {
        let violated = plan.with_run(seed, |run| {
            sample.add(run);
            run.violated
        });
        runs.count += 1;
        if let Some(property) = violated {
            let failing = FailingRun { seed, property };
            (sampling.announce)(failing);
            runs.failing.push(failing);
        }
        let is_late = sampling.time.is_some_and(|time| started.elapsed() >= time);
        if is_late || (sampling.is_stopped)() || violated.is_some() && !sampling.keeps_going {
            break;
        }
    }
    (sample, runs)
}

/// The random runs that accompany a search of a model whose size nobody knows yet.
///
/// A search finds a violation only after all shorter paths, which may be too many. A random run
/// gets as deep at once. The number of runs depends on the number of states and not on the clock,
/// so a busy machine gives the same verdict.
pub(super) struct Companion<'a> {
    model: &'a DynModel,
    /// The generator of the runs, created when the first run is due.
    plan: Option<SimulationModel>,
    steps: usize,
    runs: Runs,
    /// The error that has ended the runs. It may have its cause beyond the model's bounds, so it
    /// does not end the search.
    error: Option<CheckError>,
}

impl<'a> Companion<'a> {
    pub(super) fn new(model: &'a DynModel) -> Self {
        Self {
            model,
            plan: None,
            steps: 0,
            runs: Runs::default(),
            error: None,
        }
    }

    /// Takes the runs that are due once the search has so many states. Returns true if one fails.
    pub(super) fn finds_violation(&mut self, states: usize) -> bool {
        let due = STEPS_PER_ROOT * states.isqrt().saturating_sub(STATES_ALONE.isqrt());
        let is_over = self.error.is_some() || !self.runs.failing.is_empty();
        if self.steps < due && !is_over {
            self.error = guarded(|| self.take_runs(due)).flatten().err();
        }
        !self.runs.failing.is_empty()
    }

    /// Takes some runs, until one fails or all runs so far have so many `steps`.
    fn take_runs(&mut self, steps: usize) -> Result<(), CheckError> {
        let plan = if let Some(plan) = &self.plan {
            plan
        } else {
            // The search itself finds a liveness violation early, unless that is all it looks for.
            let mut model = self.model.clone();
            if !model.expects_violation {
                model = model.without_liveness();
            }
            let plan = SimulationModel::new(&model, Scaling::default())?;
            self.plan.insert(plan)
        };
        let first = self.runs.count;
        for seed in first..first + RUNS_AT_ONCE {
            let (length, violated) = plan.with_run(seed, |run| (run.path.len(), run.violated));
            self.runs.count += 1;
            // A run in which nothing happens takes time too.
            self.steps += length.max(STEPS_PER_RUN_MIN);
            let failing = violated.map(|property| FailingRun { seed, property });
            self.runs.failing.extend(failing);
            if failing.is_some() || self.steps >= steps {
                break;
            }
        }
        Ok(())
    }

    /// A remark on the verdict of the search, if the runs have ended with an error.
    pub(super) fn note(&self) -> Option<String> {
        let error = self.error.as_ref()?;
        Some(format!(
            "random runs beyond the bounds were given up: {error}"
        ))
    }

    /// The report of the run that has failed, if one has.
    pub(super) fn report(
        self,
        check: &Check,
        protocol: &str,
    ) -> Result<Option<Report>, CheckError> {
        let Some((plan, failing)) = self.plan.as_ref().zip(self.runs.failing.first()) else {
            return Ok(None);
        };
        let sample = guarded(|| {
            let mut sample = Sample::new(plan.model(), SAMPLES);
            plan.with_run(failing.seed, |run| sample.add(run));
            sample
        })?;
        let mut report = check.refute(protocol, plan, sample, self.runs.clone())?;
        report.note_beyond_bounds(
            "a random run found this, which may have more calls, crashes and timeouts than the \
             model",
            "the property is guaranteed within those bounds alone",
        );
        Ok(Some(report))
    }
}
