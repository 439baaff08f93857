//! The `main` function of a program for a protocol of your own.

use std::process::ExitCode;

use quorate_checker::calls::WorldOf;
use quorate_checker::check::Check;
use quorate_machine::protocol::Protocol;
#[cfg(feature = "proofs")]
use quorate_prover::Specification;
#[cfg(feature = "protocols")]
use {
    crate::state_machine::Replica, quorate_checker::calls::AnsweringWorld,
    quorate_protocols::consensus::raft::StateMachine,
};

/// The commands that a program has only with the feature `deploy`.
pub const DEPLOY_COMMANDS: &[&str] = &[
    "init",
    "bootstrap",
    "serve",
    "call",
    "status",
    "keygen",
    "rekey",
    "backup",
    "restore",
    "extend",
    "join",
    "replace",
    "export",
    "import",
    "salvage",
    "timeouts",
    "simulate-cluster",
    "nemesis",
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
    ///
    /// With the feature `proofs`, the command `prove NAME.spec` proves a specification. With the
    /// feature `inference`, it also searches for the invariants that the proof lacks.
    fn main(self) -> ExitCode {
        self.main_with([])
    }

    /// Like [`Self::main`], but `others` adds further worlds and seeded bugs to check.
    fn main_with(self, others: impl IntoIterator<Item = Check>) -> ExitCode;

    /// Like [`Self::main_with`], but `specifications` are those that the command `prove` proves if
    /// it is given no file.
    #[cfg(feature = "proofs")]
    fn main_with_proofs(
        self,
        specifications: &[&'static Specification],
        others: impl IntoIterator<Item = Check>,
    ) -> ExitCode {
        prove_if_asked(specifications).unwrap_or_else(|| self.main_with(others))
    }
}

impl<P: Protocol> Main for WorldOf<P> {
    fn main_with(self, others: impl IntoIterator<Item = Check>) -> ExitCode {
        let original = std::sync::Arc::new(quorate_checker::tooling::AnyWorld::clone(&self));
        let others = others.into_iter().map(|it| it.compared_with(&original));
        #[cfg(feature = "deploy")]
        return main(|| quorate_server_simulation::program::main_of_protocol(self, others));
        #[cfg(not(feature = "deploy"))]
        main(|| check(self.into(), others))
    }
}

/// The program serves the state machine as `quorate` serves `raft`, with the same operations.
#[cfg(feature = "protocols")]
impl<S: StateMachine> Main for AnsweringWorld<Replica<S>> {
    fn main_with(self, others: impl IntoIterator<Item = Check>) -> ExitCode {
        #[cfg(feature = "deploy")]
        return main(|| {
            let factory = quorate_server::served::state::factory::<S>;
            quorate_server_simulation::program::main_of_world(self, others, factory)
        });
        #[cfg(not(feature = "deploy"))]
        main(|| check(self.into(), others))
    }
}

/// Runs the command `prove`, or leaves any other to `run`.
fn main(run: impl FnOnce() -> ExitCode) -> ExitCode {
    #[cfg(feature = "proofs")]
    if let Some(status) = prove_if_asked(&[]) {
        return status;
    }
    #[cfg(feature = "distributed-search")]
    quorate_distributed_search::install();
    run()
}

/// The command that is to be run, or whose help is asked for.
#[cfg(any(feature = "proofs", not(feature = "deploy")))]
fn command() -> Option<String> {
    let first = std::env::args_os().skip(1).find(|word| word != "help");
    first?.into_string().ok()
}

/// Runs the command `prove`. Returns `None` if the command line has another command.
#[cfg(feature = "proofs")]
fn prove_if_asked(specifications: &[&'static Specification]) -> Option<ExitCode> {
    use clap::Parser;
    use quorate_prover::cli::{BuiltIn, Prove};

    #[derive(Parser)]
    enum Command {
        Prove(Prove),
    }

    // The command is recognised before parsing, because with the feature `deploy` the other
    // commands are parsed by the simulator, which does not depend on the prover.
    if command()? != "prove" {
        return None;
    }
    let Command::Prove(prove) = Command::parse();
    let built_in = specifications.iter().map(|&specification| BuiltIn {
        specification,
        protocols: &[],
    });
    #[cfg(feature = "inference")]
    let search: Option<quorate_prover::Search> = Some(quorate_inference::search);
    #[cfg(not(feature = "inference"))]
    let search = None;
    Some(prove.run(&built_in.collect::<Vec<_>>(), search))
}

/// Runs the checker's command line, and answers each of [`DEPLOY_COMMANDS`] with advice.
#[cfg(not(feature = "deploy"))]
fn check(
    world: quorate_checker::tooling::AnyWorld,
    others: impl IntoIterator<Item = Check>,
) -> ExitCode {
    use quorate_checker::check::Suite;
    use quorate_checker::cli;

    /// The exit status for bad usage.
    const INVALID: u8 = 2;

    // The command is recognised before parsing, because only the server knows its arguments.
    if let Some(command) = command().filter(|word| DEPLOY_COMMANDS.contains(&word.as_str())) {
        eprintln!(
            "{}: `{command}` needs the cargo feature `deploy`. In Cargo.toml, add it to the \
             features of quorate, and build again:\n\n    features = [\"checker\", \"deploy\"]",
            cli::program()
        );
        return ExitCode::from(INVALID);
    }
    let suites = [Suite::new(world, others)];
    let parser = cli::parser(&suites);
    // Only for the list in `--help`: `prove_if_asked` has run this command already.
    #[cfg(feature = "proofs")]
    let parser = parser.subcommand(<quorate_prover::cli::Prove as clap::Args>::augment_args(
        clap::Command::new("prove"),
    ));
    let parser = parser.after_help(format!(
        "With the cargo feature `deploy` of quorate, there are also the commands {}.",
        DEPLOY_COMMANDS.join(", ")
    ));
    cli::execute(&suites, &parser.get_matches(), cli::Extras::default())
}
