//! The commands of `cargo servers`, as a library.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::cluster::{self, Budget, Bug, Subject};
use crate::recordings::Protocols;
use crate::trace_replay::{self, NodeArguments};
use crate::{nemesis, recordings};
use clap::{Arg, Args, Subcommand};
use quorate_checker::check;
use quorate_checker::cli::{program, select};
use quorate_checker::tooling::{is_trace, replay_traces, script_of};
use quorate_server::command::protocol_parser;
use signal_hook::consts::{SIGINT, SIGPIPE};
use signal_hook::flag;

#[derive(Subcommand)]
#[expect(missing_docs, reason = "clap would make them the program's help")]
pub enum Command {
    /// Simulate clusters in one thread: inject faults drawn from a seed, let the cluster recover,
    /// and check the history of its clients. The first failing seed is shrunk, and printed as
    /// steps. With 200 runs or more, a rare event that never happens is a failure too.
    #[command(
        after_help = "Examples:\n  cargo servers simulate-cluster raft --cpu-seconds 180\n  \
                      cargo servers simulate-cluster raft --seeds 1 --from 7 --log\n  \
                      cargo servers simulate-cluster log --bug no-flush"
    )]
    SimulateCluster(SimulateArguments),
    /// Simulate scripted faults that stalled clusters in earlier versions.
    #[cfg(feature = "built-in")]
    #[command(after_help = "Example: cargo servers scenario dead-spare --log")]
    Scenario {
        /// The scenarios [default: all]
        #[arg(value_enum)]
        scenarios: Vec<cluster::Scenario>,
        /// Print the log of each run.
        #[arg(long)]
        log: bool,
    },
    /// Inject faults into real clusters, round after round, and check the history of their clients.
    #[command(after_help = "Example, where `cargo build` has built the members:\n  \
                      cargo servers nemesis raft --minutes 10")]
    Nemesis(NemesisArguments),
    /// Replay recordings, and check that the machines give the recorded outputs. Replay saved
    /// counterexamples of the model checker, FILE.txt, and say whether they still fail. With
    /// --live, replay counterexamples with real processes.
    #[command(after_help = "Examples:\n  cargo servers replay n0.recording\n  \
                      cargo servers replay --live tests/traces/register/no-write-back.txt")]
    Replay {
        /// Files that `quorate serve --record` wrote; with --live, files of tests/traces, or names
        /// of seeded bugs.
        #[arg(required = true)]
        files: Vec<PathBuf>,
        /// Replay traces with real processes.
        #[arg(long)]
        live: bool,
    },
    /// Cut the network of real processes permanently, and measure the time without service.
    ///
    /// Each cut is tried on a new cluster. It affects the leader or, if there is no leader, the
    /// first member that the cluster can do without. More than five seconds without service is a
    /// violation.
    #[cfg(feature = "built-in")]
    #[command(after_help = "Example: cargo servers lasting-cuts raft")]
    LastingCuts {
        /// The protocol, as in `quorate serve --protocol`.
        protocol: String,
    },
    /// Replay the recordings of a cluster, and check the history of its clients.
    ///
    /// The exit status is 2 for a violation or an unusable recording, and 3 if no reply could have
    /// shown a violation, as in a dead cluster.
    #[command(
        after_help = "Example: cargo servers check-history n0.recording n1.recording n2.recording"
    )]
    CheckHistory {
        /// Files that `quorate serve --record` wrote: one for every boot of every member.
        #[arg(required = true)]
        files: Vec<PathBuf>,
        /// The largest difference between the clocks of the members' machines, in microseconds.
        #[arg(long, default_value_t = 0)]
        clock_error: u64,
    },
    /// Runs a node of a trace. `replay --live` starts this command.
    #[command(hide = true)]
    RunNode {
        protocol: String,
        bug: String,
        node: usize,
        controller: SocketAddr,
        data: PathBuf,
    },
}

/// The arguments of `simulate-cluster`.
#[derive(Args)]
pub struct SimulateArguments {
    /// The protocols, as in `quorate serve --protocol` [default: all]
    protocols: Vec<String>,
    /// The number of seeds [default: 1000; with --cpu-seconds, no limit]
    #[arg(long)]
    seeds: Option<u64>,
    /// Begin no further seed of a protocol after this much CPU time.
    #[arg(long, conflicts_with = "bugs")]
    cpu_seconds: Option<u64>,
    /// Go on after a violation, list every failing seed, and shrink none.
    #[arg(long)]
    keep_going: bool,
    /// The first seed.
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// Print the log of the first failing run after shrinking, or else of the first run.
    #[arg(long)]
    log: bool,
    /// Seed a bug into the runtime, or into a protocol.
    #[arg(long, value_enum, conflicts_with = "bugs")]
    bug: Option<Bug>,
    /// Print how many seeds catch each seeded bug of the runtime, by protocol.
    #[arg(long)]
    bugs: bool,
}

/// The arguments of `nemesis`.
#[derive(Args)]
pub struct NemesisArguments {
    /// The protocol, as in `quorate serve --protocol`.
    protocol: Option<String>,
    /// Begin no round after this many minutes.
    #[arg(long, default_value_t = 1.0)]
    minutes: f64,
    /// The number of members.
    #[arg(long,
        default_value_t = 5,
        value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(..=64))]
    members: usize,
    /// The number of clients of a built-in protocol.
    #[arg(long, default_value = "8")]
    clients: std::num::NonZeroUsize,
    /// The pause of a client after an answer, in milliseconds.
    #[arg(long, default_value_t = 2)]
    pause_ms: u64,
    /// The seed of the first round's faults.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Run each member in a network namespace. Needs root, `ip` and `nft`.
    #[arg(long)]
    namespaces: bool,
}

impl Command {
    /// Tells a parser that has these subcommands which protocols the program can test. Its help
    /// then shows the defaults, and it refuses any other name.
    pub fn offer(parser: clap::Command, protocols: &Protocols) -> clap::Command {
        let names = |argument: Arg| match argument.get_id().as_str() {
            "protocol" | "protocols" => {
                argument.value_parser(protocol_parser(&protocols.profiles()))
            }
            _ => argument,
        };
        let first = protocols.subjects().next();
        let defaults = |argument: Arg| match (argument.get_id().as_str(), first) {
            ("protocol", Some(first)) => argument.default_value(first.name()),
            ("members", Some(own @ Subject::Own(_))) => {
                // Without its feature `string`, clap takes only static text.
                argument.default_value(&*own.profile().usual_size.to_string().leak())
            }
            _ => argument,
        };
        parser.mut_subcommands(|command| match command.get_name() {
            "nemesis" => command.mut_args(names).mut_args(defaults),
            "simulate-cluster" | "lasting-cuts" => command.mut_args(names),
            _ => command,
        })
    }

    /// Runs the command. `registry` lists the protocols and seeded bugs whose counterexamples
    /// `replay --live` can replay.
    ///
    /// Exit codes: 0 for success, 1 for a violation, 2 for anything else that went wrong.
    /// `check-history` has its own exit codes, which its help lists.
    pub fn run(self, registry: &[check::Suite], protocols: &Protocols) -> ExitCode {
        // Exit quietly when the reader of a pipe is gone, where Rust would panic. Commands that
        // kill members keep ignoring SIGPIPE, because they write to the sockets of those members.
        if !self.kills_members() {
            let _ = flag::register_conditional_default(SIGPIPE, Arc::new(AtomicBool::new(true)));
        }
        run(self, registry, protocols).unwrap_or_else(|problem| {
            eprintln!("{}: {problem}", program());
            ExitCode::from(2)
        })
    }

    fn kills_members(&self) -> bool {
        #[cfg(feature = "built-in")]
        if matches!(self, Self::LastingCuts { .. }) {
            return true;
        }
        matches!(self, Self::Nemesis(_))
    }
}

fn run(
    command: Command,
    registry: &[check::Suite],
    protocols: &Protocols,
) -> Result<ExitCode, String> {
    match command {
        Command::SimulateCluster(arguments) => return run_simulation(arguments, protocols),
        #[cfg(feature = "built-in")]
        Command::Scenario { scenarios, log } => return Ok(run_scenarios(scenarios, log)),
        Command::Nemesis(arguments) => return run_nemesis(arguments, protocols),
        #[cfg(feature = "built-in")]
        Command::LastingCuts { protocol } => return run_lasting_cuts(&protocol, protocols),
        Command::Replay { files, live: true } => {
            files
                .iter()
                .try_for_each(|trace| replay_trace(registry, trace))?;
        }
        Command::Replay { files, live: false } if files.iter().all(|it| is_trace(it)) => {
            return Ok(replay_traces(registry, &files)?);
        }
        Command::Replay { files, live: false } => {
            for file in files {
                println!(
                    "{}",
                    recordings::replay(&file, protocols).map_err(|error| error.to_string())?
                );
            }
        }
        Command::CheckHistory { files, clock_error } => {
            return check_recordings(&files, clock_error, protocols);
        }
        Command::RunNode {
            protocol,
            bug,
            node,
            controller,
            data,
        } => {
            let (_, check) = select(registry, &protocol, Some(bug))?;
            let machine = check
                .world()
                .encoded_machine(node)
                .ok_or("there is no such node")?;
            let arguments = NodeArguments {
                node,
                controller,
                data,
            };
            trace_replay::run_node(machine, &arguments)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn run_simulation(arguments: SimulateArguments, protocols: &Protocols) -> Result<ExitCode, String> {
    let names = arguments.protocols.iter();
    let chosen = names.map(|name| subject(protocols, Some(name)));
    let chosen: Vec<Subject> = chosen.collect::<Result<_, _>>()?;
    #[cfg(not(feature = "built-in"))]
    if let Some(protocol) = chosen.iter().find_map(Subject::built_in) {
        return Err(format!(
            "only `cargo servers` simulates {}",
            protocol.name()
        ));
    }
    let buggy = arguments.bug.and_then(Bug::protocol);
    let chosen = match buggy {
        Some(buggy) if chosen.iter().all(|it| *it == buggy) => vec![buggy.into()],
        Some(buggy) => {
            let name = buggy.name();
            return Err(format!("that bug is in {name}: name no other protocol"));
        }
        None if chosen.is_empty() => all(protocols),
        None => chosen,
    };
    Ok(simulate(&chosen, arguments))
}

fn subject(protocols: &Protocols, name: Option<&str>) -> Result<Subject, String> {
    protocols.select(name).map_err(|error| error.to_string())
}

/// The program's own protocols or, if it has none, the built-in ones.
fn all(protocols: &Protocols) -> Vec<Subject> {
    let (built_in, own): (Vec<_>, Vec<_>) = protocols
        .subjects()
        .cloned()
        .partition(|it| it.built_in().is_some());
    if own.is_empty() { built_in } else { own }
}

fn check_recordings(
    files: &[PathBuf],
    clock_error_us: u64,
    protocols: &Protocols,
) -> Result<ExitCode, String> {
    let checked =
        recordings::examine(files, clock_error_us, protocols).map_err(|error| error.to_string())?;
    println!("{}", checked.report);
    if checked.is_vacuous {
        println!("unknown: nothing to check, since no reply could have shown a violation");
        return Ok(ExitCode::from(3));
    }
    Ok(ExitCode::SUCCESS)
}

/// The number of runs among which every rare event must have happened.
const RUNS_FOR_RARE_EVENTS: u64 = 200;

fn simulate(protocols: &[Subject], arguments: SimulateArguments) -> ExitCode {
    let default_seeds = arguments.cpu_seconds.map_or(1_000, |_| u64::MAX);
    let end = arguments
        .from
        .saturating_add(arguments.seeds.unwrap_or(default_seeds));
    let seeds = arguments.from..end;
    if arguments.bugs {
        print!("{}", cluster::bug_table(protocols, &seeds));
        return ExitCode::SUCCESS;
    }
    let budget = Budget {
        seeds,
        cpu_time: Duration::from_secs(arguments.cpu_seconds.unwrap_or(u64::MAX)),
        stops_at_first: !arguments.keep_going,
    };
    let mut has_failed = false;
    for protocol in protocols {
        has_failed |= !simulate_protocol(protocol, budget.clone(), &arguments);
    }
    ExitCode::from(u8::from(has_failed))
}

/// Returns true if no run violates anything, and no rare event is missing.
fn simulate_protocol(protocol: &Subject, budget: Budget, arguments: &SimulateArguments) -> bool {
    let name = protocol.name();
    let report = cluster::run_seeds(protocol, budget, arguments.bug, |report| {
        if let Some((seed, violation)) = report.violations.last() {
            let time = report.cpu_time;
            println!("{name}, seed {seed}, after {time:.1?} of CPU time: {violation}");
        }
    });
    println!(
        "{name}: {} runs, {} with a violation, in {:.1?} of CPU time",
        report.runs,
        report.violations.len(),
        report.cpu_time
    );
    println!("  {}", report.tally);
    let missing = report.tally.missing();
    let lacks_events = report.runs >= RUNS_FOR_RARE_EVENTS && !missing.is_empty();
    if lacks_events {
        println!("  never happened: {}", missing.join(", "));
    }

    let failed = report.violations.first().map(|(seed, _)| *seed);
    let plan = cluster::Plan {
        protocol: protocol.clone(),
        seed: failed.unwrap_or(arguments.from),
        bug: arguments.bug,
        log: arguments.log,
    };
    let mut schedule = plan.schedule();
    if failed.is_some()
        && !arguments.keep_going
        && let Some(shrunk) = cluster::shrink(&plan)
    {
        let before = schedule.step_count();
        let after = shrunk.schedule.step_count();
        println!("seed {}, shrunk from {before} to {after} steps:", plan.seed);
        println!("{}\n{}", shrunk.schedule, shrunk.violation);
        schedule = shrunk.schedule;
    }
    if arguments.log {
        println!("{}", cluster::follow(plan, &schedule).log.join("\n"));
    }
    failed.is_none() && !lacks_events
}

#[cfg(feature = "built-in")]
fn run_scenarios(mut scenarios: Vec<cluster::Scenario>, log: bool) -> ExitCode {
    if scenarios.is_empty() {
        scenarios.extend(<cluster::Scenario as clap::ValueEnum>::value_variants());
    }
    let mut status = ExitCode::SUCCESS;
    for scenario in scenarios {
        let outcome = scenario.run(log);
        outcome.log.iter().for_each(|line| println!("{line}"));
        if let Some(violation) = outcome.violation {
            println!("{scenario}: {violation}");
            status = ExitCode::from(1);
        } else {
            println!("{scenario}: the cluster recovers");
        }
    }
    status
}

/// The program that the members run: the `quorate` beside the running program for a built-in
/// protocol, and the running program itself for any other.
fn members_program(protocol: &Subject) -> Result<PathBuf, String> {
    let here = std::env::current_exe().map_err(|error| error.to_string())?;
    let beside = if protocol.built_in().is_some() {
        here.with_file_name("quorate")
    } else {
        here
    };
    let beside = Some(beside).filter(|path| path.exists());
    let missing = "the members' program is missing: run `cargo build`";
    beside.ok_or_else(|| missing.to_owned())
}

#[cfg(feature = "built-in")]
fn run_lasting_cuts(name: &str, protocols: &Protocols) -> Result<ExitCode, String> {
    let protocol = subject(protocols, Some(name))?;
    let program = members_program(&protocol)?;
    let plan = nemesis::Plan {
        members: protocol.usual_members(),
        protocol,
        clients: 1,
        pause: Duration::ZERO,
        seed: 0,
        fault_phase: Duration::ZERO,
        namespaces: false,
    };
    let count = nemesis::cuts(&plan).map_err(|it| it.to_string())?.len();
    let mut status = ExitCode::SUCCESS;
    for number in 0..count {
        match nemesis::outage(&program, &plan, number) {
            Ok((cut, time)) => println!("cut {number}: {time:.2?} without service while {cut}"),
            Err(nemesis::Failure::Violation(why)) => {
                println!("cut {number}: violation: {why}");
                status = ExitCode::from(1);
            }
            Err(error @ nemesis::Failure::Environment(_)) => return Err(error.to_string()),
        }
    }
    Ok(status)
}

/// The length of a round's fault phase.
const FAULT_PHASE: Duration = Duration::from_secs(12);

fn run_nemesis(arguments: NemesisArguments, protocols: &Protocols) -> Result<ExitCode, String> {
    let time = Duration::try_from_secs_f64(arguments.minutes * 60.0)
        .map_err(|_| "--minutes takes a number such as 10 or 0.5".to_owned())?;
    let protocol = subject(protocols, arguments.protocol.as_deref())?;
    let program = members_program(&protocol)?;
    // The first Ctrl-C ends after the current round, the second one at once.
    let stopped = Arc::new(AtomicBool::new(false));
    flag::register_conditional_shutdown(SIGINT, 130, Arc::clone(&stopped))
        .and_then(|_| flag::register(SIGINT, Arc::clone(&stopped)))
        .map_err(|error| format!("cannot handle Ctrl-C: {error}"))?;
    let started = Instant::now();
    let mut total = nemesis::Tally::default();
    let mut rounds = 0;
    while started.elapsed() < time && !stopped.load(Ordering::Relaxed) {
        let plan = nemesis::Plan {
            protocol: protocol.clone(),
            members: arguments.members,
            seed: arguments.seed + rounds,
            clients: arguments.clients.get(),
            pause: Duration::from_millis(arguments.pause_ms),
            fault_phase: FAULT_PHASE,
            namespaces: arguments.namespaces,
        };
        match nemesis::round(&program, &plan, protocols) {
            Ok(tally) => total.add(&tally),
            Err(nemesis::Failure::Violation(why)) => {
                println!(
                    "violation after {rounds} rounds, with seed {}:\n{why}",
                    plan.seed
                );
                return Ok(ExitCode::from(1));
            }
            Err(error @ nemesis::Failure::Environment(_)) => return Err(error.to_string()),
        }
        rounds += 1;
        println!(
            "{rounds} rounds in {} s: {total}",
            started.elapsed().as_secs()
        );
    }
    println!("no violation found, which proves nothing");
    Ok(ExitCode::SUCCESS)
}

/// Replays the trace that this path names. The last two components of the path are the protocol and
/// the seeded bug; the file itself is not read.
fn replay_trace(registry: &[check::Suite], trace: &Path) -> Result<(), String> {
    let bug = trace.file_stem().unwrap_or_default().to_string_lossy();
    let folder = trace.parent().and_then(Path::file_name);
    let (protocol, check) = match folder {
        Some(folder) => select(registry, &folder.to_string_lossy(), Some(bug.to_string()))?,
        None => select(registry, &bug, None)?,
    };
    let none = || format!("{bug} violates nothing, so it has no trace");
    let property = match check.expected {
        check::Expected::Holds { .. } => return Err(none()),
        check::Expected::Unpinned => "the property".into(),
        check::Expected::Violates { property, .. } => format!("{property:?}"),
    };
    let script = script_of(check)?.ok_or_else(none)?;
    let program = std::env::current_exe().map_err(|error| error.to_string())?;
    let command = |arguments: &NodeArguments| {
        let mut command = std::process::Command::new(&program);
        command
            .args(["run-node", protocol.name, &bug])
            .arg(arguments.node.to_string())
            .arg(arguments.controller.to_string())
            .arg(&arguments.data);
        command
    };
    println!("{bug}: {}", check.summary());
    let count = trace_replay::replay(&script, &command, &mut |step| println!("{step}"))
        .map_err(|error| error.to_string())?;
    println!("{count} processes did the same, byte by byte: {property} is violated here, too");
    Ok(())
}
