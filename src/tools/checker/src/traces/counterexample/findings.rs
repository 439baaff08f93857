//! Says what is wrong with the last state of a counterexample.
//!
//! A *fair suffix* is the fair run, once faults end, that checks a `recovers` property.

use quorate_checker_core::tooling::{DynModel, DynProperty, Log, explanations, quietly};
use quorate_drawing::Witness;

use crate::property::Kind;
use crate::state::ModelState;
use crate::traces::counterexample::witnesses::{self, Past};

/// The end of a counterexample.
pub(super) struct End<'a> {
    pub(super) state: &'a ModelState,
    pub(super) past: &'a Past,
    /// The schedule that has led to the state, if one has.
    pub(super) suffix: Option<&'a Log>,
    /// The step with which a cycle begins.
    pub(super) cycle: Option<usize>,
}

/// Sentences about the end of a counterexample to `property`, and the values that make it false.
pub(super) fn of(
    model: &DynModel,
    property: &DynProperty,
    end: &End<'_>,
) -> (Vec<String>, Vec<Witness>) {
    let sentence = match (property.kind, end.cycle) {
        (Kind::Sometimes, _) => return (Vec::new(), Vec::new()),
        (Kind::Always, _) => {
            let own = explanations(|| {
                let _ = quietly(&mut || property.condition.holds_in(end.state));
            });
            if !own.is_empty() {
                return (own, Vec::new());
            }
            return (own, witnesses::of(model, property, end.past, end.state));
        }
        // The end of the fair suffix names the failure.
        _ if end.suffix.is_some_and(|log| log.failure.is_some()) => {
            return (Vec::new(), Vec::new());
        }
        (Kind::Recovers { .. }, _) if end.suffix.is_some_and(|log| log.has_new_client) => {
            Some("The new client is not served.".to_owned())
        }
        (Kind::Recovers { .. }, _) => None,
        (Kind::Eventually, Some(step)) => Some(format!(
            "This is the state before step {step} again, so the goal is never reached."
        )),
        (Kind::Eventually, None) => {
            Some("Nothing more is bound to happen, so the goal is never reached.".to_owned())
        }
    };
    (
        Vec::from_iter(sentence),
        witnesses::unanswered(model, end.state),
    )
}
