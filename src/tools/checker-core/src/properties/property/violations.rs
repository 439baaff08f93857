//! The violations that a ghost (history variable) has recorded.

use std::fmt;

use crate::properties::property::Property;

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
