//! Random runs of a check's world: [`Check::simulate`], and the runs that join a large search.
//!
//! Runs differ from a search only in how they find their steps. The proof, the rules, the notes and
//! the bounds of their verdict come from the same code.

use std::ops::Range;
use std::time::{Duration, Instant};

use quorate_simulation::{Enlarged, Failure, Plan as _};
use serde::Serialize;

use super::{Check, Compared, Expected, Report, SAMPLES_MIN};
use crate::engine::{Outcome, Sample, Workers};
use crate::error::{CheckError, Rule};
use crate::rules::guard::guarded;
use crate::rules::inspector::SAMPLES;
use crate::world::property::Kind;
use crate::world::{AnyWorld, Enlargement};

/// The number of runs from which on it is a failure that something has never happened.
pub(crate) const RUNS_MIN: u64 = 50;

/// The number of runs in which a violation of safety is sought, before a lack of progress is
/// reported.
const SAFETY_RUNS: u64 = 500;

/// The number of states beyond which a search is joined by random runs.
const STATES_ALONE: usize = 200_000;
/// The runs beside a search take this many steps, times the square root of its number of states. So
/// they get a good share of the first minute, and next to none of a search that takes hours.
const STEPS_PER_ROOT: usize = 200;

/// The settings of [`Check::simulate`].
#[derive(Clone, Debug)]
pub struct Sampling {
    /// The size to which the world is enlarged.
    pub size: Enlargement,
    /// The seeds, of which each draws one run.
    pub seeds: Range<u64>,
    /// The time after which no further run begins.
    pub time: Option<Duration>,
    /// True if the runs go on after a violation, to list every seed that fails.
    pub keeps_going: bool,
    /// The number of steps at the beginning that are all tested against the
    /// [rules](crate::error::Rule). Of the later ones, about one in 32 is.
    pub inspected: usize,
}

impl Sampling {
    /// The settings for these seeds, without a limit of time, at the world's own size.
    pub fn of(seeds: Range<u64>) -> Self {
        Self {
            size: Enlargement::default(),
            seeds,
            time: None,
            keeps_going: false,
            inspected: SAMPLES,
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
    /// Takes random runs of an enlarged copy of the world, and judges them as [`Check::run`] judges
    /// a search. If no property is violated, the verdict is SAMPLED, which proves nothing.
    ///
    /// Pinned counts are ignored. What never happens in fifty runs or more fails the check, if it
    /// would fail a search. The exception is a `sometimes` property, which may only be rare.
    ///
    /// # Errors
    ///
    /// As [`Check::run`]. Also if the world cannot have the size that is asked for, or if the check
    /// expects a violation of a property that the enlarged world lacks.
    pub fn simulate(&self, protocol: &str, sampling: &Sampling) -> Result<Report, CheckError> {
        let world = self.world();
        let plan = Enlarged::new(&world, sampling.size)?;
        if let Expected::Violates { property, .. } = self.expected
            && plan.world().properties().is_empty()
        {
            return Err(CheckError::InvalidWorld(format!(
                "no random run of {} can violate {property:?}, which is about endless runs or \
                 holds only within the bounds: use `check`",
                world.name()
            )));
        }
        let (sample, mut runs) = guarded(|| take_runs(&plan, sampling))?;
        let Some(&first) = runs.failing.first() else {
            let mut report = self.judge_runs(protocol, plan.world(), sample.outcome(None))?;
            report.runs = Some(runs);
            return Ok(report);
        };
        let is_safety = |run: &FailingRun| is_safety(plan.world(), run.property);
        let mut worst = plan.clone();
        if let Some(at) = runs.failing.iter().position(is_safety) {
            runs.failing[..=at].rotate_right(1);
        } else if !world.expects_violation {
            // A check of progress ends its run, and looks far ahead. So it may hide a worse fault.
            let safety = Enlarged::new(&world.without_progress(), sampling.size)?;
            let mut seeds = first.seed..first.seed.saturating_add(SAFETY_RUNS);
            if let Some(unsafe_run) = guarded(|| seeds.find_map(|seed| failing(&safety, seed)))? {
                runs.failing.insert(0, unsafe_run);
                worst = safety;
            }
        }
        self.refute(protocol, &worst, sample, runs)
    }

    /// The report of runs of which some have failed. It shows the first of those, shrunk.
    fn refute(
        &self,
        protocol: &str,
        plan: &Enlarged,
        sample: Sample<'_>,
        runs: Runs,
    ) -> Result<Report, CheckError> {
        let FailingRun { seed, property } = runs.failing[0];
        let shrink = |failure: Failure| plan.shrink(&failure).path;
        let path = guarded(|| plan.run(seed).err().and_then(shrink))?;
        let path = path.ok_or_else(|| {
            Rule::Deterministic.broken(format!(
                "seed {seed} violates {property:?}, but not when it is run again."
            ))
        })?;
        let outcome = sample.outcome(Some((property, path.actions)));
        let mut report = self.judge_runs(protocol, &path.world, outcome)?;
        report.runs = Some(runs);
        Ok(report)
    }

    fn judge_runs(
        &self,
        protocol: &str,
        world: &AnyWorld,
        outcome: Outcome,
    ) -> Result<Report, CheckError> {
        let workers = Workers::default();
        self.judge(
            protocol,
            world,
            outcome,
            Compared::Nothing,
            SAMPLES_MIN,
            &workers,
        )
    }
}

pub(super) fn is_safety(world: &AnyWorld, name: &str) -> bool {
    let mut properties = world.properties().iter();
    properties.any(|it| it.name == name && it.kind == Kind::Always)
}

/// Runs one seed, and returns it if it fails.
fn failing(plan: &Enlarged, seed: u64) -> Option<FailingRun> {
    let property = plan.with_run(seed, |run| run.violated)?;
    Some(FailingRun { seed, property })
}

fn take_runs<'a>(plan: &'a Enlarged, sampling: &Sampling) -> (Sample<'a>, Runs) {
    let started = Instant::now();
    let mut sample = Sample::new(plan.world(), sampling.inspected);
    let mut runs = Runs::default();
    for seed in sampling.seeds.clone() {
        let violated = plan.with_run(seed, |run| {
            sample.add(run);
            run.violated
        });
        runs.count += 1;
        runs.failing
            .extend(violated.map(|property| FailingRun { seed, property }));
        let is_late = sampling.time.is_some_and(|time| started.elapsed() >= time);
        if is_late || violated.is_some() && !sampling.keeps_going {
            break;
        }
    }
    (sample, runs)
}

/// The random runs that join a search of a world whose size nobody knows yet.
///
/// A search finds a violation only after all shorter paths, which may be too many. A random run
/// gets as deep at once. The number of runs depends on the number of states and not on the clock,
/// so a busy machine gives the same verdict.
pub(super) struct Companion<'a> {
    world: &'a AnyWorld,
    /// Made when the first run is due. Stays `None` if the world cannot be enlarged.
    plan: Option<Enlarged>,
    steps: usize,
    runs: Runs,
}

impl<'a> Companion<'a> {
    pub(super) fn new(world: &'a AnyWorld) -> Self {
        Self {
            world,
            plan: None,
            steps: 0,
            runs: Runs::default(),
        }
    }

    /// Takes the runs that are due once the search has so many states. Returns true if one fails.
    pub(super) fn finds_violation(&mut self, states: usize) -> bool {
        if states <= STATES_ALONE {
            return false;
        }
        if self.plan.is_none() {
            // The search itself finds a lack of progress early, unless that is all it looks for.
            let mut world = self.world.clone();
            if !world.expects_violation {
                world = world.without_progress();
            }
            self.plan = Enlarged::new(&world, Enlargement::default()).ok();
        }
        while let Some(plan) = &self.plan
            && self.runs.failing.is_empty()
            && self.steps < STEPS_PER_ROOT * states.isqrt()
        {
            let seed = self.runs.count;
            self.runs.count += 1;
            plan.with_run(seed, |run| {
                // A run in which nothing happens takes time too.
                self.steps += run.path.len().max(SAMPLES_MIN);
                let failing = run.violated.map(|property| FailingRun { seed, property });
                self.runs.failing.extend(failing);
            });
        }
        !self.runs.failing.is_empty()
    }

    /// The report of the run that has failed, if one has.
    pub(super) fn report(
        self,
        check: &Check,
        protocol: &str,
    ) -> Result<Option<Report>, CheckError> {
        let Some(plan) = self.plan.filter(|_| !self.runs.failing.is_empty()) else {
            return Ok(None);
        };
        let sample = guarded(|| Sample::new(plan.world(), 0))?;
        let mut report = check.refute(protocol, &plan, sample, self.runs)?;
        report.note_beyond_bounds(
            "a random run found this, which may have more calls, crashes and timeouts than the \
             world",
        );
        Ok(Some(report))
    }
}
