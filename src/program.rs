//! The `main` function of a program for a protocol of your own.

use std::process::ExitCode;

use quorate_checker::calls::WorldOf;
use quorate_checker::check::Check;
use quorate_machine::protocol::Protocol;
#[cfg(feature = "deploy")]
use quorate_simulator::program::main_of_world as run;

/// The commands that a program has only with the feature `deploy`.
pub const DEPLOY_COMMANDS: &[&str] = &[
    "init",
    "serve",
    "call",
    "status",
    "keygen",
    "rekey",
    "backup",
    "restore",
    "simulate-cluster",
    "nemesis",
    "replay",
    "check-history",
];

/// Provides the whole `main` function of a protocol's program.
pub trait Main: Sized {
    /// Parses the command line and runs the command. The default command model-checks this world.
    ///
    /// With the feature `deploy`, [further commands](DEPLOY_COMMANDS) run the world's protocol on a
    /// cluster with at least as many members as the world has nodes. Without the feature, those
    /// commands say how to turn it on. In the fault tests (`simulate-cluster` and `nemesis`),
    /// clients repeat the calls of this world's clients.
    ///
    /// `serve` and `nemesis` refuse to run unless some world has the default
    /// [network](quorate_checker::Network), because the real network guarantees no more than that
    /// one does.
    fn main(self) -> ExitCode {
        self.main_with([])
    }

    /// Like [`Self::main`], but `others` adds further worlds and seeded bugs to check.
    fn main_with(self, others: impl IntoIterator<Item = Check>) -> ExitCode;
}

impl<P: Protocol> Main for WorldOf<P> {
    fn main_with(self, others: impl IntoIterator<Item = Check>) -> ExitCode {
        #[cfg(feature = "cluster")]
        quorate_cluster::install();
        run(self, others)
    }
}

/// Runs the checker's command line, and answers each of [`DEPLOY_COMMANDS`] with advice.
#[cfg(not(feature = "deploy"))]
fn run<P: Protocol>(world: WorldOf<P>, others: impl IntoIterator<Item = Check>) -> ExitCode {
    use quorate_checker::check::Suite;
    use quorate_checker::cli;

    /// The exit status for bad usage.
    const INVALID: u8 = 2;

    // The command is recognised before parsing, because only the server knows its arguments.
    let first = std::env::args_os().skip(1).find(|word| word != "help");
    let command = first.as_ref().and_then(|word| word.to_str());
    if let Some(command) = command.filter(|word| DEPLOY_COMMANDS.contains(word)) {
        eprintln!(
            "{}: `{command}` needs the cargo feature `deploy`. In Cargo.toml, add it to the \
             features of quorate, and build again:\n\n    features = [\"checker\", \"deploy\"]",
            cli::program()
        );
        return ExitCode::from(INVALID);
    }
    let suites = [Suite::new(world.into(), others)];
    let parser = cli::parser(&suites).after_help(format!(
        "With the cargo feature `deploy` of quorate, there are also the commands {}.",
        DEPLOY_COMMANDS.join(", ")
    ));
    cli::execute(&suites, &parser.get_matches(), None)
}
