//! The random test of a [`SystemUnderTest`].
//!
//! A seed draws the machines, and a schedule of faults and client requests. After those, the
//! cluster must answer all calls, serve new ones, collect its garbage under load, become idle, and
//! survive a permanent failure.

use std::ops::Range;
use std::time::Duration;

use quorate_checker_core::error::CheckError;
use quorate_checker_core::tooling::quietly;
use quorate_machine::{NodeId, NodeSet};

use crate::Rng;
use crate::clients::DynCluster;
use crate::cluster::Cluster;
use crate::ms;
use crate::nemesis::{DynAdversary, Nemesis};
use crate::plan::{Failure, Plan};
use crate::recording::Recording;
use crate::schedule::{self, Action, Step};
use crate::system_under_test::{Retries, SystemUnderTest};
use crate::tally::Tally;

/// The number of writes after Byzantine nodes have crashed. It is enough for a replica that was
/// left behind to catch up at a checkpoint.
const WRITES_WITHOUT_BYZANTINE: usize = 8;
/// One run in this many gets a steady load, which takes as long as all the rest of it.
const RUNS_PER_LOAD: u64 = 6;

/// The choices that are not left to a seed.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options<'a> {
    /// The number of members.
    pub members: Option<usize>,
    /// The name of a bug to seed into all nodes.
    pub bug: Option<&'a str>,
}

/// A [`SystemUnderTest`] of any type, as a list of protocols holds it.
pub trait Simulated: Sync {
    /// The system's [name](SystemUnderTest::NAME).
    fn name(&self) -> &'static str;

    /// The name and the description of each seeded bug.
    fn bug_names(&self) -> Vec<(&'static str, &'static str)>;

    /// Proves the specification that the system's steps must refine, and returns its name. Returns
    /// `None` if the system has none.
    ///
    /// # Errors
    ///
    /// If the specification is not proved.
    fn prove(&self) -> Result<Option<String>, CheckError>;

    /// The system's random test. If the options name no bug of this system, none is seeded.
    fn plan(&self, options: Options<'_>) -> Box<dyn Plan + '_>;

    /// Runs these seeds, as a test.
    ///
    /// # Panics
    ///
    /// With the shrunk run, if a check fails. Also if the runs together lack a rare event.
    fn assert_holds(&self, seeds: Range<u64>) {
        assert_holds(&*self.plan(Options::default()), seeds);
    }
}

/// The body of [`Simulated::assert_holds`], which would be compiled again for each system under
/// test.
fn assert_holds(plan: &dyn Plan, seeds: Range<u64>) {
    let tally = plan
        .search(seeds)
        .unwrap_or_else(|failure| panic!("{failure}"));
    let missing = tally.missing();
    assert!(
        missing.is_empty() && tally.of("replies") > 0,
        "no run has a reply, or {missing:?}; they have {tally}"
    );
}

impl<S: SystemUnderTest> Simulated for S {
    fn name(&self) -> &'static str {
        S::NAME
    }

    fn bug_names(&self) -> Vec<(&'static str, &'static str)> {
        self.bugs()
            .iter()
            .map(|bug| (bug.name, bug.about))
            .collect()
    }

    fn prove(&self) -> Result<Option<String>, CheckError> {
        let Some(oracle) = self.oracle() else {
            return Ok(None);
        };
        Ok(oracle
            .for_check()?
            .map(|oracle| oracle.specification().to_owned()))
    }

    fn plan(&self, options: Options<'_>) -> Box<dyn Plan + '_> {
        let mut bugs = self.bugs().into_iter();
        let bug = bugs
            .find(|bug| Some(bug.name) == options.bug)
            .map(|bug| bug.mutation);
        let members = options.members;
        let swarm = Swarm {
            has_bug: bug.is_some(),
            rare_events: S::RARE_EVENTS,
            old_answer_percent: S::OLD_ANSWER_PERCENT,
            cluster: Box::new(move |rng, seed| {
                let mut cluster = Cluster::unstarted(self, self.machines(rng, members), seed);
                cluster.simulation.bug.clone_from(&bug);
                Box::new(cluster)
            }),
        };
        swarm.into_plan()
    }
}

/// Makes the cluster of a seed, in which no node has booted yet. The generator draws its machines.
type DrawCluster<'a> = dyn Fn(&mut Rng, u64) -> Box<dyn DynCluster + 'a> + Sync + 'a;

struct Swarm<'a> {
    cluster: Box<DrawCluster<'a>>,
    has_bug: bool,
    rare_events: &'static [&'static str],
    old_answer_percent: u64,
}

/// All that a seed draws for its cluster before the run begins.
struct Drawn {
    adversary: Option<DynAdversary>,
    /// The f nodes whose failure a Byzantine protocol tolerates. They crash once the faults end.
    doomed: NodeSet,
    /// The doomed nodes, or none.
    byzantine: NodeSet,
    steps: Vec<Step>,
    rng: Rng,
}

impl<'a> Swarm<'a> {
    /// The provided methods of [`Plan`] are compiled in the crate that makes this conversion, so it
    /// is not left to generic code.
    fn into_plan(self) -> Box<dyn Plan + 'a> {
        Box::new(self)
    }

    fn draw(&self, seed: u64) -> (Box<dyn DynCluster + 'a>, Drawn) {
        let mut rng = Rng::of_run(seed);
        let cluster = (self.cluster)(&mut rng.fork(), seed);
        let adversary = cluster.adversary();
        let mut doomed = NodeSet::EMPTY;
        if let Some(adversary) = &adversary {
            for _ in 0..adversary.count {
                // The first nodes are the first leaders.
                let candidates = adversary.candidates.difference(doomed).iter().take(3);
                doomed.extend(rng.any_node(candidates.collect()));
            }
        }
        let byzantine = rng.any_of(&[NodeSet::EMPTY, doomed, doomed]);
        let drawn = Drawn {
            adversary,
            doomed,
            byzantine,
            steps: schedule::draw(&mut rng.fork(), !byzantine.is_empty()),
            rng,
        };
        (cluster, drawn)
    }

    /// Marks in a tally the events that must occur in some run.
    fn expect(&self, tally: &mut Tally, cluster: &dyn DynCluster, drawn: &Drawn) {
        let mut kinds = vec!["replies", "histories valid"];
        kinds.extend(self.rare_events);
        let mut actions = Action::FAULTS.to_vec();
        actions.extend([Action::Ambush, Action::AmbushKinds]);
        if cluster.has_oracle() {
            kinds.push("steps refined");
        }
        let guarantees = cluster.guarantees;
        if guarantees.retries != Retries::Never {
            kinds.push("replies repeated");
        }
        if guarantees.collection.is_some() {
            kinds.push("loads under which garbage levels off");
        }
        if drawn.adversary.is_some() {
            actions.extend([Action::Equivocate, Action::Meddle, Action::LoseDisk]);
        }
        kinds.iter().for_each(|kind| tally.expect(kind));
        actions
            .iter()
            .for_each(|action| tally.expect(&action.kind()));
    }
}

impl Plan for Swarm<'_> {
    fn steps(&self, seed: u64) -> usize {
        let (_, drawn) = self.draw(seed);
        drawn.steps.len()
    }

    fn follow(
        &self,
        seed: u64,
        is_kept: &dyn Fn(usize) -> bool,
        is_explained: bool,
    ) -> Result<Tally, Failure> {
        let (mut cluster, mut drawn) = self.draw(seed);
        let nodes = cluster.monitor().nodes;
        cluster.monitor().checks_invariant = !self.has_bug;
        cluster.monitor().byzantine = drawn.byzantine;
        cluster.simulation_mut().jitter = drawn.rng.any_of(&[Duration::ZERO, ms(1), ms(1)]);
        if is_explained {
            let settings = format!("{} nodes like {:?}", nodes.len(), cluster.first_machine());
            cluster.log = Some(vec![settings]);
            let recording = Recording::new(format!("seed-{seed}"), drawn.byzantine);
            cluster.simulation_mut().recording = Some(recording);
        }
        let nemesis = Nemesis::new(
            cluster.simulation_mut(),
            nodes,
            drawn.byzantine,
            drawn.adversary.clone(),
            drawn.rng.fork(),
        );
        let mut run = Run { cluster, nemesis };
        let outcome = quietly(&mut || {
            run.cluster.start_all();
            for (_, step) in drawn
                .steps
                .iter()
                .enumerate()
                .filter(|(index, _)| is_kept(*index))
            {
                run.take(step);
                // A heal ends all faults, but this one lasts as long as the schedule.
                run.cluster.simulation_mut().faults.old_answer_percent = self.old_answer_percent;
            }
            run.end(drawn.doomed, &mut drawn.rng);
        });
        let Err(panic) = outcome else {
            let mut tally = run.cluster.monitor().tally.clone();
            self.expect(&mut tally, &*run.cluster, &drawn);
            return Ok(tally);
        };
        let recording = run.cluster.simulation_mut().recording.take();
        let path = recording.map(|recording| recording.path(run.cluster.model(&recording)));
        Err(Failure {
            seed,
            violation: panic.message,
            log: run.cluster.log.take().unwrap_or_default(),
            path,
        })
    }
}

/// A cluster that follows a schedule.
struct Run<'a> {
    cluster: Box<dyn DynCluster + 'a>,
    nemesis: Nemesis,
}

impl Run<'_> {
    /// Runs until the time of the step, and takes it.
    fn take(&mut self, step: &Step) {
        let pause = step.at.saturating_sub(self.cluster.now());
        self.cluster.run(pause);
        self.act(step.action, &mut step.rng.clone());
    }

    fn act(&mut self, action: Action, rng: &mut Rng) {
        let any = rng
            .any_node(self.cluster.monitor().nodes)
            .unwrap_or(NodeId(0));
        let victim = self.nemesis.victim(rng);
        let is_taken = if action == Action::Call {
            self.call(any, rng)
        } else if action == Action::Retry {
            self.retry(any, rng)
        } else if action == Action::Operate {
            self.operate(rng)
        } else if action == Action::LoseDisk {
            self.lose_disk(rng)
        } else if action == Action::WrongClock {
            let error = rng.any_of(&[-5_000, -50, 0, 1, 50, 5_000]);
            self.cluster.set_clock_error(victim, error);
            self.cluster
                .note(|| format!("the clock of {victim} is off by {error} ms"));
            true
        } else {
            let done = self
                .nemesis
                .inject(self.cluster.simulation_mut(), action, victim, rng);
            done.map(|line| self.cluster.note(|| line)).is_some()
        };
        if is_taken {
            self.cluster.monitor().tally.count(&action.kind());
        }
    }

    /// True if clients may call this node.
    fn is_usable(&mut self, node: NodeId) -> bool {
        self.cluster.simulation().live().contains(node)
            && !self.cluster.monitor().byzantine.contains(node)
    }

    fn call(&mut self, node: NodeId, rng: &mut Rng) -> bool {
        let is_usable = self.is_usable(node);
        if is_usable {
            self.cluster.call_any(node, rng);
        }
        is_usable
    }

    /// Repeats one of the last few requests.
    fn retry(&mut self, node: NodeId, rng: &mut Rng) -> bool {
        let age = rng.any_of(&[1, 2, 3, 5, 8, 20]);
        self.cluster
            .request_count()
            .checked_sub(age)
            .filter(|_| self.is_usable(node))
            .and_then(|request| self.cluster.retry(node, request))
            .is_some()
    }

    fn operate(&mut self, rng: &mut Rng) -> bool {
        let node = self.nemesis.busiest();
        let is_usable = self.is_usable(node);
        if is_usable {
            self.cluster.operate(node, rng);
        }
        is_usable
    }

    /// Restarts a node with an empty disk. A Byzantine node may always forget what it has said.
    fn lose_disk(&mut self, rng: &mut Rng) -> bool {
        let cluster = &mut self.cluster;
        let replaceable = cluster.replaceable();
        let nodes = replaceable.union(cluster.monitor().byzantine);
        let Some(node) = rng.any_node(nodes.intersection(cluster.simulation().live())) else {
            return false;
        };
        cluster.note(|| format!("{node} restarts with an empty disk"));
        let replacement = cluster.simulation().replacement(node);
        cluster.simulation_mut().start(node, replacement);
        true
    }

    /// Ends the faults, and checks liveness and the whole history. Clocks stay wrong. The `doomed`
    /// nodes are as many as a Byzantine protocol tolerates.
    fn end(&mut self, doomed: NodeSet, rng: &mut Rng) {
        self.act(Action::Heal, rng);
        self.act(Action::OldMessages, rng);
        let cluster = &mut self.cluster;
        let all = cluster.simulation().live();
        cluster.simulation_mut().jitter = Duration::ZERO;
        cluster.assert_all_answered();
        cluster.assert_serves(all, 1);
        if !doomed.is_empty() {
            // Byzantine nodes could keep the others busy for ever, so the cluster must become idle
            // only once they have crashed.
            cluster.note(|| format!("{doomed} crash for good"));
            for node in doomed {
                cluster.simulation_mut().crash(node);
            }
            cluster.assert_serves(all, WRITES_WITHOUT_BYZANTINE);
        }
        let last_arrival = cluster.simulation().last_arrival().unwrap_or_default();
        cluster.run((last_arrival + ms(1)).saturating_sub(cluster.now()));
        cluster.assert_survivors_repair(rng);
        if rng.one_in(RUNS_PER_LOAD) {
            cluster.assert_garbage_levels_off(rng);
        }
        cluster.assert_comes_to_rest();
        cluster.assert_serves_at_once();
        cluster.assert_survives_a_failure(self.nemesis.busiest(), rng);
        cluster.assert_history_is_valid();
    }
}
