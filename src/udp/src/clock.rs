//! The time of a node.

use std::time::{Duration, Instant};

/// A monotonic clock. It must go on while the process or its host is suspended, because the leases
/// that other nodes have granted run out meanwhile.
pub trait Clock: Send {
    /// The time since some fixed moment.
    fn now(&self) -> Duration;
}

/// The time since this instant. On Linux and macOS, it stands still while the host is suspended.
impl Clock for Instant {
    fn now(&self) -> Duration {
        self.elapsed()
    }
}

/// The clock of a deployed node.
#[cfg(unix)]
pub(crate) fn system() -> Box<dyn Clock> {
    use rustix::time::{ClockId, clock_gettime};

    struct SinceBoot;

    impl Clock for SinceBoot {
        fn now(&self) -> Duration {
            #[cfg(any(target_os = "linux", target_os = "android"))]
            let id = ClockId::Boottime;
            // That of macOS counts a suspend, although `Instant` does not.
            #[cfg(not(any(target_os = "linux", target_os = "android")))]
            let id = ClockId::Monotonic;
            Duration::try_from(clock_gettime(id)).expect("the time since boot is not negative")
        }
    }

    Box::new(SinceBoot)
}

/// The clock of a deployed node.
#[cfg(not(unix))]
pub(crate) fn system() -> Box<dyn Clock> {
    Box::new(Instant::now())
}
