//! The choice of mutants.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::process::Command;

use anyhow::{Context, Result};
use clap::Args;
use siphasher::sip::SipHasher;

use crate::process;
use crate::source::{Mutation, Source};
use crate::subjects::Subject;

#[derive(Args)]
#[command(next_help_heading = "The sample")]
pub struct Sample {
    /// The seed of the random sample
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// The size of the sample
    #[arg(long, default_value_t = 300)]
    pub count: usize,
    /// Draw only mutations in lines that differ from this commit
    #[arg(long, value_name = "COMMIT")]
    since: Option<String>,
    /// Draw only mutations whose name contains this text, such as a file, a function or a whole
    /// name. May be repeated
    #[arg(long, value_name = "TEXT")]
    only: Vec<String>,
}

/// A mutation, with the file and the subject that it belongs to.
#[derive(Clone, Copy)]
pub struct Mutant<'a> {
    pub mutation: &'a Mutation,
    pub source: &'a Source,
    pub subject: &'a Subject,
}

impl<'a> Mutant<'a> {
    pub fn name(&self) -> &'a str {
        &self.mutation.name
    }
}

impl Sample {
    pub fn is_of_changes(&self) -> bool {
        self.since.is_some()
    }

    /// The mutations that the options allow, in the random order of the seed. The order is that of
    /// a hash of their names, so an edit of one function leaves the rest of a sample as it is.
    pub fn candidates<'a>(&self, files: &'a [(&'a Subject, Source)]) -> Result<Vec<Mutant<'a>>> {
        let changes = self.since.as_deref().map(Changes::since).transpose()?;
        let mut mutants = Vec::new();
        for (subject, source) in files {
            for mutation in &source.mutations {
                let is_named = self.only.iter().any(|text| mutation.name.contains(text));
                let is_changed = |it: &Changes| it.touch(&source.file, &mutation.lines);
                if (is_named || self.only.is_empty()) && changes.as_ref().is_none_or(is_changed) {
                    mutants.push(Mutant {
                        mutation,
                        source,
                        subject,
                    });
                }
            }
        }
        let hasher = SipHasher::new_with_keys(self.seed, 0);
        mutants.sort_by_cached_key(|mutant| hasher.hash(mutant.name().as_bytes()));
        Ok(mutants)
    }
}

/// Takes `count` of the candidates, in their order, but so that every other one is a forgotten test
/// or operand. If one sort runs out, the other fills the sample.
pub fn take<'a>(candidates: &[Mutant<'a>], count: usize) -> Vec<Mutant<'a>> {
    let mut ranked = Vec::new();
    for is_forgotten in [true, false] {
        let of_sort = candidates
            .iter()
            .filter(|it| it.mutation.is_forgotten == is_forgotten);
        ranked.extend(of_sort.enumerate());
    }
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.iter().take(count).map(|(_, it)| **it).collect()
}

/// The lines of the protocols that differ from a commit. Paths are relative to `src/protocols`.
#[derive(Default)]
struct Changes {
    lines: BTreeMap<String, BTreeSet<usize>>,
    untracked_files: BTreeSet<String>,
}

impl Changes {
    fn since(commit: &str) -> Result<Self> {
        let git = |arguments: &[&str]| {
            let mut git = Command::new("git");
            process::output(git.current_dir(crate::protocols()).args(arguments))
        };
        let format = "diff --unified=0 --relative --find-renames --no-prefix --no-color \
                      --no-ext-diff --end-of-options";
        let arguments: Vec<&str> = format.split(' ').chain([commit, "--"]).collect();
        let difference = git(&arguments).context("--since takes a commit of this repository")?;
        let untracked = git(&["ls-files", "--others", "--exclude-standard"])?;
        Ok(Self {
            untracked_files: untracked.lines().map(str::to_owned).collect(),
            ..Self::parse(&difference)?
        })
    }

    /// Reads the lines `+++ FILE` and `@@ -OLD +FIRST,COUNT @@` of a difference without context.
    fn parse(difference: &str) -> Result<Self> {
        let mut changes = Self::default();
        let mut file = "";
        for line in difference.lines() {
            if let Some(path) = line.strip_prefix("+++ ") {
                file = path;
            } else if line.starts_with("@@ ") {
                let new = line.split(' ').find_map(|word| word.strip_prefix('+'));
                let new = new.with_context(|| format!("cannot read git's line {line:?}"))?;
                let (first, count) = new.split_once(',').unwrap_or((new, "1"));
                let first: usize = first.parse()?;
                let of_file = changes.lines.entry(file.to_owned()).or_default();
                of_file.extend(first..first + count.parse::<usize>()?);
            }
        }
        Ok(changes)
    }

    fn touch(&self, file: &str, lines: &RangeInclusive<usize>) -> bool {
        let overlaps = |changed: &BTreeSet<usize>| lines.clone().any(|it| changed.contains(&it));
        self.untracked_files.contains(file) || self.lines.get(file).is_some_and(overlaps)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn half_of_a_sample_are_forgotten_tests_while_there_are_enough() {
        let text = format!("fn f() {{ {} }}", "if a { g(); } ".repeat(20));
        let subject = Subject::default();
        let files = [(&subject, Source::parse("f.rs", text).unwrap())];
        // The file has 20 forgotten tests among its 60 mutations.
        for (count, expected) in [(30, 15), (50, 20)] {
            let sample = Sample {
                seed: 1,
                count,
                since: None,
                only: Vec::new(),
            };
            let drawn = take(&sample.candidates(&files).unwrap(), count);
            let found = drawn.iter().filter(|it| it.mutation.is_forgotten).count();
            assert_eq!((drawn.len(), found), (count, expected));
        }
    }

    #[test]
    fn added_and_changed_lines_are_touched() {
        let difference = "+++ a.rs\n@@ -3 +3 @@ fn f\n@@ -5,2 +4,0 @@\n@@ -9,0 +8,2 @@ a + b\n";
        let changes = Changes::parse(difference).unwrap();
        let touched = (1..12).filter(|line| changes.touch("a.rs", &(*line..=*line)));
        assert_eq!(touched.collect::<Vec<_>>(), [3, 8, 9]);
        assert!(changes.touch("a.rs", &(6..=8)) && !changes.touch("b.rs", &(1..=9)));
    }
}
