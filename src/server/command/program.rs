//! The command line of a server: the subcommands of every protocol, and with the feature `built-in`
//! those that only the `quorate` program has.

use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

use super::cli::{self, INVALID, MemberCommand, fail, print};
#[cfg(feature = "built-in")]
use super::client::{ClientArguments, run_client};
use super::registry::Registry;

const CLIENT_EXAMPLE: &str = "\
Example, with the settings of any member:
  quorate client put colour green --config n0.toml
  quorate client get colour --config n0.toml

The command uses the members' addresses for Redis clients. redis-cli and the Redis libraries \
that the book lists work there too:
redis-cli -p 6379 set colour green.

Exit status: 0 success; 1 no value; 2 invalid command; 3 no answer of a quorum in time.";

/// Runs model-checked distributed protocols as clusters of processes
#[derive(Debug, Parser)]
#[command(name = "quorate", version, disable_help_subcommand = true)]
struct Cli {
    #[command(subcommand)]
    command: Commands,
}

#[derive(Debug, Subcommand)]
enum Commands {
    #[command(flatten)]
    Member(MemberCommand),
    #[cfg(feature = "built-in")]
    #[command(flatten)]
    BuiltIn(BuiltInCommand),
}

// A doc comment here would become the help text of the program.
#[cfg(feature = "built-in")]
#[derive(Debug, Subcommand)]
enum BuiltInCommand {
    /// Send a command to a cluster
    #[command(after_help = CLIENT_EXAMPLE)]
    Client(ClientArguments),
    /// Print a script that completes commands and flags in a shell
    #[command(after_help = "Example:\n  source <(quorate completions bash)")]
    Completions {
        /// The shell that will read the script
        shell: clap_complete::Shell,
    },
}

/// Parses the arguments of this process as those of a program `name` that serves these protocols,
/// runs the command, and returns its exit status.
///
/// | status | meaning |
/// |---|---|
/// | 0 | success |
/// | 1 | a key without a value, or a member that has failed |
/// | 2 | invalid arguments or settings, and nothing was started |
/// | 3 | no quorum or member answered in time |
pub fn main(name: &'static str, registry: &Registry) -> ExitCode {
    cli::begin(name);
    let matches = parser(registry).name(name).try_get_matches();
    let command = match matches.and_then(|matches| Cli::from_arg_matches(&matches)) {
        Ok(cli) => cli.command,
        Err(error) => return usage_error(&error),
    };
    match command {
        Commands::Member(command) => command.run(registry),
        #[cfg(feature = "built-in")]
        Commands::BuiltIn(command) => run_built_in(command, registry),
    }
}

#[cfg(feature = "built-in")]
fn run_built_in(command: BuiltInCommand, registry: &Registry) -> ExitCode {
    match command {
        BuiltInCommand::Client(arguments) => run_client(arguments, &registry.profiles()),
        BuiltInCommand::Completions { shell } => print_completions(shell, registry),
    }
}

fn parser(registry: &Registry) -> clap::Command {
    MemberCommand::offer(Cli::command(), registry)
}

#[cfg(feature = "built-in")]
fn print_completions(shell: clap_complete::Shell, registry: &Registry) -> ExitCode {
    // The generator panics if a write fails, as it does on a closed pipe, so it writes to memory.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut parser(registry), "quorate", &mut script);
    print(String::from_utf8_lossy(&script).trim_end())
}

/// Prints help and version as requested, and any other error on one line.
fn usage_error(error: &clap::Error) -> ExitCode {
    if matches!(
        error.kind(),
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion
    ) {
        let _ = error.print();
        return ExitCode::SUCCESS;
    }
    if error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand {
        let _ = error.print();
        return ExitCode::from(INVALID);
    }
    let text = error.to_string();
    let message = text.lines().take_while(|line| !line.starts_with("Usage:"));
    let words: Vec<&str> = message.flat_map(str::split_whitespace).collect();
    let line = words.join(" ");
    let line = line.strip_prefix("error: ").unwrap_or(&line);
    let line = line.split(" For more information").next().unwrap_or(line);
    fail(INVALID, &format!("{line} (see --help)"))
}
