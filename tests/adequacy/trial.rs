//! The trial of one mutant: which judges run, in which order, and for how long.
//!
//! A judge's *baseline* is its run without a mutation. The baseline must pass, and it tells which
//! switches make a difference in that run. Only those mutants are given to the judge.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Mutex, PoisonError};

use anyhow::Result;
use rayon::prelude::*;

use crate::judges::{Judge, Kind, Run, SECONDS_MAX, Verdict};
use crate::runs::{Runs, Switch, lock};
use crate::subjects::Subject;

/// The baselines of the judges that are estimated to take at most this many seconds are run first,
/// and their real times order them. The other baselines are run when a mutant needs them.
const CHEAP_SECONDS: f64 = 0.05;

/// A mutation may make a run endless. So a mutant gets this multiple of the baseline's time.
const SLOWDOWN_MAX: f64 = 3.0;

/// `cargo test` does not pass if a law never ends. A law is taken to be endless once it has run for
/// [`WATCHDOG_SECONDS`], if that is at least this multiple of its baseline's time.
const ENDLESS_SLOWDOWN: f64 = 30.0;

/// The checker's watchdog needs ten seconds to tell an endless step from an endless search.
const WATCHDOG_SECONDS: f64 = 12.0;

/// The judges, and what is known of their runs.
pub struct Court<'a> {
    /// The judges of each kind in the order in which they are tried, each with its likely CPU time.
    judges: Vec<(&'a Judge, f64)>,
    runs: &'a Runs,
    /// The CPU time of one mutant, without the baselines. It may be infinite.
    budget_seconds: f64,
    /// The judges whose baseline does not pass, by name.
    broken: Mutex<BTreeMap<String, Verdict>>,
    /// By function, the names of the judges that have caught a mutant in it.
    catchers: Mutex<BTreeMap<String, BTreeSet<String>>>,
}

/// The result of a mutant's trial.
#[derive(Default)]
pub struct Fate {
    /// The name of the judge that has failed, and its report.
    pub caught_by: Option<(String, String)>,
    /// The work of each kind of judge, in the order of [`Kind::ALL`].
    pub efforts: [Effort; 3],
    /// The runs that ended without a verdict, each with the reason.
    pub undecided: Vec<String>,
    /// True once a run has been given the time to show that the mutant is endless.
    has_waited: bool,
}

/// The work of one kind of judge on one mutant.
#[derive(Default)]
pub struct Effort {
    /// The number of judges that ran with the mutant.
    pub tried: usize,
    /// The number of judges that did not fit the budget, although the mutant may matter to them.
    pub untried: usize,
    pub seconds: f64,
}

impl Fate {
    pub fn seconds(&self) -> f64 {
        self.efforts.iter().map(|effort| effort.seconds).sum()
    }

    pub fn untried(&self) -> usize {
        self.efforts.iter().map(|effort| effort.untried).sum()
    }
}

impl<'a> Court<'a> {
    /// Runs the cheap baselines, and orders the judges.
    pub fn new(judges: &'a [Judge], runs: &'a Runs, budget_seconds: f64) -> Result<Self> {
        let mut court = Self {
            judges: Vec::new(),
            runs,
            budget_seconds,
            broken: Mutex::default(),
            catchers: Mutex::default(),
        };
        let with_time = |judge: &'a Judge| {
            if judge.estimated_seconds > CHEAP_SECONDS {
                return Ok((judge, judge.estimated_seconds));
            }
            Ok((judge, court.baseline(judge)?.seconds))
        };
        let timed = judges.par_iter().with_max_len(1).map(with_time);
        let mut timed: Vec<(&Judge, f64)> = timed.collect::<Result<_>>()?;
        // A stable sort: the simulations have equal estimates, and keep their order.
        timed.sort_by(|one, other| one.1.total_cmp(&other.1));
        court.judges = timed;
        Ok(court)
    }

    /// The judges whose baseline does not pass. They have judged no mutant.
    pub fn into_broken(self) -> BTreeMap<String, Verdict> {
        let broken = self.broken.into_inner();
        broken.unwrap_or_else(PoisonError::into_inner)
    }

    fn baseline(&self, judge: &Judge) -> Result<Run> {
        // A judge that needs more than the whole budget is of no use to any mutant. Every law has a
        // baseline, needed or not, so a long one is given up after the laws' share of the budget.
        let share = if judge.kind == Kind::Law { 3.0 } else { 1.0 };
        let seconds_max = (self.budget_seconds / share).min(SECONDS_MAX);
        let run = self.runs.get(judge, None, seconds_max)?;
        if matches!(run.verdict, Verdict::Fails(_) | Verdict::None(_)) {
            lock(&self.broken).insert(judge.name.clone(), run.verdict.clone());
        }
        Ok(run)
    }

    /// Gives a mutant to one judge after the other, until one fails or none fits the budget. The
    /// three kinds of judges take turns so that they get equal time. Within a kind, those that have
    /// caught a mutant in the same function come first.
    pub fn try_mutant(&self, switch: Switch, subject: &Subject) -> Result<Fate> {
        let mut fate = Fate::default();
        let catcher = self.runs.earlier_catcher(switch.name);
        let mut queues: [VecDeque<(&Judge, f64)>; 3] = Default::default();
        let function = switch.name.split(": ").next().unwrap_or_default();
        let nearby = lock(&self.catchers).get(function).cloned();
        let nearby = nearby.unwrap_or_default();
        let mut judges = self.judges.clone();
        judges.retain(|(judge, _)| judge.concerns(subject));
        judges.sort_by_key(|(judge, _)| !nearby.contains(&judge.name));
        for (judge, seconds) in judges {
            if catcher == Some(&judge.name) {
                self.hear(judge, switch, &mut fate)?;
            } else {
                queues[judge.kind as usize].push_back((judge, seconds));
            }
        }
        while fate.caught_by.is_none() {
            let spent = |kind: Kind| fate.efforts[kind as usize].seconds;
            let next = Kind::ALL
                .into_iter()
                .filter(|kind| !queues[*kind as usize].is_empty())
                .min_by(|one, other| spent(*one).total_cmp(&spent(*other)))
                .and_then(|kind| queues[kind as usize].pop_front());
            let Some((judge, likely_seconds)) = next else {
                break;
            };
            // A cheap baseline is known, and may show that the judge need not run at all.
            let is_known = judge.estimated_seconds <= CHEAP_SECONDS;
            if is_known || fate.seconds() + likely_seconds <= self.budget_seconds {
                self.hear(judge, switch, &mut fate)?;
            } else {
                fate.efforts[judge.kind as usize].untried += 1;
            }
        }
        if let Some((judge, _)) = &fate.caught_by {
            let mut catchers = lock(&self.catchers);
            let of_function = catchers.entry(function.to_owned()).or_default();
            of_function.insert(judge.clone());
        }
        Ok(fate)
    }

    /// Runs one judge with the mutant, if that can make a difference and fits the budget.
    fn hear(&self, judge: &Judge, switch: Switch, fate: &mut Fate) -> Result<()> {
        let baseline = self.baseline(judge)?;
        let has_passed = baseline.verdict == Verdict::Passes;
        if has_passed && !baseline.switches.contains(&switch.number) {
            return Ok(());
        }
        let seconds_left = self.budget_seconds - fate.seconds();
        let effort = &mut fate.efforts[judge.kind as usize];
        if !has_passed || baseline.seconds > seconds_left {
            effort.untried += 1;
            return Ok(());
        }
        let seconds_max = (baseline.seconds * SLOWDOWN_MAX).min(seconds_left) + 0.5;
        let mut run = self.runs.get(judge, Some(switch), seconds_max)?;
        // Only a much longer run shows that a mutant is endless. A small budget has no room for
        // one, and one for each mutant is enough.
        let has_room = self.budget_seconds >= WATCHDOG_SECONDS / 2.0;
        let is_cheap = baseline.seconds * ENDLESS_SLOWDOWN <= WATCHDOG_SECONDS;
        let may_wait = has_room && is_cheap && judge.kind != Kind::Simulation && !fate.has_waited;
        if run.verdict == Verdict::OutOfTime && may_wait {
            fate.has_waited = true;
            let longer = self.runs.get(judge, Some(switch), WATCHDOG_SECONDS)?;
            run.verdict = longer.verdict;
            if run.verdict == Verdict::OutOfTime && judge.kind == Kind::Law {
                run.verdict = Verdict::Fails("it does not end".into());
                self.runs.revise(judge, switch, &run)?;
            }
        }
        effort.tried += 1;
        // The long run costs no budget, also when a later command finds it saved.
        effort.seconds += run.seconds.min(seconds_max.ceil());
        let why = match run.verdict {
            Verdict::Passes => return Ok(()),
            Verdict::Fails(report) if run.switches.contains(&switch.number) => {
                fate.caught_by = Some((judge.name.clone(), report));
                return Ok(());
            }
            // The run has failed before the mutation changed anything, so the judge is erratic.
            Verdict::Fails(report) => {
                lock(&self.broken).insert(judge.name.clone(), Verdict::Fails(report.clone()));
                report
            }
            Verdict::OutOfTime => format!("killed after {:.0} s", run.seconds),
            Verdict::None(why) => why,
        };
        fate.undecided.push(format!("{}: {why}", judge.name));
        Ok(())
    }
}
