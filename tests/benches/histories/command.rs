//! The CPU time and peak memory of `check-history` beside those of commit 19c1b0e, on a
//! list-append history in EDN. Needs git, tar and GNU time.
//!
//!     cargo bench -p quorate-check-history --bench command -- [TRANSACTIONS] [OPTIONS]
//!
//! The options go to both programs.
//!
//! `BASELINE` may name a build of the old program; otherwise one is made under `target`. The
//! history stays there too.

#[path = "../../histories/list_append.rs"]
mod list_append;

use std::env;
use std::error::Error;
use std::fs::{self, File};
use std::io::BufWriter;
use std::path::{Path, PathBuf};
use std::process::Command;

const BASELINE_COMMIT: &str = "19c1b0e";
const ROUNDS: usize = 3;

struct Cost {
    cpu_seconds: f64,
    peak_mib: f64,
}

/// Runs a command that has to succeed, and returns its standard error.
fn run(command: &mut Command) -> Result<String, Box<dyn Error>> {
    let output = (command.output()).map_err(|error| format!("{command:?}: {error}"))?;
    let errors = String::from_utf8(output.stderr)?;
    if output.status.success() {
        return Ok(errors);
    }
    let printed = String::from_utf8(output.stdout)?;
    Err(format!("{command:?}: {}\n{printed}{errors}", output.status).into())
}

fn build_baseline(folder: &Path) -> Result<PathBuf, Box<dyn Error>> {
    let sources = folder.join(BASELINE_COMMIT);
    let archive = sources.with_extension("tar");
    fs::create_dir_all(&sources)?;
    run(Command::new("git")
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../.."))
        .args(["archive", BASELINE_COMMIT, "--output"])
        .arg(&archive))?;
    run(Command::new("tar")
        .current_dir(&sources)
        .arg("-xf")
        .arg(&archive))?;
    run(Command::new(env!("CARGO"))
        .current_dir(&sources)
        .args(["build", "--release", "--target-dir", "target"])
        .args(["-p", "quorate-check-history"]))?;
    Ok(sources.join("target/release/check-history"))
}

/// The cost of one check. Any verdict but valid is an error.
fn measure(program: &Path, history: &Path, options: &[String]) -> Result<Cost, Box<dyn Error>> {
    let report = run(Command::new("time")
        .args(["-f", "%U %S %M"])
        .args([program, history])
        .args(options))?;
    let figures = report.split_whitespace().map(str::parse);
    let [user, system, peak_kib] = figures.collect::<Result<Vec<f64>, _>>()?[..] else {
        return Err(format!("expected three figures from GNU time, found {report}").into());
    };
    Ok(Cost {
        cpu_seconds: user + system,
        peak_mib: peak_kib / 1024.0,
    })
}

fn median(costs: &[Cost]) -> Cost {
    let of = |figure: fn(&Cost) -> f64| {
        let mut figures: Vec<f64> = costs.iter().map(figure).collect();
        figures.sort_by(f64::total_cmp);
        figures[figures.len() / 2]
    };
    Cost {
        cpu_seconds: of(|cost| cost.cpu_seconds),
        peak_mib: of(|cost| cost.peak_mib),
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let mut options: Vec<String> = env::args().skip(1).filter(|it| it != "--bench").collect();
    let given = options.first().and_then(|count| count.parse().ok());
    options.drain(..usize::from(given.is_some()));
    let transactions = given.unwrap_or(500_000);
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let history = folder.join(format!("list-append-{transactions}.edn"));
    list_append::write(transactions, &mut BufWriter::new(File::create(&history)?))?;
    let baseline = match env::var_os("BASELINE") {
        Some(program) => program.into(),
        None => build_baseline(folder)?,
    };
    let current = Path::new(env!("CARGO_BIN_EXE_check-history"));

    // The programs take turns, so that a change in the load of the machine affects both.
    let mut old = Vec::new();
    let mut new = Vec::new();
    for _ in 0..ROUNDS {
        old.push(measure(&baseline, &history, &options)?);
        new.push(measure(current, &history, &options)?);
    }
    let old = median(&old);
    let new = median(&new);
    let size_mib = history.metadata()?.len() >> 20;
    println!("{transactions} transactions, {size_mib} MiB of EDN, median of {ROUNDS} runs");
    for (name, cost) in [(BASELINE_COMMIT, &old), ("this build", &new)] {
        let cpu = cost.cpu_seconds;
        let peak = cost.peak_mib;
        println!("{name:<12}{cpu:>7.2} CPU s{peak:>7.0} MiB");
    }
    let cpu = new.cpu_seconds / old.cpu_seconds;
    let peak = new.peak_mib / old.peak_mib;
    println!("{:<12}{cpu:>7.3}      {peak:>7.3}", "ratio");
    Ok(())
}
