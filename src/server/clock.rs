//! The wall clock of a member, and a guard against its steps (sudden jumps).
//!
//! The `database` protocol orders writes by hybrid logical clocks, and one timestamp from the
//! future pushes those clocks forward at all members. They keep working as logical clocks, but
//! until real time has caught up, a write may lose to an earlier one that its coordinator has not
//! seen. So a member whose clock steps far ahead of its monotonic clock refuses writes until the
//! step is undone or has lasted for a minute. A clock that is wrong from the start is not noticed.
//!
//! Only `database` uses this guard. Members of `raft` and `pbft` compare their clocks instead: see
//! [`quorate_protocols::values::wall_clock`].

use std::cell::Cell;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// The largest step that is accepted at once, in milliseconds.
const STEP_MS_MAX: i128 = 120_000;
/// The time for which a larger step must last before it is accepted as a correction of the clock.
const PROBATION: Duration = Duration::from_secs(60);

/// The error injected into this process's clock, in milliseconds.
static ERROR_MS: AtomicI64 = AtomicI64::new(0);
static IS_ERROR_FORCED: AtomicBool = AtomicBool::new(false);
/// The moment from which the monotonic clock counts its milliseconds.
static START: LazyLock<Instant> = LazyLock::new(Instant::now);

std::thread_local! {
    /// The time of this thread and the error of its clock, in milliseconds, if it runs in a
    /// simulation.
    static SIMULATED: Cell<Option<(u64, i64)>> = const { Cell::new(None) };
}

/// Injects an error into this process's clock, for demonstrations and tests.
pub(crate) fn set_error(ms: i64, is_forced: bool) {
    ERROR_MS.store(ms, Ordering::Relaxed);
    IS_ERROR_FORCED.store(is_forced, Ordering::Relaxed);
}

/// True if the member is to stamp commands with its own clock whatever the other clocks show, as a
/// Byzantine member could.
pub(crate) fn is_error_forced() -> bool {
    IS_ERROR_FORCED.load(Ordering::Relaxed)
}

/// Runs `action` under a simulated clock. On this thread, the monotonic clock then reads `ms`
/// milliseconds, and the wall clock reads `ms + error_ms`.
pub fn with_clock_at<T>(ms: u64, error_ms: i64, action: impl FnOnce() -> T) -> T {
    let before = SIMULATED.replace(Some((ms, error_ms)));
    let result = action();
    SIMULATED.set(before);
    result
}

/// The node's clock, in milliseconds since 1970; 0 if it is set to an earlier time.
pub(crate) fn now() -> u64 {
    let (ms, error_ms) = SIMULATED.get().unwrap_or_else(|| {
        let since = SystemTime::now().duration_since(UNIX_EPOCH);
        (since.map_or(0, millis), ERROR_MS.load(Ordering::Relaxed))
    });
    ms.saturating_add_signed(error_ms)
}

/// The node's monotonic clock. A simulation can set it, unlike [`Instant::now`].
pub(crate) fn instant() -> Instant {
    let simulated = |(ms, _)| *START + Duration::from_millis(ms);
    SIMULATED.get().map_or_else(Instant::now, simulated)
}

pub(crate) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// The wall clock minus the monotonic clock, in milliseconds. This changes when the wall clock
/// steps.
fn lead() -> i128 {
    let start = *START;
    let monotonic = millis(instant() - start);
    i128::from(now()) - i128::from(monotonic)
}

/// Notices steps of the clock.
#[derive(Debug)]
pub(crate) struct StepGuard {
    /// The last [`lead`] that was accepted. A large step back is not accepted at once either, so
    /// undoing it soon afterwards does not count as a step ahead.
    believed: i128,
    /// After a large step that is not accepted yet: the new lead, and the uptime at which it will
    /// be accepted.
    doubted: Option<(i128, Duration)>,
}

impl StepGuard {
    pub(crate) fn new() -> Self {
        Self {
            believed: lead(),
            doubted: None,
        }
    }

    /// Reads the clock, and accepts a step that is small or has lasted for `PROBATION`. That period
    /// begins with the first reading after the step. `uptime` is the monotonic time.
    pub(crate) fn sample(&mut self, uptime: Duration) {
        let lead = lead();
        let is_near = |other: i128| (lead - other).abs() <= STEP_MS_MAX;
        self.doubted.take_if(|(doubted, _)| !is_near(*doubted));
        let (_, end) = *self.doubted.get_or_insert((lead, uptime + PROBATION));
        if is_near(self.believed) || end <= uptime {
            self.believed = lead;
            self.doubted = None;
        }
    }

    /// The reason to refuse a write, if there is one.
    pub(crate) fn refusal(&mut self, uptime: Duration) -> Option<String> {
        self.sample(uptime);
        let (lead, end) = self.doubted.filter(|(lead, _)| self.believed < *lead)?;
        let step = (lead - self.believed) / 1000;
        let left = millis(end.saturating_sub(uptime)).div_ceil(1000);
        Some(format!(
            "this member's clock has jumped {step} s ahead: set it right, write at another member, \
             or wait {left} s if it is right now"
        ))
    }
}
