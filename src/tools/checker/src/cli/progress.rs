//! Shows the progress of a search on standard error.

use std::sync::{Once, OnceLock};
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use quorate_checker_core::tooling::resident_megabytes;

use crate::check::{Check, Expected, Size};
use crate::cli::interrupt::{stop, stop_on_signals, unless_stopped};
use crate::cli::printing::{print_news, thousands};
use crate::engine::{Progress, Violation, Watch};

/// The time before the first line of progress is printed, if standard error is not a terminal.
const FIRST_LINE: Duration = Duration::from_secs(3);
/// The longest time between two lines of progress, if standard error is not a terminal.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// The time between two updates on a terminal.
const REFRESH: Duration = Duration::from_millis(100);
/// The time after which a command that is still searching counts as slow.
const SLOW: Duration = Duration::from_secs(10);

/// The advice for a slow command, and the moment from which it is due.
static ADVICE: OnceLock<(&str, Instant)> = OnceLock::new();

/// Sets a text that is printed once, if this program is still searching in ten seconds.
pub fn advise_if_slow(advice: &'static str) {
    ADVICE.get_or_init(|| (advice, Instant::now() + SLOW));
}

fn print_advice_if_due(bar: &ProgressBar) {
    static PRINTED: Once = Once::new();
    if let Some((advice, due)) = ADVICE.get()
        && *due <= Instant::now()
    {
        PRINTED.call_once(|| bar.suspend(|| print_news(advice)));
    }
}

fn style(template: &str) -> ProgressStyle {
    let style = ProgressStyle::with_template(template).expect("the template is valid");
    style.progress_chars("=> ")
}

/// The progress of one search: a bar on a terminal, and otherwise plain lines at growing intervals.
pub(super) struct Display<'a> {
    /// The bar that all searches of the command share, so that any code that prints can suspend it.
    bar: &'a ProgressBar,
    model: String,
    /// The number of states that the check expects, if it is known.
    total: Option<usize>,
    /// The time since the start of the search at which the next update is due.
    due: Duration,
    /// The search's elapsed time at the last call of `update`.
    last: Option<Duration>,
    /// True if a violation is no news, as for a seeded bug, until finding its trace takes a while.
    expects_violation: bool,
    announced: Option<Violation>,
}

impl<'a> Display<'a> {
    pub(super) fn new(bar: &'a ProgressBar, model: String, expected: Expected) -> Self {
        let total = match expected {
            Expected::Holds(Size::States { unique, .. }) => Some(unique),
            // A search by subsumption finds more states than it keeps.
            Expected::Holds(Size::Subsumed(_)) | Expected::Unpinned | Expected::Violates { .. } => {
                None
            }
        };
        Self {
            bar,
            model,
            total,
            due: Duration::ZERO,
            last: None,
            expects_violation: matches!(expected, Expected::Violates { .. }),
            announced: None,
        }
    }

    /// Says at once that the search starts anew, or that a property is violated, since what follows
    /// may take minutes.
    pub(super) fn announce(&mut self, progress: &Progress) {
        if let Some(reason) = progress.handover {
            let news = format!(
                "{}: starting anew with quorate's own search, {reason}.",
                self.model
            );
            self.bar.suspend(|| print_news(&news));
        }
        let is_news = |found: &Violation| {
            self.announced
                .is_none_or(|last| found.has_trace && !last.has_trace)
        };
        let Some(violation) = progress.violation.filter(is_news) else {
            return;
        };
        if self.expects_violation && progress.elapsed < FIRST_LINE {
            return;
        }
        self.announced = Some(violation);
        let next = if violation.has_trace {
            "A trace is found. Looking for a shortest one; Ctrl-C prints the present one"
        } else {
            "Looking for a trace"
        };
        let Self { model, bar, .. } = self;
        let news = format!("{model}: a property is violated. {next}.");
        bar.suspend(|| print_news(&news));
    }

    pub(super) fn update(&mut self, progress: &Progress) {
        print_advice_if_due(self.bar);
        let now = progress.elapsed;
        // A check may run several searches, and each counts its elapsed time from zero.
        if self.last.replace(now).is_none_or(|last| now < last) {
            self.due = if self.bar.is_hidden() {
                FIRST_LINE
            } else {
                REFRESH
            };
            self.bar.reset();
        }
        if now < self.due {
            return;
        }
        // A search without reductions can exceed the expected number. Then no total is shown.
        let total = self.total.filter(|total| progress.unique <= *total);
        let states = thousands(progress.unique);
        let waiting = thousands(progress.waiting);
        let depth = progress.depth;
        let memory = match progress.megabytes_elsewhere {
            Some(elsewhere) => format!("{} MB in all processes", resident_megabytes() + elsewhere),
            None => format!("{} MB", resident_megabytes()),
        };
        let figures = format!("{states} states, {waiting} waiting, depth {depth}, {memory}");
        if self.bar.is_hidden() {
            self.due = now + now.min(PAUSE_MAX);
            let share = total.map(|total| format!(", {}%", progress.unique * 100 / total.max(1)));
            let line = format!("{}: {figures}{}", self.model, share.unwrap_or_default());
            print_news(&line);
            return;
        }
        self.due = now + REFRESH;
        self.bar.set_prefix(self.model.clone());
        self.bar.set_message(figures);
        self.bar.set_style(style(match total {
            Some(_) => "    {prefix} [{bar:20}] {eta} left, {wide_msg}",
            None => "    {prefix} {spinner} {wide_msg}",
        }));
        // States from a checkpoint took no time, and would spoil the estimate.
        let searched = |states: usize| states.saturating_sub(progress.resumed) as u64;
        self.bar.set_length(searched(total.unwrap_or(usize::MAX)));
        self.bar.set_position(searched(progress.unique));
    }
}

/// The result of [`watched`].
pub(super) struct Watched<T> {
    pub(super) found: T,
    /// True if a signal has stopped the search.
    pub(super) was_stopped: bool,
}

/// Runs one `search` of a check, with its progress shown. Ctrl-C stops the search, and after the
/// search it ends the process.
pub(super) fn watched<T>(
    check: &Check,
    search: impl FnOnce(&mut Watch<'_>) -> T,
) -> Result<Watched<T>, String> {
    stop_on_signals()?;
    let bar = shared_bar();
    let mut display = Display::new(&bar, check.name(), check.expected);
    let found = search(&mut |progress| {
        display.announce(progress);
        display.update(progress);
        unless_stopped()
    });
    let was_stopped = stop();
    Ok(Watched { found, was_stopped })
}

/// The bar that the searches of one command take turns to use. The bar shows nothing until a search
/// updates it.
pub(super) fn shared_bar() -> ProgressBar {
    let bar = ProgressBar::no_length().with_finish(ProgressFinish::AndClear);
    bar.with_style(style(""))
}
