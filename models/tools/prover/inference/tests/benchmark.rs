//! Measures the search for invariants on every specification of its suite, without any proof.
//!
//! ```sh
//! cargo bench --profile dev --bench inference [NAME...]
//! ```
//!
//! Each specification is searched with three seeds and the default settings, on one thread. A
//! figure is the seconds until the prover has accepted the whole proof. A search that finds none
//! takes a minute or two, so the whole suite takes up to half an hour. The benchmark fails unless
//! each seed proves two-phase commit, the register, PBFT, and nine of the twelve classic
//! specifications.

#[path = "suite.rs"]
mod suite;

use std::process::ExitCode;
use std::time::Instant;

use quorate_prover::{SearchOptions, Specification, Verdict};

use suite::{CLASSIC, Case};

const SEEDS: [u64; 3] = [1, 2, 3];
const REQUIRED: [&str; 3] = ["two-phase-commit", "register", "pbft"];
const CLASSIC_MIN: usize = 9;

/// Prints the result of each search. Returns true if all found a proof.
fn measure(case: &Case) -> bool {
    let specification = Specification::new(case.name, case.text, "");
    let is_proved = SEEDS.map(|seed| {
        let options = SearchOptions {
            seed,
            ..SearchOptions::default()
        };
        let started = Instant::now();
        let finding = quorate_inference::search(&specification, &options);
        let name = case.name;
        let seconds = started.elapsed().as_secs_f64();
        match finding.map(|it| (it.report.verdict(), it.invariants)) {
            Ok((Verdict::Proved, count)) => {
                println!("{name}, seed {seed}: {seconds:.1} s for {count} invariants");
                return true;
            }
            Ok((verdict, _)) => println!("{name}, seed {seed}: {verdict} after {seconds:.0} s"),
            Err(mistake) => println!("{name}, seed {seed}: refused, as {}", mistake.message),
        }
        false
    });
    is_proved.iter().all(|it| *it)
}

fn main() -> ExitCode {
    let names: Vec<String> = std::env::args()
        .skip(1)
        .filter(|it| it != "--bench")
        .collect();
    if let Some(unknown) = names
        .iter()
        .find(|name| suite::all().all(|it| it.name != *name))
    {
        eprintln!("{unknown} is not in models/tools/prover/inference/tests/suite.rs");
        return ExitCode::from(2);
    }
    let chosen =
        suite::all().filter(|case| names.is_empty() || names.iter().any(|it| it == case.name));
    let proved: Vec<&str> = chosen.filter(|it| measure(it)).map(|it| it.name).collect();
    let classic = CLASSIC
        .iter()
        .filter(|it| proved.contains(&it.name))
        .count();
    println!(
        "proved with every seed: {} specifications, {classic} of them classic",
        proved.len()
    );
    let meets_bar = classic >= CLASSIC_MIN && REQUIRED.iter().all(|it| proved.contains(it));
    ExitCode::from(u8::from(names.is_empty() && !meets_bar))
}
