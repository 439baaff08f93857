//! The command line: `init`, `serve`, `call`, `status`, `member` and `completions`.

mod call;
mod init;
mod member;
mod serve;
mod status;

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use clap::builder::PossibleValuesParser;
use clap::{ArgMatches, Args, FromArgMatches as _, Subcommand};
use quorate_roster::Roster;
use quorate_text::output::{OutputError, notify, try_print};

use crate::client::Client;
use crate::config::{Config, Peer};
use crate::failure::Failure;
use crate::roster_file;
use crate::service::{Service, Startable};

/// The time after which a node that does not greet a command counts as unreachable.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause before a command tries all nodes again.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

#[derive(Subcommand)]
enum Command {
    /// Creates a cluster: a config file, a key and an empty journal for each node
    Init(init::Init),
    /// Runs one node, until SIGTERM, SIGINT or SIGHUP
    Serve(serve::Serve),
    /// Makes a client request, and prints the reply as JSON
    #[command(after_help = call::HELP)]
    Call(call::Call),
    /// Shows the state of every node
    #[command(after_help = status::HELP)]
    Status(status::ShowStatus),
    /// Adds or removes a member of a Raft cluster
    #[command(subcommand, after_help = member::HELP)]
    Member(member::Member),
    /// Prints the completions for a shell
    Completions {
        /// The shell
        shell: clap_complete::Shell,
    },
}

/// The whole `main` function of the program `name`, which serves these protocols. The first is the
/// default of `init`.
pub fn main(name: &'static str, services: &[Service]) -> ExitCode {
    let parser = add_commands(clap::Command::new(name), services)
        .about("Runs a cluster of a distributed protocol")
        .long_about(None)
        .version(env!("CARGO_PKG_VERSION"))
        .subcommand_required(true)
        .arg_required_else_help(true);
    let matches = parser.clone().get_matches();
    run(parser, &matches, services).expect("the parser has no other commands")
}

/// Adds the server's commands to a program that has others too.
pub fn add_commands(parser: clap::Command, services: &[Service]) -> clap::Command {
    // The parser takes only static texts, and is built once.
    let names: Vec<&'static str> = services
        .iter()
        .map(|service| &*service.name().to_owned().leak())
        .collect();
    Command::augment_subcommands(parser).mut_subcommand("init", |init| {
        init.mut_arg("protocol", |protocol| {
            protocol
                .required(false)
                .default_values(names.first())
                .value_parser(PossibleValuesParser::new(&names))
                .hide(names.len() == 1)
        })
    })
}

/// Runs the command that `parser` has parsed into `matches`. Returns `None` if it is not one of
/// those that [`add_commands`] adds.
pub fn run(
    mut parser: clap::Command,
    matches: &ArgMatches,
    services: &[Service],
) -> Option<ExitCode> {
    matches
        .subcommand_name()
        .filter(|name| Command::has_subcommand(name))?;
    let outcome = match Command::from_arg_matches(matches).unwrap_or_else(|error| error.exit()) {
        Command::Init(init) => init.run(services),
        Command::Serve(serve) => serve.run(services),
        Command::Call(call) => call.run(services),
        Command::Status(status) => status.run(),
        Command::Member(member) => member.run(services),
        Command::Completions { shell } => {
            // The generator panics if it cannot write.
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut parser, program_name(), &mut script);
            print_result(&String::from_utf8_lossy(&script)).map_err(Failure::invalid)
        }
    };
    Some(outcome.map_or_else(|failure| fail(&failure), |()| ExitCode::SUCCESS))
}

/// Prints a failure on the standard error, and returns its exit status.
pub fn fail(failure: &Failure) -> ExitCode {
    let reason = failure.reason();
    let is_unclear = matches!(failure, Failure::Unknown(_)) && !reason.contains("unknown");
    let prefix = if is_unclear {
        "the outcome is unknown: "
    } else {
        ""
    };
    notify(format_args!("{}: {prefix}{reason}", program_name()));
    ExitCode::from(failure.status())
}

/// Prints a line of news or advice. A command that has taken effect does not fail for lack of it.
fn print(line: &str) {
    let _ = print_result(line);
}

/// Prints the line for which a command was run.
fn print_result(line: &str) -> Result<(), OutputError> {
    try_print(format_args!("{line}\n"))
}

/// The program as the user has typed it, for commands that the user is to run next.
fn program() -> PathBuf {
    std::env::args_os().next().unwrap_or_default().into()
}

fn program_name() -> String {
    program()
        .file_name()
        .unwrap_or_default()
        .to_string_lossy()
        .into()
}

/// Finds the config's protocol, and applies its settings.
fn configure(services: &[Service], config: &Config) -> Result<Arc<dyn Startable>, Failure> {
    let Config {
        protocol, founders, ..
    } = config;
    let serves = |service: &&Service| service.name() == protocol || service.has_any_name;
    let Some(service) = services.iter().find(serves) else {
        let names = services
            .iter()
            .map(Service::name)
            .collect::<Vec<_>>()
            .join(", ");
        return Err(Failure::invalid(format!(
            "this program serves {names}, not {protocol}"
        )));
    };
    if !service.sizes().contains(founders) {
        let (least, most) = service.sizes().into_inner();
        let mistake = format!("{protocol} needs {least} to {most} nodes, not {founders}");
        return Err(Failure::Invalid(mistake));
    }
    (service.configure)(protocol, &config.settings, *founders)
        .map_err(|error| Failure::invalid(format!("the settings of {protocol}: {error}")))
}

#[derive(Args)]
struct ConfigFile {
    /// A node's config file, such as cluster/n0.toml
    #[arg(long = "config", value_name = "FILE")]
    path: PathBuf,
}

/// A cluster as a command sees it: one config file, and the later changes that nodes report.
struct Cluster {
    config: Config,
    roster: Roster,
}

impl Cluster {
    fn open(file: &ConfigFile) -> Result<Self, Failure> {
        let config = Config::read(&file.path)?;
        config.password()?;
        // The node's own copy knows the present members even if all that the file lists are gone.
        let roster = roster_file::load(&config.data).unwrap_or_default();
        Ok(Self { config, roster })
    }

    /// The present nodes, beginning with the config's own.
    fn peers(&self) -> Vec<Peer> {
        let mut peers: Vec<_> = self
            .roster
            .peers(&self.config.peers)
            .into_values()
            .collect();
        peers.sort_by_key(|peer| peer.id != self.config.node);
        peers
    }

    /// A command has no log of its own, so it goes by those of the nodes.
    fn learn(&mut self, client: &Client) {
        self.roster
            .merge(&client.roster.added, &client.roster.added_by);
        self.roster.retired.extend(&client.roster.retired);
    }

    fn connect(&mut self, peer: &Peer) -> Result<Client, Failure> {
        let client = Client::connect(&self.config, peer, CONNECT_TIMEOUT)?;
        self.learn(&client);
        Ok(client)
    }

    /// Connects to all nodes at once, also to those of which only the others know.
    fn connect_all(&mut self) -> Vec<(Peer, Result<Client, Failure>)> {
        let mut clients: Vec<(Peer, Result<Client, Failure>)> = Vec::new();
        loop {
            let mut new = self.peers();
            new.retain(|peer| clients.iter().all(|(known, _)| known.id != peer.id));
            if new.is_empty() {
                clients.retain(|(peer, _)| !self.roster.retired.contains(&peer.id));
                clients.sort_by_key(|(peer, _)| peer.id);
                return clients;
            }
            let config = &self.config;
            let connected: Vec<_> = thread::scope(|scope| {
                let connect =
                    |peer| scope.spawn(move || Client::connect(config, peer, CONNECT_TIMEOUT));
                let threads: Vec<_> = new.iter().map(connect).collect();
                let joined = threads.into_iter().map(thread::ScopedJoinHandle::join);
                joined
                    .map(|client| client.expect("connecting does not panic"))
                    .collect()
            });
            for client in connected.iter().flatten() {
                self.learn(client);
            }
            clients.extend(new.into_iter().zip(connected));
        }
    }
}

/// Parses a node's id, as `2` or as `n2`.
fn node_id(text: &str) -> Result<u64, std::num::ParseIntError> {
    text.strip_prefix('n').unwrap_or(text).parse()
}

/// Parses a positive number of seconds.
fn seconds(text: &str) -> Result<Duration, &'static str> {
    let seconds = text
        .parse()
        .ok()
        .filter(|seconds| (0.001..=1e6).contains(seconds));
    seconds
        .map(Duration::from_secs_f64)
        .ok_or("expected seconds, from 0.001 to 1000000")
}
