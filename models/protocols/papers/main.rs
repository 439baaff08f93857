//! `cargo papers`: the commands of `cargo model`, for the one-file protocols alone. The program
//! shares the unoptimised build of `cargo tour`, so it starts sooner, and searches more slowly.

// The crate that has this module depends on the models of all protocols.
#[path = "../counts.rs"]
pub mod counts;

use std::path::Path;
use std::process::ExitCode;

use clap::{Args as _, FromArgMatches as _};
use quorate_checker::cli::{self, Extras};
use quorate_checker::tooling::advise_if_slow;
use quorate_papers_models::{cap, epidemics_paper, paxos_paper, pbft_paper, store};
use quorate_prover::cli::{BuiltIn, Prove};
use quorate_tour::raft_paper;

use crate::counts::Table;

/// The stored counterexamples of the checkout in which this program was built.
const TRACES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tests/traces");

fn main() -> ExitCode {
    quorate_checker::trace::set_program("cargo papers");
    advise_if_slow(
        "`cargo papers` is not optimised. `cargo model` takes the same arguments and searches \
         faster, but first compiles for some minutes.",
    );
    let registry = [
        paxos_paper::protocol(),
        raft_paper::protocol(),
        pbft_paper::protocol(),
        cap::protocol(),
        store::protocol(),
        epidemics_paper::protocol(),
    ];
    let registry = registry.map(|suite| Table::built_in().pin(suite));
    let prove = Prove::augment_args(clap::Command::new("prove")).display_order(1);
    let matches = cli::parser(&registry).subcommand(prove).get_matches();
    if let Some(("prove", matches)) = matches.subcommand() {
        let prove = Prove::from_arg_matches(matches).unwrap_or_else(|error| error.exit());
        return prove.run(&specifications(), None);
    }
    let extras = Extras {
        traces: Some(Path::new(TRACES)),
        ..Extras::default()
    };
    cli::execute(&registry, &matches, extras)
}

fn specifications() -> [BuiltIn; 5] {
    let of = |specification, protocols| BuiltIn {
        specification,
        protocols,
    };
    [
        of(&paxos_paper::SPECIFICATION, &["paxos_paper"]),
        of(&raft_paper::SPECIFICATION, &["raft_paper"]),
        of(&pbft_paper::SPECIFICATION, &["pbft_paper"]),
        of(&cap::SPECIFICATION, &["cap"]),
        of(&store::SPECIFICATION, &["store"]),
    ]
}
