//! The report on a sample of mutants.

use crate::checks::Kind;
use crate::sample::Mutant;
use crate::schedule::Outcome;

/// The lines that are printed as soon as a mutant is caught, or has no checks left.
pub fn progress(mutant: &Mutant, outcome: &Outcome) -> String {
    let line = format!("{:>5.1} s  {}", outcome.seconds(), mutant.name());
    match &outcome.caught_by {
        Some((check, report)) => format!("caught   {line}\n{:18}{check}: {report}", ""),
        None => format!("SURVIVED {line}"),
    }
}

/// The place of a mutation, and its code before and after.
fn describe(mutant: &Mutant) -> String {
    let Mutant {
        mutation, source, ..
    } = mutant;
    let one_line = |code: &str| code.split_whitespace().collect::<Vec<_>>().join(" ");
    format!(
        "{}\n  at       src/protocols/{}:{}\n  original {}\n  mutated  {}",
        mutation.name,
        source.file,
        mutation.lines.start(),
        one_line(&source.text[mutation.range.clone()]),
        one_line(&mutation.mutated_code()),
    )
}

fn print_survivor(mutant: &Mutant, outcome: &Outcome) {
    println!("\n{}", describe(mutant));
    let efforts = Kind::ALL.iter().zip(&outcome.efforts);
    let efforts = efforts.map(|(kind, effort)| match effort.untried {
        0 => format!("{} {}", effort.tried, kind.plural()),
        untried => format!("{} {} ({untried} untried)", effort.tried, kind.plural()),
    });
    println!("  survived {}", efforts.collect::<Vec<_>>().join(", "));
    if outcome.efforts.iter().all(|effort| effort.tried == 0) {
        println!("           The mutation makes no difference in any baseline that was run.");
    }
    if let Some(first) = outcome.undecided.first() {
        let count = outcome.undecided.len();
        println!("           {count} of them had no verdict, such as {first}");
    }
}

/// Prints the survivors in the order of the sources.
pub fn print(results: &[(Mutant, Outcome)]) {
    let mut survivors: Vec<&(Mutant, Outcome)> = results.iter().collect();
    survivors.retain(|(_, outcome)| outcome.caught_by.is_none());
    survivors.sort_by_key(|(it, _)| (&it.source.file, it.mutation.range.start));
    for (mutant, outcome) in &survivors {
        print_survivor(mutant, outcome);
    }

    let seconds: f64 = results.iter().map(|(_, outcome)| outcome.seconds()).sum();
    println!("\nThe runs with a mutation took {seconds:.0} s of CPU time.");
    if survivors.is_empty() {
        println!("Every mutant of the sample was caught.");
    } else {
        println!("A survivor needs a new check only if a user would notice the mistake.");
    }
    if survivors.iter().any(|(_, outcome)| outcome.untried() > 0) {
        println!("Some survivors have untried checks: see --budget and --only.");
    }
}
