//! The resident memory of a member of `raft`, beside another build and `redis-server`.
//!
//! ```sh
//! cargo bench --bench memory -- --baseline OLD_PROGRAM    # a build of commit 19c1b0e
//! cargo bench --bench memory -- keys --program PROGRAM
//! ```
//!
//! The benchmark needs Linux, `redis-server` and 5 GB of disk. It prints a table with the limits,
//! and fails if one is exceeded. [`scenarios`] says what each row measures.

use std::process::ExitCode;

mod scenarios;
mod servers;

use scenarios::{DATA_BYTES, KEYS, Large};
use servers::{Cluster, Outcome, Server};

const USAGE: &str = "\
Usage: cargo bench --bench memory -- [WORKLOAD...] [OPTION...]

Workloads, all by default:
  values     200 values of 1 MiB, overwritten five times
  keys       a million keys of 16 + 16 bytes
  expiring   the same keys with a time to live
  log        2.5 million increments of one key
Options:
  --program PATH    the quorate to judge [default: the build of this tree]
  --baseline PATH   another quorate to compare with, such as a build of commit 19c1b0e";

const WORKLOADS: [&str; 4] = ["values", "keys", "expiring", "log"];

struct Options {
    workloads: Vec<String>,
    program: String,
    baseline: Option<String>,
}

impl Options {
    /// Returns `None` for arguments that are invalid.
    fn parse(mut arguments: impl Iterator<Item = String>) -> Option<Self> {
        let mut options = Self {
            workloads: Vec::new(),
            program: env!("CARGO_BIN_EXE_quorate").into(),
            baseline: None,
        };
        while let Some(argument) = arguments.next() {
            match argument.as_str() {
                // Cargo adds this argument.
                "--bench" => {}
                "--program" => options.program = arguments.next()?,
                "--baseline" => options.baseline = Some(arguments.next()?),
                name if WORKLOADS.contains(&name) => options.workloads.push(argument),
                _ => return None,
            }
        }
        Some(options)
    }

    fn has(&self, workload: &str) -> bool {
        self.workloads.is_empty() || self.workloads.iter().any(|it| it == workload)
    }
}

/// A row of the table. Its figures are in bytes, and are also shown as multiples of `unit`.
struct Row {
    name: &'static str,
    redis: Option<f64>,
    baseline: Option<f64>,
    program: f64,
    unit: Option<f64>,
    multiple_max: Option<f64>,
}

impl Row {
    /// Prints the row. Returns false if the program exceeds the limit.
    fn print(&self) -> bool {
        let cell = |bytes: Option<f64>| match (bytes, self.unit) {
            (Some(bytes), Some(unit)) => format!("{:.0} MB, {:.2}", bytes / 1e6, bytes / unit),
            (Some(bytes), None) => format!("{:.0} MB", bytes / 1e6),
            (None, _) => String::new(),
        };
        let limit = self.multiple_max.zip(self.unit);
        let is_met = limit.is_none_or(|(multiple, unit)| self.program <= multiple * unit);
        let verdict = if is_met { "met" } else { "**missed**" };
        println!(
            "| {} | {} | {} | {} | {} |",
            self.name,
            cell(self.redis),
            cell(self.baseline),
            cell(Some(self.program)),
            limit.map_or(String::new(), |(it, _)| format!("{it:.1}, {verdict}")),
        );
        is_met
    }
}

fn large_values(options: &Options) -> Outcome<Vec<Row>> {
    let baseline = options.baseline.as_deref().map(scenarios::large_values);
    let baseline = baseline.transpose()?;
    let program = scenarios::large_values(&options.program)?;
    let row = |name, multiple_max, figure: fn(&Large) -> f64| Row {
        name,
        redis: None,
        baseline: baseline.as_ref().map(figure),
        program: figure(&program),
        unit: Some(DATA_BYTES.into()),
        multiple_max,
    };
    let twice = Some(2.0);
    Ok(vec![
        Row {
            redis: Some(scenarios::large_values_in_redis()?),
            ..row(
                "210 MB of values, as a multiple of them: idle",
                None,
                |it| it.idle,
            )
        },
        row("peak at a start", twice, |it| it.start),
        row("peak during writes and snapshots", twice, |it| it.snapshot),
        row("peak while sending a snapshot", twice, |it| it.sending),
        row("peak while receiving one, without data", twice, |it| {
            it.receiving
        }),
        row("the same, with half of its values outdated", twice, |it| {
            it.receiving_half_outdated
        }),
        row("the same, with all of its values outdated", twice, |it| {
            it.receiving_all_outdated
        }),
        row("peak on disk", None, |it| it.disk),
    ])
}

/// A row for a single member that holds [`KEYS`] keys, without a unit and a limit.
fn small_keys(name: &'static str, options: &Options, words: &[&[u8]]) -> Outcome<Row> {
    let measure = |program: &str| {
        let cluster = Cluster::create(program, "raft", 1)?;
        let mut member = cluster.start(0)?;
        let resident = scenarios::small_keys(&mut member, words)?;
        let peak = member.peak()?;
        drop(member);
        let mut member = cluster.start(0)?;
        member.ask(&[b"DBSIZE"])?;
        eprintln!(
            "{program}: {:.0} bytes a key; peaks of {:.0} MB while writing, {:.0} MB at a start",
            resident / f64::from(KEYS),
            peak / 1e6,
            member.peak()? / 1e6,
        );
        Outcome::Ok(resident)
    };
    Ok(Row {
        name,
        redis: Some(scenarios::small_keys(&mut Server::redis()?, words)?),
        baseline: options.baseline.as_deref().map(measure).transpose()?,
        program: measure(&options.program)?,
        unit: None,
        multiple_max: None,
    })
}

/// Prints the table. Returns false if a limit is exceeded.
fn run(options: &Options) -> Outcome<bool> {
    println!("| | redis-server | baseline | quorate | at most |\n|---|--:|--:|--:|--:|");
    let mut is_met = true;
    if options.has("values") {
        for row in large_values(options)? {
            is_met &= row.print();
        }
    }
    if options.has("keys") {
        let name = "a million keys of 16 + 16 bytes, as a multiple of redis-server";
        let mut row = small_keys(name, options, &[])?;
        row.unit = row.redis;
        row.multiple_max = Some(2.5);
        is_met &= row.print();
    }
    if options.has("expiring") {
        let name = "the same keys with a time to live, as a multiple of the baseline";
        let mut row = small_keys(name, options, &[b"EX", b"1000000"])?;
        row.unit = row.baseline;
        row.multiple_max = Some(0.5);
        is_met &= row.print();
    }
    if options.has("log") {
        let baseline = options.baseline.as_deref().map(scenarios::increments);
        let row = Row {
            name: "peak during 2.5 million increments of one key",
            redis: None,
            baseline: baseline.transpose()?,
            program: scenarios::increments(&options.program)?,
            unit: None,
            multiple_max: None,
        };
        is_met &= row.print();
    }
    Ok(is_met)
}

fn main() -> ExitCode {
    let Some(options) = Options::parse(std::env::args().skip(1)) else {
        eprintln!("{USAGE}");
        return ExitCode::from(2);
    };
    match run(&options) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("the benchmark failed: {error}");
            ExitCode::from(2)
        }
    }
}
