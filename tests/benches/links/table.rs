//! The rows of the table, and the values that quorate has to reach.

use std::io;

use crate::cluster::System;
use crate::loopback;
use crate::ports::Kind;
use crate::restarts;
use crate::scenarios::{self, Outcome, Settings};

/// The name of the only row that needs `strace`.
pub(crate) const SLOW_FLUSH: &str = "slow-flush";
/// The name of the only row that needs `openssl`.
pub(crate) const TLS: &str = "tls-64";

pub(crate) struct Row {
    /// The argument that selects the row.
    pub(crate) name: &'static str,
    description: &'static str,
    /// The unit of [`Outcome::figure`].
    unit: &'static str,
    wanted: &'static str,
    method: Method,
    goal: Goal,
}

enum Method {
    /// One system runs after the other.
    Alone(fn(&System, &Settings) -> io::Result<Outcome>),
    /// The systems take turns, so that a change in the load of the machine affects them all.
    SideBySide(fn(&[System], &Settings) -> io::Result<Vec<Outcome>>),
}

/// A condition on the [`Outcome`] of quorate.
enum Goal {
    Absolute(fn(&Outcome) -> bool),
    /// A condition on the ratio of quorate's figure to etcd's.
    Relative(fn(f64) -> bool),
    /// A condition of each of the two kinds.
    Both(fn(&Outcome) -> bool, fn(f64) -> bool),
}

/// The rows about links, disks and speed.
pub(crate) static TRANSPORT: [Row; 7] = [
    Row {
        name: "lag",
        description: "one member 20 ms away; 10 kB SETs, 100 a second, for 15 s; \
                      then the near follower is killed",
        unit: "s",
        wanted: "under 1 s",
        method: Method::Alone(scenarios::lag),
        goal: Goal::Absolute(|it| it.figure < 1.0),
    },
    Row {
        name: "catch-up",
        description: "a member 20 ms away catches up on 100 MB in values of 10 kB",
        unit: "s",
        wanted: "no longer than etcd",
        method: Method::Alone(scenarios::catch_up),
        goal: Goal::Relative(|ratio| ratio <= 1.0),
    },
    Row {
        name: SLOW_FLUSH,
        description: "the leader is killed; each flush takes 200 ms",
        unit: "s",
        wanted: "a leader within 10 s",
        method: Method::Alone(scenarios::slow_flush),
        goal: Goal::Absolute(|it| it.figure <= 10.0),
    },
    Row {
        name: "long-trip",
        description: "the leader is killed; each round trip takes 320 ms",
        unit: "s",
        wanted: "a leader within 10 s",
        method: Method::Alone(scenarios::long_trip),
        goal: Goal::Absolute(|it| it.figure <= 10.0),
    },
    Row {
        name: "fairness",
        description: "10 Mbit/s, 20 ms, large writes, one TCP connection on the same link",
        unit: "Mbit/s of TCP",
        wanted: "TCP gets at least 3.5 Mbit/s; under 5 % dropped",
        method: Method::Alone(scenarios::fairness),
        goal: Goal::Absolute(|it| {
            it.figure >= 3.5 && it.dropped_percent.is_some_and(|percent| percent < 5.0)
        }),
    },
    Row {
        name: "loopback-64",
        description: "loopback, 64 clients that SET",
        unit: "SETs a second",
        wanted: "at least 2.5 times etcd",
        method: Method::SideBySide(loopback::throughput),
        goal: Goal::Relative(|ratio| ratio >= 2.5),
    },
    Row {
        name: "loopback-1",
        description: "loopback, the median latency of one client that SETs",
        unit: "ms",
        wanted: "no longer than etcd",
        method: Method::SideBySide(loopback::latency),
        goal: Goal::Relative(|ratio| ratio <= 1.0),
    },
];

/// The rows about the CPU time that a write costs.
pub(crate) static WRITES: [Row; 2] = [
    Row {
        name: "cpu-64",
        description: "loopback, the CPU time of all members for a SET; 64 clients",
        unit: "µs",
        wanted: "no more than etcd",
        method: Method::SideBySide(loopback::cpu),
        goal: Goal::Relative(|ratio| ratio <= 1.0),
    },
    Row {
        name: "cpu-pipelined",
        description: "loopback, the CPU time of all members for a SET; \
                      8 clients that send 64 at a time",
        unit: "µs",
        wanted: "no more than etcd",
        method: Method::SideBySide(loopback::pipelined_cpu),
        goal: Goal::Relative(|ratio| ratio <= 1.0),
    },
];

/// The rows about what a deployment adds: restarts, host names and TLS.
pub(crate) static DEPLOYING: [Row; 8] = [
    Row {
        name: "behind",
        description: "a follower returns 20 MB behind on 10 Mbit/s; \
                      the other is stopped as soon as the guide allows",
        unit: "s",
        wanted: "a gap under 1 s; no failed command",
        method: Method::Alone(restarts::behind),
        goal: Goal::Absolute(|it| it.figure < 1.0 && it.failed == Some(0)),
    },
    Row {
        name: "no-name",
        description: "all members boot before their own names resolve",
        unit: "s",
        wanted: "a gap under 1 s",
        method: Method::Alone(restarts::no_name),
        goal: Goal::Absolute(|it| it.figure < 1.0),
    },
    Row {
        name: "old-name",
        description: "all members boot while their own names give their old addresses",
        unit: "s",
        wanted: "a gap under 1 s",
        method: Method::Alone(restarts::old_name),
        goal: Goal::Absolute(|it| it.figure < 1.0),
    },
    Row {
        name: "moved",
        description: "a follower restarts at a new address",
        unit: "s",
        wanted: "a gap under 1 s",
        method: Method::Alone(restarts::moved),
        goal: Goal::Absolute(|it| it.figure < 1.0),
    },
    Row {
        name: "moved-stale",
        description: "a follower restarts at a new address; \
                      the others' resolvers keep the old one for 30 s",
        unit: "s",
        wanted: "a gap under 1 s",
        method: Method::Alone(restarts::moved_stale),
        goal: Goal::Absolute(|it| it.figure < 1.0),
    },
    Row {
        name: "sigterm",
        description: "the leader gets SIGTERM, seven times",
        unit: "s",
        wanted: "each gap under 1 s; the median at most twice etcd's",
        method: Method::Alone(restarts::sigterm),
        goal: Goal::Both(
            |it| it.longest_gap.is_some_and(|gap| gap < 1.0),
            |ratio| ratio <= 2.0,
        ),
    },
    Row {
        name: "rolling",
        description: "a rolling restart by the guide; 2 Mbit/s of writes; one member on 10 Mbit/s",
        unit: "s",
        wanted: "a gap under 1 s; no failed command",
        method: Method::Alone(restarts::rolling),
        goal: Goal::Absolute(|it| it.figure < 1.0 && it.failed == Some(0)),
    },
    Row {
        name: TLS,
        description: "loopback, 64 clients that SET; quorate's use TLS, and etcd's do not",
        unit: "SETs a second",
        wanted: "at least twice etcd",
        method: Method::SideBySide(loopback::tls_throughput),
        goal: Goal::Relative(|ratio| ratio >= 2.0),
    },
];

pub(crate) fn all_rows() -> impl Iterator<Item = &'static Row> {
    TRANSPORT.iter().chain(&WRITES).chain(&DEPLOYING)
}

struct Verdict {
    text: String,
    is_missed: bool,
}

impl Row {
    /// Returns an outcome for each system, or `None` where the run broke.
    fn measure(&self, systems: &[System], settings: &Settings) -> Vec<Option<Outcome>> {
        let report = |error: &io::Error| eprintln!("{} broke: {error}", self.name);
        match self.method {
            Method::Alone(run) => {
                let run = |system| run(system, settings).inspect_err(report).ok();
                systems.iter().map(run).collect()
            }
            Method::SideBySide(run) => match run(systems, settings).inspect_err(report) {
                Ok(outcomes) => outcomes.into_iter().map(Some).collect(),
                Err(_) => systems.iter().map(|_| None).collect(),
            },
        }
    }

    fn verdict(&self, systems: &[System], outcomes: &[Option<Outcome>]) -> Verdict {
        // Of several programs of quorate, the last has to reach the goal.
        let outcome = |kind| outcomes[systems.iter().rposition(|it| it.kind == kind)?].as_ref();
        let lacking = |kind: Kind| Verdict {
            text: format!("not checked without {}", kind.name()),
            is_missed: false,
        };
        let verdict = |is_met: bool, detail: &str| Verdict {
            text: format!("{}{detail}", if is_met { "met" } else { "**missed**" }),
            is_missed: !is_met,
        };
        let Some(ours) = outcome(Kind::Quorate) else {
            return lacking(Kind::Quorate);
        };
        match self.goal {
            Goal::Absolute(is_met) => verdict(is_met(ours), ""),
            Goal::Relative(_) if ours.figure.is_infinite() => verdict(false, ""),
            Goal::Both(is_met, _) if !is_met(ours) => verdict(false, ""),
            Goal::Relative(is_met) | Goal::Both(_, is_met) => {
                outcome(Kind::Etcd).map_or(lacking(Kind::Etcd), |theirs| {
                    let ratio = ours.figure / theirs.figure;
                    verdict(is_met(ratio), &format!(" (ratio {ratio:.2})"))
                })
            }
        }
    }
}

/// Measures and prints the rows, and then their figures in the form that `compare.sh` reads.
/// Returns false if a goal is missed or a run broke.
pub(crate) fn print(rows: &[&Row], systems: &[System], settings: &Settings) -> bool {
    let names: Vec<&str> = systems.iter().map(|it| it.name.as_str()).collect();
    println!("| | {} | wanted | |", names.join(" | "));
    println!("|{}", "---|".repeat(systems.len() + 3));
    let mut is_good = true;
    let mut figures = String::new();
    for row in rows {
        let outcomes = row.measure(systems, settings);
        let verdict = row.verdict(systems, &outcomes);
        is_good &= !verdict.is_missed && outcomes.iter().all(Option::is_some);
        let mut cells = vec![row.description];
        for outcome in &outcomes {
            cells.push(outcome.as_ref().map_or("the run broke", |it| &it.text));
        }
        cells.extend([row.wanted, &verdict.text]);
        println!("| {} |", cells.join(" | "));
        for (system, outcome) in names.iter().zip(&outcomes) {
            if let Some(Outcome { figure, remark, .. }) = outcome {
                figures += &format!("{}, {system}: {figure:.3} {}", row.name, row.unit);
                if let Some(remark) = remark {
                    figures += &format!(" ({remark})");
                }
                figures += "\n";
            }
        }
    }
    print!("\n{figures}");
    is_good
}
