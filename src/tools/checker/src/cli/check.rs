//! The command `check`: searches models, and compares each result with the expected one.

pub(crate) mod hosts;
mod order;
mod parallel_checks;

use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use quorate_drawing::terminal::labelled;

use crate::check::{Check, Depth, Engine, Expected, Report, Settings, Suite};
use crate::cli::arguments::{CheckArguments, Format};
use crate::cli::check::hosts::processes;
use crate::cli::check::order::{Job, cheapest_first};
use crate::cli::check::parallel_checks::run_all;
use crate::cli::interrupt::stop_on_interrupt;
use crate::cli::printing::{no_verdict, print_wrapped};
use crate::cli::results::{Method, Results};
use crate::cli::saved_traces::save;
use crate::cli::verdict::{Shown, Totals, is_bug};
use crate::engine::{Choice, Options, Reason, Subsumption, Workers};
use crate::error::CheckError;
use crate::presentation::export::json;
use crate::presentation::record::Recorder;

pub(super) fn check(registry: &[Suite], arguments: &CheckArguments) -> Result<ExitCode, String> {
    let jobs = jobs(registry, arguments)?;
    let is_pinned = |(_, check): &&Job<'_>| matches!(check.expected, Expected::Holds { .. });
    let settings = settings(arguments, jobs.iter().filter(is_pinned).count())?;
    let threads = threads(arguments);
    let record = arguments.record.as_deref();
    let recorder = record
        .map(|file| Recorder::open(file, threads))
        .transpose()?;
    // One of several processes must not end a search on its own, since the others would start the
    // next search without it. Ctrl-C simply kills the process, and the others then report the loss.
    let stopped = match arguments.hosts {
        Some(_) => Arc::default(),
        None => stop_on_interrupt()?,
    };
    let is_text = arguments.format == Format::Text;
    let mut totals = Totals::default();
    let mut reports = Vec::new();
    // When several threads search one model, each thread computes the same steps of nodes for
    // itself. Sharing a model among threads therefore pays only if the threads would otherwise be
    // idle, or if memory is short.
    let states = |(_, check): &Job<'_>| match check.expected {
        Expected::Holds(size) => size.states(),
        Expected::Unpinned | Expected::Violates { .. } => 0,
    };
    let all: usize = jobs.iter().map(states).sum();
    let is_shared = |job: &Job<'_>| {
        arguments.hosts.is_some()
            || job.1.depth == Depth::Deep
            || all < states(job) * settings.workers.threads
    };
    let mut tables = Tables {
        jobs: &jobs,
        shown: shown(arguments),
        printed: 0,
        open: None,
    };
    let mut take = |(protocol, check): Job<'_>, report: Result<Report, CheckError>| {
        if let Some(recorder) = &recorder {
            recorder.add(protocol.name, &check.name(), &report)?;
        }
        let report = report.map_err(|error| no_verdict(protocol, check, &error))?;
        let folder = arguments.save.as_deref();
        let trace = report.trace.as_ref();
        let saved = trace.and_then(|trace| save(folder, protocol.name, &report.model, trace));
        if is_text {
            tables.print(&report, saved.as_deref());
        }
        totals.add(&report);
        reports.push(report);
        Ok(())
    };
    let ran = jobs
        .chunk_by(|one, next| !is_shared(one) && !is_shared(next))
        .try_for_each(|jobs| run_all(jobs, threads, &settings, &stopped, &mut take));
    // After an error or Ctrl-C, the rows so far still need their legend.
    if let Some(results) = tables.open {
        results.finish();
    }
    ran?;
    if is_text {
        totals.print(stopped.load(Ordering::Relaxed), arguments.details);
        let all = arguments.selection.checks(registry, |_| true)?;
        let skipped = all.iter().flat_map(|(_, checks)| checks).count() - jobs.len();
        if skipped > 0 {
            print_wrapped(
                "",
                &format!("Deep checks that were not run: {skipped}. --deep adds them."),
            );
        }
    } else {
        println!("{}", json(&reports));
    }
    Ok(ExitCode::from(u8::from(
        !totals.failed.is_empty() || reports.len() < jobs.len(),
    )))
}

/// Prints the results of all jobs. Each protocol has a table of models, and one of seeded bugs.
struct Tables<'a> {
    jobs: &'a [Job<'a>],
    shown: Shown,
    /// The number of jobs whose results are printed.
    printed: usize,
    /// The table that lacks further rows, if there is one.
    open: Option<Results<'a>>,
}

impl<'a> Tables<'a> {
    /// Prints the result of the next job. `saved` is the file of its counterexample.
    fn print(&mut self, report: &Report, saved: Option<&Path>) {
        let mut results = self.open.take().unwrap_or_else(|| self.begin_table());
        results.print(report, saved);
        self.printed += 1;
        if results.is_complete() {
            results.finish();
        } else {
            self.open = Some(results);
        }
    }

    /// Lays out the table of the next job, and prints its protocol's title if that is new.
    fn begin_table(&self) -> Results<'a> {
        let (done, pending) = self.jobs.split_at(self.printed);
        let (protocol, _) = pending[0];
        match done.last() {
            Some((last, _)) if last.name == protocol.name => {}
            Some(_) => print!("\n{}", labelled("", &protocol.title())),
            None => print_wrapped("", &protocol.title()),
        }
        let table_of = |(protocol, check): &Job<'_>| (protocol.name, is_bug(check.expected));
        let checks = pending
            .iter()
            .take_while(|job| table_of(job) == table_of(&pending[0]))
            .map(|(_, check)| *check);
        Results::new(checks.collect(), Method::Search, self.shown)
    }
}

fn shown(arguments: &CheckArguments) -> Shown {
    Shown {
        details: arguments.details,
        coverage: arguments.coverage,
    }
}

/// The checks that the arguments ask for, in the order in which they run.
fn jobs<'a>(registry: &'a [Suite], arguments: &CheckArguments) -> Result<Vec<Job<'a>>, String> {
    let is_wanted = |check: &Check| check.depth == Depth::Default || arguments.deep;
    let protocols = arguments.selection.checks(registry, is_wanted)?;
    Ok(cheapest_first(protocols))
}

/// The number of threads of the whole command.
fn threads(arguments: &CheckArguments) -> usize {
    arguments.workers.map_or_else(
        || std::thread::available_parallelism().map_or(1, usize::from),
        usize::from,
    )
}

fn settings(arguments: &CheckArguments, pinned_models: usize) -> Result<Settings, String> {
    let own_flags = [
        ("--exact", arguments.exact),
        ("--checkpoint", arguments.checkpoint.is_some()),
        ("--hosts", arguments.hosts.is_some()),
        ("--memory", arguments.memory.is_some()),
    ];
    let own_flag = own_flags.iter().find(|(_, is_given)| *is_given);
    let engine = match (arguments.engine, own_flag) {
        (Some(Engine::Stateright), Some((flag, _))) => {
            return Err(format!(
                "only quorate's own search has {flag}: leave out either that or --engine stateright"
            ));
        }
        (Some(Engine::Stateright), None) => Choice::Stateright,
        (Some(Engine::Quorate), _) => Choice::Quorate(Reason::Requested),
        (None, _) => Choice::Automatic,
    };
    let may_share = match engine {
        Choice::Automatic => arguments.workers.is_some() || own_flag.is_some(),
        Choice::Stateright => false,
        Choice::Quorate(_) => true,
    };
    Ok(Settings {
        keeps_going: arguments.keep_going,
        options: Options {
            engine,
            subsumption: if arguments.no_subsumption {
                Subsumption::Never
            } else {
                Subsumption::IfLarge
            },
            exact: arguments.exact,
            states_max: arguments.states,
            memory: arguments
                .memory
                .map(|megabytes| megabytes.saturating_mul(1_000_000)),
            ..Settings::one_of(pinned_models).options
        },
        workers: Workers {
            // With 0, a model gets one thread unless it is large.
            threads: if may_share { threads(arguments) } else { 0 },
            checkpoint: arguments.checkpoint.clone(),
            processes: processes(arguments.hosts.as_deref(), arguments.process)?,
        },
    })
}
