//! `cargo tour`, the first command of the README. Without arguments, it is a [`walkthrough`] of
//! Raft. With arguments, it has the commands of `cargo model`, for the one-file protocols alone.
//! It is not optimised, so it compiles sooner than `cargo model`, and searches more slowly.

mod figure;
mod walkthrough;

use std::error::Error;
use std::path::Path;
use std::process::ExitCode;

use clap::{Args as _, FromArgMatches as _};
use quorate_checker::check::Suite;
use quorate_checker::cli::{self, Extras};
use quorate_checker::tooling::advise_if_slow;
use quorate_papers_models::counts::Table;
use quorate_papers_models::{
    ROOT, cap_store, epidemics_paper, paxos_paper, pbft_paper, raft_paper, strong_store,
};
use quorate_prover::cli::{BuiltIn, Prove};
use quorate_text::output::notify;

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

fn main() -> ExitCode {
    quorate_checker::trace::set_program("cargo tour");
    if std::env::args_os().len() == 1 {
        return walkthrough::run();
    }
    advise_if_slow(
        "`cargo tour` is not optimised. `cargo model` takes the same arguments and searches \
         faster, but first compiles for some minutes.",
    );
    let registry = [
        paxos_paper::protocol(),
        raft_paper::protocol(),
        pbft_paper::protocol(),
        cap_store::protocol(),
        strong_store::protocol(),
        epidemics_paper::protocol(),
    ]
    .map(|suite| Table::stored().pin(suite));
    let status = execute(&registry);
    if status == ExitCode::from(2)
        && let Some(name) = absent_protocol(&registry)
    {
        notify(format_args!(
            "The tour lacks `{name}`. Give the same arguments to `cargo model`."
        ));
    }
    status
}

fn execute(registry: &[Suite]) -> ExitCode {
    let prove = Prove::augment_args(clap::Command::new("prove")).display_order(1);
    let matches = cli::parse(cli::parser(registry).subcommand(prove));
    if let Some(("prove", matches)) = matches.subcommand() {
        let prove = Prove::from_arg_matches(matches).unwrap_or_else(|error| error.exit());
        return prove.run(&specifications(), None);
    }
    let extras = Extras {
        traces: Some(&Path::new(ROOT).join("tests/traces")),
        ..Extras::default()
    };
    cli::execute(registry, &matches, extras)
}

/// A protocol that only `cargo model` has, if an argument names one, perhaps within a path.
fn absent_protocol(registry: &[Suite]) -> Option<&'static str> {
    let arguments: Vec<_> = std::env::args_os().skip(1).collect();
    let is_named = |name: &str| {
        let mut words = arguments
            .iter()
            .flat_map(|argument| Path::new(argument).iter());
        words.any(|word| word.to_string_lossy().replace('-', "_") == name)
    };
    let models = Table::stored().0.keys();
    let mut protocols = models.filter_map(|model| model.split('/').next());
    protocols.find(|name| is_named(name) && registry.iter().all(|suite| suite.name != *name))
}

fn specifications() -> [BuiltIn; 6] {
    let of = |specification, protocols| BuiltIn {
        specification,
        protocols,
    };
    [
        of(&quorate_specs::PAXOS, &["paxos_paper"]),
        of(&quorate_specs::RAFT, &["raft_paper"]),
        of(&quorate_specs::PBFT, &["pbft_paper"]),
        of(&quorate_specs::QUORUM_REGISTER, &["cap_store"]),
        of(&quorate_specs::STRONG_STORE, &["strong_store"]),
        of(&quorate_specs::EPIDEMICS, &["epidemics_paper"]),
    ]
}
