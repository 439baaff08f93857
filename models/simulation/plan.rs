//! Random tests: the runs of many seeds, and the shrinking of one that fails.

use std::fmt;
use std::ops::Range;

use quorate_checker_core::rules::guard::quietly;
use quorate_machine::NodeSet;

use crate::cluster::Cluster;
use crate::dice::Dice;
use crate::schedule::{self, Action, Run, Step};
use crate::subject::{Bug, Retries, Subject};
use crate::tally::Tally;

/// The number of writes after Byzantine nodes have crashed. It is enough for a replica that was
/// left behind to catch up at a checkpoint.
const WRITES_WITHOUT_BYZANTINE: usize = 8;
/// The number of runs after which shrinking is given up.
const SHRINKING_RUNS_MAX: usize = 300;

/// A run in which a check has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The seed of the run.
    pub seed: u64,
    /// The promise that was broken, a colon, and what was seen. For a machine that has panicked,
    /// this is the message of the panic.
    pub violation: String,
    /// The settings, faults, calls and answers of the run, a line each, if it has been shrunk.
    pub log: Vec<String>,
}

impl Failure {
    /// The promise that was broken.
    pub fn promise(&self) -> &str {
        self.violation.split(':').next().unwrap_or_default()
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.log.iter().try_for_each(|line| writeln!(f, "{line}"))?;
        write!(f, "seed {} violates {}", self.seed, self.violation)
    }
}

/// The choices that are not left to a seed.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options<'a> {
    /// The number of members.
    pub members: Option<usize>,
    /// The name of a bug to seed into all nodes.
    pub bug: Option<&'a str>,
}

/// The random test of one [`Subject`].
///
/// A seed draws the machines, and a schedule of about a hundred faults and calls. After those, the
/// cluster must answer all calls, serve new ones, come to rest, and survive a lasting failure.
pub struct Plan<'a, S: Subject> {
    subject: &'a S,
    members: Option<usize>,
    bug: Option<Bug<S::Machine>>,
}

impl<'a, S: Subject> Plan<'a, S> {
    /// The plan with these options. A bug that the subject lacks is not seeded.
    pub fn new(subject: &'a S, options: Options<'_>) -> Self {
        let mut bugs = subject.bugs().into_iter();
        Self {
            subject,
            members: options.members,
            bug: bugs.find(|bug| Some(bug.name) == options.bug),
        }
    }

    /// Runs the steps of a seed's schedule that `is_kept`, given their positions. Returns the
    /// number of all steps too.
    fn follow(
        &self,
        seed: u64,
        is_kept: &dyn Fn(usize) -> bool,
        is_logged: bool,
    ) -> (Result<Tally, Failure>, usize) {
        let mut dice = Dice::new(seed);
        let machines = self.subject.machines(&mut dice.fork(), self.members);
        let settings = format!("{} nodes like {:?}", machines.len(), machines[0]);
        let adversary = self.subject.adversary(&machines[0]);
        // As many nodes as may fail are Byzantine, or else crash in the end.
        let mut doomed = NodeSet::EMPTY;
        for _ in 0..adversary.as_ref().map_or(0, |it| it.count) {
            let candidates = adversary
                .iter()
                .flat_map(|it| it.candidates.difference(doomed));
            // The first nodes are the first leaders.
            doomed.extend(dice.any_node(candidates.take(3).collect()));
        }
        let byzantine = if dice.one_in(3) {
            NodeSet::EMPTY
        } else {
            doomed
        };
        let steps = schedule::draw(&mut dice.fork(), !byzantine.is_empty());
        let kept = steps.iter().enumerate().filter(|(at, _)| is_kept(*at));
        let kept: Vec<&Step> = kept.map(|(_, step)| step).collect();
        let mut run = None;
        let outcome = quietly(&mut || {
            let bug = self.bug.as_ref().map(|it| it.modification.clone());
            let mut cluster =
                Cluster::with_faulty(self.subject, machines.clone(), seed, bug, byzantine);
            cluster.log = is_logged.then(|| vec![settings.clone()]);
            let run = run.insert(Run::new(cluster, adversary.clone(), dice.fork()));
            kept.iter().for_each(|step| run.take(step));
            end(run, doomed, &mut dice);
            run.cluster.tally().clone()
        });
        let failure = |violation| Failure {
            seed,
            violation,
            log: run.and_then(|it| it.cluster.log).unwrap_or_default(),
        };
        (outcome.map_err(failure), steps.len())
    }

    /// Runs one seed.
    ///
    /// # Errors
    ///
    /// If a check fails. The failure is not shrunk, and has no log.
    pub fn run(&self, seed: u64) -> Result<Tally, Failure> {
        self.follow(seed, &|_| true, false).0
    }

    /// Deletes steps of a failing run for as long as the same promise is broken, first in large
    /// pieces and then in small ones. Returns the failure of the remaining steps, with its log.
    pub fn shrink(&self, failure: &Failure) -> Failure {
        let follow = |kept: &[usize], is_logged| {
            let (outcome, _) = self.follow(failure.seed, &|at| kept.contains(&at), is_logged);
            outcome.err().filter(|it| it.promise() == failure.promise())
        };
        let (_, count) = self.follow(failure.seed, &|_| false, false);
        let mut kept: Vec<usize> = (0..count).collect();
        let mut piece = count.div_ceil(2).max(1);
        let mut end = count;
        for _ in 0..SHRINKING_RUNS_MAX {
            let start = end.saturating_sub(piece);
            let fewer = [&kept[..start], &kept[end..]].concat();
            if follow(&fewer, false).is_some() {
                kept = fewer;
            }
            end = start;
            if end == 0 && piece == 1 {
                break;
            } else if end == 0 {
                piece = piece.div_ceil(2);
                end = kept.len();
            }
        }
        follow(&kept, true).unwrap_or_else(|| failure.clone())
    }

    /// The kinds of events that runs of the subject must meet, and that the tally lacks.
    pub fn missing(&self, tally: &Tally) -> Vec<String> {
        let machines = self.subject.machines(&mut Dice::new(0), self.members);
        let mut required = vec!["replies", "histories linearizable"];
        required.extend(S::RARE_EVENTS);
        let mut actions = Action::FAULTS.to_vec();
        if self.subject.oracle().is_some() {
            required.push("steps refined");
        }
        if self.subject.promises(&machines[0]).retries != Retries::Never {
            required.push("replies repeated");
        }
        if self.subject.adversary(&machines[0]).is_some() {
            actions.extend([Action::Equivocate, Action::Meddle]);
        }
        let required = required.into_iter().map(String::from);
        let required = required.chain(actions.into_iter().map(Action::kind));
        required.filter(|kind| tally.of(kind) == 0).collect()
    }
}

/// Ends the faults, and checks progress and the whole history. The `doomed` nodes are as many as a
/// Byzantine protocol tolerates.
fn end<S: Subject>(run: &mut Run<'_, S>, doomed: NodeSet, dice: &mut Dice) {
    run.heal();
    run.repeat_old_messages(dice);
    let cluster = &mut run.cluster;
    let all = cluster.simulation.live();
    cluster.assert_all_answered();
    cluster.assert_serves(all, 1);
    if !doomed.is_empty() {
        // Byzantine nodes could keep the others busy for ever, so only their end brings rest.
        cluster.note(|| format!("{doomed} crash for good"));
        doomed.iter().for_each(|it| cluster.simulation.crash(it));
        cluster.assert_serves(all, WRITES_WITHOUT_BYZANTINE);
    }
    let last_arrival = cluster.simulation.last_arrival().unwrap_or_default();
    cluster.run(last_arrival.saturating_sub(cluster.simulation.now));
    cluster.assert_comes_to_rest();
    cluster.assert_serves_at_once();
    let leader = run.busiest();
    run.cluster.assert_survives_a_failure(leader, dice);
    run.cluster.assert_linearizable();
}

/// A [`Subject`] of any type, as a list of protocols holds it.
pub trait Simulated: Sync {
    /// The subject's [name](Subject::NAME).
    fn name(&self) -> &'static str;

    /// The name and the description of each seeded bug.
    fn bug_names(&self) -> Vec<(&'static str, &'static str)>;

    /// See [`Plan::run`].
    ///
    /// # Errors
    ///
    /// If a check fails.
    fn run(&self, options: Options<'_>, seed: u64) -> Result<Tally, Failure>;

    /// See [`Plan::shrink`].
    fn shrink(&self, options: Options<'_>, failure: &Failure) -> Failure;

    /// See [`Plan::missing`].
    fn missing(&self, tally: &Tally) -> Vec<String>;

    /// Runs these seeds, as a test.
    ///
    /// # Panics
    ///
    /// With the shrunk run, if a check fails. Also if the runs together lack a rare event.
    fn assert_holds(&self, seeds: Range<u64>) {
        let options = Options::default();
        let mut tally = Tally::default();
        for seed in seeds {
            match self.run(options, seed) {
                Ok(more) => tally.add(&more),
                Err(failure) => panic!("{}", self.shrink(options, &failure)),
            }
        }
        let missing = self.missing(&tally);
        assert!(
            missing.is_empty(),
            "no run has {missing:?}, but only {tally}"
        );
    }
}

impl<S: Subject> Simulated for S {
    fn name(&self) -> &'static str {
        S::NAME
    }

    fn bug_names(&self) -> Vec<(&'static str, &'static str)> {
        self.bugs().iter().map(|it| (it.name, it.about)).collect()
    }

    fn run(&self, options: Options<'_>, seed: u64) -> Result<Tally, Failure> {
        Plan::new(self, options).run(seed)
    }

    fn shrink(&self, options: Options<'_>, failure: &Failure) -> Failure {
        Plan::new(self, options).shrink(failure)
    }

    fn missing(&self, tally: &Tally) -> Vec<String> {
        Plan::new(self, Options::default()).missing(tally)
    }
}
