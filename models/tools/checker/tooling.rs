//! The interface for tools that build on the checker, such as the simulations and the atlas, and
//! for their tests. It may change in any release.
//!
//! Begin with [`AnyWorld`], the form in which every tool takes a world.

pub use quorate_checker_core::tooling::*;

use crate::check::Check;
pub use crate::cli::arguments::parser_without_replay;
pub use crate::cli::check::hosts::set_network;
pub use crate::cli::check::order::cheapest_first;
pub use crate::cli::printing::{size_in_words, thousands};
pub use crate::cli::progress::advise_if_slow;
pub use crate::cli::saved_traces::{OpenError, is_trace, replay_traces};
use crate::engine::ignore_progress;
use crate::error::CheckError;
pub use crate::presentation::{export, growth, record};
pub use crate::traces::replay;

/// Finds a counterexample, and converts it to a script that `quorate-server-simulation` replays in
/// real processes. Returns `None` if the world has no counterexample.
///
/// # Errors
///
/// As [`Check::run`].
pub fn script_of(check: &Check) -> Result<Option<replay::Script>, CheckError> {
    let violation = check.violation("", &mut ignore_progress)?;
    guarded(|| violation.map(|it| replay::script(&it.world, &it.path)))
}
