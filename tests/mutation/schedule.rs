//! The schedule of one mutant: which checks run, in which order, and for how long.
//!
//! A check's *baseline* is its run without a mutation. The baseline must pass, and it tells which
//! switches make a difference in that run. Only those mutants are given to the check.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Mutex, PoisonError};

use anyhow::Result;
use rayon::prelude::*;

use crate::checks::{Check, Kind, Run, SECONDS_MAX, Verdict};
use crate::runs::{Runs, Switch, lock};
use crate::subjects::Subject;

/// The baselines of the checks that are estimated to take at most this many seconds are run first,
/// and their real times order them. The other baselines are run when a mutant needs them.
const CHEAP_SECONDS: f64 = 0.05;

/// A mutation may make a run endless. So a mutant gets this multiple of the baseline's time.
const SLOWDOWN_MAX: f64 = 3.0;

/// `cargo test` does not pass if a test never ends. A test is taken to be endless once it has run
/// for [`WATCHDOG_SECONDS`], if that is at least this multiple of its baseline's time.
const ENDLESS_SLOWDOWN: f64 = 30.0;

/// The checker's watchdog needs ten seconds to tell an endless step from an endless search.
const WATCHDOG_SECONDS: f64 = 12.0;

/// The checks, and what is known of their runs.
pub struct Scheduler<'a> {
    /// The checks of each kind in the order in which they are tried, each with its likely CPU time.
    checks: Vec<(&'a Check, f64)>,
    runs: &'a Runs,
    /// The CPU time of one mutant, without the baselines.
    budget_seconds: f64,
    /// The checks whose baseline does not pass, by name.
    broken: Mutex<BTreeMap<String, Verdict>>,
    /// By function, the names of the checks that have caught a mutant in it.
    catchers: Mutex<BTreeMap<String, BTreeSet<String>>>,
}

/// The result of all runs with one mutant.
#[derive(Default)]
pub struct Outcome {
    /// The name of the check that has failed, and its report.
    pub caught_by: Option<(String, String)>,
    /// The work of each kind of check, in the order of [`Kind::ALL`].
    pub efforts: [Effort; 3],
    /// The runs that ended without a verdict, each with the reason.
    pub undecided: Vec<String>,
    /// True once a run has been given the time to show that the mutant is endless.
    has_waited: bool,
}

/// The work of one kind of check on one mutant.
#[derive(Default)]
pub struct Effort {
    /// The number of checks that ran with the mutant.
    pub tried: usize,
    /// The number of checks that did not fit the budget, although the mutant may matter to them.
    pub untried: usize,
    pub seconds: f64,
}

impl Outcome {
    pub fn seconds(&self) -> f64 {
        self.efforts.iter().map(|effort| effort.seconds).sum()
    }

    pub fn untried(&self) -> usize {
        self.efforts.iter().map(|effort| effort.untried).sum()
    }
}

impl<'a> Scheduler<'a> {
    /// Runs the cheap baselines, and orders the checks.
    pub fn new(checks: &'a [Check], runs: &'a Runs, budget_seconds: f64) -> Result<Self> {
        let mut scheduler = Self {
            checks: Vec::new(),
            runs,
            budget_seconds,
            broken: Mutex::default(),
            catchers: Mutex::default(),
        };
        let with_time = |check: &'a Check| {
            if check.estimated_seconds > CHEAP_SECONDS {
                return Ok((check, check.estimated_seconds));
            }
            Ok((check, scheduler.baseline(check)?.seconds))
        };
        let timed = checks.par_iter().with_max_len(1).map(with_time);
        let mut timed: Vec<(&Check, f64)> = timed.collect::<Result<_>>()?;
        // A stable sort: the simulations have equal estimates, and keep their order.
        timed.sort_by(|one, other| one.1.total_cmp(&other.1));
        scheduler.checks = timed;
        Ok(scheduler)
    }

    /// The checks whose baseline does not pass. They have caught no mutant.
    pub fn into_broken(self) -> BTreeMap<String, Verdict> {
        let broken = self.broken.into_inner();
        broken.unwrap_or_else(PoisonError::into_inner)
    }

    fn baseline(&self, check: &Check) -> Result<Run> {
        // A check that needs more than the whole budget is of no use to any mutant. Every test has
        // a baseline, needed or not, so a long one is given up after a third of the budget.
        let share = if check.kind == Kind::Test { 3.0 } else { 1.0 };
        let seconds_max = (self.budget_seconds / share).min(SECONDS_MAX);
        let run = self.runs.get(check, None, seconds_max)?;
        if matches!(run.verdict, Verdict::Fails(_) | Verdict::None(_)) {
            lock(&self.broken).insert(check.name.clone(), run.verdict.clone());
        }
        Ok(run)
    }

    /// Gives a mutant to one check after the other, until one fails or none fits the budget. The
    /// three kinds of checks take turns so that they get equal time. Within a kind, those that have
    /// caught a mutant in the same function come first.
    pub fn try_mutant(&self, switch: Switch, subject: &Subject) -> Result<Outcome> {
        let mut outcome = Outcome::default();
        let catcher = self.runs.earlier_catcher(switch.name);
        let mut queues: [VecDeque<(&Check, f64)>; 3] = Default::default();
        let function = switch.name.split(": ").next().unwrap_or_default();
        let nearby = lock(&self.catchers).get(function).cloned();
        let nearby = nearby.unwrap_or_default();
        let mut checks = self.checks.clone();
        checks.retain(|(check, _)| check.concerns(subject));
        checks.sort_by_key(|(check, _)| !nearby.contains(&check.name));
        for (check, seconds) in checks {
            if catcher == Some(&check.name) {
                self.try_check(check, switch, &mut outcome)?;
            } else {
                queues[check.kind as usize].push_back((check, seconds));
            }
        }
        while outcome.caught_by.is_none() {
            let spent = |kind: Kind| outcome.efforts[kind as usize].seconds;
            let next = Kind::ALL
                .into_iter()
                .filter(|kind| !queues[*kind as usize].is_empty())
                .min_by(|one, other| spent(*one).total_cmp(&spent(*other)))
                .and_then(|kind| queues[kind as usize].pop_front());
            let Some((check, likely_seconds)) = next else {
                break;
            };
            // A cheap baseline is known, and may show that the check need not run at all.
            let is_known = check.estimated_seconds <= CHEAP_SECONDS;
            if is_known || outcome.seconds() + likely_seconds <= self.budget_seconds {
                self.try_check(check, switch, &mut outcome)?;
            } else {
                outcome.efforts[check.kind as usize].untried += 1;
            }
        }
        if let Some((check, _)) = &outcome.caught_by {
            let mut catchers = lock(&self.catchers);
            let of_function = catchers.entry(function.to_owned()).or_default();
            of_function.insert(check.clone());
        }
        Ok(outcome)
    }

    /// Runs one check with the mutant, if that can make a difference and fits the budget.
    fn try_check(&self, check: &Check, switch: Switch, outcome: &mut Outcome) -> Result<()> {
        let baseline = self.baseline(check)?;
        let has_passed = baseline.verdict == Verdict::Passes;
        if has_passed && !baseline.switches.contains(&switch.number) {
            return Ok(());
        }
        let seconds_left = self.budget_seconds - outcome.seconds();
        let effort = &mut outcome.efforts[check.kind as usize];
        if !has_passed || baseline.seconds > seconds_left {
            effort.untried += 1;
            return Ok(());
        }
        let seconds_max = (baseline.seconds * SLOWDOWN_MAX).min(seconds_left) + 0.5;
        let mut run = self.runs.get(check, Some(switch), seconds_max)?;
        // Only a much longer run shows that a mutant is endless. A small budget has no room for
        // one, and one for each mutant is enough.
        let has_room = self.budget_seconds >= WATCHDOG_SECONDS / 2.0;
        let is_cheap = baseline.seconds * ENDLESS_SLOWDOWN <= WATCHDOG_SECONDS;
        let may_wait =
            has_room && is_cheap && check.kind != Kind::Simulation && !outcome.has_waited;
        if run.verdict == Verdict::OutOfTime && may_wait {
            outcome.has_waited = true;
            let longer = self.runs.get(check, Some(switch), WATCHDOG_SECONDS)?;
            run.verdict = longer.verdict;
            if run.verdict == Verdict::OutOfTime && check.kind == Kind::Test {
                run.verdict = Verdict::Fails("it does not end".into());
                self.runs.revise(check, switch, &run)?;
            }
        }
        effort.tried += 1;
        // The long run costs no budget, also when a later command finds it saved.
        effort.seconds += run.seconds.min(seconds_max.ceil());
        let why = match run.verdict {
            Verdict::Passes => return Ok(()),
            Verdict::Fails(report) if run.switches.contains(&switch.number) => {
                outcome.caught_by = Some((check.name.clone(), report));
                return Ok(());
            }
            // The run has failed before the mutation changed anything, so the check is erratic.
            Verdict::Fails(report) => {
                lock(&self.broken).insert(check.name.clone(), Verdict::Fails(report.clone()));
                report
            }
            Verdict::OutOfTime => format!("killed after {:.0} s", run.seconds),
            Verdict::None(why) => why,
        };
        outcome.undecided.push(format!("{}: {why}", check.name));
        Ok(())
    }
}
