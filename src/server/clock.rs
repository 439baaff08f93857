//! The clocks of a member, which tests and simulations can set.

use std::cell::Cell;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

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

/// Injects an error into this process's clock, for tests.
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
