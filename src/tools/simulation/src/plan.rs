//! Random tests: the runs of many seeds, and the shrinking of one that fails.

use std::fmt;
use std::ops::Range;

use quorate_checker_core::action::Action;
use quorate_checker_core::tooling::{DynModel, Run, Shrunk};

use crate::tally::Tally;

/// The number of runs after which shrinking is given up.
const SHRINKING_RUNS_MAX: usize = 300;

/// A run in which a check has failed.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The seed of the run.
    pub seed: u64,
    /// The property that was violated, and after a colon what was seen. For a system under test
    /// that has panicked, this is the message of the panic.
    pub violation: String,
    /// The settings, faults, calls and answers of a system's run, a line each, once it is shrunk.
    pub log: Vec<String>,
    /// The run as the checker's traces and its Explorer know it, once it is shrunk.
    pub path: Option<Box<Path>>,
}

impl Failure {
    /// The property that was violated.
    pub fn property(&self) -> &str {
        self.violation.split(':').next().unwrap_or_default()
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.log.iter().try_for_each(|line| writeln!(f, "{line}"))?;
        write!(f, "seed {} violates {}", self.seed, self.violation)
    }
}

/// A run, as steps of a model.
#[derive(Clone, Debug)]
pub struct Path {
    /// A model that has the run's machines and calls.
    pub model: DynModel,
    /// The steps, from the model's initial state on.
    pub actions: Vec<Action>,
    /// The property of the model that the steps violate. The model of a system under test has only
    /// the properties of single steps, so this is `None` if its clients have seen the failure.
    pub violated: Option<&'static str>,
}

impl Path {
    /// The steps of a run, without those that its violation does not need.
    pub(crate) fn shrunk(run: &Run) -> Box<Self> {
        let Shrunk { model, path } = run.shrunk();
        Box::new(Self {
            model,
            actions: path,
            violated: run.violated,
        })
    }
}

/// A random test. Each seed draws a schedule of about a hundred faults and client requests.
pub trait Plan: Sync {
    /// The number of steps in the schedule of a seed.
    fn steps(&self, seed: u64) -> usize;

    /// Runs the steps of a seed's schedule that `is_kept`, given their positions.
    ///
    /// # Errors
    ///
    /// If a check fails. The failure has its log and its path only if `is_explained`.
    fn follow(
        &self,
        seed: u64,
        is_kept: &dyn Fn(usize) -> bool,
        is_explained: bool,
    ) -> Result<Tally, Failure>;

    /// Runs one seed. The tally also has the rare events that a search is expected to reach.
    ///
    /// # Errors
    ///
    /// If a check fails. The failure is not shrunk.
    fn run(&self, seed: u64) -> Result<Tally, Failure> {
        self.follow(seed, &|_| true, false)
    }

    /// Deletes steps of a failing run for as long as the same property is violated, first in large
    /// pieces and then in small ones, until no single step can go. Returns the failure of the
    /// remaining steps.
    fn shrink(&self, failure: &Failure) -> Failure {
        let follow = |kept: &[usize], is_explained| {
            let outcome = self.follow(failure.seed, &|at| kept.contains(&at), is_explained);
            outcome
                .err()
                .filter(|other| other.property() == failure.property())
        };
        let count = self.steps(failure.seed);
        let mut kept: Vec<usize> = (0..count).collect();
        let mut piece = count.div_ceil(2).max(1);
        let mut end = count;
        let mut count_before_pass = count;
        for _ in 0..SHRINKING_RUNS_MAX {
            let start = end.saturating_sub(piece);
            let fewer = [&kept[..start], &kept[end..]].concat();
            if follow(&fewer, false).is_some() {
                kept = fewer;
            }
            end = start;
            // A deletion changes all that follows it, so a step that was needed may no longer be.
            if end == 0 && piece == 1 && kept.len() == count_before_pass {
                break;
            } else if end == 0 {
                count_before_pass = kept.len();
                piece = piece.div_ceil(2);
                end = kept.len();
            }
        }
        follow(&kept, true).unwrap_or_else(|| failure.clone())
    }

    /// Runs these seeds, and returns their tally.
    ///
    /// # Errors
    ///
    /// The first failure, shrunk.
    fn search(&self, seeds: Range<u64>) -> Result<Tally, Failure> {
        let mut tally = Tally::default();
        for seed in seeds {
            tally.add(&self.run(seed).map_err(|failure| self.shrink(&failure))?);
        }
        Ok(tally)
    }
}
