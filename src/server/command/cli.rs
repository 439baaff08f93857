//! The subcommands of a server's command line, such as `serve`, `init` and `status`.
//!
//! They work with any protocol, so both the `quorate` program and a program with a protocol of its
//! own offer them.

use std::collections::BTreeMap;
use std::error::Error;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use clap::builder::ValueParser;
use clap::{Arg, ArgMatches, Args, FromArgMatches, Subcommand};
use quorate_machine::NodeId;
use quorate_protocols::clients::service::Tenant;

use super::log::{Log, LogOptions, unless_blocked};
use super::registry::Registry;
use super::serve::{Cause, Control, FaultInjection, Ready, ServeError, ServeOptions};
use super::signals::{reload_on_hangup, stop_member_on_signals, stop_on_end_of_input};
use super::waiting::serve_patiently;
use crate::ParseError;
use crate::caller::{CallError, Caller, Policy, ServerErrorKind};
use crate::member::{Readiness, Status, Value};
use crate::operations::backup::Direction;
use crate::operations::bootstrap::Occasion;
use crate::operations::export::{Needed, export, import};
use crate::operations::init::{self, Plan, init};
use crate::operations::operator::{Operator, OperatorError};
use crate::ports::redis::remote::{Remote, display};
use crate::settings::advice::ForOperators;
use crate::settings::credentials::Credentials;
use crate::settings::keys::create_key;
use crate::settings::profile::{Profile, Writes};
use crate::settings::tls::TlsFiles;
use crate::settings::{Cluster, ConfigurationError, Settings};

/// Exit status: a member had to stop, or a command did not succeed.
pub(super) const FAILURE: u8 = 1;
/// Exit status: the arguments or settings are not valid, and nothing was started.
pub const INVALID: u8 = 2;
/// Exit status: no quorum or member answered in time.
pub(super) const UNAVAILABLE: u8 = 3;

const SERVE_EXAMPLE: &str = "\
Example: three members on this machine:
  quorate init try --protocol raft
  quorate serve --config try/n0.toml      # likewise n1 and n2

The command line is the same at every start. A member without a journal waits until \
`quorate bootstrap` permits its first start; `init` does that for members on this machine.";

const INIT_EXAMPLE: &str = "\
Examples:
  quorate init try --protocol raft                    # three members on this machine
  quorate init prod --protocol raft --host 10.0.0.1 --host 10.0.0.2 --host 10.0.0.3

The second also creates a password for clients. Copy the passwords to all hosts, and each \
key to its host only.";

const STATUS_EXAMPLE: &str = "Example:\n  quorate status --config n0.toml";

const BACKUP_EXAMPLE: &str = "Example:\n  quorate backup --config n0.toml backup/n0";

const RESTORE_EXAMPLE: &str = "Example:\n  quorate restore --config n0.toml backup/n0";

const KEYGEN_EXAMPLE: &str = "Example:\n  quorate keygen n0.key";

const TIMEOUTS_EXAMPLE: &str = "\
Examples:
  quorate timeouts --protocol raft       # the defaults
  quorate timeouts --config n0.toml      # the values of these settings";

static PROGRAM: OnceLock<&str> = OnceLock::new();

/// Prepares the process for running a subcommand: sets the program name that error messages show,
/// and installs a handler for SIGXFSZ.
pub fn begin(program: &'static str) {
    PROGRAM.get_or_init(|| program);
    // By default, SIGXFSZ ends the process silently. With a handler, a write beyond `ulimit -f`
    // fails with an error that can be reported.
    #[cfg(unix)]
    let _ = signal_hook::flag::register(signal_hook::consts::SIGXFSZ, Arc::default());
}

/// Replaces `quorate` with this program's name in the command lines that `text` suggests.
fn with_program(text: &str) -> String {
    let program = PROGRAM.get().unwrap_or(&"quorate");
    text.replace("  quorate ", &format!("  {program} "))
        .replace("`quorate ", &format!("`{program} "))
}

/// The subcommands that run and inspect members, such as `serve`, `init` and `status`. A program
/// with a protocol of its own flattens them into its command line.
#[derive(Debug)]
pub struct MemberCommand(Command);

impl MemberCommand {
    /// Tells a parser that has these subcommands which protocols the program serves. Its help then
    /// shows the default, and it refuses any other name.
    pub fn offer(parser: clap::Command, registry: &Registry) -> clap::Command {
        let protocols = registry.profiles();
        let offer = |argument: Arg| match protocols.first() {
            Some(first) if argument.get_id() == "protocol" => argument
                .value_parser(protocol_parser(&protocols))
                .default_value(first.name),
            Some(_) | None => argument,
        };
        parser.mut_subcommands(|command| match command.get_name() {
            "init" => command.mut_args(offer),
            _ => command,
        })
    }

    /// Runs the command, and returns its exit status.
    pub fn run(self, registry: &Registry) -> ExitCode {
        self.0.run(registry)
    }
}

// The subcommands and their arguments stay private behind these two implementations.
impl FromArgMatches for MemberCommand {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Command::from_arg_matches(matches).map(Self)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0.update_from_arg_matches(matches)
    }
}

impl Subcommand for MemberCommand {
    fn augment_subcommands(parser: clap::Command) -> clap::Command {
        Command::augment_subcommands(parser)
    }

    fn augment_subcommands_for_update(parser: clap::Command) -> clap::Command {
        Command::augment_subcommands_for_update(parser)
    }

    fn has_subcommand(name: &str) -> bool {
        Command::has_subcommand(name)
    }
}

/// The parser of an argument whose value must be the name of one of `protocols`.
pub fn protocol_parser(protocols: &[Profile]) -> ValueParser {
    let protocols = protocols.to_vec();
    ValueParser::new(move |name: &str| {
        Profile::select(&protocols, Some(name)).map(|protocol| protocol.name.to_owned())
    })
}

/// Runs and inspects members
#[derive(Debug, Subcommand)]
enum Command {
    /// Run one member of a cluster
    #[command(after_help = SERVE_EXAMPLE)]
    Serve(Box<Serve>),
    /// Create a new cluster: the settings and the key of each member
    #[command(after_help = INIT_EXAMPLE)]
    Init {
        /// A new directory for the files
        directory: PathBuf,
        /// The protocol that all members run, such as raft, pbft or register
        #[arg(long, value_name = "NAME")]
        protocol: Option<String>,
        /// Number of members, all on this machine [default: 3, or the protocol's minimum]
        #[arg(long, value_name = "COUNT", conflicts_with = "hosts")]
        members: Option<usize>,
        /// Name or IP address of a member's host; repeat for each member
        #[arg(long = "host", value_name = "HOST")]
        hosts: Vec<String>,
        #[command(flatten)]
        database: DatabaseArguments,
    },
    /// Permit the first start of a member; run this once, on its host and as its user
    ///
    /// Never put this command into a unit or a script that runs at each start: a lost disk would
    /// then pass for a first start.
    #[command(after_help = "Example:\n  quorate bootstrap --config n0.toml")]
    Bootstrap {
        #[command(flatten)]
        member: MemberArguments,
        /// The member has lost its disk, and `replace` will follow; refused unless its protocol
        /// takes it back with an empty disk
        #[arg(long)]
        replacing: bool,
    },
    /// Give a member a new key, and optionally a new host, in the settings that `init` created
    #[command(after_help = "Example:\n  quorate rekey prod 1 --host 10.0.0.9")]
    Rekey {
        /// The directory that `init` created; comments in its settings files are lost
        directory: PathBuf,
        /// The member's id
        id: u64,
        /// Name or IP address of the member's new host
        #[arg(long)]
        host: Option<String>,
    },
    /// Show the status of each member
    #[command(after_help = STATUS_EXAMPLE)]
    Status(StatusArguments),
    /// List the timeouts of a protocol, with their values and purposes
    #[command(after_help = TIMEOUTS_EXAMPLE)]
    Timeouts(ClusterArguments),
    /// Copy the journal of a stopped member
    ///
    /// A backup of the cluster needs copies of all members, made while all are stopped.
    #[command(after_help = BACKUP_EXAMPLE)]
    Backup {
        #[command(flatten)]
        member: MemberArguments,
        /// A new directory for the copy
        directory: PathBuf,
    },
    /// Restore the journal of a member that has none
    ///
    /// Restore all members or none: a single member with an old journal breaks promises that it
    /// made to the others.
    #[command(after_help = RESTORE_EXAMPLE)]
    Restore {
        #[command(flatten)]
        member: MemberArguments,
        /// A directory made by `backup`
        directory: PathBuf,
    },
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
            quorate replace 1 --config n1.toml\n  quorate serve --config n1.toml\n\
            For all other protocols, see \"A lost disk\" in quorate's book.")]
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
    /// Make a call, and print what the protocol answers
    ///
    /// For the protocols without Redis commands, and for your own.
    #[command(after_help = "Example:\n  quorate call Get colour --config n0.toml")]
    Call(Call),
    /// Create a member's secret key, and print its public key
    #[command(after_help = KEYGEN_EXAMPLE)]
    Keygen {
        /// A new file for the secret key
        file: PathBuf,
    },
}

impl Command {
    fn run(self, registry: &Registry) -> ExitCode {
        let protocols = &registry.profiles();
        match self {
            Self::Serve(arguments) => run_serve(*arguments, registry),
            Self::Status(arguments) => run_status(arguments, protocols),
            Self::Timeouts(cluster) => {
                report(cluster.settings().and_then(|it| registry.list_timeouts(it)))
            }
            Self::Init {
                directory,
                protocol,
                members,
                hosts,
                database,
            } => match Profile::select(protocols, protocol.as_deref()) {
                Ok(protocol) => run_init(
                    registry,
                    &directory,
                    &Plan {
                        protocol,
                        members,
                        hosts,
                        writes: database.writes,
                        replication_factor: database.replication_factor,
                        racks: database.racks(),
                    },
                ),
                Err(error) => fail_with(INVALID, &error),
            },
            Self::Bootstrap { member, replacing } => run_bootstrap(member, replacing, registry),
            Self::Rekey {
                directory,
                id,
                host,
            } => report(init::rekey(&directory, id, host.as_deref(), protocols)),
            Self::Backup { member, directory } => {
                run_copy(member, Direction::Backup(&directory), registry)
            }
            Self::Restore { member, directory } => {
                run_copy(member, Direction::Restore(&directory), registry)
            }
            Self::Extend { directory, host } => {
                report(init::extend(&directory, host.as_deref(), protocols))
            }
            Self::Join { id, operator } => operator.run(protocols, |it| it.join(NodeId(id))),
            Self::Replace { id, gone, operator } => match operator.cluster.clone().settings() {
                Ok(own) => operator.run(protocols, |it| {
                    registry.replace(it, NodeId(id), &own, gone.into_iter().map(NodeId).collect())
                }),
                Err(error) => fail_with(INVALID, &error),
            },
            Self::Export {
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
            Self::Salvage { file, member } => match member.settings() {
                Ok(settings) => report(registry.salvage(&settings, &file)),
                Err(error) => fail_with(INVALID, &error),
            },
            Self::Import { file, operator } => operator.run(protocols, |it| import(it, &file)),
            Self::Call(call) => call.run(protocols),
            Self::Keygen { file } => report(create_key(&file).map(|it| it.to_string())),
        }
    }
}

// A doc comment here would become the help text of the commands that flatten these arguments.
#[derive(Clone, Debug, Args)]
struct DatabaseArguments {
    /// For database: the way in which all keys are written [default: last-write-wins]
    #[arg(global = true, long, value_name = "WAY")]
    writes: Option<Writes>,
    /// For database: the number of replicas of each key [default: 3, or all members if fewer]
    #[arg(global = true, long, value_name = "COUNT")]
    replication_factor: Option<u32>,
    /// For database: a rack and its members, such as east=0,1,2; repeat for each rack [default:
    /// one rack]
    #[arg(global = true, long = "rack", value_name = "NAME=IDS", value_parser = rack)]
    racks: Vec<(String, Vec<u64>)>,
}

impl DatabaseArguments {
    /// The racks, if any are given. Flags that name the same rack add up.
    fn racks(&self) -> Option<BTreeMap<String, Vec<u64>>> {
        let mut racks: BTreeMap<String, Vec<u64>> = BTreeMap::new();
        for (name, ids) in &self.racks {
            racks.entry(name.clone()).or_default().extend(ids);
        }
        (!racks.is_empty()).then_some(racks)
    }
}

// A doc comment here would become the help text of the commands that flatten these arguments.
#[derive(Clone, Debug, Args)]
#[expect(clippy::struct_field_names, reason = "the fields name the flags")]
struct TlsArguments {
    /// Use TLS at the clients' ports, and trust the authorities in this PEM file
    #[arg(global = true, long, value_name = "FILE")]
    tls_ca: Option<PathBuf>,
    /// Certificate that this command shows to members which demand one
    #[arg(global = true, long, value_name = "FILE")]
    tls_client_certificate: Option<PathBuf>,
    /// Private key of --tls-client-certificate
    #[arg(global = true, long, value_name = "FILE")]
    tls_client_key: Option<PathBuf>,
}

impl TlsArguments {
    fn files(self) -> Option<TlsFiles> {
        let files = TlsFiles {
            ca: self.tls_ca,
            client_certificate: self.tls_client_certificate,
            client_key: self.tls_client_key,
            ..TlsFiles::default()
        };
        (files != TlsFiles::default()).then_some(files)
    }
}

// A doc comment here would become the help text of `serve`.
#[derive(Debug, Args)]
struct ClientPortArguments {
    /// The member's certificate for TLS at the clients' port, in PEM format
    #[arg(long, value_name = "FILE")]
    tls_certificate: Option<PathBuf>,
    /// Private key of --tls-certificate
    #[arg(long, value_name = "FILE")]
    tls_key: Option<PathBuf>,
    /// Admit only clients with a certificate from the authorities in this file
    #[arg(long, value_name = "FILE")]
    tls_client_ca: Option<PathBuf>,
    /// Number of clients that the member serves at once [default: 10000, or as many as fit]
    #[arg(long, value_name = "COUNT")]
    connections_max: Option<usize>,
    /// Limit on the requests and replies held for all clients together [default: 1073741824]
    #[arg(long, value_name = "BYTES")]
    buffer_bytes: Option<usize>,
}

impl ClientPortArguments {
    fn settings(self) -> Settings {
        let files = TlsFiles {
            certificate: self.tls_certificate,
            key: self.tls_key,
            client_ca: self.tls_client_ca,
            ..TlsFiles::default()
        };
        Settings {
            tls: (files != TlsFiles::default()).then_some(files),
            connections_max: self.connections_max,
            buffer_bytes: self.buffer_bytes,
            ..Settings::default()
        }
    }
}

/// Settings of the cluster. Flags override the file.
#[derive(Clone, Debug, Args)]
pub(super) struct ClusterArguments {
    /// Read settings from this TOML file
    #[arg(global = true, long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The protocol [default: register]
    #[arg(global = true, long, value_name = "NAME")]
    protocol: Option<String>,
    #[command(flatten)]
    database: DatabaseArguments,
    /// File with the password for operators, who alone may change the members
    #[arg(global = true, long, value_name = "FILE")]
    operator_password: Option<PathBuf>,
    #[command(flatten)]
    tls: TlsArguments,
    /// Run without keys: anyone who can reach the network can act as any member
    #[arg(global = true, long)]
    insecure: bool,
    /// Stored bytes beyond which raft and pbft refuse writes; the leader's setting applies
    /// [default: 2147483648]
    #[arg(global = true, long, value_name = "BYTES")]
    quota_bytes: Option<u64>,
    /// Let raft's leader answer reads under a lease, assuming that no clock falls behind by more
    /// than this during `election_ms` [default: each read contacts a majority]
    #[arg(global = true, long, value_name = "MILLISECONDS")]
    lease_drift_ms: Option<u32>,
}

impl ClusterArguments {
    /// The validated settings of the cluster.
    pub(super) fn cluster(self, protocols: &[Profile]) -> Result<Cluster, ConfigurationError> {
        self.settings()?.cluster(protocols)
    }

    /// The settings of the file, overridden by flags.
    ///
    /// # Errors
    ///
    /// If the file cannot be read.
    pub(super) fn settings(self) -> Result<Settings, ConfigurationError> {
        let flags = Settings {
            protocol: self.protocol,
            writes: self.database.writes,
            replication_factor: self.database.replication_factor,
            racks: self.database.racks(),
            operator_password: self.operator_password,
            tls: self.tls.files(),
            insecure: self.insecure.then_some(true),
            quota_bytes: self.quota_bytes,
            lease_drift_ms: self.lease_drift_ms,
            ..Settings::default()
        };
        match self.config {
            None => Ok(flags),
            Some(path) => Ok(flags.or(Settings::read(&path)?)),
        }
    }
}

/// The settings of one member.
#[derive(Clone, Debug, Args)]
pub(super) struct MemberArguments {
    #[command(flatten)]
    cluster: ClusterArguments,
    /// Directory of the member's journal
    #[arg(long, value_name = "DIRECTORY")]
    data: Option<PathBuf>,
}

impl MemberArguments {
    /// The settings of the file, overridden by flags.
    ///
    /// # Errors
    ///
    /// If the file cannot be read.
    pub(super) fn settings(self) -> Result<Settings, ConfigurationError> {
        let of_flags = Settings {
            data: self.data,
            ..Settings::default()
        };
        Ok(of_flags.or(self.cluster.settings()?))
    }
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

/// The arguments of `serve`.
#[derive(Debug, Args)]
struct Serve {
    #[command(flatten)]
    member: MemberArguments,
    /// Address to listen on [default: the member's address]
    #[arg(long, value_name = "ADDRESS")]
    listen: Option<String>,
    /// Address to listen on for Redis clients [default: the member's address for clients]
    #[arg(long, value_name = "ADDRESS")]
    listen_clients: Option<String>,
    /// Address for /metrics, /healthz and /readyz over HTTP
    #[arg(long, value_name = "ADDRESS")]
    admin: Option<String>,
    #[command(flatten)]
    client_port: ClientPortArguments,
    /// A timeout of the protocol, such as `election_ms=600`; repeat for each. The command
    /// `timeouts` lists them
    #[arg(long = "timeout", value_name = "NAME=MS", value_parser = named_timeout)]
    timeouts: Vec<(String, u32)>,
    /// Check the settings and keys, and start nothing
    #[arg(long)]
    check_config: bool,
    /// Let clients inject faults, for tests
    #[arg(long)]
    chaos: bool,
    /// Record all inputs and outputs in this new file, for `replay` and `check-history`
    #[arg(long, value_name = "FILE")]
    record: Option<PathBuf>,
    #[command(flatten)]
    log: LogOptions,
    /// Stop when standard input ends, for example with the parent process
    #[arg(long)]
    until_input_ends: bool,
}

/// The cluster whose members `status` asks, and how long it waits for each.
#[derive(Debug, Args)]
struct StatusArguments {
    #[command(flatten)]
    cluster: ClusterArguments,
    /// Time to wait for each member, in seconds
    #[arg(long, value_name = "SECONDS", default_value = "1", value_parser = seconds)]
    timeout: Duration,
}

#[derive(Debug, Args)]
struct Call {
    /// The name of a call and its fields, or JSON
    #[arg(value_name = "CALL", allow_negative_numbers = true)]
    words: Vec<String>,
    /// Call this member only
    #[arg(long, value_name = "ID")]
    at: Option<u64>,
    /// Time after which to give up, in seconds
    #[arg(long, value_name = "SECONDS", default_value = "6", value_parser = seconds)]
    timeout: Duration,
    #[command(flatten)]
    cluster: ClusterArguments,
}

impl Call {
    fn run(self, protocols: &[Profile]) -> ExitCode {
        let mut cluster = match self.cluster.cluster(protocols) {
            Ok(cluster) => cluster,
            Err(error) => return fail_with(INVALID, &error),
        };
        if let Some(at) = self.at {
            cluster.clients.retain(|node, _| node.0 == at);
            if cluster.clients.is_empty() {
                let why = "no such member has an address for clients: correct --at or `members`";
                return fail(INVALID, why);
            }
        }
        match send(&cluster, &["CALL", &self.words.join(" ")], self.timeout) {
            Ok(reply) => print(&display(&reply)),
            Err(status) => status,
        }
    }
}

/// Sends the command of `call` or `client`, with the retries of a [`Caller`]. If that fails, this
/// prints why, and returns the exit status.
pub(super) fn send(
    cluster: &Cluster,
    words: &[&str],
    timeout: Duration,
) -> Result<Value, ExitCode> {
    if cluster.clients.is_empty() {
        let why = "no member has an address for clients: set `clients` for each of `members`";
        return Err(fail(INVALID, why));
    }
    let unavailable = |error| fail_with(UNAVAILABLE, &error);
    let policy = Policy::of(cluster.protocol, timeout);
    let caller = Caller::start(cluster, policy).map_err(unavailable)?;
    let mut client = caller.client(Tenant(0)).map_err(unavailable)?;
    client.call(words, timeout).map_err(|error| {
        let is_final =
            matches!(&error, CallError::Server(it) if it.kind != ServerErrorKind::UnknownOutcome);
        fail_with(if is_final { INVALID } else { UNAVAILABLE }, &error)
    })
}

fn run_copy(member: MemberArguments, direction: Direction<'_>, registry: &Registry) -> ExitCode {
    let settings = match member.settings() {
        Ok(settings) => settings,
        Err(error) => return fail_with(INVALID, &error),
    };
    report(registry.copy(&settings, direction))
}

fn run_bootstrap(member: MemberArguments, is_replacing: bool, registry: &Registry) -> ExitCode {
    let occasion = if is_replacing {
        Occasion::Replacing
    } else {
        Occasion::New
    };
    match member.settings() {
        Ok(settings) => report(registry.bootstrap(&settings, occasion)),
        Err(error) => fail_with(INVALID, &error),
    }
}

fn run_init(registry: &Registry, directory: &Path, plan: &Plan) -> ExitCode {
    report(init(directory, plan).map(|files| {
        let steps = init::next_steps(plan, &files);
        match files.first().and_then(|file| Settings::read(file).ok()) {
            Some(settings) => with_warning(steps, registry, &settings),
            None => steps,
        }
    }))
}

/// Ends a summary with the protocol's warning about these settings, if it has one.
fn with_warning(summary: String, registry: &Registry, settings: &Settings) -> String {
    match registry.warning(settings) {
        Some(warning) => format!("{summary}\nWarning: {warning}"),
        None => summary,
    }
}

/// Prints the summary of a command, or the reason why it was not valid.
pub(super) fn report(outcome: Result<String, impl Error>) -> ExitCode {
    outcome.map_or_else(
        |error| fail_with(INVALID, &error),
        |summary| print(&with_program(&summary)),
    )
}

fn run_serve(arguments: Serve, registry: &Registry) -> ExitCode {
    let flags = Settings {
        listen: arguments.listen,
        listen_clients: arguments.listen_clients,
        admin: arguments.admin,
        timeouts: (!arguments.timeouts.is_empty())
            .then(|| arguments.timeouts.into_iter().collect()),
        ..arguments.client_port.settings()
    };
    let settings = move || Ok(flags.clone().or(arguments.member.clone().settings()?));
    if arguments.check_config {
        let checked = settings().and_then(|settings| {
            let summary = registry.check(&settings)?;
            Ok(with_warning(summary, registry, &settings))
        });
        return match checked.map_err(ServeError::Configuration) {
            Ok(summary) => print(&summary),
            Err(error) => fail_with(exit_status(&error), &error),
        };
    }
    let log = arguments.log.install();
    let control = Control {
        dropped_lines: log.dropped_lines.clone(),
        ..Control::default()
    };
    if arguments.until_input_ends {
        stop_on_end_of_input(&control.stop);
    }
    let fault_injection = if arguments.chaos {
        FaultInjection::Allowed
    } else {
        FaultInjection::Refused
    };
    let options = ServeOptions {
        fault_injection,
        record: arguments.record,
    };
    match serve_as_process(registry, settings, &options, &control) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => fail_in_log(arguments.log, log, exit_status(&error), explain(&error)),
    }
}

/// The exit status of a member that does not run. A supervisor should restart it unless the status
/// is [`INVALID`].
fn exit_status(error: &ServeError) -> u8 {
    match error.cause() {
        Cause::Setting => INVALID,
        Cause::Passing | Cause::Failure => FAILURE,
    }
}

/// The text of an error, with advice for operators.
fn explain(error: &ServeError) -> String {
    if let ServeError::Journal(error) = error {
        with_program(&ForOperators(error).to_string())
    } else {
        with_program(&error.to_string())
    }
}

/// Runs a member that obeys signals and waits for what it lacks. Prints a line once it serves.
fn serve_as_process(
    registry: &Registry,
    settings: impl Fn() -> Result<Settings, ConfigurationError> + Clone + Send + Sync + 'static,
    options: &ServeOptions,
    control: &Control,
) -> Result<(), ServeError> {
    reload_on_hangup(&control.reload).map_err(ServeError::System)?;
    // The soft limit is usually 1,024, for the sake of programs that use `select`. If it cannot be
    // raised, the member takes fewer clients, and says so.
    let _ = rlimit::increase_nofile_limit(u64::MAX);
    let is_starting = stop_member_on_signals(&control.stop).map_err(ServeError::System)?;
    serve_patiently(&control.stop, explain, || {
        registry.serve(settings.clone(), options, control, |ready: Ready| {
            is_starting.store(false, Ordering::Relaxed);
            // This does not wait for a quorum, whose other members may be started after this one.
            // Without systemd it does nothing.
            #[cfg(unix)]
            let _ = sd_notify::notify(&[sd_notify::NotifyState::Ready]);
            let summary = ready.summary;
            unless_blocked(move || {
                print(&summary);
            });
            Ok(())
        })
    })
}

fn run_status(arguments: StatusArguments, protocols: &[Profile]) -> ExitCode {
    let cluster = match arguments.cluster.cluster(protocols) {
        Ok(cluster) => cluster,
        Err(error) => return fail_with(INVALID, &error),
    };
    // The operators' password is preferred, because operators can connect even when the limit on
    // client connections is reached.
    let operators = Credentials::read(&cluster.for_operators()).ok();
    let operators = operators.filter(|it| it.password.is_some());
    let credentials = match operators.map_or_else(|| Credentials::read(&cluster), Ok) {
        Ok(credentials) => credentials,
        Err(error) => return fail_with(INVALID, &error),
    };
    let mut status = ExitCode::SUCCESS;
    for node in cluster.members.keys() {
        let reply = match cluster.clients.get(node) {
            None => Err("no address for clients is configured".to_owned()),
            Some(_) => Remote::open(&cluster, &credentials, *node, arguments.timeout)
                .and_then(|mut remote| remote.ask(&Status::COMMAND))
                .map_err(|error| error.to_string()),
        };
        let decode = |reply| Status::from_reply(reply).map_err(|error| error.to_string());
        let line = match reply.and_then(decode) {
            Err(why) => {
                status = ExitCode::from(UNAVAILABLE);
                why
            }
            Ok(reply) => format_status(&reply),
        };
        print(&format!("{node}: {line}"));
    }
    status
}

/// Formats a status for a person. The first line says whether the member is ready. The other
/// fields follow on indented lines, which break only between two fields.
fn format_status(status: &Status) -> String {
    const COLUMNS: usize = 80;
    const INDENT: &str = "    ";
    let mut lines = vec![match &status.readiness {
        Readiness::Ready => "ready".into(),
        Readiness::Unknown => "runs; whether its protocol can serve is unknown".into(),
        Readiness::NoQuorum { reason, .. } | Readiness::NotReady { reason } => {
            format!("not ready: {reason}")
        }
    }];
    for line in status.lines() {
        let field = format!("{} {}", line.name, line.figure);
        match &mut lines[..] {
            [_, .., last] if last.len() + ", ".len() + field.len() <= COLUMNS => {
                *last += &format!(", {field}");
            }
            _ => lines.push(format!("{INDENT}{field}")),
        }
    }
    lines.join("\n")
}

/// Prints a line, and ignores errors.
pub(super) fn print(line: &str) -> ExitCode {
    let _ = writeln!(io::stdout(), "{line}");
    ExitCode::SUCCESS
}

fn rack(text: &str) -> Result<(String, Vec<u64>), String> {
    let wrong = || "use NAME=IDS, such as east=0,1,2".to_owned();
    let (name, ids) = text.split_once('=').ok_or_else(wrong)?;
    let ids: Result<_, _> = ids.split(',').map(str::parse).collect();
    Ok((name.to_owned(), ids.map_err(|_| wrong())?))
}

fn named_timeout(text: &str) -> Result<(String, u32), String> {
    let wrong = || "use NAME=MILLISECONDS, such as election_ms=600".to_owned();
    let (name, ms) = text.split_once('=').ok_or_else(wrong)?;
    Ok((name.to_owned(), ms.parse().map_err(|_| wrong())?))
}

/// Parses a number of seconds.
///
/// # Errors
///
/// If the text is not a number, or the number is negative or too large.
pub(super) fn seconds(text: &str) -> Result<Duration, ParseError> {
    let seconds = text.parse().ok();
    seconds
        .and_then(|seconds| Duration::try_from_secs_f64(seconds).ok())
        .ok_or(ParseError::Seconds)
}

/// Like [`fail`], but prints the text of an error.
pub(super) fn fail_with(status: u8, error: &dyn Error) -> ExitCode {
    fail(status, &error.to_string())
}

/// Like [`fail`], but ends the log first. If the log is in JSON, the error is written as a log
/// event, so that every line on standard error is JSON.
fn fail_in_log(options: LogOptions, log: Log, status: u8, what: String) -> ExitCode {
    if options.is_json() {
        tracing::error!(event = "failed", "{what}");
    } else {
        drop(log);
        unless_blocked(move || print_error(&what));
    }
    ExitCode::from(status)
}

/// Prints an error on one line, and returns `status` as the exit code.
pub fn fail(status: u8, what: &str) -> ExitCode {
    print_error(what);
    ExitCode::from(status)
}

/// Prints a line to standard error.
pub(super) fn print_error(what: &str) {
    // One write per line, so that the lines of several processes do not mix.
    let program = PROGRAM.get().unwrap_or(&"quorate");
    let what = with_program(what);
    let _ = io::stderr().write_all(format!("{program}: {what}\n").as_bytes());
}
