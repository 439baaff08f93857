//! Measures the search for invariants on every specification of its suite, without any proof.
//!
//! ```sh
//! cargo bench --profile dev -p quorate-inference --bench inference [NAME...]
//! ```
//!
//! Each specification is searched with three seeds and the default settings, on one thread. A
//! figure is the seconds until the prover has accepted the whole proof. A search that finds none
//! takes a minute or two, so the whole suite takes up to half an hour. The benchmark fails unless
//! each seed proves two-phase commit, the register, PBFT, and 31 specifications in all.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Instant;

use quorate_prover::{SearchOptions, Specification, Verdict};

const SEEDS: [u64; 3] = [1, 2, 3];
const SHIPPED: [&str; 4] = [
    "two-phase-commit",
    "quorum-register",
    "pbft",
    "paxos-commit",
];
const REQUIRED: [&str; 3] = ["two-phase-commit", "quorum-register", "pbft"];
const PROVED_MIN: usize = 31;

/// Some specifications that quorate ships, and those of this package's tests. None has a proof.
fn suite() -> Vec<Specification> {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut files: Vec<PathBuf> = package
        .join("tests/specifications")
        .read_dir()
        .expect("the folder exists")
        .map(|entry| entry.expect("an entry can be read").path())
        .collect();
    files.sort();
    SHIPPED
        .iter()
        .map(|name| package.join("../../../models/specs").join(name))
        .chain(files)
        .map(|file| Specification::read(&file).expect("the file can be read"))
        .map(|read| read.with_texts(read.text(), ""))
        .collect()
}

/// Prints the result of each search. Returns true if all found a proof.
fn measure(specification: &Specification) -> bool {
    let is_proved = SEEDS.map(|seed| {
        let options = SearchOptions {
            seed,
            ..SearchOptions::default()
        };
        let started = Instant::now();
        let finding = quorate_inference::search(specification, &options);
        let name = specification.name();
        let seconds = started.elapsed().as_secs_f64();
        match finding.map(|finding| (finding.report.verdict(), finding.invariants)) {
            Ok((Verdict::Proved, count)) => {
                println!("{name}, seed {seed}: {seconds:.1} s for {count} invariants");
                return true;
            }
            Ok((verdict, _)) => println!("{name}, seed {seed}: {verdict} after {seconds:.0} s"),
            Err(mistake) => println!("{name}, seed {seed}: refused, as {}", mistake.message),
        }
        false
    });
    is_proved.iter().all(|proved| *proved)
}

fn main() -> ExitCode {
    let names: Vec<String> = std::env::args()
        .skip(1)
        .filter(|argument| argument != "--bench")
        .collect();
    let suite = suite();
    let known: Vec<&str> = suite.iter().map(Specification::name).collect();
    if let Some(unknown) = names.iter().find(|name| !known.contains(&name.as_str())) {
        eprintln!("{unknown} is not among {}", known.join(", "));
        return ExitCode::from(2);
    }
    let proved: Vec<&str> = suite
        .iter()
        .filter(|case| names.is_empty() || names.iter().any(|name| name == case.name()))
        .filter(|case| measure(case))
        .map(Specification::name)
        .collect();
    println!("proved with every seed: {} specifications", proved.len());
    let meets_bar = proved.len() >= PROVED_MIN && REQUIRED.iter().all(|name| proved.contains(name));
    ExitCode::from(u8::from(names.is_empty() && !meets_bar))
}
