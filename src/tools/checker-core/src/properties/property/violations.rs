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
        let Err(evidence) = result else { return };
        let name = property.into().name;
        record(name, evidence);
        // Sorted, so that the order of the violations does not make two states differ.
        if let Err(place) = self.0.binary_search(&name) {
            self.0.insert(place, name);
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
