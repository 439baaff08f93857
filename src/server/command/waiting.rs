//! Starts a member as soon as it can be started.
//!
//! At boot, names, addresses and disks appear in any order. A member that gave up would depend on
//! its supervisor to try again, so it waits by itself, and logs what it waits for.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use super::serve::{Cause, ServeError};

/// The time between two attempts to start.
const PAUSE: Duration = Duration::from_millis(200);
/// The time after which the same reason is logged again.
const REMINDER: Duration = Duration::from_secs(60);

/// Calls `serve` again for as long as it fails for a [passing](Cause::Passing) cause. Succeeds
/// without a further attempt once `stop` is set. `explain` words an error for the log.
pub(super) fn serve_patiently(
    stop: &AtomicBool,
    explain: impl Fn(&ServeError) -> String,
    serve: impl Fn() -> Result<(), ServeError>,
) -> Result<(), ServeError> {
    let mut logged: Option<(String, Instant)> = None;
    loop {
        let why = match serve() {
            Err(error) if error.cause() == Cause::Passing => explain(&error),
            outcome => return outcome,
        };
        let is_known = |(known, at): &(String, Instant)| *known == why && at.elapsed() < REMINDER;
        if !logged.as_ref().is_some_and(is_known) {
            tracing::warn!(event = "waiting", "the member waits to start: {why}");
            logged = Some((why, Instant::now()));
        }
        thread::sleep(PAUSE);
        if stop.load(Ordering::Relaxed) {
            return Ok(());
        }
    }
}
