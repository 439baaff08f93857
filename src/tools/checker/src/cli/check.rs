//! The command `check`: searches models, and compares each result with the expected one.

pub(crate) mod hosts;
mod lanes;
mod order;

use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::check::{Check, Depth, Engine, Expected, Settings, Suite};
use crate::cli::arguments::{CheckArguments, Format};
use crate::cli::check::hosts::processes;
use crate::cli::check::lanes::run_all;
use crate::cli::check::order::{Job, cheapest_first};
use crate::cli::interrupt::stop_on_interrupt;
use crate::cli::printing::no_verdict;
use crate::cli::saved_traces::{print_next_commands, save};
use crate::cli::verdict::{Shown, Totals, print_heading, print_row};
use crate::engine::{Options, Subsumption, Workers};
use crate::presentation::export::json;
use crate::presentation::record::Recorder;

pub(super) fn check(registry: &[Suite], arguments: &CheckArguments) -> Result<ExitCode, String> {
    let jobs = jobs(registry, arguments)?;
    let is_pinned = |(_, check): &&Job<'_>| matches!(check.expected, Expected::Holds { .. });
    let settings = settings(arguments, jobs.iter().filter(is_pinned).count())?;
    let record = arguments.record.as_deref();
    let recorder = record
        .map(|file| Recorder::open(file, settings.workers.threads))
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
    let mut heading = ("", "");
    for jobs in jobs.chunk_by(|one, next| !is_shared(one) && !is_shared(next)) {
        run_all(
            jobs,
            arguments.engine,
            &settings,
            &stopped,
            &mut |(protocol, check), report| {
                if let Some(recorder) = &recorder {
                    recorder.add(protocol.name, &check.name(), &report)?;
                }
                let report = report.map_err(|error| no_verdict(protocol, check, &error))?;
                if is_text {
                    print_heading(protocol, report.expected, &mut heading);
                    print_row(check, &report, shown(arguments));
                }
                if let Some(trace) = &report.trace {
                    let file = save(
                        arguments.save.as_deref(),
                        protocol.name,
                        &report.model,
                        trace,
                    );
                    if let Some(file) = file.filter(|_| is_text && report.mismatch.is_some()) {
                        print_next_commands(&file);
                    }
                }
                totals.add(&report);
                reports.push(report);
                Ok(())
            },
        )?;
    }
    if is_text {
        totals.print(stopped.load(Ordering::Relaxed), arguments.details);
        let all = arguments.selection.checks(registry, |_| true)?;
        let skipped = all.iter().flat_map(|(_, checks)| checks).count() - jobs.len();
        if skipped > 0 {
            println!("Deep checks that were not run: {skipped}. --deep adds them.");
        }
    } else {
        println!("{}", json(&reports));
    }
    Ok(ExitCode::from(u8::from(
        !totals.failed.is_empty() || reports.len() < jobs.len(),
    )))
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

fn settings(arguments: &CheckArguments, pinned_models: usize) -> Result<Settings, String> {
    let mut settings = Settings {
        keeps_going: arguments.keep_going,
        options: Options {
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
            threads: arguments.workers.map_or_else(
                || std::thread::available_parallelism().map_or(1, usize::from),
                usize::from,
            ),
            checkpoint: arguments.checkpoint.clone(),
            processes: None,
        },
    };
    let options = &settings.options;
    let is_ours_alone = options.exact
        || settings.workers.checkpoint.is_some()
        || arguments.hosts.is_some()
        || options.states_max.is_some()
        || options.memory.is_some();
    if arguments.engine == Engine::Stateright && is_ours_alone {
        return Err(
            "stateright's engine takes none of --exact, --checkpoint, --hosts, --states and \
             --memory"
                .into(),
        );
    }
    settings.workers.processes = processes(arguments.hosts.as_deref(), arguments.process)?;
    Ok(settings)
}
