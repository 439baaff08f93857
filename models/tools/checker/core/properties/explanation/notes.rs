//! The explanations of properties, as a trace reads them.

use crate::properties::explanation::SENTENCES;
#[cfg(doc)]
use crate::properties::explanation::explain;
#[cfg(doc)]
use crate::worlds::World;

/// The words that explain the counterexamples of a world. They are read only for a trace.
#[derive(Clone, Debug, Default)]
pub struct Notes {
    /// The names of properties, each with the sentence of [`World::means`].
    pub meanings: Vec<(&'static str, &'static str)>,
    /// Rust sources, in which the names of properties are constants with doc comments.
    pub sources: &'static [&'static str],
    /// The narrations of the protocol's seeded bugs, as Markdown.
    pub narrations: &'static str,
}

/// The sentences that `evaluate` gives to [`explain`].
pub fn explanations(evaluate: impl FnOnce()) -> Vec<String> {
    SENTENCES.set(Some(Vec::new()));
    evaluate();
    SENTENCES.take().unwrap_or_default()
}
