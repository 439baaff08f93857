//! `cargo adequacy mutants`: draws small random mistakes in the protocols, and requires that the
//! worlds, the simulator or the laws catch each serious one.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Result, bail, ensure};
use clap::Args;
use rayon::prelude::*;

use crate::runs::{Runs, Switch};
use crate::sample::{Mutant, Sample};
use crate::source::Source;
use crate::subjects;
use crate::switched::{self, Viability};
use crate::trial::{Court, Fate};
use crate::{Scope, judges, report};

#[derive(Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub struct Options {
    /// The CPU time after which a mutant counts as a survivor, whatever judges are left
    #[arg(long, value_name = "SECONDS", default_value_t = 10)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    budget: u32,
    /// Try every judge. This takes minutes for each survivor, so combine it with --only or --again
    #[arg(long, conflicts_with = "budget")]
    no_budget: bool,
    /// The number of simulated clusters of each served protocol
    #[arg(long, value_name = "SEEDS", default_value_t = 40)]
    simulations: u64,
    /// Of the sample, try only the mutants that no earlier command has caught, and that are not
    /// recorded as harmless
    #[arg(long)]
    again: bool,
    /// Run no judge on the mutants that are recorded as harmless, which would use up their budgets
    #[arg(long)]
    skip_harmless: bool,
    /// Print the sample, and run no judge
    #[arg(long)]
    list: bool,
    #[command(flatten)]
    sample: Sample,
}

/// Tries a sample, and prints the report. True if every survivor is recorded as harmless.
pub fn run(scope: &Scope, options: &Options) -> Result<bool> {
    let subjects = subjects::select(&scope.subjects)?;
    let mut files = Vec::new();
    for subject in &subjects {
        for file in &subject.files {
            files.push((subject, Source::read(file)?));
        }
    }
    let folder = crate::scratch("mutants")?;
    let mut mutants = draw(&options.sample, options.sample.candidates(&files)?, &folder)?;
    if options.list {
        for mutant in &mutants {
            println!("\n{}", report::describe(mutant));
        }
        return Ok(true);
    }
    if mutants.is_empty() {
        return Ok(true);
    }

    let names: BTreeSet<&str> = mutants.iter().map(Mutant::name).collect();
    let built = switched::build(&folder, &names)?;
    let runs = Runs::open(&folder.join("runs.jsonl"))?;
    if options.again {
        mutants.retain(|it| !it.is_harmless() && runs.earlier_catcher(it.name()).is_none());
        println!("Trying {} of them again.", mutants.len());
    }
    let mut judges = judges::all(&built.programs, scope.skip_above, options.simulations)?;
    judges.retain(|judge| mutants.iter().any(|it| judge.concerns(it.subject)));
    let budget_seconds = if options.no_budget {
        f64::INFINITY
    } else {
        f64::from(options.budget)
    };
    eprintln!("Running the cheapest of {} judges unmutated.", judges.len());
    let court = Court::new(&judges, &runs, budget_seconds)?;
    let try_mutant = |mutant: &Mutant| {
        if options.skip_harmless && mutant.is_harmless() {
            return Ok(Fate::default());
        }
        let switch = Switch {
            name: mutant.name(),
            number: built.numbers[mutant.name()],
        };
        let fate = court.try_mutant(switch, mutant.subject)?;
        println!("{}", report::progress(mutant, &fate));
        Ok(fate)
    };
    let fates = mutants.par_iter().with_max_len(1).map(try_mutant);
    let fates: Vec<Fate> = fates.collect::<Result<_>>()?;
    let results: Vec<(Mutant, Fate)> = mutants.into_iter().zip(fates).collect();
    let is_adequate = report::print(&subjects, &results, options.skip_harmless);

    let broken = court.into_broken();
    if !broken.is_empty() {
        let lines = broken.iter().map(|(it, end)| format!("{it}: {end:?}"));
        let lines = lines.collect::<Vec<_>>().join("\n");
        bail!("these judges do not pass without a mutation, so mend them first:\n{lines}");
    }
    Ok(is_adequate)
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
        let drawn = sample.take(&candidates, sample.count);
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
        let with_spares = sample.take(&candidates, sample.count.saturating_mul(5) / 4 + 4);
        viability.check(with_spares.iter().map(Mutant::name).collect())?;
    }
}
