//! `cargo mutation-test` and `cargo coverage`: two ways to look for code that nothing checks.
//!
//! See `models/book/internals/mutation-testing.md` for the method.

mod checks;
mod coverage;
mod mutants;
mod process;
mod report;
mod runs;
mod sample;
mod schedule;
mod source;
mod subjects;
mod switched;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Result;
use clap::{Args, Parser};

/// The aliases in `.cargo/config.toml` pass their own name as the first argument.
#[derive(Parser)]
#[command(bin_name = "cargo")]
enum Command {
    /// List the lines of src/protocols that no world executes. Needs `rustup component add
    /// llvm-tools`
    Coverage(Scope),
    /// Make one small mistake at a time in src/protocols, and list those that no world, simulation
    /// or test catches
    MutationTest {
        #[command(flatten)]
        scope: Scope,
        #[command(flatten)]
        options: mutants::Options,
    },
}

/// The code to look at.
#[derive(Args)]
struct Scope {
    /// Names from tests/mutation/subjects.toml, such as `raft` [default: all protocols]
    subjects: Vec<String>,
}

fn main() -> ExitCode {
    run().unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        ExitCode::FAILURE
    })
}

fn run() -> Result<ExitCode> {
    if coverage::is_wrapping_rustc() {
        return coverage::run_rustc();
    }
    match Command::parse() {
        Command::Coverage(scope) => coverage::run(&scope)?,
        Command::MutationTest { scope, options } => mutants::run(&scope, &options)?,
    }
    Ok(ExitCode::SUCCESS)
}

/// The folder of the repository.
fn root() -> &'static Path {
    let mut folders = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors();
    folders.nth(2).expect("this package is in tests/mutation")
}

/// The folder of the protocols. Subjects and reports name files relative to it.
fn protocols() -> PathBuf {
    root().join("src/protocols")
}

/// A folder for the builds and results of one command.
fn scratch(command: &str) -> Result<PathBuf> {
    let folder = root().join("target/mutation").join(command);
    std::fs::create_dir_all(&folder)?;
    Ok(folder)
}
