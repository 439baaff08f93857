//! The explanations of properties, as a trace reads them.

use crate::properties::explanation::SENTENCES;
#[cfg(doc)]
use crate::properties::explanation::explain;

/// The sentences that `evaluate` gives to [`explain`].
pub fn explanations(evaluate: impl FnOnce()) -> Vec<String> {
    SENTENCES.set(Some(Vec::new()));
    evaluate();
    SENTENCES.take().unwrap_or_default()
}
