//! Timeouts that work on any executor, and while the node's thread waits for its disk.
//!
//! A timer for each call would cost more than the call. So one thread ticks, and each call that
//! still waits then looks at the clock.

use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, thread};

use tokio::sync::Notify;

/// The time after a call's timeout in which the node may report the outcome, which it knows better.
const GRACE: Duration = Duration::from_millis(100);

pub(super) struct Watchdog {
    timeout: Duration,
    ticks: Arc<Notify>,
}

impl Watchdog {
    /// The thread exits at its first tick after the watchdog is dropped.
    pub(super) fn start(timeout: Duration) -> io::Result<Self> {
        let ticks = Arc::new(Notify::new());
        let weak = Arc::downgrade(&ticks);
        let interval = (timeout / 32).clamp(Duration::from_millis(10), Duration::from_secs(1));
        let tick = move || {
            while weak.upgrade().map(|ticks| ticks.notify_waiters()).is_some() {
                thread::sleep(interval);
            }
        };
        let thread = thread::Builder::new().name("quorate timeouts".into());
        thread.spawn(tick)?;
        let timeout = timeout.saturating_add(GRACE);
        Ok(Self { timeout, ticks })
    }

    /// Completes soon after the timeout, counted from the first poll.
    pub(super) async fn deadline(&self) {
        let began = Instant::now();
        while began.elapsed() < self.timeout {
            self.ticks.notified().await;
        }
    }
}
