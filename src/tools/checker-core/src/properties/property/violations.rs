//! The violations that a ghost (history variable) has recorded.

use std::fmt;

use crate::properties::explanation::{Evidence, record};
use crate::properties::property::Property;

/// The names of the properties violated so far, for ghosts that check each event as they record it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Violations(Vec<&'static str>);

impl Violations {
    /// Records `property` as violated if `result` is an error. The evidence is no part of the
    /// state. A trace gets it by taking the step again.
    pub fn check(&mut self, property: impl Into<Property>, result: Result<(), Evidence>) {
        if let Err(evidence) = result {
            let property = property.into();
            record(property.name, evidence);
            self.note(true, property);
        }
    }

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
