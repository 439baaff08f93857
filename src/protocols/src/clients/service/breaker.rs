//! The circuit breaker.

use serde::{Deserialize, Serialize};

/// The settings that decide when a breaker opens, for how long, and how it probes afterwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct BreakerLimits {
    /// The number of consecutive failures that opens the breaker. It must not be 0.
    pub failures_max: u32,
    /// The maximum number of attempts in progress while the breaker is half open. It must not be 0.
    pub probes_max: u32,
    /// The shortest time for which the breaker stays open, in milliseconds. The actual time is
    /// drawn at random between this value and twice this value.
    pub cool_ms: u64,
}

/// A circuit breaker (Nygard, *Release It!*, 2007).
///
/// Each state transition begins a new *generation*. An attempt carries the generation that admitted
/// it, and its result counts only during that generation. A result from before a transition says
/// nothing about the server's health since then.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Breaker {
    /// The number of state transitions so far.
    pub generation: u64,
    /// The present state.
    pub stage: Stage,
}

/// The state of a breaker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Stage {
    /// Every attempt is admitted.
    Closed {
        /// The number of consecutive failures.
        failures: u32,
    },
    /// No attempt is admitted.
    Open,
    /// A few attempts are admitted, as probes.
    HalfOpen {
        /// The number of probes in progress.
        probes: u32,
    },
}

/// The breaker's permission for one attempt. The permit's owner must report the result exactly
/// once, with [`Breaker::succeeded`] or [`Breaker::failed`], or with [`Breaker::abandoned`] if
/// there will be no result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Permit {
    /// The generation that admitted the attempt.
    pub generation: u64,
}

impl Default for Breaker {
    fn default() -> Self {
        Self {
            generation: 0,
            stage: Stage::Closed { failures: 0 },
        }
    }
}

impl Breaker {
    /// Returns a permit for an attempt, or `None` if the breaker is open or has too many probes in
    /// progress.
    pub fn admit(&mut self, limits: BreakerLimits) -> Option<Permit> {
        match &mut self.stage {
            Stage::Closed { .. } => {}
            Stage::HalfOpen { probes } if *probes < limits.probes_max => *probes += 1,
            Stage::Open | Stage::HalfOpen { .. } => return None,
        }
        Some(Permit {
            generation: self.generation,
        })
    }

    /// Counts a success. True if it closed the breaker.
    pub fn succeeded(&mut self, permit: Permit) -> bool {
        if permit.generation != self.generation {
            return false;
        }
        match &mut self.stage {
            Stage::Closed { failures } => {
                *failures = 0;
                false
            }
            Stage::HalfOpen { .. } => {
                self.change(Stage::Closed { failures: 0 });
                true
            }
            // An open breaker has admitted no attempt.
            Stage::Open => false,
        }
    }

    /// Counts a failure. True if it opened the breaker.
    pub fn failed(&mut self, permit: Permit, limits: BreakerLimits) -> bool {
        if permit.generation != self.generation {
            return false;
        }
        match &mut self.stage {
            Stage::Closed { failures } => {
                *failures += 1;
                if *failures < limits.failures_max {
                    return false;
                }
                self.change(Stage::Open);
                true
            }
            Stage::HalfOpen { .. } => {
                self.change(Stage::Open);
                true
            }
            Stage::Open => false,
        }
    }

    /// Ends an attempt that has no result. If the attempt was a probe, another probe may take its
    /// place, so that a lost probe cannot keep the breaker half open forever.
    pub fn abandoned(&mut self, permit: Permit) {
        if permit.generation != self.generation {
            return;
        }
        match &mut self.stage {
            Stage::HalfOpen { probes } => *probes = probes.saturating_sub(1),
            Stage::Closed { .. } | Stage::Open => {}
        }
    }

    /// Moves an open breaker to the half-open state, after its cooling time. Returns false, and
    /// changes nothing, if the breaker was not open.
    pub fn cooled(&mut self) -> bool {
        match self.stage {
            Stage::Open => {
                self.change(Stage::HalfOpen { probes: 0 });
                true
            }
            Stage::Closed { .. } | Stage::HalfOpen { .. } => false,
        }
    }

    fn change(&mut self, stage: Stage) {
        self.generation += 1;
        self.stage = stage;
    }
}
