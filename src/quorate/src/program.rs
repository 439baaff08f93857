//! The `main` function of a program for a protocol of your own.

use std::fmt::Debug;
use std::ops::Deref;
use std::process::ExitCode;

use quorate_checker::calls::ModelOf;
use quorate_checker::check::{Check, Suite, Table};
use quorate_checker::cli;
use quorate_checker::tooling::DynModel;
use quorate_machine::Machine;
use quorate_machine::protocol::Protocol;
#[cfg(feature = "proofs")]
use quorate_prover::Specification;
#[cfg(feature = "deploy")]
use {
    crate::fault_tests,
    quorate_checker::calls::Answers,
    quorate_server::Service,
    quorate_server_simulation::{SeenNode, Simulation, Workload},
    quorate_udp::Deployment,
};
#[cfg(feature = "protocols")]
use {
    crate::state_machine::Replica, quorate_checker::calls::AnsweringModel,
    quorate_protocols::consensus::raft::StateMachine,
};

/// The commands that a program has only with the feature `deploy`.
pub const DEPLOY_COMMANDS: &[&str] = &[
    "init",
    "serve",
    "call",
    "status",
    "member",
    "completions",
    "simulate-cluster",
    "nemesis",
];

/// The exit status for bad usage.
const INVALID: u8 = 2;

/// Provides the whole `main` function of a protocol's program.
pub trait Main: Sized {
    /// Parses the command line and runs the command. The default command model-checks this model.
    ///
    /// With the feature `deploy`, [further commands](DEPLOY_COMMANDS) run the model's protocol on a
    /// cluster with at least as many members as the model has nodes. Without the feature, those
    /// commands say how to turn it on. The fault tests, `simulate-cluster` and `nemesis`, have as
    /// many nodes as the model. Each of the model's clients repeats its script there. The
    /// replies must fit the model's `linearizable`, and its `always` properties must hold.
    ///
    /// A new cluster is named after the model, and keeps its name if the model gets another. The
    /// fields of the protocol's struct are its settings.
    ///
    /// `serve` and `nemesis` refuse to run unless some model has the default
    /// [network](quorate_checker::Network), because the real network guarantees no more than that
    /// one does.
    ///
    /// With the feature `proofs`, the command `prove NAME.spec` proves a specification, and
    /// searches for the invariants that the proof lacks.
    #[track_caller]
    fn main(self) -> ExitCode {
        self.main_with([])
    }

    /// Like [`Self::main`], but `others` adds further models and seeded bugs to check.
    #[track_caller]
    fn main_with(self, others: impl IntoIterator<Item = Check>) -> ExitCode;

    /// Like [`Self::main_with`], but `specifications` are those that the command `prove` proves if
    /// it is given no file.
    #[cfg(feature = "proofs")]
    #[track_caller]
    fn main_with_proofs(
        self,
        specifications: &[&'static Specification],
        others: impl IntoIterator<Item = Check>,
    ) -> ExitCode {
        if let Some(status) = prove_if_asked(specifications) {
            return status;
        }
        self.main_with(others)
    }
}

/// A model whose protocol a program can deploy.
pub trait Deployable: Into<DynModel> + Deref<Target = DynModel> {
    /// Runs the command line on `suite`. The commands that deploy use the protocol of this model.
    fn main_of(self, suite: Suite) -> ExitCode;
}

impl<P: Protocol> Deployable for ModelOf<P> {
    fn main_of(self, suite: Suite) -> ExitCode {
        #[cfg(feature = "deploy")]
        return main(|| {
            let sizes = self.len()..=64;
            let first_protocol = self
                .machines()
                .next()
                .map(|node| node.machine().protocol.clone());
            let protocol = || first_protocol.clone().expect("a valid model has nodes");
            deploy(
                &self,
                suite,
                std::convert::identity,
                |name| Service::protocol(name, sizes, protocol()),
                |name, nodes, workload| {
                    Simulation::new(Deployment::protocol(name, &protocol()), nodes, workload)
                },
            )
        });
        #[cfg(not(feature = "deploy"))]
        main(|| check(suite))
    }
}

/// The program serves the state machine as `quorate` serves `raft`, with the same commands.
#[cfg(feature = "protocols")]
impl<S: StateMachine> Deployable for AnsweringModel<Replica<S>> {
    fn main_of(self, suite: Suite) -> ExitCode {
        #[cfg(feature = "deploy")]
        return main(|| {
            deploy(
                &self,
                suite,
                fault_tests::as_replica::<S>,
                quorate_server::state_machine::service::<S>,
                fault_tests::simulate_state_machine::<S>,
            )
        });
        #[cfg(not(feature = "deploy"))]
        main(|| check(suite))
    }
}

impl<P: Protocol> Main for ModelOf<P> {
    fn main_with(self, others: impl IntoIterator<Item = Check>) -> ExitCode {
        let original = std::sync::Arc::new(DynModel::clone(&self));
        let others = others
            .into_iter()
            .map(|other| other.compared_with(&original));
        let suite = Suite::new(DynModel::clone(&self), others);
        self.main_of(suite)
    }
}

#[cfg(feature = "protocols")]
impl<S: StateMachine> Main for AnsweringModel<Replica<S>> {
    fn main_with(self, others: impl IntoIterator<Item = Check>) -> ExitCode {
        let suite = Suite::new(DynModel::clone(&self), others);
        self.main_of(suite)
    }
}

/// The program checks the table's whole suite, and deploys the protocol of the table's first model
/// under the name of the suite.
impl<M, R, L, W> Main for Table<'_, M, R, L, W>
where
    M: Machine,
    R: Clone + Debug + Send + Sync + 'static,
    L: Clone + Debug + Default + Send + Sync + 'static,
    W: Deployable + 'static,
{
    fn main_with(self, others: impl IntoIterator<Item = Check>) -> ExitCode {
        let (mut suite, first) = self.into_suite();
        let Some(first) = first else {
            eprintln!(
                "{}: the table has no model: add one with `.holds(..)`",
                cli::program()
            );
            return ExitCode::from(INVALID);
        };
        let original = std::sync::Arc::new(DynModel::clone(&first));
        let others = others.into_iter();
        suite.extend(others.map(|other| other.compared_with(&original)));
        first.main_of(suite)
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

    // The command is recognised before parsing, because only here are the specifications known.
    if command()? != "prove" {
        return None;
    }
    let Command::Prove(prove) = Command::parse();
    let built_in = specifications.iter().map(|&specification| BuiltIn {
        specification,
        protocols: &[],
    });
    Some(prove.run(
        &built_in.collect::<Vec<_>>(),
        Some(quorate_inference::search),
    ))
}

/// The checker's commands, and `prove`.
fn parser(suites: &[Suite]) -> clap::Command {
    let parser = cli::parser(suites);
    // Only for the list in `--help`: `prove_if_asked` has run this command already.
    #[cfg(feature = "proofs")]
    let parser = parser.subcommand(<quorate_prover::cli::Prove as clap::Args>::augment_args(
        clap::Command::new("prove"),
    ));
    parser
}

/// Runs the checker's command line, with the server's commands and the fault tests. `service` and
/// `simulation` get the model's name, and the latter also its number of nodes.
#[cfg(feature = "deploy")]
fn deploy<M: Answers, D: Machine>(
    model: &AnsweringModel<M>,
    suite: Suite,
    as_modelled: fn(SeenNode<D>) -> SeenNode<M>,
    service: impl FnOnce(&str) -> Service,
    simulation: impl FnOnce(&str, usize, Workload<M::Request>) -> Simulation,
) -> ExitCode {
    use quorate_server::{Failure, command};
    use quorate_server_simulation::command as fault_command;

    if let Err(mistake) = model.validate() {
        return command::fail(&Failure::Invalid(mistake.into()));
    }
    let nodes = model.len();
    let workload = fault_tests::workload(model, as_modelled);
    let suites = [suite];
    let name = suites[0].name;
    let services = [service(name).under_any_name()];
    let parser = fault_command::add_commands(command::add_commands(parser(&suites), &services));
    let matches = cli::parse(parser.clone());
    if matches!(matches.subcommand_name(), Some("serve" | "nemesis"))
        && let Err(refusal) = suites[0].require_deployed_network()
    {
        return command::fail(&Failure::invalid(refusal));
    }
    let simulation = |workload| simulation(name, nodes, workload);
    command::run(parser, &matches, &services)
        .or_else(|| fault_command::run(&matches, nodes, workload, simulation))
        .unwrap_or_else(|| cli::execute(&suites, &matches, cli::Extras::default()))
}

/// Runs the checker's command line, and answers each of [`DEPLOY_COMMANDS`] with advice.
#[cfg(not(feature = "deploy"))]
fn check(suite: Suite) -> ExitCode {
    // The command is recognised before parsing, because only the server knows its arguments.
    if let Some(command) = command().filter(|word| DEPLOY_COMMANDS.contains(&word.as_str())) {
        eprintln!(
            "{}: `{command}` needs the cargo feature `deploy`. In Cargo.toml, add it to the \
             features of quorate, and build again:\n\n    features = [\"checker\", \"deploy\"]",
            cli::program()
        );
        return ExitCode::from(INVALID);
    }
    let suites = [suite];
    let parser = parser(&suites).after_help(format!(
        "With the cargo feature `deploy` of quorate, there are also the commands {}.",
        DEPLOY_COMMANDS.join(", ")
    ));
    cli::execute(&suites, &cli::parse(parser), cli::Extras::default())
}
