//! The command `prove`, for a program that has specifications of its own or reads them from files.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Instant;

use crate::finding::{Finding, Search, SearchOptions};
use crate::prover::Effort;
use crate::report::{GuardReport, Verdict};
use crate::source::SpecificationError;
use crate::specification::{ReadError, Specification, separator, stem};

/// Prove that specifications are safe for any number of nodes, and search for the invariants that a
/// proof lacks.
#[derive(clap::Args, Debug)]
#[command(after_help = "\
The exit status is 0 if everything is PROVED; 1 for VIOLATION, FALSE INVARIANT, NOT PROVED or VACUOUS;
2 for a mistake in the arguments or in a file; and 3 if the prover GAVE UP.")]
pub struct Prove {
    /// Files NAME.spec, each with an optional NAME.proof beside it; or the names of specifications
    /// or protocols that this program has built in [default: all that it has]
    #[arg(value_name = "NAME|FILE")]
    targets: Vec<String>,
    /// After the proof, remove each guard in turn. Fail unless the proof then breaks, or lists the
    /// guard as `unneeded`.
    #[arg(long)]
    guards: bool,
    /// After the proof, print its runs: one for each action, and one for a premise of each property.
    #[arg(long)]
    runs: bool,
    /// Print the proof obligations in SMT-LIB instead. Another solver, such as `z3 -in`, must
    /// answer `unsat` to each.
    #[arg(long, conflicts_with_all = ["guards", "runs"])]
    smtlib: bool,
    /// Give up on an obligation within this much work. A unit takes about a second, but counts
    /// steps, so the verdict is the same on every machine. An obligation that takes more than one
    /// unit is named while it runs.
    #[arg(long, value_name = "UNITS", default_value_t = Effort::DEFAULT_LIMIT)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
    #[command(flatten)]
    searching: Searching,
}

#[derive(clap::Args, Debug)]
#[command(next_help_heading = "The search for invariants")]
struct Searching {
    /// Search for missing invariants with this much work, for each specification. The units are
    /// those of `--limit`. With 0, only check the proof as it is.
    #[arg(long, value_name = "UNITS", default_value_t = SearchOptions::DEFAULT_LIMIT)]
    search_limit: u32,
    /// Add the invariants that the search has proved to the end of NAME.proof. The file NAME.spec
    /// is never changed.
    #[arg(long, conflicts_with = "smtlib")]
    write: bool,
    /// The seed of the search's random runs. Another seed may find another proof.
    #[arg(long, default_value_t = SearchOptions::default().seed)]
    seed: u64,
}

const HOW_TO_GET_SEARCH: &str = "This program was built without the search for invariants. To get \
    it, add `inference` to the\nfeatures of quorate in Cargo.toml.";

const IF_OUT_OF_DATE: &str = "If `--write` wrote it for an earlier specification, delete the lines \
    that it wrote, and try again.";

/// A specification to prove, and the file of its proof unless it is built in.
struct Target<'a> {
    specification: &'a Specification,
    proof: Option<&'a Path>,
}

/// A specification that a program has built in.
#[derive(Clone, Copy, Debug)]
pub struct BuiltIn {
    /// The specification, with its proof.
    pub specification: &'static Specification,
    /// The protocols whose code refines the specification.
    pub protocols: &'static [&'static str],
}

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Specification(#[from] SpecificationError),
    #[error("error: {0}")]
    Read(#[from] ReadError),
    #[error("error: cannot write the result: {0}")]
    Write(#[from] io::Error),
    #[error("error: cannot write {}: {error}. Copy the invariants from above.", path.display())]
    Save { path: PathBuf, error: io::Error },
    #[error("error: {0}")]
    Usage(String),
}

impl Prove {
    /// Runs the command, and returns its exit status. Without a `search`, proofs are only checked.
    pub fn run(&self, built_in: &[BuiltIn], search: Option<Search>) -> ExitCode {
        let verdicts = self.prove_all(built_in, search, &mut io::stdout().lock());
        let is_failure = |it: &Verdict| !matches!(it, Verdict::Proved | Verdict::GaveUp);
        ExitCode::from(match verdicts {
            Ok(verdicts) if verdicts.iter().any(is_failure) => 1,
            Ok(verdicts) if verdicts.contains(&Verdict::GaveUp) => 3,
            Ok(_) => 0,
            // The reader has seen enough, as `head` does.
            Err(Error::Write(error)) if error.kind() == io::ErrorKind::BrokenPipe => 2,
            Err(error) => {
                eprintln!("{error}");
                2
            }
        })
    }

    fn effort(&self) -> Effort {
        Effort::default().limit(self.limit).on_slow(notify)
    }

    fn prove_all(
        &self,
        built_in: &[BuiltIn],
        search: Option<Search>,
        out: &mut dyn Write,
    ) -> Result<Vec<Verdict>, Error> {
        let mut files = Vec::new();
        let mut chosen: Vec<&BuiltIn> = Vec::new();
        for target in &self.targets {
            let is_named = |it: &&BuiltIn| names(it).any(|name| name == target);
            let found = built_in.iter().filter(is_named).collect::<Vec<_>>();
            if found.is_empty() {
                let proof = PathBuf::from(stem(Path::new(target)) + ".proof");
                // To write a proof twice would declare its invariants twice.
                let place = |it: &Path| {
                    let folder = Path::new(".").join(it).parent()?.canonicalize().ok()?;
                    Some(folder.join(it.file_name()?))
                };
                let specification = read(target, built_in)?;
                if files
                    .iter()
                    .all(|(_, known): &(_, PathBuf)| place(known) != place(&proof))
                {
                    files.push((specification, proof));
                }
            }
            chosen.extend(found);
        }
        if self.targets.is_empty() {
            chosen.extend(built_in);
        }
        if chosen.is_empty() && files.is_empty() {
            return Err(Error::Usage("name a file, such as lock.spec".into()));
        }
        if self.searching.write && search.is_none() {
            return Err(Error::Usage(format!(
                "`--write` has nothing to write.\n{HOW_TO_GET_SEARCH}"
            )));
        }
        if let Some(first) = chosen.first().filter(|_| self.searching.write) {
            return Err(Error::Usage(format!(
                "`--write` cannot change a proof that is built in: name its file, such as {}.spec",
                first.specification.name()
            )));
        }
        let chosen = chosen.iter().map(|it| Target {
            specification: it.specification,
            proof: None,
        });
        let files = files.iter().map(|(specification, proof)| Target {
            specification,
            proof: Some(proof),
        });
        let targets: Vec<Target<'_>> = chosen.chain(files).collect();
        let widths = targets.iter().map(|it| it.specification.name().len());
        let width = widths.max().unwrap_or(0);
        targets
            .iter()
            .map(|it| self.prove(it, search, width, out))
            .collect()
    }

    /// Checks a proof, and completes it if it is too weak and a search is allowed.
    fn find(
        &self,
        specification: &Specification,
        search: Option<Search>,
    ) -> Result<Finding, SpecificationError> {
        let options = SearchOptions {
            limit: self.searching.search_limit,
            seed: self.searching.seed,
            effort: self.effort(),
            on_progress: notify,
        };
        match search.filter(|_| self.searching.search_limit > 0) {
            Some(search) => search(specification, &options),
            None => specification.prove_with(options.effort).map(Finding::from),
        }
    }

    fn prove(
        &self,
        target: &Target<'_>,
        search: Option<Search>,
        width: usize,
        out: &mut dyn Write,
    ) -> Result<Verdict, Error> {
        if self.smtlib {
            out.write_all(target.specification.smtlib()?.as_bytes())?;
            return Ok(Verdict::Proved);
        }
        let started = Instant::now();
        let finding = self.find(target.specification, search)?;
        let specification = match finding.addition.as_str() {
            "" => target.specification,
            addition => &target.specification.extended(addition),
        };
        let report = &finding.report;
        let name = specification.name();
        let seconds = started.elapsed().as_secs_f64();
        let obligations = report.obligations;
        let runs = report.runs;
        writeln!(
            out,
            "{name:width$}  {obligations:>4} obligations  {runs:>2} runs  {seconds:>5.2} s  \
             {report}"
        )?;
        match (search, report.verdict()) {
            (None, Verdict::NotProved) => writeln!(out, "\n{HOW_TO_GET_SEARCH}")?,
            (Some(_), Verdict::FalseInvariant) => writeln!(out, "{IF_OUT_OF_DATE}")?,
            _ => {}
        }
        self.deliver(target, &finding, out)?;
        if self.runs {
            for run in specification.runs()? {
                writeln!(out, "\nA run for `{}`\n{run}", run.about)?;
            }
        }
        if !self.guards || report.verdict() != Verdict::Proved {
            return Ok(report.verdict());
        }
        let guards = specification.guards_with(self.effort())?;
        for guard in &guards {
            writeln!(
                out,
                "  {}: `{}`\n      {}",
                guard.action,
                guard.guard,
                describe(guard)
            )?;
        }
        let is_sound = guards.iter().all(GuardReport::is_accounted_for);
        Ok(if is_sound {
            Verdict::Proved
        } else {
            Verdict::NotProved
        })
    }

    /// Prints what a search has found, and saves it if that is asked for.
    fn deliver(
        &self,
        target: &Target<'_>,
        finding: &Finding,
        out: &mut dyn Write,
    ) -> Result<(), Error> {
        let path = target
            .proof
            .filter(|_| self.searching.write && !finding.addition.is_empty());
        // The file comes first, so that a reader who closes the output early does not lose it.
        let saved = path.map(|path| (path, append(path, &finding.addition)));
        write!(out, "{finding}")?;
        match saved {
            Some((path, Ok(()))) => {
                writeln!(out, "\nThese lines were added to {}.", path.display())?;
            }
            Some((path, Err(error))) => {
                return Err(Error::Save {
                    path: path.into(),
                    error,
                });
            }
            None if finding.addition.is_empty() => {}
            None => writeln!(
                out,
                "\nNothing was saved. `prove {0}.spec --write` adds these lines to {0}.proof.",
                target
                    .proof
                    .map_or(target.specification.name().into(), stem)
            )?,
        }
        Ok(())
    }
}

/// Prints a line on standard error. A line that cannot be written is no reason to stop a proof.
fn notify(notice: &str) {
    _ = writeln!(io::stderr(), "{notice}");
}

/// Adds lines to a proof. To append keeps whatever its author has written during the search.
fn append(path: &Path, addition: &str) -> io::Result<()> {
    let mut file = OpenOptions::new()
        .read(true)
        .append(true)
        .create(true)
        .open(path)?;
    let proof = io::read_to_string(&file)?;
    file.write_all([separator(&proof), addition].concat().as_bytes())
}

fn names(built_in: &BuiltIn) -> impl Iterator<Item = &'static str> {
    let protocols = built_in.protocols.iter().copied();
    protocols.chain([built_in.specification.name()])
}

/// Reads the file that an argument names, unless the argument looks like a mistyped name.
fn read(target: &str, built_in: &[BuiltIn]) -> Result<Specification, Error> {
    Specification::read(Path::new(target)).map_err(|error| {
        if built_in.is_empty() || target.contains(['.', '/']) {
            return error.into();
        }
        let mut known: Vec<&str> = built_in.iter().flat_map(names).collect();
        known.sort_unstable();
        known.dedup();
        Error::Usage(format!(
            "{target:?} has no specification: name a file NAME.spec, or one of {}",
            known.join(", ")
        ))
    })
}

fn describe(guard: &GuardReport) -> String {
    match (&guard.failure, &guard.excuse) {
        (Some(failure), None) if failure.is_undecided() => {
            format!("needed by this proof: without it, {}", failure.headline())
        }
        (Some(failure), None) => format!("needed: without it, {}", failure.headline()),
        (None, Some(reason)) => format!("unneeded, and kept because {reason}"),
        (Some(failure), Some(_)) => format!(
            "ERROR: it is listed as `unneeded`, but without it, {}; remove the listing",
            failure.headline()
        ),
        (None, None) => format!(
            "ERROR: the proof does not need it; remove it, or add to the proof\n      before {} \
             {{ unneeded \"{}\" because \"...\" }}",
            guard.action, guard.guard
        ),
    }
}
