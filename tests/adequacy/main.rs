//! `cargo adequacy`: measures how much of the protocols the correct default worlds check.
//!
//! See `models/book/internals/adequacy.md` for the method, and `README.md` for the results.

mod coverage;
mod mutants;
mod source;
mod subjects;
mod switched;
mod worlds;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Result;
use clap::{Args, Parser};

/// Measures the worlds: the lines of src/protocols that they execute, and the mistakes that they
/// catch
#[derive(Parser)]
#[command(bin_name = "cargo adequacy")]
enum Command {
    /// List the lines that no correct default world executes. Needs `rustup component add
    /// llvm-tools`
    Coverage(Scope),
    /// Change one token of a protocol at a time, and see whether a property is violated
    Mutants {
        #[command(flatten)]
        scope: Scope,
        #[command(flatten)]
        sample: mutants::Sample,
    },
}

/// The code to measure, and the worlds to measure it with.
#[derive(Args)]
struct Scope {
    /// Names of files in tests/adequacy/subjects, such as `raft` [default: all served subjects]
    subjects: Vec<String>,
    /// Leave out the worlds with more states than this. Faster, and can only lower the result
    #[arg(long, value_name = "STATES")]
    skip_above: Option<usize>,
}

fn main() -> ExitCode {
    let result = if coverage::is_wrapping_rustc() {
        coverage::run_rustc()
    } else {
        match Command::parse() {
            Command::Coverage(scope) => coverage::run(&scope),
            Command::Mutants { scope, sample } => mutants::run(&scope, &sample),
        }
    };
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::from(2)
        }
    }
}

/// The folder of the repository.
fn root() -> &'static Path {
    let mut folders = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors();
    folders.nth(2).expect("this package is in tests/adequacy")
}

/// The folder of the protocols. Subjects and reports name files relative to it.
fn protocols() -> PathBuf {
    root().join("src/protocols")
}

/// A folder for the builds and results of one command.
fn scratch(command: &str) -> Result<PathBuf> {
    let folder = root().join("target/adequacy").join(command);
    std::fs::create_dir_all(&folder)?;
    Ok(folder)
}

/// `part` as a percentage of `whole`; 100 of nothing.
#[expect(clippy::cast_precision_loss, reason = "counts of lines are small")]
fn percent(part: usize, whole: usize) -> f64 {
    if whole == 0 {
        return 100.0;
    }
    100.0 * part as f64 / whole as f64
}
