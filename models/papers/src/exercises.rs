//! The exercises of `cargo exercise`. In each, the algorithm of a paper lacks one rule. The student
//! predicts what fails, checks the prediction, and puts the rule back.
//!
//! The repository has no second copy of an algorithm or of its models. An exercise is a [`Patch`]
//! of a file in `src/papers`. An [`Attempt`] is the student's patched copy of that file, which is
//! compiled together with the paper's own model, and then run by the [`examiner`].

mod attempt;
mod catalogue;
mod error;
pub mod examiner;
mod patch;

pub use attempt::{Attempt, TOUR_BUILD};
pub use catalogue::{EXERCISES, Exercise, Paper};
pub use error::Error;
pub use patch::Patch;
