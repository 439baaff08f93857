//! Ends a search when its time is up, and says in between how far it has come.

use std::cell::Cell;
use std::time::{Duration, Instant};

use quorate_proofs::SearchOptions;

/// A search that ends before this time shows no progress.
const FIRST_NOTICE: Duration = Duration::from_secs(1);
const NOTICE_PERIOD: Duration = Duration::from_secs(4);
/// Most searches that succeed have done so by this time.
const SLOW: Duration = Duration::from_secs(7);

pub(crate) struct Clock<'a> {
    name: &'a str,
    options: &'a SearchOptions,
    started: Instant,
    next_notice: Cell<Duration>,
}

impl<'a> Clock<'a> {
    pub(crate) fn start(name: &'a str, options: &'a SearchOptions) -> Self {
        Self {
            name,
            options,
            started: Instant::now(),
            next_notice: Cell::new(FIRST_NOTICE),
        }
    }

    pub(crate) fn is_up(&self) -> bool {
        self.started.elapsed() >= self.options.time
    }

    /// The time that lies `grace` after the end of the search, unless the end is too far away.
    pub(crate) fn deadline(&self, grace: Duration) -> Option<Instant> {
        self.started
            .checked_add(self.options.time.saturating_add(grace))
    }

    pub(crate) fn is_slow(&self) -> bool {
        self.started.elapsed() >= SLOW
    }

    /// Tells the `progress`, if a notice is due.
    pub(crate) fn tell(&self, progress: impl FnOnce() -> String) {
        let elapsed = self.started.elapsed();
        if elapsed >= self.next_notice.get() {
            self.next_notice.set(elapsed + NOTICE_PERIOD);
            let name = self.name;
            let limit = self.options.time.as_secs();
            let notice = format!(
                "{name}: searching, {} of {limit} s: {}",
                elapsed.as_secs(),
                progress()
            );
            (self.options.on_progress)(&notice);
        }
    }
}
