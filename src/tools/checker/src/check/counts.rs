//! The numbers that a check can pin, and the search that measures them.
//!
//! Counts are *pinned* if the check records the expected numbers of states or steps, and fails on
//! any others. A search *by subsumption* skips a state if another one differs from it only by
//! having more messages in flight. The states that remain are *maximal*.

use serde::{Deserialize, Serialize};

use crate::check::{Check, Compared, Expected, Report, Settings, Size};
use crate::engine::{Subsumed, Subsumption, ignore_progress};
use crate::error::CheckError;

/// The measured result of a check. It is the same in every run, so a change in it shows that the
/// protocol or its model has changed, and a model cannot shrink unnoticed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged, deny_unknown_fields)]
pub enum Counts {
    /// The size of a model of [`Check::holds`].
    States {
        /// Distinct states.
        states: usize,
        /// The number of transitions, plus one for the initial state.
        transitions: usize,
    },
    /// The size of a model of [`Check::holds_by_subsumption`].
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
    /// transitions. Counts that belong to another kind of check make this one fail.
    ///
    /// ```
    /// # use quorate_checker::check::{Check, Counts};
    /// # use quorate_checker::tooling::DynModel;
    /// # fn example(model: fn() -> DynModel) -> Check {
    /// Check::violates("agreement", model).pinned(Counts::Trace { steps: 9 })
    /// # }
    /// ```
    #[must_use]
    pub fn pinned(self, counts: Counts) -> Self {
        let is_bug = matches!(self.expected, Expected::Violates { .. });
        let expected = match (counts, self.expected) {
            (Counts::Trace { steps }, Expected::Violates { property, .. }) => {
                let steps = Some(steps);
                Expected::Violates { property, steps }
            }
            (
                Counts::States {
                    states,
                    transitions,
                },
                _,
            ) if !is_bug && !self.subsumes => Expected::Holds(Size::States {
                unique: states,
                generated: transitions,
            }),
            (Counts::Subsumed { cores, maximal }, _) if self.subsumes => {
                Expected::Holds(Size::Subsumed(Subsumed { cores, maximal }))
            }
            _ => {
                return Self {
                    misfit: Some(counts),
                    ..self
                };
            }
        };
        Self {
            expected,
            misfit: None,
            ..self
        }
    }

    /// Describes the mistake, if the check was given the counts of another kind of check.
    pub(super) fn misfit(&self) -> Option<String> {
        let counts = self.misfit?;
        let owner = match counts {
            Counts::States { .. } => "Check::holds",
            Counts::Subsumed { .. } => "Check::holds_by_subsumption",
            Counts::Trace { .. } => "Check::violates",
        };
        Some(format!(
            "{counts:?} is pinned, which only a `{owner}` can have"
        ))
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
        let model = self.model();
        model.validate()?;
        let model = model.for_check()?;
        let mut settings = settings.clone();
        settings.options.subsumption = self.counting_search();
        let mut report = self.search(
            protocol,
            &model,
            Compared::Nothing,
            &settings,
            &mut ignore_progress,
        )?;
        let counts = match (&report.counterexample, report.cores) {
            (Some(counterexample), _) => Counts::Trace {
                steps: counterexample.steps.len(),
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
        if self.subsumes && report.cores.is_none() && report.mismatch.is_none() {
            report.mismatch =
                Some("this model cannot be searched by subsumption: use `Check::holds`".to_owned());
        }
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
