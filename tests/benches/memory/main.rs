//! The resident memory of a member of `raft`, beside that of `redis-server`.
//!
//! ```sh
//! cargo bench --bench memory
//! cargo bench --bench memory -- keys    # one workload
//! cargo bench --bench memory -- keys --quorate PATH
//! ```
//!
//! The benchmark needs Linux, `redis-server` and 5 GB of disk. [`scenarios`] says what each figure
//! measures.

use std::process::ExitCode;

#[path = "../common/program.rs"]
mod program;
mod scenarios;
#[expect(dead_code, reason = "the benchmark `growth` uses the rest")]
#[path = "../common/servers.rs"]
mod servers;

use scenarios::{DATA_BYTES, KEYS};
use servers::{Cluster, Outcome, Server};

const USAGE: &str = "\
Usage: cargo bench --bench memory -- [WORKLOAD...] [--quorate PATH]

Workloads, all by default:
  values     200 values of 1 MiB, overwritten five times
  keys       a million keys of 16 + 16 bytes
  expiring   the same keys with a time to live
  log        2.5 million increments of one key
Options:
  --quorate PATH   the program to measure [default: the one that cargo has built]";

const WORKLOADS: [&str; 4] = ["values", "keys", "expiring", "log"];

/// A size with which figures are compared.
struct Reference {
    name: &'static str,
    bytes: f64,
}

impl Reference {
    /// Prints a figure, also as a multiple of this size.
    fn print(&self, name: &str, bytes: f64) {
        let multiple = bytes / self.bytes;
        let megabytes = bytes / 1e6;
        println!(
            "{name}: {megabytes:.0} MB ({multiple:.2} times {})",
            self.name
        );
    }
}

/// Prints the figures with large values.
fn large_values(program: &str) -> Outcome<()> {
    let data = Reference {
        name: "the data",
        bytes: DATA_BYTES.into(),
    };
    let large = scenarios::large_values(program)?;
    let in_redis = scenarios::large_values_in_redis()?;
    data.print("values, idle", large.idle);
    data.print("values, idle, in redis-server", in_redis);
    let peaks = [
        ("at a start", large.start),
        ("during writes and snapshots", large.snapshot),
        ("while sending a snapshot", large.sending),
        ("while receiving, without data", large.receiving),
        (
            "while receiving, half outdated",
            large.receiving_half_outdated,
        ),
        (
            "while receiving, all outdated",
            large.receiving_all_outdated,
        ),
    ];
    for (moment, bytes) in peaks {
        data.print(&format!("values, peak {moment}"), bytes);
    }
    data.print("values, peak on disk", large.disk);
    Ok(())
}

/// Prints the figures of a single member that holds [`KEYS`] keys, which are written with these
/// further words of `SET`.
fn small_keys(program: &str, name: &str, words: &[&[u8]]) -> Outcome<()> {
    let redis = Reference {
        name: "redis-server",
        bytes: scenarios::small_keys(&mut Server::redis()?, words)?,
    };
    println!("{name}, idle, in redis-server: {:.0} MB", redis.bytes / 1e6);
    let cluster = Cluster::create(program, "raft", 1)?;
    let mut member = cluster.start(0)?;
    let resident = scenarios::small_keys(&mut member, words)?;
    redis.print(&format!("{name}, idle"), resident);
    println!("{name}, each: {:.0} bytes", resident / f64::from(KEYS));
    redis.print(&format!("{name}, peak during writes"), member.peak()?);
    drop(member);
    let mut member = cluster.start(0)?;
    member.ask(&[b"DBSIZE"])?;
    redis.print(&format!("{name}, peak at a start"), member.peak()?);
    Ok(())
}

/// The command line.
#[derive(Default)]
struct Options {
    workloads: Vec<String>,
    /// The program to measure, if it is not the one that cargo has built.
    quorate: Option<String>,
}

impl Options {
    /// Returns `None` if an argument is unknown or lacks its value.
    fn parse(mut arguments: impl Iterator<Item = String>) -> Option<Self> {
        let mut options = Self::default();
        while let Some(argument) = arguments.next() {
            match argument.as_str() {
                "--quorate" => options.quorate = Some(arguments.next()?),
                name if WORKLOADS.contains(&name) => options.workloads.push(argument),
                _ => return None,
            }
        }
        Some(options)
    }
}

/// Runs the chosen workloads, or all if none is named.
fn run(Options { workloads, quorate }: Options) -> Outcome<()> {
    let has = |workload: &str| workloads.is_empty() || workloads.iter().any(|it| it == workload);
    let program = &match quorate {
        Some(path) => path,
        None => program::measured(env!("CARGO_BIN_EXE_quorate"))?,
    };
    if has("values") {
        large_values(program)?;
    }
    if has("keys") {
        small_keys(program, "keys", &[])?;
    }
    if has("expiring") {
        small_keys(program, "expiring keys", &[b"EX", b"1000000"])?;
    }
    if has("log") {
        println!("log, peak: {:.0} MB", scenarios::increments(program)? / 1e6);
    }
    Ok(())
}

fn main() -> ExitCode {
    // Cargo adds `--bench`.
    let arguments = std::env::args().skip(1).filter(|it| it != "--bench");
    let Some(options) = Options::parse(arguments) else {
        eprintln!("{USAGE}");
        return ExitCode::from(2);
    };
    match run(options) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("the benchmark failed: {error}");
            ExitCode::from(2)
        }
    }
}
