//! `conform`: tells at which line the log of a program first breaks a rule of a specification.
//!
//! This program only reads and prints. `log_line.rs` has the format of a line, and `reader.rs`
//! turns it into a step for the prover's [`Judge`]. `session.rs` follows the runs of a log,
//! `report.rs` writes the verdicts, and `diagram.rs` draws the steps before a violation.

mod diagram;
mod formatting;
mod log_line;
mod reader;
mod report;
mod session;
mod symbol_list;

use std::fs::File;
use std::io::{self, BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Parser;
use quorate_prover::Specification;
use quorate_prover::conformance::Judge;

use crate::session::Session;

/// The exit status for a mistake in the arguments, the log or the specification.
const ERROR: u8 = 2;

/// The specifications that have been tried on the logs of other programs.
static BUILT_IN: [&Specification; 3] = [
    &quorate_specs::RAFT,
    &quorate_specs::PAXOS,
    &quorate_specs::TWO_PHASE_COMMIT,
];

/// Tells whether a specification allows each step in the log of a program.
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
    /// A file of JSON lines, or - for standard input. Without it, lists what a log must give
    log: Option<PathBuf>,
    /// Draws so many steps, up to the first one that is not accepted
    #[arg(long, value_name = "COUNT", requires = "log")]
    steps: Option<u16>,
    /// Writes that diagram to a file as a web page, unless all steps are accepted
    #[arg(long, value_name = "FILE", requires = "log")]
    html: Option<PathBuf>,
    /// Lets each node know all that any node has said, for a log without `hears`. This finds fewer
    /// bugs
    #[arg(long, requires = "log")]
    hear_everything: bool,
    /// Prints the JSON Schema of a line
    #[arg(long, exclusive = true)]
    schema: bool,
}

fn main() -> ExitCode {
    ExitCode::from(run(&Arguments::parse()).unwrap_or_else(|mistake| {
        eprintln!("error: {}", mistake.trim_start_matches("error: "));
        ERROR
    }))
}

/// Writes to standard output. If its reader has gone, the exit status still tells the verdict.
fn print(text: &str) {
    _ = io::stdout().write_all(text.as_bytes());
}

fn run(arguments: &Arguments) -> Result<u8, String> {
    let Some(name) = &arguments.specification else {
        print(&log_line::schema());
        return Ok(0);
    };
    let built_in = BUILT_IN
        .into_iter()
        .find(|specification| specification.name() == name);
    let specification = match built_in {
        Some(specification) => specification,
        None => &read(name)?,
    };
    let mut judge = Judge::new(specification).map_err(|error| error.to_string())?;
    let Some(path) = &arguments.log else {
        print(&symbol_list::list(specification, judge.system())?);
        return Ok(0);
    };
    judge.hears_everything = arguments.hear_everything;
    let unreadable = |error: io::Error| format!("cannot read {}: {error}", path.display());
    let mut log: Box<dyn BufRead> = if path == Path::new("-") {
        Box::new(io::stdin().lock())
    } else {
        Box::new(BufReader::new(File::open(path).map_err(unreadable)?))
    };
    let mut session = Session::new(specification.name(), judge, arguments);
    let mut line = Vec::new();
    while log.read_until(b'\n', &mut line).map_err(unreadable)? > 0 {
        session.read(&line)?;
        line.clear();
    }
    let status = session.finish()?;
    if built_in.is_none() && status == report::PASS {
        let name = specification.name();
        print(&format!(
            "Only the prover tells whether {name}.spec keeps its properties.\n"
        ));
    }
    Ok(status)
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
            formatting::enumeration(&BUILT_IN.map(Specification::name))
        )
    })
}
