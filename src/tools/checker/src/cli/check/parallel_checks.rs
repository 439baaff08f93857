//! Runs checks side by side, each in a *lane* with its share of the threads.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use indicatif::ProgressBar;
use quorate_checker_core::tooling::{DynModel, guarded};

use crate::check::{Expected, Report, Settings};
use crate::cli::check::order::Job;
use crate::cli::interrupt::{is_stopped, stop, unless_stopped};
use crate::cli::printing::print_news;
use crate::cli::progress;
use crate::engine::Progress;
use crate::error::CheckError;
use crate::presentation::growth::growth;

/// Runs checks in parallel on up to so many `threads`, and passes their reports to `take` in the
/// order of `jobs`.
pub(super) fn run_all(
    jobs: &[Job<'_>],
    threads: usize,
    settings: &Settings,
    take: &mut dyn FnMut(Job<'_>, Result<Report, CheckError>) -> Result<(), String>,
) -> Result<(), String> {
    let lanes = threads.min(jobs.len());
    let mut settings = settings.clone();
    settings.workers.threads /= lanes;
    let started = AtomicUsize::new(0);
    let taken = AtomicUsize::new(0);
    let (sender, finished) = channel();
    let bar = progress::shared_bar();
    let run_next = || {
        let at = started.fetch_add(1, Ordering::Relaxed);
        let job = jobs.get(at).filter(|_| !is_stopped())?;
        Some((
            at,
            run_one(*job, &settings, &bar, &|| {
                taken.load(Ordering::Relaxed) == at
            }),
        ))
    };
    std::thread::scope(|scope| {
        for sender in vec![sender; lanes] {
            scope.spawn(move || std::iter::from_fn(run_next).all(|done| sender.send(done).is_ok()));
        }
        // A report that arrives before those of earlier jobs waits here for its turn.
        let mut early = BTreeMap::new();
        let mut next = 0;
        for (at, report) in finished {
            early.insert(at, report);
            while let Some(report) = early.remove(&next) {
                bar.suspend(|| take(jobs[next], report))
                    .inspect_err(|_| _ = stop())?;
                next += 1;
            }
            taken.store(next, Ordering::Relaxed);
        }
        Ok(())
    })
}

fn run_one(
    (protocol, check): Job<'_>,
    settings: &Settings,
    bar: &ProgressBar,
    is_shown: &(dyn Fn() -> bool + Sync),
) -> Result<Report, CheckError> {
    let mut display = progress::Display::new(bar, check.name(), check.expected);
    let processes = settings.workers.processes.as_ref();
    // The first process shows the progress of all.
    let is_first = processes.is_none_or(|processes| processes.hosts().process() == 0);
    let mut watch = |progress: &Progress| {
        if is_first {
            display.announce(progress);
        }
        if is_first && is_shown() {
            display.update(progress);
        }
        unless_stopped()
    };
    std::thread::scope(|scope| {
        // The sender is dropped when the search returns, which wakes the thread below at once.
        let (_searching, ended) = channel::<()>();
        scope.spawn(move || {
            let is_long = ended.recv_timeout(LONG) == Err(RecvTimeoutError::Timeout);
            if is_long && check.expected == Expected::Unpinned {
                // Errors of these random walks are ignored, because the search itself reports them.
                let _ = guarded(|| warn_of_growth(&check.model(), bar));
            }
        });
        check.run(protocol.name, settings, &mut watch)
    })
}

/// If the search of a model whose size is not known yet takes longer than this, the user is warned
/// of fields that grow without bound.
const LONG: Duration = Duration::from_secs(3);

fn warn_of_growth(model: &DynModel, bar: &ProgressBar) {
    if let Some(growth) = growth(model) {
        let warning = format!("{} may have no end: {growth}", model.name());
        bar.suspend(|| print_news(&warning));
    }
}
