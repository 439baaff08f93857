//! Measures how fast writes spread by gossip. Each write creates a new key at a random member, and
//! every hop takes 100 ms.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use quorate_machine::{Input, State};
use quorate_protocols::storage::gossip::{Call, Gossip, Overwrites};

use super::network::{DEADLINE_MS, Network, Plan, Traffic, percentile};

/// The combined results of several runs. Times are milliseconds since the write, sorted.
#[derive(Debug, Default)]
pub struct Report {
    plan: Plan,
    /// The simulated time until the last write has reached all members.
    pub elapsed_ms: u64,
    /// The traffic during `elapsed_ms`.
    pub traffic: Traffic,
    /// For each write, the time until 50, 99 and 100 % of the members have it.
    pub reached: [Vec<u32>; 3],
    /// For each write and member, the time until the member has the write.
    arrivals: Vec<u32>,
    /// The number of pairs of a write and a member that the write never reached.
    pub missed: usize,
}

/// The writes of one run.
struct Writes {
    /// For each write, the time at which it was made and the times of its arrivals.
    times: Vec<(u32, Vec<u32>)>,
    /// For each member, the keys that it lacks, with the numbers of their writes.
    lacking: Vec<BTreeMap<String, usize>>,
}

impl Writes {
    fn observe(&mut self, now: u32, at: usize, state: &State<Gossip>) {
        let cells = &state.durable.cells;
        let lacking = &mut self.lacking[at];
        // Each write has a key of its own, so `cells` and `lacking` add up to the number of writes,
        // unless a key has arrived since the last observation.
        if self.times.len() < cells.len() + lacking.len() {
            lacking.retain(|key, write| {
                let (written, arrivals) = &mut self.times[*write];
                let has_arrived = cells.contains_key(key);
                arrivals.extend(has_arrived.then(|| now.saturating_sub(*written)));
                !has_arrived
            });
        }
    }
}

/// Runs the plan once for each seed.
pub fn run(plan: Plan, seeds: Range<u64>) -> Report {
    let mut report = Report {
        plan,
        ..Report::default()
    };
    let end = plan.seconds * 1_000;
    for seed in seeds {
        let mut network = Network::boot(plan, 100..=100, seed, Gossip::new);
        network.traffic = report.traffic;
        let up = network.kill(plan.deaths);
        let mut writes = Writes {
            times: Vec::new(),
            lacking: vec![BTreeMap::new(); plan.members],
        };
        for now in 0..end + DEADLINE_MS {
            let is_cut = plan.is_cut && now < end;
            network.side = 0..if is_cut { plan.members / 2 } else { 0 };
            if now < end && plan.is_due(now) {
                let number = writes.times.len();
                let at = up[network.rng.usize(..up.len())];
                writes
                    .times
                    .push((if is_cut { end } else { now }, Vec::new()));
                for member in &up {
                    writes.lacking[*member].insert(number.to_string(), number);
                }
                let put = Call::Put {
                    call_id: 0,
                    key: number.to_string(),
                    value: "16 bytes of data".into(),
                    overwrites: Overwrites::Local,
                };
                network.step(at, Input::Call(put), &mut |now, at, state, _| {
                    writes.observe(now, at, state);
                });
            } else if end <= now && writes.lacking.iter().all(BTreeMap::is_empty) {
                break;
            }
            network.tick(&mut |now, at, state, _| writes.observe(now, at, state));
        }
        report.traffic = network.traffic;
        report.elapsed_ms += u64::from(network.now);
        for (_, arrivals) in writes.times {
            report.missed += up.len() - arrivals.len();
            for (times, percent) in report.reached.iter_mut().zip([50, 99, 100]) {
                times.push(percentile(&arrivals, percent));
            }
            report.arrivals.extend(arrivals);
        }
    }
    report.reached.iter_mut().for_each(|it| it.sort_unstable());
    report.arrivals.sort_unstable();
    report
}

pub(super) const HEADER: &str = "| loss | writes | messages per write | per second | bytes per \
    member and second | most peers | ms to 50 % of members: median, worst | 99 % | 100 % |\n\
    |--:|--:|--:|--:|--:|--:|--:|--:|--:|";

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let loss = self.plan.loss;
        let writes = self.reached[0].len() as u64;
        let per_write = self.traffic.messages.checked_div(writes).unwrap_or(0);
        let per_second = self.traffic.messages * 1_000 / self.elapsed_ms;
        let bytes = self.traffic.bytes * 1_000
            / self.elapsed_ms
            / (self.plan.members - self.plan.deaths) as u64;
        write!(
            f,
            "| {loss} % | {writes} | {per_write} | {per_second} | {bytes} | {} |",
            self.traffic.peers_max
        )?;
        self.reached
            .iter()
            .try_for_each(|it| write!(f, " {}, {} |", percentile(it, 50), percentile(it, 100)))
    }
}

/// Draws the share of members that lack a write, on a logarithmic scale, over time.
#[expect(clippy::cast_precision_loss, reason = "pixels")]
pub(super) fn plot(reports: &[Report]) -> String {
    let last = reports.iter().map(|it| percentile(&it.arrivals, 100)).max();
    let seconds = last.unwrap_or(0) / 1_000 + 1;
    let x = |ms: u32| 80 + ms / seconds * 620 / 1_000;
    let y = |share: f64| (50.0 - 56.0 * share.max(1e-5).log10()).round();
    let members = reports.first().map_or(0, |it| it.plan.members);
    let mut svg = format!(
        "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 730 390' font-family='sans-serif' \
         font-size='13'>\n<rect width='730' height='390' fill='white'/>\n<text x='80' y='28' \
         font-size='16'>Share of {members} members that still lack a write, at 100 ms a \
         hop</text>\n<text x='390' y='374' text-anchor='middle'>seconds since the write</text>\n"
    );
    for percent in [100.0, 10.0, 1.0, 0.1, 0.01, 0.001] {
        let y = y(percent / 100.0);
        svg += &format!(
            "<path d='M80 {y}H700' stroke='#ddd'/><text x='72' y='{y}' dy='4' \
             text-anchor='end'>{percent} %</text>\n"
        );
    }
    for second in (0..=seconds).step_by(seconds as usize / 15 + 1) {
        let x = x(second * 1_000);
        svg += &format!(
            "<path d='M{x} 50V330' stroke='#ddd'/><text x='{x}' y='350' \
             text-anchor='middle'>{second}</text>\n"
        );
    }
    for (row, report) in reports.iter().enumerate() {
        let all = report.arrivals.len() + report.missed;
        let mut lacking = all;
        let mut path = String::new();
        for column in report.arrivals.chunk_by(|one, next| x(*one) == x(*next)) {
            lacking -= column.len();
            path += &format!("H{}V{}", x(column[0]), y(lacking as f64 / all as f64));
        }
        let colour = ["#0072b2", "#009e73", "#d55e00", "#cc79a7"][row % 4];
        let loss = report.plan.loss;
        let top = 62 + 16 * row;
        svg += &format!(
            "<path d='M80 50{path}M590 {top}h24' fill='none' stroke='{colour}' stroke-width='2'/>\
             <text x='692' y='{top}' dy='4' text-anchor='end'>{loss} % loss</text>\n"
        );
    }
    svg + "</svg>\n"
}
