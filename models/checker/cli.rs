//! The checker's command line. A program's `main` only has to call [`main`] with its *registry*:
//! the list of its protocols, each with its worlds (finite models) and its seeded bugs.

mod progress;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{SocketAddr, TcpListener};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use clap::builder::RangedU64ValueParser;
use clap::{ArgMatches, CommandFactory as _, FromArgMatches as _, Parser, Subcommand, ValueEnum};
use indicatif::ProgressBar;
use signal_hook::consts::{SIGINT, SIGPIPE};
use signal_hook::flag;

use crate::check::{Check, Count, Depth, Engine, Expected, Reductions, Report, Settings, Suite};
use crate::engine::network::{Connector, Hosts};
use crate::engine::{Options, Processes, Progress, Subsumption, Workers};
use crate::error::CheckError;
use crate::oracles::random_walk::Walks;
use crate::report::explorer::{Explorer, Violation};
use crate::report::export::{ExportError, Listed, WalkReport, export, json, render, schema};
use crate::report::growth::growing_fields;
use crate::report::record::Recorder;
use crate::report::trace::{self, Source, quoted, set_program, wrap};
use crate::rules::guard::guarded;
use crate::world::AnyWorld;

/// Checks distributed protocols in every reachable state of finite worlds, and shows how seeded
/// bugs violate them.
#[derive(Parser)]
#[command(version)]
struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Subcommand)]
enum Command {
    /// List the protocols, or the worlds and seeded bugs of one protocol.
    List {
        /// The protocol whose worlds and seeded bugs to list [default: list the protocols]
        protocol: Option<String>,
        /// The output format.
        #[arg(long, value_enum, default_value_t = Format::Text)]
        format: Format,
    },
    /// Search each world exhaustively, and compare the result with the expected one.
    Check(CheckArguments),
    /// Print a counterexample, which is a shortest one unless the output says otherwise. For a
    /// world whose properties hold, print a run in which all calls return.
    Trace {
        /// The name of a protocol, as `list` prints it.
        protocol: String,
        /// The world or the seeded bug.
        world: String,
        /// Print a trace that violates this property or, for a `sometimes` property, that reaches
        /// it.
        #[arg(long, value_name = "NAME")]
        property: Option<String>,
        /// The output format.
        #[arg(long, value_enum, default_value_t = Format::Text)]
        format: Format,
    },
    /// Write a static site on which you can step through each trace.
    Atlas {
        /// The output folder. Must be new, be empty, or hold an earlier atlas.
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
    },
    /// Print the JSON Schema of the output of --format json.
    Schema,
    /// Open stateright's Explorer, at the counterexample if there is one.
    Explore {
        /// The name of a protocol, as `list` prints it.
        protocol: String,
        /// The world [default: the first]
        #[arg(long, conflicts_with = "bug")]
        world: Option<String>,
        /// The seeded bug.
        #[arg(long)]
        bug: Option<String>,
        /// The address to listen on.
        #[arg(long, default_value = "127.0.0.1:3000")]
        address: SocketAddr,
    },
    /// Walk at random through a world that is too large to exhaust. Finds bugs, and proves nothing.
    RandomWalk {
        /// The name of a protocol, as `list` prints it.
        protocol: String,
        /// The world [default: the first]
        #[arg(long, conflicts_with = "bug")]
        world: Option<String>,
        /// The seeded bug.
        #[arg(long)]
        bug: Option<String>,
        /// The random seed. Runs with the same seed take the same walks.
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// The number of walks.
        #[arg(long, default_value_t = 10_000)]
        walks: usize,
        /// The largest number of steps of a walk.
        #[arg(long, default_value_t = 200)]
        steps: usize,
        /// The output format.
        #[arg(long, value_enum, default_value_t = Format::Text)]
        format: Format,
    },
    /// Count the states of each world with and without its reductions. A world marked * is checked
    /// by subsumption, which keeps only the states with the largest sets of messages. For such a
    /// world, the gains of symmetry and of dropping obsolete messages are measured in those states.
    Reductions {
        /// The protocols [default: all]
        protocols: Vec<String>,
        /// Stop each count at this many states.
        #[arg(long, default_value_t = 2_000_000)]
        states: usize,
        /// The output format.
        #[arg(long, value_enum, default_value_t = Format::Text)]
        format: Format,
    },
    /// Test that steps are deterministic and that reductions are sound, more thoroughly than
    /// `check` does.
    Audit {
        /// The protocols [default: all]
        protocols: Vec<String>,
        /// Check this world only.
        #[arg(long, requires = "protocols")]
        world: Option<String>,
        /// Switch from breadth-first search to random walks after this many states. Each state
        /// takes about 700 bytes.
        #[arg(long, default_value_t = 200_000)]
        #[arg(value_parser = RangedU64ValueParser::<usize>::from(100..))]
        states: usize,
    },
}

#[derive(Parser)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
struct CheckArguments {
    /// The protocols [default: all]
    protocols: Vec<String>,
    /// Check this world or seeded bug only.
    #[arg(long, visible_alias = "bug")]
    world: Option<String>,
    /// Check the deep worlds too, which take minutes each.
    #[arg(long)]
    deep: bool,
    /// Continue the search after a violation, and name every property that is violated.
    #[arg(long)]
    keep_going: bool,
    /// Visit every state of a large world. By default a state is skipped if its messages are a
    /// subset of those of an otherwise equal state.
    #[arg(long)]
    no_subsumption: bool,
    /// Keep whole states instead of their fingerprints, which rules out hash collisions. One thread
    /// searches each world.
    #[arg(long)]
    exact: bool,
    /// The number of threads. Small worlds get a thread each, and a large world gets all threads
    /// [default: one for each core]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=1024))]
    workers: Option<u16>,
    /// Save the progress in this folder. After Ctrl-C or a crash, the same command resumes from
    /// there.
    #[arg(long, value_name = "DIR", conflicts_with = "exact")]
    checkpoint: Option<PathBuf>,
    /// A file that lists the processes that search together, one host:port per line. Start all
    /// processes with the same arguments, except --process. Needs --workers, and the cargo feature
    /// `cluster`. Nothing is authenticated: use it on a trusted network.
    #[arg(long, requires_all = ["process", "workers"], conflicts_with = "exact")]
    hosts: Option<PathBuf>,
    /// The index of this process in the --hosts file, counted from 0.
    #[arg(long, requires = "hosts")]
    process: Option<usize>,
    /// Stop after finding about this many states, including those that subsumption skips. The
    /// verdict is then BOUNDED.
    #[arg(long)]
    states: Option<usize>,
    /// Megabytes of memory for states that wait to be expanded. Further states spill to files in
    /// TMPDIR. Visited states stay in memory [default: 256]
    #[arg(long)]
    memory: Option<usize>,
    /// The search engine.
    #[arg(long, value_enum, default_value_t = Engine::Quorate)]
    engine: Engine,
    /// Record the Git commit, date, counts and time of each successful search in this JSON file.
    #[arg(long, value_name = "FILE", conflicts_with = "engine")]
    record: Option<PathBuf>,
    /// Print how often each kind of action changed something.
    #[arg(long)]
    coverage: bool,
    /// The output format.
    #[arg(long, value_enum, default_value_t = Format::Text)]
    format: Format,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Format {
    /// Text for people to read.
    Text,
    /// One JSON value, as the command `schema` describes it.
    Json,
}

/// Runs the command line on these protocols.
///
/// The exit code is 0 if every result is as expected, and 1 if some result is not. It is 2 if the
/// arguments are bad, or if a mistake in a world or a protocol leaves a check without a verdict.
pub fn main(registry: &[Suite]) -> ExitCode {
    execute(registry, &parser(registry).get_matches())
}

/// The shell command that started this program, as traces and help texts print it.
pub fn program() -> &'static str {
    let path = std::env::args_os().next().unwrap_or_default();
    set_program(&quoted(&path.to_string_lossy()))
}

/// Returns the argument parser that [`main`] uses, so that a program can add commands of its own.
pub fn parser(registry: &[Suite]) -> clap::Command {
    let parser = Arguments::command().name(program()).bin_name(program());
    let parser = with_examples(parser, program(), registry);
    let [only] = registry else {
        return parser;
    };
    // With only one protocol, the user may omit its name: see `select`.
    parser.mut_subcommands(|command| {
        command.mut_args(|argument| {
            if argument.is_required_set() && argument.is_positional() {
                argument.required(false).default_value(only.name)
            } else {
                argument
            }
        })
    })
}

/// Runs the command that [`parser`] has parsed into `matches`. The default command is `check`.
pub fn execute(registry: &[Suite], matches: &ArgMatches) -> ExitCode {
    execute_with(registry, matches, |registry, out| {
        export(registry, None, out)?;
        render(std::process::Command::new("quorate-atlas").arg(out))
    })
}

/// A function that writes the atlas, a static site with the traces of these protocols, into a
/// folder.
pub type Atlas = fn(&[Suite], &Path) -> Result<(), ExportError>;

/// Runs a command as [`execute`] does, but uses the function `atlas` for the command of that name.
pub fn execute_with(registry: &[Suite], matches: &ArgMatches, atlas: Atlas) -> ExitCode {
    // Rust ignores SIGPIPE, so `println!` would panic in `cargo model list | head`. End quietly
    // instead when the reader closes the pipe.
    let _ = flag::register_conditional_default(SIGPIPE, Arc::new(AtomicBool::new(true)));
    let arguments = Arguments::from_arg_matches(matches).unwrap_or_else(|error| error.exit());
    let check_all = || Command::Check(CheckArguments::parse_from([program()]));
    let done = guarded(|| run(registry, arguments.command.unwrap_or_else(check_all), atlas));
    done.unwrap_or_else(|error| Err(error.into()))
        .unwrap_or_else(|problem| {
            eprintln!("{}: {problem}", program());
            ExitCode::from(2)
        })
}

/// Gives a world a command line, so that a program's `main` can be `world.main()`.
pub trait Main: Into<AnyWorld> {
    /// Runs the command line on this world.
    fn main(self) -> ExitCode {
        self.main_with([])
    }

    /// Runs the command line on this world and on further worlds and seeded bugs.
    fn main_with(self, others: impl IntoIterator<Item = Check>) -> ExitCode {
        main(&[Suite::new(self.into(), others)])
    }
}

impl<W: Into<AnyWorld>> Main for W {}

/// Adds an example to the help of each command, with names from the registry.
fn with_examples(parser: clap::Command, program: &str, registry: &[Suite]) -> clap::Command {
    let Some(first) = registry.first() else {
        return parser;
    };
    let check = first.bugs.first().or(first.worlds.first());
    let check = quoted(&check.map(Check::name).unwrap_or_default());
    let flag = if first.bugs.is_empty() {
        "--world"
    } else {
        "--bug"
    };
    parser.mut_subcommands(|command| {
        let name = command.get_name().to_owned();
        let protocol = quoted(first.name);
        let rest = match name.as_str() {
            "atlas" | "schema" => return command,
            "trace" => format!(" {check}"),
            "explore" => format!(" {flag} {check}"),
            "random-walk" => " --walks 1000".to_owned(),
            _ => String::new(),
        };
        command.after_help(format!("Example: {program} {name} {protocol}{rest}"))
    })
}

/// Prints a label and a text beside it, within 100 columns.
fn print_wrapped(label: &str, text: &str) {
    print!("{}", wrap(label, &" ".repeat(label.len()), text, 100));
}

fn run(registry: &[Suite], command: Command, atlas: Atlas) -> Result<ExitCode, String> {
    registry.iter().try_for_each(require_distinct_names)?;
    match command {
        Command::Atlas { out } => atlas(registry, &out)
            .map(|()| ExitCode::SUCCESS)
            .map_err(|error| error.to_string()),
        Command::Schema => {
            print!("{}", schema());
            Ok(ExitCode::SUCCESS)
        }
        Command::List {
            protocol,
            format: Format::Json,
        } => {
            let protocols = chosen(registry, protocol.as_slice())?.into_iter();
            println!("{}", json(&protocols.map(Listed::new).collect::<Vec<_>>()));
            Ok(ExitCode::SUCCESS)
        }
        Command::List { protocol, .. } => list(registry, protocol.as_deref()),
        Command::Check(arguments) => check(registry, &arguments),
        Command::Trace {
            protocol,
            world,
            property,
            format,
        } => trace(select(registry, &protocol, Some(world))?, property, format),
        Command::Explore {
            protocol,
            world,
            bug,
            address,
        } => explore(select(registry, &protocol, world.or(bug))?, address),
        Command::RandomWalk {
            protocol,
            world,
            bug,
            seed,
            walks,
            steps,
            format,
        } => {
            let walks = Walks { seed, walks, steps };
            walk(select(registry, &protocol, world.or(bug))?, walks, format)
        }
        Command::Reductions {
            protocols,
            states,
            format,
        } => reductions(&chosen(registry, &protocols)?, states, format),
        Command::Audit {
            protocols,
            world,
            states,
        } => audit(&chosen(registry, &protocols)?, world.as_deref(), states),
    }
}

/// Rejects two checks with one name, since commands, checkpoints and records identify a check by
/// its name alone.
fn require_distinct_names(protocol: &Suite) -> Result<(), String> {
    let mut names = BTreeSet::new();
    let mut all = protocol.checks().map(Check::name);
    match all.find(|name| !names.insert(name.clone())) {
        Some(name) => Err(format!(
            "{} has two worlds called {name:?}: give one another name, with `.named(..)`",
            protocol.name
        )),
        None => Ok(()),
    }
}

/// A name that the registry does not have.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnknownName {
    /// No protocol has the name.
    #[error("no protocol is called {name:?}; the nearest are {}", nearest.join(", "))]
    Protocol {
        /// The name that was asked for.
        name: String,
        /// Up to three similar names, the most similar first.
        nearest: Vec<String>,
    },
    /// The protocol has no world or seeded bug with the name.
    #[error(
        "{protocol} has no world or seeded bug called {name:?}; the nearest are {}",
        nearest.join(", ")
    )]
    Check {
        /// The protocol that was searched.
        protocol: &'static str,
        /// The name that was asked for.
        name: String,
        /// Up to three similar names, the most similar first.
        nearest: Vec<String>,
    },
}

/// The reason why [`select`] returns no check.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SelectError {
    /// The registry has no such protocol, world or seeded bug.
    #[error(transparent)]
    Unknown(#[from] UnknownName),
    /// The protocol has neither worlds nor seeded bugs.
    #[error("{protocol} has no worlds")]
    NoWorlds {
        /// The name of the protocol.
        protocol: &'static str,
    },
    /// The world of the check is not [valid](AnyWorld::validate).
    #[error(transparent)]
    Invalid(#[from] CheckError),
}

/// Lets a function that returns `Result<_, String>` use `?` on this error.
impl From<SelectError> for String {
    fn from(error: SelectError) -> Self {
        error.to_string()
    }
}

/// Lets a function that returns `Result<_, String>` use `?` on this error.
impl From<UnknownName> for String {
    fn from(error: UnknownName) -> Self {
        error.to_string()
    }
}

/// The protocol of this name.
///
/// # Errors
///
/// If there is none. The error lists the most similar names.
pub fn find<'a>(registry: &'a [Suite], name: &str) -> Result<&'a Suite, UnknownName> {
    // A user may type a hyphen for an underscore, or the reverse.
    let plain = |name: &str| name.replace('-', "_");
    let names = registry.iter().map(|protocol| protocol.name.to_owned());
    (registry
        .iter()
        .find(|protocol| plain(protocol.name) == plain(name)))
    .ok_or_else(|| UnknownName::Protocol {
        name: name.to_owned(),
        nearest: nearest(name, names),
    })
}

fn chosen<'a>(registry: &'a [Suite], names: &[String]) -> Result<Vec<&'a Suite>, UnknownName> {
    match names {
        [] => Ok(registry.iter().collect()),
        names => names.iter().map(|name| find(registry, name)).collect(),
    }
}

/// The check of this name.
///
/// # Errors
///
/// If there is none. The error lists the most similar names.
pub fn find_check<'a>(protocol: &'a Suite, name: &str) -> Result<&'a Check, UnknownName> {
    protocol.check(name).ok_or_else(|| UnknownName::Check {
        protocol: protocol.name,
        name: name.to_owned(),
        nearest: nearest(name, protocol.checks().map(Check::name)),
    })
}

fn nearest(name: &str, known: impl Iterator<Item = String>) -> Vec<String> {
    let mut known: Vec<String> = known.collect();
    known.sort_by_key(|other| strsim::damerau_levenshtein(name, other));
    known.truncate(3);
    known
}

fn list(registry: &[Suite], protocol: Option<&str>) -> Result<ExitCode, String> {
    let Some(name) = protocol else {
        for protocol in registry {
            print_wrapped(&format!("{:14} ", protocol.name), protocol.summary);
        }
        return Ok(ExitCode::SUCCESS);
    };
    let protocol = find(registry, name)?;
    println!("{}: {}", protocol.name, protocol.summary);
    let blocks = [
        ("Worlds", &protocol.worlds),
        ("Seeded bugs", &protocol.bugs),
    ];
    for (title, checks) in blocks {
        println!("\n{title}");
        for check in checks {
            print_wrapped(&format!("  {:32} ", check.name()), &check.summary());
        }
    }
    Ok(ExitCode::SUCCESS)
}

static NETWORK: OnceLock<&'static dyn Connector> = OnceLock::new();

/// Sets the network that `check --hosts` uses. `quorate_cluster::install` calls this. Only the
/// first call has an effect.
#[doc(hidden)]
pub fn set_network(network: &'static dyn Connector) {
    NETWORK.get_or_init(|| network);
}

/// Connects to the other processes of a distributed search. `list` is the file of `--hosts`, and
/// `process` is this process's index in that file. Returns `None` if they are not given.
fn processes(list: Option<&Path>, process: Option<usize>) -> Result<Option<Processes>, String> {
    let (Some(path), Some(process)) = (list, process) else {
        return Ok(None);
    };
    let network = NETWORK.get().ok_or(
        "--hosts needs the cargo feature `cluster`. In quorate's repository, run `cargo build \
         --bin model --features quorate-models/cluster`. In a package of your own, turn on the \
         feature `cluster` of quorate, or call `quorate_cluster::install()` first in `main`.",
    )?;
    let list = std::fs::read_to_string(path)
        .map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    let hosts =
        Hosts::new(&list, process).map_err(|problem| format!("{}: {problem}", path.display()))?;
    let processes = Processes::connect(hosts, *network).map_err(|error| error.to_string())?;
    Ok(Some(processes))
}

/// Totals of the checks that ran.
#[derive(Default)]
struct Totals {
    worlds: usize,
    states: usize,
    /// The number of worlds that were searched by subsumption. Their states are counted in
    /// `maximal_states`, and not in `states`.
    subsumed_worlds: usize,
    maximal_states: usize,
    bugs: usize,
    mismatches: usize,
    by_stateright: usize,
    collision: f64,
}

impl Totals {
    fn add(&mut self, report: &Report) {
        match report.expected {
            Expected::Unpinned | Expected::Holds { .. } if report.cores.is_some() => {
                self.subsumed_worlds += 1;
                self.maximal_states += report.unique;
            }
            Expected::Unpinned | Expected::Holds { .. } => {
                self.worlds += 1;
                self.states += report.unique;
            }
            Expected::Violates { .. } => self.bugs += 1,
        }
        self.by_stateright += usize::from(report.engine == Engine::Stateright);
        self.mismatches += usize::from(report.mismatch.is_some());
        self.collision = self.collision.max(report.collision);
    }

    fn print(&self, is_stopped: bool) {
        println!();
        if is_stopped {
            println!(
                "Interrupted: the totals are of the checks that ran. A run with --checkpoint DIR \
                 can be resumed."
            );
        }
        let all = self.worlds + self.subsumed_worlds + self.bugs;
        if self.mismatches > 0 {
            println!(
                "Checks that FAILED: {} of {all}. See MISMATCH above.",
                self.mismatches
            );
            return;
        }
        if self.worlds > 0 {
            println!(
                "Worlds: {}. Every property holds in every one of {} states.",
                self.worlds,
                thousands(self.states)
            );
        }
        if self.subsumed_worlds > 0 {
            println!(
                "Worlds searched by subsumption: {}. Every property holds in their {} maximal \
                 states.",
                self.subsumed_worlds,
                thousands(self.maximal_states)
            );
        }
        if self.bugs > 0 {
            println!("Seeded bugs: {}. Every one is caught.", self.bugs);
        }
        if self.by_stateright > 0 {
            println!(
                "stateright searched {} of these {all}, and agrees with quorate's engine, which \
                 alone checks `eventually`.",
                self.by_stateright
            );
        }
        if self.collision > 0.0 {
            println!(
                "States are compared by hashes: the chance of a missed one is at most {:.1e} per \
                 world.",
                self.collision
            );
        }
    }
}

fn check(registry: &[Suite], arguments: &CheckArguments) -> Result<ExitCode, String> {
    let jobs = jobs(registry, arguments)?;
    let is_pinned = |(_, check): &&Job<'_>| matches!(check.expected, Expected::Holds { .. });
    let settings = settings(arguments, jobs.iter().filter(is_pinned).count())?;
    let record = arguments.record.as_deref();
    let recorder = record
        .map(|file| Recorder::open(file, settings.workers.threads))
        .transpose()?;
    // One of several processes must not end a search on its own, since the others would start the
    // next search without it. Ctrl-C simply kills the process, and the others then report the loss.
    let stopped = match arguments.hosts {
        Some(_) => Arc::default(),
        None => stop_on_interrupt()?,
    };
    let is_text = arguments.format == Format::Text;
    let mut totals = Totals::default();
    let mut reports = Vec::new();
    // When several threads search one world, each thread computes the same steps of nodes for
    // itself. Sharing a world among threads therefore pays only if the threads would otherwise be
    // idle, or if memory is short.
    let states = |(_, check): &Job<'_>| match check.expected {
        Expected::Holds(size) => size.states(),
        Expected::Unpinned | Expected::Violates { .. } => 0,
    };
    let all: usize = jobs.iter().map(states).sum();
    let is_shared = |job: &Job<'_>| {
        arguments.hosts.is_some()
            || job.1.depth == Depth::Deep
            || all < states(job) * settings.workers.threads
    };
    let mut heading = ("", "");
    for jobs in jobs.chunk_by(|one, next| !is_shared(one) && !is_shared(next)) {
        run_all(
            jobs,
            arguments.engine,
            &settings,
            &stopped,
            &mut |(protocol, check), report| {
                if let Some(recorder) = &recorder {
                    recorder.add(protocol.name, &check.name(), &report)?;
                }
                let report = report.map_err(|error| no_verdict(protocol, check, &error))?;
                if is_text {
                    print_heading(protocol, report.expected, &mut heading);
                    print_row(&report, arguments.coverage);
                }
                totals.add(&report);
                reports.push(report);
                Ok(())
            },
        )?;
    }
    if is_text {
        totals.print(stopped.load(Ordering::Relaxed));
        let chosen = chosen(registry, &arguments.protocols)?;
        let skipped = chosen.into_iter().flat_map(Suite::checks).count() - jobs.len();
        if skipped > 0 && arguments.world.is_none() {
            println!("Deep checks that were not run: {skipped}. --deep adds them.");
        }
    } else {
        println!("{}", json(&reports));
    }
    Ok(ExitCode::from(u8::from(
        0 < totals.mismatches || reports.len() < jobs.len(),
    )))
}

/// Prints the headings for a check's protocol and kind, unless they equal the `last` headings.
fn print_heading(protocol: &Suite, expected: Expected, last: &mut (&str, &str)) {
    let title = match expected {
        Expected::Violates { .. } => "Seeded bugs: each must be caught",
        Expected::Unpinned | Expected::Holds { .. } => {
            "Worlds: every property must hold in every state"
        }
    };
    if last.0 != protocol.name {
        println!("\n{}: {}", protocol.name, protocol.summary);
    }
    if *last != (protocol.name, title) {
        println!("\n  {title}");
    }
    *last = (protocol.name, title);
}

type Job<'a> = (&'a Suite, &'a Check);

/// The checks that the arguments ask for.
fn jobs<'a>(registry: &'a [Suite], arguments: &CheckArguments) -> Result<Vec<Job<'a>>, String> {
    let mut jobs = Vec::new();
    for protocol in chosen(registry, &arguments.protocols)? {
        if let Some(name) = &arguments.world {
            jobs.push((protocol, find_check(protocol, name)?));
        } else {
            let is_wanted = |check: &&Check| check.depth == Depth::Default || arguments.deep;
            jobs.extend(
                protocol
                    .checks()
                    .filter(is_wanted)
                    .map(|check| (protocol, check)),
            );
        }
    }
    Ok(jobs)
}

/// Runs checks in parallel, and passes their reports to `take` in the order of `jobs`.
fn run_all(
    jobs: &[Job<'_>],
    engine: Engine,
    settings: &Settings,
    stopped: &AtomicBool,
    take: &mut dyn FnMut(Job<'_>, Result<Report, CheckError>) -> Result<(), String>,
) -> Result<(), String> {
    let lanes = settings.workers.threads.min(jobs.len());
    let mut settings = settings.clone();
    settings.workers.threads /= lanes;
    let started = AtomicUsize::new(0);
    let taken = AtomicUsize::new(0);
    let (sender, finished) = channel();
    let bar = progress::shared_bar();
    let run_next = || {
        let at = started.fetch_add(1, Ordering::Relaxed);
        let job = jobs.get(at).filter(|_| unless(stopped).is_continue())?;
        Some((
            at,
            run_one(*job, engine, &settings, stopped, &bar, &|| {
                taken.load(Ordering::Relaxed) == at
            }),
        ))
    };
    std::thread::scope(|scope| {
        for sender in vec![sender; lanes] {
            scope.spawn(move || std::iter::from_fn(run_next).all(|done| sender.send(done).is_ok()));
        }
        // A report that arrives before those of earlier jobs waits here for its turn.
        let mut early = BTreeMap::new();
        let mut next = 0;
        for (at, report) in finished {
            early.insert(at, report);
            while let Some(report) = early.remove(&next) {
                bar.suspend(|| take(jobs[next], report))
                    .inspect_err(|_| stopped.store(true, Ordering::Relaxed))?;
                next += 1;
            }
            taken.store(next, Ordering::Relaxed);
        }
        Ok(())
    })
}

fn no_verdict(protocol: &Suite, check: &Check, error: &CheckError) -> String {
    format!("{}/{} has no verdict: {error}", protocol.name, check.name())
}

fn settings(arguments: &CheckArguments, pinned_worlds: usize) -> Result<Settings, String> {
    let mut settings = Settings {
        keeps_going: arguments.keep_going,
        options: Options {
            subsumption: if arguments.no_subsumption {
                Subsumption::Never
            } else {
                Subsumption::IfLarge
            },
            exact: arguments.exact,
            states_max: arguments.states,
            memory: arguments
                .memory
                .map(|megabytes| megabytes.saturating_mul(1_000_000)),
            ..Settings::one_of(pinned_worlds).options
        },
        workers: Workers {
            threads: arguments.workers.map_or_else(
                || std::thread::available_parallelism().map_or(1, usize::from),
                usize::from,
            ),
            checkpoint: arguments.checkpoint.clone(),
            processes: None,
        },
    };
    let options = &settings.options;
    let is_ours_alone = options.exact
        || settings.workers.checkpoint.is_some()
        || arguments.hosts.is_some()
        || options.states_max.is_some()
        || options.memory.is_some();
    if arguments.engine == Engine::Stateright && is_ours_alone {
        return Err(
            "stateright's engine takes none of --exact, --checkpoint, --hosts, --states and \
             --memory"
                .into(),
        );
    }
    settings.workers.processes = processes(arguments.hosts.as_deref(), arguments.process)?;
    Ok(settings)
}

fn run_one(
    (protocol, check): Job<'_>,
    engine: Engine,
    settings: &Settings,
    stopped: &AtomicBool,
    bar: &ProgressBar,
    is_shown: &(dyn Fn() -> bool + Sync),
) -> Result<Report, CheckError> {
    let mut display = progress::Display::new(bar, check.name(), check.expected);
    // The first process shows the progress of all.
    let is_first = (settings.workers.processes.as_ref()).is_none_or(|it| it.hosts().process() == 0);
    let mut watch = |progress: &Progress| {
        if is_first && is_shown() {
            display.update(progress);
        }
        unless(stopped)
    };
    std::thread::scope(|scope| {
        // The sender is dropped when the search returns, which wakes the thread below at once.
        let (_searching, ended) = channel::<()>();
        scope.spawn(move || {
            let is_long = ended.recv_timeout(LONG) == Err(RecvTimeoutError::Timeout);
            if is_long && check.expected == Expected::Unpinned {
                // Errors of these random walks are ignored, because the search itself reports them.
                let _ = guarded(|| warn_of_growth(&check.world(), bar));
            }
        });
        match engine {
            Engine::Quorate => check.run(protocol.name, settings, &mut watch),
            Engine::Stateright => check.run_by_stateright(protocol.name, settings, &mut watch),
        }
    })
}

/// If the search of a world whose size is not known yet takes longer than this, the user is warned
/// of fields that grow without bound.
const LONG: Duration = Duration::from_secs(3);

fn warn_of_growth(world: &AnyWorld, bar: &ProgressBar) {
    let name = world.name();
    let fields = growing_fields(world).join("`, `");
    if !fields.is_empty() {
        bar.suspend(|| {
            eprintln!("    {name} may have no end: `{fields}` only grows.");
            eprintln!(
                "    Ignore repeated messages, or bound it with `.timers_fire_if(..)` or \
                 `.within(..)`."
            );
        });
    }
}

/// Continues unless the user has pressed Ctrl-C.
fn unless(stopped: &AtomicBool) -> ControlFlow<()> {
    if stopped.load(Ordering::Relaxed) {
        ControlFlow::Break(())
    } else {
        ControlFlow::Continue(())
    }
}

/// Returns a flag that becomes true when the user presses Ctrl-C. The search then stops and reports
/// its partial result. A second Ctrl-C ends the process.
fn stop_on_interrupt() -> Result<Arc<AtomicBool>, String> {
    let stopped = Arc::new(AtomicBool::new(false));
    // The order matters: the shutdown handler must read the flag before the other handler sets it,
    // or the first Ctrl-C would already end the process.
    let listens = flag::register_conditional_shutdown(SIGINT, 130, Arc::clone(&stopped))
        .and_then(|_| flag::register(SIGINT, Arc::clone(&stopped)));
    listens.map_err(|error| format!("cannot listen for Ctrl-C: {error}"))?;
    Ok(stopped)
}

/// Formats a number with commas between groups of three digits. Public for the tests that generate
/// this repository's tables.
#[doc(hidden)]
pub fn thousands(number: usize) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (place, digit) in digits.chars().enumerate() {
        if place > 0 && (digits.len() - place).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

fn print_row(report: &Report, coverage: bool) {
    let seconds = report.seconds;
    let row = match (report.expected, &report.counterexample) {
        (Expected::Violates { property, .. }, Some(counterexample)) => {
            let steps = counterexample.steps();
            let plural = if steps == 1 { "" } else { "s" };
            format!("{steps:2} step{plural:1}  violates \"{property}\"")
        }
        (Expected::Unpinned | Expected::Holds { .. } | Expected::Violates { .. }, _) => format!(
            "{:>11} states {seconds:>7.2} s  {:2} properties  {}",
            thousands(report.unique),
            report.properties,
            report.verdict
        ),
    };
    print_wrapped(&format!("    {:32} ", report.world), &row);
    if let Some(cores) = report.cores.filter(|_| report.counterexample.is_none()) {
        let so_far = if report.verdict == "EXHAUSTED" {
            ""
        } else {
            " so far"
        };
        let text = format!(
            "only maximal states are counted, those with the largest sets of messages{so_far} for \
             each of {} cores (nodes and environment)",
            thousands(cores)
        );
        print_wrapped("      by subsumption: ", &text);
    }
    if let Some(reason) = &report.no_subsumption {
        print_wrapped("      no subsumption: ", reason);
    }
    if !report.premises.is_empty() {
        print_wrapped("      rests on: ", &report.premises.join("; "));
    }
    if let Some(mismatch) = &report.mismatch {
        print_wrapped("      MISMATCH: ", mismatch);
        print_further_failures(report);
        if let Some(trace) = &report.trace {
            println!("\n{}", trace.trim_end());
        }
    }
    if report.expected == Expected::Unpinned && report.mismatch.is_none() {
        for idle in report.coverage.iter().filter(|count| count.times == 0) {
            println!("      note: \"{}\" never changed anything", idle.kind);
        }
    }
    // A wrong receiver may also be the cause of a mismatch, so this note is printed in either case.
    if report.expected == Expected::Unpinned {
        for receiver in &report.unknown_receivers {
            println!("      note: messages to n{receiver} are lost, as the world has no such node");
        }
    }
    if coverage {
        let fired = report.coverage.iter().map(ToString::to_string);
        print_wrapped("      ", &fired.collect::<Vec<_>>().join(", "));
    }
}

/// Names the properties that fail besides the one in the mismatch.
fn print_further_failures(report: &Report) {
    let is_further = |property: &&&str| Some(**property) != report.refuted;
    for property in report.violated.iter().filter(is_further) {
        println!("      also violated: {property:?}");
        let command = trace::command(&report.protocol, &report.world, property, Source::Property);
        command.inspect(|command| println!("        {command}"));
    }
    for property in report.unreached.iter().filter(is_further) {
        println!("      also never happens: {property:?}");
    }
}

fn reductions(protocols: &[&Suite], states_max: usize, format: Format) -> Result<ExitCode, String> {
    let mut all = Vec::new();
    for protocol in protocols {
        if format == Format::Text {
            println!("\n{}", protocol.name);
            let titles = [
                "",
                "states",
                "maximal",
                "no symmetry",
                "keep obsolete",
                "neither",
                "fused steps",
            ];
            print_reductions(titles.map(String::from));
        }
        for check in &protocol.worlds {
            if check.depth == Depth::Deep {
                continue;
            }
            check.world().validate()?;
            let counts = check.reductions(states_max);
            if format == Format::Text {
                print_reductions(cells(&counts));
            }
            all.push(counts);
        }
    }
    if format == Format::Json {
        println!("{}", json(&all));
    }
    Ok(ExitCode::SUCCESS)
}

fn print_reductions([world, states, maximal, symmetry, obsolete, neither, fused]: [String; 7]) {
    println!(
        "{world:34} {states:>9} {maximal:>9} {symmetry:>11} {obsolete:>13} {neither:>8} {fused:>11}"
    );
}

/// The row of a world in the table of reductions.
fn cells(counts: &Reductions) -> [String; 7] {
    let number = |count| match count {
        Count::Exactly(count) => count.to_string(),
        Count::MoreThan(count) => format!(">{count}"),
    };
    let (mark, own) = match counts.maximal {
        Some(maximal) if counts.subsumes => (" *", maximal),
        Some(_) | None => ("", counts.reduced),
    };
    [
        format!("{}{mark}", counts.world),
        number(counts.reduced),
        counts.maximal.map(number).unwrap_or_default(),
        factor(counts.without_symmetry, own),
        factor(counts.with_obsolete, own),
        factor(counts.with_neither, own),
        factor(counts.fused, counts.reduced),
    ]
}

fn audit(protocols: &[&Suite], only: Option<&str>, states_max: usize) -> Result<ExitCode, String> {
    let mut code = ExitCode::SUCCESS;
    for protocol in protocols {
        let checks = match only {
            Some(name) => vec![find_check(protocol, name)?],
            None => protocol.worlds.iter().collect(),
        };
        for check in checks {
            check.world().validate()?;
            let done = match check.audit(states_max) {
                Ok(premises) if premises.is_empty() => "no rule is broken".to_owned(),
                Ok(premises) => format!("no rule is broken; rests on {}", premises.join("; ")),
                Err(refutation) => {
                    code = ExitCode::FAILURE;
                    format!("REFUTED: {refutation}")
                }
            };
            println!(
                "{:44} {done}",
                format!("{}/{}", protocol.name, check.name())
            );
        }
    }
    Ok(code)
}

/// Formats `count` as a multiple of `base`, or as a question mark if the search for `base` stopped
/// at its limit.
fn factor(count: Option<Count>, base: Count) -> String {
    let Some(count) = count else {
        return String::new();
    };
    let Count::Exactly(reduced) = base else {
        return "?".to_owned();
    };
    let (sign, count) = match count {
        Count::Exactly(count) => ("", count),
        Count::MoreThan(count) => (">", count),
    };
    #[expect(clippy::cast_precision_loss, reason = "a ratio for people")]
    let times = count as f64 / reduced.max(1) as f64;
    format!("{sign}{times:.2}x")
}

fn trace(
    (protocol, check): (&Suite, &Check),
    property: Option<String>,
    format: Format,
) -> Result<ExitCode, String> {
    let name = check.name();
    let trace = match &property {
        Some(property) => check.trace_to(protocol.name, property),
        None => check.trace(protocol.name),
    };
    let trace = trace.map_err(|error| no_verdict(protocol, check, &error))?;
    let trace = trace.ok_or_else(|| match property {
        Some(property) => format!(
            "there is no trace to {property:?}: no state of {name} violates it or, for a \
             `sometimes`, reaches it"
        ),
        None => format!(
            "there is no trace: no violation and no finished run without a crash was found in \
             {name}; ask for one of its properties with --property"
        ),
    })?;
    match format {
        Format::Text => println!("{}", trace.text.trim_end()),
        Format::Json => println!("{}", json(&trace.data)),
    }
    Ok(ExitCode::SUCCESS)
}

/// Finds the check called `name` in `protocol`, or the protocol's first check if `name` is `None`.
/// If the registry has only one protocol, `protocol` may be the name of a check instead.
///
/// # Errors
///
/// If there is no such check, or its world is not valid.
pub fn select<'a>(
    registry: &'a [Suite],
    protocol: &str,
    name: Option<String>,
) -> Result<(&'a Suite, &'a Check), SelectError> {
    let (protocol, name) = match registry {
        [only] if only.name != protocol => (only, Some(protocol.to_owned())),
        _ => (find(registry, protocol)?, name),
    };
    let check = match name {
        Some(name) => find_check(protocol, &name)?,
        None => protocol.checks().next().ok_or(SelectError::NoWorlds {
            protocol: protocol.name,
        })?,
    };
    check.world().validate()?;
    Ok((protocol, check))
}

fn walk(
    (protocol, check): (&Suite, &Check),
    walks: Walks,
    format: Format,
) -> Result<ExitCode, String> {
    let name = check.name();
    let stopped = stop_on_interrupt()?;
    let bar = progress::of_walks(&name, walks.walks);
    let mut watch = |walk: usize| {
        bar.set_position(walk as u64);
        unless(&stopped)
    };
    let (found, trace) = check.walk(protocol.name, walks, &mut watch);
    drop(bar);
    if format == Format::Json {
        let report = WalkReport::new(protocol.name, check, walks.seed, &found);
        println!("{}", json(&report));
        return Ok(ExitCode::from(u8::from(trace.is_some())));
    }
    println!(
        "{name}: {} walks with seed {}, {} steps in all",
        found.walks, walks.seed, found.steps
    );
    for (property, reached) in found.reached {
        println!(
            "  {}: {property}",
            if reached { "reached" } else { "not reached" }
        );
    }
    if let Some(trace) = trace {
        println!("\n{}", trace.trim_end());
        return Ok(ExitCode::from(1));
    }
    println!("no property was violated, which proves nothing");
    Ok(ExitCode::SUCCESS)
}

fn explore((protocol, check): (&Suite, &Check), address: SocketAddr) -> Result<ExitCode, String> {
    let cannot_listen =
        |error| format!("cannot listen at {address}: {error}; choose another --address");
    let listener = TcpListener::bind(address).map_err(cannot_listen)?;
    // With port 0 the system has chosen one.
    let address = listener.local_addr().map_err(cannot_listen)?;
    let world = check.world();
    let violation = check
        .may_have_counterexample()
        .then(|| check.violation(&world))
        .flatten();
    let violation = violation.map(|(property, path)| Violation {
        property,
        link: trace::link(&world, &path),
    });
    let steps = violation.as_ref().map(|it| format!("#/steps/{}", it.link));
    let title = format!("{}/{}: {}", protocol.name, world.name(), world.summary());
    let explorer = Explorer::start(listener, title.clone(), world, violation)
        .map_err(|error| format!("cannot start the Explorer: {error}"))?;
    println!("{title}");
    println!(
        "http://{address}/{} (Ctrl-C to stop)",
        steps.unwrap_or_default()
    );
    explorer.serve();
    Ok(ExitCode::SUCCESS)
}
