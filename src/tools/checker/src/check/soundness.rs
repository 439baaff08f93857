//! Checks that the reductions of a protocol are sound, each in some small model. A reduction, such
//! as symmetry, is *sound* if it changes no verdict.

use std::error::Error;
use std::fmt;

use quorate_checker_core::tooling::DynModel;

#[cfg(doc)]
use crate::check::Check;
use crate::engine::check_dropped;
use crate::error::SoundnessError;
use crate::{fusion, obsolete_messages, symmetry};

/// A check that a reduction, or another shortcut of a model, is sound in some small model. It runs
/// a function, and does not search the model for violations.
pub struct SoundnessCheck {
    /// The name, unique within a protocol.
    pub name: &'static str,
    run: Box<dyn Fn() -> Result<(), SoundnessError> + Send + Sync>,
}

impl SoundnessCheck {
    /// Creates a check that calls the function `run`. Any error that the function returns means
    /// that the reduction is unsound. The function should also fail if it has checked nothing.
    ///
    /// ```
    /// # use quorate_checker::check::SoundnessCheck;
    /// # use quorate_checker::prelude::*;
    /// let check = SoundnessCheck::new("two majorities intersect", || {
    ///     let nodes = NodeSet::first(5);
    ///     if 2 * nodes.majority() <= nodes.len() {
    ///         return Err(format!("{nodes} has two disjoint majorities").into());
    ///     }
    ///     Ok(())
    /// });
    /// assert!(check.run().is_ok());
    /// ```
    pub fn new(
        name: &'static str,
        run: impl Fn() -> Result<(), Box<dyn Error>> + Send + Sync + 'static,
    ) -> Self {
        Self::of(name, move || {
            run().map_err(|error| SoundnessError::Refuted(error.to_string()))
        })
    }

    fn of(
        name: &'static str,
        run: impl Fn() -> Result<(), SoundnessError> + Send + Sync + 'static,
    ) -> Self {
        let run = Box::new(run);
        Self { name, run }
    }

    /// Checks by [`obsolete_messages::check_soundness`] that dropping obsolete messages is sound in
    /// this model.
    ///
    /// Large models rely on the cheaper [audit](Check::audit) instead, so this also requires the
    /// audit to agree with that check. The audit is stricter in one case: it fails if a dropped
    /// message would have let a Byzantine node forge some message, even one that has no effect.
    pub fn obsolete<W: Into<DynModel>>(
        name: &'static str,
        make: impl Fn() -> W + Send + Sync + 'static,
    ) -> Self {
        Self::of(name, move || {
            let done = obsolete_messages::check_soundness(&make);
            let audited = check_dropped(&make().into(), usize::MAX);
            if done.is_ok() != audited.is_ok() {
                return Err(SoundnessError::Vacuous(format!(
                    "brute force finds {done:?}, the audit {audited:?}"
                )));
            }
            let done = done?;
            let is_meaningful = 0 < done.inert && 0 < done.stays && done.reduced < done.states;
            unless_vacuous(is_meaningful, &done)
        })
    }

    /// Checks by [`symmetry::check_soundness`] that the symmetry reduction is sound in this model.
    pub fn symmetric<W: Into<DynModel>>(
        name: &'static str,
        make: impl Fn() -> W + Send + Sync + 'static,
    ) -> Self {
        Self::of(name, move || {
            let done = symmetry::check_soundness(&make)?;
            unless_vacuous(0 < done.permuted && done.reduced < done.states, &done)
        })
    }

    /// Checks by [`fusion::check_soundness`] that fusing invisible steps is sound in this model.
    pub fn fused<W: Into<DynModel>>(
        name: &'static str,
        make: impl Fn() -> W + Send + Sync + 'static,
    ) -> Self {
        Self::of(name, move || {
            let done = fusion::check_soundness(&make)?;
            unless_vacuous(0 < done.deferred && done.reduced < done.states, &done)
        })
    }

    /// Inverts the check, so that it passes only if the original one finds the reduction unsound.
    /// Use this with a reduction that is wrong on purpose, to show that the check can fail.
    #[must_use]
    pub fn refuted(self) -> Self {
        let Self { name, run } = self;
        Self::new(name, move || match run() {
            Ok(()) => Err("the wrong reduction was not refuted".into()),
            Err(SoundnessError::Vacuous(reason)) => Err(reason.into()),
            Err(SoundnessError::Refuted(_)) => Ok(()),
        })
    }

    /// Runs the check.
    ///
    /// # Errors
    ///
    /// If the reduction is refuted, or the check is vacuous.
    pub fn run(&self) -> Result<(), SoundnessError> {
        (self.run)()
    }
}

fn unless_vacuous(is_meaningful: bool, done: &dyn fmt::Debug) -> Result<(), SoundnessError> {
    let vacuous = || SoundnessError::Vacuous(format!("nothing was checked: {done:?}"));
    is_meaningful.then_some(()).ok_or_else(vacuous)
}
