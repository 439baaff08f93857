//! Failure detection: all members run for a time, then one dies. A hop takes 1 to 10 ms.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;

use quorate_machine::Input;
use quorate_protocols::membership::swim::{Event, Status, Swim, Timer};

use super::network::{DEADLINE_MS, Network, Plan, Traffic, index, percentile};

/// The sum of several runs. Times are milliseconds.
#[derive(Debug, Default)]
pub struct Report {
    plan: Plan,
    elapsed_ms: u64,
    traffic: Traffic,
    /// For each death, the time until all others hold the member dead, sorted.
    pub detected: Vec<u32>,
    /// Members that never learned of a death.
    pub missed: usize,
    /// Suspicions that failed probes of running members raised or confirmed.
    pub false_suspicions: u64,
    /// The longest time for which any member suspected a running one.
    pub suspected_max: u32,
    /// The number of times that any member came to hold a running one dead.
    pub false_deaths: u64,
    /// Of the present run: the start of each false suspicion, by observer and suspect.
    open: BTreeMap<(usize, usize), u32>,
    /// Of the present run: the members that know of the death.
    informed: BTreeSet<usize>,
}

impl Report {
    fn observe(&mut self, now: u32, at: usize, dead: Option<usize>, events: &[Event]) {
        for event in events {
            if let Event::Suspected { node, .. } = event {
                self.false_suspicions += u64::from(dead != Some(index(*node)));
            }
            let Event::Changed { node, member_state } = event else {
                continue;
            };
            let pair = (at, index(*node));
            if dead == Some(pair.1) {
                self.informed
                    .extend((!member_state.is_live()).then_some(at));
            } else if member_state.status == Status::Suspect {
                self.open.entry(pair).or_insert(now);
            } else {
                let since = self.open.remove(&pair).unwrap_or(now);
                self.suspected_max = self.suspected_max.max(now - since);
                self.false_deaths += u64::from(!member_state.is_live());
            }
        }
    }
}

/// Runs the plan once for each seed. A forced suspicion is a probe that times out although its target runs.
pub fn run(plan: Plan, seeds: Range<u64>) -> Report {
    let mut report = Report {
        plan,
        ..Report::default()
    };
    let end = plan.seconds * 1_000;
    for seed in seeds {
        let mut network = Network::boot(plan, 1..=10, seed, Swim::new);
        network.traffic = report.traffic;
        let mut owed = 0;
        for now in 0..end {
            let mut observe = |now, at, _: &_, events: &_| report.observe(now, at, None, events);
            owed += u32::from(plan.is_due(now));
            let at = network.rng.usize(..plan.members);
            if owed > 0 && network.nodes[at].state.volatile.probe.is_some() {
                owed -= 1;
                network.step(
                    at,
                    Input::Timer(Timer::Indirect { health: 0 }),
                    &mut observe,
                );
            }
            network.tick(&mut observe);
        }
        let dead = network.rng.usize(..plan.members);
        network.dead = Some(dead);
        report
            .open
            .retain(|pair, _| pair.0 != dead && pair.1 != dead);
        // Goes on until each false suspicion from before the death has ended, one way or the other.
        let mut detected = None;
        while network.now < end + DEADLINE_MS
            && (detected.is_none() || report.open.values().any(|since| *since < end))
        {
            network.tick(&mut |now, at, _, events| report.observe(now, at, Some(dead), events));
            detected =
                detected.or((report.informed.len() + 1 == plan.members).then(|| network.now - end));
        }
        report.detected.extend(detected);
        report.missed += plan.members - 1 - std::mem::take(&mut report.informed).len();
        report.open.clear();
        report.traffic = network.traffic;
        report.elapsed_ms += u64::from(network.now);
    }
    report.detected.sort_unstable();
    report
}

pub(super) const HEADER: &str = "| loss | simulated seconds | bytes per member and second | deaths \
    | ms until all know: median, worst | false suspicions | longest, ms | false deaths |\n|--:|--:|--:|--:|--:|--:|--:|--:|";

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (loss, seconds) = (self.plan.loss, self.elapsed_ms / 1_000);
        let bytes = self.traffic.bytes * 1_000 / self.elapsed_ms / self.plan.members as u64;
        let [median, worst] = [50, 100].map(|it| percentile(&self.detected, it));
        write!(
            f,
            "| {loss} % | {seconds} | {bytes} | {} | {median}, {worst} | {} | {} | {} |",
            self.detected.len(),
            self.false_suspicions,
            self.suspected_max,
            self.false_deaths
        )
    }
}
