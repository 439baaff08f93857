//! The command line of the `quorate` program: the subcommands of every server, and those that only
//! the built-in protocols have.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;
use std::{env, io};

use clap::error::ErrorKind;
use clap::{Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use clap_complete::Shell;
use quorate_machine::NodeId;

use super::cli::{
    self, ClusterArguments, FAILURE, INVALID, MemberArguments, MemberCommand, UNAVAILABLE, fail,
    fail_with, print, report, seconds,
};
use super::client::{ClientArguments, run_client};
use super::demo::{Demonstration, demo};
use super::log::LogOptions;
use super::registry::Registry;
use crate::operations::export::{Needed, export, import};
use crate::operations::init;
use crate::operations::operator::{Operator, OperatorError};
use crate::ports::maelstrom;
use crate::settings::ConfigurationError;
use crate::settings::credentials::Credentials;
use crate::settings::profile::Profile;

const CLIENT_EXAMPLE: &str = "\
Example, with the settings of any member:
  quorate client put colour green --config n0.toml
  quorate client get colour --config n0.toml

The command uses the members' addresses for Redis clients. redis-cli and Redis libraries \
work there too:
redis-cli -p 6379 set colour green.

Exit status: 0 success; 1 no value; 2 invalid command; 3 no answer of a quorum in time.";

const MAELSTROM_EXAMPLE: &str = "\
Example, with Maelstrom (https://github.com/jepsen-io/maelstrom), which starts the nodes:
  path/to/maelstrom test -w lin-kv --bin target/release/quorate --node-count 3 --concurrency 2n \\
      --time-limit 20 --rate 50 --nemesis partition -- maelstrom --workload lin-kv

Messages use standard input and output, the log standard error. With --latency 200, \
add --timer-factor 5.";

const DEMO_EXAMPLE: &str = "Example:\n  quorate demo raft";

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
    /// Add a member of raft to the settings files that `init` created
    #[command(after_help = "Example:\n  quorate extend prod --host 10.0.0.4")]
    Extend {
        /// The directory that `init` created; comments in its settings files are lost
        directory: PathBuf,
        /// Name or IP address of the member's host [default: this machine]
        #[arg(long)]
        host: Option<String>,
    },
    /// Make a running node a voter of raft, after it has received the log
    #[command(after_help = "Example:\n  quorate join 3 --config n0.toml")]
    Join {
        /// The node's id
        id: u64,
        #[command(flatten)]
        operator: OperatorArguments,
    },
    /// Readmit a member that lost its disk; all other members must be running
    #[command(after_help = "Example, for raft and pbft, on the member's host:\n  \
            quorate bootstrap --replacing --config n1.toml\n  quorate serve --config n1.toml\n  \
            quorate replace 1 --config n1.toml\nFor the other stores, also on its host:\n  \
            quorate replace 1 --config n1.toml\n  quorate serve --config n1.toml")]
    Replace {
        /// The member's id
        id: u64,
        /// For database: a node that is not in the hash ring and will never run again; repeat for
        /// each
        #[arg(long, value_name = "ID", value_parser = clap::value_parser!(u64).range(..64))]
        gone: Vec<u64>,
        #[command(flatten)]
        operator: OperatorArguments,
    },
    /// Back up the keys and values of a running cluster
    #[command(after_help = "Example:\n  quorate export monday.jsonl --config n0.toml")]
    Export {
        /// The file to create, which must not exist
        file: PathBuf,
        /// Export from the members that answer, however few; for gossip and causal
        #[arg(long)]
        minority: bool,
        #[command(flatten)]
        operator: OperatorArguments,
    },
    /// Export the data of a stopped member whose cluster has lost its majority
    ///
    /// For raft and pbft. The disk is only read. Import the file into a new cluster.
    #[command(after_help = "Example:\n  quorate salvage rescued.jsonl --config n0.toml")]
    Salvage {
        /// The file to create, which must not exist
        file: PathBuf,
        #[command(flatten)]
        member: MemberArguments,
    },
    /// Load an exported file into a new cluster, of any size and protocol
    #[command(after_help = "Example:\n  quorate import monday.jsonl --config n0.toml")]
    Import {
        /// A file made by `export` or `salvage`
        file: PathBuf,
        #[command(flatten)]
        operator: OperatorArguments,
    },
    /// Send a command to a cluster
    #[command(after_help = CLIENT_EXAMPLE)]
    Client(ClientArguments),
    /// Run one node of a cluster under Jepsen's Maelstrom
    #[command(after_help = MAELSTROM_EXAMPLE)]
    Maelstrom {
        #[command(flatten)]
        options: maelstrom::Options,
        #[command(flatten)]
        log: LogOptions,
    },
    /// Demonstrate a protocol with members on this machine
    ///
    /// Starts the members, injects faults such as partitions, and checks the protocol's guarantees.
    #[command(after_help = DEMO_EXAMPLE)]
    Demo {
        /// The scenario to run
        #[arg(value_name = "NAME", value_enum, default_value_t = Demonstration::Raft)]
        show: Demonstration,
    },
    /// Print a script that completes commands and flags in a shell
    #[command(after_help = "Example:\n  source <(quorate completions bash)")]
    Completions {
        /// The shell that will read the script
        shell: Shell,
    },
}

#[derive(Debug, Args)]
struct OperatorArguments {
    #[command(flatten)]
    cluster: ClusterArguments,
    /// Time after which to give up a step, in seconds
    #[arg(long, value_name = "SECONDS", default_value = "60", value_parser = seconds)]
    timeout: Duration,
}

impl OperatorArguments {
    fn run(
        self,
        protocols: &[Profile],
        procedure: impl FnOnce(&mut Operator<'_>) -> Result<String, OperatorError>,
    ) -> ExitCode {
        let cluster = self.cluster.cluster(protocols).and_then(|cluster| {
            Credentials::read(&cluster.for_operators())?
                .password
                .ok_or(ConfigurationError::Missing {
                    setting: "operator_password",
                    give: "the file of the operators' password",
                })?;
            Ok(cluster)
        });
        match cluster.map(|cluster| procedure(&mut Operator::new(&cluster, self.timeout))) {
            Ok(Err(OperatorError::Unavailable(why))) => fail(UNAVAILABLE, &why),
            Ok(outcome) => report(outcome),
            Err(error) => fail_with(INVALID, &error),
        }
    }
}

/// Parses the arguments of this process as those of the `quorate` program, runs the command, and
/// returns its exit status.
///
/// | status | meaning |
/// |---|---|
/// | 0 | success |
/// | 1 | a key without a value, a member that has failed, or a failed demonstration |
/// | 2 | invalid arguments or settings, and nothing was started |
/// | 3 | no quorum or member answered in time |
pub fn main(registry: &Registry) -> ExitCode {
    cli::begin("quorate");
    let matches = parser(registry).try_get_matches();
    let command = match matches.and_then(|matches| Cli::from_arg_matches(&matches)) {
        Ok(cli) => cli.command,
        Err(error) => return usage_error(&error),
    };
    let protocols = &registry.profiles();
    match command {
        Commands::Member(command) => command.run(registry),
        Commands::Client(arguments) => run_client(arguments, protocols),
        Commands::Maelstrom { options, log } => run_maelstrom(options, log),
        Commands::Extend { directory, host } => {
            report(init::extend(&directory, host.as_deref(), protocols))
        }
        Commands::Join { id, operator } => operator.run(protocols, |it| it.join(NodeId(id))),
        Commands::Replace { id, gone, operator } => match operator.cluster.clone().settings() {
            Ok(own) => operator.run(protocols, |it| {
                registry.replace(it, NodeId(id), &own, gone.into_iter().map(NodeId).collect())
            }),
            Err(error) => fail_with(INVALID, &error),
        },
        Commands::Export {
            file,
            minority,
            operator,
        } => {
            let needed = if minority {
                Needed::AnyMember
            } else {
                Needed::Quorum
            };
            operator.run(protocols, |it| export(it, &file, needed))
        }
        Commands::Salvage { file, member } => match member.settings() {
            Ok(settings) => report(registry.salvage(&settings, &file)),
            Err(error) => fail_with(INVALID, &error),
        },
        Commands::Import { file, operator } => operator.run(protocols, |it| import(it, &file)),
        Commands::Completions { shell } => print_completions(shell, registry),
        Commands::Demo { show } => match env::current_exe() {
            Err(error) => fail_with(INVALID, &error),
            Ok(executable) => match demo(show, &executable, protocols) {
                Ok(()) => ExitCode::SUCCESS,
                Err(error) => fail_with(FAILURE, &error),
            },
        },
    }
}

fn parser(registry: &Registry) -> clap::Command {
    MemberCommand::offer(Cli::command(), registry)
}

fn print_completions(shell: Shell, registry: &Registry) -> ExitCode {
    // The generator panics if a write fails, as it does on a closed pipe, so it writes to memory.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut parser(registry), "quorate", &mut script);
    print(String::from_utf8_lossy(&script).trim_end())
}

fn run_maelstrom(options: maelstrom::Options, log: LogOptions) -> ExitCode {
    let installed = log.install();
    match maelstrom::run(options, io::stdin(), io::stdout().lock()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => cli::fail_in_log(log, installed, FAILURE, error.to_string()),
    }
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
