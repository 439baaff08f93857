//! `cargo tour`, the first command of the README: checks the quorum register, and then prints the
//! counterexample of one seeded bug.

use std::process::ExitCode;

use quorate_checker::cli::{execute, parser};

/// A fast allocator, as in `cargo model`. A search allocates and frees many small values.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    quorate_checker::trace::set_program("cargo model");
    let registry = quorate_models::registry();
    for command in ["model check register", "model trace register no-write-back"] {
        println!("$ cargo {command}");
        let matches = parser(&registry).get_matches_from(command.split(' '));
        let status = execute(&registry, &matches, None);
        if status != ExitCode::SUCCESS {
            return status;
        }
        println!();
    }
    println!("The correct register holds in every world above. The trace shows a seeded bug.");
    println!("To step through it: cargo model explore register --bug no-write-back");
    ExitCode::SUCCESS
}
