//! Ends a search when it has done enough work, and says in between how far it has come.
//!
//! Nothing here reads a clock. The solver, the runs, the learner and the prover all count their
//! steps on one meter, so the same input gives the same finding on every machine, however busy.

use std::cell::Cell;

use quorate_prover::SearchOptions;
use quorate_prover::toolkit::Meter;

// These are in units of work, each of which takes about a second.
/// A search that ends before this shows no progress.
const FIRST_NOTICE: u64 = 1;
const NOTICE_PERIOD: u64 = 4;
/// Most searches that succeed have done so by then.
const SLOW: u64 = 4;
/// The work for the prover to sort out the candidates, after the search has reached its limit.
const GRACE: u64 = 2;

pub(crate) struct Budget<'a> {
    pub(crate) meter: Meter,
    name: &'a str,
    options: &'a SearchOptions,
    next_notice: Cell<u64>,
    /// The units after which the extra work of [`GRACE`] is over, once it has begun.
    grace_ends: Cell<Option<u64>>,
}

impl<'a> Budget<'a> {
    pub(crate) fn new(name: &'a str, options: &'a SearchOptions) -> Self {
        Self {
            meter: Meter::default(),
            name,
            options,
            next_notice: Cell::new(FIRST_NOTICE),
            grace_ends: Cell::new(None),
        }
    }

    fn units(&self) -> u64 {
        self.meter.steps() / Meter::UNIT
    }

    pub(crate) fn is_spent(&self) -> bool {
        self.units() >= u64::from(self.options.limit)
    }

    /// True if the budget is spent, and the grace too. The grace begins when it is first asked for,
    /// since the last question to the solver may have gone far beyond the limit.
    pub(crate) fn is_grace_spent(&self) -> bool {
        if self.is_spent() && self.grace_ends.get().is_none() {
            self.grace_ends.set(Some(self.units() + GRACE));
        }
        self.grace_ends.get().is_some_and(|end| self.units() >= end)
    }

    pub(crate) fn is_slow(&self) -> bool {
        self.units() >= SLOW
    }

    /// Tells the `progress`, if a notice is due.
    pub(crate) fn tell(&self, progress: impl FnOnce() -> String) {
        let units = self.units();
        if units >= self.next_notice.get() {
            self.next_notice.set(units + NOTICE_PERIOD);
            let name = self.name;
            let limit = self.options.limit;
            let progress = progress();
            let notice = format!("{name}: searching, {units} of {limit} units: {progress}");
            (self.options.on_progress)(&notice);
        }
    }
}
