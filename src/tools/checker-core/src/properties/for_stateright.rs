//! The properties of a model in the form that stateright takes, for the plain and the compiled
//! model alike.

use stateright::{Expectation, Model, Property};

use crate::properties::property::{DynProperty, Kind};

/// A stateright model that evaluates the properties of one of our models.
pub(crate) trait Decides: Model {
    /// True if `state` is a counterexample to the property with this index or, for a `sometimes`
    /// property, an example. stateright calls either a *discovery*.
    ///
    /// Only the first discovery of a property may be reported, because stateright 0.31 overwrites
    /// a discovery with every later one.
    fn decides(&self, property: usize, state: &Self::State) -> bool;
}

/// Converts all properties but those of the kind `eventually`, since stateright's own `eventually`
/// misses cycles. A `recovers` property is an invariant: every state has a fair suffix that
/// recovers.
pub(crate) fn convert<M: Decides>(properties: &[DynProperty]) -> Vec<Property<M>> {
    // stateright takes function pointers, which capture nothing. So there is one function for each
    // index that a property of a valid model can have.
    macro_rules! conditions {
        ($($index:literal)*) => {
            [$([
                |model, state| !model.decides($index, state),
                |model, state| model.decides($index, state),
            ]),*]
        };
    }
    let conditions: [[fn(&M, &M::State) -> bool; 2]; 64] = conditions!(
        0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20 21 22 23 24 25 26 27 28 29 30 31 32 33
        34 35 36 37 38 39 40 41 42 43 44 45 46 47 48 49 50 51 52 53 54 55 56 57 58 59 60 61 62 63
    );
    properties
        .iter()
        .zip(conditions)
        .filter_map(|(property, [holds, is_example])| {
            let (expectation, condition) = match property.kind {
                Kind::Always | Kind::Recovers { .. } => (Expectation::Always, holds),
                Kind::Sometimes => (Expectation::Sometimes, is_example),
                Kind::Eventually => return None,
            };
            Some(Property {
                expectation,
                name: property.name,
                condition,
            })
        })
        .collect()
}
