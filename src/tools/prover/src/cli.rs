//! The command `prove`, for a program that has specifications of its own or reads them from files.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use quorate_drawing::suggestions::{did_you_mean, nearest};
use quorate_drawing::terminal::{Column, Table, WIDTH_MAX, fit};
use quorate_text::output;

use crate::finding::{Finding, Search, SearchOptions};
use crate::prover::Effort;
use crate::report::{GuardReport, Report, Verdict};
use crate::source::SpecificationError;
use crate::specification::{ReadError, Specification, separator, stem};

/// Prove that specifications are safe for any number of nodes, and search for the invariants that a
/// proof lacks.
#[derive(clap::Args, Debug)]
#[command(max_term_width = WIDTH_MAX, after_help = "\
The exit status is 0 if everything is PROVED; 1 for VIOLATION, FALSE INVARIANT, NOT PROVED or \
VACUOUS; 2 for a mistake in the arguments or in a file; and 3 if the prover GAVE UP.")]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub struct Prove {
    /// Files NAME.spec, each with an optional NAME.proof beside it; or the names of specifications
    /// or protocols that this program has built in [default: all that it has]
    #[arg(value_name = "NAME|FILE")]
    targets: Vec<String>,
    /// Print a paragraph in place of each row, with the time and the remarks: what the proof did
    /// not need, and what never happened in its runs.
    #[arg(long)]
    details: bool,
    /// After the proof, remove each guard in turn. Fail unless the proof then breaks, or lists the
    /// guard as `unneeded`.
    #[arg(long)]
    guards: bool,
    /// After the proof, print its runs: one for each action, and one for a premise of each
    /// property.
    #[arg(long)]
    runs: bool,
    /// Print the proof obligations in SMT-LIB instead. Another solver, such as `z3 -in`, must
    /// answer `unsat` to each.
    #[arg(long, conflicts_with_all = ["guards", "runs", "details"])]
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
        let is_failure = |verdict: &Verdict| !matches!(verdict, Verdict::Proved | Verdict::GaveUp);
        ExitCode::from(match verdicts {
            Ok(verdicts) if verdicts.iter().any(is_failure) => 1,
            Ok(verdicts) if verdicts.contains(&Verdict::GaveUp) => 3,
            Ok(_) => 0,
            // The reader has seen enough, as `head` does.
            Err(Error::Write(error)) if error.kind() == io::ErrorKind::BrokenPipe => 2,
            Err(error) => {
                output::notify(fit_prose(&error.to_string()));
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
            let is_named = |candidate: &&BuiltIn| names(candidate).any(|name| name == target);
            let found = built_in.iter().filter(is_named).collect::<Vec<_>>();
            if found.is_empty() {
                let proof = PathBuf::from(stem(Path::new(target)) + ".proof");
                // To write a proof twice would declare its invariants twice.
                let place = |file: &Path| {
                    let folder = Path::new(".").join(file).parent()?.canonicalize().ok()?;
                    Some(folder.join(file.file_name()?))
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
        let chosen = chosen.iter().map(|built_in| Target {
            specification: built_in.specification,
            proof: None,
        });
        let files = files.iter().map(|(specification, proof)| Target {
            specification,
            proof: Some(proof),
        });
        let targets: Vec<Target<'_>> = chosen.chain(files).collect();
        let mut table = Results::new(&targets, self.details);
        let verdicts = targets
            .iter()
            .map(|target| self.prove(target, search, &mut table, out))
            .collect();
        table.finish(out)?;
        verdicts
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
        table: &mut Results,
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
        table.print(specification.name(), report, started.elapsed(), out)?;
        table.needs_header |= self.guards || self.runs || !finding.addition.is_empty();
        match (search, report.verdict()) {
            (None, Verdict::NotProved) => print(out, &format!("\n{HOW_TO_GET_SEARCH}"))?,
            (Some(_), Verdict::FalseInvariant) => print(out, IF_OUT_OF_DATE)?,
            _ => {}
        }
        self.deliver(target, &finding, out)?;
        if self.runs {
            for run in specification.runs()? {
                print(out, &format!("\nA run for `{}`\n{run}", run.about))?;
            }
        }
        if !self.guards || report.verdict() != Verdict::Proved {
            return Ok(report.verdict());
        }
        let guards = specification.guards_with(self.effort())?;
        for guard in &guards {
            print(
                out,
                &format!(
                    "  {}: `{}`\n      {}",
                    guard.action,
                    guard.guard,
                    describe(guard)
                ),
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
        // The lines to add are printed as they are saved, so that they can be copied.
        let text = finding.to_string();
        let prose = text.strip_suffix(&finding.addition).unwrap_or(&text);
        write!(out, "{}{}", fit(prose), &text[prose.len()..])?;
        match saved {
            Some((path, Ok(()))) => {
                print(
                    out,
                    &format!("\nThese lines were added to {}.", path.display()),
                )?;
            }
            Some((path, Err(error))) => {
                return Err(Error::Save {
                    path: path.into(),
                    error,
                });
            }
            None if finding.addition.is_empty() => {}
            None => {
                let name = target
                    .proof
                    .map_or(target.specification.name().into(), stem);
                let command = format!("`prove {name}.spec --write`");
                print(
                    out,
                    &format!("\nNothing was saved. {command} adds these lines to {name}.proof."),
                )?;
            }
        }
        Ok(())
    }
}

/// The index of the column `result`.
const RESULT_COLUMN: usize = 1;

/// The table of verdicts, with one row for each specification.
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
struct Results {
    table: Table,
    /// True if each row is replaced by a paragraph.
    has_details: bool,
    /// True before the first row, and after other output has interrupted the table.
    needs_header: bool,
    rows: usize,
    /// The number of rows with the verdict PROVED.
    proved: usize,
    /// True if the axioms of some proved specification limit its size.
    has_limits: bool,
    /// True if some remark is counted, but not printed.
    hides_remarks: bool,
}

impl Results {
    fn new(targets: &[Target<'_>], has_details: bool) -> Self {
        let names = targets.iter().map(|target| target.specification.name());
        let table = Table::new([
            Column::left("specification").fitting(names),
            Column::left("result"),
            Column::right("obligations"),
            Column::right("remarks"),
            Column::left("safety properties"),
        ]);
        Self {
            table,
            has_details,
            needs_header: true,
            rows: 0,
            proved: 0,
            has_limits: false,
            hides_remarks: false,
        }
    }

    /// Prints the row of a specification, and all the reasons unless it is proved.
    fn print(
        &mut self,
        name: &str,
        report: &Report,
        time: Duration,
        out: &mut dyn Write,
    ) -> io::Result<()> {
        if self.rows > 0 && self.needs_header {
            writeln!(out)?;
        }
        self.rows += 1;
        let Report {
            obligations, runs, ..
        } = report;
        if self.has_details {
            let seconds = time.as_secs_f64();
            let figures = format!("{obligations} obligations, {runs} runs, {seconds:.2} s");
            return print(out, &format!("{name}: {figures}\n{report}"));
        }
        let result = report.verdict().to_string();
        if self.needs_header {
            self.table.widen(RESULT_COLUMN, &result);
            write!(out, "{}", self.table.header())?;
        }
        let row = self.table.row(&[
            name,
            &result,
            &obligations.to_string(),
            &report.remarks.len().to_string(),
            &report.safety.join(", "),
        ]);
        let is_proved = report.verdict() == Verdict::Proved;
        self.needs_header = !is_proved;
        if !is_proved {
            let qualification = report.qualification().map(|clause| format!("\n  {clause}"));
            let reasons = qualification.unwrap_or_default() + &report.explanation();
            return print(out, &format!("{}{reasons}", row.trim_end()));
        }
        write!(out, "{row}")?;
        self.proved += 1;
        self.hides_remarks |= !report.remarks.is_empty();
        if let Some(limits) = report.size_limits() {
            self.has_limits = true;
            print(out, &format!("  only for {limits}"))?;
        }
        Ok(())
    }

    /// Prints the notes below the table.
    fn finish(self, out: &mut dyn Write) -> io::Result<()> {
        if self.proved == 0 {
            return Ok(());
        }
        let exception = if self.has_limits {
            ", unless a limit is noted"
        } else {
            ""
        };
        let Self { proved, rows, .. } = self;
        print(
            out,
            &format!("\nPROVED for any size{exception}: {proved} of {rows}."),
        )?;
        if self.hides_remarks {
            print(
                out,
                "--details prints the remarks. Each names something that a proof did not need, or \
                 that never happened in its runs, which may show a mistake in the specification.",
            )?;
        }
        Ok(())
    }
}

/// Prints some lines within the width of the terminal.
fn print(out: &mut dyn Write, text: &str) -> io::Result<()> {
    writeln!(out, "{}", fit_prose(text))
}

/// Wraps each long line, except those of an excerpt from a file, whose marks must stay aligned.
fn fit_prose(text: &str) -> String {
    let fit_line = |line: &str| {
        let after_number =
            line.trim_start_matches(|sign: char| sign == ' ' || sign.is_ascii_digit());
        if after_number.starts_with('|') {
            line.to_owned()
        } else {
            fit(line)
        }
    };
    let lines: Vec<String> = text.split('\n').map(fit_line).collect();
    lines.join("\n")
}

/// Prints some lines on standard error, within the width of the terminal.
fn notify(notice: &str) {
    output::notify(fit(notice));
}

/// Adds lines to a proof. To append keeps whatever its author has written during the search.
fn append(path: &Path, addition: &str) -> io::Result<()> {
    let mut file = OpenOptions::new()
        .read(true)
        .append(true)
        .create(true)
        .open(path)?;
    // This refuses UTF-16, which the lines of UTF-8 would damage.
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
        // Of two names that differ only in hyphens, the one with underscores is the protocol's.
        known.sort_by_key(|name| (name.replace('-', "_"), name.contains('-')));
        known.dedup_by_key(|name| name.replace('-', "_"));
        let advice = did_you_mean(&nearest(target, known.iter().copied()))
            .unwrap_or_else(|| format!("name a file NAME.spec, or one of {}", known.join(", ")));
        Error::Usage(format!(
            "this program has no specification for {target:?}; {advice}"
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
