//! The command `check`: searches models, and compares each result with the expected one.

pub(crate) mod hosts;
mod order;
mod parallel_checks;

use std::path::Path;
use std::process::ExitCode;

use quorate_text::outln;

use crate::check::{Check, Depth, Engine, Expected, Report, Settings, Suite};
use crate::cli::arguments::{CheckArguments, Format};
use crate::cli::check::hosts::processes;
use crate::cli::check::order::{Job, cheapest_first};
use crate::cli::check::parallel_checks::run_all;
use crate::cli::interrupt::{is_stopped, stop_on_signals};
use crate::cli::printing::{no_verdict, print_error, print_wrapped};
use crate::cli::results::{Method, Results};
use crate::cli::saved_traces::save;
use crate::cli::totals::{self, Status};
use crate::cli::verdict::{Shown, is_bug};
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
    if arguments.hosts.is_none() {
        stop_on_signals()?;
    }
    let is_text = arguments.format == Format::Text;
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
    let mut has_lost_trace = false;
    let mut take = |(protocol, check): Job<'_>, report: Result<Report, CheckError>| {
        if let Some(recorder) = &recorder {
            recorder.add(protocol.name, &check.name(), &report)?;
        }
        let report = report.map_err(|error| no_verdict(protocol, check, &error))?;
        let folder = arguments.save.as_deref();
        let trace = report.trace.as_ref();
        let saved = trace.map(|trace| save(folder, protocol.name, &report.model, trace));
        // The verdicts are worth having without the file.
        let saved = saved.transpose().unwrap_or_else(|error| {
            print_error(&error);
            has_lost_trace |= folder.is_some();
            None
        });
        if is_text {
            tables.print(&report, saved.as_deref());
        }
        reports.push(report);
        Ok(())
    };
    let ran = jobs
        .chunk_by(|one, next| !is_shared(one) && !is_shared(next))
        .try_for_each(|jobs| run_all(jobs, threads, &settings, &mut take));
    // After an error or Ctrl-C, the rows so far still need their legend.
    if let Some(results) = tables.open {
        results.finish();
    }
    ran?;
    if is_text {
        print_last_lines(&reports, jobs.len(), arguments);
        let all = arguments.selection.checks(registry, |_| true)?;
        let skipped = all.iter().flat_map(|(_, checks)| checks).count() - jobs.len();
        if skipped > 0 {
            print_wrapped(
                "",
                &format!("Deep checks that were not run: {skipped}. --deep adds them."),
            );
        }
    } else {
        outln!("{}", json(&reports));
        if reports.len() < jobs.len() {
            let (done, all) = (reports.len(), jobs.len());
            print_error(&format!("only {done} of {all} checks have run"));
        }
    }
    if has_lost_trace {
        return Err("not all counterexamples were saved".to_owned());
    }
    let unfinished = (reports.len() < jobs.len()).then_some(Status::Inconclusive);
    let statuses = reports.iter().map(Status::of).chain(unfinished);
    Ok(statuses.max().unwrap_or_default().into())
}

/// Prints what follows the verdicts of a command that had so many checks to run.
fn print_last_lines(reports: &[Report], all: usize, arguments: &CheckArguments) {
    if all > 1 || reports.is_empty() {
        totals::print(reports, all);
    }
    if is_stopped() {
        let advice = match arguments.checkpoint {
            Some(_) => "The same command resumes the search.",
            None => "A search with --checkpoint DIR can be resumed.",
        };
        print_wrapped("", &format!("Stopped by a signal. {advice}"));
    }
    let has_pass = |report: &Report| report.mismatch.is_none() && !is_bug(report.expected);
    if all > 1 && !arguments.details && reports.iter().any(has_pass) {
        outln!("--details lists every bound and assumption.");
    }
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
        let last = done.last().map(|(last, _)| last.name);
        if last.is_some() {
            outln!();
        }
        if last != Some(protocol.name) && self.jobs.len() > 1 {
            print_wrapped("", &protocol.title());
            outln!();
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
