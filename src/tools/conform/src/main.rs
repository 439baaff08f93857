//! `conform`: tells at which line the log of a program first breaks a rule of a specification. The
//! doc comments of the arguments are the text of `--help`.

use std::error::Error;
use std::fs::File;
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Parser, ValueEnum};
use quorate_conform::{Log, Verdict, messages, steps};
use quorate_drawing::text::enumeration;
use quorate_prover::Specification;
use quorate_text::output::{notify, print};

/// The exit status for a mistake in the arguments, the log or the specification.
const ERROR: u8 = 2;

/// The specifications that have been tried on the logs of other programs.
static BUILT_IN: [&Specification; 3] = [
    &quorate_specs::RAFT,
    &quorate_specs::PAXOS,
    &quorate_specs::TWO_PHASE_COMMIT,
];

const RAFT_FORMATS: &str = "\
A running cluster needs to log only its messages: see `conform --schema messages`, and the book's
page \"Logging Raft's messages\". The rest is about the stricter log of steps.\n\n";

/// Tells whether the logs of a program follow a specification. For Raft, each node may log just its
/// messages: conform raft n1.log n2.log n3.log
#[derive(Parser)]
#[command(name = "conform", version, arg_required_else_help = true)]
#[command(
    after_help = "Exit status: 0 for PASS, 1 for a VIOLATION, 2 for an error in the input, \
                  and 3 if the result is INCONCLUSIVE."
)]
struct Arguments {
    /// raft, paxos, two-phase-commit, or the path of a .spec file
    #[arg(required_unless_present = "schema")]
    specification: Option<String>,
    /// Files of JSON lines, or - for standard input: Raft's messages, or one log of steps. Without
    /// any, lists what a log of steps must give
    logs: Vec<PathBuf>,
    /// In a log of steps, draws so many, up to the first one that is not accepted
    #[arg(long, value_name = "COUNT", requires = "logs")]
    steps: Option<u16>,
    /// Writes that diagram to a file as a web page, unless all steps are accepted
    #[arg(long, value_name = "FILE", requires = "logs")]
    html: Option<PathBuf>,
    /// Lets each node know all that any node has said, for a log of steps without `hears`. This
    /// finds fewer bugs
    #[arg(long, requires = "logs")]
    hear_everything: bool,
    /// Prints the JSON Schema of a line
    #[arg(long, value_name = "FORMAT", exclusive = true)]
    #[arg(num_args = 0..=1, default_missing_value = "steps")]
    schema: Option<Format>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Format {
    /// The messages of a Raft cluster
    Messages,
    /// Whole steps with a node's state, for any specification
    Steps,
}

fn main() -> ExitCode {
    ExitCode::from(match run(Arguments::parse()) {
        Ok(None | Some(Verdict::Pass)) => 0,
        Ok(Some(Verdict::Violation)) => 1,
        Ok(Some(Verdict::Inconclusive)) => 3,
        Err(mistake) => {
            let mistake = mistake.to_string();
            notify(format_args!(
                "error: {}",
                mistake.trim_start_matches("error: ")
            ));
            ERROR
        }
    })
}

/// Runs the command, and returns the verdict if it has judged a log.
fn run(arguments: Arguments) -> Result<Option<Verdict>, Box<dyn Error>> {
    let Some(name) = &arguments.specification else {
        print(match arguments.schema {
            Some(Format::Messages) => messages::schema(),
            Some(Format::Steps) | None => steps::schema(),
        });
        return Ok(None);
    };
    let built_in = BUILT_IN
        .into_iter()
        .find(|specification| specification.name() == name);
    let specification = match built_in {
        Some(specification) => specification,
        None => &read(name)?,
    };
    let is_raft = name == quorate_specs::RAFT.name();
    let mut logs = open(&arguments.logs)?;
    let options = steps::Options {
        steps: arguments.steps,
        html: arguments.html,
        hears_everything: arguments.hear_everything,
    };
    let Some((first, others)) = logs.split_first_mut() else {
        print(if is_raft { RAFT_FORMATS } else { "" });
        print(steps::expected_symbols(specification)?);
        return Ok(None);
    };
    if is_raft && !steps::is_log_of_steps(first)? {
        if options.steps.is_some() || options.html.is_some() || options.hears_everything {
            return Err(
                "a log of messages takes no options. A log of steps begins with a line \
                        such as {\"nodes\": [\"a\", \"b\", \"c\"]}."
                    .into(),
            );
        }
        let summary = messages::judge(logs)?;
        print(&summary);
        return Ok(Some(summary.verdict()));
    }
    if !others.is_empty() {
        return Err("a log of steps has all nodes in one file, so give only one.".into());
    }
    let verdict = steps::judge(specification, first, &options, |text| print(text))?;
    if built_in.is_none() && verdict == Verdict::Pass {
        let name = specification.name();
        print(format_args!(
            "Only the prover tells whether {name}.spec keeps its properties.\n"
        ));
    }
    Ok(Some(verdict))
}

fn open(paths: &[PathBuf]) -> Result<Vec<Log<'static>>, String> {
    let mut logs = Vec::new();
    for (at, path) in paths.iter().enumerate() {
        let name = path.display().to_string();
        if paths[..at].contains(path) {
            return Err(format!("{name} is named twice."));
        }
        logs.push(if path == Path::new("-") {
            Log::new("stdin", io::stdin().lock())
        } else {
            let file = File::open(path).map_err(|error| format!("cannot read {name}: {error}"))?;
            Log::new(name, BufReader::new(file))
        });
    }
    Ok(logs)
}

fn read(name: &str) -> Result<Specification, String> {
    Specification::read(Path::new(name)).map_err(|error| {
        if name.contains(['/', '.']) || error.error.kind() != io::ErrorKind::NotFound {
            return error.to_string();
        }
        format!(
            "`{name}` cannot judge a log: it is neither a file, nor one of {}.\nquorate's other \
             specifications, such as raft-members and pbft, have been tried only on its own code. \
             To try one anyway, give the path of its .spec file.",
            enumeration(&BUILT_IN.map(Specification::name))
        )
    })
}
