//! The numbers that a check can pin, and the search that measures them.

use serde::{Deserialize, Serialize};

use super::{Check, Compared, Expected, Report, Settings, Size};
use crate::engine::{Subsumed, Subsumption, ignore_progress};
use crate::error::CheckError;

/// The measured result of a check. It is the same in every run, so a change in it shows that the
/// protocol or its world has changed, and a world cannot shrink unnoticed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged, deny_unknown_fields)]
pub enum Counts {
    /// The size of a world of [`Check::holds`].
    States {
        /// Distinct states.
        states: usize,
        /// The number of transitions, plus one for the initial state.
        transitions: usize,
    },
    /// The size of a world of [`Check::holds_by_subsumption`].
    Subsumed {
        /// Distinct states, if their messages are left out.
        cores: usize,
        /// The states that no other state subsumes.
        maximal: usize,
    },
    /// The counterexample of [`Check::violates`].
    Trace {
        /// The length of a shortest one.
        steps: usize,
    },
}

impl Check {
    /// Makes the check fail unless its search gives exactly these counts, which the command
    /// `check --format json` prints: `unique` is the number of states, and `generated` that of
    /// transitions. Counts of another kind of check are ignored, and leave this one as it was.
    ///
    /// ```
    /// # use quorate_checker::check::{Check, Counts};
    /// # use quorate_checker::world::AnyWorld;
    /// # fn example(world: fn() -> AnyWorld) -> Check {
    /// Check::violates("agreement", world).pinned(Counts::Trace { steps: 9 })
    /// # }
    /// ```
    #[must_use]
    pub fn pinned(self, counts: Counts) -> Self {
        let expected = match (self.expected, counts) {
            (Expected::Violates { property, .. }, Counts::Trace { steps }) => Expected::Violates {
                property,
                steps: Some(steps),
            },
            (Expected::Violates { .. }, _) | (_, Counts::Trace { .. }) => self.expected,
            (_, Counts::States { .. }) if self.subsumes => self.expected,
            (_, Counts::Subsumed { .. }) if !self.subsumes => self.expected,
            (
                _,
                Counts::States {
                    states,
                    transitions,
                },
            ) => Expected::Holds(Size::States {
                unique: states,
                generated: transitions,
            }),
            (_, Counts::Subsumed { cores, maximal }) => {
                Expected::Holds(Size::Subsumed(Subsumed { cores, maximal }))
            }
        };
        Self { expected, ..self }
    }

    /// The pinned counts, if there are any.
    pub fn counts(&self) -> Option<Counts> {
        match self.expected {
            Expected::Unpinned => None,
            Expected::Holds(Size::States { unique, generated }) => Some(Counts::States {
                states: unique,
                transitions: generated,
            }),
            Expected::Holds(Size::Subsumed(Subsumed { cores, maximal })) => {
                Some(Counts::Subsumed { cores, maximal })
            }
            Expected::Violates { steps, .. } => steps.map(|steps| Counts::Trace { steps }),
        }
    }

    /// Like [`Check::run`], but measures the counts that the check should pin, instead of comparing
    /// them. They mean nothing if the report has a mismatch.
    ///
    /// # Errors
    ///
    /// As [`Check::run`].
    pub fn recount(
        &self,
        protocol: &str,
        settings: &Settings,
    ) -> Result<(Report, Counts), CheckError> {
        let world = self.world();
        world.validate()?;
        let mut settings = settings.clone();
        settings.options.subsumption = self.counting_search();
        let (report, _) = self.search(
            protocol,
            &world,
            Compared::Nothing,
            &settings,
            &mut ignore_progress,
        )?;
        let counts = match (&report.counterexample, report.cores) {
            (Some(counterexample), _) => Counts::Trace {
                steps: counterexample.steps(),
            },
            (None, Some(cores)) => Counts::Subsumed {
                cores,
                maximal: report.unique,
            },
            (None, None) => Counts::States {
                states: report.unique,
                transitions: report.generated,
            },
        };
        Ok((report, counts))
    }

    /// The kind of search whose counts this check pins.
    pub(super) fn counting_search(&self) -> Subsumption {
        if self.subsumes {
            Subsumption::Always
        } else {
            Subsumption::Never
        }
    }
}
