//! `cargo exercise`: lists the exercises, and carries out the steps of one.

use std::env;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use clap::{Parser, ValueEnum};
use quorate_checker::drawing::terminal::{WIDTH_MAX, fit};
use quorate_checker::drawing::text::wrap;
use quorate_papers_models::exercises::{Attempt, EXERCISES, Error};
use quorate_text::outln;
use quorate_text::output::{notify, print};

/// The width to which questions and solutions are wrapped.
const COLUMNS: usize = 80;

/// In each exercise, the algorithm of a paper lacks one rule. Predict what fails, check, and fix.
///
/// The exit status of `check` is 0 if the code is fixed, 1 if it is not, and 2 after an error.
#[derive(Parser)]
#[command(bin_name = "cargo exercise", max_term_width = WIDTH_MAX)]
struct Arguments {
    /// The number of an exercise [default: list the exercises]
    number: Option<usize>,
    /// The step to take [default: print the question, and write your copy if you have none]
    step: Option<Step>,
    /// Discard your edits, and write the copy anew.
    #[arg(long, requires = "number", conflicts_with = "step")]
    reset: bool,
    /// The folder of your copies [default: the variable `QUORATE_EXERCISES`, or else
    /// target/exercises, which `cargo clean` deletes]
    #[arg(long, value_name = "DIR")]
    folder: Option<PathBuf>,
    /// The address on which `explore` listens [default: 127.0.0.1:3000, or a free port]
    #[arg(long, requires = "step")]
    address: Option<String>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Step {
    /// Check your copy, and print a counterexample if there is one.
    Check,
    /// Open the counterexample in the Explorer.
    Explore,
    /// Print the missing rule, and why it is needed.
    Solution,
}

fn main() -> ExitCode {
    run(Arguments::parse()).unwrap_or_else(|error| {
        notify(fit(&format!("cargo exercise: {error}")));
        ExitCode::from(2)
    })
}

fn run(arguments: Arguments) -> Result<ExitCode, Error> {
    let Some(number) = arguments.number else {
        list();
        return Ok(ExitCode::SUCCESS);
    };
    let has_own_folder = arguments.folder.is_some();
    let folder = arguments.folder.map_or_else(default_folder, Ok)?;
    let attempt = Attempt::new(number, &folder)?;
    match arguments.step {
        None => {
            ask(&attempt, arguments.reset)?;
            if has_own_folder {
                outln!("\nGive each of these commands the same `--folder`.");
            }
        }
        Some(Step::Solution) => solve(&attempt),
        Some(Step::Check) => return examine(&attempt, &[]),
        Some(Step::Explore) => {
            let mut words = vec!["explore".to_owned()];
            words.extend(
                arguments
                    .address
                    .map(|address| format!("--address={address}")),
            );
            return examine(&attempt, &words);
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// The folder that `QUORATE_EXERCISES` names, or else `target/exercises`.
fn default_folder() -> Result<PathBuf, Error> {
    if let Some(folder) = env::var_os("QUORATE_EXERCISES").filter(|folder| !folder.is_empty()) {
        return Ok(folder.into());
    }
    // This program is in `target/debug`, wherever `target` is.
    let mut folder = env::current_exe().map_err(Error::at("this program"))?;
    folder.pop();
    folder.set_file_name("exercises");
    Ok(folder)
}

fn list() {
    outln!("In each exercise, the algorithm of a paper lacks one rule. The first are easiest.\n");
    for (number, exercise) in (1..).zip(&EXERCISES) {
        let paper = exercise.paper.title;
        outln!("{number:>4}  {paper:<15}{}", exercise.title);
    }
    outln!("\nBegin with `cargo exercise 1`.");
}

fn ask(attempt: &Attempt, resets: bool) -> Result<(), Error> {
    let file = attempt.file();
    let is_kept = file.exists() && !resets;
    if !is_kept {
        attempt.reset()?;
    }
    let number = attempt.number;
    let exercise = attempt.exercise;
    let paper = exercise.paper;
    outln!("Exercise {number}. {}: {}\n", paper.title, exercise.title);
    print_wrapped(exercise.question);
    outln!("Which of these properties is violated, and in what run?");
    for property in paper.properties {
        outln!("  - {property}");
    }
    outln!("\nPredict first, and then check. Fix the code at the comment EXERCISE, in");
    outln!("  {}\n", place_to_edit(&file)?);
    for (step, purpose) in [
        ("check", "prints a counterexample, until the code is fixed"),
        ("explore", "shows it in a browser"),
        ("solution", "prints the missing rule"),
    ] {
        outln!("  cargo exercise {number} {step:<10}# {purpose}");
    }
    if is_kept {
        outln!("\nYour copy is as you left it. `cargo exercise {number} --reset` replaces it.");
    }
    Ok(())
}

/// The file, with the line of the marker unless the student has deleted that.
fn place_to_edit(file: &Path) -> Result<String, Error> {
    let text = quorate_text::read(file).map_err(Error::at(file))?;
    let here = env::current_dir().unwrap_or_default();
    let file = file.strip_prefix(here).unwrap_or(file).display();
    Ok(
        match text.lines().position(|line| line.contains("EXERCISE")) {
            Some(at) => format!("{file}:{}", at + 1),
            None => file.to_string(),
        },
    )
}

fn solve(attempt: &Attempt) {
    let exercise = attempt.exercise;
    outln!("Without the rule, {:?} is violated.\n", exercise.violates);
    print_wrapped(exercise.solution);
    print(exercise.patch.reversed());
}

/// Compiles the attempt, and runs it with these arguments. `examiner.rs` says what they mean.
fn examine(attempt: &Attempt, arguments: &[String]) -> Result<ExitCode, Error> {
    let program = attempt.compile()?;
    let status = Command::new(&program).args(arguments).status();
    Ok(match status.map_err(Error::at(program))?.code() {
        Some(0) => ExitCode::SUCCESS,
        Some(1) => ExitCode::FAILURE,
        Some(_) | None => ExitCode::from(2),
    })
}

/// Prints a paragraph, and an empty line after it.
fn print_wrapped(paragraph: &str) {
    outln!("{}", wrap("", "", paragraph, COLUMNS));
}
