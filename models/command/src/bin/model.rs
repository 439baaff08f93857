//! `cargo model`: proves the specifications of the protocols, checks their code, and shows how
//! seeded bugs violate their properties.

use std::path::Path;
use std::process::ExitCode;

use clap::{Args as _, FromArgMatches as _};
use quorate_checker::check::Suite;
use quorate_checker::cli::{Extras, with_simulations};
use quorate_checker::tooling::export::ExportError;
use quorate_models::ROOT;
use quorate_prover::cli::Prove;

/// The gallery shows protocols, so it leaves out the adapter's models, which come last.
fn gallery(registry: &[Suite], out: &Path) -> Result<(), ExportError> {
    let protocols = registry.len() - quorate_adapter_models::NAMES.len();
    quorate_models::gallery(&registry[..protocols], out)
}

fn main() -> ExitCode {
    quorate_checker::trace::set_program("cargo model");
    quorate_distributed_search::install();
    let mut registry = quorate_models::registry();
    registry.push(quorate_models::cap_matrix());
    registry.extend(quorate_adapter_models::suites());
    let prove = Prove::augment_args(clap::Command::new("prove")).display_order(1);
    let parser = quorate_checker::cli::parser(&registry).subcommand(prove);
    let simulations = quorate_models::simulations();
    let matches = quorate_checker::cli::parse(with_simulations(parser, &registry, &simulations));
    if let Some(("prove", matches)) = matches.subcommand() {
        let prove = Prove::from_arg_matches(matches).unwrap_or_else(|error| error.exit());
        return prove.run(
            &quorate_models::specifications(),
            Some(quorate_inference::search),
        );
    }
    let extras = Extras {
        gallery: Some(gallery),
        subjects: &simulations,
        traces: Some(&Path::new(ROOT).join("tests/traces")),
    };
    quorate_checker::cli::execute(&registry, &matches, extras)
}
