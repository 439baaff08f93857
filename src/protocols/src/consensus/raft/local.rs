//! Data of one process that is no part of the state.

use core::cmp::Ordering;
use core::hash::{Hash, Hasher};

/// All values of this type count as equal.
#[derive(Clone, Default)]
pub(super) struct Local<T>(pub(super) T);

impl<T> Ord for Local<T> {
    fn cmp(&self, _: &Self) -> Ordering {
        Ordering::Equal
    }
}

impl<T> PartialOrd for Local<T> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<T> PartialEq for Local<T> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl<T> Eq for Local<T> {}

impl<T> Hash for Local<T> {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}
