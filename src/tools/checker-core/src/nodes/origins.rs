//! Records the lines of code from which the outputs of a step come, for a counterexample.

use std::cell::RefCell;

use quorate_machine::{Origin, Origins};

thread_local! {
    static RECORD: RefCell<Option<Origins>> = const { RefCell::new(None) };
}

/// The origins of all outputs of the steps that `compute` takes on this thread. A step that is
/// taken from a cache has none.
pub fn origins(compute: impl FnOnce()) -> Vec<Origin> {
    RECORD.set(Some(Origins::default()));
    compute();
    RECORD.take().unwrap_or_default().take()
}

/// The record to which a handler must report its outputs. `None` outside a call of [`origins`].
pub(crate) fn record() -> Option<Origins> {
    RECORD.with_borrow(Clone::clone)
}
