//! `cargo servers`: tests whole servers, with their journals and ports, under faults.

use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _, Parser};
use quorate_server_simulation::recordings::Protocols;
use quorate_server_simulation::tooling::cli::Command;

/// A simulation spends an eighth of its time in the system's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Tests whole servers under faults: in simulated clusters, and as real processes.
#[derive(Parser)]
#[command(name = "cargo servers", bin_name = "cargo servers", version)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

fn main() -> ExitCode {
    quorate_checker::trace::set_program("cargo servers");
    let protocols = Protocols::built_in();
    let matches = Command::offer(Arguments::command(), &protocols).get_matches();
    let arguments = Arguments::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    // The registry builds every world, which takes longer than many a simulation.
    let needs_worlds = matches!(
        arguments.command,
        Command::Replay { .. } | Command::RunNode { .. }
    );
    let registry = needs_worlds.then(quorate_models::registry);
    let registry = registry.unwrap_or_default();
    arguments.command.run(&registry, &protocols)
}
