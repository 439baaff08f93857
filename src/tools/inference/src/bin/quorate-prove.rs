//! `quorate-prove`: proves the specifications in the files that its arguments name, and searches
//! for the invariants that their proofs lack.

use std::process::ExitCode;

use clap::Parser;
use quorate_prover::cli::Prove;

#[derive(Parser)]
#[command(name = "quorate-prove", version)]
struct Arguments {
    #[command(flatten)]
    prove: Prove,
}

fn main() -> ExitCode {
    Arguments::parse()
        .prove
        .run(&[], Some(quorate_inference::search))
}
