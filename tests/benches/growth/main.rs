//! The cost of a write, as the data in a cluster grows.
//!
//! ```sh
//! cargo bench --bench growth
//! cargo bench --bench growth -- pbft --sizes 1000,300000 --against OLD
//! ```
//!
//! The benchmark needs Linux. For each protocol it starts real processes on loopback, fills them to
//! one size after the other, and overwrites keys at each size. `tests/benches/README.md` explains
//! the figures.

use std::env;
use std::process::ExitCode;
use std::time::Duration;

mod load;
mod own;
#[path = "../common/program.rs"]
mod program;
#[expect(dead_code, reason = "the benchmark `memory` uses the rest")]
#[path = "../common/servers.rs"]
mod servers;
mod stores;

use load::{Load, Running};
use servers::Outcome;
use stores::{STORES, Store};

const USAGE: &str = "\
Usage: cargo bench --bench growth -- [PROTOCOL...] [OPTION...]

Options:
  --sizes N,N...     ascending counts of keys or past calls [default: mostly 1000,100000]
  --fill-seconds N   the longest time for reaching one size [default: 60]
  --writes N         the writes to measure at each size [default: mostly 1000]
  --seconds N        the longest time for those writes [default: 20]
  --clients N        the connections that send them [default: 8]
  --pipeline N       the writes that each connection sends at once [default: 1]
  --quorate PATH     the program to measure [default: the one that cargo has built]
  --against PATH     another program, to measure side by side
Protocols, all by default:";

/// The programs take turns after so many writes, so that other work on the machine affects both.
const TURN_WRITES_MAX: u32 = 2_000;

/// The command line.
struct Options {
    stores: Vec<Store>,
    sizes: Option<Vec<u32>>,
    filling_max: Duration,
    write_count: Option<u32>,
    load: Load,
    quorate: Option<String>,
    against: Option<String>,
}

impl Options {
    /// Returns `None` if an argument is unknown, or lacks a valid value.
    fn parse(mut arguments: impl Iterator<Item = String>) -> Option<Self> {
        let count = |text: &str| text.parse::<u32>().ok().filter(|count| *count > 0);
        let seconds = |text: &str| Some(Duration::from_secs(count(text)?.into()));
        let mut options = Self {
            stores: Vec::new(),
            sizes: None,
            filling_max: Duration::from_secs(60),
            write_count: None,
            load: Load {
                client_count: 8,
                pipeline: 1,
                time_max: Duration::from_secs(20),
            },
            quorate: None,
            against: None,
        };
        while let Some(argument) = arguments.next() {
            if let Some(store) = STORES.iter().find(|it| it.name == argument) {
                options.stores.push(*store);
                continue;
            }
            let value = arguments.next()?;
            match argument.as_str() {
                "--sizes" => {
                    let sizes: Option<Vec<u32>> = value.split(',').map(count).collect();
                    options.sizes = Some(sizes.filter(|it| it.is_sorted())?);
                }
                "--fill-seconds" => options.filling_max = seconds(&value)?,
                "--writes" => options.write_count = Some(count(&value)?),
                "--seconds" => options.load.time_max = seconds(&value)?,
                "--clients" => options.load.client_count = count(&value)?,
                "--pipeline" => options.load.pipeline = count(&value)?,
                "--quorate" => options.quorate = Some(value),
                "--against" => options.against = Some(value),
                _ => return None,
            }
        }
        if options.stores.is_empty() {
            options.stores = STORES.to_vec();
        }
        Some(options)
    }

    /// The program to measure, followed by the one to compare it with, if there is any.
    fn programs(&self, store: Store) -> Outcome<Vec<String>> {
        // No `quorate` serves a user's protocol. If only those are named, the options name builds
        // of this benchmark instead.
        if store.is_own() && !self.stores.iter().all(Store::is_own) {
            return Ok(vec![env::current_exe()?.display().to_string()]);
        }
        let measured = match &self.quorate {
            Some(path) => path.clone(),
            None if store.is_own() => env::current_exe()?.display().to_string(),
            None => program::measured(env!("CARGO_BIN_EXE_quorate"))?,
        };
        Ok([measured].into_iter().chain(self.against.clone()).collect())
    }
}

struct Figure {
    name: &'static str,
    value: f64,
    unit: &'static str,
}

/// The figures of a cluster at its present size.
fn figures(cluster: &Running<'_>) -> Outcome<[Figure; 6]> {
    let cost = &cluster.cost;
    let replies = &cost.replies;
    if replies.done == 0 {
        return Err(format!("every write has failed: {}", replies.last_error).into());
    }
    let done = f64::from(replies.done);
    let failed = f64::from(replies.failed);
    let figure = |name, value, unit| Figure { name, value, unit };
    Ok([
        figure("size reached", cluster.size.into(), "keys or calls"),
        figure("CPU time", 1e6 * cost.processor_seconds / done, "µs"),
        figure("journal", cost.written_bytes / done, "bytes"),
        figure(
            "longest wait",
            1e3 * replies.longest_wait.as_secs_f64(),
            "ms",
        ),
        figure("memory", cluster.resident()? / 1e6, "MB"),
        figure("failed", failed, "writes"),
    ])
}

/// Measures a store at each size, and prints the figures.
fn run(options: &Options, store: Store) -> Outcome<()> {
    let programs = options.programs(store)?;
    let mut clusters: Vec<_> = programs
        .iter()
        .map(|program| Running::start(program, store))
        .collect::<Outcome<_>>()?;
    let write_count = options.write_count.unwrap_or(store.sizes[0]);
    let turn_count = write_count.div_ceil(TURN_WRITES_MAX);
    let turn = Load {
        time_max: options.load.time_max / turn_count,
        ..options.load
    };
    let mut at_first_size = None;
    for &size in options.sizes.as_deref().unwrap_or(&store.sizes) {
        for cluster in &mut clusters {
            cluster.fill(size, options.filling_max)?;
        }
        for _ in 0..turn_count {
            for cluster in &mut clusters {
                cluster.measure(turn, write_count / turn_count)?;
            }
        }
        let measured = figures(&clusters[0])?;
        let other = clusters.get(1).map(figures).transpose()?;
        for (index, Figure { name, value, unit }) in measured.iter().enumerate() {
            print!("{}, {size}, {name}: {value:.0} {unit}", store.name);
            for (label, references) in [("first size", &at_first_size), ("other program", &other)] {
                if let Some(references) = references
                    && references[index].value > 0.0
                {
                    let reference = references[index].value;
                    print!(
                        " ({:.3} times the {label}'s {reference:.0})",
                        value / reference
                    );
                }
            }
            println!();
        }
        at_first_size.get_or_insert(measured);
    }
    Ok(())
}

fn main() -> ExitCode {
    if matches!(env::args().nth(1).as_deref(), Some("init" | "serve")) {
        return own::main();
    }
    // Cargo adds `--bench`.
    let arguments = env::args().skip(1).filter(|it| it != "--bench");
    let Some(options) = Options::parse(arguments) else {
        eprintln!("{USAGE}");
        STORES.iter().for_each(|it| eprintln!("  {}", it.name));
        return ExitCode::from(2);
    };
    let mut status = ExitCode::SUCCESS;
    for &store in &options.stores {
        if let Err(error) = run(&options, store) {
            eprintln!("the benchmark of {} failed: {error}", store.name);
            status = ExitCode::FAILURE;
        }
    }
    status
}
