//! The mutation score: the share of random one-token mistakes that violate a property.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime};

use anyhow::{Result, ensure};
use clap::Args;
use rayon::prelude::*;
use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher;

use crate::source::{Mutation, Source};
use crate::subjects::{self, Kind, Subject};
use crate::worlds::{Program, Verdict, World};
use crate::{Scope, percent, switched};

/// The least percentage of the mutants that are not equivalent which must be caught.
const BAR: f64 = 90.0;

/// The choice of mutants.
#[derive(Args)]
pub struct Sample {
    /// The seed of the random sample
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The size of the sample
    #[arg(long, default_value_t = 150)]
    count: usize,
    /// Draw only mutations whose name contains this text, such as a file or a function. May be
    /// repeated
    #[arg(long, value_name = "TEXT")]
    only: Vec<String>,
    /// Draw only the mutants that survived earlier runs and are not explained as equivalent or
    /// harmless
    #[arg(long)]
    again: bool,
    /// Print the sample, and run nothing
    #[arg(long)]
    list: bool,
}

/// A mutation of the sample.
struct Mutant<'a> {
    /// The number of its switch.
    number: usize,
    mutation: &'a Mutation,
    subject: &'a Subject,
}

/// The worlds without any mutation, for one build.
#[derive(Serialize, Deserialize)]
struct Baseline {
    built: SystemTime,
    /// By world: the time of its search, and the switches that it reads.
    runs: BTreeMap<String, (Duration, BTreeSet<usize>)>,
}

enum Fate {
    /// This world violates this property.
    Caught(String, String),
    /// No property is violated in so many worlds. Some of them may have had no verdict.
    Survived(usize, Option<String>),
}

/// Runs the sample, and prints the score. True if it meets the bar and every survivor is explained.
pub fn run(scope: &Scope, sample: &Sample) -> Result<bool> {
    let subjects = subjects::select(&scope.subjects)?;
    let mut files = Vec::new();
    for subject in &subjects {
        for file in &subject.files {
            files.push((subject, Source::read(file)?));
        }
    }
    let folder = crate::scratch("mutants")?;
    let open_file = folder.join("open.txt");
    let open = fs::read_to_string(&open_file).unwrap_or_default();
    let mut open: BTreeSet<&str> = open.lines().collect();
    let mut mutants = shuffle(&files, sample);
    mutants.retain(|it| !sample.again || open.contains(&*it.mutation.name) && !it.is_excused());
    ensure!(!mutants.is_empty(), "no mutation fits the options");
    if sample.list {
        for mutant in mutants.iter().take(sample.count) {
            println!("{}  (line {})", mutant.mutation.name, mutant.mutation.line);
        }
        return Ok(true);
    }

    let sources: Vec<&Source> = files.iter().map(|(_, source)| source).collect();
    let built = switched::build(&folder, &sources)?;
    mutants.retain(|mutant| !built.unviable.contains(&mutant.mutation.name));
    let drawn = mutants.len().min(sample.count);
    let all = mutants.len();
    println!("{drawn} of {all} mutations, by seed {}.", sample.seed);
    mutants.truncate(drawn);
    let worlds = built.program.worlds(&subjects, scope.skip_above)?;
    let baseline = baseline(&built.program, &worlds, &folder.join("baseline.json"))?;
    let test = |mutant: &Mutant| {
        let fate = mutant.test(&built.program, &worlds, &baseline)?;
        println!("{}", mutant.describe(&fate));
        Ok(matches!(fate, Fate::Caught(..)))
    };
    let caught: Result<Vec<bool>> = mutants.par_iter().with_max_len(1).map(test).collect();
    let results: Vec<(&Mutant, bool)> = mutants.iter().zip(caught?).collect();
    for (mutant, is_caught) in &results {
        if *is_caught {
            open.remove(&*mutant.mutation.name);
        } else {
            open.insert(&mutant.mutation.name);
        }
    }
    fs::write(open_file, Vec::from_iter(open).join("\n"))?;
    Ok(print_score(&subjects, &results))
}

/// The mutations that the options allow, in the random order of the seed. The order is that of a
/// hash of their names, so an edit of one function leaves the rest of a sample as it is.
fn shuffle<'a>(files: &'a [(&'a Subject, Source)], sample: &Sample) -> Vec<Mutant<'a>> {
    let mutations = files
        .iter()
        .flat_map(|(subject, source)| source.mutations.iter().map(move |it| (*subject, it)));
    let mut mutants: Vec<Mutant> = (0..)
        .zip(mutations)
        .map(|(number, (subject, mutation))| Mutant {
            number,
            mutation,
            subject,
        })
        .collect();
    mutants.retain(|mutant| {
        let mut texts = sample.only.iter();
        sample.only.is_empty() || texts.any(|text| mutant.mutation.name.contains(text))
    });
    let hasher = SipHasher::new_with_keys(sample.seed, 0);
    mutants.sort_by_cached_key(|mutant| hasher.hash(mutant.mutation.name.as_bytes()));
    mutants
}

/// Searches each world without a mutation, unless `file` has its result for this build.
fn baseline(program: &Program, worlds: &[World], file: &Path) -> Result<Baseline> {
    let built = fs::metadata(&program.path)?.modified()?;
    let kept = fs::read(file).ok();
    let kept = kept.and_then(|bytes| serde_json::from_slice::<Baseline>(&bytes).ok());
    let mut baseline = kept.filter(|it| it.built == built).unwrap_or(Baseline {
        built,
        runs: BTreeMap::new(),
    });
    let mut missing: Vec<&World> = worlds.iter().collect();
    missing.retain(|world| !baseline.runs.contains_key(&world.name));
    eprintln!("Searching {} worlds without a mutation.", missing.len());
    let runs = missing.par_iter().with_max_len(1).map(|world| {
        let run = program.check_correct(world)?;
        Ok((world.name.clone(), (run.time, run.reached)))
    });
    baseline.runs.extend(runs.collect::<Result<Vec<_>>>()?);
    fs::write(file, serde_json::to_vec(&baseline)?)?;
    Ok(baseline)
}

impl Mutant<'_> {
    /// Searches the worlds that reach the mutation, the quickest first, until one is refuted. In
    /// any other world the mutant is the correct protocol.
    fn test(&self, program: &Program, worlds: &[World], baseline: &Baseline) -> Result<Fate> {
        let mut reaching = Vec::new();
        for world in worlds {
            let (time, reached) = &baseline.runs[&world.name];
            if reached.contains(&self.number) && self.subject.models.contains(&world.protocol) {
                reaching.push((*time, world));
            }
        }
        reaching.sort_by_key(|(time, _)| *time);
        let mut remark = None;
        for (time, world) in &reaching {
            // A mutation may make a world infinite. The checker's watchdog needs ten seconds to
            // tell an endless step from that, and gets them until one search has had no verdict.
            let grace = Duration::from_secs(if remark.is_none() { 14 } else { 1 });
            let time_max = *time * 4 + grace;
            match program.check(world, Some(self.number), time_max)?.verdict {
                Verdict::Holds => {}
                Verdict::Violates(property) => {
                    return Ok(Fate::Caught(world.name.clone(), property));
                }
                Verdict::None(why) => {
                    remark.get_or_insert(format!("no verdict in {}: {why:.100}", world.name));
                }
            }
        }
        Ok(Fate::Survived(reaching.len(), remark))
    }

    fn explanation(&self) -> Option<&subjects::Survivor> {
        let mut survivors = self.subject.survivor.iter();
        survivors.find(|survivor| survivor.mutant == self.mutation.name)
    }

    /// True if the mutant is recorded as one that no property may catch.
    fn is_excused(&self) -> bool {
        self.explanation().is_some_and(|it| it.kind != Kind::Missed)
    }

    fn describe(&self, fate: &Fate) -> String {
        let Mutation { name, line, .. } = self.mutation;
        let (word, detail) = match (fate, self.explanation()) {
            (Fate::Caught(world, property), Some(_)) => (
                "MISJUDGED".to_owned(),
                format!("recorded as a survivor, but {world} violates {property:?}"),
            ),
            (Fate::Caught(world, property), None) => {
                ("caught".to_owned(), format!("{world}: {property}"))
            }
            (Fate::Survived(..), Some(survivor)) => (
                format!("{:?}", survivor.kind).to_lowercase(),
                survivor.reason.clone(),
            ),
            (Fate::Survived(worlds, remark), None) => {
                let remark = remark.as_ref().map(|remark| format!("; {remark}"));
                let detail = format!("{worlds} worlds reach it{}", remark.unwrap_or_default());
                ("SURVIVED".to_owned(), detail)
            }
        };
        format!("{word:<10} {name}\n{:<10} line {line}; {detail}", "")
    }
}

/// The fates of some mutants.
#[derive(Default)]
struct Tally {
    caught: usize,
    equivalent: usize,
    harmless: usize,
    missed: usize,
    unexplained: usize,
}

impl Tally {
    fn of<'a>(results: impl Iterator<Item = &'a (&'a Mutant<'a>, bool)>) -> Self {
        let mut tally = Self::default();
        for (mutant, is_caught) in results {
            match mutant.explanation().map(|survivor| survivor.kind) {
                _ if *is_caught => tally.caught += 1,
                Some(Kind::Equivalent) => tally.equivalent += 1,
                Some(Kind::Harmless) => tally.harmless += 1,
                Some(Kind::Missed) => tally.missed += 1,
                None => tally.unexplained += 1,
            }
        }
        tally
    }

    fn print(&self, name: &str) {
        println!(
            "{name:<12}{:>8}{:>12}{:>10}{:>8}{:>13}",
            self.caught, self.equivalent, self.harmless, self.missed, self.unexplained
        );
    }
}

fn print_score(subjects: &[Subject], results: &[(&Mutant, bool)]) -> bool {
    println!("\nsubject       caught  equivalent  harmless  missed  unexplained");
    for subject in subjects {
        let own = results
            .iter()
            .filter(|it| it.0.subject.name == subject.name);
        Tally::of(own).print(&subject.name);
    }
    let all = Tally::of(results.iter());
    all.print("all");
    let harmful = all.caught + all.missed + all.unexplained;
    let score = percent(all.caught, harmful + all.harmless);
    println!(
        "\nCaught: {:.1} % of all mutants, {score:.1} % of those that are not equivalent (bar: \
         {BAR} %), and {:.1} % of those that are not harmless either.",
        percent(all.caught, results.len()),
        percent(all.caught, harmful),
    );
    if 0 < all.unexplained {
        println!(
            "For each that SURVIVED, add a property or a world, delete the dead code, or record \
             the reason in tests/adequacy/subjects."
        );
    }
    let is_misjudged = results
        .iter()
        .any(|(it, is_caught)| *is_caught && it.explanation().is_some());
    BAR <= score && all.unexplained == 0 && !is_misjudged
}
