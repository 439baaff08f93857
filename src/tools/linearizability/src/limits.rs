//! The limits of a check, and its three verdicts.

use std::fmt::{self, Display};
use std::time::{Duration, Instant};

/// The answer to whether a history meets a criterion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// An order was found that explains every reply.
    Valid,
    /// No such order exists.
    Invalid,
    /// The search reached a limit.
    Unknown(Limit),
}

/// The reason why a check has no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    /// The check reached [`Limits::time`].
    Time,
    /// The check reached [`Limits::memory_bytes`].
    Memory,
    /// The search of this key was abandoned, because a violation on another key already decides the
    /// verdict.
    Violation,
}

impl Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Time => "the time limit",
            Self::Memory => "the memory limit",
            Self::Violation => "a violation elsewhere",
        })
    }
}

/// The resources of a check. The default is 1 GiB and no time limit, which makes the result
/// deterministic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The wall-clock time that the check may take. None means no limit.
    pub time: Option<Duration>,
    /// The memory that the search may use, by its own estimate. Tables whose size is proportional
    /// to the history do not count towards the limit.
    pub memory_bytes: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            time: None,
            memory_bytes: 1 << 30,
        }
    }
}

/// The limits of a check that has begun.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Budget {
    end: Option<Instant>,
    /// The memory that the check may still use.
    pub(crate) memory_bytes: usize,
}

impl Budget {
    pub(crate) const UNLIMITED: Self = Self {
        end: None,
        memory_bytes: usize::MAX,
    };

    /// Starts the clock.
    pub(crate) fn start(Limits { time, memory_bytes }: Limits) -> Self {
        let end = time.and_then(|time| Instant::now().checked_add(time));
        Self { end, memory_bytes }
    }

    /// Fails if the time is over.
    pub(crate) fn check_time(self) -> Result<(), Limit> {
        let is_over = self.end.is_some_and(|end| Instant::now() >= end);
        if is_over { Err(Limit::Time) } else { Ok(()) }
    }

    /// The budget that remains while other searches hold this much memory.
    #[must_use]
    pub(crate) fn without(mut self, bytes: usize) -> Self {
        self.memory_bytes = self.memory_bytes.saturating_sub(bytes);
        self
    }
}
