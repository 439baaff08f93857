//! `quorate-prove`: proves the specifications in the files that its arguments name.

use std::process::ExitCode;

use clap::Parser;
use quorate_proofs::cli::Prove;

#[derive(Parser)]
#[command(name = "quorate-prove", version)]
struct Arguments {
    #[command(flatten)]
    prove: Prove,
}

fn main() -> ExitCode {
    Arguments::parse().prove.run(&[])
}
