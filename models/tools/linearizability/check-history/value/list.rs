//! Lists and sets of values.

use std::cmp::Ordering;
use std::fmt::{self, Debug};
use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::sync::Arc;

use super::Value;

/// The items of a vector, list, set or array. Dereferences to a slice.
///
/// A set equals the list of its sorted elements, since JSON has no other way to write it.
#[derive(Clone)]
pub struct List {
    items: Arc<Vec<Value>>,
    is_set: bool,
}

impl List {
    /// The set of these elements, given in any order.
    pub fn set(mut elements: Vec<Value>) -> Self {
        elements.sort_unstable();
        Self {
            is_set: true,
            ..elements.into()
        }
    }

    /// True if the file had a set here, so that the order of the items means nothing.
    pub fn is_set(&self) -> bool {
        self.is_set
    }
}

impl Deref for List {
    type Target = [Value];

    fn deref(&self) -> &[Value] {
        &self.items
    }
}

impl From<Vec<Value>> for List {
    fn from(mut items: Vec<Value>) -> Self {
        items.shrink_to_fit();
        Self {
            items: Arc::new(items),
            is_set: false,
        }
    }
}

impl<const N: usize> From<[Value; N]> for List {
    fn from(items: [Value; N]) -> Self {
        Vec::from(items).into()
    }
}

impl FromIterator<Value> for List {
    fn from_iter<I: IntoIterator<Item = Value>>(items: I) -> Self {
        Vec::from_iter(items).into()
    }
}

impl PartialEq for List {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Eq for List {}

impl PartialOrd for List {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for List {
    fn cmp(&self, other: &Self) -> Ordering {
        (**self).cmp(other)
    }
}

impl Hash for List {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (**self).hash(state);
    }
}

impl Debug for List {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}
