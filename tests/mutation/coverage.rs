//! Line coverage: the lines of the protocols that the correct default worlds execute.
//!
//! The compiler counts the lines (`-C instrument-coverage`), and LLVM's tools read the counters.

use std::collections::BTreeMap;
use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use anyhow::{Context, Result, ensure};
use rayon::prelude::*;

use crate::Scope;
use crate::checks::{self, Check, SECONDS_MAX, Verdict};
use crate::process::output;
use crate::source::Source;
use crate::subjects::{self, Subject};

/// The environment variable that is set while cargo runs this program in place of `rustc`.
const WRAPPING: &str = "QUORATE_COVERAGE_WRAPS_RUSTC";

/// By file and line: true if the line was executed. Lines without code are absent.
type Lines = BTreeMap<String, BTreeMap<usize, bool>>;

pub fn is_wrapping_rustc() -> bool {
    env::var_os(WRAPPING).is_some()
}

/// True for the crates that get counters: the protocols, and the models, which instantiate the
/// protocols' generic code. Counters in the checker would only slow the search.
fn is_instrumented(package: &Path) -> bool {
    let mut folders = package.ancestors();
    folders.any(|it| it.ends_with("src/protocols") || it.ends_with("models/protocols"))
}

/// Runs the compiler as cargo asked, with counters where they are needed.
pub fn run_rustc() -> Result<ExitCode> {
    let mut arguments = env::args_os().skip(1);
    let mut rustc = Command::new(arguments.next().context("no compiler was named")?);
    rustc.args(arguments);
    if env::var_os("CARGO_MANIFEST_DIR").is_some_and(|it| is_instrumented(Path::new(&it))) {
        rustc.arg("-Cinstrument-coverage");
    }
    Ok(if rustc.status()?.success() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// Prints the lines of the subjects that no world executes.
pub fn run(scope: &Scope) -> Result<()> {
    let subjects = subjects::select(&scope.subjects)?;
    let lines = measure(&subjects)?;
    let mut unexecuted = 0;
    for file in subjects.iter().flat_map(|subject| &subject.files) {
        unexecuted += print_unexecuted(file, &lines)?;
    }
    println!("\nLines that no world executes: {unexecuted}.");
    Ok(())
}

fn measure(subjects: &[Subject]) -> Result<Lines> {
    let profdata = llvm_tool("llvm-profdata")?;
    let cov = llvm_tool("llvm-cov")?;
    let folder = crate::scratch("coverage")?;
    let target = folder.join("target");
    let mut cargo = Command::new(env!("CARGO"));
    cargo.current_dir(crate::root());
    cargo.args(["build", "-p", "quorate-models", "--bin", "check-world"]);
    cargo.args(["--features", "check-world"]);
    cargo.env("CARGO_TARGET_DIR", &target);
    cargo.env("RUSTC_WRAPPER", env::current_exe()?);
    let status = cargo.env(WRAPPING, "1").status()?;
    ensure!(status.success(), "the models do not compile");

    let counters = folder.join("counters");
    if counters.exists() {
        fs::remove_dir_all(&counters)?;
    }
    let program = target.join("debug/check-world");
    let mut worlds = checks::worlds(&program)?;
    worlds.retain(|world| subjects.iter().any(|subject| world.concerns(subject)));
    ensure!(!worlds.is_empty(), "these subjects have no world");
    eprintln!("Searching {} worlds.", worlds.len());
    let each = worlds.par_iter().with_max_len(1);
    each.try_for_each(|world| search(world, &counters))?;

    let merged = folder.join("merged.profdata");
    let mut merge = Command::new(profdata);
    output(
        merge
            .args(["merge", "-sparse", "-o"])
            .args([&merged, &counters]),
    )?;
    let mut export = Command::new(cov);
    export.args([
        "export",
        "-format=lcov",
        "-skip-functions",
        "-instr-profile",
    ]);
    export.args([&merged, &program, &crate::protocols()]);
    Ok(parse_lcov(&output(&mut export)?))
}

/// Searches a world, in which every property must hold, and adds to the counters in a folder.
fn search(world: &Check, counters: &Path) -> Result<()> {
    // With `%4m`, all processes add their counters to four files.
    let files = counters.join("%4m.profraw");
    let run = world.run(&[("LLVM_PROFILE_FILE", files.as_os_str())], SECONDS_MAX)?;
    ensure!(
        run.verdict == Verdict::Passes,
        "{} does not hold ({:?}): mend what `cargo model check` reports",
        world.name,
        run.verdict
    );
    Ok(())
}

/// The path of a tool of the compiler's own LLVM. Other versions cannot read its counters.
fn llvm_tool(name: &str) -> Result<PathBuf> {
    let libraries = output(Command::new("rustc").arg("--print=target-libdir"))?;
    let tool = Path::new(libraries.trim()).with_file_name("bin").join(name);
    ensure!(
        tool.exists(),
        "{name} is missing: run `rustup component add llvm-tools`"
    );
    Ok(tool)
}

/// Reads the records `SF:file` and `DA:line,count` of a tracefile.
fn parse_lcov(text: &str) -> Lines {
    let mut lines = Lines::new();
    let mut file = "";
    for record in text.lines() {
        if let Some(path) = record.strip_prefix("SF:") {
            file = path.rsplit("src/protocols/").next().unwrap_or(path);
        } else if let Some((line, count)) =
            record.strip_prefix("DA:").and_then(|it| it.split_once(','))
            && let Ok(line) = line.parse()
        {
            let of_file = lines.entry(file.to_owned()).or_default();
            of_file.insert(line, count != "0");
        }
    }
    lines
}

/// Prints the lines of a file that were not executed, function by function. Returns their number.
fn print_unexecuted(file: &str, lines: &Lines) -> Result<usize> {
    let source = Source::read(file)?;
    let text: Vec<&str> = source.text.lines().collect();
    let mut by_function: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for (line, is_executed) in lines.get(file).into_iter().flatten() {
        if !is_executed {
            let function = source.function_at(*line);
            by_function.entry(function).or_default().push(*line);
        }
    }
    for (function, missed) in &by_function {
        println!("\n{function}");
        for line in missed {
            println!("{line:>6}  {}", text[line - 1].trim());
        }
    }
    Ok(by_function.values().map(Vec::len).sum())
}
