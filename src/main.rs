//! The `quorate` command.
//!
//! Exit status: 0 success; 1 a key without a value, a member that had to stop, or a failed
//! demonstration; 2 invalid arguments or settings, or an unusable journal, and nothing was started;
//! 3 no quorum or member answered in time.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;
use std::{env, io};

use clap::error::ErrorKind;
use clap::{Args, CommandFactory as _, Parser, Subcommand, ValueEnum};
use clap_complete::Shell;

use quorate_machine::NodeId;
use quorate_protocols::clients::service::Tenant;
use quorate_server::caller::{CallError, Caller, Client, Policy};
use quorate_server::cli::{
    self, ClusterArguments, FAILURE, INVALID, MemberArguments, UNAVAILABLE, fail, fail_with, print,
    print_error, report, seconds,
};
use quorate_server::configuration::{Cluster, ConfigurationError, ServedProtocol};
use quorate_server::demo::{Demonstration, demo};
use quorate_server::log::LogOptions;
use quorate_server::maelstrom::{self, MaelstromError};
use quorate_server::operations::export::{Needed, export, import};
use quorate_server::operations::init;
use quorate_server::operations::operator::{Operator, OperatorError};
use quorate_server::operations::replace::replace;
use quorate_server::operations::salvage::salvage;
use quorate_server::redis::remote::display;
use quorate_server::redis::resp::Value;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const CLIENT_EXAMPLE: &str = "\
Example, with the settings of any member (or the same flags):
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
#[command(version, disable_help_subcommand = true)]
struct Cli {
    #[command(subcommand)]
    command: Commands,
}

#[derive(Debug, Subcommand)]
enum Commands {
    #[command(flatten)]
    Member(cli::Command),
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
    #[command(
        after_help = "Example, for raft and pbft:\n  quorate serve --config n1.toml --bootstrap\n  \
            quorate replace 1 --config n1.toml\nFor the other stores, on the member's host:\n  \
            quorate replace 1 --config n1.toml\n  quorate serve --config n1.toml"
    )]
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
        /// Export from the members that answer, however few; for cap-ap, gossip and causal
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
    /// Starts the members, kills and partitions them, and checks the protocol's guarantees.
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
struct ClientArguments {
    #[command(flatten)]
    cluster: ClusterArguments,
    /// Time after which to give up, in seconds
    #[arg(global = true, long, value_name = "SECONDS", default_value = "5", value_parser = seconds)]
    timeout: Duration,
    #[command(subcommand)]
    operation: Operation,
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
        procedure: impl FnOnce(&mut Operator<'_>) -> Result<String, OperatorError>,
    ) -> ExitCode {
        let cluster = self.cluster.settings().and_then(|settings| {
            let cluster = settings.cluster()?;
            cluster
                .for_operators()
                .password()?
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

#[derive(Debug, Subcommand)]
enum Operation {
    /// Print the value of a key
    #[command(after_help = "Example:\n  quorate client get colour --config n0.toml")]
    Get {
        /// The key to read; the command fails if the key has no value
        key: String,
        /// If the current value is not available, print an older one and say so; for database and
        /// cache
        #[arg(long)]
        allow_stale: bool,
    },
    /// Write a key
    #[command(after_help = "Example:\n  quorate client put colour green --config n0.toml")]
    Put {
        /// The key to create or overwrite
        key: String,
        /// The text to store under the key
        #[arg(allow_negative_numbers = true)]
        value: String,
    },
    /// Delete a key; the protocol register does not support this
    #[command(after_help = "Example:\n  quorate client delete colour --config n0.toml")]
    Delete {
        /// The key whose value is removed
        key: String,
    },
    /// Write a key if it has the expected value; the protocol register does not support this
    #[command(after_help = "Example:\n  quorate client cas colour green blue --config n0.toml")]
    Cas {
        /// The key whose value is compared and, if it matches, replaced
        key: String,
        /// The expected value
        #[arg(allow_negative_numbers = true)]
        old: String,
        /// The new value
        #[arg(allow_negative_numbers = true)]
        new: String,
    },
    /// Add to the number in a key, and print the sum; with raft, pbft, store, cap-cp and database
    #[command(after_help = "Example:\n  quorate client incr visits --config n0.toml")]
    Incr {
        /// The key that holds the number; a key without a value counts as 0
        key: String,
        /// The number to add
        #[arg(default_value_t = 1, allow_negative_numbers = true)]
        by: i64,
    },
    /// Add, promote or remove a member while the cluster runs; with raft and database
    #[command(after_help = "Example:\n  quorate client members add 3 --config n0.toml")]
    Members {
        /// The kind of change
        change: Change,
        /// The node's id
        id: u64,
    },
    /// Transfer leadership to another member; with raft
    #[command(after_help = "Example:\n  quorate client transfer 1 --config n0.toml")]
    Transfer {
        /// The member's id
        id: u64,
    },
}

/// A change of the membership.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum Change {
    /// Add a node without a vote, and send it all data
    Add,
    /// Give an added node a vote
    Promote,
    /// Remove a member
    Remove,
}

impl Change {
    fn word(self) -> &'static str {
        match self {
            Self::Add => "ADD",
            Self::Promote => "PROMOTE",
            Self::Remove => "REMOVE",
        }
    }
}

fn main() -> ExitCode {
    // The allocator asks for transparent huge pages, with which large values take up to two fifths
    // more memory. If the kernel refuses this call, the member works all the same.
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::disable_transparent_huge_pages(true);
    cli::begin("quorate");
    let command = match Cli::try_parse() {
        Ok(cli) => cli.command,
        Err(error) => return usage_error(&error),
    };
    match command {
        Commands::Member(command) => command.run(),
        Commands::Client(arguments) => run_client(arguments),
        Commands::Maelstrom { options, log } => run_maelstrom(options, log),
        Commands::Extend { directory, host } => report(init::extend(&directory, host.as_deref())),
        Commands::Join { id, operator } => operator.run(|it| it.join(NodeId(id))),
        Commands::Replace { id, gone, operator } => match operator.cluster.clone().settings() {
            Ok(own) => operator
                .run(|it| replace(it, NodeId(id), &own, gone.into_iter().map(NodeId).collect())),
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
            operator.run(|it| export(it, &file, needed))
        }
        Commands::Salvage { file, member } => match member.settings() {
            Ok(settings) => report(salvage(&settings, &file)),
            Err(error) => fail_with(INVALID, &error),
        },
        Commands::Import { file, operator } => operator.run(|it| import(it, &file)),
        Commands::Completions { shell } => print_completions(shell),
        Commands::Demo { show } => match env::current_exe() {
            Err(error) => fail_with(INVALID, &error),
            Ok(executable) => match demo(show, &executable) {
                Ok(()) => ExitCode::SUCCESS,
                Err(error) => fail_with(FAILURE, &error),
            },
        },
    }
}

fn print_completions(shell: Shell) -> ExitCode {
    // The generator panics if a write fails, as it does on a closed pipe, so it writes to memory.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "quorate", &mut script);
    print(String::from_utf8_lossy(&script).trim_end())
}

fn run_maelstrom(options: maelstrom::Options, log: LogOptions) -> ExitCode {
    log.install();
    match maelstrom::run(options, io::stdin(), io::stdout().lock()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error @ MaelstromError::System(_)) => cli::fail_in_log(log, INVALID, &error),
        Err(error @ (MaelstromError::Output(_) | MaelstromError::Stopped(_))) => {
            cli::fail_in_log(log, FAILURE, &error)
        }
    }
}

fn run_client(arguments: ClientArguments) -> ExitCode {
    let timeout = arguments.timeout;
    let cluster = match (arguments.cluster.settings()).and_then(|settings| settings.cluster()) {
        Ok(cluster) => cluster,
        Err(error) => return fail_with(INVALID, &error),
    };
    let is_of_operator = matches!(
        arguments.operation,
        Operation::Members { .. } | Operation::Transfer { .. }
    );
    let cluster = if is_of_operator && cluster.operator_password.is_some() {
        cluster.for_operators()
    } else {
        cluster
    };
    call_members(&cluster, &arguments.operation, timeout)
}

/// Sends the operation to the cluster over TCP, and prints the reply. The command is retried only
/// if it cannot take effect twice.
fn call_members(cluster: &Cluster, operation: &Operation, timeout: Duration) -> ExitCode {
    let number = match operation {
        Operation::Members { id, .. } | Operation::Transfer { id } => id.to_string(),
        Operation::Incr { by, .. } => by.to_string(),
        Operation::Get { .. }
        | Operation::Put { .. }
        | Operation::Delete { .. }
        | Operation::Cas { .. } => String::new(),
    };
    let words: Vec<&str> = match operation {
        Operation::Get { key, .. } => vec!["GET", key],
        Operation::Put { key, value } => vec!["SET", key, value],
        Operation::Delete { key } => vec!["DEL", key],
        Operation::Cas { key, old, new } => vec!["CAS", key, old, new],
        Operation::Incr { key, .. } => vec!["INCRBY", key, &number],
        Operation::Members { change, .. } => vec!["MEMBERS", change.word(), &number],
        Operation::Transfer { .. } => vec!["TRANSFER", &number],
    };
    if cluster.clients.is_empty() {
        return fail(
            INVALID,
            "no member has an address for clients: add one to each, such as --member \
             0=10.0.0.1:7000,10.0.0.1:6379",
        );
    }
    let caller = match Caller::start(cluster, Policy::of(cluster.protocol, timeout)) {
        Ok(caller) => caller,
        Err(error) => return fail_with(UNAVAILABLE, &error),
    };
    let mut client = match caller.client(Tenant(0)) {
        Ok(client) => client,
        Err(error) => return fail_with(UNAVAILABLE, &error),
    };
    let result = match operation {
        Operation::Get {
            key,
            allow_stale: true,
        } => match read_stale(cluster.protocol, &mut client, key, timeout) {
            Some(result) => result,
            None => return no_stale_reads(cluster.protocol),
        },
        Operation::Get { .. }
        | Operation::Put { .. }
        | Operation::Delete { .. }
        | Operation::Cas { .. }
        | Operation::Incr { .. }
        | Operation::Members { .. }
        | Operation::Transfer { .. } => client.call(&words, timeout),
    };
    match result {
        Ok(value) => print_reply(operation, &value),
        Err(error) => match error {
            CallError::Server(_) | CallError::Unsupported(_) => fail(INVALID, &error.to_string()),
            CallError::Unknown
            | CallError::Forgotten
            | CallError::Shed
            | CallError::BreakerOpen
            | CallError::NoRetryBudget
            | CallError::NotDone(_)
            | CallError::Stopped => fail_with(UNAVAILABLE, &error),
        },
    }
}

fn no_stale_reads(protocol: ServedProtocol) -> ExitCode {
    let name = protocol.name();
    fail(
        INVALID,
        &format!(
            "{name} has no stale reads: leave out --allow-stale, which only database and cache \
             support"
        ),
    )
}

/// Reads the current value, or an older value if the current one is not available. Returns `None`
/// if the protocol has no stale reads.
fn read_stale(
    protocol: ServedProtocol,
    client: &mut Client<'_>,
    key: &str,
    timeout: Duration,
) -> Option<Result<Value, CallError>> {
    match protocol {
        // The cache itself falls back to an older value, and returns its age.
        ServedProtocol::Cache => Some(client.call(&["GET", &format!("{key}@STALE")], timeout)),
        ServedProtocol::Database => {
            let current = client.call(&["GET", key], timeout / 2);
            if matches!(current, Ok(_) | Err(CallError::Server(_))) {
                return Some(current);
            }
            let one = client.call(&["GET", &format!("{key}@ONE")], timeout / 2);
            if one.is_ok() {
                print_error(
                    "no quorum answered: this value is from one replica, and may be older than an \
                     acknowledged write",
                );
            }
            Some(one)
        }
        ServedProtocol::Register
        | ServedProtocol::Raft
        | ServedProtocol::Pbft
        | ServedProtocol::Store
        | ServedProtocol::CapCp
        | ServedProtocol::CapAp
        | ServedProtocol::Gossip
        | ServedProtocol::Causal
        | ServedProtocol::Log
        | ServedProtocol::Registered(_)
        | ServedProtocol::Membership => None,
    }
}

fn print_reply(operation: &Operation, value: &Value) -> ExitCode {
    match (operation, value) {
        (Operation::Get { key, .. }, Value::Nil) => no_value(key),
        (Operation::Get { key, .. }, Value::Array(parts)) => match parts.as_slice() {
            // A value, and its maximum age.
            [value, Value::Number(age_ms)] => {
                if *age_ms > 0 {
                    print_error(&format!("this value was current less than {age_ms} ms ago"));
                }
                if *value == Value::Nil {
                    no_value(key)
                } else {
                    print(&display(value))
                }
            }
            _ => print(&display(&Value::Array(parts.clone()))),
        },
        (Operation::Get { .. } | Operation::Incr { .. }, value) => print(&display(value)),
        (Operation::Cas { key, .. }, Value::Number(0)) => {
            fail(FAILURE, &format!("the key {key:?} has another value"))
        }
        (
            Operation::Put { .. }
            | Operation::Delete { .. }
            | Operation::Cas { .. }
            | Operation::Members { .. }
            | Operation::Transfer { .. },
            _,
        ) => ExitCode::SUCCESS,
    }
}

fn no_value(key: &str) -> ExitCode {
    fail(FAILURE, &format!("the key {key:?} has no value"))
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
