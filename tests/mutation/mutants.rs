//! `cargo mutation-test`: draws small random mistakes in the protocols, and lists those that no
//! world, simulation or test catches.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Result, bail, ensure};
use clap::Args;
use rayon::prelude::*;

use crate::runs::{Runs, Switch};
use crate::sample::{self, Mutant, Sample};
use crate::schedule::{Outcome, Scheduler};
use crate::source::Source;
use crate::subjects;
use crate::switched::{self, Viability};
use crate::{Scope, checks, report};

#[derive(Args)]
pub struct Options {
    /// The CPU time after which a mutant counts as a survivor, whatever checks are left
    #[arg(long, value_name = "SECONDS", default_value_t = 10)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    budget: u32,
    #[command(flatten)]
    sample: Sample,
}

/// Tries a sample, and prints the report. A survivor is no error.
pub fn run(scope: &Scope, options: &Options) -> Result<()> {
    let subjects = subjects::select(&scope.subjects)?;
    let mut files = Vec::new();
    for subject in &subjects {
        for file in &subject.files {
            files.push((subject, Source::read(file)?));
        }
    }
    let folder = crate::scratch("mutants")?;
    let mutants = draw(&options.sample, options.sample.candidates(&files)?, &folder)?;
    if mutants.is_empty() {
        return Ok(());
    }

    let names: BTreeSet<&str> = mutants.iter().map(Mutant::name).collect();
    let built = switched::build(&folder, &names)?;
    let runs = Runs::open(&folder.join("runs.jsonl"))?;
    let mut checks = checks::all(&built.programs)?;
    checks.retain(|check| mutants.iter().any(|it| check.concerns(it.subject)));
    eprintln!("Running the cheapest of {} checks unmutated.", checks.len());
    let scheduler = Scheduler::new(&checks, &runs, f64::from(options.budget))?;
    let try_mutant = |mutant: &Mutant| {
        let switch = Switch {
            name: mutant.name(),
            number: built.numbers[mutant.name()],
        };
        let outcome = scheduler.try_mutant(switch, mutant.subject)?;
        println!("{}", report::progress(mutant, &outcome));
        Ok(outcome)
    };
    let outcomes = mutants.par_iter().with_max_len(1).map(try_mutant);
    let outcomes: Vec<Outcome> = outcomes.collect::<Result<_>>()?;
    let results: Vec<(Mutant, Outcome)> = mutants.into_iter().zip(outcomes).collect();
    report::print(&results);

    let broken = scheduler.into_broken();
    if !broken.is_empty() {
        let lines = broken.iter().map(|(it, end)| format!("{it}: {end:?}"));
        let lines = lines.collect::<Vec<_>>().join("\n");
        bail!("these checks do not pass without a mutation, so mend them first:\n{lines}");
    }
    Ok(())
}

/// The sample: the first of the candidates that compile.
fn draw<'a>(
    sample: &Sample,
    mut candidates: Vec<Mutant<'a>>,
    folder: &Path,
) -> Result<Vec<Mutant<'a>>> {
    // A change without any mutation, such as one of comments, is no mistake of the caller.
    ensure!(
        !candidates.is_empty() || sample.is_of_changes(),
        "no mutation fits the options"
    );
    let all = candidates.len();
    let mut viability = Viability::open(folder)?;
    loop {
        candidates.retain(|it| viability.of(it.name()) != Some(false));
        let drawn = sample::take(&candidates, sample.count);
        if drawn.iter().all(|it| viability.of(it.name()).is_some()) {
            let forgotten = drawn.iter().filter(|it| it.mutation.is_forgotten).count();
            println!(
                "{} of {all} mutations, by seed {}. {forgotten} are forgotten tests or operands.",
                drawn.len(),
                sample.seed
            );
            return Ok(drawn);
        }
        // The spares replace the mutations that do not compile, and usually save a second round.
        let with_spares = sample::take(&candidates, sample.count.saturating_mul(5) / 4 + 4);
        viability.check(with_spares.iter().map(Mutant::name).collect())?;
    }
}
