//! `check-history`: checks the history of a test run, and draws it.

mod watchdog;

use std::error::Error;
use std::fmt::Display;
use std::fs;
use std::io::{self, ErrorKind, Write};
use std::mem::ManuallyDrop;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use lexopt::{Arg, Parser, ValueExt};
use quorate_check_history::{MODELS, Model, Options, check, history_file, parse_value, read};
use quorate_linearizability::Verdict;

use watchdog::{MIB, Stage, Watchdog};

const DEFAULT_TIMEOUT_SECONDS: u64 = 60;
const DEFAULT_MEMORY_MIB: usize = 2048;

/// Jepsen's workloads that are not about linearizability, and that a user may give as a model.
const OTHER_WORKLOADS: [&str; 5] = [
    "list-append",
    "rw-register",
    "bank",
    "long-fork",
    "set-full",
];
const ONLY_LINEARIZABILITY: &str = "only linearizability is checked; for transactions use Elle, \
    and for Jepsen's other workloads their own checkers";

fn help() -> String {
    let models: Vec<&str> = MODELS.iter().map(|(name, _)| *name).collect();
    let models = models.join(", ");
    format!(
        r#"Checks that a history is linearizable.

Usage: check-history [OPTIONS] FILE...

FILE is Jepsen's EDN or history.txt, the folder of a Jepsen run (such as store/latest),
JSON lines, a text log of Porcupine's tests, or all recordings of a quorate cluster; with
or without gzip; - is the standard input. In JSON, for example:
  {{"process": 0, "f": "write", "key": "x", "value": 1, "start": 10, "end": 20}}
  {{"process": 1, "f": "read", "key": "x", "result": 1, "start": 15, "end": 30}}

Options:
  --model MODEL       The kind of object [default: guessed from the history]:
                      {models}
  --initial VALUE     The initial value of each register or counter, in JSON or EDN
                      [default: nil, or 0]
  --independent       Take each value as [key value] [default: if a read is called with
                      the value [key nil]]
  --timeout SECONDS   The time limit of the whole run [default: {DEFAULT_TIMEOUT_SECONDS}]
  --memory MIB        The memory limit of the whole run [default: {DEFAULT_MEMORY_MIB}]
  --clock-error US    The largest difference between the clocks of recordings, in
                      microseconds [default: 0]
  --format FORMAT     text [default] or json
  --html FILE         Draw the history on one self-contained page
  -h, --help          Print this help
  -V, --version       Print the version

Exit status: 0 valid, 1 not valid, 2 bad input, 3 unknown: a limit was reached, no reply
constrains anything, or the guess of the model is in doubt."#
    )
}

#[derive(Default)]
struct Arguments {
    files: Vec<PathBuf>,
    options: Options,
    is_independent: bool,
    clock_error_us: usize,
    is_json: bool,
    html: Option<PathBuf>,
    /// The help or version text, if one is to be printed instead of running a check.
    message: Option<String>,
}

fn choose<T: Copy>(names: &[(&str, T)], name: &str) -> Result<T, String> {
    let all: Vec<&str> = names.iter().map(|entry| entry.0).collect();
    let found = names.iter().find(|entry| entry.0 == name);
    found
        .map(|entry| entry.1)
        .ok_or_else(|| format!("expected one of {}", all.join(", ")))
}

fn model(name: &str) -> Result<Model, String> {
    if OTHER_WORKLOADS.contains(&name) {
        return Err(ONLY_LINEARIZABILITY.into());
    }
    choose(MODELS, name)
}

fn seconds(text: &str) -> Result<Duration, &'static str> {
    let seconds = text.strip_suffix('s').unwrap_or(text).parse().ok();
    seconds
        .and_then(|seconds| Duration::try_from_secs_f64(seconds).ok())
        .ok_or("expected seconds, such as 10 or 0.5")
}

fn whole_number(text: &str, unit: &str) -> Result<usize, String> {
    text.parse()
        .map_err(|_| format!("expected a whole number of {unit}"))
}

/// Parses the value of an option. An error names the option.
fn value_of<T, E: Display>(
    parser: &mut Parser,
    option: &str,
    parse: impl FnOnce(&str) -> Result<T, E>,
) -> Result<T, lexopt::Error> {
    let text = parser.value()?.string()?;
    parse(&text).map_err(|why| format!("{option} {text:?}: {why}").into())
}

fn arguments() -> Result<Arguments, lexopt::Error> {
    let parser = &mut Parser::from_env();
    let mut all = Arguments::default();
    let options = &mut all.options;
    options.limits.time = Some(Duration::from_secs(DEFAULT_TIMEOUT_SECONDS));
    options.limits.memory_bytes = DEFAULT_MEMORY_MIB * MIB;
    while let Some(argument) = parser.next()? {
        match argument {
            Arg::Value(file) => all.files.push(file.into()),
            Arg::Long("model") => options.model = Some(value_of(parser, "--model", model)?),
            Arg::Long("initial") => {
                options.initial = value_of(parser, "--initial", parse_value)?;
                options.is_initial_given = true;
            }
            Arg::Long("independent") => all.is_independent = true,
            Arg::Long("timeout") => {
                options.limits.time = Some(value_of(parser, "--timeout", seconds)?);
            }
            Arg::Long("memory") => {
                let mebibytes = value_of(parser, "--memory", |text| whole_number(text, "MiB"))?;
                options.limits.memory_bytes = mebibytes.saturating_mul(MIB);
            }
            Arg::Long("clock-error") => {
                let microseconds = |text: &str| whole_number(text, "microseconds");
                all.clock_error_us = value_of(parser, "--clock-error", microseconds)?;
            }
            Arg::Long("format") => {
                let formats = [("text", false), ("json", true)];
                all.is_json = value_of(parser, "--format", |name| choose(&formats, name))?;
            }
            Arg::Long("html") => all.html = Some(parser.value()?.into()),
            Arg::Long("help") | Arg::Short('h') => all.message = Some(help()),
            Arg::Long("version") | Arg::Short('V') => {
                all.message = Some(concat!("check-history ", env!("CARGO_PKG_VERSION")).into());
            }
            Arg::Long(name @ ("isolation" | "negative-balances" | "linearizable")) => {
                return Err(format!("there is no option --{name}: {ONLY_LINEARIZABILITY}").into());
            }
            Arg::Long(_) | Arg::Short(_) => return Err(argument.unexpected()),
        }
    }
    Ok(all)
}

/// Prints a line. A closed pipe is not an error, so that the exit status still gives the verdict.
fn print(text: &str) -> io::Result<()> {
    writeln!(io::stdout(), "{text}").or_else(|error| {
        if error.kind() == ErrorKind::BrokenPipe {
            Ok(())
        } else {
            Err(error)
        }
    })
}

fn run() -> Result<u8, Box<dyn Error>> {
    let mut arguments = arguments().map_err(|error| format!("{error}; see --help"))?;
    if let Some(message) = arguments.message {
        return Ok(print(&message).map(|()| 0)?);
    }
    let files = arguments.files.iter().map(|path| history_file(path));
    let files = files.collect::<Result<Vec<_>, _>>()?;
    let first = files
        .first()
        .ok_or("give the file of a history; see --help")?;
    let page = arguments
        .html
        .as_ref()
        .and_then(|page| page.canonicalize().ok());
    if page.is_some() && files.iter().any(|file| file.canonicalize().ok() == page) {
        return Err("--html would overwrite the history: give another file".into());
    }
    let in_file = |why| format!("{}: {why}", first.display());

    let watchdog = Watchdog::start(arguments.options.limits, arguments.is_json)?;
    // The history is never dropped: freeing a long one piece by piece would only delay the exit.
    let mut history = ManuallyDrop::new(read(&files, arguments.clock_error_us)?);
    if arguments.is_independent {
        history.split_keys().map_err(in_file)?;
    }

    watchdog.enter(Stage::Checking);
    arguments.options.limits = watchdog.remaining();
    let report = check(&history, &arguments.options).map_err(in_file)?;
    let mut text = report.to_string();

    let headline = text.lines().next().unwrap_or_default();
    watchdog.enter(Stage::Reporting(headline.to_owned()));
    if arguments.is_json {
        text = report.json().to_string();
    }
    let page = arguments.html.map(|path| (path, report.html()));

    watchdog.enter(Stage::Done);
    print(&text).map_err(|error| format!("cannot print the report: {error}"))?;
    if let Some((path, html)) = page {
        fs::write(&path, html)
            .map_err(|error| format!("cannot write the page {}: {error}", path.display()))?;
    }
    Ok(match report.verdict {
        Verdict::Valid => 0,
        Verdict::Invalid => 1,
        Verdict::Unknown(_) => watchdog::UNKNOWN,
    })
}

fn main() -> ExitCode {
    ExitCode::from(run().unwrap_or_else(|error| {
        // Unlike `eprintln!`, this does not panic if the standard error cannot be written.
        let _ = writeln!(io::stderr(), "check-history: {error}");
        2
    }))
}
