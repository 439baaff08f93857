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

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    const LIMITS: BreakerLimits = BreakerLimits {
        failures_max: 2,
        probes_max: 1,
        cool_ms: 500,
    };

    #[test]
    fn a_breaker_opens_cools_probes_and_closes() {
        let mut breaker = Breaker::default();
        let first = breaker.admit(LIMITS).unwrap();
        let second = breaker.admit(LIMITS).unwrap();
        let late = breaker.admit(LIMITS).unwrap();
        assert!(!breaker.failed(first, LIMITS));
        assert!(breaker.failed(second, LIMITS), "two in a row");
        assert_eq!(breaker.admit(LIMITS), None);
        assert!(
            !breaker.succeeded(late),
            "it was admitted in an earlier generation"
        );
        assert!(breaker.cooled());
        let probe = breaker.admit(LIMITS).unwrap();
        assert_eq!(breaker.admit(LIMITS), None, "one probe at a time");
        breaker.abandoned(late);
        assert_eq!(breaker.admit(LIMITS), None, "it was no probe");
        breaker.abandoned(probe);
        let probe = breaker.admit(LIMITS).unwrap();
        assert!(breaker.succeeded(probe));
        assert_eq!(breaker.stage, Stage::Closed { failures: 0 });
        assert!(!breaker.cooled());
    }

    /// An event of a breaker: the admission of an attempt, its end by its index, or the end of the
    /// cool-down.
    #[derive(Clone, Copy, Debug)]
    enum BreakerEvent {
        Admit,
        Succeeds(usize),
        Fails(usize),
        Lost(usize),
        Cools,
    }

    fn breaker_event() -> impl Strategy<Value = BreakerEvent> {
        prop_oneof![
            Just(BreakerEvent::Admit),
            (0_usize..8).prop_map(BreakerEvent::Succeeds),
            (0_usize..8).prop_map(BreakerEvent::Fails),
            (0_usize..8).prop_map(BreakerEvent::Lost),
            Just(BreakerEvent::Cools),
        ]
    }

    proptest! {
        /// So a half-open breaker never waits for a probe that does not exist.
        #[test]
        fn a_breaker_counts_its_probes_correctly(
            events in vec(breaker_event(), 0..60), failures_max in 1_u32..4, probes_max in 1_u32..4,
        ) {
            let limits = BreakerLimits { failures_max, probes_max, cool_ms: 500 };
            let mut breaker = Breaker::default();
            let mut permits: Vec<Permit> = Vec::new();
            let take = |permits: &mut Vec<Permit>, place: usize| {
                (place < permits.len()).then(|| permits.swap_remove(place))
            };
            for event in events {
                let before = breaker.generation;
                let changed = match event {
                    BreakerEvent::Admit => {
                        permits.extend(breaker.admit(limits));
                        false
                    }
                    BreakerEvent::Succeeds(place) => {
                        take(&mut permits, place).is_some_and(|permit| breaker.succeeded(permit))
                    }
                    BreakerEvent::Fails(place) => take(&mut permits, place)
                        .is_some_and(|permit| breaker.failed(permit, limits)),
                    BreakerEvent::Lost(place) => {
                        if let Some(permit) = take(&mut permits, place) {
                            breaker.abandoned(permit);
                        }
                        false
                    }
                    BreakerEvent::Cools => breaker.cooled(),
                };
                prop_assert_eq!(breaker.generation, before + u64::from(changed));
                let current = permits
                    .iter()
                    .filter(|permit| permit.generation == breaker.generation);
                let present = u32::try_from(current.count()).unwrap();
                match breaker.stage {
                    Stage::Closed { failures } => prop_assert!(failures < failures_max),
                    Stage::Open => prop_assert_eq!(present, 0),
                    Stage::HalfOpen { probes } => {
                        prop_assert_eq!(probes, present);
                        prop_assert!(probes <= probes_max);
                    }
                }
            }
        }
    }
}
