//! `cargo adequacy`: measures how much of the protocols is checked.
//!
//! See `models/book/internals/adequacy.md` for the method.

mod coverage;
mod judges;
mod mutants;
mod process;
mod report;
mod runs;
mod sample;
mod source;
mod subjects;
mod switched;
mod trial;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Result;
use clap::{Args, Parser};

/// Measures the lines of src/protocols that the worlds execute, and the mistakes that the checks
/// catch
#[derive(Parser)]
#[command(bin_name = "cargo adequacy")]
enum Command {
    /// List the lines that no correct default world executes. Needs `rustup component add
    /// llvm-tools`
    Coverage(Scope),
    /// Make one small mistake at a time, and see whether a world, the simulator or a law fails
    Mutants {
        #[command(flatten)]
        scope: Scope,
        #[command(flatten)]
        options: mutants::Options,
    },
}

/// The code to measure, and the worlds to measure it with.
#[derive(Args)]
struct Scope {
    /// Names of files in tests/adequacy/subjects, such as `raft` [default: all served subjects]
    subjects: Vec<String>,
    /// Leave out the worlds with more states than this. Faster, and can only lower the result
    #[arg(long, value_name = "STATES")]
    skip_above: Option<u32>,
}

fn main() -> ExitCode {
    let result = if coverage::is_wrapping_rustc() {
        coverage::run_rustc()
    } else {
        match Command::parse() {
            Command::Coverage(scope) => coverage::run(&scope),
            Command::Mutants { scope, options } => mutants::run(&scope, &options),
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
