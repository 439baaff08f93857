//! The command `raft-kit`.

use std::io::{Write as _, stdout};
use std::process::{Command, ExitCode};
use std::time::Duration;

use clap::Parser;
use quorate_raft_kit::{Process, Report, Verdict, play, scripts};

/// Plays the counterexamples of known Raft bugs to a program that answers JSON lines.
///
/// The exit status is 1 if the program shows one of the bugs, and 2 if the program fails or no
/// script can be played.
#[derive(Parser)]
#[command(name = "raft-kit", version)]
struct Arguments {
    /// List the bugs
    #[arg(long, exclusive = true)]
    list: bool,
    /// Play only this bug, and show every step; may be repeated
    #[arg(long)]
    bug: Vec<String>,
    /// Leave this bug out; may be repeated
    #[arg(long, value_name = "BUG")]
    skip: Vec<String>,
    /// Print each outcome as a line of JSON
    #[arg(long)]
    json: bool,
    /// The time to wait for each line of the program's output
    #[arg(long, default_value_t = 30, value_name = "SECONDS")]
    timeout: u32,
    /// The program and its arguments
    #[arg(required_unless_present = "list", trailing_var_arg = true)]
    program: Vec<String>,
}

/// Prints a line. A closed pipe does not change the verdict.
fn print(line: &str) {
    let _ = writeln!(stdout(), "{line}");
}

fn run(arguments: &Arguments) -> Result<ExitCode, String> {
    let Arguments { bug, skip, .. } = arguments;
    let mut scripts = scripts();
    let Some((program, rest)) = arguments.program.split_first() else {
        scripts
            .iter()
            .for_each(|it| print(&format!("{:32}{}", it.bug, it.summary)));
        return Ok(ExitCode::SUCCESS);
    };
    if let Some(name) = bug
        .iter()
        .chain(skip)
        .find(|name| scripts.iter().all(|it| it.bug != **name))
    {
        return Err(format!("there is no bug {name:?}: see --list"));
    }
    scripts.retain(|it| (bug.is_empty() || bug.contains(&it.bug)) && !skip.contains(&it.bug));
    let timeout = Duration::from_secs(arguments.timeout.into());
    let process = Process::start(Command::new(program).args(rest), timeout)
        .map_err(|error| error.to_string())?;
    let mut report = Report(Vec::new());
    for script in &scripts {
        let outcome = play(&process, script).map_err(|error| error.to_string())?;
        print(&match (arguments.json, bug.is_empty()) {
            (true, _) => serde_json::json!(outcome).to_string(),
            (false, true) => outcome.to_string(),
            (false, false) => format!("{outcome:#}"),
        });
        report.0.push(outcome);
    }
    if !arguments.json {
        print(report.to_string().lines().last().unwrap_or_default());
    }
    if report.bugs(Verdict::CannotBePlayed).len() == scripts.len() {
        return Err("nothing could be played; --bug NAME shows a run".into());
    }
    Ok(u8::from(!report.bugs(Verdict::Exposed).is_empty()).into())
}

fn main() -> ExitCode {
    run(&Arguments::parse()).unwrap_or_else(|error| {
        eprintln!("error: {error}");
        ExitCode::from(2)
    })
}
