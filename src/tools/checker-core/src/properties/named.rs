//! The name and the meaning of a property.

use std::fmt;

/// The name of a property, and its meaning for somebody who reads a counterexample.
///
/// ```
/// # use quorate_checker::prelude::*;
/// const AGREEMENT: Property = Property {
///     name: "agreement",
///     meaning: "No two nodes decide different values.",
/// };
///
/// # fn example<P: Protocol<Durable = Option<u8>>>(model: ModelOf<P>) -> ModelOf<P> {
/// model.always(AGREEMENT, |state| {
///     let decisions: BTreeSet<u8> = state.durable_states().filter_map(|(_, it)| *it).collect();
///     decisions.len() <= 1
/// })
/// # }
/// ```
///
/// A method that takes a property also takes a plain name, which has no meaning. Only the name
/// identifies a property, so a change of the meaning changes no verdict.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Property {
    /// A few words, which no other property of the model has as its name.
    pub name: &'static str,
    /// One sentence that says what is promised.
    pub meaning: &'static str,
}

impl From<&'static str> for Property {
    fn from(name: &'static str) -> Self {
        Self { name, meaning: "" }
    }
}

impl AsRef<str> for Property {
    fn as_ref(&self) -> &str {
        self.name
    }
}

impl PartialEq<Property> for &str {
    fn eq(&self, property: &Property) -> bool {
        *self == property.name
    }
}

/// Prints the name.
impl fmt::Display for Property {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self.name, f)
    }
}

/// Prints the name in quotes, as messages cite a property.
impl fmt::Debug for Property {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.name, f)
    }
}

/// The names of the properties violated so far, for ghosts that check each event as they record it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Violations(Vec<&'static str>);

impl Violations {
    /// Records `property` as violated if `violated` is true.
    pub fn note(&mut self, violated: bool, property: impl Into<Property>) {
        let property = property.into();
        if violated && !self.of(property) {
            self.0.push(property.name);
            // Sorted, so that the order of the violations does not make two states differ.
            self.0.sort_unstable();
        }
    }

    /// True if the property was violated.
    pub fn of(&self, property: impl Into<Property>) -> bool {
        self.0.contains(&property.into().name)
    }
}

impl fmt::Display for Violations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return Ok(());
        }
        write!(f, "; violated: {}", self.0.join(", "))
    }
}
