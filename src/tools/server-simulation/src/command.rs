//! The commands `simulate-cluster` and `nemesis` of a user's program.

use std::env;
use std::error::Error;
use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::{ArgMatches, FromArgMatches as _, Subcommand};
use quorate_server::Failure;
use quorate_server::command::fail;
use serde::Serialize;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use crate::nemesis::{Nemesis, NemesisError};
use crate::properties::Coverage;
use crate::simulation::{Simulation, SimulationError};
use crate::totals::Totals;
use crate::violation::Violation;
use crate::workload::{DynWorkload as _, Workload};

/// The exit status after Ctrl-C, as a shell reports it.
const INTERRUPTED: u8 = 130;

#[derive(Subcommand)]
enum Command {
    /// Runs whole nodes on a simulated network, disk and clock, with crashes and torn writes
    SimulateCluster {
        /// The number of runs
        #[arg(long, value_name = "COUNT", default_value_t = 100)]
        seeds: u64,
        /// Repeats one run, and prints its whole history if it fails
        #[arg(long, conflicts_with = "seeds")]
        seed: Option<u64>,
        /// Seeds a bug that the simulation should catch: messages leave before their flush
        #[arg(long)]
        send_before_flush: bool,
    },
    /// Runs the nodes as processes on this host, and kills, pauses and partitions them
    Nemesis {
        /// The time for which faults are injected. Each kind is injected at least once
        #[arg(long = "minutes", value_name = "N", default_value = "1", value_parser = minutes)]
        time: Duration,
    },
}

/// Adds the two commands to a program, which must have the server's commands too.
pub fn add_commands(parser: clap::Command) -> clap::Command {
    Command::augment_subcommands(parser)
}

/// Runs the command in `matches` on a cluster of `nodes` nodes. Returns `None` if it is not one of
/// those that [`add_commands`] adds.
pub fn run<C: Clone + Debug + Eq + Hash + Serialize + Send + Sync + 'static>(
    matches: &ArgMatches,
    nodes: usize,
    workload: Workload<C>,
    simulation: impl FnOnce(Workload<C>) -> Simulation,
) -> Option<ExitCode> {
    let name = matches
        .subcommand_name()
        .filter(|name| Command::has_subcommand(name))?;
    if workload.contacts().is_empty() {
        let mistake = format!("`{name}` needs client requests: add some with `.client([..])`");
        return Some(fail(&Failure::Invalid(mistake)));
    }
    let checks = workload.clone();
    let outcome = match Command::from_arg_matches(matches).unwrap_or_else(|error| error.exit()) {
        Command::SimulateCluster {
            seeds,
            seed,
            send_before_flush,
        } => simulate(simulation(workload), seeds, seed, send_before_flush),
        Command::Nemesis { time } => {
            let words = |request: &C| {
                // The port refuses a text that is no JSON, and the history then shows its reason.
                let json = serde_json::to_string(request).unwrap_or_else(|error| error.to_string());
                vec!["CALL".into(), "@json".into(), json]
            };
            let program = env::current_exe().unwrap_or_else(|_| program().into());
            run_nemesis(Nemesis::new(program, nodes, workload, words), time)
        }
    };
    Some(outcome.map_or_else(
        |status| status,
        |totals| pass(&totals, checks.is_checked(), &checks.coverage()),
    ))
}

fn simulate(
    mut simulation: Simulation,
    seeds: u64,
    only: Option<u64>,
    sends_before_flush: bool,
) -> Result<Totals, ExitCode> {
    let mut flag = "";
    if sends_before_flush {
        simulation = simulation.sending_before_flush();
        flag = " --send-before-flush";
    }
    let outcome = match only {
        Some(seed) => simulation.run([seed]),
        None => simulation.run(0..seeds),
    };
    outcome.map_err(|error| {
        let SimulationError::Failed {
            seed,
            violation,
            history,
        } = &error
        else {
            return report(&error, None);
        };
        if only.is_some() {
            print(format_args!("{history}seed {seed}: {violation}"));
        } else {
            print(&error);
            let command = format!("{} simulate-cluster --seed {seed}{flag}", program());
            print(format_args!(
                "To repeat this run, and see its whole history: {command}"
            ));
        }
        verdict(Some(violation))
    })
}

fn run_nemesis(nemesis: Nemesis, time: Duration) -> Result<Totals, ExitCode> {
    let is_interrupted = Arc::default();
    for signal in [SIGINT, SIGTERM, SIGHUP] {
        signal_hook::flag::register(signal, Arc::clone(&is_interrupted))
            .map_err(|error| fail(&Failure::invalid(error)))?;
    }
    let outcome = nemesis.interrupted_by(is_interrupted).run(time);
    outcome.map_err(|error| match &error {
        NemesisError::Failed { violation, .. } => report(&error, Some(violation)),
        NemesisError::Uneventful(_) => report(&error, None),
        NemesisError::Interrupted => ExitCode::from(INTERRUPTED),
        NemesisError::Io(_) => fail(&Failure::invalid(error)),
    })
}

/// Prints the verdict on runs without a violation, which is no pass if they checked nothing.
fn pass(totals: &Totals, is_linearizable: bool, coverage: &Coverage) -> ExitCode {
    let mut text = totals.to_string();
    for name in &coverage.checked {
        text += &format!("Checked: {name:?}\n");
    }
    for name in &coverage.unchecked {
        text += &format!("Not checked by this command: {name:?}\n");
    }
    let shown = match (is_linearizable, coverage.checked.is_empty()) {
        (true, true) => "the replies are linearizable",
        (true, false) => "the replies are linearizable, and the checked properties hold",
        (false, false) => "the checked properties hold",
        (false, true) => {
            print(format_args!(
                "{text}Nothing was checked. Give the model `.linearizable(..)`, or an \
                 `.always(..)` that reads no messages. For the nemesis, it must read no nodes \
                 either."
            ));
            return verdict(None);
        }
    };
    print(format_args!("{text}PASS (random runs): {shown}"));
    ExitCode::SUCCESS
}

fn report(error: &dyn Error, violation: Option<&Violation>) -> ExitCode {
    print(error);
    verdict(violation)
}

fn verdict(violation: Option<&Violation>) -> ExitCode {
    let (word, status) = match violation {
        None | Some(Violation::Undecided(_) | Violation::Restless(_)) => ("INCONCLUSIVE", 3),
        Some(_) => ("VIOLATION", 1),
    };
    print(word);
    ExitCode::from(status)
}

fn print(line: impl Display) {
    quorate_text::outln!("{line}");
}

/// The program as the user has typed it.
fn program() -> String {
    env::args_os()
        .next()
        .unwrap_or_default()
        .to_string_lossy()
        .into()
}

fn minutes(text: &str) -> Result<Duration, &'static str> {
    let minutes: Option<f64> = text.parse().ok();
    let time = minutes.and_then(|minutes| Duration::try_from_secs_f64(minutes * 60.0).ok());
    time.ok_or("expected a number of minutes, such as 10 or 0.5")
}
