//! The evidence of properties, as a trace reads it.

use crate::properties::explanation::{Evidence, GIVEN, RECORDED};

/// The evidence that the conditions give which `evaluate` evaluates.
pub fn given_evidence(evaluate: impl FnOnce()) -> Vec<Evidence> {
    GIVEN.set(Some(Vec::new()));
    evaluate();
    GIVEN.take().unwrap_or_default()
}

/// The result of `replay`, and the evidence with which a history variable first records a violation
/// of `property` in the steps that `replay` takes.
pub fn recorded_evidence<T>(property: &str, replay: impl FnOnce() -> T) -> (T, Option<Evidence>) {
    RECORDED.set(Some(Vec::new()));
    let result = replay();
    let mut recorded = RECORDED.take().into_iter().flatten();
    let first = recorded.find(|(name, _)| *name == property);
    (result, first.map(|(_, evidence)| evidence))
}
