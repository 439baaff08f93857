//! Enforces the time and memory limits on the whole process.
//!
//! The searches end by themselves near a limit, and report their progress. All other work (reading
//! the file, building tables, making reports) is bounded here: a thread samples the resident memory
//! and the clock, and ends the process with the verdict unknown.

use std::io::{self, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{process, thread};

use quorate_linearizability::{Limit, Limits};
use serde_json::json;

/// The exit status for the verdict unknown.
pub(crate) const UNKNOWN: u8 = 3;

pub(crate) const MIB: usize = 1 << 20;
/// An upper bound on the bytes of memory that a thread can get from the system in a microsecond.
const GROWTH_PER_MICROSECOND: usize = 8 << 10;

/// The current work of the process.
pub(crate) enum Stage {
    Reading,
    Checking,
    /// Making the JSON report or the HTML page. The string is the first line of the text report.
    Reporting(String),
    /// Writing the finished output. The limits no longer apply, so that a slow reader of the output
    /// cannot change the verdict.
    Done,
}

/// A handle on the thread that enforces the limits.
#[derive(Clone)]
pub(crate) struct Watchdog {
    limits: Limits,
    started: Instant,
    is_json: bool,
    stage: Arc<Mutex<Stage>>,
}

/// The resident memory of this process. Zero on a system that does not tell it.
fn resident_bytes() -> usize {
    memory_stats::memory_stats().map_or(0, |memory| memory.physical_mem)
}

impl Watchdog {
    pub(crate) fn start(limits: Limits, is_json: bool) -> io::Result<Self> {
        let watchdog = Self {
            limits,
            started: Instant::now(),
            is_json,
            stage: Arc::new(Mutex::new(Stage::Reading)),
        };
        let watcher = watchdog.clone();
        thread::Builder::new().spawn(move || watcher.watch())?;
        Ok(watchdog)
    }

    fn stage(&self) -> MutexGuard<'_, Stage> {
        self.stage.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts the next stage. Never returns if the watchdog is ending the process.
    pub(crate) fn enter(&self, stage: Stage) {
        // A short run may be over before the thread has taken a sample.
        self.check_memory();
        *self.stage() = stage;
    }

    /// The resident memory at which the process is ended. This is below the limit, because the
    /// process may keep allocating while the watchdog's thread waits to be scheduled.
    fn memory_threshold(&self) -> usize {
        let limit = self.limits.memory_bytes;
        limit - (limit / 4).min(32 * MIB)
    }

    /// The limits for a search that starts now.
    pub(crate) fn remaining(&self) -> Limits {
        let free = self.memory_threshold().saturating_sub(resident_bytes());
        let time = self.limits.time;
        Limits {
            time: time.map(|time| time.saturating_sub(self.started.elapsed())),
            // A search only estimates its memory use. The margin lets it stop and report its
            // progress before the watchdog ends the process.
            memory_bytes: free / 4 * 3,
        }
    }

    /// Ends the process if it has too much memory. Otherwise returns the bytes that are left.
    fn check_memory(&self) -> usize {
        let free = self.memory_threshold().saturating_sub(resident_bytes());
        if free == 0 {
            self.give_up(Limit::Memory);
        }
        free
    }

    fn watch(&self) {
        // A search that has used up the time needs a moment to return and to report.
        let grace = |time: Duration| (time / 20).max(Duration::from_secs(1));
        let limit = self.limits.time;
        let time = limit.map(|time| time.saturating_add(grace(time)));
        while !matches!(*self.stage(), Stage::Done) {
            let free = self.check_memory();
            if time.is_some_and(|time| self.started.elapsed() >= time) {
                self.give_up(Limit::Time);
            }
            // Sleeps no longer than the process would need to use up the free memory, within
            // bounds.
            let microseconds = (free / GROWTH_PER_MICROSECOND).clamp(250, 50_000);
            thread::sleep(Duration::from_micros(microseconds as u64));
        }
    }

    /// Prints the verdict unknown and exits, unless the work is done.
    fn give_up(&self, limit: Limit) {
        // The lock is held until the exit, so the main thread cannot print a second verdict.
        let stage = self.stage();
        let (amount, option) = if limit == Limit::Memory {
            let mebibytes = self.limits.memory_bytes / MIB;
            (format!("{mebibytes} MiB"), "--memory")
        } else {
            let seconds = self.limits.time.unwrap_or_default().as_secs_f64();
            (format!("{seconds} s"), "--timeout")
        };
        let shorter = "check a shorter history";
        let (work, remedy) = match &*stage {
            Stage::Reading => ("reading the history".to_owned(), shorter),
            Stage::Checking => ("checking the history".to_owned(), shorter),
            Stage::Reporting(headline) => (
                format!("making the report of \"{headline}\""),
                "leave out --html and --format json",
            ),
            Stage::Done => return,
        };
        let mut text = format!(
            "unknown: {limit} of {amount} was reached while {work}; raise {option}, or {remedy}"
        );
        if self.is_json {
            let report = json!({
                "verdict": "unknown",
                "summary": text,
                "model": null,
                "guessed": false,
                "order": [],
                "findings": [],
                "notes": [],
            });
            text = report.to_string();
        }
        // The exit status has the verdict even if nobody reads the output.
        let _ = writeln!(io::stdout(), "{text}");
        process::exit(UNKNOWN.into());
    }
}
