//! Bounds the share of a deployed node's time that goes into checking its invariant.
//!
//! An invariant may walk the whole state. If it ran after every batch, a node would slow down with
//! each key. So a check that takes 5 ms, for example, must be paid for with 500 ms of the node's
//! life, and a node that is too far in debt skips its checks. A cheap check is free.

use std::time::Duration;

/// The CPU time that each check may take without being charged. This is enough for an invariant
/// that looks at a few fields, as Raft's does.
const FREE: Duration = Duration::from_micros(20);
/// The node must live this many times as long as its checks have been charged for.
const PRICE: u32 = 100;
/// The debt that a node may have and still check, so that a few slow checks skip none.
const DEBT_MAX: Duration = Duration::from_secs(1);

/// The CPU time that a node may spend on its invariant: 20 µs for each batch, and 1% of a core.
#[derive(Debug)]
pub struct InvariantBudget {
    cpu_time: fn() -> Duration,
    /// The time since the boot at which all checks so far are paid for.
    paid_at: Duration,
    has_skipped: bool,
}

impl InvariantBudget {
    /// A budget that measures each check by `cpu_time`, in place of the thread's clock.
    pub fn with_clock(cpu_time: fn() -> Duration) -> Self {
        Self {
            cpu_time,
            paid_at: Duration::ZERO,
            has_skipped: false,
        }
    }

    /// The time since the boot from which the node can afford another check.
    pub(crate) fn next_check(&self) -> Duration {
        self.paid_at.saturating_sub(DEBT_MAX)
    }

    /// Returns the result of `check`, or `None` if the node cannot afford it at the time `now`.
    pub(crate) fn spend(&mut self, now: Duration, check: &dyn Fn() -> bool) -> Option<bool> {
        if now < self.next_check() {
            if !std::mem::replace(&mut self.has_skipped, true) {
                tracing::info!(
                    event = "invariant_sampled",
                    "the invariant takes too long to check after every batch, so a busy node now \
                     checks it only after some"
                );
            }
            return None;
        }
        let started = (self.cpu_time)();
        let holds = check();
        let charged = (self.cpu_time)().saturating_sub(started + FREE);
        self.paid_at = self.paid_at.max(now) + charged * PRICE;
        Some(holds)
    }
}

/// Measures by the CPU time of the thread. By a wall clock, a cheap invariant would be skipped
/// whenever the operating system had suspended the node in the middle of it.
impl Default for InvariantBudget {
    fn default() -> Self {
        Self::with_clock(thread_time)
    }
}

#[cfg(unix)]
fn thread_time() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    time.try_into().unwrap_or_default()
}

/// Other systems count a thread's time too coarsely, so there the wall clock must do.
#[cfg(not(unix))]
fn thread_time() -> Duration {
    std::time::UNIX_EPOCH.elapsed().unwrap_or_default()
}
