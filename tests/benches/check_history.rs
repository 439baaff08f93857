//! The CPU time and peak memory of `check-history`, on a list-append history in EDN. Needs GNU
//! time.
//!
//! ```sh
//! cargo bench --bench check_history -- [TRANSACTIONS] [OPTIONS]
//! ```
//!
//! The options go to the program.

#[path = "../histories/list_append.rs"]
mod list_append;
#[path = "common/program.rs"]
mod program;

use std::env;
use std::error::Error;
use std::io::BufWriter;
use std::path::Path;
use std::process::{Command, ExitCode};

const ROUNDS: usize = 3;

struct Cost {
    cpu_seconds: f64,
    peak_mib: f64,
}

/// Runs a command that has to succeed, and returns its standard error.
fn run(command: &mut Command) -> Result<String, Box<dyn Error>> {
    let output = command
        .output()
        .map_err(|error| format!("{command:?}: {error}"))?;
    let errors = String::from_utf8(output.stderr)?;
    if output.status.success() {
        return Ok(errors);
    }
    let printed = String::from_utf8(output.stdout)?;
    Err(format!("{command:?}: {}\n{printed}{errors}", output.status).into())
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

fn print_figures() -> Result<(), Box<dyn Error>> {
    let mut options: Vec<String> = env::args().skip(1).filter(|it| it != "--bench").collect();
    let given = options.first().and_then(|count| count.parse().ok());
    options.drain(..usize::from(given.is_some()));
    let transactions = given.unwrap_or(500_000);
    let program = program::measured(env!("CARGO_BIN_EXE_check-history"))?;
    let history = tempfile::Builder::new().suffix(".edn").tempfile()?;
    list_append::write(transactions, &mut BufWriter::new(history.as_file()))?;
    let costs = (0..ROUNDS).map(|_| measure(Path::new(&program), history.path(), &options));
    let cost = median(&costs.collect::<Result<Vec<_>, _>>()?);
    let size_mib = history.as_file().metadata()?.len() >> 20;
    println!("{transactions} transactions, {size_mib} MiB of EDN, median of {ROUNDS} runs");
    println!("time to the verdict: {:.2} CPU s", cost.cpu_seconds);
    println!("peak memory: {:.0} MiB", cost.peak_mib);
    Ok(())
}

fn main() -> ExitCode {
    match print_figures() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("the benchmark failed: {error}");
            ExitCode::FAILURE
        }
    }
}
