//! Measures the failure detection of SWIM: all members run for a time, and then some die. A message
//! takes 1 to 10 ms.
//!
//! # Skipping quiet stretches
//!
//! The cluster is *quiet* while all members consider all others alive in their current
//! incarnations, and no member has lengthened its timeouts because of missed answers. No message
//! then carries news, so only a failed probe changes anything. Answers never miss a timeout here,
//! so each probe fails independently, with the probability that [`Swim::new`] states. A run that
//! skips draws the number of probes until the next failure from that geometric distribution, adds
//! the time that they take at the rate measured so far, and fails the probe of a random member. It
//! then steps all machines, with loss, until the cluster is quiet again.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;

use quorate_machine::{Input, NodeId};
use quorate_protocols::membership::swim::{Event, Status, Swim, Timer};
use quorate_protocols::values::group::Group;

use super::network::{DEADLINE_MS, Network, Plan, Traffic, index, percentile};

/// The combined results of several runs. Times are milliseconds.
#[derive(Debug, Default)]
pub struct Report {
    plan: Plan,
    /// The time that was simulated step by step. `skipped_ms` is the time that was skipped.
    pub stepped_ms: u64,
    pub skipped_ms: u64,
    pub traffic: Traffic,
    /// For each run, the time until all survivors know of all deaths, sorted.
    pub detected: Vec<u32>,
    /// The number of pairs of a member and a death that it never learned of, plus the number of
    /// members about which the views still differed a minute after a partition healed.
    pub missed: usize,
    /// Suspicions that failed probes raised or confirmed before any member died.
    pub false_suspicions: u32,
    /// The number of false suspicions that the probability of a failed probe predicts.
    pub expected: f64,
    /// The longest time for which any member suspected a running one.
    pub suspected_max: u32,
    /// The number of times that any member declared a running member dead.
    pub false_deaths: u64,
    /// In the current run: the start of each false suspicion, by observer and suspect.
    open: BTreeMap<(usize, usize), u32>,
    /// In the current run: the members on whose states the views may differ.
    disputed: BTreeSet<NodeId>,
    /// In the current run: the dead members. `informed` has the pairs of an observer and a dead
    /// member whose death it knows of.
    dead: BTreeSet<usize>,
    informed: BTreeSet<(usize, usize)>,
}

impl Report {
    fn observe(&mut self, now: u32, at: usize, events: &[Event]) {
        for event in events {
            if let Event::Suspected { .. } = event {
                self.false_suspicions += u32::from(self.dead.is_empty());
            }
            let Event::Changed { node, member_state } = event else {
                continue;
            };
            let pair = (at, index(*node));
            self.disputed.insert(*node);
            if self.dead.contains(&pair.1) {
                if member_state.is_live() {
                    self.informed.remove(&pair);
                } else {
                    self.informed.insert(pair);
                }
            } else if member_state.status == Status::Suspect {
                self.open.entry(pair).or_insert(now);
            } else {
                let since = self.open.remove(&pair).unwrap_or(now);
                self.suspected_max = self.suspected_max.max(now - since);
                self.false_deaths += u64::from(!member_state.is_live());
            }
        }
    }

    fn tick(&mut self, network: &mut Network<Swim>) {
        network.tick(&mut |now, at, _, events| self.observe(now, at, events));
    }

    /// True if the cluster is quiet. To save time, it is checked every 50 ms.
    fn is_quiet(&mut self, network: &Network<Swim>) -> bool {
        let members = || network.nodes.iter().map(|node| &node.state.volatile);
        network.now.is_multiple_of(50) && {
            self.disputed.retain(|node| {
                let own = network.nodes[index(*node)].state.volatile.view.get(node);
                members().any(|it| it.view.get(node) != own)
            });
            self.disputed.is_empty() && members().all(|it| it.health == 0)
        }
    }

    /// Runs all members until the end of the plan. `failure` is the probability that a probe fails.
    #[expect(
        clippy::cast_precision_loss,
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "estimates"
    )]
    fn run_all(&mut self, network: &mut Network<Swim>, failure: f64) {
        let plan = self.plan;
        let end = self.plan.seconds * 1_000;
        let probes_per_ms = |network: &Network<Swim>| {
            let probes = network.nodes.iter().map(|it| it.state.volatile.number);
            probes.sum::<u64>() as f64 / f64::from(network.now)
        };
        // The number of probes that are due to be failed by force.
        let mut owed = 0;
        let mut skipped = 0;
        network.side = 0..if plan.is_cut { plan.members / 2 } else { 0 };
        while network.now + skipped < end {
            owed += u32::from(plan.is_due(network.now));
            let at = network.rng.usize(..plan.members);
            if owed > 0 && network.nodes[at].state.volatile.probe.is_some() {
                owed -= 1;
                let timeout = Input::Timer(Timer::Indirect { health: 0 });
                network.step(at, timeout, &mut |now, at, _, events| {
                    self.observe(now, at, events);
                });
            }
            self.tick(network);
            // The first ten seconds measure the rate of probes.
            if plan.skips && owed == 0 && 10_000 <= network.now && self.is_quiet(network) {
                let probes = network.rng.f64().ln() / (-failure).ln_1p();
                let left = end - network.now - skipped;
                skipped += left.min((probes / probes_per_ms(network)) as u32);
                owed = 1;
            }
        }
        self.skipped_ms += u64::from(skipped);
        self.expected += failure * probes_per_ms(network) * f64::from(end);
        network.side = 0..0;
        if plan.is_cut {
            while network.now < end + DEADLINE_MS && !self.is_quiet(network) {
                self.tick(network);
            }
            self.missed += self.disputed.len();
        }
    }

    /// Kills members, and runs until all survivors know of the deaths and every earlier false
    /// suspicion has been refuted or confirmed.
    fn run_survivors(&mut self, network: &mut Network<Swim>) {
        let start = network.now;
        let up = network.kill(self.plan.deaths);
        self.dead = (0..self.plan.members)
            .filter(|it| !up.contains(it))
            .collect();
        let dead = &self.dead;
        self.open
            .retain(|pair, _| !dead.contains(&pair.0) && !dead.contains(&pair.1));
        for (at, gone) in up
            .iter()
            .flat_map(|at| dead.iter().map(|gone| (*at, *gone)))
        {
            let held = network.nodes[at].state.volatile.view[&NodeId(gone as u64)];
            self.informed
                .extend((!held.is_live()).then_some((at, gone)));
        }
        let pairs = up.len() * dead.len();
        let mut detected = None;
        while network.now < start + DEADLINE_MS
            && (detected.is_none() || self.open.values().any(|since| *since < start))
        {
            self.tick(network);
            detected = detected.or((self.informed.len() == pairs).then(|| network.now - start));
        }
        self.detected.extend(detected);
        self.missed += pairs - self.informed.len();
        self.open.clear();
        self.disputed.clear();
        self.dead.clear();
        self.informed.clear();
    }
}

/// Runs the plan once for each seed. A forced suspicion is a probe that times out although its
/// target runs.
pub fn run(plan: Plan, seeds: Range<u64>, machine: fn(NodeId, Group) -> Swim) -> Report {
    let mut report = Report {
        plan,
        ..Report::default()
    };
    let helpers =
        (machine(NodeId(0), Group::first(plan.members)).helpers as usize).min(plan.members - 2);
    let lost = |hops| 1.0 - (1.0 - f64::from(plan.loss) / 100.0).powi(hops);
    // A probe fails if the direct ping fails, which takes two hops, and so does the indirect ping
    // through each helper, which takes four.
    let failure = (0..helpers).fold(lost(2), |all, _| all * lost(4));
    for seed in seeds {
        let mut network = Network::boot(plan, 1..=10, seed, machine);
        network.traffic = report.traffic;
        report.run_all(&mut network, failure);
        report.run_survivors(&mut network);
        report.traffic = network.traffic;
        report.stepped_ms += u64::from(network.now);
    }
    report.detected.sort_unstable();
    report
}

pub(super) const HEADER: &str = "| loss | seconds: stepped, skipped | bytes per member and second \
    | most peers | ms until all know: median, worst | false suspicions: seen, predicted | longest, \
    ms | false deaths |\n|--:|--:|--:|--:|--:|--:|--:|--:|";

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [stepped, skipped] = [self.stepped_ms, self.skipped_ms].map(|it| it / 1_000);
        let bytes = self.traffic.bytes * 1_000 / self.stepped_ms / self.plan.members as u64;
        let [median, worst] = [50, 100].map(|it| percentile(&self.detected, it));
        write!(
            f,
            "| {} % | {stepped}, {skipped} | {bytes} | {} | {median}, {worst} | {}, {:.0} | {} | \
             {} |",
            self.plan.loss,
            self.traffic.peers_max,
            self.false_suspicions,
            self.expected,
            self.suspected_max,
            self.false_deaths
        )
    }
}
