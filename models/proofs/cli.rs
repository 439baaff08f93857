//! The command `prove`, for a program that has specifications of its own or reads them from files.

use std::io::{self, Write};
use std::path::Path;
use std::process::ExitCode;
use std::time::Instant;

use crate::prover::Effort;
use crate::report::{GuardReport, Verdict};
use crate::source::SpecificationError;
use crate::specification::{ReadError, Specification};

/// Prove that specifications are safe for any number of nodes, by their inductive invariants.
#[derive(clap::Args, Debug)]
#[command(after_help = "\
The exit status is 0 if everything is PROVED; 1 for UNSAFE, FALSE INVARIANT, NOT PROVED or VACUOUS;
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
    /// After the proof, print its runs: one for each action, and one for each premise of a promise.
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
    #[error("error: {0}")]
    Target(String),
}

impl Prove {
    /// Runs the command, and returns its exit status.
    pub fn run(&self, built_in: &[BuiltIn]) -> ExitCode {
        let verdicts = self.prove_all(built_in, &mut io::stdout().lock());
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
        // A notice that cannot be written is no reason to stop the proof.
        let on_slow = |notice: &str| _ = writeln!(io::stderr(), "{notice}");
        Effort::default().limit(self.limit).on_slow(on_slow)
    }

    fn prove_all(&self, built_in: &[BuiltIn], out: &mut dyn Write) -> Result<Vec<Verdict>, Error> {
        let mut files = Vec::new();
        let mut chosen: Vec<&Specification> = Vec::new();
        for target in &self.targets {
            let is_named = |it: &&BuiltIn| names(it).any(|name| name == target);
            let found = built_in.iter().filter(is_named).collect::<Vec<_>>();
            if found.is_empty() {
                files.push(read(target, built_in)?);
            }
            chosen.extend(found.iter().map(|it| it.specification));
        }
        if self.targets.is_empty() {
            chosen.extend(built_in.iter().map(|it| it.specification));
        }
        chosen.extend(&files);
        if chosen.is_empty() {
            return Err(Error::Target("name a file, such as lock.spec".into()));
        }
        let width = chosen.iter().map(|it| it.name().len()).max().unwrap_or(0);
        chosen.iter().map(|it| self.prove(it, width, out)).collect()
    }

    fn prove(
        &self,
        specification: &Specification,
        width: usize,
        out: &mut dyn Write,
    ) -> Result<Verdict, Error> {
        if self.smtlib {
            out.write_all(specification.smtlib()?.as_bytes())?;
            return Ok(Verdict::Proved);
        }
        let started = Instant::now();
        let report = specification.prove_with(self.effort())?;
        let (name, seconds) = (specification.name(), started.elapsed().as_secs_f64());
        let (obligations, runs) = (report.obligations, report.runs);
        writeln!(
            out,
            "{name:width$}  {obligations:>4} obligations  {runs:>2} runs  {seconds:>5.2} s  \
             {report}"
        )?;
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
        Error::Target(format!(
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
            "FAILED: it is listed as `unneeded`, but without it, {}; remove the listing",
            failure.headline()
        ),
        (None, None) => format!(
            "FAILED: the proof does not need it; remove it, or add to the proof\n      before {} \
             {{ unneeded \"{}\" because \"...\" }}",
            guard.action, guard.guard
        ),
    }
}
